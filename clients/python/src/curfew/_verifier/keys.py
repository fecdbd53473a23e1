"""The public keys of the cluster."""

import contextlib
import functools
from collections.abc import Callable
from typing import Any, NamedTuple

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import encode_dss_signature
from cryptography.hazmat.primitives.hashes import SHA256

from .jwt import BASE64URL, KID, InvalidJwtError, ParsedJwt, decode, is_canonical, read_header
from .strict_json import NotStrictError, read_object

VerifySignature = Callable[[bytes, bytes], object]
"""Takes a signature and a message, and raises if they don't match."""

JWKS_MAX_BYTES = 256 * 1024
JWKS_DEPTH_MAX = 6
KEYS_MAX = 64
RSA_BITS_MIN = 2048
RSA_BITS_MAX = 8192
RSA_EXPONENT_MAX = 2**32 - 1
HEADERS_MAX = 64
_TYPES = ("EC", "RSA", "OKP")
_ECDSA = ec.ECDSA(SHA256())


class KeysError(ValueError):
    """The entire key set is rejected."""


class Key(NamedTuple):
    alg: str
    check: VerifySignature


class Keys(dict[str, Key]):
    """A key set, by ``kid``. It never changes."""

    def __init__(self, keys: dict[str, Key], source: bytes | None = None) -> None:
        super().__init__(keys)
        self.source = source
        self._header_cache: dict[str, tuple[str, str]] = {}

    @classmethod
    def read(cls, jwks: bytes) -> Keys:
        """Parses a JWKS, skipping keys with an unsupported type or algorithm."""
        if len(jwks) > JWKS_MAX_BYTES:
            raise KeysError(f"it is longer than {JWKS_MAX_BYTES} bytes")
        try:
            entries = read_object(jwks, JWKS_DEPTH_MAX).get("keys")
        except NotStrictError:
            raise KeysError("it is not strict JSON") from None
        if not isinstance(entries, list) or len(entries) > KEYS_MAX:
            raise KeysError(f"it has no list of at most {KEYS_MAX} keys")
        keys: dict[str, Key | None] = {}
        for jwk in entries:
            kid = jwk.get("kid") if isinstance(jwk, dict) else None
            if not isinstance(kid, str) or not KID.fullmatch(kid) or kid in keys:
                raise KeysError("the `kid` of a key is missing or malformed, or two keys share it")
            keys[kid] = _read_key(kid, jwk)
        return cls({kid: key for kid, key in keys.items() if key}, jwks)

    def header(self, text: str) -> tuple[str, str]:
        """Returns a header's ``kid`` and ``alg``. Only headers of correctly signed JWTs are cached."""
        return self._header_cache.get(text) or read_header(text)

    def check(self, jwt: ParsedJwt, kid: str, alg: str) -> None:
        """Raises unless the key with this ``kid`` has signed the JWT."""
        key = self[kid]
        if key.alg != alg:
            raise InvalidJwtError("its `alg` does not match the key")
        try:
            key.check(decode(jwt.signature), f"{jwt.header}.{jwt.payload}".encode())
        except InvalidSignature, ValueError:
            raise InvalidJwtError("its signature is invalid") from None
        if len(self._header_cache) < HEADERS_MAX:
            self._header_cache[jwt.header] = kid, alg


def _read_key(kid: str, jwk: dict[str, Any]) -> Key | None:
    kty = jwk.get("kty")
    alg = jwk.get("alg")
    if kty == "oct":
        raise KeysError("it has a shared secret")
    if (isinstance(kty, str) and kty not in _TYPES) or (isinstance(alg, str) and alg not in _ALGORITHMS):
        return None
    operations = jwk.get("key_ops", ["verify"])
    is_list = isinstance(operations, list) and all(isinstance(operation, str) for operation in operations)
    if jwk.get("use", "sig") != "sig" or not is_list or "verify" not in operations:
        raise KeysError(f"the key {kid} is not for signatures")
    if not isinstance(alg, str) or _ALGORITHMS[alg][:2] != (kty, None if kty == "RSA" else jwk.get("crv")):
        raise KeysError(f"the key {kid} has no `alg`, or one that does not match its type")
    try:
        return Key(alg, _ALGORITHMS[alg][2](jwk))
    except ValueError, UnsupportedAlgorithm:
        raise KeysError(f"the key {kid} cannot be read") from None


def _parameter(jwk: dict[str, Any], name: str) -> bytes:
    text = jwk.get(name)
    if not isinstance(text, str) or not BASE64URL.fullmatch(text) or not is_canonical(text):
        raise ValueError
    return decode(text)


def _odd_number(jwk: dict[str, Any], name: str) -> int:
    digits = _parameter(jwk, name)
    if digits[0] == 0 or digits[-1] % 2 == 0:
        raise ValueError
    return int.from_bytes(digits, "big")


def _es256(jwk: dict[str, Any]) -> VerifySignature:
    x, y = _parameter(jwk, "x"), _parameter(jwk, "y")
    if len(x) != 32 or len(y) != 32:
        raise ValueError
    key = ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), b"\4" + x + y)

    def check(signature: bytes, message: bytes) -> None:
        if len(signature) != 64:
            raise InvalidSignature
        r, s = int.from_bytes(signature[:32], "big"), int.from_bytes(signature[32:], "big")
        key.verify(encode_dss_signature(r, s), message, _ECDSA)

    return check


def _rs256(jwk: dict[str, Any]) -> VerifySignature:
    n, e = _odd_number(jwk, "n"), _odd_number(jwk, "e")
    if not RSA_BITS_MIN <= n.bit_length() <= RSA_BITS_MAX or not 1 < e <= RSA_EXPONENT_MAX:
        raise ValueError
    key = rsa.RSAPublicNumbers(e, n).public_key()
    scheme = padding.PKCS1v15()
    digest = SHA256()
    return lambda signature, message: key.verify(signature, message, scheme, digest)


def _eddsa(jwk: dict[str, Any]) -> VerifySignature:
    return ed25519.Ed25519PublicKey.from_public_bytes(_parameter(jwk, "x")).verify


_ALGORITHMS: dict[str, tuple[str, str | None, Callable[[dict[str, Any]], VerifySignature]]] = {
    "ES256": ("EC", "P-256", _es256),
    "RS256": ("RSA", None, _rs256),
    "EdDSA": ("OKP", "Ed25519", _eddsa),
}

_SAMPLE_JWK = {
    "x": "axfR8uEsQkf4vOblY6RA8ncDfYEt6zOg9KE5RdiYwpY",
    "y": "T-NC4v4af5uO5-tKfA-eFivOM1drMV7Oy7ZAaDe_UfU",
    "n": "_" * 344,
    "e": "AQAB",
}
"""Parameters that every algorithm accepts: the P-256 generator and an odd 2064-bit modulus."""


@functools.cache
def preload_key_parsers() -> None:
    """Reads one key of each type. Call this before starting a thread that reads keys.

    cryptography imports modules while holding locks when it reads its first key. A process forked at that time would
    wait for those locks forever.
    """
    for _, _, read in _ALGORITHMS.values():
        with contextlib.suppress(UnsupportedAlgorithm):  # `_read_key` reports this if the cluster has such a key.
            read(_SAMPLE_JWK)
