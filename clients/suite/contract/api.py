"""The routes and request fields in the OpenAPI document."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote, urlencode

from servers import ROOT

DOCUMENT = json.loads((ROOT / "docs/reference/openapi.json").read_text())
OPERATIONS = {
    f"{method.upper()} {path}": operation
    for path, methods in DOCUMENT["paths"].items()
    for method, operation in methods.items()
}


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    """Includes the query."""
    body: dict[str, Any] | None
    bearer: str | None

    @classmethod
    def build(cls, route: str, fields: Mapping[str, Any], bearer: str | None = None) -> Request:
        """Puts each field where the document specifies it."""
        method, template = route.split()
        in_path = parameters(route, "path")
        in_query = (fields.keys() - in_path) if method == "GET" else (fields.keys() & parameters(route, "query"))
        path = template.format_map({name: quote(fields.get(name, ""), safe="") for name in in_path})
        query = urlencode({name: fields[name] for name in sorted(in_query) if fields[name] is not None})
        body = {name: value for name, value in fields.items() if name not in in_path | in_query}
        return cls(method, f"{path}?{query}" if query else path, None if method == "GET" else body, bearer)


def parameters(route: str, location: str) -> set[str]:
    declared = map(_resolve, OPERATIONS[route].get("parameters", ()))
    return {parameter["name"] for parameter in declared if parameter["in"] == location}


def request_fields(route: str) -> set[str]:
    """Returns the query parameters and body fields, including nested ones such as `factors.method`."""
    content = OPERATIONS[route].get("requestBody", {}).get("content", {})
    return parameters(route, "query") | set(_properties(content.get("application/json", {}).get("schema", {})))


def _properties(schema: Any) -> Iterator[str]:
    schema = _resolve(schema)
    for keyword in ("anyOf", "oneOf", "allOf"):
        for alternative in schema.get(keyword, ()):
            yield from _properties(alternative)
    if "items" in schema:
        yield from _properties(schema["items"])
    for name, child in schema.get("properties", {}).items():
        yield name
        yield from (f"{name}.{nested}" for nested in _properties(child))


def _resolve(value: Any) -> Any:
    if "$ref" not in value:
        return value
    target = DOCUMENT
    for name in value["$ref"].split("/")[1:]:
        target = target[name]
    return _resolve(target)
