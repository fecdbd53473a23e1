"""Resets the TCP connection of a response.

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

if TYPE_CHECKING:
    from collections.abc import Mapping

_NO_LINGER = struct.pack("ii", 1, 0)
_NOT_THIS_SERVER = (AttributeError, KeyError, OSError, ValueError)


def reset_wsgi(environ: Mapping[str, Any]) -> None:
    """Resets the connection of gunicorn, uWSGI, or the development server of Flask or Django."""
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
    """Has uvicorn reset the connection when it closes it. Middleware hides the connection, but not its task."""
    if scope.get("http_version") != "1.0":
        return
    with contextlib.suppress(RuntimeError, *_NOT_THIS_SERVER):
        for task in asyncio.all_tasks():
            frame = getattr(task.get_coro(), "cr_frame", None)
            cycle = frame.f_locals["self"] if frame and frame.f_code.co_name == "run_asgi" else None
            # Each connection has an object of its own for this address.
            if cycle is not None and cycle.scope["server"] is scope["server"]:
                cycle.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)


def _descriptor(environ: Mapping[str, Any]) -> int:
    if "uwsgi.version" in environ:
        return int(sys.modules["uwsgi"].connection_fd())
    connection = environ.get("gunicorn.socket") or environ.get("werkzeug.socket")
    if connection is None and str(environ.get("SERVER_SOFTWARE")).startswith("WSGIServer/"):
        connection = getattr(environ["wsgi.input"], "_read", None).__self__  # type: ignore[union-attr]
    return int(connection.fileno())  # type: ignore[union-attr]
