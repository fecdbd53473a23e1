"""Internal. Lets the package's logic call the nodes from either a thread or an event loop.

The logic is written once, as coroutines. Under asyncio, they await an :class:`~curfew.AsyncClient`. In a thread,
:func:`run` drives the same coroutines, and each call blocks.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Future
from typing import Any, Protocol

from .._calls import Call
from .._process import PerProcess
from ..client import AsyncClient, Client
from ..errors import Unavailable
from ..settings import SettingsOptions


class Nodes(Protocol):
    """Access to the cluster, either blocking or asynchronous."""

    @property
    def client(self) -> AsyncClient:
        """The API client."""
        ...

    async def coalesce[T](self, key: bytes, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Runs ``work``, or joins a concurrent call with the same key."""
        ...

    async def sleep(self, seconds: float) -> None:
        """Pauses the request."""
        ...


def run[T](steps: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that only makes blocking calls and therefore never suspends."""
    try:
        steps.send(None)
    except StopIteration as done:
        return done.value  # type: ignore[no-any-return]
    steps.close()
    raise RuntimeError("this operation requires an event loop")


class CallCoalescer:
    """Coalesces concurrent calls for the same session across threads and event loops."""

    def __init__(self, *, is_enabled: bool = True) -> None:
        self._is_enabled = is_enabled
        self._in_flight: PerProcess[dict[bytes, Future[Any]]] = PerProcess(dict)

    def join(self, key: bytes) -> tuple[Future[Any], bool]:
        """Returns the shared future, and whether the caller must do the work."""
        candidate: Future[Any] = Future()
        candidate.set_running_or_notify_cancel()
        future = self._in_flight.get().setdefault(key, candidate) if self._is_enabled else candidate
        return future, future is candidate

    def complete(self, key: bytes, future: Future[Any], result: Any, error: BaseException | None) -> None:
        """Delivers the result to all waiters."""
        self._in_flight.get().pop(key, None)
        if error is None:
            future.set_result(result)
        elif isinstance(error, Exception):
            future.set_exception(error)
        else:
            future.set_exception(Unavailable("the request that was calling a node was canceled", code="cancelled"))


class _BlockingClient(AsyncClient):
    """Wraps a client in coroutines that block instead of suspending."""

    def __init__(self, client: Client) -> None:
        self._client = client

    async def _call(self, call: Call) -> Any:
        return self._client._call(call)


class BlockingNodes:
    """Cluster access for threads."""

    def __init__(self, coalescer: CallCoalescer, options: SettingsOptions) -> None:
        self._coalescer = coalescer
        client = Client(**options)
        self.client = _BlockingClient(client)
        self.close = client.close

    async def sleep(self, seconds: float) -> None:
        """Blocks the thread."""
        time.sleep(seconds)  # noqa: ASYNC251

    async def coalesce[T](self, key: bytes, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """See :meth:`Nodes.coalesce`."""
        future, is_first = self._coalescer.join(key)
        if is_first:
            result = None
            error = None
            try:
                result = run(work())
            except BaseException as raised:
                error = raised
                raise
            finally:
                self._coalescer.complete(key, future, result, error)
        return future.result()  # type: ignore[no-any-return]


class AsyncNodes:
    """Cluster access for asyncio. Event loops may share it."""

    def __init__(self, coalescer: CallCoalescer, options: SettingsOptions) -> None:
        self._coalescer = coalescer
        self._tasks = set[asyncio.Task[None]]()
        self.client = AsyncClient(**options)

    async def sleep(self, seconds: float) -> None:
        """Suspends the task."""
        await asyncio.sleep(seconds)

    async def coalesce[T](self, key: bytes, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """See :meth:`Nodes.coalesce`."""
        future, is_first = self._coalescer.join(key)
        if is_first:
            # Use a separate task, so that other requests still get the result if this one is canceled.
            task = asyncio.create_task(self._run_and_publish(key, future, work))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        return await asyncio.wrap_future(future)  # type: ignore[no-any-return]

    async def _run_and_publish(self, key: bytes, future: Future[Any], work: Callable[[], Awaitable[Any]]) -> None:
        result = None
        error = None
        try:
            result = await work()
        except BaseException as raised:
            error = raised
            if not isinstance(raised, Exception):
                raise
        finally:
            self._coalescer.complete(key, future, result, error)
