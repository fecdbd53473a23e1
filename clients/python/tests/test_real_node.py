import os
import re
import runpy
import socket
import subprocess
import sys
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from cluster import BINARY, wait_until
from page import examples

from curfew import Client, Verifier
from curfew.testing import StandIn, start_node
from curfew.testing import node as module

pytestmark = pytest.mark.skipif(not BINARY.exists(), reason="there is no program curfew; run `cargo build`")


def is_listening(url: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", urlsplit(url).port)) == 0


def fake_binary(path: Path, output: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\necho {output}\nexit 7\n")
    path.chmod(0o755)
    return path


def test_readme_example_passes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CURFEW_BIN", str(BINARY))
    (tmp_path / "page.py").write_text(examples()["test_real_node.py"])
    runpy.run_path(str(tmp_path / "page.py"))["test_session_starts"]()


def test_node_keeps_data_on_restart_and_cleans_up_on_exit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    monkeypatch.setenv("CURFEW_CONFIG", "of-the-developer.toml")
    with start_node(program=BINARY, redis=True) as node, Client(nodes=node.url, api_key=node.api_key) as client:
        token = client.start("ada")["session_token"]
        node.restart()
        assert client.authenticate(session_token=token)["session"]["user_id"] == "ada"
        address = urlsplit(node.environment["REDIS_URL"])
        with socket.create_connection((address.hostname, address.port or 0), 20) as redis:
            redis.sendall(f"*2\r\n$4\r\nAUTH\r\n${len(address.password or '')}\r\n{address.password}\r\n".encode())
            assert redis.recv(100) == b"+OK\r\n"
        host, port = node.environment["REDIS_SENTINELS"].split(":")
        name = node.environment["REDIS_SENTINEL_NAME"]
        with socket.create_connection((host, int(port)), 20) as watcher:
            command = f"*3\r\n$8\r\nSENTINEL\r\n$23\r\nget-master-addr-by-name\r\n${len(name)}\r\n{name}\r\n"
            watcher.sendall(command.encode())
            assert watcher.recv(100).endswith(f"\r\n{address.port}\r\n".encode())
    assert not is_listening(node.url)
    assert not list(tmp_path.iterdir())


def test_environment_overrides_every_documented_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    page = (Path(__file__).parents[3] / "docs/use/applications.md").read_text()
    names = {"CURFEW_KEY_FILE", *re.findall(r"`((?:CURFEW|REDIS)_\w+)", page)}
    with start_node(program=BINARY, settings={"CURFEW__CLUSTER__DEFAULT_AUDIENCE": "tests"}) as node:
        assert node.environment.keys() == names
        for name, value in node.environment.items():
            monkeypatch.setenv(name, value)
        with Client() as client, Verifier() as verifier:
            verifier.ready()
            assert verifier.verify(client.start("ada")["session_jwt"]).user_id == "ada"


def test_node_stops_when_test_process_is_killed(tmp_path: Path) -> None:
    code = "from curfew.testing import start_node; print(start_node().url, flush=True); input()"
    environment = {**os.environ, "CURFEW_BIN": str(BINARY), "TMPDIR": str(tmp_path)}
    pipe = subprocess.PIPE
    with subprocess.Popen([sys.executable, "-c", code], env=environment, stdin=pipe, stdout=pipe, text=True) as test:
        assert test.stdout
        url = test.stdout.readline().strip()
        assert is_listening(url)
        test.kill()
    wait_until("the node and its folder are gone", lambda: not is_listening(url) and not list(tmp_path.iterdir()))


def test_start_retries_when_port_is_in_use(monkeypatch: pytest.MonkeyPatch) -> None:
    free_ports = module.free_ports
    with socket.create_server(("127.0.0.1", 0)) as other:
        first = [[*free_ports(2), other.getsockname()[1]]]
        monkeypatch.setattr(module, "free_ports", lambda count: first.pop() if first else free_ports(count))
        with start_node(program=BINARY) as node:
            assert urlsplit(node.url).port != other.getsockname()[1]


def test_binary_is_found_in_the_documented_order(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def assert_runs(name: str, program: Path | None = None) -> None:
        with pytest.raises(RuntimeError, match=f"exited with status 7. Its log:\n{name}"):
            start_node(program=program)

    monkeypatch.delenv("CURFEW_BIN", raising=False)
    monkeypatch.setenv("PATH", str(tmp_path / "path"))
    with pytest.raises(FileNotFoundError, match=r"pip install \./curfew_server-\*\.whl"):
        start_node()
    fake_binary(tmp_path / "path/curfew", "path")
    assert_runs("path")
    info = tmp_path / "lib/curfew_server-1.dist-info"
    info.mkdir(parents=True)
    (info / "RECORD").write_text("../bin/curfew,,\n")
    fake_binary(tmp_path / "bin/curfew", "wheel")
    monkeypatch.syspath_prepend(info.parent)
    assert_runs("wheel")
    monkeypatch.setenv("CURFEW_BIN", str(tmp_path / "variable"))
    with pytest.raises(FileNotFoundError, match="CURFEW_BIN is not an executable"):
        start_node()
    fake_binary(tmp_path / "variable", "variable")
    assert_runs("variable")
    assert_runs("option", fake_binary(tmp_path / "option", "option"))


def test_start_node_fails_while_fake_cluster_is_active() -> None:
    with StandIn(), pytest.raises(RuntimeError, match="StandIn is active"):
        start_node(program=BINARY)
