/** Adds data to a login from a session that the login's request didn't know about. */
import type { SessionAnswer, SessionShape } from "../../client/api.js";
import type { Client } from "../../client/client.js";
import { NEW_LOGIN_REASON } from "../identity/rejection-cache.js";
import { addChanges, CHANGES_MAX, shortHash, takeChanges } from "./changes.js";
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

export interface Target {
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
        warnAboutFailedMerge(error);
        return false;
      }
      if (!hasCode(error, "version_mismatch", "session_ended", "session_not_found")) throw error;
    }
  }
  throw conflictError();
}

export function warnAboutFailedMerge(error: unknown): void {
  process.emitWarning(`Curfew cannot merge the session data from before a login: ${String(error)}`);
}

function canMerge(source: SessionShape, login: SessionShape): boolean {
  if (source.user_id !== null) return source.session_id !== login.session_id && JSON.stringify(source.audience) === JSON.stringify(login.audience);
  return !(USER_CHANGE_ATTRIBUTE in login.attributes) || source.started_at > login.started_at;
}

function differingKeys(first: Entries, second: Entries): string[] {
  return [...new Set([...first.keys(), ...second.keys()])].filter((key) => first.get(key) !== second.get(key));
}

/** A conflict means that a value was discarded that is not just an outdated copy. */
function combine(source: SessionAnswer, login: SessionAnswer): { merged: Entries; hasConflict: boolean } {
  const [other, own] = [source.session, login.session];
  const [added, merged] = [new Map(decodeEntries(source.data)), new Map(decodeEntries(login.data))];
  const isResumed = added.delete(SEAL_KEY) && other.user_id !== null;
  const [otherChanges, ownChanges] = [takeChanges(other, added), takeChanges(own, merged)];
  // Both submissions of a repeated login start with the same data.
  const isRepeated = markOf(other) !== undefined && markOf(other) === markOf(own);
  let hasConflict = false;
  for (const key of differingKeys(added, merged)) {
    const mayBeUnlisted = otherChanges.length === CHANGES_MAX && added.has(key);
    const [byOther, byOwn] = [mayBeUnlisted || otherChanges.includes(shortHash(key)), ownChanges.includes(shortHash(key))];
    const isRemoved = byOwn && (isRepeated || isResumed);
    const isMissing = !merged.has(key) && !isRemoved;
    const isOutdated = ownChanges.length < CHANGES_MAX && byOther && !byOwn && (isRepeated || other.started_at >= own.started_at);
    const text = added.get(key);
    hasConflict ||= text !== undefined && !isMissing && !(isRepeated && (isOutdated || (byOwn && !byOther)));
    if (text !== undefined && (isMissing || isOutdated)) merged.set(key, text);
    else if (isOutdated) merged.delete(key);
  }
  addChanges(own, merged, [...ownChanges, ...otherChanges]);
  return { merged, hasConflict };
}

async function copy(client: Client, source: SessionAnswer, login: SessionAnswer): Promise<void> {
  const save = async ({ session, data, data_version }: SessionAnswer, entries: Entries): Promise<void> => {
    if (differingKeys(decodeEntries(data), entries).length > 0) await client.putData(session.session_id, Object.fromEntries(entries), data_version ?? null);
  };
  const { merged, hasConflict } = combine(source, login);
  await save(source, new Map(decodeEntries(source.data)).set(SEAL_KEY, "true"));
  await save(login, merged);
  if (hasConflict) process.emitWarning("two sessions of one browser had different data for the same key, so Curfew kept only one version");
}
