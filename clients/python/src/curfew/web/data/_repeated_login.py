"""Keeps the data when a login is submitted twice.

The first submission ends the session that had the data, so it marks its new session, from which later submissions
copy. No submission revokes another, because the browser may keep either cookie.
"""

from __future__ import annotations

import base64
import time
import uuid
from datetime import datetime
from typing import TYPE_CHECKING, Any

from ... import _calls as calls
from ...errors import CurfewError, RequestRefused
from .._login_mark import MARK_ATTRIBUTE, mark_of
from ._entries import encode_value

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from ...types import Session, SessionAnswer
    from ..nodes import Nodes

    Start = Callable[[dict[str, Any], str | None], Awaitable[SessionAnswer]]
    """Creates a session from its fields and an idempotency key."""

WINDOW_SECONDS = 60
EVICTION_REASON = "session limit"


async def start_with_data(
    nodes: Nodes, user_id: str, fields: dict[str, Any], mark: str | None, start: Start
) -> SessionAnswer:
    """Starts the session. All submissions of a login have the same ``mark``, or none if no data carries over."""
    if mark is None:
        return await start(fields, None)
    # The random suffix makes a node reject a reused key. A replay would give two logins the same token.
    marked = {**fields, "attributes": {**fields["attributes"], MARK_ATTRIBUTE: f"{mark}.{uuid.uuid4()}"}}
    if "data" in fields:
        return await start(marked, None)
    if "visitor_token" in fields:
        try:
            return await start(marked, mark)
        except RequestRefused as error:
            if error.code != "idempotency_key_reused":
                raise
    data = await _copy_data(nodes, user_id, mark)
    return await start(fields if data is None else {**marked, "data": data}, None)


async def _copy_data(nodes: Nodes, user_id: str, mark: str, tried_id: str | None = None) -> str | None:
    session_id = None
    try:
        session_id = await _find_latest_submission(nodes, user_id, mark)
        if session_id is None or session_id == tried_id:
            return None
        data = await nodes.send(calls.get_data(session_id))
    except CurfewError as error:
        # Another submission may have just evicted that session.
        if error.status == 404 and session_id is not None:
            return await _copy_data(nodes, user_id, mark, session_id)
        # A login requires neither the `sessions:read` scope nor data in the SDK's format.
        if error.code == "insufficient_scope" or error.status == 200:
            return None
        raise
    return base64.b64encode(encode_value(data).encode()).decode()


async def _find_latest_submission(nodes: Nodes, user_id: str, mark: str) -> str | None:
    """Finds nothing once the window has passed or any of the submissions has logged out."""
    latest: str | None = None
    for session in await _list_sessions(nodes, user_id):
        if mark_of(session) != mark:
            continue
        revocation = session.get("revoked")
        is_evicted = revocation is not None and revocation.get("reason") == EVICTION_REASON
        started_at = datetime.fromisoformat(session["started_at"].replace("Z", "+00:00")).timestamp()
        if (session["status"] != "active" and not is_evicted) or time.time() - started_at > WINDOW_SECONDS:
            return None
        latest = session["session_id"]
    return latest


async def revoke_duplicates(nodes: Nodes, credentials: list[str], reason: str, kept_mark: str | None = None) -> None:
    """Revokes the other submissions of ended logins, whose delayed responses would log the browser in again."""
    for credential in credentials:
        body = {"session_jwt" if "." in credential else "session_token": credential}
        try:
            owner = await nodes.client.request("POST", "/v1/sessions/explain?consistency=strict", body)
            sessions = await _list_sessions(nodes, owner["user_id"]) if owner.get("user_id") else []
            own = next((session for session in sessions if session["session_id"] == owner["session_id"]), None)
            if own is None or own["status"] == "active" or mark_of(own) in (None, kept_mark):
                continue
            for session in sessions:
                if session["status"] == "active" and mark_of(session) == mark_of(own):
                    await nodes.client.revoke(session_id=session["session_id"], reason=reason)
        except CurfewError as error:
            if error.code not in ("insufficient_scope", "session_not_found", "invalid_field"):
                raise


async def _list_sessions(nodes: Nodes, user_id: str) -> list[Session]:
    sessions: list[Session] = []
    cursor = None
    while True:
        page = await nodes.send(calls.list_page(user_id, cursor, status="all", consistency="strict"))
        sessions += page["sessions"]
        if (cursor := page["next_cursor"]) is None:
            return sessions
