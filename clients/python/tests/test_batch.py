"""Concurrent asyncio calls share one request, one timeout, and one failover loop."""

import asyncio
import json
from collections.abc import Callable
from typing import Any
from unittest.mock import patch

import pytest
from cluster import Cluster

from curfew import AsyncClient, LoginRequired, Unavailable
from curfew._http import AsyncSender, NodeError, Request, Response
from curfew._request_scope import RequestScope

DATA = "/v1/sessions/data"
FIRST, SECOND = "http://first.invalid", "http://second.invalid"


class Nodes:
    """Responds to each call with its own body, unless a status says otherwise. A status of 0 loses the batch."""

    def __init__(
        self, batch_status: Callable[[str], int] = lambda _: 200, status: Callable[[str, int], int] = lambda *_: 200
    ) -> None:
        self.batch_status, self.status = batch_status, status
        self.requests: list[Request] = []

    async def send(self, request: Request) -> Response:
        self.requests.append(request)
        await asyncio.sleep(0)
        if request.path != "/v1/batch":
            return Response(200, {}, request.body or b"")
        if not self.batch_status(request.node):
            raise NodeError("it closed the connection")
        responses = [
            {
                "status": self.status(request.node, call["body"]["n"]),
                "headers": {},
                "body": {**call["body"], "code": "x"},
            }
            for call in calls_in(request)
        ]
        headers = {"retry-after": "60"}
        return Response(self.batch_status(request.node), headers, json.dumps({"responses": responses}).encode())

    def call_together(self, bearers: tuple[str | None, ...] = (None,) * 3, canceled: int | None = None) -> list[Any]:
        """Makes one call for each credential. Returns their bodies, or the types of their errors."""
        client = AsyncClient(nodes=[FIRST, SECOND], api_key="key", timeout=30)

        async def call(number: int, bearer: str | None) -> Any:
            with RequestScope({"x-request-id": str(number)}.get):
                return (await client.request("POST", DATA, {"n": number}, bearer=bearer))["n"]

        async def main() -> list[Any]:
            tasks = [asyncio.create_task(call(*arguments)) for arguments in enumerate(bearers)]
            await asyncio.sleep(0)
            if canceled is not None:
                tasks[canceled].cancel()
            results = await asyncio.gather(*tasks, return_exceptions=True)
            return [result if isinstance(result, int) else type(result) for result in results]

        with patch.object(AsyncSender, "send", self.send):
            return asyncio.run(main())


def calls_in(batch: Request) -> list[Any]:
    return list(json.loads(batch.body or b"")["requests"])


def test_first_call_goes_alone_and_the_rest_of_the_turn_together() -> None:
    nodes = Nodes()
    assert nodes.call_together() == [0, 1, 2]
    alone, batch = nodes.requests
    assert (alone.path, batch.path) == (DATA, "/v1/batch")
    assert batch.headers.keys() == {"Accept", "Authorization", "Content-Type"}
    assert [call["headers"]["x-request-id"] for call in calls_in(batch)] == ["1", "2"]
    assert len({call["headers"]["Idempotency-Key"] for call in calls_in(batch)}) == 2


def test_calls_with_different_credentials_share_no_batch() -> None:
    nodes = Nodes()
    assert nodes.call_together((None, None, "token")) == [0, 1, 2]
    sent = sorted((request.path, request.headers["Authorization"]) for request in nodes.requests)
    assert sent == [(DATA, "Bearer key"), (DATA, "Bearer key"), (DATA, "Bearer token")]


def test_calls_of_a_refused_batch_are_sent_alone() -> None:
    nodes = Nodes(lambda _: 404)
    assert nodes.call_together() == [0, 1, 2]
    _, batch, *alone = nodes.requests
    keys = [call["headers"]["Idempotency-Key"] for call in calls_in(batch)]
    assert [request.headers["Idempotency-Key"] for request in alone] == keys


def test_lost_batch_fails_over_as_a_whole() -> None:
    nodes = Nodes(lambda node: 0 if node == FIRST else 200)
    assert nodes.call_together() == [0, 1, 2]
    _, lost, repeated = nodes.requests
    assert (lost.node, repeated.node, repeated.body) == (FIRST, SECOND, lost.body)


def test_only_calls_without_a_result_fail_over() -> None:
    nodes = Nodes(status=lambda node, number: {1: 200, 2: 401}.get(number, 503 if node == FIRST else 200))
    assert nodes.call_together((None,) * 5) == [0, 1, LoginRequired, 3, 4]
    _, first, second = nodes.requests
    assert (second.node, calls_in(second)) == (SECOND, calls_in(first)[2:])


def test_every_call_fails_if_no_node_takes_its_batch() -> None:
    nodes = Nodes(lambda _: 503)
    assert nodes.call_together() == [0, Unavailable, Unavailable]
    assert len(nodes.requests) == 3


@pytest.mark.parametrize("canceled", range(3))
def test_canceling_a_call_leaves_the_others(canceled: int) -> None:
    expected = [asyncio.CancelledError if index == canceled else index for index in range(3)]
    assert Nodes().call_together(canceled=canceled) == expected


def test_each_caller_gets_its_own_session_or_error(cluster: Cluster) -> None:
    users = [f"batch-{index}" for index in range(100)]

    async def main() -> list[Any]:
        async with AsyncClient(nodes=cluster.urls, api_key=cluster.key) as client:
            logins = await asyncio.gather(*map(client.start, users))
            await client.revoke(user_id=users[-1])
            checks = (client.authenticate(session_token=login["session_token"]) for login in logins)
            return list(await asyncio.gather(*checks, return_exceptions=True))

    *results, error = asyncio.run(main())
    assert [result["session"]["user_id"] for result in results] == users[:-1]
    assert isinstance(error, LoginRequired)
    assert error.code == "session_revoked"
