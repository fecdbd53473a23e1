"""Sessions for ASGI applications: Starlette, Litestar, Quart and all others.

Wrap the application in :class:`CurfewMiddleware`. A handler then finds the session of its request, a
:class:`~curfew.web.AsyncSession`, in ``request.state.curfew``, which is ``scope["state"]["curfew"]``.
"""

import asyncio
import contextlib
import copy
import functools
import inspect
import sys
from annotationlib import Format
from collections.abc import Awaitable, Callable
from typing import Any, NoReturn, Unpack

from ._request_scope import Header
from .errors import CurfewError, LoginRequired, settings_error
from .web import AsyncSession, LoginState, PlainResponse, Web, WebOptions, WebRequest, caches, response_for_error
from .web.devices import BODY_MAX, show_devices
from .web.guard import LAYERS_MAX, Guard, guard_decorator, is_bound_to_its_name, layers, refuse_unreachable_guards
from .web.nodes import log
from .web.objects.asgi import AsgiSession, Headers, refuse_other_sessions
from .web.objects.lifetime import Expiry
from .web.objects.user_keys import check_session_options, refuse_foreign_login
from .web.request import WEBSOCKET
from .web.settings import check_seconds
from .web.state import Phase
from .web.streams import SessionHasEnded

# Each framework defines these types differently.
type Scope = Any
type Receive = Any
type Send = Any
App = Callable[[Scope, Receive, Send], Awaitable[None]]

__all__ = ["AsyncSession", "CurfewMiddleware", "devices", "login_required", "session_of"]
MAX_AGE_SECONDS = 14 * 86400
"""The default of Starlette's ``SessionMiddleware``."""
WATCH_AFTER_SECONDS = 0.1
"""Most responses finish sooner and never need a watch."""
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
        self._app, self._options, self._path = app, options, path
        self._stores_session, self._user_key = session, user_key
        self._lifetime = Expiry(max_age, max_age is not None and options.get("remember") is not False)
        self._has_checked_app = False

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handles an HTTP request, a WebSocket, or the application's lifespan events."""
        if scope["type"] not in ("http", "websocket"):
            await (self._serve_lifespan if scope["type"] == "lifespan" else self._app)(scope, receive, send)
            return
        if not self._has_checked_app:  # Lifespan events may be disabled, or their handlers may add routes.
            await self._check_app(scope)
            self._has_checked_app = True
        web, request = self._web, _request(scope)
        with request.scope:
            try:
                session = AsyncSession(web, await web.enter(request, web.async_nodes), web.async_nodes)
                # Error handlers outside this middleware read the scope. A server may share `state` between requests.
                scope["state"] = {**scope.get("state", {}), "curfew": session}
                if self._stores_session:
                    await AsgiSession(session, scope, self._user_key, self._lifetime).load()
                else:
                    _check_foreign_session(scope)
            except CurfewError as error:
                if (response := response_for_error(error, request, web.login_url)) is None:
                    raise
                await _reject(response, self._app, scope, receive, send)
                return
            kind = _Response if scope["type"] == "http" else _Socket
            await kind(session, self._app, scope, receive, send).serve()

    @functools.cached_property
    def _web(self) -> Web:
        options: Any = self._options.copy()
        check_session_options(self._stores_session, self._user_key)
        if check_seconds("max_age", self._lifetime.seconds) != MAX_AGE_SECONDS and not self._stores_session:
            raise settings_error("max_age requires session=True; use lifetime_seconds instead")
        if self._path != "/":
            raise settings_error('the cookie\'s path is always "/"; remove path')
        for name in options.keys() & _STARLETTE_OPTIONS:
            raise settings_error(f"there is no setting {name}; {_STARLETTE_OPTIONS[name]}")
        if isinstance(options.get("same_site"), str):
            options["same_site"] = options["same_site"].lower()
        if self._lifetime.seconds is None:
            if options.get("remember"):
                raise settings_error("max_age=None contradicts remember=True; remove one of them")
            options["remember"] = False
        return Web(**options)

    async def _check_app(self, scope: Scope) -> None:
        web = self._web
        refuse_unreachable_guards(self._app, scope.get("app"))
        if self._stores_session:
            refuse_other_sessions(self._app, scope.get("app"))
        if "litestar" in sys.modules:
            caches.patch_litestar()
            if web.check_caches:
                await caches.check_litestar()
                web.check_caches = False

    async def _serve_lifespan(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            await self._check_app(scope)
        except CurfewError as error:  # A setting is invalid. The server reports the error and exits.
            await receive()
            await send({"type": "lifespan.startup.failed", "message": str(error)})
            raise  # Starlette's test client waits for this.
        self._web.request_verifier.start()
        await self._app(scope, receive, send)
        await self._web.close_connections()


class _Connection:
    """Forwards an application's messages, and stops them when the session ends."""

    _watcher: asyncio.TimerHandle | asyncio.Task[None] | None = None
    _is_stopped = False

    def __init__(self, session: AsyncSession, app: App, scope: Scope, receive: Receive, send: Send) -> None:
        self._session, self._state, framework = session, session.state, session.state.framework
        self._object = framework if isinstance(framework, AsgiSession) else None
        self._app, self._scope, self._receive, self._send = app, scope, receive, send

    async def _save_logout(self) -> None:
        """Applies a logout that no save has, even if the server cancels the request."""
        if self._object is None:
            _check_foreign_session(self._scope)
        elif self._object.has_pending_logout():
            has_failed = self._scope["type"] == "http" and not self._state.has_begun
            await asyncio.shield(self._object.save_logout(has_failed=has_failed))

    def _stop_watching(self) -> None:
        if self._watcher is not None:
            self._watcher.cancel()
            self._watcher = None


class _Response(_Connection):
    _is_replaced = False
    """Whether a Curfew error response replaced the application's response."""

    async def serve(self) -> None:
        self._task = asyncio.current_task()
        self._session.web.handlers.get().add(self._state)
        try:
            await self._app(self._scope, self._receive, self._forward)
        except asyncio.CancelledError:
            # The server may have canceled the task too.
            if not self._is_stopped or (self._task and self._task.uncancel() > 0):
                raise
        except Exception as error:
            is_handled = self._is_stopped or (self._is_replaced and isinstance(error, CurfewError))
            if not is_handled and (self._state.has_begun or not await self._send_error(error, [])):
                _finish_error_pages(self._scope.get("app"))
                raise
        finally:
            self._stop_watching()
            await self._save_logout()
            if self._object is not None:
                self._object.close()
        if self._is_stopped:
            await self._end()

    async def _forward(self, message: Any) -> None:
        await self._session.wait_for_check()
        if self._is_stopped:
            raise SessionHasEnded
        if self._is_replaced:
            return
        if message["type"] == "http.response.start":
            await self._start(message)
            return
        if self._state.has_unstarted_check():
            await asyncio.sleep(0)  # A task may be about to start it.
            if self._state.has_unstarted_check():
                self._state.refuse_missing_await()
        if not message.get("more_body"):
            self._stop_watching()
        await self._send(message)

    async def _start(self, message: Any) -> None:
        headers = [(bytes(name).lower(), bytes(value)) for name, value in message.get("headers", ())]
        # Starlette and Litestar send their 500 while they handle the error.
        error = raised if isinstance(raised := sys.exception(), CurfewError) else self._state.error
        if message["status"] == 500 and await self._send_error(error, headers):
            return
        try:
            if self._object is None:
                _check_foreign_session(self._scope)
            else:
                await self._object.save_response(message["status"], headers)
        except CurfewError as failure:
            if not await self._send_error(failure, headers):
                raise
            return
        if self._state.has_login and self._watcher is None:
            self._watcher = asyncio.get_running_loop().call_later(WATCH_AFTER_SECONDS, self._watch)
        await _send_with_session_headers(self._state, self._send, {**message, "headers": headers})

    async def _send_error(self, error: BaseException | None, original_headers: Headers) -> bool:
        """Sends the response for a Curfew error. Returns whether one was sent."""
        state, request, login_url = self._state, self._state.request, self._state.settings.login_url
        if self._object and state.login_changes and state.has_login:
            await self._object.save(500)  # Any error page delivers the new login, which a value may restrict.
        if (response := response_for_error(error, request, login_url)) is None:
            return False
        for name, value in original_headers:
            if name.startswith((b"access-control-", b"vary")):
                response.headers[name.decode("latin-1")] = value.decode("latin-1")
        send = functools.partial(_send_with_session_headers, state, self._send)
        await _reject(response, self._app, self._scope, self._receive, send)
        self._is_replaced = True
        return True

    def _watch(self) -> None:
        self._watcher = asyncio.create_task(self._cancel_when_session_ends())

    async def _cancel_when_session_ends(self) -> None:
        try:
            await self._session.wait_until_abort()
        except Exception:
            log.exception("cannot watch the session of a response, so the response is aborted")
        self._is_stopped = True
        if self._task is not None:
            self._task.cancel()

    async def _end(self) -> None:
        try:
            self._session.end_response()
        except SessionHasEnded:
            with contextlib.suppress(SessionHasEnded):
                await self._send(_AbortingMessage(type="http.response.body", body=b"", more_body=True))
            raise
        await self._send({"type": "http.response.body", "body": b"", "more_body": False})


class _AbortingMessage(dict[str, Any]):
    """A body message that raises when it is read.

    An outer Starlette ``BaseHTTPMiddleware`` would otherwise complete the response before propagating the error.
    """

    def get(self, *_: object) -> NoReturn:
        raise SessionHasEnded


class _Socket(_Connection):
    async def serve(self) -> None:
        try:
            try:
                await self._app(self._scope, self._receive_message, self._forward)
            finally:
                await self._save_logout()
        except Exception as error:
            if self._is_stopped:
                return
            if not (response := response_for_error(error, self._state.request)):
                raise
            if self._state.has_begun:
                await _close_socket(self._forward, _close_code(response.status))
            else:
                await _reject(response, self._app, self._scope, self._receive, self._send)
        finally:
            self._stop_watching()

    async def _receive_message(self) -> Any:
        message = await self._receive()
        await self._session.wait_for_check()
        return {"type": "websocket.disconnect", "code": self._code} if self._is_stopped else message

    async def _forward(self, message: Any) -> None:
        await self._session.wait_for_check()
        if self._is_stopped:
            raise SessionHasEnded
        await self._save_logout()
        self._state.begin_response(Phase.EVENTS)
        if message["type"] == "websocket.close":
            self._stop_watching()
        await self._send(message)
        if message["type"] == "websocket.accept" and self._state.has_login:
            self._watcher = asyncio.create_task(self._close_when_session_ends())

    async def _close_when_session_ends(self) -> None:
        await self._session.ended()
        has_ended = isinstance(self._state.end, LoginRequired | None)
        self._is_stopped, self._code = True, _close_code(401 if has_ended else 503)
        await _close_socket(self._send, self._code, "the session has ended" if has_ended else "try again later")


async def _send_with_session_headers(state: LoginState, send: Send, message: Any) -> None:
    if message["type"] == "http.response.start":
        changes, cookies = state.finish(_lookup(message["headers"]))
        added = [*changes.items(), *(("set-cookie", cookie) for cookie in cookies)]
        replaced = {name.lower().encode() for name in changes}
        message["headers"] = [pair for pair in message["headers"] if pair[0] not in replaced]
        message["headers"] += [(name.lower().encode(), value.encode("latin-1")) for name, value in added if value]
    await send(message)


def _finish_error_pages(app: Any) -> None:
    """Starlette sends its 500 from outside all other middleware, so that page would lose the session's cookies."""
    for layer in layers(getattr(app, "middleware_stack", None)):
        if type(layer).__name__ == "ServerErrorMiddleware" and getattr(layer.handler, "func", None) is not _error_page:
            render = layer.debug_response if layer.debug else layer.handler or layer.error_response
            layer.handler, layer.debug = functools.partial(_error_page, render), False


async def _error_page(render: Any, request: Any, error: Exception) -> Any:
    response = await sys.modules["starlette.concurrency"].run_in_threadpool(render, request, error)
    response = await response if inspect.isawaitable(response) else response
    if (session := getattr(request.state, "curfew", None)) is None or session.state.has_begun:
        return response
    add_headers = functools.partial(_send_with_session_headers, session.state)
    return lambda scope, receive, send: response(scope, receive, functools.partial(add_headers, send))


def _close_code(status: int) -> int:
    return 1013 if status == 503 else 1008


async def _close_socket(send: Send, code: int, reason: str = "") -> None:
    """Daphne rejects codes 1001 to 2999, so 1008 becomes 4008 there."""
    try:
        await send({"type": "websocket.close", "code": code, "reason": reason})
    except Exception as error:
        if "close code" not in str(error):
            raise
        await send({"type": "websocket.close", "code": code + 3000, "reason": reason})


async def _reject(response: PlainResponse, app: Any, scope: Scope, receive: Receive, send: Send) -> None:
    """Sends an error response through the application's Starlette or Litestar CORS middleware, if any."""
    if scope["type"] == "websocket" and "websocket.http.response" not in (scope.get("extensions") or {}):
        await _close_socket(send, _close_code(response.status))
        return
    respond = functools.partial(_send_response, response)
    for _ in range(LAYERS_MAX if scope.get("method", "OPTIONS") != "OPTIONS" else 0):
        if any(base.__name__ == "CORSMiddleware" for base in type(app).__mro__):
            cors = copy.copy(app)
            cors.app, respond = respond, cors
            break
        if hasattr(app, "build_middleware_stack"):
            app = app.middleware_stack or app.build_middleware_stack()
        else:
            app = getattr(app, "asgi_handler", None) or getattr(app, "app", None)
    await respond(scope, receive, send)


async def _send_response(response: PlainResponse, scope: Scope, _receive: Receive, send: Send) -> None:
    kind = "http" if scope["type"] == "http" else "websocket.http"
    pairs = [*response.headers.items(), ("content-length", str(len(response.body)))]
    headers = [(name.lower().encode(), value.encode()) for name, value in pairs]
    await send({"type": f"{kind}.response.start", "status": response.status, "headers": headers})
    await send({"type": f"{kind}.response.body", "body": response.body})


def _check_foreign_session(scope: Scope) -> None:
    if isinstance(values := scope.get("session"), dict):
        refuse_foreign_login(values)


def _request(scope: Scope) -> WebRequest:
    header, (client, *_) = _lookup(scope["headers"]), scope.get("client") or [None]
    method, scheme = scope.get("method", WEBSOCKET), scope.get("scheme", "http")
    version, query = scope.get("http_version", "1.1"), scope.get("query_string", b"").decode("latin-1")
    return WebRequest(method, scheme, header("host") or "", scope["path"], client, header, version, query, dict(scope))


def _lookup(pairs: Headers) -> Header:
    headers = dict(pairs)
    if len(headers) < len(pairs):
        values: dict[bytes, list[bytes]] = {}
        for name, value in pairs:
            values.setdefault(name, []).append(value)
        headers = {name: (b"; " if name == b"cookie" else b", ").join(each) for name, each in values.items()}
    return lambda name: None if (value := headers.get(name.encode())) is None else value.decode("latin-1")


@guard_decorator
def login_required(guard: Guard, app: App) -> App:
    """Restricts an ASGI application, or part of one, to logged-in users. Takes the same options as ``require``."""
    if _is_view(app):
        usage = "login_required from curfew.asgi wraps an application with (scope, receive, send)"
        fix = "pass the guard as route middleware, or call the session's `require`"
        raise settings_error(f"{usage}, and {app.__name__} is a view; {fix}")

    async def guarded(scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] in ("http", "websocket"):
            await session_of(scope).check(guard)
        await app(scope, receive, send)

    return guarded


def _is_view(app: App) -> bool:
    """Detects a view. A route decorator registers the unwrapped view, which would bypass a guard above it."""
    if not inspect.isfunction(app):
        return False
    parameters = inspect.signature(app, annotation_format=Format.FORWARDREF).parameters
    names = [name.strip("_") for name in parameters]
    may_be_asgi = len(names) >= 3 and (names[0] == "scope" or names[2] == "send" or is_bound_to_its_name(app))
    return not may_be_asgi and all(parameter.kind is not parameter.VAR_POSITIONAL for parameter in parameters.values())


async def devices(scope: Scope, receive: Receive, send: Send) -> None:
    """The "Your devices" page, as an ASGI application."""
    body, message = b"", {"more_body": True}
    while message.get("more_body") and len(body) <= BODY_MAX:
        body += (message := await receive()).get("body", b"")
    await _send_response(await show_devices(session_of(scope), body[:BODY_MAX]), scope, receive, send)


def session_of(scope: Any) -> AsyncSession:
    """Internal. Returns the session of a request."""
    session = scope.get("state", {}).get("curfew")
    if not isinstance(session, AsyncSession):
        raise RuntimeError("this request did not pass through CurfewMiddleware; add it to the application")
    return session
