"""Converts between Django's session keys and session tokens.

A key that Django generates is used as the token. A token that a node generates is shortened to 40 characters, which is
the size of the columns in which applications such as allauth store keys.
"""

import base64
import re

_GENERATED_KEY = re.compile("[a-z0-9]{20,256}")


def token_for(key: str | None) -> str | None:
    if not key or _GENERATED_KEY.fullmatch(key):
        return key
    try:
        secret = base64.z85decode(key)
    except ValueError:
        return None
    return f"cft_{base64.urlsafe_b64encode(secret).decode().rstrip('=')}" if len(key) == 40 else None


def key_for(token: str) -> str:
    if _GENERATED_KEY.fullmatch(token):
        return token
    return base64.z85encode(base64.urlsafe_b64decode(token.removeprefix("cft_") + "=")).decode()
