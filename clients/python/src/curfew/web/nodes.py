"""Internal. Lets the package's logic call the nodes from a thread, from an event loop, or in the background.

The logic is written once, as coroutines. Under asyncio, they await an :class:`~curfew.AsyncClient`. In a thread,
:func:`run` drives the same coroutines, and each call blocks.
"""

import asyncio
import logging
import threading
from collections import deque
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from typing import Any

from .. import _process
from .._calls import Steps as Steps
from .._calls import run as run
from .._circuit_breaker import CircuitBreaker
from .._request_scope import RequestScope, trace_headers
from ..client import AsyncClient, Client
from ..errors import Unavailable

THREADS_MAX = 8
QUEUE_MAX = 10_000
log = logging.getLogger("curfew")


class Nodes:
    """Cluster access for asyncio. Event loops may share it."""

    def __init__(self, client: AsyncClient, breaker: _process.PerProcess[CircuitBreaker]) -> None:
        self.client, self.sleep = client, client._nodes.sleep
        self._breaker = breaker
        self._tasks = set[asyncio.Task[None]]()

    def check[T](self, call: Steps[T]) -> Awaitable[T]:
        """Makes a call whose failure shows an outage."""
        return self._breaker.get().guard(call, self.sleep)

    def write[T](self, call: Steps[T]) -> Awaitable[T]:
        """Makes a call that fails early during a known outage."""
        return self._breaker.get().guard_write(call, self.sleep)

    async def coalesce[T](self, calls: dict[Any, Future[Any]], key: object, work: Callable[[], Awaitable[T]]) -> T:
        """Runs ``work``, or joins the call with the same key in any thread or event loop."""
        own = Future[T]()
        own.set_running_or_notify_cancel()

        async def publish() -> None:
            try:
                try:
                    result = await work()
                finally:
                    del calls[key]
                own.set_result(result)
            except Exception as error:
                own.set_exception(error)
            except BaseException:
                own.set_exception(Unavailable("the request that was calling a node was canceled", code="cancelled"))
                raise

        future: Future[T] = calls.setdefault(key, own)
        await self._wait(future, publish() if future is own else None)
        return future.result()

    async def _wait(self, future: Future[Any], work: Steps[None] | None) -> None:
        if work is None:
            await asyncio.wrap_future(future)
            return
        # In a separate task, the work continues for the other requests if this one is canceled.
        self._tasks.add(task := asyncio.create_task(work))
        task.add_done_callback(self._tasks.discard)
        await asyncio.shield(task)


class _BlockingClient(AsyncClient):
    """Wraps a client in coroutines that block instead of suspending."""

    def __init__(self, client: Client) -> None:
        self._nodes, self._send = client._nodes, client._nodes.send


class BlockingNodes(Nodes):
    """Cluster access for threads."""

    def __init__(self, client: Client, breaker: _process.PerProcess[CircuitBreaker]) -> None:
        super().__init__(_BlockingClient(client), breaker)
        self.blocking_client, self.close = client, client.close

    async def _wait(self, future: Future[Any], work: Steps[None] | None) -> None:
        if work is not None:
            await work


class BackgroundCalls:
    """Runs calls that no request waits for. It uses threads, because a request's event loop may end with the request.

    Unlike those of a ``ThreadPoolExecutor``, the threads exit when they are idle and never delay a shutdown.
    """

    def __init__(self, nodes: BlockingNodes) -> None:
        self._nodes = nodes
        # A serverless platform would freeze the threads, and a test may remove its fake cluster before they run.
        self._has_threads = not (_process.is_serverless() or _process.fake_cluster)
        self._queue: deque[tuple[Callable[[Nodes], Steps[None]], dict[str, str]]] = deque(maxlen=QUEUE_MAX)
        self._lock = threading.Lock()
        self._thread_count = 0

    async def submit(self, request_nodes: Nodes, call: Callable[[Nodes], Steps[None]]) -> None:
        """Queues a call, or makes it right away if threads cannot be used."""
        if not self._has_threads:
            await call(request_nodes)
            return
        with self._lock:
            self._queue.append((call, trace_headers()))
            if self._thread_count < THREADS_MAX:
                self._thread_count += start_renewals(self._drain)

    def _drain(self) -> None:
        while True:
            with self._lock:
                if not self._queue:
                    self._thread_count -= 1
                    return
                call, headers = self._queue.popleft()
            try:
                with RequestScope(headers.get, is_ordered=False):
                    run(call(self._nodes))
            except Exception:
                log.exception("cannot renew a session in the background")


def start_renewals(work: Callable[[], None]) -> bool:
    """Returns whether the thread has started. If not, requests renew their own JWTs."""
    try:
        _process.start_thread("curfew-renewal", work)
    except RuntimeError:
        log.exception("cannot start a thread to renew sessions")
        return False
    return True
