"""Internal. A framework-independent view of a request."""

import functools
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from .._request_scope import Header, RequestScope

SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS"})
LOCAL_HOSTS = frozenset({"localhost", "127.0.0.1", "::1", "testserver", "testserver.local"})
"""The last two are used by the Starlette, Django, and Litestar test clients."""
WEBSOCKET = "WEBSOCKET"
"""The method of a WebSocket handshake. It counts as unsafe, because another site can open one."""
HTTP_1_0 = frozenset({"1.0", "1"})
"""Granian reports HTTP/1.0 as ``1``."""


@dataclass(repr=False)
class WebRequest:
    """A request, after the framework has applied any trusted proxy headers."""

    method: str
    scheme: str
    host: str
    path: str
    """The decoded path, without the query string."""
    client: str | None
    """The IP address of the client."""
    header: Header
    """Multiple ``cookie`` headers are joined."""
    http_version: str = "1.1"
    query: str = ""
    connection: Mapping[str, Any] | None = None
    """The ASGI scope or the WSGI environment, through which the connection can be reset."""

    def __post_init__(self) -> None:
        # A WebSocket's messages are not part of the handshake request.
        self.scope = RequestScope(self.header, is_ordered=self.method != WEBSOCKET)
        self.is_safe = self.method in SAFE_METHODS
        self.has_local_host = _is_local(self.host)
        """This is also true behind a proxy that doesn't forward ``Host``."""
        self.is_development = self.has_local_host and self._detect_development()
        """Whether this is plain HTTP on localhost, with no sign of a proxy."""

    @classmethod
    def from_environ(cls, environ: dict[str, Any], scheme: str, host: str, path: str) -> WebRequest:
        """Describes a WSGI request, or Django's imitation of one."""
        version = environ.get("SERVER_PROTOCOL", "").removeprefix("HTTP/")
        method, client = environ.get("REQUEST_METHOD", "GET").upper(), environ.get("REMOTE_ADDR")

        def header(name: str) -> str | None:
            return environ.get(_environ_key(name))

        return cls(method, scheme, host, path, client, header, version, environ.get("QUERY_STRING", ""), environ)

    def _detect_development(self) -> bool:
        header = self._lowercase_header
        is_forwarded_https = "https" in header("x-forwarded-proto") or re.search('proto="?https', header("forwarded"))
        if self.scheme not in ("http", "ws") or is_forwarded_https:
            return False
        if self.names_its_origin:
            return _is_local(header("origin").removeprefix("http://"))
        hosts = ",".join(map(header, ("x-forwarded-host", "x-forwarded-for", "x-real-ip"))).split(",")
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
        return self._lowercase_header("sec-fetch-mode") not in ("", "navigate") or bool(self.header("x-requested-with"))

    @property
    def is_third_party_script(self) -> bool:
        """Whether a script on another site made this request."""
        return self.header("sec-fetch-site") == "cross-site" and self.header("sec-fetch-mode") == "cors"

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

    def gets_lax_cookie(self, trusted_origins: Collection[str], *, allows_frames: bool) -> bool:
        """Whether a browser would have sent a ``Lax`` cookie with this safe request, or its origin is trusted."""
        header = self._lowercase_header
        origin, site = header("origin"), header("sec-fetch-site")
        if origin in trusted_origins:
            return True
        if not site:
            return not origin or self.is_on_site_of(origin)
        destinations = ("document", "", "iframe", "frame") if allows_frames else ("document", "")
        is_link = header("sec-fetch-mode") == "navigate" and header("sec-fetch-dest") in destinations
        return site != "cross-site" or is_link

    def is_on_site_of(self, origin: str) -> bool:
        """Whether the origin and host share their last two labels, which approximates the Public Suffix List."""
        scheme, _, authority = origin.partition("://")
        return scheme in ("http", "https") and _site(authority) == _site(self.host)

    def _lowercase_header(self, name: str) -> str:
        return (self.header(name) or "").lower()


@functools.cache
def _environ_key(name: str) -> str:
    return "CONTENT_TYPE" if name == "content-type" else f"HTTP_{name.upper().replace('-', '_')}"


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
