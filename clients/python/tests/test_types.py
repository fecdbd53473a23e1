import generate_types
from cluster import Cluster


def test_generated_types_match_openapi_schema(cluster: Cluster) -> None:
    current = generate_types.render(cluster.call("GET", "/openapi.json"))
    advice = "run scripts/generate_types.py with the URL of a node"
    assert generate_types.FILE.read_text(encoding="utf-8") == current, advice
