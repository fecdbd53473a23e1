/**
 * The stored form of session data, which all SDKs share: a JSON object whose values are strings of JSON. An SDK
 * therefore never alters a value that it didn't write, for example by rounding a large integer.
 */
import type { DataChanges } from "../client/api.js";
import { CurfewError } from "../errors.js";

/** Maps each key to the JSON text of its value. */
export type Entries = ReadonlyMap<string, string>;
/** Maps each key to its new JSON text, or to `undefined` to remove it. */
export type Changes = ReadonlyMap<string, string | undefined>;

export const NO_ENTRIES: Entries = new Map();

/** Validates the stored form. */
export function toEntries(object: unknown): Entries {
  if (typeof object !== "object" || object === null || Array.isArray(object)) throw invalidDataError();
  const entries = new Map(Object.entries(object as Record<string, string>));
  for (const text of entries.values()) if (typeof text !== "string") throw invalidDataError();
  return entries;
}

/** Whether the SDKs use this key for their own records. */
export function isReserved(key: string): boolean {
  return key.startsWith("curfew:");
}

export function applyChanges(entries: Entries, changes: Changes): Entries {
  const changed = new Map(entries);
  for (const [key, text] of changes) {
    if (text === undefined) changed.delete(key);
    else changed.set(key, text);
  }
  return changed;
}

/** Returns the fields by which the HTTP API describes changes. */
export function toDataChanges(changes: Changes, clear: boolean): DataChanges {
  const set = [...changes].filter((change): change is [string, string] => change[1] !== undefined);
  const remove = [...changes.keys()].filter((key) => changes.get(key) === undefined);
  return { clear, remove, set: Object.fromEntries(set) };
}

/** Returns `undefined` for a missing entry. */
export function decodeValue(text: string | undefined): unknown {
  try {
    return text === undefined ? undefined : JSON.parse(text);
  } catch {
    // The parser's message would quote the data.
    throw invalidDataError();
  }
}

/** Returns `undefined` for `undefined`, which removes the entry. */
export function encodeValue(value: unknown): string | undefined {
  if (value === undefined) return undefined;
  return JSON.stringify(value, (_, item: unknown) => {
    // JSON would silently drop the contents of these.
    const isContainer = item instanceof Promise || item instanceof Map || item instanceof Set;
    if (isContainer || typeof item === "function" || typeof item === "symbol")
      throw new TypeError("session data must be JSON, so it cannot contain a promise, function, symbol, Map, or Set");
    return item;
  });
}

export function invalidDataError(): CurfewError {
  const problem = "the session's data is in a different format from the one that the SDK writes";
  return new CurfewError(`${problem}; read it through the HTTP API`, { code: "session_data_invalid", status: 500 });
}
