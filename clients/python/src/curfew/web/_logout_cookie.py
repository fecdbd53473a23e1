"""Stores the times of a browser's last login and logout, so that a delayed login can't undo the logout."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import re
from typing import TYPE_CHECKING

from ..errors import CurfewError
from .cookie import LOGOUT_SUFFIX
from .cookie_ends import cookie_max_age, epoch_ms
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
LOGIN_DELAY_MS = 60_000
"""How long a login may take from the browser to a node."""
DELETIONS_MAX = 8
"""Proxies limit the size of a response's headers."""
_TIMESTAMP = re.compile(r"[0-9]{1,15}")
_LOGIN_TIME = re.compile(r"([0-9]{1,15})\.([\w-]+)")


@functools.lru_cache
def _derive_cookie(session_cookie: SessionCookie, suffix: str) -> SessionCookie:
    return dataclasses.replace(session_cookie, marker_suffix=suffix)


class LogoutCookie:
    """Reads a request's logout cookie, and records changes in its login state."""

    def __init__(self, session_cookie: SessionCookie, identifier: Identifier, state: LoginState, nodes: Nodes) -> None:
        self._cookie = _derive_cookie(session_cookie, LOGOUT_SUFFIX)
        self._login_cookie = _derive_cookie(session_cookie, "-login-time")
        self._identifier = identifier
        self._state = state
        self._nodes = nodes
        self._times: dict[str, int] = {}
        """Maps each cookie's name to its logout time, including cookies that this response sets."""
        self._logins: dict[str, tuple[int, str]] = {}
        """Maps each login time cookie's name to its time and session ID."""
        base_names = self._cookie.accepted_names(state.request)
        for pair in ";".join([state.request.header("cookie") or "", *state.logout_cookies.values()]).split(";"):
            name, _, value = pair.strip().partition("=")
            if _TIMESTAMP.fullmatch(value) and any(name == f"{base}-{value}" for base in base_names):
                self._times[name] = int(value)
            elif (match := _LOGIN_TIME.fullmatch(value)) and name in self._login_cookie.accepted_names(state.request):
                self._logins[name] = (int(match[1]), match[2])

    @property
    def latest_ms(self) -> int:
        """The time of the last logout that the request knows about, or 0."""
        return max(self._times.values(), default=0)

    @property
    def is_tracked(self) -> bool:
        """Whether the client gets these cookies. Browsers omit ``Sec-Fetch-Dest`` over plain HTTP."""
        header = self._state.request.header
        is_plain_browser = self._cookie.secure is False and (header("user-agent") or "").startswith("Mozilla/")
        return is_plain_browser or bool(header("sec-fetch-dest"))

    @property
    def late_session_ids(self) -> list[str]:
        """The sessions whose logins were still in progress at a logout."""
        return [
            session_id
            for login_ms, session_id in self._logins.values()
            if any(0 <= logout_ms - login_ms <= WINDOW_MS for logout_ms in self._times.values())
        ]

    @property
    def is_from_own_page(self) -> bool:
        """Another site's request may lack a cookie that the browser does have."""
        request = self._state.request
        site = request.header("sec-fetch-site")
        # Over plain HTTP, only `Referer` shows where a link was.
        origin = request.header("origin") or "/".join((request.header("referer") or "").split("/")[:3])
        if not (site or origin):  # A link carries `SameSite=Lax` cookies even if it hides its source.
            return request.is_safe
        if site == "cross-site":
            return False
        source = dataclasses.replace(request, header={"sec-fetch-site": site, "origin": origin}.get)
        return not source.is_cross_site(self._cookie.trusted_origins)

    async def record(self, token: str | None, estimated_now: float) -> None:
        """Records a logout. ``token`` is from the request's login cookie, and the request must not be forged."""
        if not self.is_tracked or not (token or self.is_from_own_page):
            return
        now_ms = int(estimated_now * 1000)
        if token is not None:
            # Fall back to the estimate, because the logout itself has succeeded.
            with contextlib.suppress(CurfewError, KeyError):
                path = "/v1/sessions/explain?consistency=strict"
                explanation = await self._nodes.client.request("POST", path, {"session_token": token})
                now_ms = epoch_ms(explanation["clock"]["now"])
        self._set(max(now_ms, self.latest_ms + 1))
        # A response that doesn't delete the login cookie must not delete its time.
        for name in self._logins if token else ():
            self._state.logout_cookies[name] = self._login_cookie.delete(self._state.request, name)

    def record_login(self, session: Session, request_age_seconds: float) -> None:
        """Dates a login after every logout that its request carried. If it carried all cookies, others came later."""
        if not self.is_tracked:
            return
        delay_ms = max(int(request_age_seconds * 1000), LOGIN_DELAY_MS if self._times or self.is_from_own_page else 0)
        own = [name for name in self._times if name not in (self._state.request.header("cookie") or "")]
        for name in own:
            del self._times[name], self._state.logout_cookies[name]
        time_ms = max(epoch_ms(session["started_at"]) - delay_ms, self.latest_ms + 1)
        if own:  # This request's own logout is as old as its login, and must not hide another tab's.
            self._set(time_ms)
            time_ms += 1
        header = self._login_time_header(time_ms, session["session_id"], cookie_max_age(session))
        self._state.logout_cookies[header.partition("=")[0]] = header

    def record_resend(self, session_id: str, max_age_seconds: int | None, estimated_now: float) -> None:
        """Dates a response that sends a session's cookie again, because it can arrive after a logout like a login."""
        if self.is_tracked:
            time_ms = max(int(estimated_now * 1000) - LOGIN_DELAY_MS, self.latest_ms + 1)
            header = self._login_time_header(time_ms, session_id, max_age_seconds)
            # A login in the same request keeps its own time.
            self._state.logout_cookies.setdefault(header.partition("=")[0], header)

    def _login_time_header(self, time_ms: int, session_id: str, max_age_seconds: int | None) -> str:
        return self._login_cookie.set(self._state.request, f"{time_ms}.{session_id}", max_age_seconds)

    async def reject_late_login(self, token: str, identity: Identity) -> None:
        """Revokes a cookie's session and raises ``TokenRefused`` if the logout should have ended that session."""
        if identity.session.session_id not in self.late_session_ids:
            return
        identifier, nodes = self._identifier, self._nodes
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
