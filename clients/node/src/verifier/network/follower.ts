/** Follows one node at a time: fetches the revocation list if necessary, then reads the stream. */
import { NodeError } from "../../http/http.js";
import { BadRequest, ApiKeyRejected } from "./feed-client.js";
import { formatPosition } from "../feed/messages.js";
import { NodeSelector, type DisconnectReason } from "./node-selector.js";
import { ResyncRequired, StaleNode, Subscription, type FeedContext } from "./subscription.js";
import type { ReadResult } from "../feed/tracker.js";
import { newNonce, WakeableTimer } from "./wait.js";

/** Enough for a node's limit of 2,000,000 revocations. */
const PAGES_MAX = 10_000;
/** Gives stored revocations time to expire before the list is fetched again. */
const STORE_FULL_DELAY_MS = 10_000;

export interface FollowerEvents {
  onConnect(): void;
  onDisconnect(error: Error): void;
}

export class Follower {
  readonly #feed: FeedContext;
  readonly #signal: AbortSignal;
  readonly #events: FollowerEvents;
  readonly nodes: NodeSelector;
  /** The number of consecutive nodes that failed to keep the verifier fresh. */
  #staleNodeCount = 0;
  /** The node whose stream is open. */
  currentNode: URL | null = null;

  constructor(feed: FeedContext, nodes: readonly URL[], events: FollowerEvents, signal: AbortSignal) {
    this.#feed = {
      ...feed,
      onRead: (result) => {
        this.#onRead(result);
        feed.onRead(result);
      },
    };
    this.#signal = signal;
    this.#events = events;
    this.nodes = new NodeSelector(nodes);
  }

  /** Runs until the signal aborts. */
  async run(): Promise<void> {
    const timer = new WakeableTimer();
    while (!this.#signal.aborted) {
      const [node] = this.nodes.all;
      if (node === undefined) return;
      const error = await this.#follow(node).catch((error: unknown) => error);
      this.currentNode = null;
      this.#feed.tracker.reset();
      const delayMs = this.nodes.next(this.#recordDisconnect(error));
      this.#events.onDisconnect(error instanceof Error ? error : new NodeError(String(error)));
      await timer.wait(delayMs, this.#signal);
    }
  }

  #recordDisconnect(error: unknown): DisconnectReason {
    if (error instanceof BadRequest) this.#feed.tracker.clearPosition();
    if (error instanceof StaleNode) this.#staleNodeCount++;
    if (error instanceof ResyncRequired) return "list_needed";
    if (error instanceof ApiKeyRejected) return "rejected";
    return error instanceof StaleNode ? "not_fresh" : "failed";
  }

  #onRead(result: ReadResult): void {
    if (this.currentNode === null && this.#feed.tracker.stream !== null) {
      this.currentNode = this.nodes.all[0] ?? null;
      this.#events.onConnect();
    }
    if (result.hasHeartbeat) this.nodes.resetBackoff();
    if (result.renewed) this.#staleNodeCount = 0;
  }

  /** Follows a node until the stream closes, and returns the reason. */
  async #follow(node: URL): Promise<Error> {
    const { tracker, client } = this.#feed;
    if (tracker.needsList) await this.#fetchList(node);
    const after = tracker.position === null ? {} : { after: formatPosition(tracker.position) };
    const response = await client.stream(node, { ack: "1", nonce: this.#registerNonce(), ...after });
    tracker.reset();
    return await new Subscription(this.#feed, this.nodes, node, response, this.#staleNodeCount).run(this.#signal);
  }

  async #fetchList(node: URL): Promise<void> {
    const { tracker, client } = this.#feed;
    if (tracker.isFull) await new WakeableTimer().wait(STORE_FULL_DELAY_MS, this.#signal);
    let cursor: string | null = null;
    for (let page = 0; page < PAGES_MAX; page++) {
      const query = { limit: "1000", nonce: this.#registerNonce(), ...(cursor === null ? {} : { cursor }) };
      cursor = tracker.handleListPage(await client.list(node, query));
      if (cursor === null) return;
    }
    throw new NodeError("its list of revocations has too many pages");
  }

  /** Call this immediately before sending the request. */
  #registerNonce(): string {
    const nonce = newNonce();
    this.#feed.tracker.registerNonce(nonce);
    return nonce;
  }
}
