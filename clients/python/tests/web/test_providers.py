"""A logout at the identity provider revokes the session linked to its ID token."""

import json
import secrets
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

import django_project
import jwt as pyjwt
import pytest
from cluster import Cluster, http, wait_until
from cryptography.hazmat.primitives.asymmetric import ec
from flask import Flask, g, request
from jwt.algorithms import ECAlgorithm

from curfew import Client, RequestRefused
from curfew.flask import LOCAL_COOKIE, Curfew, login_required
from curfew.testing import StandIn

KEY = ec.generate_private_key(ec.SECP256R1())
SIGNING_KEY = pyjwt.PyJWK(ECAlgorithm.to_jwk(KEY, as_dict=True))


class DiscoveryHandler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        issuer = f"http://{self.headers['Host']}"
        keys = {"keys": [{**ECAlgorithm.to_jwk(KEY.public_key(), as_dict=True), "kid": "one"}]}
        document = keys if self.path == "/keys" else {"issuer": issuer, "jwks_uri": f"{issuer}/keys"}
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(document).encode())


class Provider:
    def __init__(self, issuer: str, cluster: Cluster) -> None:
        self.issuer = issuer
        self.cluster = cluster
        registration = {"name": "mock", "issuer": issuer, "client_id": "shop", "application": "root"}
        cluster.call("POST", "/admin/v1/providers", registration)

    def sign(self, **claims: Any) -> str:
        now = int(time.time())
        defaults = {"iss": self.issuer, "aud": "shop", "sub": "ada", "iat": now, "exp": now + 120}
        return pyjwt.encode({**defaults, **claims}, SIGNING_KEY, "ES256", {"kid": "one"})

    def log_out(self, sid: str) -> None:
        events: Any = {"http://schemas.openid.net/event/backchannel-logout": {}}
        form = {"logout_token": self.sign(sid=sid, jti=secrets.token_hex(), events=events)}
        http.post(f"{self.cluster.urls[0]}/v1/providers/mock/logout", data=form).raise_for_status()


@pytest.fixture(scope="module")
def provider() -> Iterator[Provider]:
    with (
        Cluster(1, CURFEW__OUTBOUND__ALLOW_NETWORKS='["127.0.0.1"]') as cluster,
        HTTPServer(("127.0.0.1", 0), DiscoveryHandler) as server,
    ):
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield Provider(f"http://127.0.0.1:{server.server_port}", cluster)
        finally:
            server.shutdown()


def make_shop(**settings: Any) -> Flask:
    app = Flask(__name__)
    app.testing = True
    Curfew(app, **settings)

    @app.post("/login")
    def login() -> str:
        g.curfew.login("ada", **request.get_json())
        return "done"

    @app.get("/who")
    @login_required
    def who() -> str:
        return str(g.curfew.user_id)

    return app


@pytest.fixture(scope="module")
def app(provider: Provider) -> Iterator[Flask]:
    shop = make_shop(nodes=provider.cluster.urls, api_key=provider.cluster.key)
    yield shop
    shop.extensions["curfew"].close()


def django_options(request: Any, _user: object) -> dict[str, Any]:
    return {"id_token": request.session.get("oidc_id_token")}


def test_provider_logout_revokes_a_django_login_under_a_new_key(provider: Provider) -> None:
    options = {"nodes": provider.cluster.urls, "api_key": provider.cluster.key, "feed": False}
    with django_project.configured(options | {"login_options": f"{__name__}.django_options"}):
        browser, user = django_project.Browser(), django_project.new_user()
        browser(lambda request: request.session.update({"oidc_id_token": provider.sign(sid="django")}))
        browser.log_in(user)(lambda request: request.session.cycle_key())
        assert browser.user_id == user.pk
        provider.log_out("django")
        assert browser.user_id is None


def test_provider_logout_revokes_the_session(provider: Provider, app: Flask) -> None:
    browser = app.test_client()
    browser.post("/login", json={})
    assert browser.post("/login", json={"id_token": provider.sign(sid="first")}).status_code == 200
    assert browser.get("/who").text == "ada"
    provider.log_out("first")
    wait_until("the session is refused", lambda: browser.get("/who").status_code == 401)


def test_rejected_login_keeps_the_previous_session(provider: Provider, app: Flask) -> None:
    browser = app.test_client()
    late = provider.sign(sid="late")
    browser.post("/login", json={})
    previous = browser.get_cookie(LOCAL_COOKIE)
    assert previous is not None
    provider.log_out("late")
    response = browser.post("/login", json={"id_token": late})
    assert (response.status_code, json.loads(response.text)["code"]) == (409, "logged_out_at_provider")
    for id_token, error_class, message in [
        (provider.sign(aud="forum"), RequestRefused, "id_token has an iss and aud that match no provider"),
        ("", ValueError, "id_token is empty"),
        (None, TypeError, "id_token is of type NoneType"),
        ([late], TypeError, "id_token is of type list"),
    ]:
        with pytest.raises(error_class, match=message) as raised:
            browser.post("/login", json={"id_token": id_token})
        assert "eyJ" not in repr(raised.value)
    with Client(nodes=provider.cluster.urls, api_key=provider.cluster.key) as client:
        client.authenticate(session_token=previous.value)
        with pytest.raises(RequestRefused) as rejection:
            client.start("ada", id_token=late)
        assert (rejection.value.status, rejection.value.code) == (409, "logged_out_at_provider")


def test_fake_cluster_accepts_any_id_token(curfew: StandIn) -> None:
    assert curfew.login("ada", id_token="any text").is_active
    assert make_shop().test_client().post("/login", json={"id_token": "any text"}).status_code == 200
