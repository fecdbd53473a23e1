"""Implements ``request.session`` for ASGI applications."""

from collections.abc import MutableMapping
from typing import Any

from ..settings import settings_error
from ._remember_cookie import read_remember_cookie
from .data._lifetime import REMEMBER_COOKIE, Lifetime, Remember
from .data._session_object import SessionObject
from .data._user_keys import refuse_foreign_login
from .data._values import SessionValues
from .session import AsyncSession

Message = MutableMapping[str, Any]

MAX_AGE_SECONDS = 14 * 86400
"""The default of Starlette's ``SessionMiddleware``."""


class ForeignSession:
    """Watches the session of another middleware, if there is one."""

    def __init__(self, scope: Message) -> None:
        self._scope = scope
        self._check()

    def _check(self) -> None:
        if isinstance(values := self._scope.get("session"), dict):
            refuse_foreign_login(values)

    async def save(self, response: Message) -> Message:
        self._check()
        return response

    async def save_logout(self) -> None:
        self._check()

    def close(self) -> None:
        """The other middleware owns the session."""


class AsgiSession:
    """Adds the session object to a scope, and saves it."""

    def __init__(self, session: AsyncSession, scope: Message, user_key: str | None, max_age: int | None) -> None:
        if "session" in scope:
            raise settings_error("another middleware has already set request.session; remove SessionMiddleware")
        is_persistent = session.web.remember is not False
        self._object = SessionObject(session, SessionValues(), user_key, Lifetime(max_age, lambda _: is_persistent))
        self._scope = scope
        self.load, self.close = self._object.load, self._object.close
        session.state.login_defaults = self._object.login_options
        scope["session"] = self._object.values
        scope["headers"] = [
            (name, _without_remember(value) if name == b"cookie" else value) for name, value in scope["headers"]
        ]

    async def save(self, response: Message) -> Message:
        """Returns the response without its remember-me cookies."""
        self._check()
        headers = []
        for name, value in response.get("headers", ()):
            cookie = read_remember_cookie(value.decode("latin-1")) if name.lower() == b"set-cookie" else None
            if cookie is not None:
                self._object.set_remember(Remember(cookie.seconds) if cookie.seconds else None)
            if cookie is None or cookie.seconds == 0:
                headers.append((name, value))
        await self._object.save(response["status"])
        return {**response, "headers": headers}

    async def save_logout(self) -> None:
        self._check()
        await self._object.save_logout()

    def _check(self) -> None:
        values = self._scope.get("session")
        if values is self._object.values:
            return
        if isinstance(values, dict) and values:
            raise settings_error(
                "request.session was replaced; remove the other session middleware, or change the object in place"
            )
        self._scope["session"] = self._object.values  # This is how Litestar clears a session.
        self._object.values.clear()


def _without_remember(header: bytes) -> bytes:
    cookies = header.decode("latin-1").split(";")
    kept = (cookie for cookie in cookies if not REMEMBER_COOKIE.fullmatch(cookie.partition("=")[0].strip()))
    return ";".join(kept).strip(" ").encode("latin-1")
