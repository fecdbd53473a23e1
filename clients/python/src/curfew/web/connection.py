"""Internal. Resets the TCP connection of a response.

A body that is not chunked and has no length ends when its connection closes. This applies to HTTP/1.0, which nginx uses
by default, and always under uWSGI. In that case, only a reset tells the client that the body is incomplete. Neither
WSGI nor ASGI has an API for resets, so this module knows where the common servers keep their sockets.
"""

import asyncio
import contextlib
import os
import socket
import struct
import sys
from collections.abc import Iterator, Mapping
from typing import Any

from .nodes import log
from .request import HTTP_1_0, WEBSOCKET, WebRequest

_NO_LINGER = struct.pack("ii", 1, 0)
_INTROSPECTION_ERRORS = (AttributeError, KeyError, OSError, ValueError)
_TCP = (socket.AF_INET, socket.AF_INET6)


class TruncationWarning:
    """Warns once if an aborted download would look complete under this server."""

    def __init__(self) -> None:
        self._checked_versions: set[str] | None = set()
        if "granian" in sys.modules:
            self._warn("Granian cannot reset a connection")

    def check(self, request: WebRequest) -> None:
        """Checks the first request of each HTTP version, because only a request exposes the server's socket."""
        checked, source = self._checked_versions, request.connection
        if checked is not None and request.http_version not in checked and source:
            checked.add(request.http_version)
            if not _can_abort(request, source):
                self._warn("the SDK cannot find a TCP connection to reset under this server")

    def _warn(self, cause: str) -> None:
        self._checked_versions = None
        problem = "over HTTP/1.0 or uWSGI, a download that is interrupted when its session ends looks complete"
        log.warning("%s, so %s; in nginx set `proxy_http_version 1.1`, or send Content-Length", cause, problem)


def reset(request: WebRequest) -> None:
    """Resets the request's connection, if the server allows it."""
    if source := request.connection:
        (_reset_wsgi if "REQUEST_METHOD" in source else _reset_asgi)(source)


def _can_abort(request: WebRequest, source: Mapping[str, Any]) -> bool:
    """Whether the client could detect an aborted download."""
    if request.method == WEBSOCKET or not (request.http_version in HTTP_1_0 or "uwsgi.version" in source):
        return True
    try:
        if "REQUEST_METHOD" in source:
            is_blocking = os.get_blocking(descriptor := _descriptor(source))
            with socket.socket(fileno=os.dup(descriptor)) as connection:
                os.set_blocking(descriptor, is_blocking)  # Sockets with gevent or a timeout change the mode.
                return os.name == "posix" and connection.family in _TCP
        if "daphne.server" in sys.modules and any(_daphne_requests(source)):
            return bool(request.client)
        return any(transport.get_extra_info("socket").family in _TCP for transport in _transports(source))
    except RuntimeError:  # Django runs this middleware in a thread, from which no task is visible.
        return bool(request.client)
    except _INTROSPECTION_ERRORS:
        return False


def _reset_wsgi(environ: Mapping[str, Any]) -> None:
    """Resets the connection of gunicorn, uWSGI, waitress, or the development server of Flask or Django."""
    if os.name != "posix":
        return
    with contextlib.suppress(*_INTROSPECTION_ERRORS):
        descriptor = _descriptor(environ)
        with socket.socket(fileno=os.dup(descriptor)) as connection:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
        # Swap in a dead socket, because the server would otherwise shut down the connection gracefully.
        placeholder, other_end = socket.socketpair()
        with placeholder, other_end:
            os.dup2(placeholder.fileno(), descriptor, inheritable=False)


def _reset_asgi(scope: Mapping[str, Any]) -> None:
    """Resets the connection of uvicorn, Hypercorn or Daphne. Middleware hides the connection, but not its task."""
    with contextlib.suppress(*_INTROSPECTION_ERRORS):
        # After an error, Daphne leaves a started response open, regardless of the HTTP version.
        for request in _daphne_requests(scope):
            sys.modules["twisted.internet.reactor"].callFromThread(request.transport.abortConnection)
    if scope.get("http_version") not in HTTP_1_0:
        return
    with contextlib.suppress(RuntimeError, *_INTROSPECTION_ERRORS):
        for transport in _transports(scope):
            transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
            transport.abort()


def _transports(scope: Mapping[str, Any]) -> Iterator[Any]:
    """Finds the transport in the request's task. Each connection has its own ``server`` object."""
    for task in asyncio.all_tasks():
        frame = getattr(task.get_coro(), "cr_frame", None)
        if frame is None or not scope["server"]:
            continue
        if frame.f_code.co_name == "run_asgi" and (cycle := frame.f_locals["self"]).scope["server"] is scope["server"]:
            yield cycle.transport
        elif frame.f_code.co_name == "_handle" and frame.f_globals["__name__"].startswith("hypercorn."):
            stream = frame.f_locals["send"].__self__
            if stream.scope["server"] is scope["server"]:
                yield stream.send.__self__.send.__self__.writer.transport


def _daphne_requests(scope: Mapping[str, Any]) -> Iterator[Any]:
    server_class = sys.modules["daphne.server"].Server
    reactor = sys.modules["twisted.internet.reactor"]
    owners = [getattr(timer.func, "__self__", None) for timer in reactor.getDelayedCalls()]
    server = next((owner for owner in owners if isinstance(owner, server_class)), None)
    for request in list(server.connections if server else ()):
        if getattr(request, "clean_headers", None) is scope["headers"]:  # Copies of a scope share this list.
            yield request


def _descriptor(environ: Mapping[str, Any]) -> int:
    if "uwsgi.version" in environ:
        return int(sys.modules["uwsgi"].connection_fd())
    if "waitress.client_disconnected" in environ:
        return int(environ["waitress.client_disconnected"].__self__.socket.fileno())
    connection = environ.get("gunicorn.socket") or environ.get("werkzeug.socket")
    if connection is None and str(environ.get("SERVER_SOFTWARE")).startswith("WSGIServer/"):
        connection = getattr(environ["wsgi.input"], "_read", None).__self__  # type: ignore[union-attr]
    return int(connection.fileno())  # type: ignore[union-attr]
