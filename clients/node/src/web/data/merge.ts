/** Adds data to a login from a session that the login's request didn't know about. */
import type { SessionAnswer, SessionShape } from "../../client/api.js";
import type { Client } from "../../client/client.js";
import { NEW_LOGIN_REASON } from "../identity/rejection-cache.js";
import { decodeEntries, type Entries } from "./entries.js";
import { CONFLICT_TIMEOUT_MS, conflictError, hasCode, throwSaveError } from "./errors.js";
import { markOf } from "./repeated-login.js";

/** The attribute that records the browser's last logout. An anonymous session is merged only until the next one. */
export const LOGOUT_ATTRIBUTE = "logout_time";
/** The attribute of a login that must not receive earlier anonymous data. */
export const USER_CHANGE_ATTRIBUTE = "replaced_other_user";
/** The entry that stops writes to a session while its data is being copied. */
export const SEAL_KEY = "curfew:sealed";
/** The entry with the ID of a login that a browser has written to since it received the cookie. */
export const USED_KEY = "curfew:used";

type Load = () => Promise<SessionAnswer | null>;

interface Target {
  readonly client: Client;
  readonly logoutMs: number;
  readonly loadLogin: Load;
}

export function isSealed({ session, data }: SessionAnswer): boolean {
  return LOGOUT_ATTRIBUTE in session.attributes && decodeEntries(data).has(SEAL_KEY);
}

/** Returns `false` if the merge is unfinished. Any request can finish a merge that another has started. */
export async function merge({ client, logoutMs, loadLogin }: Target, loadSource: Load, keepsSource = false): Promise<boolean> {
  const session = (await loadSource())?.session;
  if (session === undefined || (session.user_id === null && session.attributes[LOGOUT_ATTRIBUTE] !== logoutMs)) return true;
  for (const deadlineMs = performance.now() + CONFLICT_TIMEOUT_MS; performance.now() < deadlineMs; ) {
    // Reading the login first keeps a value from returning after another request has merged and removed it.
    const [login, source] = [await loadLogin(), await loadSource()];
    if (login === null || source === null || !canMerge(source.session, login.session)) return true;
    try {
      await copy(client, source, login).catch(throwSaveError);
      if (keepsSource) return false;
      await client.revoke({ session_id: source.session.session_id, reason: NEW_LOGIN_REASON });
      return true;
    } catch (error) {
      if (hasCode(error, "session_data_too_large", "session_data_invalid", "insufficient_scope")) {
        process.emitWarning(`Curfew cannot merge the session data from before a login: ${String(error)}`);
        return false;
      }
      if (!hasCode(error, "version_mismatch", "session_ended", "session_not_found")) throw error;
    }
  }
  throw conflictError();
}

function canMerge(source: SessionShape, login: SessionShape): boolean {
  if (source.user_id !== null) return source.session_id !== login.session_id && JSON.stringify(source.audience) === JSON.stringify(login.audience);
  return !(USER_CHANGE_ATTRIBUTE in login.attributes) || source.started_at > login.started_at;
}

function readValues({ session, data }: SessionAnswer): { values: Entries; isUsed: boolean } {
  const entries = decodeEntries(data);
  const values = new Map([...entries].filter(([key]) => key !== USED_KEY && key !== SEAL_KEY));
  return { values, isUsed: entries.get(USED_KEY) === JSON.stringify(session.session_id) };
}

function containsAll(entries: Entries, others: Entries): boolean {
  return [...others].every(([key, text]) => entries.get(key) === text);
}

function combine(source: SessionAnswer, login: SessionAnswer): { merged: Map<string, string>; hasConflict: boolean } {
  const [added, existing] = [readValues(source), readValues(login)];
  const mark = markOf(source.session);
  let merged = new Map([...added.values, ...existing.values]);
  // Both submissions of a repeated login start with the same data.
  if (mark !== undefined && mark === markOf(login.session) && added.isUsed !== existing.isUsed) merged = new Map((added.isUsed ? added : existing).values);
  else if (added.isUsed && !existing.isUsed && source.session.started_at >= login.session.started_at) merged = new Map([...existing.values, ...added.values]);
  if (added.isUsed || existing.isUsed) merged.set(USED_KEY, JSON.stringify(login.session.session_id));
  return { merged, hasConflict: !containsAll(merged, added.values) || !containsAll(merged, existing.values) };
}

async function copy(client: Client, source: SessionAnswer, login: SessionAnswer): Promise<void> {
  const save = async ({ session, data, data_version }: SessionAnswer, entries: Entries): Promise<void> => {
    const stored = decodeEntries(data);
    if (stored.size !== entries.size || !containsAll(stored, entries)) await client.putData(session.session_id, Object.fromEntries(entries), data_version ?? null);
  };
  const { merged, hasConflict } = combine(source, login);
  if (decodeEntries(login.data).has(SEAL_KEY)) merged.set(SEAL_KEY, "true");
  await save(source, new Map(decodeEntries(source.data)).set(SEAL_KEY, "true"));
  await save(login, merged);
  if (hasConflict) process.emitWarning("two sessions of one browser had different data for the same key, so Curfew kept only one version");
}
