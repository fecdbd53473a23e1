"""Records which login has a browser's data, in case another response overwrites or deletes the login cookie."""

from __future__ import annotations

import base64
import os
from typing import TYPE_CHECKING

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from .._logout_cookie import derive_cookie
from ..cookie_ends import cookie_max_age

if TYPE_CHECKING:
    from ...types import Session
    from ..app import Web
    from ..request import WebRequest

NONCE_BYTES = 12
DATA_SUFFIX = "-data"
LOGIN_DATA_SUFFIX = "-login-data"
"""A login or step-up sets a separate cookie, so that its delayed response can't overwrite that of a data call."""


class DataCookie:
    """Contains an encrypted session token, which only the same user's login can read, until the next logout."""

    def __init__(self, web: Web, request: WebRequest, user_id: str, logout_ms: int) -> None:
        self._cookie = web.cookie
        self._request = request
        self._cipher = AESGCM(web.data_cookie_key)
        self._owner = f"{logout_ms};{user_id}".encode()

    def read(self, suffix: str) -> str | None:
        names = derive_cookie(self._cookie, suffix).accepted_names(self._request)
        pairs = (pair.strip().partition("=") for pair in (self._request.header("cookie") or "").split(";"))
        return next(filter(None, (self._decrypt(value) for name, _, value in pairs if name in names)), None)

    def other_tokens(self, own: str | None) -> list[str]:
        tokens = dict.fromkeys(map(self.read, (DATA_SUFFIX, LOGIN_DATA_SUFFIX)))
        return [token for token in tokens if token and token != own]

    def header_for(self, suffix: str, token: str, session: Session) -> str:
        nonce = os.urandom(NONCE_BYTES)
        value = base64.urlsafe_b64encode(nonce + self._cipher.encrypt(nonce, token.encode(), self._owner))
        cookie = derive_cookie(self._cookie, suffix)
        return cookie.set(self._request, value.decode().rstrip("="), cookie_max_age(session))

    def _decrypt(self, value: str) -> str | None:
        try:
            encrypted = base64.urlsafe_b64decode(value + "==")
            return self._cipher.decrypt(encrypted[:NONCE_BYTES], encrypted[NONCE_BYTES:], self._owner).decode()
        except (ValueError, InvalidTag):
            return None
