"""Adds data to a login from a session that the login's request didn't know about."""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

from ... import _calls as calls
from ...errors import CurfewError
from .._login_mark import mark_of
from ..identity import REPLACED
from ._changes import CHANGES_MAX, add_changes, short_hash, take_changes
from ._entries import decode_entries
from ._errors import CONFLICT_TIMEOUT_SECONDS, conflict_error, report_oversized_data

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from ...types import Session, SessionAnswer
    from ..nodes import Nodes

    Load = Callable[[], Awaitable[SessionAnswer | None]]

LOGOUT_ATTRIBUTE = "logout_time"
"""The attribute that records the browser's last logout. An anonymous session is merged only until the next one."""
USER_CHANGE_ATTRIBUTE = "replaced_other_user"
"""The attribute of a login that must not receive earlier anonymous data."""
SEAL_KEY = "curfew:sealed"
"""The entry that stops writes to a session while its data is being copied."""

_log = logging.getLogger("curfew")


def is_sealed(stored: SessionAnswer) -> bool:
    return LOGOUT_ATTRIBUTE in stored["session"]["attributes"] and SEAL_KEY in decode_entries(stored)


async def merge(nodes: Nodes, logout_ms: int, load_source: Load, load_login: Load) -> bool:
    """Returns ``False`` if the data can't be merged yet. Any request can finish a merge that another has started."""
    if (source := await load_source()) is None:
        return True
    if source["session"]["user_id"] is None and source["session"]["attributes"].get(LOGOUT_ATTRIBUTE) != logout_ms:
        return True
    deadline = time.monotonic() + CONFLICT_TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        # Reading the login first keeps a value from returning after another request has merged and removed it.
        login, source = await load_login(), await load_source()
        if login is None or source is None or not _can_merge(source["session"], login["session"]):
            return True
        try:
            with report_oversized_data():
                await _move(nodes, source, login)
        except CurfewError as error:
            if error.code in ("version_mismatch", "session_ended", "session_not_found"):
                continue
            if error.code not in ("session_data_too_large", "session_data_invalid", "insufficient_scope"):
                raise
            warn_about_failed_merge(error)
            return False
        return True
    raise conflict_error()


def warn_about_failed_merge(error: CurfewError) -> None:
    _log.warning("cannot merge the session data from before a login: %s", error)


def _can_merge(source: Session, login: Session) -> bool:
    if source["user_id"] is not None:
        return source["session_id"] != login["session_id"] and source["audience"] == login["audience"]
    return USER_CHANGE_ATTRIBUTE not in login["attributes"] or source["started_at"] > login["started_at"]


def _combine(source: SessionAnswer, login: SessionAnswer) -> tuple[dict[str, str], bool]:
    """Returns the login's new entries, and whether a value was discarded that is not just an outdated copy."""
    other, own = source["session"], login["session"]
    added, merged = decode_entries(source), decode_entries(login)
    is_resumed = added.pop(SEAL_KEY, None) is not None and other["user_id"] is not None
    other_changes, own_changes = take_changes(other, added), take_changes(own, merged)
    # Both submissions of a repeated login start with the same data.
    is_repeated = mark_of(other) is not None and mark_of(other) == mark_of(own)
    has_conflict = False
    for key in {key for key, _ in added.items() ^ merged.items()}:
        by_other, by_own = short_hash(key) in other_changes, short_hash(key) in own_changes
        by_other |= len(other_changes) == CHANGES_MAX and key in added  # A full list may omit the key.
        is_removed = by_own and (is_repeated or is_resumed)
        is_missing = key not in merged and not is_removed
        is_outdated = by_other and not by_own and (is_repeated or other["started_at"] >= own["started_at"])
        is_outdated &= len(own_changes) < CHANGES_MAX
        is_copy = is_repeated and (is_outdated or (by_own and not by_other))
        has_conflict |= key in added and not is_missing and not is_copy
        if key in added and (is_missing or is_outdated):
            merged[key] = added[key]
        elif is_outdated:
            del merged[key]
    add_changes(own, merged, own_changes + other_changes)
    return merged, has_conflict


async def _move(nodes: Nodes, source: SessionAnswer, login: SessionAnswer) -> None:
    async def save(stored: SessionAnswer, entries: dict[str, str]) -> None:
        if entries != decode_entries(stored):
            await nodes.send(calls.put_data(stored["session"]["session_id"], entries, stored.get("data_version")))

    merged, has_conflict = _combine(source, login)
    await save(source, {**decode_entries(source), SEAL_KEY: "true"})
    await save(login, merged)
    await nodes.client.revoke(session_id=source["session"]["session_id"], reason=REPLACED)
    if has_conflict:
        _log.warning("two sessions of one browser had different data for the same key, so only one version was kept")
