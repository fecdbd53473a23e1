"""Internal. Caches the current JWT of each session token that this process has seen recently."""

from __future__ import annotations

import hashlib
import threading
import time
from collections import OrderedDict
from typing import NamedTuple

SESSIONS_MAX = 10_000
REFUSAL_SECONDS = 60.0
"""How long a refused session token is refused without asking a node again."""


class Refusal(NamedTuple):
    """Why a session token counts for nothing."""

    code: str
    is_over: bool
    """Whether the browser should forget the token. If another login has replaced the session, the browser has a newer
    cookie already, or gets it in a moment: a late response must not delete that one."""


class Held(NamedTuple):
    """What is known about a session token: its JWT, or why it was refused."""

    jwt: str = ""
    refusal: Refusal | None = None
    since: float = 0.0


def key_of(token: str) -> bytes:
    """The name of a session token in this memory, which never holds the token itself."""
    return hashlib.sha256(token.encode()).digest()


class JwtMemory:
    """A bounded memory. Threads may share it."""

    def __init__(self, sessions_max: int = SESSIONS_MAX) -> None:
        self._sessions_max = sessions_max
        self._entries: OrderedDict[bytes, Held] = OrderedDict()
        self._lock = threading.Lock()
        self.login_at = float("-inf")
        """When this process has last set a cookie, by the monotonic clock."""

    def __len__(self) -> int:
        return len(self._entries)

    def find(self, key: bytes) -> Held | None:
        """What is known about a session token."""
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
        """Remembers the newest JWT of a session."""
        with self._lock:
            self._put(key, Held(jwt))

    def renew(self, key: bytes, before: Held | None, jwt: str) -> None:
        """Remembers a JWT that a node has made, unless a change or a logout has come between: that one knows better."""
        with self._lock:
            if self._entries.get(key) == before:
                self._put(key, Held(jwt))

    def refuse(self, key: bytes, refusal: Refusal) -> None:
        """Remembers that a session token is not valid."""
        with self._lock:
            self._put(key, Held(refusal=refusal, since=time.monotonic()))

    def forget(self, key: bytes) -> None:
        """Has the next request of the session ask a node."""
        with self._lock:
            self._entries.pop(key, None)

    def _put(self, key: bytes, entry: Held) -> None:
        self._entries[key] = entry
        self._entries.move_to_end(key)
        if len(self._entries) > self._sessions_max:
            self._entries.popitem(last=False)
