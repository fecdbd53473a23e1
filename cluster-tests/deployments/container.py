"""Runs the binary as the image would: as an unprivileged PID 1, with a read-only root and its own network."""

import json
import os
import re
import signal
import subprocess
from contextlib import suppress
from pathlib import Path
from tempfile import mkdtemp

from commands import REPOSITORY, run
from host import Host

BINARY = os.environ["CURFEW_BIN"]
IMAGE = dict(re.findall(r"^([A-Z]+) (.*)", (REPOSITORY / "configs/container/Containerfile").read_text(), re.MULTILINE))


class Container:
    def __init__(self, host: Host, name: str) -> None:
        self.name = name
        self.directory = Path(mkdtemp(prefix=f"{name}.", dir=host.directory))
        self.root = self.directory / "root"
        (self.root / "proc").mkdir(parents=True)
        (self.root / IMAGE["WORKDIR"].lstrip("/")).mkdir()
        self.address = host.create_network_namespace(self.directory / "net")
        self.user, self.group = map(int, IMAGE["USER"].split(":"))
        self.entrypoint: list[str] = json.loads(IMAGE["ENTRYPOINT"])
        self.arguments: list[str] = json.loads(IMAGE["CMD"])
        # Like DNS, /etc/hosts must return every address of a name.
        self.environment = {"PATH": "/usr/bin", "RESOLV_MULTI": "on"}
        self.process: subprocess.Popen[bytes] | None = None
        host.cleanup.callback(self.kill)

        run("mount", "--bind", self.root, self.root)
        run("install", "-D", "--mode=755", BINARY, self.root / "usr/bin/curfew")
        # The image's binary is static, but a development build needs its libraries.
        libraries = re.findall(r"/\S+", subprocess.run(["ldd", BINARY], capture_output=True, text=True).stdout)
        for path in [
            *libraries,
            "/etc/ld.so.cache",
            "/etc/hosts",
            "/etc/nsswitch.conf",
            "/etc/ssl/certs/ca-certificates.crt",
            "/dev/urandom",
        ]:
            self.mount(Path(path), path)
        run("mount", "--mkdir", "-t", "tmpfs", "tmpfs", self.root / "dev/shm")

    def mount(self, source: Path, target: str, is_writable: bool = False) -> None:
        mount_point = self.root / target.lstrip("/")
        (mount_point if source.is_dir() else mount_point.parent).mkdir(parents=True, exist_ok=True)
        mount_point.touch()
        run("mount", "--bind", "-o", "rw" if is_writable else "ro", source, mount_point)

    def start(self) -> None:
        """The node logs to the test's output, which pytest shows after a failure."""
        run("mount", "-o", "remount,bind,ro", self.root)
        command = [*self.isolation("--pid", "--fork"), *self.entrypoint, *self.arguments]
        self.process = subprocess.Popen(command, env=self.environment, stdin=subprocess.DEVNULL, start_new_session=True)

    def run_to_completion(self) -> str:
        run("mount", "-o", "remount,bind,ro", self.root)
        return run(*self.isolation("--pid", "--kill-child"), *self.entrypoint, *self.arguments, env=self.environment)

    def kill(self) -> None:
        if self.process:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()
            # The node can outlive `unshare` and keep its ports open. As PID 1, the test then becomes its parent.
            with suppress(ChildProcessError):
                os.waitpid(-self.process.pid, 0)
            self.process = None

    def execute(self, command: str) -> str:
        return run(*self.isolation(), *command.split(), env=self.environment)

    def check_health(self) -> None:
        self.execute(" ".join(json.loads(IMAGE["HEALTHCHECK"].partition(" CMD ")[2])))

    def isolation(self, *options: str) -> list[str]:
        return [
            *("nsenter", f"--net={self.directory / 'net'}", "unshare", *options, "--mount-proc"),
            *(f"--root={self.root}", f"--wd={IMAGE['WORKDIR']}", f"--setuid={self.user}", f"--setgid={self.group}"),
        ]
