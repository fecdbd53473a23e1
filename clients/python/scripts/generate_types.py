"""Generates src/curfew/types.py from a node's OpenAPI document.

python scripts/generate_types.py http://127.0.0.1:7400
"""

import subprocess
import sys
import textwrap
from pathlib import Path
from typing import Any

import httpx

FILE = Path(__file__).parents[1] / "src" / "curfew" / "types.py"
OPERATIONS = [
    ("/v1/sessions", "post"),
    ("/v1/sessions/authenticate", "post"),
    ("/v1/sessions/refresh", "post"),
    ("/v1/sessions/{session_id}", "get"),
    ("/v1/sessions/{session_id}", "patch"),
    ("/v1/sessions/revoke", "post"),
    ("/v1/sessions/change", "post"),
    ("/v1/sessions", "get"),
]
POSITIONAL = {"StartRequest": {"user_id"}}
"""Fields that a method takes as separate parameters, and that are therefore omitted from its options."""
HEADER = '''\
"""The requests and responses of the HTTP API, as docs/reference/openapi.json describes them.

scripts/generate_types.py has made this file from a node's ``/openapi.json``. In a response, a member that is
``NotRequired`` is absent, and not ``None``, unless its description says so.
"""

from typing import Any, Literal, NotRequired, TypedDict
'''


def render(api: dict[str, Any]) -> str:
    """Returns the module's source code."""
    schemas = api["components"]["schemas"]
    operations = [api["paths"][path][method] for path, method in OPERATIONS]
    requests = [name for operation in operations for name in _referenced_schemas(operation.get("requestBody"), schemas)]
    responses = [
        name
        for operation in operations
        for status, response in operation["responses"].items()
        if status.startswith("2")
        for name in _referenced_schemas(response["content"]["application/json"], schemas)
    ]
    parts = [_render(name, schemas[name], name in requests) for name in dict.fromkeys([*requests, *responses])]
    source = HEADER + "\n" + "\n\n".join(parts)
    command = [sys.executable, "-m", "ruff", "format", "--stdin-filename", str(FILE), "-"]
    return subprocess.run(command, input=source, capture_output=True, check=True, text=True).stdout


def _referenced_schemas(value: Any, schemas: dict[str, Any]) -> list[str]:
    """Returns the names of the referenced schemas, dependencies first."""
    if isinstance(value, list):
        return [name for item in value for name in _referenced_schemas(item, schemas)]
    if not isinstance(value, dict):
        return []
    if "$ref" in value:
        name = value["$ref"].rpartition("/")[2]
        return [*_referenced_schemas(schemas[name], schemas), name]
    return [name for child in value.values() for name in _referenced_schemas(child, schemas)]


def _render(name: str, schema: dict[str, Any], is_request: bool) -> str:
    description = textwrap.fill(schema.get("description", "A part of a response."), 100)
    if "properties" not in schema:
        return f'{_public_name(name)} = {_type(schema)}\n"""{description}"""'
    if "\n" in description:  # A docstring's summary must fit on its first line.
        summary, _, details = schema["description"].partition(". ")
        description = f"{summary}.\n\n{textwrap.fill(details, 100)}\n"
    lines = [f"class {_public_name(name)}(TypedDict):", textwrap.indent(f'"""{description}"""', "    "), ""]
    for field, value in schema["properties"].items():
        if field in POSITIONAL.get(name, ()):
            continue
        kind = _type(value)
        if not is_request and field not in schema.get("required", ()) and "`null`" not in value.get("description", ""):
            kind = kind.removesuffix(" | None")
        if field not in schema.get("required", ()):
            kind = f"NotRequired[{kind}]"
        lines.append(f"    {field}: {kind}")
        if "description" in value:
            lines.append(textwrap.indent(f'"""{textwrap.fill(value["description"], 100)}"""', "    "))
    return "\n".join(lines)


def _public_name(name: str) -> str:
    return name.removesuffix("Shape")


def _type(schema: dict[str, Any]) -> str:
    if "$ref" in schema:
        return _public_name(schema["$ref"].rpartition("/")[2])
    if "const" in schema:
        return f'Literal["{schema["const"]}"]'
    if "enum" in schema:
        return f"Literal[{', '.join(repr(value) for value in schema['enum'])}]"
    if "oneOf" in schema or "anyOf" in schema:
        return " | ".join(_type(variant) for variant in schema.get("oneOf") or schema["anyOf"])
    kinds = schema["type"] if isinstance(schema["type"], list) else [schema["type"]]
    names = {"string": "str", "integer": "int", "boolean": "bool", "null": "None", "object": "dict[str, Any]"}
    return " | ".join(f"list[{_type(schema['items'])}]" if kind == "array" else names[kind] for kind in kinds)


if __name__ == "__main__":
    FILE.write_text(render(httpx.get(f"{sys.argv[1].rstrip('/')}/openapi.json", trust_env=False).json()))
