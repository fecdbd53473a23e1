"""Internal. Who has sent a request, and what its response must therefore contain."""

import functools
import inspect
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Any, Concatenate, NoReturn

from .._request_scope import Header, within
from ..errors import CurfewError, LoginRequired
from ..verified import VerifiedSession
from .cookie import Cookies
from .memory import Lifetime
from .nodes import Nodes, Steps, run
from .request import WebRequest
from .responses import NEVER_STORED, cache_headers, is_public
from .settings import WebSettings


class Anonymous:
    """The request has no credential, or has just logged out."""

    token = None


@dataclass(repr=False, slots=True)
class LoggedIn:
    """The request has a user."""

    session: VerifiedSession
    jwt: str
    token: str | None
    """The session token; ``None`` if the request had only a JWT."""


@dataclass(repr=False)
class Provisional:
    """The session's user was guessed. Its token reaches the session's data, but passes no guard."""

    token: str
    user_id: str | None = None
    """Unknown until the data is read."""


@dataclass
class Ended:
    """The request's credential was rejected."""

    error: LoginRequired
    token = None


@dataclass
class Unchecked:
    """The credentials couldn't be checked, so the request may have a session that is not known here."""

    error: CurfewError
    token = None


type Login = Anonymous | LoggedIn | Provisional | Ended | Unchecked


class Phase(Enum):
    """How far the response has progressed. Only the first phase can set cookies."""

    HANDLER = "handler"
    BODY = "body"
    EVENTS = "events"
    """An event stream or a WebSocket, whose client doesn't mistake a close for a complete body."""
    ABORTED = "aborted"


class Framework:
    """The framework's session object, which takes part in logins and logouts. This one stands for none."""

    def login_defaults(self, user_id: str, options: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the lifetimes and the values that a login starts with."""
        return {}

    def on_login(self, *, has_own_lifetime: bool) -> None:
        """Follows a login. Its own options may have determined the cookie's lifetime."""

    def on_logout(self) -> None:
        """Follows a logout."""


class LoginState:
    """A request's login, and what its handler has done with it. Most requests keep the defaults."""

    phase = Phase.HANDLER
    framework = Framework()
    cookie_token: str | None = None
    """The token that the browser's cookie presents, or receives with this response."""
    bearer: str | None = None
    """The Curfew credential in ``Authorization``, even if it was rejected."""
    had_login = False
    login_changes = 0
    """The number of logins and logouts in this request."""
    was_read = False
    was_read_for_user = False
    """These two record whether the response depends on the session, and on one user's."""
    refusal: CurfewError | None = None
    """The error that keeps the request from reaching its handler."""
    error: CurfewError | None = None
    """The last error raised in a handler. Some frameworks turn it into a 500 response."""
    end: CurfewError | None = None
    """Why the open connection must close: the session has ended, or nothing confirms it."""
    lifetime: Lifetime | None = None
    """The login's cookie, as a node last described it during this request."""
    data: tuple[str | None, dict[str, str]] | None = None
    """The session or browser whose data was last read, and its entries."""
    has_written_data = False
    repeat_login: tuple[int, Callable[[Nodes, Any], Steps[None]]] | None = None
    """The request's number of writes after its login, and a function that repeats the login with data changes.

    A follower that is cut off between two log entries would serve a login without the values that restrict it. A write
    that directly follows a login therefore replaces it, unless the handler has seen what a repetition would invalidate.
    """
    _calls: tuple[Steps[Any], ...] = ()
    """Session calls that may not have started, tracked to detect a missing ``await``."""

    def __init__(self, request: WebRequest, settings: WebSettings | None = None, login: Login | None = None) -> None:
        self.request, self.settings, self.login = request, settings or WebSettings({}), login or Anonymous()
        self.data_lock = threading.Lock()

    @functools.cached_property
    def cookies(self) -> Cookies:
        """The other cookies of the request, and those of its response."""
        return Cookies(self.settings.cookie, self.request, self.settings.memory.get())

    @property
    def identity(self) -> LoggedIn | None:
        """The user. Unlike :meth:`read`, this doesn't affect the response."""
        return login if isinstance(login := self.login, LoggedIn) else None

    @property
    def user_id(self) -> str | None:
        """The ID of the user, even a guessed one."""
        if isinstance(login := self.login, Provisional):
            return login.user_id
        return login.session.user_id if isinstance(login, LoggedIn) else None

    @property
    def refused(self) -> LoginRequired | None:
        """Why the credential was rejected."""
        return login.error if isinstance(login := self.login, Ended) else None

    @property
    def has_login(self) -> bool:
        """Whether a revocation of some user would affect this request."""
        return isinstance(self.login, (LoggedIn, Provisional))

    @property
    def by_cookie(self) -> bool:
        """Whether the login is the one in the session cookie."""
        return self.cookie_token is not None and self.cookie_token == self.login.token

    @property
    def has_begun(self) -> bool:
        """Whether the response has started."""
        return self.phase is not Phase.HANDLER

    def read(self) -> LoggedIn | None:
        """Returns the user and records that the response depends on the session."""
        self.was_read = True
        # An unchecked request may have a user, so caches must not store its response as the anonymous page.
        self.was_read_for_user |= not isinstance(self.login, (Anonymous, Ended))
        return self.identity

    def expose(self) -> LoggedIn | None:
        """Like :meth:`read`, for a handler that takes the session's ID or a credential."""
        self.repeat_login = None
        return self.read()

    def logged_in(self) -> LoggedIn:
        """Returns the user, or raises the error that a guard responds with."""
        if (identity := self.read()) is not None:
            return identity
        self.error = login.error if isinstance(login := self.login, (Ended, Unchecked)) else login_required()
        raise self.error

    def require_checked_credentials(self) -> None:
        """Raises during an outage."""
        if isinstance(login := self.login, Unchecked):
            raise login.error

    def finish(self, header: Header) -> tuple[Mapping[str, str | None], list[str]]:
        """Starts the response. Returns its header changes (``None`` removes a header) and its cookies."""
        content_type, control = header("content-type") or "", header("cache-control") or ""
        self.begin_response(Phase.EVENTS if content_type.lower().startswith("text/event-stream") else Phase.BODY)
        vary, has_user = header("vary") or "", self.had_login or self.has_login
        changes = cache_headers(content_type, control, vary, self.was_read, self.was_read_for_user, has_user)
        is_private = self.was_read_for_user and not is_public(control)
        if is_private and (token := self.cookie_token) and self.by_cookie:
            entry = self.settings.memory.get().find(token)
            if (seconds := entry.extension) is not None and not self.cookies.session:
                entry.extension, self.cookies.session = None, [self.cookies.restart(token, seconds)]
        if (url := self.settings.login_url) and (header("location") or "").partition("?")[0] == url.partition("?")[0]:
            self.cookies.ensure_browser_id()
        if "cookies" not in vars(self):
            return changes, []
        cookies, is_secret = self.cookies.finish(is_public=is_public(control), is_private=is_private)
        return {**changes, **NEVER_STORED} if is_secret else changes, cookies

    def begin_response(self, phase: Phase = Phase.BODY) -> None:
        """Marks the response as started, or raises if a handler is missing an ``await``."""
        if any(map(_has_not_started, self._calls)):
            self.refuse_missing_await()
        self.phase, self.request.scope.is_ordered = phase, False

    def track_call[T](self, call: Steps[T]) -> Steps[T]:
        """Records a call that must start before the response does."""
        self._calls = (*filter(_has_not_started, self._calls), call)
        return call

    def has_unstarted_check(self) -> bool:
        """Whether a ``require`` call has not started. Streams may defer other calls."""
        return any(getattr(call, "__name__", "") == "check" and _has_not_started(call) for call in self._calls)

    def refuse_missing_await(self) -> NoReturn:
        """Raises the error for a missing ``await``."""
        self._calls = ()  # Lets the server send its error page.
        raise RuntimeError("a call such as `require` or `logout` had no effect because its `await` is missing")


def login_required(message: str = "log in first", code: str = "token_missing") -> LoginRequired:
    """Creates the error for a missing or rejected credential."""
    return LoginRequired(message, code=code, status=401)


def tracked[**P, T](method: Callable[Concatenate[Any, P], Steps[T]]) -> Callable[Concatenate[Any, P], Steps[T]]:
    """Decorates a method that handlers call, so that the response can report its error or a missing ``await``."""

    @functools.wraps(method)
    async def call(owner: Any, /, *arguments: P.args, **options: P.kwargs) -> T:
        try:
            with within(owner.state.request.scope):  # The handler may be using another request's thread.
                return await method(owner, *arguments, **options)
        except CurfewError as error:
            owner.state.error = error
            raise

    @functools.wraps(method)
    def start(owner: Any, /, *arguments: P.args, **options: P.kwargs) -> Any:
        return owner.state.track_call(call(owner, *arguments, **options))

    return inspect.markcoroutinefunction(start)  # Background tasks check this before they await a call.


def blocking[**P, T](method: Callable[Concatenate[Any, P], Steps[T]]) -> Callable[Concatenate[Any, P], T]:
    """Derives a method for threads from the one with the same name in the owner's ``coroutines``."""

    @functools.wraps(method, updated=())
    def call(owner: Any, /, *arguments: P.args, **options: P.kwargs) -> Any:
        return run(getattr(owner.coroutines, method.__name__)(*arguments, **options))

    return call


def _has_not_started(call: Steps[Any]) -> bool:
    return inspect.getcoroutinestate(call) == inspect.CORO_CREATED
