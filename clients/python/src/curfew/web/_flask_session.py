"""Implements ``flask.session``."""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING, Any, cast

from flask.sessions import SessionInterface, SessionMixin, session_json_serializer

from ..errors import CurfewError
from ._other_logins import warn_about_remember_me
from .data._session_object import SessionObject, SessionValues
from .nodes import run

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from flask import Flask, Request, Response

    from .blocking import Session


class FlaskSession(SessionMixin):
    """Loads its values on first use."""

    def __init__(self, enter: Callable[[], Session], user_key: str) -> None:
        self.enter = enter
        self.loaded: SessionObject | None = None
        self._user_key = user_key

    @property
    def _values(self) -> SessionValues:
        if self.loaded is None:
            serializer = session_json_serializer
            self.loaded = SessionObject(self.enter().steps, self._user_key, serializer.dumps, serializer.loads)
            run(self.loaded.load())
        return self.loaded.values

    def __getitem__(self, key: str) -> Any:
        return self._values[key]

    def __setitem__(self, key: str, value: Any) -> None:
        self._values[key] = value

    def __delitem__(self, key: str) -> None:
        del self._values[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def clear(self) -> None:
        self._values.clear()

    def copy(self) -> dict[str, Any]:
        return dict(self._values)


class FlaskSessions(SessionInterface):
    """Flask saves the session after every ``after_request`` hook, so Curfew's headers are also set then."""

    def __init__(
        self,
        enter: Callable[[Request], Session],
        finish: Callable[[Session, Response, CurfewError | None], None],
        user_key: str,
    ) -> None:
        self._enter = enter
        self._finish = finish
        self._user_key = user_key

    def open_session(self, app: Flask, request: Request) -> FlaskSession:
        return FlaskSession(functools.partial(self._enter, request), self._user_key)

    def save_session(self, app: Flask, session: SessionMixin, response: Response) -> None:
        session = cast("FlaskSession", session)
        name = app.config.get("REMEMBER_COOKIE_NAME", "remember_token")
        pairs = [cookie.partition(";")[0].partition("=") for cookie in response.headers.getlist("Set-Cookie")]
        is_remembered = any(key == name and value for key, _, value in pairs)
        if is_remembered:
            warn_about_remember_me()
        failure = None
        try:
            if session.loaded is not None:
                run(session.loaded.save(remember=is_remembered or bool(session.permanent)))
        except CurfewError as error:
            failure = error if response.status_code < 400 else None
        self._finish(session.enter(), response, failure)
