/**
 * Parses messages from a node. Unknown fields are ignored, but a missing or invalid field causes the entire message to
 * be rejected.
 */
import type { Beat } from "../freshness.js";
import { isInteger, isIntegerText, strictObject } from "../tokens/json.js";
import { isSessionId } from "../tokens/jwt.js";
import type { Revocation } from "../memory.js";

/** A message that cannot be used. */
export class UnreadableMessage extends Error {}

/** What a node reports about its own freshness. */
export interface FreshnessFields extends Beat {
  readonly index: number;
  /** Cluster time, in milliseconds since the Unix epoch. */
  readonly nowMs: number;
}

/** A place in the log of a cluster. */
export interface Position {
  readonly cluster: string;
  readonly index: number;
}

const DEPTH_MAX = 16;
const POSITION = /^(?=.{3,128}$)([!-~]+)\.(\d+)$/;
const TIME = /^(\d{4}-\d\d-(\d\d)T(?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d)(?:\.(\d{1,3})\d{0,6})?Z$/;

/** A JSON object whose fields are type-checked as they are read. */
export class Message {
  readonly #members: Readonly<Record<string, unknown>>;

  private constructor(value: unknown) {
    if (typeof value !== "object" || value === null) throw new UnreadableMessage("a message is not a JSON object");
    this.#members = value as Record<string, unknown>;
  }

  /** Parses JSON as strictly as a JWT payload. */
  static parse(json: Uint8Array | string): Message {
    const object = strictObject(json, DEPTH_MAX);
    if (object === null) throw new UnreadableMessage("a message is not one unambiguous JSON object");
    return new Message(object.integral);
  }

  text(name: string): string {
    return this.optionalText(name) ?? this.#refuse(name, "a string");
  }

  optionalText(name: string): string | null {
    const value = this.#members[name] ?? null;
    return value === null || typeof value === "string" ? value : this.#refuse(name, "a string");
  }

  integer(name: string): number {
    return this.#optionalInteger(name) ?? this.#refuse(name, "an integer");
  }

  #optionalInteger(name: string): number | null {
    const value = this.#members[name] ?? null;
    return value === null || isInteger(value) ? value : this.#refuse(name, "an integer");
  }

  /** A time, in milliseconds since the Unix epoch. */
  time(name: string): number {
    const [, seconds = "", day, fraction = ""] = TIME.exec(this.text(name)) ?? [];
    const date = new Date(`${seconds}Z`);
    // `Date` reads 30 February as a day in March.
    if (date.getUTCDate() !== Number(day) || date.getTime() < 0) return this.#refuse(name, "a time");
    return date.getTime() + Number(fraction.padEnd(3, "0"));
  }

  position(name: string): Position {
    return readPosition(this.text(name));
  }

  freshnessFields(): FreshnessFields {
    const { fresh } = this.#members;
    if (typeof fresh !== "boolean") return this.#refuse("fresh", "true or false");
    return {
      index: this.integer("index"),
      fresh,
      staleness_ms: this.integer("staleness_ms"),
      max_staleness_ms: this.integer("max_staleness_ms"),
      boot: this.text("boot"),
      t_ms: this.integer("t_ms"),
      nowMs: this.time("now"),
    };
  }

  revocations(): Revocation[] {
    const { revocations } = this.#members;
    if (!Array.isArray(revocations)) return this.#refuse("revocations", "an array");
    return revocations.map((revocation) => new Message(revocation).#revocation());
  }

  #revocation(): Revocation {
    const keepMs = this.time("until") - this.time("at");
    if (keepMs < 0) return this.#refuse("until", "a time after `at`");
    // These have their types even if the scope does not need them.
    for (const name of ["session_id", "user_id", "except_session_id", "kid", "reason"]) this.optionalText(name);
    for (const name of ["index", "rev_below"]) this.#optionalInteger(name);
    const scope = this.text("scope");
    switch (scope) {
      case "session":
        return { scope, keepMs, sessionId: this.#sessionId("session_id") ?? this.#refuse("session_id", "a session id") };
      case "user":
        return { scope, keepMs, userId: this.text("user_id"), revBelow: this.integer("rev_below"), except: this.#sessionId("except_session_id") };
      case "all":
        return { scope, keepMs, revBelow: this.integer("rev_below") };
      case "key":
        return { scope, keepMs, kid: this.text("kid") };
      case "change":
        return { scope, keepMs, sessionId: this.#sessionId("session_id") ?? this.#refuse("session_id", "a session id"), index: this.integer("index") };
      default:
        return this.#refuse("scope", "a scope that this release knows");
    }
  }

  #sessionId(name: string): string | null {
    const id = this.optionalText(name);
    return id === null || isSessionId(id) ? id : this.#refuse(name, "a session id");
  }

  #refuse(name: string, expected: string): never {
    throw new UnreadableMessage(`the field ${name} of a message is not ${expected}`);
  }
}

/** Reads a position, such as `7f3ac210.4711`. */
export function readPosition(text: string): Position {
  const [, cluster, index = ""] = POSITION.exec(text) ?? [];
  if (cluster === undefined || !isIntegerText(index)) throw new UnreadableMessage("a position is not a cluster id, a dot and a log index");
  return { cluster, index: Number(index) };
}

export function writePosition({ cluster, index }: Position): string {
  return `${cluster}.${index}`;
}
