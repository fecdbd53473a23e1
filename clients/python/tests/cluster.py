"""Real nodes for the tests."""

import atexit
import datetime
import ipaddress
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import httpx
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from curfew.testing.node import start_nodes

TIMEOUT_SECONDS = 20.0
http = httpx.Client(timeout=5, trust_env=False)
atexit.register(http.close)
BINARY = Path(os.environ.get("CURFEW_BIN") or Path(__file__).parents[3] / "target/debug/curfew").absolute()


def wait_until[T](description: str, condition: Callable[[], T | None], seconds: float = TIMEOUT_SECONDS) -> T:
    """Polls until the condition returns a truthy value, and returns that value."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, f"not within {seconds} s: {description}"
        time.sleep(0.005)
    return result


def create_certificate(directory: Path) -> tuple[str, str]:
    """Creates a self-signed certificate for 127.0.0.1. Returns the certificate and key paths."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "test")])
    now = datetime.datetime.now(datetime.UTC)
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
    (directory / "cert.pem").write_bytes(signed.public_bytes(Encoding.PEM))
    (directory / "key.pem").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    (directory / "key.pem").chmod(0o600)
    return str(directory / "cert.pem"), str(directory / "key.pem")


class Cluster:
    """Nodes that form a cluster. ``settings`` are environment variables for them."""

    def __init__(self, size: int = 1, **settings: str) -> None:
        if not BINARY.exists():
            pytest.skip("there is no program curfew; set CURFEW_BIN to it, or run `cargo build`")
        self.nodes = start_nodes(size, program=BINARY, settings=settings)
        self.key = self.nodes[0].api_key
        self.issuer = self.nodes[0].url

    @property
    def urls(self) -> list[str]:
        return [node.url for node in self.nodes]

    def call(self, method: str, path: str, body: dict[str, Any] | None = None) -> Any:
        """Sends a request, failing over on connection and server errors."""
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

    def start_session(self, user_id: str, **fields: Any) -> dict[str, Any]:
        session: dict[str, Any] = self.call("POST", "/v1/sessions", {"user_id": user_id, **fields})
        return session

    def revoke(self, **fields: Any) -> Any:
        """Revokes sessions, and waits until no node and no verifier accepts them. Returns the confirmation."""
        return self.call("POST", "/v1/sessions/revoke", {**fields, "confirm": "everywhere"})["confirmed"]

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.nodes:
            node.stop()
