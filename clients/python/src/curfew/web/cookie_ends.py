"""Internal. Finds the cookies that would expire before their session, because the session was extended."""

from __future__ import annotations

import threading
from collections import OrderedDict
from datetime import datetime
from typing import TYPE_CHECKING, NamedTuple

from .memory import SESSIONS_MAX

if TYPE_CHECKING:
    from ..types import Session


class _Expiry(NamedTuple):
    expires_at: datetime
    pending_max_age: int | None
    """The ``Max-Age`` that the browser has yet to get."""


class CookieEnds:
    """The end of each session that this process has seen lately, by the key of its token. Threads may share it."""

    def __init__(self) -> None:
        self._expiries: OrderedDict[bytes, _Expiry] = OrderedDict()
        self._lock = threading.Lock()

    def note(self, key: bytes, session: Session, *, is_sent: bool = False) -> None:
        """Notes a session that a node has shown. With ``is_sent``, the browser gets a cookie with its end."""
        expires_at = _parse_timestamp(session["expires_at"])
        with self._lock:
            entry = self._expiries.pop(key, None)
            if entry is None:
                # A login gives a lifetime of whole seconds. An extension counts from its own millisecond.
                needs_update = (expires_at - _parse_timestamp(session["started_at"])).microseconds != 0
            else:
                needs_update = entry.pending_max_age is not None or expires_at > entry.expires_at
            self._expiries[key] = _Expiry(expires_at, max_age_of(session) if needs_update and not is_sent else None)
            if len(self._expiries) > SESSIONS_MAX:
                self._expiries.popitem(last=False)

    def take_due(self, key: bytes) -> int | None:
        """Returns the new ``Max-Age`` of a cookie, once."""
        with self._lock:
            entry = self._expiries.get(key)
            if entry is None or entry.pending_max_age is None:
                return None
            self._expiries[key] = _Expiry(entry.expires_at, None)
            return entry.pending_max_age

    def forget(self, key: bytes) -> None:
        """Notes that the browser gets another token. A late response must not bring back this one."""
        with self._lock:
            self._expiries.pop(key, None)


def max_age_of(session: Session) -> int:
    """Both times are those of the node, so a wrong clock of this machine does no harm."""
    return max(
        int((_parse_timestamp(session["expires_at"]) - _parse_timestamp(session["last_seen_at"])).total_seconds()), 1
    )


def _parse_timestamp(text: str) -> datetime:
    return datetime.fromisoformat(text.replace("Z", "+00:00"))
