"""Stores each revocation for as long as a JWT that it covers can be valid.

The memory is bounded. When it is full, the caller must stop renewing the lease, so a revocation that may still be
needed is never deleted. Verifying threads read it without a lock, because every step of an update leaves it complete.
"""

from typing import NamedTuple

from .jwt import Claims
from .messages import Revocation

REVOCATIONS_MAX = 8_000_000
"""A cluster retains about 2,000,000, but a verifier retains them longer and can hold three times as many."""
RETENTION_MARGIN_US = 10_000_000
"""When a revocation is deleted, its JWTs have been expired for at least this long."""
SWEEP_BATCH_SIZE = 5_000
_BUCKET_US = 5_000_000


class FullError(Exception):
    """The revocation store is at capacity."""


class Cutoff(NamedTuple):
    """Revokes a user's sessions that started before a log index.

    Three values summarize all of a user's cutoffs: the highest cutoff, the session that it exempts, and the highest
    cutoff that doesn't exempt that session.
    """

    below: int
    exempt_session: str | None
    exempt_from_rev: int

    def covers(self, session_id: str, rev: int) -> bool:
        return rev < self.below and (session_id != self.exempt_session or rev < self.exempt_from_rev)

    def merge(self, below: int, exempt_session: str | None) -> Cutoff:
        if below > self.below:
            is_same = exempt_session == self.exempt_session
            return Cutoff(below, exempt_session, self.exempt_from_rev if is_same else self.below)
        if exempt_session is not None and exempt_session == self.exempt_session:
            return self
        return self._replace(exempt_from_rev=max(self.exempt_from_rev, below))


class ExpiringSet[T]:
    """A set of names, each of which expires at a boot clock time and may have a value."""

    def __init__(self) -> None:
        self.expires_us: dict[str, int] = {}
        self.values: dict[str, T] = {}
        self._buckets: dict[int, list[str]] = {}

    def add(self, name: str, until_us: int) -> None:
        """Adds a name or extends its expiry. An expiry is never shortened."""
        current_us = self.expires_us.get(name, -1)
        if until_us <= current_us:
            return
        self.expires_us[name] = until_us
        bucket = until_us // _BUCKET_US
        if current_us // _BUCKET_US != bucket:
            self._buckets.setdefault(bucket, []).append(name)

    def sweep(self, expired_before_us: int) -> None:
        """Removes a batch of names from the buckets that have fully expired."""
        removed = 0
        for bucket in sorted(key for key in self._buckets if key < expired_before_us // _BUCKET_US):
            names = self._buckets[bucket]
            while names and removed < SWEEP_BATCH_SIZE:
                name = names.pop()
                if self.expires_us.get(name, expired_before_us) < expired_before_us:
                    del self.expires_us[name]
                    self.values.pop(name, None)
                    removed += 1
            if names:
                break
            del self._buckets[bucket]


class Revocations:
    def __init__(self, capacity: int = REVOCATIONS_MAX) -> None:
        self.version = 0
        """Incremented after each revocation is stored. A cached lookup is valid while this is unchanged."""
        self.clear_count = 0
        """Incremented before the store is cleared."""
        self.swept_us = 0
        """The time of the last sweep, set before the sweep deletes anything."""
        self._capacity = capacity
        self._reset()

    def _reset(self) -> None:
        self._sessions = ExpiringSet[None]()
        self._changed = ExpiringSet[int]()
        self._users = ExpiringSet[Cutoff]()
        self._applications = ExpiringSet[int]()
        self._sets = (self._sessions, self._changed, self._users, self._applications)
        self._global_cutoff = 0
        self._global_cutoff_until_us = 0
        self._withdrawn_kids: dict[str, int] = {}

    def __len__(self) -> int:
        return sum(len(each.expires_us) for each in self._sets) + len(self._withdrawn_kids) + (self._global_cutoff > 0)

    def count(self, expired_before_us: int) -> int:
        """Counts the unexpired revocations."""
        ends = [end for names in self._sets for end in names.expires_us.values()]
        ends += [*self._withdrawn_kids.values(), self._global_cutoff_until_us]
        return sum(end > expired_before_us for end in ends)

    def has_capacity_for(self, count: int) -> bool:
        return len(self) + count <= self._capacity

    def add(self, revocation: Revocation, now_us: int) -> None:
        """Stores a revocation, or raises :class:`FullError`. Other threads see it immediately."""
        if not self.has_capacity_for(1):
            raise FullError
        scope, name, below, exempt_session, retention_ms = revocation
        until_us = now_us + retention_ms * 1001  # Allow for a fast local clock.
        if scope == "session":
            self._sessions.add(name, until_us)
        elif scope in ("change", "application"):
            names = self._changed if scope == "change" else self._applications
            names.add(name, until_us)
            names.values[name] = max(below, names.values.get(name, 0))
        elif scope == "user":
            self._users.add(name, until_us)
            self._users.values[name] = self._users.values.get(name, Cutoff(0, None, 0)).merge(below, exempt_session)
        elif scope == "key":
            self._withdrawn_kids[name] = max(until_us, self._withdrawn_kids.get(name, 0))
        else:
            self._global_cutoff = max(below, self._global_cutoff)
            self._global_cutoff_until_us = max(until_us, self._global_cutoff_until_us)
        self.version += 1

    def is_withdrawn(self, kid: str) -> bool:
        return kid in self._withdrawn_kids

    def code(self, claims: Claims) -> str | None:
        """Returns the error code if a revocation covers these claims."""
        if claims.kid in self._withdrawn_kids:
            return "token_invalid"
        cutoff = self._users.values.get(claims.user_id)
        if (
            claims.session_id in self._sessions.expires_us
            or claims.rev < self._global_cutoff
            or claims.rev < self._applications.values.get(claims.all.get("client_id", ""), 0)
            or (cutoff is not None and cutoff.covers(claims.session_id, claims.rev))
        ):
            return "session_revoked"
        if claims.change < self._changed.values.get(claims.session_id, 0):
            return "session_changed"
        return None

    def sweep(self, now_us: int, expired_before_us: int, published: frozenset[str]) -> bool:
        """Deletes a batch of expired entries. Returns whether there were any.

        A withdrawn key is retained while it is in the key set, because an attacker can sign JWTs with any expiration.
        """
        size_before = len(self)
        self.swept_us = now_us
        for names in self._sets:
            names.sweep(expired_before_us)
        for kid in self._withdrawn_kids.keys() - published:
            if self._withdrawn_kids[kid] < expired_before_us:
                del self._withdrawn_kids[kid]
        if self._global_cutoff_until_us < expired_before_us:
            self._global_cutoff = self._global_cutoff_until_us = 0
        return len(self) < size_before

    def clear(self) -> None:
        self.clear_count += 1
        self._reset()
