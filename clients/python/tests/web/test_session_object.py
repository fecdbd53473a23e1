"""``flask.session`` and ``request.session``, when Curfew stores them."""

from __future__ import annotations

import warnings
from typing import TYPE_CHECKING, Any

import flask_login  # type: ignore[import-untyped]
import pytest
from flask import Flask, flash, g, get_flashed_messages, redirect, request, session
from flask_wtf import CSRFProtect  # type: ignore[import-untyped]
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.responses import JSONResponse
from starlette.routing import Route

from curfew import Client, SettingsError
from curfew.asgi import CurfewMiddleware
from curfew.flask import Curfew, devices
from curfew.testing.routes import Routes
from curfew.web._other_logins import warn_once

with warnings.catch_warnings():
    warnings.simplefilter("ignore")  # Recent versions of Starlette prefer a different HTTP client.
    from starlette.testclient import TestClient

if TYPE_CHECKING:
    from starlette.requests import Request

    from curfew._calls import Call
    from curfew.testing import StandIn

WRITE = "/v1/sessions/data"


class User(flask_login.UserMixin):  # type: ignore[misc]
    def __init__(self, user_id: str) -> None:
        self.id = user_id


@pytest.fixture(autouse=True)
def calls(curfew: StandIn, monkeypatch: pytest.MonkeyPatch) -> list[Call]:
    made: list[Call] = []
    answer = Routes.answer

    def record(routes: Routes, call: Call, body: bytes | None, audience: str) -> object:
        made.append(call)
        return answer(routes, call, body, audience)

    monkeypatch.setattr(Routes, "answer", record)
    warn_once.cache_clear()
    return made


def blog(**options: Any) -> Any:
    app = Flask(__name__)
    app.secret_key = "for this test only"
    Curfew(app, **options)
    flask_login.LoginManager(app).user_loader(User)

    @app.post("/login/<name>")
    def login(name: str) -> Any:
        flask_login.login_user(User(name), remember="remember" in request.args)
        return redirect("/")

    @app.post("/logout")
    def logout() -> str:
        flask_login.logout_user()
        flash("Goodbye")
        return ""

    @app.post("/store")
    def store() -> Any:
        session.update(request.json or {})
        session.setdefault("cart", []).append("tea")
        if "revoke" in request.args:
            Client().revoke(user_id=g.curfew.user_id)
        return redirect("/")

    @app.get("/")
    def home() -> Any:
        return {
            "user": flask_login.current_user.get_id(),
            "is_fresh": flask_login.login_fresh(),
            "cart": g.curfew.data.get("cart"),
            "flashes": get_flashed_messages(),
        }

    return app.test_client()


def test_flask_login_is_a_curfew_login_until_it_is_revoked(curfew: StandIn) -> None:
    client = blog(session=True)
    client.post("/store", json={})
    client.post("/login/ada")
    assert client.get("/").json == {"user": "ada", "is_fresh": True, "cart": ["tea"], "flashes": []}
    assert len(curfew.sessions("ada")) == 1
    curfew.revoke("ada")
    assert client.get("/").json == {"user": None, "is_fresh": False, "cart": None, "flashes": []}


def test_logout_keeps_only_the_message_that_follows_it(curfew: StandIn) -> None:
    client = blog(session=True)
    client.post("/login/ada")
    client.post("/store", json={"_flashes": [["message", "for Ada"]]})
    client.post("/logout")
    assert not curfew.sessions("ada")
    assert client.get("/").json == {"user": None, "is_fresh": False, "cart": None, "flashes": ["Goodbye"]}
    assert client.get("/").json["flashes"] == []


def test_next_user_gets_a_fresh_login_and_no_data(curfew: StandIn) -> None:
    client = blog(session=True)
    client.post("/login/ada")
    client.post("/store", json={})
    client.post("/login/bob")
    assert client.get("/").json == {"user": "bob", "is_fresh": True, "cart": None, "flashes": []}
    assert not curfew.sessions("ada")


def test_only_changed_keys_are_written_in_one_call(calls: list[Call]) -> None:
    client = blog(session=True)
    client.post("/login/ada")
    client.post("/store", json={"theme": "dark", "size": 1})
    calls.clear()
    assert "Set-Cookie" not in client.get("/").headers
    assert [call.path for call in calls] == ["/v1/sessions/authenticate"]
    client.post("/store", json={"theme": "dark", "size": 2})
    writes = [call.body["set"] for call in calls if call.path == WRITE and call.body]
    assert writes == [{"size": "2", "cart": '["tea","tea"]'}]


def test_rejected_save_replaces_the_response() -> None:
    client = blog(session=True)
    client.post("/login/ada")
    response = client.post("/store", json={"note": "x" * 70_000})
    assert (response.status_code, response.json["code"]) == (500, "session_data_too_large")
    response = client.post("/store?revoke", json={})
    assert (response.status_code, response.json["code"], response.location) == (401, "session_revoked", None)


def test_devices_page_needs_no_csrf_token(curfew: StandIn) -> None:
    app = Flask(__name__)
    CSRFProtect(app)
    Curfew(app, session=True)
    app.add_url_rule("/devices", view_func=devices, methods=["POST"])
    client, other = app.test_client(), curfew.login("ada")
    curfew.login("ada", client)
    assert client.post("/devices?end=others", headers={"Sec-Fetch-Site": "cross-site"}).status_code == 403
    assert client.post("/devices?end=others").status_code == 200
    assert not other.is_active


def test_outage_is_reported_instead_of_an_empty_session(curfew: StandIn) -> None:
    client = blog(session=True)
    client.post("/store", json={})
    curfew.is_available = False
    assert client.get("/").status_code == 503


def test_session_transaction_logs_a_test_client_in() -> None:
    client = blog(session=True)
    with client.session_transaction() as values:
        values["_user_id"] = "ada"
    assert client.get("/").json["user"] == "ada"


@pytest.mark.parametrize(
    ("options", "path", "warning"),
    [
        ({}, "/login/ada", "Flask-Login keeps its login in a cookie"),
        ({"session": True}, "/login/ada?remember", "remember-me cookie"),
        ({"session": True, "user_key": "account"}, "/login/ada", 'key "_user_id" looks like a login'),
    ],
)
def test_login_that_cannot_be_revoked_is_reported(
    options: dict[str, Any], path: str, warning: str, caplog: pytest.LogCaptureFixture
) -> None:
    blog(session=True).post("/login/ada")
    assert not caplog.text
    blog(**options).post(path)
    assert warning in caplog.text


def test_invalid_settings_are_rejected() -> None:
    invalid: list[Any] = [{"session": 1}, {"user_key": "user"}, {"session": True, "user_key": ""}]
    for options in (*invalid, {"passive_paths": ["poll"]}):
        with pytest.raises(SettingsError):
            Curfew(**options)


async def change(request: Request) -> JSONResponse:
    if "clear" in request.query_params:
        request.session.clear()
    request.session.update(await request.json())
    return JSONResponse(request.session)


def test_starlette_session_follows_the_user_key(curfew: StandIn) -> None:
    middleware = [Middleware(CurfewMiddleware, session=True, user_key="user")]
    with TestClient(Starlette(routes=[Route("/", change, methods=["POST"])], middleware=middleware)) as client:
        assert not client.post("/?clear", json={}).cookies
        client.post("/", json={"state": "s1"})
        client.post("/", json={"user": {"sub": "ada"}})
        assert client.post("/", json={}).json() == {"state": "s1", "user": {"sub": "ada"}}
        [first] = curfew.sessions("ada")
        client.post("/?clear", json={"user": {"sub": "ada"}})
        assert client.post("/", json={}).json() == {"user": {"sub": "ada"}}
        [second] = curfew.sessions("ada")
        assert second["session_id"] != first["session_id"]
        client.post("/?clear", json={})
        assert not curfew.sessions("ada")
        assert client.post("/", json={}).json() == {}
