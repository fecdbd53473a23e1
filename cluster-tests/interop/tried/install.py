"""Installs what a row needs into target/whole, once for each list of packages."""

import os
import re
import shutil
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from servers import ROOT, run

HERE = Path(__file__).parent


def once(name: str, packages: Sequence[str], fill: Callable[[Path], object]) -> Path:
    folder = ROOT / "target/whole" / name
    mark, text = folder / "installed", " ".join([str(folder), *packages])
    if not mark.exists() or mark.read_text() != text:
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        fill(folder)
        mark.write_text(text)
    return folder


def from_conda(program: str, version: str) -> Path:
    """Returns the program."""
    package = f"{program}={version}"
    create = ["micromamba", "create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]
    folder = once(program, [package], lambda it: run([*create, "--prefix", it / "conda", package], it))
    return folder / "conda/bin" / program


def debian_mirror(folder: Path) -> list[str]:
    """Returns the URL of this machine's Debian mirror and the name of its release."""
    formats = ["--format", "$(REPO_URI) $(CODENAME)", "Label: Debian"]
    return min(run(["apt-get", "indextargets", *formats], folder).splitlines(), key=len).split()


def with_suites(folder: Path, *suites: str) -> list[str]:
    """Returns apt-get options that select these suites without changing the machine's package lists."""
    mirror, _ = debian_mirror(folder)
    (folder / "sources.list").write_text("".join(f"deb {mirror} {suite} main\n" for suite in suites))
    (folder / "lists/partial").mkdir(parents=True)
    places = {"Etc::SourceList": folder / "sources.list", "Etc::SourceParts": "-", "State::Lists": folder / "lists"}
    options = [f"--option=Dir::{name}={place}" for name, place in {**places, "Cache": folder}.items()]
    run(["apt-get", *options, "-qq", "update"], folder)
    return options


def with_backports(folder: Path) -> list[str]:
    _, release = debian_mirror(folder)
    return [*with_suites(folder, release, f"{release}-backports"), f"--target-release={release}-backports"]


def from_debian(*packages: str, has_backports: bool = False, unstable: str | None = None) -> Path:
    """Unpacks the packages and their missing dependencies without starting any service, and returns their root.

    `unstable` is an additional package from Debian unstable, whose dependencies must be listed in `packages`.
    """

    def fill(folder: Path) -> None:
        apt = ["apt-get", *(with_backports(folder) if has_backports else [])]
        plan = run([*apt, "--simulate", "install", "--reinstall", "--no-install-recommends", *packages], folder)
        run([*apt, "-qq", "download", *re.findall(r"^Inst (\S+)", plan, re.MULTILINE)], folder)
        if unstable:
            run(["apt-get", *with_suites(folder, "sid"), "-qq", "download", unstable], folder)
        for file in folder.glob("*.deb"):
            run(["dpkg-deb", "--extract", file, "."], folder)
            file.unlink()

    return once(unstable or packages[0], packages, fill)


def mend_links(root: Path) -> Path:
    """Lets each broken link of unpacked packages lead to the unpacked file, or else to the machine's."""

    def mend(_: Path) -> None:
        for link in [it for it in root.rglob("*") if it.is_symlink() and not it.exists()]:
            target = Path(os.path.normpath("/" / link.parent.relative_to(root) / link.readlink()))
            unpacked = root / target.relative_to("/")
            link.unlink()
            link.symlink_to(unpacked if os.path.lexists(unpacked) else target)

    once(f"{root.name}/links", [], mend)
    return root


def with_libraries(root: Path) -> list[str]:
    """Returns the start of a command that finds the unpacked shared libraries."""
    folders = [*root.glob("lib/*-linux-gnu"), *root.glob("usr/lib/*-linux-gnu")]
    return ["env", f"LD_LIBRARY_PATH={':'.join(map(str, folders))}"]


def from_pypi(*packages: str) -> Path:
    """Returns a folder for PYTHONPATH."""
    install = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--target", ".", *packages]
    return once("python-packages", packages, lambda folder: run(install, folder))


def python_application(*packages: str, python: Path = Path(sys.executable)) -> Path:
    """Returns the programs of an environment that has only these packages."""

    def fill(folder: Path) -> None:
        run([python, "-m", "venv", "--without-pip", "."], folder)
        pip = [sys.executable, "-m", "pip", "--python", "bin/python"]
        run([*pip, "install", "--quiet", "--no-compile", *packages], folder)

    return once(packages[0].partition("==")[0], packages, fill) / "bin"


def from_npm(name: str, *packages: str) -> Path:
    """Returns the directory that contains `node_modules`."""
    install = ["npm", "install", "--prefix", ".", "--no-audit", "--no-fund", "--ignore-scripts", "--legacy-peer-deps"]
    return once(name, packages, lambda folder: run([*install, *packages], folder))


def node_script(name: str) -> Path:
    """Returns a copy of a script of `node/` that finds its packages."""
    folder = from_npm("node", *(HERE / "node/packages").read_text().split())
    shutil.copytree(HERE / "node", folder, dirs_exist_ok=True)
    return folder / name
