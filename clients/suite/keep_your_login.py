"""Runs docs/use/keep-your-login.md with each real framework, a Go service that checks the JWTs, and a TLS node.

Django, Better Auth, and Laravel also run the recipes in docs/use/organizations.md.

The applications are in cluster-tests/interop/keep-your-login. Each has `POST /login`, `POST /logout`, and `GET /jwt`,
and takes its arguments from the query. User 123 is an admin of the organization 12, and every password is `password`.
"""

import functools
import itertools
import json
import re
import shutil
import sys
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

from servers import ROOT, Nodes, Server, run, run_checks
from wire import Response, until

APPLICATIONS = ROOT / "cluster-tests/interop/keep-your-login"
SDK = ROOT / "clients/node"
ADDED_LINES_MAX = 15
JAVA_OPTIONS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]  # These make a short run cheaper.

type Command = list[str | Path]


def django(folder: Path, port: int) -> Command:
    command: Command = [ROOT / "target/python/bin/python", "-m", "django"]
    options: Command = ["--pythonpath", APPLICATIONS / "django", "--settings", "shop.settings"]
    run([*command, "migrate", "--skip-checks", *options], folder.parent)
    return [*command, "runserver", *options, "--noreload", f"127.0.0.1:{port}"]


def laravel(_: Path, port: int) -> Command:
    return ["php", "-S", f"127.0.0.1:{port}", APPLICATIONS / "laravel.php"]


def rails(folder: Path, port: int) -> Command:
    return ["puma", "--bind", f"tcp://127.0.0.1:{port}", shutil.copy(APPLICATIONS / "rails.ru", folder)]


def spring(folder: Path, port: int) -> Command:
    ignore = shutil.ignore_patterns("target")
    libraries = shutil.copytree(ROOT / "clients/java", folder / "libraries", ignore=ignore)
    source = shutil.copytree(APPLICATIONS / "spring", folder / "source", ignore=ignore)
    maven, settings = ["mvn", "--batch-mode", "--quiet"], {"MAVEN_OPTS": " ".join(JAVA_OPTIONS)}
    starter = ["--projects=session-spring-boot-starter", "--also-make"]
    run([*maven, "install", "-Dmaven.test.skip", *starter], libraries, settings)
    run([*maven, "compile", "dependency:copy-dependencies"], source, settings)
    store = ["-keystore", "trusted.p12", "-storepass", "public"]
    run(["keytool", "-importcert", "-noprompt", "-file", folder.parent / "curfew-ca.pem", *store], folder)
    trust = [f"-Djavax.net.ssl.trustStore={folder}/trusted.p12", "-Djavax.net.ssl.trustStorePassword=public"]
    listen = ["-Dserver.address=127.0.0.1", f"-Dserver.port={port}"]
    classes = f"{source}/target/classes:{source}/target/dependency/*"
    return ["java", *JAVA_OPTIONS, *trust, *listen, "-cp", classes, "shop.Shop"]


def express(folder: Path, _: int) -> Command:
    return node_program(folder, "express.mjs", ROOT / "target/frameworks-node/node_modules")


def better_auth(folder: Path, _: int) -> Command:
    return node_program(folder, "better-auth.mjs", SDK / "node_modules")


def node_program(folder: Path, name: str, packages: Path) -> Command:
    build_node_sdk()
    (folder / "node_modules").mkdir()
    for package in packages.iterdir():
        (folder / "node_modules" / package.name).symlink_to(package)
    (folder / "node_modules/curfew").symlink_to(SDK)
    return ["node", shutil.copy(APPLICATIONS / name, folder)]


@functools.cache
def build_node_sdk() -> None:
    run(["npm", "run", "--silent", "build", "--", "--noCheck"], SDK)


def scs(folder: Path, _: int) -> Command:
    shutil.copy(APPLICATIONS / "scs.go", folder)
    for command in ("mod init shop", "mod tidy", "build -o shop"):
        run(["go", *command.split()], folder)
    return [folder / "shop"]


@dataclass(frozen=True)
class Stack:
    prepare: Callable[[Path, int], Command]
    heading: str
    language: str
    sources: str
    """A pattern for the files that contain the section's code."""
    page: str = "keep-your-login.md"
    fails_over: bool = True
    """Whether the request for a JWT tries the other nodes."""
    limits_sessions: bool = True


DJANGO = Stack(django, "Django", "python", "django/shop/*.py")
LARAVEL = Stack(laravel, "Laravel", "php", "laravel.php", limits_sessions=False)
BETTER_AUTH = Stack(better_auth, "Login options", "js", "better-auth.mjs", page="better-auth.md")
STACKS = [
    DJANGO,
    LARAVEL,
    BETTER_AUTH,
    Stack(rails, "Rails", "ruby", "rails.ru"),
    Stack(spring, "Spring", "java", "spring/**/*.java", fails_over=False),
    Stack(express, "Express", "js", "express.mjs"),
    Stack(scs, "Go", "go", "scs.go"),
]


class Site(Nodes):
    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        super().__init__(folder, cleanup, ["redis", "sentinel"], size=1)
        self.orgs = (str(number) for number in itertools.count(10))


class Shop:
    """A running application and its service. Only `curfew applications add` has prepared the cluster for them."""

    def __init__(self, site: Site, name: str, stack: Stack, cleanup: ExitStack, settings: dict[str, str]) -> None:
        self.site, self.name, self.stack = site, name, stack
        variables = site.add_application(name)
        ca_file = variables["CURFEW_CA_FILE"]
        (folder := site.folder / name).mkdir()
        service_port, port, stopped_port = itertools.islice(site.ports, 3)
        service_settings = {**variables, "PORT": str(service_port)}
        self.service = Server(["./service"], service_settings, service_port, site.folder / f"shop-{name}-service.log")
        cleanup.callback(self.service.kill)
        if stack.fails_over:
            variables["CURFEW_URL"] = f"https://127.0.0.1:{stopped_port},{variables['CURFEW_URL']}"
        variables |= {"SSL_CERT_FILE": ca_file, "NODE_EXTRA_CA_CERTS": ca_file, "PORT": str(port), **settings}
        self.front = Server(stack.prepare(folder, port), variables, port, site.folder / f"shop-{name}.log")
        cleanup.callback(self.front.kill)
        self.front.wait_for("/jwt", 401)
        self.service.wait_for("/projects", 401)

    def login(self, user: str) -> Browser:
        browser = Browser(self)
        browser.post(f"/login?username={user}&password=password")
        return browser

    def call_service(self, jwt: str, request: str = "GET /projects") -> Response:
        """Waits until the service's verifier is fresh."""

        def attempt() -> Response | None:
            response = self.service.send(request, {"authorization": f"Bearer {jwt}"})
            return None if response.status == 503 else response

        return until("the service decides", attempt)

    def wait_until_rejected(self, jwt: str) -> None:
        until("the service rejects the JWT", lambda: self.call_service(jwt).status == 401)

    def session(self, *arguments: str) -> Any:
        return json.loads(self.site.curfew("session", *arguments, "--application", self.name, "--json"))


class Browser:
    def __init__(self, shop: Shop) -> None:
        self._shop = shop
        self.cookies: dict[str, str] = {}

    def send(self, request: str) -> Response:
        headers = {"cookie": "; ".join(f"{name}={value}" for name, value in self.cookies.items())}
        response = self._shop.front.send(request, headers)
        for line in response.headers.get_all("set-cookie", []):
            name, _, value = line.split(";")[0].partition("=")
            self.cookies[name] = value
        return response

    def post(self, path: str) -> None:
        response = self.send(f"POST {path}")
        assert response.status < 400, response

    def jwt(self) -> str:
        """Returns a JWT that the service has accepted."""
        jwt = self.send("GET /jwt").expect(200).text
        self._shop.call_service(jwt).expect(200)
        return jwt

    def identity(self) -> Any:
        """Returns what the service knows about the user."""
        return self._shop.call_service(self.jwt()).json

    def expect_logged_out(self, jwt: str) -> None:
        self._shop.wait_until_rejected(jwt)
        self.send("GET /jwt").expect(401)


def page_quotes_the_application(stack: Stack) -> None:
    section = (ROOT / "docs/use" / stack.page).read_text().split(f"\n## {stack.heading}\n")[1].split("\n## ")[0]
    blocks = [code_lines(block) for block in re.findall(rf"```{stack.language}\n(.*?)```", section, re.DOTALL)]
    source = "\n".join(line for file in APPLICATIONS.glob(stack.sources) for line in code_lines(file.read_text()))
    for block in blocks:
        assert "\n{}\n".format("\n".join(block)) in f"{source}\n", f"{stack.sources} lacks {block}"
    assert 0 < sum(map(len, blocks)) <= ADDED_LINES_MAX


def code_lines(text: str) -> list[str]:
    return [line.strip() for line in text.splitlines() if line.strip()]


def jwt_has_claims_and_ends_with_a_logout(shop: Shop, org: str) -> None:
    ada, other_device = shop.login(f"{org}1"), shop.login(f"{org}1")
    assert ada.identity() == {"user": f"{org}1", "org": org, "role": "admin", "actor": ""}
    jwt, old_cookies = ada.jwt(), dict(ada.cookies)
    ada.post("/logout")
    ada.cookies = old_cookies
    ada.expect_logged_out(jwt)
    other_device.jwt()


def tag_revocation_ends_one_organization(shop: Shop, org: str) -> None:
    members, bystander = [shop.login(f"{org}1"), shop.login(f"{org}2")], shop.login(f"{next(shop.site.orgs)}1")
    jwts, bystander_jwt = [member.jwt() for member in members], bystander.jwt()
    shop.session("revoke", "--tag", f"org:{org}", "--yes")
    for member, jwt in zip(members, jwts, strict=True):
        member.expect_logged_out(jwt)
    shop.call_service(bystander_jwt).expect(200)
    bystander.jwt()


def switch_moves_the_login_out_of_a_suspension(shop: Shop, org: str) -> None:
    ada, bob, other_org = shop.login(f"{org}1"), shop.login(f"{org}2"), next(shop.site.orgs)
    old_jwt, bob_jwt = ada.jwt(), bob.jwt()
    ada.post(f"/switch?org={other_org}")
    shop.wait_until_rejected(old_jwt)
    (session,) = shop.session("list", "--tag", f"org:{other_org}")["sessions"]
    lifetime = datetime.fromisoformat(session["expires_at"]) - datetime.fromisoformat(session["started_at"])
    assert lifetime.total_seconds() <= 3601, session
    Browser(shop).post(f"/suspend?org={org}")
    bob.expect_logged_out(bob_jwt)
    assert ada.identity()["org"] == other_org
    jwt = ada.jwt()
    Browser(shop).post(f"/suspend?org={other_org}")
    ada.expect_logged_out(jwt)


def demotion_survives_a_step_up(shop: Shop, org: str) -> None:
    ada, bob = shop.login(f"{org}1"), shop.login(f"{org}2")
    jwt = ada.jwt()
    shop.call_service(jwt, "POST /payouts").expect(401, "reauthentication_required")
    Browser(shop).post(f"/set-role?user={org}1&org={org}&role=member")
    shop.call_service(jwt).expect(401, "session_changed")
    ada.post("/second-factor")
    assert shop.call_service(ada.jwt(), "POST /payouts").expect(200).json["role"] == "member"
    assert bob.identity()["role"] == "admin"


def limits_end_logins(shop: Shop, org: str) -> None:
    ada = shop.login(f"{org}1")
    if shop.stack.limits_sessions:
        first, jwt = ada, ada.jwt()
        shop.login(f"{org}1")
        ada = shop.login(f"{org}1")
        first.expect_logged_out(jwt)
    jwt = ada.jwt()
    Browser(shop).post(f"/set-max-age?org={org}&seconds=1")
    until("the login is too old", lambda: ada.send("GET /jwt").status == 401)
    shop.wait_until_rejected(jwt)


def impersonation_ends_with_the_staff_member(shop: Shop, org: str) -> None:
    staff_id = f"{next(shop.site.orgs)}1"
    ada, staff = shop.login(f"{org}1"), shop.login(staff_id)
    staff.post(f"/impersonate?user={org}1")
    assert staff.identity() == {"user": f"{org}1", "org": org, "role": "admin", "actor": staff_id}
    jwt = staff.jwt()
    shop.session("revoke", "--user", staff_id)
    staff.expect_logged_out(jwt)
    assert ada.identity()["actor"] == ""


GUIDE = [jwt_has_claims_and_ends_with_a_logout, tag_revocation_ends_one_organization]
RECIPES = [
    switch_moves_the_login_out_of_a_suspension,
    demotion_survives_a_step_up,
    limits_end_logins,
    impersonation_ends_with_the_staff_member,
]


def create_check(stack: Stack, *, has_recipes: bool) -> Callable[[Site], None]:
    name = f"{stack.prepare.__name__}_{'recipes' if has_recipes else 'guide'}"

    def check(site: Site) -> None:
        page_quotes_the_application(stack)
        with ExitStack() as cleanup:
            shop = Shop(site, name, stack, cleanup, {"SHOP_RECIPES": "1"} if has_recipes else {})
            for scenario in RECIPES if has_recipes else GUIDE:
                scenario(shop, next(site.orgs))

    check.__name__ = name
    return check


def build(folder: Path) -> None:
    run(["go", "build", "-o", folder / "service"], ROOT / "clients/examples/organizations")


CHECKS = [
    *(create_check(stack, has_recipes=False) for stack in STACKS),
    *(create_check(stack, has_recipes=True) for stack in (DJANGO, BETTER_AUTH, LARAVEL)),
]

if __name__ == "__main__":
    sys.exit(run_checks(__doc__, CHECKS, build, Site))
