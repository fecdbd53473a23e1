/** How often open streams look at the verifier's state. */
export const POLL_INTERVAL_MS = 250;
/** The time for a node to confirm a session, or for a stalled process to read the heartbeats that it has missed. */
const GRACE_MS = 1000;

/** Calls back when `isTrusted` has stayed false for the grace period. Call `update` at every poll. */
export class StaleDeadline {
  readonly #isTrusted: () => boolean;
  readonly #onExpire: () => void;
  #timer: NodeJS.Timeout | undefined;

  constructor(isTrusted: () => boolean, onExpire: () => void) {
    this.#isTrusted = isTrusted;
    this.#onExpire = onExpire;
  }

  update(): void {
    if (this.#isTrusted()) this.cancel();
    else {
      this.#timer ??= setTimeout(() => {
        this.#timer = undefined;
        if (!this.#isTrusted()) this.#onExpire();
      }, GRACE_MS).unref();
    }
  }

  cancel(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }
}
