"""Adds an anonymous session's data to a login that was already in progress when that session started."""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

from ... import _calls as calls
from ...errors import CurfewError
from ..identity import REPLACED
from ._entries import decode_entries
from ._errors import CONFLICT_TIMEOUT_SECONDS, conflict_error, report_oversized_data

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from ...types import SessionAnswer
    from ..nodes import Nodes

    Load = Callable[[], Awaitable[SessionAnswer | None]]

LOGOUT_ATTRIBUTE = "logout_time"
"""The attribute that records the browser's last logout. An anonymous session is merged only until the next one."""
SEAL_KEY = "curfew:sealed"
"""The entry that stops writes to a session while its data is being copied."""

_log = logging.getLogger("curfew")


def is_sealed(stored: SessionAnswer) -> bool:
    return LOGOUT_ATTRIBUTE in stored["session"]["attributes"] and SEAL_KEY in decode_entries(stored)


async def merge_anonymous(nodes: Nodes, logout_ms: int, load_anonymous: Load, load_login: Load) -> None:
    """Any request can finish a merge that another has started."""
    anonymous = await load_anonymous()
    if anonymous is None or anonymous["session"]["attributes"].get(LOGOUT_ATTRIBUTE) != logout_ms:
        return
    deadline = time.monotonic() + CONFLICT_TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        # Reading the login first keeps a value from returning after another request has merged and removed it.
        login, anonymous = await load_login(), await load_anonymous()
        if login is None or anonymous is None or login["session"].get("actor"):
            return
        try:
            with report_oversized_data():
                await _move(nodes, anonymous, login)
        except CurfewError as error:
            if error.code in ("version_mismatch", "session_ended", "session_not_found"):
                continue
            if error.code not in ("session_data_too_large", "session_data_invalid", "insufficient_scope"):
                raise
            _log.warning("cannot merge the session data from before a login: %s", error)
        return
    raise conflict_error()


async def _move(nodes: Nodes, anonymous: SessionAnswer, login: SessionAnswer) -> None:
    async def save(stored: SessionAnswer, entries: dict[str, str]) -> None:
        await nodes.send(calls.put_data(stored["session"]["session_id"], entries, stored.get("data_version")))

    added, existing = decode_entries(anonymous), decode_entries(login)
    if added.pop(SEAL_KEY, None) is None:
        await save(anonymous, {**added, SEAL_KEY: "true"})
    if added.keys() - existing.keys():
        await save(login, added | existing)
    await nodes.client.revoke(session_id=anonymous["session"]["session_id"], reason=REPLACED)
    if any(existing.get(key, text) != text for key, text in added.items()):
        _log.warning("a login and a concurrent request set the same session data key, so the login's value was kept")
