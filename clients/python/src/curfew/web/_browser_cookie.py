"""The random ID by which nodes order a browser's logins, logouts, and writes. It never authenticates a user."""

import dataclasses
import functools
import secrets
from collections.abc import Collection

from .cookie import SessionCookie
from .request import WebRequest

MAX_AGE_SECONDS = 365 * 86400


def new_browser_id() -> str:
    return secrets.token_hex(16)


@functools.lru_cache
def _derive_cookie(session_cookie: SessionCookie, *, is_for_callback: bool) -> SessionCookie:
    return dataclasses.replace(session_cookie, is_browser=True, is_for_callback=is_for_callback)


class BrowserCookie:
    """Reads a request's browser ID on first use, and records the changes for its response."""

    def __init__(
        self,
        cookie: SessionCookie,
        request: WebRequest,
        cross_site_paths: Collection[str],
        login_url: str | None,
        *,
        remember: bool,
    ) -> None:
        self._cookie = _derive_cookie(cookie, is_for_callback=bool(cross_site_paths))
        self._request = request
        self._cross_site_paths = cross_site_paths
        self._login_url = login_url
        self._remember = remember
        self._sent_id: str | None = None
        self._header: str | None = None

    @functools.cached_property
    def found(self) -> dict[str, str]:
        """Maps each ID in the request to its cookie name, even if the request may not use it."""
        return self._cookie.found(self._request)

    @functools.cached_property
    def is_usable(self) -> bool:
        """If false, another site sent the request, so it must neither use nor overwrite the ID."""
        request = self._request
        if request.is_safe:
            return not self._cookie.is_beyond_lax(request)
        return not request.is_cross_site(self._cookie.trusted_origins) or request.bare_path in self._cross_site_paths

    @property
    def id(self) -> str | None:
        return (self._sent_id or next(iter(self.found), None)) if self.is_usable else None

    @property
    def is_expected(self) -> bool:
        """Whether logins and logouts set the cookie. Other clients often expect only the session cookie."""
        header = self._request.header
        has_sign = any(map(header, ("origin", "sec-fetch-site", "sec-fetch-dest")))
        return self.id is not None or has_sign or (header("user-agent") or "").startswith("Mozilla/")

    def ensure(self) -> str | None:
        """Sets the cookie if the browser lacks it. Returns the ID, unless the request may not use one."""
        if self.id is None:
            self.set(new_browser_id())
        return self.id

    def set(self, browser_id: str, *, remember: bool | None = None) -> None:
        if self.is_usable:
            max_age_seconds = MAX_AGE_SECONDS if (self._remember if remember is None else remember) else None
            name = next(iter(self.found.values()), None)
            self._header = self._cookie.set(self._request, browser_id, max_age_seconds, name)
            self._sent_id = browser_id

    def match_login(self, *, remember: bool) -> None:
        """Makes an existing ID end with the browser, or outlast it, like the session cookie."""
        if self.id is not None and not (remember and self._remember):
            self.set(self.id, remember=remember)

    def finish(self, location: str | None) -> list[str]:
        """Returns the ``Set-Cookie`` values for a response that has this ``Location``."""
        if location and self._login_url and location.partition("?")[0] == self._login_url.partition("?")[0]:
            self.ensure()
        return [self._header] if self._header else []
