"""Internal. The login state of a request."""

from __future__ import annotations

import inspect
import time
import warnings
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NoReturn

from ..errors import CurfewError, LoginRequired, StepUpRequired
from . import caching

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from .identity import Identity
    from .memory import JwtMemory
    from .request import WebRequest

HANDLER_PROMPT_SECONDS = 0.1
NODE_PROMPT_SECONDS = 1.0
"""A response that took longer deletes no cookie of an ended session: the browser may have a newer one."""


class StepUpNeeded(StepUpRequired):
    """The user must verify a factor. The response names the requirement, as RFC 9470 says."""

    def __init__(self, acr: str | None, max_age_seconds: int | None) -> None:
        super().__init__("verify another factor first", code="reauthentication_required", status=401)
        self.acr = acr
        self.max_age_seconds = max_age_seconds


@dataclass
class LoginState:
    """Who has sent a request, and what its response says about the cookie."""

    request: WebRequest
    identity: Identity | None = None
    by_cookie: bool = False
    refused: LoginRequired | None = None
    """Why a credential counted for nothing."""
    set_cookie: str | None = None
    """The header ``Set-Cookie`` that the response should have; see :meth:`cookie_for`."""
    has_begun: bool = False
    """Whether the response has begun, so that it takes no cookie."""
    calls: list[Coroutine[Any, Any, Any]] = field(default_factory=list, repr=False)
    """The calls of the session that may not have started. Without ``await``, they never do."""
    error: CurfewError | None = None
    """The last error that a handler got. Some frameworks make a response with 500 out of it."""
    tokens: dict[str, str] = field(default_factory=dict, repr=False)
    """The session tokens in the cookies, each with the name of its cookie. That of an active session is the first."""
    retired_tokens: list[str] = field(default_factory=list, repr=False)
    """The session tokens under an earlier name of the cookie. They log nobody in, and end at a login or a logout."""
    extended_cookie: Callable[[], str | None] | None = field(default=None, repr=False)
    """Returns the header ``Set-Cookie`` if the session now ends later than its cookie."""
    bearer: str | None = field(default=None, repr=False)
    """The credential in ``Authorization``, if it is one of Curfew and its session may be active."""
    presented_jwt: str | None = field(default=None, repr=False)
    """The Curfew JWT in ``Authorization``, even if it was rejected."""
    deletions: list[str] = field(default_factory=list)
    """Further headers ``Set-Cookie``, for the other names under which the request has the cookie."""
    is_tidying: bool = False
    """Whether ``set_cookie`` only deletes the cookie of a session that had ended before the request."""
    memory: JwtMemory | None = None
    arrived_at: float = field(default_factory=time.monotonic)
    entered_at: float = field(default_factory=time.monotonic)
    was_read: bool = False
    """Whether the response depends on the session."""
    was_read_for_user: bool = False
    end: CurfewError | None = None
    """Why the session has ended while its connection was open."""
    ends_cleanly: bool = False
    """Whether the connection is an event stream or a WebSocket. Their clients take no end for a complete body."""
    is_cut: bool = False
    refresh_token: str | None = field(default=None, repr=False)
    """The new refresh token that the handler must return in the response body."""
    refresh_cookies: dict[str, str] = field(default_factory=dict, repr=False)
    """The ``Set-Cookie`` headers for the refresh cookie, by cookie name."""
    has_issued_tokens: bool = False
    """Whether the response body may contain a rotating session's JWT or refresh token."""

    def read(self) -> Identity | None:
        """Returns the user, and notes that the response depends on the session."""
        self.was_read = True
        self.was_read_for_user |= self.identity is not None
        return self.identity

    def note_call(self, call: Coroutine[Any, Any, Any]) -> None:
        """Notes a call that must start before the response begins."""
        self.calls = [*filter(_has_not_started, self.calls), call]

    def begin_response(self) -> None:
        """Notes that the response begins, unless a handler has forgotten an ``await``."""
        if any(map(_has_not_started, self.calls)):
            self.refuse_missing_await()
        self.has_begun = True

    def has_unstarted_check(self) -> bool:
        """Whether a ``require`` has not started. A stream may keep other calls for later."""
        return any(getattr(call, "__name__", "") == "check" and _has_not_started(call) for call in self.calls)

    def refuse_missing_await(self) -> NoReturn:
        """Stops the response."""
        self.calls = []  # The server may still send its page for errors.
        raise RuntimeError("a call such as `require` or `logout` had no effect because its `await` is missing")

    def cookie_for(self, cache_control: str) -> str | None:
        """The header ``Set-Cookie`` for a response with this ``Cache-Control``.

        A public response stays in caches. They would delete the cookies of other users with it.
        """
        is_late = self.is_tidying and not self._can_delete_cookie()
        if self.identity is None and (is_late or caching.is_public(cache_control)):
            return None
        return self.set_cookie

    def finish(self, header: Callable[[str], str | None]) -> tuple[dict[str, str | None], list[str]]:
        """Takes the headers of the response. Returns those to set, or with ``None`` to remove, and the cookies."""
        self.begin_response()
        self.ends_cleanly = (header("content-type") or "").lower().startswith("text/event-stream")
        # The response to a logout deletes the cookie in any case, and is not public then.
        cookie = self.cookie_for(header("cache-control") or "") if self.is_tidying else self.set_cookie
        is_private = self.was_read_for_user and not caching.is_public(header("cache-control") or "")
        if cookie is None and is_private and self.by_cookie and self.extended_cookie is not None:
            cookie = self.extended_cookie()
        changes = caching.depends_on_session(header, is_private=self.was_read_for_user) if self.was_read else {}
        cookies = [*([] if cookie is None else [cookie, *self.deletions]), *self.refresh_cookies.values()]
        if not cookies and not self.has_issued_tokens:
            return changes, []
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
        self.error = self.refused or LoginRequired("log in first", code="token_missing", status=401)
        raise self.error


def _has_not_started(call: Coroutine[Any, Any, Any]) -> bool:
    return inspect.getcoroutinestate(call) == inspect.CORO_CREATED


class Visitor:
    """What a handler can read. Everything is ``None`` if nobody is logged in."""

    def __init__(self, state: LoginState) -> None:
        self.state = state

    def __bool__(self) -> bool:
        """Always true, so it cannot be used as a guard. Warns if nobody is logged in."""
        if self.user_id is None:
            warnings.warn("this session is truthy, but nobody is logged in; check its user_id", stacklevel=2)
        return True

    @property
    def user_id(self) -> str | None:
        """The user."""
        identity = self.state.read()
        return identity.session.user_id if identity else None

    @property
    def session_id(self) -> str | None:
        """The id of the session."""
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
