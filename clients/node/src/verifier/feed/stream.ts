import type { ClockReading } from "../clock.js";

/** The urgency is `now` if a confirmation is waiting for the acknowledgment. */
export type AckUrgency = "no" | "soon" | "now";

interface Hello {
  readonly subscriber: string;
  readonly cluster: string;
  readonly heartbeatMs: number;
  readonly boot: string;
  /** The send time of the request that produced this node's latest clock anchor. */
  readonly anchoredAt: ClockReading | null;
}

/** Tracks which log indexes have been received and acknowledged on the open stream. */
export class StreamState {
  readonly subscriber: string;
  readonly cluster: string;
  readonly heartbeatMs: number;
  readonly #boot: string;
  #anchoredAt: ClockReading | null;
  /** The monotonic time at which this stream last renewed the lease. */
  renewedUs = 0;
  /** Whether the last heartbeat granted a valid lease. */
  isFresh = false;
  /** `#applied` is the latest index that needs an acknowledgment. `#reached` also advances with heartbeats. */
  #applied: { index: number; since: ClockReading };
  #reached: { index: number; since: ClockReading };
  #confirmIndex = 0;
  #ackedIndex = 0;
  #pendingAckIndex: number | null = null;

  constructor(hello: Hello, index: number, now: ClockReading) {
    this.subscriber = hello.subscriber;
    this.cluster = hello.cluster;
    this.heartbeatMs = hello.heartbeatMs;
    this.#boot = hello.boot;
    this.#anchoredAt = hello.anchoredAt;
    this.#applied = this.#reached = { index, since: now };
  }

  get ackUrgency(): AckUrgency {
    if (this.#pendingAckIndex !== null) return "no";
    if (this.#confirmIndex > this.#ackedIndex) return "now";
    return this.#applied.index > this.#ackedIndex ? "soon" : "no";
  }

  onHeartbeat(isFresh: boolean, now: ClockReading): void {
    this.isFresh = isFresh;
    if (isFresh) this.renewedUs = now.bootUs;
  }

  /** Records that all events up to this index have arrived. */
  advanceTo(index: number, now: ClockReading): void {
    if (index > this.#reached.index) this.#reached = { index, since: now };
  }

  /** Records that the revocations at this index are stored. */
  markApplied(index: number, now: ClockReading): void {
    this.advanceTo(index, now);
    if (index > this.#applied.index) this.#applied = { index, since: now };
  }

  /** Records that a caller is waiting for all verifiers to apply this index. */
  onConfirm(index: number, now: ClockReading): void {
    this.markApplied(index, now);
    this.#confirmIndex = Math.max(this.#confirmIndex, index);
  }

  /** Resets the timestamps, because revocations were missing until the list was complete. */
  onListComplete(now: ClockReading): void {
    this.#applied = { index: this.#applied.index, since: now };
    this.#reached = { index: this.#reached.index, since: now };
  }

  /** Returns the acknowledgment to send, or `null` if one is already in flight. */
  beginAck(now: ClockReading): { subscriber: string; index: number; held_ms: number } | null {
    if (this.#pendingAckIndex !== null) return null;
    const { index, since } = this.ackUrgency === "no" ? this.#reached : this.#applied;
    this.#pendingAckIndex = index;
    return { subscriber: this.subscriber, index, held_ms: Math.floor((now.bootUs - since.bootUs) / 1000) };
  }

  /** Clears the in-flight acknowledgment and returns its index. */
  endAck(): number | null {
    const index = this.#pendingAckIndex;
    this.#pendingAckIndex = null;
    return index;
  }

  onAcknowledged(index: number, boot: string, sentAt: ClockReading): void {
    this.#ackedIndex = Math.max(this.#ackedIndex, index);
    if (boot === this.#boot) this.#anchoredAt = sentAt;
  }

  /** Returns the age of this node's latest anchor, or `Infinity` if it has no valid one. */
  anchorAgeUs(now: ClockReading): number {
    return this.#anchoredAt?.jumps === now.jumps ? now.bootUs - this.#anchoredAt.bootUs : Infinity;
  }
}
