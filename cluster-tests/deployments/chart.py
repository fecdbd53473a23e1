"""Renders the Helm chart."""

import json
from pathlib import Path
from typing import Any

import yaml

from commands import REPOSITORY, run

CHART = REPOSITORY / "configs/helm/curfew"
REQUIRED_VALUES = {"image": {"repository": "registry.example.org/curfew"}, "existingSecret": "curfew-cluster"}

Document = dict[str, Any]


def render(
    values: Document, release: str = "curfew", namespace: str = "default", chart: Path = CHART
) -> list[Document]:
    stdin = json.dumps(REQUIRED_VALUES | values)
    text = run("helm", "template", release, chart, "--namespace", namespace, "--values", "-", stdin=stdin)
    return [resource for resource in yaml.safe_load_all(text) if resource]


def find(resources: list[Document], kind: str) -> Document:
    return next(resource for resource in resources if resource["kind"] == kind)
