"""Prints the licenses of the third-party code in this machine's build of the binary, without compiling anything."""

import os
import re
import subprocess
import sys
from pathlib import Path

from workspace import ROOT


def third_party_licences(rust_target: str | None = None) -> bytes:
    """Many crates have the same text, which is written once."""
    sources = Path(os.environ.get("CARGO_HOME") or Path.home() / ".cargo") / "registry/src"
    crates_with: dict[bytes, set[str]] = {(ROOT / "node/http/reference/vendor/LICENSE.txt").read_bytes(): {"rapidoc"}}
    for crate in _crates(rust_target):
        folders = sorted(sources.glob(f"*/{crate}"))
        if not folders:
            raise SystemExit(f"error: {crate} is not in {sources}; run cargo fetch")
        for text in _licence_texts(folders[0]):
            crates_with.setdefault(text, set()).add(crate)
    parts = sorted((" ".join(sorted(crates)).encode(), text) for text, crates in crates_with.items())
    return b"".join(b"======== %s\n\n%s\n\n" % part for part in parts)


def _licence_texts(crate: Path) -> list[bytes]:
    named = [it for it in crate.iterdir() if it.name.upper().startswith(("LICEN", "COPY", "NOTICE"))]
    if texts := [file.read_bytes() for it in named for file in (it, *it.glob("*")) if file.is_file()]:
        return texts
    declared = re.search(rb'^license = "(.+)"', (crate / "Cargo.toml").read_bytes(), re.MULTILINE)
    if declared is None:
        raise SystemExit(f"error: the crate {crate.name} does not declare a license; do not ship it")
    return [b"The crate has no license file. It declares: " + declared[1]]


def _crates(rust_target: str | None) -> set[str]:
    command = ["cargo", "tree", "--locked", "--package", "curfew-node", "--edges", "normal", "--prefix", "none"]
    command += ["--color", "never", "--format", "{p}", *(["--target", rust_target] if rust_target else [])]
    try:
        lines = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
    except (OSError, subprocess.CalledProcessError) as error:
        raise SystemExit(f"error: cargo cannot list the crates whose licenses go into the packages: {error}") from None
    # A crate of the workspace has its path after the version.
    return {"-".join(line.replace(" v", " ", 1).split()[:2]) for line in lines if " (/" not in line}


if __name__ == "__main__":
    sys.stdout.buffer.write(third_party_licences())
