"""Notifies a service when an accepted JWT's session is revoked, for example to close a WebSocket."""

import itertools
import threading
from collections.abc import Callable, Iterable
from typing import NamedTuple

from ..verified import VerifiedSession
from .clock import Reading
from .core import Core
from .jwt import Claims, change_index
from .messages import Revocation


class Watch(NamedTuple):
    claims: Claims
    callback: Callable[[str], object]


def claims_of(session: VerifiedSession) -> Claims:
    """The claims needed for a revocation lookup."""
    claims = session.claims
    change = change_index(claims)
    expires_ms = claims["exp"] * 1000
    return Claims(claims, session.user_id, session.session_id, claims["rev"], change, session.kid, 0, expires_ms)


class Watches:
    def __init__(self, core: Core) -> None:
        self._core = core
        self._lock = threading.Lock()
        self._ids = itertools.count()
        self._watches: dict[int, Watch] = {}
        self._by_name: dict[tuple[str, str], set[int]] = {}
        """The watches of each session and each user, by the scope and name of a revocation."""
        self._ended: list[tuple[Watch, str]] = []

    def add(self, session: VerifiedSession, callback: Callable[[str], object]) -> Callable[[], None]:
        """Adds a watch and returns its cancel function. The caller must then run the :meth:`take_ended` callbacks."""
        claims = claims_of(session)
        with self._lock:
            watch_id = next(self._ids)
            self._watches[watch_id] = Watch(claims, callback)
            for name in (("session", session.session_id), ("user", session.user_id)):
                self._by_name.setdefault(name, set()).add(watch_id)
            # Check after registering, so that a concurrent revocation can't be missed.
            self._end_if_revoked([watch_id])
            if watch_id in self._watches and session.kid not in self._core.keys:
                self._ended.append((self._take(watch_id), "token_invalid"))  # Another cluster's JWT, or a very old one.
        return lambda: self._cancel(watch_id)

    def end_revoked(self, revocations: Iterable[Revocation]) -> None:
        """Ends the watches that these revocations cover. The revocations must already be stored."""
        with self._lock:
            for revocation in revocations if self._watches else ():
                if revocation.scope in ("session", "user"):
                    self._end_if_revoked(self._by_name.get((revocation.scope, revocation.name), ()))
                elif revocation.scope != "change":
                    self._end_if_revoked(self._watches)

    def end_expired(self, now: Reading) -> None:
        """Ends watches on expired JWTs, because a list loaded after a gap may no longer include their revocations."""
        now_ms = self._core.now_ms(now)
        with self._lock:
            expired = [watch_id for watch_id, watch in self._watches.items() if watch.claims.not_after_ms <= now_ms]
            self._ended.extend((self._take(watch_id), "token_invalid") for watch_id in expired)

    def end_all(self, code: str) -> None:
        with self._lock:
            self._ended.extend((self._take(watch_id), code) for watch_id in list(self._watches))

    def clear(self) -> None:
        """Removes all watches without running their callbacks."""
        self.end_all("")
        self.take_ended()

    def take_ended(self) -> list[tuple[Callable[[str], object], str]]:
        """Returns the pending callbacks with their error codes. Run them without holding a lock."""
        if not self._ended:
            return []
        with self._lock:
            ended, self._ended = self._ended, []
        return [(watch.callback, code) for watch, code in ended]

    def _end_if_revoked(self, watch_ids: Iterable[int]) -> None:
        for watch_id in list(watch_ids):
            code = self._core.revocations.code(self._watches[watch_id].claims)
            if code is not None and code != "session_changed":
                self._ended.append((self._take(watch_id), code))

    def _take(self, watch_id: int) -> Watch:
        watch = self._watches.pop(watch_id)
        for name in (("session", watch.claims.session_id), ("user", watch.claims.user_id)):
            self._by_name[name].discard(watch_id)
            if not self._by_name[name]:
                del self._by_name[name]
        return watch

    def _cancel(self, watch_id: int) -> None:
        with self._lock:
            if watch_id in self._watches:
                self._take(watch_id)
