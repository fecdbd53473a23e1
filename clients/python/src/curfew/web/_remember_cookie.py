"""Takes remember-me cookies out of a response, because they would log a user in again after a revocation."""

import math
import time
from http.cookiejar import parse_ns_headers  # type: ignore[attr-defined]
from typing import NamedTuple

from .data._lifetime import REMEMBER_COOKIE


class RememberCookie(NamedTuple):
    name: str
    seconds: int | None
    """Zero if the header deletes the cookie, and ``None`` if the cookie ends with the browser."""


def read_remember_cookie(header: str, own_name: str | None = None) -> RememberCookie | None:
    """Parses a ``Set-Cookie`` value. Returns ``None`` for any other cookie."""
    name = header.partition("=")[0].strip()
    if name != own_name and not REMEMBER_COOKIE.fullmatch(name):
        return None
    [[(_, value), *pairs]] = parse_ns_headers([header])
    attributes = dict(pairs)
    if value in ("", '""'):
        return RememberCookie(name, 0)
    if (max_age := attributes.get("max-age") or "").removeprefix("-").isdecimal():
        return RememberCookie(name, max(int(max_age), 0))
    expires_at = attributes.get("expires")
    return RememberCookie(name, expires_at and max(math.ceil(expires_at - time.time()), 0))
