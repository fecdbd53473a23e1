/** Reads one revocation stream and acknowledges its events. */
import type { IncomingMessage } from "node:http";
import { NodeError } from "../../http/http.js";
import type { FeedClient } from "./feed-client.js";
import type { Core } from "../core.js";
import { formatPosition } from "../feed/messages.js";
import { MIN_HEARTBEAT_TIMEOUT_MS, heartbeatTimeoutMs, type NodeSelector } from "./node-selector.js";
import { findFresherNode } from "./probe.js";
import type { ReadResult, Tracker } from "../feed/tracker.js";
import { withJitter, newNonce } from "./wait.js";

/** When the latest anchor reaches this age, an acknowledgment is sent to obtain a new one. */
const ANCHOR_REFRESH_US = 30_000_000;
/** The maximum delay for a non-urgent acknowledgment, in heartbeat intervals. */
const ACK_DELAY_HEARTBEATS = 16;
/** How long a silent stream stays open after the heartbeat timeout if no fresher node is found. */
const SILENCE_MAX_MS = 30_000;
const ACK_RETRY_DELAY_MS = 1_000;
/** Caps the backoff for a node whose heartbeats don't renew the lease. */
const MAX_RENEWAL_TIMEOUT_MS = 8_000;

const SILENT_MESSAGE = "it stopped sending events";

/** The node is reachable, but its heartbeats don't keep the verifier fresh. */
export class StaleNode extends NodeError {}
/** The stream is missing revocations, so the full list must be fetched again. */
export class ResyncRequired extends NodeError {}

export interface FeedContext {
  readonly core: Core;
  readonly tracker: Tracker;
  readonly client: FeedClient;
  /** Called after each chunk of the stream. */
  readonly onRead: (result: ReadResult) => void;
}

export class Subscription {
  readonly #feed: FeedContext;
  readonly #nodes: NodeSelector;
  readonly #node: URL;
  readonly #response: IncomingMessage;
  readonly #openedUs: number;
  /** The number of consecutive stale nodes before this one. Each doubles the renewal timeout. */
  readonly #staleNodeCount: number;
  #silenceTimer: NodeJS.Timeout;
  #timeoutMs = MIN_HEARTBEAT_TIMEOUT_MS;
  #hasReceivedEvent = false;
  #isSilent = false;
  #probe: AbortController | null = null;
  #ackTimer: NodeJS.Timeout | null = null;
  /** After a failure, even an urgent acknowledgment waits for the retry delay. */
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

  /** Reads the stream until it closes, and returns the reason. */
  async run(signal: AbortSignal): Promise<Error> {
    const abort = (): void => this.#end?.(new NodeError("the verifier was closed"));
    const ended = new Promise<Error>((resolve) => {
      this.#end = resolve;
      this.#response.on("data", (bytes: Buffer) => {
        this.#read(bytes);
      });
      for (const event of ["end", "error", "close"])
        this.#response.on(event, () => this.#end?.(new NodeError("it closed the stream")));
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
    const timeoutMs =
      tracker.stream === null
        ? MIN_HEARTBEAT_TIMEOUT_MS
        : heartbeatTimeoutMs(tracker.stream.heartbeatMs, core.lease?.maxStalenessMs ?? Infinity);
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
      // After an event loop stall, timers fire before pending data is read. `setImmediate` runs after that read.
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

  /** Probes other nodes while the stream is silent or lagging, and stops when it recovers. */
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

  /** Whether heartbeats have stopped renewing the lease or the node is lagging. The lease may still be valid. */
  #isBehind(): boolean {
    const { core, tracker } = this.#feed;
    const now = core.clock.read();
    const timeoutMs = this.#timeoutMs;
    const renewedUs = Math.max(tracker.stream?.renewedUs ?? 0, this.#openedUs);
    const isRenewalOverdue =
      now.bootUs - renewedUs >
      Math.max(Math.min(timeoutMs * 2 ** this.#staleNodeCount, MAX_RENEWAL_TIMEOUT_MS), timeoutMs) * 1000;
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
    else if (tracker.ackUrgency === "soon" && this.#ackTimer === null)
      this.#acknowledgeIn(withJitter(tracker.stream.heartbeatMs * ACK_DELAY_HEARTBEATS));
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

/** Treats an invalid response as a failed request. */
function tryHandleAckResponse(tracker: Tracker, response: Buffer | null): boolean {
  try {
    return tracker.handleAckResponse(response);
  } catch {
    return false;
  }
}
