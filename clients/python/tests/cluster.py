"""Real nodes for the tests, on free ports and in a temporary folder."""

from __future__ import annotations

import atexit
import datetime
import ipaddress
import os
import secrets
import signal
import socket
import subprocess
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

import httpx
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

PATIENCE_SECONDS = 20.0
http = httpx.Client(timeout=5, trust_env=False)
atexit.register(http.close)
BUILT = Path(__file__).parents[3] / "target" / "debug" / "curfew"


def binary() -> str | None:
    """The program: ``CURFEW_BIN``, else what cargo has built."""
    path = os.environ.get("CURFEW_BIN") or str(BUILT)
    return path if os.access(path, os.X_OK) else None


def wait_until(what: str, is_so: Callable[[], object], seconds: float = PATIENCE_SECONDS) -> None:
    """Waits for a fact; fails if it does not come true."""
    deadline = time.monotonic() + seconds
    while not is_so():
        assert time.monotonic() < deadline, f"not within {seconds} s: {what}"
        time.sleep(0.005)


def certificate(folder: Path) -> tuple[str, str]:
    """A certificate for 127.0.0.1 that has signed itself; returns the paths of it and of its key."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "test")])
    now = datetime.datetime.now(datetime.timezone.utc)
    builder = x509.CertificateBuilder(
        issuer_name=name,
        subject_name=name,
        public_key=key.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=now - datetime.timedelta(hours=1),
        not_valid_after=now + datetime.timedelta(hours=1),
    )
    host = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
    signed = builder.add_extension(host, critical=False).sign(key, SHA256())
    (folder / "cert.pem").write_bytes(signed.public_bytes(Encoding.PEM))
    (folder / "key.pem").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    (folder / "key.pem").chmod(0o600)
    return str(folder / "cert.pem"), str(folder / "key.pem")


def free_ports(count: int) -> list[int]:
    """Ports that nobody uses now."""
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [it.getsockname()[1] for it in sockets]
    for it in sockets:
        it.close()
    return ports


class Node:
    """A node in a process of its own."""

    def __init__(self, folder: Path, config: str, api: int, admin: int, environment: dict[str, str]) -> None:
        self.url, self.admin_url = f"http://127.0.0.1:{api}", f"http://127.0.0.1:{admin}"
        self._folder = folder
        self._environment = environment
        self._process: subprocess.Popen[bytes] | None = None
        folder.mkdir(parents=True)
        (folder / "node.toml").write_text(config)

    def start(self) -> None:
        """Starts it; the next request may come too early."""
        program = binary()
        assert program
        command = [
            program,
            "serve",
            "--config",
            str(self._folder / "node.toml"),
            "--data-dir",
            str(self._folder / "data"),
        ]
        with (self._folder / "log").open("ab") as log:
            self._process = subprocess.Popen(command, stdout=log, stderr=log, env={**os.environ, **self._environment})

    def is_ready(self) -> bool:
        """Whether it answers, and is up to date."""
        try:
            return http.get(f"{self.admin_url}/readyz").status_code == 200
        except httpx.TransportError:
            return False

    def signal(self, number: signal.Signals) -> None:
        """Sends a signal to its process."""
        assert self._process
        self._process.send_signal(number)

    def stop(self) -> None:
        """Kills it, and waits for its end."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None


class Cluster:
    """Nodes that form a cluster."""

    def __init__(self, folder: Path, size: int) -> None:
        ports = free_ports(3 * size)
        apis, admins, peers = ports[:size], ports[size : 2 * size], ports[2 * size :]
        self.key = secrets.token_urlsafe(32)
        environment = {"CURFEW_CLUSTER_SECRET": secrets.token_urlsafe(32), "CURFEW_ROOT_KEY": self.key}
        members = "".join(
            f'{{ id = {number}, peer = "127.0.0.1:{peer}", api = "127.0.0.1:{api}" }}, '
            for number, (peer, api) in enumerate(zip(peers, apis, strict=True), 1)
        )
        self.issuer = f"http://127.0.0.1:{apis[0]}"
        self.nodes = [
            Node(
                folder / f"node-{number}",
                f'[node]\nid = {number}\n[api]\nlisten = "127.0.0.1:{api}"\n[admin]\nlisten = "127.0.0.1:{admin}"\n'
                f'[peer]\nlisten = "127.0.0.1:{peer}"\n[cluster]\nissuer = "{self.issuer}"\npeers = [{members}]\n',
                api,
                admin,
                environment,
            )
            for number, (api, admin, peer) in enumerate(zip(apis, admins, peers, strict=True), 1)
        ]

    @property
    def urls(self) -> list[str]:
        """The URLs of all nodes."""
        return [node.url for node in self.nodes]

    def call(self, method: str, path: str, body: dict[str, Any] | None = None) -> Any:
        """A request to the first node that answers well: to ``admin`` if the path says so."""
        headers = {"Authorization": f"Bearer {self.key}"}
        for node in self.nodes:
            url = (node.admin_url if path.startswith("/admin") else node.url) + path
            try:
                response = http.request(method, url, headers=headers, json=body)
            except httpx.TransportError:
                continue
            if response.status_code < 500:
                response.raise_for_status()
                return response.json()
        raise AssertionError("no node answers")

    def start_session(self, user_id: str, **members: Any) -> dict[str, Any]:
        """Starts a session; returns the response."""
        session: dict[str, Any] = self.call("POST", "/v1/sessions", {"user_id": user_id, **members})
        return session

    def revoke(self, **members: Any) -> None:
        """Revokes sessions."""
        self.call("POST", "/v1/sessions/revoke", members)

    def __enter__(self) -> Cluster:
        for node in self.nodes:
            node.start()
        wait_until("all nodes are ready", lambda: all(node.is_ready() for node in self.nodes))
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.nodes:
            node.stop()


def run(folder: Path, size: int) -> Iterator[Cluster]:
    """The body of a fixture."""
    with Cluster(folder, size) as cluster:
        yield cluster
