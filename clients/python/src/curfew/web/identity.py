"""Internal. Resolves a credential to a user. No other module makes this decision."""

import base64
import functools
import json
import logging
import math
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

from .._circuit_breaker import CircuitBreaker
from .._verifier.core import CHANGED_MESSAGE
from .._verifier.jwt import InvalidJwtError, change_index, parse, read_claims
from .._verifier.keys import Keys
from .._verifier.messages import SESSION_ID
from ..errors import CurfewError, LoginRequired, Refused, Unavailable
from ..settings import Settings
from ..types import SessionAnswer
from ..verified import VerifiedSession, peek_claims
from ..verifier import LazyVerifier
from ._background import BackgroundCalls
from ._outage_fallback import OutageFallback
from ._schedule import DEFAULT_TOUCH_INTERVAL_SECONDS, Schedule, is_usable, next_touch, renewal_time
from .cookie_ends import CookieEnds
from .memory import CacheEntry, JwtMemory, Refusal, key_of
from .nodes import BlockingNodes, Nodes, run

REPLACED = "new login in the same browser"
"""The revocation reason when a login replaces the browser's previous session."""
ISSUER_SECONDS = 300.0
"""How long to cache the issuer from a node while the verifier has none."""
STREAM_RENEWAL_FRACTION = 0.75
"""The fraction of a JWT's lifetime after which an open stream renews it."""
_log = logging.getLogger("curfew")


@dataclass(frozen=True)
class Identity:
    """A user who is logged in."""

    session: VerifiedSession
    jwt: str
    token: str | None
    """The session token; ``None`` if the request had only a JWT."""


class TokenRefused(LoginRequired):
    """A session token is not valid."""

    def __init__(self, refusal: Refusal) -> None:
        is_unknown = refusal.code == "session_not_found"
        cause = "the session token is unknown or was replaced" if is_unknown else "the session has ended"
        cause = "the login is not complete" if refusal.is_provisional else cause
        super().__init__(f"{cause}; log in again", code=refusal.code, status=401)
        self.is_over = refusal.is_over
        self.is_replaced = refusal.is_replaced
        self.is_provisional = refusal.is_provisional
        self.end_reason = refusal.end_reason


class _Provisional(LoginRequired):
    """The session has a guessed user."""


class Identifier:
    """Checks credentials in memory if possible, and otherwise with one request to a node.

    Requests that are checked in memory periodically call a node in the background, which resets the idle timeout and
    renews the JWT before it expires. Streams and passive paths pass ``touch=False``, because they aren't activity.
    """

    def __init__(
        self, verifier: LazyVerifier, settings: Settings, background_nodes: BlockingNodes | None = None
    ) -> None:
        self._verifier = verifier
        self._settings = settings
        self.memory = JwtMemory()
        self.cookie_ends = CookieEnds()
        self._issuer = ("", float("-inf"))
        self._has_warned_about_clock = False
        self.breaker = CircuitBreaker(settings.timeout, lambda: verifier.status.fresh)
        self.fallback = OutageFallback(verifier, accepts_while_stale=bool(settings.accept_seconds))
        self._schedule = Schedule()
        self._handler_schedule = Schedule()
        self._background = BackgroundCalls(background_nodes)
        self._can_report_jwts = True

    async def _ask[T](self, nodes: Nodes, call: Callable[..., Awaitable[T]], *arguments: str, **fields: object) -> T:
        async with self.breaker.guard(nodes.sleep):
            return await call(*arguments, **fields)

    async def _authenticate(self, nodes: Nodes, *, touch: bool, **fields: object) -> SessionAnswer:
        return await self._ask(nodes, nodes.client.authenticate, **fields, **({} if touch else {"touch": False}))

    async def is_ours(self, nodes: Nodes, jwt: str) -> bool:
        """Whether a JWT claims to be from this cluster and for this service. Others are left to the application."""
        try:
            claims = peek_claims(_decode_unverified(jwt))
        except LoginRequired:
            return False
        audience = claims.get("aud")
        issuer = claims.get("iss")
        matches_audience = self._settings.audience in (audience if isinstance(audience, list) else [audience])
        if not matches_audience or not SESSION_ID.fullmatch(str(claims["sid"])):
            return False
        core = self._verifier.core
        if not core.issuers:
            return issuer == await self._fetch_issuer(nodes)
        # The cluster may have changed its issuer.
        return issuer in core.issuers or (core.discovers_issuer and _is_signed(core.keys, jwt))

    async def _fetch_issuer(self, nodes: Nodes) -> str:
        if time.monotonic() - self._issuer[1] > ISSUER_SECONDS:
            path = "/.well-known/openid-configuration"
            metadata = await nodes.coalesce(path.encode(), lambda: self._ask(nodes, nodes.client.request, "GET", path))
            self._issuer = (metadata["issuer"], time.monotonic())
        return self._issuer[0]

    async def by_token(self, nodes: Nodes, token: str, *, touch: bool = True) -> Identity:
        """Returns the user of a session token.

        Raises:
            TokenRefused: The session has ended.
            Unavailable: No node responded.
        """
        key = key_of(token)
        cached = self.memory.find(key)
        if cached is not None and cached.refusal is not None:
            raise TokenRefused(cached.refusal)
        is_revoked = False
        if cached is not None:
            try:
                session, now = self._verifier.verify_fresh(cached.jwt)
            except Refused as error:
                is_revoked = error.code == "session_revoked"
            else:
                if is_usable(peek_claims(session), now):
                    if touch and self._schedule.claim(key, now):
                        await self._background.submit(nodes, functools.partial(self._renew_early, token, cached))
                    return Identity(session, cached.jwt, token)
        return await self._renew_shared(nodes, token, is_revoked=is_revoked, touch=touch)

    async def with_data(self, nodes: Nodes, token: str, *, touch: bool) -> tuple[Identity | None, SessionAnswer]:
        """Reads a session's user and data in one call. An anonymous session has no identity."""
        for fields in ({}, {"consistency": "strict"}):  # The verifier may know of a revocation before the node does.
            response = await self._authenticate(nodes, touch=touch, session_token=token, with_data=True, **fields)
            if "session_jwt" not in response:
                return None, response
            if identity := self._accept(response, token):
                return identity, response
        raise _session_changing_error()

    async def by_jwt(self, nodes: Nodes, jwt: str, *, touch: bool = True) -> Identity:
        """Returns the user of a JWT that came without its session token. Only its sender can renew it.

        Raises:
            LoginRequired: The JWT is not valid.
            Unavailable: The verifier is stale, and no node responded.
        """
        try:
            session, now = self._verifier.verify_fresh(jwt)
        except Refused as error:
            if error.status != 503:
                raise _credential_error(error.code) from None
        else:
            if touch and self._can_report_jwts and self._schedule.claim(session.session_id, now, peek_claims(session)):
                await self._background.submit(nodes, functools.partial(self._report_jwt, jwt))
            return Identity(session, jwt, None)
        try:
            return await self._verify_remotely(nodes, jwt, touch=touch)
        except CurfewError as error:
            self.fallback.record_rejection(jwt, session_id_in(jwt), error.code)
            return Identity(self.fallback.accept(jwt, error), jwt, None)

    async def _verify_remotely(self, nodes: Nodes, jwt: str, *, touch: bool) -> Identity:
        presented = self._check_while_stale(jwt)
        authenticate = functools.partial(self._authenticate, nodes, touch=touch, session_jwt=jwt)
        response = await nodes.coalesce(_coalescing_key(jwt, touch=touch), authenticate)
        session = response["session"]
        if (session["status"], session["session_id"], session["user_id"]) != (
            "active",
            presented.session_id,
            presented.user_id,
        ):
            raise _credential_error()
        if change_index(_decode_unverified(response["session_jwt"]).claims) > change_index(presented.claims):
            raise _credential_error("session_changed")
        return Identity(self._check_while_stale(jwt), jwt, None)

    async def revalidate(self, nodes: Nodes, identity: Identity) -> Identity:
        """Revalidates an open connection's credential, and renews its JWT before it expires."""
        try:
            if identity.token is None:
                return await self.by_jwt(nodes, identity.jwt, touch=False)
            cached = self.memory.find(key_of(identity.token))
            is_due = self._verifier.now() >= renewal_time(peek_claims(identity.session), STREAM_RENEWAL_FRACTION)
            if is_due and cached is not None and cached.jwt == identity.jwt:
                return await self._renew_shared(nodes, identity.token, is_revoked=False, touch=False)
            return await self.by_token(nodes, identity.token, touch=False)
        except LoginRequired:
            raise
        except CurfewError as error:  # The verifier decides, whatever kept the nodes from doing so.
            message = f"cannot confirm the session: {error}"
            self.fallback.accept(identity.jwt, Unavailable(message, code="verifier_stale", status=503))
            return identity

    def renew_if_due(self, nodes: BlockingNodes, identity: Identity) -> None:
        """Keeps the cached JWT of a running handler current."""
        now = self._verifier.now()
        if identity.token is None or now < renewal_time(peek_claims(identity.session)):
            return
        key = key_of(identity.token)
        cached = self.memory.find(key)
        if cached and (cached.refusal or now < renewal_time(_decode_unverified(cached.jwt).claims)):
            return
        if self._handler_schedule.claim(key, now):
            run(self._background.submit(nodes, functools.partial(self._renew_for_handler, identity.token, cached)))

    async def _renew_for_handler(self, token: str, cached: CacheEntry | None, nodes: Nodes) -> None:
        try:
            await self._renew(nodes, token, cached, is_revoked=False, touch=False)
        except CurfewError as error:
            _log.debug("cannot renew a JWT: %s", error)
            if not isinstance(error, Unavailable):
                return
        self._handler_schedule.set(key_of(token), 0.0, self._verifier.now())

    def current_jwt(self, identity: Identity) -> str:
        """Returns the user's JWT, or its cached replacement if the handler has outlasted it."""
        if identity.token is None or is_usable(peek_claims(identity.session), self._verifier.now()):
            return identity.jwt
        cached = self.memory.find(key_of(identity.token))
        return cached.jwt if cached and cached.jwt else identity.jwt

    async def confirm(self, nodes: Nodes, identity: Identity) -> None:
        """Checks a token with a quorum before a write by ID, because the cache may hold a replaced token."""
        if identity.token is not None:
            await self.read_latest(nodes, identity)

    async def read_latest(self, nodes: Nodes, identity: Identity) -> SessionAnswer:
        """Checks a token or a JWT with a quorum."""
        credential: Any = {"session_token": identity.token} if identity.token else {"session_jwt": identity.jwt}
        try:
            async with self.breaker.guard_write(nodes.sleep):
                return await nodes.client.authenticate(**credential, consistency="strict")
        except LoginRequired:
            if identity.token is not None:
                self.memory.forget(key_of(identity.token))
            raise

    async def check_provisional(self, nodes: Nodes, token: str) -> None:
        """Raises unless a provisional session is active. It has no JWT, so only a node can tell."""
        await nodes.coalesce(
            key_of(token), functools.partial(self._authenticate, nodes, touch=False, session_token=token)
        )

    def fresh(self, token: str | None, answer: SessionAnswer) -> Identity:
        """Builds and caches the identity from a response that a node just returned."""
        jwt = answer.get("session_jwt")
        if jwt is None:  # The session has ended in the meantime.
            raise _credential_error("session_revoked")
        if token is not None:
            self.memory.keep(key_of(token), jwt)
            self.cookie_ends.note(key_of(token), answer["session"])
            self._schedule_renewal(token, answer)
        return Identity(_decode_unverified(jwt), jwt, token)

    async def refresh(self, nodes: Nodes, token: str) -> tuple[Identity, SessionAnswer]:
        """Exchanges a refresh token.

        The result is never cached or shared, because a thief and the owner must get different successors.
        """
        async with self.breaker.guard_write(nodes.sleep):
            response = await nodes.client.refresh(token)
        identity = self._accept(response, None)
        if identity is None:
            raise _session_changing_error()
        return identity, response

    async def _report_jwt(self, jwt: str, nodes: Nodes) -> None:
        """Resets the idle timeout for a request that carries only a JWT."""
        later = self._verifier.now() + DEFAULT_TOUCH_INTERVAL_SECONDS
        try:
            response = await self._authenticate(nodes, touch=True, session_jwt=jwt)
            due = next_touch(response["session"]) or later
        except CurfewError as error:
            _log.debug("cannot report activity: %s", error)
            if error.code == "insufficient_scope":
                self._can_report_jwts = False
            # The API key may have no access to the application that owns the session.
            due = later if error.code == "session_not_found" else 0.0
        self._schedule.set(session_id_in(jwt), due, self._verifier.now())

    async def _renew_early(self, token: str, cached: CacheEntry, nodes: Nodes) -> None:
        try:
            await self._renew(nodes, token, cached, is_revoked=False, touch=True)
        except CurfewError as error:
            _log.debug("cannot renew a JWT: %s", error)
            self._schedule.set(key_of(token), 0.0, self._verifier.now())

    def _schedule_renewal(self, token: str, response: SessionAnswer) -> None:
        claims = _decode_unverified(response["session_jwt"]).claims
        due = min(next_touch(response["session"]) or math.inf, renewal_time(claims))
        self._schedule.set(key_of(token), due, self._verifier.now())

    async def _renew_shared(self, nodes: Nodes, token: str, *, is_revoked: bool, touch: bool) -> Identity:
        previous = self.memory.find(key_of(token))
        renew = functools.partial(self._renew, nodes, token, previous, is_revoked=is_revoked, touch=touch)
        try:
            return await nodes.coalesce(_coalescing_key(token, touch=touch), renew)
        except CurfewError as error:
            cached = self.memory.find(key_of(token))
            if cached is None or cached.refusal is not None:
                raise
            session = self.fallback.accept(cached.jwt, error)
            if self._verifier.now() >= session.claims["exp"]:
                raise
            return Identity(session, cached.jwt, token)

    async def _renew(
        self, nodes: Nodes, token: str, previous: CacheEntry | None, *, is_revoked: bool, touch: bool
    ) -> Identity:
        authenticate = functools.partial(self._authenticate, nodes, touch=touch, session_token=token)
        try:
            response = await authenticate()
            identity = self._accept(response, token)
            if identity is None:
                # The verifier has received a revocation or change that this node hasn't applied yet.
                response = await authenticate(consistency="strict")
                identity = self._accept(response, token)
            if identity is None:
                raise _session_changing_error()
        except CurfewError as error:
            # After a revocation, the node only adds whether a newer login caused it.
            if not (is_revoked or isinstance(error, LoginRequired)):
                raise
            code = "session_revoked" if is_revoked else error.code
            if previous is not None and previous.jwt:
                self.fallback.record_rejection(previous.jwt, session_id_in(previous.jwt), code)
            rejection = Refusal(code, error.is_replaced, error.end_reason, isinstance(error, _Provisional))
            if code == "session_not_found" and error.is_replaced:
                self.memory.forget(key_of(token))  # The session is active, so this rejection can change.
            else:
                self.memory.refuse(key_of(token), rejection)
            raise TokenRefused(rejection) from None
        self.memory.renew(key_of(token), previous, identity.jwt)
        if touch:
            self._schedule_renewal(token, response)
        return identity

    def _accept(self, response: SessionAnswer, token: str | None) -> Identity | None:
        jwt = response.get("session_jwt")
        if response["session"].get("provisional_user_id"):
            raise _Provisional(code="token_missing", status=401)
        if jwt is None:  # The session is anonymous.
            raise _credential_error("token_missing")
        if token is not None:
            self.cookie_ends.note(key_of(token), response["session"])
        try:
            return Identity(self._verify_issued_jwt(jwt), jwt, token)
        except (Refused, LoginRequired) as error:
            if error.code in ("session_revoked", "session_changed"):
                return None
            if error.code == "token_expired":
                self._warn_about_clock()
                return Identity(_decode_unverified(jwt), jwt, token)
            _log.warning("the nodes accept a session whose JWT this service rejects: %s", error)
            raise _credential_error(error.code) from None

    def _warn_about_clock(self) -> None:
        if not self._has_warned_about_clock:
            self._has_warned_about_clock = True
            _log.warning("new JWTs are already expired by this machine's clock, so every request calls a node; run NTP")

    def _verify_issued_jwt(self, jwt: str) -> VerifiedSession:
        try:
            return self._verifier.verify(jwt)
        except Refused as error:
            if error.status != 503:
                raise
        return self._check_while_stale(jwt)

    def _check_while_stale(self, jwt: str) -> VerifiedSession:
        """Verifies without a lease. A node must also accept the JWT, because the key may be unknown locally."""
        core = self._verifier.core
        session = _decode_unverified(jwt)
        issuers = (str(session.claims.get("iss")),) if core.discovers_issuer else core.issuers
        try:
            parts = parse(jwt)
            kid, alg = core.keys.header(parts.header)
            if kid in core.keys:
                core.keys.check(parts, kid, alg)
            claims = read_claims(parts.payload, kid, issuers, core.audience, core.leeway_ms)
        except InvalidJwtError as error:
            raise LoginRequired(str(error), code="token_invalid", status=401) from None
        code = "token_expired" if self._verifier.now() * 1000 >= claims.not_after_ms else core.revocations.code(claims)
        if code is not None:
            raise _credential_error(code)
        return session


def _coalescing_key(credential: str, *, touch: bool) -> bytes:
    """Requests and streams share separate calls, because a stream's call doesn't count as activity."""
    return key_of(credential) + bytes([touch])


def _is_signed(keys: Keys, jwt: str) -> bool:
    try:
        parts = parse(jwt)
        keys.check(parts, *keys.header(parts.header))
    except InvalidJwtError, KeyError:
        return False
    return True


def session_id_in(jwt: str) -> str:
    """Returns a JWT's session ID without verifying it."""
    return _decode_unverified(jwt).session_id


async def belongs_to_other_user(nodes: Nodes, token: str, jwt: str) -> bool:
    """Whether the token has an active session whose user isn't the one that the unverified JWT names."""
    try:
        session = await nodes.client.request("POST", "/v1/sessions/explain", {"session_token": token})
    except CurfewError as error:
        if isinstance(error, LoginRequired):
            return False
        if error.status != 404 and error.code != "insufficient_scope":
            raise
        # The node may lag, or the API key may lack `sessions:read`. Discarding the token's successor is safe.
        try:
            session = (await nodes.client.refresh(token))["session"]
        except LoginRequired:
            return False
    return bool(session["status"] == "active" and session["user_id"] != _decode_unverified(jwt).user_id)


def _session_changing_error() -> Unavailable:
    return Unavailable("the session is changing; try again", code="session_changed", retry_after=1)


def _credential_error(code: str = "token_invalid") -> LoginRequired:
    message = CHANGED_MESSAGE if code == "session_changed" else "the credential is not valid; log in again"
    return LoginRequired(message, code=code, status=401)


def _decode_unverified(jwt: str) -> VerifiedSession:
    try:
        header, claims = (_decode_segment(part) for part in jwt.split(".")[:2])
        return VerifiedSession(str(claims["sub"]), str(claims["sid"]), claims, str(header.get("kid", "")))
    except ValueError, KeyError, TypeError, AttributeError, RecursionError:
        raise _credential_error() from None


def _decode_segment(part: str) -> dict[str, Any]:
    content: dict[str, Any] = json.loads(base64.urlsafe_b64decode(part + "=" * (-len(part) % 4)))
    return content
