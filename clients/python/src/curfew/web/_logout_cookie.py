"""Stores the time of a browser's last logout, so that a delayed login response can't undo it."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
from typing import TYPE_CHECKING

from ..errors import CurfewError
from ..verified import peek_claims
from .cookie_ends import epoch_ms
from .identity import TokenRefused
from .memory import Refusal, key_of

if TYPE_CHECKING:
    from ..types import Session
    from .cookie import SessionCookie
    from .identity import Identifier, Identity
    from .nodes import Nodes
    from .state import LoginState

MAX_AGE_SECONDS = 400 * 86400
"""The longest lifetime that browsers allow, so that no login cookie outlasts this one."""
WINDOW_MS = 600_000
"""A session that is older than this at logout has no login response in transit."""


@functools.lru_cache
def _derive_cookie(session_cookie: SessionCookie) -> SessionCookie:
    return dataclasses.replace(session_cookie, is_logout=True)


class LogoutCookie:
    """Reads a request's logout cookie, and records changes in its login state."""

    def __init__(self, session_cookie: SessionCookie, identifier: Identifier, state: LoginState, nodes: Nodes) -> None:
        self._cookie = _derive_cookie(session_cookie)
        self._identifier = identifier
        self._state = state
        self._nodes = nodes
        self._names = {int(value): name for value, name in self._cookie.found(state.request).items()}
        """Maps each logout time to the name of its cookie."""
        if state.logged_out_ms is not None:
            self._names[state.logged_out_ms] = self._cookie.name(state.request)

    async def record(self, token: str | None, estimated_now: float) -> None:
        """Sets the cookie if a browser sent the request, which must not be forged. ``token`` is its login cookie."""
        request = self._state.request
        # Another site's request may lack a login cookie that the browser does have.
        if not request.header("sec-fetch-dest") or (not token and request.header("sec-fetch-site") != "same-origin"):
            return
        now_ms = int(estimated_now * 1000)
        if token is not None:
            # Fall back to the estimate, because the logout itself has succeeded.
            with contextlib.suppress(CurfewError, KeyError):
                path = "/v1/sessions/explain?consistency=strict"
                explanation = await self._nodes.client.request("POST", path, {"session_token": token})
                now_ms = epoch_ms(explanation["clock"]["now"])
        self._state.logged_out_ms = now_ms
        self._state.logout_cookie = self._cookie.set(request, str(now_ms), MAX_AGE_SECONDS)

    def allow_login(self, session: Session) -> None:
        """Deletes the cookie only if it would reject this login, since a late deletion could erase a newer logout."""
        if name := self._find_covering(epoch_ms(session["started_at"])):
            self._state.logout_cookie = self._cookie.delete(self._state.request, name)

    async def reject_late_login(self, token: str, identity: Identity, session: Session | None = None) -> None:
        """Revokes a cookie's session and raises ``TokenRefused`` if the logout should have ended that session."""
        if all(peek_claims(identity.session).get("auth_time", 0) * 1000 > time_ms for time_ms in self._names):
            return
        identifier, nodes = self._identifier, self._nodes
        started_ms = epoch_ms(session["started_at"]) if session else await identifier.started_ms(nodes, token)
        if self._find_covering(started_ms) is None:
            return
        session_id = self._state.late_session_id = identity.session.session_id
        try:
            async with identifier.breaker.guard_write(nodes.sleep):
                await nodes.client.revoke(session_id=session_id, reason="logout")
        except CurfewError as error:
            if error.code != "insufficient_scope":
                raise
        rejection = Refusal("session_revoked", is_over=True)
        identifier.fallback.record_rejection(identity.jwt, session_id, rejection.code)
        identifier.memory.refuse(key_of(token), rejection)
        raise TokenRefused(rejection)

    def _find_covering(self, started_ms: int) -> str | None:
        return next((name for time_ms, name in self._names.items() if 0 <= time_ms - started_ms <= WINDOW_MS), None)
