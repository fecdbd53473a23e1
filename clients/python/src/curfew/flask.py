"""Sessions for Flask.

``Curfew(app)`` adds them to an application. A view then finds the session of its request, a
:class:`~curfew.web.Session`, in ``flask.g.curfew``.

Names outside ``__all__`` are internal.
"""

import contextlib
import dataclasses
import functools
import inspect
import sys
import weakref
from collections.abc import Callable, Iterator
from typing import Any, Unpack, cast

import flask
from flask import Flask, Request, Response, g, has_request_context
from flask.sessions import SecureCookieSessionInterface, SessionMixin

from ._request_scope import active_scope
from .errors import CurfewError, settings_error
from .web import Session, Web, WebOptions, WebRequest, caches, response_for_error
from .web.cookie import SessionCookie
from .web.devices import BODY_MAX, show_devices
from .web.guard import Guard, describe_guard_above_route, guard_decorator, is_below_a_guard, is_bound_to_its_name
from .web.nodes import run
from .web.objects import flask as objects
from .web.objects.lifetime import Expiry
from .web.objects.session_object import SessionObject
from .web.objects.user_keys import check_session_options, refuse_foreign_login
from .web.request import WEBSOCKET
from .web.responses import is_public
from .web.settings import WebSettings
from .web.state import Phase
from .web.streams import BLOCKING_POLL_SECONDS

LOCAL_COOKIE = "curfew_session"
"""The cookie name on ``http://localhost``, chosen to avoid Flask's own ``session`` cookie."""
__all__ = ["Curfew", "Session", "devices", "login_required"]
_WRAPPED: weakref.WeakSet[Any] = weakref.WeakSet()
"""The functions that ``login_required`` has wrapped."""
_APPS: weakref.WeakSet[Flask] = weakref.WeakSet()
"""All applications that use the extension. They may share a view that only one of them guards."""
_DEFAULT_LIFETIME_SECONDS = 31 * 86400
# Each use of a proxy is a lookup, so every hook resolves its objects once.
_current_app: Callable[[], Any] = cast("Any", flask.current_app)._get_current_object
_current_request: Callable[[], Any] = cast("Any", flask.request)._get_current_object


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
        self._options, self._session_option, self._user_key = options, session, user_key
        self._cookie = dataclasses.replace(settings.cookie, local_name=LOCAL_COOKIE)
        self._needs_cache_check = settings.check_caches
        self._web = functools.cache(lambda: Web(**options))
        self._configs: dict[object, tuple[Web, Expiry | None]] = {}
        self._checked_apps: weakref.WeakSet[Flask] = weakref.WeakSet()
        if app is not None:
            self.init_app(app)

    def init_app(self, app: Flask) -> None:
        """Registers the extension. It connects to the cluster on the first request."""
        self._check_cache()
        app.extensions["curfew"] = self
        _APPS.add(app)
        globals_class: Any = type("Globals", (app.app_ctx_globals_class,), {"curfew": property(self._session)})
        app.app_ctx_globals_class = globals_class
        app.url_value_preprocessors.setdefault(None, []).insert(0, self._prepare)
        app.before_request(self._before_request)
        if not self._session_option:  # Otherwise, the session interface always finishes the response.
            app.after_request(_after_request)
        app.teardown_request(_teardown)
        app.register_error_handler(CurfewError, self._handle_error)
        if self._session_option or type(app.session_interface) in (SecureCookieSessionInterface, _Sessions):
            app.session_interface = _Sessions()
        self._read_config(app)

    def close(self) -> None:
        """Closes the connections to the nodes, for example after a test. A later request opens new ones."""
        if self._web.cache_info().currsize:
            self._web().nodes.close()

    def _prepare(self, endpoint: str | None, _arguments: object) -> None:
        """Runs before every ``before_request`` hook."""
        # Tests may reuse an application context. Clear it here, because streams still read `g` after teardown.
        g.pop("curfew", None)
        app, visit = _current_app(), _visit_of(_current_request())
        active_scope.set(visit.request.scope)
        if not self._stores_session(app):
            # Flask adds `Vary: Cookie` once the session is accessed, which Curfew's own checks shouldn't cause.
            visit.foreign_session = cast("Any", flask.session)._get_current_object()
            visit.foreign_session.accessed = False
        # The devices page has no token for Flask-WTF, and relies on Curfew's own cross-site check.
        if "csrf" in app.extensions and app.view_functions.get(endpoint) is devices:
            app.extensions["csrf"].exempt(devices)

    def _before_request(self) -> None:
        app, visit = _current_app(), _visit_of(_current_request())
        self._check_app(app)
        session = self._enter(app, visit)
        visit.check_foreign_session()
        if session.state.refusal is not None:
            raise session.state.refusal
        g.curfew = session

    def _enter(self, app: Flask, visit: _Visit) -> Session:
        """Authenticates a request once. An earlier hook may read ``flask.session``, which is empty if this fails."""
        if visit.session is None:
            web, lifetime = self._web_of(app)
            active_scope.set(visit.request.scope)
            visit.session = Session(web, run(web.enter_or_defer(visit.request, web.nodes)))
            web.handlers.get().add(visit.session.state)
            if _is_event(visit.source):
                visit.session.state.phase = Phase.EVENTS
            if visit.values is not None and lifetime is not None:
                visit.values.owner = SessionObject(visit.session.coroutines, visit.values, self._user_key, lifetime)
        return visit.session

    def _session(self, app_globals: Any) -> Session:
        """Implements ``g.curfew``. Flask-SocketIO events reuse the handshake request and skip ``before_request``."""
        if not (has_request_context() and _is_event(event := _current_request())):
            return cast("Session", app_globals.__getattr__("curfew"))
        if not hasattr(event, "curfew_event"):
            app, visit = _current_app(), _Visit(event)
            visit.request = dataclasses.replace(visit.request, method=WEBSOCKET)
            self._check_app(app)
            session, event.curfew_event = self._enter(app, visit), visit
            if session.state.refusal is not None:
                raise session.state.refusal
            if session.state.has_login and "socketio" in app.extensions:
                _watch_socket(app.extensions["socketio"].server, event, session)
        return cast("Session", event.curfew_event.session)

    def _handle_error(self, error: CurfewError) -> Response:
        response = response_for_error(error, _visit_of(_current_request()).request, self._options.get("login_url"))
        if response is None:
            raise error
        return Response(*response)

    def _stores_session(self, app: Flask) -> bool:
        return objects.has_flask_login(app) if self._session_option is None else self._session_option

    def _web_of(self, app: Flask) -> tuple[Web, Expiry | None]:
        """An application can change its configuration after ``init_app``."""
        setup = (type(app.session_interface), objects.has_flask_login(app), app.extensions.get("socketio"))
        key = (*setup, *map(app.config.get, objects.SETTINGS)) if self._stores_session(app) else setup
        if key not in self._configs:
            cookie, lifetime = self._read_config(app)
            self._configs[key] = self._web().with_cookie(cookie), lifetime
        return self._configs[key]

    def _read_config(self, app: Flask) -> tuple[SessionCookie, Expiry | None]:
        if not self._stores_session(app):
            if objects.has_flask_login(app):
                raise settings_error("Curfew must store Flask-Login's logins to revoke them; remove session=False")
            return self._cookie, None
        if not isinstance(app.session_interface, _Sessions):
            raise settings_error("another extension has replaced flask.session, which Curfew must store; remove it")
        if getattr(app.extensions.get("socketio"), "manage_session", False):
            raise settings_error("Flask-SocketIO's session outlives a revocation; pass manage_session=False")
        return objects.read_config(app, self._cookie)

    def _check_cache(self) -> None:
        if self._needs_cache_check and "flask_caching" in sys.modules:
            caches.check_flask()
            self._needs_cache_check = False

    def _check_app(self, app: Flask) -> None:
        """Checks the setup at request time, when it is complete. If the check fails, every request fails."""
        self._check_cache()
        caches.patch_flask(app)
        if app not in self._checked_apps:
            _reject_guard_above_route(app)
            self._checked_apps.add(app)


class _Visit:
    """What the hooks share about one request. Nested requests can share ``g``, so the request itself holds it."""

    session: Session | None = None
    values: objects.FlaskSession | None = None
    foreign_session: Any = None

    def __init__(self, request: Request) -> None:
        self.source = request

    @functools.cached_property
    def request(self) -> WebRequest:
        return WebRequest.from_environ(self.source.environ, self.source.scheme, self.source.host, self.source.path)

    def check_foreign_session(self) -> None:
        if (values := self.foreign_session) is not None:
            was_accessed = values.accessed
            refuse_foreign_login(values)
            values.accessed = was_accessed


def _visit_of(request: Any) -> _Visit:
    if "curfew_visit" not in vars(request):
        request.curfew_visit = _Visit(request)
    return cast("_Visit", request.curfew_visit)


class _Sessions(SecureCookieSessionInterface):
    """Behaves like Flask's own interface until Curfew stores the session, because Flask-Login may be added later."""

    def open_session(self, app: Flask, request: Request) -> Any:
        if not app.extensions["curfew"]._stores_session(app):
            return super().open_session(app, request)
        visit = _visit_of(request)
        values = visit.values = objects.FlaskSession()
        values.enter = functools.partial(app.extensions["curfew"]._enter, app, visit)
        objects.hide_remember_cookies(app, request, values)
        return values

    def save_session(self, app: Flask, session: SessionMixin, response: Response) -> None:
        """Flask calls this after every ``after_request`` hook, so Curfew's headers are also set here."""
        if not isinstance(session, objects.FlaskSession):
            super().save_session(app, session, response)
            return
        own, failure = cast("Session", session.enter()), None
        state, owner, lifetime = own.state, session.owner, session.owner.lifetime
        # A page that ignores the object still restarts its lifetime. The default one is longer than a login anyway.
        may_roll = lifetime.is_rolling and lifetime.seconds != _DEFAULT_LIFETIME_SECONDS and not state.has_begun
        is_shared = may_roll and is_public(response.headers.get("Cache-Control", ""))
        if may_roll and not is_shared and (state.by_cookie or state.cookies.browser_id):
            with contextlib.suppress(CurfewError):
                session.load()
        try:
            objects.take_remember_cookies(app, response, session)
            if owner.is_loaded or session.modified:
                run(session.load().save(response.status_code, is_activity=not state.has_begun))
        except CurfewError as error:
            failure = error
        response.call_on_close(lambda: owner.has_pending_logout() and run(owner.save_logout()))
        _finish(own, response, failure)


def _after_request(response: Response) -> Response:
    visit = _visit_of(_current_request())
    if visit.session is not None and visit.values is None:
        visit.check_foreign_session()
        _finish(visit.session, response, None)
    return response


def _finish(session: Session, response: Response, failed_save: CurfewError | None) -> None:
    state, headers = session.state, response.headers
    # Some extensions, such as Flask-RESTful, handle errors themselves.
    error = failed_save or (state.error if response.status_code == 500 else None)
    if error_response := response_for_error(error, state.request):
        response.data, response.status_code, error_headers = error_response
        for name in ("Location", "Content-Encoding", "Content-Disposition", "ETag"):
            headers.remove(name)
        headers.update(error_headers)
    elif failed_save is not None:
        raise failed_save
    present = {name.lower() for name, _ in headers}
    changes, cookies = state.finish(lambda name: ", ".join(headers.getlist(name)) if name in present else None)
    for name, value in (*changes.items(), *(("Set-Cookie", cookie) for cookie in cookies)):
        if name in changes and name.lower() in present:
            headers.remove(name)
        if value is not None:
            headers.add(name, value)
    # Don't wrap files that are the same for all users, so that the server can use its fast path.
    if response.is_streamed and state.has_login and (state.was_read or response.content_length is None):
        chunks = cast("Any", response.response)
        response.call_on_close(getattr(chunks, "close", bool))  # A HEAD response never iterates over the body.
        response.response, response.direct_passthrough = session.coroutines.until_ended_blocking(chunks), False


def _teardown(error: BaseException | None) -> None:
    request = _current_request()
    event = vars(request).get("curfew_event")
    active_scope.set(None)
    for visit in filter(None, (vars(request).get("curfew_visit"), event)):
        # A thread with a copy of the context tears it down too, possibly while the handler is still running.
        if "request" in vars(visit) and (error or visit.session is None or visit.session.state.has_begun):
            visit.request.scope.close()
        if error and visit.session is not None and visit.values is not None:  # Flask may have skipped the save.
            run(visit.values.owner.save_logout(has_failed=True))
    # Socket.IO would otherwise keep broadcasting to a client whose `connect` handler raised.
    if event is not None and request.event["message"] == "connect" and event.session.state.error:
        _current_app().extensions["socketio"].server.disconnect(request.sid, namespace=request.namespace)


def _is_event(request: Request) -> bool:
    """Whether Flask-SocketIO is reusing a handshake's request for an event, whose response is discarded."""
    return hasattr(request, "sid") and hasattr(request, "event")


def _watch_socket(server: Any, event: Any, session: Session) -> None:
    """Closes a Socket.IO connection when its session ends. The client then reconnects, and passes the guards again."""
    socket = server.eio.sockets.get(server.manager.eio_sid_from_sid(event.sid, event.namespace))

    def close_when_session_ends() -> None:
        while not socket.closed and not session.ended:
            server.sleep(BLOCKING_POLL_SECONDS)
        socket.close(wait=False)

    if socket is not None and event.environ.setdefault("curfew.watched_session", session) is session:
        server.start_background_task(close_when_session_ends)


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
    if "curfew" not in _current_app().extensions:
        raise RuntimeError("this application has no sessions; add `Curfew(app)`")
    if not hasattr(g, "curfew"):
        raise RuntimeError("this request has no session yet; call `Curfew(app)` before you add a `before_request`")
    return cast("Session", g.curfew)


@guard_decorator
def login_required(guard: Guard, view: Any) -> Any:
    """Restricts a view to logged-in users. Put it below ``@app.route``. Takes the same options as ``require``."""
    if inspect.isclass(view):
        raise settings_error("login_required cannot guard a class; give the class `decorators = [login_required]`")
    if hasattr(view, "_ninja_operation"):
        raise settings_error("this is a Django Ninja route; import login_required from curfew.django")

    @functools.wraps(view)
    def guarded(*arguments: Any, **options: Any) -> Any:
        run(_session().coroutines.check(guard))
        return _current_app().ensure_sync(view)(*arguments, **options)

    if inspect.isfunction(view) and not has_request_context():
        _WRAPPED.update(_wrapper_chain(view))
        vars(guarded)["curfew_wraps"] = (*_wrapper_chain(view), *getattr(view, "curfew_wraps", ()))
    return guarded


def devices() -> Response:
    """The "Your devices" page: ``app.add_url_rule("/devices", view_func=devices, methods=["GET", "POST"])``."""
    return Response(*run(show_devices(_session().coroutines, flask.request.stream.read(BODY_MAX))))
