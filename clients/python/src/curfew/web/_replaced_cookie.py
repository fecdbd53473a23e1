"""Recognizes a cookie that a step-up or a new login has replaced, whose browser is still logged in."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Any

from ..errors import CurfewError, LoginRequired
from ._logout_cookie import WINDOW_MS
from .cookie_ends import epoch_ms
from .identity import REPLACED
from .memory import key_of

if TYPE_CHECKING:
    from ._logout_cookie import LogoutCookie
    from .identity import Identifier
    from .nodes import Nodes
    from .state import LoginState

ENDED_TOKENS_MAX = 1024
STEP_UP_MESSAGE = (
    "This request failed, and you are not logged out. Your session is active, but its cookie was replaced. "
    "Try again, or log in again to end that session."
)
NEW_LOGIN_MESSAGE = "This request failed, and you are not logged out. A newer login replaced this session. Try again."
UNCHECKED_MESSAGE = "This request failed, and you may still be logged in. Try again."


class CookieReplaced(LoginRequired):
    """Never results in a redirect, because the login page would make a rejected logout look successful."""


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
                state.refused = CookieReplaced(STEP_UP_MESSAGE, code="session_not_found", status=401)
                return
            self._ended.append(key_of(token))


async def check_newer_login(state: LoginState, logout: LogoutCookie, identifier: Identifier, nodes: Nodes) -> None:
    """Updates the rejection of a request that could be a logout if a recent login may have revoked its session."""
    request = state.request
    may_be_link = request.header("sec-fetch-user") or not request.header("sec-fetch-dest")
    if not (may_be_link and logout.is_tracked and logout.is_from_own_page if request.is_safe else is_browser(state)):
        return
    if state.refused is None or state.refused.code != "session_revoked":
        return
    for token in state.tokens:
        if message := await _find_warning(token, identifier, nodes):
            state.refused = CookieReplaced(message, code="session_revoked", status=401)
            return


async def _find_warning(token: str, identifier: Identifier, nodes: Nodes) -> str | None:
    try:
        explanation = await explain(token, identifier, nodes)
    except CurfewError:
        return UNCHECKED_MESSAGE
    return NEW_LOGIN_MESSAGE if was_replaced_within(explanation, WINDOW_MS) else None


def is_browser(state: LoginState) -> bool:
    return bool(state.request.header("origin") or state.request.header("sec-fetch-dest"))


async def explain(token: str, identifier: Identifier, nodes: Nodes) -> dict[str, Any]:
    """Looks up a token with a quorum read. The result is empty if this application can't see such a session."""
    try:
        async with identifier.breaker.guard(nodes.sleep):
            path = "/v1/sessions/explain?consistency=strict"
            return dict(await nodes.client.request("POST", path, {"session_token": token}))
    except CurfewError as error:
        if error.code in ("insufficient_scope", "session_not_found"):
            return {}
        raise


def was_replaced_within(explanation: dict[str, Any], window_ms: int) -> bool:
    revoked, clock = explanation.get("revoked"), explanation.get("clock")
    if not revoked or revoked.get("reason") != REPLACED:
        return False
    return not clock or epoch_ms(clock["now"]) - epoch_ms(revoked["at"]) <= window_ms
