"""Decides when to call a node in the background, to report activity or to renew a JWT early.

All times are Unix seconds.
"""

import threading
from collections import OrderedDict
from datetime import datetime
from typing import Any

from ..types import Session

DEFAULT_TOUCH_INTERVAL_SECONDS = 600.0
"""How often nodes record the use of a session that has no idle timeout."""
RETRY_SECONDS = 1.0
"""The delay after a call that failed or changed nothing."""
CALL_MAX_SECONDS = 10.0
"""Longer than any call, so that a call that was dropped is eventually repeated."""
EXPIRY_MARGIN_MAX_SECONDS = 2.0
SESSIONS_MAX = 50_000


class Schedule:
    """The time of each session's next call, by the hash of its token or by the session ID of its bearer JWT."""

    def __init__(self) -> None:
        self._due: OrderedDict[bytes | str, float] = OrderedDict()
        self._lock = threading.RLock()

    def claim(self, key: bytes | str, now: float, bearer_claims: dict[str, Any] | None = None) -> bool:
        """Returns true to the one request that must make the call."""
        if now < self._due.get(key, 0.0):
            return False
        with self._lock:
            # A bearer JWT's idle timeout is initially unknown, but it is at least twice the JWT's lifetime.
            due = self._due.get(key, _time_at(bearer_claims, 0.2) if bearer_claims else 0.0)
            self.set(key, due if now < due else now + CALL_MAX_SECONDS, now)
        return now >= due

    def set(self, key: bytes | str, due: float, now: float) -> None:
        """Postpones a time that has passed, so that a fast clock doesn't cause a call for every request."""
        with self._lock:
            self._due[key] = due if due > now else now + RETRY_SECONDS
            self._due.move_to_end(key)
            if len(self._due) > SESSIONS_MAX:
                self._due.popitem(last=False)


def next_touch(session: Session) -> float | None:
    """Returns when a node will next record activity: a tenth of the idle timeout after the last use."""
    if not (deadline := session.get("idle_expires_at")):
        return None
    last_seen = _parse_time(session["last_seen_at"])
    return last_seen + (_parse_time(deadline) - last_seen) / 10


def renewal_time(claims: dict[str, Any], lifetime_fraction: float = 0.6) -> float:
    """Returns when to renew a JWT. Nodes return the same JWT for the first half of its lifetime."""
    return _time_at(claims, lifetime_fraction)


def is_usable(claims: dict[str, Any], now: float) -> bool:
    """Whether a JWT lasts long enough to pass to a handler, which needs time to use it."""
    return now < claims["exp"] - EXPIRY_MARGIN_MAX_SECONDS or now < _time_at(claims, 0.9)


def _time_at(claims: dict[str, Any], lifetime_fraction: float) -> float:
    return float(claims["iat"] + (claims["exp"] - claims["iat"]) * lifetime_fraction)


def _parse_time(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()
