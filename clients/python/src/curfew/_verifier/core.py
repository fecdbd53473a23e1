"""Decides whether to accept a JWT, and stores the state that nodes report.

The order matters. Verification reads the clocks, checks the lease, and then looks up revocations. Updates run in the
opposite order: revocations are stored before the lease is renewed. A thread that is suspended at any point therefore
sees at least the revocations that were known when it read the clocks.

Verifying threads take no lock. The caller must serialize updates.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ..errors import Refused
from ..verified import VerifiedSession
from .clock import Clocks, Reading
from .jwt import Claims, InvalidJwtError, IssuerError, parse, read_claims
from .keys import Keys
from .lease import NO_LEASE, Lease
from .revocations import RETENTION_MARGIN_US, Revocations

JWT_CACHE_MAX = 8_192
"""Each cached JWT uses about 3 KiB."""
MESSAGE_DELAY_MAX_MS = 60_000
"""A reported time that lags by up to this much is attributed to a delayed message."""
NODE_RETENTION_MARGIN_MS = 10_000
"""Nodes retain a revocation this long after its JWTs expire, so cluster time can safely go back this far."""
UNKNOWN_KEY_COOLDOWN_US = 30_000_000
"""The minimum interval between fetches triggered by unknown keys."""
RETRY_SOON_SECONDS = 1.0
RETRY_LATER_SECONDS = 5.0
LONG_OUTAGE_US = 10_000_000


class ClusterTime(NamedTuple):
    """A time that a node reported, and the local boot clock time when it arrived."""

    now_ms: int
    boot_us: int

    def lower_bound_ms(self, boot_us: int) -> int:
        """Returns the earliest possible cluster time, allowing for a fast local clock."""
        return self.now_ms + (boot_us - self.boot_us) * 999 // 1_000_000


@dataclass(slots=True)
class CachedJwt:
    """A verified JWT, with the key set and revocation store version that it was last checked against."""

    claims: Claims
    keys: Keys
    version: int


class Core:
    def __init__(
        self, issuer: str | None, audience: str, leeway_seconds: int, clocks: Clocks, other_issuers: Sequence[str] = ()
    ) -> None:
        self.discovers_issuer = issuer is None
        self.issuers: tuple[str, ...] = () if issuer is None else (issuer, *other_issuers)
        self.audience = audience
        self.leeway_ms = leeway_seconds * 1000
        self.accept_seconds = 0
        """How long to keep accepting JWTs after the lease has expired."""
        self.verified_at_ms = 0
        """The time of the latest verification on any thread, which saves its caller from computing it again."""
        self.lease: Lease = NO_LEASE
        self.keys = Keys({})
        self.revocations = Revocations()
        self.key_fetches_requested = 1
        self.key_changes = 0
        """Counts key changes, to detect a key set response that may predate one."""
        self.on_keys_due: Callable[[], object] = bool
        """Called when a JWT needs a key or an issuer that has yet to be fetched."""
        self._key_fetches_completed = 0
        self._clocks = clocks
        self._time = ClusterTime(0, 0)
        self._time_reset_allowed = False
        self._unknown_key_at_us = -UNKNOWN_KEY_COOLDOWN_US
        self._jwt_cache: dict[str, CachedJwt] = {}
        self._previous_jwt_cache: dict[str, CachedJwt] = {}

    def is_fresh(self, now: Reading) -> bool:
        lease = self.lease
        return now.boot_us < lease.until_us and now.jumps == lease.jumps

    def lease_seconds(self, now: Reading) -> float:
        """Returns the remaining time of the lease, which is 0 if the verifier is stale."""
        return (self.lease.until_us - now.boot_us) / 1_000_000 if self.is_fresh(now) else 0.0

    def accepts_jwts(self, now: Reading) -> bool:
        return self.is_fresh(now) or self._accepts_while_stale(self.lease, now)

    def now_ms(self, now: Reading) -> int:
        """Returns the time used to validate JWTs: the later of the wall clock and cluster time."""
        return max(now.wall_ms, self._time.lower_bound_ms(now.boot_us))

    def verify(self, jwt: str, now: Reading) -> VerifiedSession:
        """Returns the JWT's session, or raises :class:`~curfew.Refused`."""
        boot_us, wall_ms, jumps = now
        revocations = self.revocations
        time = self._time
        clear_count = revocations.clear_count
        lease = self.lease
        if (boot_us >= lease.until_us or jumps != lease.jumps) and not self._accepts_while_stale(lease, now):
            raise self._stale_error(now)
        now_ms = self.verified_at_ms = max(wall_ms, time.lower_bound_ms(boot_us))
        cached = self._jwt_cache.get(jwt) or self._previous_jwt_cache.get(jwt)
        if cached is None or cached.keys is not self.keys:
            cached = self._verify_uncached(jwt, now_ms, now)
        claims = cached.claims
        if not claims.not_before_ms <= now_ms < claims.not_after_ms:
            raise self._validity_period_error(claims, now_ms)
        version = revocations.version
        if cached.version != version:
            code = revocations.code(claims)
            if code is not None:
                raise _rejection(code)
            cached.version = version
        # The thread may have been suspended since it read the clocks. If revocations were deleted in the meantime, this
        # lookup may have missed one.
        if revocations.clear_count != clear_count or revocations.swept_us > boot_us + RETENTION_MARGIN_US:
            raise self._stale_error(now)
        return VerifiedSession(claims.user_id, claims.session_id, claims.all, claims.kid)

    def _accepts_while_stale(self, lease: Lease, now: Reading) -> bool:
        accept_us = self.accept_seconds * 1_000_000
        return accept_us > 0 and lease is not NO_LEASE and lease.expired_for_us(now) < accept_us

    def _verify_uncached(self, jwt: str, now_ms: int, now: Reading) -> CachedJwt:
        keys = self.keys
        if not self.issuers:
            raise self._stale_error(now)
        try:
            parts = parse(jwt)
            kid, alg = keys.header(parts.header)
            if self.revocations.is_withdrawn(kid):
                raise InvalidJwtError("the key that signed it was withdrawn")
            if kid not in keys:
                raise self._unknown_signer_error(now, "no key of the cluster has its `kid`")
            keys.check(parts, kid, alg)
            claims = read_claims(parts.payload, kid, self.issuers, self.audience, self.leeway_ms)
        except InvalidJwtError as error:
            if isinstance(error, IssuerError) and self.discovers_issuer:
                raise self._unknown_signer_error(now, str(error)) from None
            raise _rejection("token_invalid", str(error)) from None
        if not claims.not_before_ms <= now_ms < claims.not_after_ms:
            raise self._validity_period_error(claims, now_ms)
        cached = CachedJwt(claims, keys, -1)
        if len(self._jwt_cache) >= JWT_CACHE_MAX // 2:
            self._previous_jwt_cache, self._jwt_cache = self._jwt_cache, {}
        self._jwt_cache[jwt] = cached
        return cached

    def _validity_period_error(self, claims: Claims, now_ms: int) -> Refused:
        has_expired = now_ms >= max(claims.not_before_ms, claims.not_after_ms)
        # Nothing that a withdrawn key has signed can be trusted, not even the expiry.
        if has_expired and not self.revocations.is_withdrawn(claims.kid):
            return _rejection("token_expired")
        return _rejection("token_invalid", "the JWT is not valid yet, or its key was withdrawn")

    def _unknown_signer_error(self, now: Reading, message: str) -> Refused:
        """Reports an unknown key or issuer as stale while a fetch is pending, and as invalid afterward."""
        if now.boot_us - self._unknown_key_at_us >= UNKNOWN_KEY_COOLDOWN_US:
            self._unknown_key_at_us = now.boot_us
            self.key_fetches_requested += 1
        if self.keys_due:
            self.on_keys_due()
            return self._stale_error(now, "the verifier does not know the key or the issuer of the JWT yet")
        return _rejection("token_invalid", message)

    def _stale_error(self, now: Reading, reason: str = "the verifier is not up to date with the cluster") -> Refused:
        is_long_outage = self.lease is not NO_LEASE and now.boot_us - self.lease.until_us >= LONG_OUTAGE_US
        retry_after = RETRY_LATER_SECONDS if is_long_outage else RETRY_SOON_SECONDS
        return Refused(f"{reason}; try again soon", code="verifier_stale", status=503, retry_after=retry_after)

    @property
    def keys_due(self) -> bool:
        return self.key_fetches_requested > self._key_fetches_completed

    def set_keys(self, jwks: bytes, requested: int) -> None:
        """Stores a key set, or raises :class:`KeysError`.

        ``requested`` is the value of ``key_fetches_requested`` when the request was sent.
        """
        if jwks != self.keys.source:
            self.keys = Keys.read(jwks)
        self._key_fetches_completed = max(requested, self._key_fetches_completed)

    def set_issuer(self, issuer: str) -> None:
        """Stores the issuer that a node reported. The previous issuer stays valid, to allow for a migration."""
        if self.discovers_issuer and issuer not in self.issuers[:1]:
            self.issuers = (issuer, *self.issuers[:1])

    def keys_changed(self) -> None:
        self.key_changes += 1
        self.key_fetches_requested += 1

    def set_time(self, now_ms: int, boot_us: int) -> None:
        """Stores the cluster time that a node reported. Call this before applying the same message's lease."""
        behind_ms = self._time.lower_bound_ms(boot_us) - now_ms
        reset_allowed, self._time_reset_allowed = self._time_reset_allowed, False
        if 0 <= behind_ms <= MESSAGE_DELAY_MAX_MS and not reset_allowed:
            return
        if behind_ms > NODE_RETENTION_MARGIN_MS:
            # Expired JWTs are valid again, but their revocations may already have been deleted.
            self.lease = NO_LEASE
        self._time = ClusterTime(now_ms, boot_us)
        self._clocks.cluster_offset_us = now_ms * 1000 - boot_us

    def allow_time_reset(self) -> None:
        """Accepts the next reported time unconditionally, because cluster time may have been set back."""
        self._time_reset_allowed = True

    def renew(self, lease: Lease, now: Reading) -> None:
        """Renews the lease unless the current one lasts longer. All earlier revocations must already be stored."""
        self.lease = max(lease, self.lease)
        self.sweep(now)

    def sweep(self, now: Reading) -> bool:
        """Deletes a batch of expired revocations. Returns whether there were any."""
        return self.revocations.sweep(now.boot_us, self._expired_before_us(now), frozenset(self.keys))

    def retained_count(self, now: Reading) -> int:
        return self.revocations.count(self._expired_before_us(now))

    def _expired_before_us(self, now: Reading) -> int:
        """Revocations that expired before this time can be deleted, even allowing for leeway and staleness."""
        return now.boot_us - (self.leeway_ms + self.lease.max_staleness_ms) * 1000

    def clear(self) -> None:
        """Discards the lease, cluster time, revocations, and keys."""
        self.lease = NO_LEASE
        self._time = ClusterTime(0, 0)
        self._time_reset_allowed = False
        self.revocations.clear()
        self.keys = Keys({})
        self.keys_changed()


CHANGED_MESSAGE = "the session has changed; get a new JWT with the session token"
_MESSAGES = {
    "token_expired": "the JWT has expired",
    "token_invalid": "the JWT is not valid",
    "session_revoked": "the session was revoked",
    "session_changed": CHANGED_MESSAGE,
}


def _rejection(code: str, message: str | None = None) -> Refused:
    return Refused(message or _MESSAGES[code], code=code, status=401)
