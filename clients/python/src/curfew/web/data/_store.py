"""Reads and writes one request's session data, which belongs to its login or otherwise to its anonymous session."""

from __future__ import annotations

import base64
import contextlib
import dataclasses
import functools
import hashlib
import logging
import random
import time
from typing import TYPE_CHECKING, Any

from ... import _calls as calls
from ...errors import CurfewError, LoginRequired, RequestRefused
from .._login_mark import mark_of
from .._logout_cookie import LogoutCookie
from .._replaced_cookie import CookieReplaced, explain, is_browser, was_replaced_within
from ..app import cross_site_error
from ..cookie import generation_of
from ..cookie_ends import max_age_of
from ..state import DataState
from ._changes import add_changes, short_hash
from ._data_cookie import DataCookies, cookie_suffix
from ._entries import decode_entries, encode_value
from ._errors import CONFLICT_TIMEOUT_SECONDS, conflict_error, report_oversized_data, session_ended_error
from ._merge import LOGOUT_ATTRIBUTE, SEAL_KEY, is_sealed, merge, warn_about_failed_merge

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from ...types import Session, SessionAnswer
    from ..app import Web
    from ..identity import Identity
    from ..nodes import Nodes
    from ..state import LoginState

BACKOFF_MIN_SECONDS = 0.005
BACKOFF_MAX_SECONDS = 0.25
SEAL_TIMEOUT_SECONDS = 5.0
"""If a sealed login is still active after this time, the login that was replacing it has failed."""
PROMPT_NAVIGATION_SECONDS = 0.5
RETRY_MAX_AGE_SECONDS = 3600
TRANSIT_SECONDS = 60
"""How long a login prevents its previous cookies from starting an anonymous session."""
UNSAVED_MESSAGE = "The data was not saved, because a login is in progress. Try again."
LOGIN_ATTRIBUTE = "login_cookie_hash"
"""The attribute that records which login cookie the browser had when an anonymous session started."""


class DataStore:
    """The anonymous session has a separate cookie, which never authenticates and can't overwrite a login."""

    def __init__(self, web: Web, state: LoginState, nodes: Nodes) -> None:
        self.state = state
        self._web = web
        self._nodes = nodes
        self._cookie = dataclasses.replace(web.cookie, is_anonymous=True)
        self._is_cross_site = web.is_forged(state.request) or web.cookie.is_beyond_lax(state.request)
        if state.data is None:
            found = self._cookie.found(state.request)
            state.data = DataState(next(iter(found), None), list(found.values()))
            # A login that a logout has overtaken must not hide the data from after that logout.
            if state.refused is None or not self._logout_cookie.late_session_ids:
                state.data.login_token = next(iter(state.tokens), None)
        self._data = state.data

    @property
    def has_anonymous_cookie(self) -> bool:
        return self._data.anonymous_token is not None

    async def read(self, key: str) -> str | None:
        identity = self._begin(key)
        async with self._exclusive():
            cache = self._data.cache
            # A stream or a WebSocket must see later changes.
            if cache is None or cache[0] != self._owner(identity) or self.state.has_begun:
                stored = await self._fetch(identity)
                cache = self._data.cache = (self._owner(identity), decode_entries(stored))
                self._record_location(identity, stored, cache[1])
            return cache[1].get(key)

    async def write(self, key: str, change: Callable[[str | None], str | None]) -> tuple[str | None, str | None]:
        """Changes one entry, starting over if another request writes first. Returns its text before and after."""
        identity = self._begin(key)
        async with self._exclusive():
            self._data.cache = None
            deadline = time.monotonic() + CONFLICT_TIMEOUT_SECONDS
            seal_end = time.monotonic() + SEAL_TIMEOUT_SECONDS
            backoff = BACKOFF_MIN_SECONDS
            while time.monotonic() < deadline:
                stored = await self._fetch(identity)
                entries = decode_entries(stored)
                before = entries.pop(key, None)
                after = change(before)
                must_wait = entries.pop(SEAL_KEY, None) is not None and time.monotonic() < seal_end
                if after is not None:
                    entries[key] = after
                is_own_login = identity and self._logout_cookie.is_tracked and self._data_cookie(identity)
                if stored and is_own_login and after != before:
                    add_changes(stored["session"], entries, [short_hash(key)])
                with report_oversized_data():
                    is_saved = after == before or (not must_wait and await self._save(identity, stored, entries))
                if is_saved:
                    self._data.cache = (self._owner(identity), entries)
                    self._record_location(identity, stored, entries)
                    return before, after
                await self._nodes.sleep(random.uniform(0, backoff))
                backoff = min(backoff * 2, BACKOFF_MAX_SECONDS)
        raise conflict_error()

    async def carry_over(self, user_id: str, *, replaces_session: bool) -> tuple[dict[str, Any], str | None]:
        """Returns the login fields that pass the current data on to the new session, and the login's mark."""
        identity = self.state.identity
        async with self._exclusive():
            is_revoked = self.state.refused is not None and self.state.refused.code == "session_revoked"
            if identity is None and self._anonymous_token is None and not is_revoked:
                return {}, None
            source = self._anonymous_token or self._data.login_token or self.state.request.header("authorization")
            mark = _hash(f"{source};{user_id}") if source else None
            can_move = identity is None and self._anonymous_token is not None and not replaces_session
            if can_move and not self._logout_cookie.latest_ms:
                return {"visitor_token": self._anonymous_token}, mark
            try:
                stored = await self._fetch(identity)
            except CurfewError as error:
                # A login requires neither a valid earlier session nor the `sessions:read` scope.
                if isinstance(error, LoginRequired) or error.code == "insufficient_scope":
                    return {}, None
                raise
        if stored is None:  # An earlier submission of this login may have ended the session.
            return {}, mark
        if can_move:
            return {"visitor_token": self._anonymous_token}, mark
        # The node prefers its latest data to this copy, which a concurrent write can outdate.
        fields = {"inherit_data": True, **({} if identity else {"visitor_token": self._anonymous_token})}
        return ({**fields, "data": stored["data"]}, mark) if stored.get("data") else (fields, None)

    async def seal(self) -> str | None:
        """Stops writes to the login, and returns its final data. Returns ``None`` if the SDK can't write to it."""
        try:
            await self.write(SEAL_KEY, lambda _: "true")
        except CurfewError as error:
            if isinstance(error, LoginRequired) or error.code in ("session_data_invalid", "session_data_too_large"):
                return None
            raise
        _, entries = self._data.cache or (None, {})
        return _encode({key: text for key, text in entries.items() if key != SEAL_KEY})

    async def end_anonymous_session(self, reason: str, consumed_token: str | None = None) -> None:
        """Revokes the anonymous session, unless a login has consumed its token, and deletes its cookie."""
        async with self._exclusive():
            self._data.login_token = None
            if (token := self._anonymous_token) is None:
                return
            if token != consumed_token:
                await self._nodes.client.revoke(session_token=token, reason=reason)
            self._data.anonymous_token = None
            self._data.was_active = False
            self._delete_cookies()

    def has_data_cookie(self, token: str, session: Session) -> bool:
        """Whether the request or its response has a cookie for this token."""
        cookie = self._cookies_for(session)
        is_pending = any(name.endswith(cookie_suffix(token)) for name in self._data.cookies)
        return is_pending or (cookie is not None and token in cookie.other_tokens(None))

    def record_new_token(self, token: str, session: Session, *, has_data: bool) -> None:
        """Lets a later login find the data that carried over to this token, even if no data call comes first."""
        if (cookie := self._cookies_for(session)) is not None:
            has_data |= mark_of(session) is not None
            self._data.cookies |= cookie.record(token, session, has_data=has_data, keeps_others=True)

    async def revoke_displaced(self, identity: Identity, reason: str) -> None:
        """Revokes the other logins that the browser has for this login's user."""
        for token in cookie.other_tokens(identity.token) if (cookie := self._data_cookie(identity)) else ():
            await self._nodes.client.revoke(session_token=token, reason=reason)

    async def recover_displaced(self, identity: Identity) -> None:
        """Call this before logging out other devices, which would delete a displaced login's data.

        It never prevents that logout.
        """
        cookie = DataCookies(self._web, self.state.request, identity.session.user_id, self._logout_cookie.latest_ms)
        if not self.state.by_cookie or not (tokens := cookie.other_tokens(identity.token)):
            return
        try:
            async with self._exclusive():
                self._data.cache = None
                await self._merge_displaced(identity, tokens)
                stored = await self._load(identity)
                self._record_location(identity, stored, decode_entries(stored))
        except CurfewError as error:
            warn_about_failed_merge(error)

    def _cookies_for(self, session: Session) -> DataCookies | None:
        """Returns ``None`` for an impersonation, and for a client that gets no data cookies."""
        if not (logout := self._logout_cookie).is_tracked or session.get("actor"):
            return None
        return DataCookies(self._web, self.state.request, session["user_id"] or "", logout.latest_ms)

    def _delete_cookies(self) -> None:
        self._data.cookies |= {name: self._cookie.delete(self.state.request, name) for name in self._data.cookie_names}
        self._data.cookie_names = []

    @property
    def _logout_cookie(self) -> LogoutCookie:
        return LogoutCookie(self._web.cookie, self._web.identifier, self.state, self._nodes)

    @property
    def _anonymous_token(self) -> str | None:
        return None if self._is_cross_site else self._data.anonymous_token

    def _owner(self, identity: Identity | None) -> str | None:
        return identity.session.session_id if identity else self._anonymous_token

    def _begin(self, key: object) -> Identity | None:
        """Returns the login whose data a call uses, and records that the response depends on it."""
        if not isinstance(key, str):
            raise TypeError("a session data key must be a string")
        state = self.state
        if (identity := state.read()) is None:
            state.require_checked_credentials()
            # A client with an outdated JWT must refresh it instead of writing to an anonymous session.
            if state.rejected_bearer is not None and state.refused is not None:
                raise state.refused
            state.was_read_for_user |= self.has_anonymous_cookie
        return identity

    @contextlib.asynccontextmanager
    async def _exclusive(self) -> AsyncIterator[None]:
        """Runs a request's calls one at a time. It polls, because they can come from both threads and tasks."""
        deadline = time.monotonic() + CONFLICT_TIMEOUT_SECONDS
        while not self._data.lock.acquire(blocking=False):
            if time.monotonic() >= deadline:
                raise conflict_error()
            await self._nodes.sleep(BACKOFF_MIN_SECONDS)
        try:
            yield
        finally:
            self._data.lock.release()

    async def _fetch(self, identity: Identity | None) -> SessionAnswer | None:
        """Returns the session with its data, or ``None`` if there is no active session."""
        if identity is not None:
            await self._merge(identity)
            return await self._load(identity)
        stored = await self._load(None)
        if stored is None or is_sealed(stored):
            return None
        # A session from before the browser's latest login or logout may contain that user's data.
        logout_ms = stored["session"]["attributes"].get(LOGOUT_ATTRIBUTE)
        if isinstance(logout_ms, int) and logout_ms < self._logout_cookie.latest_ms:
            return None
        login_token = self._data.login_token
        if login_token and stored["session"]["attributes"].get(LOGIN_ATTRIBUTE) != _hash(login_token):
            return None
        self._data.was_active = True
        return stored

    async def _merge(self, identity: Identity) -> None:
        """Moves the data that the browser stored in other sessions before it received this login's cookie."""
        if self._data.has_merged or (cookie := self._data_cookie(identity)) is None:
            return
        await self._merge_displaced(identity, cookie.other_tokens(identity.token))
        await merge(self._nodes, self._logout_cookie.latest_ms, lambda: self._load(None), lambda: self._load(identity))
        self._data.has_merged = True

    async def _merge_displaced(self, identity: Identity, tokens: list[str]) -> None:
        logout_ms, load_login = self._logout_cookie.latest_ms, functools.partial(self._load, identity)
        for token in tokens:
            load_displaced = functools.partial(self._load_displaced, dataclasses.replace(identity, token=token))
            self._data.is_merge_pending |= not await merge(self._nodes, logout_ms, load_displaced, load_login)

    def _data_cookie(self, identity: Identity) -> DataCookies | None:
        """Returns ``None`` unless the login is the browser's own, and came with this request."""
        if not self.state.by_cookie or self._data.login_token is None or "act" in identity.session.claims:
            return None
        return DataCookies(self._web, self.state.request, identity.session.user_id, self._logout_cookie.latest_ms)

    def _record_location(
        self, identity: Identity | None, stored: SessionAnswer | None, entries: dict[str, str]
    ) -> None:
        if identity is None or identity.token is None or stored is None or not self.state.by_cookie:
            return
        data, session = self._data, stored["session"]
        if (cookie := self._cookies_for(session)) is not None:
            # A login that this request has created has not merged the others yet.
            keeps_others = data.is_merge_pending or data.login_token is None
            data.cookies |= cookie.record(identity.token, session, has_data=bool(entries), keeps_others=keeps_others)

    async def _load_displaced(self, identity: Identity) -> SessionAnswer | None:
        try:
            return await self._load(identity)
        except LoginRequired:
            return None

    async def _load(self, identity: Identity | None) -> SessionAnswer | None:
        credential: dict[str, Any]
        if identity is not None:
            credential = {"session_token": identity.token} if identity.token else {"session_jwt": identity.jwt}
        elif self._anonymous_token is not None:
            credential = {"session_token": self._anonymous_token}
        else:
            return None
        try:
            async with self._web.identifier.breaker.guard(self._nodes.sleep):
                stored = await self._nodes.client.authenticate(**credential, with_data=True)
        except LoginRequired as error:
            if identity is None or error.code in ("session_revoked", "session_expired"):
                return None
            raise
        is_anonymous = stored["session"]["user_id"] is None and self._web.audience in stored["session"]["audience"]
        return stored if identity is not None or is_anonymous else None

    async def _save(self, identity: Identity | None, stored: SessionAnswer | None, entries: dict[str, str]) -> bool:
        """Returns ``False`` if the data has changed since it was read."""
        if stored is None:
            # A new session would hand what this request has read to the browser's next user.
            if identity is not None or self._data.was_active:
                raise session_ended_error()
            await self._start_anonymous_session(entries)
            return True
        try:
            await self._nodes.send(calls.put_data(stored["session"]["session_id"], entries, stored.get("data_version")))
        except RequestRefused as error:
            if error.code == "version_mismatch":
                return False
            if error.code in ("session_ended", "session_not_found"):
                raise session_ended_error() from None
            raise
        return True

    async def leave_placeholder(self) -> None:
        """Nodes keep no record of an ended anonymous session, so a login leaves a short-lived, empty one instead."""
        if (token := self._anonymous_token) is None or not is_browser(self.state):
            return
        fields = {
            "audience": [self._web.audience],
            "session_token": _placeholder_token(token),
            "ttl_seconds": TRANSIT_SECONDS,
        }
        try:
            await self._nodes.send(calls.start(None, fields))
        except CurfewError as error:
            # Users must be able to log in even at the limit on anonymous sessions.
            if error.code != "session_token_taken":
                logging.getLogger("curfew").warning(
                    "cannot record a login, so an overlapping write may be lost: %s", error
                )

    async def _has_pending_login(self) -> bool:
        """Whether a login's response may be in transit. Its cookie would hide a new anonymous session."""
        data, rejection = self._data, self.state.refused
        if data.login_token and rejection and rejection.code == "session_revoked":
            explanation = await explain(data.login_token, self._web.identifier, self._nodes)
            if was_replaced_within(explanation, TRANSIT_SECONDS * 1000):
                return True
        if data.anonymous_token is None:
            return False
        placeholder = await explain(_placeholder_token(data.anonymous_token), self._web.identifier, self._nodes)
        return placeholder.get("status") == "active"

    def _require_current_cookies(self) -> None:
        """Raises if a login, logout, or step-up may have overtaken this request.

        Nodes can't tell a replaced token from an old one, so a retry must show that the browser still has it.
        """
        request, data = self.state.request, self._data
        code = self.state.refused.code if self.state.refused else None
        if data.anonymous_token is None and (data.login_token is None or code == "session_expired"):
            return
        is_navigation = request.header("sec-fetch-mode") == "navigate"
        is_prompt = time.monotonic() - self.state.arrived_at <= PROMPT_NAVIGATION_SECONDS
        if is_navigation and is_prompt and (request.is_safe or code != "session_revoked"):
            return
        marker = _hash(f"{data.login_token or ''};{data.anonymous_token or ''}")
        if marker not in (request.header("cookie") or ""):
            # Use a separate cookie, so that a late response replaces no token.
            header = self._cookie.set(request, marker, RETRY_MAX_AGE_SECONDS).replace("=", "-retry=", 1)
            data.cookies[header.partition("=")[0]] = header
            raise session_ended_error()

    async def _start_anonymous_session(self, entries: dict[str, str]) -> None:
        request = self.state.request
        if self._is_cross_site:
            raise cross_site_error()
        # The response to a WebSocket handshake sets no cookies.
        if self.state.has_begun or (request.header("upgrade") or "").lower() == "websocket":
            raise RuntimeError("this response can no longer set a cookie; store session data earlier")
        if is_browser(self.state) and await self._has_pending_login():
            raise CookieReplaced(UNSAVED_MESSAGE, code="session_revoked", status=401)
        self._require_current_cookies()
        attributes: dict[str, Any] = {LOGIN_ATTRIBUTE: _hash(self._data.login_token)} if self._data.login_token else {}
        # Another site must not add data to an existing login.
        if (logout := self._logout_cookie).is_tracked and not self._web.is_forged(request, is_login=False):
            attributes[LOGOUT_ATTRIBUTE] = logout.latest_ms
        fields = {
            "audience": [self._web.audience],
            "attributes": attributes,
            "data": _encode(entries),
        }
        async with self._web.identifier.breaker.guard_write(self._nodes.sleep):
            started = await self._nodes.send(calls.start(None, fields))
        data = self._data
        data.anonymous_token = token = started["session_token"]
        data.was_active = True
        # A delayed login deletes the cookie that its request had, so each later cookie gets a higher number.
        generation = max([logout.latest_ms, *(generation_of(name) + 1 for name in data.cookie_names)])
        name = self._cookie.name(request) + (f"-{generation}" if generation and logout.is_tracked else "")
        self._delete_cookies()
        data.cookie_names = [name]
        data.cookies[name] = self._cookie.set(request, token, max_age_of(started["session"]), name)


def _encode(entries: dict[str, str]) -> str:
    return base64.b64encode(encode_value(entries).encode()).decode()


def _placeholder_token(anonymous_token: str) -> str:
    return f"pending-login-{_hash(anonymous_token)}"


def _hash(text: str) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(text.encode()).digest()).decode().rstrip("=")
