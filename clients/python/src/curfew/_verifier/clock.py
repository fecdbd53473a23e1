"""The clocks of a verifier. No other module of the verifier reads a clock."""

import threading
import time
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

JUMP_US = 95_000
"""The wall clock has jumped if it gains more than this on the boot clock between two readings.

A backward step is also a jump if the wall clock was ahead of cluster time, because the correction may hide a pause.
"""
OFFSET_TOLERANCE_US = 5_000
"""Smaller changes in the offset between the clocks are ignored. ``JUMP_US`` allows for this."""
READ_GAP_MAX_US = 1_000
"""A longer gap between reading the two clocks means that the thread was suspended."""
READ_ATTEMPTS = 4


class Reading(NamedTuple):
    """A simultaneous reading of both clocks."""

    boot_us: int
    """Monotonic time, including time that the machine spent suspended."""
    wall_ms: int
    """Unix time."""
    jumps: int
    """The number of wall clock jumps so far. A jump invalidates earlier leases."""


# On macOS, CLOCK_MONOTONIC includes sleep, but time.monotonic_ns() does not. Windows has only the latter.
_CLOCK = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
boot_ns: Callable[[], int] = time.monotonic_ns if _CLOCK is None else partial(time.clock_gettime_ns, _CLOCK)
"""The clock of :attr:`Reading.boot_us`, in nanoseconds."""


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
        boot_us = self.boot_ns() // 1000
        wall_ms = self.wall_ns() // 1_000_000
        # The offset is NaN before the first reading, so this comparison fails.
        if -OFFSET_TOLERANCE_US <= wall_ms * 1000 - boot_us - self._wall_offset_us <= OFFSET_TOLERANCE_US:
            return Reading(boot_us, wall_ms, self._jumps)
        return self._read_and_detect_jump()

    def _read_and_detect_jump(self) -> Reading:
        """The slow path, taken after a jump or if the thread was suspended between reading the two clocks."""
        with self._lock:
            previous_boot_us = self.boot_ns() // 1000
            for _ in range(READ_ATTEMPTS):
                wall_ms = self.wall_ns() // 1_000_000
                boot_us = self.boot_ns() // 1000
                if boot_us - previous_boot_us <= READ_GAP_MAX_US:
                    break
                previous_boot_us = boot_us
            offset_us = wall_ms * 1000 - boot_us
            # Count the jump before publishing the new offset, because the fast path takes no lock.
            step_us = offset_us - self._wall_offset_us
            was_ahead = self._wall_offset_us - self.cluster_offset_us > JUMP_US
            if step_us > JUMP_US or (was_ahead and -step_us > JUMP_US):
                self._jumps += 1
            self._wall_offset_us = offset_us
            return Reading(boot_us, wall_ms, self._jumps)
