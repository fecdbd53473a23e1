/**
 * Probes for a better node while the stream is silent or does not keep the verifier fresh.
 *
 * The stream stays open during the search, because the node or this process may just have been starved of CPU. A new
 * stream would not help in that case, and every closed stream makes confirmed revocations wait for a full lease.
 */
import type { FeedClient } from "./caller.js";
import type { Core } from "../core.js";
import { isLeaseValid } from "../freshness.js";
import { withJitter, WakeableTimer } from "./wait.js";

/** The pause before the nodes are asked, in milliseconds. It doubles with every round in which no node was better. */
const BACKOFF_MS = { min: 50, max: 4_000 };
/** How long a node may take to respond, in milliseconds. It doubles with every round without a lease. */
const TIMEOUT_MS = { min: 500, max: 4_000 };
/** How late a wait may end in a process that has enough processor time, in milliseconds. */
const MAX_TIMER_LAG_MS = 100;
/**
 * How far ahead of the verifier a node must be to count as better, and how long the stream then has to recover. The
 * margin is needed because nodes become fresh at different times after an election.
 */
const MARGIN_MS = 250;

/** What a search works with. */
export interface ProbeContext {
  readonly core: Core;
  readonly client: FeedClient;
  /** All nodes. The one that is followed is the last. */
  readonly nodes: readonly URL[];
  /** The position of the verifier, if it has one. */
  readonly after: string | null;
}

/** Returns a better node as soon as there is one, or `null` when the signal ends the search. */
export async function findFresherNode(context: ProbeContext, signal: AbortSignal): Promise<URL | null> {
  const { core, nodes } = context;
  let timeoutMs = TIMEOUT_MS.min;
  for (let delayMs = BACKOFF_MS.min; !signal.aborted; delayMs = Math.min(delayMs * 2, BACKOFF_MS.max)) {
    // If a wait ends late, this process is the slow one, and more requests or a new stream would only make it slower.
    // It must still leave a dead node in the end.
    const shouldContinueAfter = async (ms: number): Promise<boolean> => {
      const dueUs = core.clock.read().bootUs + (ms + MAX_TIMER_LAG_MS) * 1000;
      await new WakeableTimer().wait(ms, signal);
      return !signal.aborted && (core.clock.read().bootUs <= dueUs || delayMs === BACKOFF_MS.max);
    };
    if (!(await shouldContinueAfter(withJitter(delayMs)))) continue;
    // The followed address counts too: only the connection may be broken, or a load balancer may have other nodes. But
    // it probably hangs, so it is spared while there is a lease to save.
    const skipCurrent = nodes.length > 1 && remainingLeaseMs(core) !== null;
    const node = await firstFresherNode({ ...context, nodes: skipCurrent ? nodes.slice(0, -1) : nodes }, timeoutMs, signal);
    if (node !== null && (await shouldContinueAfter(Math.min(MARGIN_MS, (remainingLeaseMs(core) ?? Infinity) / 2)))) return node;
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
 * Whether the node knew more than the verifier knows now. Both ages count at the moment of the request: if this process
 * is slow, the response is as late as the heartbeats are. The response renews no lease.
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
