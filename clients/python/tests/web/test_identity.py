"""Credential validation with a stale verifier, a skewed clock, or the wrong audience."""

import sys
import time
from types import SimpleNamespace

import pytest
from cluster import Cluster, wait_until

from curfew import LoginRequired, SettingsError, StepUpRequired
from curfew._verifier.clock import Clocks
from curfew.web import AsyncSession, Web, WebRequest
from curfew.web.nodes import run
from curfew.web.state import LoginState


def test_stale_verifier_falls_back_to_a_node(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setitem(sys.modules, "uwsgi", SimpleNamespace(worker_id=lambda: 1, has_threads=0))
    web = Web(nodes=cluster.urls, api_key=cluster.key)
    nodes = web.nodes
    identifier = web.identifier
    started = cluster.start_session("grace")
    jwt = started["session_jwt"]
    token = started["session_token"]
    assert run(identifier.by_jwt(nodes, jwt)).session.user_id == "grace"
    assert run(identifier.by_token(nodes, token)).session.user_id == "grace"

    assert run(identifier.is_ours(nodes, jwt))
    monkeypatch.setattr(identifier, "_issuer", ("https://another.example", time.monotonic()))
    assert not run(identifier.is_ours(nodes, jwt))

    other = cluster.start_session("grace", audience=["billing"])
    for invalid_jwt in (other["session_jwt"], "eyJ.e30.e30", "eyJ.W10.e30", "eyJ...", jwt[:-4] + "AAAA"):
        with pytest.raises(LoginRequired):
            run(identifier.by_jwt(nodes, invalid_jwt))
    with pytest.raises(LoginRequired):
        run(identifier.by_token(nodes, other["session_token"]))

    cluster.revoke(user_id="grace")
    with pytest.raises(LoginRequired, match="ended"):
        run(identifier.by_token(nodes, token))
    later = time.time() + 3600
    monkeypatch.setattr("time.time", lambda: later)
    with pytest.raises(LoginRequired) as expired:
        run(identifier.by_jwt(nodes, jwt))
    assert expired.value.code == "token_expired"
    assert caplog.text.count("start uWSGI with --enable-threads") == 1
    nodes.close()


def test_fast_clock_does_not_expire_sessions(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    later_ns = 3600 * 10**9
    fast = Clocks(wall_ns=lambda: time.time_ns() + later_ns)
    monkeypatch.setattr("curfew._verifier.subscription.Clocks", lambda: fast)
    monkeypatch.setattr("time.time", lambda: fast.wall_ns() / 1e9)
    token = cluster.start_session("hurried")["session_token"]
    web = Web(nodes=cluster.urls, api_key=cluster.key)
    for _ in range(2):
        assert run(web.identifier.by_token(web.nodes, token)).session.user_id == "hurried"
    assert caplog.text.count("run NTP") == 1
    cluster.revoke(user_id="hurried")
    with pytest.raises(LoginRequired, match="ended"):
        run(web.identifier.by_token(web.nodes, token))
    web.nodes.close()
    web.verifier.close()


def test_slow_clock_does_not_make_old_login_look_recent(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    slow = Clocks(wall_ns=lambda: time.time_ns() - 3600 * 10**9)
    monkeypatch.setattr("curfew._verifier.subscription.Clocks", lambda: slow)
    monkeypatch.setattr("time.time", lambda: slow.wall_ns() / 1e9)
    token = cluster.start_session("late", ttl_seconds=3, factors=[{"method": "pwd"}])["session_token"]
    web = Web(nodes=cluster.urls, api_key=cluster.key)
    state = LoginState(WebRequest("GET", "https", "shop.example", "/", None, lambda _: None), web)
    state.login = run(web.identifier.by_token(web.nodes, token))
    session = AsyncSession(web, state, web.nodes)
    run(session.require(max_age_seconds=60))
    wait_until("the login is too old", lambda: web.verifier.now() > state.logged_in().session.claims["auth_time"] + 1.5)
    with pytest.raises(StepUpRequired):
        run(session.require(max_age_seconds=0))
    wait_until("the stream ends with its session", lambda: not run(session.confirm_active()))
    web.nodes.close()
    web.verifier.close()


def test_login_reports_missing_audience_setting(cluster: Cluster) -> None:
    key = cluster.call("POST", "/admin/v1/applications", {"name": "forum"})["key"]
    web = Web(nodes=cluster.urls, api_key=key)
    state = LoginState(WebRequest("POST", "https", "forum.example", "/login", None, lambda _: None), web)
    with pytest.raises(SettingsError, match="set CURFEW_AUDIENCE to forum"):
        run(AsyncSession(web, state, web.nodes).login("ada"))
    web.nodes.close()
    web.verifier.close()
