"""Internal. Implements ``flask.session``, and replaces Flask-Login's remember-me cookie with Curfew's own."""

import dataclasses
import functools
import importlib
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import flask
from flask import Flask, Request, Response
from flask.sessions import SessionMixin, session_json_serializer
from werkzeug.datastructures import ImmutableMultiDict

from ...errors import settings_error
from ..cookie import SessionCookie
from ..nodes import run
from .lifetime import REMEMBER_COOKIE, Expiry, Remember, remember_seconds
from .session_object import SessionObject
from .values import SessionValues

_PREFIXES = ("SESSION_COOKIE_", "REMEMBER_COOKIE_")
_ATTRIBUTES = ("NAME", "DOMAIN", "PATH", "HTTPONLY", "SECURE", "SAMESITE", "PARTITIONED")
SETTINGS = ["APPLICATION_ROOT", "PERMANENT_SESSION_LIFETIME", "SESSION_REFRESH_EACH_REQUEST"]
SETTINGS += [prefix + attribute for prefix in _PREFIXES for attribute in _ATTRIBUTES]
"""Everything that :func:`read_config` depends on."""
_SAME_SITE = ("strict", "lax", "none")
"""From strongest to weakest."""


class FlaskSession(SessionValues, SessionMixin):
    """A dict that loads its values on first use."""

    enter: Callable[[], object]
    """Authenticates the request, which sets :attr:`owner`."""
    owner: SessionObject

    def __init__(self) -> None:
        super().__init__({"": None})  # The JSON encoder skips an empty dict without calling any of its methods.
        self.encode, self.decode = session_json_serializer.dumps, session_json_serializer.loads

    def load(self) -> SessionObject:
        self.enter()
        if not self.owner.is_loaded:
            dict.clear(self)
            run(self.owner.load())
        return self.owner

    def touch(self) -> None:
        self.is_touched = True
        self.load()
        self.is_touched = True

    @classmethod
    def fromkeys(cls, *arguments: Any) -> Any:
        return dict.fromkeys(*arguments)


def has_flask_login(app: Flask) -> bool:
    return hasattr(app, "login_manager")


def read_config(app: Flask, cookie: SessionCookie) -> tuple[SessionCookie, Expiry]:
    """Fills in the options that ``Curfew`` wasn't given. One cookie replaces two, so the stricter setting applies."""
    config, prefixes = app.config, _PREFIXES if has_flask_login(app) else _PREFIXES[:1]
    name, domain = config["SESSION_COOKIE_NAME"], cookie.domain or config["SESSION_COOKIE_DOMAIN"] or None
    if (seconds := int(app.permanent_session_lifetime.total_seconds())) < 1:
        raise settings_error("PERMANENT_SESSION_LIFETIME must be at least one second")
    if not config["SESSION_COOKIE_PATH"] and config["APPLICATION_ROOT"] not in (None, "/"):
        raise settings_error('Curfew cannot limit its cookie to APPLICATION_ROOT; set SESSION_COOKIE_PATH to "/"')
    for prefix in prefixes:
        if config.get(f"{prefix}PATH") not in (None, "", "/"):
            raise settings_error(f"Curfew's cookie always has the path /; remove {prefix}PATH")
        if not config.get(f"{prefix}HTTPONLY", True):
            raise settings_error(f"Curfew's cookie is always HttpOnly; remove {prefix}HTTPONLY")
        if str(config.get(f"{prefix}SAMESITE") or "lax").lower() not in _SAME_SITE:
            raise settings_error(f"{prefix}SAMESITE must be Strict, Lax, or None")
    remember_domain = has_flask_login(app) and config.get("REMEMBER_COOKIE_DOMAIN")
    if remember_domain and remember_domain.lstrip(".") != (domain or "").lstrip("."):
        raise settings_error("Curfew has one cookie for a login; set SESSION_COOKIE_DOMAIN to REMEMBER_COOKIE_DOMAIN")
    same_sites = {str(config[key]).lower() for prefix in prefixes if config.get(key := f"{prefix}SAMESITE")}
    if not config["SESSION_COOKIE_SAMESITE"]:
        same_sites.discard("none")
    from_flask: dict[str, Any] = {
        "own_name": None if name == "session" else name,
        "secure": any(config.get(f"{prefix}SECURE") for prefix in prefixes) or None,
        "same_site": min(same_sites, key=_SAME_SITE.index, default=None),
        "partitioned": bool(config["SESSION_COOKIE_PARTITIONED"]),
        "remember": False,
    }
    missing = {option: value for option, value in from_flask.items() if getattr(cookie, option) is None}
    lifetime = Expiry(seconds, cookie.remember, bool(config["SESSION_REFRESH_EACH_REQUEST"]))
    return dataclasses.replace(cookie, domain=domain, **missing), lifetime


class _Cookies(ImmutableMultiDict[str, str]):
    """Shows Flask-Login its cookie for as long as a remembered login is active. No browser ever gets that value."""

    remember_name: str | None
    session: FlaskSession

    def __contains__(self, key: object) -> bool:
        return self._remember_value() is not None if key == self.remember_name else super().__contains__(key)

    def __getitem__(self, key: str) -> str:
        return (self._remember_value() if key == self.remember_name else None) or super().__getitem__(key)

    def _remember_value(self) -> str | None:
        user_id = self.session.load().restorable_user_id()
        return user_id and _flask_login().encode_cookie(user_id)


def hide_remember_cookies(app: Flask, request: Request, session: FlaskSession) -> None:
    """A remember-me cookie would log a user in again after a revocation."""
    name = _remember_name(app)
    if name is not None or "remember" in request.environ.get("HTTP_COOKIE", "").lower():
        pairs = request.cookies.items(multi=True)
        cookies = _Cookies((key, value) for key, value in pairs if key != name and not REMEMBER_COOKIE.fullmatch(key))
        request.cookies, cookies.remember_name, cookies.session = cookies, name, session


def take_remember_cookies(app: Flask, response: Response, session: FlaskSession) -> None:
    """Gives Curfew's cookie the lifetime of those that the response would set."""
    headers, own_name = response.headers.getlist("Set-Cookie"), _remember_name(app)
    for header in headers.copy():
        if (name := header.partition("=")[0].strip()) != own_name and not REMEMBER_COOKIE.fullmatch(name):
            continue
        seconds = remember_seconds(header)
        remember = seconds and (_remember(app, session) if name == own_name else Remember(seconds))
        session.load().set_remember(remember or None)
        if seconds != 0:
            headers.remove(header)
            response.headers.setlist("Set-Cookie", headers)


def _remember_name(app: Flask) -> str | None:
    return app.config.get("REMEMBER_COOKIE_NAME", "remember_token") if has_flask_login(app) and _flask_login() else None


def _remember(app: Flask, session: FlaskSession) -> Remember:
    default = app.config.get("REMEMBER_COOKIE_DURATION", _flask_login().COOKIE_DURATION)
    duration = session.get("_remember_seconds") or default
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
    if isinstance(session := flask.session, FlaskSession):
        session.load().request_logout()


def _report_outage(_app: Flask) -> None:
    """A redirect to the login page would make a guarded logout route look successful."""
    if isinstance(session := flask.session, FlaskSession) and (outage := session.load().outage):
        raise outage
