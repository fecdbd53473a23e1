"""The middleware's settings.

Internal, except for :class:`WebOptions`.
"""

import re
from collections.abc import Iterable
from typing import Any, Literal, cast

from .._process import PerProcess, is_lambda, is_serverless
from ..errors import settings_error
from ..settings import SettingsOptions, check_options
from .cookie import SessionCookie
from .memory import Memory
from .nodes import log
from .request import WebRequest

_ORIGIN = re.compile(r"[a-z][a-z0-9+.-]*://([a-z0-9_-]+(\.[a-z0-9_-]+)*|\[[0-9a-f:]+\])(:[0-9]{1,5})?")


class WebOptions(SettingsOptions, total=False):
    """The available settings. Those that are omitted come from the environment or a default."""

    cookie: str | None
    """The name of the cookie. By default ``__Host-session``, and ``session`` on ``http://localhost``."""
    domain: str | None
    """The cookie's ``Domain``. By default, only the host that set the cookie receives it."""
    trusted_origins: Iterable[str]
    """Other sites whose pages may send forms and open WebSockets here, such as ``https://app.example.com``."""
    secure: bool | None
    """Whether the cookie is ``Secure``. Enabled by default, except in development."""
    same_site: Literal["strict", "lax", "none"] | None
    """By default ``lax``, and ``none`` if the cookies are partitioned or a trusted origin is on another site."""
    partitioned: bool | None
    """Whether the cookies are ``Partitioned``, which an application needs inside another site's frame."""
    lifetime_seconds: int | None
    """The longest that a login lasts. It is capped at the policy's maximum."""
    idle_timeout_seconds: int | None
    """How long a login can go unused. It is capped at the policy's maximum."""
    remember: bool | None
    """Whether the cookies outlast the browser. By default they do, unless the framework's session settings differ."""
    cross_site_paths: Iterable[str]
    """Paths to which any site may post a login, such as the callback of a provider."""
    passive_paths: Iterable[str]
    """Paths whose requests don't reset the idle timeout, such as ``/poll`` or ``/poll/*``."""
    login_url: str | None
    """Where to redirect a browser when a page requires a login. By default, the response is 401."""
    check_caches: bool
    """Whether to verify at startup that the framework's cache stores no user-specific pages. Enabled by default."""
    feed: bool | None
    """Whether to follow the revocation feed in the background. Without it, a node checks every request.
    Enabled by default, except on AWS Lambda and Cloudflare Workers.
    """
    on_outage: Literal["reject", "continue"]
    """What happens to a request whose session can't be checked. With ``continue``, its handler runs without a user, and
    only guards and session methods fail with 503. By default ``reject``, which returns 503 on every route.
    """


class WebSettings:
    """Validated settings that need neither the environment nor an API key. They are removed from ``options``."""

    def __init__(self, options: Any) -> None:
        for name in ("secure", "partitioned", "remember", "check_caches", "feed"):
            if not isinstance(options.get(name), bool | None):
                raise settings_error(f"{name} must be True or False")
        self.trusted_origins = frozenset(map(_normalize_origin, _take_strings(options, "trusted_origins")))
        self.cross_site_paths = frozenset(_take_strings(options, "cross_site_paths"))
        if not all(re.fullmatch(r"/[^?#*\s]*", path) for path in self.cross_site_paths):
            raise settings_error("cross_site_paths takes paths such as /callback, without a query string or *")
        passive_paths = _take_strings(options, "passive_paths")
        if not all(re.fullmatch(r"/[^?#*]*\*?", path) for path in passive_paths):
            raise settings_error("passive_paths takes paths such as /poll or /poll/*")
        self._passive = re.compile("|".join(re.escape(path).replace(r"\*", ".*") for path in passive_paths), re.DOTALL)
        own = {name: options.pop(name, None) for name in ("domain", "secure", "same_site", "partitioned", "remember")}
        own |= {"trusted_origins": self.trusted_origins, "cross_site_paths": self.cross_site_paths}
        self.cookie = SessionCookie(options.pop("cookie", None), **own)
        ttl = check_seconds("lifetime_seconds", options.pop("lifetime_seconds", None))
        idle = check_seconds("idle_timeout_seconds", options.pop("idle_timeout_seconds", None))
        self.limits = {name: limit for name, limit in (("ttl_seconds", ttl), ("idle_timeout_seconds", idle)) if limit}
        """The defaults for a login."""
        self.login_url: str | None = options.pop("login_url", None)
        if not isinstance(self.login_url, str | None):
            raise settings_error("login_url must be a string")
        self.check_caches = options.pop("check_caches", None) is not False
        feed = options.pop("feed", None)
        self.has_feed = not is_serverless() if feed is None else feed
        self.is_feed_deferred = feed is None and is_lambda()
        self.on_outage = options.pop("on_outage", "reject")
        if self.on_outage not in ("reject", "continue"):
            raise settings_error('on_outage must be "reject" or "continue"')
        check_options(options)
        self.memory = PerProcess(Memory)

    def is_passive(self, request: WebRequest) -> bool:
        """Whether the request doesn't count as activity."""
        return bool(request.path and self._passive.fullmatch(request.path))


def check_seconds(setting: str, seconds: object) -> int | None:
    """Validates an optional lifetime."""
    if seconds is None or (type(seconds) is int and seconds > 0):
        return seconds
    raise settings_error(f"{setting} must be a whole number of seconds, and at least 1")


def _take_strings(options: Any, setting: str) -> list[str]:
    option = options.pop(setting, ())
    values = list(option) if isinstance(option, Iterable) and not isinstance(option, str) else [option]
    if not all(isinstance(value, str) for value in values):
        raise settings_error(f"{setting} must be a list of strings")
    return cast("list[str]", values)


def _normalize_origin(option: str) -> str:
    origin = option.strip().rstrip("/").lower()
    if origin == "null":
        log.warning('any site can send the origin "null"; remove it from trusted_origins, and use cross_site_paths')
    elif not _ORIGIN.fullmatch(origin):
        raise settings_error("trusted_origins takes origins such as https://app.example.com, without a path or *")
    return origin.removesuffix({"http": ":80", "https": ":443"}.get(origin.partition(":")[0], ""))
