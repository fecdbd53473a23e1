"""What an application learns from an error, and what an operator can trace. These tests use a real node."""

import asyncio
import contextlib
import uuid
from collections.abc import Iterator
from typing import Any

import httpx
import pytest
from cluster import Cluster
from flask import Flask, g
from flask import request as flask_request
from starlette.responses import Response
from werkzeug.datastructures import Authorization

from curfew import Client
from curfew._http import AsyncSender, Request, Sender
from curfew.asgi import CurfewMiddleware
from curfew.flask import Curfew
from curfew.testing import StandIn


@pytest.fixture(params=["fake", "node"])
def client(request: pytest.FixtureRequest, cluster: Cluster) -> Iterator[Any]:
    app = Flask(__name__)
    extension = Curfew(
        app, nodes=cluster.urls, api_key=cluster.key, feed=False, lifetime_seconds=365 * 86400, remember=False
    )
    app.testing = True
    app.add_url_rule("/<method>", view_func=call, methods=["POST"])
    app.add_url_rule("/page", view_func=lambda: ("", dict(flask_request.args)))
    with StandIn() if request.param == "fake" else contextlib.nullcontext():
        yield app.test_client()
        extension.close()


def call(method: str) -> Any:
    if method != "show":
        getattr(g.curfew, method)(**flask_request.get_json())
    reason = g.curfew.end_reason
    return {"claims": g.curfew.claims, "jwt": g.curfew.jwt, "end_reason": reason and reason._asdict()}


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ({"claims": {"groups": [str(uuid.uuid4()) for _ in range(150)]}}, "claims_too_large"),
        ({"attributes": {"note": "x" * 5000}}, "attributes_too_large"),
        ({"user_id": "x" * 256}, "user_id_invalid"),
    ],
)
def test_rejection_of_one_user_has_its_own_code(client: Any, options: dict[str, Any], code: str) -> None:
    response = client.post("/login", json={"user_id": "ada", **options})
    assert (response.status_code, response.json["code"]) == (500, code)


@pytest.mark.parametrize("options", [{}, {"rotation": "body"}])
def test_change_is_visible_to_a_request_with_only_a_jwt(client: Any, options: dict[str, Any]) -> None:
    jwt = client.post("/login", json={"user_id": "ada", "claims": {"role": "user"}, **options}).json["jwt"]
    service = client.application.test_client()
    changed = service.post("/change", json={"claims": {"role": "admin"}}, auth=Authorization("bearer", token=jwt)).json
    assert changed["claims"]["role"] == "admin"
    shown = service.post("/show", auth=Authorization("bearer", token=changed["jwt"])).json
    assert shown["claims"]["role"] == "admin"


def test_unknown_option_is_an_error(client: Any) -> None:
    client.post("/login", json={"user_id": "ada"})
    for method, options in (("login", {"user_id": "ada", "maxAge": None}), ("change", {"claim": {}})):
        with pytest.raises(TypeError, match="has no option"):
            client.post(f"/{method}", json=options)


def test_application_can_log_why_a_session_ended(client: Any, cluster: Cluster) -> None:
    login = client.post("/login", json={"user_id": "ada"}).json
    assert login["end_reason"] is None
    with Client(nodes=cluster.urls, api_key=cluster.key) as api:
        api.revoke(user_id="ada", reason="password changed")
    reason = client.post("/show").json["end_reason"]
    assert reason.pop("at")
    expected = {"code": "session_revoked", "cause": "revoked", "reason": "password changed", "user_id": "ada"}
    assert reason == {**expected, "session_id": login["claims"]["sid"]}


def test_lifetime_is_capped_and_page_is_not_stored(client: Any) -> None:
    assert "Cache-Control" not in client.get("/page").headers
    assert "Max-Age" not in client.post("/login", json={"user_id": "ada"}).headers["Set-Cookie"]
    assert "Max-Age=2592000;" in client.post("/login", json={"user_id": "ada", "remember": True}).headers["Set-Cookie"]
    assert client.get("/page").headers["Cache-Control"] == "private, no-store"
    assert client.get("/page?Cache-Control=max-age=9").headers["Cache-Control"] == "max-age=9"


def test_calls_carry_the_trace_of_their_request(monkeypatch: pytest.MonkeyPatch, cluster: Cluster) -> None:
    trace = {"traceparent": f"00-{'a' * 32}-{'b' * 16}-01", "x-request-id": "request-1"}
    options: Any = {"nodes": cluster.urls, "api_key": cluster.key, "feed": False}
    sent: list[dict[str, str]] = []

    def recording(send: Any) -> Any:
        def record(sender: object, call: Request) -> Any:
            if "/v1/sessions" in call.path:
                sent.append({name: value for name, value in call.headers.items() if name in trace})
            return send(sender, call)

        return record

    for sender in (Sender, AsyncSender):
        monkeypatch.setattr(sender, "send", recording(sender.send))
    app = Flask(__name__)
    extension = Curfew(app, **options)
    app.add_url_rule("/<method>", view_func=call, methods=["POST"])
    client = app.test_client()
    client.post("/login", json={"user_id": "traced"}, headers=trace)
    client.post("/show", headers=trace)
    client.post("/show", headers={"x-request-id": "not valid"})
    extension.close()

    async def log_in(scope: Any, receive: Any, send: Any) -> None:
        await scope["state"]["curfew"].login("traced")
        await Response()(scope, receive, send)

    async def visit() -> None:
        async with httpx.AsyncClient(transport=httpx.ASGITransport(CurfewMiddleware(log_in, **options))) as browser:
            await browser.get("http://localhost", headers=trace)

    asyncio.run(visit())
    assert sent == [trace, trace, {}, trace]
