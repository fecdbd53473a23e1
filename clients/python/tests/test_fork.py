"""Forking while a verifier thread may hold a library's lock."""

import base64
import json
import subprocess
import sys

import pytest
from cryptography.hazmat.primitives.asymmetric import ec

# cryptography imports modules while holding an initialization lock, so this script forks at every import.
FORK_AT_EACH_IMPORT = """
import builtins, os, signal, sys, threading, curfew
from curfew._verifier.keys import Keys

curfew.Verifier(nodes="http://127.0.0.1:1", api_key="k").close()
jwks, real_import, codes = sys.argv[1].encode(), builtins.__import__, []

def fork():
    child = os.fork()
    if child == 0:
        builtins.__import__ = real_import
        signal.alarm(10)
        os._exit(len(Keys.read(jwks)) - 1)
    codes.append(os.waitpid(child, 0)[1])

def fork_and_import(*arguments, **named):
    if threading.current_thread() is threading.main_thread() and not any(codes):
        other = threading.Thread(target=fork)
        other.start()
        other.join()
    return real_import(*arguments, **named)

builtins.__import__ = fork_and_import
assert len(Keys.read(jwks)) == 1
builtins.__import__ = real_import
assert not any(codes), codes
"""

# The server never completes the handshake, so the verifier stays in OpenSSL until it times out.
FORK_IN_A_HANDSHAKE = """
import os, socket, ssl, curfew

handshakes, real_handshake = [], ssl.SSLSocket.do_handshake

def track_handshake(*arguments):
    handshakes.append(None)
    try:
        real_handshake(*arguments)
    finally:
        handshakes.pop()

ssl.SSLSocket.do_handshake = track_handshake
node = socket.create_server(("127.0.0.1", 0))
verifier = curfew.Verifier(nodes=f"https://127.0.0.1:{node.getsockname()[1]}", api_key="k")
connection, _ = node.accept()
assert connection.recv(1)
child = os.fork() or os._exit(len(handshakes))
assert os.waitpid(child, 0)[1] == 0
"""


def base64url_uint(number: int, length: int) -> str:
    return base64.urlsafe_b64encode(number.to_bytes(length, "big")).rstrip(b"=").decode()


POINT = ec.derive_private_key(7, ec.SECP256R1()).public_key().public_numbers()
KEYS = {
    "ES256": {"kty": "EC", "crv": "P-256", "x": base64url_uint(POINT.x, 32), "y": base64url_uint(POINT.y, 32)},
    "RS256": {"kty": "RSA", "n": base64url_uint(2**2048 - 1, 256), "e": "AQAB"},
    "EdDSA": {"kty": "OKP", "crv": "Ed25519", "x": base64url_uint(0, 32)},
}


@pytest.mark.parametrize("alg", KEYS)
def test_child_forked_during_an_import_can_parse_keys(alg: str) -> None:
    jwks = json.dumps({"keys": [{"kid": "a", "alg": alg, **KEYS[alg]}]})
    subprocess.run([sys.executable, "-c", FORK_AT_EACH_IMPORT, jwks], check=True, timeout=60)


def test_fork_waits_for_a_handshake() -> None:
    subprocess.run([sys.executable, "-c", FORK_IN_A_HANDSHAKE], check=True, timeout=60)
