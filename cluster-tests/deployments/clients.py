"""Clients inside Kubernetes, which know only what the chart gives them."""

import re

import yaml

from chart import CHART, Document
from commands import eventually
from kubernetes import Kubernetes
from load import Client, send
from pods import project


class ApplicationPod(Client):
    """Uses the pod fields that values.yaml documents, and reads its files only at startup."""

    def __init__(self, cluster: Kubernetes, name: str, ca_secret: str) -> None:
        (text,) = re.findall(r"#   containers:\n(?:#.*\n)+", (CHART / "values.yaml").read_text())
        names = {"NAME-generated-tls": ca_secret, "NAME": "curfew", "curfew-keys": "curfew-cluster", "shop": name}
        for example, actual in names.items():
            text = text.replace(example, actual)
        spec = yaml.safe_load(re.sub("(?m)^#", "", text))
        (container,), (volume,) = spec["containers"], spec["volumes"]
        self.variables = cluster.files[container["envFrom"][0]["configMapRef"]["name"]]
        directory = container["volumeMounts"][0]["mountPath"]
        files = {f"{directory}/{path}": text for path, text in project(volume["projected"], cluster.files).items()}
        key, ca = (files[self.variables[name]] for name in ("CURFEW_KEY_FILE", "CURFEW_CA_FILE"))
        super().__init__(self.variables["CURFEW_URL"], key, ca)


def scrape(cluster: Kubernetes, monitor: Document) -> None:
    (endpoint,) = monitor["spec"]["endpoints"]
    tls, pod = endpoint["tlsConfig"], cluster.pods[0]
    references = (endpoint["authorization"]["credentials"], tls["ca"]["secret"])
    key, ca = (cluster.files[reference["name"]][reference["key"]] for reference in references)
    port = pod.ports[endpoint["port"]]
    # Prometheus connects to the pod's address, but verifies the Service's name.
    cluster.host.forward((cluster.host.address, port), lambda: (pod.address, port))
    assert "curfew_" in eventually(send, f"{endpoint['scheme']}://{tls['serverName']}:{port}/metrics", key, ca)
