"""Sends the session reads, or the session writes, of one turn of the event loop as one call."""

import asyncio
import copy
import json
from collections.abc import Awaitable, Callable
from typing import Any

from ._calls import Call, Nodes, PreparedCall, is_retryable, parse_response
from ._http import Response
from ._process import PerProcess
from .errors import ApiKeyRefused, CurfewError, Unavailable

Queue = list[tuple[PreparedCall, asyncio.Future[Any]]]

PATHS = frozenset({"/v1/sessions/authenticate", "/v1/sessions/data", "/v1/sessions/data/read"})
CALLS_MAX = 16
"""The node works on a full batch while this process fills the next one."""
BODY_MAX_BYTES = 64 * 1024
SEND_ALONE = sentinel("SEND_ALONE")
"""The result of a call that a batch can't complete."""


class Batch(PreparedCall):
    """Calls that share one timeout and one failover loop. Each attempt carries those that have no result yet."""

    def __init__(self, queue: Queue) -> None:
        first = queue[0][0]
        self.call = Call("POST", "/v1/batch", is_write=first.call.is_write)
        self.headers, self.scope = {}, None
        self.seconds, self.deadline, self.is_probe = first.seconds, first.deadline, first.is_probe
        self._keep(queue)

    def _keep(self, queue: Queue) -> None:
        self._queue = queue
        self.body = b'{"requests":[%b]}' % b",".join([_encode(call) for call, _ in queue])

    def read(self, response: Response, nodes: Nodes) -> Any:
        """Delivers the results. Returns an error if another node may complete the remaining calls."""
        result = parse_response(response)
        items = result.get("responses") if isinstance(result, dict) else None
        if not isinstance(items, list) or len(items) != len(self._queue):
            return result
        remaining, error = [], None
        for (call, future), item in zip(self._queue, items, strict=True):
            own_response = Response(item["status"], item["headers"], b"", item["body"])
            result = call.read(own_response, nodes)
            if future.done():
                continue
            if not isinstance(result, CurfewError):
                future.set_result(result)
            elif is_retryable(result):
                remaining.append((call, future))
                error = result
            elif isinstance(result, ApiKeyRefused) or result.code == "request_superseded":
                future.set_result(SEND_ALONE)
            else:
                future.set_exception(result)
        if remaining:
            self._keep(remaining)
        return error


class Batcher:
    """A call waits for the end of the turn only if another one is in flight."""

    def __init__(self, send: Callable[[PreparedCall], Awaitable[Any]]) -> None:
        self._send = send
        self._queues: PerProcess[dict[object, Queue]] = PerProcess(dict)
        self._in_flight: set[PreparedCall] = set()
        self._tasks = set[asyncio.Task[None]]()

    async def send(self, prepared: PreparedCall) -> Any:
        """Returns the response body."""
        call, body = prepared.call, prepared.body
        if call.method != "POST" or call.path not in PATHS or call.bearer or not body or len(body) > BODY_MAX_BYTES:
            return await self._send(prepared)
        self._in_flight.add(prepared)
        try:
            result = await self._enqueue(prepared) if len(self._in_flight) > 1 else SEND_ALONE
            return await self._send(prepared) if result is SEND_ALONE else result
        finally:
            self._in_flight.remove(prepared)

    def _enqueue(self, prepared: PreparedCall) -> asyncio.Future[Any]:
        loop = asyncio.get_running_loop()
        # Calls share a batch only if their timeouts are about equal.
        key = (loop, prepared.call.is_write, round(prepared.seconds, 1), prepared.is_probe)
        queues = self._queues.get()
        if key not in queues:
            queues[key] = []
            loop.call_soon(self._flush, key)
        future = loop.create_future()
        queues[key].append((prepared, future))
        return future

    def _flush(self, key: object) -> None:
        """Sends each batch from its own task, so that canceling one call doesn't affect the others."""
        queue = self._queues.get().pop(key)
        for start in range(0, len(queue), CALLS_MAX):
            self._tasks.add(task := asyncio.create_task(self._send_together(queue[start : start + CALLS_MAX])))
            task.add_done_callback(self._tasks.discard)

    async def _send_together(self, queue: Queue) -> None:
        """If the batch is refused, each call gets its own result or error."""
        try:
            if len(queue) > 1:
                await self._send(Batch(queue))
        except CurfewError as error:
            for _, future in queue:
                if isinstance(error, Unavailable) and error.status != 429 and not future.done():
                    future.set_exception(copy.copy(error))
        finally:
            for _, future in queue:
                if not future.done():
                    future.set_result(SEND_ALONE)


def _encode(prepared: PreparedCall) -> bytes:
    headers = json.dumps(prepared.headers).encode() if prepared.headers else b"{}"
    return b'{"path":"%b","headers":%b,"body":%b}' % (prepared.call.path.encode(), headers, prepared.body or b"")
