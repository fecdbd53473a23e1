"""Real nodes for tests, each on free ports and in a temporary directory.

Internal, except for :class:`RunningNode` and :func:`start_node`.
"""

import contextlib
import http.client
import importlib.metadata
import os
import secrets
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Self

from .. import _process

_START_SECONDS_MAX = 60
_START_ATTEMPTS = 3
_LOG_CHARACTERS_SHOWN = 3000

# Each input line is the node's process ID, or empty. Standard input closes when the test process exits.
_WATCHDOG = """
while read -r line; do node=$line; done
[ -z "$node" ] || kill -KILL "$node"
rm -rf "$0" || { sleep 1; rm -rf "$0"; }
"""


def start_node(
    *, redis: bool = False, program: str | os.PathLike[str] | None = None, settings: Mapping[str, str] | None = None
) -> RunningNode:
    """Starts a real node and waits until it is ready. It stops when its ``with`` block or this process exits.

    Args:
        redis: Also opens the Redis-compatible endpoint and its Sentinel.
        program: The path of ``curfew``. Default: ``CURFEW_BIN``, then the ``curfew-server`` package, then ``PATH``.
        settings: Environment variables for the node, such as ``CURFEW__LOG__LEVEL``. It inherits no Curfew variables.

    Raises:
        FileNotFoundError: The binary was not found.
        RuntimeError: The node failed to start. The message includes the end of its log.
    """
    if _process.fake_cluster is not None:
        raise RuntimeError("a StandIn is active, so no client would reach the node; start the node outside of it")
    return start_nodes(1, redis=redis, program=program, settings=settings)[0]


class RunningNode:
    """A node that runs in a separate process.

    Attributes:
        url: The address of the HTTP API.
        admin_url: The address of the admin API and the console.
        api_key: The root API key.
        redis_url: The address for clients of Redis, with the API key. ``None`` without ``redis=True``.
    """

    def __init__(self, program: str, ports: Mapping[str, int], environment: Mapping[str, str]) -> None:
        self.url = f"http://127.0.0.1:{ports['api']}"
        self.admin_url = f"http://127.0.0.1:{ports['admin']}"
        self.api_key = environment["CURFEW_ROOT_KEY"]
        self.redis_url = f"redis://:{self.api_key}@127.0.0.1:{ports['redis']}" if "redis" in ports else None
        self._sentinel = f"127.0.0.1:{ports['sentinel']}" if "sentinel" in ports else ""
        self._binary = program
        self._admin_port = ports["admin"]
        self._environment = environment
        self._directory = Path(tempfile.mkdtemp(prefix="curfew-node-"))
        self._process: subprocess.Popen[bytes] | None = None
        self._watchdog = subprocess.Popen(  # noqa: S603
            ["/bin/sh", "-c", _WATCHDOG, self._directory],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    @property
    def environment(self) -> dict[str, str]:
        """The environment variables that connect an application.

        Unused variables are empty, so that they override those of a real cluster.
        """
        return {
            "CURFEW_URL": self.url,
            "CURFEW_API_KEY": self.api_key,
            "CURFEW_KEY_FILE": "",
            "CURFEW_AUDIENCE": self._environment.get("CURFEW__CLUSTER__DEFAULT_AUDIENCE", "curfew"),
            "CURFEW_ISSUER": self._environment["CURFEW__CLUSTER__ISSUER"],
            "CURFEW_CA_FILE": "",
            "REDIS_URL": self.redis_url or "",
            "REDIS_SENTINELS": self._sentinel,
            "REDIS_SENTINEL_NAME": "curfew" if self._sentinel else "",
        }

    def signal(self, number: int) -> None:
        """Sends a signal, such as ``SIGSTOP``."""
        if self._process is None:
            raise RuntimeError("the node is not running; call restart() first")
        self._process.send_signal(number)

    def kill(self) -> None:
        """Kills the node, and keeps its data."""
        if self._process is not None:
            self._process.kill()
            self._notify_watchdog("")
            self._process.wait()
            self._process = None

    def restart(self) -> None:
        """Starts the node again with its data and its ports, and waits until it is ready."""
        self.kill()
        self._spawn()
        _wait_until_ready([self])

    def stop(self) -> None:
        """Kills the node, and deletes its data."""
        self.kill()
        if self._watchdog.returncode is None:
            with self._watchdog:
                self._watchdog.kill()
            shutil.rmtree(self._directory)

    def _spawn(self) -> None:
        with (self._directory / "log").open("wb") as log:
            self._process = subprocess.Popen(  # noqa: S603
                [self._binary, "serve", "--data-dir", self._directory / "data"],
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        self._notify_watchdog(str(self._process.pid))

    def _notify_watchdog(self, line: str) -> None:
        if self._watchdog.stdin is not None:
            self._watchdog.stdin.write(f"{line}\n".encode())

    def _is_ready(self) -> bool:
        if self._process is not None and self._process.poll() is not None:
            raise self._startup_error(f"exited with status {self._process.returncode}")
        # Another test's node may have taken the port, but it would reject this API key.
        return self._responds_ok("/readyz") and self._responds_ok("/admin/v1/policy")

    def _responds_ok(self, path: str) -> bool:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self._admin_port, timeout=5)) as connection:
            try:
                connection.request("GET", path, headers={"Authorization": f"Bearer {self.api_key}"})
                return connection.getresponse().status == http.client.OK
            except OSError, http.client.HTTPException:
                return False

    def _startup_error(self, problem: str) -> RuntimeError:
        log = (self._directory / "log").read_text(errors="replace")[-_LOG_CHARACTERS_SHOWN:]
        return RuntimeError(f"the node {self._binary} {problem}. Its log:\n{log}")


def start_nodes(
    count: int,
    *,
    redis: bool = False,
    program: str | os.PathLike[str] | None = None,
    settings: Mapping[str, str] | None = None,
) -> list[RunningNode]:
    """Like :func:`start_node`, for nodes that form a cluster. The caller stops each of them."""
    path = _find_binary(program)
    attempts = 0
    while True:
        attempts += 1
        try:
            return _start_on_free_ports(count, path, redis, settings or {})
        except RuntimeError as error:
            # Another process can take a free port before the node does.
            if "in use" not in str(error) or attempts == _START_ATTEMPTS:
                raise


def _start_on_free_ports(count: int, binary: str, redis: bool, settings: Mapping[str, str]) -> list[RunningNode]:
    listeners = ["api", "admin", "peer", *(["redis", "sentinel"] if redis else [])]
    free = free_ports(count * len(listeners))
    members = {node_id: {name: free.pop() for name in listeners} for node_id in range(1, count + 1)}
    peers = (
        f'{{id={node_id},peer="127.0.0.1:{ports["peer"]}",api="127.0.0.1:{ports["api"]}"}}'
        for node_id, ports in members.items()
    )
    shared = {
        **{name: value for name, value in os.environ.items() if not name.startswith("CURFEW_")},
        "CURFEW_ROOT_KEY": f"cfk_{secrets.token_hex(24)}",
        "CURFEW_CLUSTER_SECRET": secrets.token_urlsafe(32),
        "CURFEW__CLUSTER__ISSUER": f"http://127.0.0.1:{members[1]['api']}",
        "CURFEW__CLUSTER__PEERS": f"[{','.join(peers)}]",
        **settings,
    }
    with contextlib.ExitStack() as on_failure:
        nodes = []
        for node_id, ports in members.items():
            addresses = {f"CURFEW__{name.upper()}__LISTEN": f"127.0.0.1:{port}" for name, port in ports.items()}
            node = RunningNode(binary, ports, {**shared, **addresses, "CURFEW__NODE__ID": str(node_id)})
            nodes.append(on_failure.enter_context(node))
            node._spawn()
        _wait_until_ready(nodes)
        on_failure.pop_all()
    return nodes


def _wait_until_ready(nodes: list[RunningNode]) -> None:
    deadline = time.monotonic() + _START_SECONDS_MAX
    while waiting := [node for node in nodes if not node._is_ready()]:
        if time.monotonic() > deadline:
            raise waiting[0]._startup_error(f"is not ready after {_START_SECONDS_MAX} s")
        time.sleep(0.02)


def free_ports(count: int) -> list[int]:
    """Returns ports that are currently unused."""
    with contextlib.ExitStack() as open_sockets:
        servers = [open_sockets.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [server.getsockname()[1] for server in servers]


def _find_binary(option: str | os.PathLike[str] | None) -> str:
    if os.name == "nt":
        raise RuntimeError("a node does not run on Windows; run the tests in WSL")
    configured = os.fspath(option) if option is not None else os.environ.get("CURFEW_BIN") or None
    if configured is not None:
        if path := shutil.which(configured):
            return os.path.abspath(path)
        raise FileNotFoundError(f"{'CURFEW_BIN' if option is None else '`program`'} is not an executable: {configured}")
    with contextlib.suppress(importlib.metadata.PackageNotFoundError):
        for file in importlib.metadata.files("curfew-server") or []:
            if file.name == "curfew":
                return os.path.abspath(file.locate())
    if path := shutil.which("curfew"):
        return path
    raise FileNotFoundError(
        "the curfew binary is missing. Run `pip install ./curfew_server-*.whl` with the wheel from a release "
        "(see Curfew's docs/run/install.md), or set CURFEW_BIN to the path of the binary. "
        "The package `curfew` on PyPI is an unrelated project"
    )
