"""Translates the cookie settings of Flask and Flask-Login. Their defaults never weaken Curfew's."""

import dataclasses
from typing import Any

from flask import Flask

from ..settings import settings_error
from .cookie import SessionCookie
from .data._lifetime import Lifetime

DEFAULT_LIFETIME_SECONDS = 31 * 86400
_SAME_SITE = ("strict", "lax", "none")
"""From strongest to weakest."""


def has_flask_login(app: Flask) -> bool:
    return hasattr(app, "login_manager")


def read_lifetime(app: Flask, remember: bool | None) -> Lifetime:
    seconds = int(app.permanent_session_lifetime.total_seconds())
    if seconds < 1:
        raise settings_error("PERMANENT_SESSION_LIFETIME must be at least one second")
    return Lifetime(
        seconds,
        lambda values: bool(values.get("_permanent")) if remember is None else remember,
        bool(app.config["SESSION_REFRESH_EACH_REQUEST"]),
    )


def read_cookie(app: Flask, cookie: SessionCookie) -> SessionCookie:
    """Fills in the options that ``Curfew`` wasn't given. One cookie replaces two, so the stricter setting applies."""
    config = app.config
    prefixes = ("SESSION_COOKIE_", "REMEMBER_COOKIE_") if has_flask_login(app) else ("SESSION_COOKIE_",)
    name = config["SESSION_COOKIE_NAME"]
    domain = cookie.domain or config["SESSION_COOKIE_DOMAIN"] or None
    _refuse_unsupported(config, prefixes, domain)
    same_sites = {str(config[key]).lower() for prefix in prefixes if config.get(key := f"{prefix}SAMESITE")}
    if not same_sites.issubset(_SAME_SITE):
        raise settings_error(f"{' and '.join(f'{prefix}SAMESITE' for prefix in prefixes)} must be Strict, Lax, or None")
    if not config.get("SESSION_COOKIE_SAMESITE"):
        same_sites.discard("none")
    is_secure = any(config.get(f"{prefix}SECURE") for prefix in prefixes)
    return dataclasses.replace(
        cookie,
        own_name=cookie.own_name or (None if name == "session" else name),
        domain=domain,
        secure=True if is_secure and cookie.secure is None else cookie.secure,
        same_site=cookie.same_site or next((value for value in _SAME_SITE if value in same_sites), None),
    )


def _refuse_unsupported(config: dict[str, Any], prefixes: tuple[str, ...], domain: str | None) -> None:
    if not config["SESSION_COOKIE_PATH"] and config["APPLICATION_ROOT"] not in (None, "/"):
        raise settings_error('Curfew cannot limit its cookie to APPLICATION_ROOT; set SESSION_COOKIE_PATH to "/"')
    for prefix in prefixes:
        if config.get(f"{prefix}PATH") not in (None, "", "/"):
            raise settings_error(f"Curfew's cookie always has the path /; remove {prefix}PATH")
        if not config.get(f"{prefix}HTTPONLY", True):
            raise settings_error(f"Curfew's cookie is always HttpOnly; remove {prefix}HTTPONLY")
        if config.get(f"{prefix}PARTITIONED"):
            raise settings_error(f"Curfew's session cookie cannot be partitioned; remove {prefix}PARTITIONED")
        if prefix != "SESSION_COOKIE_" and (config.get(f"{prefix}DOMAIN") or domain or "").lstrip(".") != (
            domain or ""
        ).lstrip("."):
            raise settings_error(f"Curfew has one cookie for a login; set SESSION_COOKIE_DOMAIN to {prefix}DOMAIN")
