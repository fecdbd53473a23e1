"""Records which logins have a browser's data, in case another response overwrites or deletes the login cookie."""

from __future__ import annotations

import base64
import dataclasses
import os
import re
from typing import TYPE_CHECKING

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from ..cookie_ends import cookie_max_age
from ._changes import short_hash

if TYPE_CHECKING:
    from ...types import Session
    from ..app import Web
    from ..cookie import SessionCookie
    from ..request import WebRequest

NONCE_BYTES = 12
FOUND_MAX = 8
KEPT_MAX = 3
_NAME = re.compile(r"(.+)(-data-[0-9a-f]{8})")


def cookie_suffix(token: str) -> str:
    return f"-data-{short_hash(token)}"


class DataCookies:
    """Each contains an encrypted session token, which only the same user's login can read, until the next logout."""

    def __init__(self, web: Web, request: WebRequest, user_id: str, logout_ms: int) -> None:
        self._cookie = web.cookie
        self._request = request
        self._cipher = AESGCM(web.data_cookie_key)
        self._owner = f"{logout_ms};{user_id}".encode()
        pairs = (pair.strip().partition("=") for pair in (request.header("cookie") or "").split(";"))
        bases = web.cookie.accepted_names(request)
        matches = [(match, value) for name, _, value in pairs if (match := _NAME.fullmatch(name)) and match[1] in bases]
        self.found = [(match[0], match[2], self._decrypt(value)) for match, value in matches[-FOUND_MAX:]]
        """The name, suffix, and token of each cookie, oldest first."""

    def other_tokens(self, own: str | None) -> list[str]:
        """Returns the newest token first."""
        return [token for _, _, token in reversed(self.found) if token and token != own]

    def record(self, token: str, session: Session, *, has_data: bool, keeps_others: bool) -> dict[str, str]:
        """Returns the ``Set-Cookie`` headers by name. Each token has its own, so that no response overwrites one."""
        kept = [token, *self.other_tokens(token)[: KEPT_MAX if keeps_others else 0]]
        headers = {
            name: self._with_suffix(suffix).delete(self._request, name)
            for name, suffix, found in self.found
            if found not in kept
        }
        if has_data and token not in self.other_tokens(None):
            nonce = os.urandom(NONCE_BYTES)
            value = base64.urlsafe_b64encode(nonce + self._cipher.encrypt(nonce, token.encode(), self._owner))
            cookie = self._with_suffix(cookie_suffix(token))
            header = cookie.set(self._request, value.decode().rstrip("="), cookie_max_age(session))
            headers[cookie.name(self._request)] = header
        return headers

    def _with_suffix(self, suffix: str) -> SessionCookie:
        return dataclasses.replace(self._cookie, marker_suffix=suffix)

    def _decrypt(self, value: str) -> str | None:
        try:
            encrypted = base64.urlsafe_b64decode(value + "==")
            return self._cipher.decrypt(encrypted[:NONCE_BYTES], encrypted[NONCE_BYTES:], self._owner).decode()
        except (ValueError, InvalidTag):
            return None
