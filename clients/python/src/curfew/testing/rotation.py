"""Internal. The fake cluster's refresh tokens, which have the same format and rules as a real node's."""

import base64
import secrets
import struct
import time

from ..web.cookie import is_refresh_token
from .feeds import encode

ROTATION_AGE_SECONDS = 600
_LAYOUT = struct.Struct(">32s16s16sQ")


class TokenReused(Exception):
    """A client presented a retired refresh token."""


class Rotation:
    """The rotation state for one secret."""

    def __init__(self, started_at: float) -> None:
        self._secret = secrets.token_bytes(32)
        self._anchor: bytes | None = None
        """The nonce of the last token that was rotated. Only that token and its successors are valid."""
        self.first_token = self._encode(bytes(16), bytes(16), started_at)

    def owns(self, token: object) -> bool:
        """Whether the token contains this secret."""
        return is_refresh_token(token) and _decode(token)[0] == self._secret

    def refresh(self, token: str) -> str | None:
        """Returns the token's successor, or ``None`` if the token is too new to rotate."""
        _, parent, nonce, issued_at_ms = _decode(token)
        if nonce != self._anchor:
            if self._anchor not in (None, parent):
                raise TokenReused
            if time.time() - issued_at_ms / 1000 < ROTATION_AGE_SECONDS:
                return None
            self._anchor = nonce
        return self._encode(nonce, secrets.token_bytes(16), time.time())

    def _encode(self, parent: bytes, nonce: bytes, issued_at: float) -> str:
        return f"cft_{encode(_LAYOUT.pack(self._secret, parent, nonce, int(issued_at * 1000)))}"


def _decode(token: str) -> tuple[bytes, bytes, bytes, int]:
    return _LAYOUT.unpack(base64.urlsafe_b64decode(token.removeprefix("cft_")))
