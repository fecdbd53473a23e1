"""A request does only the work that its page needs."""

import asyncio
import copy
import json
from collections.abc import Callable
from typing import Any
from unittest.mock import patch

import httpx
import pytest
from anyio import to_thread
from fastapi import Depends, FastAPI, Request
from flask import Flask, session
from flask.sessions import session_json_serializer

from curfew import fastapi
from curfew.flask import Curfew
from curfew.testing import StandIn

STORED = {"cart": {"items": ["tea"]}, "other": {"a": 1}, "list": [1], "count": 1}
READS: dict[str, Callable[[Any], Any]] = {
    "index": lambda values: values["cart"],
    "get": lambda values: values.get("cart"),
    "setdefault": lambda values: values.setdefault("cart", {}),
    "items": lambda values: dict(values.items())["cart"],
    "values": lambda values: next(value for value in values.values() if isinstance(value, dict) and "items" in value),
    "copy": lambda values: values.copy()["cart"],
    "copy.copy": lambda values: copy.copy(values)["cart"],
    "dict": lambda values: dict(values)["cart"],
    "unpack": lambda values: {**values}["cart"],
    "or": lambda values: (values | {})["cart"],
    "reflected or": lambda values: ({} | values)["cart"],
}


def visit(handler: Callable[[], object]) -> tuple[list[Any], Any]:
    """Returns the values that a request with this handler encoded, and the session after it."""
    app = Flask(__name__)
    Curfew(app, session=True)
    app.add_url_rule("/fill", "fill", lambda: session.update(copy.deepcopy(STORED)) or "")
    app.add_url_rule("/run", "run", lambda: str(handler()))
    app.add_url_rule("/show", "show", lambda: json.dumps(dict(session)))
    client = app.test_client()
    client.get("/fill")
    with patch.object(type(session_json_serializer), "dumps", side_effect=json.dumps) as dumps:
        assert client.get("/run").status_code == 200
    return [call.args[0] for call in dumps.call_args_list], json.loads(client.get("/show").text)


@pytest.mark.usefixtures("curfew")
def test_only_keys_that_the_handler_used_are_encoded() -> None:
    assert visit(lambda: (session["count"], "cart" in session, len(session), list(session)))[0] == []
    assert visit(lambda: session.update(count=1))[0] == [1]
    encoded, _ = visit(lambda: session["other"]["a"])
    assert encoded
    assert all(value == STORED["other"] for value in encoded)


@pytest.mark.usefixtures("curfew")
def test_only_keys_that_the_handler_used_are_decoded() -> None:
    texts: list[Any] = []
    with patch.object(type(session_json_serializer), "loads", side_effect=json.loads) as loads:
        visit(lambda: [session["count"], "cart" in session, texts.extend(loads.call_args_list)])  # type: ignore[func-returns-value]
    assert [call.args[0] for call in texts] == ["1"]


@pytest.mark.usefixtures("curfew")
@pytest.mark.parametrize("read", READS)
def test_nested_change_is_saved_however_the_value_was_read(read: str) -> None:
    _, stored = visit(lambda: READS[read](session._get_current_object())["items"].append("milk"))  # type: ignore[attr-defined]
    assert stored == {**STORED, "cart": {"items": ["tea", "milk"]}}


def get(app: FastAPI, path: str, headers: dict[str, str]) -> httpx.Response:
    async def main() -> httpx.Response:
        async with httpx.AsyncClient(transport=httpx.ASGITransport(fastapi.CurfewMiddleware(app))) as browser:
            return await browser.get(f"http://localhost{path}", headers=headers)

    return asyncio.run(main())


def test_fastapi_dependencies_use_no_thread(curfew: StandIn) -> None:
    app = FastAPI(dependencies=[Depends(fastapi.login_required), fastapi.require()])

    @app.get("/")
    async def page(user_id: fastapi.UserId, own: fastapi.Session, blocking: fastapi.SyncSession) -> list[str | None]:
        return [user_id, own.user_id, blocking.user_id]

    with patch.object(to_thread, "run_sync", side_effect=AssertionError):
        assert get(app, "/", curfew.login("ada").headers).json() == ["ada"] * 3


@pytest.mark.usefixtures("curfew")
def test_fastapi_guard_rejects_even_without_await() -> None:
    app = FastAPI()

    @app.get("/")
    async def page(request: Request) -> None:
        fastapi.login_required(request)

    assert get(app, "/", {}).status_code == 401
