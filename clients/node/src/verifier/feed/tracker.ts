/**
 * Processes messages from the nodes and calls the core in the required order. It performs no I/O.
 *
 * - Only `hello` and heartbeats renew the lease, and only after every earlier revocation is stored.
 * - The full list must be fetched at startup, after `resync`, after the cluster changes, and after the memory was full.
 *   Until the list is complete, revocations are stored, but the lease is not renewed and nothing is acknowledged.
 */
import type { Reading } from "../clock.js";
import type { Core } from "../core.js";
import { Anchors, isValid } from "../freshness.js";
import type { Revocation } from "../memory.js";
import { Message, readPosition, UnreadableMessage, type Position, type FreshnessFields } from "./messages.js";
import { EventParser, type ServerEvent } from "./sse.js";
import { OpenStream, type AckDue } from "./stream.js";

/** How many nonces may wait for a response. Beyond that, the oldest becomes invalid. */
const ASKED_MAX = 8;
/**
 * A longer heartbeat interval counts as this one, in milliseconds. Timers are derived from it, and overflow at 2^31.
 */
const HEARTBEAT_MAX_MS = 20_000;

/** What those who watch sessions must know. */
export interface News {
  /** Revocations have arrived. */
  revoked(revocations: readonly Revocation[]): void;
  /** The list is complete. A revocation from before that is not in it will never arrive. */
  listed(): void;
  /** Everything that was known belongs to another cluster. */
  anotherCluster(): void;
}

/** What must happen after some bytes of the stream. */
export interface Due {
  /** How many events the bytes completed. */
  events: number;
  /** Whether one was a heartbeat. */
  beat: boolean;
  /** Whether a heartbeat left the verifier fresh. A `hello` does not count: it says nothing about later heartbeats. */
  renewed: boolean;
  /** Whether to fetch the keys. */
  keys: boolean;
}

/** An acknowledgement to send. */
export interface Acknowledgement {
  readonly subscriber: string;
  readonly index: number;
  readonly held_ms: number;
}

export class Tracker {
  readonly #core: Core;
  readonly #news: News | null;
  #parser = new EventParser();
  readonly #anchors = new Anchors();
  /** The nonces that wait for a response, and when each request left. */
  readonly #asked = new Map<string, Reading>();
  #cluster: string | null = null;
  /** The id of the last event that had one. */
  #position: Position | null = null;
  /** The log index that the list must reach. `null`: the list is complete. */
  #owed: number | null = 0;
  /** The cluster of a list that is incomplete so far. */
  #listing: string | null = null;
  #isFull = false;
  #stream: OpenStream | null = null;

  constructor(core: Core, news: News | null = null) {
    this.#core = core;
    this.#news = news;
  }

  /** The open stream, once `hello` has arrived. */
  get stream(): OpenStream | null {
    return this.#stream;
  }

  /** Whether the whole list must be fetched. */
  get needsList(): boolean {
    return this.#owed !== null;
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
  get ackDue(): AckDue {
    return this.needsList ? "no" : (this.#stream?.ackDue ?? "no");
  }

  /** Call this before a request with this nonce leaves. */
  asked(nonce: string): void {
    const [oldest] = this.#asked.keys();
    if (this.#asked.size >= ASKED_MAX && oldest !== undefined) this.#asked.delete(oldest);
    this.#asked.set(nonce, this.#core.clock.read());
  }

  /** The response to the request of a new stream has begun, or the stream has ended. */
  reset(): void {
    this.#parser = new EventParser();
    this.#stream = null;
    if (this.needsList) this.#position = null;
  }

  /** A node could not use the position. */
  forgetPosition(): void {
    this.#position = null;
    this.#owed ??= 0;
  }

  /** Processes bytes of the stream. Throws if they cannot be read: then leave the stream. */
  read(bytes: Buffer): Due {
    const due: Due = { events: 0, beat: false, renewed: false, keys: false };
    try {
      for (const event of this.#parser.read(bytes)) {
        due.events++;
        due.beat ||= event.name === "heartbeat";
        due.keys ||= event.name === "keys";
        this.#event(event);
        due.renewed ||= event.name === "heartbeat" && this.#stream?.isFresh === true;
      }
    } catch (error) {
      this.reset();
      throw error;
    }
    return due;
  }

  #event({ name, data, id }: ServerEvent): void {
    if ((name === "hello") === (this.#stream !== null)) throw new UnreadableMessage("the stream must have exactly one hello, as its first event");
    const now = this.#core.clock.read();
    if (name === "hello") this.#hello(Message.parse(data), id !== null, now);
    else if (name === "heartbeat") this.#heartbeat(Message.parse(data).freshnessFields(), now);
    else if (name === "revocation") this.#revocation(Message.parse(data), now);
    else if (name === "confirm") this.#stream?.confirm(Message.parse(data).integer("index"), now);
    else if (name === "resync") this.#resync(Message.parse(data).position("position"));
    else if (name === "keys") this.#core.keyRequests.changed();
    if (id === null) return;
    const position = readPosition(id);
    if (position.cluster !== this.#stream?.cluster) throw new UnreadableMessage("an event is from a different cluster than the hello");
    this.#position = position;
  }

  #hello(message: Message, hasPosition: boolean, now: Reading): void {
    const freshness = message.freshnessFields();
    const [cluster, subscriber, nonce] = [message.text("cluster"), message.text("subscriber"), message.optionalText("nonce")];
    const heartbeatMs = Math.min(message.integer("heartbeat_ms"), HEARTBEAT_MAX_MS);
    this.#enter(cluster);
    const anchored = this.#redeem(nonce, freshness);
    // Without a position, a `resync` follows, and the entries up to the index have not arrived.
    this.#stream = new OpenStream({ subscriber, cluster, heartbeatMs, boot: freshness.boot, anchored }, hasPosition ? freshness.index : 0, now);
    this.#beat(freshness, now);
  }

  #heartbeat(freshness: FreshnessFields, now: Reading): void {
    this.#stream?.reached(freshness.index, now);
    this.#beat(freshness, now);
  }

  /** Renews the lease by what a node says about its own freshness. */
  #beat(freshness: FreshnessFields, now: Reading): void {
    this.#core.tellTime(freshness.nowMs, now);
    const lease = this.needsList ? null : this.#anchors.gain(freshness, now);
    if (lease !== null) this.#core.renew(lease, now);
    this.#stream?.beat(isValid(lease, now), now);
  }

  #revocation(message: Message, now: Reading): void {
    const [index, revocations] = [message.integer("index"), message.revocations()];
    if (this.#remember(revocations, now)) this.#stream?.applied(index, now);
    else this.#owed = Math.max(this.#owed ?? 0, index);
  }

  #remember(revocations: readonly Revocation[], now: Reading): boolean {
    const hasRoom = this.#core.remember(revocations, now);
    this.#isFull ||= !hasRoom;
    this.#news?.revoked(revocations);
    return hasRoom;
  }

  #resync(position: Position): void {
    if (position.cluster !== this.#cluster) throw new UnreadableMessage("a resync is from a different cluster than the hello");
    this.#core.doubtTime();
    // The response to an earlier request may still have the old time.
    this.#asked.clear();
    [this.#position, this.#listing] = [null, null];
    this.#owed = Math.max(this.#owed ?? 0, position.index);
  }

  /** Notes the cluster of the next messages. If it has changed, what was known is of no use. */
  #enter(cluster: string): void {
    const before = this.#cluster;
    this.#cluster = cluster;
    if (before === null || before === cluster) return;
    this.#core.clear();
    [this.#position, this.#listing, this.#owed, this.#isFull] = [null, null, 0, false];
    this.#news?.anotherCluster();
  }

  /** Processes a page of the list. Returns the cursor of the next page. Throws if the list must begin again. */
  list(body: Buffer): string | null {
    const listing = this.#listing;
    this.#listing = null;
    const message = Message.parse(body);
    const [freshness, position, revocations] = [message.freshnessFields(), message.position("position"), message.revocations()];
    const [nonce, cursor] = [message.optionalText("nonce"), message.optionalText("next_cursor")];
    if (this.#redeem(nonce, freshness) === null) throw new UnreadableMessage("the list does not repeat its nonce, so it may come from a cache");
    if ([this.#stream?.cluster, listing].some((cluster) => (cluster ?? position.cluster) !== position.cluster)) {
      throw new UnreadableMessage("the list is from another cluster");
    }
    this.#enter(position.cluster);
    const now = this.#core.clock.read();
    if (!this.#remember(revocations, now)) throw new UnreadableMessage("the memory for revocations is full");
    this.#core.tellTime(freshness.nowMs, now);
    if (cursor === null) this.#listed(position, now);
    else this.#listing = position.cluster;
    return cursor;
  }

  #listed(position: Position, now: Reading): void {
    if (position.index < (this.#owed ?? 0)) throw new UnreadableMessage("the list ends before the position where the stream resumed; the node that sent it is behind");
    [this.#owed, this.#isFull] = [null, false];
    this.#stream?.listed(now);
    if (this.#position === null || this.#position.index < position.index) this.#position = position;
    this.#news?.listed();
  }

  /** Begins an acknowledgement. Returns `null` while none may be sent. */
  acknowledge(): Acknowledgement | null {
    return this.needsList ? null : (this.#stream?.acknowledge(this.#core.clock.read()) ?? null);
  }

  /** Processes the response to an acknowledgement; `null` if there is none. Returns whether it counts. */
  acknowledged(body: Buffer | null): boolean {
    const index = this.#stream?.endAck() ?? null;
    if (body === null) return false;
    const message = Message.parse(body);
    const freshness = message.freshnessFields();
    const asked = this.#redeem(message.optionalText("nonce"), freshness);
    if (asked === null || index === null) return false;
    this.#stream?.acknowledged(index, freshness.boot, asked);
    return true;
  }

  /** Stores an anchor if the response echoes an open nonce. Returns when its request left, or `null`. */
  #redeem(nonce: string | null, freshness: FreshnessFields): Reading | null {
    const asked = this.#asked.get(nonce ?? "");
    this.#asked.delete(nonce ?? "");
    if (asked?.jumps !== this.#core.clock.read().jumps) return null;
    this.#anchors.add(asked, freshness.boot, freshness.t_ms);
    return asked;
  }
}
