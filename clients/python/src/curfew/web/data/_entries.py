"""The stored form of session data, which all SDKs share: a JSON object whose values are strings of JSON.

An SDK therefore never alters a value that it didn't write, for example by rounding a large integer.
"""

import base64
import json
from typing import Any

from ...errors import CurfewError
from ...types import SessionAnswer

_LEGACY_KEYS = ("curfew:changes", "curfew:sealed")
"""Session data that version 0.5.0 wrote contains its own records under these keys."""


def decode_entries(stored: SessionAnswer | None) -> dict[str, str]:
    """Maps each key to the JSON text of its value."""
    if stored is None or not stored.get("data"):
        return {}
    entries = decode_value(base64.b64decode(stored["data"]))
    if not isinstance(entries, dict) or not all(isinstance(text, str) for text in entries.values()):
        raise invalid_data_error()
    return {key: text for key, text in entries.items() if key not in _LEGACY_KEYS}


def encode_entries(entries: dict[str, str]) -> str:
    """Returns the ``data`` field of a login."""
    return base64.b64encode(encode_value(entries).encode()).decode()


def check_key(key: object) -> str:
    if not isinstance(key, str):
        raise TypeError("a session data key must be a string")
    return key


def decode_value(text: str | bytes | None, default: object = None) -> Any:
    try:
        return default if text is None else json.loads(text)
    except ValueError:
        raise invalid_data_error() from None


def encode_value(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"))


def invalid_data_error() -> CurfewError:
    return CurfewError(
        "the session's data is in a different format from the one that the SDK writes; read it through the HTTP API",
        code="session_data_invalid",
        status=500,
    )
