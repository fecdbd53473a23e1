"""Uses the packages as a user does, without a registry: with uvx and npx, installed, and from the archive."""

import argparse
import contextlib
import json
import os
import platform as machine
import re
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from pack import checksum_line, pack
from workspace import NAME, PLATFORMS, Files, files, version

PATIENCE_SECONDS = 60
HOST = PLATFORMS[f"{sys.platform}-{'x64' if machine.machine() == 'x86_64' else 'arm64'}"]
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))

Command = list[str | Path]


class User:
    """An environment with an empty directory, empty caches, and no registry."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        folder.mkdir()
        self.environment = {
            **{name: value for name, value in os.environ.items() if not name.lower().startswith(("curfew_", "npm_"))},
            **{f"CURFEW__{listener}__LISTEN": "127.0.0.1:0" for listener in ("API", "ADMIN", "PEER")},
            "UV_OFFLINE": "1",
            "UV_CACHE_DIR": str(folder / "cache"),
            "UV_TOOL_DIR": str(folder / "tools"),
            "UV_TOOL_BIN_DIR": str(folder / "bin"),
            "npm_config_offline": "true",
            "npm_config_cache": str(folder / "cache"),
        }

    def run(self, *command: str | Path, code: int = 0) -> str:
        ended = subprocess.run(
            command, cwd=self.folder, env=self.environment, capture_output=True, text=True, timeout=PATIENCE_SECONDS
        )
        output = ended.stdout + ended.stderr
        assert ended.returncode == code, f"{command} has ended with {ended.returncode}, not {code}:\n{output}"
        return output

    def check_command(self, *command: str | Path) -> None:
        shown = self.run(*command, "--version")
        assert re.search(rf"^curfew {re.escape(version())}\s", shown, re.MULTILINE), f"not {version()}: {shown}"
        assert "no such flag" in self.run(*command, "--no such flag", code=2)

    @contextlib.contextmanager
    def serve(self, command: Command) -> Iterator[subprocess.Popen[bytes]]:
        """Starts a node and uses it. After the block, the node must shut down gracefully."""
        data = Path(tempfile.mkdtemp(dir=self.folder))
        log = data.with_suffix(".log")
        with log.open("wb") as file:
            launcher = subprocess.Popen(
                [*command, "serve", "--data-dir", data],
                cwd=self.folder,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                start_new_session=True,
            )
        try:
            wait_for(log, r"root API key in")
            start_and_revoke(wait_for(log, r"api +(http://\S+)")[1], (data / "root.key").read_text().strip())
            yield launcher
            wait_for(log, r"(?m) stopped$")
            launcher.wait(PATIENCE_SECONDS)
        except BaseException:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(launcher.pid, signal.SIGKILL)
            raise

    def check_signals(self, command: Command, *, passes_code_on: bool) -> None:
        with self.serve(command) as launcher:
            launcher.terminate()
        assert launcher.returncode == 0 or not passes_code_on, launcher.returncode
        with self.serve(command) as launcher:
            launcher.kill()
            launcher.wait()
        with self.serve(command) as launcher:
            os.killpg(launcher.pid, signal.SIGINT)  # Ctrl-C


def wait_for(log: Path, pattern: str) -> re.Match[str]:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (found := re.search(pattern, log.read_text())):
        assert time.monotonic() < deadline, f"the node has not printed {pattern!r}:\n{log.read_text()}"
        time.sleep(0.02)
    return found


def start_and_revoke(url: str, api_key: str) -> None:
    def call(path: str, body: object = None) -> Any:
        headers = {"Authorization": f"Bearer {api_key}", "Content-Type": "application/json"}
        request = urllib.request.Request(url + path, json.dumps(body).encode() if body else None, headers)
        with HTTP.open(request, timeout=PATIENCE_SECONDS) as response:
            return json.load(response)

    session_id = call("/v1/sessions", {"user_id": "ada"})["session"]["session_id"]
    assert [it["session_id"] for it in call("/v1/users/ada/sessions")["sessions"]] == [session_id]
    call("/v1/sessions/revoke", {"session_id": session_id})
    assert call("/v1/users/ada/sessions")["sessions"] == []


def uvx_runs_the_wheel(user: User, packed: Files) -> None:
    uvx: Command = ["uvx", "--from", packed.wheel, NAME]
    user.check_command(*uvx)
    user.check_signals(uvx, passes_code_on=True)
    user.run("uv", "tool", "install", packed.wheel)
    for command in ("curfew", NAME):
        user.check_command(user.folder / "bin" / command)


def npx_runs_the_package_of_the_platform(user: User, packed: Files) -> None:
    shutil.copy(packed.npm_program, user.folder)
    npx: Command = ["npx", "-y", f"./{packed.npm_program.name}"]
    user.check_command(*npx)
    user.check_signals(npx, passes_code_on=False)


def launcher_finds_the_package_of_the_platform(user: User, packed: Files) -> None:
    install: Command = ["npm", "install", "--prefix", ".", "--no-audit", "--ignore-scripts"]
    launcher = user.folder / "node_modules/.bin/curfew"
    user.run(*install, packed.npm_launcher)
    assert f"npm install --save-dev ./{NAME}-{HOST}-*.tgz" in user.run(launcher, code=1)
    windows = 'Object.defineProperty(process, "platform", { value: "win32" })'
    musl = windows.replace("win32", "linux") + "; process.report.getReport = () => ({ header: {} })"
    for pretence, advice in ((windows, "WSL"), (musl, "Alpine")):
        assert advice in user.run("node", "-e", f"{pretence}; require(process.argv[1])", launcher, code=1)
    user.run(*install, packed.npm_program)
    user.check_command(launcher)
    user.check_signals([launcher], passes_code_on=True)


def archive_has_the_program_and_the_licences(user: User, packed: Files) -> None:
    assert packed.checksum.read_text() == checksum_line(packed.archive)
    user.run("tar", "-xzf", packed.archive, "--strip-components=1")
    user.check_command(user.folder / "curfew")
    assert "openraft" in (user.folder / "THIRD-PARTY-LICENSES").read_text(errors="replace")


def unfit_program_is_refused(user: User, packed: Files) -> None:
    with tarfile.open(packed.archive) as archive:
        file = archive.extractfile(archive.next() or "")
        assert file
        program = file.read()
    other = next(it for it in PLATFORMS.values() if it.system == HOST.system and it != HOST)
    cases = [(other, program, f"is for {HOST}"), (HOST, b"#!/bin/sh\n", "no 64-bit"), (HOST, program[:40], "damaged")]
    if HOST.system == "linux":
        cases.append((HOST, program.replace(b"GLIBC_2.17\0", b"GLIBC_2.99\0"), "needs glibc 2.99"))
        cases.append((HOST, program.replace(b"libc.so.6\0", b"libz.so.6\0"), "needs libz.so.6"))
    for platform, content, reason in cases:
        (user.folder / "unfit").write_bytes(content)
        script = Path(__file__).with_name("pack.py")
        assert reason in user.run(sys.executable, script, str(platform), "unfit", "--out", "out", code=1)
    assert not (user.folder / "out").exists()


CHECKS: list[Callable[[User, Files], None]] = [
    npx_runs_the_package_of_the_platform,
    uvx_runs_the_wheel,
    launcher_finds_the_package_of_the_platform,
    archive_has_the_program_and_the_licences,
    unfit_program_is_refused,
]


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/test packages", description=__doc__)
    parser.add_argument("path", type=Path, help="the output of scripts/build packages, or any curfew binary")
    path = parser.parse_args().path.resolve()
    if not path.exists():
        parser.error(f"{path} does not exist")
    with tempfile.TemporaryDirectory(prefix="curfew-check-pack-") as temporary:
        folder = Path(temporary)
        if path.is_dir():
            packed = files(path, HOST)
        else:
            subprocess.run(["strip", "-o", folder / "curfew", path], check=True)
            packed = pack(HOST, folder / "curfew", folder, is_for_test=True)

        def run(check: Callable[[User, Files], None]) -> None:
            check(User(folder / check.__name__), packed)
            print(f"passed: {check.__name__}", flush=True)

        with ThreadPoolExecutor(3) as pool:
            list(pool.map(run, CHECKS))


if __name__ == "__main__":
    main()
