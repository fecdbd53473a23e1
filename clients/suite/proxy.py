"""The way from one application to one node: it ends TLS, and fails as a row says."""

import asyncio
import contextlib
import enum
import functools
import ssl
import threading


class Fault(enum.Enum):
    NONE = enum.auto()
    HANGS = enum.auto()
    """The node takes requests, and never answers."""
    DOWN = enum.auto()
    NO_FEED = enum.auto()
    """The node answers all but the routes of the feed."""
    HOLDS_CHECKS = enum.auto()
    """Session checks reach the node only after the fault ends. The feed keeps working."""
    WRONG_KEY = enum.auto()
    """The node gets another API key than the application has sent."""


@functools.cache
def _loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return loop


class Proxy:
    def __init__(self, node_port: int, tls: ssl.SSLContext, api_key: str) -> None:
        self._node_port, self._api_key = node_port, api_key.encode()
        self._fault = Fault.NONE
        self.held_checks = 0
        self._open: set[asyncio.StreamWriter] = set()
        self._changed = asyncio.Event()
        self._loop = _loop()
        listen = asyncio.start_server(self._serve, "127.0.0.1", 0, ssl=tls)
        server = asyncio.run_coroutine_threadsafe(listen, self._loop).result()
        self.url = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"

    def set(self, fault: Fault) -> None:
        """Closes the connections, unless the node begins to hang or only checks are affected."""

        async def change() -> None:
            if fault not in (self._fault, Fault.HANGS) and Fault.HOLDS_CHECKS not in (fault, self._fault):
                for writer in self._open:
                    writer.transport.abort()
            self._fault = fault
            self._changed.set()
            self._changed.clear()

        asyncio.run_coroutine_threadsafe(change(), self._loop).result()

    async def _serve(self, requests: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        self._open.add(to_client)
        with contextlib.suppress(OSError):
            responses, to_node = await asyncio.open_connection("127.0.0.1", self._node_port)
            await asyncio.gather(self._pass_on(requests, to_node), self._pass_on(responses, to_client))
        to_client.close()
        self._open.discard(to_client)

    async def _pass_on(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while (data := await source.read(65536)) and not sink.is_closing():
                if self._fault is Fault.DOWN or (self._fault is Fault.NO_FEED and b" /v1/revocations" in data):
                    break
                if self._fault is Fault.HOLDS_CHECKS and b" /v1/sessions/authenticate" in data:
                    self.held_checks += 1
                    await self._changed.wait()
                if self._fault is Fault.WRONG_KEY:
                    data = data.replace(self._api_key, self._api_key[::-1])
                if self._fault is not Fault.HANGS:
                    sink.write(data)
        sink.close()
