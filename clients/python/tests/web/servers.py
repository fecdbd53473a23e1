"""Runs web servers in separate processes."""

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

import httpx
from cluster import Cluster, wait_until

APPS = Path(__file__).parent / "apps"
START_SECONDS = 60.0
"""The startup timeout, which allows for a busy machine."""


class Server:
    def __init__(self, url: str, process: subprocess.Popen[bytes], log: Path) -> None:
        self.url = url
        self.process = process
        self._log = log

    def log(self) -> str:
        return self._log.read_text()

    def browser(self) -> httpx.Client:
        """Creates a client with an empty cookie jar."""
        return httpx.Client(base_url=self.url, trust_env=False, timeout=20)


@contextmanager
def serve(directory: Path, nodes: Iterable[str], key: str, *command: str, **environment: str) -> Iterator[Server]:
    """Runs ``python -m COMMAND`` in the directory, replacing ``{port}`` with a free port."""
    port = _reserve_port()
    log = directory / f"log-{port}"
    settings = {
        "DJANGO_SETTINGS_MODULE": "settings",
        "CURFEW_URL": ",".join(nodes),
        "CURFEW_API_KEY": key,
        **environment,
    }
    with log.open("wb") as output:
        process = subprocess.Popen(
            [sys.executable, "-m", *(part.replace("{port}", str(port)) for part in command)],
            cwd=directory,
            env={**os.environ, "PYTHONWARNINGS": "default", **settings},
            stdout=output,
            stderr=output,
        )
    server = Server(f"http://localhost:{port}", process, log)
    try:
        wait_until(
            "the web server answers", lambda: process.poll() is not None or _is_responding(server), START_SECONDS
        )
        assert process.poll() is None, server.log()
        yield server
    finally:
        process.send_signal(signal.SIGTERM)
        try:
            process.wait(10)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def serve_shop(directory: Path, cluster: Cluster) -> AbstractContextManager[Server]:
    """Runs apps/shop.py with uvicorn."""
    command = ("uvicorn", "--port={port}", f"--app-dir={APPS}", "shop:app")
    return serve(directory, cluster.urls, cluster.key, *command)


def _reserve_port() -> int:
    """Leaves a port in TIME_WAIT, so that for a minute the OS won't assign it to another test."""
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()):
        listener.accept()[0].close()
        return int(listener.getsockname()[1])


def _is_responding(server: Server) -> bool:
    try:
        httpx.get(server.url, trust_env=False, timeout=5)
    except httpx.TransportError:
        return False
    return True
