"""The client for sessions: :class:`Client` for threads, :class:`AsyncClient` for asyncio."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator, Mapping
from types import TracebackType
from typing import Any, Literal, Self, TypedDict, Unpack

from . import _calls as calls
from ._batch import Batcher
from ._calls import OMITTED
from ._credentials import Credentials
from ._http import AsyncSender, NodeError, Response, Sender
from .settings import Settings, SettingsOptions
from .types import (
    AuthenticateRequest,
    ChangeRequest,
    ChangeSessionsRequest,
    RevokeRequest,
    Session,
    SessionAnswer,
    SessionsChanged,
    SessionsEnded,
    StartRequest,
)


class Selector(TypedDict, total=False):
    """Narrows a selection to the sessions that match all of these fields."""

    tag: str
    provider: str
    application: str
    issued_before: str
    except_session_id: str


class ClaimsOptions(Selector, total=False):
    """The options of :meth:`Client.change_claims`."""

    all_applications: bool
    confirm: Literal["everywhere"]


class Client:
    """Creates, checks, changes, and revokes sessions. A client can be shared between threads.

    See :class:`~curfew.SettingsOptions` for the options. Requests and responses have the same fields as in the HTTP
    API. Each method tries the nodes in the given order and retries until ``timeout`` expires, but a write is applied
    only once. On failure, methods raise a subclass of :class:`~curfew.CurfewError`:

    * :class:`~curfew.LoginRequired`: the user must log in again;
    * :class:`~curfew.Unavailable`: no node could respond, so retry later;
    * :class:`~curfew.ApiKeyRefused`: the API key is missing or invalid, or lacks a scope;
    * :class:`~curfew.RequestRefused`: the request is invalid or conflicts with the current state.

    Example:
        >>> with Client() as client:
        ...     response = client.start("ada", claims={"role": "admin"})
        >>> response["session_token"]
        'cft_...'
    """

    def __init__(self, **options: Unpack[SettingsOptions]) -> None:
        self._settings = Settings.load(**options)
        self._nodes = calls.Nodes(self._settings.nodes)
        self._credentials = Credentials(self._settings)
        self._sender = Sender(self._credentials.ssl_context, self._credentials.ca)

    def start(self, user_id: str | None = None, **options: Unpack[StartRequest]) -> SessionAnswer:
        """Creates a session for a user, or an anonymous session if ``user_id`` is omitted.

        Store the ``session_token`` in the user's cookie, because only this response contains it. With
        ``rotation=True``, the response contains a ``refresh_token`` instead.
        """
        response: SessionAnswer = self._call(calls.start(user_id, options))
        return response

    def authenticate(self, **credential: Unpack[AuthenticateRequest]) -> SessionAnswer:
        """Checks ``session_token`` or ``session_jwt``; returns the session and a fresh JWT."""
        response: SessionAnswer = self._call(calls.authenticate(credential))
        return response

    def refresh(self, refresh_token: str) -> SessionAnswer:
        """Exchanges a refresh token for a JWT. Safe to retry.

        If the response contains a ``refresh_token``, it replaces the one that you sent.
        """
        response: SessionAnswer = self._call(calls.refresh(refresh_token))
        return response

    def get(self, session_id: str) -> SessionAnswer:
        """Returns a session, even if it has ended."""
        response: SessionAnswer = self._call(calls.get(session_id))
        return response

    def list(
        self,
        user_id: str | OMITTED = OMITTED,
        *,
        status: Literal["active", "all"] = "active",
        **selector: Unpack[Selector],
    ) -> Iterator[Session]:
        """Yields the sessions of a user, a ``tag``, or a ``provider``, oldest first."""
        cursor = None
        while True:
            page = self._call(calls.list_page(user_id, selector, status, cursor))
            yield from page["sessions"]
            cursor = page["next_cursor"]
            if cursor is None:
                return

    def change(self, session_id: str, **changes: Unpack[ChangeRequest]) -> SessionAnswer:
        """Changes ``attributes``, ``claims``, and ``tags``, or adds a factor.

        If the claims change, verifiers reject the session's earlier JWTs with the code ``session_changed``,
        unless you pass ``apply="next_jwt"``. After ``add_factor``, the response contains a new ``session_token``, which
        you must store in the cookie.
        """
        response: SessionAnswer = self._call(calls.change(session_id, changes))
        return response

    def change_sessions(self, **request: Unpack[ChangeSessionsRequest]) -> SessionsChanged:
        """Merges ``claims`` into all selected sessions, or lowers ``idle_timeout_seconds`` or ``max_age_seconds``.

        Verifiers reject their earlier JWTs. A session that is already past a new limit is revoked.
        """
        response: SessionsChanged = self._call(calls.operation("change", request))
        return response

    def change_claims(self, user_id: str, claims: Mapping[str, Any], **options: Unpack[ClaimsOptions]) -> int:
        """Calls :meth:`change_sessions` for the claims of a user, and returns how many sessions it changed."""
        return self.change_sessions(user_id=user_id, claims=dict(claims), **options)["changed"]

    def revoke(self, **sessions: Unpack[RevokeRequest]) -> SessionsEnded:
        """Revokes the sessions identified by ``session_id``, ``session_token``, ``user_id``, ``tag``, or ``provider``.

        With ``confirm="everywhere"``, returns only when no node or verifier accepts them.
        """
        response: SessionsEnded = self._call(calls.operation("revoke", sessions))
        return response

    def request(
        self, method: str, path: str, body: Mapping[str, Any] | None = None, *, bearer: str | None = None
    ) -> Any:
        """Calls a route that has no dedicated method. If given, ``bearer`` (a session token) replaces the API key."""
        return self._call(calls.custom_call(method, path, body, bearer))

    def _call(self, call: calls.Call) -> Any:
        prepared = calls.PreparedCall(call, self._settings)
        steps = calls.attempts(prepared, self._settings, self._nodes, self._credentials.api_key)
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
        ...     response = await client.start("ada")
    """

    def __init__(self, **options: Unpack[SettingsOptions]) -> None:
        self._settings = Settings.load(**options)
        self._nodes = calls.Nodes(self._settings.nodes)
        self._credentials = Credentials(self._settings)
        self._sender = AsyncSender(self._credentials.ssl_context, self._credentials.ca)
        self._batcher = Batcher(self._send)

    async def start(self, user_id: str | None = None, **options: Unpack[StartRequest]) -> SessionAnswer:
        """See :meth:`Client.start`."""
        response: SessionAnswer = await self._call(calls.start(user_id, options))
        return response

    async def authenticate(self, **credential: Unpack[AuthenticateRequest]) -> SessionAnswer:
        """See :meth:`Client.authenticate`."""
        response: SessionAnswer = await self._call(calls.authenticate(credential))
        return response

    async def refresh(self, refresh_token: str) -> SessionAnswer:
        """See :meth:`Client.refresh`."""
        response: SessionAnswer = await self._call(calls.refresh(refresh_token))
        return response

    async def get(self, session_id: str) -> SessionAnswer:
        """See :meth:`Client.get`."""
        response: SessionAnswer = await self._call(calls.get(session_id))
        return response

    async def list(
        self,
        user_id: str | OMITTED = OMITTED,
        *,
        status: Literal["active", "all"] = "active",
        **selector: Unpack[Selector],
    ) -> AsyncIterator[Session]:
        """See :meth:`Client.list`."""
        cursor = None
        while True:
            page = await self._call(calls.list_page(user_id, selector, status, cursor))
            for session in page["sessions"]:
                yield session
            cursor = page["next_cursor"]
            if cursor is None:
                return

    async def change(self, session_id: str, **changes: Unpack[ChangeRequest]) -> SessionAnswer:
        """See :meth:`Client.change`."""
        response: SessionAnswer = await self._call(calls.change(session_id, changes))
        return response

    async def change_sessions(self, **request: Unpack[ChangeSessionsRequest]) -> SessionsChanged:
        """See :meth:`Client.change_sessions`."""
        response: SessionsChanged = await self._call(calls.operation("change", request))
        return response

    async def change_claims(self, user_id: str, claims: Mapping[str, Any], **options: Unpack[ClaimsOptions]) -> int:
        """See :meth:`Client.change_claims`."""
        return (await self.change_sessions(user_id=user_id, claims=dict(claims), **options))["changed"]

    async def revoke(self, **sessions: Unpack[RevokeRequest]) -> SessionsEnded:
        """See :meth:`Client.revoke`."""
        response: SessionsEnded = await self._call(calls.operation("revoke", sessions))
        return response

    async def request(
        self, method: str, path: str, body: Mapping[str, Any] | None = None, *, bearer: str | None = None
    ) -> Any:
        """See :meth:`Client.request`."""
        return await self._call(calls.custom_call(method, path, body, bearer))

    async def _call(self, call: calls.Call) -> Any:
        return await self._batcher.send(calls.PreparedCall(call, self._settings))

    async def _send(self, prepared: calls.PreparedCall) -> Any:
        steps = calls.attempts(prepared, self._settings, self._nodes, self._credentials.api_key)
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
