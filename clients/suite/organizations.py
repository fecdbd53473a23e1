"""Runs the recipes in docs/use/organizations.md with its Node.js front end, its Go service, and three TLS nodes."""

import json
import re
import shutil
import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from datetime import datetime
from pathlib import Path
from typing import Any

from servers import ROOT, Nodes, Server, run, run_checks
from wire import Response, until

EXAMPLE = ROOT / "clients/examples/organizations"
CLIENTS = 50


def build(folder: Path) -> None:
    sdk = ROOT / "clients/node"
    run(["npm", "run", "--silent", "build"], sdk)
    (folder / "node_modules").mkdir()
    (folder / "node_modules/curfew").symlink_to(sdk)
    (folder / "node_modules/express").symlink_to(sdk / "node_modules/express")
    shutil.copy(EXAMPLE / "front.mjs", folder)
    run(["go", "vet"], EXAMPLE)
    run(["go", "build", "-o", folder / "service"], EXAMPLE)


class Site(Nodes):
    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        super().__init__(folder, cleanup)
        self.service = self._serve("service", [folder / "service"], {})
        self.front = self._serve(
            "front", ["node", "front.mjs"], {"SERVICE_URL": f"http://127.0.0.1:{self.service.port}"}
        )

    def _serve(self, name: str, command: list[str | Path], settings: dict[str, str]) -> Server:
        port = next(self.ports)
        server = Server(
            command, {**self.variables, **settings, "PORT": str(port)}, port, self.folder / f"shop-{name}.log"
        )
        self.cleanup.callback(server.kill)
        return server

    def reset(self) -> Browser:
        """Restores the front end's accounts, and returns a staff member's browser."""
        self.front.kill()
        self.front.start()
        self.front.wait_for("/me", 401)
        self.service.wait_for("/projects", 401)
        staff = self.login("sam", "support")
        until("the service is ready", lambda: self.call_service(staff.jwt).status == 200)
        return staff

    def login(self, user: str, org: str) -> Browser:
        browser = Browser(self)
        browser.login(user, org).expect(200)
        return browser

    def call_service(self, jwt: str, request: str = "GET /projects") -> Response:
        return self.service.send(request, {"authorization": f"Bearer {jwt}"})

    def verdict(self, jwt: str) -> int:
        """Returns the service's status for a JWT as soon as its verifier is fresh."""
        return until("the service decides", lambda: (status := self.call_service(jwt).status) != 503 and status)

    def tagged(self, tag: str) -> list[Any]:
        return list(json.loads(self.curfew("session", "list", "--tag", tag, "--json"))["sessions"])

    def kill_leader(self) -> None:
        self.nodes[json.loads(self.curfew("status", "--json"))["leader"]["node_id"] - 1].kill()


class Browser:
    def __init__(self, site: Site) -> None:
        self._site = site
        self.cookies: dict[str, str] = {}
        self.jwt = ""

    def copy(self) -> Browser:
        copy = Browser(self._site)
        copy.cookies, copy.jwt = dict(self.cookies), self.jwt
        return copy

    def send(self, request: str, **body: object) -> Response:
        headers = {"cookie": "; ".join(f"{name}={value}" for name, value in self.cookies.items())}
        response = self._site.front.send(request, headers, None if request.startswith("GET") else body)
        self.cookies |= {cookie.name: cookie.value for cookie in response.cookies}
        if response.status == 200 and response.text:
            self.jwt = response.json.get("jwt", self.jwt)
        return response

    def login(self, user: str, org: str, password: str = "password") -> Response:
        return self.send("POST /login", user=user, org=org, password=password)

    def projects(self) -> Any:
        """Returns what the service knows about the user."""
        return self.send("GET /api/projects").expect(200).json

    def expect_rejected(self) -> None:
        assert self._site.verdict(self.jwt) == 401
        self.copy().send("GET /me").expect(401)


@contextmanager
def repeating(actions: list[Callable[[], Response]]) -> Iterator[Counter[int]]:
    """Repeats each action in a thread, and counts the statuses. The body starts once every action has succeeded."""
    statuses, stop, lock = Counter[int](), threading.Event(), threading.Lock()
    successful: set[Callable[[], Response]] = set()

    def repeat(action: Callable[[], Response]) -> None:
        while not stop.is_set() and (status := action().status) not in (401, 403):
            with lock:
                statuses[status] += 1
            if status == 200:
                successful.add(action)

    with ThreadPoolExecutor(len(actions)) as pool:
        threads = [pool.submit(repeat, action) for action in actions]
        try:
            until("every client has succeeded", lambda: len(successful) == len(actions), 120)
            yield statuses
        finally:
            stop.set()
        for thread in threads:
            thread.result()


def page_quotes_the_example(_: Site) -> None:
    lines = {line.strip() for name in ("front.mjs", "service.go") for line in (EXAMPLE / name).read_text().splitlines()}
    page = (ROOT / "docs/use/organizations.md").read_text()
    blocks = re.findall("(?:```js\n|```go\n)(.*?)```", page, re.DOTALL)
    quoted = {line.strip() for block in blocks for line in block.splitlines()}
    assert quoted and quoted <= lines, quoted - lines


def switching_moves_the_session(site: Site) -> None:
    staff, ada = site.reset(), site.login("ada", "acme")
    old_jwt = ada.jwt
    ada.send("POST /switch/support").expect(403)
    ada.send("POST /switch/globex").expect(200)
    until("the previous JWT is rejected", lambda: site.verdict(old_jwt) == 401)
    staff.send("POST /staff/suspend", org="acme").expect(200)
    assert ada.projects()["org"] == "globex"
    staff.send("POST /staff/suspend", org="globex").expect(200)
    ada.expect_rejected()


def member_is_demoted_and_removed_in_one_organization(site: Site) -> None:
    staff = site.reset()
    here, there, bob = site.login("ada", "acme"), site.login("ada", "globex"), site.login("bob", "acme")
    staff.send("POST /staff/set-role", user="ada", org="acme", role="viewer").expect(200)
    site.call_service(here.jwt).expect(401, "session_changed")
    assert (here.projects()["role"], there.projects()["role"]) == ("viewer", "admin")
    staff.send("POST /staff/remove-member", user="ada", org="acme").expect(200)
    here.expect_rejected()
    there.send("POST /switch/acme").expect(403)
    assert site.verdict(there.jwt) == site.verdict(bob.jwt) == 200


def timeouts_apply_to_existing_and_new_sessions(site: Site) -> None:
    staff, existing, other = site.reset(), site.login("ada", "acme"), site.login("ada", "globex")
    staff.send("POST /staff/set-timeouts", org="acme", idleSeconds=900, maxAgeSeconds=28_800).expect(200)
    site.login("bob", "acme")
    site.login("bob", "globex").send("POST /switch/acme").expect(200)
    sessions = site.tagged("org:acme")
    assert len(sessions) >= 3
    for session in sessions:
        times = {name: datetime.fromisoformat(session[name][:19]) for name in session if name.endswith("_at")}
        assert (times["expires_at"] - times["started_at"]).total_seconds() <= 28_801, session
        assert (times["idle_expires_at"] - times["last_seen_at"]).total_seconds() <= 960, session
    existing.projects()
    staff.send("POST /staff/set-timeouts", org="acme", idleSeconds=900, maxAgeSeconds=1).expect(200)
    until("the session is too old", lambda: existing.send("GET /me").status == 401)
    assert site.verdict(other.jwt) == 200


def disabled_user_is_logged_out_everywhere(site: Site) -> None:
    staff, bob = site.reset(), site.login("bob", "acme")
    browsers = [site.login("ada", "acme"), site.login("ada", "globex")]
    staff.send("POST /staff/disable", user="ada").expect(200)
    for browser in browsers:
        browser.expect_rejected()
        browser.login("ada", "acme").expect(403)
    assert site.verdict(bob.jwt) == 200


def impersonation_ends_without_affecting_the_user(site: Site) -> None:
    staff, ada, impersonation = site.reset(), site.login("ada", "acme"), site.login("sam", "support")
    impersonation.send("POST /staff/impersonate", user="ada", org="acme", reason="ticket 42").expect(200)
    impersonation.send("POST /switch/globex").expect(200)
    assert impersonation.projects() == {"user": "ada", "org": "globex", "role": "admin", "actor": "sam"}
    staff.send("POST /staff/end-impersonations", staff="sam").expect(200)
    impersonation.expect_rejected()
    assert ada.projects()["actor"] == ""


def service_requires_a_second_factor(site: Site) -> None:
    site.reset()
    ada = site.login("ada", "acme")
    ada.send("POST /api/payouts").expect(401, "reauthentication_required")
    ada.send("POST /second-factor", code="123456").expect(200)
    ada.send("POST /api/payouts").expect(200)


def suspension_stops_logins_and_switches_through_a_leader_kill(site: Site) -> None:
    staff, bystander = site.reset(), site.login("ada", "globex")
    logins = [Browser(site) for _ in range(CLIENTS // 2)]
    switchers = [site.login("bob", "globex") for _ in range(CLIENTS // 2)]
    jwts: list[str] = []

    def log_in(browser: Browser) -> Callable[[], Response]:
        return lambda: keep_jwt(browser.login("ada", "acme"))

    def switch(browser: Browser) -> Callable[[], Response]:
        def leave_and_enter() -> Response:
            browser.send("POST /switch/globex")
            return keep_jwt(browser.send("POST /switch/acme"))

        return leave_and_enter

    def keep_jwt(response: Response) -> Response:
        jwts.extend([response.json["jwt"]] if response.status == 200 else [])
        return response

    with repeating([*map(log_in, logins), *map(switch, switchers)]) as statuses:
        site.kill_leader()
        staff.send("POST /staff/suspend", org="acme").expect(200)
    assert statuses[409] > 0, f"no request overlapped the suspension: {statuses}"
    assert {site.verdict(jwt) for jwt in jwts} == {401}
    site.repair()
    assert site.tagged("org:acme") == []
    for browser in logins:
        browser.expect_rejected()
    assert site.verdict(bystander.jwt) == 200


def password_change_stops_logins_with_the_old_password(site: Site) -> None:
    site.reset()
    owner = site.login("ada", "acme")
    stolen = [owner.copy()]

    def log_in() -> Response:
        response = (browser := Browser(site)).login("ada", "acme")
        stolen.extend([browser] if response.status == 200 else [])
        return response

    with repeating([lambda: log_in() for _ in range(CLIENTS // 5)]) as statuses:
        owner.send("POST /password", current="password", password="new").expect(200)
    assert statuses[409] > 0, f"no login overlapped the change: {statuses}"
    for browser in stolen:
        browser.expect_rejected()
    assert owner.projects()["user"] == "ada" and len(site.sessions("ada")) == 1
    Browser(site).login("ada", "acme", "new").expect(200)


CHECKS = [
    page_quotes_the_example,
    switching_moves_the_session,
    member_is_demoted_and_removed_in_one_organization,
    timeouts_apply_to_existing_and_new_sessions,
    disabled_user_is_logged_out_everywhere,
    impersonation_ends_without_affecting_the_user,
    service_requires_a_second_factor,
    suspension_stops_logins_and_switches_through_a_leader_kill,
    password_change_stops_logins_with_the_old_password,
]

if __name__ == "__main__":
    sys.exit(run_checks(__doc__, CHECKS, build, Site))
