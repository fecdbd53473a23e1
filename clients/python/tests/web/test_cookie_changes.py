"""Cookie handling after `domain` changes or a session is extended."""

import re
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from cluster import Cluster, wait_until
from flask import Flask, g

from curfew.flask import Curfew

Post = Callable[..., Any]

NAMES = [("shop.example", "__Host-session"), (None, "__Secure-session")]


@pytest.fixture
def start_shop(cluster: Cluster) -> Iterator[Callable[..., Post]]:
    """Each application simulates a newly started process."""
    started: list[Curfew] = []

    def start(domain: str | None = None) -> Post:
        app = Flask(__name__)
        started.append(Curfew(app, nodes=cluster.urls, api_key=cluster.key, domain=domain, secure=True))
        views: dict[str, Callable[[], Any]] = {
            "me": lambda: f"{g.curfew.user_id} {(g.curfew.claims or {}).get('role')}",
            "shared": lambda: (g.curfew.user_id, {"Cache-Control": "s-maxage=60"}),
            "login": lambda: g.curfew.login("bob", ttl_seconds=600) or "",
            "logout": lambda: g.curfew.logout() or "",
            "everywhere": lambda: g.curfew.logout_everywhere() or "",
            "extend": lambda: g.curfew.extend(7200) or "",
        }
        for name, view in views.items():
            app.add_url_rule(f"/{name}", name, view, methods=["POST"])
        client = app.test_client(use_cookies=False)
        return lambda path, cookie="", **headers: client.post(path, headers={"Cookie": cookie, **headers})

    yield start
    for extension in started:
        extension._web().verifier.close()
        extension.close()


@pytest.mark.parametrize(("domain", "old_name"), NAMES)
@pytest.mark.parametrize("path", ["/login", "/logout", "/everywhere"])
def test_session_in_previous_cookie_name_is_revoked(
    cluster: Cluster, start_shop: Callable[..., Post], domain: str | None, old_name: str, path: str
) -> None:
    post = start_shop(domain)
    old = cluster.start_session("ada")
    cookie = f"{old_name}={old['session_token']}; {old_name}=cft_{'A' * 43}"

    def status() -> Any:
        return cluster.call("GET", f"/v1/sessions/{old['session']['session_id']}")["session"]["status"]

    assert post("/me", cookie).text == "None None"
    assert post(path, cookie, Origin="https://other.example").status_code in (401, 403)
    assert status() == "active"
    if path == "/everywhere":
        cookie += "; " + cookie_of(post("/login"))
    assert post(path, cookie).status_code == 200
    assert status() == "revoked"


def test_extend_updates_cookie_max_age(start_shop: Callable[..., Post]) -> None:
    post = start_shop()
    login = post("/login")
    extended = post("/extend", cookie_of(login))
    assert (max_age(login), max_age(extended), cookie_of(extended)) == (600, 7200, cookie_of(login))
    assert max_age(post("/me", cookie_of(login))) is None


def test_cookie_is_updated_after_external_extension(cluster: Cluster, start_shop: Callable[..., Post]) -> None:
    post = start_shop()
    cookie = cookie_of(post("/login"))
    assert max_age(start_shop()("/me", cookie)) is None

    def extend() -> Any:
        request = {"session_token": cookie.partition("=")[2], "extend_seconds": 7200}
        session = cluster.call("POST", "/v1/sessions/authenticate", request)["session"]
        return session if session["expires_at"][-4:] != session["started_at"][-4:] else None

    session = wait_until("the extension has a millisecond of its own", extend)
    # The change forces the application to renew its JWT.
    change = {"claims": {"role": "admin"}, "apply": "now", "confirm": "everywhere"}
    cluster.call("PATCH", f"/v1/sessions/{session['session_id']}", change)
    for process in (post, start_shop()):
        assert max_age(process("/shared", cookie)) is None
        page = process("/me", cookie)
        assert (page.text, cookie_of(page), page.headers["Cache-Control"]) == ("bob admin", cookie, "no-store")
        assert 7100 < (max_age(page) or 0) <= 7200
        assert max_age(process("/me", cookie)) is None


def cookie_of(response: Any) -> str:
    return str(response.headers["Set-Cookie"].partition(";")[0])


def max_age(response: Any) -> int | None:
    match = re.search(r"Max-Age=(\d+)", response.headers.get("Set-Cookie", ""))
    return int(match[1]) if match else None


def test_login_revokes_sessions_in_all_cookies(cluster: Cluster, start_shop: Callable[..., Post]) -> None:
    previous = [cluster.start_session(user_id) for user_id in ("ada", "eve")]
    start_shop("shop.example")(
        "/login", "; ".join(f"__Secure-session={session['session_token']}" for session in previous)
    )
    for session in previous:
        assert cluster.call("GET", f"/v1/sessions/{session['session']['session_id']}")["session"]["status"] == "revoked"
