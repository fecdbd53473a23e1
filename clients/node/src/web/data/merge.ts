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

type Load = () => Promise<SessionAnswer | null>;

export function isSealed({ session, data }: SessionAnswer): boolean {
  return LOGOUT_ATTRIBUTE in session.attributes && decodeEntries(data).has(SEAL_KEY);
}

/** Returns `false` if the data can't be merged yet. Any request can finish a merge that another has started. */
export async function merge(client: Client, logoutMs: number, loadSource: Load, loadLogin: Load): Promise<boolean> {
  const session = (await loadSource())?.session;
  if (session === undefined || (session.user_id === null && session.attributes[LOGOUT_ATTRIBUTE] !== logoutMs)) return true;
  for (const deadlineMs = performance.now() + CONFLICT_TIMEOUT_MS; performance.now() < deadlineMs; ) {
    // Reading the login first keeps a value from returning after another request has merged and removed it.
    const [login, source] = [await loadLogin(), await loadSource()];
    if (login === null || source === null || !canMerge(source.session, login.session)) return true;
    try {
      await move(client, source, login).catch(throwSaveError);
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

function combine(source: SessionShape, added: Entries, login: SessionShape, existing: Entries): Entries {
  // Both submissions of one login started with the same data, and the browser has used only the source.
  if (markOf(source) !== undefined && markOf(source) === markOf(login)) return added;
  const isNewerLogin = source.user_id !== null && source.started_at >= login.started_at;
  return new Map(isNewerLogin ? [...existing, ...added] : [...added, ...existing]);
}

async function move(client: Client, source: SessionAnswer, login: SessionAnswer): Promise<void> {
  const save = ({ session, data_version }: SessionAnswer, entries: [string, string][]): Promise<unknown> => client.putData(session.session_id, Object.fromEntries(entries), data_version ?? null);
  const added = new Map(decodeEntries(source.data));
  const existing = decodeEntries(login.data);
  if (!added.delete(SEAL_KEY)) await save(source, [...added, [SEAL_KEY, "true"]]);
  const merged = combine(source.session, added, login.session, existing);
  const isKept = (entries: Entries): boolean => [...entries].every(([key, text]) => merged.get(key) === text);
  if (merged.size !== existing.size || !isKept(existing)) await save(login, [...merged]);
  await client.revoke({ session_id: source.session.session_id, reason: NEW_LOGIN_REASON });
  if (!isKept(added) || !isKept(existing)) process.emitWarning("two sessions of one browser had different data for the same key, so Curfew kept only one version");
}
