"""Packs a built binary as an archive with a checksum, a wheel, and two npm packages, without compiling anything.

The same commit and binary always produce the same files. Requires git, and cargo for the list of licenses.
"""

import argparse
import base64
import gzip
import hashlib
import io
import json
import os
import subprocess
import tarfile
import time
import zipfile
from pathlib import Path

from licences import third_party_licences
from program import read_needs
from workspace import NAME, OLDEST, PLATFORMS, ROOT, Files, Platform, files, version

SUMMARY = "The curfew binary: a highly available session cluster"
HERE = Path(__file__).parent
EXECUTABLES = {"curfew", "curfew-server", "launcher.js"}

Content = dict[str, bytes]


def pack(platform: Platform, path: Path, folder: Path, *, is_for_test: bool = False) -> Files:
    program = path.read_bytes()
    oldest = _oldest_system(program, platform, is_for_test)
    written = files(folder, platform, oldest)
    writer = Writer(level=1 if is_for_test else 9)
    readme = {"README.md": (HERE / "README.md").read_bytes()}
    licence = {"LICENSE": (ROOT / "LICENSE").read_bytes()}
    licences = {**licence, "THIRD-PARTY-LICENSES": third_party_licences(platform.rust_target)}
    launcher = {name: (HERE / "npm" / name).read_bytes() for name in ("launcher.js", "program.js")}
    whole = {"curfew": program, **readme, **licences}

    folder.mkdir(parents=True, exist_ok=True)
    writer.tar(written.archive, written.archive.name.removesuffix(".tar.gz"), whole)
    written.checksum.write_text(checksum_line(written.archive))
    writer.zip(written.wheel, _wheel(written.wheel.stem, program, readme["README.md"], licences))
    writer.tar(written.npm_program, "package", {**_npm_program(platform), **launcher, **whole})
    writer.tar(written.npm_launcher, "package", {**_npm_launcher(), **launcher, **readme, **licence})
    return written


def checksum_line(archive: Path) -> str:
    return f"{hashlib.sha256(archive.read_bytes()).hexdigest()}  {archive.name}\n"


def _oldest_system(program: bytes, platform: Platform, is_for_test: bool) -> tuple[int, int]:
    """The glibc or macOS version for the wheel's tag. Exits if the binary doesn't match the platform."""
    try:
        needs = read_needs(program)
    except ValueError as error:
        raise SystemExit(f"error: cannot pack the binary: {error}") from None
    promised = OLDEST[platform.system]
    if needs.platform != platform:
        problem = f"is for {needs.platform}, not for {platform}"
    elif needs.foreign_libraries:
        problem = f"needs {', '.join(needs.foreign_libraries)}, which not every system has"
    elif needs.oldest > promised and not is_for_test:
        system = "glibc" if platform.system == "linux" else "macOS"
        problem = "needs {} {}.{}, and a release runs with {}.{}".format(system, *needs.oldest, *promised)
    else:
        return max(needs.oldest, promised)
    raise SystemExit(f"error: the binary {problem}; build it with scripts/build binary {platform}")


def _wheel(stem: str, program: bytes, readme: bytes, licences: Content) -> Content:
    name, number, tag = stem.split("-", 2)
    info, scripts = f"{name}-{number}.dist-info", f"{name}-{number}.data/scripts"
    metadata = ["Metadata-Version: 2.4", f"Name: {NAME}", f"Version: {number}", f"Summary: {SUMMARY}"]
    metadata += ["License-Expression: Apache-2.0", *(f"License-File: {file}" for file in licences)]
    metadata += ["Description-Content-Type: text/markdown", "", readme.decode()]
    content = {
        f"{scripts}/curfew": program,
        f"{scripts}/{NAME}": (HERE / "wheel" / NAME).read_bytes(),
        **{f"{info}/licenses/{file}": text for file, text in licences.items()},
        f"{info}/METADATA": "\n".join(metadata).encode(),
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nGenerator: curfew\nRoot-Is-Purelib: false\nTag: {tag}\n".encode(),
    }
    record = ""
    for path, data in content.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()
        record += f"{path},sha256={digest},{len(data)}\n"
    return {**content, f"{info}/RECORD": f"{record}{info}/RECORD,,\n".encode()}


def _npm_program(platform: Platform) -> Content:
    """The package includes a launcher too, so that npx can run this file alone.

    Its command has a distinct name: when older versions of npm leave out the package of another platform, they
    delete the commands that this package names.
    """
    name = f"{NAME}-{platform}"
    libc = {"libc": ["glibc"]} if platform.system == "linux" else {}
    return _npm_manifest(name, [name], os=[platform.system], cpu=[platform.processor], **libc, preferUnplugged=True)


def _npm_launcher() -> Content:
    return _npm_manifest(NAME, [NAME, "curfew"], optionalDependencies={f"{NAME}-{it}": version() for it in PLATFORMS})


def _npm_manifest(name: str, commands: list[str], **members: object) -> Content:
    manifest = {
        "name": name,
        "version": version(),
        "description": SUMMARY,
        "license": "Apache-2.0",
        "type": "commonjs",
        "engines": {"node": ">=20"},
        "main": "program.js",
        "bin": dict.fromkeys(commands, "launcher.js"),
        **members,
    }
    if repository := os.environ.get("GITHUB_REPOSITORY"):
        # npm compares it with the workflow that publishes the package.
        manifest["repository"] = {"type": "git", "url": f"git+{os.environ['GITHUB_SERVER_URL']}/{repository}.git"}
    return {"package.json": json.dumps(manifest, indent=2).encode() + b"\n"}


class Writer:
    """Writes archives whose files have the time of the commit, and no owner."""

    def __init__(self, level: int) -> None:
        self._level = level
        commit_time = ["git", "log", "-1", "--format=%ct"]
        self._time = int(os.environ.get("SOURCE_DATE_EPOCH") or subprocess.check_output(commit_time, cwd=ROOT))

    def tar(self, path: Path, top: str, content: Content) -> None:
        with gzip.GzipFile(path, "wb", self._level, mtime=0) as file, tarfile.open(fileobj=file, mode="w") as archive:
            for name, data in content.items():
                entry = tarfile.TarInfo(f"{top}/{name}")
                entry.size, entry.mtime, entry.mode = len(data), self._time, _mode(name)
                archive.addfile(entry, io.BytesIO(data))

    def zip(self, path: Path, content: Content) -> None:
        with zipfile.ZipFile(path, "w") as archive:
            for name, data in content.items():
                entry = zipfile.ZipInfo(name, time.gmtime(self._time)[:6])
                entry.external_attr = (0o100000 | _mode(name)) << 16
                archive.writestr(entry, data, zipfile.ZIP_DEFLATED, self._level)


def _mode(name: str) -> int:
    return 0o755 if Path(name).name in EXECUTABLES else 0o644


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/build packages", description=__doc__)
    parser.add_argument("platform", choices=PLATFORMS)
    parser.add_argument("program", type=Path, help="the file that scripts/build binary has built")
    parser.add_argument("--out", type=Path, default=ROOT / "target/packages", help="target/packages by default")
    parser.add_argument(
        "--for-test",
        action="store_true",
        help="compress quickly, and accept a program that needs a newer glibc or macOS; the wheel's tag then says so",
    )
    arguments = parser.parse_args()
    if not arguments.program.is_file():
        parser.error(f"{arguments.program} is no file")
    written = pack(PLATFORMS[arguments.platform], arguments.program, arguments.out, is_for_test=arguments.for_test)
    for path in vars(written).values():
        print(f"{path.stat().st_size / 1e6:5.1f} MB  {path}")


if __name__ == "__main__":
    main()
