"""Keeps a framework's session object in step with the session's data. A change of its user is a login or a logout."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from ...errors import CurfewError, LoginRequired
from ...settings import wrong_setting
from .._other_logins import warn_about_login_keys
from ..calls import Noted
from ._entries import check_key, decode_value, encode_entries, encode_value
from ._errors import report_data_errors

if TYPE_CHECKING:
    from collections.abc import Callable

    from ..session import AsyncSession


def read_user_key(session: object, user_key: object) -> str | None:
    """Validates the ``session`` and ``user_key`` settings. Returns ``None`` if the session object is off."""
    if not isinstance(session, bool):
        raise wrong_setting("session must be True or False")
    if user_key is not None and not (session and isinstance(user_key, str) and user_key):
        raise wrong_setting("user_key must be a non-empty string, and requires session=True")
    return str(user_key or "_user_id") if session else None


class SessionValues(dict[str, Any]):
    """Records what a comparison can't show."""

    def __init__(self) -> None:
        super().__init__()
        self.is_cleared = False
        self.assigned: set[str] = set()
        """The keys that a new login needs, even if the previous user had the same value."""

    def __setitem__(self, key: str, value: Any) -> None:
        super().__setitem__(key, value)
        self.assigned.add(key)

    def clear(self) -> None:
        self.is_cleared |= bool(self)
        super().clear()


class SessionObject:
    def __init__(
        self,
        session: AsyncSession,
        user_key: str,
        encode: Callable[[Any], str] = encode_value,
        decode: Callable[[str], Any] = decode_value,
    ) -> None:
        self.state = session.state
        self.values = SessionValues()
        self._session = session
        self._user_path = user_key.split(".")
        self._encode = encode
        self._decode = decode
        self._saved: dict[str, str] = {}
        self._loaded: dict[str, Any] = {}
        self._saved_user: str | None = None
        self._saved_session_id = session.session_id
        self._outage: CurfewError | None = None
        """Why the object is empty although the session may have data."""

    @Noted
    async def load(self) -> None:
        """Reads the values. They contain a user only if that user is logged in."""
        try:
            entries = await self._session.data_store.read()
        except LoginRequired:
            return
        except CurfewError as error:
            self._outage = error
            if error is self.state.outage or (error.status in (None, 503) and self._session.web.on_outage != "reject"):
                return
            raise
        self.values.update({key: self._decode(text) for key, text in entries.items()})
        holder = self._user_holder()
        if _id_of(holder.get(self._user_path[-1])) != self._session.user_id:
            holder.pop(self._user_path[-1], None)
        self._loaded = dict(self.values)
        self._saved, self._saved_user = self._entries(), self._user()

    @Noted
    async def save(self, *, remember: bool = True) -> None:
        """Writes the changed keys. A failed save is not repeated."""
        session, values = self._session, self.values
        is_cleared, values.is_cleared = values.is_cleared, False
        if self._saved_user not in (None, self._user()):
            self._drop_items_of_previous_user()
        before, entries = {} if is_cleared else self._saved, self._entries()
        changes = {key: entries.get(key) for key in (*before, *entries) if before.get(key) != entries.get(key)}
        self._saved = entries
        if not changes and not is_cleared:
            return
        if self._outage is not None:
            raise self._outage
        previous_user, user = self._saved_user, self._user()
        self._saved_user = user
        # The application may have called `login` or `logout` itself.
        is_done = session.session_id != self._saved_session_id and user in (None, session.user_id)
        if user != previous_user:
            changes |= {key: entries[key] for key in values.assigned & entries.keys()}
        if is_done or (user == previous_user and not is_cleared):
            await self._write(changes, clear=is_cleared)
        elif user is None:
            await session.logout()
            # Keep only what this request has stored, such as a farewell message.
            await self._write({key: text for key, text in changes.items() if text is not None})
        elif is_cleared:
            options: Any = {"data": encode_entries(entries), "remember": remember}
            with report_data_errors():
                await session.login(user, **options)
        else:
            await session.login(user, remember=remember)
            await self._write(changes)

    def _drop_items_of_previous_user(self) -> None:
        """A list or dict that was changed in place, such as Flask's messages, still holds that user's items."""
        for key, text in self._saved.items():
            if key != self._user_path[0] and key in self.values and self.values[key] is self._loaded.get(key):
                self.values.update({key: _without_stored(self.values[key], self._decode(text))})
                if self.values[key] in ([], {}):
                    del self.values[key]

    async def _write(self, changes: dict[str, str | None], *, clear: bool = False) -> None:
        if self.state.identity is None:
            warn_about_login_keys(key for key, text in changes.items() if text not in (None, "null", "{}"))
        if changes or clear:
            await self._session.data_store.write(changes, clear=clear)

    def _entries(self) -> dict[str, str]:
        return {check_key(key): self._encode(value) for key, value in self.values.items()}

    def _user_holder(self) -> dict[str, Any]:
        holder: Any = self.values
        for name in self._user_path[:-1]:
            holder = holder[name] if isinstance(holder.get(name), dict) else {}
        return holder  # type: ignore[no-any-return]

    def _user(self) -> str | None:
        user = self._user_holder().get(self._user_path[-1])
        if user is None or user is False or user == "":
            return None
        if (user_id := _id_of(user)) is None:
            raise TypeError(f"the session's {'.'.join(self._user_path)} must be a user ID, or a dict with id or sub")
        return user_id


def _without_stored(value: Any, stored: Any) -> Any:
    if isinstance(value, list) and isinstance(stored, list):
        return [item for item in value if item not in stored]
    if isinstance(value, dict) and isinstance(stored, dict):
        added = {key: item for key, item in value.items() if key not in stored or item != stored[key]}
        return {key: _without_stored(item, stored.get(key)) for key, item in added.items()}
    return value


def _id_of(user: object) -> str | None:
    if isinstance(user, dict):
        user = next((user[name] for name in ("id", "_id", "sub") if name in user), None)
    return None if user is None or isinstance(user, (bool, dict, list)) else str(user)
