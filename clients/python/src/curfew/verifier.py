"""Verifies JWTs in process and rejects those of revoked sessions.

Internal, except for :class:`Verifier` and :class:`VerifierStatus`.
"""

import asyncio
import base64
import functools
import json
import os
import time
import weakref
from collections.abc import Callable
from dataclasses import dataclass
from typing import Self, Unpack

from . import _process
from ._verifier.core import CHANGED_MESSAGE
from ._verifier.feed import Feed
from ._verifier.jwt import InvalidJwtError, parse, read_claims
from ._verifier.subscription import Subscription
from .errors import ApiKeyRefused, LoginRequired, Refused, Unavailable
from .settings import Settings, SettingsOptions
from .verified import VerifiedSession


@dataclass(frozen=True)
class VerifierStatus:
    """A snapshot of a verifier's state."""

    fresh: bool
    """Whether it is up to date. If not, it rejects every JWT, unless ``stale`` is ``accept``."""
    node: str | None
    """The URL of the node that it follows."""
    revocations: int
    """The number of stored revocations."""
    trouble: str | None
    """The reason for the last disconnect, or ``None`` while connected."""


class Verifier:
    """Verifies JWTs in memory, and follows the revocations of the cluster in the background.

    The verifier starts following immediately and never keeps the process alive. All threads and event loops in a
    process can share one verifier. After a fork, the child reconnects automatically and rejects all JWTs as
    ``verifier_stale`` until a node has responded.

    The options are those of :class:`~curfew.SettingsOptions`. The API key needs the scope ``revocations:read``.

    Example:
        >>> verifier = Verifier(nodes="http://127.0.0.1:7400", api_key="cfk_...")
        >>> verifier.ready()
        >>> verifier.verify(jwt).user_id
        'ada'
    """

    _starts_eagerly = True
    has_feed = True
    """Internal. Without the feed, a verifier stays stale, so the web integrations ask a node instead."""

    def __init__(self, **options: Unpack[SettingsOptions]) -> None:
        self._settings = Settings.load(**options)
        self._subscription = _process.PerProcess(functools.partial(Subscription, self._settings))
        self._is_closed = False
        _verifiers.add(self)
        if self._starts_eagerly and not _process.is_uwsgi_master():
            self._subscription.get().start()

    def _ensure_subscription(self) -> Subscription:
        """Returns this process's subscription, starting it if necessary."""
        subscription = self._subscription.get()
        if self.has_feed and not (subscription.has_started or self._is_closed or _process.is_uwsgi_master()):
            subscription.start(is_late=True)
        return subscription

    @property
    def _feed(self) -> Feed:
        return self._ensure_subscription().feed

    def verify(self, jwt: str) -> VerifiedSession:
        """Checks a JWT without a request to a node.

        Returns:
            The JWT's session.

        Raises:
            Refused: ``code`` gives the reason. Respond with ``status``: 401, or 503 while the verifier is stale.
        """
        subscription = self._ensure_subscription()
        feed = subscription.feed
        if self._starts_eagerly:
            subscription.wait_for_start()
        return feed.core.verify(jwt, feed.clocks.read())

    def watch(self, session: VerifiedSession, callback: Callable[[str], object]) -> Callable[[], None]:
        """Calls ``callback`` once when the session is revoked, for example to close a WebSocket.

        The callback receives the code: ``session_revoked``, ``token_invalid`` if the JWT's key was withdrawn and the
        session can continue with a new JWT, or ``verifier_stale`` if the client should reconnect because the verifier
        may miss a revocation. It runs on one of the verifier's threads, so it must return quickly. Use
        ``loop.call_soon_threadsafe`` to reach an event loop. The callback is not called when the session expires.

        Returns:
            A function that ends the watch.
        """
        unwatch = self._feed.watches.add(session, callback)
        self._feed.run_watch_callbacks()
        return unwatch

    def ready(self, timeout: float = 10.0) -> None:
        """Waits until the verifier accepts JWTs.

        Raises:
            Unavailable: The verifier is not ready after ``timeout`` seconds. The message explains why.
            ApiKeyRefused: All nodes rejected the API key.
        """
        if not (self.has_feed and _process.is_uwsgi_master()):
            self._wait_until_ready(self._feed, timeout)
            return
        temporary = Subscription(self._settings)  # No thread may be running when uWSGI forks its workers.
        temporary.start()
        try:
            self._wait_until_ready(temporary.feed, timeout)
        finally:
            temporary.join()

    def _wait_until_ready(self, feed: Feed, timeout: float) -> None:
        deadline = time.monotonic() + timeout
        with feed.changed:
            while self.has_feed and not feed.is_ready():
                if feed.key_rejection_status == 403:
                    message = "the API key lacks the scope revocations:read; create another one with this scope"
                    raise ApiKeyRefused(message, code="insufficient_scope", status=403)
                if feed.key_rejection_status:
                    message = "the nodes do not recognize the API key; check CURFEW_API_KEY or CURFEW_KEY_FILE"
                    raise ApiKeyRefused(message, code="api_key_invalid", status=401)
                remaining = deadline - time.monotonic()
                if remaining <= 0 or self._is_closed:
                    reason = "it is closed" if self._is_closed else feed.last_error
                    raise Unavailable(f"the verifier is not ready: {reason}", code="verifier_stale", retry_after=1.0)
                feed.changed.wait(remaining)

    async def aready(self, timeout: float = 10.0) -> None:  # noqa: ASYNC109 - it mirrors `ready`
        """Does the same as :meth:`ready` without blocking the event loop."""
        await asyncio.to_thread(self.ready, timeout)

    @property
    def status(self) -> VerifierStatus:
        """The verifier's current state."""
        feed = self._feed
        return VerifierStatus(
            fresh=feed.is_ready(),
            node=feed.node,
            revocations=len(feed.core.revocations),
            trouble=feed.last_error if feed.node is None else None,
        )

    def close(self) -> None:
        """Stops following and cancels all watches silently. Every JWT is soon rejected as ``verifier_stale``."""
        self._is_closed = True
        self._subscription.get().close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _restart_after_fork(self) -> None:
        """Restarts after a fork, because the threads are gone and any lock may be held forever."""
        for inherited in self._subscription.values():
            inherited.abandon()
        if self._starts_eagerly and not self._is_closed and _process.may_start_threads_at_fork():
            self._subscription.get().start()


class LazyVerifier(Verifier):
    """A verifier that starts on first use, so it never runs in a process that only forks workers."""

    _starts_eagerly = False

    def start(self) -> None:
        """Starts the verifier. Call this only in a process that serves requests."""
        self._ensure_subscription()

    def wait_for_start(self) -> None:
        """Waits briefly for startup, so that the first requests don't have to call a node."""
        self._ensure_subscription().wait_for_start()

    def verify_fresh(self, jwt: str) -> tuple[VerifiedSession, float]:
        """Like :meth:`verify`, but ignores the ``accept`` mode. Also returns the time of the check, in Unix seconds."""
        feed = self._ensure_subscription().feed
        core = feed.core
        now = feed.clocks.read()
        if core.accept_seconds and not core.is_fresh(now):
            raise Refused("the verifier may have missed revocations", code="verifier_stale", status=503)
        return core.verify(jwt, now), core.verified_at_ms / 1000

    def verify_without_lease(self, jwt: str) -> VerifiedSession:
        """Checks everything that is known while the verifier is stale. The key may not be, so a node must agree."""
        core = self._feed.core
        session = decode_unverified(jwt)
        issuers = (str(session.claims.get("iss")),) if core.discovers_issuer else core.issuers
        try:
            parts = parse(jwt)
            kid, alg = core.keys.header(parts.header)
            if kid in core.keys:
                core.keys.check(parts, kid, alg)
            claims = read_claims(parts.payload, kid, issuers, core.audience, core.leeway_ms)
        except InvalidJwtError as error:
            raise LoginRequired(str(error), code="token_invalid", status=401) from None
        code = "token_expired" if self.now() * 1000 >= claims.not_after_ms else core.revocations.code(claims)
        if code is not None:
            raise credential_error(code)
        return session

    def is_from_cluster(self, jwt: str, issuer: object) -> bool | None:
        """Whether a JWT with this issuer is meant to be the cluster's. ``None`` until the issuer is known."""
        core = self._feed.core
        if issuer in core.issuers or not core.discovers_issuer or not core.issuers:
            return issuer in core.issuers if core.issuers else None
        try:  # The cluster may have changed its issuer.
            parts = parse(jwt)
            core.keys.check(parts, *core.keys.header(parts.header))
        except InvalidJwtError, KeyError:
            return False
        return True

    def lease_seconds(self) -> float:
        """Returns how long the verifier stays fresh without another heartbeat."""
        feed = self._feed
        return feed.core.lease_seconds(feed.clocks.read())

    def now(self) -> float:
        """Returns the later of the wall clock and cluster time in Unix seconds, so a slow clock can't delay expiry."""
        feed = self._feed
        return max(time.time(), feed.core.now_ms(feed.clocks.read()) / 1000)


def decode_unverified(jwt: str) -> VerifiedSession:
    """Reads a JWT that a node has just returned, or whose claims decide nothing."""
    try:
        header, claims = (
            json.loads(base64.urlsafe_b64decode(part + "=" * (-len(part) % 4))) for part in jwt.split(".")[:2]
        )
        return VerifiedSession(str(claims["sub"]), str(claims["sid"]), claims, str(header.get("kid", "")))
    except ValueError, KeyError, TypeError, AttributeError, RecursionError:
        raise credential_error() from None


def credential_error(code: str = "token_invalid") -> LoginRequired:
    """Creates the error that a request gets for a rejected JWT."""
    message = CHANGED_MESSAGE if code == "session_changed" else "the credential is not valid; log in again"
    return LoginRequired(message, code=code, status=401)


_verifiers: weakref.WeakSet[Verifier] = weakref.WeakSet()


def _after_fork_in_child() -> None:
    for verifier in list(_verifiers):
        verifier._restart_after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
