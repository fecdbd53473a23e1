"""Builds the application in docs/use/rust.md outside the checkout, and tests it with three TLS nodes."""

# These checks run the "sh" and "rust" blocks under "Create an application".

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from servers import ROOT, Nodes, Server, free_ports, run, run_checks
from wire import Response, until

PORT = next(free_ports())
PAGE = (ROOT / "docs/use/rust.md").read_text().replace(":8080", f":{PORT}").replace("/path/to/curfew", f"'{ROOT}'")
TARGET = ROOT / "target/applications/rust"
BINARY = TARGET / "debug/shop"
CARGO = {"CARGO_TARGET_DIR": str(TARGET), "CARGO_PROFILE_DEV_DEBUG": "false", "CARGO_INCREMENTAL": "0"}


def find_block(language: str, containing: str) -> str:
    [block] = [block for block in re.findall(f"```{language}\n(.*?)```", PAGE, re.DOTALL) if containing in block]
    return str(block)


def build(folder: Path, source: str | None = None) -> None:
    """Builds the application. `source` replaces the `--path` argument of `cargo add`."""
    commands = re.sub(r"--path .*/rust", lambda path: source or path[0], find_block("sh", "cargo new"))
    run(["bash", "-ec", commands], folder)
    (folder / "shop/src/main.rs").write_text(find_block("rust", "fn main"))
    run(["cargo", "build"], folder / "shop", CARGO)


class Site(Nodes):
    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        super().__init__(folder, cleanup, reserved_ports=(PORT,))
        self.application = Server([BINARY], self.variables, PORT, folder / "shop-rust.log")
        cleanup.callback(self.application.kill)
        self.application.wait_for("/me", 401)
        self.path = f"{self._program.parent}:{os.environ['PATH']}"

    def send(self, request: str, cookie: dict[str, str]) -> Response:
        """Returns the first response that isn't a 503."""

        def attempt() -> Response | None:
            response = self.application.send(request, cookie)
            return None if response.status == 503 else response

        return until(f"{request} is available", attempt)

    def login(self) -> dict[str, str]:
        cookie = self.send("POST /login", {}).expect(200).session_cookie
        assert cookie
        return cookie.header


def commands_print_what_the_page_says(site: Site) -> None:
    output = run(["bash", "-ec", find_block("sh", "curl ")], site.folder, {"PATH": site.path})
    assert output.count("Hello, ada") == 1 and '"session_revoked"' in output, output


def startup_errors_identify_the_cause(site: Site) -> None:
    for name, value in (("CURFEW_API_KEY", "cfk_" + "0" * 48), ("CURFEW_CA_FILE", "")):
        variables = {**site.variables, name: value}
        done = subprocess.run([BINARY], cwd=site.folder, env=variables, capture_output=True, text=True, timeout=60)
        assert done.returncode == 1 and name in done.stderr and "cfk_" not in done.stderr, done.stderr


def logout_works_while_each_node_fails(site: Site) -> None:
    for node, fault in zip(site.nodes, (signal.SIGKILL, signal.SIGSTOP, signal.SIGKILL), strict=True):
        node.process.send_signal(fault)
        cookie = site.login()
        for request, status in (("GET /me", 200), ("POST /logout", 200), ("GET /me", 401)):
            site.send(request, cookie).expect(status)
        site.repair()


def loss_of_quorum_logs_nobody_out(site: Site) -> None:
    cookie = site.login()
    for node in site.nodes[1:]:
        node.kill()
    until("the outage is reported", lambda: site.application.send("GET /me", cookie).status == 503)
    site.repair()
    site.send("GET /me", cookie).expect(200)


def crate_builds_from_its_package(site: Site) -> None:
    folder = site.folder / "from-package"
    (folder / ".cargo").mkdir(parents=True)
    options = ["--allow-dirty", "--no-verify", "--exclude-lockfile", "--target-dir", str(folder)]
    for name in ("curfew-verifier", "curfew-sessions"):
        run(["cargo", "package", "--package", name, *options], ROOT)
        [archive] = folder.glob(f"package/{name}-*.crate")
        (folder / name).mkdir()
        run(["tar", "xf", archive, "--strip-components=1"], folder / name)
    (folder / ".cargo/config.toml").write_text('patch.crates-io.curfew-verifier.path = "curfew-verifier"')
    build(folder, "--path ../curfew-sessions")


def crate_builds_from_a_git_url(site: Site) -> None:
    (site.folder / "from-git").mkdir()
    build(site.folder / "from-git", f"--git {ROOT.as_uri()}")


CHECKS = [
    commands_print_what_the_page_says,
    startup_errors_identify_the_cause,
    logout_works_while_each_node_fails,
    loss_of_quorum_logs_nobody_out,
    crate_builds_from_its_package,
    crate_builds_from_a_git_url,
]

if __name__ == "__main__":
    sys.exit(run_checks(__doc__, CHECKS, build, Site))
