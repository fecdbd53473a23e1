"""Internal. Resolves a credential to a user. No other module makes this decision."""

import copy
import functools
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from typing import Any

from .._verifier.jwt import change_index
from .._verifier.messages import SESSION_ID
from ..errors import CurfewError, LoginRequired, Refused, Unavailable
from ..settings import Settings
from ..types import Session, SessionAnswer
from ..verified import VerifiedSession, peek_claims
from ..verifier import LazyVerifier, credential_error, decode_unverified
from .memory import Memory, parse_time
from .nodes import BackgroundCalls, BlockingNodes, Nodes, log, run
from .state import LoggedIn, Provisional, login_required

REPLACED = "new login in the same browser"
"""The revocation reason when a login replaces the browser's previous session."""
OUTDATED = frozenset({"token_expired", "session_changed", "jwt_too_old_to_refresh"})
"""The codes for a JWT whose session may still be active."""
ISSUER_SECONDS = 300.0
"""How long to cache the issuer from a node while the verifier has none."""
RENEWAL_FRACTION = 0.6
STREAM_RENEWAL_FRACTION = 0.75
"""When a request and a stream renew a JWT. Nodes return the same JWT for the first half of its lifetime."""
EXPIRY_MARGIN_MAX_SECONDS = 2.0
DEFAULT_TOUCH_INTERVAL_SECONDS = 600.0
"""How often nodes record the use of a session that has no idle timeout."""
RETRY_SECONDS = 1.0
"""The least time between background calls for a session, so that a fast clock doesn't cause one for every request."""
CALL_MAX_SECONDS = 10.0
"""Longer than any call, so that a background call that was dropped is eventually repeated."""
BEARERS_MAX = 100_000


class LoginIncomplete(LoginRequired):
    """The session is active, but has a guessed user and therefore no JWT."""


class Identifier:
    """Checks credentials in memory if possible, and otherwise with one request to a node.

    Requests that are checked in memory periodically call a node in the background, which resets the idle timeout and
    renews the JWT before it expires. Streams and passive paths pass ``touch=False``, because they aren't activity.
    """

    _issuer = ("", float("-inf"))
    _has_warned_about_clock = False
    _can_report_jwts = True

    def __init__(self, verifier: LazyVerifier, settings: Settings, memory: Memory, nodes: BlockingNodes) -> None:
        self._verifier, self._settings, self._nodes, self.memory = verifier, settings, nodes, memory
        self._bearers = Memory(BEARERS_MAX)
        """The sessions of bearer JWTs, by ID, and the rejections that a stale verifier has not received."""
        self._background = BackgroundCalls(nodes)
        # Without the feed, a shared response could predate a revocation.
        self._calls: dict[object, Future[Any]] | None = {} if verifier.has_feed else None

    async def by_token(self, nodes: Nodes, token: str, *, touch: bool = True) -> LoggedIn:
        """Returns the user of a session token.

        Raises:
            LoginRequired: The session has ended.
            Unavailable: No node responded.
        """
        entry, is_revoked = self.memory.find(token), False
        if isinstance(jwt := entry.verdict, str):
            try:
                session, now = self._verifier.verify_fresh(jwt)
            except Refused as error:
                is_revoked = error.code == "session_revoked"
            else:
                if _is_usable(session, now):
                    if touch and now >= entry.touch_at:
                        entry.touch_at = now + CALL_MAX_SECONDS
                        await self._background.submit(nodes, functools.partial(self._renew_early, token, touch=True))
                    return LoggedIn(session, jwt, token)
        elif refusal := entry.refusal:
            raise copy.copy(refusal)
        return await self._renew_shared(nodes, token, is_revoked=is_revoked, touch=touch)

    async def by_jwt(self, nodes: Nodes, jwt: str, *, touch: bool = True) -> LoggedIn:
        """Returns the user of a JWT that came without its session token. Only its sender can renew it.

        Raises:
            LoginRequired: The JWT is not valid.
            Unavailable: The verifier is stale, and no node responded.
        """
        try:
            session, now = self._verifier.verify_fresh(jwt)
        except Refused as error:
            if error.status != 503:
                raise credential_error(error.code) from None
            return LoggedIn(await self._verify_remotely(nodes, jwt, touch=touch), jwt, None)
        if touch and self._can_report_jwts:
            entry = self._bearers.find(session.session_id)
            # The session's idle timeout is initially unknown, but it is at least twice the JWT's lifetime.
            entry.touch_at = entry.touch_at or _time_at(session, 0.2)
            if now >= entry.touch_at:
                entry.touch_at = now + CALL_MAX_SECONDS
                await self._background.submit(nodes, functools.partial(self._report_jwt, jwt))
        return LoggedIn(session, jwt, None)

    async def is_ours(self, nodes: Nodes, jwt: str) -> bool:
        """Whether a JWT claims to be from this cluster and for this service. Others are left to the application."""
        try:
            claims = peek_claims(decode_unverified(jwt))
        except LoginRequired:
            return False
        audience, issuer = claims.get("aud"), claims.get("iss")
        matches_audience = self._settings.audience in (audience if isinstance(audience, list) else [audience])
        if not matches_audience or not SESSION_ID.fullmatch(str(claims["sid"])):
            return False
        if (is_ours := self._verifier.is_from_cluster(jwt, issuer)) is not None:
            return is_ours
        if time.monotonic() - self._issuer[1] > ISSUER_SECONDS:
            path = "/.well-known/openid-configuration"
            metadata = await self._share(nodes, path, lambda: nodes.check(nodes.client.request("GET", path)))
            self._issuer = (metadata["issuer"], time.monotonic())
        return issuer == self._issuer[0]

    async def revalidate(self, nodes: Nodes, identity: LoggedIn) -> LoggedIn:
        """Revalidates an open connection's credential, and renews its JWT before it expires."""
        try:
            if identity.token is None:
                return await self.by_jwt(nodes, identity.jwt, touch=False)
            is_due = self._verifier.now() >= _time_at(identity.session, STREAM_RENEWAL_FRACTION)
            if is_due and self.memory.find(identity.token).verdict == identity.jwt:
                return await self._renew_shared(nodes, identity.token, is_revoked=False, touch=False)
            return await self.by_token(nodes, identity.token, touch=False)
        except LoginRequired:
            raise
        except CurfewError as error:  # The verifier decides, whatever kept the nodes from doing so.
            outage = Unavailable(f"cannot confirm the session: {error}", code="verifier_stale", status=503)
            self._accept_during_outage(identity.jwt, outage)
            return identity

    def renew_if_due(self, identities: list[LoggedIn]) -> None:
        """Keeps the cached JWTs of running handlers current."""
        now = self._verifier.now()
        for identity in identities:
            if identity.token and now >= _time_at(identity.session, RENEWAL_FRACTION):
                entry, renew = self.memory.find(identity.token), functools.partial(self._renew_early, identity.token)
                jwt = entry.verdict if isinstance(entry.verdict, str) else identity.jwt
                if now >= max(entry.renew_at, _time_at(decode_unverified(jwt), RENEWAL_FRACTION)):
                    entry.renew_at = now + CALL_MAX_SECONDS
                    run(self._background.submit(self._nodes, renew))

    def current_jwt(self, identity: LoggedIn) -> str:
        """Returns the user's JWT, or its cached replacement if the handler has outlasted it."""
        if identity.token is None or _is_usable(identity.session, self._verifier.now()):
            return identity.jwt
        return jwt if isinstance(jwt := self.memory.find(identity.token).verdict, str) else identity.jwt

    async def confirm(self, nodes: Nodes, identity: LoggedIn) -> None:
        """Checks a token with a quorum before a write by ID, because the cache may hold a replaced token."""
        if identity.token is not None:
            await self.read_latest(nodes, identity)

    async def read_latest(self, nodes: Nodes, identity: LoggedIn | Provisional) -> SessionAnswer:
        """Checks a token or a JWT with a quorum."""
        credential: Any = {"session_token": identity.token}
        if isinstance(identity, LoggedIn) and identity.token is None:
            credential = {"session_jwt": identity.jwt}
        try:
            return await nodes.write(nodes.client.authenticate(**credential, consistency="strict"))
        except LoginRequired:
            if identity.token is not None:
                self.memory.set(identity.token, None)
            raise

    async def ask(self, nodes: Nodes, token: str, *, touch: bool, **fields: Any) -> tuple[LoggedIn | None, Any]:
        """Returns a token's user and the node's response. An anonymous or provisional session has no user."""
        for consistency in ({}, {"consistency": "strict"}):  # The verifier may know of a revocation before the node.
            response = await _authenticate(nodes, touch, session_token=token, **fields, **consistency)
            if "session_jwt" not in response:
                return None, response
            if identity := self._accept(response, token):
                return identity, response
        raise _session_changing_error()

    async def check_provisional(self, nodes: Nodes, token: str) -> None:
        """Raises unless a provisional session is active. It has no JWT, so only a node can tell."""
        await self._share(nodes, token, lambda: _authenticate(nodes, touch=False, session_token=token))

    def fresh(self, token: str | None, answer: SessionAnswer) -> LoggedIn:
        """Builds and caches the identity from a response that a node just returned."""
        if (jwt := answer.get("session_jwt")) is None:  # The session has ended in the meantime.
            raise credential_error("session_revoked")
        identity = LoggedIn(decode_unverified(jwt), jwt, token)
        if token is not None:
            self.memory.set(token, jwt)
            entry = self.memory.find(token)
            entry.note_expiry(answer["session"])
            entry.touch_at = self._next_touch(answer["session"], _time_at(identity.session, RENEWAL_FRACTION))
        return identity

    async def refresh(self, nodes: Nodes, token: str) -> tuple[LoggedIn, SessionAnswer]:
        """Exchanges a refresh token. Callers never share a result, because that would hide the reuse of a token."""
        response = await nodes.write(nodes.client.refresh(token))
        if (identity := self._accept(response, None)) is None:
            raise _session_changing_error()
        return identity, response

    def record_rejection(self, jwt: str, code: str) -> None:
        """Remembers a node's verdict for the ``accept`` mode, because the stale verifier has not received it."""
        if self._settings.accept_seconds and code in ("session_revoked", "session_changed"):
            self._bearers.set(decode_unverified(jwt).session_id if code == "session_revoked" else jwt, code)

    def _share[T](self, nodes: Nodes, key: object, work: Callable[[], Awaitable[T]]) -> Awaitable[T]:
        return work() if self._calls is None else nodes.coalesce(self._calls, key, work)

    def _next_touch(self, session: Session, latest: float) -> float:
        """Returns when a node will next record activity: a tenth of the idle timeout after the last use."""
        if deadline := session.get("idle_expires_at"):
            last_seen = parse_time(session["last_seen_at"])
            latest = min(latest, last_seen + (parse_time(deadline) - last_seen) / 10)
        return latest if latest > (now := self._verifier.now()) else now + RETRY_SECONDS

    async def _verify_remotely(self, nodes: Nodes, jwt: str, *, touch: bool) -> VerifiedSession:
        try:
            presented = self._verifier.verify_without_lease(jwt)
            response = await self._share(nodes, (jwt, touch), lambda: _authenticate(nodes, touch, session_jwt=jwt))
            session, expected = response["session"], ("active", presented.session_id, presented.user_id)
            if (session["status"], session["session_id"], session["user_id"]) != expected:
                raise credential_error()
            if change_index(decode_unverified(response["session_jwt"]).claims) > change_index(presented.claims):
                raise credential_error("session_changed")
            return self._verifier.verify_without_lease(jwt)
        except CurfewError as error:
            self.record_rejection(jwt, error.code)
            return self._accept_during_outage(jwt, error)

    async def _report_jwt(self, jwt: str, nodes: Nodes) -> None:
        """Resets the idle timeout for a request that carries only a JWT."""
        entry = self._bearers.find(decode_unverified(jwt).session_id)
        later = self._verifier.now() + DEFAULT_TOUCH_INTERVAL_SECONDS
        try:
            entry.touch_at = self._next_touch((await _authenticate(nodes, True, session_jwt=jwt))["session"], later)
        except CurfewError as error:
            log.debug("cannot report activity: %s", error)
            self._can_report_jwts &= error.code != "insufficient_scope"
            # The API key may have no access to the application that owns the session.
            entry.touch_at = later if error.code == "session_not_found" else self._verifier.now() + RETRY_SECONDS

    async def _renew_early(self, token: str, nodes: Nodes, *, touch: bool = False) -> None:
        entry = self.memory.find(token)
        try:
            if not isinstance(entry.verdict, LoginRequired):
                await self._renew(nodes, token, is_revoked=False, touch=touch)
        except CurfewError as error:
            log.debug("cannot renew a JWT: %s", error)
            entry.touch_at = self._verifier.now() + RETRY_SECONDS if touch else entry.touch_at
        entry.renew_at = self._verifier.now() + RETRY_SECONDS

    async def _renew_shared(self, nodes: Nodes, token: str, *, is_revoked: bool, touch: bool) -> LoggedIn:
        renew = functools.partial(self._renew, nodes, token, is_revoked=is_revoked, touch=touch)
        try:  # Requests and streams share separate calls, because a stream's call doesn't count as activity.
            return await self._share(nodes, (token, touch), renew)
        except CurfewError as error:
            if not isinstance(jwt := self.memory.find(token).verdict, str):
                raise
            session = self._accept_during_outage(jwt, error)
            if self._verifier.now() >= session.claims["exp"]:
                raise
            return LoggedIn(session, jwt, token)

    async def _renew(self, nodes: Nodes, token: str, *, is_revoked: bool, touch: bool) -> LoggedIn:
        entry = self.memory.find(token)
        previous = entry.verdict
        try:
            identity, response = await self.ask(nodes, token, touch=touch)
            if identity is None:
                kind = LoginIncomplete if response["session"].get("provisional_user_id") else LoginRequired
                raise kind("log in first", code="token_missing", status=401)
        except CurfewError as error:
            # After a revocation, the node only adds whether a newer login caused it.
            if not (is_revoked or isinstance(error, LoginRequired)):
                raise
            rejection = token_error("session_revoked" if is_revoked else error.code, is_replaced=error.is_replaced)
            rejection = copy.copy(error) if isinstance(error, LoginIncomplete) else rejection
            rejection.end_reason = error.end_reason
            if isinstance(previous, str):
                self.record_rejection(previous, rejection.code)
            # After a step-up, the session is active, so this rejection can change.
            self.memory.set(token, None if rejection.code == "session_not_found" and error.is_replaced else rejection)
            raise copy.copy(rejection) from None
        self.memory.renew(entry, previous, identity.jwt)
        entry.note_expiry(response["session"])
        if touch:
            entry.touch_at = self._next_touch(response["session"], _time_at(identity.session, RENEWAL_FRACTION))
        return identity

    def _accept(self, response: SessionAnswer, token: str | None) -> LoggedIn | None:
        """Returns ``None`` if the verifier has received a revocation or change that the node hasn't applied yet."""
        if (jwt := response.get("session_jwt")) is None:
            raise credential_error("token_missing")
        try:
            try:
                return LoggedIn(self._verifier.verify(jwt), jwt, token)
            except Refused as error:
                if error.status != 503:
                    raise
            return LoggedIn(self._verifier.verify_without_lease(jwt), jwt, token)
        except (Refused, LoginRequired) as error:
            if error.code in ("session_revoked", "session_changed"):
                return None
            if error.code != "token_expired":
                log.warning("the nodes accept a session whose JWT this service rejects: %s", error)
                raise credential_error(error.code) from None
        if not self._has_warned_about_clock:
            self._has_warned_about_clock = True
            log.warning("new JWTs are already expired by this machine's clock, so every request calls a node; run NTP")
        return LoggedIn(decode_unverified(jwt), jwt, token)

    def _accept_during_outage(self, jwt: str, error: CurfewError) -> VerifiedSession:
        """Lets the verifier decide if no node could. Only then does the ``accept`` mode apply to a request."""
        is_outage = isinstance(error, Unavailable) and error.status != 429 and error.code != "cancelled"
        if not is_outage and error.code != "insufficient_scope":
            raise error
        try:
            session = self._verifier.verify(jwt)
        except Refused:
            raise error from None
        if any(self._bearers.find(name).verdict for name in (session.session_id, jwt)):
            raise error
        return session


def token_error(code: str, *, is_replaced: bool | None = None) -> LoginRequired:
    """Creates the error for a session token that is not valid."""
    cause = "the session token is unknown or was replaced" if code == "session_not_found" else "the session has ended"
    error = login_required(f"{cause}; log in again", code)
    error.is_replaced = is_replaced
    return error


def is_over(error: LoginRequired) -> bool:
    """Whether a rejected cookie is safe to delete, because the browser can't have received a newer one."""
    return error.code == "session_expired" or (error.code == "session_revoked" and error.is_replaced is False)


def _authenticate(nodes: Nodes, touch: bool, **fields: Any) -> Awaitable[SessionAnswer]:
    return nodes.check(nodes.client.authenticate(**fields if touch else {**fields, "touch": False}))


def _time_at(session: VerifiedSession, lifetime_fraction: float) -> float:
    claims = peek_claims(session)
    return float(claims["iat"] + (claims["exp"] - claims["iat"]) * lifetime_fraction)


def _is_usable(session: VerifiedSession, now: float) -> bool:
    """Whether a JWT lasts long enough to pass to a handler, which needs time to use it."""
    return now < peek_claims(session)["exp"] - EXPIRY_MARGIN_MAX_SECONDS or now < _time_at(session, 0.9)


def _session_changing_error() -> Unavailable:
    return Unavailable("the session is changing; try again", code="session_changed", retry_after=1)
