"""Reads and deletes the cookies that version 0.5.0 set."""

from __future__ import annotations

import hashlib
import re
from typing import TYPE_CHECKING

from ..errors import CurfewError
from .identity import TokenRefused
from .memory import Refusal, key_of

if TYPE_CHECKING:
    from .cookie import SessionCookie
    from .identity import Identifier, Identity
    from .nodes import Nodes
    from .request import WebRequest

TRANSIT_MS = 600_000
"""A login that is older than this at a logout had no response in transit."""
DELETIONS_MAX = 12
"""Proxies limit the size of a response's headers."""
_KIND = re.compile(r"-(anonymous|logout|login-time|data)")
_COOKIE = re.compile(rf'(?P<name>(.+){_KIND.pattern}(?:-([0-9a-f]{{1,15}}|retry))?)="?([\w.-]+)"?')
_NUMBER = re.compile(r"[0-9]{1,15}")
_TOKEN = re.compile(r"cft_[0-9A-Za-z_-]{42}[AEIMQUYcgkosw048]")
"""Nodes reject a login whose ``visitor_token`` is not exactly 32 bytes of Base64."""


class LegacyCookies:
    def __init__(self, cookie: SessionCookie, request: WebRequest) -> None:
        self._cookie = cookie
        self._request = request
        self.deletions: list[str] = []
        self.names: dict[str, str] = {}
        """Maps each cookie's name to the session cookie's name that it starts with."""
        self.anonymous_token: str | None = None
        self.late_session_id: str | None = None
        """The session of the browser's last login, if that login was still in progress at a logout."""
        if _KIND.search(header := request.header("cookie") or ""):
            self._parse(header)

    def _parse(self, header: str) -> None:
        accepted = self._cookie.accepted_names(self._request)
        logouts_ms, tokens, login = [], [], ""
        for match in filter(None, (_COOKIE.fullmatch(pair.strip()) for pair in header.split(";"))):
            name, base, kind, number, value = match.groups("0")
            if base not in accepted:
                continue
            self.names[name] = base
            if kind == "logout" and _NUMBER.fullmatch(value):
                logouts_ms.append(int(value))
            elif kind == "anonymous" and number.isdigit() and _TOKEN.fullmatch(value):
                tokens.append((int(number), value))
            elif kind == "login-time":
                login = value
        # An anonymous cookie's number is lower than the time of any later logout.
        if tokens and max(tokens)[0] >= max(logouts_ms, default=0):
            self.anonymous_token = max(tokens)[1]
        login_ms, _, session_id = login.partition(".")
        if _NUMBER.fullmatch(login_ms) and any(0 <= ms - int(login_ms) <= TRANSIT_MS for ms in logouts_ms):
            self.late_session_id = session_id

    @property
    def browser_id(self) -> str | None:
        """Derived from the anonymous token, so that overlapping requests move the data to the same browser."""
        return self.anonymous_token and hashlib.sha256(f"browser {self.anonymous_token}".encode()).hexdigest()[:32]

    async def reject_late_login(self, token: str, identity: Identity, identifier: Identifier, nodes: Nodes) -> None:
        """Revokes a cookie's session and raises ``TokenRefused`` if the logout should have ended that session."""
        if (session_id := identity.session.session_id) != self.late_session_id:
            return
        try:
            async with identifier.breaker.guard_write(nodes.sleep):
                await nodes.client.revoke(session_id=session_id, reason="logout")
        except CurfewError as error:
            if error.code != "insufficient_scope":
                raise
        rejection = Refusal("session_revoked", is_replaced=False)
        identifier.fallback.record_rejection(identity.jwt, session_id, rejection.code)
        identifier.memory.refuse(key_of(token), rejection)
        raise TokenRefused(rejection)

    def clear(self) -> None:
        for name, base in list(self.names.items())[:DELETIONS_MAX]:
            self.deletions.append(self._cookie.delete(self._request, base).replace(base, name, 1))
        self.names = {}
        self.anonymous_token = None
