"""Sessions for ASGI applications: Starlette, Litestar, Quart and all others.

Wrap the application in :class:`CurfewMiddleware`. A handler then finds the session of its request, a
:class:`~curfew.web.AsyncSession`, in ``request.state.curfew``, which is ``scope["state"]["curfew"]``.
"""

import functools
import inspect
import sys
from annotationlib import Format
from collections.abc import Awaitable, Callable
from typing import Any, NoReturn, Unpack, overload
from urllib.parse import quote

from ._request_scope import within
from ._tracing import traced
from .errors import CurfewError, Unavailable
from .settings import settings_error
from .types import AcrName
from .web import AsyncSession, Web, WebOptions, WebRequest, litestar_cache, response_for_error
from .web._asgi_session import MAX_AGE_SECONDS, AsgiSession, ForeignSession
from .web.app import check_seconds
from .web.asgi_response import Response, Socket, close_socket, send_response, send_with_cors
from .web.asgi_routes import refuse_other_sessions, refuse_unreachable_guards
from .web.connection import can_abort_asgi, reset_asgi
from .web.data._user_keys import check_session_options
from .web.devices import BODY_MAX
from .web.devices import devices as show_devices
from .web.guard import Guard, decorate, is_bound_to_its_name
from .web.request import WEBSOCKET

# Each framework defines these types differently.
type Scope = Any
type Receive = Any
type Send = Any
App = Callable[[Scope, Receive, Send], Awaitable[None]]

__all__ = ["AsyncSession", "CurfewMiddleware", "devices", "login_required", "session_of"]
_STARLETTE_OPTIONS = {
    "secret_key": "remove it, because the cookie holds no data to sign",
    "https_only": "use secure instead",
    "session_cookie": "use cookie instead",
}


class CurfewMiddleware:
    """Authenticates requests, renews sessions, and closes streams and WebSockets when their session ends.

    Args:
        session: Whether Curfew stores ``request.session``, which then shares its keys with ``data``.
        user_key: The key of ``request.session`` that holds the user. Storing or removing it is a login or a logout.
        max_age: How many seconds ``request.session`` lasts after its last change, as in Starlette. With ``None``, it
            ends with the browser.
        path: The cookie's path, which must be ``/``.
    """

    def __init__(
        self,
        app: App,
        *,
        session: bool = False,
        user_key: str | None = None,
        max_age: int | None = MAX_AGE_SECONDS,
        path: str = "/",
        **options: Unpack[WebOptions],
    ) -> None:
        self._path = path
        self._stores_session = session
        self._user_key = user_key
        self._max_age = max_age
        self._app = app
        self._options = options
        self._has_patched_litestar = False
        self._has_checked_routes = False

    @functools.cached_property
    def _web(self) -> Web:
        check_session_options(self._stores_session, self._user_key)
        if check_seconds("max_age", self._max_age) != MAX_AGE_SECONDS and not self._stores_session:
            raise settings_error("max_age requires session=True; use lifetime_seconds instead")
        options: Any = self._options.copy()
        if self._path != "/":
            raise settings_error('the cookie\'s path is always "/"; remove path')
        for name, advice in _STARLETTE_OPTIONS.items():
            if name in options:
                raise settings_error(f"there is no setting {name}; {advice}")
        if isinstance(options.get("same_site"), str):
            options["same_site"] = options["same_site"].lower()
        if self._max_age is None:
            if options.get("remember"):
                raise settings_error("max_age=None contradicts remember=True; remove one of them")
            options["remember"] = False
        return Web(**options)

    def _check_app(self, scope: Scope) -> None:
        refuse_unreachable_guards(self._app, scope.get("app"))
        if self._stores_session:
            refuse_other_sessions(self._app, scope.get("app"))

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handles an HTTP request, a WebSocket, or the application's lifespan events."""
        if scope["type"] == "lifespan":
            await self._serve_lifespan(scope, receive, send)
        elif scope["type"] in ("http", "websocket"):
            request = _request(scope)
            with traced(request.header), within(request.scope):
                await self._serve(request, scope, receive, send)
        else:
            await self._app(scope, receive, send)

    async def _serve_lifespan(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            web = self._web
            self._check_app(scope)
            await self._patch_litestar()
        except CurfewError as error:  # A setting is invalid. The server reports the error and exits.
            await receive()
            await send({"type": "lifespan.startup.failed", "message": str(error)})
            raise  # Starlette's test client waits for this.
        web.request_verifier.start()
        await self._app(scope, receive, send)
        await web.close_connections()

    async def _patch_litestar(self) -> None:
        if "litestar" in sys.modules and not self._has_patched_litestar:
            litestar_cache.exclude_personalized_pages()
            if self._web.check_caches:
                await litestar_cache.check()
            self._has_patched_litestar = True

    async def _serve(self, request: WebRequest, scope: Scope, receive: Receive, send: Send) -> None:
        await self._patch_litestar()
        if not self._has_checked_routes:  # Lifespan events may be disabled, or their handlers may add routes.
            self._check_app(scope)
            self._has_checked_routes = True
        try:
            state = await self._web.enter(request, self._web.async_nodes)
            session = AsyncSession(self._web, state, self._web.async_nodes)
            scope = {**scope, "state": {**scope.get("state", {}), "curfew": session}}
            session_object = await self._load_session_object(session, scope)
        except CurfewError as error:
            await self._reject(error, request, scope, receive, send)
            return
        if scope["type"] == "http":
            self._web.begin_handler(state)
            try:
                await Response(session, self._app, scope, receive, send, session_object).serve()
                await session_object.save_logout()
            finally:
                self._web.end_handler(state)
                session_object.close()
            return
        socket = Socket(session, receive, send, session_object.save_logout)
        try:
            try:
                await self._app(scope, socket.receive, socket.send)
            finally:
                await session_object.save_logout()
        except Exception as error:
            if socket.is_aborted:
                return
            if not isinstance(error, CurfewError) or response_for_error(error, request) is None:
                raise
            if state.has_begun:
                await close_socket(socket.send, _close_code(error))
            else:
                await self._reject(error, request, scope, receive, send)
        finally:
            socket.close()

    async def _load_session_object(self, session: AsyncSession, scope: Scope) -> AsgiSession | ForeignSession:
        if not self._stores_session:
            return ForeignSession(scope)
        session_object = AsgiSession(session, scope, self._user_key, self._max_age)
        await session_object.load()
        return session_object

    async def _reject(
        self, error: CurfewError, request: WebRequest, scope: Scope, receive: Receive, send: Send
    ) -> None:
        response = response_for_error(error, request, self._web.login_url)
        if response is None:
            raise error
        if scope["type"] == "http":
            await send_with_cors(response, self._app, scope, receive, send)
        elif "websocket.http.response" in (scope.get("extensions") or {}):
            await send_response(response, send, kind="websocket.http")
        else:
            await close_socket(send, _close_code(error))


def _close_code(error: CurfewError) -> int:
    return 1013 if isinstance(error, Unavailable) else 1008


@overload
def login_required(app: App, *, acr: AcrName | None = None, max_age_seconds: int | None = None) -> App: ...
@overload
def login_required(*, acr: AcrName | None = None, max_age_seconds: int | None = None) -> Callable[..., App]: ...
def login_required(
    app: App | None = None, *, acr: AcrName | None = None, max_age_seconds: int | None = None, **unknown: NoReturn
) -> Any:
    """Restricts an ASGI application, or part of one, to logged-in users. Takes the same options as ``require``."""
    guard = Guard.of(acr, max_age_seconds, unknown)

    def protect(app: App) -> App:
        if _is_view(app):
            raise settings_error(
                f"login_required from curfew.asgi wraps an application with (scope, receive, send), and {app.__name__} "
                "is a view; pass the guard as route middleware, or call the session's `require` in the view"
            )

        async def guarded(scope: Scope, receive: Receive, send: Send) -> None:
            if scope["type"] in ("http", "websocket"):
                await session_of(scope).check(guard)
            await app(scope, receive, send)

        return guarded

    return decorate(protect, app)


def _is_view(app: App) -> bool:
    """Detects a view. A route decorator registers the unwrapped view, which would bypass a guard above it."""
    if not inspect.isfunction(app):
        return False
    parameters = inspect.signature(app, annotation_format=Format.FORWARDREF).parameters
    names = [name.strip("_") for name in parameters]
    may_be_asgi = len(names) >= 3 and (names[0] == "scope" or names[2] == "send" or is_bound_to_its_name(app))
    return not may_be_asgi and all(parameter.kind is not parameter.VAR_POSITIONAL for parameter in parameters.values())


async def _read_body(receive: Receive, max_bytes: int) -> bytes:
    body = b""
    while len(body) <= max_bytes:
        message = await receive()
        body += message.get("body", b"")
        if not message.get("more_body"):
            break
    return body[:max_bytes]


async def devices(scope: Scope, receive: Receive, send: Send) -> None:
    """The "Your devices" page, as an ASGI application."""
    await send_response(await show_devices(session_of(scope), await _read_body(receive, BODY_MAX)), send)


def session_of(scope: Any) -> AsyncSession:
    """Internal. Returns the session of a request."""
    session = scope.get("state", {}).get("curfew")
    if not isinstance(session, AsyncSession):
        raise RuntimeError("this request did not pass through CurfewMiddleware; add it to the application")
    return session


def _request(scope: Scope) -> WebRequest:
    def header(name: str) -> str | None:
        key = name.encode()
        values = [value.decode("latin-1") for header_name, value in scope["headers"] if header_name == key]
        return ("; " if name == "cookie" else ", ").join(values) if values else None

    query = scope.get("query_string", b"").decode("latin-1")
    client = scope.get("client")
    return WebRequest(
        method=scope.get("method", WEBSOCKET),
        scheme=scope.get("scheme", "http"),
        host=header("host") or "",
        path=quote(scope["path"]) + (f"?{query}" if query else ""),
        client=client[0] if client else None,
        header=header,
        http_version=scope.get("http_version", "1.1"),
        reset=functools.partial(reset_asgi, scope),
        can_abort=functools.partial(can_abort_asgi, scope),
    )
