"""The client for sessions: :class:`Client` for threads, :class:`AsyncClient` for asyncio."""

import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from typing import Any, Literal, Self, TypedDict, Unpack, cast

from . import _calls as calls
from ._batch import Batcher
from ._calls import OMITTED
from ._http import AsyncSender, Request, Response, Sender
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


class ListOptions(Selector, total=False):
    """The options of :meth:`Client.list`."""

    status: Literal["active", "all"]
    """Default: ``active``."""


class ClaimsOptions(Selector, total=False):
    """The options of :meth:`Client.change_claims`."""

    all_applications: bool
    confirm: Literal["everywhere"]


class _BlockingNodes(calls.Nodes):
    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251

    async def _exchange(self, request: Request) -> Response:
        return self.sender.send(request)  # type: ignore[no-any-return]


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
        self._nodes = _BlockingNodes(Settings.load(**options), Sender)
        self._sender = self._nodes.sender

    def start(self, user_id: str | None = None, **options: Unpack[StartRequest]) -> SessionAnswer:
        """Creates a session for a user, or an anonymous session if ``user_id`` is omitted.

        Store the ``session_token`` in the user's cookie, because only this response contains it. With
        ``rotation=True``, the response contains a ``refresh_token`` instead.
        """
        return self._call(calls.start(user_id, options))

    def authenticate(self, **credential: Unpack[AuthenticateRequest]) -> SessionAnswer:
        """Checks ``session_token`` or ``session_jwt``; returns the session and a fresh JWT."""
        return self._call(calls.authenticate(credential))

    def refresh(self, refresh_token: str) -> SessionAnswer:
        """Exchanges a refresh token for a JWT. Safe to retry.

        If the response contains a ``refresh_token``, it replaces the one that you sent.
        """
        return self._call(calls.refresh(refresh_token))

    def get(self, session_id: str) -> SessionAnswer:
        """Returns a session, even if it has ended."""
        return self._call(calls.get(session_id))

    def list(self, user_id: str | OMITTED = OMITTED, **options: Unpack[ListOptions]) -> Iterator[Session]:
        """Yields the sessions of a user, a ``tag``, or a ``provider``, oldest first."""
        cursor = None
        while True:
            page = self._call(calls.list_page(user_id, options, cursor))
            yield from page["sessions"]
            if (cursor := page["next_cursor"]) is None:
                return

    def change(self, session_id: str, **changes: Unpack[ChangeRequest]) -> SessionAnswer:
        """Changes ``attributes``, ``claims``, and ``tags``, or adds a factor.

        If the claims change, verifiers reject the session's earlier JWTs with the code ``session_changed``,
        unless you pass ``apply="next_jwt"``. After ``add_factor``, the response contains a new ``session_token``, which
        you must store in the cookie.
        """
        return self._call(calls.change(session_id, changes))

    def change_sessions(self, **request: Unpack[ChangeSessionsRequest]) -> SessionsChanged:
        """Merges ``claims`` into all selected sessions, or lowers ``idle_timeout_seconds`` or ``max_age_seconds``.

        Verifiers reject their earlier JWTs. A session that is already past a new limit is revoked.
        """
        return self._call(calls.operation("change", request))

    def change_claims(self, user_id: str, claims: Mapping[str, Any], **options: Unpack[ClaimsOptions]) -> int:
        """Calls :meth:`change_sessions` for the claims of a user, and returns how many sessions it changed."""
        return self.change_sessions(user_id=user_id, claims=dict(claims), **options)["changed"]

    def revoke(self, **sessions: Unpack[RevokeRequest]) -> SessionsEnded:
        """Revokes the sessions identified by ``session_id``, ``session_token``, ``user_id``, ``tag``, or ``provider``.

        With ``confirm="everywhere"``, returns only when no node or verifier accepts them.
        """
        return self._call(calls.operation("revoke", sessions))

    def request(
        self, method: str, path: str, body: Mapping[str, Any] | None = None, *, bearer: str | None = None
    ) -> Any:
        """Calls a route that has no dedicated method. If given, ``bearer`` (a session token) replaces the API key."""
        return self._call(calls.custom_call(method, path, body, bearer))

    def _call[T](self, call: calls.Call[T]) -> T:
        return cast("T", calls.run(self._nodes.send(calls.PreparedCall(call, self._nodes.settings))))

    def close(self) -> None:
        """Closes the connections."""
        self._sender.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncClient:
    """The same as :class:`Client` for asyncio. Event loops can share one client.

    Example:
        >>> async with AsyncClient() as client:
        ...     response = await client.start("ada")
    """

    def __init__(self, **options: Unpack[SettingsOptions]) -> None:
        self._nodes = calls.Nodes(Settings.load(**options), AsyncSender)
        self._send: Callable[[calls.PreparedCall], calls.Steps[Any]] = Batcher(self._nodes.send).send

    async def start(self, user_id: str | None = None, **options: Unpack[StartRequest]) -> SessionAnswer:
        """See :meth:`Client.start`."""
        return await self._call(calls.start(user_id, options))

    async def authenticate(self, **credential: Unpack[AuthenticateRequest]) -> SessionAnswer:
        """See :meth:`Client.authenticate`."""
        return await self._call(calls.authenticate(credential))

    async def refresh(self, refresh_token: str) -> SessionAnswer:
        """See :meth:`Client.refresh`."""
        return await self._call(calls.refresh(refresh_token))

    async def get(self, session_id: str) -> SessionAnswer:
        """See :meth:`Client.get`."""
        return await self._call(calls.get(session_id))

    async def list(self, user_id: str | OMITTED = OMITTED, **options: Unpack[ListOptions]) -> AsyncIterator[Session]:
        """See :meth:`Client.list`."""
        cursor = None
        while True:
            page = await self._call(calls.list_page(user_id, options, cursor))
            for session in page["sessions"]:
                yield session
            if (cursor := page["next_cursor"]) is None:
                return

    async def change(self, session_id: str, **changes: Unpack[ChangeRequest]) -> SessionAnswer:
        """See :meth:`Client.change`."""
        return await self._call(calls.change(session_id, changes))

    async def change_sessions(self, **request: Unpack[ChangeSessionsRequest]) -> SessionsChanged:
        """See :meth:`Client.change_sessions`."""
        return await self._call(calls.operation("change", request))

    async def change_claims(self, user_id: str, claims: Mapping[str, Any], **options: Unpack[ClaimsOptions]) -> int:
        """See :meth:`Client.change_claims`."""
        return (await self.change_sessions(user_id=user_id, claims=dict(claims), **options))["changed"]

    async def revoke(self, **sessions: Unpack[RevokeRequest]) -> SessionsEnded:
        """See :meth:`Client.revoke`."""
        return await self._call(calls.operation("revoke", sessions))

    async def request(
        self, method: str, path: str, body: Mapping[str, Any] | None = None, *, bearer: str | None = None
    ) -> Any:
        """See :meth:`Client.request`."""
        return await self._call(calls.custom_call(method, path, body, bearer))

    async def _call[T](self, call: calls.Call[T]) -> T:
        return cast("T", await self._send(calls.PreparedCall(call, self._nodes.settings)))

    async def aclose(self) -> None:
        """Closes the connections of this event loop."""
        await self._nodes.sender.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()
