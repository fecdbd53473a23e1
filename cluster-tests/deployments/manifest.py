"""Generates configs/container/kubernetes.yaml from the chart.

The result must apply on top of the manifest of an earlier release. It therefore keeps that manifest's ConfigMap and
Secrets, and the selector and volume claim template, which Kubernetes doesn't allow an update to change.
"""

import json
import re

import yaml

from chart import Document, find, render
from commands import REPOSITORY

MANIFEST = REPOSITORY / "configs/container/kubernetes.yaml"
HEADER = """\
# Generated from the Helm chart by `scripts/test deployments --update`.
#
# A three-node cluster in the `default` namespace, for Kubernetes 1.28 or later. Push the image to your registry and set
# `image` below. Then create the secrets and apply this file:
#
#   curfew secret new --out cluster.secret
#   curfew secret new --out root.key
#   kubectl create secret generic curfew-cluster --from-file=cluster.secret --from-file=root.key
#   kubectl create secret tls curfew-tls --cert=server.pem --key=server.key
#   kubectl apply -f kubernetes.yaml
#
# The certificate must be valid for curfew.default.svc and *.curfew-nodes.default.svc.
# Add curfew, curfew.default, and curfew.default.svc.cluster.local so that clients can use any name of the Service. For
# a different namespace, replace `default` in these names, both in this file and in the certificate.
#
# Prometheus needs an API key with the admin:read scope, and this scrape configuration:
#
#   - job_name: curfew
#     scrape_interval: 5s
#     scheme: https
#     authorization: {credentials_file: /etc/prometheus/curfew.key}
#     tls_config: {ca_file: /etc/prometheus/ca.pem, server_name: curfew.default.svc}
#     dns_sd_configs: [{names: [_admin._tcp.curfew-nodes.default.svc.cluster.local]}]
#
# To scale the cluster, change both `replicas` and `voters`.
#
# See docs/run/containers.md for the next steps.

"""


def generate() -> str:
    text = json.dumps(render({"tls": {"existingSecret": "curfew-tls"}, "redis": {"enabled": True}}))
    text = text.replace("/run/secrets/keys", "/run/secrets/cluster")
    resources = json.loads(text, object_hook=replace_helm_labels)
    for resource in resources:
        del resource["metadata"]["namespace"]
    del find(resources, "StatefulSet")["metadata"]["annotations"]
    stateful_set = find(resources, "StatefulSet")["spec"]
    del stateful_set["volumeClaimTemplates"][0]["metadata"]["annotations"]
    pod = stateful_set["template"]["spec"]
    container = pod["containers"][0]

    # If the Secret has no root API key, the first node generates one. The image supplies the data directory.
    omitted = {"CURFEW__CLUSTER__ROOT_KEY_FILE", "CURFEW__NODE__DATA_DIR"}
    root_key = {"secretKeyRef": {"name": "curfew-cluster", "key": "root.key", "optional": True}}
    variables = [variable for variable in container["env"] if variable["name"] not in omitted]
    shared = [variable for variable in variables if "value" in variable and "$(" not in variable["value"]]
    container["env"] = [variable for variable in variables if variable not in shared]
    container["env"] += [
        {"name": "CURFEW_CONFIG", "value": "/etc/curfew/curfew.toml"},
        {"name": "CURFEW_ROOT_KEY", "valueFrom": root_key},
    ]
    container["volumeMounts"].append({"name": "settings", "mountPath": "/etc/curfew"})
    pod["volumes"].append({"name": "settings", "configMap": {"name": "curfew"}})
    data = {"curfew.toml": to_toml(shared)}
    config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "curfew"}, "data": data}
    yaml.SafeDumper.add_representer(str, represent_string)
    return HEADER + yaml.safe_dump_all([config_map, *resources], sort_keys=False)


def replace_helm_labels(mapping: Document) -> Document:
    return {"app": "curfew"} if "app.kubernetes.io/name" in mapping else mapping


def to_toml(variables: list[Document]) -> str:
    sections: dict[str, str] = {}
    for variable in variables:
        _, section, key = variable["name"].lower().split("__")
        value = variable["value"]
        if value.startswith("[{"):
            value = re.sub(r" ?\{", "\n    {", value).removesuffix("]") + ",\n]"
        elif not re.fullmatch(r"\d+|true|false|\[.*\]", value):
            value = json.dumps(value)
        sections[section] = sections.get(section, f"[{section}]\n") + f"{key} = {value}\n"
    return "\n".join(sections.values())


def represent_string(dumper: yaml.SafeDumper, text: str) -> yaml.ScalarNode:
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style="|" if "\n" in text else None)


if __name__ == "__main__":
    MANIFEST.write_text(generate())
