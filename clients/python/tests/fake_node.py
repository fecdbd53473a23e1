"""A node with scripted responses, for behavior that a real node can't produce on demand."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import TracebackType
from typing import Any, NamedTuple


class RecordedRequest(NamedTuple):
    method: str
    path: str
    headers: dict[str, str]


class FakeNode:
    """Sends the given (status, body, headers) responses in order, then repeats the last one."""

    def __init__(self, *responses: tuple[int, Any] | tuple[int, Any, dict[str, str]] | None) -> None:
        self.requests: list[RecordedRequest] = []
        node = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def respond(self) -> None:
                self.rfile.read(int(self.headers.get("Content-Length", 0)))
                response = responses[min(len(node.requests), len(responses) - 1)]
                node.requests.append(RecordedRequest(self.command, self.path, dict(self.headers)))
                self.close_connection = True
                if response is None:  # Simulates a dropped connection.
                    return
                status, body, *headers = response
                data = body if isinstance(body, bytes) else json.dumps(body).encode()
                self.send_response(status)
                for name, value in (headers[0] if headers else {}).items():
                    self.send_header(name, value)
                self.send_header("Content-Length", str(len(data)))
                # Without this header, the client could reuse the connection just as it is being closed.
                self.send_header("Connection", "close")
                self.end_headers()
                self.wfile.write(data)

            do_GET = do_POST = do_PATCH = respond  # noqa: N815 - the server looks for these names

            def log_message(self, *_: object) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.server_port}"

    def __enter__(self) -> FakeNode:
        threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._server.shutdown()
        self._server.server_close()


def problem(status: int, code: str, **headers: str) -> tuple[int, Any, dict[str, str]]:
    """Builds an error response in a node's format."""
    body = {"status": status, "code": code, "title": code, "detail": f"because of {code}", "request_id": "req-1"}
    return status, body, {name.replace("_", "-"): value for name, value in headers.items()}
