"""A verifier and real nodes. After the acknowledgement of a revocation, none may accept the session for long."""

from __future__ import annotations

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
from typing import TYPE_CHECKING, Any

import pytest
from cluster import Cluster, wait_until
from proxy import Proxy

from curfew import ApiKeyRefused, Unavailable, Verifier
from curfew.verify import verdict

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from curfew.testing import StandIn

MAX_STALENESS_SECONDS = 2.0


@pytest.fixture(scope="module")
def verifier(cluster: Cluster) -> Iterator[Verifier]:
    with Verifier(nodes=cluster.urls, api_key=cluster.key) as verifier:
        verifier.ready()
        yield verifier


def comes_to(verifier: Verifier, jwt: str, expected: str) -> None:
    wait_until(f"the verdict is {expected}", lambda: verdict(verifier, jwt) == expected)


def followed_url(verifier: Verifier) -> str:
    """A verifier becomes fresh a moment before its status names the node."""
    return wait_until("the verifier follows a node", lambda: verifier.status.node)


@contextlib.contextmanager
def paused(process: subprocess.Popen[Any] | None) -> Iterator[None]:
    """Stops a child process for the block. Its threads may run on for a moment after the signal, so wait for them."""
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

    def is_refused() -> bool:
        begun, said = time.monotonic(), verdict(verifier, jwt)
        assert said != "accepted" or begun < acknowledged + MAX_STALENESS_SECONDS
        return said == "session_revoked"

    wait_until("the verifier has heard of it", is_refused)


def test_revoked_session_is_refused(cluster: Cluster, verifier: Verifier) -> None:
    revoked, other = cluster.start_session("ada"), cluster.start_session("ada")
    session = verifier.verify(revoked["session_jwt"])
    assert (session.user_id, session.session_id) == ("ada", revoked["session"]["session_id"])
    check_revocation_bound(cluster, verifier, revoked)
    assert verdict(verifier, other["session_jwt"]) == "accepted"


def test_confirmation_waits_for_the_verifier(cluster: Cluster, verifier: Verifier) -> None:
    cluster.revoke(user_id="nobody")  # A node confirms early only after the leases from before its start have ended.
    session = cluster.start_session("ada")
    assert verdict(verifier, session["session_jwt"]) == "accepted"
    confirmed = cluster.revoke(session_token=session["session_token"])
    assert verdict(verifier, session["session_jwt"]) == "session_revoked"
    assert confirmed["early"]
    assert confirmed["verifiers"]["acked"] >= 1


def test_watch_tells_of_each_kind_of_revocation(cluster: Cluster, verifier: Verifier) -> None:
    heard: list[tuple[str, str]] = []

    def hears(name: str) -> Callable[[str], None]:
        return lambda code: heard.append((name, code))

    sessions = {name: cluster.start_session(name) for name in ("one", "user", "other", "late", "dropped")}
    verified = {name: verifier.verify(it["session_jwt"]) for name, it in sessions.items()}
    for name in ("one", "user", "other"):
        verifier.watch(verified[name], hears(name))
    verifier.watch(verified["dropped"], hears("dropped"))()

    cluster.revoke(session_token=sessions["one"]["session_token"])
    wait_until("the first has ended", lambda: heard == [("one", "session_revoked")])
    cluster.revoke(user_id="user")
    wait_until("the second has ended", lambda: heard[1:] == [("user", "session_revoked")])
    cluster.revoke(user_id="late")
    cluster.revoke(user_id="dropped")
    assert verdict(verifier, sessions["dropped"]["session_jwt"]) == "session_revoked"
    verifier.watch(verified["late"], hears("late"))
    # The thread of the feed may take the callback before `watch` does.
    wait_until("the late watch has ended", lambda: heard[2:] == [("late", "session_revoked")])


def test_late_watch_needs_no_further_message(curfew: StandIn) -> None:
    heard: list[str] = []
    with Verifier() as verifier:
        session = verifier.verify(curfew.login("ada").jwt)
        curfew.revoke("ada")
        verifier.watch(session, heard.append)
        assert heard == ["session_revoked"]


def test_cut_connection_hides_no_revocation(cluster: Cluster) -> None:
    with Proxy(cluster.urls[0]) as one, Proxy(cluster.urls[0]) as other:
        proxies = {one.url: one, other.url: other}
        with Verifier(nodes=[one.url, other.url], api_key=cluster.key) as verifier:
            verifier.ready()
            for fail in (Proxy.cut, Proxy.hold):
                session = cluster.start_session("ada")
                assert verdict(verifier, session["session_jwt"]) == "accepted"
                followed = proxies[followed_url(verifier)]
                fail(followed)
                check_revocation_bound(cluster, verifier, session)
                assert followed_url(verifier) != followed.url
                followed.mend()
            one.cut()
            other.cut()
            session = cluster.start_session("ada")
            wait_until("the verifier is stale", lambda: not verifier.status.fresh, MAX_STALENESS_SECONDS + 0.5)
            assert verdict(verifier, session["session_jwt"]) == "verifier_stale"
            other.mend()
            comes_to(verifier, session["session_jwt"], "accepted")


def test_killed_node_hides_no_revocation() -> None:
    with Cluster(3) as cluster, Verifier(nodes=cluster.urls, api_key=cluster.key) as verifier:
        verifier.ready()
        session, other = cluster.start_session("ada"), cluster.start_session("eve")
        comes_to(verifier, session["session_jwt"], "accepted")
        followed = cluster.nodes[cluster.urls.index(followed_url(verifier))]
        followed.kill()
        check_revocation_bound(cluster, verifier, session)
        comes_to(verifier, other["session_jwt"], "accepted")
        assert followed_url(verifier) != followed.url


def stays_on(stream: object, cluster: Cluster, verifier: Verifier) -> None:
    """The verifier becomes fresh, and gets a revocation on this stream."""
    session = cluster.start_session("ada")
    comes_to(verifier, session["session_jwt"], "accepted")
    check_revocation_bound(cluster, verifier, session)
    assert verifier._feed.tracker.stream is stream


def test_paused_node_keeps_the_stream(cluster: Cluster, verifier: Verifier) -> None:
    verifier.ready()
    stream = verifier._feed.tracker.stream
    with paused(cluster.nodes[0]._process):
        wait_until("the verifier is stale", lambda: not verifier.status.fresh)
    stays_on(stream, cluster, verifier)


def test_wall_clock_that_jumps_voids_freshness(cluster: Cluster, verifier: Verifier) -> None:
    jwt = cluster.start_session("ada")["session_jwt"]
    comes_to(verifier, jwt, "accepted")  # the test before has paused a node
    clocks, ahead_ns = verifier._feed.clocks, 2_000_000_000
    try:
        with verifier._feed.lock:  # keeps the threads of the verifier from renewing the lease
            clocks.wall_ns = lambda: time.time_ns() + ahead_ns
            assert verdict(verifier, jwt) == "verifier_stale"
        comes_to(verifier, jwt, "accepted")
        with verifier._feed.lock:
            clocks.wall_ns = time.time_ns
            assert verdict(verifier, jwt) == "verifier_stale", "the correction may hide a pause"
        comes_to(verifier, jwt, "accepted")
    finally:
        clocks.wall_ns = time.time_ns


def test_rotated_and_withdrawn_keys(cluster: Cluster, verifier: Verifier) -> None:
    old = cluster.start_session("ada")["session_jwt"]
    kid = verifier.verify(old).kid
    cluster.call("POST", "/admin/v1/keys/rotate", {"force": True})
    new = cluster.start_session("ada")["session_jwt"]
    comes_to(verifier, new, "accepted")
    assert verifier.verify(new).kid != kid
    assert verdict(verifier, old) == "accepted"

    cluster.call("POST", f"/admin/v1/keys/{kid}/withdraw", {"reason": "leaked"})
    comes_to(verifier, old, "token_invalid")
    assert verdict(verifier, new) == "accepted"


def test_blocked_event_loop_accepts_nothing_old(cluster: Cluster, verifier: Verifier) -> None:
    async def serve() -> str:
        session = cluster.start_session("ada")
        await verifier.aready()
        assert verdict(verifier, session["session_jwt"]) == "accepted"
        cluster.revoke(session_token=session["session_token"])  # blocks the loop
        return verdict(verifier, session["session_jwt"])

    assert asyncio.run(serve()) == "session_revoked"


def test_blocked_interpreter_refuses_and_keeps_the_stream(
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
    assert ctypes.PyDLL(None).system(command) == 0  # keeps the lock of the interpreter
    assert verdict(verifier, session["session_jwt"]) != "accepted"
    comes_to(verifier, session["session_jwt"], "session_revoked")
    stays_on(stream, cluster, verifier)


def test_stopped_process_accepts_nothing_old(cluster: Cluster) -> None:
    environment = {**os.environ, "CURFEW_URL": ",".join(cluster.urls), "CURFEW_API_KEY": cluster.key}
    command = [sys.executable, "-m", "curfew.verify"]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment
    ) as process:
        assert process.stdin
        assert process.stdout

        def ask(jwt: str) -> None:
            print(jwt, file=process.stdin, flush=True)

        session = cluster.start_session("ada")
        ask(session["session_jwt"])
        assert process.stdout.readline() == "accepted\n"
        with paused(process):
            cluster.revoke(session_token=session["session_token"])
            ask(session["session_jwt"])
        said = process.stdout.readline()
        assert said in ("verifier_stale\n", "session_revoked\n")
        while said != "session_revoked\n":
            assert said != "accepted\n"
            ask(session["session_jwt"])
            said = process.stdout.readline()


@pytest.mark.skipif(not hasattr(os, "fork"), reason="this system has no fork")
def test_forked_child_follows_by_itself(cluster: Cluster, verifier: Verifier) -> None:
    session = cluster.start_session("ada")
    assert verdict(verifier, session["session_jwt"]) == "accepted"
    read_end, write_end = os.pipe()
    with paused(cluster.nodes[0]._process):  # or the child could be fresh before its first verdict
        child = os.fork()
        if child == 0:
            with contextlib.suppress(BaseException):
                os.write(write_end, verdict(verifier, session["session_jwt"]).encode())
                comes_to(verifier, session["session_jwt"], "accepted")
                os.write(write_end, b"accepted")
                comes_to(verifier, session["session_jwt"], "session_revoked")
                os._exit(0)
            os._exit(1)
        os.close(write_end)
        assert os.read(read_end, 100) == b"verifier_stale"
    assert os.read(read_end, 100) == b"accepted"
    check_revocation_bound(cluster, verifier, session)
    assert os.waitpid(child, 0)[1] == 0
    os.close(read_end)


@pytest.mark.skipif(not hasattr(os, "fork"), reason="this system has no fork")
def test_child_forked_at_once_follows_too(cluster: Cluster) -> None:
    """As with `gunicorn --preload`: the threads of the parent have just begun."""
    fork = """
import os, curfew
verifier = curfew.Verifier()
children = [os.fork() or (verifier.ready(), os._exit(0)) for _ in range(5)]
assert [os.waitpid(child, 0)[1] for child in children] == [0] * 5
"""
    environment = {**os.environ, "CURFEW_URL": cluster.urls[0], "CURFEW_API_KEY": cluster.key}
    subprocess.run([sys.executable, "-c", fork], env=environment, check=True, timeout=20)


def test_ready_says_why_not(cluster: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    new_key = {"name": "reader", "scopes": ["sessions:read"]}
    reader = cluster.call("POST", "/admin/v1/api-keys", new_key)["key"]
    causes = (("cfk_wrong", "api_key_invalid", "it is unknown"), (reader, "insufficient_scope", "lacks the scope"))
    for key, code, logged in causes:
        with Verifier(nodes=cluster.urls, api_key=key) as verifier, pytest.raises(ApiKeyRefused) as refused:
            verifier.ready()
        assert refused.value.code == code
        assert logged in caplog.text
    with Verifier(nodes="http://127.0.0.1:1", api_key="k") as verifier:
        wait_until("the connection has failed", lambda: "127.0.0.1" in (verifier.status.trouble or ""))
        with pytest.raises(Unavailable, match=r"127\.0\.0\.1:1: "):
            verifier.ready(0.2)


def test_anchor_is_renewed_without_revocations(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("curfew._verifier.caller.ANCHOR_SECONDS", 0.1)
    with Verifier(nodes=cluster.urls, api_key=cluster.key) as verifier:
        verifier.ready()
        stream = verifier._feed.tracker.stream
        assert stream
        assert stream.anchored
        first = stream.anchored
        wait_until("there is a newer anchor", lambda: stream.anchored != first)
        assert verifier._feed.tracker.stream is stream


def test_forgotten_verifier_leaves_no_thread(cluster: Cluster) -> None:
    before = set(threading.enumerate())
    verifier = Verifier(nodes=cluster.urls, api_key=cluster.key)
    verifier.ready()
    del verifier
    wait_until("the threads have ended", lambda: set(threading.enumerate()) <= before)


def test_closed_verifier_refuses_and_leaves_no_thread(cluster: Cluster) -> None:
    before = set(threading.enumerate())
    verifier = Verifier(nodes=cluster.urls, api_key=cluster.key)
    verifier.ready()
    jwt = cluster.start_session("ada")["session_jwt"]
    assert verdict(verifier, jwt) == "accepted"
    verifier.close()
    assert verdict(verifier, jwt) == "verifier_stale"
    wait_until("the threads have ended", lambda: set(threading.enumerate()) <= before)
    assert verdict(verifier, jwt) == "verifier_stale"
