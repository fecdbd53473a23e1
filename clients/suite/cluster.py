"""Three real nodes, and a certificate for the proxies in front of them."""

from __future__ import annotations

import os
import secrets
import ssl
import subprocess
from pathlib import Path
from typing import Any

from wire import Exchange, free_ports, until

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
        self._processes: list[subprocess.Popen[bytes]] = []
        ports = free_ports(9)
        self.api_ports, self._admin_ports, self._peer_ports = ports[:3], ports[3:6], ports[6:]
        self.issuer = "https://sessions.example"
        self.key = secrets.token_urlsafe(32)
        self.key_file, self.ca_file = folder / "api.key", folder / "ca.pem"
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)

    def start(self) -> None:
        self.key_file.write_text(self.key + "\n")
        environment = {"CURFEW_CLUSTER_SECRET": secrets.token_urlsafe(32), "CURFEW_ROOT_KEY": self.key}
        for node in range(3):
            config = self._folder / f"node-{node + 1}.toml"
            config.write_text(self._config(node))
            command: list[str | Path] = [
                self._program,
                "serve",
                "--config",
                config,
                "--data-dir",
                config.with_suffix(""),
            ]
            with config.with_suffix(".log").open("wb") as log:
                process = subprocess.Popen(command, stdout=log, stderr=log, env=own_environment(environment))
            self._processes.append(process)
        for arguments in CERTIFICATES.strip().splitlines():
            new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
            subprocess.run(f"{new} {arguments}".split(), cwd=self._folder, capture_output=True, check=True)
        self.tls.load_cert_chain(self._folder / "node.pem", self._folder / "node.key")
        until("all nodes are ready", lambda: all(map(_is_ready, self._admin_ports)), 120)
        limit = {"sessions_per_user_max": SESSIONS_PER_USER_MAX, "sessions_per_user_mode": "refuse"}
        self.call("PATCH", "/admin/v1/policy", limit)

    def stop(self) -> None:
        for process in self._processes:
            process.kill()
            process.wait()

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Calls the third node, which no application knows. A write is repeated until the cluster has a leader."""
        port = (self._admin_ports if path.startswith("/admin") else self.api_ports)[2]
        headers = {"host": f"127.0.0.1:{port}", "authorization": f"Bearer {self.key}"}
        if method != "GET":
            headers["idempotency-key"] = secrets.token_hex(16)

        def attempt() -> Any:
            response = Exchange(port, f"{method} {path}", headers, body).response()
            assert response.status < 300 or response.status >= 503, response
            return response.status < 300 and response.json

        return until(f"a node answers {method} {path}", attempt)

    def _config(self, node: int) -> str:
        members = ", ".join(
            f'{{ id = {number}, peer = "127.0.0.1:{peer}", api = "127.0.0.1:{api}" }}'
            for number, (peer, api) in enumerate(zip(self._peer_ports, self.api_ports, strict=True), 1)
        )
        return f"""
            node.id = {node + 1}
            api.listen = "127.0.0.1:{self.api_ports[node]}"
            admin.listen = "127.0.0.1:{self._admin_ports[node]}"
            peer.listen = "127.0.0.1:{self._peer_ports[node]}"
            cluster = {{ issuer = "{self.issuer}", peers = [{members}] }}
        """


def own_environment(settings: dict[str, str]) -> dict[str, str]:
    """The environment with these settings, and with none of the person who runs the suite."""
    return {**{name: value for name, value in os.environ.items() if not name.startswith("CURFEW_")}, **settings}


def _is_ready(admin_port: int) -> bool:
    try:
        return Exchange(admin_port, "GET /readyz", {"host": f"127.0.0.1:{admin_port}"}).response().status == 200
    except ConnectionError:
        return False
