"""The programs in the manual and README.md, which the tests run unchanged."""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).parents[4]
PAGES = (ROOT / "docs/use/python.md", ROOT / "docs/use/single-page-apps.md", ROOT / "clients/python/README.md")
_EXAMPLE = re.compile(r"^```python\n# (\w+\.py)\n(.*?)^```$", re.DOTALL | re.MULTILINE)


def examples() -> dict[str, str]:
    """The programs by the names of their files, which stand in their first lines. A later part continues a program."""
    sources: dict[str, str] = {}
    for page in PAGES:
        parts = _EXAMPLE.findall(page.read_text(encoding="utf-8"))
        assert parts, f"{page} has no programs"
        for name, text in parts:
            sources[name] = f"{sources[name]}\n\n{text}" if name in sources else text
    return sources


def verifier_example() -> str:
    """The program in docs/use/verifiers.md, which expects a variable ``jwt``."""
    page = (ROOT / "docs/use/verifiers.md").read_text(encoding="utf-8")
    match = re.search(r"^```python\n(.*?)^```$", page, re.DOTALL | re.MULTILINE)
    assert match, "the page has no program in Python"
    return match[1]


def write_examples(directory: Path) -> None:
    """Writes all of them to a folder."""
    for name, text in examples().items():
        prefix = DJANGO_SETTINGS if name == "settings.py" else ""
        (directory / name).write_text(prefix + text, encoding="utf-8")


DJANGO_SETTINGS = """
SECRET_KEY = "a key for tests"
ROOT_URLCONF = "urls"
ALLOWED_HOSTS = ["localhost"]
MIDDLEWARE = ["django.middleware.common.CommonMiddleware"]
"""
"""What a new project has in its ``settings.py``, as far as it matters here."""
