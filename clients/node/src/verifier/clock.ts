/**
 * The verifier's only source of time.
 *
 * Node.js has no cheap way to read the boot clock, which keeps counting while a machine is suspended. On Linux,
 * `performance.now()` stops during a suspend, so the wall clock appears to jump forward, which invalidates the lease.
 * {@link SystemClock.suspendedMs} detects a suspend even if the wall clock was set back by the same amount.
 */
import { readFileSync, uptime } from "../builtins.js";

/**
 * A forward step of the wall clock by this much is a jump. So is a backward step if the wall clock was ahead of cluster
 * time, because resuming from a pause may correct the clock.
 */
const JUMP_THRESHOLD_US = 100_000;
/** Smaller offset changes are ignored, because the wall clock has only millisecond resolution. */
const OFFSET_TOLERANCE_US = 5_000;
/** Maximum gap between the two monotonic readings that bracket a wall clock reading. */
const MAX_READ_GAP_US = 1_000;
const READ_ATTEMPTS = 4;
const SUSPEND_CHECK_INTERVAL_US = 100_000;

const UPTIME_RESOLUTION_MS = 10;

export interface Clock {
  /** Monotonic time since an arbitrary origin. */
  bootUs(): number;
  /** Time since the Unix epoch. */
  wallMs(): number;
  /** Returns bounds on the total suspended time that `bootUs` excludes. The origin is arbitrary. */
  suspendedMs(): readonly [minMs: number, maxMs: number];
}

export interface ClockReading {
  readonly bootUs: number;
  readonly wallMs: number;
  /** The number of clock jumps so far. Each jump invalidates earlier leases and anchors. */
  readonly jumps: number;
}

// Bound at import time, so that fake timers in tests don't affect the verifier.
const monotonicMs = performance.now.bind(performance);
const wallMs = Date.now.bind(Date);

export class SystemClock implements Clock {
  readonly #skipSuspendCheck = process.platform !== "linux" || !hasUptime();

  bootUs(): number {
    return Math.floor(monotonicMs() * 1000);
  }

  wallMs(): number {
    return wallMs();
  }

  /**
   * On Linux, `os.uptime()` includes suspended time. It reads a file, so it is too slow to call for every JWT. The
   * result is a range because the process may be preempted between readings.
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

/** Reads the monotonic and wall clocks, and detects jumps. */
export class ClockMonitor {
  readonly #clock: Clock;
  /** Wall time minus monotonic time. */
  #wallOffsetUs = Number.NaN;
  /** Cluster time minus monotonic time. Until a node reports its time, the wall clock is assumed to be ahead. */
  #clusterOffsetUs = Number.NEGATIVE_INFINITY;
  /** Upper bound on the suspended time as of the last check. */
  #suspendedMaxMs = Infinity;
  #lastSuspendCheckUs = Number.NEGATIVE_INFINITY;
  #jumps = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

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

  setClusterTime(nowMs: number, at: ClockReading): void {
    this.#clusterOffsetUs = nowMs * 1000 - at.bootUs;
  }

  /** Retries if the process was preempted between reading the two clocks. */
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

  /** Keeps the lowest upper bound, so that short suspends add up to a jump. */
  #detectSuspend(bootUs: number): void {
    const [minMs, maxMs] = this.#clock.suspendedMs();
    const wasSuspended = minMs - this.#suspendedMaxMs > JUMP_THRESHOLD_US / 1000 - UPTIME_RESOLUTION_MS;
    if (wasSuspended) this.#jumps++;
    this.#suspendedMaxMs = wasSuspended ? maxMs : Math.min(maxMs, this.#suspendedMaxMs);
    this.#lastSuspendCheckUs = bootUs;
  }
}
