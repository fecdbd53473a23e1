"""Opens a TCP connection before a deadline. The system's resolver has no timeout, so it runs in another thread."""

import contextlib
import ipaddress
import socket
import time
from concurrent.futures import Future
from typing import Any

from ._process import PerProcess, start_thread

_lookups: PerProcess[dict[tuple[str, int], Future[Any]]] = PerProcess(dict, per_fake=False)
"""The lookups in progress. Callers share them, so a stalled DNS server holds one thread for each host."""


def connect(node: tuple[str, int], deadline: float, attempt_seconds_max: float) -> socket.socket:
    """Tries each of the host's addresses. Raises ``TimeoutError`` at the deadline, which is a monotonic time."""
    error = OSError("the host has no address")
    for family, kind, protocol, _, address in _resolve(*node, deadline):
        connection = None
        try:
            connection = socket.socket(family, kind, protocol)
            connection.settimeout(min(seconds_until(deadline), attempt_seconds_max))
            connection.connect(address)
        except OSError as raised:
            error = raised
            if connection is not None:
                connection.close()
        else:
            return connection
    raise error


def seconds_until(deadline: float) -> float:
    """Never returns 0, which would make a socket nonblocking."""
    return max(deadline - time.monotonic(), 0.001)


def _resolve(host: str, port: int, deadline: float) -> Any:
    with contextlib.suppress(ValueError):  # Only a name needs a lookup.
        return socket.getaddrinfo(str(ipaddress.ip_address(host)), port, type=socket.SOCK_STREAM)
    own = Future[Any]()
    if (future := _lookups.get().setdefault((host, port), own)) is own:
        try:
            start_thread("curfew-resolver", lambda: _look_up(host, port, own))
        except RuntimeError:  # The platform has no threads, or Python is shutting down.
            _look_up(host, port, own)
    return future.result(seconds_until(deadline))


def _look_up(host: str, port: int, future: Future[Any]) -> None:
    try:
        future.set_result(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM))
    except (OSError, UnicodeError) as error:
        future.set_exception(OSError(str(error)))
    finally:
        _lookups.get().pop((host, port), None)
