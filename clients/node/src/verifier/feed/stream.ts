import type { ClockReading } from "../clock.js";

/** How urgent an acknowledgement is: `now` if a confirmation waits for it. */
export type AckUrgency = "no" | "soon" | "now";

interface Hello {
  readonly subscriber: string;
  readonly cluster: string;
  readonly heartbeatMs: number;
  readonly boot: string;
  /** When the request left whose response is the newest anchor of this node. */
  readonly anchoredAt: ClockReading | null;
}

/** The stream that is open: what the node has said on it, and what was acknowledged. */
export class StreamState {
  readonly subscriber: string;
  readonly cluster: string;
  readonly heartbeatMs: number;
  readonly #boot: string;
  #anchoredAt: ClockReading | null;
  /** When a message of this stream last left the verifier fresh: our clock, in microseconds. */
  renewedUs = 0;
  /** Whether the last heartbeat left the verifier fresh. */
  isFresh = false;
  /** The last log index that has revocations, and the last one of any message, each with the time since when it holds. */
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

  /** A heartbeat has arrived. */
  onHeartbeat(isFresh: boolean, now: ClockReading): void {
    this.isFresh = isFresh;
    if (isFresh) this.renewedUs = now.bootUs;
  }

  /** Everything up to this index is known. */
  advanceTo(index: number, now: ClockReading): void {
    if (index > this.#reached.index) this.#reached = { index, since: now };
  }

  /** The revocations of this index are stored. */
  markApplied(index: number, now: ClockReading): void {
    this.advanceTo(index, now);
    if (index > this.#applied.index) this.#applied = { index, since: now };
  }

  /** A caller waits until all verifiers have applied this index. */
  onConfirm(index: number, now: ClockReading): void {
    this.markApplied(index, now);
    this.#confirmIndex = Math.max(this.#confirmIndex, index);
  }

  /** The gap before this moment is filled. */
  onListComplete(now: ClockReading): void {
    this.#applied = { index: this.#applied.index, since: now };
    this.#reached = { index: this.#reached.index, since: now };
  }

  /** Begins an acknowledgement, unless one is running. */
  beginAck(now: ClockReading): { subscriber: string; index: number; held_ms: number } | null {
    if (this.#pendingAckIndex !== null) return null;
    const { index, since } = this.ackUrgency === "no" ? this.#reached : this.#applied;
    this.#pendingAckIndex = index;
    return { subscriber: this.subscriber, index, held_ms: Math.floor((now.bootUs - since.bootUs) / 1000) };
  }

  /** Ends the running acknowledgement, and returns its index. */
  endAck(): number | null {
    const index = this.#pendingAckIndex;
    this.#pendingAckIndex = null;
    return index;
  }

  onAcknowledged(index: number, boot: string, sentAt: ClockReading): void {
    this.#ackedIndex = Math.max(this.#ackedIndex, index);
    if (boot === this.#boot) this.#anchoredAt = sentAt;
  }

  /** The age of the newest anchor of this node, in microseconds; infinite without one. */
  anchorAgeUs(now: ClockReading): number {
    return this.#anchoredAt?.jumps === now.jumps ? now.bootUs - this.#anchoredAt.bootUs : Infinity;
  }
}
