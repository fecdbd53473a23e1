"""The programs in the manual and README.md, which the tests run unchanged."""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).parents[4]
PAGES = (ROOT / "docs/use/python.md", ROOT / "docs/use/single-page-apps.md", ROOT / "clients/python/README.md")
_PROGRAM = re.compile(r"^```python\n# (\w+\.py)\n(.*?)^```$", re.DOTALL | re.MULTILINE)


def programs() -> dict[str, str]:
    """The programs by the names of their files, which stand in their first lines. A later part continues a program."""
    found: dict[str, str] = {}
    for page in PAGES:
        parts = _PROGRAM.findall(page.read_text(encoding="utf-8"))
        assert parts, f"{page} has no programs"
        for name, text in parts:
            found[name] = f"{found[name]}\n\n{text}" if name in found else text
    return found


def verifier_program() -> str:
    """The program in docs/use/verifiers.md, which expects a variable ``jwt``."""
    page = (ROOT / "docs/use/verifiers.md").read_text(encoding="utf-8")
    found = re.search(r"^```python\n(.*?)^```$", page, re.DOTALL | re.MULTILINE)
    assert found, "the page has no program in Python"
    return found[1]


def write_programs(folder: Path) -> None:
    """Writes all of them to a folder."""
    for name, text in programs().items():
        before = DJANGO_SETTINGS if name == "settings.py" else ""
        (folder / name).write_text(before + text, encoding="utf-8")


DJANGO_SETTINGS = """
SECRET_KEY = "a key for tests"
ROOT_URLCONF = "urls"
ALLOWED_HOSTS = ["localhost"]
MIDDLEWARE = ["django.middleware.common.CommonMiddleware"]
"""
"""What a new project has in its ``settings.py``, as far as it matters here."""
