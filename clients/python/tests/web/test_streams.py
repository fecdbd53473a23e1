"""WebSockets and streaming responses close when their session ends."""

import socket as sockets
import tempfile
import time
from pathlib import Path

import httpx
import pytest
from cluster import Cluster
from servers import APPS, Server, serve
from websockets.exceptions import ConnectionClosed
from websockets.sync.client import ClientConnection, connect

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
