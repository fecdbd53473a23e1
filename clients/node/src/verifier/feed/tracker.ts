/**
 * Processes messages from the nodes and calls the core in the required order. It performs no I/O.
 *
 * Only `hello` and heartbeats renew the lease, and only after every earlier revocation is stored.
 *
 * The full revocation list must be fetched at startup, after `resync`, after the cluster changes, and after the store
 * overflows. Until it is complete, revocations are stored, but the lease is not renewed and nothing is acknowledged.
 */
import type { ClockReading } from "../clock.js";
import type { Core } from "../core.js";
import { Anchors, isLeaseValid } from "../freshness.js";
import type { Revocation } from "../revocation-store.js";
import { Message, parsePosition, InvalidMessage, type Position, type FreshnessFields } from "./messages.js";
import { EventParser, type ServerEvent } from "./sse.js";
import { StreamState, type AckUrgency } from "./stream.js";

/** Beyond this limit, the oldest nonce is evicted. */
const MAX_PENDING_NONCES = 8;
/** Caps the heartbeat interval, because timers derived from it overflow at 2^31 ms. */
const HEARTBEAT_MAX_MS = 20_000;

/** Receives the feed events that affect session watches. */
export interface FeedListener {
  onRevocations(revocations: readonly Revocation[]): void;
  /** An earlier revocation that is missing from the complete list will never arrive. */
  onListComplete(): void;
  /** Called when the cluster ID changes, which invalidates all previous state. */
  onClusterChange(): void;
}

export interface ReadResult {
  eventCount: number;
  hasHeartbeat: boolean;
  /** Whether a heartbeat renewed the lease. A `hello` is excluded, because it doesn't show that heartbeats will. */
  renewed: boolean;
  keysChanged: boolean;
}

export interface AckRequest {
  readonly subscriber: string;
  readonly index: number;
  readonly held_ms: number;
}

export class Tracker {
  readonly #core: Core;
  readonly #listener: FeedListener | null;
  #parser = new EventParser();
  readonly #anchors = new Anchors();
  /** Maps each outstanding nonce to its request's send time. */
  readonly #pendingNonces = new Map<string, ClockReading>();
  #cluster: string | null = null;
  /** The most recent event ID. */
  #position: Position | null = null;
  /** The log index that the revocation list must reach, or `null` if the list is complete. */
  #requiredListIndex: number | null = 0;
  /** The cluster ID of a partially fetched list. */
  #listCluster: string | null = null;
  #isFull = false;
  #stream: StreamState | null = null;

  constructor(core: Core, listener: FeedListener | null = null) {
    this.#core = core;
    this.#listener = listener;
  }

  /** The open stream, once `hello` has arrived. */
  get stream(): StreamState | null {
    return this.#stream;
  }

  /** Whether the full revocation list must be fetched. */
  get needsList(): boolean {
    return this.#requiredListIndex !== null;
  }

  /** Whether the store overflowed. If so, wait for entries to expire before fetching the list. */
  get isFull(): boolean {
    return this.#isFull;
  }

  /** Where a stream resumes, or `null` while the list is needed. */
  get position(): Position | null {
    return this.needsList ? null : this.#position;
  }

  get ackUrgency(): AckUrgency {
    return this.needsList ? "no" : (this.#stream?.ackUrgency ?? "no");
  }

  /** Must be called before the request is sent. */
  registerNonce(nonce: string): void {
    const [oldest] = this.#pendingNonces.keys();
    if (this.#pendingNonces.size >= MAX_PENDING_NONCES && oldest !== undefined) this.#pendingNonces.delete(oldest);
    this.#pendingNonces.set(nonce, this.#core.clock.read());
  }

  /** Resets per-stream state when a stream opens or closes. */
  reset(): void {
    this.#parser = new EventParser();
    this.#stream = null;
    if (this.needsList) this.#position = null;
  }

  /** Forces a full list fetch after a node rejects the position. */
  clearPosition(): void {
    this.#position = null;
    this.#requiredListIndex ??= 0;
  }

  /** Processes a chunk of the stream. If this throws, the caller must disconnect. */
  read(bytes: Buffer): ReadResult {
    const result: ReadResult = { eventCount: 0, hasHeartbeat: false, renewed: false, keysChanged: false };
    try {
      for (const event of this.#parser.read(bytes)) {
        result.eventCount++;
        result.hasHeartbeat ||= event.name === "heartbeat";
        result.keysChanged ||= event.name === "keys";
        this.#handleEvent(event);
        result.renewed ||= event.name === "heartbeat" && this.#stream?.isFresh === true;
      }
    } catch (error) {
      this.reset();
      throw error;
    }
    return result;
  }

  #handleEvent({ name, data, id }: ServerEvent): void {
    if ((name === "hello") === (this.#stream !== null))
      throw new InvalidMessage("the stream must have exactly one hello, as its first event");
    const now = this.#core.clock.read();
    if (name === "hello") this.#handleHello(Message.parse(data), id !== null, now);
    else if (name === "heartbeat") this.#handleHeartbeat(Message.parse(data).freshnessFields(), now);
    else if (name === "revocation") this.#handleRevocation(Message.parse(data), now);
    else if (name === "confirm") this.#stream?.onConfirm(Message.parse(data).integer("index"), now);
    else if (name === "resync") this.#handleResync(Message.parse(data).position("position"));
    else if (name === "keys") this.#core.keyFetch.requestFetch();
    if (id === null) return;
    const position = parsePosition(id);
    if (position.cluster !== this.#stream?.cluster)
      throw new InvalidMessage("an event is from a different cluster than the hello");
    this.#position = position;
  }

  #handleHello(message: Message, hasPosition: boolean, now: ClockReading): void {
    const freshness = message.freshnessFields();
    const cluster = message.string("cluster");
    const subscriber = message.string("subscriber");
    const nonce = message.optionalString("nonce");
    const heartbeatMs = Math.min(message.integer("heartbeat_ms"), HEARTBEAT_MAX_MS);
    this.#setCluster(cluster);
    const anchoredAt = this.#consumeNonce(nonce, freshness);
    // Without a position, a `resync` follows, and the entries up to the index have not arrived.
    this.#stream = new StreamState(
      { subscriber, cluster, heartbeatMs, boot: freshness.boot, anchoredAt },
      hasPosition ? freshness.index : 0,
      now,
    );
    this.#updateLease(freshness, now);
  }

  #handleHeartbeat(freshness: FreshnessFields, now: ClockReading): void {
    this.#stream?.advanceTo(freshness.index, now);
    this.#updateLease(freshness, now);
  }

  #updateLease(freshness: FreshnessFields, now: ClockReading): void {
    this.#core.observeClusterTime(freshness.nowMs, now);
    const lease = this.needsList ? null : this.#anchors.computeLease(freshness, now);
    if (lease !== null) this.#core.renew(lease, now);
    this.#stream?.onHeartbeat(isLeaseValid(lease, now), now);
  }

  #handleRevocation(message: Message, now: ClockReading): void {
    const index = message.integer("index");
    const revocations = message.revocations();
    if (this.#storeRevocations(revocations, now)) this.#stream?.markApplied(index, now);
    else this.#requiredListIndex = Math.max(this.#requiredListIndex ?? 0, index);
  }

  #storeRevocations(revocations: readonly Revocation[], now: ClockReading): boolean {
    const allStored = this.#core.addRevocations(revocations, now);
    this.#isFull ||= !allStored;
    this.#listener?.onRevocations(revocations);
    return allStored;
  }

  #handleResync(position: Position): void {
    if (position.cluster !== this.#cluster)
      throw new InvalidMessage("a resync is from a different cluster than the hello");
    this.#core.allowTimeReset();
    // Discard pending nonces, because their responses may report the time from before a clock reset.
    this.#pendingNonces.clear();
    this.#position = null;
    this.#listCluster = null;
    this.#requiredListIndex = Math.max(this.#requiredListIndex ?? 0, position.index);
  }

  /** Discards all state if the cluster ID has changed. */
  #setCluster(cluster: string): void {
    const previous = this.#cluster;
    this.#cluster = cluster;
    if (previous === null || previous === cluster) return;
    this.#core.clear();
    this.#position = null;
    this.#listCluster = null;
    this.#requiredListIndex = 0;
    this.#isFull = false;
    this.#listener?.onClusterChange();
  }

  /** Returns the next page's cursor. If this throws, the caller must restart from the first page. */
  handleListPage(body: Buffer): string | null {
    const listCluster = this.#listCluster;
    this.#listCluster = null;
    const message = Message.parse(body);
    const freshness = message.freshnessFields();
    const position = message.position("position");
    const revocations = message.revocations();
    const nonce = message.optionalString("nonce");
    const cursor = message.optionalString("next_cursor");
    if (this.#consumeNonce(nonce, freshness) === null)
      throw new InvalidMessage("the list does not repeat its nonce, so it may come from a cache");
    if ([this.#stream?.cluster, listCluster].some((cluster) => (cluster ?? position.cluster) !== position.cluster)) {
      throw new InvalidMessage("the list is from another cluster");
    }
    this.#setCluster(position.cluster);
    const now = this.#core.clock.read();
    if (!this.#storeRevocations(revocations, now)) throw new InvalidMessage("the memory for revocations is full");
    this.#core.observeClusterTime(freshness.nowMs, now);
    if (cursor === null) this.#completeList(position, now);
    else this.#listCluster = position.cluster;
    return cursor;
  }

  #completeList(position: Position, now: ClockReading): void {
    if (position.index < (this.#requiredListIndex ?? 0))
      throw new InvalidMessage(
        "the list ends before the position where the stream resumed; the node that sent it is behind",
      );
    this.#requiredListIndex = null;
    this.#isFull = false;
    this.#stream?.onListComplete(now);
    if (this.#position === null || this.#position.index < position.index) this.#position = position;
    this.#listener?.onListComplete();
  }

  /** Returns the acknowledgment to send, or `null` if none may be sent yet. */
  beginAck(): AckRequest | null {
    return this.needsList ? null : (this.#stream?.beginAck(this.#core.clock.read()) ?? null);
  }

  /** Returns whether the acknowledgment succeeded. `body` is `null` if the request failed. */
  handleAckResponse(body: Buffer | null): boolean {
    const index = this.#stream?.endAck() ?? null;
    if (body === null) return false;
    const message = Message.parse(body);
    const freshness = message.freshnessFields();
    const sentAt = this.#consumeNonce(message.optionalString("nonce"), freshness);
    if (sentAt === null || index === null) return false;
    this.#stream?.onAcknowledged(index, freshness.boot, sentAt);
    return true;
  }

  /** Adds an anchor if the response echoes a pending nonce. Returns the request's send time, or `null`. */
  #consumeNonce(nonce: string | null, freshness: FreshnessFields): ClockReading | null {
    const sentAt = this.#pendingNonces.get(nonce ?? "");
    this.#pendingNonces.delete(nonce ?? "");
    if (sentAt?.jumps !== this.#core.clock.read().jumps) return null;
    this.#anchors.add(sentAt, freshness.boot, freshness.t_ms);
    return sentAt;
  }
}
