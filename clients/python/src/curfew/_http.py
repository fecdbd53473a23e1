"""Sends requests to one node. This is the only module that uses httpx.

It uses httpx transports rather than clients, because transports don't follow redirects, store cookies, read proxy
environment variables, or log URLs.
"""

from __future__ import annotations

import asyncio
import contextlib
import encodings.idna  # noqa: F401 - see Sender
import functools
import ssl
import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

import httpx

from ._credentials import Reloadable
from ._process import PerProcess
from ._process.forks import enter_openssl, leave_openssl

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Mapping

CONNECT_SECONDS_MAX = 1.0
BODY_MAX = 16 * 1024 * 1024
KEEP_ALIVE_SECONDS = 30.0
KEEP_ALIVE_MAX = 20


class NodeError(Exception):
    """A node did not return a complete response. The request may still have been applied."""


@dataclass(frozen=True)
class Request:
    method: str
    url: str
    headers: Mapping[str, str] = field(repr=False)
    body: bytes | None = field(default=None, repr=False)
    timeout: float = 3.0
    """The timeout for the complete response, in seconds."""

    def build(self) -> httpx.Request:
        connect = min(self.timeout, CONNECT_SECONDS_MAX)
        timeout = httpx.Timeout(self.timeout, connect=connect).as_dict()
        return httpx.Request(
            self.method, self.url, headers=self.headers, content=self.body, extensions={"timeout": timeout}
        )


class Response(NamedTuple):
    status: int
    headers: Mapping[str, str]
    body: bytes


class _BodyBuffer:
    """Collects a response body, enforcing the size limit and the deadline."""

    def __init__(self, timeout: float) -> None:
        self._deadline = time.monotonic() + timeout
        self._chunks: list[bytes] = []
        self._size = 0

    def add(self, chunk: bytes) -> None:
        self._chunks.append(chunk)
        self._size += len(chunk)
        if self._size > BODY_MAX:
            raise NodeError("the response is too long")
        if time.monotonic() > self._deadline:
            raise NodeError("the response took too long")

    def join(self) -> bytes:
        return b"".join(self._chunks)


class Sender:
    """Sends requests from threads.

    A request never imports a module, because a process forked during the import would wait forever for its lock.
    """

    def __init__(self, context: Callable[[], ssl.SSLContext], ca: Reloadable[str | None] | None = None) -> None:
        _preload_transport_modules()
        self._context = context
        self._ca = ca or Reloadable(None)
        # A running verifier keeps sending while a fake cluster is active, and `close` must find those connections.
        self._transports: PerProcess[dict[str | None, httpx.HTTPTransport]] = PerProcess(dict, per_fake=False)
        """Keyed by CA. After the CA changes, other threads may still be using the previous transport."""

    def send(self, request: Request) -> Response:
        """Returns the response, or raises :class:`NodeError`."""
        body = _BodyBuffer(request.timeout)
        try:
            response = self._handle(request.build())
            try:
                for chunk in response.iter_raw():
                    body.add(chunk)
            finally:
                response.close()
        except httpx.TransportError as error:
            raise NodeError(_reason(error)) from None
        return Response(response.status_code, response.headers, body.join())

    def open(self, request: Request) -> httpx.Response:
        """Returns a streaming response. The request's timeout applies to the wait for the headers."""
        httpx_request = request.build()
        try:
            response = self._handle(httpx_request)
        except httpx.TransportError as error:
            raise NodeError(_reason(error)) from None
        response.request = httpx_request
        return response

    def close(self) -> None:
        """Closes the connections. A later request opens new ones."""
        for transport in list((self._transports.take() or {}).values()):
            transport.close()

    def _handle(self, request: httpx.Request) -> httpx.Response:
        request.extensions["trace"] = _block_forks_during_handshake
        ca = self._ca.value
        transports = self._transports.get()
        transport = transports.get(ca) or transports.setdefault(ca, _make_transport(self._context))
        try:
            return transport.handle_request(request)
        except httpx.ConnectError as error:
            if not (_is_untrusted(error) and self._ca.reload(ca)):
                raise
        finally:
            leave_openssl()  # Not earlier, because TLS 1.3 session tickets arrive just before the first response.
        return self._handle(request)


def _is_untrusted(error: httpx.TransportError) -> bool:
    return "CERTIFICATE_VERIFY_FAILED" in str(error)


def _make_transport(context: Callable[[], ssl.SSLContext]) -> httpx.HTTPTransport:
    enter_openssl()
    try:
        return httpx.HTTPTransport(context(), limits=_LIMITS)
    finally:
        leave_openssl()


def _block_forks_during_handshake(event: str, _details: object) -> None:
    if event == "connection.start_tls.started":
        enter_openssl()


@functools.cache
def _preload_transport_modules() -> None:
    httpx.HTTPTransport(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)).close()


class _LoopConnections(NamedTuple):
    idle: dict[str | None, list[httpx.AsyncHTTPTransport]]
    """The transports that no request is using, by CA."""
    closer: AsyncGenerator[None, None]


async def _close_with_loop(idle: dict[str | None, list[httpx.AsyncHTTPTransport]]) -> AsyncGenerator[None, None]:
    """Closes the transports at loop shutdown. Loops have no shutdown hook, but they do close started generators."""
    try:
        yield
    finally:
        while idle:
            for transport in idle.popitem()[1]:
                await transport.aclose()


class AsyncSender:
    """Sends requests from asyncio. Each event loop has separate connections, which close with the loop."""

    def __init__(self, context: Callable[[], ssl.SSLContext], ca: Reloadable[str | None]) -> None:
        self._context = context
        self._ca = ca
        self._loops: PerProcess[dict[asyncio.AbstractEventLoop, _LoopConnections]] = PerProcess(dict)

    async def send(self, request: Request) -> Response:
        """Returns the response, or raises :class:`NodeError`."""
        ca = self._ca.value
        try:
            async with self._borrow_transport(ca) as transport:
                body = _BodyBuffer(request.timeout)
                response = await transport.handle_async_request(request.build())
                try:
                    async for chunk in response.aiter_raw():
                        body.add(chunk)
                finally:
                    await response.aclose()
        except httpx.TransportError as error:
            if _is_untrusted(error) and self._ca.reload(ca):
                return await self.send(request)
            raise NodeError(_reason(error)) from None
        return Response(response.status_code, response.headers, body.join())

    async def aclose(self) -> None:
        """Closes the connections of this event loop."""
        if connections := self._loops.get().pop(asyncio.get_running_loop(), None):
            await connections.closer.aclose()

    @contextlib.asynccontextmanager
    async def _borrow_transport(self, ca: str | None) -> AsyncIterator[httpx.AsyncHTTPTransport]:
        """Gives a request exclusive use of a transport.

        A shared transport offers one idle connection to all waiting requests, so a request can keep losing the race.
        """
        idle = await self._idle_transports()
        spares = idle.setdefault(ca, [])
        transport = spares.pop() if spares else httpx.AsyncHTTPTransport(self._context(), limits=_LIMITS)
        try:
            yield transport
        finally:
            if ca in idle and len(spares) < KEEP_ALIVE_MAX:
                spares.append(transport)
            else:
                await transport.aclose()

    async def _idle_transports(self) -> dict[str | None, list[httpx.AsyncHTTPTransport]]:
        loop = asyncio.get_running_loop()
        loops = self._loops.get()
        if loop not in loops:
            for closed_loop in [other_loop for other_loop in list(loops) if other_loop.is_closed()]:
                loops.pop(closed_loop, None)
            idle: dict[str | None, list[httpx.AsyncHTTPTransport]] = {}
            loops[loop] = _LoopConnections(idle, _close_with_loop(idle))
            await anext(loops[loop].closer)
        return loops[loop].idle


_LIMITS = httpx.Limits(
    max_connections=None, max_keepalive_connections=KEEP_ALIVE_MAX, keepalive_expiry=KEEP_ALIVE_SECONDS
)


def read(response: httpx.Response, idle_timeout: float) -> Iterator[bytes]:
    """Yields body chunks. Raises :class:`NodeError` if the connection breaks or is idle for too long."""
    # httpx rereads the timeout when it starts reading the body.
    response.request.extensions["timeout"]["read"] = idle_timeout
    try:
        yield from response.iter_raw()
    except httpx.TransportError as error:
        raise NodeError(_reason(error)) from None


def _reason(error: httpx.TransportError) -> str:
    """Describes the error without including the URL."""
    if isinstance(error, httpx.TimeoutException):
        return "it did not respond in time"
    return str(error) or type(error).__name__
