/**
 * The clocks of a verifier. No other module of the verifier reads a clock.
 *
 * Node.js has no cheap way to read the boot clock, which keeps counting while a machine is suspended. On Linux,
 * `performance.now()` stops during a suspend, so the suspend appears as a jump: the wall clock advances further than
 * the monotonic clock, which invalidates the lease. {@link SystemClock.suspendedMs} also detects a suspend when the wall
 * clock was set back by the same amount.
 */
import { readFileSync, uptime } from "../builtins.js";

/**
 * The wall clock has jumped if it advances this much further than the other clock, in microseconds. A step back by as
 * much is a jump if the wall clock was ahead of cluster time: the end of a pause may set it right.
 */
const JUMP_THRESHOLD_US = 100_000;
/**
 * A difference between the clocks that changes by less is not stored, in microseconds. The wall clock counts in
 * milliseconds.
 */
const OFFSET_TOLERANCE_US = 5_000;
/** The largest gap between the readings before and after the wall clock was read, in microseconds. */
const MAX_READ_GAP_US = 1_000;
const READ_ATTEMPTS = 4;
/** How often to look for a sleep that the wall clock does not show, in microseconds. */
const SUSPEND_CHECK_INTERVAL_US = 100_000;

/** The uptime counts in hundredths of a second. */
const UPTIME_RESOLUTION_MS = 10;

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
  suspendedMs(): readonly [minMs: number, maxMs: number];
}

/** A reading of both clocks at one moment. */
export interface ClockReading {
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
  readonly #skipSuspendCheck = process.platform !== "linux" || !hasUptime();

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
  suspendedMs(): readonly [minMs: number, maxMs: number] {
    if (this.#skipSuspendCheck) return [0, 0];
    const before = monotonicMs();
    const uptimeMs = uptime() * 1000;
    return [uptimeMs - monotonicMs(), uptimeMs + UPTIME_RESOLUTION_MS - before];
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
export class ClockMonitor {
  readonly #clock: Clock;
  /** The wall clock minus the other one, in microseconds, when this last changed. */
  #wallOffsetUs = Number.NaN;
  /**
   * Cluster time minus the other clock, in microseconds. Until a node reports a time, every wall clock counts as ahead
   * of it.
   */
  #clusterOffsetUs = Number.NEGATIVE_INFINITY;
  /** The machine had slept for at most this long when that was last looked up, in milliseconds. */
  #suspendedMaxMs = Infinity;
  #lastSuspendCheckUs = Number.NEGATIVE_INFINITY;
  #jumps = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Reads both clocks. */
  read(): ClockReading {
    let bootUs = this.#clock.bootUs();
    let wallMs = this.#clock.wallMs();
    if (!(Math.abs(wallMs * 1000 - bootUs - this.#wallOffsetUs) <= OFFSET_TOLERANCE_US)) {
      [bootUs, wallMs] = this.#readConsistently();
      this.#detectJump(wallMs * 1000 - bootUs);
    }
    if (bootUs - this.#lastSuspendCheckUs >= SUSPEND_CHECK_INTERVAL_US) this.#detectSuspend(bootUs);
    return { bootUs, wallMs, jumps: this.#jumps };
  }

  /** Stores the cluster time at a reading. */
  setClusterTime(nowMs: number, at: ClockReading): void {
    this.#clusterOffsetUs = nowMs * 1000 - at.bootUs;
  }

  /** The process may have been stopped between two readings. Then they do not belong together. */
  #readConsistently(): [bootUs: number, wallMs: number] {
    let before = this.#clock.bootUs();
    for (let attempt = 1; ; attempt++) {
      const wallMs = this.#clock.wallMs();
      const after = this.#clock.bootUs();
      if (after - before <= MAX_READ_GAP_US || attempt === READ_ATTEMPTS) return [after, wallMs];
      before = after;
    }
  }

  #detectJump(offsetUs: number): void {
    const exceeds = (a: number, b: number): boolean => a - b > JUMP_THRESHOLD_US - OFFSET_TOLERANCE_US;
    const isCorrected = exceeds(this.#wallOffsetUs, offsetUs) && exceeds(this.#wallOffsetUs, this.#clusterOffsetUs);
    if (exceeds(offsetUs, this.#wallOffsetUs) || isCorrected) this.#jumps++;
    this.#wallOffsetUs = offsetUs;
  }

  /** The least bound is kept, so that short sleeps add up to a jump. */
  #detectSuspend(bootUs: number): void {
    const [minMs, maxMs] = this.#clock.suspendedMs();
    const wasSuspended = minMs - this.#suspendedMaxMs > JUMP_THRESHOLD_US / 1000 - UPTIME_RESOLUTION_MS;
    if (wasSuspended) this.#jumps++;
    this.#suspendedMaxMs = wasSuspended ? maxMs : Math.min(maxMs, this.#suspendedMaxMs);
    this.#lastSuspendCheckUs = bootUs;
  }
}
