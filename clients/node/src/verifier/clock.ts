/**
 * The clocks of a verifier. No other module of the verifier reads a clock.
 *
 * Node.js has no cheap way to read the boot clock, which keeps counting while a machine is suspended. On Linux,
 * `performance.now()` stops during a suspend, so the suspend appears as a jump: the wall clock advances further than
 * the monotonic clock, which invalidates the lease. {@link SystemClock.slept} also detects a suspend when the wall
 * clock was set back by the same amount.
 */
import { readFileSync, uptime } from "../builtins.js";

/**
 * The wall clock has jumped if it advances this much further than the other clock, in microseconds. A step back by as
 * much is a jump if the wall clock was ahead of cluster time: the end of a pause may set it right.
 */
const JUMP_US = 100_000;
/**
 * A difference between the clocks that changes by less is not stored, in microseconds. The wall clock counts in
 * milliseconds.
 */
const IN_STEP_US = 5_000;
/** The largest gap between the readings before and after the wall clock was read, in microseconds. */
const TOGETHER_US = 1_000;
const READING_TRIES = 4;
/** How often to look for a sleep that the wall clock does not show, in microseconds. */
const SLEEP_CHECK_US = 100_000;

/** The uptime counts in hundredths of a second. */
const UPTIME_STEP_MS = 10;

/** The source of time. */
export interface Clock {
  /** Microseconds since some moment. Never goes back. */
  bootUs(): number;
  /** The wall clock, in milliseconds since the Unix epoch. */
  wallMs(): number;
  /**
   * How long the machine has slept, as far as `bootUs` does not count it: milliseconds since some moment, at least and at
   * most.
   */
  slept(): readonly [minMs: number, maxMs: number];
}

/** A reading of both clocks at one moment. */
export interface Reading {
  readonly bootUs: number;
  readonly wallMs: number;
  /** How many jumps the readings have seen so far. What was known before the last jump is void. */
  readonly jumps: number;
}

// Bound at once, so that a test with fake timers does not change the clocks of a verifier.
const monotonicMs = performance.now.bind(performance);
const wallMs = Date.now.bind(Date);

/** The clocks of the operating system. */
export class SystemClock implements Clock {
  readonly #countsSleep = process.platform !== "linux" || !hasUptime();

  bootUs(): number {
    return Math.floor(monotonicMs() * 1000);
  }

  wallMs(): number {
    return wallMs();
  }

  /**
   * `os.uptime()` counts sleep on Linux. It reads a file, which takes microseconds, so it is not called for each JWT. The
   * process may have to wait before or after it, so the result is a span.
   */
  slept(): readonly [minMs: number, maxMs: number] {
    if (this.#countsSleep) return [0, 0];
    const before = monotonicMs();
    const uptimeMs = uptime() * 1000;
    return [uptimeMs - monotonicMs(), uptimeMs + UPTIME_STEP_MS - before];
  }
}

/** Without this file, `os.uptime()` may come from another clock. */
function hasUptime(): boolean {
  try {
    return readFileSync("/proc/uptime").length > 0;
  } catch {
    return false;
  }
}

/** Reads the clocks, and counts the jumps. */
export class WatchedClock {
  readonly #clock: Clock;
  /** The wall clock minus the other one, in microseconds, when this last changed. */
  #aheadUs = Number.NaN;
  /**
   * Cluster time minus the other clock, in microseconds. Until a node reports a time, every wall clock counts as ahead
   * of it.
   */
  #clusterAheadUs = Number.NEGATIVE_INFINITY;
  /** The machine had slept for at most this long when that was last looked up, in milliseconds. */
  #sleptMaxMs = Infinity;
  #sleepCheckedUs = Number.NEGATIVE_INFINITY;
  #jumps = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Reads both clocks. */
  read(): Reading {
    let bootUs = this.#clock.bootUs();
    let wallMs = this.#clock.wallMs();
    if (!(Math.abs(wallMs * 1000 - bootUs - this.#aheadUs) <= IN_STEP_US)) {
      [bootUs, wallMs] = this.#readTogether();
      this.#compare(wallMs * 1000 - bootUs);
    }
    if (bootUs - this.#sleepCheckedUs >= SLEEP_CHECK_US) this.#lookForSleep(bootUs);
    return { bootUs, wallMs, jumps: this.#jumps };
  }

  /** Stores the cluster time at a reading. */
  setClusterTime(nowMs: number, at: Reading): void {
    this.#clusterAheadUs = nowMs * 1000 - at.bootUs;
  }

  /** The process may have been stopped between two readings. Then they do not belong together. */
  #readTogether(): [bootUs: number, wallMs: number] {
    let before = this.#clock.bootUs();
    for (let tries = 1; ; tries++) {
      const wallMs = this.#clock.wallMs();
      const after = this.#clock.bootUs();
      if (after - before <= TOGETHER_US || tries === READING_TRIES) return [after, wallMs];
      before = after;
    }
  }

  #compare(aheadUs: number): void {
    const exceeds = (a: number, b: number): boolean => a - b > JUMP_US - IN_STEP_US;
    const isCorrected = exceeds(this.#aheadUs, aheadUs) && exceeds(this.#aheadUs, this.#clusterAheadUs);
    if (exceeds(aheadUs, this.#aheadUs) || isCorrected) this.#jumps++;
    this.#aheadUs = aheadUs;
  }

  /** The least bound is kept, so that short sleeps add up to a jump. */
  #lookForSleep(bootUs: number): void {
    const [minMs, maxMs] = this.#clock.slept();
    const hasSlept = minMs - this.#sleptMaxMs > JUMP_US / 1000 - UPTIME_STEP_MS;
    if (hasSlept) this.#jumps++;
    this.#sleptMaxMs = hasSlept ? maxMs : Math.min(maxMs, this.#sleptMaxMs);
    this.#sleepCheckedUs = bootUs;
  }
}
