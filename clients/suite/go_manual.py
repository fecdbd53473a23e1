"""Builds the service in docs/use/go.md outside the checkout, and tests it with three TLS nodes that fail in turn."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from servers import ROOT, Nodes, Server, free_ports, run, run_checks
from wire import Exchange, until

HTTP_PORT, GRPC_PORT = next(_ports := free_ports()), next(_ports)
TEXT = (ROOT / "docs/use/go.md").read_text()
PAGE = TEXT.replace(":8080", f":{HTTP_PORT}").replace(":9090", f":{GRPC_PORT}")


def run_block(containing: str, folder: Path, settings: dict[str, str] | None = None) -> str:
    [block] = [block for block in re.findall("```sh\n(.*?)```", PAGE, re.DOTALL) if containing in block]
    return run(["bash", "-eo", "pipefail", "-c", block.replace("/path/to/curfew", f"'{ROOT}'")], folder, settings)


def write_sources(project: Path) -> None:
    last_line = "log.Fatal(http.ListenAndServe"
    additions = re.findall("In `main`, add `(.*?)`", PAGE)
    names, sources = re.findall(r"Create\s`(\w+\.go)`", PAGE), re.findall("```go\n(.*?)```", PAGE, re.DOTALL)
    for name, source in zip(names, sources, strict=True):
        (project / name).write_text(source.replace(last_line, "\n".join([*additions, last_line])))


def build(folder: Path) -> None:
    run_block("go mod init", folder)
    write_sources(folder / "shop")
    run_block("-require", folder / "shop")
    for command in ("build", "test"):
        run(["go", command], folder / "shop")
    run(["go", "build", "-o", folder, "./internal/testclient"], ROOT / "clients/go/curfewgrpc")


class Site(Nodes):
    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        super().__init__(folder, cleanup, reserved_ports=(HTTP_PORT, GRPC_PORT))
        self.service = Server([folder / "shop/shop"], self.variables, HTTP_PORT, folder / "shop-go.log")
        cleanup.callback(self.service.kill)
        self.service.wait_for("/me", 401)
        self.program = self._program

    def session(self, node: int, *arguments: str) -> str:
        """Runs `curfew session` as the application, and retries until the cluster has a leader."""
        command = [str(self.program), "session", *arguments, "--json", "--url", self.urls[node]]

        def attempt() -> str:
            done = subprocess.run(command, cwd=self.folder, env=self.variables, stdout=subprocess.PIPE, text=True)
            return "" if done.returncode else done.stdout

        return until(f"session {arguments[0]} succeeds", attempt)

    def login(self, user: str) -> str:
        return str(json.loads(self.session(0, "start", user))["session_jwt"])

    def grpc(self, method: str, jwt: str) -> tuple[str, subprocess.Popen[str]]:
        """Returns the first status code and the client's process."""
        command = [str(self.folder / "testclient"), f"127.0.0.1:{GRPC_PORT}", method]
        client = self.cleanup.enter_context(
            subprocess.Popen(command, env={"JWT": jwt}, stdout=subprocess.PIPE, text=True)
        )
        self.cleanup.callback(client.kill)
        assert client.stdout
        return client.stdout.readline().strip(), client

    def expect(self, jwt: str, http: int, grpc: str) -> None:
        """Waits for these results. Until then, the service may only be unavailable."""

        def attempt() -> bool:
            results = self.service.send("GET /me", bearer(jwt)).status, self.grpc("check", jwt)[0]
            assert results[0] in (http, 503) and results[1] in (grpc, "Unavailable"), results
            return results == (http, grpc)

        until(f"the service returns {http} and {grpc}", attempt)

    def open_streams(self, jwt: str) -> tuple[Exchange, subprocess.Popen[str]]:
        def attempt() -> tuple[Exchange, subprocess.Popen[str]] | None:
            events = self.cleanup.enter_context(Exchange(HTTP_PORT, "GET /events", bearer(jwt)))
            status, watch = self.grpc("watch", jwt)
            return (events, watch) if (events.head().status, status) == (200, "OK") else None

        return until("both streams open", attempt)


def bearer(jwt: str) -> dict[str, str]:
    return {"authorization": f"Bearer {jwt}"}


def commands_print_what_the_page_says(site: Site) -> None:
    output = run_block("curl ", site.folder, {"PATH": f"{site.program.parent}:{os.environ['PATH']}"})
    assert output.count("Hello, ada") == 1 and '"session_revoked"' in output, output


def revocation_ends_streams_while_each_node_fails(site: Site) -> None:
    for fault in (signal.SIGKILL, signal.SIGSTOP):
        for number, node in enumerate(site.nodes):
            active, revoked = site.login("active"), site.login("revoked")
            events, watch = site.open_streams(revoked)
            node.process.send_signal(fault)
            site.expect(active, 200, "OK")
            site.session(number - 1, "revoke", "--user", "revoked", "--confirm", "everywhere")
            site.expect(revoked, 401, "Unauthenticated")
            site.expect(active, 200, "OK")
            assert watch.communicate()[0] == "Unauthenticated\n"
            assert events.stream.read().endswith(b"data: session_revoked\n\n")
            site.repair()


def loss_of_quorum_is_reported_as_unavailable(site: Site) -> None:
    jwt = site.login("active")
    events, watch = site.open_streams(jwt)
    for node in site.nodes[:2]:
        node.kill()
    assert watch.communicate()[0] == "Unavailable\n"
    assert events.stream.read().endswith(b"data: verifier_stale\n\n")
    until("the verifier is stale", lambda: site.service.send("GET /me", bearer(jwt)).status != 200)
    site.expect(jwt, 503, "Unavailable")
    site.repair()
    site.expect(jwt, 200, "OK")


def library_installs_from_a_git_url(site: Site) -> None:
    repository, project = site.folder / "repository", site.folder / "from-git"
    shutil.copytree(ROOT / "clients/go", repository / "clients/go")
    settings = {"GIT_CONFIG_GLOBAL": str(site.folder / "gitconfig"), "GIT_ALLOW_PROTOCOL": "file:https"}
    for arguments in (
        "init --initial-branch main",
        "add .",
        "-c user.name=test -c user.email=test@example.com commit --message test",
        f"config --global url.{repository.as_uri()}.insteadOf https://git.example.com/curfew",
    ):
        run(["git", *arguments.split()], repository, settings)
    # Keep the temporary repository out of the user's module cache.
    settings |= {"GOMODCACHE": str(site.folder / "modules"), "GOFLAGS": "-modcacherw"}
    project.mkdir()
    run(["go", "mod", "init", "shop"], project)
    write_sources(project)
    run_block("GOPRIVATE", project, settings)
    assert "curfew.example/go/curfewgrpc" in run(["go", "list", "-deps", "-test"], project, settings).split()
    run(["go", "build", "curfew.example/go"], project, settings)


CHECKS = [
    commands_print_what_the_page_says,
    revocation_ends_streams_while_each_node_fails,
    loss_of_quorum_is_reported_as_unavailable,
    library_installs_from_a_git_url,
]

if __name__ == "__main__":
    sys.exit(run_checks(__doc__, CHECKS, build, Site))
