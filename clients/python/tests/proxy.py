"""A TCP proxy that can drop or stall connections."""

import contextlib
import socket
import threading
from types import TracebackType


class Proxy:
    def __init__(self, node_url: str) -> None:
        host, port = node_url.removeprefix("http://").split(":")
        self._node = host, int(port)
        self._server = socket.create_server(("127.0.0.1", 0))
        self._sockets: list[socket.socket] = []
        self._forwarding = threading.Event()
        self._forwarding.set()
        self.is_disconnected = False
        self.url = f"http://127.0.0.1:{self._server.getsockname()[1]}"

    def disconnect(self) -> None:
        """Closes all current and future connections."""
        self.is_disconnected = True
        for connection in self._sockets:
            _close(connection)

    def stall(self) -> None:
        """Keeps connections open but stops forwarding data."""
        self._forwarding.clear()

    def restore(self) -> None:
        self.is_disconnected = False
        self._forwarding.set()

    def _serve(self) -> None:
        while True:
            try:
                client, _ = self._server.accept()
            except OSError:
                return
            try:
                node = None if self.is_disconnected else socket.create_connection(self._node)
            except OSError:
                node = None
            if node is None:
                client.close()
                continue
            self._sockets += [client, node]
            for source, sink in ((client, node), (node, client)):
                threading.Thread(target=self._forward, args=(source, sink), daemon=True).start()

    def _forward(self, source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                self._forwarding.wait()
                sink.sendall(data)
        _close(source)
        _close(sink)

    def __enter__(self) -> Proxy:
        threading.Thread(target=self._serve, daemon=True).start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        _close(self._server)
        self._forwarding.set()
        self.disconnect()


def _close(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
    connection.close()
