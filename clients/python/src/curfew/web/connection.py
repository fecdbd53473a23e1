"""Internal. Resets the TCP connection of a response.

A body without chunks and without a length ends when its connection closes. So it is with HTTP/1.0, which nginx speaks
by default, and always under uWSGI. Only a reset then tells the client that the body is not complete. Neither WSGI nor
ASGI has a call for it, so this module knows where the usual servers keep their socket.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import struct
import sys
from typing import TYPE_CHECKING, Any

from .request import HTTP_1_0

if TYPE_CHECKING:
    from collections.abc import Mapping
    from types import FrameType

_NO_LINGER = struct.pack("ii", 1, 0)
_NOT_THIS_SERVER = (AttributeError, KeyError, OSError, ValueError)


def reset_wsgi(environ: Mapping[str, Any]) -> None:
    """Resets the connection of gunicorn, uWSGI, waitress, or the development server of Flask or Django."""
    if os.name != "posix":
        return
    with contextlib.suppress(*_NOT_THIS_SERVER):
        descriptor = _descriptor(environ)
        with socket.socket(fileno=os.dup(descriptor)) as connection:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
        # Servers shut a socket down before they close it, and that is a proper end. So they get a dead one instead.
        dead, other_end = socket.socketpair()
        with dead, other_end:
            os.dup2(dead.fileno(), descriptor, inheritable=False)


def reset_asgi(scope: Mapping[str, Any]) -> None:
    """Resets the connection of uvicorn, Hypercorn or Daphne. Middleware hides the connection, but not its task."""
    with contextlib.suppress(*_NOT_THIS_SERVER):
        _reset_daphne(scope)
    if scope.get("http_version") not in HTTP_1_0:
        return
    with contextlib.suppress(RuntimeError, *_NOT_THIS_SERVER):
        for task in asyncio.all_tasks():
            frame = getattr(task.get_coro(), "cr_frame", None)
            if frame and (transport := _transport(frame, scope)):
                transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
                transport.abort()


def _transport(frame: FrameType, scope: Mapping[str, Any]) -> Any:
    """The connection of this request, if the frame is that of its task."""
    if frame.f_code.co_name == "run_asgi":
        cycle = frame.f_locals["self"]
        # Each connection has an object of its own for this address.
        return cycle.transport if scope["server"] and cycle.scope["server"] is scope["server"] else None
    if frame.f_code.co_name == "_handle" and frame.f_globals["__name__"].startswith("hypercorn."):
        stream = frame.f_locals["send"].__self__
        return stream.send.__self__.send.__self__.writer.transport if _is_of(stream.scope["headers"], scope) else None
    return None


def _reset_daphne(scope: Mapping[str, Any]) -> None:
    """After an error, Daphne leaves a response open that has begun, whatever the version of HTTP is."""
    server_class, reactor = sys.modules["daphne.server"].Server, sys.modules["twisted.internet.reactor"]
    owners = [getattr(timer.func, "__self__", None) for timer in reactor.getDelayedCalls()]
    server = next((it for it in owners if isinstance(it, server_class)), None)
    for request in list(server.connections if server else ()):
        if _is_of(getattr(request, "clean_headers", None), scope):
            reactor.callFromThread(request.transport.abortConnection)


def _is_of(headers: object, scope: Mapping[str, Any]) -> bool:
    """Copies of a scope share its list of headers."""
    return headers is scope["headers"]


def _descriptor(environ: Mapping[str, Any]) -> int:
    if "uwsgi.version" in environ:
        return int(sys.modules["uwsgi"].connection_fd())
    if "waitress.client_disconnected" in environ:
        return int(environ["waitress.client_disconnected"].__self__.socket.fileno())
    connection = environ.get("gunicorn.socket") or environ.get("werkzeug.socket")
    if connection is None and str(environ.get("SERVER_SOFTWARE")).startswith("WSGIServer/"):
        connection = getattr(environ["wsgi.input"], "_read", None).__self__  # type: ignore[union-attr]
    return int(connection.fileno())  # type: ignore[union-attr]
