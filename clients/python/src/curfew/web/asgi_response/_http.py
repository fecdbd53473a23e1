"""Closes an ASGI application's HTTP responses when their session ends."""

from __future__ import annotations

import asyncio
import contextlib
import copy
import logging
import sys
from typing import TYPE_CHECKING, Any, NoReturn

from ...errors import CurfewError
from ..answer import Answer, answer_to
from ..asgi_routes import LAYERS_MAX as LAYERS_MAX
from ..cut import SessionHasEnded, end_response

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, MutableMapping

    from ..session import AsyncSession

    Message = MutableMapping[str, Any]
    Send = Callable[[Message], Awaitable[None]]

WATCH_AFTER_SECONDS = 0.1
"""Most responses are complete before, and need no watch."""


async def send_answer(answer: Answer, send: Send, set_cookie: str | None = None, kind: str = "http") -> None:
    """Sends a response of this package."""
    headers = [(name.lower().encode(), value.encode()) for name, value in answer.headers.items()]
    headers.append((b"content-length", str(len(answer.body)).encode()))
    if set_cookie is not None:
        headers.append((b"set-cookie", set_cookie.encode()))
    await send({"type": f"{kind}.response.start", "status": answer.status, "headers": headers})
    await send({"type": f"{kind}.response.body", "body": answer.body})


async def send_with_cors(answer: Answer, app: Any, scope: Any, receive: Any, send: Send) -> None:
    """Sends a response through the CORS middleware of Starlette or Litestar, if ``app`` has one inside."""

    async def respond(_scope: Any, _receive: Any, send: Send) -> None:
        await send_answer(answer, send)

    for _ in range(LAYERS_MAX):
        if any(base.__name__ == "CORSMiddleware" for base in type(app).__mro__) and scope["method"] != "OPTIONS":
            cors = copy.copy(app)
            cors.app = respond
            await cors(scope, receive, send)
            return
        if hasattr(app, "build_middleware_stack"):
            app = app.middleware_stack or app.build_middleware_stack()
        else:
            app = getattr(app, "asgi_handler", None) or getattr(app, "app", None)
    await send_answer(answer, send)


class _AbortingMessage(dict[str, Any]):
    """A part of a body that raises in the code that reads it.

    Around this package, ``BaseHTTPMiddleware`` of Starlette completes a response before it passes on an error.
    """

    def get(self, *_: object) -> NoReturn:
        raise SessionHasEnded


class Response:
    """The way of an application's response to the client."""

    def __init__(self, session: AsyncSession, app: Any, scope: Any, receive: Any, send: Send) -> None:
        self._session = session
        self._state = session.state
        self._app = app
        self._scope = scope
        self._receive = receive
        self._send = send
        self._timer: asyncio.TimerHandle | None = None
        self._watcher: asyncio.Task[None] | None = None
        self._task = asyncio.current_task()
        self._has_cancelled = False
        self._is_replaced = False
        """Whether the client got the response to an error instead of the application's page for it."""

    async def serve(self) -> None:
        """Runs the application."""
        try:
            await self._app(self._scope, self._receive, self._forward)
        except asyncio.CancelledError:
            # Since Python 3.11, a task counts its cancellations. The server may have cancelled it too.
            if not self._has_cancelled or getattr(asyncio.current_task(), "uncancel", int)() > 0:
                raise
        except Exception as error:
            if not self._state.has_begun and await self._send_error(error):
                return
            is_handled = self._is_replaced and isinstance(error, CurfewError)
            if not (self._has_cancelled or self._state.is_cut or is_handled):
                raise
        finally:
            self._stop_watching()
        if self._has_cancelled or self._state.is_cut:
            await self._end()

    async def _end(self) -> None:
        try:
            end_response(self._state)
        except SessionHasEnded:
            with contextlib.suppress(SessionHasEnded):
                await self._send(_AbortingMessage(type="http.response.body", body=b"", more_body=True))
            raise
        await self._send({"type": "http.response.body", "body": b"", "more_body": False})

    async def _forward(self, message: Message) -> None:
        if self._has_cancelled or self._state.is_cut:
            raise SessionHasEnded
        if self._is_replaced:
            return
        if message["type"] == "http.response.start":
            # Starlette and Litestar send their 500 while they handle the error.
            raised = sys.exc_info()[1]
            error = raised if isinstance(raised, CurfewError) else self._state.error
            if message["status"] == 500 and await self._send_error(error, _headers(message)):
                self._is_replaced = True
                return
            if self._state.identity is not None:
                self._timer = asyncio.get_running_loop().call_later(WATCH_AFTER_SECONDS, self._watch)
        else:
            if self._state.has_unstarted_check():
                await asyncio.sleep(0)  # A task may be about to start it.
                if self._state.has_unstarted_check():
                    self._state.refuse_missing_await()
            if not message.get("more_body"):
                self._stop_watching()
        await self._send_with_session_headers(message)

    async def _send_error(
        self, error: BaseException | None, original_headers: list[tuple[str, str]] | None = None
    ) -> bool:
        """Sends the response to an error of this package. Returns whether there is one."""
        response = isinstance(error, CurfewError) and answer_to(error, self._state.request, self._session.web.login_url)
        if not response:
            return False
        response.headers.update(
            {name: value for name, value in original_headers or () if name.startswith(("access-control-", "vary"))}
        )
        await send_with_cors(response, self._app, self._scope, self._receive, self._send_with_session_headers)
        return True

    async def _send_with_session_headers(self, message: Message) -> None:
        if message["type"] == "http.response.start":
            headers = _headers(message)
            changes, cookies = self._state.finish(
                lambda name: ", ".join(value for key, value in headers if key == name)
            )
            changes = {name.lower(): value for name, value in changes.items()}
            headers = [(name, value) for name, value in headers if name not in changes]
            headers += [(name, value) for name, value in changes.items() if value is not None]
            headers += [("set-cookie", cookie) for cookie in cookies]
            message = {
                **message,
                "headers": [(name.encode("latin-1"), value.encode("latin-1")) for name, value in headers],
            }
        await self._send(message)

    def _stop_watching(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._watcher is not None:
            self._watcher.cancel()

    def _watch(self) -> None:
        self._watcher = asyncio.create_task(self._cancel_when_session_ends())

    async def _cancel_when_session_ends(self) -> None:
        try:
            await self._session.time_to_cut()
        except Exception:
            logging.getLogger("curfew").exception("cannot watch the session of a response, so the response is aborted")
        self._has_cancelled = True
        if self._task is not None:
            self._task.cancel()


def _headers(message: Message) -> list[tuple[str, str]]:
    pairs = message.get("headers", ())
    return [(bytes(name).decode("latin-1").lower(), bytes(value).decode("latin-1")) for name, value in pairs]
