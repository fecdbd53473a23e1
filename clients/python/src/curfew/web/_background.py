"""Runs calls to the nodes that no request waits for."""

import logging
import threading
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any

from .. import _process
from .._tracing import trace_headers, traced
from .nodes import BlockingNodes, Nodes, run

Call = Callable[[Nodes], Coroutine[Any, Any, None]]

THREADS_MAX = 8
QUEUE_MAX = 10_000


class BackgroundCalls:
    """Uses threads even under asyncio, because a request's event loop may end with the request.

    Unlike those of a ``ThreadPoolExecutor``, the threads exit when they are idle and never delay a shutdown.
    """

    def __init__(self, nodes: BlockingNodes | None) -> None:
        # A serverless platform would freeze the threads, and a test may remove its fake cluster before they run.
        self._nodes = None if _process.is_serverless() or _process.fake_cluster else nodes
        self._queue: deque[tuple[Call, dict[str, str]]] = deque(maxlen=QUEUE_MAX)
        self._lock = threading.Lock()
        self._thread_count = 0

    async def submit(self, request_nodes: Nodes, call: Call) -> None:
        """Queues a call, or makes it right away if threads cannot be used."""
        if self._nodes is None:
            await call(request_nodes)
            return
        with self._lock:
            self._queue.append((call, trace_headers()))
            if self._thread_count == THREADS_MAX:
                return
            self._thread_count += 1
        try:
            threading.Thread(target=self._drain, args=(self._nodes,), name="curfew-renewal", daemon=True).start()
        except RuntimeError:
            with self._lock:
                self._thread_count -= 1
            logging.getLogger("curfew").exception("cannot start a thread to renew sessions")

    def _drain(self, nodes: Nodes) -> None:
        while True:
            with self._lock:
                if not self._queue:
                    self._thread_count -= 1
                    return
                call, headers = self._queue.popleft()
            try:
                with traced(headers.get):
                    run(call(nodes))
            except Exception:
                logging.getLogger("curfew").exception("cannot renew a session in the background")
