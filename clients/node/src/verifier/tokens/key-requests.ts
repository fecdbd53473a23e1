/** Decides when the keys of the cluster must be fetched. */

/** After an unknown key has caused a fetch, other unknown keys cause none for this long, in microseconds. */
const PAUSE_US = 30_000_000;

export class KeyRequests {
  #unknownUs = Number.NEGATIVE_INFINITY;
  #state: "none" | "due" | "running" = "due";

  /** Whether a fetch is due or running. */
  get isOpen(): boolean {
    return this.#state !== "none";
  }

  /** Whether a fetch is due and has not begun, perhaps because the reason came during another fetch. */
  get isDue(): boolean {
    return this.#state === "due";
  }

  /** The keys of the cluster have changed. */
  changed(): void {
    this.#state = "due";
  }

  /** A JWT names an unknown key. Returns whether the key may still come. */
  unknown(bootUs: number): boolean {
    if (bootUs - this.#unknownUs >= PAUSE_US) {
      this.#unknownUs = bootUs;
      this.#state = "due";
    }
    return this.isOpen;
  }

  /** A fetch begins. */
  begun(): void {
    this.#state = "running";
  }

  /** Keys have come. They do not answer a reason that came after their request had left. */
  came(): void {
    if (this.#state === "running") this.#state = "none";
  }
}
