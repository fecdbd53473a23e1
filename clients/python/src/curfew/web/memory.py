"""Internal. What this process knows about the sessions that it has seen recently."""

import hashlib
import threading
import time
from collections import OrderedDict
from datetime import datetime
from typing import NamedTuple

from ..errors import LoginRequired
from ..types import Session

SESSIONS_MAX = 10_000
REFUSAL_SECONDS = 60.0
"""How long a rejection is cached."""


class Lifetime(NamedTuple):
    """What determines how long a login's cookie lasts."""

    session_id: str
    attribute: object
    """The session's ``cookie_lifetime``: ``browser``, a number of seconds, or nothing."""
    remaining_seconds: int

    @classmethod
    def of(cls, session: Session) -> Lifetime:
        """Uses only the node's timestamps, so local clock skew has no effect."""
        remaining = parse_time(session["expires_at"]) - parse_time(session["last_seen_at"])
        return cls(session["session_id"], session["attributes"].get("cookie_lifetime"), max(round(remaining), 1))

    @property
    def max_age(self) -> int | None:
        """``None`` if the cookie ends with the browser."""
        if str(self.attribute).isdecimal():
            return min(self.remaining_seconds, int(str(self.attribute)))
        return None if self.attribute == "browser" else self.remaining_seconds


class Entry:
    """One session. Its times are Unix seconds, except for that of a rejection."""

    verdict: str | LoginRequired | None = None
    """The token's newest JWT, or its rejection. Without either, the next request calls a node."""
    refused_at = 0.0
    touch_at = 0.0
    """When a request next calls a node in the background, to report activity or to renew the JWT early."""
    renew_at = 0.0
    """The earliest time at which a slow handler may do so."""
    expires_at = ""
    extension: int | None = None
    """A ``Max-Age`` that the browser has yet to receive, because the session was extended."""

    @property
    def refusal(self) -> LoginRequired | None:
        """The rejection, unless it is too old."""
        is_recent = time.monotonic() - self.refused_at <= REFUSAL_SECONDS
        return verdict if isinstance(verdict := self.verdict, LoginRequired) and is_recent else None

    def note_expiry(self, session: Session) -> None:
        """Detects a cookie that would expire before its session."""
        # A new session's lifetime is a whole number of seconds, so a different fraction indicates an extension.
        known, self.expires_at = self.expires_at, session["expires_at"]
        has_fraction = self.expires_at.partition(".")[2] != session["started_at"].partition(".")[2]
        if self.extension is not None or (self.expires_at > known if known else has_fraction):
            self.extension = Lifetime.of(session).max_age


class Memory:
    """A thread-safe LRU cache. Its keys are hashes, so it never contains a session token."""

    def __init__(self, sessions_max: int = SESSIONS_MAX) -> None:
        self._sessions_max = sessions_max
        self._entries: OrderedDict[bytes, Entry] = OrderedDict()
        self._lock = threading.Lock()
        self.login_at = float("-inf")
        """The monotonic time at which this process last set a session cookie."""

    def find(self, credential: str) -> Entry:
        """Returns the credential's entry, which is empty at first."""
        key = hashlib.sha256(credential.encode()).digest()
        with self._lock:
            entry = self._entries.get(key) or self._entries.setdefault(key, Entry())
            self._entries.move_to_end(key)
            if len(self._entries) > self._sessions_max:
                self._entries.popitem(last=False)
        return entry

    def set(self, credential: str, verdict: str | LoginRequired | None) -> None:
        """Records a JWT or a rejection, or with ``None``, forgets it."""
        entry = self.find(credential)
        with self._lock:
            entry.refused_at, entry.verdict = time.monotonic(), verdict

    def renew(self, entry: Entry, before: object, jwt: str) -> None:
        """Records a renewed JWT, unless a concurrent change or logout has replaced the verdict ``before``."""
        with self._lock:
            if entry.verdict == before:
                entry.verdict = jwt


def parse_time(text: str) -> float:
    """Converts a node's timestamp to Unix seconds."""
    return datetime.fromisoformat(text).timestamp()
