"""Checks the chart's values and the generated manifest."""

from pathlib import Path

import pytest
import yaml

from chart import CHART, REQUIRED_VALUES, Document, find, render
from commands import run
from manifest import MANIFEST, generate

DECLARED: Document = {"declaration": {"applications": {"shop": {}}}, "tls": {"existingSecret": "certificate"}}


def test_manifest_matches_chart() -> None:
    assert MANIFEST.read_text() == generate(), "run scripts/test deployments --update"


def test_manifest_keeps_released_names_and_immutable_fields() -> None:
    resources = list(yaml.safe_load_all(MANIFEST.read_text()))
    names = " ".join(sorted(f"{resource['kind']}/{resource['metadata']['name']}" for resource in resources))
    assert names == (
        "ConfigMap/curfew ConfigMap/curfew-voters PodDisruptionBudget/curfew Service/curfew Service/curfew-nodes "
        "StatefulSet/curfew"
    )
    spec = find(resources, "StatefulSet")["spec"]
    assert spec["selector"] == {"matchLabels": {"app": "curfew"}}
    (claim,) = spec["volumeClaimTemplates"]
    assert claim["metadata"] == {"name": "data"}
    assert claim["spec"] == {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Gi"}}}


def test_packaged_subchart_applies_common_values(tmp_path: Path) -> None:
    run("helm", "package", CHART, "--destination", tmp_path / "charts")
    dependency = "{name: curfew, version: '*', alias: sessions, condition: sessions.enabled}"
    (tmp_path / "Chart.yaml").write_text(
        f"{{apiVersion: v2, name: shop, version: 1.0.0, dependencies: [{dependency}]}}"
    )
    values = yaml.safe_load("""
        enabled: true
        fullnameOverride: login
        podLabels: {team: web}
        podSecurityContext: {runAsGroup: null}
        securityContext: {runAsUser: 2000}
        service: {type: LoadBalancer, port: 8443, annotations: {team: web}}
        serviceAccount: {create: true}
        extraEnv: [{name: MIMALLOC_ALLOW_THP, value: "0"}]
        extraVolumes: [{name: scratch, emptyDir: {}}]
        extraVolumeMounts: [{name: scratch, mountPath: /scratch}]
    """)
    resources = render({"sessions": REQUIRED_VALUES | values, "global": {"team": "web"}}, "shop", chart=tmp_path)
    template = find(resources, "StatefulSet")["spec"]["template"]
    pod, service = template["spec"], find(resources, "Service")
    (container,) = pod["containers"]
    assert template["metadata"]["labels"]["team"] == service["metadata"]["annotations"]["team"] == "web"
    assert (service["spec"]["type"], service["spec"]["ports"][0]["port"]) == ("LoadBalancer", 8443)
    assert {"name": "CURFEW__CLUSTER__ISSUER", "value": "https://login.default.svc:8443"} in container["env"]
    assert pod["serviceAccountName"] == find(resources, "ServiceAccount")["metadata"]["name"] == "login"
    assert pod["securityContext"].get("runAsGroup") is None and pod["securityContext"]["runAsNonRoot"]
    assert container["securityContext"]["runAsUser"] == 2000 and container["securityContext"]["readOnlyRootFilesystem"]
    assert container["env"][-1:] == values["extraEnv"]
    assert pod["volumes"][-1:] == values["extraVolumes"]
    assert container["volumeMounts"][-1:] == values["extraVolumeMounts"]


def test_applies_pull_secrets_node_port_and_common_labels() -> None:
    values = yaml.safe_load("""
        image: {repository: curfew, pullSecrets: [first]}
        imagePullSecrets: [{name: second}, third]
        commonLabels: {team: web, tier: common}
        podLabels: {tier: pod}
        service: {type: NodePort, nodePort: 30443, labels: {tier: service}}
        serviceAccount: {create: true}
        serviceMonitor: {enabled: true, existingSecret: metrics}
    """)
    resources = render(values)
    spec, service = find(resources, "StatefulSet")["spec"], find(resources, "Service")
    pod = spec["template"]
    assert pod["spec"]["imagePullSecrets"] == [{"name": "first"}, {"name": "second"}, {"name": "third"}]
    assert service["spec"]["ports"][0]["nodePort"] == 30443
    assert {resource["metadata"]["labels"]["team"] for resource in [*resources, pod]} == {"web"}
    assert [resource["metadata"]["labels"]["tier"] for resource in (pod, service)] == ["pod", "service"]
    default = find(render({}), "StatefulSet")["spec"]
    for immutable in ("selector", "volumeClaimTemplates"):
        assert spec[immutable] == default[immutable]


def test_scaling_and_declarations_leave_pods_and_volumes_unchanged() -> None:
    changed = render(DECLARED | {"replicas": 5, "initialReplicas": 3})
    original = render({"tls": DECLARED["tls"]})
    assert find(changed, "StatefulSet")["spec"] == find(original, "StatefulSet")["spec"] | {"replicas": 5}
    assert "Job" not in {resource["kind"] for resource in original}


def test_job_name_changes_only_with_values() -> None:
    variants: list[Document] = [DECLARED, DECLARED, DECLARED | {"declaration": {"applications": {"blog": {}}}}]
    first, same, changed = (find(render(values), "Job")["metadata"]["name"] for values in variants)
    assert first == same != changed


def test_declaration_names_an_owner() -> None:
    (declaration,) = (item for item in render(DECLARED) if item["metadata"]["name"] == "curfew-declaration")
    assert 'owner = "helm"' in declaration["data"]["declaration.toml"]


def render_resources(resources: Document | None) -> Document:
    (container,) = find(render({"resources": resources}), "StatefulSet")["spec"]["template"]["spec"]["containers"]
    return dict(container["resources"])


@pytest.mark.parametrize(
    "limit",
    ["512Mi", "128Mi", ".5Gi", "+0.0005Ti", "1048575Ki", "1G", "1073M", "900000k", "5e8", "5E+8", 2**30 - 1, 5e8],
)
def test_lowers_default_requests_to_limits(limit: str | float) -> None:
    limits = {"cpu": "50m", "memory": limit}
    assert render_resources({"limits": limits}) == {"requests": limits, "limits": limits}


@pytest.mark.parametrize("limit", ["1024Mi", "1.5Gi", "1074M", "2e9", "1E", "1Ei", "2000000000000m", 2**30, "${LIMIT}"])
def test_keeps_default_requests_within_limits(limit: str | int) -> None:
    limits = {"cpu": 0.1, "memory": limit}
    assert render_resources({"limits": limits}) == {"requests": {"cpu": "100m", "memory": "1Gi"}, "limits": limits}


def test_null_removes_default_requests() -> None:
    assert render_resources(None) == {}
    assert render_resources({"requests": None, "limits": {"memory": "512Mi"}}) == {"limits": {"memory": "512Mi"}}


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"podLabels": {"app.kubernetes.io/name": "other"}}, "the chart sets the label"),
        ({"commonLabels": {"app.kubernetes.io/component": "other"}}, "the chart sets the label"),
        ({"service": {"nodePort": 30443}}, "requires service.type"),
        ({"extraEnv": [{"name": "CURFEW__NODE__DATA_DIR", "value": "/tmp"}]}, "is already set"),
        ({"resources": {"requests": {"memory": "2Gi"}, "limits": {"memory": "2G"}}}, "lower the request"),
        ({"replicas": 1, "initialReplicas": 3}, "would lose the quorum"),
        ({"podSecurityContext": None}, "podSecurityContext is missing"),
        ({"securityContext": None}, "securityContext is missing"),
        ({"recovery": {"id": "today"}}, "cannot find the volumes"),
        (DECLARED | {"tls": {}}, "cannot generate a certificate"),
        (DECLARED | {"settings": {"policy": {"sessions_max": 9}}}, "move it to declaration.policy"),
        (DECLARED | {"declaration": {"policy": {"voters": 5}}}, "set replicas instead"),
        (DECLARED | {"declaration": {"applications": {"shop": {"key": "literal"}}}}, "specifications of the schema"),
        ({"service": {"typ": "NodePort"}}, "specifications of the schema"),
    ],
)
def test_rejects_invalid_values(values: Document, message: str) -> None:
    with pytest.raises(AssertionError, match=message):
        render(values)
