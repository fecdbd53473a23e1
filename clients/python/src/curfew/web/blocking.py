"""The session of a request, for threads.

Internal, except for :class:`Session`.
"""

import time
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Literal, NoReturn, Protocol, Unpack, runtime_checkable

from ..types import AcrName, ChangeRequest
from .abort import end_response, grace_seconds
from .app import Web
from .data import SessionData
from .nodes import run
from .session import AsyncSession, Limits, LoginOptions
from .state import LoginState, SessionAttributes

POLL_SECONDS = 0.5
"""How often a streaming response checks its session."""


@runtime_checkable
class Closable(Protocol):
    """An object with a ``close`` method, such as a file or a generator."""

    def close(self) -> None:
        """Releases its resources."""


class Session(SessionAttributes):
    """The session of a request, for threads. :class:`~curfew.web.AsyncSession` is the same for asyncio."""

    def __init__(self, web: Web, state: LoginState) -> None:
        super().__init__(state)
        self.coroutines = AsyncSession(web, state, web.nodes)

    @property
    def jwt(self) -> str | None:
        """The current JWT, for calls to other services."""
        return self.coroutines.jwt

    @property
    def data(self) -> SessionData:
        """The values stored with the session, such as a cart. They carry over at login and are deleted at logout."""
        return SessionData(self.coroutines.data)

    def login(self, user_id: str, **options: Unpack[LoginOptions]) -> None:
        """Creates a session and sets the cookie, revoking this browser's earlier session. Check the password first."""
        run(self.coroutines.login(user_id, **options))

    def refresh(self, token: str | None = None) -> None:
        """Exchanges a refresh token for a new :attr:`jwt`.

        In cookie mode, omit the token. In body mode, pass the client's token, and also return :attr:`refresh_token`.
        """
        run(self.coroutines.refresh(token))

    def logout(self, *, refresh_token: str | None = None) -> None:
        """Revokes every session that the request presents, and deletes the cookies.

        If the request has a JWT, a different user's refresh cookie is left alone.
        In body mode, pass the client's ``refresh_token``.
        """
        run(self.coroutines.logout(refresh_token=refresh_token))

    def logout_everywhere(self, *, keep_this: bool = False, confirm: Literal["everywhere"] | None = None) -> None:
        """Revokes all of the user's sessions, or all others with ``keep_this``. An impersonator gets 403.

        The kept session gets a new token, as after :meth:`add_factor`, so copies of its cookie stop working.
        """
        run(self.coroutines.logout_everywhere(keep_this=keep_this, confirm=confirm))

    def require(self, *, acr: AcrName | None = None, max_age_seconds: int | None = None, **unknown: NoReturn) -> None:
        """Requires a login that is strong (``aal2``) or recent enough.

        Raises:
            StepUpRequired: Have the user verify a factor, then call :meth:`add_factor`.
        """
        run(self.coroutines.require(acr=acr, max_age_seconds=max_age_seconds, **unknown))

    def extend(self, seconds: int) -> None:
        """Extends the session and its cookie to this many seconds from now, unless they already last longer."""
        run(self.coroutines.extend(seconds))

    def add_factor(self, method: str) -> None:
        """Records a factor that you have just verified, such as ``otp``. The session's token is replaced."""
        run(self.coroutines.add_factor(method))

    def change(self, **changes: Unpack[ChangeRequest]) -> None:
        """Merges changes into ``claims`` or ``attributes``. To remove a key at any depth, set it to ``None``.

        Any change of claims invalidates the session's earlier JWTs, unless you pass ``apply="next_jwt"``.
        """
        run(self.coroutines.change(**changes))

    def switch_to(self, *, tags: list[str], claims: Mapping[str, Any], **limits: Unpack[Limits]) -> None:
        """Replaces all of the session's tags and claims, as when the user switches organizations."""
        run(self.coroutines.switch_to(tags=tags, claims=claims, **limits))

    @property
    def ended(self) -> bool:
        """Whether the session has ended or can't be confirmed. Check this before each chunk of a streaming response."""
        return not run(self.coroutines.confirm_active())

    def until_ended[T](self, parts: Iterable[T]) -> Iterator[T]:
        """Internal. Yields chunks until the session ends, then closes an event stream or aborts a download."""
        active_at = time.monotonic()
        try:
            for chunk in parts:
                elapsed = time.monotonic() - active_at
                if elapsed >= POLL_SECONDS:
                    if not self.ended:
                        active_at = time.monotonic()
                    elif elapsed >= POLL_SECONDS + grace_seconds(self.state):
                        end_response(self.state)
                        return
                yield chunk
        finally:
            if isinstance(parts, Closable):
                parts.close()
