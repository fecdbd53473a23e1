import type { CallOptions } from "../client/client.js";
import { isOutage, Unavailable } from "../errors.js";

/** Checks don't need a leader, so there is no reason to stall a page for an entire election. */
const CHECK_TIMEOUT_MS = 3000;
/** An outage is forgotten if no check has failed for this long. */
const OUTAGE_TTL_MS = 10_000;
/** A probe that fails this slowly is followed by an equally long pause. */
const SLOW_PROBE_MS = 1000;
/** Other requests wait for a probe until it is this old. */
const PROBE_WAIT_MS = 500;
const POLL_INTERVAL_MS = 10;

interface Outage {
  readonly error: Unavailable;
  readonly untilMs: number;
  nextProbeMs: number;
  waitUntilMs?: number;
}

/**
 * Keeps requests from piling up during an outage. After a check has failed on every node, one request at a time probes
 * the nodes without retries, and the others wait briefly for its result. It uses deadlines instead of shared promises
 * or flags, because a serverless platform can freeze or cancel a request at any point.
 */
export class CircuitBreaker {
  readonly #timeoutMs: number;
  readonly #isClusterUp: () => boolean;
  #outage: Outage | null = null;

  constructor(timeoutMs: number, isClusterUp: () => boolean) {
    this.#timeoutMs = Math.min(timeoutMs, CHECK_TIMEOUT_MS);
    this.#isClusterUp = isClusterUp;
  }

  async run<Result>(check: (options: CallOptions) => Promise<Result>): Promise<Result> {
    const startMs = performance.now();
    const outage = this.#knownOutage(startMs);
    const isProbe = outage !== null && startMs >= outage.nextProbeMs;
    if (isProbe) {
      outage.nextProbeMs = startMs + this.#timeoutMs;
      outage.waitUntilMs = startMs + PROBE_WAIT_MS;
    } else if (outage !== null) {
      await this.#waitForProbe(outage);
    }
    try {
      const result = await check({ timeoutMs: this.#timeoutMs, isProbe });
      this.#outage = null;
      return result;
    } catch (error) {
      const nowMs = performance.now();
      const pauseMs = isProbe && nowMs - startMs >= SLOW_PROBE_MS ? nowMs - startMs : 0;
      this.#outage = isOutage(error) ? { error, untilMs: nowMs + OUTAGE_TTL_MS, nextProbeMs: nowMs + pauseMs } : null;
      throw error;
    }
  }

  /** Like `run`, but only during a known outage. A failed write doesn't start one, because checks may still work. */
  runWrite<Result>(write: (options?: CallOptions) => Promise<Result>): Promise<Result> {
    return this.#knownOutage(performance.now()) === null ? write() : this.run(write);
  }

  #knownOutage(nowMs: number): Outage | null {
    return this.#outage === null || nowMs >= this.#outage.untilMs || this.#isClusterUp() ? null : this.#outage;
  }

  /** Throws unless a running probe ends the outage in time. */
  async #waitForProbe(outage: Outage): Promise<void> {
    while (this.#outage === outage && performance.now() < (outage.waitUntilMs ?? 0))
      await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
    // Copy the error, because frameworks add a request's CORS headers to it.
    if (this.#knownOutage(performance.now()) !== null) throw new Unavailable(outage.error.message, outage.error);
  }
}
