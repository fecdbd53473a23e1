/** Decides when to call a node in the background, to report activity or to renew a JWT early. All times are Unix milliseconds. */
import type { SessionShape } from "../../client/api.js";
import type { Claims } from "../../verifier/tokens/jwt.js";

/** How often nodes record the use of a session that has no idle timeout. */
export const DEFAULT_TOUCH_INTERVAL_MS = 600_000;
/** The delay after a call that failed or changed nothing. */
const RETRY_MS = 1000;
/** Longer than any call, so that a call that was canceled is eventually repeated. */
const CALL_MAX_MS = 10_000;
const EXPIRY_MARGIN_MAX_MS = 2000;
const GENERATION_SIZE = 50_000;

/** The time of each session's next background call. It keeps two generations, and drops the older one when the newer one is full. */
export class Schedule {
  #newer = new Map<string, number>();
  #older = new Map<string, number>();

  /** Returns `true` to the one request that must make the call. `firstDueMs` applies if the session is unknown. */
  claim(key: string, nowMs: number, firstDueMs = 0): boolean {
    const dueMs = this.#newer.get(key) ?? this.#older.get(key);
    const isDue = nowMs >= (dueMs ?? firstDueMs);
    if (isDue || dueMs === undefined) this.set(key, isDue ? nowMs + CALL_MAX_MS : firstDueMs, nowMs);
    return isDue;
  }

  /** Postpones a time that has passed, so that a fast clock or a session's last JWT doesn't cause a call for every request. */
  set(key: string, dueMs: number, nowMs: number): void {
    if (this.#newer.size >= GENERATION_SIZE) [this.#older, this.#newer] = [this.#newer, new Map<string, number>()];
    this.#newer.set(key, dueMs > nowMs ? dueMs : nowMs + RETRY_MS);
  }
}

/** Returns when a node will next record activity: a tenth of the idle timeout after the last use. */
export function nextTouchMs({ last_seen_at, idle_expires_at }: SessionShape): number | null {
  if (idle_expires_at == null) return null;
  const lastSeenMs = Date.parse(last_seen_at);
  return lastSeenMs + (Date.parse(idle_expires_at) - lastSeenMs) / 10;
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
