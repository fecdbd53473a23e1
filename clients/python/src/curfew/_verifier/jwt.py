"""Parses a JWT and checks its claims. ``keys`` checks the signature."""

import binascii
import re
from typing import Any, NamedTuple

from .messages import SESSION_ID
from .strict_json import NotStrictError, is_integer, read_object

JWT_MAX = 8192
HEADER_DEPTH_MAX = 4
PAYLOAD_DEPTH_MAX = 16
LIFETIME_MAX_SECONDS = 3600
KID = re.compile("[A-Za-z0-9_-]{1,64}")
BASE64URL = re.compile("[A-Za-z0-9_-]+")
_JWT_PATTERN = re.compile(r"\.".join([f"({BASE64URL.pattern})"] * 3))
_TYPES = frozenset({"at+jwt", "application/at+jwt", "jwt"})
_FORBIDDEN_HEADER_FIELDS = frozenset({"crit", "b64", "jwk", "jku", "x5u", "x5c", "zip", "enc", "cty", "p2c"})
_LAST_CHARS = {1: "", 2: "AQgw", 3: "AEIMQUYcgkosw048"}
"""The characters that can end a base64url string, by the length of its incomplete last group."""


class InvalidJwtError(ValueError):
    """The JWT is invalid. The message gives the reason and never includes the JWT."""


class IssuerError(InvalidJwtError):
    """The signature is valid, but the issuer is not accepted."""


class ParsedJwt(NamedTuple):
    """The segments of a well-formed but unverified JWT."""

    header: str
    payload: str
    signature: str


class Claims(NamedTuple):
    """The validated claims of a JWT."""

    all: dict[str, Any]
    user_id: str
    session_id: str
    rev: int
    change: int
    kid: str
    not_before_ms: int
    """The start of the validity period, including leeway."""
    not_after_ms: int
    """The exclusive end of the validity period, including leeway."""


def parse(jwt: str) -> ParsedJwt:
    # Untyped callers may pass `None` for a missing header.
    match = _JWT_PATTERN.fullmatch(jwt) if isinstance(jwt, str) and len(jwt) <= JWT_MAX else None
    if match is None:
        raise InvalidJwtError("it does not have the form of a JWT")
    header, payload, signature = match.groups()
    if not (is_canonical(header) and is_canonical(payload) and is_canonical(signature)):
        raise InvalidJwtError("a part is not canonical base64url")
    return ParsedJwt(header, payload, signature)


def is_canonical(text: str) -> bool:
    """Whether a base64url string encodes whole bytes and its unused bits are zero."""
    return len(text) % 4 == 0 or text[-1] in _LAST_CHARS[len(text) % 4]


def decode(text: str) -> bytes:
    """Decodes base64url that has already been validated."""
    return binascii.a2b_base64(text.replace("-", "+").replace("_", "/") + "==")


def read_header(text: str) -> tuple[str, str]:
    """Validates a header and returns its ``kid`` and ``alg``."""
    header = _read_segment("header", text, HEADER_DEPTH_MAX)
    kid = header.get("kid")
    alg = header.get("alg")
    typ = header.get("typ")
    if not isinstance(kid, str) or not KID.fullmatch(kid):
        raise InvalidJwtError("its `kid` is missing or malformed")
    if not isinstance(typ, str) or not typ.isascii() or typ.lower() not in _TYPES:
        raise InvalidJwtError("its `typ` is not an access token type")
    if not isinstance(alg, str) or not _FORBIDDEN_HEADER_FIELDS.isdisjoint(header):
        raise InvalidJwtError("its header has a field that is not allowed, or no `alg`")
    return kid, alg


def read_claims(text: str, kid: str, issuers: tuple[str, ...], audience: str, leeway_ms: int) -> Claims:
    """Validates a payload's claims. The caller checks the signature and the validity period."""
    claims = _read_segment("payload", text, PAYLOAD_DEPTH_MAX)
    if claims.get("iss") not in issuers:
        raise IssuerError("the JWT is from another issuer")
    if audience not in _audiences(claims.get("aud")):
        raise InvalidJwtError("the JWT is for another audience")
    if "cnf" in claims:
        raise InvalidJwtError("the JWT is bound to a key, so it is not a bearer token")
    for name in ("sub", "client_id", "jti"):
        if not isinstance(claims.get(name), str) or not claims[name]:
            raise InvalidJwtError(f"`{name}` must be a string")
    session_id = claims.get("sid")
    if not isinstance(session_id, str) or not SESSION_ID.fullmatch(session_id):
        raise InvalidJwtError("`sid` must be a session id")
    issued = _integer(claims, "iat")
    expires = _integer(claims, "exp")
    if not issued < expires <= issued + LIFETIME_MAX_SECONDS:
        raise InvalidJwtError(f"`exp` must be after `iat`, by at most {LIFETIME_MAX_SECONDS} seconds")
    not_before = max(issued, _integer(claims, "nbf")) if "nbf" in claims else issued
    return Claims(
        all=claims,
        user_id=claims["sub"],
        session_id=session_id,
        rev=_integer(claims, "rev"),
        change=change_index(claims),
        kid=kid,
        not_before_ms=not_before * 1000 - leeway_ms,
        not_after_ms=expires * 1000 + leeway_ms,
    )


def change_index(claims: dict[str, Any]) -> int:
    """The log index of the last session change that the JWT reflects. A non-integer value means no change."""
    return change if is_integer(change := claims.get("curfew_change")) else 0


def _read_segment(name: str, text: str, depth_max: int) -> dict[str, Any]:
    try:
        return read_object(decode(text), depth_max)
    except NotStrictError:
        raise InvalidJwtError(f"its {name} is not strict JSON") from None


def _audiences(aud: object) -> list[str]:
    """The names in ``aud``, or an empty list if any of them is not a non-empty string."""
    names: list[Any] = aud if isinstance(aud, list) else [aud]
    return names if all(isinstance(name, str) and name for name in names) else []


def _integer(claims: dict[str, Any], name: str) -> int:
    if not is_integer(value := claims.get(name)):
        raise InvalidJwtError(f"`{name}` must be a whole number from 0 to 2^53")
    return value
