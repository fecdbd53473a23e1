"""Internal. Keeps real verifiers up to date without a stream. A revocation reaches them before its call returns."""

import base64
import dataclasses
import json
import threading
import time
import weakref
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from .._verifier.clock import Clocks, Reading
from .._verifier.feed import Feed
from .._verifier.lease import NO_LEASE, Lease
from .._verifier.messages import Revocation
from ..settings import Settings

ISSUER = "https://curfew.test"
KID = "stand-in"
ENDLESS = Lease(0, 1 << 62, 0, 2000)


class _Clocks(Clocks):
    """Lets tests patch the wall clock without triggering jump detection."""

    def read(self) -> Reading:
        return Reading(self.boot_ns() // 1000, int(time.time() * 1000), 0)


class Feeds:
    """The signing key, and the verifiers that trust it."""

    def __init__(self) -> None:
        self.is_available = True
        self.audiences: set[str] = set()
        self._key = Ed25519PrivateKey.generate()
        self._lock = threading.RLock()
        self._feeds: weakref.WeakSet[Feed] = weakref.WeakSet()
        self._revocations: list[Revocation] = []

    def sign(self, claims: dict[str, Any]) -> str:
        """Signs a JWT."""
        parts = ({"alg": "EdDSA", "typ": "at+jwt", "kid": KID}, claims)
        signing_input = ".".join(encode(json.dumps(part).encode()) for part in parts)
        return f"{signing_input}.{encode(self._key.sign(signing_input.encode()))}"

    def read(self, jwt: str) -> dict[str, Any] | None:
        """Returns a JWT's claims if this key signed it."""
        try:
            claims: dict[str, Any] = json.loads(base64.urlsafe_b64decode(jwt.split(".")[1] + "=="))
        except ValueError, IndexError:
            return None
        return claims if self.sign(claims) == jwt else None

    def open(self, settings: Settings) -> Feed:
        """Creates a feed that is already up to date."""
        feed = Feed(dataclasses.replace(settings, issuer=ISSUER), _Clocks())
        public_key = encode(self._key.public_key().public_bytes_raw())
        jwks = {"keys": [{"kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "kid": KID, "x": public_key}]}
        feed.core.set_keys(json.dumps(jwks).encode(), 1 << 62)  # Unknown keys must never trigger a fetch.
        feed.last_error = "the fake cluster is unavailable"
        with self._lock:
            self.audiences.add(settings.audience)
            self._feeds.add(feed)
            self._update_feed(feed, self._revocations)
        return feed

    def publish(self, revocation: Revocation) -> None:
        """Delivers a revocation to all verifiers."""
        with self._lock:
            self._revocations.append(revocation)
            for feed in list(self._feeds):
                self._update_feed(feed, [revocation])

    def set_available(self, is_available: bool) -> None:
        """Grants or removes every verifier's lease."""
        with self._lock:
            self.is_available = is_available
            for feed in list(self._feeds):
                self._update_feed(feed, [])

    def _update_feed(self, feed: Feed, revocations: list[Revocation]) -> None:
        for revocation in revocations:
            feed.core.revocations.add(revocation, feed.clocks.read().boot_us)
        feed.core.lease = ENDLESS if self.is_available and not feed.is_closed else NO_LEASE
        feed.watches.end_revoked(revocations)
        feed.end_watches_if_stale()
        feed.notify()


def confirmation() -> dict[str, Any]:
    """Describes a write that every verifier has acknowledged."""
    counts = {"total": 1, "acked": 1, "lease_expired": 0}
    parties = {"nodes": counts, "verifiers": {**counts, "unbounded": 0}}
    return {"early": True, "elapsed_us": 0, "unbounded": [], "waited_for": [], **parties}


def encode(data: bytes) -> str:
    """Encodes unpadded base64url."""
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()
