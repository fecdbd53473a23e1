/** The reason with which a login ends the earlier session of its browser. */
export const NEW_LOGIN = "new login in the same browser";

const REFUSALS_MAX = 10_000;
/** An ended session stays ended. Any other refusal may be that of a node that lags. */
const KEEP_MS = { ended: 60_000, other: 1000 };

/** Why a session token was refused. */
export interface Refusal {
  readonly code: string;
  readonly message: string;
  /** Whether a login has replaced the session. Absent until a page needs to know. */
  isReplaced?: boolean | Promise<boolean>;
}

/** Keeps refusals for a while, so that a dead cookie does not cost a request to a node each time. */
export class Refusals {
  readonly #refusals = new Map<string, { readonly refusal: Refusal; readonly untilMs: number }>();

  get size(): number {
    return this.#refusals.size;
  }

  get(key: string): Refusal | null {
    const kept = this.#refusals.get(key);
    return kept !== undefined && performance.now() < kept.untilMs ? kept.refusal : null;
  }

  add(key: string, refusal: Refusal): void {
    const nowMs = performance.now();
    const hasEnded = refusal.code === "session_revoked" || refusal.code === "session_expired";
    this.#refusals.delete(key);
    for (const [oldest, { untilMs }] of this.#refusals) {
      if (untilMs > nowMs && this.#refusals.size < REFUSALS_MAX) break;
      this.#refusals.delete(oldest);
    }
    this.#refusals.set(key, { refusal, untilMs: nowMs + (hasEnded ? KEEP_MS.ended : KEEP_MS.other) });
  }
}
