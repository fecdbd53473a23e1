"""Publishes the files of all platforms: to npm, to PyPI, and as a release on GitHub. After a failure, run it again.

Requires npm, uv, and gh. Each reads its credentials from its own environment variables or settings.
"""

import argparse
import hashlib
import shlex
import subprocess
from pathlib import Path

from pack import checksum_line
from workspace import PLATFORMS, ROOT, Files, files, version


def check_files(folder: Path, platforms: list[Files]) -> None:
    expected = {path for platform in platforms for path in vars(platform).values()}
    present = set(folder.glob("*"))
    for problem, paths in (("lacks", expected - present), ("has files of no release:", present - expected)):
        if paths:
            raise SystemExit(f"error: {folder} {problem} {', '.join(sorted(it.name for it in paths))}")
    for platform in platforms:
        if platform.checksum.read_text() != checksum_line(platform.archive):
            raise SystemExit(f"error: {platform.archive} does not have its checksum; pack it again")


def is_on_npm(package: Path) -> bool:
    """npm refuses a version a second time, even with the same content. PyPI accepts the same file again."""
    name = package.name.removesuffix(f"-{version()}.tgz")
    published = subprocess.run(["npm", "view", f"{name}@{version()}", "dist.shasum"], capture_output=True, text=True)
    return published.stdout.strip() == hashlib.sha1(package.read_bytes()).hexdigest()


def run(*command: str | Path, is_dry: bool = False) -> None:
    print("would run:" if is_dry else "runs:", shlex.join(map(str, command)), flush=True)
    if not is_dry and subprocess.run(command, cwd=ROOT).returncode != 0:
        raise SystemExit(f"error: {command[0]} has failed")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="contains only the packages of all platforms")
    parser.add_argument("--dry-run", action="store_true", help="check the files and print the commands, offline")
    arguments = parser.parse_args()
    folder, is_dry, tag = arguments.folder.resolve(), arguments.dry_run, f"v{version()}"
    platforms = [files(folder, platform) for platform in PLATFORMS.values()]
    check_files(folder, platforms)
    tags = subprocess.check_output(["git", "tag", "--points-at", "HEAD"], cwd=ROOT, text=True).split()
    if tag not in tags and not is_dry:
        raise SystemExit(f"error: this commit does not have the tag {tag}")

    # Publish the launcher last. Otherwise, an installation in between would silently omit a missing binary.
    for package in [*(it.npm_program for it in platforms), platforms[0].npm_launcher]:
        if is_dry:
            run("npm", "publish", "--dry-run", "--offline", "--loglevel=error", package)
        elif not is_on_npm(package):
            run("npm", "publish", package)
    run("uv", "publish", *(it.wheel for it in platforms), is_dry=is_dry)
    notes = ["--verify-tag", "--notes", "The changes are in CHANGELOG.md."]
    run("gh", "release", "create", tag, *notes, *sorted(folder.iterdir()), is_dry=is_dry)


if __name__ == "__main__":
    main()
