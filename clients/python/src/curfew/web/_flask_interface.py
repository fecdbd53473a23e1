"""Opens and saves ``flask.session``."""

import contextlib
from typing import Any, Protocol

from flask import Flask, Request, Response
from flask.sessions import SecureCookieSessionInterface, SessionMixin

from ..errors import CurfewError
from . import caching
from ._flask_config import DEFAULT_LIFETIME_SECONDS, read_lifetime
from ._flask_login import hide_remember_cookies, take_remember_cookies
from ._flask_session import FlaskSession
from .blocking import Session
from .data._lifetime import Lifetime
from .nodes import run


class Extension(Protocol):
    def _stores_session(self, app: Flask) -> bool: ...
    def _enter(self, app: Flask, own_request: Request) -> Session: ...
    def _finish(self, session: Session, response: Response, failed_save: CurfewError | None) -> None: ...


class FlaskSessions(SecureCookieSessionInterface):
    """Behaves like Flask's own interface until Curfew stores the session, because Flask-Login may be added later."""

    def __init__(self, extension: Extension, user_key: str | None, remember: bool | None) -> None:
        self._extension = extension
        self._user_key = user_key
        self._remember = remember

    def open_session(self, app: Flask, request: Request) -> Any:
        if not self._extension._stores_session(app):
            return super().open_session(app, request)

        def enter() -> tuple[Session, Lifetime]:
            session = self._extension._enter(app, request)
            session.state.has_begun |= is_socket_event(request)
            return session, read_lifetime(app, self._remember)

        values = FlaskSession(enter, self._user_key)
        vars(request)["_curfew_login_defaults"] = values.login_options
        hide_remember_cookies(app, request, values)
        return values

    def save_session(self, app: Flask, session: SessionMixin, response: Response) -> None:
        """Flask calls this after every ``after_request`` hook, so Curfew's headers are also set here."""
        if not isinstance(session, FlaskSession):
            super().save_session(app, session, response)
            return
        own, lifetime = session.enter()
        state, failure = own.state, None
        is_activity = not state.has_begun
        # A page that ignores the object still restarts its lifetime. The default one is longer than a login anyway.
        may_roll = lifetime.is_rolling and lifetime.seconds != DEFAULT_LIFETIME_SECONDS
        has_cookie = state.by_cookie or own.coroutines.web.browser_of(state).id is not None
        if may_roll and has_cookie and is_activity and not caching.is_public(response.headers.get("Cache-Control", "")):
            with contextlib.suppress(CurfewError):
                session.load()
        try:
            take_remember_cookies(app, response, session)
            if session.loaded or session.modified:
                run(session.load().save(response.status_code, is_activity=is_activity))
        except CurfewError as error:
            failure = error
        response.call_on_close(lambda: session.loaded and run(session.loaded.save_logout()))
        self._extension._finish(own, response, failure)


def is_socket_event(request: Request) -> bool:
    """Whether Flask-SocketIO is reusing a handshake's request for an event, whose response is discarded."""
    return hasattr(request, "sid") and hasattr(request, "event")
