"""The nodes of a row, a real Redis to compare with, and the commands of an operator."""

import json
import os
import re
import shlex
import signal
import subprocess
import tempfile
import threading
import time
import traceback
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import cached_property
from pathlib import Path
from socketserver import BaseRequestHandler, ThreadingTCPServer
from urllib.parse import urlsplit

from servers import ENVIRONMENT, ROOT, START_SECONDS, Nodes, Server
from wire import until

Store = Mapping[str, str]
"""The variables that lead to Curfew or to Redis. Only Curfew has `REDIS_SENTINELS`."""
TRAFFIC_LINES = 100


class CommandError(Exception):
    """A `curfew` command failed. The message is its output."""


class Listener(ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True


class Site(Nodes):
    def __init__(self, folder: Path, cleanup: ExitStack, is_verbose: bool, is_quick: bool) -> None:
        settings = {"CURFEW__OUTBOUND__ALLOW_NETWORKS": '["127.0.0.1"]'}
        super().__init__(folder, cleanup, ["redis", "sentinel"], settings, size=1 if is_quick else 3)
        self.failures, self.is_quick, self._is_verbose = 0, is_quick, is_verbose
        self.allowed_findings: set[str] = {"few_voters"} if is_quick else set()
        self._traffic: list[str] = []

    @contextmanager
    def check(self, claim: str) -> Iterator[None]:
        """The row goes on after a failure."""
        self._traffic.clear()
        try:
            yield
            print(f"  ok      {claim}", flush=True)
        except Exception:
            self.failures += 1
            print(f"  FAILED  {claim}\n{traceback.format_exc(-3)}", *self._traffic[-TRAFFIC_LINES:], sep="\n")
            self.repair()

    @staticmethod
    def note(text: str) -> None:
        print(f"          {text}", flush=True)

    def trace(self, line: str) -> None:
        """Records a line that is printed if the current check fails."""
        if self.variables["CURFEW_API_KEY"] not in line:
            self._traffic.append(f"    {time.monotonic() % 1000:7.3f} {line[:240]}")

    def has_traffic(self, text: str) -> bool:
        return any(text in line for line in self._traffic)

    def show(self, what: str, output: str) -> str:
        if self._is_verbose:
            print(f"$ {what}\n{output}", flush=True)
        return output

    def new_folder(self) -> Path:
        return Path(tempfile.mkdtemp(dir=self.folder))

    def launch(self, command: Sequence[str | Path], settings: Mapping[str, str], port: int) -> Server:
        server = Server(command, settings, port, self.folder / f"shop-{port}.log")
        self.cleanup.callback(server.kill)
        return server

    def launch_with_workers(self, command: Sequence[str | Path], settings: Mapping[str, str], port: int) -> Server:
        """The workers outlive a killed server, so they get a process group to end."""
        server = self.launch(["setsid", *command], settings, port)

        def end_workers() -> None:
            with suppress(ProcessLookupError):
                os.killpg(server.process.pid, signal.SIGKILL)

        self.cleanup.callback(end_workers)
        return server

    def listen(self, handler: type[BaseRequestHandler]) -> int:
        """Serves TCP connections in this process, and returns the port."""
        server = self.cleanup.enter_context(Listener(("127.0.0.1", next(self.ports)), handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.cleanup.callback(server.shutdown)
        return server.server_address[1]

    def start_logout_proxy(self) -> Server:
        port = next(self.ports)
        settings = {f"NODE_{number}": urlsplit(url).netloc for number, url in enumerate(self.urls, 1)}
        settings |= {"LISTEN": f"127.0.0.1:{port}", "CURFEW_CA_FILE": self.variables["CURFEW_CA_FILE"]}
        proxy = self.launch(["haproxy", "-f", ROOT / "configs/proxies/logouts-haproxy.cfg"], settings, port)
        proxy.wait_for("/livez", 403)
        return proxy

    @cached_property
    def redis(self) -> Store:
        port = next(self.ports)
        command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
        server = Server(command, {}, port, self.folder / "redis.log")
        self.cleanup.callback(server.kill)
        until("Redis has started", lambda: "Ready to accept connections" in server.log)
        return {"REDIS_URL": f"redis://127.0.0.1:{port}"}

    @cached_property
    def redis_addresses(self) -> list[str]:
        def find_all() -> list[str] | None:
            addresses = re.findall(r"Redis at (\S+) responds", self.doctor())
            return addresses if len(addresses) == len(self.nodes) else None

        return until("doctor reaches every node", find_all, START_SECONDS)

    def _operate(self, arguments: Sequence[str], settings: Mapping[str, str]) -> tuple[int, str]:
        done = subprocess.run(
            [self._program, *arguments],
            cwd=self.folder,
            env={**ENVIRONMENT, **settings},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=120,
        )
        self.show(f"curfew {shlex.join(arguments)}  # exit code {done.returncode}", done.stdout)
        return done.returncode, done.stdout

    def operate(self, *arguments: str) -> str:
        """Runs a command with the root key, and returns its output with its warnings."""
        settings = {
            "CURFEW_URL": self.urls[0],
            "CURFEW_ADMIN_URL": f"http://127.0.0.1:{self.nodes[0].port}",
            "CURFEW_API_KEY": self._root_key,
            "CURFEW_CA_FILE": self.variables["CURFEW_CA_FILE"],
        }
        code, output = self._operate(arguments, settings)
        if code:
            raise CommandError(output)
        return output

    def doctor(self, application: str = "shop", *flags: str) -> str:
        """Retries if a probe times out, which happens on a busy machine."""

        def attempt() -> str | None:
            _, report = self._operate(["doctor", "--env-file", f"{application}.env", *flags], {})
            return None if "no response within" in report else report

        return until("doctor finishes without a timeout", attempt, START_SECONDS)

    def findings(self) -> set[str]:
        """Returns the codes of all of doctor's findings, including those that are ok."""
        return {finding["name"] for finding in json.loads(self.doctor("shop", "--json"))["findings"]}

    def expect_quiet_doctor(self) -> None:
        with self.check("doctor misses only a backup"):
            report = self.doctor()
            findings = set(re.findall(r" \[(\w+)\]$", report, re.MULTILINE))
            assert findings - self.allowed_findings == {"backup_missing"}, report

    def fields(self, *flags: str) -> str:
        return self.operate("applications", "fields", "shop", *flags)

    def name_plain_keys(self, flags: str) -> None:
        self.fields(*shlex.split(flags), "--yes")
        with self.check("the manual has these flags"):
            table = (ROOT / "docs/use/plain-keys.md").read_text().replace("\\|", "|")
            assert f"| `{flags}` |" in table, flags
