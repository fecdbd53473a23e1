"""Starts the services of the Compose file."""

import json
import os
import shutil
from pathlib import Path

from chart import Document
from commands import REPOSITORY, run
from container import Container
from host import Host


def start_services(host: Host, cluster_env: str) -> list[Container]:
    shutil.copy(REPOSITORY / "configs/container/compose.yaml", host.directory)
    (host.directory / "cluster.env").write_text(cluster_env)
    containers = [create_container(host, name, service) for name, service in read_services(host).items()]
    for container in containers:
        container.start()
    return containers


def run_apply(host: Host, keys_env: str) -> str:
    shutil.copy(REPOSITORY / "configs/container/declaration.toml", host.directory)
    (host.directory / "keys.env").write_text(keys_env)
    return create_container(host, "apply", read_services(host, "--profile", "apply")["apply"]).run_to_completion()


def read_services(host: Host, *options: str) -> Document:
    text = run("docker-compose", "--file", host.directory / "compose.yaml", *options, "config", "--format", "json")
    return dict(json.loads(text)["services"])


def create_container(host: Host, name: str, service: Document) -> Container:
    container = Container(host, name)
    host.set_names(container.address, [name])
    container.environment |= service["environment"]
    container.entrypoint = service.get("entrypoint") or container.entrypoint
    container.arguments = service.get("command") or container.arguments
    for volume in service["volumes"]:
        if volume["type"] == "bind":
            container.mount(Path(volume["source"]), volume["target"])
            continue
        directory = host.directory / f"volume-{volume['source']}"
        directory.mkdir(0o700)
        os.chown(directory, container.user, container.group)
        container.mount(directory, volume["target"], is_writable=True)
    for port in service.get("ports", []):
        publish(host, container, port)
    return container


def publish(host: Host, container: Container, port: Document) -> None:
    assert port["host_ip"] == "127.0.0.1", "the listeners don't use TLS"
    host.forward((port["host_ip"], int(port["published"])), lambda: (container.address, port["target"]))
