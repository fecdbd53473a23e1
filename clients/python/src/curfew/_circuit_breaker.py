"""Keeps requests from piling up during an outage."""

import copy
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from ._calls import is_probing
from .errors import CurfewError, Unavailable

Sleep = Callable[[float], Awaitable[None]]

OUTAGE_TTL_SECONDS = 10.0
"""An outage is forgotten if no check has failed for this long."""
SLOW_PROBE_SECONDS = 1.0
"""A probe that fails this slowly is followed by an equally long pause."""
PROBE_WAIT_SECONDS = 0.5
"""Other requests wait for a probe until it is this old."""
POLL_SECONDS = 0.01


class CircuitBreaker:
    """After a check has failed on every node, one request at a time probes them, and the others wait briefly."""

    def __init__(self, timeout: float, is_cluster_up: Callable[[], bool]) -> None:
        self._timeout = timeout
        self._is_cluster_up = is_cluster_up
        self._lock = threading.Lock()
        self._error: CurfewError | None = None
        self._failed_at = 0.0
        self._next_probe_at = 0.0
        self._wait_until = 0.0

    async def guard[T](self, call: Coroutine[Any, Any, T], sleep: Sleep) -> T:
        """Makes one call to the nodes."""
        start = time.monotonic()
        try:
            is_probe = self._error is not None and await self._admit(start, sleep)
        except BaseException:
            call.close()
            raise
        try:
            with is_probing.set(is_probe):
                result = await call
        except CurfewError as error:
            with self._lock:
                # The copy has no traceback, which would keep the request's credentials in memory.
                self._error = copy.copy(error) if isinstance(error, Unavailable) and error.status != 429 else None
                self._failed_at = time.monotonic()
                self._wait_until = 0.0
                elapsed = self._failed_at - start
                self._next_probe_at = self._failed_at + (elapsed if is_probe and elapsed >= SLOW_PROBE_SECONDS else 0)
            raise
        with self._lock:
            self._error = None
        return result

    def guard_write[T](self, call: Coroutine[Any, Any, T], sleep: Sleep) -> Awaitable[T]:
        """Applies only during a known outage. A failed write doesn't start one, because checks may still work."""
        return call if self._known_outage(time.monotonic()) is None else self.guard(call, sleep)

    def _known_outage(self, now: float) -> CurfewError | None:
        is_over = self._error is None or now - self._failed_at >= OUTAGE_TTL_SECONDS or self._is_cluster_up()
        return None if is_over else self._error

    async def _admit(self, now: float, sleep: Sleep) -> bool:
        """Returns whether the check is a probe. During an outage, other checks raise unless a probe ends it in time."""
        with self._lock:
            if (error := self._known_outage(now)) is None:
                return False
            if now >= self._next_probe_at:
                self._next_probe_at = now + self._timeout
                self._wait_until = now + PROBE_WAIT_SECONDS
                return True
        while self._error is error and time.monotonic() < self._wait_until:
            await sleep(POLL_SECONDS)
        if self._known_outage(time.monotonic()) is not None:
            raise copy.copy(error)
        return False
