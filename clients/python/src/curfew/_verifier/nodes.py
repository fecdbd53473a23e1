"""Decides which node a verifier follows, and how long it waits before the next one."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Sequence

IDLE_TIMEOUT_MIN_SECONDS = 1.0
"""A node may be silent for three heartbeats, but at least for this long."""
IDLE_TIMEOUT_MAX_SECONDS = 60.0
PAUSE_FIRST_SECONDS = 0.05
"""The longest pause while the other nodes are tried once. So not all verifiers of a lost node come at one moment."""
PAUSE_MIN_SECONDS = 0.1
PAUSE_MAX_SECONDS = 1.0
REJECTED_PAUSE_MIN_SECONDS = 10.0
REJECTED_PAUSE_MAX_SECONDS = 60.0


def with_jitter(seconds: float) -> float:
    """A random time between half of it and all of it."""
    return seconds * random.uniform(0.5, 1.0)


def idle_timeout_seconds(heartbeat_ms: int) -> float:
    """How long a node may send nothing that keeps the verifier fresh."""
    return min(max(heartbeat_ms * 3 / 1000, IDLE_TIMEOUT_MIN_SECONDS), IDLE_TIMEOUT_MAX_SECONDS)


class Nodes:
    """The nodes in a random order, and how often they have failed since one was of use."""

    def __init__(self, urls: Sequence[str]) -> None:
        self.urls = random.sample(list(urls), len(urls))
        self.failed = 0
        self.rejected = 0

    @property
    def current(self) -> str:
        """The node to follow."""
        return self.urls[0]

    def reset_failures(self) -> None:
        """The current node has sent a heartbeat, so earlier failures are forgotten."""
        self.failed = self.rejected = 0

    def failover_order(self) -> list[str]:
        """All nodes in the order in which they are tried. The current one is the last."""
        return self.urls[1:] + self.urls[:1]

    def switch(self, *, to: str | None = None, immediately: bool = False, rejected: bool = False) -> float:
        """Changes to the node ``to``, or else to the next one; returns the pause before it, in seconds."""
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
