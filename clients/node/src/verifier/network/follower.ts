/** Follows one node at a time: fetches the revocation list if necessary, then reads the stream. */
import { NodeError } from "../../http/http.js";
import { BadRequest, KeyRefused } from "./caller.js";
import { writePosition } from "../feed/messages.js";
import { NodeOrder, type Left } from "./nodes.js";
import { ListNeeded, NotFresh, Subscription, type Feed } from "./subscription.js";
import type { Due } from "../feed/tracker.js";
import { newNonce, Pause } from "./wait.js";

/** A node keeps at most 2,000,000 revocations. */
const PAGES_MAX = 10_000;
/** How long to wait for room in the memory before the list is fetched again, in milliseconds. */
const FULL_PAUSE_MS = 10_000;

/** What the follower tells the verifier. */
export interface FollowerEvents {
  /** The stream of a node has begun. */
  connected(): void;
  /** A node was left, for this reason. */
  left(error: Error): void;
}

export class Follower {
  readonly #feed: Feed;
  readonly #signal: AbortSignal;
  readonly #events: FollowerEvents;
  readonly nodes: NodeOrder;
  /** How many nodes in a row did not keep the verifier fresh. */
  #notFresh = 0;
  /** The node whose stream is open. */
  following: URL | null = null;

  constructor(feed: Feed, nodes: readonly URL[], events: FollowerEvents, signal: AbortSignal) {
    this.#feed = { ...feed, heard: (due) => { this.#heard(due); feed.heard(due); } };
    this.#signal = signal;
    this.#events = events;
    this.nodes = new NodeOrder(nodes);
  }

  /** Follows the nodes until the signal ends it. */
  async run(): Promise<void> {
    const pause = new Pause();
    while (!this.#signal.aborted) {
      const [node] = this.nodes.all;
      if (node === undefined) return;
      const error = await this.#follow(node).catch((error: unknown) => error);
      this.following = null;
      this.#feed.tracker.reset();
      const pauseMs = this.nodes.next(this.#reason(error));
      this.#events.left(error instanceof Error ? error : new NodeError(String(error)));
      await pause.wait(pauseMs, this.#signal);
    }
  }

  #reason(error: unknown): Left {
    if (error instanceof BadRequest) this.#feed.tracker.forgetPosition();
    if (error instanceof NotFresh) this.#notFresh++;
    if (error instanceof ListNeeded) return "list_needed";
    if (error instanceof KeyRefused) return "refused";
    return error instanceof NotFresh ? "not_fresh" : "failed";
  }

  #heard(due: Due): void {
    if (this.following === null && this.#feed.tracker.stream !== null) {
      this.following = this.nodes.all[0] ?? null;
      this.#events.connected();
    }
    if (due.beat) this.nodes.wasUseful();
    if (due.renewed) this.#notFresh = 0;
  }

  /** Follows a node, and returns why that has ended. */
  async #follow(node: URL): Promise<Error> {
    const { tracker, caller } = this.#feed;
    if (tracker.needsList) await this.#list(node);
    const after = tracker.position === null ? {} : { after: writePosition(tracker.position) };
    const response = await caller.stream(node, { ack: "1", stale: "fail_closed", nonce: this.#ask(), ...after });
    tracker.reset();
    return await new Subscription(this.#feed, this.nodes, node, response, this.#notFresh).run(this.#signal);
  }

  async #list(node: URL): Promise<void> {
    const { tracker, caller } = this.#feed;
    if (tracker.isFull) await new Pause().wait(FULL_PAUSE_MS, this.#signal);
    let cursor: string | null = null;
    for (let page = 0; page < PAGES_MAX; page++) {
      const query = { limit: "1000", nonce: this.#ask(), ...(cursor === null ? {} : { cursor }) };
      cursor = tracker.list(await caller.list(node, query));
      if (cursor === null) return;
    }
    throw new NodeError("its list of revocations has too many pages");
  }

  /** A new nonce, for a request that leaves now. */
  #ask(): string {
    const nonce = newNonce();
    this.#feed.tracker.asked(nonce);
    return nonce;
  }
}
