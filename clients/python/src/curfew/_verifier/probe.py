"""The thread that probes for a better node while the stream is silent or does not keep the verifier fresh.

The stream stays open during the search, because the node or this process may just have been starved of CPU. A new
stream would not help in that case, and every closed stream makes confirmed revocations wait for a full lease.
"""

import json
import threading
from collections.abc import Callable

from .._http import NodeError
from .feed import Feed, StatusError, log, require_ok
from .nodes import idle_timeout_seconds, with_jitter

PAUSE_MIN_SECONDS = 0.05
"""The delay before probing. It doubles after each round that finds no better node."""
PAUSE_MAX_SECONDS = 4.0
TIMEOUT_MIN_SECONDS = 0.5
"""The probe timeout. It doubles after each round without a lease."""
TIMEOUT_MAX_SECONDS = 4.0
WAKEUP_DELAY_MAX_SECONDS = 0.1
"""A longer wakeup delay means that this process is starved of CPU."""
MARGIN_SECONDS = 0.25
"""How far ahead of the verifier a node must be to count as better, and how long the stream then has to recover.

The margin is needed because nodes become fresh at different times after an election.
"""


class NodeProbe:
    """Monitors a stream until it closes or a better node is found. The follower updates its public attributes."""

    idle_timeout = idle_timeout_seconds(0)
    is_behind = False
    """Whether heartbeats are failing to keep the verifier fresh."""
    is_closed = False
    better_node: str | None = None
    """The better node that the probe found before closing the stream."""

    def __init__(self, feed: Feed, nodes: list[str], close_stream: Callable[[], None]) -> None:
        """``nodes`` has the followed node last."""
        self._feed, self._nodes, self._close_stream = feed, nodes, close_stream
        self._sender = feed.sender()
        self.opened_us = self.last_received_us = feed.clocks.read().boot_us
        self.changed = threading.Event()
        """Set when ``is_behind`` or ``is_closed`` has become true."""

    def run(self) -> None:
        try:
            while not self.is_closed and self.better_node is None:
                self.changed.clear()
                if self._is_unhealthy():
                    self.better_node = self._search()
                elif not self.is_closed:
                    self.changed.wait(self._seconds_until_idle())
        except Exception:
            log.exception("the search for a better node failed")
        finally:
            if not self.is_closed:
                self._close_stream()
            self._sender.close()

    def _seconds_until_idle(self) -> float:
        silent_us = self._feed.clocks.read().boot_us - self.last_received_us
        return self.idle_timeout - silent_us / 1_000_000

    def _is_unhealthy(self) -> bool:
        return not self.is_closed and (self.is_behind or self._seconds_until_idle() <= 0)

    def _wait_and_recheck(self, seconds: float, *, is_overdue: bool) -> bool:
        """Waits, and returns whether the search should continue.

        If the wait ends late, this process is the slow one, and more requests or a new stream would only make it
        slower. It must still leave a dead node in the end.
        """
        clocks = self._feed.clocks
        due_us = clocks.read().boot_us + (seconds + WAKEUP_DELAY_MAX_SECONDS) * 1_000_000
        self.changed.clear()
        if self.is_closed or self.changed.wait(seconds):
            return False
        return self._is_unhealthy() and (is_overdue or clocks.read().boot_us <= due_us)

    def _search(self) -> str | None:
        """A better node, or ``None`` if the stream has recovered or was closed."""
        nodes = self._nodes
        pause = PAUSE_MIN_SECONDS
        timeout = TIMEOUT_MIN_SECONDS
        while self._is_unhealthy():
            is_overdue = pause == PAUSE_MAX_SECONDS
            if self._wait_and_recheck(with_jitter(pause), is_overdue=is_overdue):
                # Probe the current address too, because only the connection may be broken, or it may be a load
                # balancer. It is likely to hang, though, so skip it while the lease is still valid.
                skips_current = len(nodes) > 1 and self._lease_seconds_left() is not None
                node = self._first_better(nodes[:-1] if skips_current else nodes, timeout)
                remaining = self._lease_seconds_left()
                margin = MARGIN_SECONDS if remaining is None else min(MARGIN_SECONDS, remaining / 2)
                if node is not None and self._wait_and_recheck(margin, is_overdue=is_overdue):
                    return node
                timeout = timeout if skips_current else min(timeout * 2, TIMEOUT_MAX_SECONDS)
            pause = min(pause * 2, PAUSE_MAX_SECONDS)
        return None

    def _first_better(self, nodes: list[str], timeout: float) -> str | None:
        return next((node for node in nodes if self._is_unhealthy() and self._is_better(node, timeout)), None)

    def _is_better(self, node: str, timeout: float) -> bool:
        """Whether the node is more up to date than the verifier. The response doesn't renew the lease.

        Both ages are measured at request time, because a slow process delays the response as much as the heartbeats.
        """
        feed = self._feed
        sent_us = feed.clocks.read().boot_us
        position = feed.tracker.position
        request = feed.get(node, "/v1/revocations", timeout, limit="1", after=str(position) if position else None)
        try:
            freshness = json.loads(require_ok(self._sender.send(request)).body)
            is_fresh = freshness["fresh"] is True
            age_us = int(freshness["staleness_ms"]) * 1000
        except NodeError, StatusError, ValueError, KeyError, TypeError:
            return False
        lease = feed.core.lease
        return is_fresh and (lease.until_us == 0 or sent_us - lease.as_of_us > age_us + MARGIN_SECONDS * 1_000_000)

    def _lease_seconds_left(self) -> float | None:
        return self._feed.core.lease_seconds(self._feed.clocks.read()) or None
