"""A node with its commands, and the processes of the peers."""

import json
import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import httpx
from curfew.testing.node import RunningNode

PEERS = Path(__file__).parent / "peers"
APPLICATION = "shop"
CLIENT_ID, CLIENT_SECRET = "shop-client", "the-secret-of-the-client"
WAIT_SECONDS_MAX = 30
_POLL_SECONDS = 0.02


class Curfew:
    """A node with one application."""

    def __init__(self, node: RunningNode, folder: Path) -> None:
        self._node, self.url = node, node.url
        self.run("applications", "add", APPLICATION, "--out", folder / "shop.key")
        self._key = (folder / "shop.key").read_text().strip()
        assert node.redis_url
        self.redis_url = node.redis_url.replace(node.api_key, self._key)

    def run(self, *arguments: str | Path) -> str:
        """Runs a command of `curfew` with the root API key, and returns its output."""
        node = self._node
        settings = {"CURFEW_URL": node.url, "CURFEW_ADMIN_URL": node.admin_url, "CURFEW_API_KEY": node.api_key}
        return run([os.environ["CURFEW_BIN"], *arguments], settings)

    def post(self, path: str, body: object) -> httpx.Response:
        """Calls the HTTP API as the application."""
        with new_browser() as client:
            return client.post(self.url + path, json=body, headers={"authorization": f"Bearer {self._key}"})

    def add_provider(self, name: str, issuer: str) -> str:
        """Returns the back-channel logout URL that the command prints."""
        options = ["--issuer", issuer, "--client-id", CLIENT_ID, "--application", APPLICATION]
        printed = self.run("providers", "add", name, *options)
        (url,) = (word for word in printed.split() if word.startswith(f"{self.url}/v1/providers/"))
        return url

    def session_ids(self, user: str) -> set[str]:
        """The active sessions of a user of the application."""
        listed: Any = json.loads(self.run("session", "list", "--user", user, "--json"))
        return {session["session_id"] for session in listed["sessions"]}


def new_browser() -> httpx.Client:
    return httpx.Client(timeout=WAIT_SECONDS_MAX, trust_env=False)


def wait_until(fact: str, is_true: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not is_true():
        assert time.monotonic() < deadline, f"waited {WAIT_SECONDS_MAX} s until {fact}"
        time.sleep(_POLL_SECONDS)


def run(command: Sequence[str | Path], settings: Mapping[str, str], stdin: str = "") -> str:
    done = subprocess.run(
        command, env=_environment(settings), input=stdin, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX
    )
    assert done.returncode == 0, f"{command} failed: {done.stdout}{done.stderr}"
    return done.stdout


@contextmanager
def serve(command: Sequence[str | Path], port: int, folder: Path, settings: Mapping[str, str]) -> Iterator[None]:
    """Runs a server, and waits until it listens. pytest shows its output if the test fails."""
    environment = _environment({**settings, "PORT": str(port)})
    with subprocess.Popen(command, cwd=folder, env=environment, stdin=subprocess.DEVNULL) as server:

        def is_listening() -> bool:
            assert server.poll() is None, f"{command} ended with code {server.returncode}"
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        try:
            wait_until(f"{command} listens", is_listening)
            yield
        finally:
            server.kill()


def _environment(settings: Mapping[str, str]) -> dict[str, str]:
    """A process inherits no proxy and no setting of a real cluster."""
    return {**{name: os.environ[name] for name in ("PATH", "LD_LIBRARY_PATH") if name in os.environ}, **settings}
