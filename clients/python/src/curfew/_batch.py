"""Sends the session reads, or the session writes, of one turn of the event loop as one request."""

import asyncio
import functools
import json
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace

from ._http import NodeError, Request, Response
from ._process import PerProcess

Queue = list[tuple[Request, asyncio.Future[Response | NodeError | None]]]
"""A result of ``None`` tells the caller to send its request alone."""

PATHS = ("/v1/sessions/authenticate", "/v1/sessions/data")
CALLS_MAX = 16
"""The node works on a full batch while this process fills the next one."""
BODY_MAX_BYTES = 64 * 1024
SHARED_HEADERS = ("Authorization", "Accept", "Content-Type")


class Batcher:
    """A request waits for the end of the turn only if another one is in flight."""

    def __init__(self, send: Callable[[Request], Awaitable[Response]]) -> None:
        self._send_alone = send
        self._queues: PerProcess[dict[object, Queue]] = PerProcess(dict)
        self._in_flight: set[object] = set()
        self._tasks = set[asyncio.Task[list[Response]]]()

    async def send(self, request: Request) -> Response:
        """Returns the response, or raises :class:`NodeError`."""
        is_small = request.body is not None and len(request.body) <= BODY_MAX_BYTES
        if request.method != "POST" or request.path not in PATHS or not is_small:
            return await self._send_alone(request)
        started = time.monotonic()
        self._in_flight.add(this := object())
        try:
            result = await self._enqueue(request) if len(self._in_flight) > 1 else None
            if isinstance(result, NodeError):
                raise NodeError(*result.args)
            timeout = max(request.timeout - (time.monotonic() - started), 0.001)
            return result or await self._send_alone(replace(request, timeout=timeout))
        finally:
            self._in_flight.remove(this)

    def _enqueue(self, request: Request) -> asyncio.Future[Response | NodeError | None]:
        loop = asyncio.get_running_loop()
        # Calls share a batch only if their timeouts are about equal.
        key = (loop, request.node, request.path, round(request.timeout, 1), request.headers["Authorization"])
        queues = self._queues.get()
        if key not in queues:
            queues[key] = []
            loop.call_soon(self._flush, key)
        future: asyncio.Future[Response | NodeError | None] = loop.create_future()
        queues[key].append((request, future))
        return future

    def _flush(self, key: object) -> None:
        """Sends each batch from its own task, so that canceling one call doesn't affect the others."""
        queue = self._queues.get().pop(key)
        for start in range(0, len(queue), CALLS_MAX):
            batch = queue[start : start + CALLS_MAX]
            self._tasks.add(task := asyncio.create_task(self._send_together([request for request, _ in batch])))
            task.add_done_callback(functools.partial(self._deliver, batch))

    def _deliver(self, batch: Queue, task: asyncio.Task[list[Response]]) -> None:
        self._tasks.discard(task)
        error = None if task.cancelled() else task.exception()
        responses = [] if task.cancelled() or error else task.result()
        for index, (_, future) in enumerate(batch):
            if not future.done():
                future.set_result(responses[index] if responses else error if isinstance(error, NodeError) else None)

    async def _send_together(self, requests: list[Request]) -> list[Response]:
        """Returns nothing if the batch is refused, so that each call gets its own result or error."""
        if len(requests) == 1:
            return []
        headers = {name: requests[0].headers[name] for name in SHARED_HEADERS}
        body = b'{"requests":[%b]}' % b",".join(map(_encode, requests))
        response = await self._send_alone(replace(requests[0], path="/v1/batch", headers=headers, body=body))
        match response.json():
            case {"responses": [*items]} if response.status == 200 and len(items) == len(requests):
                return [Response(item["status"], item["headers"], b"", item["body"]) for item in items]
        return []


def _encode(request: Request) -> bytes:
    own = json.dumps({name: value for name, value in request.headers.items() if name not in SHARED_HEADERS})
    return b'{"path":"%b","headers":%b,"body":%b}' % (request.path.encode(), own.encode(), request.body or b"")
