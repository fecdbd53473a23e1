"""WebSockets and streaming responses close when their session ends."""

import asyncio
import json
import socket as sockets
import tempfile
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import httpx
import pytest
from cluster import Cluster
from flask import Flask
from flask_socketio import SocketIO  # type: ignore[import-untyped]
from proxy import Proxy
from servers import APPS, Server, serve
from websockets.exceptions import ConnectionClosed
from websockets.sync.client import ClientConnection, connect

from curfew import Unavailable
from curfew.asgi import CurfewMiddleware
from curfew.flask import Curfew, login_required
from curfew.testing import StandIn
from curfew.web.identity import Identifier

CLOSE_TIMEOUT_SECONDS = 2.0
TRUNCATION_WARNING = "looks complete"


def open_socket(shop: Server, cookie: str) -> ClientConnection:
    url = shop.url.replace("http:", "ws:") + "/socket"
    return connect(url, additional_headers={"Cookie": cookie}, proxy=None)


def test_idle_download_is_aborted_without_a_traceback(shop: Server) -> None:
    with shop.browser() as browser, shop.browser() as phone:
        browser.post("/login")
        phone.post("/login")
        with browser.stream("GET", "/silent") as response:
            chunks = response.iter_text()
            assert next(chunks)
            assert phone.post("/logout-everywhere").is_success
            with pytest.raises(httpx.RemoteProtocolError):
                next(chunks)
        assert browser.get("/me").status_code == 401
    assert "Traceback" not in shop.log()


def test_hypercorn_resets_an_unchunked_download(cluster: Cluster, tmp_path: Path) -> None:
    command = ("hypercorn", "--bind=127.0.0.1:{port}", f"{APPS}/shop:app")
    with serve(tmp_path, cluster.urls, cluster.key, *command) as shop, shop.browser() as browser:
        browser.post("/login")
        with sockets.create_connection(("127.0.0.1", browser.base_url.port or 0), 10) as download:
            cookie = f"session={browser.cookies['session']}"
            download.sendall(f"GET /silent HTTP/1.0\r\nHost: localhost\r\nCookie: {cookie}\r\n\r\n".encode())
            assert download.recv(12) == b"HTTP/1.1 200"
            assert browser.post("/logout").is_success
            with pytest.raises(ConnectionResetError):
                list(iter(lambda: download.recv(4096), b""))


@pytest.mark.parametrize("server", ["uvicorn --port={port}", "gunicorn -b 127.0.0.1:{port} --no-control-socket"])
def test_no_warning_if_server_can_reset_connections(cluster: Cluster, tmp_path: Path, server: str) -> None:
    with serve(tmp_path, cluster.urls, cluster.key, *server.split(), app_for(server), PYTHONPATH=str(APPS)) as shop:
        send_http_1_0_request(sockets.create_connection(("127.0.0.1", httpx.URL(shop.url).port or 0), 10))
        assert TRUNCATION_WARNING not in shop.log()


@pytest.mark.parametrize("server", ["hypercorn", "gunicorn --no-control-socket"])
def test_unix_socket_logs_one_truncation_warning(cluster: Cluster, tmp_path: Path, server: str) -> None:
    with tempfile.TemporaryDirectory() as short_directory:  # Unix socket paths are limited to 107 bytes.
        command = (*server.split(), "--bind=127.0.0.1:{port}", f"--bind=unix:{short_directory}/s", app_for(server))
        with serve(tmp_path, cluster.urls, cluster.key, *command, PYTHONPATH=str(APPS)) as shop:
            assert TRUNCATION_WARNING not in shop.log()
            for _ in range(2):
                connection = sockets.socket(sockets.AF_UNIX)
                connection.connect(f"{short_directory}/s")
                send_http_1_0_request(connection)
            assert shop.log().count(TRUNCATION_WARNING) == 1


def test_granian_logs_truncation_warning_at_startup(cluster: Cluster, tmp_path: Path) -> None:
    command = ("granian", "--interface=asgi", "--port={port}", "shop:app")
    with serve(tmp_path, cluster.urls, cluster.key, *command, PYTHONPATH=str(APPS)) as shop:
        assert "Granian cannot reset a connection" in shop.log()


def app_for(server: str) -> str:
    return "bare:app" if server.startswith("gunicorn") else "shop:app"


def send_http_1_0_request(connection: sockets.socket) -> None:
    with connection:
        connection.sendall(b"GET / HTTP/1.0\r\nHost: localhost\r\n\r\n")
        assert b"".join(iter(lambda: connection.recv(4096), b"")).startswith(b"HTTP/1.")


def test_streaming_logout_response_is_not_aborted(shop: Server) -> None:
    with shop.browser() as browser:
        browser.post("/login")
        assert browser.post("/goodbye").text.split() == [str(tick) for tick in range(15)]
        assert not browser.cookies


def test_websocket_closes_on_logout(shop: Server) -> None:
    with shop.browser() as browser:
        browser.post("/login")
        with open_socket(shop, f"session={browser.cookies['session']}") as socket:
            assert socket.recv(10) == "ada"
            socket.send("hello")
            assert socket.recv(10) == "hello"
            assert browser.post("/logout").is_success
            with pytest.raises(ConnectionClosed) as closed:
                socket.recv(CLOSE_TIMEOUT_SECONDS)
            assert closed.value.rcvd is not None
            assert (closed.value.rcvd.code, closed.value.rcvd.reason) == (1008, "the session has ended")
    assert "Traceback" not in shop.log()


def test_websocket_outlives_its_jwt(shop: Server) -> None:
    with shop.browser() as browser:
        browser.post("/login?idle=8")
        expiry = browser.get("/me").json()["claims"]["exp"]
        with open_socket(shop, f"session={browser.cookies['session']}") as socket:
            assert socket.recv(10) == "ada"
            time.sleep(max(expiry - time.time(), 0) + 1)
            socket.send("still here")
            assert socket.recv(10) == "still here"


def serve_shop_through(directory: Path, nodes: list[str], key: str) -> AbstractContextManager[Server]:
    return serve(directory, nodes, key, "uvicorn", "--port={port}", f"--app-dir={APPS}", "shop:app")


@pytest.mark.parametrize("fail", [Proxy.disconnect, Proxy.stall])
def test_websocket_without_a_lease_invites_a_retry(
    cluster: Cluster, tmp_path: Path, fail: Callable[[Proxy], None]
) -> None:
    cookie = f"session={cluster.start_session('partitioned')['session_token']}"
    with (
        Proxy(cluster.urls[0]) as proxy,
        serve_shop_through(tmp_path, [proxy.url], cluster.key) as shop,
        open_socket(shop, cookie) as socket,
    ):
        assert socket.recv(10) == "partitioned"
        fail(proxy)
        with pytest.raises(ConnectionClosed) as closed:
            list(iter(lambda: socket.recv(20), None))
        assert closed.value.rcvd is not None
        assert closed.value.rcvd.code == 1013
    assert "Traceback" not in shop.log()


def test_messages_wait_while_a_node_is_asked(curfew: StandIn, monkeypatch: pytest.MonkeyPatch) -> None:
    sent: list[dict[str, Any]] = []

    async def scenario() -> None:
        is_asking = asyncio.Event()

        async def fail_slowly(*_arguments: object) -> None:
            is_asking.set()
            for _ in range(100):
                await asyncio.sleep(0)
            raise Unavailable

        async def app(_scope: Any, _receive: Any, send: Any) -> None:
            await send({"type": "websocket.accept"})
            await is_asking.wait()
            await send({"type": "websocket.send", "text": "too late"})

        async def send(message: dict[str, Any]) -> None:
            sent.append(message)

        monkeypatch.setattr(Identifier, "revalidate", fail_slowly)
        headers = [(b"authorization", f"Bearer {curfew.login('ada').session_token}".encode())]
        await CurfewMiddleware(app)({"type": "websocket", "path": "/", "headers": headers}, None, send)

    asyncio.run(scenario())
    assert [message.get("code") for message in sent] == [None, 1013]


def test_websocket_survives_the_loss_of_each_node(tmp_path: Path) -> None:
    with Cluster(3) as cluster, serve_shop_through(tmp_path, cluster.urls, cluster.key) as shop:
        token = cluster.start_session("ada")["session_token"]
        with open_socket(shop, f"session={token}") as socket:
            assert socket.recv(10) == "ada"
            for node in cluster.nodes:
                node.kill()
                cluster.revoke(user_id="eve")  # Waits for a leader, and for the end of the killed node's leases.
                node.restart()
                socket.send("still here")
                assert socket.recv(20) == "still here"


@pytest.mark.parametrize("cause", ["revocation", "outage"])
def test_socket_io_connection_closes_with_its_session(curfew: StandIn, cause: str) -> None:
    app = Flask(__name__)
    socket_io = SocketIO(app, async_mode="threading", manage_session=False)
    socket_io.server.eio.start_service_task = False
    Curfew(app)
    socket_io.on("connect")(login_required(lambda *_: None))
    ada, browser = curfew.login("ada"), app.test_client()
    url = "/socket.io/?EIO=4&transport=polling"
    url += "&sid=" + json.loads(browser.get(url, headers=ada.headers).text[1:])["sid"]
    browser.post(url, data="40")
    assert browser.get(url).text.startswith("40")
    if cause == "outage":
        curfew.is_available = False
    else:
        ada.revoke()
    assert browser.get(url).text == "1"  # The Engine.IO packet that closes the connection.
