"""Applies a framework's session lifetime. Its deadlines are stored with the data, so they also cover anonymous data."""

import hashlib
import math
import re
import time
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from ._entries import decode_value, encode_value

RESERVED_PREFIX = "curfew:"
DEADLINE_KEY = "curfew:cookie"
REMEMBER_KEY = "curfew:remember"
REMEMBER_COOKIE = re.compile("remember[-_]?(me|token)?", re.IGNORECASE)
RENEW_AFTER = 0.1
"""The fraction of a lifetime that must pass before its deadline is written again."""


class Lifetime(NamedTuple):
    """A framework's settings."""

    seconds: int | None
    """How long a session lasts after its last change."""
    is_persistent: Callable[[Mapping[str, Any]], bool]
    """Whether a session with these values outlasts the browser."""
    is_rolling: bool = False
    """Whether every request restarts the lifetime of a persistent session."""


class Remember(NamedTuple):
    """A remember-me cookie that the application tried to set."""

    seconds: int
    is_rolling: bool = False
    restores: bool = False
    """Whether the library restores the user into an empty session, as Flask-Login does."""


class Deadlines:
    """One session's stored deadlines, and the changes that must be saved."""

    def __init__(self, lifetime: Lifetime, entries: Mapping[str, str]) -> None:
        self.lifetime = lifetime
        self.changes: dict[str, str | None] = {}
        self._deadline = decode_value(entries.get(DEADLINE_KEY), {})
        self._remember = decode_value(entries.get(REMEMBER_KEY), {})

    @property
    def is_set(self) -> bool:
        return bool(self._deadline)

    @property
    def remembered(self) -> Remember | None:
        if self._remember.get("expiresMs", 0) <= _now_ms():
            return None
        return Remember(self._remember["lifetimeMs"] // 1000, self._remember["rolls"], self._remember["restores"])

    @property
    def was_remembered(self) -> bool:
        return bool(self._remember)

    def has_passed(self, browser_id: str | None, *, is_browser: bool) -> bool:
        """Whether the framework's own cookie would be gone, because it is too old or the browser was closed."""
        if self.remembered and not self.remembered.restores:
            return False
        if is_browser and self._remember.get("browser") not in (None, _hash(browser_id)):
            return True
        return self.lifetime.seconds is not None and _age(self._deadline) >= self.lifetime.seconds

    def renew(self) -> None:
        seconds = self.lifetime.seconds
        if seconds is not None and (not self.is_set or _age(self._deadline) >= seconds * RENEW_AFTER):
            self._deadline = _deadline_after(seconds)
            self.changes[DEADLINE_KEY] = encode_value(self._deadline)

    def remember(self, remember: Remember | None) -> None:
        if remember is None:
            if self._remember:
                self._remember, self.changes[REMEMBER_KEY] = {}, None
        elif remember != self.remembered or _age(self._remember) >= remember.seconds * RENEW_AFTER:
            self._store_remember(
                **_deadline_after(remember.seconds), rolls=remember.is_rolling, restores=remember.restores
            )

    def bind(self, browser_id: str | None) -> None:
        """Ties the data of a remembered login to an ID that ends with the browser, or to none."""
        if self._remember.get("browser") != (digest := browser_id and _hash(browser_id)):
            self._store_remember(browser=digest)

    def restart(self) -> None:
        """Prepares for data that starts empty, in which only a remembered login remains."""
        self._deadline, self.changes = {}, {}
        if self.remembered:
            self._store_remember(browser=None)

    def cookie_seconds(self, values: Mapping[str, Any]) -> int | None:
        """Returns ``None`` if the cookie ends with the browser."""
        own = self.lifetime.seconds if self.lifetime.is_persistent(values) else None
        return max(own or 0, self.remembered.seconds) if self.remembered else own

    def login_options(self, values: Mapping[str, Any]) -> dict[str, Any]:
        cookie_seconds, remembered = self.cookie_seconds(values), self.remembered
        options: dict[str, Any] = {"remember": cookie_seconds is not None, "cookie_seconds": cookie_seconds}
        if remembered and not remembered.is_rolling and not self.lifetime.is_persistent(values):
            options["ttl_seconds"] = remembered.seconds
        elif seconds := cookie_seconds or self.lifetime.seconds:
            options["idle_timeout_seconds"] = seconds
        return options

    def _store_remember(self, **fields: object) -> None:
        self._remember |= fields
        self.changes[REMEMBER_KEY] = encode_value(self._remember)


def _now_ms() -> int:
    return int(time.time() * 1000)


def _deadline_after(seconds: int) -> dict[str, int]:
    return {"lifetimeMs": seconds * 1000, "expiresMs": _now_ms() + seconds * 1000}


def _age(deadline: Mapping[str, Any]) -> float:
    """Returns the seconds since a deadline was written. A lowered lifetime therefore applies to existing sessions."""
    if not (deadline.get("expiresMs") and deadline.get("lifetimeMs")):
        return -math.inf
    return float(_now_ms() - deadline["expiresMs"] + deadline["lifetimeMs"]) / 1000


def _hash(browser_id: str | None) -> str:
    return hashlib.sha256((browser_id or "").encode()).hexdigest()[:16]
