"""Decides which node a verifier follows, and how long it waits before the next one."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Sequence

SILENCE_MIN_SECONDS = 1.0
"""A node may be silent for three heartbeats, but at least for this long."""
SILENCE_MAX_SECONDS = 60.0
PAUSE_FIRST_SECONDS = 0.05
"""The longest pause while the other nodes are tried once. So not all verifiers of a lost node come at one moment."""
PAUSE_MIN_SECONDS = 0.1
PAUSE_MAX_SECONDS = 1.0
REFUSED_MIN_SECONDS = 10.0
REFUSED_MAX_SECONDS = 60.0


def about(seconds: float) -> float:
    """A random time between half of it and all of it."""
    return seconds * random.uniform(0.5, 1.0)


def silence_seconds(heartbeat_ms: int) -> float:
    """How long a node may send nothing that keeps the verifier fresh."""
    return min(max(heartbeat_ms * 3 / 1000, SILENCE_MIN_SECONDS), SILENCE_MAX_SECONDS)


class Nodes:
    """The nodes in a random order, and how often they have failed since one was of use."""

    def __init__(self, urls: Sequence[str]) -> None:
        self.urls = random.sample(list(urls), len(urls))
        self.failed = 0
        self.refused = 0

    @property
    def current(self) -> str:
        """The node to follow."""
        return self.urls[0]

    def were_of_use(self) -> None:
        """The current node has sent a heartbeat, so earlier failures are forgotten."""
        self.failed = self.refused = 0

    def in_turn(self) -> list[str]:
        """All nodes in the order in which they are tried. The current one is the last."""
        return self.urls[1:] + self.urls[:1]

    def leave(self, *, to: str | None = None, at_once: bool = False, refused: bool = False) -> float:
        """Changes to the node ``to``, or else to the next one; returns the pause before it, in seconds."""
        urls = self.in_turn()
        first = urls.index(to) if to else 0
        self.urls = urls[first:] + urls[:first]
        if at_once:
            return 0.0
        if refused:
            self.refused += 1
            return self._pause(self.refused, REFUSED_MIN_SECONDS, REFUSED_MAX_SECONDS)
        self.failed += 1
        return self._pause(self.failed, PAUSE_MIN_SECONDS, PAUSE_MAX_SECONDS)

    def _pause(self, times: int, least: float, most: float) -> float:
        rounds = times - len(self.urls)
        if rounds < 0:
            return random.uniform(0, PAUSE_FIRST_SECONDS)
        return about(min(least * 2 ** min(rounds, 16), most))
