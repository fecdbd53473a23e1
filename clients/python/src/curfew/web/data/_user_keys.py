"""Finds the login in a session object."""

import functools
import re
from collections.abc import Iterator, Mapping, MutableMapping
from typing import Any, NamedTuple
from uuid import UUID

from ...settings import settings_error

FLASK_LOGIN_KEY = "_user_id"
_GUESSES = re.compile("_?user_?(id)?", re.IGNORECASE)
_WEAK_GUESSES = ("username", "user_name", "uid")
_ID_FIELDS = ("id", "_id", "sub")
_GUESSED_ID_FIELDS = (*_ID_FIELDS, "userId", "user_id", "uid", "username", "email", "name")


class Login(NamedTuple):
    path: tuple[str, ...]
    user_id: str
    is_guessed: bool
    is_weak: bool = False


def check_session_options(session: object, user_key: object) -> None:
    if not isinstance(session, (bool, type(None))):
        raise settings_error("session must be True or False")
    if user_key is not None and not (session and isinstance(user_key, str) and user_key):
        raise settings_error("user_key must be a non-empty string, and requires session=True")


def find_logins(values: Mapping[str, Any], user_key: str | None = None) -> Iterator[Login]:
    """Yields the logins under the configured key, Flask-Login's key, and the keys that usually hold a user."""
    known = _known_paths(user_key)
    for name, path in known.items():
        user = parent_of(values, path).get(path[-1])
        if user is None or user is False or user == "":
            continue
        user = _id_field(user, _ID_FIELDS)
        if user is None or isinstance(user, (bool, dict, list)):
            raise TypeError(f"the session's {name} must be a user ID, or a dict with id or sub")
        yield Login(path, str(user), is_guessed=False)
    matches = filter(None, map(_GUESSES.fullmatch, map(str, values)))
    keys = [match.string for match in sorted(matches, key=lambda match: (not match[1], match.string))]
    for key in (*keys, *filter(values.keys().__contains__, _WEAK_GUESSES)):
        user = None if key in known else _id_field(values[key], _GUESSED_ID_FIELDS)
        if isinstance(user, (str, int, float, UUID)) and not isinstance(user, bool) and user != "":
            yield Login((key,), str(user), is_guessed=True, is_weak=key in _WEAK_GUESSES)


@functools.cache
def _known_paths(user_key: str | None) -> Mapping[str, tuple[str, ...]]:
    return {name: tuple(name.split(".")) for name in (user_key, FLASK_LOGIN_KEY) if name}


def may_hold_user(key: str, user_key: str | None) -> bool:
    return key in ((user_key or "").partition(".")[0], *_WEAK_GUESSES) or _GUESSES.fullmatch(str(key)) is not None


def parent_of(values: Mapping[str, Any], path: tuple[str, ...]) -> Any:
    """Returns the dict that contains the path's last key."""
    for name in path[:-1]:
        values = values[name] if isinstance(values.get(name), dict) else {}
    return values


def refuse_foreign_login(values: MutableMapping[str, Any]) -> None:
    """Raises if another library's session holds a login, and empties that session so that the login isn't saved."""
    if values and (login := next(find_logins(values), None)) and not login.is_weak:
        values.clear()
        raise settings_error(
            f'another session library holds a login under the key "{login.path[0]}", which Curfew cannot revoke; '
            f'remove that library, and set session=True and user_key="{login.path[0]}"'
        )


def _id_field(user: object, names: tuple[str, ...]) -> object:
    if isinstance(user, dict):
        return next((user[name] for name in names if user.get(name) is not None), None)
    return user
