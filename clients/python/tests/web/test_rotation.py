"""The parts of refresh token rotation that clients/suite can't observe."""

import runpy
import time
import warnings
from typing import Any
from unittest import mock

import pytest
from flask import Flask, g, request
from page import examples

from curfew import AsyncClient, Client, LoginRequired, Unavailable
from curfew.flask import Curfew

with warnings.catch_warnings():
    warnings.simplefilter("ignore")  # Recent versions of Starlette prefer a different HTTP client.
    from starlette.testclient import TestClient

from pathlib import Path

from flask.testing import FlaskClient

from curfew.testing import StandIn


def make_client(**options: Any) -> FlaskClient:
    """Creates an application in which each path calls the session method of that name."""
    app = Flask(__name__)
    app.testing = True
    Curfew(app, **options)

    @app.route("/<method>", methods=["GET", "POST"])
    def call(method: str) -> str:
        getattr(g.curfew, method)(**request.args)
        return g.curfew.refresh_token or ""

    return app.test_client()


def test_fake_rotates_after_ten_minutes_and_detects_reuse(curfew: StandIn) -> None:
    with mock.patch("time.time", return_value=int(time.time())) as clock, Client() as client:
        started = client.start("ada", rotation=True)
        clock.return_value += 599
        assert "refresh_token" not in client.refresh(started["refresh_token"])
        with pytest.raises(LoginRequired, match="expired"):
            client.authenticate(session_jwt=started["session_jwt"])
        clock.return_value += 1
        owner, copy = (client.refresh(started["refresh_token"])["refresh_token"] for _ in range(2))
        clock.return_value += 600
        client.refresh(owner)
        with pytest.raises(LoginRequired, match="reused"):
            client.refresh(copy)
    assert not curfew.sessions("ada")


def test_cookie_rotates_when_the_clock_advances(curfew: StandIn) -> None:
    client = make_client()
    curfew.login("ada", client, rotation="cookie")
    with mock.patch("time.time", return_value=time.time()) as clock:
        for _ in range(3):
            clock.return_value += 601
            assert "Set-Cookie" in client.post("/refresh").headers
            response = client.post("/refresh")
            assert (response.status_code, response.headers.get("Set-Cookie")) == (200, None)


def test_outage_returns_503_and_keeps_the_cookie(curfew: StandIn) -> None:
    client = make_client()
    client.post("/login?user_id=ada&rotation=cookie")
    curfew.is_available = False
    assert [client.post(path).status_code for path in ("/refresh", "/logout")] == [503, 503]
    curfew.is_available = True
    assert client.post("/refresh").status_code == 200


def test_step_up_delivers_its_token_even_without_a_new_jwt(curfew: StandIn) -> None:
    headers = curfew.login("ada", rotation="body").headers
    with mock.patch.object(AsyncClient, "refresh", side_effect=Unavailable()):
        response = make_client().post("/add_factor?method=otp", headers=headers)
    assert response.headers["Cache-Control"] == "no-store"
    assert Client().refresh(response.text)["session"]["user_id"] == "ada"


def test_get_route_rejects_a_refresh_from_another_origin(curfew: StandIn) -> None:
    client = make_client()
    curfew.login("ada", client, rotation="cookie")
    assert client.get("/refresh", headers={"Sec-Fetch-Site": "same-site"}).status_code == 403


@pytest.mark.usefixtures("curfew")
@pytest.mark.parametrize(("name", "expected"), [(None, "__Secure-session-refresh="), ("sid", "sid-refresh=")])
def test_refresh_cookie_follows_the_cookie_settings(name: str | None, expected: str) -> None:
    client = make_client(cookie=name, domain="shop.example")
    header = client.post("https://shop.example/login?user_id=ada&rotation=cookie").headers["Set-Cookie"]
    assert header.startswith(expected)
    assert header.endswith("Domain=shop.example")
    assert client.post("https://shop.example/refresh").status_code == 200


def test_invalid_mode_creates_no_session(curfew: StandIn) -> None:
    with pytest.raises(ValueError, match='"cookie" or "body"'):
        make_client().post("/login?user_id=ada&rotation=true")
    assert not curfew.sessions("ada")


@pytest.mark.parametrize("login", ["login", "mobile-login"])
def test_documented_example_logs_in_refreshes_and_logs_out(login: str, curfew: StandIn, tmp_path: Path) -> None:
    (tmp_path / "backend.py").write_text(examples()["spa_backend.py"])
    client = TestClient(runpy.run_path(str(tmp_path / "backend.py"))["app"])
    body = None
    headers = dict[str, str]()
    for route in (login, "otp", "refresh"):
        tokens = client.post(f"/auth/{route}", json=body, headers=headers).json()
        headers = {"Authorization": f"Bearer {tokens['jwt']}"}
        if tokens["refresh_token"]:
            body = {"refresh_token": tokens["refresh_token"]}
        assert (body is None) == (login == "login")
        assert client.get("/api/hello", headers=headers).json() == "Hello ada"
    assert client.post("/auth/logout", json=body).status_code == 204
    assert not curfew.sessions("ada")
