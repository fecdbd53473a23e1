/** Decides when the keys of the cluster must be fetched. */

/** After an unknown key has caused a fetch, other unknown keys cause none for this long, in microseconds. */
const UNKNOWN_KEY_COOLDOWN_US = 30_000_000;

export class KeyFetchState {
  #lastUnknownKeyUs = Number.NEGATIVE_INFINITY;
  #state: "none" | "due" | "running" = "due";

  /** Whether a fetch is due or running. */
  get isPending(): boolean {
    return this.#state !== "none";
  }

  /** Whether a fetch is due and has not begun, perhaps because the reason came during another fetch. */
  get isDue(): boolean {
    return this.#state === "due";
  }

  /** The keys of the cluster have changed. */
  requestFetch(): void {
    this.#state = "due";
  }

  /** A JWT names an unknown key. Returns whether the key may still come. */
  onUnknownKey(bootUs: number): boolean {
    if (bootUs - this.#lastUnknownKeyUs >= UNKNOWN_KEY_COOLDOWN_US) {
      this.#lastUnknownKeyUs = bootUs;
      this.#state = "due";
    }
    return this.isPending;
  }

  /** A fetch begins. */
  beginFetch(): void {
    this.#state = "running";
  }

  /** Keys have come. They do not answer a reason that came after their request had left. */
  completeFetch(): void {
    if (this.#state === "running") this.#state = "none";
  }
}
