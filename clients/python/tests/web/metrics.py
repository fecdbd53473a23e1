"""Reads a node's metrics."""

import re

import httpx
from cluster import Cluster


def authentication_count(cluster: Cluster) -> int:
    """Counts the authentication requests that the first node has served."""
    headers = {"Authorization": f"Bearer {cluster.key}"}
    metrics = httpx.get(f"{cluster.nodes[0].admin_url}/metrics", headers=headers, trust_env=False).text
    pattern = r'curfew_http_requests_total\{listener="api",route="/v1/sessions/authenticate".*\} (\d+)'
    return sum(map(int, re.findall(pattern, metrics)))
