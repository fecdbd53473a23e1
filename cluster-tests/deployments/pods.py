"""Runs a pod with the volumes and the environment that Kubernetes would give it."""

import os
import re
from collections.abc import Sequence
from pathlib import Path

from chart import Document
from commands import run
from container import Container
from host import Host

# The contents of each Secret or ConfigMap, by its name and then by key.
Files = dict[str, dict[str, str]]


class Pod(Container):
    def __init__(self, host: Host, name: str, template: Document, files: Files, claims: Sequence[str] = ()) -> None:
        super().__init__(host, name)
        (self.spec,) = template["spec"]["containers"]
        self.files = files
        self.labels: dict[str, str] = dict(template["metadata"]["labels"])
        self.ports = {port["name"]: port["containerPort"] for port in self.spec.get("ports", [])}
        security = template["spec"]["securityContext"] | self.spec["securityContext"]
        self.user, self.group, self.fs_group = security["runAsUser"], security["runAsGroup"], security["fsGroup"]
        self.entrypoint = self.spec.get("command", self.entrypoint)
        self.arguments = self.spec["args"]

        self.volumes = {volume["name"]: volume for volume in template["spec"]["volumes"]}
        self.volumes |= {claim: {"persistentVolumeClaim": {"claimName": f"{claim}-{name}"}} for claim in claims}
        for mount in self.spec["volumeMounts"]:
            claim = self.volumes[mount["name"]].get("persistentVolumeClaim")
            directory = host.directory / claim["claimName"] if claim else self.directory / mount["name"]
            directory.mkdir(exist_ok=True)
            self.apply_fs_group(directory, 0o2775)
            self.mount(directory, mount["mountPath"], is_writable=bool(claim))

    def start(self) -> None:
        self.prepare()
        super().start()

    def prepare(self) -> None:
        """Reads the current Secrets and ConfigMaps, as a new pod does."""
        self.update_files()
        for variable in self.spec["env"]:
            if (value := self.resolve(variable)) is not None:
                self.environment[variable["name"]] = value

    def update_files(self) -> None:
        for name, volume in self.volumes.items():
            if source := volume.get("secret") or volume.get("configMap") or volume.get("projected"):
                for path, text in project(source, self.files).items():
                    file = self.directory / name / "..next"
                    file.write_text(text)
                    self.apply_fs_group(file, source.get("defaultMode", 0o644) | 0o440)
                    file.rename(file.with_name(path))

    def check_health(self) -> None:
        """Sends the probes. Like Kubernetes, this doesn't verify the certificate."""
        address = f"[{self.address}]" if ":" in self.address else self.address
        for probe in (value["httpGet"] for name, value in self.spec.items() if name.endswith("Probe")):
            url = f"{probe['scheme']}://{address}:{self.ports[probe['port']]}{probe['path']}"
            run("curl", "-sS", "--fail", "--insecure", "--noproxy", "*", "--max-time", "10", url)

    def resolve(self, variable: Document) -> str | None:
        if "value" in variable:
            return re.sub(r"\$\((\w+)\)", lambda match: self.environment[match[1]], variable["value"])
        if reference := variable["valueFrom"].get("secretKeyRef"):
            secret = self.files[reference["name"]]
            return secret.get(reference["key"]) if reference.get("optional") else secret[reference["key"]]
        fields = {"metadata.name": self.name} | {f"metadata.labels['{key}']": text for key, text in self.labels.items()}
        fields |= {"spec.nodeName": f"host-of-{self.name}", "metadata.labels['topology.kubernetes.io/zone']": ""}
        return fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]

    def apply_fs_group(self, path: Path, mode: int) -> None:
        os.chown(path, 0, self.fs_group)
        path.chmod(mode)


def project(source: Document, files: Files) -> dict[str, str]:
    """Returns the files of a Secret, ConfigMap, or projected volume."""
    if "sources" in source:
        parts = (project(part.get("secret") or part["configMap"], files) for part in source["sources"])
        return {path: text for part in parts for path, text in part.items()}
    data = files[source.get("secretName") or source["name"]]
    if "items" not in source:
        return data
    items = (item for item in source["items"] if item["key"] in data or not source.get("optional"))
    return {item["path"]: data[item["key"]] for item in items}
