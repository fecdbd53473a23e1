"""The framework configurations, and their servers.

Each application has a single page, which reads the session, runs the steps in its query string in order, and returns
the user's ID:

- `write` changes a field, and `save` saves the session early. PHP reopens it for the next `write`.
- `login=USER` also stores the user in the field `org`, and `logout` logs out.
- `renew` changes the session ID, and `password=HASH` does what a password change does.
- `wait=GATE` blocks until the test opens that gate.
"""

import itertools
import shutil
import threading
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from differential.traffic import Gate, Recorder, serve_gates
from servers import ROOT, Server

APPLICATIONS = Path(__file__).parent / "applications"
PHP = ["php", "-ddisplay_errors=0", "-dlog_errors=1", "-derror_reporting=E_ALL&~E_DEPRECATED"]


@dataclass(frozen=True)
class Configuration:
    name: str
    file: str
    options: str = ""
    """`keeps-id`: a login doesn't change the session ID. `keeps-key`: a logout only removes the user."""

    @property
    def is_php(self) -> bool:
        return self.file.endswith(".php")

    def has(self, option: str) -> bool:
        return option in self.options.split()


CONFIGURATIONS = [
    Configuration("php-redis", "plain.php"),
    Configuration("php-strict", "plain.php", "strict"),
    Configuration("php-cluster", "plain.php", "cluster"),
    Configuration("php-cluster-strict", "plain.php", "cluster strict"),
    Configuration("php-persistent", "plain.php", "persistent"),
    Configuration("php-keeps-old-key", "plain.php", "keeps-old-key"),
    Configuration("php-keeps-id", "plain.php", "keeps-id"),
    Configuration("php-keeps-key", "plain.php", "keeps-id keeps-key"),
    Configuration("express-passport", "express.mjs", "passport"),
    Configuration("express-resave", "express.mjs", "resave"),
    Configuration("express-keeps-key", "express.mjs", "keeps-id keeps-key"),
    Configuration("flask-regenerate", "flask_shop.py"),
    Configuration("flask-keeps-key", "flask_shop.py", "keeps-id keeps-key"),
    Configuration("django-cache", "django_shop.py", "cache"),
    Configuration("django-db", "django_shop.py", "cached_db"),
    Configuration("laravel", "laravel.php"),
    Configuration("symfony", "symfony.php"),
]


@dataclass(frozen=True)
class Store:
    ports: Mapping[str, int]
    """The port of each node, by name."""
    password: str


class Deployment:
    """A configuration with one application host for each node of its store."""

    def __init__(
        self, configuration: Configuration, store: Store, folder: Path, cleanup: ExitStack, ports: Iterator[int]
    ) -> None:
        self.configuration, self.store, self.recorder = configuration, store, Recorder()
        self._folder, self._cleanup, self._ports = folder, cleanup, ports
        self._lock = threading.Lock()
        self._gates: dict[str, Gate] = {}
        self._gate_numbers, self._gate_port = itertools.count(), next(ports)
        serve_gates(cleanup, self._gate_port, self._gates)
        self._relay_ports = {node: next(ports) for node in store.ports}
        for node, port in self._relay_ports.items():
            self.recorder.relay(cleanup, port, store.ports[node], node)
        shutil.copytree(APPLICATIONS, folder)
        (folder / "node_modules").symlink_to(ROOT / "target/frameworks-node/node_modules")
        self._idle = {node: [self._launch(node)] for node in store.ports}

    def new_gate(self) -> tuple[str, Gate]:
        name = str(next(self._gate_numbers))
        return name, self._gates.setdefault(name, Gate())

    @contextmanager
    def server(self, node: str) -> Iterator[Server]:
        """A PHP process serves one request at a time, so each request borrows one, as with PHP-FPM."""
        idle = self._idle[node]
        if not self.configuration.is_php:
            yield idle[0]
            return
        with self._lock:
            server = idle.pop() if idle else None
        server = server or self._launch(node)
        try:
            yield server
        finally:
            idle.append(server)

    def _launch(self, node: str) -> Server:
        port, file = next(self._ports), self.configuration.file
        commands: dict[str, list[str]] = {
            ".php": [*PHP, "-S", f"127.0.0.1:{port}"],
            ".mjs": ["node"],
            ".py": [str(ROOT / "target/frameworks-python/bin/python")],
        }
        settings = {
            "PORT": str(port),
            "OPTIONS": self.configuration.options,
            "GATE_URL": f"http://127.0.0.1:{self._gate_port}/",
            "REDIS_URL": f"redis://:{self.store.password}@127.0.0.1:{self._relay_ports[node]}",
            "REDIS_PORTS": " ".join(map(str, self._relay_ports.values())),
            "no_proxy": "127.0.0.1",
        }
        server = Server([*commands[Path(file).suffix], file], settings, port, self._folder / f"shop-{port}.log")
        self._cleanup.callback(server.kill)
        server.wait_for("/", 200)
        return server
