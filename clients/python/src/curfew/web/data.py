"""Session data: JSON values that are stored with the session, even before login.

All SDKs store a JSON object whose values are strings of JSON. An SDK therefore never alters a value that it didn't
write, for example by rounding a large integer.

Internal, except for :class:`AsyncSessionData` and :class:`SessionData`.
"""

import json
import random
import time
from collections.abc import Callable, Mapping
from typing import Any

from .._calls import Call
from ..errors import CurfewError, LoginRequired, RequestRefused, Unavailable
from .memory import Lifetime
from .nodes import Nodes, log
from .responses import CookieReplaced, cross_site_error
from .state import Anonymous, Ended, LoggedIn, LoginState, Provisional, blocking, tracked

type Changes = Mapping[str, str | None]
"""The JSON text of each value, or ``None`` to remove the key."""

DATA_PATH = "/v1/sessions/data"
RESERVED_PREFIX = "curfew:"
"""The start of the keys that hold the SDK's own records."""
BACKOFF_MIN_SECONDS = 0.005
BACKOFF_MAX_SECONDS = 0.25
CONFLICT_TIMEOUT_SECONDS = 10.0
_OVERTAKEN_CODES = ("browser_logged_in", "browser_logged_out")
encode_value = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


class AsyncSessionData:
    """A session's data, for asyncio. Each change is saved before its call returns."""

    __slots__ = ("_store", "state")  # `data.cart = []` raises instead of being lost.

    def __init__(self, store: DataStore) -> None:
        self._store, self.state = store, store.state

    @tracked
    async def get(self, key: str, default: Any = None) -> Any:
        """Returns a copy of the value, or ``default`` if there is none."""
        return decode_value((await self._store.read()).get(_check_key(key)), default)

    @tracked
    async def set(self, key: str, value: object) -> None:
        """Stores a value. If the request has no session, this creates an anonymous one."""
        await self._store.write({_check_key(key): encode_value(value)})

    @tracked
    async def remove(self, key: str) -> Any:
        """Removes a value and returns it, or ``None``. Of several concurrent requests, only one receives it."""
        return decode_value((await self._store.update(_check_key(key), lambda _: None))[0])

    @tracked
    async def update(self, key: str, change: Callable[[Any], object], default: object = None) -> Any:
        """Replaces a value atomically, and returns the new one. ``change`` reruns if another request writes first."""
        default_text = encode_value(default)

        def change_text(text: str | None) -> str:
            value = change(decode_value(default_text if text is None else text))
            if value is None:  # As in `lambda cart: cart.append(item)`, which would erase the cart.
                raise TypeError("the function passed to update must return the new value")
            return encode_value(value)

        return decode_value((await self._store.update(_check_key(key), change_text))[1])


class SessionData:
    """A session's data, for threads. Each change is saved before its call returns."""

    __slots__ = ("coroutines",)

    def __init__(self, coroutines: AsyncSessionData) -> None:
        self.coroutines = coroutines

    get = blocking(AsyncSessionData.get)
    set = blocking(AsyncSessionData.set)
    remove = blocking(AsyncSessionData.remove)
    update = blocking(AsyncSessionData.update)


class DataStore:
    """Reads and writes one request's data, which belongs to its login or otherwise to its browser.

    A request's calls run one at a time, from threads or tasks.
    """

    def __init__(self, state: LoginState, nodes: Nodes) -> None:
        self.state, self._nodes = state, nodes

    async def read(self) -> dict[str, str]:
        """Returns the entries. Raises if the login has ended, because a value may restrict it."""
        async with self:
            cached = self._cached()
            return await self._load() if cached is None else cached

    async def write(self, changes: Changes, expect: Changes | None = None, *, clear: bool = False) -> None:
        """Applies all changes in one call, unless a key doesn't have its expected value."""
        async with self:
            await self._save(changes, expect, clear=clear)

    async def update(self, key: str, change: Callable[[str | None], str | None]) -> tuple[str | None, str | None]:
        """Changes one entry, starting over if another request changes it first. Returns its text before and after."""
        async with self:
            deadline, backoff, cached = time.monotonic() + CONFLICT_TIMEOUT_SECONDS, BACKOFF_MIN_SECONDS, self._cached()
            while True:
                before = (await self._load() if cached is None else cached).get(key)
                after = change(before)
                if (after == before and cached is None) or await self._save({key: after}, {key: before}):
                    return before, after
                await self._pause(random.uniform(0, backoff), deadline)
                backoff, cached = min(backoff * 2, BACKOFF_MAX_SECONDS), None

    async def __aenter__(self) -> None:
        state = self.state
        if state.read() is None:
            state.require_checked_credentials()
            # A client with an outdated JWT must refresh it instead of writing to an anonymous session.
            if state.bearer is not None and state.refused is not None:
                raise state.refused
        deadline = time.monotonic() + CONFLICT_TIMEOUT_SECONDS
        while not state.data_lock.acquire(blocking=False):
            await self._pause(BACKOFF_MIN_SECONDS, deadline)

    async def __aexit__(self, *_: object) -> None:
        state = self.state
        state.data_lock.release()
        state.was_read_for_user = state.was_read_for_user or state.cookies.browser_id is not None

    async def _pause(self, seconds: float, deadline: float) -> None:
        if time.monotonic() >= deadline:
            raise Unavailable("the session's data keeps changing; try again", code="session_data_conflict", status=503)
        await self._nodes.sleep(seconds)

    def _owner(self) -> tuple[str, str | None]:
        """Returns the field that selects the data, and its value."""
        if token := self.state.login.token:
            return "session_token", token
        identity = self.state.identity
        return ("session_jwt", identity.jwt) if identity else ("browser_id", self.state.cookies.browser_id)

    def _cached(self) -> dict[str, str] | None:
        cache = self.state.data  # A stream or a WebSocket must see later changes.
        return cache[1] if cache and cache[0] == self._owner()[1] and not self.state.has_begun else None

    async def _load(self) -> dict[str, str]:
        state, login, (field, owner) = self.state, self.state.login, self._owner()
        body = {field: owner, "touch": False} if state.settings.is_passive(state.request) else {field: owner}
        try:
            call = Call("POST", f"{DATA_PATH}/read", body)
            response = owner and await self._nodes.check(self._nodes.client._call(call))
        except LoginRequired as error:
            if isinstance(login, LoggedIn):
                raise data_error(error) if _is_step_up(error) else error from None
            if isinstance(login, Provisional) and not state.has_begun:
                state.settings.memory.get().set(login.token, None)
                state.login, state.cookie_token = Ended(error), None
                return await self._load()
            response = None
        except CurfewError as error:
            raise data_error(error) from None
        if response and not isinstance(login, (Anonymous, Ended)):
            seconds = response["expires_in_seconds"]
            state.lifetime = Lifetime(response["session_id"], response.get("cookie_lifetime"), seconds)
            if isinstance(login, Provisional):
                login.user_id = response.get("provisional_user_id")
        state.data = (owner, check_entries(response["values"]) if response else {})
        return state.data[1]

    async def _save(self, changes: Changes, expect: Changes | None = None, *, clear: bool = False) -> bool:
        """Returns false if a key doesn't have its expected value."""
        state, body = self.state, key_changes(changes, clear=clear)
        if body["set"] and not state.has_login:
            await self._create_owner()
        field, owner = self._owner()
        if owner is None:
            return True
        write_count, repeat_login = state.repeat_login or (None, None)
        may_repeat = write_count == state.request.scope.write_count and state.by_cookie and not state.has_begun
        try:
            if repeat_login and may_repeat and not all(key.startswith(RESERVED_PREFIX) for key in changes):
                await repeat_login(self._nodes, body)
            else:
                body |= {"browser_id": state.cookies.browser_id, field: owner, "expect": expect}
                await self._nodes.write(self._nodes.client._call(Call("POST", DATA_PATH, body, is_write=True)))
        except CurfewError as error:
            if error.code == "version_mismatch":
                return False
            if isinstance(error, LoginRequired) and isinstance(state.login, Provisional):
                state.settings.memory.get().set(state.login.token, None)
            # The write may be anonymous only because a step-up has replaced its token.
            refused = state.refused if error.code == "browser_logged_in" else None
            raise data_error(refused if refused and _is_step_up(refused) else error) from None
        state.has_written_data = True
        if (cached := self._cached()) is not None:
            state.data = (owner, with_changes({} if clear else cached, changes))
        return True

    async def _create_owner(self) -> None:
        state = self.state
        if not state.cookies.may_use_browser_id:
            raise cross_site_error()
        # The response to a WebSocket handshake sets no cookies.
        is_socket = (state.request.header("upgrade") or "").lower() == "websocket"
        if state.cookies.browser_id is None and (state.has_begun or is_socket):
            raise RuntimeError("this response can no longer set a cookie; store session data earlier")
        state.cookies.ensure_browser_id()


def key_changes(changes: Changes, *, clear: bool = False) -> dict[str, Any]:
    """Returns the fields of a write, which are also those of a login's ``data_changes``."""
    values = {key: text for key, text in changes.items() if text is not None}
    return {"clear": clear, "remove": [key for key in changes if key not in values], "set": values}


def with_changes(entries: dict[str, str], changes: Changes) -> dict[str, str]:
    """Returns the entries as a node stores them after the changes."""
    return {key: text for key, text in (entries | dict(changes)).items() if text is not None}


def check_entries(entries: Any) -> dict[str, str]:
    """Validates stored data."""
    if not isinstance(entries, dict) or not set(map(type, entries.values())) <= {str}:
        raise invalid_data_error()
    return entries


def decode_value(text: str | bytes | None, default: object = None) -> Any:
    """Parses a stored value."""
    try:
        return default if text is None else json.loads(text)
    except ValueError:
        raise invalid_data_error() from None


def invalid_data_error() -> CurfewError:
    """Creates the error for data that no SDK has written."""
    message = "the session's data is not in the format that the SDK writes; read it through the HTTP API"
    return CurfewError(message, code="session_data_invalid", status=500)


def data_error(error: CurfewError) -> CurfewError:
    """Converts a node's error to the one that a data method raises."""
    if _is_step_up(error):
        message = "Another request has just changed the session. You are still logged in, so try again."
        return RequestRefused(message, code="session_changed", status=409, request_id=error.request_id)
    if error.code in (*_OVERTAKEN_CODES, "session_revoked", "session_expired", "session_not_found"):
        kind = CookieReplaced if error.is_replaced or error.code in _OVERTAKEN_CODES else LoginRequired
        message = "The data was not saved, because the session has ended or was replaced. Try again."
        overtaken = kind(message, code="session_revoked", status=401, request_id=error.request_id)
        overtaken.end_reason = error.end_reason
        return overtaken
    if error.code in ("body_too_large", "session_data_too_large"):
        log.error(message := "the session's data is too large; store less, or raise session_data_max_bytes")
        return RequestRefused(message, code="session_data_too_large", status=500, request_id=error.request_id)
    return invalid_data_error() if error.code == "conflict" else error


def _is_step_up(error: CurfewError) -> bool:
    return error.code == "session_not_found" and bool(error.is_replaced)


def _check_key(key: object) -> str:
    if not isinstance(key, str):
        raise TypeError("a session data key must be a string")
    return key
