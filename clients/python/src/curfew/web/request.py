"""Internal. A framework-independent view of a request."""

import functools
import re
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from urllib.parse import unquote, urlsplit

from .._request_scope import RequestScope

SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS"})
LOCAL_HOSTS = frozenset({"localhost", "127.0.0.1", "::1", "testserver", "testserver.local"})
"""The last two are used by the Starlette, Django, and Litestar test clients."""
WEBSOCKET = "WEBSOCKET"
"""The method of a WebSocket handshake. It counts as unsafe, because another site can open one."""
HTTP_1_0 = frozenset({"1.0", "1"})
"""Granian reports HTTP/1.0 as ``1``."""
_HTTPS = re.compile(r'proto="?https')


@dataclass(frozen=True)
class WebRequest:
    """A request, after the framework has applied any trusted proxy headers."""

    method: str
    scheme: str
    host: str
    path: str
    """The path with the query string."""
    client: str | None
    """The IP address of the client."""
    header: Callable[[str], str | None]
    """Looks up a header by its lowercase name. Multiple ``cookie`` headers are joined."""
    http_version: str = "1.1"
    reset: Callable[[], None] | None = None
    """Resets the connection, if the server allows it."""
    can_abort: Callable[[], bool] | None = None
    """Returns whether the client could detect an aborted download."""
    _scope: RequestScope = field(default_factory=RequestScope, repr=False, compare=False)
    is_development: bool = field(init=False)
    """Whether this is plain HTTP on localhost, with no sign of a proxy."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "is_development", self._detect_development())

    @property
    def scope(self) -> RequestScope | None:
        """``None`` for a WebSocket, whose messages are not part of the handshake request."""
        return None if self.method == WEBSOCKET else self._scope

    @property
    def is_safe(self) -> bool:
        """Whether HTTP defines the method as read-only."""
        return self.method in SAFE_METHODS

    @property
    def has_local_host(self) -> bool:
        """Whether ``Host`` is local, which is also true behind a proxy that doesn't forward it."""
        return _is_local(self.host)

    def _detect_development(self) -> bool:
        header = self._lowercase_header
        is_local_http = self.scheme in ("http", "ws") and self.has_local_host
        if not is_local_http or "https" in header("x-forwarded-proto") or _HTTPS.search(header("forwarded")):
            return False
        if self.names_its_origin:
            return _is_local(header("origin").removeprefix("http://"))
        hosts = [
            host for name in ("x-forwarded-host", "x-forwarded-for", "x-real-ip") for host in header(name).split(",")
        ]
        if header("sec-fetch-site") == "same-origin":
            hosts.append(header("referer").removeprefix("http://"))
        return self.http_version not in HTTP_1_0 and all(_is_local(host.strip()) for host in hosts if host.strip())

    @property
    def names_its_origin(self) -> bool:
        """Whether ``Origin`` is set, ignoring the ``null`` that same-origin pages send under ``no-referrer``."""
        origin = self._lowercase_header("origin")
        return bool(origin) and not (origin == "null" and self._lowercase_header("sec-fetch-site") == "same-origin")

    @property
    def accepts_secure_at_localhost(self) -> bool:
        """Whether the browser stores a ``Secure`` cookie from ``http://localhost``. Safari does not."""
        return re.search("chrome/|firefox/", self._lowercase_header("user-agent")) is not None

    @property
    def is_from_script(self) -> bool:
        """Whether the page made this request in the background, rather than by navigating."""
        return self._lowercase_header("sec-fetch-mode") not in ("", "navigate") or bool(
            self._lowercase_header("x-requested-with")
        )

    @property
    def is_third_party_script(self) -> bool:
        """Whether a script on another site made this request."""
        return self.header("sec-fetch-site") == "cross-site" and self.header("sec-fetch-mode") == "cors"

    @property
    def bare_path(self) -> str:
        """The path without the query string."""
        return unquote(self.path.partition("?")[0])

    @property
    def wants_html(self) -> bool:
        """Whether the client asks for HTML."""
        return "text/html" in (self.header("accept") or "")

    def is_cross_site(self, trusted_origins: Collection[str]) -> bool:
        """Whether another site sent this request, in which case it may be forged."""
        origin = self.header("origin")
        if origin is not None and origin.lower() in trusted_origins:
            return False
        site = self.header("sec-fetch-site")
        if site is not None:
            return site not in ("same-origin", "none")
        return origin is not None and not _origin_matches_host(origin, self.host)

    def gets_lax_cookie(self, trusted_origins: Collection[str]) -> bool:
        """Whether a browser would have sent a ``Lax`` cookie with this safe request, or its origin is trusted."""
        origin = self._lowercase_header("origin")
        site = self._lowercase_header("sec-fetch-site")
        if origin in trusted_origins:
            return True
        if not site:
            return not origin or self.is_on_site_of(origin)
        is_link = self._lowercase_header("sec-fetch-mode") == "navigate" and self._lowercase_header(
            "sec-fetch-dest"
        ) in ("document", "")
        return site != "cross-site" or is_link

    def is_on_site_of(self, origin: str) -> bool:
        """Whether the origin and host share their last two labels, which approximates the Public Suffix List."""
        scheme, _, authority = origin.partition("://")
        return scheme in ("http", "https") and _site(authority) == _site(self.host)

    def _lowercase_header(self, name: str) -> str:
        return (self.header(name) or "").lower()


def _site(host: str) -> list[str]:
    labels = _host_name(host).split(".")
    return labels if labels[-1].isdigit() else labels[-2:]


@functools.lru_cache
def _is_local(host: str) -> bool:
    name = _host_name(host)
    return name in LOCAL_HOSTS or name.endswith(".localhost") or host in ("::1", "::ffff:127.0.0.1")


def _host_name(host: str) -> str:
    try:
        return urlsplit(f"//{host}").hostname or ""
    except ValueError:
        return ""


def _origin_matches_host(origin: str, host: str) -> bool:
    scheme, _, authority = origin.lower().partition("://")
    default_port = {"http": ":80", "https": ":443"}.get(scheme, "")
    return authority.removesuffix(default_port) == host.lower().removesuffix(default_port) != ""
