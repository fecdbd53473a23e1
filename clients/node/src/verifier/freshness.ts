/**
 * Calculates a verifier's lease: how long it may accept JWTs without receiving another message.
 *
 * The node's clock and the verifier's run at the same rate but have unrelated origins. A response that echoes a
 * request's random nonce relates them, because the node wrote it after the request was sent. Arrival times are never
 * used.
 */
import type { Reading } from "./clock.js";

/** Two clocks drift apart by at most one microsecond in this many. */
const DRIFT_DIVISOR = 1000;
/** The largest age of an anchor, in microseconds. The deduction for drift grows with the age. */
const ANCHOR_LIFE_US = 120_000_000;
const ANCHORS_MAX = 16;

/** What drift can make of a span of our clock, rounded up. */
export function driftOf(span: number): number {
  return Math.ceil(span / DRIFT_DIVISOR);
}

/** What a heartbeat or a `hello` says about the freshness of its node. */
export interface Beat {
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
export function isValid(lease: Lease | null, now: Reading): boolean {
  return lease?.jumps === now.jumps && now.bootUs < lease.untilUs;
}

/** The lease that lasts longer. One from before a jump always loses. */
export function longer(held: Lease | null, gained: Lease): Lease {
  return held?.jumps === gained.jumps && held.untilUs >= gained.untilUs ? held : gained;
}

/** A moment that ties the clock of a node to ours. */
interface Anchor {
  /** When we sent the request. */
  readonly asked: Reading;
  readonly boot: string;
  /** The clock of the node in its response, in milliseconds. */
  readonly t_ms: number;
}

/** The anchors of the last two minutes. */
export class Anchors {
  #anchors: Anchor[] = [];

  /** Stores an anchor: a response that echoed the nonce of a request sent at `asked`. */
  add(asked: Reading, boot: string, t_ms: number): void {
    this.#anchors = this.#anchors.filter((anchor) => isYoung(anchor, asked));
    if (this.#anchors.length >= ANCHORS_MAX) this.#anchors.splice(this.#leastMissed(), 1);
    this.#anchors.push({ asked, boot, t_ms });
  }

  /** The anchor whose neighbours lie closest together; never the oldest, which a delayed stream needs. */
  #leastMissed(): number {
    const at = (index: number): number => this.#anchors[index]?.asked.bootUs ?? 0;
    let least = 1;
    for (let index = 2; index < this.#anchors.length - 1; index++) {
      if (at(index + 1) - at(index - 1) < at(least + 1) - at(least - 1)) least = index;
    }
    return least;
  }

  /** The lease that a heartbeat gives by the best anchor, or `null`. */
  gain(beat: Beat, now: Reading): Lease | null {
    const knewMs = beat.t_ms - beat.staleness_ms;
    if (!beat.fresh || knewMs < 0) return null;
    // An anchor from after the heartbeat proves nothing about it: the machine of the node may have been paused between.
    const usable = this.#anchors.filter((anchor) => anchor.boot === beat.boot && anchor.t_ms <= beat.t_ms && isYoung(anchor, now));
    const best = Math.max(...usable.map((anchor) => asOfUs(anchor, knewMs)));
    if (best < 0) return null;
    const as_of = Math.min(now.bootUs, best);
    const lifeUs = beat.max_staleness_ms * 1000;
    return { asOfUs: as_of, untilUs: as_of + lifeUs - driftOf(lifeUs), jumps: now.jumps, maxStalenessMs: beat.max_staleness_ms };
  }
}

function isYoung(anchor: Anchor, now: Reading): boolean {
  return anchor.asked.jumps === now.jumps && now.bootUs - anchor.asked.bootUs <= ANCHOR_LIFE_US;
}

/** The moment of our clock up to which the node knew everything. */
function asOfUs(anchor: Anchor, knewMs: number): number {
  const sinceUs = (knewMs - anchor.t_ms) * 1000;
  return anchor.asked.bootUs + sinceUs - driftOf(Math.abs(sinceUs));
}
