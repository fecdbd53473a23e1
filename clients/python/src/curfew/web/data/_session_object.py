"""Keeps a framework's session object in step with the session's data. A change of its user is a login or a logout."""

import contextlib
import functools
from collections.abc import Callable
from typing import Any

from ...errors import CurfewError, LoginRequired
from ..calls import TrackedCall
from ..session import AsyncSession
from ._entries import decode_value, encode_entries, encode_value, invalid_data_error
from ._errors import report_data_errors
from ._lifetime import DEADLINE_KEY, RESERVED_PREFIX, Deadlines, Lifetime, Remember
from ._user_keys import FLASK_LOGIN_KEY, Login, find_logins, may_hold_user, parent_of
from ._values import SessionValues


class SessionObject:
    def __init__(
        self,
        session: AsyncSession,
        values: SessionValues,
        user_key: str | None,
        lifetime: Lifetime,
        encode: Callable[[Any], str] = encode_value,
        decode: Callable[[str], Any] = decode_value,
    ) -> None:
        self.state = session.state
        self.values = values
        self.outage: CurfewError | None = None
        """Why the object is empty although the session may have data."""
        self._session = session
        self._browser = session.web.browser_of(session.state)
        self._user_key = user_key
        self._encode = encode
        self._decode = decode
        self._stored: dict[str, str] = {}
        self._deadlines = Deadlines(lifetime, {})
        self._remember: list[Remember | None] = []
        self._is_saved = False
        values.on_clear = self.request_logout
        self.state.on_login, self.state.on_logout = self._drop_previous_user, self._empty

    def close(self) -> None:
        """Breaks the reference cycles after the request. Otherwise, only the garbage collector would free it."""
        state, values = self.state, self.values
        state.login_defaults, state.on_login, state.on_logout = dict, bool, functools.partial(dict.clear, values)
        values.on_clear, self._is_saved = _refuse_late_logout, True
        del self.state, self.values, self._session

    def _note_login(self) -> None:
        """Records the state that a later save compares against."""
        self._user_id = self._current_user_id()
        self._user_paths = self._paths_of(self._user_id)
        self._cookie_seconds = self._deadlines.cookie_seconds(self.values)
        self._login_changes = self.state.login_changes
        self._logout_requested_at: int | None = None
        self.values.removed.clear()
        self.values.is_touched = False

    def _empty(self) -> None:
        dict.clear(self.values)
        self.values.fill({}, self._drop_previous_user)
        self._start_over()

    def _drop_previous_user(self) -> None:
        """Runs after each assignment and login, so that the handler sees what will be stored."""
        if self._is_saved or self._user_id is None:
            return
        with contextlib.suppress(TypeError):  # The handler may still be building the user.
            login = next(find_logins(self.values, self._user_key), None)
            if self._user_id != self._current_user_id():
                self._start_over()
            elif login and login.user_id != self._user_id and self._has_left():
                self.request_logout()
                self._start_over()

    def request_logout(self) -> None:
        """Makes the save end the current login, but not one that the handler starts afterward."""
        self._logout_requested_at = self.state.login_changes

    def set_remember(self, remember: Remember | None) -> None:
        """Notes that the response would have set a remember-me cookie, or deleted it."""
        self._remember.append(remember)

    def login_options(self) -> dict[str, Any]:
        return self._deadlines.login_options(self.values)

    def restorable_user_id(self) -> str | None:
        """The user whom the library's remember-me cookie would name."""
        remembered = self._deadlines.remembered
        is_current = self._user_id == self._session.user_id and not self._has_left()
        return self._user_id if remembered and remembered.restores and is_current else None

    @TrackedCall
    async def load(self) -> None:
        """Reads the values. They contain a user only if that user is logged in."""
        store, has_seen_user = self._session.data_store, self.state.was_read_for_user
        store.rejection = None
        try:
            await self._load()
        except LoginRequired:
            pass
        except CurfewError as error:
            self.outage = error
            may_continue = error.status in (None, 503) and self._session.web.on_outage != "reject"
            if not (error is self.state.outage or may_continue):
                raise
        finally:
            # A handler must not have a user without the values that restrict that user.
            if rejection := self.state.identity and store.rejection:
                self.state.identity, self.state.by_cookie, self.state.refused = None, False, rejection
            self._note_login()
        if rejection and has_seen_user:
            raise rejection

    async def _load(self) -> None:
        entries = await self._session.data_store.read()
        deadlines = Deadlines(self._deadlines.lifetime, entries)
        stored = {key: text for key, text in entries.items() if not key.startswith(RESERVED_PREFIX)}
        decoded = self._decode(f"[{','.join(stored.values())}]")  # One call is much cheaper than one for each key.
        if len(decoded) != len(stored):
            raise invalid_data_error()
        values = dict(zip(stored, decoded, strict=True))
        self._drop_unbacked_users(values)
        if deadlines.has_passed(self._browser.id, is_browser=self.state.by_cookie and self._browser.is_usable):
            has_user = any(login.user_id == self._current_user_id() for login in find_logins(values, self._user_key))
            if (has_user or deadlines.was_remembered) and not deadlines.remembered:
                await self._session.expire()
                return
            stored, values = {}, {}
            deadlines.restart()
            await self._session.data_store.write(
                deadlines.changes, {DEADLINE_KEY: entries.get(DEADLINE_KEY)}, clear=True
            )
            deadlines.changes = {}
        self._deadlines = deadlines
        self._stored = {key: text for key, text in stored.items() if key in values}
        self.values.fill(values, self._drop_previous_user)

    def _drop_unbacked_users(self, values: dict[str, Any]) -> None:
        is_full, user_id = self.state.identity is not None, self._current_user_id()
        logins = list(find_logins(values, self._user_key))
        for login in logins:
            if login.user_id == user_id and (is_full or login.is_guessed):
                return
            if not (is_full and login.is_guessed):
                del parent_of(values, login.path)[login.path[-1]]

    @TrackedCall
    async def save(self, status: int, *, is_activity: bool = True) -> None:
        """Saves the changes, once. It raises only if the error must replace a response that has this status."""
        if self._is_saved:
            return
        self._is_saved = True
        web, request = self._session.web, self.state.request
        may_log_out = self.outage is not None and web.may_log_out(request, is_touched=self.values.is_touched)
        try:
            has_left = may_log_out or self._has_left()
            if self.outage is None:
                await self._save(has_left, is_activity and not web.is_passive(request))
            elif (
                has_left
                or self.values.assigned
                or any(may_hold_user(key, self._user_key) for key in self.values.removed)
            ):
                raise self.outage
        except BaseException as error:
            if self.state.login_changes and self.state.has_login:
                await self._session.abandon_login()  # The login may depend on a value that wasn't saved.
            if not isinstance(error, CurfewError) or status < 400 or has_left:
                raise
        finally:
            self._note_login()

    @TrackedCall
    async def save_logout(self) -> None:
        """Applies a logout that came too late for :meth:`save`, as in a stream or a WebSocket."""
        is_pending = self._logout_requested_at is not None or not self._user_paths <= self._paths_of(self._user_id)
        if is_pending and self._has_left():
            try:
                await self._session.end_login()
            finally:
                self._note_login()

    async def _save(self, has_left: bool, is_activity: bool) -> None:
        state, values = self.state, self.values
        is_new_data = has_left or self._user_id not in (None, self._current_user_id())
        if is_new_data or values.is_cleared:
            self._start_over()
        login = self._new_login(has_left)
        if has_left and login is None and (state.has_login or state.tokens or self._browser.id):
            await self._session.end_login()
        if self._remember and (login or state.has_login):
            self._deadlines.remember(self._remember[-1])
        is_persistent = self._deadlines.lifetime.is_persistent(values)
        is_rolling = is_persistent and self._deadlines.lifetime.is_rolling
        is_renewed = is_activity and (values.modified or state.has_written_data or is_rolling)
        changes = values.changes(self._stored, self._encode, self._decode)
        if (values or state.has_written_data) and (is_renewed or (changes and not self._deadlines.is_set)):
            self._deadlines.renew()
        if (remembered := self._deadlines.remembered) and remembered.restores and not state.has_begun:
            self._deadlines.bind(None if is_persistent else self._browser.ensure())
        # A node passes no data from one user to another.
        if login and (is_new_data or self._current_user_id() not in (None, login.user_id)):
            await self._log_in(login, {**self._stored, **changes, **self._deadlines.changes})
        else:
            if login:
                await self._log_in(login, None)
            await self._write(changes)
        if not state.has_begun:
            await self._update_cookies(is_persistent, is_renewed)

    def _has_left(self) -> bool:
        """Whether the handler has cleared the object, or removed or replaced its user."""
        state, user_id = self.state, self._current_user_id()
        paths = self._paths_of(user_id)
        if self._logout_requested_at == state.login_changes:
            return not (state.login_changes and paths)
        if self._login_changes != state.login_changes:
            return False
        login = next(find_logins(self.values, self._user_key), None)
        if self._user_paths:
            is_promoted = state.identity is None and login is not None and login.user_id == user_id
            return not (self._user_paths <= paths or is_promoted)
        if login is not None and not login.is_guessed:
            return user_id not in (None, login.user_id)
        # The object doesn't hold the user after an explicit login, or until Flask-Login restores a remembered one.
        if self._deadlines.remembered and (FLASK_LOGIN_KEY in self.values.removed or self._remember[-1:] == [None]):
            return True
        return self._user_key in self.values.removed and user_id is not None

    def _start_over(self) -> None:
        """Drops the previous user's data, because the next session starts without it."""
        if self._user_id is not None and not self.values.is_cleared:
            self.values.drop_loaded()
        self._stored = {}
        self._deadlines = Deadlines(self._deadlines.lifetime, {})

    def _new_login(self, has_left: bool) -> Login | None:
        """Returns the login in the object, unless the current session already stands for it."""
        state = self.state
        login = next(find_logins(self.values, self._user_key), None)
        if login is None or has_left:
            return login
        if login.is_guessed and state.identity is not None:
            return None
        if login.user_id != self._current_user_id() or not (login.is_guessed or state.identity):
            return login
        # The current session's lifetime may be too short to remember the user.
        is_now_remembered = any(self._remember[-1:]) and not self._deadlines.remembered
        return (
            login if is_now_remembered and login.path[0] in self.values.assigned and not state.login_changes else None
        )

    async def _log_in(self, login: Login, entries: dict[str, str | None] | None) -> None:
        options: Any = {"provisional": True} if login.is_guessed else {}
        if entries is not None:
            options["data"] = encode_entries({key: text for key, text in entries.items() if text is not None})
        with report_data_errors():
            await self._session.login(login.user_id, **options)

    async def _write(self, changes: dict[str, str | None]) -> None:
        # After the handler's own login, the node may have copied data that the handler has cleared.
        clear = self.values.is_cleared and self.state.has_login
        if changes or clear:
            await self._session.data_store.write(changes | self._deadlines.changes, clear=clear)
        elif self._deadlines.changes:
            with contextlib.suppress(CurfewError):  # The next request renews the deadline instead.
                await self._session.data_store.write(self._deadlines.changes)

    async def _update_cookies(self, is_persistent: bool, is_renewed: bool) -> None:
        state, seconds = self.state, self._deadlines.cookie_seconds(self.values)
        if not state.follows_framework:
            return
        if seconds != self._cookie_seconds or state.login_changes:
            await self._session.set_cookie_lifetime(seconds)
            self._browser.match_login(remember=is_persistent)
        elif is_renewed:
            await self._session.renew_cookie()

    def _current_user_id(self) -> str | None:
        state = self.state
        if state.provisional_token is not None and state.stored is not None:
            return state.stored.get("provisional_user_id")
        return state.identity.session.user_id if state.identity else None

    def _paths_of(self, user_id: str | None) -> set[tuple[str, ...]]:
        """Alongside a better key, a weak guess is ordinary data, so changing it is not a logout."""
        logins = enumerate(find_logins(self.values, self._user_key))
        return {login.path for rank, login in logins if login.user_id == user_id and not (rank and login.is_weak)}


def _refuse_late_logout() -> None:
    raise RuntimeError("the request has ended, so clearing its session object logs nobody out; call `logout` instead")
