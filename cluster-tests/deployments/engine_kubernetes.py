"""Follows docs/run/containers.md on a real Kubernetes cluster. `scripts/interop engines` runs these tests."""

import json
import re
import secrets
from base64 import b64decode, b64encode
from collections.abc import Iterator
from urllib.error import HTTPError

import pytest

import real_kubernetes
from chart import CHART, Document
from commands import REPOSITORY, eventually
from load import Client, send
from sandbox import DIRECTORY, EARLIER, shell

MANUAL = (REPOSITORY / "docs/run/containers.md").read_text()
VALUES = """
    --set image.repository=localhost/curfew,existingSecret=curfew-keys --set-json 'declaration.applications.shop={}'
    --wait --timeout 8m
""".replace("\n", " ")


@pytest.fixture(scope="module", autouse=True)
def kubernetes() -> None:
    real_kubernetes.start()


@pytest.fixture(autouse=True)
def namespace(kubernetes: None) -> Iterator[None]:
    name = f"test-{secrets.token_hex(3)}"
    for file in ("cluster.secret", "root.key", "shop.key"):
        (DIRECTORY / file).write_text(secrets.token_hex(32))
    shell(f"""
        kubectl create namespace {name}
        kubectl config set-context --current --namespace {name}
        kubectl create secret generic curfew-keys --from-file=cluster.secret,root.key,shop.key
    """)
    real_kubernetes.add_volumes(9)
    yield
    job_logs = "kubectl logs --all-containers --prefix --tail 15 --ignore-errors -l batch.kubernetes.io/job-name"
    print(shell(f"kubectl get pods; {job_logs} || true"))
    shell(f"kubectl delete statefulsets --all && kubectl delete namespace {name} --wait=false")


def helm_upgrade(flags: str) -> str:
    return shell(f"helm upgrade curfew {CHART} --reuse-values --wait --timeout 8m {flags}")


def get(resource: str) -> Document:
    return dict(json.loads(shell(f"kubectl get {resource} --output json")))


def curfew(command: str, pod: int = 2) -> Document:
    return dict(json.loads(eventually(shell, f"kubectl exec curfew-{pod} -- curfew {command} --json")))


def connect() -> Client:
    ca = b64decode(get("secret curfew-generated-tls")["data"]["ca.crt"]).decode()
    return Client(get("configmap curfew-app-shop")["data"]["CURFEW_URL"], (DIRECTORY / "shop.key").read_text(), ca)


def expect_voters(count: int) -> None:
    """Waits until every pod is a ready voter, and no other member votes."""

    def check() -> None:
        members = curfew("status")["members"]
        assert [member["reachable"] for member in members if member["voter"]] == [True] * count, members
        assert get("statefulset curfew")["status"].get("readyReplicas") == count

    eventually(check)


def follow_manual(heading: str) -> str:
    """Runs the shell blocks of a section, with a new name for the recovery."""
    (section,) = re.findall(rf"^#+ {heading}\n(.*?)(?=^#|\Z)", MANUAL, re.MULTILINE | re.DOTALL)
    script = "".join(re.findall(r"```sh\n(.*?)```", section, re.DOTALL))
    return shell(re.sub(r"20[-\d]{8}", f"r{secrets.token_hex(3)}", script), cwd=REPOSITORY)


def is_active(session: Document) -> bool:
    session_id = session["session"]["session_id"]
    return bool(curfew(f"session show {session_id}")["session"]["status"] == "active")


def test_upgrade_failures_and_scaling_under_load() -> None:
    shell(f"helm install curfew {EARLIER}/configs/helm/curfew {VALUES} --set image.tag=earlier")
    with connect().under_load():
        helm_upgrade("--set image.tag=current,declaration.policy.jwt_ttl_seconds=120")
        expect_voters(3)
        assert curfew("policy get")["policy"]["jwt_ttl_seconds"] == 120
        shell(f"helm upgrade curfew {CHART} {VALUES} --set image.tag=current")
        assert curfew("policy get")["policy"]["jwt_ttl_seconds"] == 300

        (container,) = get(f"pod curfew-{curfew('status')['leader']['node_id']}")["status"]["containerStatuses"]
        shell(f"ctr --namespace k8s.io tasks kill --signal KILL {container['containerID'].partition('://')[2]}")
        connect().log_in()
        expect_voters(3)

        shell("kubectl delete pvc data-curfew-1 --wait=false && kubectl delete pod curfew-1")
        expect_voters(3)
        # The second time, pods 4 and 5 start with the volumes of removed members.
        for replicas in (5, 3, 5):
            helm_upgrade(f"--set replicas={replicas}")
            expect_voters(replicas)


def test_memory_limit_rejects_logins_before_a_pod_is_killed() -> None:
    shell(f"helm install curfew {CHART} {VALUES} --set image.tag=current,resources.limits.memory=256Mi")
    client = connect()
    first = client.log_in()
    login = {"data": b64encode(secrets.token_bytes(60_000)).decode()}

    def fill() -> None:
        try:
            for _ in range(10_000):
                send(
                    next(client.urls) + "/v1/sessions", client.key, client.ca, login | {"user_id": secrets.token_hex(8)}
                )
        except HTTPError as error:
            assert "memory" in error.read().decode()
        else:
            pytest.fail("600 MB of sessions were accepted")

    eventually(fill)
    client.post("/v1/sessions/authenticate", {"session_token": first["session_token"]})
    pods = get("pods --selector app.kubernetes.io/name=curfew")["items"]
    assert [pod["status"]["containerStatuses"][0]["restartCount"] for pod in pods] == [0, 0, 0]


def test_restore_and_recovery() -> None:
    real_kubernetes.add_volumes(1, "ReadWriteMany")
    claim = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    real_kubernetes.create("PersistentVolumeClaim", "backups", claim)
    values = f"{VALUES} --set image.tag=current,backup.existingClaim=backups"
    shell(f"helm install curfew {CHART} {values} --set replicas=5")
    expect_voters(5)
    helm_upgrade("--set replicas=3")
    client = connect()
    kept, revoked = client.log_in(), client.log_in()
    client.post("/v1/sessions/revoke", {"session_token": revoked["session_token"]})
    with pytest.raises(AssertionError, match="stop it first"):
        helm_upgrade("--set recovery.id=early")

    assert "has the new cluster" in follow_manual("Restore on Kubernetes")
    expect_voters(3)
    assert [is_active(session) for session in (kept, revoked)] == [True, False]
    assert len(list(DIRECTORY.glob("volume-*/curfew-data-before-*/FORMAT"))) == 5
    assert "has not run again" in helm_upgrade("--set replicas=5")
    expect_voters(5)

    shell("helm uninstall curfew --wait --cascade foreground && kubectl delete jobs --all --cascade=foreground")
    shell(
        f"kubectl delete pvc data-curfew-{{1..5}} && helm install curfew {CHART} {values} --set recovery.id=reinstall"
    )
    expect_voters(3)
    assert is_active(kept)

    assert "is the only member" in follow_manual("Recover without a backup on Kubernetes")
    expect_voters(3)
    assert not is_active(kept)
    connect().log_in()
