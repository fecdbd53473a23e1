"""Code shared by the applications that clients/suite tests."""

import asyncio
import json
import os
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from typing import Any

from curfew import AsyncClient, Client, SettingsError
from curfew.testing import install

TRUSTED_ORIGIN = "https://friend.example"
OPTIONS: Any = {
    "trusted_origins": [TRUSTED_ORIGIN],
    "cross_site_paths": ["/callback"],
    "passive_paths": ["/poll*"],
    "on_outage": "continue",
}
CORS: Any = {
    "allow_origins": [TRUSTED_ORIGIN],
    "allow_credentials": True,
    "allow_methods": ["*"],
    "allow_headers": ["*"],
}
STEP_UP_OPTIONS: Any = {"acr": "aal2", "max_age_seconds": 300}
PUBLIC_HEADERS = {"Cache-Control": "public, max-age=60"}
LOGIN_HEADERS = {**PUBLIC_HEADERS, "Set-Cookie": "theme=dark"}
VARY_HEADERS = {"Vary": "Accept-Language"}

if os.environ.get("STAND_IN"):
    install()
client = Client()
async_client = AsyncClient()


def seconds(query: Mapping[str, Any]) -> float:
    return int(query.get("wait", 0)) / 1000


def login_options(query: Mapping[str, Any]) -> Any:
    options: dict[str, Any] = {"factors": ["pwd"], "claims": {"role": query["role"]} if "role" in query else {}}
    limits = {"ttl": "ttl_seconds", "limit": "sessions_per_user_max"}
    options |= {option: int(query[name]) for name, option in limits.items() if name in query}
    return {**options, "remember": query.get("remember") != "0"}


def data_steps(session: Any, query: Mapping[str, Any], sleep: Any, revoke: Any, wait_for_end: Any) -> Iterator[Any]:
    """Runs the steps for `/data`. With an asynchronous session, await each result."""
    steps = {
        "get": session.data.get,
        "set": session.data.set,
        "remove": session.data.remove,
        "append": lambda key, value: session.data.update(key, lambda items: [*items, value], []),
        "fill": lambda key, length: session.data.set(key, "x" * length),
        "login": session.login,
        "logout": session.logout,
        "logout-others": lambda: session.logout_everywhere(keep_this=True),
        "factor": lambda: session.add_factor("otp"),
        "wait": lambda ms: sleep(ms / 1000),
        "revoke": lambda session_id: revoke(session_id=session_id),
        "revoke-user": lambda user_id: revoke(user_id=user_id),
        "wait-for-end": wait_for_end,
        "login-with-tag": lambda user, tag: session.login(user, tags=[tag]),
        "login-ignoring-overlap": lambda user: session.login(user, ignore_overlap=True),
        "set-tag": lambda tag: session.change(tags=[tag]),
    }
    return (steps[name](*values) for name, *values in json.loads(query["steps"]))


def data(session: Any, query: Mapping[str, Any]) -> dict[str, Any]:
    def revoke(**sessions: Any) -> None:
        client.revoke(**sessions)

    def wait_for_end(session_id: str) -> None:
        while client.get(session_id)["session"]["status"] == "active":
            time.sleep(0.02)

    return {"results": list(data_steps(session, query, time.sleep, revoke, wait_for_end))}


async def adata(session: Any, query: Mapping[str, Any]) -> dict[str, Any]:
    async def revoke(**sessions: Any) -> None:
        await async_client.revoke(**sessions)

    async def wait_for_end(session_id: str) -> None:
        while (await async_client.get(session_id))["session"]["status"] == "active":  # noqa: ASYNC110
            await asyncio.sleep(0.02)

    return {"results": [await step for step in data_steps(session, query, asyncio.sleep, revoke, wait_for_end)]}


def change_role(query: Mapping[str, Any]) -> dict[str, int]:
    return {"changed": client.change_claims(query["user"], {"role": query["role"]})}


async def achange_role(query: Mapping[str, Any]) -> dict[str, int]:
    return {"changed": await async_client.change_claims(query["user"], {"role": query["role"]})}


def me(session: Any) -> dict[str, Any]:
    return {"user_id": session.user_id, "session_id": session.session_id, "role": session.claims.get("role")}


def rotation(session: Any, query: Mapping[str, Any], body: bytes) -> Any:
    """Runs an action for `/rotation`. With an asynchronous session, await the result."""
    token = json.loads(body).get("refresh_token")
    match query["action"]:
        case "login":
            return session.login(query["user"], rotation=query["mode"], **login_options(query))
        case "refresh":
            return session.refresh(token)
        case "factor":
            return session.add_factor("otp")
    return session.logout(refresh_token=token)


def tokens(session: Any) -> dict[str, Any]:
    return {"jwt": session.jwt, "refresh_token": session.refresh_token}


def try_guard(make_guard: Callable[..., object], query: Mapping[str, Any]) -> str:
    try:
        make_guard(**json.loads(query["options"].replace('"max_age"', '"max_age_seconds"')))
    except SettingsError:
        return "refused"
    return "made"


def call(body: bytes) -> Any:
    return client.request(**json.loads(body))


def rows(query: Mapping[str, Any]) -> Iterator[str]:
    return (f"{number},row\n" for number in range(int(query["rows"])))


def events(session: Any) -> Iterator[str]:
    return iter(lambda: f"data: {session.claims['role']}\n\n", None)


def throttle(parts: Iterator[str]) -> Iterator[str]:
    for part in parts:
        yield part
        time.sleep(0.1)


async def athrottle(parts: Iterator[str]) -> AsyncIterator[str]:
    for part in parts:
        yield part
        await asyncio.sleep(0.1)
