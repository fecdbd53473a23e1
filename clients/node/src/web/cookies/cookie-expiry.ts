import type { SessionShape } from "../../client/api.js";

const SESSIONS_MAX = 40_000;

interface Expiry {
  readonly expiresAtMs: number;
  /** The `Max-Age` that still has to be sent to the browser, in seconds. */
  pendingMaxAge: number | null;
}

/** Detects cookies that would expire too early because their session was extended. Keyed by token hash. */
export class CookieExpiryTracker {
  readonly #expiries = new Map<string, Expiry>();

  /** Records the expiration time that a node reported. */
  observe(key: string, session: SessionShape): void {
    const expiresAtMs = Date.parse(session.expires_at);
    const entry = this.#expiries.get(key);
    // A login sets a lifetime in whole seconds, so a fractional lifetime indicates an extension.
    const needsUpdate =
      entry === undefined
        ? (expiresAtMs - Date.parse(session.started_at)) % 1000 !== 0
        : entry.pendingMaxAge !== null || expiresAtMs > entry.expiresAtMs;
    this.#put(key, { expiresAtMs, pendingMaxAge: needsUpdate && !endsWithBrowser(session) ? maxAgeOf(session) : null });
  }

  /** Records that the browser's cookie matches the session's expiration time. */
  markSent(key: string, session: SessionShape): void {
    this.#put(key, { expiresAtMs: Date.parse(session.expires_at), pendingMaxAge: null });
  }

  takePendingMaxAge(key: string): number | null {
    const entry = this.#expiries.get(key);
    if (entry === undefined) return null;
    const { pendingMaxAge } = entry;
    entry.pendingMaxAge = null;
    return pendingMaxAge;
  }

  /** Called when a token is revoked or replaced, so that a late response can't restore its cookie. */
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

/** Returns the attributes that record a login's `remember` option, so that every process sets the same kind of cookie. */
export function lifetimeAttributes(remember: unknown = true): { cookie_lifetime?: "browser" } {
  if (typeof remember !== "boolean") throw new TypeError("login: remember must be true or false");
  return remember ? {} : { cookie_lifetime: "browser" };
}

export function endsWithBrowser({ attributes }: SessionShape): boolean {
  return attributes.cookie_lifetime === "browser";
}

/** Uses only the node's timestamps, so local clock skew has no effect. */
export function maxAgeOf({ expires_at, last_seen_at }: SessionShape): number {
  return Math.max(1, Math.ceil((Date.parse(expires_at) - Date.parse(last_seen_at)) / 1000));
}
