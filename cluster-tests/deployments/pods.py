"""Starts the pods of a StatefulSet, with the volumes, names, and Services that Kubernetes would give them."""

import os
import re
from pathlib import Path

from chart import Document, find
from commands import run
from container import Container
from host import BRIDGE_ADDRESS, Host

# The contents of each Secret or ConfigMap, by its name and then by key.
Files = dict[str, dict[str, str]]


class Pod(Container):
    def __init__(self, host: Host, stateful_set: Document, index: int, files: Files) -> None:
        super().__init__(host, f"{stateful_set['metadata']['name']}-{index}")
        template = stateful_set["spec"]["template"]
        (self.spec,) = template["spec"]["containers"]
        self.files = files
        self.labels = template["metadata"]["labels"] | {"apps.kubernetes.io/pod-index": str(index)}
        self.ports = {port["name"]: port["containerPort"] for port in self.spec["ports"]}
        security = template["spec"]["securityContext"] | self.spec["securityContext"]
        self.user, self.group, self.fs_group = security["runAsUser"], security["runAsGroup"], security["fsGroup"]
        self.entrypoint = self.spec.get("command", self.entrypoint)
        self.arguments = self.spec["args"]

        self.volumes = {volume["name"]: volume for volume in template["spec"]["volumes"]}
        for claim in stateful_set["spec"]["volumeClaimTemplates"]:
            name = claim["metadata"]["name"]
            self.volumes[name] = {"persistentVolumeClaim": {"claimName": f"{name}-{self.name}"}}
        for mount in self.spec["volumeMounts"]:
            claim = self.volumes[mount["name"]].get("persistentVolumeClaim")
            directory = host.directory / claim["claimName"] if claim else self.directory / mount["name"]
            directory.mkdir(exist_ok=True)
            self.apply_fs_group(directory, 0o2775)
            self.mount(directory, mount["mountPath"], is_writable=bool(claim))

    def start(self) -> None:
        """Reads the current Secrets and ConfigMaps, as a new pod does."""
        for name, volume in self.volumes.items():
            if source := volume.get("secret") or volume.get("configMap"):
                for key, text in self.files[source.get("secretName") or source["name"]].items():
                    file = self.directory / name / key
                    file.write_text(text)
                    self.apply_fs_group(file, source.get("defaultMode", 0o644) | 0o440)
        for variable in self.spec["env"]:
            if (value := self.resolve(variable)) is not None:
                self.environment[variable["name"]] = value
        super().start()

    def check_health(self) -> None:
        """Sends the probes. Like Kubernetes, this doesn't verify the certificate."""
        for probe in (value["httpGet"] for name, value in self.spec.items() if name.endswith("Probe")):
            url = f"{probe['scheme']}://{self.address}:{self.ports[probe['port']]}{probe['path']}"
            run("curl", "-sS", "--fail", "--insecure", "--noproxy", "*", "--max-time", "10", url)

    def resolve(self, variable: Document) -> str | None:
        if "value" in variable:
            return re.sub(r"\$\((\w+)\)", lambda match: self.environment[match[1]], variable["value"])
        if reference := variable["valueFrom"].get("secretKeyRef"):
            secret = self.files[reference["name"]]
            return secret.get(reference["key"]) if reference.get("optional") else secret[reference["key"]]
        fields = {"metadata.name": self.name} | {f"metadata.labels['{key}']": text for key, text in self.labels.items()}
        return fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]

    def apply_fs_group(self, path: Path, mode: int) -> None:
        os.chown(path, 0, self.fs_group)
        path.chmod(mode)


def start_pods(host: Host, resources: list[Document], secrets: Files) -> list[Pod]:
    files = secrets | {item["metadata"]["name"]: item["data"] for item in resources if item["kind"] == "ConfigMap"}
    stateful_set = find(resources, "StatefulSet")
    spec = stateful_set["spec"]
    pods = [Pod(host, stateful_set, spec["ordinals"]["start"] + offset, files) for offset in range(spec["replicas"])]
    for service in (resource for resource in resources if resource["kind"] == "Service"):
        name, namespace = service["metadata"]["name"], service["metadata"].get("namespace", "default")
        assert all(service["spec"]["selector"].items() <= pod.labels.items() for pod in pods)
        if service["spec"].get("clusterIP") == "None":
            assert name == spec["serviceName"] and service["spec"]["publishNotReadyAddresses"]
            for pod in pods:
                host.add_names(pod.address, dns_names(f"{pod.name}.{name}", namespace) + dns_names(name, namespace))
        else:
            host.add_names(BRIDGE_ADDRESS, dns_names(name, namespace))
            for port in service["spec"]["ports"]:
                route(host, port, pods)
    for pod in pods:
        pod.start()
    return pods


def dns_names(name: str, namespace: str) -> list[str]:
    return [name, *(f"{name}.{namespace}{suffix}" for suffix in ("", ".svc", ".svc.cluster.local"))]


def route(host: Host, port: Document, pods: list[Pod]) -> None:
    host.forward(
        (BRIDGE_ADDRESS, port["port"]),
        lambda: next((pod.address, pod.ports[port["targetPort"]]) for pod in pods if pod.process),
    )
