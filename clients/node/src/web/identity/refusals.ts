/** The reason with which a login ends the earlier session of its browser. */
export const NEW_LOGIN_REASON = "new login in the same browser";

const MAX_ENTRIES = 10_000;
/** An ended session stays ended. Any other refusal may be that of a node that lags. */
const TTL_MS = { ended: 60_000, other: 1000 };

/** Why a session token was refused. */
export interface Rejection {
  readonly code: string;
  readonly message: string;
  /** Whether a login has replaced the session. Absent until a page needs to know. */
  isReplaced?: boolean | Promise<boolean>;
}

/** Keeps refusals for a while, so that a dead cookie does not cost a request to a node each time. */
export class RejectionCache {
  readonly #entries = new Map<string, { readonly rejection: Rejection; readonly untilMs: number }>();

  get size(): number {
    return this.#entries.size;
  }

  get(key: string): Rejection | null {
    const entry = this.#entries.get(key);
    return entry !== undefined && performance.now() < entry.untilMs ? entry.rejection : null;
  }

  add(key: string, rejection: Rejection): void {
    const nowMs = performance.now();
    const hasEnded = rejection.code === "session_revoked" || rejection.code === "session_expired";
    this.#entries.delete(key);
    for (const [oldest, { untilMs }] of this.#entries) {
      if (untilMs > nowMs && this.#entries.size < MAX_ENTRIES) break;
      this.#entries.delete(oldest);
    }
    this.#entries.set(key, { rejection, untilMs: nowMs + (hasEnded ? TTL_MS.ended : TTL_MS.other) });
  }
}
