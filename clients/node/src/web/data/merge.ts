/** Adds an anonymous session's data to a login that was already in progress when that session started. */
import type { SessionAnswer } from "../../client/api.js";
import type { Client } from "../../client/client.js";
import { NEW_LOGIN_REASON } from "../identity/rejection-cache.js";
import { decodeEntries } from "./entries.js";
import { CONFLICT_TIMEOUT_MS, conflictError, hasCode, throwSaveError } from "./errors.js";

/** The attribute that records the browser's last logout. An anonymous session is merged only until the next one. */
export const LOGOUT_ATTRIBUTE = "logout_time";
/** The entry that stops writes to a session while its data is being copied. */
export const SEAL_KEY = "curfew:sealed";

type Load = () => Promise<SessionAnswer | null>;

export function isSealed({ session, data }: SessionAnswer): boolean {
  return LOGOUT_ATTRIBUTE in session.attributes && decodeEntries(data).has(SEAL_KEY);
}

/** Any request can finish a merge that another has started. */
export async function mergeAnonymous(client: Client, logoutMs: number, loadAnonymous: Load, loadLogin: Load): Promise<void> {
  if ((await loadAnonymous())?.session.attributes[LOGOUT_ATTRIBUTE] !== logoutMs) return;
  for (const deadlineMs = performance.now() + CONFLICT_TIMEOUT_MS; performance.now() < deadlineMs; ) {
    // Reading the login first keeps a value from returning after another request has merged and removed it.
    const [login, anonymous] = [await loadLogin(), await loadAnonymous()];
    if (login === null || anonymous === null || login.session.actor != null) return;
    try {
      await move(client, anonymous, login).catch(throwSaveError);
      return;
    } catch (error) {
      if (hasCode(error, "session_data_too_large", "session_data_invalid", "insufficient_scope")) {
        process.emitWarning(`Curfew cannot merge the session data from before a login: ${String(error)}`);
        return;
      }
      if (!hasCode(error, "version_mismatch", "session_ended", "session_not_found")) throw error;
    }
  }
  throw conflictError();
}

async function move(client: Client, anonymous: SessionAnswer, login: SessionAnswer): Promise<void> {
  const save = ({ session, data_version }: SessionAnswer, entries: [string, string][]): Promise<unknown> => client.putData(session.session_id, Object.fromEntries(entries), data_version ?? null);
  const added = new Map(decodeEntries(anonymous.data));
  const existing = decodeEntries(login.data);
  if (!added.delete(SEAL_KEY)) await save(anonymous, [...added, [SEAL_KEY, "true"]]);
  if ([...added.keys()].some((key) => !existing.has(key))) await save(login, [...added, ...existing]);
  await client.revoke({ session_id: anonymous.session.session_id, reason: NEW_LOGIN_REASON });
  if ([...added].some(([key, text]) => (existing.get(key) ?? text) !== text)) process.emitWarning("a login and a concurrent request set the same session data key, so Curfew kept the login's value");
}
