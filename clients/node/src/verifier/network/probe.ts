/**
 * Probes for a better node while the stream is silent or does not keep the verifier fresh.
 *
 * The stream stays open during the search, because the node or this process may just have been starved of CPU. A new
 * stream would not help in that case, and every closed stream makes confirmed revocations wait for a full lease.
 */
import type { FeedClient } from "./feed-client.js";
import type { Core } from "../core.js";
import { isLeaseValid } from "../freshness.js";
import { withJitter, WakeableTimer } from "./wait.js";

/** Doubles after each round that finds no fresher node. */
const BACKOFF_MS = { min: 50, max: 4_000 };
/** The request timeout, which doubles after each round without a lease. */
const TIMEOUT_MS = { min: 500, max: 4_000 };
/** A timer that fires later than this indicates CPU starvation. */
const MAX_TIMER_LAG_MS = 100;
/**
 * How far ahead of the verifier a node must be to count as better, and how long the stream then has to recover. The
 * margin is needed because nodes become fresh at different times after an election.
 */
const MARGIN_MS = 250;

export interface ProbeContext {
  readonly core: Core;
  readonly client: FeedClient;
  /** All nodes, with the current one last. */
  readonly nodes: readonly URL[];
  /** The verifier's feed position. */
  readonly after: string | null;
}

/** Probes until it finds a fresher node. Returns `null` if the signal aborts. */
export async function findFresherNode(context: ProbeContext, signal: AbortSignal): Promise<URL | null> {
  const { core, nodes } = context;
  let timeoutMs = TIMEOUT_MS.min;
  for (let delayMs = BACKOFF_MS.min; !signal.aborted; delayMs = Math.min(delayMs * 2, BACKOFF_MS.max)) {
    // A late timer means that this process is overloaded, and probing or reconnecting would add load. Continue anyway at
    // the maximum backoff, so that the verifier eventually leaves a dead node.
    const shouldContinueAfter = async (ms: number): Promise<boolean> => {
      const dueUs = core.clock.read().bootUs + (ms + MAX_TIMER_LAG_MS) * 1000;
      await new WakeableTimer().wait(ms, signal);
      return !signal.aborted && (core.clock.read().bootUs <= dueUs || delayMs === BACKOFF_MS.max);
    };
    if (!(await shouldContinueAfter(withJitter(delayMs)))) continue;
    // The current address is a candidate too, because it may be a load balancer or only the connection may have failed. It
    // is likely to hang, though, so skip it while the lease is still valid.
    const skipCurrent = nodes.length > 1 && remainingLeaseMs(core) !== null;
    const node = await firstFresherNode(
      { ...context, nodes: skipCurrent ? nodes.slice(0, -1) : nodes },
      timeoutMs,
      signal,
    );
    if (node !== null && (await shouldContinueAfter(Math.min(MARGIN_MS, (remainingLeaseMs(core) ?? Infinity) / 2))))
      return node;
    if (!skipCurrent) timeoutMs = Math.min(timeoutMs * 2, TIMEOUT_MS.max);
  }
  return null;
}

async function firstFresherNode(context: ProbeContext, timeoutMs: number, signal: AbortSignal): Promise<URL | null> {
  for (const node of context.nodes) {
    if (!signal.aborted && (await isFresher(context, node, timeoutMs).catch(() => false))) return node;
  }
  return null;
}

/**
 * Compares the node's staleness with the verifier's at send time, because an overloaded process receives the response
 * as late as its heartbeats. The response doesn't renew the lease.
 */
async function isFresher({ core, client, after }: ProbeContext, node: URL, timeoutMs: number): Promise<boolean> {
  const sentAtUs = core.clock.read().bootUs;
  const page = await client.list(node, { limit: "1", ...(after === null ? {} : { after }) }, timeoutMs);
  const { fresh, staleness_ms } = JSON.parse(page.toString()) as Record<string, unknown>;
  if (fresh !== true || typeof staleness_ms !== "number") return false;
  return core.lease === null || sentAtUs - core.lease.asOfUs > (staleness_ms + MARGIN_MS) * 1000;
}

function remainingLeaseMs({ clock, lease }: Core): number | null {
  const now = clock.read();
  return lease !== null && isLeaseValid(lease, now) ? (lease.untilUs - now.bootUs) / 1000 : null;
}
