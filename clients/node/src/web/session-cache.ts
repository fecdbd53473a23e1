/** What a process remembers about the sessions that it has checked. Times are Unix milliseconds unless noted. */
import { hash } from "../builtins.js";
import type { SessionShape } from "../client/api.js";
import { type CurfewError, LoginRequired } from "../errors.js";
import { GenerationalCache } from "../verifier/tokens/cache.js";
import type { Claims } from "../verifier/tokens/jwt.js";
import { maxAgeOf } from "./cookies.js";
import type { Credential } from "./state.js";

/** The delay after a call that failed or changed nothing. */
const RETRY_MS = 1000;
/** Longer than any call, so that a call that was canceled is eventually repeated. */
const CALL_MAX_MS = 10_000;
const EXPIRY_MARGIN_MAX_MS = 2000;
/** Revocation and expiration are permanent, but other rejections may come from a lagging node. */
const REJECTION_TTL_MS = { ended: 60_000, other: 1000 };

type Rejection = Pick<CurfewError, "code" | "status" | "message" | "isReplaced" | "endReason">;

/** Each method takes the result of `keyOf`, or the session ID of a bearer JWT. */
export class SessionCache {
  /** Enough for at least 40,000 sessions. The extra bytes account for the key and the map entry. */
  readonly jwts = new GenerationalCache<string>(32 * 1024 * 1024, (jwt) => jwt.length + 200);
  /** The session IDs and JWT hashes that nodes have rejected, which the `accept` mode must not revive. */
  readonly excluded = new GenerationalCache<true>(100_000);
  /** When to call a node in the background, to report activity or to renew a JWT early. */
  readonly #dueTimes = new GenerationalCache<number>(50_000);
  /** `pendingMaxAge` still has to be sent to the browser, because the session was extended. */
  readonly #cookies = new GenerationalCache<{ expiresAtMs: number; pendingMaxAge?: number | undefined }>(40_000);
  /** Keeps an invalid cookie from causing a call every time. `untilMs` is by `performance.now()`. */
  readonly #rejections = new GenerationalCache<Rejection & { untilMs: number }>();

  /** Returns `true` to the one request that must make the call. `firstDueMs` applies if the session is unknown. */
  claimCall(key: string, nowMs: number, firstDueMs = 0): boolean {
    const dueMs = this.#dueTimes.get(key);
    const isDue = nowMs >= (dueMs ?? firstDueMs);
    if (isDue || dueMs === undefined) this.scheduleCall(key, isDue ? nowMs + CALL_MAX_MS : firstDueMs, nowMs);
    return isDue;
  }

  /** Postpones a time that has passed, so that a fast clock or a session's last JWT doesn't cause a call for every request. */
  scheduleCall(key: string, dueMs: number, nowMs: number): void {
    this.#dueTimes.set(key, dueMs > nowMs ? dueMs : nowMs + RETRY_MS);
  }

  /** Records the expiration time that a node reported. `isSent` means that the browser's cookie matches it. */
  observeExpiry(key: string, session: SessionShape, isSent = false): void {
    const [expiresAtMs, known] = [Date.parse(session.expires_at), this.#cookies.get(key)];
    // A login sets a lifetime in whole seconds, so a fractional lifetime indicates an extension.
    const isExtended = known
      ? known.pendingMaxAge !== undefined || expiresAtMs > known.expiresAtMs
      : (expiresAtMs - Date.parse(session.started_at)) % 1000 !== 0;
    this.#cookies.set(key, { expiresAtMs, pendingMaxAge: isExtended && !isSent ? maxAgeOf(session) : undefined });
  }

  takePendingMaxAge(key: string): number | undefined {
    const known = this.#cookies.get(key);
    const maxAge = known?.pendingMaxAge;
    if (known !== undefined) known.pendingMaxAge = undefined;
    return maxAge;
  }

  rejection(key: string): LoginRequired | null {
    const entry = this.#rejections.get(key);
    return entry !== undefined && performance.now() < entry.untilMs ? new LoginRequired(entry.message, entry) : null;
  }

  reject(key: string, { code, status, message, isReplaced, endReason }: Rejection): void {
    const ttlMs = REJECTION_TTL_MS[code === "session_revoked" || code === "session_expired" ? "ended" : "other"];
    this.#rejections.set(key, { code, status, message, isReplaced, endReason, untilMs: performance.now() + ttlMs });
    this.jwts.delete(key);
    // A late response must not restore the cookie.
    this.takePendingMaxAge(key);
  }
}

/** Hashes a credential, so that caches don't keep long-lived secrets in memory. */
export function keyOf(credential: Credential): string {
  return (credential.key ??= hash("sha256", credential.value, "base64url"));
}

/** Returns when a node will next record activity: a tenth of the idle timeout after the last use. */
export function nextTouchMs({ last_seen_at, idle_expires_at }: SessionShape): number | null {
  const lastSeenMs = Date.parse(last_seen_at);
  return idle_expires_at == null ? null : lastSeenMs + (Date.parse(idle_expires_at) - lastSeenMs) / 10;
}

/** Returns when to first report a bearer JWT, whose idle timeout is unknown. That timeout is at least twice the JWT's lifetime. */
export function firstTouchMs({ iat, exp }: Claims): number {
  return (iat + (exp - iat) * 0.2) * 1000;
}

/** Returns when to renew a JWT. Nodes return the same JWT for the first half of its lifetime. */
export function renewalMs({ iat, exp }: Claims): number {
  return (iat + (exp - iat) * 0.6) * 1000;
}

/** Returns when a JWT becomes too old to pass to a handler, which needs time to use it. */
export function usableUntilMs({ iat, exp }: Claims): number {
  return exp * 1000 - Math.min(((exp - iat) * 1000) / 10, EXPIRY_MARGIN_MAX_MS);
}
