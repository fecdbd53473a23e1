"""Applies resources as Kubernetes' controllers would: creates pods, names, and Services, and runs Jobs."""

from base64 import b64decode

from chart import Document, find
from host import Host
from pods import Files, Pod


class Kubernetes:
    def __init__(self, host: Host, secrets: Files) -> None:
        self.host = host
        self.files = secrets
        self.pods: list[Pod] = []
        self.routed_ports: set[int] = set()

    def apply(self, resources: list[Document]) -> None:
        """Creates the StatefulSet's pods, but doesn't restart any."""
        for resource in resources:
            name = resource["metadata"]["name"]
            if resource["kind"] == "ConfigMap":
                self.files[name] = resource["data"]
            elif resource["kind"] == "Secret":
                self.files[name] = {key: b64decode(value).decode() for key, value in resource["data"].items()}
        self.stateful_set = find(resources, "StatefulSet")
        self.services = [resource for resource in resources if resource["kind"] == "Service"]
        replicas = self.stateful_set["spec"]["replicas"]
        for pod in self.pods:
            pod.update_files()
        created = [self.create_pod(offset) for offset in range(len(self.pods), replicas)]
        self.pods += created
        for pod in created:
            pod.start()

    def run_job(self, resources: list[Document]) -> str:
        job = find(resources, "Job")
        pod = Pod(self.host, job["metadata"]["name"], job["spec"]["template"], self.files)
        assert not any(selects(service, pod) for service in self.services)
        pod.prepare()
        return pod.run_to_completion()

    def create_pod(self, offset: int) -> Pod:
        spec = self.stateful_set["spec"]
        index = spec["ordinals"]["start"] + offset
        claims = [claim["metadata"]["name"] for claim in spec["volumeClaimTemplates"]]
        pod = Pod(self.host, f"{self.stateful_set['metadata']['name']}-{index}", spec["template"], self.files, claims)
        pod.labels["apps.kubernetes.io/pod-index"] = str(index)
        for service in self.services:
            assert selects(service, pod)
            name, namespace = service["metadata"]["name"], service["metadata"].get("namespace", "default")
            names = dns_names(name, namespace)
            if service["spec"].get("clusterIP") == "None":
                assert name == spec["serviceName"] and service["spec"]["publishNotReadyAddresses"]
                self.host.set_names(pod.address, dns_names(f"{pod.name}.{name}", namespace) + names)
            else:
                self.host.set_names(self.host.address, names)
                for port in service["spec"]["ports"]:
                    self.route(port)
        return pod

    def route(self, port: Document) -> None:
        if port["port"] not in self.routed_ports:
            self.routed_ports.add(port["port"])
            self.host.forward(
                (self.host.address, port["port"]),
                lambda: next((pod.address, pod.ports[port["targetPort"]]) for pod in self.pods if pod.process),
            )


def start_cluster(host: Host, resources: list[Document], secrets: Files) -> Kubernetes:
    cluster = Kubernetes(host, secrets)
    cluster.apply(resources)
    return cluster


def selects(service: Document, pod: Pod) -> bool:
    return bool(service["spec"]["selector"].items() <= pod.labels.items())


def dns_names(name: str, namespace: str) -> list[str]:
    return [name, *(f"{name}.{namespace}{suffix}" for suffix in ("", ".svc", ".svc.cluster.local"))]
