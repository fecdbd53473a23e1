"""The private machine that scripts/lib/check-engines creates for a real container engine."""

import os
import shlex
import subprocess
from pathlib import Path

from commands import run

DIRECTORY = Path(os.environ["CURFEW_SANDBOX"])
# The checkout of the previous release.
EARLIER = DIRECTORY / "earlier"


def shell(script: str, cwd: Path = DIRECTORY, stdin: str = "") -> str:
    return run("bash", "-euo", "pipefail", "-c", script, cwd=cwd, stdin=stdin)


def start_daemon(command: str) -> None:
    """The kernel stops the daemon when the sandbox's first process exits."""
    arguments = shlex.split(command)
    with (DIRECTORY / f"{arguments[0]}.log").open("w") as log:
        subprocess.Popen(arguments, cwd=DIRECTORY, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def hide_host() -> None:
    """Gives the engine its own sockets, state, and cgroups, and makes the kernel's global settings read-only."""
    assert Path("/proc/1/environ").read_bytes().count(b"CURFEW_SANDBOX="), "use scripts/interop engines"
    shell("""
        ip link set lo up
        hostname sandbox
        for directory in /run /var/lib /var/log /etc/docker; do
            [[ ! -d $directory ]] || mount --types tmpfs none $directory
        done
        for directory in /proc/sys/{abi,debug,dev,fs,kernel,user,vm}; do
            [[ ! -d $directory ]] || mount --rbind --options ro $directory $directory
        done
        umount --lazy --recursive /sys
        mount --types sysfs --options ro none /sys
        mount --types tmpfs none /sys/fs/cgroup
    """)
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        if controllers := line.split(":")[1]:
            target = Path("/sys/fs/cgroup", controllers.removeprefix("name="))
            options = f"none,{controllers}" if controllers.startswith("name=") else controllers
            run("mount", "--mkdir", "--types", "cgroup", "--options", options, "none", target)
    run("mount", "--make-rshared", "/")
