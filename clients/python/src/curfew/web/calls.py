"""Internal. Tracks calls on a session, so that the response can report an error or a missing ``await``."""

import functools
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Concatenate, Protocol, cast

from .._request_scope import within
from ..errors import CurfewError
from .state import LoginState


class _HasState(Protocol):
    state: LoginState


class TrackedCall[**P, T]:
    """Decorates a coroutine method to record its calls and errors in :class:`~curfew.web.LoginState`."""

    def __init__(self, method: Callable[Concatenate[Any, P], Awaitable[T]]) -> None:
        @functools.wraps(method)
        async def call(session: _HasState, /, *arguments: P.args, **options: P.kwargs) -> T:
            try:
                # A thread that the handler has started doesn't inherit the scope.
                with within(session.state.request.scope):
                    return await method(session, *arguments, **options)
            except CurfewError as error:
                session.state.error = error
                raise

        self._call: Any = call
        self._names = {name: getattr(call, name) for name in ("__name__", "__qualname__", "__doc__")}

    def __get__(self, session: _HasState | None, _kind: object = None) -> Callable[P, Coroutine[Any, Any, T]]:
        if session is None:
            return cast("Callable[P, Coroutine[Any, Any, T]]", self._call)
        bound = _TrackedMethod(self._call, session)
        vars(bound).update(self._names)
        return bound


class _TrackedMethod(functools.partial[Any]):
    """Extends ``partial`` to satisfy ``iscoroutinefunction``, which background tasks check before awaiting a call."""

    def __call__(self, /, *arguments: Any, **options: Any) -> Any:
        call = super().__call__(*arguments, **options)
        self.args[0].state.track_call(call)
        return call
