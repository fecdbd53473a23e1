"""Internal. Decides who has sent a request, with the state that all of an application's requests share."""

import copy
import re
import sys
import threading
import time
import weakref
from typing import Unpack, cast

from .. import _process
from .._circuit_breaker import CircuitBreaker
from ..client import AsyncClient, Client
from ..errors import CurfewError, LoginRequired, Unavailable, settings_error
from ..settings import Settings, SettingsOptions
from ..verifier import LazyVerifier, decode_unverified
from .connection import TruncationWarning
from .cookie import SessionCookie, is_session_token
from .identity import OUTDATED, Identifier, LoginIncomplete, is_over
from .nodes import BlockingNodes, Nodes, log, start_renewals
from .request import WebRequest
from .responses import cross_site_error, explain_rejection
from .settings import WebOptions, WebSettings
from .state import Anonymous, Ended, Login, LoginState, Provisional, Unchecked

TIMEOUT_SECONDS = 5.0
"""Shorter than the client's default timeout, because a user is waiting."""
SWEEP_INTERVAL_SECONDS = 0.5
IDLE_SECONDS = 10.0
"""How long the thread that renews the JWTs of slow handlers waits for another request before it exits."""
_LOGOUT_PATH = re.compile("(log|sign)-?out", re.IGNORECASE)


class Web(WebSettings):
    """Framework-independent session handling for one application."""

    def __init__(self, **options: Unpack[WebOptions]) -> None:
        super().__init__(options)
        client_options = cast("SettingsOptions", {"timeout": TIMEOUT_SECONDS, **options})
        settings = Settings.load(**client_options)
        self.audience = settings.audience
        if settings.accept_seconds and not self.has_feed:
            raise settings_error('stale="accept" requires the revocation feed, which is off; remove the setting')
        verifier = self.request_verifier = LazyVerifier(**client_options)
        verifier.has_feed = self.has_feed
        breaker = _process.PerProcess(lambda: CircuitBreaker(settings.timeout, lambda: verifier.status.fresh))
        nodes = self.nodes = BlockingNodes(Client(**client_options), breaker)
        self.async_nodes = Nodes(AsyncClient(**client_options), breaker)
        memory = self.memory  # The factories must not refer to `self`, which would keep the verifier running.
        identifier = _process.PerProcess(lambda: Identifier(verifier, settings, memory.get(), nodes))
        self._identifier, self.handlers = identifier, _process.PerProcess(lambda: Handlers(identifier.get()))
        self._truncation_warning = TruncationWarning()

    async def enter(self, request: WebRequest, nodes: Nodes) -> LoginState:
        """Authenticates a request.

        Raises:
            Unavailable: No node responded.
            RequestRefused: Another site sent the request (``cross_site_request``).
        """
        state = LoginState(request, self)
        self._truncation_warning.check(request)
        if nodes is self.nodes:
            self.request_verifier.wait_for_start()
        try:
            state.login = await self.login_in_cookie(state, nodes)
            if authorization := request.header("authorization"):
                await self._apply_bearer(state, authorization, nodes)
        except CurfewError as error:
            # An API key without `sessions:read` can check JWTs only with the feed.
            if error.code == "insufficient_scope" and self._start_deferred_feed():
                if nodes is self.nodes:
                    self.request_verifier.ready(TIMEOUT_SECONDS)
                else:
                    await self.request_verifier.aready(TIMEOUT_SECONDS)
                return await self.enter(request, nodes)
            may_continue = isinstance(error, Unavailable) and self.on_outage == "continue"
            if not may_continue or self.is_forgeable(request) or self.may_log_out(request):
                raise
            state = LoginState(request, self, Unchecked(error))
        if self.is_forgeable(request):
            if state.by_cookie:
                self.refuse_cross_site(request)
                state.login, state.cookie_token = Anonymous(), None  # This path accepts logins from any site.
        elif isinstance(state.login, Ended) and state.bearer is None:
            state.login = Ended(explain_rejection(state.login.error, request))
        state.had_login = state.has_login
        return state

    async def enter_or_defer(self, request: WebRequest, nodes: Nodes) -> LoginState:
        """Like :meth:`enter`, but lets a rejected request pass the framework's other hooks, which may add CORS."""
        try:
            return await self.enter(request, nodes)
        except CurfewError as error:
            state = LoginState(request, self, Unchecked(error))
            state.refusal = state.error = error
            return state

    async def login_in_cookie(self, state: LoginState, nodes: Nodes) -> Login:
        """Returns the first of the request's sessions that is active."""
        login: Login = Anonymous()
        errors = []
        for token in self.cookie.usable(state.request):
            try:
                login = await self.identifier.by_token(nodes, token, touch=not self.is_passive(state.request))
            except LoginRequired as error:
                errors.append(error)
                if not isinstance(login, Provisional):
                    login = Provisional(token) if isinstance(error, LoginIncomplete) else Ended(error)
            else:
                break
        state.cookie_token = login.token
        if isinstance(login, Ended) and all(map(is_over, errors)):
            state.cookies.delete_session(is_stale=True)
        return login

    async def _apply_bearer(self, state: LoginState, authorization: str, nodes: Nodes) -> None:
        """A Curfew credential wins over a cookie of another session. Other values are left to the application."""
        scheme, _, bearer = map(str.strip, authorization.strip().partition(" "))
        is_token = is_session_token(bearer)
        if scheme.lower() != "bearer" or not (is_token or await self.identifier.is_ours(nodes, bearer)):
            return
        state.bearer, login = bearer, state.login
        identify = self.identifier.by_token if is_token else self.identifier.by_jwt
        try:
            login = await identify(nodes, bearer, touch=not self.is_passive(state.request))
            session_id: str | None = login.session.session_id
        except LoginRequired as error:
            is_outdated = error.code in OUTDATED and not is_token
            login, session_id = Ended(error), decode_unverified(bearer).session_id if is_outdated else None
        if state.identity is None or state.identity.session.session_id != session_id:
            state.login, state.cookie_token = login, None
            vars(state).pop("cookies", None)  # A header never deletes the cookie.

    def refuse_cross_site(self, request: WebRequest, *, is_login: bool = True) -> None:
        """Rejects a request that another site may have forged. ``is_login`` exempts the cross-site paths."""
        if self.is_forgeable(request) and not (is_login and request.path in self.cross_site_paths):
            raise cross_site_error()

    def is_forgeable(self, request: WebRequest) -> bool:
        """Whether an untrusted site has sent a request that may change something."""
        return not request.is_safe and request.is_cross_site(self.trusted_origins)

    def may_log_out(self, request: WebRequest, *, is_touched: bool = False) -> bool:
        """Whether a handler might skip a logout because an outage hides the user."""
        is_suspect = (is_touched and not request.is_safe) or _LOGOUT_PATH.search(request.path) is not None
        return is_suspect and bool(self.cookie.found(request))

    @property
    def identifier(self) -> Identifier:
        """This process's credential validator."""
        return self._identifier.get()

    @property
    def verifier(self) -> LazyVerifier:
        """The verifier, for application code. On AWS Lambda, reading this property starts the feed."""
        if self._start_deferred_feed():
            self.request_verifier.wait_for_start()
        return self.request_verifier

    def _start_deferred_feed(self) -> bool:
        is_starting = self.is_feed_deferred and not self.request_verifier.has_feed
        self.request_verifier.has_feed |= self.is_feed_deferred
        return is_starting

    def with_cookie(self, cookie: SessionCookie) -> Web:
        """Returns a copy that shares the connections and caches."""
        web = copy.copy(self)
        web.cookie = cookie
        return web

    async def close_connections(self) -> None:
        """Closes the connections to the nodes when an event loop ends. A later request opens new ones."""
        self.nodes.close()
        await self.async_nodes.client.aclose()


class Handlers:
    """The requests whose handlers are running. One thread keeps the JWTs of the slow ones current."""

    def __init__(self, identifier: Identifier) -> None:
        self._identifier = identifier
        self._states: weakref.WeakSet[LoginState] = weakref.WeakSet()
        self._lock = threading.Lock()
        self._added_at = 0.0
        # A test may remove its fake cluster at any time, and Cloudflare Workers have no threads.
        self._needs_thread = not _process.fake_cluster and sys.platform != "emscripten"

    def add(self, state: LoginState) -> None:
        """Keeps the request's JWT current until its scope closes."""
        with self._lock:
            self._states.add(state)
            self._added_at = state.request.scope.started_at
            if self._needs_thread:
                self._needs_thread = not start_renewals(self._run)

    def _run(self) -> None:
        while True:
            time.sleep(SWEEP_INTERVAL_SECONDS)
            with self._lock:
                users = [state.identity for state in self._states if state.request.scope.header is not None]
                if not users and time.monotonic() - self._added_at > IDLE_SECONDS:
                    self._needs_thread = True
                    return
            try:
                self._identifier.renew_if_due([identity for identity in users if identity])
            except Exception:
                log.exception("cannot renew a session in the background")
