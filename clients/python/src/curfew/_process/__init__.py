"""Per-process state, and the hook for the fake cluster in tests."""

import contextvars
import os
import sys
import threading
from collections.abc import Callable
from typing import Any, Protocol


class FakeCluster(Protocol):
    """What clients and verifiers need from a fake cluster.

    ``Call``, ``Settings``, and ``Feed`` are typed as ``Any``, because their modules import this one.
    """

    def answer(self, call: Any, body: bytes | None, audience: str) -> Any:
        """Returns the response body for an API call."""

    def open_feed(self, settings: Any) -> Any:
        """Returns the ``Feed`` for a new verifier."""


fake_cluster: FakeCluster | None = None
"""Set by :mod:`curfew.testing`. While it is set, clients and verifiers use it instead of the nodes."""


class PerProcess[T]:
    """A value that is created lazily, once per process and, by default, once per fake cluster.

    It compares process IDs because uWSGI forks without running Python's fork hooks. It uses no lock, because a fork
    could copy a held lock. As a result, ``factory`` may run twice and must not start anything.
    """

    def __init__(self, factory: Callable[[], T], *, per_fake: bool = True) -> None:
        self._per_fake = per_fake
        self._factory = factory
        self._values: dict[object, T] = {}

    def get(self) -> T:
        key = (self._per_fake and fake_cluster) or os.getpid()
        value = self._values.get(key)
        if value is None:
            value = self._values.setdefault(key, self._factory())
            for stale_key in set(self._values) - {key, os.getpid()}:
                self._values.pop(stale_key, None)
        return value

    def take(self) -> T | None:
        """Removes and returns this process's value. The next :meth:`get` creates a new one."""
        return self._values.pop(os.getpid(), None)

    def values(self) -> list[T]:
        """Returns all existing values, including any inherited from the parent process."""
        return list(self._values.values())


def start_thread(name: str, run: Callable[[], object]) -> threading.Thread:
    """Starts a daemon thread. On free-threaded Python, it would by default keep the context of the current request."""
    thread = threading.Thread(target=run, name=name, daemon=True, context=contextvars.Context())
    thread.start()
    return thread


def is_lambda() -> bool:
    """Whether this is AWS Lambda, which can follow the feed while a function is running."""
    return bool(os.environ.get("AWS_LAMBDA_FUNCTION_NAME"))


def is_serverless() -> bool:
    """Detects AWS Lambda, which freezes threads between requests, and Cloudflare Workers, which has no threads."""
    return is_lambda() or sys.platform == "emscripten"


def _uwsgi() -> Any:
    module = sys.modules.get("uwsgi")
    return module if hasattr(module, "worker_id") else None


def is_uwsgi_master() -> bool:
    """Whether uWSGI will fork its workers from this process.

    If so, no other thread may run. uWSGI 2.0.21 forks without holding the interpreter lock, so if another thread holds
    the lock at that time, the worker waits for it forever.
    """
    uwsgi = _uwsgi()
    if uwsgi is None or uwsgi.worker_id() != 0:
        return False
    return not any(getattr(uwsgi, name, bool)() for name in ("mule_id", "i_am_the_spooler"))


def can_run_threads() -> bool:
    """Without ``--enable-threads``, uWSGI doesn't run background threads between requests."""
    return _uwsgi() is None or bool(getattr(_uwsgi(), "has_threads", False))


def may_start_threads_at_fork() -> bool:
    """uWSGI, gevent, and eventlet workers are set up after the fork hooks run. The last two patch threads and TLS."""
    return _uwsgi() is None and sys.modules.keys().isdisjoint({"gevent", "eventlet"})
