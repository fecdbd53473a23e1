"""Stores the time of a browser's last logout, so that a delayed login response can't undo it."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import re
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
DELETIONS_MAX = 8
"""Proxies limit the size of a response's headers."""
_TIMESTAMP = re.compile(r"[0-9]{1,15}")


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
        self._times: dict[str, int] = {}
        """Maps each cookie's name to its logout time, including cookies that this response sets."""
        base_names = self._cookie.accepted_names(state.request)
        for pair in ";".join([state.request.header("cookie") or "", *state.logout_cookies.values()]).split(";"):
            name, _, value = pair.strip().partition("=")
            if _TIMESTAMP.fullmatch(value) and any(name == f"{base}-{value}" for base in base_names):
                self._times[name] = int(value)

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
        self._set(now_ms)

    def allow_login(self, session: Session) -> None:
        """Deletes only the cookies that would reject this login, because the others may still block an earlier one."""
        self._delete(self._find_covering(epoch_ms(session["started_at"])))

    async def reject_late_login(self, token: str, identity: Identity, session: Session | None = None) -> None:
        """Revokes a cookie's session and raises ``TokenRefused`` if the logout should have ended that session."""
        if all(peek_claims(identity.session).get("auth_time", 0) * 1000 > time_ms for time_ms in self._times.values()):
            return
        identifier, nodes = self._identifier, self._nodes
        started_ms = epoch_ms(session["started_at"]) if session else await identifier.started_ms(nodes, token)
        if not self._find_covering(started_ms):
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

    def _set(self, time_ms: int) -> None:
        """A delayed response can't overwrite or delete a newer cookie that has its time in its name."""
        header = self._cookie.set(self._state.request, str(time_ms), MAX_AGE_SECONDS)
        header = header.replace("=", f"-{time_ms}=", 1)
        self._delete(list(self._times)[:DELETIONS_MAX])
        self._state.logout_cookies[header.partition("=")[0]] = header

    def _delete(self, names: list[str]) -> None:
        for name in names:
            base = name.removesuffix(f"-{self._times[name]}")
            self._state.logout_cookies[name] = self._cookie.delete(self._state.request, base).replace(base, name, 1)

    def _find_covering(self, started_ms: int) -> list[str]:
        return [name for name, time_ms in self._times.items() if 0 <= time_ms - started_ms <= WINDOW_MS]
