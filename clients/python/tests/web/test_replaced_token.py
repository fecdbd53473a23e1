"""A token that ``add_factor`` has replaced can only log out."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext

import pytest
from cluster import Cluster, wait_until

from curfew import Client, CurfewError, LoginRequired
from curfew.testing import StandIn
from curfew.web import AsyncSession, PlainResponse, Web, WebRequest, response_for_error
from curfew.web.nodes import run


def open_session(web: Web, **headers: str) -> AsyncSession:
    request = WebRequest("POST", "https", "shop.example", "/", None, headers.get)
    return AsyncSession(web, run(web.enter(request, web.nodes)), web.nodes)


@pytest.mark.parametrize("credential", ["session_token", "session_jwt"])
def test_replaced_token_is_rejected(cluster: Cluster, credential: str) -> None:
    here, there = (Web(nodes=cluster.urls, api_key=cluster.key) for _ in range(2))
    started = cluster.start_session("replaced")
    cookie = f"__Host-session={started['session_token']}"
    with here.verifier, there.verifier, closing(here.nodes), closing(there.nodes):
        there.verifier.ready()
        stale = open_session(there, cookie=cookie)
        owner = open_session(here, authorization=f"Bearer {started[credential]}")
        run(owner.add_factor("otp"))
        wait_until("the other process drops the cookie", lambda: open_session(there, cookie=cookie).user_id is None)
        for write in (
            open_session(there, cookie=cookie).logout_everywhere(),
            open_session(there, authorization=f"Bearer {started['session_token']}").logout_everywhere(),
            stale.add_factor("otp"),
            stale.change(claims={"role": "admin"}),
            stale.logout_everywhere(keep_this=True),
            stale.logout_everywhere(),
        ):
            with pytest.raises(LoginRequired) as rejection:
                run(write)
            assert rejection.value.code == "session_not_found"
        run(open_session(there, cookie=cookie).logout())
        assert run(there.nodes.client.revoke(session_id=started["session"]["session_id"]))["revoked"] == 0
        run(open_session(there, cookie=cookie).logout())


@pytest.mark.parametrize(("header", "prefix"), [("cookie", "__Host-session="), ("authorization", "Bearer ")])
def test_replaced_token_logs_out_of_the_fake(header: str, prefix: str) -> None:
    with StandIn():
        web, client = Web(), Client()
        headers = {header: prefix + client.start("ada")["session_token"]}
        with web.verifier, closing(web.nodes):
            run(open_session(web, **headers).add_factor("otp"))
            with pytest.raises(LoginRequired):
                run(open_session(web, **headers).logout_everywhere())
            run(open_session(web, **headers).logout())
        assert [session["status"] for session in client.list("ada", status="all")] == ["revoked"]


def guard_response(web: Web, method: str, token: str, **extra: str) -> PlainResponse:
    headers = {"cookie": f"__Host-session={token}", "accept": "text/html", **extra}
    request = WebRequest(method, "https", "shop.example", "/logout", None, headers.get)
    with pytest.raises(LoginRequired) as rejection:
        run(AsyncSession(web, run(web.enter(request, web.nodes)), web.nodes).require())
    response = response_for_error(rejection.value, request, web.login_url)
    assert response is not None
    return response


@pytest.mark.parametrize("is_fake", [False, True])
def test_guard_redirects_only_after_the_session_has_ended(cluster: Cluster, is_fake: bool) -> None:
    with StandIn() if is_fake else nullcontext():
        web = Web(nodes=cluster.urls, api_key=cluster.key, login_url="/login")
        with web.verifier, closing(web.nodes):
            started = run(web.nodes.client.start("guarded"))
            token = started["session_token"]
            run(web.nodes.client.change(started["session"]["session_id"], add_factor={"method": "otp"}))
            for method in ("GET", "POST"):
                response = guard_response(web, method, token)
                assert (response.status, response.headers.get("Refresh")) == (401, "10; url=/login")
                assert response.headers["Content-Type"] == "text/plain"
                assert b"you are not logged out" in response.body
            assert run(web.nodes.client.revoke(session_token=token))["revoked"] == 1
            assert guard_response(web, "GET", token).status == 303


def test_only_a_form_is_warned_about_a_newer_login(cluster: Cluster) -> None:
    web = Web(nodes=cluster.urls, api_key=cluster.key, login_url="/login")
    origin = "https://shop.example"
    with web.verifier, closing(web.nodes):
        token = cluster.start_session("overlap")["session_token"]
        run(open_session(web, cookie=f"__Host-session={token}").login("overlap"))
        for accept, content_type in (("text/html", "text/plain"), ("*/*", "application/problem+json")):
            response = guard_response(web, "POST", token, origin=origin, accept=accept)
            assert (response.status, response.headers["Content-Type"]) == (401, content_type)
            assert b"A newer login" in response.body
        assert guard_response(web, "GET", token, origin=origin).status == 303


def test_login_in_another_thread_cannot_overtake_a_revocation() -> None:
    with StandIn() as fake:
        web = Web()
        with web.verifier, closing(web.nodes), ThreadPoolExecutor(1) as pool:
            session = open_session(web)
            fake.revoke("ada")
            with pytest.raises(CurfewError) as rejection:
                pool.submit(run, session.login("ada")).result()
        assert rejection.value.code == "request_superseded"
