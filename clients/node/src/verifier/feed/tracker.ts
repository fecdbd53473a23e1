/**
 * Processes messages from the nodes and calls the core in the required order. It performs no I/O.
 *
 * - Only `hello` and heartbeats renew the lease, and only after every earlier revocation is stored.
 * - The full list must be fetched at startup, after `resync`, after the cluster changes, and after the memory was full.
 *   Until the list is complete, revocations are stored, but the lease is not renewed and nothing is acknowledged.
 */
import type { ClockReading } from "../clock.js";
import type { Core } from "../core.js";
import { Anchors, isLeaseValid } from "../freshness.js";
import type { Revocation } from "../memory.js";
import { Message, parsePosition, InvalidMessage, type Position, type FreshnessFields } from "./messages.js";
import { EventParser, type ServerEvent } from "./sse.js";
import { StreamState, type AckUrgency } from "./stream.js";

/** How many nonces may wait for a response. Beyond that, the oldest becomes invalid. */
const MAX_PENDING_NONCES = 8;
/**
 * A longer heartbeat interval counts as this one, in milliseconds. Timers are derived from it, and overflow at 2^31.
 */
const HEARTBEAT_MAX_MS = 20_000;

/** What those who watch sessions must know. */
export interface FeedListener {
  /** Revocations have arrived. */
  onRevocations(revocations: readonly Revocation[]): void;
  /** The list is complete. A revocation from before that is not in it will never arrive. */
  onListComplete(): void;
  /** Everything that was known belongs to another cluster. */
  onClusterChange(): void;
}

/** What must happen after some bytes of the stream. */
export interface ReadResult {
  /** How many events the bytes completed. */
  eventCount: number;
  /** Whether one was a heartbeat. */
  hasHeartbeat: boolean;
  /** Whether a heartbeat left the verifier fresh. A `hello` does not count: it says nothing about later heartbeats. */
  renewed: boolean;
  /** Whether to fetch the keys. */
  keysChanged: boolean;
}

/** An acknowledgement to send. */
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
  /** The nonces that wait for a response, and when each request left. */
  readonly #pendingNonces = new Map<string, ClockReading>();
  #cluster: string | null = null;
  /** The id of the last event that had one. */
  #position: Position | null = null;
  /** The log index that the list must reach. `null`: the list is complete. */
  #requiredListIndex: number | null = 0;
  /** The cluster of a list that is incomplete so far. */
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

  /** Whether the whole list must be fetched. */
  get needsList(): boolean {
    return this.#requiredListIndex !== null;
  }

  /** Whether the list is needed because the memory was full. Then it helps to wait first. */
  get isFull(): boolean {
    return this.#isFull;
  }

  /** Where a stream resumes, or `null` while the list is needed. */
  get position(): Position | null {
    return this.needsList ? null : this.#position;
  }

  /** How urgent an acknowledgement is. */
  get ackUrgency(): AckUrgency {
    return this.needsList ? "no" : (this.#stream?.ackUrgency ?? "no");
  }

  /** Call this before a request with this nonce leaves. */
  registerNonce(nonce: string): void {
    const [oldest] = this.#pendingNonces.keys();
    if (this.#pendingNonces.size >= MAX_PENDING_NONCES && oldest !== undefined) this.#pendingNonces.delete(oldest);
    this.#pendingNonces.set(nonce, this.#core.clock.read());
  }

  /** The response to the request of a new stream has begun, or the stream has ended. */
  reset(): void {
    this.#parser = new EventParser();
    this.#stream = null;
    if (this.needsList) this.#position = null;
  }

  /** A node could not use the position. */
  clearPosition(): void {
    this.#position = null;
    this.#requiredListIndex ??= 0;
  }

  /** Processes bytes of the stream. Throws if they cannot be read: then leave the stream. */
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
    if ((name === "hello") === (this.#stream !== null)) throw new InvalidMessage("the stream must have exactly one hello, as its first event");
    const now = this.#core.clock.read();
    if (name === "hello") this.#handleHello(Message.parse(data), id !== null, now);
    else if (name === "heartbeat") this.#handleHeartbeat(Message.parse(data).freshnessFields(), now);
    else if (name === "revocation") this.#handleRevocation(Message.parse(data), now);
    else if (name === "confirm") this.#stream?.onConfirm(Message.parse(data).integer("index"), now);
    else if (name === "resync") this.#handleResync(Message.parse(data).position("position"));
    else if (name === "keys") this.#core.keyFetch.requestFetch();
    if (id === null) return;
    const position = parsePosition(id);
    if (position.cluster !== this.#stream?.cluster) throw new InvalidMessage("an event is from a different cluster than the hello");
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
    this.#stream = new StreamState({ subscriber, cluster, heartbeatMs, boot: freshness.boot, anchoredAt }, hasPosition ? freshness.index : 0, now);
    this.#updateLease(freshness, now);
  }

  #handleHeartbeat(freshness: FreshnessFields, now: ClockReading): void {
    this.#stream?.advanceTo(freshness.index, now);
    this.#updateLease(freshness, now);
  }

  /** Renews the lease by what a node says about its own freshness. */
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
    if (position.cluster !== this.#cluster) throw new InvalidMessage("a resync is from a different cluster than the hello");
    this.#core.allowTimeReset();
    // The response to an earlier request may still have the old time.
    this.#pendingNonces.clear();
    this.#position = null;
    this.#listCluster = null;
    this.#requiredListIndex = Math.max(this.#requiredListIndex ?? 0, position.index);
  }

  /** Notes the cluster of the next messages. If it has changed, what was known is of no use. */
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

  /** Processes a page of the list. Returns the cursor of the next page. Throws if the list must begin again. */
  handleListPage(body: Buffer): string | null {
    const listCluster = this.#listCluster;
    this.#listCluster = null;
    const message = Message.parse(body);
    const freshness = message.freshnessFields();
    const position = message.position("position");
    const revocations = message.revocations();
    const nonce = message.optionalString("nonce");
    const cursor = message.optionalString("next_cursor");
    if (this.#consumeNonce(nonce, freshness) === null) throw new InvalidMessage("the list does not repeat its nonce, so it may come from a cache");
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
    if (position.index < (this.#requiredListIndex ?? 0)) throw new InvalidMessage("the list ends before the position where the stream resumed; the node that sent it is behind");
    this.#requiredListIndex = null;
    this.#isFull = false;
    this.#stream?.onListComplete(now);
    if (this.#position === null || this.#position.index < position.index) this.#position = position;
    this.#listener?.onListComplete();
  }

  /** Begins an acknowledgement. Returns `null` while none may be sent. */
  beginAck(): AckRequest | null {
    return this.needsList ? null : (this.#stream?.beginAck(this.#core.clock.read()) ?? null);
  }

  /** Processes the response to an acknowledgement; `null` if there is none. Returns whether it counts. */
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

  /** Stores an anchor if the response echoes an open nonce. Returns when its request left, or `null`. */
  #consumeNonce(nonce: string | null, freshness: FreshnessFields): ClockReading | null {
    const sentAt = this.#pendingNonces.get(nonce ?? "");
    this.#pendingNonces.delete(nonce ?? "");
    if (sentAt?.jumps !== this.#core.clock.read().jumps) return null;
    this.#anchors.add(sentAt, freshness.boot, freshness.t_ms);
    return sentAt;
  }
}
