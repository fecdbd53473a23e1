"""The client for sessions: :class:`Client` for threads, :class:`AsyncClient` for asyncio."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Any

from . import _calls as calls
from ._http import AsyncSender, NodeError, Response, Sender
from .settings import Settings

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator, Mapping
    from types import TracebackType
    from typing import Literal

    from ._typing import Self, Unpack
    from .settings import SettingsOptions
    from .types import (
        AuthenticateRequest,
        ChangeRequest,
        RevokeRequest,
        Session,
        SessionAnswer,
        SessionsEnded,
        StartRequest,
    )


class Client:
    """Starts, checks, changes and revokes sessions. Threads can share one client.

    The options are those of :class:`~curfew.SettingsOptions`. The members of requests and responses are those of the
    HTTP API. Each method tries the nodes in the given order, and repeats what failed until ``timeout`` has passed; a
    write is done only once all the same. Each raises a subclass of :class:`~curfew.CurfewError`:

    * :class:`~curfew.LoginRequired`: the user must log in again;
    * :class:`~curfew.Unavailable`: no node could answer, so try later;
    * :class:`~curfew.ApiKeyRefused`: the API key is missing or wrong, or lacks a scope;
    * :class:`~curfew.RequestRefused`: the request is wrong, or does not fit the present state.

    Example:
        >>> with Client() as client:
        ...     answer = client.start("ada", claims={"role": "admin"})
        >>> answer["session_token"]
        'cft_...'
    """

    def __init__(self, **options: Unpack[SettingsOptions]) -> None:
        self._settings = Settings.load(**options)
        self._nodes = calls.Nodes(self._settings.nodes)
        self._sender = Sender(self._settings.ssl_context)

    def start(self, user_id: str | None = None, **options: Unpack[StartRequest]) -> SessionAnswer:
        """Starts a session of a user, or without ``user_id`` that of a visitor.

        Only this response has the ``session_token``: keep it in the user's cookie.
        """
        answer: SessionAnswer = self._call(calls.start(user_id, options))
        return answer

    def authenticate(self, **credential: Unpack[AuthenticateRequest]) -> SessionAnswer:
        """Checks ``session_token`` or ``session_jwt``; returns the session and a fresh JWT."""
        answer: SessionAnswer = self._call(calls.authenticate(credential))
        return answer

    def get(self, session_id: str) -> SessionAnswer:
        """Returns a session, even after its end."""
        answer: SessionAnswer = self._call(calls.get(session_id))
        return answer

    def list(self, user_id: str, *, status: Literal["active", "all"] = "active") -> Iterator[Session]:
        """Yields the sessions of a user, oldest first."""
        cursor = None
        while True:
            page = self._call(calls.list_page(user_id, status, cursor))
            yield from page["sessions"]
            cursor = page["next_cursor"]
            if cursor is None:
                return

    def change(self, session_id: str, **changes: Unpack[ChangeRequest]) -> SessionAnswer:
        """Changes ``attributes`` and ``claims``, or adds a factor.

        With ``apply="now"``, verifiers refuse the JWTs from before the change, with the code ``session_changed``.
        After ``add_factor``, the response has a new ``session_token``: put it into the cookie.
        """
        answer: SessionAnswer = self._call(calls.change(session_id, changes))
        return answer

    def revoke(self, **sessions: Unpack[RevokeRequest]) -> SessionsEnded:
        """Ends the sessions that ``session_id``, ``session_token`` or ``user_id`` names.

        With ``confirm="everywhere"``, it returns when no node and no verifier accepts them any more.
        """
        answer: SessionsEnded = self._call(calls.revoke(sessions))
        return answer

    def request(
        self, method: str, path: str, body: Mapping[str, Any] | None = None, *, bearer: str | None = None
    ) -> Any:
        """Calls a route that has no method here. A ``bearer`` (a session token) stands for the API key."""
        return self._call(calls.any_call(method, path, body, bearer))

    def _call(self, call: calls.Call) -> Any:
        steps = calls.attempts(call, self._settings, self._nodes)
        outcome: Response | NodeError | None = None
        while True:
            try:
                step = steps.send(outcome)
            except StopIteration as done:
                return done.value
            outcome = None
            if isinstance(step, calls.Pause):
                time.sleep(step.seconds)
            else:
                try:
                    outcome = self._sender.send(step)
                except NodeError as error:
                    outcome = error

    def close(self) -> None:
        """Closes the connections."""
        self._sender.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


class AsyncClient:
    """The same as :class:`Client` for asyncio. Event loops can share one client.

    Example:
        >>> async with AsyncClient() as client:
        ...     answer = await client.start("ada")
    """

    def __init__(self, **options: Unpack[SettingsOptions]) -> None:
        self._settings = Settings.load(**options)
        self._nodes = calls.Nodes(self._settings.nodes)
        self._sender = AsyncSender(self._settings.ssl_context)

    async def start(self, user_id: str | None = None, **options: Unpack[StartRequest]) -> SessionAnswer:
        """See :meth:`Client.start`."""
        answer: SessionAnswer = await self._call(calls.start(user_id, options))
        return answer

    async def authenticate(self, **credential: Unpack[AuthenticateRequest]) -> SessionAnswer:
        """See :meth:`Client.authenticate`."""
        answer: SessionAnswer = await self._call(calls.authenticate(credential))
        return answer

    async def get(self, session_id: str) -> SessionAnswer:
        """See :meth:`Client.get`."""
        answer: SessionAnswer = await self._call(calls.get(session_id))
        return answer

    async def list(self, user_id: str, *, status: Literal["active", "all"] = "active") -> AsyncIterator[Session]:
        """See :meth:`Client.list`."""
        cursor = None
        while True:
            page = await self._call(calls.list_page(user_id, status, cursor))
            for session in page["sessions"]:
                yield session
            cursor = page["next_cursor"]
            if cursor is None:
                return

    async def change(self, session_id: str, **changes: Unpack[ChangeRequest]) -> SessionAnswer:
        """See :meth:`Client.change`."""
        answer: SessionAnswer = await self._call(calls.change(session_id, changes))
        return answer

    async def revoke(self, **sessions: Unpack[RevokeRequest]) -> SessionsEnded:
        """See :meth:`Client.revoke`."""
        answer: SessionsEnded = await self._call(calls.revoke(sessions))
        return answer

    async def request(
        self, method: str, path: str, body: Mapping[str, Any] | None = None, *, bearer: str | None = None
    ) -> Any:
        """See :meth:`Client.request`."""
        return await self._call(calls.any_call(method, path, body, bearer))

    async def _call(self, call: calls.Call) -> Any:
        steps = calls.attempts(call, self._settings, self._nodes)
        outcome: Response | NodeError | None = None
        while True:
            try:
                step = steps.send(outcome)
            except StopIteration as done:
                return done.value
            outcome = None
            if isinstance(step, calls.Pause):
                await asyncio.sleep(step.seconds)
            else:
                try:
                    outcome = await self._sender.send(step)
                except NodeError as error:
                    outcome = error

    async def aclose(self) -> None:
        """Closes the connections of this event loop."""
        await self._sender.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.aclose()
