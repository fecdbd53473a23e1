"""Shared code for the standalone scripts: three TLS nodes, other server processes, and the check runner."""

import argparse
import http.client
import json
import os
import random
import secrets
import signal
import socket
import subprocess
import tempfile
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from wire import Exchange, Headers, Response, until

ROOT = Path(__file__).resolve().parents[2]
START_SECONDS = 600
# Below the ports that the system gives to connections, so none of these takes the port of a killed node.
PORTS = os.environ.get("CURFEW_TEST_PORTS", "20000-29999")
ENVIRONMENT = {
    name: value for name, value in os.environ.items() if not name.startswith(("CURFEW_", "ASPNETCORE_", "SPRING_"))
}


def free_ports() -> Iterator[int]:
    first, last = (int(port) for port in PORTS.split("-"))
    for port in random.sample(range(first, last + 1), last + 1 - first):
        try:
            socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            continue
        yield port


def run(command: Sequence[str | Path], folder: Path, settings: Mapping[str, str] | None = None) -> str:
    environment = {**ENVIRONMENT, **(settings or {})}
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, timeout=600)
    assert done.returncode == 0, f"{command} has failed:\n{done.stdout}{done.stderr}"
    return done.stdout


class Server:
    """A node or an instance of the application."""

    def __init__(self, command: Sequence[str | Path], settings: Mapping[str, str], port: int, log: Path) -> None:
        self._command, self._settings, self.port, self._log = command, settings, port, log
        self.start()

    def start(self) -> None:
        with self._log.open("ab") as log:
            environment = {**ENVIRONMENT, **self._settings}
            self.process = subprocess.Popen(
                self._command, cwd=self._log.parent, env=environment, stdout=log, stderr=log
            )

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    @property
    def log(self) -> str:
        return self._log.read_text(errors="replace")

    def wait_for(self, path: str, status: int) -> None:
        def answers() -> bool:
            assert self.process.poll() is None, f"{self._log.stem} has ended:\n{self.log[-3000:]}"
            with suppress(OSError, http.client.HTTPException):
                return self.send(f"GET {path}", {}).status == status
            return False

        until(f"{self._log.stem} answers {status} at {path}", answers, START_SECONDS)

    def send(self, request: str, headers: Headers, body: object = None) -> Response:
        return Exchange(self.port, request, {"host": f"127.0.0.1:{self.port}", **headers}, body).response()


class Nodes:
    """Three nodes with the application `shop`. `variables` has what `curfew applications add` has printed."""

    def __init__(
        self,
        folder: Path,
        cleanup: ExitStack,
        more_listeners: Sequence[str] = (),
        settings: Mapping[str, str] | None = None,
        reserved_ports: Sequence[int] = (),
        size: int = 3,
        has_tls: bool = True,
    ) -> None:
        self.folder, self.cleanup, self._has_tls = folder, cleanup, has_tls
        self.ports: Iterator[int] = (port for port in free_ports() if port not in reserved_ports)
        self._program = Path(os.environ.get("CURFEW_BIN", ROOT / "target/debug/curfew")).resolve()
        self._root_key = f"cfk_{secrets.token_hex(24)}"
        self.variables: dict[str, str] = {}
        self._start_nodes(["api", "admin", "peer", *more_listeners], settings or {}, size)
        self.variables = self.add_application("shop")
        assert sorted(self.variables["CURFEW_URL"].split(",")) == sorted(self.urls), self.variables["CURFEW_URL"]

    def _start_nodes(self, listeners: Sequence[str], settings: Mapping[str, str], size: int) -> None:
        members = {number: {name: next(self.ports) for name in listeners} for number in range(1, size + 1)}
        peers = (f'{{id={n},peer="127.0.0.1:{it["peer"]}",api="127.0.0.1:{it["api"]}"}}' for n, it in members.items())
        self.members, scheme = members, "https" if self._has_tls else "http"
        self.urls = [f"{scheme}://127.0.0.1:{it['api']}" for it in members.values()]
        shared = {
            "CURFEW_ROOT_KEY": self._root_key,
            "CURFEW_CLUSTER_SECRET": secrets.token_urlsafe(32),
            "CURFEW__CLUSTER__ISSUER": self.urls[0],
            "CURFEW__CLUSTER__PEERS": f"[{','.join(peers)}]",
            **settings,
        }
        self.nodes: list[Server] = []
        for number, ports in members.items():
            own = {f"CURFEW__{name.upper()}__LISTEN": f"127.0.0.1:{port}" for name, port in ports.items()}
            own["CURFEW__NODE__ID"] = str(number)
            command = [str(self._program), "serve", "--data-dir", f"node-{number}", *["--tls"] * self._has_tls]
            self.nodes.append(Server(command, {**shared, **own}, ports["admin"], self.folder / f"node-{number}.log"))
            self.cleanup.callback(self.nodes[-1].kill)
        self.repair()

    def repair(self) -> None:
        """Starts the killed nodes, resumes the paused ones, and waits until all are ready."""
        for node in self.nodes:
            if node.process.poll() is not None:
                node.start()
            node.process.send_signal(signal.SIGCONT)
        for node in self.nodes:
            node.wait_for("/readyz", 200)

    def curfew(self, *arguments: str) -> str:
        settings = {
            "CURFEW_URL": self.urls[0],
            "CURFEW_ADMIN_URL": f"http://127.0.0.1:{self.nodes[0].port}",
            "CURFEW_API_KEY": self._root_key,
        }
        if self._has_tls and arguments[0] in ("session", "import"):
            settings["CURFEW_CA_FILE"] = self.variables["CURFEW_CA_FILE"]
        return run([self._program, *arguments], self.folder, settings)

    def add_application(self, name: str) -> dict[str, str]:
        """Returns its variables, and writes them to NAME.env."""
        lines = self.curfew("applications", "add", name)
        (self.folder / f"{name}.env").write_text(lines)
        return dict(line.split("=", 1) for line in lines.splitlines() if line.startswith(("CURFEW_", "REDIS_")))

    def sessions(self, user: str) -> list[Any]:
        """The active sessions of a user."""
        listed = json.loads(self.curfew("session", "list", "--user", user, "--json"))["sessions"]
        return [session for session in listed if session["status"] == "active"]


def expect_blocks_from(page: str, fence: str, files: Sequence[Path]) -> None:
    """The page has one block with this fence for each file, and each block has only lines of its file."""
    blocks = [rest.split("```")[0] for rest in (ROOT / page).read_text().split(fence)[1:]]
    for block, file in zip(blocks, files, strict=True):
        lines = iter(file.read_text().splitlines())
        for line in filter(None, block.splitlines()):
            assert line in lines, f"{file.name} lacks this line, or has it earlier: {line}"


def run_checks[SiteT: Nodes](
    description: str | None,
    all_checks: Sequence[Callable[[SiteT], None]],
    build: Callable[[Path], None],
    start: Callable[[Path, ExitStack], SiteT],
) -> int:
    """Runs the checks that the command line names, and returns the exit code."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("names", nargs="*", default=[""])
    names = parser.parse_args().names
    checks = [check for check in all_checks if any(name in check.__name__ for name in names)]
    if not checks:
        parser.error("no check has such a name")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    failures = 0
    with ExitStack() as cleanup:
        folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="curfew-suite-")))
        build(folder)
        site = start(folder, cleanup)
        for check in checks:
            try:
                check(site)
                print(f"ok      {check.__name__}", flush=True)
            except Exception:
                failures += 1
                print(f"FAILED  {check.__name__}\n{traceback.format_exc()}", flush=True)
                for log in sorted(folder.glob("shop-*.log")):
                    print(f"The end of {log.name}:\n{log.read_text(errors='replace')[-2000:]}")
            site.repair()
    print(f"{len(checks) - failures} passed, {failures} failed")
    return 1 if failures else 0
