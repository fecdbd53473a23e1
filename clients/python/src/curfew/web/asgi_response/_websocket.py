"""Closes an ASGI application's WebSockets when their session ends."""

import asyncio
from collections.abc import Awaitable, Callable

from ...errors import LoginRequired
from ..abort import SessionHasEnded
from ..session import AsyncSession
from ._http import Message, Send


async def close_socket(send: Send, code: int, reason: str = "") -> None:
    """Closes a WebSocket. Daphne rejects codes 1001 to 2999, so 1008 becomes 4008 there."""
    try:
        await send({"type": "websocket.close", "code": code, "reason": reason})
    except Exception as error:
        if "close code" not in str(error):
            raise
        await send({"type": "websocket.close", "code": code + 3000, "reason": reason})


class Socket:
    """Forwards an application's messages, and closes the WebSocket when the session ends."""

    def __init__(
        self,
        session: AsyncSession,
        receive: Callable[[], Awaitable[Message]],
        send: Send,
        save_logout: Callable[[], Awaitable[None]],
    ) -> None:
        self._receive = receive
        self._save_logout = save_logout
        self._session = session
        self._send = send
        self._watcher: asyncio.Task[None] | None = None
        self.is_aborted = False
        self._close_code = 1008
        session.state.ends_cleanly = True

    async def receive(self) -> Message:
        message = await self._receive()
        await self._session.wait_for_check()
        return {"type": "websocket.disconnect", "code": self._close_code} if self.is_aborted else message

    async def send(self, message: Message) -> None:
        await self._session.wait_for_check()
        if self.is_aborted:
            raise SessionHasEnded
        await self._save_logout()
        self._session.state.begin_response()
        if message["type"] == "websocket.close":
            self.close()
        await self._send(message)
        if message["type"] == "websocket.accept" and self._session.state.has_login:
            self._watcher = asyncio.create_task(self._close_when_session_ends())

    def close(self) -> None:
        """Stops watching the session."""
        if self._watcher is not None:
            self._watcher.cancel()

    async def _close_when_session_ends(self) -> None:
        await self._session.ended()
        self.is_aborted = True
        if isinstance(self._session.state.end, (LoginRequired, type(None))):
            await close_socket(self._send, 1008, "the session has ended")
        else:
            self._close_code = 1013
            await close_socket(self._send, 1013, "try again later")
