"""How both clients handle connections that end, and responses that are not a node's."""

import asyncio
import contextlib
import gc
import socket
import ssl
import threading
from collections.abc import Callable, Iterator

import pytest
from fake_node import FakeNode

from curfew import AsyncClient, Client
from curfew._credentials import Reloadable
from curfew._http import BODY_MAX, AsyncSender, NodeError, Request, Response, Sender

Send = Callable[[Request], Response]

HEAD = b"HTTP/1.1 200 OK\r\nCurfew-Position: a.1\r\nSet-Cookie: a=b\r\n"
OK = HEAD + b"Content-Length: 2\r\n\r\n{}"
CONTEXT = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)


@pytest.fixture(params=["threads", "asyncio"])
def send(request: pytest.FixtureRequest) -> Iterator[Send]:
    if request.param == "threads":
        with contextlib.closing(Sender(lambda: CONTEXT)) as sender:
            yield sender.send
    else:
        async_sender = AsyncSender(lambda: CONTEXT, Reloadable(None))
        with contextlib.closing(asyncio.new_event_loop()) as loop:
            yield lambda call: loop.run_until_complete(async_sender.send(call))
            loop.run_until_complete(async_sender.aclose())


@contextlib.contextmanager
def serve(*connections: list[bytes]) -> Iterator[tuple[Request, list[bytes]]]:
    """Accepts one connection for each list of responses, and closes it after the last one."""
    received: list[bytes] = []

    def run() -> None:
        for responses in connections:
            with server.accept()[0] as connection, contextlib.suppress(ConnectionError):
                for response in responses:
                    received.append(connection.recv(4096))
                    connection.sendall(response)

    with socket.create_server(("127.0.0.1", 0)) as server:
        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        yield Request("GET", f"http://localhost:{server.getsockname()[1]}", "/private/%2E", {}, timeout=60), received
        thread.join()


def test_connection_is_reused_and_replaced_after_the_node_closes_it(
    send: Send, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:0")
    with serve([OK, OK], [OK]) as (request, received):
        for _ in range(3):
            response = send(request)
            assert (response.status, response.headers.get("curfew-position"), response.body) == (200, "a.1", b"{}")
    assert all(head.startswith(b"GET /private/%2E ") and b"Cookie" not in head for head in received)


USUAL = b"HTTP/1.1 200 OK\r\ncurfew-position: a.1\r\n"
"""A node's header names are lowercase, and the sender for threads reads most such responses itself."""


@pytest.mark.parametrize(
    "response",
    [
        pytest.param(USUAL + b"content-length: 2\r\n\r\n{}", id="length"),
        pytest.param(USUAL + b"content-length:2\r\n\r\n{}", id="no space"),
        pytest.param(USUAL + b"transfer-encoding: chunked\r\n\r\n1\r\n{\r\n1\r\n}\r\n0\r\n\r\n", id="chunked"),
        pytest.param(b"HTTP/1.1 100 Continue\r\n\r\n" + USUAL + b"content-length: 2\r\n\r\n{}", id="interim response"),
    ],
)
def test_connection_is_reused_after_any_complete_response(send: Send, response: bytes) -> None:
    with serve([response, b"HTTP/1.1 204 No Content\r\n\r\n", response]) as (request, _):
        first, empty, last = send(request), send(request), send(request)
    assert (first.headers.get("curfew-position"), first.body, empty.status, last.body) == ("a.1", b"{}", 204, b"{}")


@pytest.mark.parametrize("ending", [b"\r\n{}", b"connection: close\r\ncontent-length: 2\r\n\r\n{}"])
def test_response_may_close_its_connection(send: Send, ending: bytes) -> None:
    with serve([USUAL + ending], [OK]) as (request, _):
        assert [send(request).body for _ in range(2)] == [b"{}", b"{}"]


def test_redirect_is_not_followed(send: Send) -> None:
    with serve([b"HTTP/1.1 307 Moved\r\nLocation: /other\r\nContent-Length: 0\r\n\r\n"]) as (request, _):
        assert send(request).status == 307


@pytest.mark.parametrize(
    "response",
    [
        pytest.param(OK[:-1], id="short body"),
        pytest.param(USUAL + b"content-length: 2\r\n\r\n{", id="short body after usual headers"),
        pytest.param(USUAL + b"a: " + b"b" * 200_000 + b"\r\ncontent-length: 0\r\n\r\n", id="long header"),
        pytest.param(HEAD + b"Transfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n", id="no last chunk"),
        pytest.param(HEAD + b"Transfer-Encoding: chunked\r\n\r\nzz\r\n", id="invalid chunk"),
        pytest.param(b"-ERR unknown command\r\n\r\n", id="not HTTP"),
        pytest.param(HEAD + b"\r\n" + bytes(BODY_MAX + 1), id="too long"),
    ],
)
def test_invalid_response_is_an_error_without_the_url(send: Send, response: bytes) -> None:
    with serve([response]) as (request, _), pytest.raises(NodeError) as error:
        send(request)
    assert "private" not in str(error.value)


def test_silent_node_times_out(send: Send) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, pytest.raises(NodeError, match="did not respond in time"):
        send(Request("GET", f"http://127.0.0.1:{server.getsockname()[1]}", "/", {}, timeout=0.05))


def test_custom_path_is_percent_encoded_once() -> None:
    with FakeNode((200, {})) as node, Client(nodes=node.url, api_key="k") as client:
        client.request("GET", "/v1/users/Zoë a%2Fb/sessions?limit=1&status=all")
    assert node.requests[0].path == "/v1/users/Zo%C3%AB%20a%2Fb/sessions?limit=1&status=all"


def test_garbage_collected_async_client_logs_nothing(caplog: pytest.LogCaptureFixture) -> None:
    async def main(url: str) -> None:
        client = AsyncClient(nodes=url, api_key="k")
        await client.request("GET", "/")
        vars(client)["cycle"] = client
        del client
        gc.collect()
        await asyncio.sleep(0)  # Lets the loop start to close the connections.
        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})

    with FakeNode((200, {})) as node:
        asyncio.run(main(node.url))
    assert not caplog.records
