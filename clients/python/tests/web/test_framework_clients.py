"""Each framework's test client works against a real node."""

import warnings

import pytest
from fastapi import FastAPI
from flask import Flask, g
from litestar import Litestar, get, post
from litestar.testing import TestClient as LitestarClient
from litestar.types import Scope
from starlette.applications import Starlette
from starlette.responses import PlainTextResponse
from starlette.routing import Route
from werkzeug.middleware.proxy_fix import ProxyFix

from curfew.asgi import session_of
from curfew.fastapi import CurfewMiddleware, SyncSession, UserId
from curfew.flask import Curfew

with warnings.catch_warnings():
    warnings.simplefilter("ignore")  # Recent versions of Starlette prefer a different HTTP client.
    from fastapi.testclient import TestClient

from cluster import Cluster
from starlette.requests import Request


def test_fastapi_client_stays_logged_in(cluster: Cluster) -> None:
    app = FastAPI()
    app.add_middleware(CurfewMiddleware, nodes=cluster.urls, api_key=cluster.key)

    @app.post("/login")
    def login(session: SyncSession, user: str = "ada") -> None:
        session.login(user)

    @app.get("/")
    async def hello(user_id: UserId) -> str:
        return user_id

    for _ in range(2):
        with TestClient(app) as client:  # Each client runs a separate event loop.
            assert client.get("/").status_code == 401
            assert client.post("/login").is_success
            assert client.get("/").json() == "ada"
            with pytest.raises(TypeError, match="non-empty"):
                client.post("/login?user=")


def test_litestar_client_stays_logged_in(cluster: Cluster) -> None:
    @post("/login")
    async def login(scope: Scope) -> None:
        await session_of(scope).login("ada")

    @get("/", media_type="text/plain")
    async def hello(scope: Scope) -> str | None:
        return session_of(scope).user_id

    app = CurfewMiddleware(Litestar([login, hello]), nodes=cluster.urls, api_key=cluster.key)
    with LitestarClient(app) as client:
        client.post("/login")
        assert client.get("/").text == "ada"


def test_guard_error_does_not_propagate_to_the_server(cluster: Cluster) -> None:
    async def pay(request: Request) -> PlainTextResponse:
        await session_of(request.scope).require(acr="aal2")
        return PlainTextResponse("paid")

    app = CurfewMiddleware(Starlette(routes=[Route("/", pay)]), nodes=cluster.urls, api_key=cluster.key)
    with TestClient(app) as client:  # The client raises any error that a server would log.
        assert client.get("/").json()["code"] == "token_missing"


@pytest.mark.usefixtures("missing_await")
def test_require_without_await_fails_the_request(cluster: Cluster) -> None:
    async def pay(request: Request) -> PlainTextResponse:
        session_of(request.scope).require(acr="aal2")  # type: ignore[unused-coroutine]
        return PlainTextResponse("paid")

    app = CurfewMiddleware(Starlette(routes=[Route("/", pay)]), nodes=cluster.urls, api_key=cluster.key)
    with TestClient(app) as client, pytest.raises(RuntimeError, match="`await` is missing"):
        client.get("/")


def test_flask_client_logs_in_behind_a_proxy(cluster: Cluster) -> None:
    app = Flask(__name__)
    curfew = Curfew(nodes=cluster.urls, api_key=cluster.key)
    curfew.init_app(app)

    @app.post("/login")
    async def login() -> str:
        g.curfew.login("flask")
        return ""

    client = app.test_client()
    assert "curfew_session" in client.post("/login").headers["Set-Cookie"]

    app.wsgi_app = ProxyFix(app.wsgi_app)  # type: ignore[method-assign]
    headers = {"X-Forwarded-Proto": "https", "X-Forwarded-For": "203.0.113.9"}
    assert client.post("/login", headers=headers).headers.getlist("Set-Cookie")[-1].startswith("__Host-session=cft_")
    sessions = cluster.call("GET", "/v1/users/flask/sessions?status=all")["sessions"]
    assert [session["attributes"]["ip_address"] for session in sessions] == ["127.0.0.1", "203.0.113.9"]
    curfew.close()
