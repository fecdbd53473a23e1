"""Internal. The cookies that contain the session token, the refresh token, and the browser ID."""

import re
from dataclasses import dataclass
from typing import TypeGuard

from .. import _process
from ..settings import settings_error
from .request import WebRequest

_NAME = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_DOMAIN = re.compile(r"\.?[0-9A-Za-z-]+(\.[0-9A-Za-z-]+)*")
_TOKEN = re.compile(r"cft_[0-9A-Za-z_-]{42}[AEIMQUYcgkosw048]")
"""Nodes reject a login that replaces a token which is not canonical Base64."""
_BROWSER_ID = re.compile(r"[0-9A-Za-z_-]{20,256}")
_REFRESH_TOKEN = re.compile(r"cft_[0-9A-Za-z_-]{96}")
_PREFIXES = ("__Host-", "__Secure-")
_PARTITIONED_SUFFIX = "-partitioned-refresh"
"""A partitioned cookie has a separate name because requests don't include cookie attributes. Under one name, a rotation
could leave a retired token in the other cookie, which would later look like a stolen copy.
"""
PARTITIONED = "; Partitioned"
TOKENS_MAX = 4
"""The most tokens to try per request. Browsers send several if the cookies' paths or domains differ."""
STAND_IN_COOKIE = "curfew_testing"
"""The cookie for test clients. It is accepted regardless of the settings, but only with the fake cluster."""


def is_session_token(text: str) -> bool:
    """Whether the string has the format of a session token."""
    return _TOKEN.fullmatch(text) is not None


def is_refresh_token(value: object) -> TypeGuard[str]:
    """Whether the value has the format of a refresh token."""
    return isinstance(value, str) and _REFRESH_TOKEN.fullmatch(value) is not None


@dataclass(frozen=True)
class SessionCookie:
    """Reads ``Cookie`` and builds ``Set-Cookie`` headers according to the settings."""

    own_name: str | None = None
    domain: str | None = None
    local_name: str = "session"
    """The name used for plain HTTP on localhost."""
    secure: bool | None = None
    same_site: str | None = None
    trusted_origins: frozenset[str] = frozenset()
    is_refresh: bool = False
    """Whether this is the refresh cookie, whose names end with ``-refresh``."""
    is_browser: bool = False
    """Whether this is the browser ID's cookie, whose names end with ``-browser``."""
    is_for_callback: bool = False
    """Whether an identity provider's posted callback needs the cookie, even in development."""

    def __post_init__(self) -> None:
        if self.own_name is not None and not (isinstance(self.own_name, str) and _NAME.fullmatch(self.own_name)):
            raise settings_error("cookie is not a valid cookie name; use letters, digits, - and _")
        if self.domain is not None and not (isinstance(self.domain, str) and _DOMAIN.fullmatch(self.domain)):
            raise settings_error("domain is not a valid domain; pass one such as example.com")
        if self.domain and (self.own_name or "").startswith("__Host-"):
            raise settings_error("a __Host- cookie cannot have a domain; remove the domain or choose another name")
        if not isinstance(self.secure, (bool, type(None))):
            raise settings_error("secure must be True or False")
        if self.same_site not in (None, "strict", "lax", "none"):
            raise settings_error('same_site must be "strict", "lax", or "none"')
        if self.secure is False and (self.same_site == "none" or (self.own_name or "").startswith(_PREFIXES)):
            raise settings_error("browsers reject this cookie without Secure; remove secure=False")

    def name(self, request: WebRequest) -> str:
        """Returns the cookie name. Its prefix makes browsers reject a cookie that was set without HTTPS."""
        name = self.own_name or (self.local_name if self._is_development(request) else self._secure_name)
        return name + self._suffix

    def name_for_new_token(self, request: WebRequest) -> str:
        """Browsers that block third-party cookies accept only a partitioned one from another site's script."""
        name = self.name(request)
        return self._partitioned(name) if request.is_third_party_script and self.crosses_sites(request) else name

    def found(self, request: WebRequest) -> dict[str, str]:
        """Maps each of the request's tokens to its cookie name."""
        return self._read_tokens(self._accepted_names(request), request)

    def _accepted_names(self, request: WebRequest) -> list[str]:
        """The names that the cookie can have in this request."""
        names = [STAND_IN_COOKIE] if _process.fake_cluster and not self.is_browser else []
        names.append(self.name(request))
        if self.own_name is None and request.has_local_host and not self.secure:
            # A proxied request can look local, and applications on localhost share their cookies.
            names += [name + self._suffix for name in (self._secure_name, self.local_name, "session")]
        return names

    def retired(self, request: WebRequest) -> list[str]:
        """The session tokens under the name that the cookie had before ``domain`` was set or removed."""
        if self.own_name is not None or self.secure is False:
            return []
        other_name = ("__Host-session" if self.domain else "__Secure-session") + self._suffix
        return [token for token in self._read_tokens([other_name], request) if token not in self.found(request)]

    def tokens(self, request: WebRequest) -> list[str]:
        """The session tokens of a request."""
        return list(self.found(request))

    def is_of_development(self, name: str) -> bool:
        """Whether this cookie name is used only in development."""
        return self.own_name is None and name == self.local_name + self._suffix

    def crosses_sites(self, request: WebRequest) -> bool:
        """Whether the cookie has ``SameSite=None``."""
        if self.is_for_callback:
            return self.secure is not False and (not self._is_local(request) or request.accepts_secure_at_localhost)
        if self._is_development(request):
            return False
        if self.same_site is not None:
            return self.same_site == "none"
        return any(origin != "null" and not request.is_on_site_of(origin) for origin in self.trusted_origins)

    def is_beyond_lax(self, request: WebRequest) -> bool:
        """Whether a safe request from an untrusted site includes the cookie only because of ``SameSite=None``."""
        return request.is_safe and self.crosses_sites(request) and not request.gets_lax_cookie(self.trusted_origins)

    def set(self, request: WebRequest, token: str, max_age_seconds: int | None, name: str | None = None) -> str:
        """Returns the ``Set-Cookie`` value that stores a token. Without a maximum age, it ends with the browser."""
        name = name or self.name(request)
        is_partitioned = name != self.name(request) and name == self._partitioned(self.name(request))
        is_plain = not is_partitioned and (self._is_development(request) or name != self.name(request))
        same_site = "Strict" if self.same_site == "strict" else "Lax"
        if self.crosses_sites(request) and (self.is_for_callback or not is_plain):
            same_site = "None"
        max_age = "" if max_age_seconds is None else f"; Max-Age={max_age_seconds}"
        header = f"{name}={token}; Path=/{max_age}; HttpOnly; SameSite={same_site}"
        allows_secure = self.secure is None and not request.names_its_origin and request.accepts_secure_at_localhost
        if not is_plain or allows_secure or same_site == "None" or name.startswith("__"):
            header += "; Secure"
        is_production = name == self._secure_name + self._suffix or not self._is_local(request)
        if self.domain and name != STAND_IN_COOKIE and is_production:
            header += f"; Domain={self.domain}"
        return header + PARTITIONED if is_partitioned else header

    def delete(self, request: WebRequest, name: str | None = None) -> str:
        """Returns the ``Set-Cookie`` value that deletes the cookie."""
        return self.set(request, "", 0, name)

    @property
    def _suffix(self) -> str:
        return "-refresh" if self.is_refresh else "-browser" if self.is_browser else ""

    @property
    def _secure_name(self) -> str:
        return "__Secure-session" if self.domain else "__Host-session"

    def _partitioned(self, name: str) -> str:
        """Only the refresh cookie has a partitioned variant."""
        return name.removesuffix(self._suffix) + _PARTITIONED_SUFFIX if self.is_refresh else name

    def _is_local(self, request: WebRequest) -> bool:
        return not self.secure and request.is_development

    def _is_development(self, request: WebRequest) -> bool:
        return self.secure is False or self._is_local(request)

    def _read_tokens(self, names: list[str], request: WebRequest) -> dict[str, str]:
        is_token = (_REFRESH_TOKEN if self.is_refresh else _BROWSER_ID if self.is_browser else _TOKEN).fullmatch
        names = [*names, *map(self._partitioned, names)] if self.is_refresh else names
        header = request.header("cookie") or ""
        if not any(map(header.__contains__, names)):
            return {}
        parts = [part.partition("=") for part in header.split(";")]
        # Stripping other whitespace would accept a name that a browser doesn't treat as starting with `__Host-`.
        cookies = [(key.strip(" \t"), value.strip().strip('"')) for key, _, value in parts]
        tokens = {token: name for name in names for key, token in cookies if key == name and is_token(token)}
        return dict(list(tokens.items())[:TOKENS_MAX])
