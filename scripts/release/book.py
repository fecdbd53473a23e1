"""Writes an mdBook project for the manual to the given directory.

The project contains the manual and every file that it links to. It keeps the repository's layout, so the same relative
links work in a checkout and on the site.
"""

import re
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
HOME = ROOT / "README.md"
INDEX = ROOT / "docs/README.md"
LINK = re.compile(r"\]\(([^):#\s]+)(#[^)]*)?\)")
CODE = re.compile(r"```.*?```|`[^`\n]*`", re.DOTALL)

# The default preprocessors rename README.md to index.html without updating the links to it.
CONFIG = """\
[book]
title = "Curfew"

[build]
create-missing = false
use-default-preprocessors = false

[output.html]
no-section-label = true
fold.enable = true
print.enable = false
playground.runnable = false
"""


def read(page: Path) -> str:
    return page.read_text(encoding="utf-8")


def linked_files() -> set[Path]:
    """Returns every file that is reachable from the home page."""
    files = {HOME}
    pending = [HOME]
    while pending:
        page = pending.pop()
        for link, _ in LINK.findall(CODE.sub("", read(page))):
            target = (page.parent / link).resolve()
            if not target.is_relative_to(ROOT) or not target.exists():
                sys.exit(f"error: {page.relative_to(ROOT)} links to {link}, which is not in the repository")
            if target.suffix == ".md" and target not in files:
                pending.append(target)
            files.add(target)
    return files


def summary(pages: set[Path]) -> Iterator[str]:
    """Converts the index to SUMMARY.md. Pages that the index doesn't list go in a final chapter."""
    yield "[Overview](README.md)\n[Contents](docs/README.md)"
    unlisted = pages - {HOME, INDEX}
    for line in read(INDEX).splitlines():
        if line.startswith("## "):
            yield f"\n{line[1:]}\n"
        elif item := re.match(r"( *- \[.*?\])\((\S+?\.md)\)", line):
            page = (INDEX.parent / item[2]).resolve()
            unlisted.discard(page)
            yield f"{item[1]}({page.relative_to(ROOT)})"
    yield "- [Other pages]()"
    for page in sorted(unlisted):
        title = re.search(r"^# (.*)", read(page), re.MULTILINE)
        yield f"  - [{title[1] if title else page.name}]({page.relative_to(ROOT)})"


def main(project: Path) -> None:
    files = linked_files()
    for file in files:
        if file.is_dir():
            sys.exit(f"error: a page links to the directory {file.relative_to(ROOT)}; link to a file instead")
        copy = project / "src" / file.relative_to(ROOT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(file, copy)
    pages = {file for file in files if file.suffix == ".md"}
    (project / "src/SUMMARY.md").write_text("\n".join(summary(pages)), encoding="utf-8")
    (project / "book.toml").write_text(CONFIG, encoding="utf-8")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
