/** Tracks when the cluster's keys must be fetched. */

/** The minimum interval between fetches triggered by unknown keys. */
const UNKNOWN_KEY_COOLDOWN_US = 30_000_000;

export class KeyFetchState {
  #lastUnknownKeyUs = Number.NEGATIVE_INFINITY;
  #state: "none" | "due" | "running" = "due";

  /** Whether a fetch is due or running. */
  get isPending(): boolean {
    return this.#state !== "none";
  }

  /** Whether a fetch was requested after the last one began. */
  get isDue(): boolean {
    return this.#state === "due";
  }

  requestFetch(): void {
    this.#state = "due";
  }

  /** Requests a rate-limited fetch, and returns whether the key may still arrive. */
  onUnknownKey(bootUs: number): boolean {
    if (bootUs - this.#lastUnknownKeyUs >= UNKNOWN_KEY_COOLDOWN_US) {
      this.#lastUnknownKeyUs = bootUs;
      this.#state = "due";
    }
    return this.isPending;
  }

  beginFetch(): void {
    this.#state = "running";
  }

  /** If another fetch was requested in the meantime, it remains due. */
  completeFetch(): void {
    if (this.#state === "running") this.#state = "none";
  }
}
