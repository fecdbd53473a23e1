"""Extracts the examples from the manual and README.md, so that tests run them unchanged."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[4]
PAGES = (ROOT / "docs/use/python.md", ROOT / "docs/use/single-page-apps.md", ROOT / "clients/python/README.md")
_EXAMPLE = re.compile(r"^```python\n# (\w+\.py)\n(.*?)^```$", re.DOTALL | re.MULTILINE)


def examples() -> dict[str, str]:
    """Returns the examples, keyed by the file name in their first line. Blocks with the same name are joined."""
    sources: dict[str, str] = {}
    for page in PAGES:
        parts = _EXAMPLE.findall(page.read_text(encoding="utf-8"))
        assert parts, f"{page} has no programs"
        for name, text in parts:
            sources[name] = f"{sources[name]}\n\n{text}" if name in sources else text
    return sources


def verifier_example() -> str:
    """Returns the example in docs/use/verifiers.md, which expects a ``jwt`` variable."""
    page = (ROOT / "docs/use/verifiers.md").read_text(encoding="utf-8")
    match = re.search(r"^```python\n(.*?)^```$", page, re.DOTALL | re.MULTILINE)
    assert match, "the page has no program in Python"
    return match[1]


def write_examples(directory: Path) -> None:
    for name, text in examples().items():
        prefix = DJANGO_SETTINGS if name == "settings.py" else ""
        (directory / name).write_text(prefix + text, encoding="utf-8")


DJANGO_SETTINGS = """
SECRET_KEY = "a key for tests"
ROOT_URLCONF = "urls"
ALLOWED_HOSTS = ["localhost"]
MIDDLEWARE = ["django.middleware.common.CommonMiddleware"]
"""
"""The relevant parts of a new project's ``settings.py``."""
