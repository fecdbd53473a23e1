/** Timers and randomness. Timers can fire late, so freshness must never depend on them. */
import { randomBytes } from "../../builtins.js";

/** Returns 50% to 100% of a delay, so that verifiers don't act in lockstep. */
export function withJitter(ms: number): number {
  return ms * (0.5 + Math.random() / 2);
}

/** Returns 128 random bits. A response that echoes them must have been written after the request. */
export function newNonce(): string {
  return randomBytes(16).toString("base64url");
}

/** A timer that doesn't keep the process alive. */
export class WakeableTimer {
  #end: (() => void) | null = null;

  /** Resolves early on `wake` or when the signal aborts. Calls must not overlap. */
  async wait(ms: number, signal: AbortSignal): Promise<void> {
    if (signal.aborted) return;
    await new Promise<void>((resolve) => {
      const timer = setTimeout(resolve, ms).unref();
      this.#end = () => {
        clearTimeout(timer);
        resolve();
      };
      signal.addEventListener("abort", this.#end, { once: true });
    });
    if (this.#end !== null) signal.removeEventListener("abort", this.#end);
    this.#end = null;
  }

  wake(): void {
    this.#end?.();
  }
}
