"""Internal. Applies a framework's lifetime. Its deadlines are stored with the data, even before a login."""

import hashlib
import math
import re
import time
from collections.abc import Mapping
from http.cookiejar import parse_ns_headers  # type: ignore[attr-defined]
from typing import Any, NamedTuple

from ..cookie import Cookies
from ..data import decode_value, encode_value

DEADLINE_KEY = "curfew:cookie"
REMEMBER_KEY = "curfew:remember"
PERMANENT_KEY = "_permanent"
REMEMBER_COOKIE = re.compile("remember[-_]?(me|token)?", re.IGNORECASE)
RENEW_AFTER = 0.1
"""The fraction of a lifetime that must pass before its deadline is written again."""


class Expiry(NamedTuple):
    """A framework's settings."""

    seconds: int | None
    """How long a session lasts after its last change."""
    is_persistent: bool | None
    """Whether the session outlasts the browser. With ``None``, Flask's ``permanent`` decides."""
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

    def __init__(self, lifetime: Expiry, entries: Mapping[str, str]) -> None:
        self.lifetime = lifetime
        self.changes: dict[str, str | None] = {}
        self.deadline = decode_value(entries.get(DEADLINE_KEY), {})
        self.remember_me = decode_value(entries.get(REMEMBER_KEY), {})

    @property
    def remembered(self) -> Remember | None:
        if not (stored := self.remember_me) or stored.get("expiresMs", 0) <= _now_ms():
            return None
        return Remember(stored["lifetimeMs"] // 1000, stored["rolls"], stored["restores"])

    def is_persistent(self, values: Mapping[str, Any]) -> bool:
        return bool(values.get(PERMANENT_KEY) if self.lifetime.is_persistent is None else self.lifetime.is_persistent)

    def has_passed(self, cookies: Cookies | None) -> bool:
        """Whether the framework's own cookie would be gone, because it is too old or the browser was closed."""
        if self.remembered and not self.remembered.restores:
            return False
        browser = self.remember_me.get("browser")
        if browser and cookies and cookies.may_use_browser_id and browser != _hash(cookies.browser_id):
            return True
        return self.lifetime.seconds is not None and _age(self.deadline) >= self.lifetime.seconds

    def renew(self) -> None:
        seconds = self.lifetime.seconds
        if seconds is not None and (not self.deadline or _age(self.deadline) >= seconds * RENEW_AFTER):
            self.deadline = _deadline_after(seconds)
            self.changes[DEADLINE_KEY] = encode_value(self.deadline)

    def remember(self, remember: Remember | None) -> None:
        if remember is None:
            if self.remember_me:
                self.remember_me, self.changes[REMEMBER_KEY] = {}, None
        elif remember != self.remembered or _age(self.remember_me) >= remember.seconds * RENEW_AFTER:
            deadline = _deadline_after(remember.seconds)
            self._store_remember(**deadline, rolls=remember.is_rolling, restores=remember.restores)

    def bind(self, browser_id: str | None) -> None:
        """Ties the data of a remembered login to an ID that ends with the browser, or to none."""
        if self.remember_me.get("browser") != (digest := browser_id and _hash(browser_id)):
            self._store_remember(browser=digest)

    def restart(self) -> None:
        """Prepares for data that starts empty, in which only a remembered login remains."""
        self.deadline, self.changes = {}, {}
        if self.remembered:
            self._store_remember(browser=None)

    def cookie_seconds(self, values: Mapping[str, Any]) -> int | None:
        """Returns ``None`` if the cookie ends with the browser."""
        own = self.lifetime.seconds if self.is_persistent(values) else None
        return max(own or 0, self.remembered.seconds) if self.remembered else own

    def login_options(self, values: Mapping[str, Any]) -> dict[str, Any]:
        cookie_seconds, remembered = self.cookie_seconds(values), self.remembered
        options: dict[str, Any] = {"remember": cookie_seconds is not None, "cookie_seconds": cookie_seconds}
        if remembered and not remembered.is_rolling and not self.is_persistent(values):
            options["ttl_seconds"] = remembered.seconds
        elif seconds := cookie_seconds or self.lifetime.seconds:
            options["idle_timeout_seconds"] = seconds
        return options

    def _store_remember(self, **fields: object) -> None:
        self.remember_me |= fields
        self.changes[REMEMBER_KEY] = encode_value(self.remember_me)


def remember_seconds(header: str) -> int | None:
    """Reads a remember-me cookie's ``Set-Cookie``. Zero deletes the cookie, and ``None`` ends it with the browser."""
    [[(_, value), *pairs]] = parse_ns_headers([header])
    attributes = dict(pairs)
    if value in ("", '""'):
        return 0
    if (max_age := attributes.get("max-age") or "").removeprefix("-").isdecimal():
        return max(int(max_age), 0)
    expires_at = attributes.get("expires")
    return None if expires_at is None else max(math.ceil(expires_at - time.time()), 0)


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
