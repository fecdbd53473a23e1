import asyncio
import itertools
import os
import time
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from typing import Any
from unittest.mock import patch

import pytest
from cluster import Cluster
from fake_node import FakeNode, problem

from curfew import (
    ApiKeyRefused,
    AsyncClient,
    Client,
    CurfewError,
    LoginRequired,
    RequestRefused,
    StepUpRequired,
    Unavailable,
)
from curfew._calls import CRITERIA
from curfew._request_scope import RequestScope, within
from curfew.testing.node import free_ports

OK: tuple[int, Any] = (200, {"session": {}, "next_cursor": None})


@pytest.fixture(scope="module")
def client(cluster: Cluster) -> Iterator[Client]:
    with Client(nodes=cluster.urls, api_key=cluster.key) as client:
        yield client


def test_client_creates_changes_and_revokes_a_session(client: Client) -> None:
    started = client.start("ada/1", claims={"role": "user"}, factors=[{"method": "pwd"}])
    session_id = started["session"]["session_id"]
    token = started["session_token"]

    assert client.authenticate(session_token=token)["session"]["user_id"] == "ada/1"
    assert client.get(session_id)["session"]["claims"] == {"role": "user"}
    assert [session["session_id"] for session in client.list("ada/1")] == [session_id]
    changed = client.change(session_id, claims={"role": "admin"}, add_factor={"method": "otp"})
    assert changed["session"]["claims"] == {"role": "admin"}
    with pytest.raises(LoginRequired):
        client.authenticate(session_token=token)

    assert client.revoke(session_id=session_id, reason="logout", confirm="everywhere")["revoked"] == 1
    with pytest.raises(LoginRequired) as ended:
        client.authenticate(session_token=changed["session_token"])
    assert (ended.value.code, ended.value.status) == ("session_revoked", 401)
    assert ended.value.request_id
    assert changed["session_token"] not in str(ended.value)
    assert list(client.list("ada/1")) == []
    assert [session["status"] for session in client.list("ada/1", status="all")] == ["revoked"]


def test_special_characters_in_user_id_are_escaped(client: Client) -> None:
    for user_id in (".", "..", "a/b?c#d", "%2e", "%2e%2e", "%", "+", " ", "Zoë 👩‍💻"):
        started = client.start(user_id)
        assert [session["session_id"] for session in client.list(user_id)] == [started["session"]["session_id"]]


def test_error_class_matches_the_failure(client: Client, cluster: Cluster) -> None:
    token = client.start("eve")["session_token"]
    with pytest.raises(StepUpRequired):
        client.authenticate(session_token=token, required_acr="aal3")
    with pytest.raises(LoginRequired):
        client.authenticate(session_token="cft_unknown")
    with pytest.raises(RequestRefused) as rejection:
        client.start("eve", ttl_seconds=0)
    assert rejection.value.status == 400
    with pytest.raises(RequestRefused) as missing:
        client.get("ses_AAAAAAAAAAAAAAAAAAAAAA")
    assert missing.value.code == "session_not_found"
    with Client(nodes=cluster.urls, api_key="cfk_wrong") as unauthorized, pytest.raises(ApiKeyRefused) as key_error:
        unauthorized.start("eve")
    assert "cfk_wrong" not in str(key_error.value)


def test_async_client_creates_changes_and_revokes_sessions(cluster: Cluster) -> None:
    async def scenario() -> None:
        async with AsyncClient(nodes=cluster.urls, api_key=cluster.key) as client:
            started = await asyncio.gather(*(client.start("async-client-user") for _ in range(5)))
            listed = [session["session_id"] async for session in client.list("async-client-user")]
            assert sorted(listed) == sorted(response["session"]["session_id"] for response in started)
            changed = await client.change(listed[0], attributes={"theme": "dark"})
            assert (await client.get(listed[0]))["session"]["attributes"] == changed["session"]["attributes"]
            assert (await client.revoke(user_id="async-client-user"))["revoked"] == 5
            with pytest.raises(LoginRequired):
                await client.authenticate(session_token=started[0]["session_token"])

    asyncio.run(scenario())


def test_async_client_serves_several_event_loops(cluster: Cluster) -> None:
    client = AsyncClient(nodes=cluster.urls, api_key=cluster.key)

    async def start() -> str:
        started = await client.start("cyd")
        await client.aclose()
        return started["session"]["session_id"]

    assert asyncio.run(start()) != asyncio.run(start())


def test_custom_request_accepts_a_bearer_token(cluster: Cluster) -> None:
    with FakeNode((200, {"devices": []})) as node, Client(nodes=node.url, api_key=cluster.key) as client:
        assert client.request("GET", "/v1/devices", bearer="cft_of_ada") == {"devices": []}
        assert node.requests[0].headers["Authorization"] == "Bearer cft_of_ada"
        with pytest.raises(LoginRequired):
            client.request("GET", "/v1/devices", bearer="no\r\ntoken")
        assert len(node.requests) == 1


def test_dead_node_is_skipped_without_delay_and_tried_last() -> None:
    dead = f"http://127.0.0.1:{free_ports(1)[0]}"
    with (
        FakeNode(OK) as node,
        Client(nodes=[dead, node.url], api_key="k") as client,
        patch.object(client._sender, "send", wraps=client._sender.send) as send,
        patch("curfew.client.time", wraps=time) as clock,
    ):
        for _ in range(20):
            client.get("ses_1")
        clock.sleep.assert_not_called()
        tried = [call.args[0].node for call in send.call_args_list]
        assert tried == [dead] + [node.url] * 20
        assert client._nodes.order == (node.url, dead)


@pytest.mark.parametrize(
    "failure", [None, problem(503, "no_leader"), problem(504, "outcome_unknown"), (502, b"<html>")]
)
def test_write_is_retried_with_the_same_idempotency_key(failure: Any) -> None:
    with (
        FakeNode(failure) as bad,
        FakeNode(failure, OK) as good,
        Client(nodes=[bad.url, good.url], api_key="k") as client,
    ):
        client.start("ada")
        keys = {request.headers["Idempotency-Key"] for request in (*bad.requests, *good.requests)}
        assert len(keys) == 1
        assert len(good.requests) == 2
        client.start("ada")
        assert good.requests[-1].headers["Idempotency-Key"] not in keys


def test_retry_after_of_all_nodes_is_respected() -> None:
    busy = problem(503, "overloaded", Retry_After="1")
    with (
        FakeNode(busy, OK) as one,
        FakeNode(busy, OK) as other,
        Client(nodes=[one.url, other.url], api_key="k") as other_client,
    ):
        started_at = time.monotonic()
        other_client.get("ses_1")
        assert time.monotonic() - started_at >= 1
    with FakeNode(problem(503, "overloaded", Retry_After="60")) as node:
        with Client(nodes=node.url, api_key="k") as client, pytest.raises(Unavailable) as overloaded:
            client.get("ses_1")
        assert (overloaded.value.retry_after, overloaded.value.code) == (60, "overloaded")


def test_call_fails_when_timeout_expires() -> None:
    dead = f"http://127.0.0.1:{free_ports(1)[0]}"
    with Client(nodes=dead, api_key="k", timeout=0.3) as client:
        started_at = time.monotonic()
        with pytest.raises(Unavailable):
            client.start("ada")
        assert time.monotonic() - started_at < 1


def test_error_includes_reason_for_first_failure() -> None:
    with FakeNode(None, (200, b"{}", {"Content-Length": "9"})) as node:
        with Client(nodes=node.url, api_key="k", timeout=2) as client, pytest.raises(Unavailable) as error:
            client.get("ses_1")
        assert "; on the first attempt: Remote end closed connection" in str(error.value)


def test_read_sends_position_of_last_write() -> None:
    written: Any = (201, {}, {"Curfew-Position": "7f3ac210.5"})
    with FakeNode(written, problem(400, "position_ahead"), OK) as node, Client(nodes=node.url, api_key="k") as client:
        client.start("ada")
        client.get("ses_1")
        assert [request.headers.get("Curfew-Position") for request in node.requests] == [None, "7f3ac210.5", None]


@pytest.mark.parametrize(
    "response", [(302, {}, {"Location": "http://127.0.0.1:1/"}), (200, b"<html>"), (401, b"<html>"), (200, b"")]
)
def test_non_curfew_response_is_not_an_authentication_error(response: Any) -> None:
    with FakeNode(response) as node, Client(nodes=node.url, api_key="secret", timeout=0.2) as client:
        with pytest.raises(CurfewError) as error:
            client.get("ses_1")
        assert not isinstance(error.value, (LoginRequired, ApiKeyRefused))


@pytest.mark.skipif(not hasattr(os, "fork"), reason="this system has no fork")
def test_forked_child_opens_new_connections(client: Client) -> None:
    client.start("dan")
    child = os.fork()
    if child == 0:
        os._exit(0 if client.start("dan")["session"]["user_id"] == "dan" else 1)
    for _ in range(10):
        client.start("dan")
    assert os.waitpid(child, 0)[1] == 0
    assert len(list(client.list("dan"))) == 12


def test_long_operation_is_awaited_for_as_long_as_it_makes_progress() -> None:
    reports = [(504, {"code": "outcome_unknown", "in_progress": {"sessions": count}}) for count in range(100)]
    with (
        FakeNode(*reports, (200, {"revoked": 100})) as node,
        Client(nodes=[node.url], api_key="k", timeout=2) as client,
    ):
        assert client.revoke(tag="org:acme")["revoked"] == 100
        assert len({request.headers["Idempotency-Key"] for request in node.requests}) == 1
    with (
        FakeNode(reports[1]) as node,
        Client(nodes=[node.url], api_key="k", timeout=1) as client,
        pytest.raises(Unavailable),
    ):
        client.revoke(tag="org:acme")


def test_selector_narrows_lists_and_changes(client: Client) -> None:
    for user, org in (("member", "acme"), ("member", "globex"), ("colleague", "acme")):
        client.start(user, tags=[f"org:{org}"], claims={"role": "admin"})
    assert client.change_claims("member", {"role": "guest"}, tag="org:acme", confirm="everywhere") == 1
    assert [session["claims"]["role"] for session in client.list(tag="org:acme")] == ["guest", "admin"]
    with pytest.raises(TypeError, match="user_id is None"):
        client.revoke(user_id=None, tag="org:acme")  # type: ignore[arg-type]
    assert client.revoke(tag="org:acme")["revoked"] == 2


@pytest.mark.parametrize(("value", "error"), [(None, TypeError), ("", ValueError)])
@pytest.mark.parametrize("name", CRITERIA)
def test_criterion_without_a_value_is_never_sent(name: str, value: str | None, error: type[Exception]) -> None:
    selector: Any = {"user_id": "ada", "tag": "org:acme", name: value}

    async def use_async_client(client: AsyncClient) -> None:
        for call in (
            client.revoke(**selector),
            client.change_sessions(**selector, claims={"role": "admin"}),
            client.change_claims(**selector, claims={"role": "admin"}),
            anext(client.list(**selector)),
        ):
            with pytest.raises(error, match=f"^{name} is"):
                await call

    with FakeNode(OK) as node, Client(nodes=node.url, api_key="k") as client:
        calls: list[Callable[[], object]] = [
            lambda: client.revoke(**{name: selector[name]}),
            lambda: client.revoke(**selector),
            lambda: client.change_sessions(**selector, claims={"role": "admin"}),
            lambda: client.change_claims(**selector, claims={"role": "admin"}),
            lambda: next(client.list(**selector)),
        ]
        for call in calls:
            with pytest.raises(error, match=f"^{name} is"):
                call()
        asyncio.run(use_async_client(AsyncClient(nodes=node.url, api_key="k")))
        assert node.requests == []


def superseded(kind: str, age_ms: int) -> tuple[int, Any]:
    operation = {"position": "c.7", "age_ms": age_ms, "at_ms": 5000, "kind": kind}
    return 409, {"code": "request_superseded", "superseded_by": operation}


@pytest.mark.parametrize(
    ("responses", "after", "started", "succeeds"),
    [
        ([superseded("revocation", 300), problem(503, "no_leader"), OK], "c.7", None, True),
        ([superseded("revocation", 50)], None, None, False),
        ([superseded("revocation", 150)] * 5, None, None, False),
        ([*[superseded("revocation", 150)] * 4, superseded("revocation", 300), OK], "c.7", None, True),
        ([superseded("revocation", 300)] * 6, "c.7", None, False),
        ([superseded("change", 50), problem(503, "no_leader"), OK], None, "4849", True),
        ([*[superseded("change", 150)] * 5, OK], None, "4949", True),
        ([superseded("change", 50), superseded("revocation", 50)], None, "4849", False),
        ([superseded("change", 50)] * 2, None, "4849", False),
    ],
)
def test_write_is_ordered_with_an_overlapping_operation(
    responses: list[Any], after: str | None, started: str | None, *, succeeds: bool
) -> None:
    """The request is always 100 ms old when an attempt is sent, and 200.5 ms old when its response arrives."""
    ages = itertools.chain.from_iterable([100, 200.5] if response[0] == 409 else [100] for response in responses)
    with (
        FakeNode(*responses) as node,
        Client(nodes=node.url, api_key="k") as client,
        patch.object(RequestScope, "age_ms", side_effect=ages),
        within(RequestScope()),
        nullcontext() if succeeds else pytest.raises(RequestRefused),
    ):
        client.start("ada")
    assert len(node.requests) == len(responses)
    headers = node.requests[-1].headers
    assert (headers.get("Curfew-After"), headers.get("Curfew-Started")) == (after, started)
