"""Checks against real nodes that a verifier rejects revoked sessions within the staleness bound."""

import asyncio
import contextlib
import ctypes
import os
import shlex
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from cluster import Cluster, wait_until
from proxy import Proxy

from curfew import ApiKeyRefused, Unavailable, Verifier
from curfew.testing import StandIn
from curfew.verify import verdict

MAX_STALENESS_SECONDS = 2.0


@pytest.fixture(scope="module")
def verifier(cluster: Cluster) -> Iterator[Verifier]:
    with Verifier(nodes=cluster.urls, api_key=cluster.key) as verifier:
        verifier.ready()
        yield verifier


def wait_for_verdict(verifier: Verifier, jwt: str, expected: str) -> None:
    wait_until(f"the verdict is {expected}", lambda: verdict(verifier, jwt) == expected)


def followed_url(verifier: Verifier) -> str:
    """Waits, because a verifier becomes fresh just before its status reports the node."""
    return wait_until("the verifier follows a node", lambda: verifier.status.node)


@contextlib.contextmanager
def paused(process: subprocess.Popen[Any] | None) -> Iterator[None]:
    """Suspends a child process, and waits until all of its threads have stopped."""
    assert process
    process.send_signal(signal.SIGSTOP)
    try:
        assert os.WIFSTOPPED(os.waitpid(process.pid, os.WUNTRACED)[1])
        yield
    finally:
        process.send_signal(signal.SIGCONT)


def check_revocation_bound(cluster: Cluster, verifier: Verifier, session: dict[str, Any]) -> None:
    """After a revocation without confirmation, the session may be accepted for ``max_staleness`` at most."""
    jwt = session["session_jwt"]
    cluster.call("POST", "/v1/sessions/revoke", {"session_token": session["session_token"]})
    acknowledged = time.monotonic()

    def is_rejected() -> bool:
        started_at = time.monotonic()
        result = verdict(verifier, jwt)
        assert result != "accepted" or started_at < acknowledged + MAX_STALENESS_SECONDS
        return result == "session_revoked"

    wait_until("the verifier has heard of it", is_rejected)


def test_revoked_session_is_rejected(cluster: Cluster, verifier: Verifier) -> None:
    revoked = cluster.start_session("ada")
    other = cluster.start_session("ada")
    session = verifier.verify(revoked["session_jwt"])
    assert (session.user_id, session.session_id) == ("ada", revoked["session"]["session_id"])
    check_revocation_bound(cluster, verifier, revoked)
    assert verdict(verifier, other["session_jwt"]) == "accepted"


def test_confirmation_waits_for_the_verifier(cluster: Cluster, verifier: Verifier) -> None:
    cluster.revoke(user_id="nobody")  # A node can't confirm early until leases from before its startup expire.
    session = cluster.start_session("ada")
    assert verdict(verifier, session["session_jwt"]) == "accepted"
    confirmed = cluster.revoke(session_token=session["session_token"])
    assert verdict(verifier, session["session_jwt"]) == "session_revoked"
    assert confirmed["early"]
    assert confirmed["verifiers"]["acked"] >= 1


def test_watch_reports_session_and_user_revocations(cluster: Cluster, verifier: Verifier) -> None:
    notifications: list[tuple[str, str]] = []

    def recorder(name: str) -> Callable[[str], None]:
        return lambda code: notifications.append((name, code))

    sessions = {name: cluster.start_session(name) for name in ("one", "user", "other", "late", "dropped")}
    verified = {name: verifier.verify(session["session_jwt"]) for name, session in sessions.items()}
    for name in ("one", "user", "other"):
        verifier.watch(verified[name], recorder(name))
    verifier.watch(verified["dropped"], recorder("dropped"))()

    cluster.revoke(session_token=sessions["one"]["session_token"])
    wait_until("the first has ended", lambda: notifications == [("one", "session_revoked")])
    cluster.revoke(user_id="user")
    wait_until("the second has ended", lambda: notifications[1:] == [("user", "session_revoked")])
    cluster.revoke(user_id="late")
    cluster.revoke(user_id="dropped")
    assert verdict(verifier, sessions["dropped"]["session_jwt"]) == "session_revoked"
    verifier.watch(verified["late"], recorder("late"))
    # The feed thread may take the callback before `watch` does.
    wait_until("the late watch has ended", lambda: notifications[2:] == [("late", "session_revoked")])


def test_watch_on_revoked_session_fires_immediately(curfew: StandIn) -> None:
    notifications: list[str] = []
    with Verifier() as verifier:
        session = verifier.verify(curfew.login("ada").jwt)
        curfew.revoke("ada")
        verifier.watch(session, notifications.append)
        assert notifications == ["session_revoked"]


@pytest.mark.parametrize("options", [{}, {"stale": "accept", "accept_seconds": 2}])
def test_watch_ends_when_the_verifier_stops_accepting_jwts(cluster: Cluster, options: Any) -> None:
    with Proxy(cluster.urls[0]) as proxy, Verifier(nodes=proxy.url, api_key=cluster.key, **options) as verifier:
        verifier.ready()
        jwt = cluster.start_session("ada")["session_jwt"]
        notifications: list[tuple[str, str]] = []
        verifier.watch(verifier.verify(jwt), lambda code: notifications.append((code, verdict(verifier, jwt))))
        proxy.stall()
        assert wait_until("the watch has ended", lambda: notifications) == [("verifier_stale", "verifier_stale")]


def test_fake_outage_ends_watches(curfew: StandIn) -> None:
    notifications: list[str] = []
    with Verifier() as verifier:
        verifier.watch(verifier.verify(curfew.login("ada").jwt), notifications.append)
        curfew.is_available = False
        assert notifications == ["verifier_stale"]


def test_revocation_arrives_despite_broken_connection(cluster: Cluster) -> None:
    with Proxy(cluster.urls[0]) as one, Proxy(cluster.urls[0]) as other:
        proxies = {one.url: one, other.url: other}
        with Verifier(nodes=[one.url, other.url], api_key=cluster.key) as verifier:
            verifier.ready()
            for fail in (Proxy.disconnect, Proxy.stall):
                session = cluster.start_session("ada")
                assert verdict(verifier, session["session_jwt"]) == "accepted"
                followed = proxies[followed_url(verifier)]
                fail(followed)
                check_revocation_bound(cluster, verifier, session)
                assert followed_url(verifier) != followed.url
                followed.restore()
            one.disconnect()
            other.disconnect()
            session = cluster.start_session("ada")
            wait_until("the verifier is stale", lambda: not verifier.status.fresh, MAX_STALENESS_SECONDS + 0.5)
            assert verdict(verifier, session["session_jwt"]) == "verifier_stale"
            other.restore()
            wait_for_verdict(verifier, session["session_jwt"], "accepted")


def test_revocation_arrives_despite_killed_node() -> None:
    with Cluster(3) as cluster, Verifier(nodes=cluster.urls, api_key=cluster.key) as verifier:
        verifier.ready()
        session = cluster.start_session("ada")
        other = cluster.start_session("eve")
        wait_for_verdict(verifier, session["session_jwt"], "accepted")
        followed = cluster.nodes[cluster.urls.index(followed_url(verifier))]
        followed.kill()
        check_revocation_bound(cluster, verifier, session)
        wait_for_verdict(verifier, other["session_jwt"], "accepted")
        assert followed_url(verifier) != followed.url


def assert_recovers_on_stream(stream: object, cluster: Cluster, verifier: Verifier) -> None:
    session = cluster.start_session("ada")
    wait_for_verdict(verifier, session["session_jwt"], "accepted")
    check_revocation_bound(cluster, verifier, session)
    assert verifier._feed.tracker.stream is stream


def test_stream_survives_a_node_pause(cluster: Cluster, verifier: Verifier) -> None:
    verifier.ready()
    stream = verifier._feed.tracker.stream
    with paused(cluster.nodes[0]._process):
        wait_until("the verifier is stale", lambda: not verifier.status.fresh)
    assert_recovers_on_stream(stream, cluster, verifier)


def test_wall_clock_jump_makes_verifier_stale(cluster: Cluster, verifier: Verifier) -> None:
    jwt = cluster.start_session("ada")["session_jwt"]
    wait_for_verdict(verifier, jwt, "accepted")  # The previous test paused the node.
    clocks = verifier._feed.clocks
    ahead_ns = 2_000_000_000
    try:
        with verifier._feed.lock:  # Prevents lease renewal.
            clocks.wall_ns = lambda: time.time_ns() + ahead_ns
            assert verdict(verifier, jwt) == "verifier_stale"
        wait_for_verdict(verifier, jwt, "accepted")
        with verifier._feed.lock:
            clocks.wall_ns = time.time_ns
            assert verdict(verifier, jwt) == "verifier_stale", "the correction may hide a pause"
        wait_for_verdict(verifier, jwt, "accepted")
    finally:
        clocks.wall_ns = time.time_ns


def test_rotated_key_is_accepted_until_withdrawn(cluster: Cluster, verifier: Verifier) -> None:
    old = cluster.start_session("ada")["session_jwt"]
    kid = verifier.verify(old).kid
    cluster.call("POST", "/admin/v1/keys/rotate", {"force": True})
    new = cluster.start_session("ada")["session_jwt"]
    wait_for_verdict(verifier, new, "accepted")
    assert verifier.verify(new).kid != kid
    assert verdict(verifier, old) == "accepted"

    cluster.call("POST", f"/admin/v1/keys/{kid}/withdraw", {"reason": "leaked"})
    wait_for_verdict(verifier, old, "token_invalid")
    assert verdict(verifier, new) == "accepted"


def test_revocation_arrives_while_event_loop_is_blocked(cluster: Cluster, verifier: Verifier) -> None:
    async def serve() -> str:
        session = cluster.start_session("ada")
        await verifier.aready()
        assert verdict(verifier, session["session_jwt"]) == "accepted"
        cluster.revoke(session_token=session["session_token"])  # Blocks the event loop.
        return verdict(verifier, session["session_jwt"])

    assert asyncio.run(serve()) == "session_revoked"


def test_blocked_interpreter_rejects_revoked_jwt_and_keeps_stream(
    cluster: Cluster, verifier: Verifier, monkeypatch: pytest.MonkeyPatch
) -> None:
    session = cluster.start_session("ada")
    assert verdict(verifier, session["session_jwt"]) == "accepted"
    stream = verifier._feed.tracker.stream
    monkeypatch.setenv("CURFEW_URL", cluster.urls[0])
    monkeypatch.setenv("CURFEW_API_KEY", cluster.key)
    # The blocked verifier cannot acknowledge, so the confirmation waits until its lease has ended.
    revoke = "import curfew; curfew.Client().revoke(user_id='ada', confirm='everywhere')"
    command = shlex.join([sys.executable, "-c", revoke]).encode()
    assert ctypes.PyDLL(None).system(command) == 0  # PyDLL holds the GIL.
    assert verdict(verifier, session["session_jwt"]) != "accepted"
    wait_for_verdict(verifier, session["session_jwt"], "session_revoked")
    assert_recovers_on_stream(stream, cluster, verifier)


def test_resumed_process_rejects_jwt_revoked_during_pause(cluster: Cluster) -> None:
    environment = {**os.environ, "CURFEW_URL": ",".join(cluster.urls), "CURFEW_API_KEY": cluster.key}
    command = [sys.executable, "-m", "curfew.verify"]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment
    ) as process:
        assert process.stdin
        assert process.stdout

        def submit(jwt: str) -> None:
            print(jwt, file=process.stdin, flush=True)

        session = cluster.start_session("ada")
        submit(session["session_jwt"])
        assert process.stdout.readline() == "accepted\n"
        with paused(process):
            cluster.revoke(session_token=session["session_token"])
            submit(session["session_jwt"])
        result = process.stdout.readline()
        assert result in ("verifier_stale\n", "session_revoked\n")
        while result != "session_revoked\n":
            assert result != "accepted\n"
            submit(session["session_jwt"])
            result = process.stdout.readline()


@pytest.mark.skipif(not hasattr(os, "fork"), reason="this system has no fork")
def test_forked_child_resubscribes_automatically(cluster: Cluster, verifier: Verifier) -> None:
    session = cluster.start_session("ada")
    assert verdict(verifier, session["session_jwt"]) == "accepted"
    read_end, write_end = os.pipe()
    with paused(cluster.nodes[0]._process):  # Keeps the child stale until its first verification.
        child = os.fork()
        if child == 0:
            with contextlib.suppress(BaseException):
                os.write(write_end, verdict(verifier, session["session_jwt"]).encode())
                wait_for_verdict(verifier, session["session_jwt"], "accepted")
                os.write(write_end, b"accepted")
                wait_for_verdict(verifier, session["session_jwt"], "session_revoked")
                os._exit(0)
            os._exit(1)
        os.close(write_end)
        assert os.read(read_end, 100) == b"verifier_stale"
    assert os.read(read_end, 100) == b"accepted"
    check_revocation_bound(cluster, verifier, session)
    assert os.waitpid(child, 0)[1] == 0
    os.close(read_end)


@pytest.mark.skipif(not hasattr(os, "fork"), reason="this system has no fork")
def test_child_forked_during_startup_becomes_ready(cluster: Cluster) -> None:
    """Forks just after the parent's threads start, as `gunicorn --preload` does."""
    fork = """
import os, curfew
verifier = curfew.Verifier()
children = [os.fork() or (verifier.ready(), os._exit(0)) for _ in range(5)]
assert [os.waitpid(child, 0)[1] for child in children] == [0] * 5
"""
    environment = {**os.environ, "CURFEW_URL": cluster.urls[0], "CURFEW_API_KEY": cluster.key}
    subprocess.run([sys.executable, "-c", fork], env=environment, check=True, timeout=20)


def test_ready_reports_reason_for_failure(cluster: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    new_key = {"name": "reader", "scopes": ["sessions:read"]}
    reader = cluster.call("POST", "/admin/v1/api-keys", new_key)["key"]
    causes = (("cfk_wrong", "api_key_invalid", "it is unknown"), (reader, "insufficient_scope", "lacks the scope"))
    for key, code, logged in causes:
        with Verifier(nodes=cluster.urls, api_key=key) as verifier, pytest.raises(ApiKeyRefused) as rejection:
            verifier.ready()
        assert rejection.value.code == code
        assert logged in caplog.text
    with Verifier(nodes="http://127.0.0.1:1", api_key="k") as verifier:
        wait_until("the connection has failed", lambda: "127.0.0.1" in (verifier.status.trouble or ""))
        with pytest.raises(Unavailable, match=r"127\.0\.0\.1:1: "):
            verifier.ready(0.2)


def test_anchor_is_renewed_without_revocations(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("curfew._verifier.requester.ANCHOR_SECONDS", 0.1)
    with Verifier(nodes=cluster.urls, api_key=cluster.key) as verifier:
        verifier.ready()
        stream = verifier._feed.tracker.stream
        assert stream
        assert stream.anchored_at
        first = stream.anchored_at
        wait_until("there is a newer anchor", lambda: stream.anchored_at != first)
        assert verifier._feed.tracker.stream is stream


def test_garbage_collected_verifier_stops_its_threads(cluster: Cluster) -> None:
    before = set(threading.enumerate())
    verifier = Verifier(nodes=cluster.urls, api_key=cluster.key)
    verifier.ready()
    del verifier
    wait_until("the threads have ended", lambda: set(threading.enumerate()) <= before)


def test_closed_verifier_rejects_jwts_and_stops_its_threads(cluster: Cluster) -> None:
    before = set(threading.enumerate())
    verifier = Verifier(nodes=cluster.urls, api_key=cluster.key)
    verifier.ready()
    jwt = cluster.start_session("ada")["session_jwt"]
    assert verdict(verifier, jwt) == "accepted"
    verifier.close()
    assert verdict(verifier, jwt) == "verifier_stale"
    wait_until("the threads have ended", lambda: set(threading.enumerate()) <= before)
    assert verdict(verifier, jwt) == "verifier_stale"
