"""Implements ``flask.session``."""

from __future__ import annotations

import contextlib
import functools
from typing import TYPE_CHECKING, Any

from flask.sessions import SessionMixin, session_json_serializer

from ..errors import CurfewError
from .data._session_object import SessionObject
from .data._values import SessionValues
from .nodes import run

if TYPE_CHECKING:
    from collections.abc import Callable

    from .blocking import Session
    from .data._lifetime import Lifetime


class FlaskSession(SessionValues, SessionMixin):
    """A dict that loads its values on first use."""

    def __init__(self, enter: Callable[[], tuple[Session, Lifetime]], user_key: str | None) -> None:
        super().__init__({"": None})  # The JSON encoder skips an empty dict without calling any of its methods.
        self.enter = enter
        self.loaded: SessionObject | None = None
        self._user_key = user_key

    def load(self) -> SessionObject:
        if self.loaded is None:
            session, lifetime = self.enter()
            dict.clear(self)
            serializer = session_json_serializer
            self.loaded = SessionObject(
                session.steps, self, self._user_key, lifetime, serializer.dumps, serializer.loads
            )
            run(self.loaded.load())
        return self.loaded

    def login_options(self) -> dict[str, Any]:
        with contextlib.suppress(CurfewError):  # A login doesn't require readable data.
            self.load()
        return self.load().login_options()

    @classmethod
    def fromkeys(cls, *arguments: Any) -> Any:
        return dict.fromkeys(*arguments)


def _load_first(method: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(method)
    def call(session: FlaskSession, /, *arguments: Any, **options: Any) -> Any:
        session.load()
        return method(session, *arguments, **options)

    return call


_DICT_METHODS = (
    "__contains__ __delitem__ __eq__ __getitem__ __ior__ __iter__ __len__ __ne__ __or__ __repr__ __reversed__ __ror__ "
    "__setitem__ clear copy get items keys pop popitem setdefault update values"
)
for _name in _DICT_METHODS.split():
    setattr(FlaskSession, _name, _load_first(getattr(SessionValues, _name)))
