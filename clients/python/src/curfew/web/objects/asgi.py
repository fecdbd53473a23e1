"""Internal. Implements ``request.session`` for ASGI applications."""

from typing import Any

from ...errors import settings_error
from ..data import decode_value, invalid_data_error
from ..guard import layers
from ..session import AsyncSession
from .lifetime import REMEMBER_COOKIE, Expiry, Remember, remember_seconds
from .session_object import SessionObject
from .values import SessionValues

type Headers = list[tuple[bytes, bytes]]


class AsgiValues(SessionValues):
    """Serializers such as pydantic's and msgspec's read a dict without its methods, so placeholders must be real."""

    def fill(self, stored: dict[str, str], _placeholders: object = None) -> None:
        decoded = decode_value(f"[{','.join(stored.values())}]")
        if len(decoded) != len(stored):
            raise invalid_data_error()
        super().fill(stored, zip(stored, decoded, strict=True))


class AsgiSession(SessionObject):
    """Adds the session object to a scope, and saves it."""

    def __init__(self, session: AsyncSession, scope: Any, user_key: str | None, lifetime: Expiry) -> None:
        if "session" in scope and not isinstance(scope["session"], AsgiValues):
            raise settings_error("another middleware has already set request.session; remove SessionMiddleware")
        super().__init__(session, AsgiValues(), user_key, lifetime)
        self._scope, scope["session"] = scope, self.values
        if "remember" in (header := session.state.request.header("cookie") or "").lower():
            kept = (cookie for cookie in header.split(";") if not _is_remember_cookie(cookie))
            others = [(name, value) for name, value in scope["headers"] if name != b"cookie"]
            scope["headers"] = [*others, (b"cookie", ";".join(kept).strip(" ").encode("latin-1"))]

    async def save_response(self, status: int, headers: Headers) -> None:
        """Also removes remember-me cookies, because they would log a user in again after a revocation."""
        self._check()
        for name, value in headers.copy():
            if name == b"set-cookie" and _is_remember_cookie(cookie := value.decode("latin-1")):
                self.set_remember(Remember(seconds) if (seconds := remember_seconds(cookie)) else None)
                if seconds != 0:
                    headers.remove((name, value))
        await self.save(status)

    def has_pending_logout(self) -> bool:
        self._check()
        return super().has_pending_logout()

    def close(self) -> None:
        super().close()
        del self._scope

    def _check(self) -> None:
        if (values := self._scope.get("session")) is self.values:
            return
        if isinstance(values, dict) and values:
            advice = "remove the other session middleware, or change the object in place"
            raise settings_error(f"request.session was replaced; {advice}")
        self._scope["session"] = self.values  # This is how Litestar clears a session.
        self.values.clear()


def refuse_other_sessions(*apps: Any) -> None:
    """Raises if a session middleware or Quart would keep a session that the application expects Curfew to store."""
    for app in (layer for outermost in apps for layer in layers(outermost)):
        if hasattr(app, "session_interface"):
            raise settings_error("Curfew cannot store quart.session; remove session=True")
        classes = [type(app), *(layer.cls for layer in getattr(app, "user_middleware", ()))]
        if isinstance(litestar_layers := getattr(app, "middleware", None), list):
            classes += [getattr(layer, "middleware", None) for layer in litestar_layers]
        if any(base.__name__ == "SessionMiddleware" for each in classes for base in getattr(each, "__mro__", ())):
            raise settings_error("with session=True, Curfew stores request.session; remove SessionMiddleware")


def _is_remember_cookie(cookie: str) -> bool:
    return REMEMBER_COOKIE.fullmatch(cookie.partition("=")[0].strip()) is not None
