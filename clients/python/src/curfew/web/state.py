"""Internal. The login state of a request."""

import inspect
import threading
import time
import warnings
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any, NoReturn

from ..errors import CurfewError, EndReason, LoginRequired, StepUpRequired
from ..types import Session
from . import caching
from ._browser_cookie import BrowserCookie
from .identity import Identity
from .memory import JwtMemory
from .request import WebRequest

HANDLER_PROMPT_SECONDS = 0.1
NODE_PROMPT_SECONDS = 1.0
"""Slower responses don't delete an ended session's cookie, because the browser may have a newer one."""


class StepUpNeeded(StepUpRequired):
    """The user must verify a factor. The response states the requirement (RFC 9470)."""

    def __init__(self, acr: str | None, max_age_seconds: int | None, claims: dict[str, Any]) -> None:
        current = f"the session has level {claims.get('acr')} (methods: {', '.join(claims.get('amr', ())) or 'none'})"
        age = "" if max_age_seconds is None else f" within the last {max_age_seconds} seconds"
        message = f"{current}, but {acr or 'a factor'} is required{age}; verify another factor first"
        super().__init__(message, code="reauthentication_required", status=401)
        self.acr = acr
        self.max_age_seconds = max_age_seconds


@dataclass
class LoginState:
    """A request's user and the cookie changes for its response."""

    request: WebRequest
    identity: Identity | None = None
    provisional_token: str | None = field(default=None, repr=False)
    """The token of a session whose user was guessed. It reaches the session's data, but is not an identity."""
    had_login: bool = False
    """Whether the request arrived with a login."""
    login_changes: int = 0
    """The number of logins and logouts in this request."""
    login_defaults: Callable[[], dict[str, Any]] = dict
    """Returns the login options that follow from the framework's session settings."""
    on_login: Callable[[], object] = bool
    on_logout: Callable[[], object] = bool
    """These two update the framework's session object."""
    follows_framework: bool = True
    """False after a login whose own options determine the cookie's lifetime."""
    stored: Session | None = field(default=None, repr=False)
    """The login as a node last described it during this request."""
    by_cookie: bool = False
    refused: LoginRequired | None = None
    """Why the credential was rejected."""
    set_cookie: str | None = None
    """The pending ``Set-Cookie`` value. See :meth:`cookie_for`."""
    renewed_cookie: str | None = field(default=None, repr=False)
    """A ``Set-Cookie`` value that only restarts the cookie's lifetime."""
    has_begun: bool = False
    """Whether the response has started, after which no cookie can be set."""
    calls: list[Coroutine[Any, Any, Any]] = field(default_factory=list, repr=False)
    """Session calls that may not have started, tracked to detect a missing ``await``."""
    error: CurfewError | None = None
    """The last error raised in a handler. Some frameworks turn it into a 500 response."""
    tokens: dict[str, str] = field(default_factory=dict, repr=False)
    """Maps each session token to its cookie name. The active session's token comes first."""
    retired_tokens: list[str] = field(default_factory=list, repr=False)
    """Tokens under the cookie's previous name. They don't authenticate, and a login or logout revokes them."""
    extended_cookie: Callable[[LoginState], str | None] | None = field(default=None, repr=False)
    """Returns a ``Set-Cookie`` value if the session now outlasts its cookie."""
    bearer: str | None = field(default=None, repr=False)
    """The Curfew credential in ``Authorization``, if its session may be active."""
    presented_jwt: str | None = field(default=None, repr=False)
    """The Curfew JWT in ``Authorization``, even if it was rejected."""
    deletions: list[str] = field(default_factory=list)
    """``Set-Cookie`` values that delete session cookies with other names."""
    is_deleting_stale_cookie: bool = False
    """Whether ``set_cookie`` only deletes the cookie of a session that has ended without a logout."""
    memory: JwtMemory | None = None
    arrived_at: float = field(default_factory=time.monotonic)
    entered_at: float = field(default_factory=time.monotonic)
    was_read: bool = False
    """Whether the response depends on the session."""
    was_read_for_user: bool = False
    end: CurfewError | None = None
    """Why the open connection must close: the session has ended, or nothing confirms it."""
    ends_cleanly: bool = False
    """True for event streams and WebSockets, whose clients don't mistake a close for a complete body."""
    is_aborted: bool = False
    refresh_token: str | None = field(default=None, repr=False)
    """The new refresh token that the handler must return in the response body."""
    refresh_cookies: dict[str, str] = field(default_factory=dict, repr=False)
    """The ``Set-Cookie`` headers for the refresh cookie, by cookie name."""
    has_issued_tokens: bool = False
    """Whether the response body may contain a rotating session's JWT or refresh token."""
    outage: CurfewError | None = None
    """Why the credentials couldn't be checked, if the request continued regardless."""
    rejected_bearer: str | None = field(default=None, repr=False)
    """The Curfew credential in ``Authorization``, if it was rejected."""
    browser: BrowserCookie | None = field(default=None, repr=False)
    data_cache: tuple[str | None, dict[str, str]] | None = field(default=None, repr=False)
    """The session or browser whose data was last read, and its entries."""
    has_written_data: bool = False
    data_lock: threading.Lock = field(default_factory=threading.Lock)

    @property
    def has_login(self) -> bool:
        """Whether a revocation of some user would affect this request."""
        return self.identity is not None or self.provisional_token is not None

    def require_checked_credentials(self) -> None:
        """Raises during an outage, in which the request may have a session that is not recorded here."""
        if self.outage is not None:
            raise self.outage

    def read(self) -> Identity | None:
        """Returns the user and records that the response depends on the session."""
        self.was_read = True
        # An unchecked request may have a user, so caches must not store its response as the anonymous page.
        self.was_read_for_user |= self.has_login or self.outage is not None
        return self.identity

    def track_call(self, call: Coroutine[Any, Any, Any]) -> None:
        """Records a call that must start before the response does."""
        self.calls = [*filter(_has_not_started, self.calls), call]

    def begin_response(self) -> None:
        """Marks the response as started, or raises if a handler is missing an ``await``."""
        if any(map(_has_not_started, self.calls)):
            self.refuse_missing_await()
        self.has_begun = True
        if self.request.scope is not None:
            self.request.scope.has_responded = True

    def has_unstarted_check(self) -> bool:
        """Whether a ``require`` call has not started. Streams may defer other calls."""
        return any(getattr(call, "__name__", "") == "check" and _has_not_started(call) for call in self.calls)

    def refuse_missing_await(self) -> NoReturn:
        """Raises the error for a missing ``await``."""
        self.calls = []  # Lets the server send its error page.
        raise RuntimeError("a call such as `require` or `logout` had no effect because its `await` is missing")

    def cookie_for(self, cache_control: str) -> str | None:
        """Returns the ``Set-Cookie`` value for a response with this ``Cache-Control``.

        A public response doesn't delete the cookie, because a cache would replay the deletion to other users.
        """
        is_late = self.is_deleting_stale_cookie and not self._can_delete_cookie()
        if (self.identity is None or self.is_deleting_stale_cookie) and (is_late or caching.is_public(cache_control)):
            return None
        return self.set_cookie

    def finish(self, header: Callable[[str], str | None]) -> tuple[dict[str, str | None], list[str]]:
        """Returns the response's header changes (``None`` removes a header) and its cookies."""
        self.begin_response()
        self.ends_cleanly = (header("content-type") or "").lower().startswith("text/event-stream")
        # A logout always deletes the cookie, which makes the response uncacheable.
        cookie = self.cookie_for(header("cache-control") or "") if self.is_deleting_stale_cookie else self.set_cookie
        is_private = self.was_read_for_user and not caching.is_public(header("cache-control") or "")
        if cookie is None and is_private and self.by_cookie and self.extended_cookie is not None:
            cookie = self.extended_cookie(self)
        changes = caching.depends_on_session(header, is_private=self.was_read_for_user) if self.was_read else {}
        if (self.had_login or self.has_login) and caching.is_page_without_policy(header):
            changes["Cache-Control"] = "private, no-store"  # The Back button would show the page after a logout.
        cookies = [*(self.browser.finish(header("location")) if self.browser else ()), *self.refresh_cookies.values()]
        if cookie is not None:  # Some gateways keep only the last `Set-Cookie` header.
            cookies += [*self.deletions, cookie]
        if not cookies and not self.has_issued_tokens:
            return changes, [self.renewed_cookie] if self.renewed_cookie and is_private else []
        if cookie is None and self.renewed_cookie:
            cookies.append(self.renewed_cookie)
        return {**changes, **caching.NEVER_STORED}, cookies

    def _can_delete_cookie(self) -> bool:
        return (
            not self.request.is_from_script
            and time.monotonic() - self.entered_at <= HANDLER_PROMPT_SECONDS
            and self.entered_at - self.arrived_at <= NODE_PROMPT_SECONDS
            and (self.memory is None or self.memory.login_at < self.arrived_at)
        )

    def logged_in(self) -> Identity:
        """Returns the user, or raises :class:`~curfew.LoginRequired`."""
        if (identity := self.read()) is not None:
            return identity
        self.error = self.outage or self.refused or LoginRequired("log in first", code="token_missing", status=401)
        raise self.error


def _has_not_started(call: Coroutine[Any, Any, Any]) -> bool:
    return inspect.getcoroutinestate(call) == inspect.CORO_CREATED


class SessionAttributes:
    """A session's read-only attributes. Each is ``None`` if nobody is logged in."""

    def __init__(self, state: LoginState) -> None:
        self.state = state

    def __bool__(self) -> bool:
        """Always true, so it cannot be used as a guard. Warns if nobody is logged in."""
        if self.user_id is None:
            warnings.warn("this session is truthy, but nobody is logged in; check its user_id", stacklevel=2)
        return True

    @property
    def user_id(self) -> str | None:
        """The user ID."""
        identity = self.state.read()
        return identity.session.user_id if identity else None

    @property
    def is_unavailable(self) -> bool:
        """Whether ``user_id`` is ``None`` because no node could check the session. See the ``on_outage`` setting."""
        return self.state.read() is None and self.state.outage is not None

    @property
    def end_reason(self) -> EndReason | None:
        """Why the request's credential was rejected or its stream ended, for your log. Otherwise ``None``."""
        error = self.state.end or self.state.refused
        return None if error is None or error.code == "token_missing" else error.end_reason or EndReason(error.code)

    @property
    def session_id(self) -> str | None:
        """The session ID."""
        identity = self.state.read()
        return identity.session.session_id if identity else None

    @property
    def claims(self) -> dict[str, Any] | None:
        """All claims of the JWT."""
        identity = self.state.read()
        return identity.session.claims if identity else None

    @property
    def jwt(self) -> str | None:
        """The current JWT, for calls to other services."""
        identity = self.state.read()
        return identity.jwt if identity else None

    @property
    def session_token(self) -> str | None:
        """The session token, for clients that keep no cookies. It is a secret: do not log it."""
        identity = self.state.read()
        return identity.token if identity else None

    @property
    def refresh_token(self) -> str | None:
        """In body mode, the refresh token that ``login``, ``refresh``, or ``add_factor`` has just issued.

        It is ``None`` if the client must keep its current token, and always in cookie mode. Do not log it.
        """
        return self.state.refresh_token

    @property
    def actor(self) -> str | None:
        """The staff member who is impersonating the user."""
        act = (self.claims or {}).get("act")
        return str(act["sub"]) if isinstance(act, dict) and "sub" in act else None
