/**
 * Parses messages from a node. Unknown fields are ignored, but a missing or invalid field causes the entire message to
 * be rejected.
 */
import type { Heartbeat } from "../freshness.js";
import { isInteger, isIntegerLiteral, parseStrictObject } from "../tokens/json.js";
import { isSessionId } from "../tokens/jwt.js";
import type { Revocation } from "../revocation-store.js";

export class InvalidMessage extends Error {}

/** A node's report of its own freshness. */
export interface FreshnessFields extends Heartbeat {
  readonly index: number;
  /** Cluster time, in milliseconds since the Unix epoch. */
  readonly nowMs: number;
}

/** A position in a cluster's log. */
export interface Position {
  readonly cluster: string;
  readonly index: number;
}

const DEPTH_MAX = 16;
const POSITION = /^(?=.{3,128}$)([!-~]+)\.(\d+)$/;
const TIME = /^(\d{4}-\d\d-(\d\d)T(?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d)(?:\.(\d{1,3})\d{0,6})?Z$/;

/** A JSON object whose fields are type-checked as they are read. */
export class Message {
  readonly #fields: Readonly<Record<string, unknown>>;

  private constructor(value: unknown) {
    if (typeof value !== "object" || value === null) throw new InvalidMessage("a message is not a JSON object");
    this.#fields = value as Record<string, unknown>;
  }

  /** Parses JSON as strictly as a JWT payload. */
  static parse(json: Uint8Array | string): Message {
    const object = parseStrictObject(json, DEPTH_MAX);
    if (object === null) throw new InvalidMessage("a message is not one unambiguous JSON object");
    return new Message(object.integerFields);
  }

  string(name: string): string {
    return this.optionalString(name) ?? this.#throwInvalid(name, "a string");
  }

  optionalString(name: string): string | null {
    const value = this.#fields[name] ?? null;
    return value === null || typeof value === "string" ? value : this.#throwInvalid(name, "a string");
  }

  integer(name: string): number {
    return this.#optionalInteger(name) ?? this.#throwInvalid(name, "an integer");
  }

  #optionalInteger(name: string): number | null {
    const value = this.#fields[name] ?? null;
    return value === null || isInteger(value) ? value : this.#throwInvalid(name, "an integer");
  }

  /** Parses a timestamp field into milliseconds since the Unix epoch. */
  time(name: string): number {
    const [, seconds = "", day, fraction = ""] = TIME.exec(this.string(name)) ?? [];
    const date = new Date(`${seconds}Z`);
    // `Date` would roll an invalid date, such as February 30, into the next month.
    if (date.getUTCDate() !== Number(day) || date.getTime() < 0) return this.#throwInvalid(name, "a time");
    return date.getTime() + Number(fraction.padEnd(3, "0"));
  }

  position(name: string): Position {
    return parsePosition(this.string(name));
  }

  freshnessFields(): FreshnessFields {
    const { fresh } = this.#fields;
    if (typeof fresh !== "boolean") return this.#throwInvalid("fresh", "true or false");
    return {
      index: this.integer("index"),
      fresh,
      staleness_ms: this.integer("staleness_ms"),
      max_staleness_ms: this.integer("max_staleness_ms"),
      boot: this.string("boot"),
      t_ms: this.integer("t_ms"),
      nowMs: this.time("now"),
    };
  }

  revocations(): Revocation[] {
    const { revocations } = this.#fields;
    if (!Array.isArray(revocations)) return this.#throwInvalid("revocations", "an array");
    return revocations.map((revocation) => new Message(revocation).#revocation());
  }

  #revocation(): Revocation {
    const retentionMs = this.time("until") - this.time("at");
    if (retentionMs < 0) return this.#throwInvalid("until", "a time after `at`");
    // Validate these fields even if the scope doesn't use them.
    for (const name of ["session_id", "user_id", "application", "except_session_id", "kid", "reason"])
      this.optionalString(name);
    for (const name of ["index", "rev_below"]) this.#optionalInteger(name);
    const scope = this.string("scope");
    switch (scope) {
      case "session":
        return {
          scope,
          retentionMs,
          sessionId: this.#sessionId("session_id") ?? this.#throwInvalid("session_id", "a session id"),
        };
      case "user":
        return {
          scope,
          retentionMs,
          userId: this.string("user_id"),
          revBelow: this.integer("rev_below"),
          except: this.#sessionId("except_session_id"),
        };
      case "application":
        return { scope, retentionMs, application: this.string("application"), revBelow: this.integer("rev_below") };
      case "all":
        return { scope, retentionMs, revBelow: this.integer("rev_below") };
      case "key":
        return { scope, retentionMs, kid: this.string("kid") };
      case "change":
        return {
          scope,
          retentionMs,
          sessionId: this.#sessionId("session_id") ?? this.#throwInvalid("session_id", "a session id"),
          index: this.integer("index"),
        };
      default:
        return this.#throwInvalid("scope", "a scope that this release knows");
    }
  }

  #sessionId(name: string): string | null {
    const id = this.optionalString(name);
    return id === null || isSessionId(id) ? id : this.#throwInvalid(name, "a session id");
  }

  #throwInvalid(name: string, expected: string): never {
    throw new InvalidMessage(`the field ${name} of a message is not ${expected}`);
  }
}

/** Parses a position such as `7f3ac210.4711`. */
export function parsePosition(text: string): Position {
  const [, cluster, index = ""] = POSITION.exec(text) ?? [];
  if (cluster === undefined || !isIntegerLiteral(index))
    throw new InvalidMessage("a position is not a cluster id, a dot and a log index");
  return { cluster, index: Number(index) };
}

export function formatPosition({ cluster, index }: Position): string {
  return `${cluster}.${index}`;
}
