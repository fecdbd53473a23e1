import subprocess
import sys

from cluster import Cluster

PROGRAM = """
import asyncio, os, signal, socket, sys, time

for module, names in {
    os: "fork register_at_fork get_blocking set_blocking getuid killpg",
    signal: "SIGKILL SIGSTOP SIGHUP",
    socket: "AF_UNIX MSG_DONTWAIT",
    time: "CLOCK_BOOTTIME CLOCK_MONOTONIC clock_gettime clock_gettime_ns",
}.items():
    for name in names.split():
        vars(module).pop(name, None)
sys.modules.update(dict.fromkeys(["fcntl", "grp", "pwd", "resource", "termios"]))

import curfew.asgi, curfew.testing

settings = {"nodes": sys.argv[1], "api_key": input()}
with curfew.Client(**settings) as client, curfew.Verifier(**settings) as verifier:
    verifier.ready()
    print(verifier.verify(client.start("ada")["session_jwt"]).user_id)
"""


def test_package_works_without_the_apis_that_windows_lacks(cluster: Cluster) -> None:
    command = [sys.executable, "-c", PROGRAM, cluster.urls[0]]
    assert subprocess.check_output(command, input=cluster.key, text=True, timeout=60) == "ada\n"
