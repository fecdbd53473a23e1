/**
 * Calculates a verifier's lease: how long it may accept JWTs without receiving another message.
 *
 * The node's clock and the verifier's run at the same rate but have unrelated origins. A response that echoes a
 * request's random nonce relates them, because the node wrote it after the request was sent. Arrival times are never
 * used.
 */
import type { ClockReading } from "./clock.js";

/** Two clocks drift apart by at most one microsecond in this many. */
const DRIFT_DIVISOR = 1000;
/** The largest age of an anchor, in microseconds. The deduction for drift grows with the age. */
const ANCHOR_TTL_US = 120_000_000;
const ANCHORS_MAX = 16;

/** What drift can make of a span of our clock, rounded up. */
export function maxDrift(duration: number): number {
  return Math.ceil(duration / DRIFT_DIVISOR);
}

/** What a heartbeat or a `hello` says about the freshness of its node. */
export interface Heartbeat {
  readonly boot: string;
  readonly t_ms: number;
  readonly staleness_ms: number;
  readonly max_staleness_ms: number;
  readonly fresh: boolean;
}

/** The right to accept JWTs until a fixed moment of our clock. */
export interface Lease {
  /** Every revocation that was acknowledged before this moment is known, in microseconds. */
  readonly asOfUs: number;
  readonly untilUs: number;
  /** The number of jumps when the lease was gained. */
  readonly jumps: number;
  readonly maxStalenessMs: number;
}

/** Whether a lease is valid at a reading of the clocks. */
export function isLeaseValid(lease: Lease | null, now: ClockReading): boolean {
  return lease?.jumps === now.jumps && now.bootUs < lease.untilUs;
}

/** The lease that lasts longer. One from before a jump always loses. */
export function longerLease(current: Lease | null, candidate: Lease): Lease {
  return current?.jumps === candidate.jumps && current.untilUs >= candidate.untilUs ? current : candidate;
}

/** A moment that ties the clock of a node to ours. */
interface Anchor {
  /** When we sent the request. */
  readonly sentAt: ClockReading;
  readonly boot: string;
  /** The clock of the node in its response, in milliseconds. */
  readonly t_ms: number;
}

/** The anchors of the last two minutes. */
export class Anchors {
  #anchors: Anchor[] = [];

  /** Stores an anchor: a response that echoed the nonce of a request sent at `asked`. */
  add(sentAt: ClockReading, boot: string, t_ms: number): void {
    this.#anchors = this.#anchors.filter((anchor) => isAnchorValid(anchor, sentAt));
    if (this.#anchors.length >= ANCHORS_MAX) this.#anchors.splice(this.#evictionIndex(), 1);
    this.#anchors.push({ sentAt, boot, t_ms });
  }

  /** The anchor whose neighbours lie closest together; never the oldest, which a delayed stream needs. */
  #evictionIndex(): number {
    const sentAtUs = (index: number): number => this.#anchors[index]?.sentAt.bootUs ?? 0;
    let best = 1;
    for (let index = 2; index < this.#anchors.length - 1; index++) {
      if (sentAtUs(index + 1) - sentAtUs(index - 1) < sentAtUs(best + 1) - sentAtUs(best - 1)) best = index;
    }
    return best;
  }

  /** The lease that a heartbeat gives by the best anchor, or `null`. */
  computeLease(heartbeat: Heartbeat, now: ClockReading): Lease | null {
    const nodeAsOfMs = heartbeat.t_ms - heartbeat.staleness_ms;
    if (!heartbeat.fresh || nodeAsOfMs < 0) return null;
    // An anchor from after the heartbeat proves nothing about it: the machine of the node may have been paused between.
    const usable = this.#anchors.filter((anchor) => anchor.boot === heartbeat.boot && anchor.t_ms <= heartbeat.t_ms && isAnchorValid(anchor, now));
    const best = Math.max(...usable.map((anchor) => toLocalTimeUs(anchor, nodeAsOfMs)));
    if (best < 0) return null;
    const startUs = Math.min(now.bootUs, best);
    const durationUs = heartbeat.max_staleness_ms * 1000;
    return { asOfUs: startUs, untilUs: startUs + durationUs - maxDrift(durationUs), jumps: now.jumps, maxStalenessMs: heartbeat.max_staleness_ms };
  }
}

function isAnchorValid(anchor: Anchor, now: ClockReading): boolean {
  return anchor.sentAt.jumps === now.jumps && now.bootUs - anchor.sentAt.bootUs <= ANCHOR_TTL_US;
}

/** The moment of our clock up to which the node knew everything. */
function toLocalTimeUs(anchor: Anchor, nodeAsOfMs: number): number {
  const elapsedUs = (nodeAsOfMs - anchor.t_ms) * 1000;
  return anchor.sentAt.bootUs + elapsedUs - maxDrift(Math.abs(elapsedUs));
}
