"""Slow tests of a release's lifecycle. `scripts/interop helm` runs them, and the default test run doesn't."""

import json
import os
import shutil
from pathlib import Path

from chart import Document, find, render
from clients import ApplicationPod, scrape
from commands import eventually
from host import Host
from kubernetes import Kubernetes, start_cluster


def test_objects_from_api_server(host: Host) -> None:
    """Runs what `helm install` created, including the certificate that it generated."""
    resources = json.loads(Path(os.environ["CURFEW_INSTALLED_OBJECTS"]).read_text())["items"]
    cluster = start_cluster(host, resources, {})
    cluster.run_job(resources)
    expect_voters(cluster)
    ApplicationPod(cluster, "shop", "curfew-generated-tls").log_in()
    scrape(cluster, find(resources, "ServiceMonitor"))
    assert "address_fails" not in eventually(cluster.pods[0].execute, "curfew doctor --json")


def test_lost_volume_and_scaling(host: Host, keys: dict[str, str]) -> None:
    cluster = start_cluster(host, render({}), {"curfew-cluster": keys})
    expect_voters(cluster)
    ca = eventually(cluster.pods[0].execute, "curfew ca show --pem")
    values: Document = {"initialReplicas": 3, "tls": {"ca": ca}, "declaration": {"applications": {"shop": {}}}}
    cluster.apply(render(values))
    cluster.run_job(render(values))
    with ApplicationPod(cluster, "shop", "curfew-trusted-ca").under_load():
        cluster.pods[0].kill()
        shutil.rmtree(host.directory / "data-curfew-1/curfew-data")
        cluster.replace_pod(0)
        expect_voters(cluster)
        # The second time, pods 4 and 5 start with the volumes of removed members.
        for replicas in (5, 3, 5):
            cluster.apply(render(values | {"replicas": replicas}))
            expect_voters(cluster)
        cluster.roll_out()
        expect_voters(cluster)


def test_empty_pods_join_restored_pod(host: Host, keys: dict[str, str]) -> None:
    cluster = start_cluster(host, render({}), {"curfew-cluster": keys})
    expect_voters(cluster)
    first = cluster.pods[0]
    eventually(first.execute, "curfew policy set sessions_max=54321")
    eventually(first.execute, "curfew backup --force --out /dev/shm/backup")
    for pod in cluster.pods:
        pod.kill()
        shutil.rmtree(host.directory / f"data-{pod.name}/curfew-data")
    first.execute("curfew restore /dev/shm/backup --yes")
    for pod in cluster.pods:
        pod.start()
    expect_voters(cluster)
    assert "54321" in eventually(cluster.pods[2].execute, "curfew policy get --json")


def expect_voters(cluster: Kubernetes) -> None:
    """Waits until every pod is a ready voter, and there are no other members."""

    def check() -> None:
        members = json.loads(cluster.pods[0].execute("curfew status --json"))["members"]
        assert [member["voter"] and member["reachable"] for member in members] == [True] * len(cluster.pods), members
        for pod in cluster.pods:
            pod.check_health()

    eventually(check)
