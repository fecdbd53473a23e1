"""Recognizes a cookie that a step-up has replaced, whose session is still active."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from ..errors import CurfewError, LoginRequired
from .memory import key_of

if TYPE_CHECKING:
    from .identity import Identifier
    from .nodes import Nodes
    from .state import LoginState

ENDED_TOKENS_MAX = 1024


class CookieReplaced(LoginRequired):
    """Never results in a redirect, because the login page would make a rejected logout look successful."""

    def __init__(self) -> None:
        super().__init__(
            "This request failed, and you are not logged out. Your session is active, but its cookie was replaced. "
            "Try again, or log in again to end that session.",
            code="session_not_found",
            status=401,
        )


class ReplacedCookies:
    """Nodes report a replaced token as unknown, like that of a deleted session. Only a revocation looks it up."""

    def __init__(self) -> None:
        self._ended: deque[bytes] = deque(maxlen=ENDED_TOKENS_MAX)

    async def check(self, state: LoginState, identifier: Identifier, nodes: Nodes) -> None:
        """Updates the request's rejection. It revokes nothing, because the request may merely overlap a step-up."""
        if state.refused is None or state.refused.code != "session_not_found":
            return
        for token in state.tokens:
            if key_of(token) in self._ended.copy():  # Another thread may append.
                continue
            try:
                async with identifier.breaker.guard(nodes.sleep):
                    result = await nodes.client.revoke(session_token=token, dry_run=True)
            except CurfewError as error:
                if error.code == "insufficient_scope":  # This application can't log anyone out.
                    return
                raise
            if result["revoked"]:
                state.refused = CookieReplaced()
                return
            self._ended.append(key_of(token))
