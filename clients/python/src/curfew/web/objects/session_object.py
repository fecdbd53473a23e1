"""Internal. Keeps a session object in step with the session's data. A change of its user is a login or a logout."""

import contextlib
from collections.abc import Mapping, Set
from typing import Any

from ...errors import CurfewError, LoginRequired, RequestRefused
from ..cookie import lifetime_attributes
from ..data import RESERVED_PREFIX, data_error, key_changes
from ..identity import token_error
from ..nodes import log
from ..session import AsyncSession
from ..state import Ended, Framework, Provisional, Unchecked
from .lifetime import DEADLINE_KEY, PERMANENT_KEY, Deadlines, Expiry, Remember
from .user_keys import FLASK_LOGIN_KEY, Login, find_logins, parent_of, user_key_test
from .values import Path, SessionValues


class SessionObject(Framework):
    """Loads and saves the values. It looks for a login or logout only if the handler used a key that can hold one."""

    outage: CurfewError | None = None
    """Why the object is empty although the session may have data."""
    is_loaded = _is_saved = _has_own_lifetime = False
    _user_id: str | None = None
    _user_paths: Set[Path] = frozenset()
    _login_changes = 0
    _cookie_seconds: int | None = None
    """These four describe the login that a save compares the object with."""
    _logout_requested_at: int | None = None
    _remember: tuple[Remember | None, ...] = ()
    _dropped_flags: tuple[Path, ...] = ()

    def __init__(self, session: AsyncSession, values: SessionValues, key: str | None, lifetime: Expiry) -> None:
        self.session, self.state, self.values, self._user_key = session, session.state, values, key
        self.lifetime, self._deadlines = lifetime, Deadlines(lifetime, {})
        self._may_hold_user = user_key_test(key)
        self._sent: dict[str, str | None] = {}
        """The changes that are part of the handler's own login."""
        self.state.framework, values.on_clear, values.on_assign = self, self.request_logout, self._follow_user

    async def load(self) -> None:
        """Reads the values. They contain a user only if that user is logged in."""
        state, has_seen_user, self.is_loaded = self.state, self.state.was_read_for_user, True
        try:
            self._note_login(await self._load())
        except LoginRequired as rejection:
            if state.identity is not None:  # A handler must not have a user without the values that restrict that user.
                state.login = Ended(rejection)
                if has_seen_user:
                    state.error = rejection
                    raise
        except CurfewError as error:
            self._note_login([])
            self.outage = error
            may_continue = error.status in (None, 503) and state.settings.on_outage != "reject"
            if not (isinstance(state.login, Unchecked) or may_continue):
                state.error = error
                raise
        finally:
            self.values.is_touched = False

    async def _load(self) -> list[Login]:
        state, values, store = self.state, self.values, self.session.data_store()
        entries = await store.read()
        deadlines = Deadlines(self.lifetime, entries)
        stored = {key: text for key, text in entries.items() if not key.startswith(RESERVED_PREFIX)}
        logins = self._drop_unbacked_users(stored)
        if deadlines.has_passed(state.cookies if deadlines.remember_me and state.by_cookie else None):
            has_user = any(login.user_id == self.state.user_id for login in logins)
            if (has_user or deadlines.remember_me) and not deadlines.remembered and state.has_login:
                await self._revoke("session lifetime exceeded", is_stale=True)
                state.login = Ended(token_error("session_expired"))
                return []
            deadlines.restart()
            await store.write(deadlines.changes, {DEADLINE_KEY: entries.get(DEADLINE_KEY)}, clear=True)
            deadlines.changes, stored, logins = {}, {}, []
        self._deadlines = deadlines
        values.fill(stored)
        return logins

    def _drop_unbacked_users(self, stored: dict[str, str]) -> list[Login]:
        """Returns the logins that remain."""
        is_full, user_id = self.state.identity is not None, self.state.user_id
        users = {key: self.values.decode(text) for key, text in stored.items() if self._may_hold_user(key)}
        logins = find_logins(users, self._user_key) if users else []
        for login in logins.copy():
            if login.user_id == user_id and (is_full or login.is_guessed):
                break
            if not (is_full and login.is_guessed):
                logins.remove(login)
                del parent_of(users, login.path)[login.path[-1]], stored[key := login.path[0]]
                stored |= {key: self.values.encode(users[key])} if key in users else {}
        return logins

    def _note_login(self, logins: list[Login]) -> None:
        self._user_id, self._login_changes = self.state.user_id, self.state.login_changes
        self._user_paths, self._logout_requested_at, self._remember = _paths_of(logins, self._user_id), None, ()
        self._cookie_seconds = self._deadlines.cookie_seconds(self.values)

    def login_defaults(self, user_id: str, options: Mapping[str, Any]) -> dict[str, Any]:
        """Makes the changes so far part of the handler's login, because one of them may restrict it."""
        values = self.values
        with contextlib.suppress(CurfewError):  # A login doesn't require readable data.
            values.touch()
        defaults, is_same_user = self._deadlines.login_options(values), self._user_id in (None, user_id)
        changes = {} if self.outage or "data_changes" in options else values.changes()
        self._sent = {key: text for key, text in changes.items() if is_same_user or key in values.assigned}
        return defaults | {"data_changes": key_changes(self._sent)} if self._sent else defaults

    def on_login(self, *, has_own_lifetime: bool) -> None:
        self._has_own_lifetime = has_own_lifetime
        self._follow_user()

    def on_logout(self) -> None:
        self.is_loaded, self._sent = True, {}
        self.values.empty()
        self._start_over()

    def request_logout(self) -> None:
        """Makes the save end the current login, but not one that the handler starts afterward."""
        self._logout_requested_at = self.state.login_changes

    def set_remember(self, remember: Remember | None) -> None:
        """Notes that the response would have set a remember-me cookie, or deleted it."""
        self._remember = (remember,)

    def restorable_user_id(self) -> str | None:
        """The user whom the library's remember-me cookie would name."""
        remembered = self._deadlines.remembered
        is_restored = remembered and remembered.restores and self._user_id == self.session.user_id
        return self._user_id if is_restored and not self._has_left(self._logins()) else None

    def _follow_user(self) -> None:
        """Drops the previous user's values as soon as the user changes, so the handler sees what will be stored."""
        if self._is_saved or self._user_id is None or not self._may_have_changed_user():
            return
        with contextlib.suppress(TypeError):  # The handler may still be building the user.
            logins = self._logins()
            if self._user_id != self.state.user_id:
                self._start_over()
            elif logins and logins[0].user_id != self._user_id and self._has_left(logins):
                self.request_logout()
                self._start_over()

    async def save(self, status: int, *, is_activity: bool = True) -> None:
        """Saves the changes, once. It raises only if the error must replace a response that has this status."""
        if self._is_saved:
            return
        state, values, self._is_saved = self.state, self.values, True
        has_left = self.outage is not None and self.session.web.may_log_out(state.request, is_touched=values.is_touched)
        may_have_changed, logins = self._may_have_changed_user(), []
        try:
            if may_have_changed:
                has_left = self._has_left(logins := self._logins()) or has_left
            if self.outage is None:
                login = await self._apply_logout(logins, has_left) if may_have_changed else None
                await self._store(login, has_left, is_activity and not state.settings.is_passive(state.request))
            elif has_left or values.assigned or any(map(self._may_hold_user, values.used)):
                raise self.outage
        except BaseException as error:
            if state.login_changes and state.has_login:  # The new login may depend on a value that wasn't saved.
                with contextlib.suppress(CurfewError):
                    await self._revoke("session data not saved")
                self.session.forget()  # Even without a revocation, nobody gets its token.
            if not isinstance(error, CurfewError) or status < 400 or has_left:
                raise
        finally:
            if may_have_changed:
                self._note_login(logins)

    def has_pending_logout(self) -> bool:
        """Whether the handler has logged out in a stream, in a WebSocket, or before an exception."""
        if self._logout_requested_at is None and not (self._user_paths and self._may_have_changed_user()):
            return False
        with contextlib.suppress(TypeError):  # The handler has replaced the user with something else.
            return self._has_left(self._logins())
        return True

    async def save_logout(self, *, has_failed: bool = False) -> None:
        """Applies a logout that :meth:`save` can't.

        After an exception, no response replaces the browser ID, so retiring it would block the next login.
        """
        if self.has_pending_logout():
            try:
                await (self._revoke("logout") if has_failed else self.session.end_login())
            finally:
                self._note_login([])

    def close(self) -> None:
        """Breaks the reference cycles after the request. Otherwise, only the garbage collector would free it."""
        values, self._is_saved = self.values, True
        self.state.framework, values.on_clear, values.on_assign = _Closed(values), _refuse_late_logout, bool
        del self.state, self.values, self.session

    async def _revoke(self, reason: str, *, is_stale: bool = False) -> None:
        """Ends the login, but keeps the browser ID."""
        if session_id := self.session.session_id or (self.state.lifetime and self.state.lifetime.session_id):
            await self.session.nodes.client.revoke(session_id=session_id, reason=reason)
            self.session.forget(is_stale=is_stale)

    def _may_have_changed_user(self) -> bool:
        is_explicit = self._logout_requested_at is not None or self._login_changes != self.state.login_changes
        return is_explicit or bool(self._remember) or any(map(self._may_hold_user, self.values.used))

    def _logins(self) -> list[Login]:
        return find_logins(self.values, self._user_key)

    def _has_left(self, logins: list[Login]) -> bool:
        """Whether the handler has cleared the object, or removed or replaced its user."""
        state, user_id = self.state, self.state.user_id
        paths, login = _paths_of(logins, user_id), next(iter(logins), None)
        if self._logout_requested_at == state.login_changes:
            return not (state.login_changes and paths)
        if self._login_changes != state.login_changes:
            return False
        if self._user_paths:
            is_promoted = state.identity is None and login is not None and login.user_id == user_id
            return not (self._user_paths <= paths or is_promoted)
        if login is not None and not login.is_guessed:
            return user_id not in (None, login.user_id)
        # The object doesn't hold the user after an explicit login, or until Flask-Login restores a remembered one.
        if self._deadlines.remembered and (self.values.was_removed(FLASK_LOGIN_KEY) or self._remember == (None,)):
            return True
        return self.values.was_removed(self._user_key) and user_id is not None

    def _start_over(self) -> None:
        """Drops the previous user's data, because the next session starts without it."""
        values = self.values
        values.read(values.unread.copy())
        if self._user_id is not None:
            self._dropped_flags += tuple(values.drop_loaded())
        values.stored, self._deadlines = {}, Deadlines(self.lifetime, {})

    async def _apply_logout(self, logins: list[Login], has_left: bool) -> Login | None:
        """Returns the login in the object, unless the current session already stands for it."""
        state, values, user_id = self.state, self.values, self.state.user_id
        if has_left or values.is_cleared or self._user_id not in (None, user_id):
            self._start_over()
            logins[:] = self._logins()
        login = next(iter(logins), None)
        if has_left:
            flags = set(self._dropped_flags) - {(PERMANENT_KEY,)} if login and not values.is_cleared else ()
            lost = ", ".join(".".join(path) for path in flags if path[-1] not in parent_of(values, path))
            if (login is None or lost) and (state.has_login or state.cookies.tokens or state.cookies.browser_id):
                await self.session.end_login()
            if lost:  # The flag is either the previous user's privilege or a restriction on this login.
                log.warning("a change of user failed, because the session had %s; clear it before a login", lost)
                message = "Another user was logged in, and has been logged out. Log in again."
                raise RequestRefused(message, code="browser_logged_out", status=409)
            return login
        if login is None or (login.is_guessed and state.identity is not None):
            return None
        # The current session's lifetime may be too short to remember the user.
        is_remembered = any(self._remember) and not (self._deadlines.remembered or state.login_changes)
        is_current = login.user_id == user_id and (login.is_guessed or state.identity)
        return login if not is_current or (is_remembered and login.path[0] in values.assigned) else None

    async def _store(self, login: Login | None, has_left: bool, is_activity: bool) -> None:
        state, values, deadlines = self.state, self.values, self._deadlines
        if self._remember and (login or state.has_login):
            deadlines.remember(*self._remember)
        is_persistent = deadlines.is_persistent(values)
        is_rolling = is_persistent and self.lifetime.is_rolling
        is_renewed = is_activity and (values.modified or state.has_written_data or is_rolling)
        # A node passes no data from one user to another.
        is_new = login is not None and (has_left or self.state.user_id not in (None, login.user_id))
        clear = is_new or (values.is_cleared and (login is not None or state.has_login))
        changes = values.changes(is_new=is_new)
        if self._sent and not clear:
            changes = dict.fromkeys(self._sent.keys() - values.keys()) | dict(changes.items() - self._sent.items())
        if (is_renewed or (changes and not deadlines.deadline)) and (values or state.has_written_data):
            deadlines.renew()
        if (remembered := deadlines.remembered) and remembered.restores and not state.has_begun:
            deadlines.bind(None if is_persistent else state.cookies.ensure_browser_id())
        if login is not None:
            options: Any = {"provisional": True} if login.is_guessed else {}
            options["data_changes"] = key_changes(changes | deadlines.changes, clear=clear)
            try:
                await self.session.login(login.user_id, **options)
            except CurfewError as error:
                raise data_error(error) from None
        elif changes or clear:
            await self.session.data_store().write(changes | deadlines.changes, clear=clear)
        elif deadlines.changes:
            with contextlib.suppress(CurfewError):  # The next request renews the deadline instead.
                await self.session.data_store().write(deadlines.changes)
        if not (state.has_begun or self._has_own_lifetime):
            await self._update_cookies(is_persistent, is_renewed)

    async def _update_cookies(self, is_persistent: bool, is_renewed: bool) -> None:
        session, state, seconds = self.session, self.state, self._deadlines.cookie_seconds(self.values)
        lifetime, token = state.lifetime, state.cookie_token if state.by_cookie else None
        if seconds != self._cookie_seconds or state.login_changes:
            attributes = lifetime_attributes(seconds is not None, seconds)
            if lifetime and token and lifetime.attribute != attributes["cookie_lifetime"]:
                if state.identity is not None and not state.login_changes:
                    await session.web.identifier.confirm(session.nodes, state.identity)
                session.set_cookie(token, await session.nodes.client.change(lifetime.session_id, attributes=attributes))
            state.cookies.match_login(remember=is_persistent)
        elif is_renewed and lifetime and token and (max_age := lifetime.max_age):
            with contextlib.suppress(CurfewError):  # An ended session's cookie could overwrite a newer login's.
                if isinstance(state.login, Provisional):
                    await session.web.identifier.check_provisional(session.nodes, token)
                else:
                    await session.web.identifier.by_token(session.nodes, token, touch=False)
                state.cookies.renewal = state.cookies.restart(token, max_age)


class _Closed(Framework):
    def __init__(self, values: SessionValues) -> None:
        self._values = values

    def on_logout(self) -> None:
        self._values.empty()


def _paths_of(logins: list[Login], user_id: str | None) -> set[Path]:
    """Alongside a better key, a weak guess is ordinary data, so changing it is not a logout."""
    return {each.path for each in logins if each.user_id == user_id and (each is logins[0] or not each.is_weak)}


def _refuse_late_logout() -> None:
    raise RuntimeError("the request has ended, so clearing its session object logs nobody out; call `logout` instead")
