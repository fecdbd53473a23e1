/** Tracks which keys a browser has changed in a login, so that a merge can tell them from copies. */
import { createHash } from "../../builtins.js";
import type { SessionShape } from "../../client/api.js";

/** The entry with the session ID and the hashes of the most recently changed keys, separated by spaces. */
const CHANGES_KEY = "curfew:changes";
export const CHANGES_MAX = 32;

export function shortHash(text: string): string {
  return createHash("sha256").update(text).digest("hex").slice(0, 8);
}

/** Removes the entry, and returns its hashes unless it was inherited from another session. */
export function takeChanges(session: SessionShape, entries: Map<string, string>): string[] {
  const [sessionId, ...hashes] = entries.get(CHANGES_KEY)?.slice(1, -1).split(" ") ?? [];
  entries.delete(CHANGES_KEY);
  return sessionId === session.session_id ? hashes : [];
}

export function addChanges(session: SessionShape, entries: Map<string, string>, hashes: string[]): void {
  const latest = [...new Set([...hashes, ...takeChanges(session, entries)])].slice(0, CHANGES_MAX);
  if (latest.length > 0) entries.set(CHANGES_KEY, JSON.stringify([session.session_id, ...latest].join(" ")));
}
