"""Calculates how long a verifier may accept JWTs without receiving another message.

The node's boot clock and this machine's run at the same rate but have unrelated origins. A response that echoes a
request's nonce relates them, because the node wrote it after the request was sent. Arrival times are never used.
"""

from typing import NamedTuple

from .clock import Reading
from .messages import FreshnessFields

DRIFT_US_PER_MS = 1
"""The maximum drift between two clocks that are each accurate to 500 ppm."""
ANCHOR_TTL_US = 120_000_000
ANCHORS_MAX = 16


class Lease(NamedTuple):
    """Permission to accept JWTs until a deadline. Leases compare as tuples, and the greater one wins."""

    jumps: int
    """The wall clock jump count when the lease was granted. Another jump invalidates it."""
    until_us: int
    as_of_us: int
    """The verifier has every revocation that was acknowledged before this boot clock time."""
    max_staleness_ms: int
    acquired_at: Reading = Reading(0, 0, 0)

    def expired_for_us(self, now: Reading) -> int:
        """After a jump, the boot clock may have missed some time, so the lease counts as expired from the start."""
        if now.jumps == self.jumps:
            return now.boot_us - self.until_us
        return max(now.boot_us - self.acquired_at.boot_us, (now.wall_ms - self.acquired_at.wall_ms) * 1000)


NO_LEASE = Lease(0, 0, 0, 0)


class Anchor(NamedTuple):
    """A pair of readings that relates a node's boot clock to the local one."""

    sent_at: Reading
    boot: str
    t_ms: int

    def is_usable(self, now: Reading) -> bool:
        """Whether the anchor is unexpired and newer than the last wall clock jump."""
        return self.sent_at.jumps == now.jumps and now.boot_us - self.sent_at.boot_us <= ANCHOR_TTL_US

    def as_of_us(self, freshness: FreshnessFields) -> int:
        """Returns the local time up to which the node had every revocation when it sent this heartbeat."""
        since_ms = freshness.t_ms - freshness.staleness_ms - self.t_ms
        return self.sent_at.boot_us + since_ms * 1000 - abs(since_ms) * DRIFT_US_PER_MS


class Anchors:
    """The anchors of the last two minutes."""

    def __init__(self) -> None:
        self._anchors: list[Anchor] = []

    def add(self, anchor: Anchor) -> None:
        """Stores an anchor. At capacity, evicts the one whose neighbors are closest together.

        The oldest is never evicted, because heartbeats delayed by a proxy need an old anchor.
        """
        anchors = [other for other in self._anchors if other.is_usable(anchor.sent_at)]
        if len(anchors) >= ANCHORS_MAX:
            sent = [other.sent_at.boot_us for other in anchors]
            del anchors[min(range(1, len(sent) - 1), key=lambda index: sent[index + 1] - sent[index - 1])]
        self._anchors = [*anchors, anchor]

    def lease(self, freshness: FreshnessFields, now: Reading) -> Lease | None:
        """Returns the lease that a heartbeat grants, using the best anchor.

        A later response cannot anchor the heartbeat, because the node's machine may have been paused between the two.
        """
        if not freshness.fresh or freshness.t_ms < freshness.staleness_ms:
            return None
        candidates = [
            anchor.as_of_us(freshness)
            for anchor in self._anchors
            if anchor.boot == freshness.boot and anchor.t_ms <= freshness.t_ms and anchor.is_usable(now)
        ]
        if not candidates:
            return None
        as_of_us = min(now.boot_us, max(candidates))
        duration_us = freshness.max_staleness_ms * (1000 - DRIFT_US_PER_MS)
        return Lease(now.jumps, as_of_us + duration_us, as_of_us, freshness.max_staleness_ms, now)
