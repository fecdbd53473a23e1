"""Keeps requests from piling up during an outage."""

from __future__ import annotations

import contextlib
import copy
import threading
import time
from typing import TYPE_CHECKING

from ._calls import is_probing
from .errors import CurfewError, Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

OUTAGE_TTL_SECONDS = 10.0
"""An outage is forgotten if no check has failed for this long."""
SLOW_PROBE_SECONDS = 1.0
"""A probe that fails this slowly is followed by an equally long pause."""


class CircuitBreaker:
    """After a check has failed on every node, one request at a time probes them, and the others fail immediately."""

    def __init__(self, timeout: float, is_cluster_up: Callable[[], bool]) -> None:
        self._timeout = timeout
        self._is_cluster_up = is_cluster_up
        self._lock = threading.Lock()
        self._error: CurfewError | None = None
        self._failed_at = 0.0
        self._next_probe_at = 0.0

    @contextlib.contextmanager
    def guard(self) -> Iterator[None]:
        """Wraps one call to the nodes."""
        start = time.monotonic()
        is_probe = self._admit(start)
        previous = is_probing.set(is_probe)
        try:
            yield
        except CurfewError as error:
            with self._lock:
                # The copy has no traceback, which would keep the request's credentials in memory.
                self._error = copy.copy(error) if isinstance(error, Unavailable) and error.status != 429 else None
                self._failed_at = time.monotonic()
                elapsed = self._failed_at - start
                self._next_probe_at = self._failed_at + (elapsed if is_probe and elapsed >= SLOW_PROBE_SECONDS else 0)
            raise
        else:
            with self._lock:
                self._error = None
        finally:
            is_probing.reset(previous)

    def guard_write(self) -> contextlib.AbstractContextManager[None]:
        """Applies only during a known outage. A failed write doesn't start one, because checks may still work."""
        return contextlib.nullcontext() if self._known_outage(time.monotonic()) is None else self.guard()

    def _known_outage(self, now: float) -> CurfewError | None:
        is_over = self._error is None or now - self._failed_at >= OUTAGE_TTL_SECONDS or self._is_cluster_up()
        return None if is_over else self._error

    def _admit(self, now: float) -> bool:
        """Raises if the check must fail immediately. Otherwise, returns whether it is a probe."""
        with self._lock:
            if (error := self._known_outage(now)) is None:
                return False
            if now < self._next_probe_at:
                raise copy.copy(error)
            self._next_probe_at = now + self._timeout
            return True
