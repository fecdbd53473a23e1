"""Sessions for FastAPI.

Add :class:`CurfewMiddleware` to the application. A handler can then receive the request's session through a parameter
of type :data:`Session`, or the user through a parameter of type :data:`UserId`.

Names outside ``__all__`` are internal, except for :class:`AsyncSession`.
"""

import functools
from typing import Annotated, Any, Unpack

from fastapi import Depends, Request, Response
from fastapi.requests import HTTPConnection

from .asgi import AsyncSession as AsyncSession
from .asgi import CurfewMiddleware, session_of
from .web import Session as BlockingSession
from .web.devices import show_devices
from .web.guard import Guard, GuardOptions

__all__ = ["CurfewMiddleware", "Session", "SyncSession", "UserId", "devices", "login_required", "require"]


async def session(connection: HTTPConnection) -> AsyncSession:
    """The dependency behind :data:`Session`."""
    return session_of(connection.scope)


async def sync_session(connection: HTTPConnection) -> BlockingSession:
    """The dependency behind :data:`SyncSession`."""
    async_session = session_of(connection.scope)
    return BlockingSession(async_session.web, async_session.state)


async def _user_id(connection: HTTPConnection) -> str:
    return session_of(connection.scope).state.logged_in().session.user_id


class _EagerGuard(functools.partial[Any]):
    """FastAPI awaits this without a thread. Unlike an ``async def``, it rejects even without ``await``."""

    def __call__(self, /, connection: HTTPConnection) -> Any:
        session_of(connection.scope).state.logged_in()
        return self.func(connection)


login_required = _EagerGuard(_user_id)
"""The dependency behind :data:`UserId`. Use it for a whole router: ``dependencies=[Depends(login_required)]``."""


def require(**options: Unpack[GuardOptions]) -> Any:
    """A dependency that requires a strong or recent login: ``dependencies=[require(acr="aal2")]``."""
    guard = Guard.of(**options)

    async def check(connection: HTTPConnection) -> None:
        await session_of(connection.scope).check(guard)

    return Depends(check)


async def devices(request: Request) -> Response:
    """The "Your devices" page: ``app.add_route("/devices", devices, ["GET", "POST"])``."""
    return Response(*await show_devices(session_of(request.scope), await request.body()))


Session = Annotated[AsyncSession, Depends(session)]
"""The session of the request. Its ``user_id`` is ``None`` if nobody is logged in."""
SyncSession = Annotated[BlockingSession, Depends(sync_session)]
"""The session for a handler that is not an ``async def``. Its methods need no ``await``."""
UserId = Annotated[str, Depends(login_required)]
"""The user who is logged in. Without a login, the response is 401."""
