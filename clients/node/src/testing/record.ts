import type { ChangeRequest, SessionShape } from "../client/api.js";
import type { Rotation } from "./rotation.js";

export const JWT_TTL_SECONDS = 300;
const TOUCH_INTERVAL_MAX_MS = 60_000;

export type Limits = Pick<ChangeRequest, "idle_timeout_seconds" | "max_age_seconds">;

export interface SessionRecord {
  readonly session: SessionShape;
  /** Never revealed if the session rotates. */
  token: string;
  rotation: Rotation | null;
  /** Credentials that were replaced. They can only revoke the session. */
  readonly replaced: Pick<SessionRecord, "token" | "rotation">[];
  readonly browserId: string | undefined;
  /** The log index at which the session started. */
  readonly rev: number;
  /** The log index of the last change that was applied immediately. */
  changeIndex: number;
  /** The log index at which the token was last replaced. */
  replacedIndex: number;
  /** When the session expires, unless its maximum age ends it earlier. */
  ttlEndMs: number;
  /** The idle timeout, or `Infinity`. */
  idleMs: number;
  data: { readonly bytes: Buffer; readonly version: number } | null;
}

/** Returns when the session expires unless it is used. */
export function deadlineOf({ expires_at, idle_expires_at }: SessionShape): string {
  return idle_expires_at != null && idle_expires_at < expires_at ? idle_expires_at : expires_at;
}

/** Records activity, which restarts the idle timeout. */
export function touch({ session, idleMs }: SessionRecord, atMs = Date.now()): void {
  session.last_seen_at = new Date(atMs).toISOString();
  if (idleMs < Infinity) session.idle_expires_at = new Date(atMs + idleMs).toISOString();
}

/** Lowers the given limits, and recomputes when the session expires. */
export function applyLimits(record: SessionRecord, { idle_timeout_seconds, max_age_seconds }: Limits): void {
  const { session, idleMs: previousMs } = record;
  record.idleMs = Math.min(previousMs, (idle_timeout_seconds ?? Infinity) * 1000);
  if (record.idleMs < previousMs) {
    // Not every use is reported, so assume the latest possible one that doesn't postpone the deadline.
    const unreportedMs = Math.min(previousMs / 10, TOUCH_INTERVAL_MAX_MS) + JWT_TTL_SECONDS * 1000;
    const seenMs = Date.parse(session.last_seen_at) + Math.min(unreportedMs, previousMs - record.idleMs);
    touch(record, Math.min(Date.now(), seenMs));
  }
  if (max_age_seconds != null) session.max_age_seconds = Math.min(max_age_seconds, session.max_age_seconds ?? Infinity);
  const times = session.factors.length > 0 ? session.factors.map(({ at }) => at) : [session.started_at];
  const ageEndMs = Math.max(...times.map((at) => Date.parse(at))) + (session.max_age_seconds ?? Infinity) * 1000;
  session.expires_at = new Date(Math.min(record.ttlEndMs, ageEndMs)).toISOString();
}
