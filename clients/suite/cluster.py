"""Real nodes, and a certificate for the proxies in front of them."""

import os
import secrets
import ssl
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from curfew.testing.node import start_nodes

from wire import Exchange, until

AUDIENCE = "shop"
SESSIONS_PER_USER_MAX = 3
CERTIFICATES = """
-subj /CN=ca -keyout ca.key -out ca.pem -addext keyUsage=critical,keyCertSign
-subj /CN=node -keyout node.key -out node.pem -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE \
    -addext subjectAltName=IP:127.0.0.1
"""


class Cluster:
    def __init__(self, program: Path, folder: Path) -> None:
        self._program, self._folder = program, folder
        self._nodes = ExitStack()
        self.issuer = "https://sessions.example"
        self.key_file, self.ca_file = folder / "api.key", folder / "ca.pem"
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)

    def start(self, size: int = 3) -> None:
        started = start_nodes(size, program=self._program, settings={"CURFEW__CLUSTER__ISSUER": self.issuer})
        nodes = [self._nodes.enter_context(node) for node in started]
        self.api_ports, self._admin_ports = [_port(it.url) for it in nodes], [_port(it.admin_url) for it in nodes]
        self.key = nodes[0].api_key
        self.key_file.write_text(self.key + "\n")
        for arguments in CERTIFICATES.strip().splitlines():
            new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
            subprocess.run(f"{new} {arguments}".split(), cwd=self._folder, capture_output=True, check=True)
        self.tls.load_cert_chain(self._folder / "node.pem", self._folder / "node.key")
        limit = {"sessions_per_user_max": SESSIONS_PER_USER_MAX, "sessions_per_user_mode": "refuse"}
        self.call("PATCH", "/admin/v1/policy", limit)

    def stop(self) -> None:
        self._nodes.close()

    @contextmanager
    def dedicated(self) -> Iterator[Cluster]:
        """Runs a separate single-node cluster, for a row whose changes would affect the other applications."""
        cluster = Cluster(self._program, Path(tempfile.mkdtemp(dir=self._folder)))
        try:
            cluster.start(size=1)
            yield cluster
        finally:
            cluster.stop()

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Calls the last node directly, bypassing the proxies. Retries until the cluster has a leader."""
        port = (self._admin_ports if path.startswith("/admin") else self.api_ports)[-1]
        headers = {"host": f"127.0.0.1:{port}", "authorization": f"Bearer {self.key}"}
        if method != "GET":
            headers["idempotency-key"] = secrets.token_hex(16)

        def attempt() -> Any:
            response = Exchange(port, f"{method} {path}", headers, body).response()
            assert response.status < 300 or response.status >= 503, response
            return response.status < 300 and response.json

        return until(f"a node answers {method} {path}", attempt)


def own_environment(settings: dict[str, str]) -> dict[str, str]:
    """The environment with these settings, and with none of the person who runs the suite."""
    return {**{name: value for name, value in os.environ.items() if not name.startswith("CURFEW_")}, **settings}


def _port(url: str) -> int:
    return int(url.rpartition(":")[2])
