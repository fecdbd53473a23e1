"""Reads and writes one request's session data, which belongs to its login or otherwise to its browser."""

import contextlib
import random
import time
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any

from ...errors import CurfewError, LoginRequired, Unavailable
from ...types import SessionAnswer
from ..app import Web, cross_site_error
from ..identity import Identity
from ..memory import key_of
from ..nodes import Nodes
from ..state import LoginState
from ._entries import decode_entries, encode_entries
from ._errors import conflict_error, report_data_errors

BACKOFF_MIN_SECONDS = 0.005
BACKOFF_MAX_SECONDS = 0.25
CONFLICT_TIMEOUT_SECONDS = 10.0


class DataStore:
    """Values are JSON text. In a change, ``None`` removes the key."""

    def __init__(self, web: Web, state: LoginState, nodes: Nodes) -> None:
        self.state = state
        self.rejection: LoginRequired | None = None
        """Why a node has refused the login whose data this request read."""
        self._web = web
        self._nodes = nodes
        self._browser = web.browser_of(state)

    async def read(self) -> dict[str, str]:
        async with self._call() as identity:
            cached = self._cached(identity)
            return await self._load(identity) if cached is None else cached

    async def write(
        self, changes: Mapping[str, str | None], expect: Mapping[str, str | None] | None = None, *, clear: bool = False
    ) -> None:
        """Applies all changes in one call, unless a key doesn't have its expected value."""
        async with self._call() as identity:
            await self._save(identity, changes, expect, clear=clear)

    async def update(self, key: str, change: Callable[[str | None], str | None]) -> tuple[str | None, str | None]:
        """Changes one entry, starting over if another request changes it first. Returns its text before and after."""
        async with self._call() as identity:
            deadline = time.monotonic() + CONFLICT_TIMEOUT_SECONDS
            backoff = BACKOFF_MIN_SECONDS
            cached = self._cached(identity)
            while time.monotonic() < deadline:
                before = (await self._load(identity) if cached is None else cached).get(key)
                after = change(before)
                if (after == before and cached is None) or await self._save(identity, {key: after}, {key: before}):
                    return before, after
                cached = None
                await self._nodes.sleep(random.uniform(0, backoff))
                backoff = min(backoff * 2, BACKOFF_MAX_SECONDS)
        raise conflict_error()

    async def copy_for_login(self) -> dict[str, str]:
        """Returns the login field for data that a node can't find, because the request has only a JWT."""
        try:
            entries = await self.read()
        except CurfewError as error:
            if isinstance(error, Unavailable):
                raise
            return {}  # A login requires neither a valid earlier session nor readable data.
        return {"data": encode_entries(entries)} if entries else {}

    @contextlib.asynccontextmanager
    async def _call(self) -> AsyncIterator[Identity | None]:
        """Yields the login whose data a call uses. A request's calls run one at a time, from threads or tasks."""
        state = self.state
        if (identity := state.read()) is None:
            state.require_checked_credentials()
            # A client with an outdated JWT must refresh it instead of writing to an anonymous session.
            if state.rejected_bearer is not None and state.refused is not None:
                raise state.refused
        deadline = time.monotonic() + CONFLICT_TIMEOUT_SECONDS
        while not state.data_lock.acquire(blocking=False):
            if time.monotonic() >= deadline:
                raise conflict_error()
            await self._nodes.sleep(BACKOFF_MIN_SECONDS)
        try:
            yield identity
        finally:
            state.was_read_for_user |= self._browser.id is not None
            state.data_lock.release()

    def _owner(self, identity: Identity | None) -> str | None:
        return identity.session.session_id if identity else self.state.provisional_token or self._browser.id

    def _cached(self, identity: Identity | None) -> dict[str, str] | None:
        cache = self.state.data_cache
        # A stream or a WebSocket must see later changes.
        return cache[1] if cache and cache[0] == self._owner(identity) and not self.state.has_begun else None

    def _credential(self, identity: Identity | None) -> dict[str, Any]:
        if token := identity.token if identity else self.state.provisional_token:
            return {"session_token": token}
        return {"session_jwt": identity.jwt} if identity else {}

    async def _load(self, identity: Identity | None) -> dict[str, str]:
        state = self.state
        stored = await self._fetch(identity) if self._owner(identity) else None
        if stored is None and state.provisional_token is not None and not state.has_begun:
            self._web.identifier.memory.forget(key_of(state.provisional_token))
            state.provisional_token, state.by_cookie = None, False
            return await self._load(None)
        if stored is not None and state.has_login:
            state.stored = stored["session"]
        entries = decode_entries(stored)
        state.data_cache = (self._owner(identity), entries)
        return entries

    async def _fetch(self, identity: Identity | None) -> SessionAnswer | None:
        """Returns ``None`` if there is no session. Raises if the login has ended, because a value may restrict it."""
        fields = self._credential(identity) or {"browser_id": self._browser.id}
        if self._web.is_passive(self.state.request):
            fields["touch"] = False
        try:
            async with self._web.identifier.breaker.guard(self._nodes.sleep):
                return await self._nodes.client.authenticate(**fields, with_data=True)
        except LoginRequired as error:
            if self.state.provisional_token is not None:
                self.state.refused = error
            if identity is None:
                return None
            self.rejection = error
            raise
        except CurfewError:
            with report_data_errors():
                raise

    async def _save(
        self,
        identity: Identity | None,
        changes: Mapping[str, str | None],
        expect: Mapping[str, str | None] | None = None,
        *,
        clear: bool = False,
    ) -> bool:
        """Returns false if a key doesn't have its expected value."""
        values = {key: text for key, text in changes.items() if text is not None}
        removed = [key for key in changes if key not in values]
        if not self.state.has_login and values:
            self._require_browser_id()
        if self._owner(identity) is None:
            return True
        body = {**self._credential(identity), "browser_id": self._browser.id, "set": values, "remove": removed}
        try:
            with report_data_errors():
                async with self._web.identifier.breaker.guard_write(self._nodes.sleep):
                    body |= {"expect": expect or {}, "clear": clear}
                    await self._nodes.client.request("POST", "/v1/sessions/data", body)
        except CurfewError as error:
            if error.code == "version_mismatch":
                return False
            if isinstance(error, LoginRequired) and self.state.provisional_token is not None:
                self._web.identifier.memory.forget(key_of(self.state.provisional_token))
            raise
        self.state.has_written_data = True
        if (cached := self._cached(identity)) is not None:
            kept = {key: text for key, text in cached.items() if not clear and key not in removed}
            self.state.data_cache = (self._owner(identity), kept | values)
        return True

    @property
    def _can_set_cookies(self) -> bool:
        """The response to a WebSocket handshake sets no cookies."""
        return not self.state.has_begun and (self.state.request.header("upgrade") or "").lower() != "websocket"

    def _require_browser_id(self) -> None:
        if not self._browser.is_usable:
            raise cross_site_error()
        if self._browser.id is None and not self._can_set_cookies:
            raise RuntimeError("this response can no longer set a cookie; store session data earlier")
        self._browser.ensure()
