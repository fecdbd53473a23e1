/** Converts session data to and from the Base64 form that accompanies a session in the HTTP API. */
import { isUtf8 } from "../builtins.js";
import { decodeValue, type Entries, toEntries } from "../web/entries.js";

export function encodeEntries(entries: Entries): string {
  return Buffer.from(JSON.stringify(Object.fromEntries(entries))).toString("base64");
}

export function decodeEntries(base64: string | null | undefined): Entries {
  const bytes = Buffer.from(base64 ?? "", "base64");
  return toEntries(bytes.length === 0 ? {} : isUtf8(bytes) && decodeValue(bytes.toString()));
}
