"""Sessions for Flask.

``Curfew(app)`` adds them to an application. A view then finds the session of its request, a
:class:`~curfew.web.Session`, in ``flask.g.curfew``.

Names outside ``__all__`` are internal.
"""

import dataclasses
import functools
import inspect
import sys
import weakref
from collections.abc import Callable, Iterator
from typing import Any, NoReturn, Unpack, cast, overload

from flask import Flask, Request, Response, current_app, g, has_request_context, request
from flask import session as flask_session
from flask.sessions import SecureCookieSessionInterface

from ._request_scope import active_scope
from ._tracing import request_header, traced
from .errors import CurfewError
from .settings import settings_error
from .types import AcrName
from .web import LoginState, PlainResponse, Session, Web, WebOptions, WebRequest, flask_cache, response_for_error
from .web._flask_config import has_flask_login, read_cookie, read_lifetime
from .web._flask_interface import FlaskSessions, is_socket_event
from .web.app import WebSettings
from .web.blocking import POLL_SECONDS
from .web.connection import can_abort_wsgi, reset_wsgi
from .web.cookie import SessionCookie
from .web.data._user_keys import check_session_options, refuse_foreign_login
from .web.devices import BODY_MAX
from .web.devices import devices as show_devices
from .web.guard import Guard, decorate, describe_guard_above_route, is_below_a_guard, is_bound_to_its_name
from .web.nodes import run
from .web.request import WEBSOCKET

LOCAL_COOKIE = "curfew_session"
"""The cookie name on ``http://localhost``, chosen to avoid Flask's own ``session`` cookie."""
__all__ = ["Curfew", "Session", "devices", "login_required"]
_WRAPPED: weakref.WeakSet[Any] = weakref.WeakSet()
"""The functions that ``login_required`` has wrapped."""
_APPS: weakref.WeakSet[Flask] = weakref.WeakSet()
"""All applications that use the extension. They may share a view that only one of them guards."""


class Curfew:
    """The extension: ``Curfew(app)``, or ``curfew = Curfew()`` and later ``curfew.init_app(app)``.

    Args:
        session: Whether Curfew stores ``flask.session``, which then shares its keys with ``data`` and follows
            Flask's cookie settings. By default, it does if the application uses Flask-Login.
        user_key: The key of ``flask.session`` that holds the user. Storing or removing it is a login or a logout.
            Flask-Login's key needs no setting.
    """

    def __init__(
        self,
        app: Flask | None = None,
        *,
        session: bool | None = None,
        user_key: str | None = None,
        **options: Unpack[WebOptions],
    ) -> None:
        # Validate the settings now. The API key may be provided later.
        check_session_options(session, user_key)
        settings = WebSettings(options.copy())
        self._session_option = session
        self._user_key = user_key
        self._remember = settings.remember
        self._cookie = dataclasses.replace(settings.cookie, local_name=LOCAL_COOKIE)
        self._needs_cache_check = settings.check_caches
        self._webs: dict[tuple[SessionCookie, bool | None], Web] = {}
        self._checked_apps: weakref.WeakSet[Flask] = weakref.WeakSet()
        self._options = options
        self._web_instance: Web | None = None
        if app is not None:
            self.init_app(app)

    def init_app(self, app: Flask) -> None:
        """Registers the extension. It connects to the cluster on the first request."""
        self._check_cache()
        app.extensions["curfew"] = self
        _APPS.add(app)
        globals_class: Any = type("Globals", (app.app_ctx_globals_class,), {"curfew": property(self._session)})
        app.app_ctx_globals_class = globals_class
        app.url_value_preprocessors.setdefault(None, []).insert(0, _prepare_request)
        app.before_request(self._before_request)
        app.teardown_request(_end_handlers)
        app.teardown_request(_disconnect_rejected_socket)
        app.after_request(self._after_request)
        app.register_error_handler(CurfewError, self._handle_error)
        if self._session_option or type(app.session_interface) in (SecureCookieSessionInterface, FlaskSessions):
            app.session_interface = FlaskSessions(self, self._user_key, self._remember)
        self._read_config(app)

    def close(self) -> None:
        """Closes the connections to the nodes, for example after a test. A later request opens new ones."""
        if self._web_instance is not None:
            self._web_instance.nodes.close()

    def _web(self) -> Web:
        if self._web_instance is None:
            self._web_instance = Web(**self._options)
        return self._web_instance

    def _web_of(self, app: Flask) -> Web:
        cookie, remember = config = self._read_config(app)
        if config not in self._webs:
            self._webs[config] = self._web().with_cookie(cookie, remember=remember)
        return self._webs[config]

    def _stores_session(self, app: Flask) -> bool:
        return has_flask_login(app) if self._session_option is None else self._session_option

    def _read_config(self, app: Flask) -> tuple[SessionCookie, bool | None]:
        """Runs for every request too, because an application can change its configuration after ``init_app``."""
        if not self._stores_session(app):
            if has_flask_login(app):
                raise settings_error(
                    "Curfew can revoke Flask-Login's logins only if it stores them; remove session=False"
                )
            return self._cookie, self._remember
        if not isinstance(app.session_interface, FlaskSessions):
            raise settings_error(
                "another extension has replaced flask.session, so Curfew cannot revoke its logins; remove it"
            )
        if getattr(app.extensions.get("socketio"), "manage_session", False):
            raise settings_error(
                "Flask-SocketIO's copy of the session outlives a revocation; pass manage_session=False"
            )
        read_lifetime(app, self._remember)
        return read_cookie(app, self._cookie), bool(self._remember)

    def _check_cache(self) -> None:
        if self._needs_cache_check and "flask_caching" in sys.modules:
            flask_cache.check()
            self._needs_cache_check = False

    def _check_app(self) -> None:
        """Checks the setup at request time, when it is complete. If the check fails, every request fails."""
        app = cast("Any", current_app)._get_current_object()
        self._check_cache()
        flask_cache.exclude_personalized_pages(app)
        if app not in self._checked_apps:
            _reject_guard_above_route(app)
            self._checked_apps.add(app)

    def _enter(self, app: Flask, own_request: Request) -> Session:
        """Authenticates a request once. An earlier hook may read ``flask.session``, which is empty if this fails."""
        cache = vars(own_request)
        if "_curfew_session" not in cache:
            web, web_request = self._web_of(app), _request(own_request)
            try:
                with traced(web_request.header):
                    state = run(web.enter(web_request, web.nodes))
            except CurfewError as error:
                state = LoginState(web_request, outage=error)
                cache["_curfew_error"] = error
            state.login_defaults = cache.get("_curfew_login_defaults", dict)
            cache["_curfew_session"] = Session(web, state)
        return cast("Session", cache["_curfew_session"])

    def _before_request(self) -> None:
        self._check_app()
        session = self._enter(current_app, cast("Any", request)._get_current_object())
        _check_foreign_session()
        if "_curfew_error" in vars(request):
            raise vars(request)["_curfew_error"]
        g.curfew = session
        self._begin_handler(session.state)

    def _begin_handler(self, state: LoginState) -> None:
        # Nested requests can share `g`, so the request itself records what its teardown must end.
        vars(request).setdefault("_curfew_handlers", []).append((self._web(), state))
        self._web().begin_handler(state)
        request_header.set(state.request.header)
        active_scope.set(state.request.scope)

    def _session(self, app_globals: Any) -> Session:
        """Implements ``g.curfew``. Flask-SocketIO events reuse the handshake request and skip ``before_request``."""
        if not _is_socket_event():
            return cast("Session", app_globals.__getattr__("curfew"))
        event = cast("Any", request)
        if not hasattr(event, "curfew"):
            self._check_app()
            web = self._web_of(current_app)
            handshake = dataclasses.replace(_request(request), method=WEBSOCKET)
            try:
                state = run(web.enter(handshake, web.nodes))
            except CurfewError as error:
                event.curfew = Session(web, LoginState(handshake, error=error, has_begun=True))
                raise
            state.has_begun = state.ends_cleanly = True
            event.curfew = Session(web, state)
            self._begin_handler(state)
            if state.has_login and "socketio" in current_app.extensions:
                _watch_socket(current_app.extensions["socketio"].server, event)
        return cast("Session", event.curfew)

    def _after_request(self, response: Response) -> Response:
        session: Session | None = g.get("curfew")
        if session is not None and not self._stores_session(current_app):
            _check_foreign_session()
            self._finish(session, response, None)
        return response

    def _finish(self, session: Session, response: Response, failed_save: CurfewError | None) -> None:
        state = session.state
        # Some extensions, such as Flask-RESTful, handle errors themselves.
        error = failed_save or (state.error if response.status_code == 500 else None)
        if error_response := error and response_for_error(error, state.request):
            response.status_code = error_response.status
            response.data = error_response.body
            for name in ("Location", "Content-Encoding", "Content-Disposition", "ETag"):
                response.headers.remove(name)
            response.headers.update(error_response.headers)
        elif failed_save is not None:
            raise failed_save
        changes, cookies = state.finish(lambda name: ", ".join(response.headers.getlist(name)))
        for name, value in changes.items():
            response.headers.remove(name)
            if value is not None:
                response.headers.add(name, value)
        for cookie in cookies:
            response.headers.add("Set-Cookie", cookie)
        # Don't wrap files that are the same for all users, so that the server can use its fast path.
        if response.is_streamed and state.has_login and (state.was_read or response.content_length is None):
            chunks = cast("Any", response.response)
            response.call_on_close(getattr(chunks, "close", bool))  # A HEAD response never iterates over the body.
            response.response = session.until_ended(chunks)
            response.direct_passthrough = False

    def _handle_error(self, error: CurfewError) -> Response:
        error_response = response_for_error(error, _request(request), self._web().login_url)
        if error_response is None:
            raise error
        return _response(error_response)


def _prepare_request(*_: object) -> None:
    """Runs before every ``before_request`` hook."""
    # Tests may reuse an application context. Clear it here, because streams still read `g` after teardown.
    g.pop("curfew", None)
    request_header.set(request.headers.get)
    if not current_app.extensions["curfew"]._stores_session(current_app):
        # Flask adds `Vary: Cookie` once the session is accessed, which Curfew's own checks shouldn't cause.
        values = vars(request)["_curfew_foreign"] = cast("Any", flask_session)._get_current_object()
        values.accessed = False
    # The devices page has no token for Flask-WTF, and relies on Curfew's own cross-site check.
    if current_app.view_functions.get(request.endpoint or "") is devices and "csrf" in current_app.extensions:
        current_app.extensions["csrf"].exempt(devices)


def _check_foreign_session() -> None:
    if (values := vars(request).get("_curfew_foreign")) is not None:
        was_accessed = values.accessed
        refuse_foreign_login(values)
        values.accessed = was_accessed


def _end_handlers(_error: BaseException | None) -> None:
    request_header.set(None)
    active_scope.set(None)
    for web, state in vars(request).pop("_curfew_handlers", ()):
        web.end_handler(state)


def _is_socket_event() -> bool:
    return has_request_context() and is_socket_event(request)


def _watch_socket(server: Any, event: Any) -> None:
    """Closes a Socket.IO connection when its session ends. The client then reconnects, and passes the guards again."""
    socket = server.eio.sockets.get(server.manager.eio_sid_from_sid(event.sid, event.namespace))
    session: Session = event.curfew

    def close_when_session_ends() -> None:
        while not socket.closed and not session.ended:
            server.sleep(POLL_SECONDS)
        socket.close(wait=False)

    if socket is not None and event.environ.setdefault("curfew.watched_session", session) is session:
        server.start_background_task(close_when_session_ends)


def _disconnect_rejected_socket(_error: BaseException | None) -> None:
    """Socket.IO would otherwise keep broadcasting to a client whose ``connect`` handler raised."""
    event = cast("Any", request)
    if _is_socket_event() and event.event["message"] == "connect" and hasattr(event, "curfew") and g.curfew.state.error:
        current_app.extensions["socketio"].server.disconnect(event.sid, namespace=event.namespace)


def _reject_guard_above_route(app: Flask) -> None:
    """Raises if a route registered a bare function whose guarded wrapper is never used."""
    handlers = [handler for other in list(_APPS) for handler in _handlers(other)]
    guarded = {view for handler in handlers for view in getattr(handler, "curfew_wraps", ())}
    for view in filter(inspect.isfunction, _handlers(app)):
        if is_below_a_guard(view) or (view in _WRAPPED and view not in guarded and not is_bound_to_its_name(view)):
            raise RuntimeError(describe_guard_above_route(view))


def _handlers(app: Flask) -> Iterator[Any]:
    """Yields the views, ``before_request`` hooks, and Flask-SocketIO handlers."""
    yield from app.view_functions.values()
    for hooks in app.before_request_funcs.values():
        yield from hooks
    server = getattr(app.extensions.get("socketio"), "server", None)
    for events in getattr(server, "handlers", {}).values():
        yield from (getattr(handler, "__wrapped__", handler) for handler in events.values())


def _wrapper_chain(view: Any) -> Iterator[Any]:
    while inspect.isfunction(view):
        yield view
        view = getattr(view, "__wrapped__", None)


def _session() -> Session:
    if "curfew" not in current_app.extensions:
        raise RuntimeError("this application has no sessions; add `Curfew(app)`")
    if not hasattr(g, "curfew"):
        raise RuntimeError("this request has no session yet; call `Curfew(app)` before you add a `before_request`")
    return cast("Session", g.curfew)


@overload
def login_required[**P, T](
    view: Callable[P, T], *, acr: AcrName | None = None, max_age_seconds: int | None = None
) -> Callable[P, T]: ...
@overload
def login_required[**P, T](
    *, acr: AcrName | None = None, max_age_seconds: int | None = None
) -> Callable[[Callable[P, T]], Callable[P, T]]: ...
def login_required[**P, T](
    view: Any = None, *, acr: AcrName | None = None, max_age_seconds: int | None = None, **unknown: NoReturn
) -> Any:
    """Restricts a view to logged-in users. Put it below ``@app.route``. Takes the same options as ``require``."""
    guard = Guard.of(acr, max_age_seconds, unknown)

    def protect(view: Callable[P, T]) -> Callable[P, T]:
        if inspect.isclass(view):
            raise settings_error("login_required cannot guard a class; give the class `decorators = [login_required]`")
        if hasattr(view, "_ninja_operation"):
            raise settings_error("this is a Django Ninja route; import login_required from curfew.django")

        @functools.wraps(view)
        def guarded(*arguments: P.args, **options: P.kwargs) -> T:
            run(_session().coroutines.check(guard))
            return cast("T", current_app.ensure_sync(view)(*arguments, **options))

        if inspect.isfunction(view) and not has_request_context():
            _WRAPPED.update(_wrapper_chain(view))
            cast("Any", guarded).curfew_wraps = (*_wrapper_chain(view), *getattr(view, "curfew_wraps", ()))
        return guarded

    return decorate(protect, view)


def devices() -> Response:
    """The "Your devices" page: ``app.add_url_rule("/devices", view_func=devices, methods=["GET", "POST"])``."""
    return _response(run(show_devices(_session().coroutines, request.stream.read(BODY_MAX))))


def _request(request: Request) -> WebRequest:
    return WebRequest(
        method=request.method,
        scheme=request.scheme,
        host=request.host,
        path=request.full_path.removesuffix("?"),
        client=request.remote_addr,
        header=request.headers.get,
        http_version=request.environ.get("SERVER_PROTOCOL", "").removeprefix("HTTP/"),
        reset=functools.partial(reset_wsgi, request.environ),
        can_abort=functools.partial(can_abort_wsgi, request.environ),
    )


def _response(error_response: PlainResponse) -> Response:
    return Response(error_response.body, error_response.status, error_response.headers)
