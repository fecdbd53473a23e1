/**
 * The stored form of session data, which all SDKs share: a JSON object whose values are strings of JSON. An SDK
 * therefore never alters a value that it didn't write, for example by rounding a large integer.
 */
import { isUtf8 } from "../../builtins.js";
import { CurfewError } from "../../errors.js";

/** Session data that version 0.5.0 wrote contains its own records under these keys. */
const LEGACY_KEYS = ["curfew:changes", "curfew:sealed"];

/** Maps each key to the JSON text of its value. */
export type Entries = ReadonlyMap<string, string>;

export function encodeEntries(entries: Entries): string {
  return Buffer.from(JSON.stringify(Object.fromEntries(entries))).toString("base64");
}

export function decodeEntries(base64: string | null | undefined): Map<string, string> {
  const bytes = Buffer.from(base64 ?? "", "base64");
  if (bytes.length === 0) return new Map();
  const object = isUtf8(bytes) ? decodeValue(bytes.toString()) : null;
  if (typeof object !== "object" || object === null || Array.isArray(object)) throw invalidDataError();
  const entries = new Map<string, string>();
  for (const key of Object.keys(object)) {
    const text = (object as Record<string, unknown>)[key];
    if (typeof text !== "string") throw invalidDataError();
    if (!LEGACY_KEYS.includes(key)) entries.set(key, text);
  }
  return entries;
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
  return new CurfewError(
    "the session's data is in a different format from the one that the SDK writes; read it through the HTTP API",
    { code: "session_data_invalid", status: 500 },
  );
}
