"""HTTP and WebSockets on plain sockets, so that a row decides each header, and sees how a response ends."""

import http.client
import json
import socket
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

Headers = Mapping[str, str]
PATIENCE_SECONDS = 30.0


def until[T](what: str, attempt: Callable[[], T | None], seconds: float = PATIENCE_SECONDS) -> T:
    """Repeats an attempt until its result is true."""
    deadline = time.monotonic() + seconds
    while not (result := attempt()):
        assert time.monotonic() < deadline, f"not within {seconds} s: {what}"
        time.sleep(0.05)
    return result


@dataclass(frozen=True)
class SetCookie:
    name: str
    value: str
    attributes: dict[str, str]
    """In lower case."""

    @classmethod
    def parse(cls, line: str) -> SetCookie:
        pair, *rest = (part.strip().partition("=") for part in line.split(";"))
        return cls(pair[0], pair[2].strip('"'), {name.lower(): value.lower() for name, _, value in rest})

    @property
    def header(self) -> dict[str, str]:
        """What a browser sends from then on."""
        return {"cookie": f"{self.name}={self.value}"}


@dataclass(frozen=True)
class Response:
    status: int
    headers: http.client.HTTPMessage
    text: str

    def __repr__(self) -> str:
        return f"{self.status} {self.headers.items()} {self.text[:300]!r}"

    @property
    def json(self) -> Any:
        assert "json" in self.headers.get("content-type", ""), self
        return json.loads(self.text)

    @property
    def cookies(self) -> list[SetCookie]:
        return [SetCookie.parse(line) for line in self.headers.get_all("set-cookie", [])]

    @property
    def session_cookie(self) -> SetCookie | None:
        return next((cookie for cookie in self.cookies if cookie.name.endswith("session")), None)

    def words(self, header: str) -> set[str]:
        """The members of a header that is a list, in lower case."""
        return {word.strip().lower() for line in self.headers.get_all(header, []) for word in line.split(",")} - {""}

    def expect(self, status: int, code: str | None = None) -> Response:
        assert self.status == status, f"expected {status}, got {self}"
        assert code is None or self.json.get("code") == code, f"expected {code}, got {self}"
        return self


class Exchange:
    """A request that was sent. Its response may come later."""

    def __init__(self, port: int, request: str, headers: Headers, body: object = None, version: str = "1.1") -> None:
        """A body of bytes is sent as it is, any other as JSON."""
        content = body if isinstance(body, bytes) else b"" if body is None else json.dumps(body).encode()
        lines = {"host": "shop.example", **headers}
        if body is not None:
            lines.setdefault("content-type", "application/json")
        if not request.startswith("GET"):
            lines["content-length"] = str(len(content))
        head = "".join(f"{name}: {value}\r\n" for name, value in lines.items())
        self._socket = socket.create_connection(("127.0.0.1", port), PATIENCE_SECONDS)
        self._socket.sendall(f"{request} HTTP/{version}\r\n{head}\r\n".encode(errors="surrogateescape") + content)
        self.stream = http.client.HTTPResponse(self._socket)

    def __enter__(self) -> Exchange:
        return self

    def __exit__(self, *_: object) -> None:
        self.stream.close()
        self._socket.close()

    def head(self) -> Response:
        """Waits for the status and the headers. The body stays in `stream`."""
        self.stream.begin()
        return Response(self.stream.status, self.stream.headers, "")

    def response(self) -> Response:
        with self:
            head = self.head()
            return Response(head.status, head.headers, self.stream.read().decode(errors="replace"))

    def ends_properly(self, seconds: float) -> bool:
        """Reads the rest of the body, which must end in time. `False`: the connection broke."""
        deadline = time.monotonic() + seconds
        try:
            while self.stream.read1():
                assert time.monotonic() < deadline, f"the response goes on after {seconds} s"
        except http.client.HTTPException, ConnectionError:
            return False
        return True


class WebSocket:
    """A client that sends short texts."""

    def __init__(self, port: int, headers: Headers) -> None:
        lines = {
            "host": "shop.example",
            "upgrade": "websocket",
            "connection": "Upgrade",
            "sec-websocket-version": "13",
            "sec-websocket-key": "A" * 22 + "==",
            **headers,
        }
        head = "".join(f"{name}: {value}\r\n" for name, value in lines.items())
        self._socket = socket.create_connection(("127.0.0.1", port), PATIENCE_SECONDS)
        self._socket.sendall(f"GET /socket HTTP/1.1\r\n{head}\r\n".encode())
        self._input = self._socket.makefile("rb")
        self.status = int(self._input.readline().split()[1])
        http.client.parse_headers(self._input)

    def __enter__(self) -> WebSocket:
        return self

    def __exit__(self, *_: object) -> None:
        self._input.close()
        self._socket.close()

    def ask(self) -> str | None:
        """Sends a text, and returns the answer. `None`: the server has closed the WebSocket."""
        try:
            self._socket.sendall(b"\x81\x81\0\0\0\0?")
            while len(head := self._input.read(2)) == 2 and head[0] != 0x88:
                payload = self._input.read(head[1])
                if head[0] == 0x81:
                    return payload.decode()
        except ConnectionError:
            pass
        return None
