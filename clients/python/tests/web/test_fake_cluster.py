"""`curfew.testing`, with applications that are reused across tests."""

import asyncio
import secrets
import time
import warnings
from typing import Any
from unittest.mock import Mock

import pytest
from flask import Flask, g
from flask_caching import Cache
from litestar import Litestar, get, post
from litestar.config.cors import CORSConfig
from litestar.response import Stream
from litestar.testing import TestClient as LitestarClient
from litestar.types import Scope
from quart import Quart, request

from curfew import ApiKeyRefused, AsyncClient, Client, Refused, Unavailable, Verifier, asgi
from curfew.flask import Curfew, login_required
from curfew.testing import StandIn
from curfew.testing.store import LEVELS

with warnings.catch_warnings():
    warnings.simplefilter("ignore")  # Recent versions of Starlette prefer a different HTTP client.
    from starlette.testclient import TestClient

from cluster import Cluster

TRUSTED_ORIGIN = "https://friend.example"
flask = Flask(__name__)
Curfew(flask, audience="shop", cookie="own")
cached: Any = Cache(flask, config={"CACHE_TYPE": "SimpleCache"}).cached
quart = Quart(__name__)


def role() -> str:
    return f"{g.curfew.user_id} {g.curfew.claims['role']}"


flask.add_url_rule("/", "role", login_required(role))
flask.add_url_rule("/above", "above", cached()(login_required(role)))
flask.add_url_rule("/below", "below", login_required(cached(query_string=True)(role)))
flask.add_url_rule("/same", "same", cached()(lambda: secrets.token_hex()))
flask.add_url_rule("/login", "login", lambda: g.curfew.login("bob", claims={"role": "buyer"}) or "", methods=["POST"])
flask.add_url_rule("/logout", "logout", lambda: g.curfew.logout() or "", methods=["POST"])


@get("/", media_type="text/plain", middleware=[asgi.login_required(acr="aal1")])
async def litestar_role(scope: Scope) -> str:
    return f"{asgi.session_of(scope).user_id} {(asgi.session_of(scope).claims or {})['role']}"


@post("/logout")
async def litestar_logout(scope: Scope) -> None:
    await asgi.session_of(scope).logout()


@post("/login")
async def litestar_login(scope: Scope) -> None:
    await asgi.session_of(scope).login("bob", claims={"role": "buyer"})


@quart.get("/")
async def quart_role() -> str:
    session = asgi.session_of(request.scope)
    await session.require()
    return f"{session.user_id} {(session.claims or {})['role']}"


@quart.post("/logout")
async def quart_logout() -> str:
    await asgi.session_of(request.scope).logout()
    return ""


litestar = asgi.CurfewMiddleware(
    Litestar([litestar_role, litestar_login, litestar_logout], cors_config=CORSConfig([TRUSTED_ORIGIN]))
)
CLIENTS: dict[str, Any] = {
    "flask": flask.test_client,
    "litestar": lambda: LitestarClient(litestar),
    "quart": lambda: TestClient(asgi.CurfewMiddleware(quart)),
}


@pytest.mark.parametrize("name", CLIENTS)
def test_login_authenticates_the_test_client(curfew: StandIn, name: str) -> None:
    client = CLIENTS[name]()
    assert curfew.sessions("ada") == []
    assert client.get("/").status_code == 401
    ada = curfew.login("ada", client, claims={"role": "admin"})
    assert client.get("/").text == "ada admin"
    curfew.change("ada", claims={"role": "guest"})
    assert client.get("/").text == "ada guest"
    assert (
        client.get("/", headers={"Authorization": f"Bearer {curfew.login('bob', claims={'role': 1}).jwt}"}).text
        == "bob 1"
    )
    curfew.is_available = False
    assert client.get("/").status_code == 503
    curfew.is_available = True
    client.post("/logout")
    assert not ada.is_active
    assert "token_missing" in client.get("/").text
    curfew.login("ada")  # The next test must not see it.


@pytest.mark.parametrize("name", ["flask", "litestar"])
def test_client_keeps_only_its_last_login(curfew: StandIn, name: str) -> None:
    client = CLIENTS[name]()
    client.post("/login")
    curfew.login("ada", client, claims={"role": "admin"})
    assert client.get("/").text == "ada admin"
    curfew.revoke("ada")
    assert client.get("/").status_code == 401

    curfew.login("ada", client, claims={"role": "admin"})
    client.post("/login")
    assert client.get("/").text == "bob buyer"
    curfew.revoke("bob")
    assert client.get("/").status_code == 401

    client.post("/login")
    ada = curfew.login("ada", client)
    client.post("/logout")
    assert not ada.is_active
    assert "token_missing" in client.get("/").text


def test_litestar_does_not_cache_personalized_pages(curfew: StandIn) -> None:
    @get("/page", cache=60)
    async def page(scope: Scope) -> str:
        return str(asgi.session_of(scope).user_id)

    @get("/stream", cache=60)
    async def stream(scope: Scope) -> Stream:
        return Stream(str(asgi.session_of(scope).user_id) for _ in range(1))

    @get("/same", cache=60)
    async def same() -> str:
        return secrets.token_hex()

    with LitestarClient(asgi.CurfewMiddleware(Litestar([page, stream, same]))) as client:
        for user in (None, "ada", "bob"):
            if user is not None:
                curfew.login(user, client)
            assert [client.get(path).text for path in ("/page", "/stream")] == [str(user)] * 2
        assert client.get("/same").text == client.get("/same").text


def test_error_responses_keep_litestar_cors_headers(curfew: StandIn) -> None:
    client = CLIENTS["litestar"]()
    curfew.is_available = False
    for headers, status in (({}, 401), (curfew.login("ada").headers, 503)):
        response = client.get("/", headers={**headers, "Origin": TRUSTED_ORIGIN})
        assert (response.status_code, response.headers.get_list("access-control-allow-origin")) == (
            status,
            [TRUSTED_ORIGIN],
        )


@pytest.mark.parametrize("page", ["/above", "/below"])
def test_flask_caching_does_not_cache_personalized_pages(curfew: StandIn, page: str) -> None:
    client = flask.test_client()
    for user in ("ada", "bob"):
        curfew.login(user, client, claims={"role": "admin"})
        assert client.get(page).text == f"{user} admin"
    assert client.get("/same").text == client.get("/same").text
    curfew.revoke("bob")
    assert client.get(page).status_code == 401


@pytest.mark.parametrize(
    ("change", "is_invalidated"),
    [
        ({"claims": {"role": "guest"}}, True),
        ({"claims": {"role": None}}, True),
        ({"claims": {"teams": {"wiki": None}}}, True),
        ({"claims": {"role": "guest"}, "apply": "next_jwt"}, False),
        ({"claims": {"role": "admin", "teams": {"wiki": [1]}, "absent": None}}, False),
        ({"claims": {"plan": "pro"}}, True),
        ({"claims": {"plan": "pro"}, "apply": "next_jwt"}, False),
        ({"claims": {"role": "admin"}, "apply": "now"}, True),
        ({"claims": {"role": "admin"}, "confirm": "everywhere"}, True),
        ({"attributes": {"theme": None}}, False),
    ],
)
def test_altering_a_claim_invalidates_jwts(curfew: StandIn, change: dict[str, Any], *, is_invalidated: bool) -> None:
    ada = curfew.login("ada", claims={"role": "admin", "teams": {"wiki": [1]}}, attributes={"theme": 1})
    jwt, verifier = ada.jwt, Verifier()
    verifier.ready()
    Client().change(ada.session_id, **change)
    if is_invalidated:
        with pytest.raises(Refused) as rejection:
            verifier.verify(jwt)
        assert rejection.value.code == "session_changed"
    else:
        assert verifier.verify(jwt).claims["role"] == "admin"


def test_clients_and_verifiers_use_the_fake_cluster() -> None:
    with StandIn() as curfew:
        client = Client()
        verifier = Verifier()
        ended = list[str]()
        verifier.ready()
        jwt = asyncio.run(AsyncClient().start("ada"))["session_jwt"]
        verifier.watch(verifier.verify(jwt), ended.append)
        client.revoke(user_id="ada")
        assert ended == ["session_revoked"]
        with pytest.raises(Refused, match="revoked"):
            verifier.verify(jwt)
        with pytest.raises(NotImplementedError, match="does not support GET /v1/revocations"):
            client.request("GET", "/v1/revocations")
        curfew.is_available = False
        with pytest.raises(Unavailable):
            client.start("ada")
    with pytest.raises(ApiKeyRefused, match=r"curfew\.testing"):
        client.start("ada")


@pytest.mark.parametrize("path", ["/v1/sessions/authenticate", "/v1/sessions/data/read"])
@pytest.mark.parametrize("touch", [True, False])
def test_only_a_touch_restarts_the_idle_timeout(
    curfew: StandIn, monkeypatch: pytest.MonkeyPatch, path: str, *, touch: bool
) -> None:
    ada = curfew.login("ada", idle_timeout_seconds=600)
    monkeypatch.setattr("curfew.testing.store.time", Mock(time=lambda: time.time() + 400))
    Client().request("POST", path, {"session_token": ada.session_token, "touch": touch})
    monkeypatch.setattr("curfew.testing.store.time", Mock(time=lambda: time.time() + 800))
    assert ada.is_active is touch


def test_assurance_levels_match_the_default_policy(cluster: Cluster) -> None:
    levels = cluster.call("GET", "/admin/v1/policy")["policy"]["acr"]
    assert {
        name: [combination.split() for combination in combinations] for name, combinations in LEVELS.items()
    } == levels


def test_limit_tag_needs_a_value_but_no_limit(curfew: StandIn) -> None:
    first = curfew.login("ada", tags=["org:a"])
    Client().start("ada", tags=["org:a"], sessions_per_user_tag="org:a")
    missing: Any = None
    with pytest.raises(TypeError, match="sessions_per_user_tag is None"):
        curfew.login("ada", sessions_per_user_max=1, sessions_per_user_tag=missing)
    assert Client().get(first.session_id)["session"]["status"] == "active"
