"""Follows docs/run/containers.md on a real Docker engine. `scripts/interop engines` runs these tests."""

import json
import os
import re
import shutil

from chart import Document
from commands import REPOSITORY, eventually
from load import Client
from sandbox import DIRECTORY, EARLIER, hide_host, shell, start_daemon

PROJECT = DIRECTORY / "project"
MANUAL = (REPOSITORY / "docs/run/containers.md").read_text()


def follow_manual(heading: str) -> None:
    (script,) = re.findall(rf"^#+ {heading}\n.*?```sh\n(.*?)```", MANUAL, re.MULTILINE | re.DOTALL)
    compose(script)


def compose(script: str) -> str:
    return shell(script.replace("docker compose", "docker-compose"), cwd=PROJECT)


def status() -> Document:
    return dict(json.loads(eventually(compose, "docker compose exec -T node-2 curfew status --json")))


def test_first_start_upgrade_and_killed_leader() -> None:
    hide_host()
    os.environ["DOCKER_CONFIG"] = str(DIRECTORY / "docker-client")
    start_daemon(f"dockerd --data-root {DIRECTORY}/docker")
    eventually(shell, "docker load --input earlier.tar && docker load --input current.tar")
    shutil.copytree(EARLIER / "configs/container", PROJECT)
    shell("docker tag localhost/curfew:earlier localhost/curfew")
    follow_manual("Run three nodes with Compose")
    key = (PROJECT / "keys.env").read_text().removeprefix("SHOP_KEY=")
    client = Client("http://127.0.0.1:7410,http://127.0.0.1:7420,http://127.0.0.1:7430", key, None)

    with client.under_load():
        shutil.copytree(REPOSITORY / "configs/container", PROJECT, dirs_exist_ok=True)
        shell("docker tag localhost/curfew:current localhost/curfew")
        # Applying the declaration must not replace the earlier nodes.
        before = shell("docker ps --quiet")
        compose("docker compose run --rm apply apply /declaration.toml --admin-url http://node-1:7401")
        assert shell("docker ps --quiet") == before

        follow_manual("Upgrade with Compose")
        assert not set(shell("docker ps --quiet").split()) & set(before.split())
        assert "no changes are needed" in compose("docker compose run --rm apply")

        compose(f"docker compose kill node-{status()['leader']['node_id']}")
        client.log_in()
        compose("docker compose up --detach --wait")

    compose("docker compose down --volumes && rm cluster.env keys.env")
    follow_manual("Run three nodes with Compose")
    client.key = (PROJECT / "keys.env").read_text().removeprefix("SHOP_KEY=")
    client.log_in()
    compose("docker compose down --volumes")
