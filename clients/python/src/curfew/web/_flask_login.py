"""Replaces the remember-me cookies of a Flask application with Curfew's own cookie."""

import functools
import importlib
from collections.abc import Callable
from datetime import timedelta
from typing import Any, cast

import flask
from flask import Flask, Request, Response
from werkzeug.datastructures import ImmutableMultiDict

from ._flask_config import has_flask_login
from ._flask_session import FlaskSession
from ._remember_cookie import read_remember_cookie
from .data._lifetime import REMEMBER_COOKIE, Remember


class _Cookies(ImmutableMultiDict[str, str]):
    """Shows Flask-Login its cookie for as long as a remembered login is active. No browser ever gets that value."""

    remember_name: str | None = None
    remember_value: Callable[[], str | None]

    def __contains__(self, key: object) -> bool:
        return self.remember_value() is not None if key == self.remember_name else super().__contains__(key)

    def __getitem__(self, key: str) -> str:
        return (self.remember_value() if key == self.remember_name else None) or super().__getitem__(key)


def hide_remember_cookies(app: Flask, request: Request, session: FlaskSession) -> None:
    name = _cookie_name(app)
    pairs = request.cookies.items(multi=True)
    cookies = _Cookies((key, value) for key, value in pairs if key != name and not REMEMBER_COOKIE.fullmatch(key))
    if name is not None:
        cookies.remember_name = name
        cookies.remember_value = functools.partial(_cookie_value, _flask_login(), session)
    request.cookies = cookies


def take_remember_cookies(app: Flask, response: Response, session: FlaskSession) -> None:
    name, headers = _cookie_name(app), response.headers.getlist("Set-Cookie")
    response.headers.remove("Set-Cookie")
    for header in headers:
        cookie = read_remember_cookie(header, name)
        if cookie is None or cookie.seconds == 0:
            response.headers.add("Set-Cookie", header)
        if cookie is not None:
            remember = cookie.seconds and (_remember(app, session) if cookie.name == name else Remember(cookie.seconds))
            session.load().set_remember(remember or None)


def _cookie_name(app: Flask) -> str | None:
    return app.config.get("REMEMBER_COOKIE_NAME", "remember_token") if has_flask_login(app) else None


def _cookie_value(flask_login: Any, session: FlaskSession) -> str | None:
    user_id = session.load().restorable_user_id()
    return user_id and flask_login.encode_cookie(user_id)


def _remember(app: Flask, session: FlaskSession) -> Remember:
    duration = session.get("_remember_seconds") or app.config.get(
        "REMEMBER_COOKIE_DURATION", _flask_login().COOKIE_DURATION
    )
    seconds = int(duration.total_seconds() if isinstance(duration, timedelta) else duration)
    return Remember(max(seconds, 1), bool(app.config.get("REMEMBER_COOKIE_REFRESH_EACH_REQUEST")), restores=True)


@functools.cache
def _flask_login() -> Any:
    flask_login = importlib.import_module("flask_login")
    flask_login.user_logged_out.connect(_log_out)
    flask_login.user_unauthorized.connect(_report_outage)
    return flask_login


def _log_out(_app: Flask, **_: object) -> None:
    """``logout_user`` changes nothing if it finds no user, as during an outage."""
    if isinstance(session := cast("Any", flask.session)._get_current_object(), FlaskSession):
        session.load().request_logout()


def _report_outage(_app: Flask) -> None:
    """A redirect to the login page would make a guarded logout route look successful."""
    session = cast("Any", flask.session)._get_current_object()
    if isinstance(session, FlaskSession) and (outage := session.load().outage):
        raise outage
