"""Internal. Caches the current JWT of each session token that this process has seen recently."""

import hashlib
import threading
import time
from collections import OrderedDict
from typing import NamedTuple

from ..errors import EndReason

SESSIONS_MAX = 10_000
REFUSAL_SECONDS = 60.0
"""How long a rejection is cached."""


class Refusal(NamedTuple):
    """The reason that a session token was rejected."""

    code: str
    is_replaced: bool | None
    """Whether a newer login or a step-up replaced the token, if that is known."""
    end_reason: EndReason | None = None
    is_provisional: bool = False
    """Whether the session was active, but has a guessed user and therefore no JWT."""

    @property
    def is_over(self) -> bool:
        """Whether the cookie is safe to delete, because the browser can't have received a newer one."""
        return self.code == "session_expired" or (self.code == "session_revoked" and self.is_replaced is False)


class CacheEntry(NamedTuple):
    """A cache entry: a token's JWT or its rejection."""

    jwt: str = ""
    refusal: Refusal | None = None
    since: float = 0.0


def key_of(token: str) -> bytes:
    """Hashes a session token, so that the cache never contains the token itself."""
    return hashlib.sha256(token.encode()).digest()


class JwtMemory:
    """A thread-safe LRU cache."""

    def __init__(self, sessions_max: int = SESSIONS_MAX) -> None:
        self._sessions_max = sessions_max
        self._entries: OrderedDict[bytes, CacheEntry] = OrderedDict()
        self._lock = threading.Lock()
        self.login_at = float("-inf")
        """The monotonic time at which this process last set a cookie."""

    def __len__(self) -> int:
        return len(self._entries)

    def find(self, key: bytes) -> CacheEntry | None:
        """Returns a token's entry, unless it is an expired rejection."""
        with self._lock:
            entry = self._entries.get(key)
            if entry is None:
                return None
            if entry.refusal is not None and time.monotonic() - entry.since > REFUSAL_SECONDS:
                del self._entries[key]
                return None
            self._entries.move_to_end(key)
            return entry

    def keep(self, key: bytes, jwt: str) -> None:
        """Caches a session's newest JWT."""
        with self._lock:
            self._put(key, CacheEntry(jwt))

    def renew(self, key: bytes, before: CacheEntry | None, jwt: str) -> None:
        """Caches a renewed JWT, unless a concurrent change or logout has replaced the entry ``before``."""
        with self._lock:
            if self._entries.get(key) == before:
                self._put(key, CacheEntry(jwt))

    def refuse(self, key: bytes, refusal: Refusal) -> None:
        """Caches a rejection."""
        with self._lock:
            self._put(key, CacheEntry(refusal=refusal, since=time.monotonic()))

    def forget(self, key: bytes) -> None:
        """Evicts an entry, so that the session's next request calls a node."""
        with self._lock:
            self._entries.pop(key, None)

    def _put(self, key: bytes, entry: CacheEntry) -> None:
        self._entries[key] = entry
        self._entries.move_to_end(key)
        if len(self._entries) > self._sessions_max:
            self._entries.popitem(last=False)
