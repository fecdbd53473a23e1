/** Reads one stream of revocations until it ends, and acknowledges what arrives. */
import type { IncomingMessage } from "node:http";
import { NodeError } from "../../http/http.js";
import type { FeedClient } from "./caller.js";
import type { Core } from "../core.js";
import { formatPosition } from "../feed/messages.js";
import { MIN_HEARTBEAT_TIMEOUT_MS, heartbeatTimeoutMs, type NodeSelector } from "./nodes.js";
import { findFresherNode } from "./probe.js";
import type { ReadResult, Tracker } from "../feed/tracker.js";
import { withJitter, newNonce } from "./wait.js";

/** How old the newest anchor may become before another one is needed, in microseconds. */
const ANCHOR_REFRESH_US = 30_000_000;
/** An acknowledgement that no caller waits for is sent after half of this many heartbeat intervals, or up to all. */
const ACK_DELAY_HEARTBEATS = 16;
/** How much longer than its patience the verifier keeps a silent stream while no node is better, in milliseconds. */
const SILENCE_MAX_MS = 30_000;
/** The pause after a failed acknowledgement, in milliseconds. */
const ACK_RETRY_DELAY_MS = 1_000;
/** The longest patience with heartbeats that renew nothing, in milliseconds. */
const MAX_RENEWAL_TIMEOUT_MS = 8_000;

const SILENT_MESSAGE = "it stopped sending events";

/** The node works, but its heartbeats do not keep the verifier fresh. */
export class StaleNode extends NodeError {}
/** The node cannot send all revocations, so the list must be read again. */
export class ResyncRequired extends NodeError {}

/** What a subscription works with. */
export interface FeedContext {
  readonly core: Core;
  readonly tracker: Tracker;
  readonly client: FeedClient;
  /** Called after each piece of the stream. */
  readonly onRead: (result: ReadResult) => void;
}

export class Subscription {
  readonly #feed: FeedContext;
  readonly #nodes: NodeSelector;
  readonly #node: URL;
  readonly #response: IncomingMessage;
  readonly #openedUs: number;
  /** How many nodes in a row did not keep the verifier fresh. The more, the longer it stays with this one. */
  readonly #staleNodeCount: number;
  /** Rings if the node is silent for too long. */
  #silenceTimer: NodeJS.Timeout;
  #timeoutMs = MIN_HEARTBEAT_TIMEOUT_MS;
  #hasReceivedEvent = false;
  #isSilent = false;
  /** Ends the search for a better node. */
  #probe: AbortController | null = null;
  #ackTimer: NodeJS.Timeout | null = null;
  /** After a failure, the next acknowledgement waits for its timer, however urgent it is. */
  #hasAckFailed = false;
  #end: ((error: Error) => void) | null = null;

  constructor(feed: FeedContext, nodes: NodeSelector, node: URL, response: IncomingMessage, staleNodeCount: number) {
    this.#feed = feed;
    this.#nodes = nodes;
    this.#node = node;
    this.#response = response;
    this.#openedUs = feed.core.clock.read().bootUs;
    this.#staleNodeCount = staleNodeCount;
    this.#silenceTimer = this.#startSilenceTimer(this.#timeoutMs);
  }

  /** Reads the stream, and returns why it has ended. */
  async run(signal: AbortSignal): Promise<Error> {
    const abort = (): void => this.#end?.(new NodeError("the verifier was closed"));
    const ended = new Promise<Error>((resolve) => {
      this.#end = resolve;
      this.#response.on("data", (bytes: Buffer) => {
        this.#read(bytes);
      });
      for (const event of ["end", "error", "close"]) this.#response.on(event, () => this.#end?.(new NodeError("it closed the stream")));
      signal.addEventListener("abort", abort, { once: true });
      if (signal.aborted) abort();
    });
    const error = await ended;
    this.#end = null;
    signal.removeEventListener("abort", abort);
    clearTimeout(this.#silenceTimer);
    clearTimeout(this.#ackTimer ?? undefined);
    this.#probe?.abort();
    this.#response.destroy();
    return error;
  }

  #read(bytes: Buffer): void {
    if (this.#end === null) return;
    const { tracker, onRead } = this.#feed;
    try {
      const result = tracker.read(bytes);
      if (result.eventCount > 0) this.#resetSilenceTimer();
      onRead(result);
      if (tracker.needsList) throw new ResyncRequired("it cannot send all revocations");
      if (result.hasHeartbeat || this.#probe !== null) this.#probeIfUnhealthy();
      this.#scheduleAck();
    } catch (error) {
      this.#end(error instanceof Error ? error : new Error(String(error)));
    }
  }

  #resetSilenceTimer(): void {
    const { core, tracker } = this.#feed;
    this.#hasReceivedEvent = true;
    const timeoutMs = tracker.stream === null ? MIN_HEARTBEAT_TIMEOUT_MS : heartbeatTimeoutMs(tracker.stream.heartbeatMs, core.lease?.maxStalenessMs ?? Infinity);
    if (timeoutMs === this.#timeoutMs && !this.#isSilent) {
      this.#silenceTimer.refresh();
      return;
    }
    this.#timeoutMs = timeoutMs;
    this.#isSilent = false;
    clearTimeout(this.#silenceTimer);
    this.#silenceTimer = this.#startSilenceTimer(timeoutMs);
  }

  #startSilenceTimer(ms: number): NodeJS.Timeout {
    const onTimeout = (): void => {
      this.#hasReceivedEvent = false;
      // After a blocked event loop, timers run before the messages that wait are read. `setImmediate` runs after them.
      setImmediate(() => {
        if (!this.#hasReceivedEvent) this.#onSilence();
      });
    };
    return setTimeout(onTimeout, ms).unref();
  }

  #onSilence(): void {
    if (this.#end === null) return;
    if (this.#isSilent) {
      this.#end(new NodeError(SILENT_MESSAGE));
      return;
    }
    this.#isSilent = true;
    this.#silenceTimer = this.#startSilenceTimer(SILENCE_MAX_MS);
    this.#probeIfUnhealthy();
  }

  /** Searches for a better node for as long as the stream is silent or does not keep the verifier fresh. */
  #probeIfUnhealthy(): void {
    if (this.#isSilent || this.#isBehind()) {
      if (this.#probe === null) void this.#switchToFresherNode();
      return;
    }
    this.#probe?.abort();
    this.#probe = null;
  }

  async #switchToFresherNode(): Promise<void> {
    const { core, client, tracker } = this.#feed;
    const nodes = [...this.#nodes.all.slice(1), this.#node];
    const after = tracker.position === null ? null : formatPosition(tracker.position);
    this.#probe = new AbortController();
    const fresherNode = await findFresherNode({ core, client, nodes, after }, this.#probe.signal);
    if (fresherNode === null || this.#end === null) return;
    this.#nodes.prefer(fresherNode);
    this.#end(this.#isSilent ? new NodeError(SILENT_MESSAGE) : new StaleNode("it is not up to date"));
  }

  /** Whether the heartbeats renew nothing, or the node's own knowledge grows old. The lease may still be valid. */
  #isBehind(): boolean {
    const { core, tracker } = this.#feed;
    const now = core.clock.read();
    const timeoutMs = this.#timeoutMs;
    const renewedUs = Math.max(tracker.stream?.renewedUs ?? 0, this.#openedUs);
    const isRenewalOverdue = now.bootUs - renewedUs > Math.max(Math.min(timeoutMs * 2 ** this.#staleNodeCount, MAX_RENEWAL_TIMEOUT_MS), timeoutMs) * 1000;
    const maxLagUs = Math.max((core.lease?.maxStalenessMs ?? Infinity) * 0.625, timeoutMs) * 1000;
    const isLagging = this.#staleNodeCount === 0 && core.lease !== null && now.bootUs - core.lease.asOfUs > maxLagUs;
    return isRenewalOverdue || isLagging;
  }

  /**
   * Acknowledges immediately if a confirmation is waiting or an anchor is needed, and otherwise after a random delay of
   * a few seconds.
   */
  #scheduleAck(): void {
    const { core, tracker } = this.#feed;
    if (this.#hasAckFailed || tracker.stream === null) return;
    const isAnchorOld = tracker.stream.anchorAgeUs(core.clock.read()) > ANCHOR_REFRESH_US;
    if (tracker.ackUrgency === "now" || isAnchorOld) void this.#acknowledge();
    else if (tracker.ackUrgency === "soon" && this.#ackTimer === null) this.#acknowledgeIn(withJitter(tracker.stream.heartbeatMs * ACK_DELAY_HEARTBEATS));
  }

  #acknowledgeIn(ms: number): void {
    this.#ackTimer = setTimeout(() => {
      void this.#acknowledge();
    }, ms).unref();
  }

  async #acknowledge(): Promise<void> {
    const { client, tracker } = this.#feed;
    clearTimeout(this.#ackTimer ?? undefined);
    this.#ackTimer = null;
    this.#hasAckFailed = false;
    const ack = tracker.beginAck();
    if (ack === null) return;
    const nonce = newNonce();
    tracker.registerNonce(nonce);
    const response = await client.acknowledge(this.#node, { ...ack, nonce }).catch(() => null);
    if (this.#end === null) return;
    this.#hasAckFailed = !tryHandleAckResponse(tracker, response);
    if (this.#hasAckFailed) this.#acknowledgeIn(withJitter(ACK_RETRY_DELAY_MS));
    else this.#scheduleAck();
  }
}

/** A response that cannot be read is as good as none. */
function tryHandleAckResponse(tracker: Tracker, response: Buffer | null): boolean {
  try {
    return tracker.handleAckResponse(response);
  } catch {
    return false;
  }
}
