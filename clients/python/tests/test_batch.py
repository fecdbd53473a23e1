"""Concurrent asyncio calls share one request."""

import asyncio
import json
from typing import Any

import pytest
from cluster import Cluster

from curfew import AsyncClient, LoginRequired
from curfew._batch import Batcher
from curfew._http import NodeError, Request, Response

DATA = "/v1/sessions/data"


class Node:
    """Responds to each call with its own body, unless `batch_status` or `is_lost` says otherwise."""

    def __init__(self, batch_status: int = 200, *, is_lost: bool = False) -> None:
        self.batch_status, self.is_lost = batch_status, is_lost
        self.requests: list[Request] = []

    async def send(self, request: Request) -> Response:
        self.requests.append(request)
        await asyncio.sleep(0)
        if request.path != "/v1/batch":
            return Response(200, {}, request.body or b"")
        if self.is_lost:
            raise NodeError("it closed the connection")
        calls = json.loads(request.body or b"")["requests"]
        responses = [{"status": 200, "headers": call["headers"], "body": call["body"]} for call in calls]
        return Response(self.batch_status, {}, json.dumps({"responses": responses}).encode())

    def call_together(self, keys: str = "aaa", canceled: int | None = None) -> list[Any]:
        """Makes one call for each API key. Returns their bodies, or the types of their errors."""

        async def main() -> list[Any]:
            batcher = Batcher(self.send)
            tasks = [asyncio.create_task(batcher.send(write(index, key))) for index, key in enumerate(keys)]
            await asyncio.sleep(0)
            if canceled is not None:
                tasks[canceled].cancel()
            results = await asyncio.gather(*tasks, return_exceptions=True)
            return [result.json()["n"] if isinstance(result, Response) else type(result) for result in results]

        return asyncio.run(main())


def write(number: int, key: str) -> Request:
    headers = {"Authorization": key, "Accept": "*/*", "Content-Type": "application/json"}
    return Request("POST", "node", DATA, {**headers, "Idempotency-Key": str(number)}, b'{"n": %d}' % number)


def test_first_call_goes_alone_and_the_rest_of_the_turn_together() -> None:
    node = Node()
    assert node.call_together() == [0, 1, 2]
    alone, batch = node.requests
    assert (alone.path, batch.path) == (DATA, "/v1/batch")
    calls = json.loads(batch.body or b"")["requests"]
    assert [call["headers"] for call in calls] == [{"Idempotency-Key": "1"}, {"Idempotency-Key": "2"}]


def test_calls_with_different_keys_share_no_batch() -> None:
    node = Node()
    assert node.call_together("aab") == [0, 1, 2]
    assert [(request.path, request.headers["Authorization"]) for request in node.requests] == [
        (DATA, key) for key in "aab"
    ]


def test_calls_of_a_refused_batch_are_sent_alone() -> None:
    node = Node(404)
    assert node.call_together() == [0, 1, 2]
    assert [request.headers.get("Idempotency-Key") for request in node.requests] == ["0", None, "1", "2"]


def test_every_call_of_a_lost_batch_fails() -> None:
    assert Node(is_lost=True).call_together() == [0, NodeError, NodeError]


@pytest.mark.parametrize("canceled", range(3))
def test_canceling_a_call_leaves_the_others(canceled: int) -> None:
    expected = [asyncio.CancelledError if index == canceled else index for index in range(3)]
    assert Node().call_together(canceled=canceled) == expected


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
