"""Forking servers and reverse proxies."""

import gc
import os
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from pathlib import Path
from unittest.mock import patch

import pytest
from asgiref.sync import async_to_sync
from cluster import Cluster, create_certificate, wait_until
from page import write_examples
from servers import APPS, Server, serve

from curfew import AsyncClient
from curfew._http import Request, Sender, _exchange
from curfew.testing import StandIn

GEVENT = (
    "gunicorn",
    "--bind=localhost:{port}",
    "--no-control-socket",
    "--preload",
    "--workers=2",
    "--worker-class=gevent",
    "forking:app",
)
UWSGI = ("run_uwsgi", "--http-socket=127.0.0.1:{port}", "--master", "--processes=2", "--threads=2", "--die-on-term")
FORKING_SERVERS = {
    "gevent": GEVENT,
    "gevent, patched first": GEVENT,
    "uwsgi": (*UWSGI, "--add-header=Connection: close", "--module=forking:app"),
}


@pytest.fixture(scope="module")
def https(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Cluster, Path]]:
    """An HTTPS node, and a directory with its certificate and the documented examples."""
    directory = tmp_path_factory.mktemp("https")
    write_examples(directory)
    chain, key = create_certificate(directory)
    with Cluster(CURFEW__API__CERTIFICATE_FILE=chain, CURFEW__API__PRIVATE_KEY_FILE=key) as cluster:
        yield cluster, directory


def serve_forked(https: tuple[Cluster, Path], name: str) -> AbstractContextManager[Server]:
    cluster, directory = https
    nodes = [cluster.urls[0].replace("http:", "https:")]
    settings = {"CURFEW_CA_FILE": str(directory / "cert.pem"), "PYTHONPATH": str(APPS)}
    return serve(
        directory, nodes, cluster.key, *FORKING_SERVERS[name], **settings, PATCH_FIRST="1" if "first" in name else ""
    )


@pytest.mark.parametrize("name", FORKING_SERVERS)
def test_each_forked_worker_subscribes_to_the_feed(https: tuple[Cluster, Path], name: str) -> None:
    with serve_forked(https, name) as server, server.browser() as browser:
        assert browser.post("/login").is_success, server.log()
        fresh: set[str] = set()

        def query_worker(_: int) -> list[str]:
            # Disable keep-alive, because one worker could otherwise hold every connection.
            return browser.get("/worker", headers={"Connection": "close"}).text.split()

        def both_are_fresh() -> bool:
            with ThreadPoolExecutor(4) as pool:
                responses = list(pool.map(query_worker, range(4)))
            fresh.update(pid for pid, *verifiers in responses if verifiers == ["True", "True"])
            return len(fresh) == 2

        wait_until("both verifiers of both workers are fresh", both_are_fresh)
        assert browser.post("/logout").is_success
        assert "Traceback" not in server.log()


def test_async_view_under_wsgi_leaks_no_socket(https: tuple[Cluster, Path]) -> None:
    cluster, directory = https
    client = AsyncClient(
        nodes=cluster.urls[0].replace("http:", "https:"), api_key=cluster.key, ca=(directory / "cert.pem").read_text()
    )
    revoke = async_to_sync(client.revoke)  # Creates an event loop for each call, as Django does.
    revoke(user_id="nobody")
    gc.collect()
    before = len(os.listdir("/dev/fd"))
    for _ in range(20):
        revoke(user_id="nobody")
    assert len(os.listdir("/dev/fd")) <= before


def test_connection_opened_during_a_fake_is_closed(cluster: Cluster) -> None:
    sender = Sender(ssl.create_default_context)
    with StandIn(), patch("curfew._http._exchange", wraps=_exchange) as exchange:
        sender.send(Request("GET", cluster.urls[0], "/.well-known/jwks.json", {}))
    connection = exchange.call_args.args[0].sock
    assert connection.fileno() >= 0
    sender.close()
    assert connection.fileno() == -1


def test_forwarded_headers_from_trusted_proxy_are_used(cluster: Cluster, shop: Server) -> None:
    headers = {"Host": "shop.example", "X-Forwarded-Proto": "https", "X-Forwarded-For": "203.0.113.9"}
    with shop.browser() as browser:
        cookie = browser.post("/login?user=proxied", headers=headers).headers["set-cookie"]
        assert cookie.startswith("__Host-session=cft_")
        assert cookie.endswith("; Path=/; Max-Age=2592000; HttpOnly; SameSite=None; Secure")
        same_site = {**headers, "Cookie": cookie.split(";")[0], "Origin": "https://shop.example"}
        assert browser.post("/role?role=admin", headers=same_site).is_success
    session = cluster.call("GET", "/v1/users/proxied/sessions")["sessions"][0]
    assert session["attributes"]["ip_address"] == "203.0.113.9"
    assert "python-httpx" in session["attributes"]["user_agent"]
