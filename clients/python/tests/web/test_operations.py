"""Session calls that overlap a revocation or a change, and lowered limits."""

import time
from collections.abc import Iterator
from contextlib import closing, nullcontext
from typing import Any
from unittest.mock import Mock

import pytest
from cluster import Cluster
from flask import Flask, g
from test_replaced_token import open_session

from curfew import Client, CurfewError, LoginRequired
from curfew._request_scope import within
from curfew.flask import Curfew
from curfew.testing import StandIn
from curfew.testing.store import moment
from curfew.web import AsyncSession, Web
from curfew.web.nodes import run


@pytest.fixture(params=["node", "fake"])
def web(request: pytest.FixtureRequest, cluster: Cluster) -> Iterator[Web]:
    with StandIn() if request.param == "fake" else nullcontext():
        web = Web(nodes=cluster.urls, api_key=cluster.key)
        with web.verifier, closing(web.nodes):
            yield web


def open_with(web: Web, credential: str) -> AsyncSession:
    return open_session(web, authorization=f"Bearer {credential}")


def demote(web: Web, user_id: str) -> None:
    run(web.nodes.client.request("POST", "/v1/sessions/change", {"user_id": user_id, "claims": {"role": "guest"}}))


@pytest.mark.parametrize("credential", ["session_token", "session_jwt"])
def test_keep_this_follows_an_operation_that_the_session_has_survived(web: Web, credential: str) -> None:
    client: Any = web.nodes.client
    own, other = (run(client.start("keeper")) for _ in range(2))
    session = open_with(web, own[credential])
    demote(web, "keeper")
    run(session.logout_everywhere(keep_this=True))
    assert run(client.revoke(session_id=other["session"]["session_id"]))["revoked"] == 0
    assert run(client.revoke(user_id="keeper"))["revoked"] == 1


@pytest.mark.parametrize(
    ("interruption", "code", "remaining"),
    [("own change", None, 1), ("change", "request_superseded", 2), ("logout", "session_revoked", 1)],
)
def test_keep_this_is_interrupted_after_its_check(
    web: Web, monkeypatch: pytest.MonkeyPatch, interruption: str, code: str | None, remaining: int
) -> None:
    client: Any = web.nodes.client
    own, _ = (run(client.start("interrupted")) for _ in range(2))
    session = open_with(web, own["session_token"])
    read_latest = web.identifier.read_latest

    async def check_and_interrupt(*arguments: Any) -> Any:
        monkeypatch.undo()
        response = await read_latest(*arguments)
        with within(session.state.request.scope if interruption == "own change" else None):
            if interruption == "logout":
                await client.revoke(session_token=own["session_token"])
            else:
                demote(web, "interrupted")
        return response

    monkeypatch.setattr(web.identifier, "read_latest", check_and_interrupt)
    with pytest.raises(CurfewError) if code else nullcontext() as failure:
        run(session.logout_everywhere(keep_this=True))
    assert (failure and failure.value.code) == code
    assert run(client.revoke(user_id="interrupted"))["revoked"] == remaining


@pytest.mark.parametrize("credential", ["session_token", "session_jwt"])
def test_change_that_ends_the_session_requires_a_login(web: Web, credential: str) -> None:
    started: Any = run(web.nodes.client.start("aged", factors=[{"method": "pwd", "at": moment(-60)}]))
    with pytest.raises(LoginRequired) as rejection:
        run(open_with(web, started[credential]).change(tags=["org:acme"], max_age_seconds=1))
    assert rejection.value.code == "session_revoked"


def test_change_that_ends_the_session_deletes_the_cookie(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("curfew.web.state.time", Mock(monotonic=lambda: 0.0))
    monkeypatch.setattr("curfew.web.state.NODE_PROMPT_SECONDS", float("inf"))
    with StandIn():
        app = Flask(__name__)
        Curfew(app)
        app.add_url_rule("/", "switch", lambda: g.curfew.change(max_age_seconds=1) or "")
        token = Client().start("ada", factors=[{"method": "pwd", "at": moment(-60)}])["session_token"]
        browser = app.test_client(use_cookies=False)
        response = browser.get("https://shop.example/", headers={"Cookie": f"__Host-session={token}"})
    assert (response.status_code, response.get_json()["code"]) == (401, "session_revoked")
    assert response.headers["Set-Cookie"].startswith("__Host-session=;")


@pytest.mark.parametrize(("previous", "seconds", "revoked"), [(None, 9, 0), (None, 910, 1), (60, 9, 0), (3600, 670, 1)])
def test_fake_allows_for_unreported_use_when_it_lowers_an_idle_timeout(
    monkeypatch: pytest.MonkeyPatch, previous: int | None, seconds: int, revoked: int
) -> None:
    with StandIn():
        client = Client()
        client.start("ada", idle_timeout_seconds=previous)
        monkeypatch.setattr("curfew.testing.store.time", Mock(time=lambda: time.time() + seconds))
        assert client.change_sessions(user_id="ada", idle_timeout_seconds=6)["revoked"] == revoked
