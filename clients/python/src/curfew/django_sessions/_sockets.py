"""Closes Django Channels' WebSockets when their login ends."""

import functools
from typing import Any

from django.conf import settings
from django.http import parse_cookie

from ..asgi import CurfewMiddleware
from ..web import Web, WebRequest
from ..web.cookie import SessionCookie
from ._keys import token_for


class _DjangoCookie(SessionCookie):
    def found(self, request: WebRequest) -> dict[str, str]:
        token = token_for(parse_cookie(request.header("cookie") or "").get(settings.SESSION_COOKIE_NAME))
        return {token: settings.SESSION_COOKIE_NAME} if token and not self.suffix else {}


class WebSocketMiddleware(CurfewMiddleware):
    """Wrap Channels' ``AuthMiddlewareStack`` in it. It reads the ``CURFEW`` setting and Django's session cookie."""

    @functools.cached_property
    def _web(self) -> Web:
        options: Any = getattr(settings, "CURFEW", {}) | self._options
        options.pop("login_options", None)
        return Web(**options).with_cookie(_DjangoCookie())
