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

from curfew import Client, CurfewError, LoginRequired, RequestRefused, StepUpRequired
from curfew._request_scope import within
from curfew.flask import Curfew
from curfew.testing import StandIn
from curfew.testing.store import timestamp
from curfew.web import AsyncSession, Web, response_for_error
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


@pytest.mark.parametrize("cause", ["revocation", "logout", "own revocation", "login", "step-up", "other user"])
def test_request_does_not_restore_its_revoked_login(web: Web, cause: str) -> None:
    client: Any = web.nodes.client
    own = run(client.start(user_id := f"restored after {cause}"))
    session, session_id = open_with(web, own["session_token"]), own["session"]["session_id"]
    with within(session.state.request.scope if cause == "own revocation" else None):
        if cause == "login":
            run(client.start(user_id, replaces_token=own["session_token"]))
        elif cause == "step-up":
            run(client.change(session_id, add_factor={"method": "otp"}))
        else:
            run(client.revoke(session_id=session_id, reason=cause))
    code = {"revocation": "request_superseded", "logout": "browser_logged_out"}.get(cause)
    with pytest.raises(RequestRefused) if code else nullcontext() as failure:
        run(session.login("bob" if cause == "other user" else user_id))
    assert (failure and failure.value.code) == code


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
    [
        ("own change", None, 1),
        ("change", None, 1),
        ("revocation", "request_superseded", 2),
        ("logout", "session_revoked", 1),
    ],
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
            elif interruption == "revocation":
                await client.revoke(user_id="interrupted", except_session_id=own["session"]["session_id"])
                await client.start("interrupted")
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
    started: Any = run(web.nodes.client.start("aged", factors=[{"method": "pwd", "at": timestamp(-60)}]))
    with pytest.raises(LoginRequired) as rejection:
        run(open_with(web, started[credential]).change(tags=["org:acme"], max_age_seconds=1))
    assert rejection.value.code == "session_revoked"


def test_change_that_ends_the_session_deletes_the_cookie(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("curfew.web.cookie.HANDLER_PROMPT_SECONDS", float("inf"))
    monkeypatch.setattr("curfew.web.cookie.NODE_PROMPT_SECONDS", float("inf"))
    with StandIn():
        app = Flask(__name__)
        Curfew(app)
        app.add_url_rule("/", "switch", lambda: g.curfew.change(max_age_seconds=1) or "")
        token = Client().start("ada", factors=[{"method": "pwd", "at": timestamp(-60)}])["session_token"]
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


def claims_of(session: AsyncSession, *names: str) -> list[Any]:
    return [(session.claims or {}).get(name) for name in names]


@pytest.mark.parametrize("selector", [{"user_id": None}, {"user_id": ""}, {"except_session_id": "ses_1"}])
def test_raw_request_with_an_invalid_criterion_is_rejected(web: Web, selector: dict[str, Any]) -> None:
    for action, fields in (("revoke", {}), ("change", {"claims": {"role": "admin"}})):
        with pytest.raises(RequestRefused) as rejection:
            run(web.nodes.client.request("POST", f"/v1/sessions/{action}", {"tag": "org:raw", **selector, **fields}))
        assert rejection.value.code == "invalid_field"


@pytest.mark.parametrize("credential", ["session_token", "session_jwt"])
def test_switch_replaces_claims_and_a_change_merges_them(web: Web, credential: str) -> None:
    started: Any = run(web.nodes.client.start("mover", tags=["org:a"], claims={"owner": True, "may": {"pay": True}}))
    session = open_with(web, started[credential])
    [first_tags] = claims_of(session, "curfew_tags")
    run(session.change(claims={"plan": "pro"}))
    assert claims_of(session, "owner", "plan", "curfew_tags") == [True, "pro", first_tags]
    assert claims_of(open_with(web, session.jwt or ""), "plan") == ["pro"]
    run(session.switch_to(tags=["org:b"], claims={"may": {"read": True}}, max_age_seconds=600))
    assert claims_of(session, "owner", "plan", "may") == [None, None, {"read": True}]
    assert claims_of(session, "curfew_tags")[0] not in (None, first_tags)
    stored = run(web.nodes.client.get(started["session"]["session_id"]))["session"]
    assert (stored["tags"], stored["max_age_seconds"]) == (["org:b"], 600)


def test_login_and_switch_include_the_changes_that_they_overlap(web: Web) -> None:
    client = web.nodes.client
    run(client.change_sessions(tag="org:c", claims={"earlier": True}))
    session = open_session(web)
    run(client.change_sessions(tag="org:c", claims={"plan": "max"}))
    run(client.change_sessions(tag="org:d", claims={"plan": "free"}))
    run(session.login("late", tags=["org:c"], claims={"plan": "pro", "role": "admin"}))
    assert claims_of(session, "earlier", "plan", "role") == [None, "max", "admin"]
    run(session.switch_to(tags=["org:d"], claims={"plan": "pro"}))
    assert claims_of(session, "plan", "role") == ["free", None]


def test_login_is_refused_after_a_revocation_or_a_change_that_does_not_fit(web: Web) -> None:
    session = open_session(web)
    run(web.nodes.client.change_sessions(tag="org:large", claims={"a": "x" * 3000}))
    with pytest.raises(RequestRefused) as rejection:
        run(session.login("refused", tags=["org:large"], claims={"b": "x" * 3000}))
    assert rejection.value.code == "claims_too_large"
    run(web.nodes.client.revoke(user_id="refused"))
    with pytest.raises(RequestRefused) as rejection:
        run(session.login("refused"))
    response = response_for_error(rejection.value, session.state.request)
    assert response
    assert response.status == 409
    assert b'"Your access changed while this request was in progress. Try again."' in response.body


def test_change_that_does_not_fit_one_session_changes_none(web: Web) -> None:
    client = web.nodes.client
    started = [run(client.start("crowded", claims=claims))["session"] for claims in ({}, {"a": "x" * 3000})]
    with pytest.raises(RequestRefused) as rejection:
        run(client.change_claims("crowded", {"b": "x" * 3000}))
    assert rejection.value.code == "claims_too_large"
    for before in started:
        after = run(client.get(before["session_id"]))["session"]
        assert (after["status"], after["claims"]) == ("active", before["claims"])


def test_login_confines_its_limit_to_a_tag(web: Web) -> None:
    client = web.nodes.client
    ids = [run(client.start("limited", tags=[tag]))["session"]["session_id"] for tag in ("org:a", "org:b")]
    run(open_session(web).login("limited", tags=["org:b"], sessions_per_user_max=1, sessions_per_user_tag="org:b"))
    assert [run(client.get(each))["session"]["status"] for each in ids] == ["active", "revoked"]
    with pytest.raises(RequestRefused, match="sessions_per_user_tag"):
        run(client.start("limited", tags=["org:b"], sessions_per_user_max=1, sessions_per_user_tag="org:a"))


@pytest.mark.parametrize(("tag", "error"), [(None, TypeError), ("", ValueError)])
def test_login_rejects_a_limit_tag_without_a_value(web: Web, tag: Any, error: type[Exception]) -> None:
    client = web.nodes.client
    session_id = run(client.start("unlimited", tags=["org:a"]))["session"]["session_id"]
    with pytest.raises(error, match="sessions_per_user_tag is"):
        run(client.start("unlimited", sessions_per_user_max=1, sessions_per_user_tag=tag))
    with pytest.raises(error, match="sessions_per_user_tag is"):
        run(open_session(web).login("unlimited", sessions_per_user_max=1, sessions_per_user_tag=tag))
    assert run(client.get(session_id))["session"]["status"] == "active"


def test_guard_asks_for_a_new_jwt_after_a_change(web: Web) -> None:
    started = run(web.nodes.client.start("changed"))
    run(web.nodes.client.change(started["session"]["session_id"], claims={"role": "guest"}, confirm="everywhere"))
    with pytest.raises(LoginRequired, match=r"^the session has changed; get a new JWT with the session token$"):
        run(open_with(web, started["session_jwt"]).require())


@pytest.mark.parametrize("method", ["totp", "hotp"])
def test_one_time_passwords_reach_aal2_and_a_missing_level_is_explained(web: Web, method: str) -> None:
    session = open_session(web)
    run(session.login(method, factors=["pwd", "face"]))
    with pytest.raises(StepUpRequired, match=r"level aal1 \(methods: pwd, face\), but aal2 is required"):
        run(session.require(acr="aal2"))
    run(session.add_factor(method))
    run(session.require(acr="aal2"))
    assert claims_of(session, "amr") == [["pwd", "face", method]]
