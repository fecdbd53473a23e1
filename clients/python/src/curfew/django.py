"""Sessions for Django.

Add ``"curfew.django.CurfewMiddleware"`` to ``MIDDLEWARE``. A view then finds the session of its request in
``request.curfew``. Settings can be defined in ``settings.py``: ``CURFEW = {"login_url": "/login"}``.

Names outside ``__all__`` are internal.
"""

import functools
import itertools
import operator
import sys
import weakref
from collections.abc import Callable
from typing import Any, Concatenate, cast

from asgiref.sync import iscoroutinefunction, markcoroutinefunction
from django.conf import settings
from django.http import HttpRequest, HttpResponse
from django.utils.asyncio import async_unsafe
from django.views import View
from django.views.decorators.csrf import csrf_exempt
from django.views.decorators.debug import sensitive_variables

from .django_sessions._request import EngineSession, EngineState, call_django
from .django_sessions._settings import engine_web
from .django_sessions._store import active_exchange, is_engine_active
from .errors import CurfewError, settings_error
from .web import AsyncSession, AsyncSessionData, LoginState, Session, Web, WebRequest, caches, response_for_error
from .web.devices import show_devices
from .web.guard import Guard, callers, describe_guard_above_route, guard_decorator, is_bound_to_its_name
from .web.nodes import log, run

__all__ = ["CurfewMiddleware", "DjangoSession", "Request", "devices", "login_required"]
_SHARED_WITH_NINJA: set[Any] = set()
"""Django Ninja views that the application has also guarded for another route."""


def _for_asyncio[**P, T](method: Callable[Concatenate[Any, P], T]) -> Callable[Concatenate[Any, P], T]:
    return cast("Any", property(operator.attrgetter(f"for_asyncio.{method.__name__}")))  # type: ignore[no-any-return]


class DjangoSession(Session):
    """A request's session. For asynchronous views, each method has a variant whose name starts with ``a``."""

    def __init__(self, web: Web, state: LoginState) -> None:
        super().__init__(web, state)
        kind = EngineSession if isinstance(state, EngineState) else AsyncSession
        self.for_threads, self.for_asyncio = kind(web, state, web.nodes), kind(web, state, web.async_nodes)

    @property
    @async_unsafe
    def coroutines(self) -> AsyncSession:
        """Internal. Every method that blocks uses this, and therefore raises in an asynchronous view."""
        return self.for_threads

    @property
    def adata(self) -> AsyncSessionData:
        """The same as :attr:`data`, for asynchronous views."""
        return self.for_asyncio.data

    login = sensitive_variables()(Session.login)  # Error reports must not show the ID token.
    refresh = sensitive_variables()(Session.refresh)
    logout = sensitive_variables()(Session.logout)
    alogin = _for_asyncio(AsyncSession.login)
    arefresh = _for_asyncio(AsyncSession.refresh)
    alogout = _for_asyncio(AsyncSession.logout)
    alogout_everywhere = _for_asyncio(AsyncSession.logout_everywhere)
    arequire = _for_asyncio(AsyncSession.require)
    aextend = _for_asyncio(AsyncSession.extend)
    aadd_factor = _for_asyncio(AsyncSession.add_factor)
    achange = _for_asyncio(AsyncSession.change)
    aswitch_to = _for_asyncio(AsyncSession.switch_to)
    aended = _for_asyncio(AsyncSession.ended)


class Request(HttpRequest):
    """A request that has passed the middleware, for type hints."""

    curfew: DjangoSession


class CurfewMiddleware:
    """Authenticates requests and renews sessions. It supports both synchronous and asynchronous views."""

    sync_capable = True
    async_capable = True

    def __init__(self, get_response: Callable[[HttpRequest], Any]) -> None:
        self._has_engine, self._get_response = is_engine_active(), get_response
        self._web = engine_web() if self._has_engine else Web(**getattr(settings, "CURFEW", {}))
        caches.patch_django(should_check=self._web.check_caches)
        self._is_async = iscoroutinefunction(get_response)
        self._nodes = self._web.async_nodes if self._is_async else self._web.nodes
        if self._is_async:
            markcoroutinefunction(self)

    def __call__(self, request: HttpRequest) -> Any:
        """Serves a request."""
        return self._serve(request) if self._is_async else run(self._serve(request))

    async def _serve(self, request: Any) -> Any:
        web, web_request = self._web, _request(request)
        with web_request.scope:
            state = await web.enter_or_defer(web_request, self._nodes)
            if state.refusal and response_for_error(state.refusal, web_request) is None:
                raise state.refusal
            request.curfew = DjangoSession(web, EngineState(request, state) if self._has_engine else state)
            web.handlers.get().add(request.curfew.state)
            response = await (self._call_with_engine if self._has_engine else self._call_view)(request)
            return self._finish_response(request, response)

    async def _call_view(self, request: HttpRequest) -> Any:
        return await self._get_response(request) if self._is_async else self._get_response(request)

    async def _call_with_engine(self, request: Any) -> Any:
        """Opens Django's session before the view, and saves it afterward. A logout applies even if the view fails."""
        state, status = request.curfew.state, 500
        with active_exchange.set(weakref.ref(state.exchange)):
            try:
                await call_django(self._nodes, _run_or_refuse, state, state.open)
                status = (response := await self._call_view(request)).status_code
            finally:
                await call_django(self._nodes, _run_or_refuse, state, state.close, status)
        return response

    def process_view(self, request: Request, view: object = None, *_: object) -> HttpResponse | None:
        """Stops a rejected request before it reaches its view."""
        for shared in tuple(_SHARED_WITH_NINJA):  # `view = login_required(view)` is detectable only after import.
            _reject_guard_above_route(shared)
        if rest_framework := sys.modules.get("curfew.rest_framework"):
            rest_framework.refuse_unread_permission(view)
        return self.process_exception(request, request.curfew.state.refusal)

    def process_exception(self, request: Request, exception: Exception | None) -> HttpResponse | None:
        """Converts an uncaught Curfew error into a response."""
        response = response_for_error(exception, request.curfew.state.request, self._web.login_url)
        return response and HttpResponse(response.body, status=response.status, headers=response.headers)

    def _finish_response(self, request: Any, response: Any) -> Any:
        session, state = request.curfew, request.curfew.state
        error = state.refusal or (state.error if response.status_code == 500 else None)
        rejection = self.process_exception(request, error)
        if rejection and rejection.status_code != response.status_code:
            for name, value in response.items():
                if name.lower().startswith(("access-control-", "vary")):
                    rejection[name] = value
            response = rejection
        changes, cookies = state.finish(response.headers.get)
        for name, value in changes.items():
            del response[name]
            if value is not None:
                response[name] = value
        for cookie in cookies:
            response.cookies.load(cookie)  # Django's test client reads only `response.cookies`.
        # Don't wrap files that are the same for all users, so that the server can use its fast path.
        if response.streaming and state.has_login and (state.was_read or "Content-Length" not in response):
            watch = session.for_asyncio.until_ended if response.is_async else session.for_threads.until_ended_blocking
            response.streaming_content = watch(response.streaming_content)
        return response


def _run_or_refuse(state: EngineState, step: Callable[..., None], *arguments: object) -> None:
    try:
        step(*arguments)
    except CurfewError as error:
        if response_for_error(error, state.request) is None:
            raise
        state.refusal = error


def _protect(guard: Guard, view: Any) -> Any:
    """Restricts a view or view class to logged-in users. Takes the same options as ``require``."""
    is_ninja_route = "ninja" in sys.modules and any(hasattr(view, marker) for marker in _ninja_route_markers())
    if is_ninja_route and not _is_called_by_ninja():
        _reject_guard_above_route(view)
        _SHARED_WITH_NINJA.add(view)
    if isinstance(view, type):
        as_view = cast("Any", view).as_view.__func__
        cast("Any", view).as_view = classmethod(lambda *args, **options: _protect(guard, as_view(*args, **options)))
        return view

    def guarded(request: HttpRequest, *arguments: Any, **options: Any) -> Any:
        run(session_of(request).for_threads.check(guard))
        return view(request, *arguments, **options)

    async def guarded_async(request: HttpRequest, *arguments: Any, **options: Any) -> Any:
        await session_of(request).for_asyncio.check(guard)
        return await view(request, *arguments, **options)

    return functools.wraps(view)(guarded_async if iscoroutinefunction(view) else guarded)


login_required = guard_decorator(_protect)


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
    sys.modules["ninja"].Router().get("/")(view := lambda request: None)
    if not vars(view):
        problem = "with this version of Django Ninja, a guard above a route cannot be detected and guards nothing"
        log.warning("%s; check that each login_required is below its route decorator", problem)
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
    body, status, headers = run(show_devices(session_of(request).for_threads, request.body))
    return HttpResponse(body, status=status, headers=headers)


def _request(request: HttpRequest) -> WebRequest:
    web_request = WebRequest.from_environ(request.META, request.scheme or "http", request.get_host(), request.path)
    if scope := getattr(request, "scope", None):
        web_request.http_version, web_request.connection = scope.get("http_version", "1.1"), scope
    return web_request
