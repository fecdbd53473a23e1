"""Internal. Finds the login in a session object."""

import functools
import re
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple
from uuid import UUID

from ...errors import settings_error

FLASK_LOGIN_KEY = "_user_id"
_GUESSES = re.compile("_?user_?(id)?", re.IGNORECASE)
_WEAK_GUESSES = ("username", "user_name", "uid")
_ID_FIELDS = ("id", "_id", "sub")
_GUESSED_ID_FIELDS = (*_ID_FIELDS, "userId", "user_id", "uid", "username", "email", "name")


class Login(NamedTuple):
    path: tuple[str, ...]
    user_id: str
    is_guessed: bool

    @property
    def is_weak(self) -> bool:
        return self.is_guessed and self.path[0] in _WEAK_GUESSES


def check_session_options(session: object, user_key: object) -> None:
    if not isinstance(session, (bool, type(None))):
        raise settings_error("session must be True or False")
    if user_key is not None and not (session and isinstance(user_key, str) and user_key):
        raise settings_error("user_key must be a non-empty string, and requires session=True")


def find_logins(values: Mapping[str, Any], user_key: str | None = None) -> list[Login]:
    """Returns the logins under the configured key, Flask-Login's key, and the keys that usually hold a user."""
    logins, known = [], dict.fromkeys(filter(None, (user_key, FLASK_LOGIN_KEY)))
    for name in known:
        path = tuple(name.split("."))
        user = parent_of(values, path).get(path[-1])
        if user is not None and user is not False and user != "":
            if isinstance(user := _id_field(user, _ID_FIELDS), (bool, dict, list, type(None))):
                raise TypeError(f"the session's {name} must be a user ID, or a dict with id or sub")
            logins.append(Login(path, str(user), is_guessed=False))
    for key in sorted(filter(user_key_test(None), set(values).difference(known)), key=_rank):
        user = _id_field(values[key], _GUESSED_ID_FIELDS)
        if isinstance(user, (str, int, float, UUID)) and not isinstance(user, bool) and user != "":
            logins.append(Login((key,), str(user), is_guessed=True))
    return logins


def _rank(key: str) -> tuple[int, str]:
    return 2 + _WEAK_GUESSES.index(key) if key in _WEAK_GUESSES else not key.lower().endswith("id"), key


@functools.cache
def user_key_test(user_key: str | None) -> Callable[[object], bool]:
    """Returns a function that tells whether a top-level key can hold a user."""
    names = ((user_key or FLASK_LOGIN_KEY).partition(".")[0], *_WEAK_GUESSES)
    return functools.lru_cache(1024)(lambda key: key in names or _GUESSES.fullmatch(str(key)) is not None)


def parent_of(values: Mapping[str, Any], path: tuple[str, ...]) -> Any:
    """Returns the dict that contains the path's last key."""
    for name in path[:-1]:
        values = values[name] if isinstance(values.get(name), dict) else {}
    return values


def refuse_foreign_login(values: Any) -> None:
    """Raises if another library's session holds a login, and empties that session so that the login isn't saved."""
    if values and (logins := find_logins(values)) and not (login := logins[0]).is_weak:
        values.clear()
        problem = f'another session library holds a login under the key "{login.path[0]}", which Curfew cannot revoke'
        raise settings_error(f'{problem}; remove that library, and set session=True and user_key="{login.path[0]}"')


def _id_field(user: object, names: tuple[str, ...]) -> object:
    if isinstance(user, dict):
        return next((user[name] for name in names if user.get(name) is not None), None)
    return user
