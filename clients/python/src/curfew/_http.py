"""Sends requests to one node, with ``http.client`` from threads and with aiohttp from asyncio.

Neither sender follows redirects, stores cookies, reads proxy environment variables, or logs URLs.
"""

import asyncio
import contextlib
import encodings.idna  # noqa: F401 - see Sender
import http.client
import json
import math
import re
import socket
import ssl
import time
import weakref
from collections.abc import AsyncGenerator, Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import aiohttp
from yarl import URL

from ._connect import connect, seconds_until
from ._credentials import Reloadable
from ._process import PerProcess
from ._process.forks import enter_openssl, leave_openssl

CONNECT_SECONDS_MAX = 1.0
BODY_MAX = 64 * 1024 * 1024
CHUNK_BYTES_MAX = 64 * 1024
TIMEOUT_PRECISION_SECONDS = 0.01
KEEP_ALIVE_SECONDS = 30.0
KEEP_ALIVE_MAX = 20
_USUAL_HEAD = re.compile(rb"HTTP/1\.1 (20[014]) .*\r\n((?:(?!connection:|transfer-encoding:)[a-z-]+: .*\r\n)*)\r\n")
_HEADER = re.compile("([a-z-]+): (.*)\r\n")
_LENGTH = re.compile("[0-9]{1,18}")
_CLOSED_ERRORS = (ConnectionError, ssl.SSLError)
"""gevent reports a closed TLS connection as a plain ``SSLError``."""


class NodeError(Exception):
    """A node did not return a complete response. The request may still have been applied."""


@dataclass(slots=True)
class Request:
    method: str
    node: str
    path: str
    """The path with the query string, percent-encoded."""
    headers: Mapping[str, str] = field(repr=False)
    body: bytes | None = field(default=None, repr=False)
    timeout: float = 3.0
    """The timeout for the complete response, in seconds."""


class Response(NamedTuple):
    status: int
    headers: Mapping[str, str] | http.client.HTTPMessage
    body: bytes
    parsed: Any = None
    """The body of a response that arrived in a batch."""

    def json(self) -> Any:
        """Returns ``None`` if the body is not JSON."""
        try:
            return json.loads(self.body) if self.body else self.parsed
        except ValueError:
            return None


class _BodyBuffer:
    """Collects a response body, enforcing the size limit and the deadline."""

    def __init__(self, timeout: float) -> None:
        self._deadline = time.monotonic() + timeout
        self.data = bytearray()

    def add(self, chunk: bytes) -> None:
        self.data += chunk
        if len(self.data) > BODY_MAX:
            raise NodeError("the response is too long")
        if time.monotonic() > self._deadline:
            raise NodeError("the response took too long")


class Stream(NamedTuple):
    """A response whose body has not been read yet."""

    response: http.client.HTTPResponse
    connection: http.client.HTTPConnection
    socket: socket.socket
    """The connection forgets its socket if the node announces that it will close it."""

    def read(self) -> Iterator[bytes]:
        """Yields body chunks. Raises :class:`NodeError` if the connection breaks or the socket times out."""
        try:
            while chunk := self.response.read1(CHUNK_BYTES_MAX):
                yield chunk
        except (OSError, http.client.HTTPException) as error:
            raise _node_error(error) from None
        if self.response.length:
            raise NodeError("the response is incomplete")

    def interrupt(self) -> None:
        """Ends a read in another thread."""
        with contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)

    def abandon(self) -> None:
        """Closes the socket in a forked child. :meth:`close` would wait for a lock that the parent's reader held."""
        with contextlib.suppress(OSError):
            socket.close(self.socket.detach())

    def close(self) -> None:
        self.response.close()
        self.connection.close()


class Sender:
    """Sends requests from threads.

    A request never imports a module, because a process forked during the import would wait forever for its lock.
    """

    def __init__(self, context: Callable[[], ssl.SSLContext], ca: Reloadable[str | None] | None = None) -> None:
        self._context = context
        self._ca = ca or Reloadable(None)
        # A running verifier keeps sending while a fake cluster is active, and `close` must find those connections.
        self._idle: PerProcess[dict[str, list[tuple[Stream, float]]]] = PerProcess(dict, per_fake=False)
        """Each node's finished streams, and the time until which their connections can be reused."""

    def send(self, request: Request) -> Response:
        """Returns the response, or raises :class:`NodeError`."""
        body = _BodyBuffer(request.timeout)
        pools = self._idle.get()
        idle = pools.setdefault(request.node, [])
        stream = self.open(request, _take_connection(idle))
        try:
            for chunk in stream.read():
                body.add(chunk)
        except BaseException:
            stream.close()
            raise
        stream.response.close()
        if stream.connection.sock and request.node in pools and len(idle) < KEEP_ALIVE_MAX:
            idle.append((stream, time.monotonic() + KEEP_ALIVE_SECONDS))
        else:
            stream.close()
        return Response(stream.response.status, stream.response.headers, bytes(body.data))

    def open(self, request: Request, reused: http.client.HTTPConnection | None = None) -> Stream:
        """Returns a streaming response. The request's timeout applies to the wait for the headers."""
        ca = self._ca.value
        try:
            return _exchange(reused or self._new_connection(request), request)
        except (OSError, http.client.HTTPException) as error:
            # A node can close an idle connection at any time. Every request is safe to repeat.
            is_stale = reused and isinstance(error, _CLOSED_ERRORS)
            if not (is_stale or (isinstance(error, ssl.SSLCertVerificationError) and self._ca.reload(ca))):
                raise _node_error(error) from None
        finally:
            leave_openssl()  # Not earlier, because TLS 1.3 session tickets arrive just before the first response.
        return self.open(request)

    def close(self) -> None:
        """Closes the connections. A later request opens new ones."""
        pools = self._idle.take()
        while pools:
            idle = pools.popitem()[1]
            while connection := _take_connection(idle):
                connection.close()

    def _new_connection(self, request: Request) -> http.client.HTTPConnection:
        scheme, _, host = request.node.partition("://")
        if scheme == "http":
            connection = http.client.HTTPConnection(host)
        else:
            enter_openssl()
            connection = http.client.HTTPSConnection(host, context=self._context())
        deadline = time.monotonic() + request.timeout
        vars(connection)["_create_connection"] = lambda address, *_: connect(address, deadline, CONNECT_SECONDS_MAX)
        return connection


def _take_connection(idle: list[tuple[Stream, float]]) -> http.client.HTTPConnection | None:
    with contextlib.suppress(IndexError):
        while True:
            stream, expires_at = idle.pop()
            if time.monotonic() < expires_at:
                return stream.connection
            stream.close()
    return None


def _exchange(connection: http.client.HTTPConnection, request: Request) -> Stream:
    """Sends the request in one write, because each system call hands the interpreter to another thread."""
    deadline = time.monotonic() + request.timeout
    try:
        if connection.sock is None:
            connection.connect()
        sock = connection.sock
        if abs((sock.gettimeout() or math.inf) - (timeout := seconds_until(deadline))) > TIMEOUT_PRECISION_SECONDS:
            sock.settimeout(timeout)
        with contextlib.suppress(*_CLOSED_ERRORS):  # A node can reject a request without reading its body.
            sock.sendall(_serialize(request))
        response = (http.client.HTTPResponse if request.method == "HEAD" else _Response)(sock, method=request.method)
    except BaseException:
        connection.close()
        raise
    try:
        response.begin()
    except BaseException:
        Stream(response, connection, sock).close()
        raise
    if response.will_close:
        connection.close()  # The response keeps the socket open until it is closed too.
    return Stream(response, connection, sock)


def _serialize(request: Request) -> bytes:
    body = request.body or b""
    lines = [f"{request.method} {request.path} HTTP/1.1", f"Host: {URL(request.node).host_port_subcomponent}"]
    lines += [f"{name}: {value}" for name, value in request.headers.items()]
    if body or request.method not in ("GET", "HEAD"):
        lines.append(f"Content-Length: {len(body)}")
    if not "".join(lines).isprintable():
        raise ValueError("the request's method, path, or headers contain a control character")
    return "\r\n".join((*lines, "\r\n")).encode() + body


class _Response(http.client.HTTPResponse):
    """Reads a node's usual headers without the ``email`` package, which takes longer than the rest of a call.

    ``http.client`` reads all others, such as those of an error, a chunked body, or a connection that will close.
    """

    def begin(self) -> None:
        head = _USUAL_HEAD.match(self.fp.peek())
        headers: Any = dict(_HEADER.findall(head[2].decode("latin-1"))) if head else {}
        if head is None or not (head[1] == b"204" or _LENGTH.fullmatch(headers.get("content-length", ""))):
            super().begin()
            return
        self.fp.read(head.end())
        self.status, self.headers, self.chunked, self.will_close = int(head[1]), headers, False, False
        self.length = 0 if self.status == 204 else int(headers["content-length"])


class _LoopSession(NamedTuple):
    session: aiohttp.ClientSession
    closer: AsyncGenerator[None]


async def _close_with_loop(session: aiohttp.ClientSession) -> AsyncGenerator[None]:
    """Closes the session at loop shutdown. Loops have no shutdown hook, but they do close started generators."""
    async with session:
        yield


class AsyncSender:
    """Sends requests from asyncio. Each event loop has separate connections, which close with the loop."""

    def __init__(self, context: Callable[[], ssl.SSLContext], ca: Reloadable[str | None]) -> None:
        self._context = context
        self._ca = ca
        self._loops: PerProcess[dict[asyncio.AbstractEventLoop, _LoopSession]] = PerProcess(dict)
        # If the garbage collector found a session together with its closer, aiohttp would log it as unclosed.
        weakref.finalize(self, self._loops.take).atexit = False

    async def send(self, request: Request) -> Response:
        """Returns the response, or raises :class:`NodeError`."""
        ca = self._ca.value
        body = _BodyBuffer(request.timeout)
        timeout = aiohttp.ClientTimeout(request.timeout, sock_connect=CONNECT_SECONDS_MAX, ceil_threshold=float("inf"))
        try:
            async with (await self._session()).request(
                request.method,
                URL(request.node + request.path, encoded=True),
                headers=request.headers,
                data=request.body,
                allow_redirects=False,
                ssl=self._context(),
                timeout=timeout,
            ) as response:
                while chunk := await response.content.readany():
                    body.add(chunk)
        except (OSError, aiohttp.ClientError, aiohttp.http.HttpProcessingError) as error:
            if isinstance(error, aiohttp.ClientConnectorCertificateError) and self._ca.reload(ca):
                return await self.send(request)
            raise _node_error(error) from None
        return Response(response.status, response.headers, bytes(body.data))

    async def aclose(self) -> None:
        """Closes the connections of this event loop."""
        if current := self._loops.get().pop(asyncio.get_running_loop(), None):
            await current.closer.aclose()

    async def _session(self) -> aiohttp.ClientSession:
        loop = asyncio.get_running_loop()
        loops = self._loops.get()
        if loop not in loops or loops[loop].session.closed:
            for closed_loop in [other_loop for other_loop in list(loops) if other_loop.is_closed()]:
                loops.pop(closed_loop, None)
            connector = aiohttp.TCPConnector(
                limit=0, keepalive_timeout=KEEP_ALIVE_SECONDS, use_dns_cache=False, resolver=aiohttp.ThreadedResolver()
            )
            session = aiohttp.ClientSession(
                connector=connector,
                cookie_jar=aiohttp.DummyCookieJar(),
                skip_auto_headers=("Accept", "Accept-Encoding", "Content-Type", "User-Agent"),
                auto_decompress=False,
            )
            loops[loop] = _LoopSession(session, _close_with_loop(session))
            await anext(loops[loop].closer)
        return loops[loop].session


def _node_error(error: BaseException) -> NodeError:
    """Describes the error without including the URL, which aiohttp's own messages contain."""
    if isinstance(error, TimeoutError):
        return NodeError("it did not respond in time")
    cause = (error.__cause__ or error) if isinstance(error, aiohttp.ClientError) else error
    return NodeError((isinstance(cause, OSError) and str(cause)) or type(cause).__name__)
