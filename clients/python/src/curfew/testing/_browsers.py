"""The fake cluster's rules for browser IDs, which are the same as a real node's."""

import math
import time
from typing import Any

from ..errors import RequestRefused
from ..web.memory import parse_time
from .store import Record, Store

TRANSIT_SECONDS = 60


class Browsers:
    def __init__(self, store: Store) -> None:
        self._store = store
        self._logouts: dict[str | None, float] = {}

    def anonymous(self, browser_id: str | None) -> Record | None:
        return next((record for record in self._sessions(browser_id) if record.session["user_id"] is None), None)

    def check(self, browser_id: str | None) -> None:
        if time.time() - self._logouts.get(browser_id, -math.inf) < TRANSIT_SECONDS:
            raise RequestRefused("this browser has just logged out", code="browser_logged_out", status=409)

    def log_out(self, browser_id: str, presented: list[Record]) -> list[Record]:
        """Retires the ID, and returns the sessions to revoke."""
        ids = {browser_id, *(record.browser_id or browser_id for record in presented)}
        self._logouts |= dict.fromkeys(ids, time.time())
        others = [record for record in presented if record.browser_id is None]
        return [*others, *(record for each in ids for record in self._sessions(each))]

    def enter(
        self, browser_id: str | None, session: dict[str, Any], *, has_active_token: bool
    ) -> tuple[list[Record], Record | None]:
        """Returns the sessions that a new one replaces, and the one whose data it takes if none is presented."""
        self.check(browser_id)
        sessions = self._sessions(browser_id)
        logins = [record for record in sessions if record.session["user_id"] is not None]
        recent = [each for each in logins if time.time() - parse_time(each.session["started_at"]) < TRANSIT_SECONDS]
        if session["user_id"] is None and recent:
            raise RequestRefused("this browser has just logged in", code="browser_logged_in", status=409)
        if session["user_id"] is None or "actor" in session:
            return [], None
        repeated = [each for each in recent if not has_active_token and each.session["user_id"] == session["user_id"]]
        usable = [record for record in (*repeated, *logins)[:1] if _methods(record.session) <= _methods(session)]
        replaced = [record for record in sessions if record not in repeated]
        return replaced, self.anonymous(browser_id) or next(iter(usable), None)

    def _sessions(self, browser_id: str | None) -> list[Record]:
        """Returns the newest session first."""
        records = reversed(self._store.records.values())
        return [record for record in records if browser_id and record.browser_id == browser_id and record.is_active]


def _methods(session: dict[str, Any]) -> set[str]:
    return {factor["method"] for factor in session["factors"]}
