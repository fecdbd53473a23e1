"""A logout at Glewlwyd ends a session that was linked over HTTP. GLEWLWYD_ROOT names the unpacked Debian packages."""

import base64
import json
import os
import secrets
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import httpx
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from curfew.testing.node import free_ports

from support import CLIENT_ID, CLIENT_SECRET, Curfew, new_browser, serve, wait_until

# The test reads the code from the redirect, so nothing listens here.
REDIRECT_URI = "https://shop.example/callback"
ADA = {"username": "ada", "password": "the password of ada"}
SAMPLE_ADMINISTRATOR = {"username": "admin", "password": "password"}
CONFIGURATION = """
port = {port}
bind_address = "127.0.0.1"
external_url = "http://127.0.0.1:{port}"
login_url = "login.html"
api_prefix = "api"
log_mode = "console"
log_level = "INFO"
cookie_secure = 0
admin_scope = "g_admin"
profile_scope = "g_profile"
hash_algorithm = "SHA512"
user_module_path = "{modules}/user"
client_module_path = "{modules}/client"
user_auth_scheme_module_path = "{modules}/scheme"
plugin_module_path = "{modules}/plugin"
database = {{ type = "sqlite3"; path = "glewlwyd.sqlite3"; }};
"""


@pytest.fixture
def api(curfew: Curfew, tmp_path: Path) -> Iterator[str]:
    """The URL of the API of a Glewlwyd that sends its logouts to the node."""
    root, (port,) = Path(os.environ["GLEWLWYD_ROOT"]), free_ports(1)
    with closing(sqlite3.connect(tmp_path / "glewlwyd.sqlite3")) as database:
        schema = (root / "usr/share/dbconfig-common/data/glewlwyd/install/sqlite3").read_text()
        database.executescript(f"PRAGMA synchronous = OFF; {schema}")
    (tmp_path / "glewlwyd.conf").write_text(CONFIGURATION.format(port=port, modules=root / "usr/lib/glewlwyd"))
    libraries = {"LD_LIBRARY_PATH": ":".join(map(str, root.glob("**/lib/*-linux-*")))}
    with serve([root / "usr/bin/glewlwyd", "--config-file=glewlwyd.conf"], port, tmp_path, libraries):
        url = f"http://127.0.0.1:{port}/api"
        configure(url, curfew)
        yield url


def configure(api: str, curfew: Curfew) -> None:
    key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    parameters = {
        "iss": f"{api}/oidc",
        "jwt-type": "rsa",
        "jwt-key-size": "256",
        "key": key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode(),
        "cert": key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode(),
        "jwks-show": True,
        "auth-type-code-enabled": True,
        "allowed-scope": ["openid"],
        "session-management-allowed": True,
        "session-cookie-name": "GLEWLWYD2_OIDC_SID",
        "session-cookie-expiration": 3600,
        "back-channel-logout-allowed": True,
    }
    with new_browser() as administrator:

        def post(path: str, body: object) -> None:
            response = administrator.post(api + path, json=body)
            assert response.status_code == 200, response.text

        post("/auth/", SAMPLE_ADMINISTRATOR)
        post("/mod/plugin/", {"module": "oidc", "name": "oidc", "display_name": "oidc", "parameters": parameters})
        post("/user/", {**ADA, "scope": ["openid", "g_profile"], "enabled": True})
        client = {
            "client_id": CLIENT_ID,
            "client_secret": CLIENT_SECRET,
            "confidential": True,
            "enabled": True,
            "scope": [],
            "redirect_uri": [REDIRECT_URI],
            "authorization_type": ["code"],
            "token_endpoint_auth_method": ["client_secret_basic"],
            "backchannel_logout_uri": curfew.add_provider("glewlwyd", f"{api}/oidc"),
            "backchannel_logout_session_required": "1",
        }
        post("/client/", client)


def log_in(api: str, browser: httpx.Client) -> str:
    """Logs ada in with the code flow, and returns the ID token."""
    browser.post(f"{api}/auth/", json=ADA).raise_for_status()
    browser.put(f"{api}/auth/grant/{CLIENT_ID}", json={"scope": "openid"}).raise_for_status()
    client = {"client_id": CLIENT_ID, "redirect_uri": REDIRECT_URI}
    query = {**client, "response_type": "code", "scope": "openid", "nonce": secrets.token_hex(16), "g_continue": ""}
    redirect = httpx.URL(browser.get(f"{api}/oidc/auth", params=query).headers["location"])
    assert "code" in redirect.params, redirect
    grant = {**client, "grant_type": "authorization_code", "code": redirect.params["code"]}
    tokens = browser.post(f"{api}/oidc/token", data=grant, auth=(CLIENT_ID, CLIENT_SECRET))
    return str(tokens.raise_for_status().json()["id_token"])


def read_claims(token: str) -> Any:
    return json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))


def test_logout_ends_the_linked_session(curfew: Curfew, api: str) -> None:
    def start(id_token: str) -> httpx.Response:
        return curfew.post("/v1/sessions", {"user_id": "ada", "id_token": id_token})

    def authenticate(started: Any) -> int:
        return curfew.post("/v1/sessions/authenticate", {"session_token": started["session_token"]}).status_code

    with new_browser() as browser:
        id_token = log_in(api, browser)
        started = start(id_token).raise_for_status().json()
        assert authenticate(started) == 200

        # Glewlwyd sends the logout token after its response.
        browser.delete(f"{api}/oidc/session/{read_claims(id_token)['sid']}").raise_for_status()
        wait_until("the node refuses the session", lambda: authenticate(started) == 401)
        assert "logout at the provider glewlwyd" in curfew.run("session", "why", started["session"]["session_id"])
        late = start(id_token)
        assert (late.status_code, late.json()["code"]) == (409, "logged_out_at_provider")

        new_id_token = log_in(api, browser)
        assert read_claims(new_id_token)["sid"] != read_claims(id_token)["sid"]
        assert authenticate(start(new_id_token).raise_for_status().json()) == 200
