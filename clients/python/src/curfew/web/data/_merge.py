"""Adds data to a login from a session that the login's request didn't know about."""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

from ... import _calls as calls
from ...errors import CurfewError
from .._login_mark import mark_of
from ..identity import REPLACED
from ._entries import decode_entries, encode_value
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
USED_KEY = "curfew:used"
"""The entry with the ID of a login that a browser has written to since it received the cookie."""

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
            _log.warning("cannot merge the session data from before a login: %s", error)
            return False
        return True
    raise conflict_error()


def _can_merge(source: Session, login: Session) -> bool:
    if source["user_id"] is not None:
        return source["session_id"] != login["session_id"] and source["audience"] == login["audience"]
    return USER_CHANGE_ATTRIBUTE not in login["attributes"] or source["started_at"] > login["started_at"]


def _take_used_entry(session: Session, entries: dict[str, str]) -> bool:
    return entries.pop(USED_KEY, None) == encode_value(session["session_id"])


def _combine(source: SessionAnswer, login: SessionAnswer) -> tuple[dict[str, str], bool]:
    """Returns the login's new entries, and whether a value was discarded."""
    old, own = source["session"], login["session"]
    added, existing = decode_entries(source), decode_entries(login)
    added.pop(SEAL_KEY, None)
    is_source_used, is_login_used = _take_used_entry(old, added), _take_used_entry(own, existing)
    # Both submissions of a repeated login start with the same data.
    if mark_of(old) is not None and mark_of(old) == mark_of(own) and is_source_used != is_login_used:
        merged = added if is_source_used else existing
    elif is_source_used and not is_login_used and old["started_at"] >= own["started_at"]:
        merged = existing | added
    else:
        merged = added | existing
    used = {USED_KEY: encode_value(own["session_id"])} if is_source_used or is_login_used else {}
    return merged | used, bool((added.items() | existing.items()) - merged.items())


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
