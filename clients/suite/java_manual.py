"""Builds the service in docs/use/java.md outside the checkout, and tests it with three TLS nodes.

It needs `mvn` and `java`, and installs the Java libraries in the local Maven repository, as the page does. CURFEW_BIN
is the path of the node's binary. Arguments select checks by name.
"""

import json
import re
import shutil
import signal
import sys
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from servers import ROOT, START_SECONDS, Nodes, Server, run_checks
from spring import JAVA_OPTIONS, maven
from wire import PATIENCE_SECONDS, Exchange, Headers, until


class Site(Nodes):
    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        super().__init__(folder, cleanup)
        self.service = self.launch(self.variables)
        self.service.wait_for("/me", 401)

    def launch(self, variables: dict[str, str]) -> Server:
        port = next(self.ports)
        command = ["java", *JAVA_OPTIONS, "-jar", "orders/target/orders-1.jar"]
        settings = {**variables, "SERVER_ADDRESS": "127.0.0.1", "SERVER_PORT": str(port)}
        service = Server(command, settings, port, self.folder / f"shop-{port}.log")
        self.cleanup.callback(service.kill)
        return service

    def log_in(self) -> Headers:
        started = json.loads(self.curfew("session", "start", "ada", "--key-file=shop.env", "--json"))
        return {"authorization": f"Bearer {started['session_jwt']}"}

    def expect(self, status: int, credential: Headers) -> None:
        """Waits for this status, and allows only 503 before it."""

        def attempt() -> object:
            response = self.service.send("GET /me", credential)
            return response.status != 503 and response.expect(status)

        until(f"the service returns {status}", attempt)


def revocation_rejects_the_jwt_and_ends_its_stream(site: Site) -> None:
    credential = site.log_in()

    def open_stream() -> Exchange | None:
        exchange = site.cleanup.enter_context(Exchange(site.service.port, "GET /events", credential))
        return exchange if exchange.head().status == 200 else None

    events = until("the stream opens", open_stream)
    assert b"Hello ada" in events.stream.readline()
    site.curfew("session", "revoke", "--user=ada", "--key-file=shop.env", "--confirm=everywhere")
    site.expect(401, credential)
    assert events.ends_properly(PATIENCE_SECONDS)


def failed_node_never_causes_a_401(site: Site) -> None:
    def has_left(url: str) -> bool:
        site.expect(200, credential)
        return followed() != url

    def followed() -> str:
        return site.service.log.rpartition("following the revocation feed at ")[2].partition("\n")[0]

    credential = site.log_in()
    for fault in (signal.SIGSTOP, signal.SIGKILL):
        site.expect(200, credential)
        url = followed()
        site.nodes[site.urls.index(url)].process.send_signal(fault)
        until("the service follows another node", partial(has_left, url))
        site.expect(200, credential)
        site.repair()


def wrong_api_key_is_reported(site: Site) -> None:
    key = "cfk_" + "0" * 48
    service = site.launch({**site.variables, "CURFEW_API_KEY": key})
    until("the service reports the key", lambda: "the node rejected the API key" in service.log, START_SECONDS)
    assert key not in service.log
    service.kill()


def untrusted_nodes_cause_503_and_a_hint(site: Site) -> None:
    service = site.launch({**site.variables, "CURFEW_CA_FILE": ""})
    service.wait_for("/me", 401)
    until("the service reports the certificate", lambda: "check CURFEW_CA_FILE" in service.log)
    service.send("GET /me", site.log_in()).expect(503, "verifier_stale")
    service.kill()


def filter_chain_is_stateless_and_ignores_logout(site: Site) -> None:
    credential = site.log_in()
    site.expect(200, credential)
    site.service.send("POST /logout", credential).expect(404)
    site.service.send("POST /actuator/health", {}).expect(404)
    assert not site.service.send("GET /me", {}).expect(401).cookies


def slice_tests_pass_on_boot_3(site: Site) -> None:
    sources = site.folder / "slices/src/test/java"
    sources.mkdir(parents=True)
    for file in (ROOT / "clients/java/spring-boot-starter/src/test/java/example/curfew/slices").iterdir():
        source = file.read_text().replace("webmvc.test.autoconfigure", "test.autoconfigure.web.servlet")
        source = source.replace("webflux.test.autoconfigure", "test.autoconfigure.web.reactive")
        (sources / file.name).write_text(source)
    starters = "".join(
        f"<dependency><groupId>org.springframework.{group}</groupId><artifactId>{name}</artifactId></dependency>"
        for group, name in [
            ("boot", "spring-boot-starter-webflux"),
            ("boot", "spring-boot-starter-test"),
            ("security", "spring-security-test"),
        ]
    )
    [version] = re.findall(r"<spring-boot.version>(3\..*)<", (ROOT / "clients/java/pom.xml").read_text())
    [pom] = blocks("```xml\n")
    pom = re.sub(r"<version>4\..*<", f"<version>{version}<", pom).replace("starter-webmvc", "starter-web")
    (site.folder / "slices/pom.xml").write_text(pom.replace("</dependencies>", starters + "</dependencies>"))
    maven(site.folder, "--file=slices", "test", "-DfailIfNoTests", f"-DargLine={' '.join(JAVA_OPTIONS)}")


CHECKS = [
    filter_chain_is_stateless_and_ignores_logout,
    revocation_rejects_the_jwt_and_ends_its_stream,
    failed_node_never_causes_a_401,
    wrong_api_key_is_reported,
    untrusted_nodes_cause_503_and_a_hint,
    slice_tests_pass_on_boot_3,
]


def blocks(fence: str) -> list[str]:
    return [rest.split("```")[0] for rest in (ROOT / "docs/use/java.md").read_text().split(fence)[1:]]


def build(folder: Path) -> None:
    shutil.copytree(ROOT / "clients/java", folder / "libraries", ignore=shutil.ignore_patterns("target"))
    project = folder / "orders"
    for source in blocks("```java\n"):
        file = project / source.splitlines()[0].removeprefix("// ")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(source)
    [pom] = blocks("```xml\n")
    (project / "pom.xml").write_text(pom)
    maven(folder, "--file=libraries", "install", "-Dmaven.test.skip")
    maven(folder, "--file=orders", "package")


if __name__ == "__main__":
    sys.exit(run_checks(__doc__, CHECKS, build, Site))
