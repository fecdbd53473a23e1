"""Internal. The "Your devices" page, where users list and revoke their sessions."""

import json
from typing import Any
from urllib.parse import parse_qs

from ..errors import LoginRequired, RequestRefused
from .devices_page import POLICY, page
from .responses import PlainResponse
from .session import AsyncSession

BODY_MAX = 4096
"""The maximum size of a request body for this page."""


async def devices(session: AsyncSession, body: bytes) -> PlainResponse:
    """Lists the user's devices, or revokes one session (``session_id``) or all other sessions (``others``)."""
    request = session.state.request
    token = session.state.logged_in().token
    if token is None:
        raise LoginRequired("send the session token instead of a JWT", code="token_missing", status=401)
    if session.actor is not None:
        raise RequestRefused(
            "this is an impersonation session; only the user may list and log out devices",
            code="insufficient_scope",
            status=403,
        )
    if request.is_safe:
        listing = await session.request_as_user("GET", "/v1/devices", bearer=token)
        if not request.wants_html:
            return _json_response(listing)
        headers = {"Content-Type": "text/html; charset=utf-8", "Content-Security-Policy": POLICY, **_NO_STORE}
        return PlainResponse(200, page(listing["devices"]).encode(), headers)
    selection = _selection_from_body(body, request.header("content-type") or "") or _selection_from_query(request.path)
    if selection is None:
        return PlainResponse(400, b"send session_id, or others=true", {"Content-Type": "text/plain", **_NO_STORE})
    result = await session.end_devices(selection, token)
    if request.wants_html:
        return PlainResponse(303, headers={"Location": request.path.partition("?")[0], **_NO_STORE})
    return _json_response(result)


_NO_STORE = {"Cache-Control": "no-store"}


def _json_response(content: Any) -> PlainResponse:
    return PlainResponse(200, json.dumps(content).encode(), {"Content-Type": "application/json", **_NO_STORE})


def _selection_from_query(path: str) -> dict[str, Any] | None:
    """Parses ``?end=others`` or ``?end=<session ID>``."""
    end = parse_qs(path.partition("?")[2]).get("end")
    if not end:
        return None
    return {"others": True} if end[0] == "others" else {"session_id": end[0]}


def _selection_from_body(body: bytes, content_type: str) -> dict[str, Any] | None:
    """Parses a form or JSON body. Returns ``None`` if it selects no sessions."""
    try:
        if content_type.startswith("application/json"):
            fields = json.loads(body)
        else:
            fields = {name: values[0] for name, values in parse_qs(body.decode()).items()}
        if fields.get("others") in (True, "true"):
            return {"others": True}
        session_id = fields.get("session_id")
    except ValueError, AttributeError, RecursionError:
        return None
    return {"session_id": session_id} if isinstance(session_id, str) else None
