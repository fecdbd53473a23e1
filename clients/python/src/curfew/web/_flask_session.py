"""Implements ``flask.session``."""

import contextlib
from collections.abc import Callable
from typing import Any

from flask.sessions import SessionMixin, session_json_serializer

from ..errors import CurfewError
from .blocking import Session
from .data._lifetime import Lifetime
from .data._session_object import SessionObject
from .data._values import SessionValues
from .nodes import run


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
                session.coroutines, self, self._user_key, lifetime, serializer.dumps, serializer.loads
            )
            run(self.loaded.load())
        return self.loaded

    def touch(self) -> None:
        self.load()
        super().touch()

    def login_options(self) -> dict[str, Any]:
        with contextlib.suppress(CurfewError):  # A login doesn't require readable data.
            self.load()
        return self.load().login_options()

    @classmethod
    def fromkeys(cls, *arguments: Any) -> Any:
        return dict.fromkeys(*arguments)
