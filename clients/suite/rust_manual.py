"""Builds the application in docs/use/rust.md outside the checkout, and tests it with three TLS nodes."""

# These checks run the "sh" and "rust" blocks under "Create an application".

import os
import re
import shutil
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
EXAMPLES = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/examples"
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
        self.program = self._program
        self.path = f"{self._program.parent}:{os.environ['PATH']}"

    def start(self, command: list[str | Path], variables: dict[str, str], port: int) -> Server:
        server = Server(command, variables, port, self.folder / f"shop-{port}.log")
        self.cleanup.callback(server.kill)
        return server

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


def visit_shop(shop: Server) -> None:
    jar: dict[str, str] = {}

    def browse(request: str) -> Response:
        cookies = "; ".join(f"{name}={value}" for name, value in jar.items() if value)
        response = shop.send(request, {"cookie": cookies, "accept": "text/html"})
        jar.update({cookie.name: cookie.value for cookie in response.cookies})
        return response

    shop.wait_for("/", 200)
    browse("POST /cart/7").expect(303)
    assert browse("GET /").text == "Added to your cart\nCart: [7]\n"
    login_page = browse("GET /admin?page=2").expect(303).headers["location"]
    assert browse(f"POST {login_page}").headers["location"] == "/admin?page=2"
    browse("GET /admin").expect(200)
    assert browse("POST /login?next=//other.example").headers["location"] == "/"
    assert browse("GET /").text == "\nCart: [7]\n"
    browse("POST /logout").expect(303)
    assert browse("GET /").text == "\nCart: []\n"


def example_shops_keep_the_cart_until_logout(site: Site) -> None:
    for name, port in zip(("actix_shop", "axum_shop"), site.ports, strict=False):
        visit_shop(site.start([EXAMPLES / name], {**site.variables, "LISTEN": f"127.0.0.1:{port}"}, port))


def key_and_ca_files_are_reloaded(site: Site) -> None:
    variables = site.add_application("rotated")
    key_file, ca_file = site.folder / "rotated.key", site.folder / "rotated.pem"
    key_file.write_text(variables.pop("CURFEW_API_KEY"))
    port, sidecar_port = next(site.ports), next(site.ports)
    settings = {**variables, "CURFEW_KEY_FILE": str(key_file), "LISTEN": f"127.0.0.1:{port}"}
    shop = site.start([EXAMPLES / "actix_shop"], settings, port)
    visit_shop(shop)

    other_ca = "openssl req -x509 -newkey ed25519 -nodes -keyout other.key -subj /CN=other -out"
    run([*other_ca.split(), ca_file], site.folder)
    options = f"--key-file {key_file.name} --ca-file {ca_file.name} --listen 127.0.0.1:{sidecar_port}"
    sidecar = site.start([site.program, "verifier", *options.split()], variables, sidecar_port)
    sidecar.wait_for("/readyz", 503)
    shutil.copy(site.folder / variables["CURFEW_CA_FILE"], ca_file)
    until("the sidecar trusts the new CA", lambda: sidecar.send("GET /readyz", {}).status == 200)

    site.curfew("api-keys", "rotate", "rotated", "--overlap-seconds", "0", "--out", "next.key")
    until("the old key is rejected", lambda: sidecar.send("GET /readyz", {}).status == 503)
    (site.folder / "next.key").replace(key_file)
    visit_shop(shop)
    until("the sidecar uses the new key", lambda: sidecar.send("GET /readyz", {}).status == 200)


def crate_selects_no_jsonwebtoken_provider(site: Site) -> None:
    tree = run(["cargo", "tree", "--package", "jsonwebtoken", "--depth=0", "--format={p} {f}"], site.folder / "shop")
    assert "jsonwebtoken" in tree and "aws_lc_rs" not in tree and "rust_crypto" not in tree, tree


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
    example_shops_keep_the_cart_until_logout,
    key_and_ca_files_are_reloaded,
    crate_selects_no_jsonwebtoken_provider,
    crate_builds_from_its_package,
    crate_builds_from_a_git_url,
]

if __name__ == "__main__":
    sys.exit(run_checks(__doc__, CHECKS, build, Site))
