/**
 * Probes for a better node while the stream is silent or does not keep the verifier fresh.
 *
 * The stream stays open during the search, because the node or this process may just have been starved of CPU. A new
 * stream would not help in that case, and every closed stream makes confirmed revocations wait for a full lease.
 */
import type { Caller } from "./caller.js";
import type { Core } from "../core.js";
import { isValid } from "../freshness.js";
import { about, Pause } from "./wait.js";

/** The pause before the nodes are asked, in milliseconds. It doubles with every round in which no node was better. */
const PAUSE_MS = { min: 50, max: 4_000 };
/** How long a node may take to respond, in milliseconds. It doubles with every round without a lease. */
const TIMEOUT_MS = { min: 500, max: 4_000 };
/** How late a wait may end in a process that has enough processor time, in milliseconds. */
const LATE_MAX_MS = 100;
/**
 * How far ahead of the verifier a node must be to count as better, and how long the stream then has to recover. The
 * margin is needed because nodes become fresh at different times after an election.
 */
const MARGIN_MS = 250;

/** What a search works with. */
export interface Search {
  readonly core: Core;
  readonly caller: Caller;
  /** All nodes. The one that is followed is the last. */
  readonly nodes: readonly URL[];
  /** The position of the verifier, if it has one. */
  readonly after: string | null;
}

/** Returns a better node as soon as there is one, or `null` when the signal ends the search. */
export async function betterNode(search: Search, signal: AbortSignal): Promise<URL | null> {
  const { core, nodes } = search;
  let timeoutMs = TIMEOUT_MS.min;
  for (let pauseMs = PAUSE_MS.min; !signal.aborted; pauseMs = Math.min(pauseMs * 2, PAUSE_MS.max)) {
    // If a wait ends late, this process is the slow one, and more requests or a new stream would only make it slower.
    // It must still leave a dead node in the end.
    const goesOnAfter = async (ms: number): Promise<boolean> => {
      const dueUs = core.clock.read().bootUs + (ms + LATE_MAX_MS) * 1000;
      await new Pause().wait(ms, signal);
      return !signal.aborted && (core.clock.read().bootUs <= dueUs || pauseMs === PAUSE_MS.max);
    };
    if (!(await goesOnAfter(about(pauseMs)))) continue;
    // The followed address counts too: only the connection may be broken, or a load balancer may have other nodes. But
    // it probably hangs, so it is spared while there is a lease to save.
    const sparesOwn = nodes.length > 1 && leaseLeftMs(core) !== null;
    const node = await firstBetter({ ...search, nodes: sparesOwn ? nodes.slice(0, -1) : nodes }, timeoutMs, signal);
    if (node !== null && (await goesOnAfter(Math.min(MARGIN_MS, (leaseLeftMs(core) ?? Infinity) / 2)))) return node;
    if (!sparesOwn) timeoutMs = Math.min(timeoutMs * 2, TIMEOUT_MS.max);
  }
  return null;
}

async function firstBetter(search: Search, timeoutMs: number, signal: AbortSignal): Promise<URL | null> {
  for (const node of search.nodes) {
    if (!signal.aborted && (await isBetter(search, node, timeoutMs).catch(() => false))) return node;
  }
  return null;
}

/**
 * Whether the node knew more than the verifier knows now. Both ages count at the moment of the request: if this process
 * is slow, the response is as late as the heartbeats are. The response renews no lease.
 */
async function isBetter({ core, caller, after }: Search, node: URL, timeoutMs: number): Promise<boolean> {
  const askedUs = core.clock.read().bootUs;
  const page = await caller.list(node, { limit: "1", ...(after === null ? {} : { after }) }, timeoutMs);
  const { fresh, staleness_ms } = JSON.parse(page.toString()) as Record<string, unknown>;
  if (fresh !== true || typeof staleness_ms !== "number") return false;
  return core.lease === null || askedUs - core.lease.asOfUs > (staleness_ms + MARGIN_MS) * 1000;
}

function leaseLeftMs({ clock, lease }: Core): number | null {
  const now = clock.read();
  return lease !== null && isValid(lease, now) ? (lease.untilUs - now.bootUs) / 1000 : null;
}
