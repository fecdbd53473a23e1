"""The clocks of a verifier. No other module of the verifier reads a clock."""

from __future__ import annotations

import threading
import time
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable

JUMP_US = 95_000
"""How much further than the boot clock the wall clock may advance between two readings. More is a jump.

A step back by more is a jump if the wall clock was ahead of cluster time: the end of a pause may set it right.
"""
OFFSET_TOLERANCE_US = 5_000
"""How much the difference between the clocks may change without being stored. ``JUMP_US`` allows for it."""
READ_GAP_MAX_US = 1_000
"""How far apart the two clocks may be read. More means that the thread was suspended between them."""
READ_ATTEMPTS = 4


class Reading(NamedTuple):
    """What both clocks showed at one moment."""

    boot_us: int
    """Microseconds on a clock that never jumps and counts the time in which the machine sleeps."""
    wall_ms: int
    """The wall clock, milliseconds since the epoch."""
    jumps: int
    """How many jumps of the wall clock have been seen. Freshness from before a jump is void."""


def _boot_clock() -> Callable[[], int]:
    """The clock of :attr:`Reading.boot_us`, in nanoseconds."""
    # On macOS, CLOCK_MONOTONIC counts the time of sleep, and time.monotonic_ns() does not. Windows has only the latter.
    clock = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
    return time.monotonic_ns if clock is None else partial(time.clock_gettime_ns, clock)


boot_ns = _boot_clock()


class Clocks:
    """Reads both clocks, and counts the jumps of the wall clock."""

    def __init__(self, boot_ns: Callable[[], int] = boot_ns, wall_ns: Callable[[], int] = time.time_ns) -> None:
        self.boot_ns = boot_ns
        self.wall_ns = wall_ns
        self._lock = threading.Lock()
        self._wall_offset_us: float = float("nan")
        self._jumps = 0
        self.cluster_offset_us: float = float("-inf")
        """Cluster time minus the boot clock. Until a node reports a time, every wall clock counts as ahead of it."""

    def read(self) -> Reading:
        """What the clocks show now."""
        boot_us = self.boot_ns() // 1000
        wall_ms = self.wall_ns() // 1_000_000
        # Before the first reading, the difference is not a number, and no comparison with it is true.
        if -OFFSET_TOLERANCE_US <= wall_ms * 1000 - boot_us - self._wall_offset_us <= OFFSET_TOLERANCE_US:
            return Reading(boot_us, wall_ms, self._jumps)
        return self._read_and_detect_jump()

    def _read_and_detect_jump(self) -> Reading:
        """After a jump, or because the thread was suspended between the two readings."""
        with self._lock:
            previous_boot_us = self.boot_ns() // 1000
            for _ in range(READ_ATTEMPTS):
                wall_ms = self.wall_ns() // 1_000_000
                boot_us = self.boot_ns() // 1000
                if boot_us - previous_boot_us <= READ_GAP_MAX_US:
                    break
                previous_boot_us = boot_us
            offset_us = wall_ms * 1000 - boot_us
            # Count the jump before the new difference is visible: other threads do not take the lock.
            step_us = offset_us - self._wall_offset_us
            was_ahead = self._wall_offset_us - self.cluster_offset_us > JUMP_US
            if step_us > JUMP_US or (was_ahead and -step_us > JUMP_US):
                self._jumps += 1
            self._wall_offset_us = offset_us
            return Reading(boot_us, wall_ms, self._jumps)
