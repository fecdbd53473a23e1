"""An application under test: its entry in `suite.json`, and its process."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from cluster import AUDIENCE, Cluster, own_environment
from proxy import Fault, Proxy
from servers import free_ports
from wire import Exchange, until

ABILITIES = {"websocket", "cors", "http-version", "reset", "sessions", "network", "streams", "rotation", "accept"}
START_SECONDS = 120.0
_ports = free_ports()
_ports_lock = threading.Lock()


@dataclass(frozen=True)
class Entry:
    name: str
    folder: Path
    command: list[str]
    prepare: list[str]
    environment: dict[str, str]
    lacks: dict[str, str]
    requires: list[str]


def read_entries(file: Path) -> Iterator[Entry]:
    for members in json.loads(file.read_text()):
        entry = Entry(
            members.pop("name"),
            (file.parent / members.pop("folder", ".")).resolve(),
            members.pop("command"),
            members.pop("prepare", []),
            members.pop("environment", {}),
            members.pop("lacks", {}),
            members.pop("requires", []),
        )
        if unknown := members.keys() | (entry.lacks.keys() - ABILITIES):
            sys.exit(f"{file}: {entry.name} has the unknown word {min(unknown)}; see the README of the suite")
        yield entry


def prepare(entry: Entry) -> None:
    command = [part.replace("{python}", sys.executable) for part in entry.prepare]
    environment = own_environment(entry.environment)
    done = subprocess.run(command, cwd=entry.folder, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command} has failed:\n{done.stdout}{done.stderr}"


class Application:
    def __init__(self, entry: Entry, cluster: Cluster, log: Path, first_node: Fault = Fault.NONE) -> None:
        self.entry, self.cluster, self.log = entry, cluster, log
        self.has_network = "network" not in entry.lacks
        self.proxies = [Proxy(port, cluster.tls, cluster.key) for port in cluster.api_ports[:2]]
        self.proxies[0].set(first_node)
        with _ports_lock:
            self.port = next(_ports)
        settings = {name: self._fill(value) for name, value in entry.environment.items()}
        if self.has_network:
            settings["CURFEW_URL"] = ",".join(proxy.url for proxy in self.proxies)
            settings["CURFEW_KEY_FILE"] = str(cluster.key_file)
            settings["CURFEW_CA_FILE"] = str(cluster.ca_file)
        with log.open("ab") as output:
            self._process = subprocess.Popen(
                [self._fill(part) for part in entry.command],
                cwd=entry.folder,
                env=own_environment({"PORT": str(self.port), "CURFEW_AUDIENCE": AUDIENCE, **settings}),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )

    @property
    def is_running(self) -> bool:
        return self._process.poll() is None

    def wait_until_it_answers(self) -> None:
        def answers() -> bool:
            assert self.is_running, "the application has ended"
            with contextlib.suppress(OSError):
                return Exchange(self.port, "GET /public", {}).response().status == 200
            return False

        until("GET /public answers 200", answers, START_SECONDS)

    @contextlib.contextmanager
    def second_instance(
        self, cluster: Cluster, first_node: Fault = Fault.NONE, environment: dict[str, str] | None = None
    ) -> Iterator[Application]:
        """Runs a second instance, which writes to the same log. The fault is in effect before it starts."""
        entry = replace(self.entry, environment=self.entry.environment | (environment or {}))
        instance = Application(entry, cluster, self.log, first_node)
        try:
            instance.wait_until_it_answers()
            yield instance
        finally:
            instance.stop()

    def send_signal(self, number: signal.Signals) -> None:
        """Sends it to all processes of the application."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, number)

    def stop(self) -> None:
        self.send_signal(signal.SIGKILL)
        self._process.wait()

    def _fill(self, text: str) -> str:
        values = {"{port}": str(self.port), "{python}": sys.executable, "{issuer}": self.cluster.issuer}
        for name, value in values.items():
            text = text.replace(name, value)
        return text
