"""Parses the JSON in JWTs, key sets, and messages, and rejects input that parsers could interpret differently."""

import json
import math
from typing import Any, TypeGuard

INTEGER_MAX = 1 << 53
"""The largest integer that all JSON parsers agree on."""
_DIGITS_MAX = 20


class NotStrictError(ValueError):
    """The text is not one strict JSON object."""


def read_object(text: bytes | str, depth_max: int) -> dict[str, Any]:
    """Parses a JSON object.

    Rejects duplicate fields, NaN, Infinity, numbers that overflow a double, unpaired surrogates, and nesting deeper
    than ``depth_max``. ``-0``, ``1.0``, ``1e3``, and integers with more than 20 digits are parsed as ``float``.
    """
    try:
        decoded = text if isinstance(text, str) else text.decode()
        value = _DECODER.decode(decoded)
        if "\\u" in decoded:
            json.dumps(value, ensure_ascii=False).encode()
    except ValueError, RecursionError, OverflowError:
        raise NotStrictError from None
    if not isinstance(value, dict) or not _is_within_depth(value, depth_max):
        raise NotStrictError
    return value


def is_integer(value: object) -> TypeGuard[int]:
    """Whether the value is a whole number from 0 to :data:`INTEGER_MAX`. A bool is not."""
    return type(value) is int and 0 <= value <= INTEGER_MAX


def _object(fields: list[tuple[str, Any]]) -> dict[str, Any]:
    value = dict(fields)
    if len(value) != len(fields):
        raise NotStrictError
    return value


def _integer(digits: str) -> int | float:
    return int(digits) if digits != "-0" and len(digits) <= _DIGITS_MAX else _float(digits)


def _float(digits: str) -> float:
    if not math.isfinite(number := float(digits)):
        raise NotStrictError
    return number


def _is_within_depth(value: dict[str, Any] | list[Any], depth_max: int) -> bool:
    """The value itself counts as one level."""
    if depth_max == 0:
        return False
    for child in value.values() if isinstance(value, dict) else value:
        if isinstance(child, (dict, list)) and not _is_within_depth(child, depth_max - 1):
            return False
    return True


_DECODER = json.JSONDecoder(object_pairs_hook=_object, parse_int=_integer, parse_float=_float, parse_constant=_float)
