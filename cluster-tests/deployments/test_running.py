"""Runs each deployment file, and follows the steps in docs/run/containers.md."""

import json
import os
import re
from collections.abc import Callable, Sequence
from datetime import datetime
from pathlib import Path

import pytest
import yaml

from application import Application
from chart import Document, find, render
from clients import ApplicationPod, scrape
from commands import REPOSITORY, eventually, run
from compose import run_apply, start_services
from container import BINARY, Container
from host import Host
from kubernetes import dns_names, start_cluster
from manifest import MANIFEST
from pods import Pod

CONNECTION_PROBLEMS = {"address_fails", "not_checked", "nodes_missing", "node_down"}


def test_chart(host: Host, keys: dict[str, str]) -> None:
    pods = start_cluster(host, render({"redis": {"enabled": True}}, "login", "shop"), {"curfew-cluster": keys}).pods
    application = check_cluster(host, pods, eventually(pods[0].execute, "curfew ca show --pem"))
    for name, port in {
        "login-curfew": 443,
        "login-curfew-nodes": 7400,
        "login-curfew-2.login-curfew-nodes": 7400,
    }.items():
        for alias in dns_names(name, "shop"):
            application.log_in(f"https://{alias}:{port}")
    check_root_key_reset(pods, keys)


@pytest.mark.parametrize("host", ["ipv6"], indirect=True)
def test_declaration(host: Host, keys: dict[str, str]) -> None:
    keys |= issue_certificate(host.directory, ["curfew.default.svc", "*.curfew-nodes.default.svc"])
    values: Document = {"ipv6": True, "tls": {"existingSecret": "curfew-cluster"}, "serviceMonitor": {"enabled": True}}
    resources = render(values | {"declaration": {"applications": {"shop": {}}}})
    cluster = start_cluster(host, resources, {"curfew-cluster": keys})
    cluster.run_job(resources)
    for pod in cluster.pods:
        eventually(pod.check_health)
    scrape(cluster, find(resources, "ServiceMonitor"))

    with ApplicationPod(cluster, "shop", "curfew-cluster").under_load():
        keys["shop.key"] = "\ufeff" + run(BINARY, "secret", "new").strip() + "\r\n"
        policy = {"session_ttl_seconds": 2_000_000}
        resources = render(values | {"declaration": {"policy": policy, "applications": {"shop": {}, "blog": {}}}})
        cluster.apply(resources)
        cluster.run_job(resources)
    for name in ("shop", "blog"):
        session = ApplicationPod(cluster, name, "curfew-cluster").log_in()["session"]
        start, end = (datetime.fromisoformat(session[field][:19]) for field in ("started_at", "expires_at"))
        assert (session["audience"], (end - start).total_seconds()) == ([name], policy["session_ttl_seconds"])


def test_manifest(host: Host, keys: dict[str, str]) -> None:
    text = MANIFEST.read_text()
    (names,) = re.findall(r"certificate must be valid for (\S+) and (\S+)\.", text)
    tls = issue_certificate(host.directory, names)
    pods = start_cluster(host, list(yaml.safe_load_all(text)), {"curfew-cluster": keys, "curfew-tls": tls}).pods
    check_cluster(host, pods, tls["ca.crt"], "--ca-file /run/secrets/tls/ca.crt")
    check_root_key_reset(pods, keys)


def test_compose(host: Host, keys: dict[str, str]) -> None:
    nodes = start_services(host, f"CURFEW_CLUSTER_SECRET={keys['cluster.secret']}CURFEW_ROOT_KEY={keys['root.key']}")
    run_apply(host, f"SHOP_KEY={keys['shop.key']}")
    application = check_cluster(host, nodes, None)
    application.variables["CURFEW_API_KEY"] = keys["shop.key"].strip()
    application.log_in(application.urls[0])
    for url in (f"http://127.0.0.1:{port}" for port in (7411, 7421, 7431)):
        headers = {"Authorization": f"Bearer {keys['root.key'].strip()}", "Origin": url}
        assert "<html" in eventually(application.request, f"{url}/console")
        eventually(application.request, f"{url}/console/session", {}, headers)


def test_dev_cluster(host: Host) -> None:
    env = {"PATH": os.environ["PATH"], "CURFEW_BIN": BINARY, "CURFEW_DEV_DIR": "dev-cluster"}

    def shell(command: str) -> str:
        return run("bash", "-c", command, REPOSITORY / "scripts/dev-cluster", env=env, cwd=host.directory)

    host.cleanup.callback(eventually, shell, '"$0" stop')
    hint = "source dev-cluster/env"
    assert hint in eventually(shell, '"$0" start')
    for flags in ("", "--key-file dev-cluster/root.key"):
        with pytest.raises(AssertionError, match=hint):
            shell(f'"$CURFEW_BIN" status {flags}')
    eventually(shell, f'{hint} && "$CURFEW_BIN" status && "$CURFEW_BIN" session start ada')


def check_cluster(host: Host, nodes: Sequence[Container], ca_pem: str | None, doctor_flags: str = "") -> Application:
    """Adds an application, logs in, kills and restarts a node, and runs `doctor` at each stage."""

    def doctor(node: Container) -> Callable[[], str]:
        return lambda: node.execute(f"curfew doctor --json {doctor_flags}")

    for node in nodes:
        eventually(node.check_health)
        eventually(expect_findings, doctor(node), {"backup_missing"}, CONNECTION_PROBLEMS)
    application = Application(host.directory, nodes[0], ca_pem)
    assert len(application.urls) == len(nodes)
    first_token = application.log_in(application.variables["CURFEW_ISSUER"])

    nodes[0].kill()
    second_token = application.log_in(application.urls[1])
    application.authenticate(application.urls[2], first_token)
    eventually(expect_findings, doctor(nodes[1]), {"node_down"}, {"healthy"})
    eventually(expect_findings, application.doctor, {"address_works", "address_fails"}, {"healthy"})

    nodes[0].start()
    application.authenticate(application.urls[0], second_token)
    eventually(expect_findings, application.doctor, {"key_works", "address_works"}, CONNECTION_PROBLEMS)
    return application


def check_root_key_reset(pods: list[Pod], keys: dict[str, str]) -> None:
    pod = pods[0]
    (keys["root.key"],) = re.findall(r"cfk_\S+", pod.execute("curfew api-keys reset-root"))
    doctor = "curfew doctor --json --key-file /data/curfew-data/root.key"
    eventually(expect_findings, lambda: pod.execute(doctor), {"root_key_in_data"}, set())
    pod.execute("curfew secret save --out /dev/shm/discarded")
    pod.kill()
    pod.start()
    eventually(expect_findings, lambda: pod.execute("curfew doctor --json"), {"backup_missing"}, {"root_key_in_data"})


def expect_findings(doctor: Callable[[], str], present: set[str], absent: set[str]) -> None:
    output = doctor()
    names = {finding["name"] for finding in json.loads(output)["findings"]}
    assert present <= names and not absent & names, output
    assert "sudo" not in output and "service install" not in output, output


def issue_certificate(directory: Path, names: Sequence[str]) -> dict[str, str]:
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90"
    ca = "-subj /CN=ca -keyout ca.key -out ca.crt -addext keyUsage=critical,keyCertSign"
    node = "-subj /CN=node -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE"
    for options in (ca, f"{node} -addext subjectAltName=DNS:{',DNS:'.join(names)}"):
        run(*request.split(), *options.split(), cwd=directory)
    return {name: (directory / name).read_text() for name in ("ca.crt", "tls.crt", "tls.key")}
