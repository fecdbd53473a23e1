"""Relays that record an application's Redis commands, and the gates at which its slow pages wait."""

import re
import socket
import threading
import time
from collections import deque
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from io import BufferedIOBase
from socketserver import BaseRequestHandler, StreamRequestHandler, ThreadingTCPServer


class Listener(ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128


def listen(cleanup: ExitStack, port: int, handler: type[BaseRequestHandler]) -> None:
    server = cleanup.enter_context(Listener(("127.0.0.1", port), handler))
    threading.Thread(target=server.serve_forever, args=(0.1,), daemon=True).start()
    cleanup.callback(server.shutdown)


@dataclass
class Gate:
    reached: threading.Event = field(default_factory=threading.Event)
    opened: threading.Event = field(default_factory=threading.Event)


def serve_gates(cleanup: ExitStack, port: int, gates: dict[str, Gate]) -> None:
    """Responds to `GET /NAME` when that gate opens."""

    class Handler(StreamRequestHandler):
        def handle(self) -> None:
            gate = gates.pop(self.rfile.readline().split()[1][1:].decode())
            while self.rfile.readline().strip():
                pass
            gate.reached.set()
            gate.opened.wait()
            self.wfile.write(b"HTTP/1.0 204 No Content\r\n\r\n")

    listen(cleanup, port, Handler)


@dataclass
class Command:
    sent_at: float
    connection: str
    request: bytes
    reply: bytes = b""

    @property
    def key(self) -> bytes:
        return self.request.split(b"\r\n")[4]

    def __str__(self) -> str:
        request, reply = (re.sub(rb"(?m)^[*$]\d+\r\n", b"", text) for text in (self.request, self.reply))
        words = [repr(text.replace(b"\r\n", b" "))[2:-1] for text in (request, reply)]
        return f"{self.connection} {words[0][:260]}-> {words[1][:120]}"


class Recorder:
    def __init__(self) -> None:
        self._commands: list[Command] = []
        self.unavailable_at = 0.0
        """When the store last replied `LOADING` or left a command without a reply."""

    def containing(self, words: Iterable[str]) -> list[Command]:
        pattern = re.compile("|".join(map(re.escape, words)).encode())
        return [command for command in self._commands if pattern.search(command.request)]

    def relay(self, cleanup: ExitStack, port: int, store_port: int, store_name: str) -> None:
        recorder = self

        class Handler(StreamRequestHandler):
            disable_nagle_algorithm = True

            def handle(self) -> None:
                name, pending = f"{store_name}/{self.client_address[1]}", deque[Command]()
                with suppress(OSError), socket.create_connection(("127.0.0.1", store_port)) as store:
                    store.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self.relay_replies, args=(store, pending), daemon=True).start()
                    with suppress(OSError):
                        while request := read_value(self.rfile):
                            pending.append(command := Command(time.monotonic(), name, request))
                            recorder._commands.append(command)
                            store.sendall(request)
                    store.shutdown(socket.SHUT_RDWR)

            def relay_replies(self, store: socket.socket, pending: deque[Command]) -> None:
                with suppress(OSError), store.makefile("rb") as replies:
                    while reply := read_value(replies):
                        command = pending.popleft()
                        command.reply = reply
                        if reply.startswith(b"-LOADING"):
                            recorder.unavailable_at = time.monotonic()
                        if b"\r\nSLOTS\r\n" in command.request:
                            reply = reply.replace(b":%d\r\n" % store_port, b":%d\r\n" % port)
                        self.connection.sendall(reply)
                if pending:
                    recorder.unavailable_at = time.monotonic()
                with suppress(OSError):
                    self.connection.shutdown(socket.SHUT_RDWR)

        listen(cleanup, port, Handler)


def read_value(stream: BufferedIOBase) -> bytes:
    """Returns the bytes of one RESP value, or nothing at the end of the stream."""
    line = stream.readline()
    kind = line[:1]
    if kind not in (b"$", b"=", b"*", b"%") or (length := int(line[1:])) < 0:
        return line
    if kind in (b"$", b"="):
        return line + stream.read(length + 2)
    return line + b"".join(read_value(stream) for _ in range(length * 2 if kind == b"%" else length))
