/**
 * Calculates a verifier's lease: how long it may accept JWTs without receiving another message.
 *
 * The node's clock and the verifier's run at the same rate but have unrelated origins. A response that echoes a
 * request's random nonce relates them, because the node wrote it after the request was sent. Arrival times are never
 * used.
 */
import type { ClockReading } from "./clock.js";

/** Clocks are assumed to drift apart by at most 0.1%. */
const DRIFT_DIVISOR = 1000;
/** Anchors expire because their drift allowance grows with age. */
const ANCHOR_TTL_US = 120_000_000;
const ANCHORS_MAX = 16;

/** Returns the maximum clock drift over a duration, in the same unit. */
export function maxDrift(duration: number): number {
  return Math.ceil(duration / DRIFT_DIVISOR);
}

/** The freshness fields of a `heartbeat` or `hello` event. */
export interface Heartbeat {
  readonly boot: string;
  readonly t_ms: number;
  readonly staleness_ms: number;
  readonly max_staleness_ms: number;
  readonly fresh: boolean;
}

/** Permission to accept JWTs until a deadline on the local monotonic clock. */
export interface Lease {
  /** The verifier has received every revocation that was acknowledged before this time. */
  readonly asOfUs: number;
  readonly untilUs: number;
  /** The clock's jump count when the lease was granted. */
  readonly jumps: number;
  readonly maxStalenessMs: number;
}

export function isLeaseValid(lease: Lease | null, now: ClockReading): boolean {
  return lease?.jumps === now.jumps && now.bootUs < lease.untilUs;
}

/** A lease from before a clock jump is always replaced. */
export function longerLease(current: Lease | null, candidate: Lease): Lease {
  return current?.jumps === candidate.jumps && current.untilUs >= candidate.untilUs ? current : candidate;
}

/** Relates a node's clock to the local clock through one request and its response. */
interface Anchor {
  readonly sentAt: ClockReading;
  readonly boot: string;
  /** The node's clock reading in the response. */
  readonly t_ms: number;
}

/** A bounded set of recent anchors. */
export class Anchors {
  #anchors: Anchor[] = [];

  /** Call this only for a response that echoed its request's nonce. */
  add(sentAt: ClockReading, boot: string, t_ms: number): void {
    this.#anchors = this.#anchors.filter((anchor) => isAnchorValid(anchor, sentAt));
    if (this.#anchors.length >= ANCHORS_MAX) this.#anchors.splice(this.#evictionIndex(), 1);
    this.#anchors.push({ sentAt, boot, t_ms });
  }

  /** Selects the anchor whose neighbors are closest together. The oldest is kept because a delayed stream needs it. */
  #evictionIndex(): number {
    const sentAtUs = (index: number): number => this.#anchors[index]?.sentAt.bootUs ?? 0;
    let best = 1;
    for (let index = 2; index < this.#anchors.length - 1; index++) {
      if (sentAtUs(index + 1) - sentAtUs(index - 1) < sentAtUs(best + 1) - sentAtUs(best - 1)) best = index;
    }
    return best;
  }

  /** Returns the longest lease that any anchor supports for this heartbeat, or `null`. */
  computeLease(heartbeat: Heartbeat, now: ClockReading): Lease | null {
    const nodeAsOfMs = heartbeat.t_ms - heartbeat.staleness_ms;
    if (!heartbeat.fresh || nodeAsOfMs < 0) return null;
    // Ignore anchors newer than the heartbeat, because the node's machine may have been paused in between.
    const usable = this.#anchors.filter(
      (anchor) => anchor.boot === heartbeat.boot && anchor.t_ms <= heartbeat.t_ms && isAnchorValid(anchor, now),
    );
    const best = Math.max(...usable.map((anchor) => toLocalTimeUs(anchor, nodeAsOfMs)));
    if (best < 0) return null;
    const startUs = Math.min(now.bootUs, best);
    const durationUs = heartbeat.max_staleness_ms * 1000;
    return {
      asOfUs: startUs,
      untilUs: startUs + durationUs - maxDrift(durationUs),
      jumps: now.jumps,
      maxStalenessMs: heartbeat.max_staleness_ms,
    };
  }
}

function isAnchorValid(anchor: Anchor, now: ClockReading): boolean {
  return anchor.sentAt.jumps === now.jumps && now.bootUs - anchor.sentAt.bootUs <= ANCHOR_TTL_US;
}

/** Converts a node's timestamp to the earliest local time that it could correspond to. */
function toLocalTimeUs(anchor: Anchor, nodeAsOfMs: number): number {
  const elapsedUs = (nodeAsOfMs - anchor.t_ms) * 1000;
  return anchor.sentAt.bootUs + elapsedUs - maxDrift(Math.abs(elapsedUs));
}
