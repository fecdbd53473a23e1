"""State shared by all of an application's requests.

Internal, except for :class:`WebOptions`.
"""

import copy
import functools
import logging
import re
import sys
import time
from collections.abc import Iterable
from typing import Any, Literal, Unpack, cast

from .. import _process
from .._process import PerProcess, is_lambda, is_serverless
from ..errors import CurfewError, LoginRequired, RequestRefused, Unavailable
from ..settings import Settings, SettingsOptions, check_options, settings_error
from ..verifier import FeedlessVerifier, LazyVerifier
from ._browser_cookie import BrowserCookie
from ._in_flight import InFlightRequests
from ._replaced_cookie import explain_rejection
from .connection import TruncationWarning
from .cookie import SessionCookie, is_session_token
from .identity import Identifier, Identity, TokenRefused, session_id_in
from .memory import key_of
from .nodes import AsyncNodes, BlockingNodes, CallCoalescer, Nodes
from .request import WebRequest
from .state import LoginState

TIMEOUT_SECONDS = 5.0
"""Shorter than the client's default timeout, because a user is waiting."""
OUTDATED = frozenset({"token_expired", "session_changed", "jwt_too_old_to_refresh"})
"""The codes for a JWT whose session may still be active."""
_LOGOUT_PATH = re.compile("(log|sign)-?out", re.IGNORECASE)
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
    """By default ``lax``, and ``none`` if a trusted origin is on another site."""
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

    def __init__(self, options: WebOptions) -> None:
        self.trusted_origins = frozenset(
            map(_normalize_origin, _string_list("trusted_origins", options.pop("trusted_origins", ())))
        )
        self.cross_site_paths = frozenset(
            map(_validate_path, _string_list("cross_site_paths", options.pop("cross_site_paths", ())))
        )
        self._passive_paths = _string_list("passive_paths", options.pop("passive_paths", ()))
        if not all(re.fullmatch(r"/[^?#*]*\*?", path) for path in self._passive_paths):
            raise settings_error("passive_paths takes paths such as /poll or /poll/*")
        self.cookie = SessionCookie(
            options.pop("cookie", None),
            options.pop("domain", None),
            secure=options.pop("secure", None),
            same_site=options.pop("same_site", None),
            trusted_origins=self.trusted_origins,
        )
        self.remember = options.pop("remember", None)
        if not isinstance(self.remember, (bool, type(None))):
            raise settings_error("remember must be True or False")
        lifetimes = {
            "ttl_seconds": check_seconds("lifetime_seconds", options.pop("lifetime_seconds", None)),
            "idle_timeout_seconds": check_seconds("idle_timeout_seconds", options.pop("idle_timeout_seconds", None)),
        }
        self.lifetimes = {name: seconds for name, seconds in lifetimes.items() if seconds is not None}
        self.login_url = options.pop("login_url", None)
        if not isinstance(self.login_url, (str, type(None))):
            raise settings_error("login_url must be a string")
        self.check_caches = options.pop("check_caches", True)
        if not isinstance(self.check_caches, bool):
            raise settings_error("check_caches must be True or False")
        feed = options.pop("feed", None)
        self.has_feed = not is_serverless() if feed is None else feed
        self._is_feed_deferred = feed is None and is_lambda()
        if not isinstance(self.has_feed, bool):
            raise settings_error("feed must be True or False")
        self.on_outage = options.pop("on_outage", "reject")
        if self.on_outage not in ("reject", "continue"):
            raise settings_error('on_outage must be "reject" or "continue"')
        check_options(options)

    def login_defaults(self, state: LoginState) -> dict[str, Any]:
        """Returns the defaults for a login. Of the middleware's and the framework's lifetimes, the shorter applies."""
        defaults = {"remember": self.remember is not False, **state.login_defaults()}
        return defaults | {name: min(seconds, defaults.get(name, seconds)) for name, seconds in self.lifetimes.items()}

    def is_passive(self, request: WebRequest) -> bool:
        """Whether the request doesn't count as activity."""
        return any(
            request.bare_path.startswith(path[:-1]) if path.endswith("*") else request.bare_path == path
            for path in self._passive_paths
        )

    def may_log_out(self, request: WebRequest, *, is_touched: bool = False) -> bool:
        """Whether a handler might skip a logout because an outage hides the user."""
        is_suspect = (is_touched and not request.is_safe) or _LOGOUT_PATH.search(request.bare_path) is not None
        return is_suspect and bool(self.cookie.found(request))

    def browser_of(self, state: LoginState) -> BrowserCookie:
        """Returns the request's browser ID cookie."""
        if state.browser is None:
            state.browser = BrowserCookie(
                self.cookie, state.request, self.cross_site_paths, self.login_url, remember=self.remember is not False
            )
        return state.browser


class Web(WebSettings):
    """Framework-independent session handling for one application."""

    def __init__(self, **options: Unpack[WebOptions]) -> None:
        super().__init__(options)
        options.setdefault("timeout", TIMEOUT_SECONDS)
        client_options = cast("SettingsOptions", options)
        settings = Settings.load(**client_options)
        self.audience = settings.audience
        if settings.accept_seconds and not self.has_feed:
            raise settings_error('stale="accept" requires the revocation feed, which is off; remove the setting')
        verifier = self.request_verifier = (LazyVerifier if self.has_feed else FeedlessVerifier)(**client_options)
        # Without the feed, a shared response could predate a revocation.
        coalescer = CallCoalescer(is_enabled=self.has_feed)
        nodes = self.nodes = BlockingNodes(coalescer, client_options)
        self._identifier = PerProcess(lambda: Identifier(verifier, settings, nodes))
        self._in_flight = PerProcess(InFlightRequests)
        self.async_nodes = AsyncNodes(coalescer, client_options)
        self._truncation_warning = TruncationWarning()

    def with_cookie(self, cookie: SessionCookie, *, remember: bool | None) -> Web:
        """Returns a copy that shares the connections and caches."""
        web = copy.copy(self)
        web.cookie, web.remember = cookie, remember
        return web

    @property
    def verifier(self) -> LazyVerifier:
        """The verifier, for application code. On AWS Lambda, reading this property starts the feed."""
        if self._enable_deferred_feed():
            self.request_verifier.wait_for_start()
        return self.request_verifier

    def _enable_deferred_feed(self) -> bool:
        if self._is_feed_deferred and isinstance(self.request_verifier, FeedlessVerifier):
            self.request_verifier.has_feed = True
        return self._is_feed_deferred

    @property
    def identifier(self) -> Identifier:
        """This process's credential validator."""
        return self._identifier.get()

    def begin_handler(self, state: LoginState) -> None:
        """Keeps a request's JWT current until :meth:`end_handler` is called."""
        # A test may remove its fake cluster at any time, and Cloudflare Workers have no threads.
        if not _process.fake_cluster and sys.platform != "emscripten":
            self._in_flight.get().add(state, self._renew_if_due)

    def end_handler(self, state: LoginState) -> None:
        """Stops renewing a request's JWT."""
        self._in_flight.get().discard(state)

    def _renew_if_due(self, identity: Identity) -> None:
        self.identifier.renew_if_due(self.nodes, identity)

    async def close_connections(self) -> None:
        """Closes the connections to the nodes when an event loop ends. A later request opens new ones."""
        self.nodes.close()
        await self.async_nodes.client.aclose()

    async def enter(self, request: WebRequest, nodes: Nodes) -> LoginState:
        """Authenticates a request.

        Raises:
            Unavailable: No node responded.
            RequestRefused: Another site sent the request (``cross_site_request``).
        """
        try:
            return await self._authenticate_with_fallback(request, nodes)
        except Unavailable as error:
            if self.on_outage == "reject" or self._is_forgeable(request) or self.may_log_out(request):
                raise
            return LoginState(request, outage=error)

    async def _authenticate_with_fallback(self, request: WebRequest, nodes: Nodes) -> LoginState:
        """An API key without ``sessions:read`` can check JWTs only with the feed."""
        try:
            return await self._authenticate(request, nodes)
        except CurfewError as error:
            if error.code != "insufficient_scope" or not self._enable_deferred_feed():
                raise
        if nodes is self.nodes:
            self.request_verifier.ready(TIMEOUT_SECONDS)
        else:
            await self.request_verifier.aready(TIMEOUT_SECONDS)
        return await self._authenticate(request, nodes)

    async def _authenticate(self, request: WebRequest, nodes: Nodes) -> LoginState:
        if nodes is self.nodes:
            self.request_verifier.wait_for_start()
        self._truncation_warning.check(request)
        identifier = self.identifier
        state = LoginState(request, tokens=self.cookie.found(request), memory=identifier.memory)
        state.retired_tokens = self.cookie.retired(request)
        if self.cookie.is_beyond_lax(request):
            # The development cookie is always Lax.
            state.tokens = {token: name for token, name in state.tokens.items() if self.cookie.is_of_development(name)}
            state.retired_tokens = []
        await self._authenticate_cookie(identifier, state, nodes)
        bearer = await self._bearer(request, nodes)
        if bearer is not None:
            state.presented_jwt = None if is_session_token(bearer) else bearer
            await self._authenticate_bearer(state, bearer, nodes)
        elif state.refused is not None and not self._is_forgeable(request):
            state.refused = explain_rejection(state.refused, request)
        if state.by_cookie and self._is_forgeable(request):
            self.refuse_cross_site(request)
            state.identity = state.provisional_token = None  # This path accepts logins from any site.
            state.by_cookie = False
        state.had_login = state.has_login
        state.entered_at = time.monotonic()
        return state

    async def _authenticate_cookie(self, identifier: Identifier, state: LoginState, nodes: Nodes) -> None:
        all_ended = bool(state.tokens)
        for token, name in state.tokens.items():
            try:
                identity = await identifier.by_token(nodes, token, touch=not self.is_passive(state.request))
            except TokenRefused as rejection:
                state.refused = rejection
                all_ended = all_ended and rejection.is_over
                if rejection.is_provisional and state.provisional_token is None:
                    state.provisional_token, state.by_cookie = token, True
            else:
                state.identity, state.provisional_token = identity, None
                state.by_cookie = True
                state.refused = None
                state.tokens = {token: name, **state.tokens}
                state.extended_cookie = functools.partial(self._extended_cookie, token, name)
                return
        if all_ended:
            self.delete_cookie(state)
            state.is_deleting_stale_cookie = True

    def _extended_cookie(self, token: str, name: str, state: LoginState) -> str | None:
        seconds = self.identifier.cookie_ends.take_due(key_of(token))
        return None if seconds is None else self.cookie.set(state.request, token, seconds, name)

    async def _bearer(self, request: WebRequest, nodes: Nodes) -> str | None:
        """Returns the Curfew credential in ``Authorization``. Other values are left to the application."""
        scheme, _, credential = (request.header("authorization") or "").strip().partition(" ")
        credential = credential.strip()
        if scheme.lower() != "bearer":
            return None
        return credential if is_session_token(credential) or await self.identifier.is_ours(nodes, credential) else None

    async def _authenticate_bearer(self, state: LoginState, bearer: str, nodes: Nodes) -> None:
        cookie_session_id = state.identity.session.session_id if state.identity else None
        identify = self.identifier.by_token if is_session_token(bearer) else self.identifier.by_jwt
        identity: Identity | None = None
        try:
            identity = await identify(nodes, bearer, touch=not self.is_passive(state.request))
        except LoginRequired as rejection:
            is_outdated = rejection.code in OUTDATED and not is_session_token(bearer)
            if is_outdated and session_id_in(bearer) == cookie_session_id:
                return
            state.refused = rejection
            state.bearer = bearer if is_outdated else None
            state.rejected_bearer = bearer
        else:
            if identity.session.session_id == cookie_session_id:
                return
            state.refused = None
            state.bearer = bearer
        state.identity, state.provisional_token = identity, None
        state.by_cookie = False
        state.set_cookie = None

    def refuse_cross_site(self, request: WebRequest, *, is_login: bool = True) -> None:
        """Rejects a request that another site may have forged."""
        if self.is_forged(request, is_login=is_login):
            raise cross_site_error()

    def is_forged(self, request: WebRequest, *, is_login: bool = True) -> bool:
        """Whether another site may have forged the request. ``is_login`` exempts the cross-site paths."""
        return self._is_forgeable(request) and not (is_login and request.bare_path in self.cross_site_paths)

    def _is_forgeable(self, request: WebRequest) -> bool:
        return not request.is_safe and request.is_cross_site(self.trusted_origins)

    def set_cookie(self, state: LoginState, token: str, max_age_seconds: int | None) -> None:
        """Sets the session cookie in the response, and deletes session cookies with other names."""
        self.identifier.memory.login_at = time.monotonic()
        for previous_token in state.tokens.keys() - {token}:
            self.identifier.cookie_ends.forget(key_of(previous_token))
        other_names = set(state.tokens.values()) - {self.cookie.name(state.request)}
        state.deletions = [self.cookie.delete(state.request, name) for name in sorted(other_names)]
        state.set_cookie = self.cookie.set(state.request, token, max_age_seconds)
        state.is_deleting_stale_cookie = False

    def delete_cookie(self, state: LoginState) -> None:
        """Deletes the session cookie under every name that the request used."""
        names = sorted(set(state.tokens.values())) or [self.cookie.name(state.request)]
        *state.deletions, state.set_cookie = [self.cookie.delete(state.request, name) for name in names]
        state.is_deleting_stale_cookie = False


def cross_site_error() -> RequestRefused:
    """Creates the error for a request from an untrusted site."""
    return RequestRefused(
        "another site sent this request; if you trust that site, add its origin to trusted_origins",
        code="cross_site_request",
        status=403,
    )


def check_seconds(setting: str, seconds: object) -> int | None:
    """Validates an optional lifetime."""
    if seconds is None or (type(seconds) is int and seconds > 0):
        return seconds
    raise settings_error(f"{setting} must be a whole number of seconds, and at least 1")


def _string_list(setting: str, option: object) -> list[str]:
    values = list(option) if isinstance(option, Iterable) and not isinstance(option, str) else [option]
    if not all(isinstance(value, str) for value in values):
        raise settings_error(f"{setting} must be a list of strings")
    return cast("list[str]", values)


def _normalize_origin(option: str) -> str:
    origin = option.strip().rstrip("/").lower()
    if origin == "null":
        logging.getLogger("curfew").warning(
            'any site can send the origin "null"; remove it from trusted_origins, and use cross_site_paths'
        )
    elif not _ORIGIN.fullmatch(origin):
        raise settings_error("trusted_origins takes origins such as https://app.example.com, without a path or *")
    return origin.removesuffix({"http": ":80", "https": ":443"}.get(origin.partition(":")[0], ""))


def _validate_path(option: str) -> str:
    if not re.fullmatch(r"/[^?#*\s]*", option):
        raise settings_error("cross_site_paths takes paths such as /callback, without a query string or *")
    return option
