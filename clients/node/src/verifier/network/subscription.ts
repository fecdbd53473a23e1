/** Reads one stream of revocations until it ends, and acknowledges what arrives. */
import type { IncomingMessage } from "node:http";
import { NodeError } from "../../http/http.js";
import type { Caller } from "./caller.js";
import type { Core } from "../core.js";
import { writePosition } from "../feed/messages.js";
import { PATIENCE_MIN_MS, patienceMs, type NodeOrder } from "./nodes.js";
import { betterNode } from "./probe.js";
import type { Due, Tracker } from "../feed/tracker.js";
import { about, newNonce } from "./wait.js";

/** How old the newest anchor may become before another one is needed, in microseconds. */
const ANCHOR_LIFE_US = 30_000_000;
/** An acknowledgement that no caller waits for is sent after half of this many heartbeat intervals, or up to all. */
const ACK_HEARTBEATS = 16;
/** How much longer than its patience the verifier keeps a silent stream while no node is better, in milliseconds. */
const SILENCE_MAX_MS = 30_000;
/** The pause after a failed acknowledgement, in milliseconds. */
const ACK_PAUSE_MS = 1_000;
/** The longest patience with heartbeats that renew nothing, in milliseconds. */
const PATIENCE_MAX_MS = 8_000;

const SILENT = "it stopped sending events";

/** The node works, but its heartbeats do not keep the verifier fresh. */
export class NotFresh extends NodeError {}
/** The node cannot send all revocations, so the list must be read again. */
export class ListNeeded extends NodeError {}

/** What a subscription works with. */
export interface Feed {
  readonly core: Core;
  readonly tracker: Tracker;
  readonly caller: Caller;
  /** Called after each piece of the stream. */
  readonly heard: (due: Due) => void;
}

export class Subscription {
  readonly #feed: Feed;
  readonly #nodes: NodeOrder;
  readonly #node: URL;
  readonly #response: IncomingMessage;
  readonly #openedUs: number;
  /** How many nodes in a row did not keep the verifier fresh. The more, the longer it stays with this one. */
  readonly #notFresh: number;
  /** Rings if the node is silent for too long. */
  #silence: NodeJS.Timeout;
  #patienceMs = PATIENCE_MIN_MS;
  #hasHeard = false;
  #isSilent = false;
  /** Ends the search for a better node. */
  #search: AbortController | null = null;
  #ackTimer: NodeJS.Timeout | null = null;
  /** After a failure, the next acknowledgement waits for its timer, however urgent it is. */
  #hasAckFailed = false;
  #end: ((error: Error) => void) | null = null;

  constructor(feed: Feed, nodes: NodeOrder, node: URL, response: IncomingMessage, notFresh: number) {
    this.#feed = feed;
    this.#nodes = nodes;
    this.#node = node;
    this.#response = response;
    this.#openedUs = feed.core.clock.read().bootUs;
    this.#notFresh = notFresh;
    this.#silence = this.#waitForSilence(this.#patienceMs);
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
    clearTimeout(this.#silence);
    clearTimeout(this.#ackTimer ?? undefined);
    this.#search?.abort();
    this.#response.destroy();
    return error;
  }

  #read(bytes: Buffer): void {
    if (this.#end === null) return;
    const { tracker, heard } = this.#feed;
    try {
      const due = tracker.read(bytes);
      if (due.events > 0) this.#heard();
      heard(due);
      if (tracker.needsList) throw new ListNeeded("it cannot send all revocations");
      if (due.beat || this.#search !== null) this.#searchIfInDoubt();
      this.#planAck();
    } catch (error) {
      this.#end(error instanceof Error ? error : new Error(String(error)));
    }
  }

  #heard(): void {
    const { core, tracker } = this.#feed;
    this.#hasHeard = true;
    const patience = tracker.stream === null ? PATIENCE_MIN_MS : patienceMs(tracker.stream.heartbeatMs, core.lease?.maxStalenessMs ?? Infinity);
    if (patience === this.#patienceMs && !this.#isSilent) {
      this.#silence.refresh();
      return;
    }
    [this.#patienceMs, this.#isSilent] = [patience, false];
    clearTimeout(this.#silence);
    this.#silence = this.#waitForSilence(patience);
  }

  #waitForSilence(ms: number): NodeJS.Timeout {
    const ring = (): void => {
      this.#hasHeard = false;
      // After a blocked event loop, timers run before the messages that wait are read. `setImmediate` runs after them.
      setImmediate(() => {
        if (!this.#hasHeard) this.#fellSilent();
      });
    };
    return setTimeout(ring, ms).unref();
  }

  #fellSilent(): void {
    if (this.#end === null) return;
    if (this.#isSilent) {
      this.#end(new NodeError(SILENT));
      return;
    }
    this.#isSilent = true;
    this.#silence = this.#waitForSilence(SILENCE_MAX_MS);
    this.#searchIfInDoubt();
  }

  /** Searches for a better node for as long as the stream is silent or does not keep the verifier fresh. */
  #searchIfInDoubt(): void {
    if (this.#isSilent || this.#isBehind()) {
      if (this.#search === null) void this.#leaveForBetterNode();
      return;
    }
    this.#search?.abort();
    this.#search = null;
  }

  async #leaveForBetterNode(): Promise<void> {
    const { core, caller, tracker } = this.#feed;
    const nodes = [...this.#nodes.all.slice(1), this.#node];
    const after = tracker.position === null ? null : writePosition(tracker.position);
    this.#search = new AbortController();
    const better = await betterNode({ core, caller, nodes, after }, this.#search.signal);
    if (better === null || this.#end === null) return;
    this.#nodes.prefer(better);
    this.#end(this.#isSilent ? new NodeError(SILENT) : new NotFresh("it is not up to date"));
  }

  /** Whether the heartbeats renew nothing, or the node's own knowledge grows old. The lease may still be valid. */
  #isBehind(): boolean {
    const { core, tracker } = this.#feed;
    const now = core.clock.read();
    const patience = this.#patienceMs;
    const renewedUs = Math.max(tracker.stream?.renewedUs ?? 0, this.#openedUs);
    const renewsNothing = now.bootUs - renewedUs > Math.max(Math.min(patience * 2 ** this.#notFresh, PATIENCE_MAX_MS), patience) * 1000;
    const oldUs = Math.max((core.lease?.maxStalenessMs ?? Infinity) * 0.625, patience) * 1000;
    const growsOld = this.#notFresh === 0 && core.lease !== null && now.bootUs - core.lease.asOfUs > oldUs;
    return renewsNothing || growsOld;
  }

  /**
   * Acknowledges immediately if a confirmation is waiting or an anchor is needed, and otherwise after a random delay of
   * a few seconds.
   */
  #planAck(): void {
    const { core, tracker } = this.#feed;
    if (this.#hasAckFailed || tracker.stream === null) return;
    const isAnchorOld = tracker.stream.anchorAgeUs(core.clock.read()) > ANCHOR_LIFE_US;
    if (tracker.ackDue === "now" || isAnchorOld) void this.#acknowledge();
    else if (tracker.ackDue === "soon" && this.#ackTimer === null) this.#acknowledgeIn(about(tracker.stream.heartbeatMs * ACK_HEARTBEATS));
  }

  #acknowledgeIn(ms: number): void {
    this.#ackTimer = setTimeout(() => {
      void this.#acknowledge();
    }, ms).unref();
  }

  async #acknowledge(): Promise<void> {
    const { caller, tracker } = this.#feed;
    clearTimeout(this.#ackTimer ?? undefined);
    this.#ackTimer = null;
    this.#hasAckFailed = false;
    const acknowledgement = tracker.acknowledge();
    if (acknowledgement === null) return;
    const nonce = newNonce();
    tracker.asked(nonce);
    const response = await caller.acknowledge(this.#node, { ...acknowledgement, nonce }).catch(() => null);
    if (this.#end === null) return;
    this.#hasAckFailed = !hasCounted(tracker, response);
    if (this.#hasAckFailed) this.#acknowledgeIn(about(ACK_PAUSE_MS));
    else this.#planAck();
  }
}

/** A response that cannot be read is as good as none. */
function hasCounted(tracker: Tracker, response: Buffer | null): boolean {
  try {
    return tracker.acknowledged(response);
  } catch {
    return false;
  }
}
