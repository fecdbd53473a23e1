import assert from "node:assert/strict";
import { test } from "node:test";
import { SystemClock, ClockMonitor } from "../../src/verifier/clock.js";

/** Returns the cumulative jump count after each step. */
function countJumps(
  steps: readonly { bootMs?: number; wallMs?: number; sleptMs?: number; waitMs?: number }[],
): number[] {
  const now = { bootMs: 1_000, wallMs: 1_767_261_600_000, sleptMs: 500, waitMs: 0 };
  const suspendedMs = (): [number, number] => [now.sleptMs - now.waitMs, now.sleptMs + now.waitMs];
  const monitor = new ClockMonitor({ bootUs: () => now.bootMs * 1000, wallMs: () => now.wallMs, suspendedMs });
  monitor.setClusterTime(now.wallMs, monitor.read());
  return steps.map(({ bootMs = 0, wallMs = bootMs, sleptMs = 0, waitMs = 0 }) => {
    now.waitMs = waitMs;
    now.bootMs += bootMs;
    now.wallMs += wallMs;
    now.sleptMs += sleptMs;
    return monitor.read().jumps;
  });
}

test("a wall clock step of 100 ms is detected as a jump", () => {
  assert.deepEqual(
    countJumps([{}, { bootMs: 50, wallMs: 140 }, { bootMs: 50, wallMs: 151 }, { bootMs: 3_600_000 }]),
    [0, 0, 1, 1],
  );
  assert.deepEqual(
    countJumps([{}, { wallMs: -600_000 }, { wallMs: 600_000 }]),
    [0, 0, 1],
    "a step back is none, but its correction is",
  );
  assert.deepEqual(
    countJumps([{ wallMs: 600_000 }, { wallMs: -90 }, { wallMs: -597_000 }]),
    [1, 1, 2],
    "a clock that was ahead jumps back",
  );
});

test("a suspend is detected even if the wall clock hides it", () => {
  assert.deepEqual(countJumps([{}, { bootMs: 100, sleptMs: 60_000 }, { bootMs: 100 }]), [0, 1, 1]);
  assert.deepEqual(
    countJumps([{}, ...Array<object>(4).fill({ bootMs: 100, sleptMs: 40 })]),
    [0, 0, 0, 1, 1],
    "short sleeps add up",
  );
  assert.deepEqual(
    countJumps([{}, { bootMs: 100, waitMs: 500 }, { bootMs: 100 }, { bootMs: 100, waitMs: 500 }]),
    [0, 0, 0, 0],
    "a busy processor is no sleep",
  );
});

test("the system's monotonic and wall clocks advance together", async () => {
  const monitor = new ClockMonitor(new SystemClock());
  const first = monitor.read();
  await new Promise((resolve) => setTimeout(resolve, 250));
  const last = monitor.read();
  assert.equal(last.jumps, first.jumps);
  assert.ok(last.bootUs - first.bootUs >= 249_000);
  assert.ok(Math.abs((last.bootUs - first.bootUs) / 1000 - (last.wallMs - first.wallMs)) < 10);
});
