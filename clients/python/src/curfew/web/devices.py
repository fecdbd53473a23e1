"""Internal. The "Your devices" page, where users list and revoke their sessions. It needs no JavaScript."""

import base64
import hashlib
import json
from datetime import UTC, datetime
from html import escape
from typing import Any
from urllib.parse import parse_qsl, quote

from ..errors import RequestRefused
from .request import WebRequest
from .responses import NO_STORE, PlainResponse
from .session import AsyncSession

BODY_MAX = 4096
"""The maximum size of a request body for this page."""
_STYLE = """
:root{color-scheme:light dark;--line:#8884;--quiet:color-mix(in srgb,CanvasText 65%,Canvas)}
body{font:1rem/1.5 system-ui,sans-serif;max-width:40rem;margin:0 auto;padding:1.5rem 1rem;overflow-wrap:anywhere}
h1{font-size:1.5rem}
ul{list-style:none;padding:0;margin:0}
li{display:flex;flex-wrap:wrap;gap:.5rem 1rem;align-items:center;justify-content:space-between;
padding:1rem 0;border-top:1px solid var(--line)}
li>div{flex:1 1 12rem}
h2{font-size:1rem;margin:0}
p{margin:0;color:var(--quiet)}
.here{font-weight:600;color:CanvasText}
button{font:inherit;min-height:2.75rem;padding:0 1rem;border:1px solid currentColor;border-radius:.5rem;
background:Canvas;color:CanvasText;cursor:pointer}
button:hover{background:var(--line)}
button:focus-visible{outline:3px solid Highlight;outline-offset:2px}
.all{margin-top:1.5rem}
"""
_DIGEST = base64.b64encode(hashlib.sha256(_STYLE.encode()).digest()).decode()
POLICY = (
    f"default-src 'none'; style-src 'sha256-{_DIGEST}'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'"
)
"""The ``Content-Security-Policy``, which blocks external resources and framing."""


async def show_devices(session: AsyncSession, body: bytes) -> PlainResponse:
    """Lists the user's devices, or revokes one session (``session_id``) or all other sessions (``others``)."""
    request, token, call = session.state.request, session.require_token(), session.nodes.client.request
    if session.actor is not None:
        message = "this is an impersonation session; only the user may list and log out devices"
        raise RequestRefused(message, code="insufficient_scope", status=403)
    if request.is_safe:
        result = await call("GET", "/v1/devices", bearer=token)
    elif (selection := _read_selection(request, body)) is None:
        return PlainResponse(b"send session_id, or others=true", 400, {"Content-Type": "text/plain", **NO_STORE})
    elif "others" in selection:
        result = await session.log_out_others(lambda: call("POST", "/v1/devices/end", selection, bearer=token))
    else:
        result = await call("POST", "/v1/devices/end", selection, bearer=token)
        if selection["session_id"] == session.session_id:
            await session.logout()
    if not request.wants_html:
        return PlainResponse(json.dumps(result).encode(), 200, {"Content-Type": "application/json", **NO_STORE})
    if not request.is_safe:
        return PlainResponse(b"", 303, {"Location": quote(request.path), **NO_STORE})
    headers = {"Content-Type": "text/html; charset=utf-8", "Content-Security-Policy": POLICY, **NO_STORE}
    return PlainResponse(page(result["devices"]).encode(), 200, headers)


def _read_selection(request: WebRequest, body: bytes) -> dict[str, Any] | None:
    """Parses a form or JSON body, or otherwise ``?end=others`` or ``?end=<session ID>``."""
    try:
        is_json = (request.header("content-type") or "").startswith("application/json")
        fields = json.loads(body) if is_json else dict(reversed(parse_qsl(body.decode())))
        end = "others" if fields.get("others") in (True, "true") else fields.get("session_id")
    except ValueError, AttributeError, RecursionError:
        end = None
    if not isinstance(end, str):
        end = dict(reversed(parse_qsl(request.query))).get("end")
    return {"others": True, "replace_token": True} if end == "others" else None if end is None else {"session_id": end}


def page(devices: list[dict[str, Any]]) -> str:
    """Renders the page, with the current device first."""
    devices = sorted(devices, key=lambda device: not device["current"])
    has_others = any(not device["current"] for device in devices)
    form = '<form method="post" class="all"><button name="others" value="true">Log out everywhere else</button></form>'
    return (
        '<!doctype html><html lang="en"><head><meta charset="utf-8"><title>Your devices</title>'
        f'<meta name="viewport" content="width=device-width"><style>{_STYLE}</style></head>'
        f"<body><main><h1>Your devices</h1><ul>{''.join(map(_render_device, devices))}</ul>"
        f"{form if has_others else ''}</main></body></html>"
    )


def _render_device(device: dict[str, Any]) -> str:
    actor = device.get("actor") or {}
    name = "Support" if actor else escape(device.get("device") or "Unknown device")
    details = " · ".join(map(str, filter(None, (actor.get("reason"), device.get("place"), device.get("ip_address")))))
    details_html = details and f"<p>{escape(details)}</p>"
    if device["current"]:
        return f'<li><div><h2>{name}</h2><p class="here">This device</p>{details_html}</div></li>'
    return (
        f"<li><div><h2>{name}</h2>{details_html}<p>Last used {_render_time(device['last_seen_at'])}</p></div>"
        f'<form method="post"><button name="session_id" value="{escape(device["session_id"])}" '
        f'aria-label="Log out {name}">Log out</button></form></li>'
    )


def _render_time(text: str) -> str:
    timestamp = datetime.fromisoformat(text).astimezone(UTC)
    return f'<time datetime="{escape(text)}">{timestamp:%d %B %Y, %H:%M} UTC</time>'
