"""Records what a release leaves on disk, so that every later release can be tested against it.

    python3 scripts/release/record_sample.py BINARY FORMAT_LEVEL [LATER_BINARY LATER_FORMAT_LEVEL]

Runs three nodes on loopback, pauses a follower, and kills all of them under load. Writes their data directories, their
backups, and what they acknowledged to node/tests/released/clusters/level-FORMAT_LEVEL.tar.gz. With a later binary,
the cluster is upgraded to it before the follower is paused.
"""

import contextlib
import http.client
import itertools
import json
import os
import re
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

SAMPLES = Path(__file__).resolve().parents[2] / "node/tests/released/clusters"
NODES = (1, 2, 3)
# The sessions must outlive the tests that read them.
LIFETIME_SECONDS = 10 * 365 * 86_400
TIMEOUT_SECONDS = 120
# The first released format level with each feature.
BACKUP_LEVEL, REDIS_LEVEL, REVOCATION_LOG_LEVEL, ARCHIVE_LEVEL = 13, 20, 22, 23

# Maps a session token or a Redis key to text that its session contains, or to None after a logout.
Sessions = dict[str, str | None]


def wait_until(description: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if condition():
                return
        time.sleep(0.05)
    sys.exit(f"timed out waiting until {description}")


class Cluster:
    def __init__(self, binary: Path, level: int, directory: Path) -> None:
        self.binary, self.level, self.directory = binary, level, directory
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.leader = 1
        self.key = secrets.token_urlsafe(32)
        (directory / "root.key").write_text(self.key)
        (directory / "cluster.secret").write_text(secrets.token_urlsafe(32))
        (directory / "destination").mkdir()
        names = itertools.product(NODES, ("api", "admin", "peer", "redis"))
        listeners = {name: socket.create_server(("127.0.0.1", 0)) for name in names}
        self.ports: dict[tuple[int, str], int] = {name: held.getsockname()[1] for name, held in listeners.items()}
        for listener in listeners.values():
            listener.close()

    def address(self, node: int, listener: str) -> str:
        return f"127.0.0.1:{self.ports[node, listener]}"

    def settings(self, node: int) -> str:
        peers = (f'{{id = {n}, peer = "{self.address(n, "peer")}", api = "{self.address(n, "api")}"}}' for n in NODES)
        listeners = ["api", "admin", "peer"] + ["redis"] * (self.level >= REDIS_LEVEL)
        return "\n".join(
            [
                f'node = {{id = {node}, data_dir = "node-{node}"}}',
                *(f'{name}.listen = "{self.address(node, name)}"' for name in listeners),
                'cluster.issuer = "https://sessions.example.com"',
                'cluster.secret_file = "cluster.secret"',
                'cluster.root_key_file = "root.key"',
                f"cluster.peers = [{', '.join(peers)}]",
                "raft = {heartbeat_ms = 250, election_min_ms = 2000, election_max_ms = 3000}",
                "store.ballast_bytes = 0",
                "policy.max_staleness_ms = 10000",
                f"policy.session_ttl_seconds = {LIFETIME_SECONDS}",
                f"policy.session_ttl_max_seconds = {LIFETIME_SECONDS}",
                'backup.directory = "destination"' * (self.level >= REVOCATION_LOG_LEVEL),
            ]
        )

    def start(self) -> None:
        for node in NODES:
            (self.directory / f"{node}.toml").write_text(self.settings(node))
            with (self.directory / f"{node}.log").open("a") as log:
                command = [str(self.binary), "serve", "--config", f"{node}.toml"]
                self.processes[node] = subprocess.Popen(command, cwd=self.directory, env={}, stdout=log, stderr=log)
        wait_until("the nodes are ready", lambda: all(self.send("GET", "/readyz", node=n)[0] == 200 for n in NODES))
        self.leader = self.call("GET", "/admin/v1/cluster")["leader"]["node_id"]

    def stop(self, stop_signal: signal.Signals) -> None:
        for process in self.processes.values():
            process.send_signal(stop_signal)
        for process in self.processes.values():
            process.wait()

    def send(self, method: str, path: str, body: object = None, node: int = 0) -> tuple[int, bytes]:
        address = self.address(node or self.leader, "admin" if path.startswith("/admin") else "api")
        headers = {"Authorization": f"Bearer {self.key}", "Content-Type": "application/json"}
        with contextlib.closing(http.client.HTTPConnection(address, timeout=TIMEOUT_SECONDS)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read()

    def call(self, method: str, path: str, body: object = None, node: int = 0) -> Any:
        status, text = self.send(method, path, body, node)
        if status >= 300:
            raise RuntimeError(f"{method} {path}: {status} {text!r}")
        return json.loads(text or "null")

    def redis(self, *arguments: str) -> None:
        with socket.create_connection(("127.0.0.1", self.ports[self.leader, "redis"]), TIMEOUT_SECONDS) as connection:
            replies = connection.makefile("rb")
            for words in (("AUTH", self.key), arguments):
                connection.sendall((f"*{len(words)}\r\n" + "".join(f"${len(w)}\r\n{w}\r\n" for w in words)).encode())
                if not (reply := replies.readline()):
                    raise ConnectionResetError
                if not reply.startswith((b"+", b":")):
                    raise RuntimeError(f"{words[0]}: {reply!r}")

    def accepts_stored_sessions(self) -> bool:
        with contextlib.suppress(RuntimeError):
            self.redis("SET", f"sess:{secrets.token_hex(16)}", "{}", "EX", str(LIFETIME_SECONDS))
            return True
        return False

    def digest(self, node: int = 0) -> tuple[int, str]:
        digest = self.call("GET", "/admin/v1/cluster", node=node)["node"]["digest"]
        return digest["index"], digest["sha256"]


class Workload:
    """Writes to the cluster, and remembers what it acknowledged. A write in flight leaves its session unlisted."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.sessions: Sessions = {}
        self.session_ids: dict[str, str] = {}
        self.digests: dict[int, str] = {}

    def log_in(self, user: str) -> str:
        text = secrets.token_hex(4)
        body = {"user_id": user, "attributes": {"note": text}, "factors": [{"method": "pwd"}]}
        response = self.cluster.call("POST", "/v1/sessions", body)
        token: str = response["session_token"]
        self.session_ids[token] = response["session"]["session_id"]
        return self.acknowledge(token, text)

    def store(self, user: str, key: str = "") -> str:
        key, text = key or f"sess:{secrets.token_hex(16)}", secrets.token_hex(4)
        value = json.dumps({"cookie": {"path": "/"}, "passport": {"user": user}, "note": text})
        self.sessions.pop(key, None)
        self.cluster.redis("SET", key, value, "EX", str(LIFETIME_SECONDS))
        return self.acknowledge(key, text)

    def update(self, user: str, name: str) -> None:
        if name not in self.session_ids:
            self.store(user, name)
            return
        text = secrets.token_hex(4)
        del self.sessions[name]
        path = f"/v1/sessions/{self.session_ids[name]}"
        self.cluster.call("PATCH", path, {"attributes": {"note": text}})
        if self.cluster.level >= REDIS_LEVEL:
            self.cluster.call("PUT", f"{path}/data", {"cart": text})
        self.acknowledge(name, text)

    def log_out(self, name: str) -> None:
        del self.sessions[name]
        if name in self.session_ids:
            self.cluster.call("POST", "/v1/sessions/revoke", {"session_token": name})
        else:
            self.cluster.redis("DEL", name)
        self.acknowledge(name, None)

    def acknowledge(self, name: str, text: str | None) -> str:
        self.sessions[name] = text
        self.digests.update([self.cluster.digest()])
        return name

    def create(self, user: str) -> list[str]:
        """Gives a user one session of each kind that the release has."""
        return [self.log_in(user)] + ([self.store(user)] if self.cluster.level >= REDIS_LEVEL else [])

    def begin_round(self, name: str) -> Callable[[], None]:
        """Logs users in. Returns the function that updates or ends some of their sessions."""
        _, updated, logged_out, revoked = (self.create(f"{name}-{user}") for user in ("ada", "ben", "cai", "dan"))

        def finish() -> None:
            for session in updated:
                self.update(f"{name}-ben", session)
            for session in logged_out:
                self.log_out(session)
            self.cluster.call("POST", "/v1/sessions/revoke", {"user_id": f"{name}-dan"})
            self.sessions.update(dict.fromkeys(revoked))
            self.log_in(f"{name}-dan")
            api_key = {"name": name, "scopes": ["sessions:read"]}
            self.cluster.call("POST", "/admin/v1/api-keys", api_key)

        return finish

    def run_until_killed(self, user: str) -> None:
        with contextlib.suppress(OSError, http.client.HTTPException):
            while True:
                self.create(user)
                for session in self.create(user):
                    self.update(user, session)
                    self.log_out(session)


def record_backup(cluster: Cluster, work: Workload) -> dict[str, object]:
    admin = f"http://{cluster.address(cluster.leader, 'admin')}"
    command = [str(cluster.binary), "backup", "--out", "manual.backup", "--admin-url", admin, "--key-file", "root.key"]
    while True:
        index, digest = cluster.digest()
        output = subprocess.check_output([*command, "--force"], cwd=cluster.directory, env={}, text=True)
        # Otherwise, the cluster wrote another entry after it reported the digest.
        if re.search(rf"position +\w+\.{index}\b", output):
            return {"digest": digest, "sessions": dict(work.sessions)}


def record_destination(cluster: Cluster, work: Workload, at_backup: Sessions) -> Sessions:
    """Copies the backup destination, and returns the sessions that a restore from it must produce."""
    destination = cluster.directory / "destination"
    # The write that is under way may have begun before the last change, so wait for two more.
    for _ in range(3):
        now = time.time()

        def has_new_file(since: float = now) -> bool:
            return any(file.stat().st_mtime > since for file in destination.rglob("*"))

        wait_until("the nodes write to the destination", has_new_file)
        time.sleep(1)
    shutil.copytree(destination, cluster.directory / "backups")
    if cluster.level >= ARCHIVE_LEVEL:
        return dict(work.sessions)
    # A revocation log adds only the logouts to the newest full backup.
    shutil.copy(cluster.directory / "manual.backup", cluster.directory / "backups")
    return {name: text and at_backup.get(name) for name, text in work.sessions.items()}


def record(cluster: Cluster, last_binary: Path, last_level: int) -> dict[str, object]:
    work = Workload(cluster)
    manifest: dict[str, object] = {}
    cluster.start()
    work.begin_round("first")()
    finish_second = work.begin_round("second")
    finish_third = work.begin_round("third")
    if cluster.level >= BACKUP_LEVEL:
        manifest["backup"] = record_backup(cluster, work)
    at_backup = dict(work.sessions)
    finish_second()
    if cluster.level >= REVOCATION_LOG_LEVEL:
        manifest["destination"] = record_destination(cluster, work, at_backup)

    # A shutdown writes a checkpoint, so the later entries change sessions that are in the tables.
    for node in NODES:
        cluster.call("POST", "/admin/v1/cluster/snapshots", node=node)
    cluster.stop(signal.SIGTERM)
    cluster.binary, cluster.level = last_binary, last_level
    cluster.start()
    if cluster.level >= REDIS_LEVEL:
        wait_until("the format level has risen", cluster.accepts_stored_sessions)
    work.begin_round("fourth")()
    finish_fifth = work.begin_round("fifth")

    follower = next(node for node in NODES if node != cluster.leader)
    wait_until("the follower has caught up", lambda: cluster.digest(follower)[0] >= max(work.digests))
    cluster.processes[follower].send_signal(signal.SIGSTOP)
    finish_third()
    finish_fifth()
    cluster.call("POST", "/admin/v1/keys/rotate", {"force": True})
    work.begin_round("sixth")()

    count = len(work.sessions) + 40
    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(work.run_until_killed, f"load-{n}") for n in range(4)]
        try:
            wait_until("the cluster is under load", lambda: len(work.sessions) >= count)
        finally:
            cluster.stop(signal.SIGKILL)
    for writer in writers:
        writer.result()
    return {**manifest, "lagging_node": follower, "sessions": work.sessions, "digests": work.digests}


def without_owner(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    entry.uid, entry.gid, entry.uname, entry.gname = 0, 0, "", ""
    return entry


def main() -> None:
    if len(sys.argv) not in (3, 5):
        sys.exit(__doc__)
    os.umask(0o077)
    directory = Path(tempfile.mkdtemp(prefix="curfew-sample-"))
    print(f"recording in {directory}, which is kept after a failure")
    binaries, levels = [Path(name).resolve() for name in sys.argv[1::2]], sys.argv[2::2]
    cluster = Cluster(binaries[0], int(levels[0]), directory)
    try:
        manifest = record(cluster, binaries[-1], int(levels[-1]))
        (directory / "manifest.json").write_text(json.dumps(manifest, indent=1))
    finally:
        cluster.stop(signal.SIGKILL)
    os.umask(0o022)
    with tarfile.open(SAMPLES / f"level-{'-to-'.join(levels)}.tar.gz", "w:gz") as archive:
        for path in sorted(directory.iterdir()):
            if path.suffix not in (".log", ".toml") and path.name != "destination":
                archive.add(path, path.name, filter=without_owner)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
