"""Decides which node a verifier follows, and how long it waits before the next one."""

import random
from collections.abc import Sequence

IDLE_TIMEOUT_MIN_SECONDS = 1.0
IDLE_TIMEOUT_MAX_SECONDS = 60.0
PAUSE_FIRST_SECONDS = 0.05
"""Jitter for the first failover round, so that a failed node's verifiers don't all reconnect at once."""
PAUSE_MIN_SECONDS = 0.1
PAUSE_MAX_SECONDS = 1.0
REJECTED_PAUSE_MIN_SECONDS = 10.0
REJECTED_PAUSE_MAX_SECONDS = 60.0


def with_jitter(seconds: float) -> float:
    return seconds * random.uniform(0.5, 1.0)


def idle_timeout_seconds(heartbeat_ms: int) -> float:
    """Returns how long a node may be silent: three heartbeat intervals, within fixed bounds."""
    return min(max(heartbeat_ms * 3 / 1000, IDLE_TIMEOUT_MIN_SECONDS), IDLE_TIMEOUT_MAX_SECONDS)


class Nodes:
    """The nodes in random order, with the failure counts since the last heartbeat."""

    def __init__(self, urls: Sequence[str]) -> None:
        self.urls = random.sample(list(urls), len(urls))
        self.failed = 0
        self.rejected = 0

    @property
    def current(self) -> str:
        return self.urls[0]

    def reset_failures(self) -> None:
        self.failed = self.rejected = 0

    def failover_order(self) -> list[str]:
        """Returns all nodes, with the current one last."""
        return self.urls[1:] + self.urls[:1]

    def switch(self, *, to: str | None = None, immediately: bool = False, rejected: bool = False) -> float:
        """Switches to the given node, or to the next one. Returns the seconds to wait before connecting."""
        urls = self.failover_order()
        first = urls.index(to) if to else 0
        self.urls = urls[first:] + urls[:first]
        if immediately:
            return 0.0
        if rejected:
            self.rejected += 1
            return self._backoff(self.rejected, REJECTED_PAUSE_MIN_SECONDS, REJECTED_PAUSE_MAX_SECONDS)
        self.failed += 1
        return self._backoff(self.failed, PAUSE_MIN_SECONDS, PAUSE_MAX_SECONDS)

    def _backoff(self, failures: int, minimum: float, maximum: float) -> float:
        rounds = failures - len(self.urls)
        if rounds < 0:
            return random.uniform(0, PAUSE_FIRST_SECONDS)
        return with_jitter(min(minimum * 2 ** min(rounds, 16), maximum))
