import type { Reading } from "../clock.js";

/** How urgent an acknowledgement is: `now` if a confirmation waits for it. */
export type AckDue = "no" | "soon" | "now";

interface Hello {
  readonly subscriber: string;
  readonly cluster: string;
  readonly heartbeatMs: number;
  readonly boot: string;
  /** When the request left whose response is the newest anchor of this node. */
  readonly anchored: Reading | null;
}

/** The stream that is open: what the node has said on it, and what was acknowledged. */
export class OpenStream {
  readonly subscriber: string;
  readonly cluster: string;
  readonly heartbeatMs: number;
  readonly #boot: string;
  #anchored: Reading | null;
  /** When a message of this stream last left the verifier fresh: our clock, in microseconds. */
  renewedUs = 0;
  /** Whether the last heartbeat left the verifier fresh. */
  isFresh = false;
  /** The last log index that has revocations, and the last one of any message, each with the time since when it holds. */
  #applied: { index: number; since: Reading };
  #reached: { index: number; since: Reading };
  #confirm = 0;
  #acked = 0;
  #acking: number | null = null;

  constructor(hello: Hello, index: number, now: Reading) {
    this.subscriber = hello.subscriber;
    this.cluster = hello.cluster;
    this.heartbeatMs = hello.heartbeatMs;
    this.#boot = hello.boot;
    this.#anchored = hello.anchored;
    this.#applied = this.#reached = { index, since: now };
  }

  get ackDue(): AckDue {
    if (this.#acking !== null) return "no";
    if (this.#confirm > this.#acked) return "now";
    return this.#applied.index > this.#acked ? "soon" : "no";
  }

  /** A heartbeat has arrived. */
  beat(isFresh: boolean, now: Reading): void {
    this.isFresh = isFresh;
    if (isFresh) this.renewedUs = now.bootUs;
  }

  /** Everything up to this index is known. */
  reached(index: number, now: Reading): void {
    if (index > this.#reached.index) this.#reached = { index, since: now };
  }

  /** The revocations of this index are stored. */
  applied(index: number, now: Reading): void {
    this.reached(index, now);
    if (index > this.#applied.index) this.#applied = { index, since: now };
  }

  /** A caller waits until all verifiers have applied this index. */
  confirm(index: number, now: Reading): void {
    this.applied(index, now);
    this.#confirm = Math.max(this.#confirm, index);
  }

  /** The gap before this moment is filled. */
  listed(now: Reading): void {
    this.#applied = { index: this.#applied.index, since: now };
    this.#reached = { index: this.#reached.index, since: now };
  }

  /** Begins an acknowledgement, unless one is running. */
  acknowledge(now: Reading): { subscriber: string; index: number; held_ms: number } | null {
    if (this.#acking !== null) return null;
    const { index, since } = this.ackDue === "no" ? this.#reached : this.#applied;
    this.#acking = index;
    return { subscriber: this.subscriber, index, held_ms: Math.floor((now.bootUs - since.bootUs) / 1000) };
  }

  /** Ends the running acknowledgement, and returns its index. */
  endAck(): number | null {
    const index = this.#acking;
    this.#acking = null;
    return index;
  }

  acknowledged(index: number, boot: string, asked: Reading): void {
    this.#acked = Math.max(this.#acked, index);
    if (boot === this.#boot) this.#anchored = asked;
  }

  /** The age of the newest anchor of this node, in microseconds; infinite without one. */
  anchorAgeUs(now: Reading): number {
    return this.#anchored?.jumps === now.jumps ? now.bootUs - this.#anchored.bootUs : Infinity;
  }
}
