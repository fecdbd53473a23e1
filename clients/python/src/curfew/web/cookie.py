"""Internal. The cookies that contain the session token, the refresh token, and the browser ID."""

import dataclasses
import functools
import re
import secrets
import time
from collections.abc import Container
from typing import TypeGuard

from .. import _process
from ..errors import settings_error
from ..types import Session
from .memory import Lifetime, Memory
from .request import WebRequest

_NAME = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_DOMAIN = re.compile(r"\.?[0-9A-Za-z-]+(\.[0-9A-Za-z-]+)*")
_SESSION = "cft_[0-9A-Za-z_-]{42}[AEIMQUYcgkosw048]"
"""Nodes reject a login that replaces a token which is not canonical Base64."""
_VALUES = {"": _SESSION, "-refresh": "cft_[0-9A-Za-z_-]{96}", "-browser": "[0-9A-Za-z_-]{20,256}"}
"""The three cookies, by the suffix of their names."""
TOKENS_MAX = 4
"""The most tokens to try per request. Browsers send several if the cookies' paths or domains differ."""
STAND_IN_COOKIE = "curfew_testing"
"""The cookie for test clients. It is accepted regardless of the settings, but only with the fake cluster."""
DELIVERY_ATTRIBUTE = "refresh_token_delivery"
"""The session attribute that records a login's ``rotation`` option."""
BROWSER_ID_SECONDS = 365 * 86400
HANDLER_PROMPT_SECONDS = 0.1
NODE_PROMPT_SECONDS = 1.0
"""Slower responses don't delete an ended session's cookie, because the browser may have a newer one."""


def is_session_token(text: str) -> bool:
    """Whether the string has the format of a session token."""
    return re.fullmatch(_SESSION, text) is not None


def is_refresh_token(value: object) -> TypeGuard[str]:
    """Whether the value has the format of a refresh token."""
    return isinstance(value, str) and re.fullmatch(_VALUES["-refresh"], value) is not None


def lifetime_attributes(remember: object, seconds: int | None = None) -> dict[str, str]:
    """Returns the attributes that record the lifetime of a login's cookie, so that every process honors it."""
    if not isinstance(remember, bool):
        raise TypeError("remember must be True or False")
    return {} if remember and seconds is None else {"cookie_lifetime": str(seconds) if remember else "browser"}


@dataclasses.dataclass(frozen=True)
class SessionCookie:
    """Reads ``Cookie`` and builds ``Set-Cookie`` headers according to the settings."""

    own_name: str | None = None
    domain: str | None = None
    secure: bool | None = None
    same_site: str | None = None
    partitioned: bool | None = None
    remember: bool | None = None
    trusted_origins: frozenset[str] = frozenset()
    cross_site_paths: frozenset[str] = frozenset()
    local_name: str = "session"
    """The name used for plain HTTP on localhost."""
    suffix: str = ""

    def __post_init__(self) -> None:
        if self.own_name is not None and not (isinstance(self.own_name, str) and _NAME.fullmatch(self.own_name)):
            raise settings_error("cookie is not a valid cookie name; use letters, digits, - and _")
        if self.domain is not None and not (isinstance(self.domain, str) and _DOMAIN.fullmatch(self.domain)):
            raise settings_error("domain is not a valid domain; pass one such as example.com")
        if self.domain and (self.own_name or "").startswith("__Host-"):
            raise settings_error("a __Host- cookie cannot have a domain; remove the domain or choose another name")
        if self.same_site not in (None, "strict", "lax", "none"):
            raise settings_error('same_site must be "strict", "lax", or "none"')
        has_prefix = (self.own_name or "").startswith(("__Host-", "__Secure-"))
        if self.secure is False and (self.same_site == "none" or self.partitioned or has_prefix):
            raise settings_error("browsers reject this cookie without Secure; remove secure=False")

    @functools.cached_property
    def refresh(self) -> SessionCookie:
        """The cookie that takes the session cookie's place after a login with rotation."""
        return dataclasses.replace(self, suffix="-refresh")

    @functools.cached_property
    def browser(self) -> SessionCookie:
        """The random ID by which nodes order a browser's logins, logouts, and writes. It never authenticates."""
        return dataclasses.replace(self, suffix="-browser")

    def name(self, request: WebRequest) -> str:
        """Returns the cookie name. Its prefix makes browsers reject a cookie that was set without HTTPS."""
        return (self.own_name or (self.local_name if self._is_plain(request) else self._secure_name)) + self.suffix

    def found(self, request: WebRequest) -> dict[str, str]:
        """Maps each of the request's tokens to its cookie name."""
        names = [STAND_IN_COOKIE] if _process.fake_cluster and self.suffix != "-browser" else []
        names.append(self.name(request))
        if request.has_local_host and self.own_name is None and not self.secure:
            # A proxied request can look local, and applications on localhost share their cookies.
            names += [name + self.suffix for name in (self._secure_name, self.local_name, "session")]
        return self._read(names, request)

    def usable(self, request: WebRequest) -> dict[str, str]:
        """Like :meth:`found`, but applies the ``Lax`` rules, which the development cookie always has."""
        tokens = self.found(request)
        if self.is_beyond_lax(request):
            return {token: name for token, name in tokens.items() if name == self.local_name and not self.own_name}
        return tokens

    def retired(self, request: WebRequest) -> list[str]:
        """The tokens under the name that the cookie had before ``domain`` was set or removed."""
        if self.own_name is not None or self.secure is False or self.is_beyond_lax(request):
            return []
        other_name = ("__Host-session" if self.domain else "__Secure-session") + self.suffix
        return [token for token in self._read([other_name], request) if token not in self.found(request)]

    def crosses_sites(self, request: WebRequest) -> bool:
        """Whether the cookie has ``SameSite=None``."""
        if self._is_for_callback:
            return self.secure is not False and (not self._is_local(request) or request.accepts_secure_at_localhost)
        if self.same_site is not None or not self.trusted_origins or self.partitioned:
            is_none = self.same_site == "none" if self.same_site else bool(self.partitioned)
        else:
            is_none = any(origin != "null" and not request.is_on_site_of(origin) for origin in self.trusted_origins)
        return is_none and not self._is_plain(request)

    def is_beyond_lax(self, request: WebRequest) -> bool:
        """Whether a safe request from an untrusted site includes the cookie only because of ``SameSite=None``.

        A frame may navigate with a partitioned cookie, because browsers send it only under the site where it was set.
        """
        is_exposed = request.is_safe and self.crosses_sites(request)
        return is_exposed and not request.gets_lax_cookie(self.trusted_origins, allows_frames=bool(self.partitioned))

    def set(self, request: WebRequest, token: str, max_age_seconds: int | None, name: str | None = None) -> str:
        """Returns the ``Set-Cookie`` value that stores a token. Without a maximum age, it ends with the browser."""
        usual_name = self.name(request)
        name = name or usual_name
        is_variant = name != usual_name and name == partitioned_name(usual_name)
        is_plain = not is_variant and (self._is_plain(request) or name != usual_name)
        same_site = "Strict" if self.same_site == "strict" else "Lax"
        if self.crosses_sites(request) and (self._is_for_callback or not is_plain):
            same_site = "None"
        max_age = "" if max_age_seconds is None else f"; Max-Age={max_age_seconds}"
        header = f"{name}={token}; Path=/{max_age}; HttpOnly; SameSite={same_site}"
        is_secure = not is_plain or same_site == "None" or name.startswith("__")
        if is_secure or (self.secure is None and not request.names_its_origin and request.accepts_secure_at_localhost):
            header += "; Secure"
        is_production = name == self._secure_name + self.suffix or not self._is_local(request)
        if self.domain and name != STAND_IN_COOKIE and is_production:
            header += f"; Domain={self.domain}"
        return f"{header}; Partitioned" if is_variant or (self.partitioned and not is_plain) else header

    @property
    def _secure_name(self) -> str:
        return "__Secure-session" if self.domain else "__Host-session"

    @property
    def _is_for_callback(self) -> bool:
        """Whether an identity provider's posted callback needs the cookie, even in development."""
        return self.suffix == "-browser" and bool(self.cross_site_paths)

    def _is_local(self, request: WebRequest) -> bool:
        return request.is_development and not (self.secure or self.partitioned)

    def _is_plain(self, request: WebRequest) -> bool:
        return self.secure is False or self._is_local(request)

    def _read(self, names: list[str], request: WebRequest) -> dict[str, str]:
        header = request.header("cookie") or ""
        names = [*names, *map(partitioned_name, names)] if self.suffix == "-refresh" else names
        tokens = {token: name for name in names for token in _pattern(name, self.suffix).findall(header)}
        return tokens if len(tokens) <= TOKENS_MAX else dict(list(tokens.items())[:TOKENS_MAX])


def partitioned_name(name: str) -> str:
    """Returns the name of the refresh cookie that another site's script receives.

    It is separate because requests don't include cookie attributes. Under one name, a rotation could leave a retired
    token in the other cookie, which would later look like a stolen copy.
    """
    return name.removesuffix("-refresh") + "-partitioned-refresh"


@functools.cache
def _pattern(name: str, suffix: str) -> re.Pattern[str]:
    """Skipping other whitespace would accept a name that a browser doesn't treat as starting with ``__Host-``."""
    return re.compile(rf'(?:^|;)[ \t]*+{re.escape(name)}[ \t]*+=\s*+"*+({_VALUES[suffix]})"*+\s*+(?=;|\Z)')


class Cookies:
    """Reads each of a request's cookies on first use, and collects the ``Set-Cookie`` values for its response."""

    renewal: str | None = None
    """A value that only restarts the session cookie's lifetime."""
    refresh_token: str | None = None
    """The new refresh token that the handler must return in the response body."""
    has_issued_tokens = False
    """Whether the response body may contain a rotating session's JWT or refresh token."""
    _browser: str | None = None
    _stale_since: float | None = None
    """Set if :attr:`session` only deletes the cookie of a session that has ended without a logout."""

    def __init__(self, cookie: SessionCookie, request: WebRequest, memory: Memory) -> None:
        self._cookie, self._request, self._memory = cookie, request, memory
        self.session: list[str] = []
        self._refresh: dict[str, str] = {}

    @functools.cached_property
    def tokens(self) -> dict[str, str]:
        """Maps each session token to its cookie name."""
        return self._cookie.usable(self._request)

    @functools.cached_property
    def retired_tokens(self) -> list[str]:
        """Tokens under the cookie's previous name. They don't authenticate, and a login or logout revokes them."""
        return self._cookie.retired(self._request)

    def set_session(self, token: str, max_age: int | None) -> None:
        """Sets the session cookie, and deletes session cookies with other names."""
        self._memory.login_at, self._stale_since = time.monotonic(), None
        for each in (token, *self.tokens):  # A late response must not restore a replaced token's cookie.
            self._memory.find(each).extension = None
        other_names = sorted(set(self.tokens.values()) - {self._cookie.name(self._request)})
        self.session = [self._cookie.set(self._request, "", 0, name) for name in other_names]
        self.session.append(self._cookie.set(self._request, token, max_age))

    def delete_session(self, *, is_stale: bool = False) -> None:
        """Deletes the session cookie under every name that the request used."""
        names = sorted(set(self.tokens.values())) or [self._cookie.name(self._request)]
        self.session = [self._cookie.set(self._request, "", 0, name) for name in names]
        self._stale_since = time.monotonic() if is_stale else None

    def restart(self, token: str, max_age: int) -> str:
        """Returns the value that gives a presented cookie a new lifetime."""
        return self._cookie.set(self._request, token, max_age, self.tokens.get(token))

    @functools.cached_property
    def refresh_tokens(self) -> dict[str, str]:
        """Maps each refresh token to its cookie name."""
        return self._cookie.refresh.usable(self._request)

    @property
    def revocable_refresh_tokens(self) -> list[str]:
        """The refresh tokens that a login or logout must revoke."""
        return [*self.refresh_tokens, *self._cookie.refresh.retired(self._request)]

    def deliver_refresh_token(self, token: str, session: Session) -> None:
        """Delivers a token in the mode that the login chose, so a script can't obtain it by omitting the cookie."""
        self.has_issued_tokens, cookie, request = True, self._cookie.refresh, self._request
        if session["attributes"].get(DELIVERY_ATTRIBUTE, "cookie" if self.refresh_tokens else "body") == "body":
            self.refresh_token = token
            return
        self.clear_refresh_tokens()
        # Browsers that block third-party cookies accept only a partitioned one from another site's script.
        name, is_third_party = cookie.name(request), request.is_third_party_script and cookie.crosses_sites(request)
        self.set_refresh(partitioned_name(name) if is_third_party else name, token, session)

    def set_refresh(self, name: str, token: str, session: Session) -> None:
        """Stores a refresh token in the named cookie."""
        self._refresh[name] = self._cookie.refresh.set(self._request, token, Lifetime.of(session).max_age, name)

    def clear_refresh_tokens(self, kept: Container[str] = ()) -> None:
        """Deletes the cookies, and discards any token that the response would have delivered."""
        names = [name for token, name in self.refresh_tokens.items() if token not in kept]
        self._refresh = {name: self._cookie.refresh.set(self._request, "", 0, name) for name in names}
        self.refresh_token = None

    @functools.cached_property
    def browser_ids(self) -> dict[str, str]:
        """Maps each ID in the request to its cookie name, even if the request may not use it."""
        ids = self._cookie.browser.found(self._request)
        # A cookie from before the setting comes first, and no response can replace it.
        return dict(reversed(ids.items())) if self._cookie.partitioned else ids

    @property
    def may_use_browser_id(self) -> bool:
        """If false, another site sent the request, so it must neither use nor overwrite the ID."""
        request, cookie = self._request, self._cookie.browser
        if request.is_safe:
            return not cookie.is_beyond_lax(request)
        return not request.is_cross_site(cookie.trusted_origins) or request.path in cookie.cross_site_paths

    @functools.cached_property
    def browser_id(self) -> str | None:
        """The ID that the request presents or the response sets."""
        return next(iter(self.browser_ids), None) if self.may_use_browser_id else None

    @property
    def expects_browser_id(self) -> bool:
        """Whether logins and logouts set the cookie. Other clients often expect only the session cookie."""
        header = self._request.header
        has_sign = any(map(header, ("origin", "sec-fetch-site", "sec-fetch-dest")))
        return self.browser_id is not None or has_sign or (header("user-agent") or "").startswith("Mozilla/")

    def ensure_browser_id(self) -> str | None:
        """Sets the cookie if the browser lacks it. Returns the ID, unless the request may not use one."""
        if self.browser_id is None:
            self.set_browser_id(new_browser_id())
        return self.browser_id

    def set_browser_id(self, browser_id: str, *, remember: bool | None = None) -> None:
        """Sets the cookie, if the request may."""
        if self.may_use_browser_id:
            max_age = None if (self._cookie.remember if remember is None else remember) is False else BROWSER_ID_SECONDS
            name = next(iter(self.browser_ids.values()), None)
            self.browser_id = browser_id
            self._browser = self._cookie.browser.set(self._request, browser_id, max_age, name)

    def match_login(self, *, remember: bool) -> None:
        """Makes an existing ID end with the browser, or outlast it, like the session cookie."""
        if self.browser_id is not None and (not remember or self._cookie.remember is False):
            self.set_browser_id(self.browser_id, remember=remember)

    def finish(self, *, is_public: bool, is_private: bool) -> tuple[list[str], bool]:
        """Returns the ``Set-Cookie`` values, and whether they make the response a secret."""
        # A cache would replay the deletion in a public response to other users.
        if self._stale_since is not None and (is_public or not self._is_prompt(self._stale_since)):
            self.session = []
        # The session cookie comes last, because some gateways keep only the last header.
        values = [*filter(None, [self._browser]), *self._refresh.values(), *self.session]
        is_secret = bool(values) or self.has_issued_tokens
        if self.renewal and not self.session and (is_secret or is_private):
            values.append(self.renewal)
        return values, is_secret

    def _is_prompt(self, checked_at: float) -> bool:
        arrived_at, now = self._request.scope.started_at, time.monotonic()
        is_fast = now - checked_at <= HANDLER_PROMPT_SECONDS and checked_at - arrived_at <= NODE_PROMPT_SECONDS
        return is_fast and self._memory.login_at < arrived_at and not self._request.is_from_script


def new_browser_id() -> str:
    """Generates an ID."""
    return secrets.token_hex(16)
