"""Internal. Finds the cookies that would expire before their session, because the session was extended."""

import threading
from collections import OrderedDict
from datetime import datetime
from typing import NamedTuple

from ..types import Session
from .memory import SESSIONS_MAX


class _Expiry(NamedTuple):
    expires_at: datetime
    pending_max_age: int | None
    """The ``Max-Age`` that has not been sent to the browser yet."""


class CookieEnds:
    """A thread-safe cache of recent session expiry times, keyed by token hash."""

    def __init__(self) -> None:
        self._expiries: OrderedDict[bytes, _Expiry] = OrderedDict()
        self._lock = threading.Lock()

    def note(self, key: bytes, session: Session, *, is_sent: bool = False) -> None:
        """Records a session's expiry. ``is_sent`` means that the response already updates the cookie."""
        expires_at = _parse_timestamp(session["expires_at"])
        with self._lock:
            entry = self._expiries.pop(key, None)
            if entry is None:
                # A new session's lifetime is a whole number of seconds, so a fraction indicates an extension.
                needs_update = (expires_at - _parse_timestamp(session["started_at"])).microseconds != 0
            else:
                needs_update = entry.pending_max_age is not None or expires_at > entry.expires_at
            max_age = cookie_max_age(session) if needs_update and not is_sent else None
            self._expiries[key] = _Expiry(expires_at, max_age)
            if len(self._expiries) > SESSIONS_MAX:
                self._expiries.popitem(last=False)

    def take_due(self, key: bytes) -> int | None:
        """Returns the new ``Max-Age`` of a cookie, once."""
        with self._lock:
            entry = self._expiries.get(key)
            if entry is None or entry.pending_max_age is None:
                return None
            self._expiries[key] = entry._replace(pending_max_age=None)
            return entry.pending_max_age

    def forget(self, key: bytes) -> None:
        """Removes a replaced token, so that a late response can't restore its cookie."""
        with self._lock:
            self._expiries.pop(key, None)


def lifetime_attributes(remember: object, seconds: int | None = None) -> dict[str, str]:
    """Returns the attributes that record the lifetime of a login's cookie, so that every process honors it."""
    if not isinstance(remember, bool):
        raise TypeError("remember must be True or False")
    if not remember:
        return {"cookie_lifetime": "browser"}
    return {} if seconds is None else {"cookie_lifetime": str(seconds)}


def cookie_max_age(session: Session) -> int | None:
    """Returns ``None`` if the session's cookie ends with the browser."""
    lifetime = str(session["attributes"].get("cookie_lifetime"))
    if lifetime == "browser":
        return None
    return min(max_age_of(session), int(lifetime)) if lifetime.isdecimal() else max_age_of(session)


def max_age_of(session: Session) -> int:
    """Computes ``Max-Age`` from the node's timestamps, so local clock skew has no effect."""
    remaining = _parse_timestamp(session["expires_at"]) - _parse_timestamp(session["last_seen_at"])
    return max(round(remaining.total_seconds()), 1)


def _parse_timestamp(text: str) -> datetime:
    return datetime.fromisoformat(text)
