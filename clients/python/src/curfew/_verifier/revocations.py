"""Stores each revocation for as long as a JWT that it covers can be valid.

The memory is bounded. When it is full, the caller must stop renewing the lease, so a revocation that may still be
needed is never deleted. Verifying threads read it without a lock, because every step of an update leaves it complete.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from .jwt import Claims
    from .messages import Revocation

REVOCATIONS_MAX = 3_000_000
"""More than the 2,000,000 that a node keeps, because a verifier keeps each a little longer."""
KEPT_LONGER_US = 10_000_000
"""When a revocation is deleted, its JWTs have been expired for at least this long."""
SWEPT_AT_ONCE = 5_000
_MINUTE_US = 60_000_000


class FullError(Exception):
    """There is no room for another revocation."""


class Cutoff(NamedTuple):
    """Ends the sessions of a user that began below a log index.

    Three values stand for all cutoffs of a user: the highest, the session that it spares, and the highest of the
    others that do not spare this session.
    """

    below: int
    spared: str | None
    spared_from: int

    def covers(self, session_id: str, rev: int) -> bool:
        """Whether it ends this session."""
        return rev < self.below and (session_id != self.spared or rev < self.spared_from)

    def and_also(self, below: int, spared: str | None) -> Cutoff:
        """Both cutoffs in one."""
        if below > self.below:
            return Cutoff(below, spared, self.spared_from if spared == self.spared else self.below)
        if spared is not None and spared == self.spared:
            return self
        return self._replace(spared_from=max(self.spared_from, below))


class Names:
    """Until when each name is kept, microseconds of the boot clock."""

    def __init__(self) -> None:
        self.until: dict[str, int] = {}
        self._by_minute: dict[int, list[str]] = {}

    def keep(self, name: str, until_us: int) -> None:
        """Keeps a name until this moment, or for longer if it was kept for longer."""
        known_us = self.until.get(name, -1)
        if until_us <= known_us:
            return
        self.until[name] = until_us
        minute = until_us // _MINUTE_US
        if known_us // _MINUTE_US != minute:
            self._by_minute.setdefault(minute, []).append(name)

    def sweep(self, over_us: int) -> list[str]:
        """Forgets names that were kept until a minute that is over, and returns them."""
        forgotten: list[str] = []
        for minute in sorted(it for it in self._by_minute if it < over_us // _MINUTE_US):
            names = self._by_minute[minute]
            while names and len(forgotten) < SWEPT_AT_ONCE:
                name = names.pop()
                if self.until.get(name, over_us) < over_us:
                    del self.until[name]
                    forgotten.append(name)
            if names:
                break
            del self._by_minute[minute]
        return forgotten


class Revocations:
    """The stored revocations."""

    def __init__(self, most: int = REVOCATIONS_MAX) -> None:
        self.news = 0
        """Raised after a revocation is stored. What was found before is still right while it has not changed."""
        self.cleared = 0
        """Raised before everything is deleted."""
        self.swept_us = 0
        """Raised before revocations are deleted that ended before this moment."""
        self._most = most
        self._empty()

    def _empty(self) -> None:
        self._sessions, self._changed, self._users = Names(), Names(), Names()
        self._changes: dict[str, int] = {}
        self._cutoffs: dict[str, Cutoff] = {}
        self._all, self._all_until_us = 0, 0
        self._kids: dict[str, int] = {}

    def __len__(self) -> int:
        names = len(self._sessions.until) + len(self._changed.until) + len(self._users.until)
        return names + len(self._kids) + (self._all > 0)

    def count(self, over_us: int) -> int:
        """How many are kept until after this moment."""
        tables = self._sessions.until, self._changed.until, self._users.until, self._kids
        return sum(end > over_us for it in tables for end in it.values()) + (self._all_until_us > over_us)

    def add(self, revocation: Revocation, now_us: int) -> None:
        """Stores a revocation, or raises :class:`FullError`. A thread that looks from now on sees it."""
        if len(self) >= self._most:
            raise FullError
        scope, name, below, spared, keep_ms = revocation
        until_us = now_us + keep_ms * 1001  # our clock may run fast
        if scope == "session":
            self._sessions.keep(name, until_us)
        elif scope == "change":
            self._changed.keep(name, until_us)
            self._changes[name] = max(below, self._changes.get(name, 0))
        elif scope == "user":
            self._users.keep(name, until_us)
            self._cutoffs[name] = self._cutoffs.get(name, Cutoff(0, None, 0)).and_also(below, spared)
        elif scope == "key":
            self._kids[name] = max(until_us, self._kids.get(name, 0))
        else:
            self._all, self._all_until_us = max(below, self._all), max(until_us, self._all_until_us)
        self.news += 1

    def is_withdrawn(self, kid: str) -> bool:
        """Whether a signing key was withdrawn."""
        return kid in self._kids

    def code(self, claims: Claims) -> str | None:
        """Why the JWT with these claims has ended, or ``None``."""
        if claims.kid in self._kids:
            return "token_invalid"
        cutoff = self._cutoffs.get(claims.user_id)
        if (
            claims.session_id in self._sessions.until
            or claims.rev < self._all
            or (cutoff is not None and cutoff.covers(claims.session_id, claims.rev))
        ):
            return "session_revoked"
        if claims.change < self._changes.get(claims.session_id, 0):
            return "session_changed"
        return None

    def sweep(self, now_us: int, over_us: int, published: frozenset[str]) -> bool:
        """Deletes some entries that expired before ``over_us``. Returns whether there were any.

        A withdrawn key is retained while it is in the key set, because an attacker can sign JWTs with any expiration.
        """
        before = len(self)
        self.swept_us = now_us
        self._sessions.sweep(over_us)
        for name in self._changed.sweep(over_us):
            self._changes.pop(name, None)
        for name in self._users.sweep(over_us):
            self._cutoffs.pop(name, None)
        for kid in [it for it, end_us in self._kids.items() if end_us < over_us and it not in published]:
            del self._kids[kid]
        if self._all_until_us < over_us:
            self._all = self._all_until_us = 0
        return len(self) < before

    def clear(self) -> None:
        """Deletes everything, because it belongs to another cluster."""
        self.cleared += 1
        self._empty()
