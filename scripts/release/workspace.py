"""What a release is: its version, its platforms, and the names of its files."""

import re
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
NAME = "curfew-server"

_JSON_VERSION = r'"name": "curfew",\s+"version": "(.*?)"'
_VERSIONS_OF_LIBRARIES = {
    "package.json": _JSON_VERSION,
    "clients/node/package.json": _JSON_VERSION,
    "clients/node/package-lock.json": _JSON_VERSION,
    "clients/python/pyproject.toml": r'\nversion = "(.*?)"',
    "clients/python/src/curfew/__init__.py": r'\n__version__ = "(.*?)"',
}


@dataclass(frozen=True)
class Platform:
    """`system` and `processor` have the names that Node.js gives them."""

    system: str
    processor: str
    rust_target: str
    wheel_machine: str

    def __str__(self) -> str:
        return f"{self.system}-{self.processor}"


PLATFORMS = {
    str(it): it
    for it in (
        Platform("linux", "x64", "x86_64-unknown-linux-gnu", "x86_64"),
        Platform("linux", "arm64", "aarch64-unknown-linux-gnu", "aarch64"),
        Platform("darwin", "x64", "x86_64-apple-darwin", "x86_64"),
        Platform("darwin", "arm64", "aarch64-apple-darwin", "arm64"),
    )
}

# The oldest glibc and macOS on which a release runs. scripts/build binary builds for them.
OLDEST = {"linux": (2, 17), "darwin": (11, 0)}


@dataclass(frozen=True)
class Files:
    """The files of one platform. The launcher is the same for all."""

    archive: Path
    checksum: Path
    wheel: Path
    npm_program: Path
    npm_launcher: Path


def files(folder: Path, platform: Platform, oldest: tuple[int, int] | None = None) -> Files:
    major, minor = oldest or OLDEST[platform.system]
    system = "manylinux" if platform.system == "linux" else "macosx"
    number = version()
    return Files(
        archive=folder / f"curfew-{number}-{platform}.tar.gz",
        checksum=folder / f"curfew-{number}-{platform}.tar.gz.sha256",
        wheel=folder / f"curfew_server-{number}-py3-none-{system}_{major}_{minor}_{platform.wheel_machine}.whl",
        npm_program=folder / f"{NAME}-{platform}-{number}.tgz",
        npm_launcher=folder / f"{NAME}-{number}.tgz",
    )


def version() -> str:
    """The version of the workspace. Exits if a library has a different version."""
    (number,) = _find("Cargo.toml", r'\[workspace\.package\]\nversion = "(\d+\.\d+\.\d+)"')
    for file, pattern in _VERSIONS_OF_LIBRARIES.items():
        for other in _find(file, pattern):
            if other != number:
                raise SystemExit(f"error: {file} has the version {other}, and Cargo.toml {number}; make them equal")
    return number


def _find(file: str, pattern: str) -> list[str]:
    found: list[str] = re.findall(pattern, (ROOT / file).read_text(encoding="utf-8"))
    if not found:
        raise SystemExit(f"error: {file} has no version of the form 1.2.3")
    return found
