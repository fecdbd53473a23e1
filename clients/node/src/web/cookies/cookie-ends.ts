import type { SessionShape } from "../../client/api.js";

const SESSIONS_MAX = 40_000;

interface Expiry {
  readonly expiresAtMs: number;
  /** The `Max-Age` that the browser has yet to get. */
  pendingMaxAge: number | null;
}

/** Finds the cookies that would expire before their session, because the session was extended. Keys are those of tokens. */
export class CookieExpiryTracker {
  readonly #expiries = new Map<string, Expiry>();

  /** Notes a session that a node has shown. */
  observe(key: string, session: SessionShape): void {
    const expiresAtMs = Date.parse(session.expires_at);
    const entry = this.#expiries.get(key);
    // A login gives a lifetime of whole seconds. An extension counts from its own millisecond.
    const needsUpdate = entry === undefined ? (expiresAtMs - Date.parse(session.started_at)) % 1000 !== 0 : entry.pendingMaxAge !== null || expiresAtMs > entry.expiresAtMs;
    this.#put(key, { expiresAtMs, pendingMaxAge: needsUpdate ? maxAgeOf(session) : null });
  }

  /** Notes that the browser gets a cookie with the end of this session. */
  markSent(key: string, session: SessionShape): void {
    this.#put(key, { expiresAtMs: Date.parse(session.expires_at), pendingMaxAge: null });
  }

  /** Returns the new `Max-Age` of a cookie, once. */
  takePendingMaxAge(key: string): number | null {
    const entry = this.#expiries.get(key);
    if (entry === undefined) return null;
    const { pendingMaxAge } = entry;
    entry.pendingMaxAge = null;
    return pendingMaxAge;
  }

  /** Notes that the browser gets another token. A late response must not bring back this one. */
  forget(key: string): void {
    this.#expiries.delete(key);
  }

  #put(key: string, expiry: Expiry): void {
    this.#expiries.delete(key);
    this.#expiries.set(key, expiry);
    for (const oldest of this.#expiries.keys()) {
      if (this.#expiries.size <= SESSIONS_MAX) break;
      this.#expiries.delete(oldest);
    }
  }
}

/** Both times are those of the node, so a wrong clock of this machine does no harm. */
export function maxAgeOf({ expires_at, last_seen_at }: SessionShape): number {
  return Math.max(1, Math.ceil((Date.parse(expires_at) - Date.parse(last_seen_at)) / 1000));
}
