"""Checks the package's import graph, including lazy and type-only imports."""

import ast
from collections.abc import Iterator
from graphlib import TopologicalSorter
from importlib.util import resolve_name
from pathlib import Path

import pytest

SOURCE = Path(__file__).parents[1] / "src"


def module_name(path: Path) -> str:
    return ".".join(path.relative_to(SOURCE).with_suffix("").parts).removesuffix(".__init__")


MODULES = {module_name(path): path for path in SOURCE.glob("curfew/**/*.py")}


def imported_modules(path: Path) -> Iterator[str]:
    for node in ast.walk(ast.parse(path.read_bytes())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = resolve_name("." * node.level + (node.module or ""), module_name(path.parent))
            for alias in node.names:
                submodule = f"{base}.{alias.name}"
                yield submodule if submodule in MODULES else base


@pytest.fixture(scope="module")
def graph() -> dict[str, set[str]]:
    imports = {name: MODULES.keys() & imported_modules(path) for name, path in MODULES.items()}
    assert "curfew.client" in imports["curfew"]
    return imports


def test_imports_have_no_cycles(graph: dict[str, set[str]]) -> None:
    TopologicalSorter(graph).prepare()  # Raises CycleError, which lists the cycle.


def test_product_code_does_not_import_the_fakes(graph: dict[str, set[str]]) -> None:
    fakes = {name for name in graph if name.startswith("curfew.testing")}
    importers = {name for name, imports in graph.items() if imports & fakes}
    assert importers - fakes == set()
