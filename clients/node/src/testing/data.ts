/** The fake cluster's rules for session data that is a JSON object of strings. */
import { apiError } from "./requests.js";

export const DATA_MAX_BYTES = 65_536;

export interface KeyChanges {
  readonly clear?: boolean | null;
  readonly remove?: readonly string[] | null;
  readonly set?: Readonly<Record<string, string>> | null;
}

/** Returns the data with the changes. */
export function applyKeyChanges(data: Buffer | undefined, { clear, remove, set }: KeyChanges): Buffer {
  const kept = clear ? [] : [...parseEntries(data)].filter(([key]) => remove?.includes(key) !== true);
  return checkDataSize(Buffer.from(JSON.stringify({ ...Object.fromEntries(kept), ...set })));
}

export function checkDataSize(data: Buffer): Buffer {
  if (data.length > DATA_MAX_BYTES) throw apiError(413, "body_too_large", "the data exceeds session_data_max_bytes");
  return data;
}

export function parseEntries(data: Buffer | undefined): Map<string, unknown> {
  const text = data?.length ? data.toString() : "{}";
  try {
    const entries = Object.entries(JSON.parse(text) as object);
    if (text.trimStart().startsWith("{") && entries.every(([, value]) => typeof value === "string"))
      return new Map(entries);
  } catch {
    // This is reported like any other format.
  }
  throw apiError(409, "conflict", "the session's data is not a JSON object of strings");
}
