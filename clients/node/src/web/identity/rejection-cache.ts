import type { CurfewError } from "../../errors.js";

/** The revocation reason for a session that a new login replaces. */
export const NEW_LOGIN_REASON = "new login in the same browser";
/** Distinguishes a token that this process has replaced from one whose session was revoked. */
export const STEP_UP_MESSAGE = "a step-up has replaced the session token";

const MAX_ENTRIES = 10_000;
/** Revocation and expiration are permanent, but other rejections may come from a lagging node. */
const TTL_MS = { ended: 60_000, other: 1000 };

export type Rejection = Pick<CurfewError, "code" | "status" | "message" | "isReplaced" | "endReason">;

/** Caches rejections, so that an invalid cookie doesn't cause a request to a node every time. */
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
