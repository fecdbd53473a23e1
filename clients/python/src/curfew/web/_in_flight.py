"""Keeps the JWTs of slow handlers current, with one thread for all requests."""

import logging
import threading
import time
import weakref
from collections.abc import Callable

from .identity import Identity
from .state import LoginState

SWEEP_INTERVAL_SECONDS = 0.5
IDLE_SECONDS = 10.0
"""How long the thread waits for another request before it exits."""


class InFlightRequests:
    """The requests whose handlers are running."""

    def __init__(self) -> None:
        self._requests: dict[int, tuple[weakref.ref[LoginState], Callable[[Identity], None]]] = {}
        self._lock = threading.Lock()
        self._is_running = False
        self._last_added_at = 0.0

    def add(self, state: LoginState, renew_if_due: Callable[[Identity], None]) -> None:
        """Periodically passes the request's user to ``renew_if_due``, until :meth:`discard` is called."""
        key = id(state)
        # A framework may skip its cleanup hooks after one of them has failed.
        reference = weakref.ref(state, lambda _: self._requests.pop(key, None))
        with self._lock:
            self._requests[key] = (reference, renew_if_due)
            self._last_added_at = state.entered_at
            if self._is_running:
                return
            self._is_running = True
        try:
            threading.Thread(target=self._run, name="curfew-in-flight", daemon=True).start()
        except RuntimeError:
            self._is_running = False
            logging.getLogger("curfew").exception("cannot start a thread to renew sessions")

    def discard(self, state: LoginState) -> None:
        """Stops renewing a request's JWT."""
        self._requests.pop(id(state), None)

    def _run(self) -> None:
        while True:
            time.sleep(SWEEP_INTERVAL_SECONDS)
            with self._lock:
                if not self._requests and time.monotonic() - self._last_added_at > IDLE_SECONDS:
                    self._is_running = False
                    return
            self._sweep()

    def _sweep(self) -> None:
        for reference, renew_if_due in self._requests.copy().values():
            if (state := reference()) is None or (identity := state.identity) is None:
                continue
            try:
                renew_if_due(identity)
            except Exception:
                logging.getLogger("curfew").exception("cannot renew a session in the background")
