/** Waits and random numbers. A wait may end late, and decides nothing about freshness. */
import { randomBytes } from "../../builtins.js";

/** A random time between half of a time and all of it, so that many verifiers do not act at the same moment. */
export function withJitter(ms: number): number {
  return ms * (0.5 + Math.random() / 2);
}

/** 128 random bits. No response can have them that was written before the request. */
export function newNonce(): string {
  return randomBytes(16).toString("base64url");
}

/** Waits without keeping the process alive. Returns early if `wake` or `signal` says so. */
export class WakeableTimer {
  #end: (() => void) | null = null;

  /** Waits. Only one wait at a time. */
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

  /** Ends the wait. */
  wake(): void {
    this.#end?.();
  }
}
