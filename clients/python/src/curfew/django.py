"""Sessions for Django.

Add ``"curfew.django.CurfewMiddleware"`` to ``MIDDLEWARE``. A view then finds the session of its request in
``request.curfew``. Settings can be defined in ``settings.py``: ``CURFEW = {"login_url": "/login"}``.

Names outside ``__all__`` are internal.
"""

import functools
import itertools
import logging
import sys
from collections.abc import Awaitable, Callable
from typing import Any, NoReturn, cast, overload

from asgiref.sync import iscoroutinefunction, markcoroutinefunction, sync_to_async
from django.conf import settings
from django.http import HttpRequest, HttpResponse
from django.http.response import HttpResponseBase, StreamingHttpResponse
from django.utils.asyncio import async_unsafe
from django.views import View
from django.views.decorators.csrf import csrf_exempt
from django.views.decorators.debug import sensitive_variables

from ._request_scope import within
from ._tracing import traced
from .django_sessions._request import EngineSession, EngineState
from .django_sessions._settings import engine_web
from .django_sessions._store import active_exchange, is_engine_active
from .errors import CurfewError
from .settings import settings_error
from .types import AcrName
from .web import (
    AsyncSession,
    AsyncSessionData,
    LoginState,
    PlainResponse,
    Session,
    SessionData,
    Web,
    WebRequest,
    django_cache,
    response_for_error,
)
from .web.connection import can_abort_asgi, can_abort_wsgi, reset_asgi, reset_wsgi
from .web.devices import devices as show_devices
from .web.django_cache import MayBeCached as MayBeCached
from .web.guard import Guard, callers, decorate, describe_guard_above_route, is_bound_to_its_name
from .web.nodes import run

__all__ = ["CurfewMiddleware", "DjangoSession", "Request", "devices", "login_required"]
_SHARED_WITH_NINJA: set[Any] = set()
"""Django Ninja views that the application has also guarded for another route."""


class DjangoSession(Session):
    """A request's session. For asynchronous views, each method has a variant whose name starts with ``a``."""

    def __init__(self, web: Web, state: LoginState) -> None:
        super().__init__(web, state)
        kind = EngineSession if isinstance(state, EngineState) else AsyncSession
        self.coroutines = kind(web, state, web.nodes)
        session = self.for_asyncio = kind(web, state, web.async_nodes)
        self.alogin = session.login
        self.arefresh = session.refresh
        self.alogout = session.logout
        self.alogout_everywhere = session.logout_everywhere
        self.arequire = session.require
        self.aextend = session.extend
        self.aadd_factor = session.add_factor
        self.achange = session.change
        self.aswitch_to = session.switch_to
        self.aended = session.ended
        self.refusal: CurfewError | None = None
        """The error that prevents the request from reaching its view."""

    @property
    @async_unsafe
    def data(self) -> SessionData:
        """The values stored with the session, such as a cart."""
        return super().data

    @property
    def adata(self) -> AsyncSessionData:
        """The same as :attr:`data`, for asynchronous views."""
        return self.for_asyncio.data

    @property
    @async_unsafe
    def ended(self) -> bool:
        """Whether the session has ended or can't be confirmed. Check this before each chunk of a streaming response."""
        return super().ended

    login = sensitive_variables()(async_unsafe(Session.login))  # Error reports must not show the ID token.
    refresh = sensitive_variables()(async_unsafe(Session.refresh))
    logout = sensitive_variables()(async_unsafe(Session.logout))
    logout_everywhere = async_unsafe(Session.logout_everywhere)
    require = async_unsafe(Session.require)
    extend = async_unsafe(Session.extend)
    add_factor = async_unsafe(Session.add_factor)
    change = async_unsafe(Session.change)
    switch_to = async_unsafe(Session.switch_to)


class Request(HttpRequest):
    """A request that has passed the middleware, for type hints."""

    curfew: DjangoSession


class CurfewMiddleware:
    """Authenticates requests and renews sessions. It supports both synchronous and asynchronous views."""

    sync_capable = True
    async_capable = True

    def __init__(self, get_response: Callable[[HttpRequest], Any]) -> None:
        self._has_engine = is_engine_active()
        self._get_response = _with_engine(get_response) if self._has_engine else get_response
        self._web = engine_web() if self._has_engine else Web(**getattr(settings, "CURFEW", {}))
        django_cache.exclude_personalized_pages()
        if self._web.check_caches:
            django_cache.check()
        self._is_async = iscoroutinefunction(get_response)
        if self._is_async:
            markcoroutinefunction(self)

    def __call__(self, request: HttpRequest) -> HttpResponseBase | Awaitable[HttpResponseBase]:
        """Serves a request."""
        if self._is_async:
            return self._serve_traced(request)
        with traced(request.headers.get):
            return self._serve_blocking(request)

    async def _serve_traced(self, request: HttpRequest) -> HttpResponseBase:
        with traced(request.headers.get):
            return await self._serve(request)

    def _serve_blocking(self, request: HttpRequest) -> HttpResponseBase:
        try:
            curfew_request = self._attach_session(request, run(self._web.enter(_request(request), self._web.nodes)))
        except CurfewError as error:
            curfew_request = self._attach_rejected_session(request, error)
        self._web.begin_handler(curfew_request.curfew.state)
        try:
            with within(curfew_request.curfew.state.request.scope):
                return self._finish_response(curfew_request, self._get_response(request))
        finally:
            self._web.end_handler(curfew_request.curfew.state)

    async def _serve(self, request: HttpRequest) -> HttpResponseBase:
        try:
            curfew_request = self._attach_session(
                request, await self._web.enter(_request(request), self._web.async_nodes)
            )
        except CurfewError as error:
            curfew_request = self._attach_rejected_session(request, error)
        self._web.begin_handler(curfew_request.curfew.state)
        try:
            with within(curfew_request.curfew.state.request.scope):
                return self._finish_response(curfew_request, await self._get_response(request))
        finally:
            self._web.end_handler(curfew_request.curfew.state)

    def _attach_session(self, request: HttpRequest, state: LoginState) -> Request:
        curfew_request = cast("Request", request)
        curfew_request.curfew = DjangoSession(self._web, EngineState(request, state) if self._has_engine else state)
        return curfew_request

    def _attach_rejected_session(self, request: HttpRequest, error: CurfewError) -> Request:
        """Lets a rejected request continue anonymously, so that other middleware adds CORS headers to the error."""
        state = LoginState(_request(request), error=error)
        if response_for_error(error, state.request) is None:
            raise error
        curfew_request = self._attach_session(request, state)
        curfew_request.curfew.refusal = error
        return curfew_request

    def process_view(self, request: Request, view: object = None, *_: object) -> HttpResponseBase | None:
        """Stops a rejected request before it reaches its view."""
        for shared in tuple(_SHARED_WITH_NINJA):  # `view = login_required(view)` is detectable only after import.
            _reject_guard_above_route(shared)
        if rest_framework := sys.modules.get("curfew.rest_framework"):
            rest_framework.refuse_unread_permission(view)
        rejection = request.curfew.refusal
        return None if rejection is None else self.process_exception(request, rejection)

    def process_exception(self, request: HttpRequest, exception: Exception) -> HttpResponseBase | None:
        """Converts an uncaught Curfew error into a response."""
        if not isinstance(exception, CurfewError):
            return None
        response = response_for_error(exception, _request(request), self._web.login_url)
        return None if response is None else _response(response)

    def _finish_response(self, request: Request, response: HttpResponseBase) -> HttpResponseBase:
        session = request.curfew
        state = request.curfew.state
        error = session.refusal or (state.error if response.status_code == 500 else None)
        if (
            rejection := error and self.process_exception(request, error)
        ) and rejection.status_code != response.status_code:
            for name, value in response.items():
                if name.lower().startswith(("access-control-", "vary")):
                    rejection[name] = value
            response = rejection
        changes, cookies = state.finish(response.headers.get)
        for name, new_value in changes.items():
            del response[name]
            if new_value is not None:
                response[name] = new_value
        for cookie in cookies:
            _set_cookie(response, cookie)
        # Don't wrap files that are the same for all users, so that the server can use its fast path.
        needs_watch = isinstance(response, StreamingHttpResponse) and (
            state.was_read or "Content-Length" not in response
        )
        if needs_watch and state.has_login:
            stream = cast("Any", response)
            until_ended = session.for_asyncio.until_ended if stream.is_async else session.until_ended
            stream.streaming_content = until_ended(stream.streaming_content)
        return response


def _with_engine(get_response: Callable[[HttpRequest], Any]) -> Callable[[Any], Any]:
    """Opens Django's session before the view, and saves it afterward. A logout applies even if the view fails."""

    def serve(request: Any) -> Any:
        session, status = request.curfew, 500
        with active_exchange.set(session.state.exchange):
            try:
                _run_or_reject(session, session.state.open)
                status = (response := get_response(request)).status_code
            finally:
                _run_or_reject(session, session.state.close, status)
        return response

    async def serve_async(request: Any) -> Any:
        session, status = request.curfew, 500
        with active_exchange.set(session.state.exchange):
            try:
                await sync_to_async(_run_or_reject)(session, session.state.open)
                status = (response := await get_response(request)).status_code
            finally:
                await sync_to_async(_run_or_reject)(session, session.state.close, status)
        return response

    return serve_async if iscoroutinefunction(get_response) else serve


def _run_or_reject(session: DjangoSession, step: Callable[..., None], *arguments: object) -> None:
    try:
        step(*arguments)
    except CurfewError as error:
        if response_for_error(error, session.state.request) is None:
            raise
        session.refusal = error


@overload
def login_required[V: Callable[..., Any]](
    view: V, *, acr: AcrName | None = None, max_age_seconds: int | None = None
) -> V: ...
@overload
def login_required[V: Callable[..., Any]](
    *, acr: AcrName | None = None, max_age_seconds: int | None = None
) -> Callable[[V], V]: ...
def login_required(
    view: Any = None, *, acr: AcrName | None = None, max_age_seconds: int | None = None, **unknown: NoReturn
) -> Any:
    """Restricts a view or view class to logged-in users. Takes the same options as ``require``."""
    return decorate(functools.partial(_protect, Guard.of(acr, max_age_seconds, unknown)), view)


def _set_cookie(response: HttpResponseBase, header: str) -> None:
    response.cookies.load(header)  # Django's test client reads only `response.cookies`.


def _protect(guard: Guard, view: Any) -> Any:
    if (
        "ninja" in sys.modules
        and any(hasattr(view, marker) for marker in _ninja_route_markers())
        and not _is_called_by_ninja()
    ):
        _reject_guard_above_route(view)
        _SHARED_WITH_NINJA.add(view)
    if isinstance(view, type):
        as_view = cast("Any", view).as_view.__func__
        cast("Any", view).as_view = classmethod(lambda *args, **options: _protect(guard, as_view(*args, **options)))
        return view

    def guarded(request: HttpRequest, *arguments: Any, **options: Any) -> Any:
        run(session_of(request).coroutines.check(guard))
        return view(request, *arguments, **options)

    async def guarded_async(request: HttpRequest, *arguments: Any, **options: Any) -> Any:
        await session_of(request).for_asyncio.check(guard)
        return await view(request, *arguments, **options)

    return functools.wraps(view)(guarded_async if iscoroutinefunction(view) else guarded)


def _reject_guard_above_route(view: Any) -> None:
    if not is_bound_to_its_name(view):
        raise settings_error(describe_guard_above_route(view))


def _is_called_by_ninja() -> bool:
    """Detects Ninja's ``add_decorator``, which does use the guarded view. Modules that Ninja imports don't count."""
    since_import = itertools.takewhile(lambda frame: frame.f_code.co_name != "<module>", callers())
    return any(str(frame.f_globals.get("__name__")).startswith("ninja.") for frame in since_import)


@functools.cache
def _ninja_route_markers() -> frozenset[str]:
    """Returns the attributes that Ninja sets on a registered view. A guard added after that is bypassed."""

    def view(request: HttpRequest) -> None:
        pass

    sys.modules["ninja"].Router().get("/")(view)
    if not vars(view):
        logging.getLogger("curfew").warning(
            "with this version of Django Ninja, a guard above a route cannot be detected and guards nothing; "
            "check that each login_required is below its route decorator"
        )
    return frozenset(vars(view))


def session_of(request: object) -> DjangoSession:
    """Returns the session of a request."""
    session = getattr(request, "curfew", None)
    if not isinstance(session, DjangoSession):
        if isinstance(request, View):
            raise RuntimeError("login_required cannot guard a method; write `@method_decorator(login_required)`")
        raise RuntimeError("this request did not pass through curfew.django.CurfewMiddleware; add it to MIDDLEWARE")
    return session


@csrf_exempt  # The middleware rejects cross-site requests.
def devices(request: Request) -> HttpResponse:
    """The "Your devices" page: ``path("devices", devices)``."""
    return _response(run(show_devices(session_of(request).coroutines, request.body)))


def _request(request: HttpRequest) -> WebRequest:
    scope = getattr(request, "scope", {})
    return WebRequest(
        method=request.method or "GET",
        scheme=request.scheme or "http",
        host=request.get_host(),
        path=request.get_full_path(),
        client=request.META.get("REMOTE_ADDR"),
        header=request.headers.get,
        http_version=scope.get("http_version") or request.META.get("SERVER_PROTOCOL", "").removeprefix("HTTP/"),
        reset=functools.partial(reset_asgi, scope) if scope else functools.partial(reset_wsgi, request.META),
        can_abort=functools.partial(can_abort_asgi, scope)
        if scope
        else functools.partial(can_abort_wsgi, request.META),
    )


def _response(response: PlainResponse) -> HttpResponse:
    return HttpResponse(response.body, status=response.status, headers=response.headers)
