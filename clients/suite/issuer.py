"""Tests configs/proxies/issuer-haproxy.cfg with three TLS nodes and a Spring service that has no Curfew library.

It needs `mvn`, `java`, and `haproxy`. CURFEW_BIN is the path of the node's binary. Arguments select checks by name.
"""

import http.client
import json
import signal
import ssl
import sys
from contextlib import ExitStack, closing
from pathlib import Path

from servers import ROOT, Nodes, Server, run, run_checks
from wire import PATIENCE_SECONDS, Response, until

APPLICATIONS = ROOT / "clients/java/suite"
JWKS = "/.well-known/jwks.json"


class Site(Nodes):
    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        super().__init__(folder, cleanup)
        port = next(self.ports)
        self.addresses = [url.removeprefix("https://") for url in self.urls]
        self.ca_file = folder / self.variables["CURFEW_CA_FILE"]
        settings = {f"NODE_{number}": address for number, address in enumerate(self.addresses, 1)}
        settings |= {"LISTEN": f"127.0.0.1:{port}", "CURFEW_CA_FILE": str(self.ca_file)}
        command = ["haproxy", "-f", str(ROOT / "configs/proxies/issuer-haproxy.cfg")]
        self.balancer = Server(command, settings, port, folder / "shop-balancer.log")
        cleanup.callback(self.balancer.kill)
        self.balancer.wait_for(JWKS, 200)
        self.balancer_url = f"http://127.0.0.1:{port}"

    def log_in(self, issuer: str) -> str:
        self.curfew("policy", "set", f"issuer={issuer}", "jwt_typ=JWT")
        return str(json.loads(self.curfew("session", "start", "ada", "--key-file=shop.env", "--json"))["session_jwt"])

    def oauth(self, route: str, jwt: str) -> Response:
        """Retries only on 503, which the nodes return during an election."""
        headers = {
            "authorization": f"Bearer {self.variables['CURFEW_API_KEY']}",
            "content-type": "application/x-www-form-urlencoded",
        }

        def attempt() -> Response | None:
            response = self.balancer.send(f"POST /oauth2/{route}", headers, f"token={jwt}".encode())
            return None if response.status == 503 else response.expect(200)

        return until(f"{route} succeeds", attempt)

    def start_service(self, *properties: str) -> Server:
        port = next(self.ports)
        common = [
            "jwt.jws-algorithms=ES256",
            "jwt.audiences=${CURFEW_AUDIENCE}",
            f"opaquetoken.introspection-uri={self.balancer_url}/oauth2/introspect",
            "opaquetoken.client-id=shop",
            "opaquetoken.client-secret=${CURFEW_API_KEY}",
        ]
        command = ["java", f"@{APPLICATIONS}/target/Plain-3/arguments", f"--server.port={port}"]
        command += [f"--spring.security.oauth2.resourceserver.{line}" for line in (*common, *properties)]
        service = Server(command, self.variables, port, self.folder / f"shop-{port}.log")
        self.cleanup.callback(service.kill)
        service.wait_for("/verified", 401)
        return service

    def has_warning(self) -> bool:
        return "issuer_at_one_node" in self.curfew("doctor", "--json", f"--ca-file={self.ca_file}")


def expect_service_without_node_1(site: Site, issuer: str, *properties: str) -> None:
    jwt = site.log_in(issuer)
    site.nodes[0].kill()
    service = site.start_service(f"jwt.issuer-uri={issuer}", *properties)
    assert site.oauth("introspect", jwt).json["active"]
    credential = {"authorization": f"Bearer {jwt}"}
    assert service.send("GET /verified", credential).expect(200).text == "ada"
    # A busy machine can cause another election at any time.
    until("the service introspects the JWT", lambda: service.send("GET /introspected", credential).text == "ada")
    site.oauth("revoke", jwt)
    until("the JWT is inactive", lambda: not site.oauth("introspect", jwt).json["active"])
    until("the service rejects the JWT", lambda: service.send("GET /introspected", credential).status == 401)
    service.kill()


def balancer_as_the_issuer_survives_node_1(site: Site) -> None:
    expect_service_without_node_1(site, site.balancer_url)


def node_1_as_the_issuer_survives_with_a_jwks_url(site: Site) -> None:
    expect_service_without_node_1(site, site.urls[0], f"jwt.jwk-set-uri={site.balancer_url}{JWKS}")


def paused_node_fails_no_key_request(site: Site) -> None:
    site.nodes[1].process.send_signal(signal.SIGSTOP)
    for _ in site.nodes:
        assert site.balancer.send(f"GET {JWKS}", {}).expect(200).json["keys"]


def only_issuer_routes_are_forwarded(site: Site) -> None:
    for request in ("POST /v1/sessions", "GET /v1/revocations", f"GET {JWKS}/../../readyz", "GET /oauth2/revoke"):
        site.balancer.send(request, {}).expect(403)
    # Unlike HAProxy, a node responds with JSON.
    assert site.balancer.send("POST /v1/providers/unknown/logout", {}).json


def warning_appears_only_for_direct_requests(site: Site) -> None:
    jwt = site.log_in(site.urls[0])
    for address in site.addresses:
        for _ in site.nodes:
            site.balancer.send(f"GET {JWKS}", {"host": address}).expect(200)
    for _ in site.nodes:
        site.oauth("introspect", jwt)
    # The second run would reveal a warning that the first run's own requests caused.
    assert not site.has_warning() and not site.has_warning()
    tls = ssl.create_default_context(cafile=site.ca_file)
    with closing(http.client.HTTPSConnection(site.addresses[0], timeout=PATIENCE_SECONDS, context=tls)) as direct:
        direct.request("GET", JWKS)
        assert direct.getresponse().status == 200
    until("doctor reports issuer_at_one_node", site.has_warning)


CHECKS = [
    balancer_as_the_issuer_survives_node_1,
    node_1_as_the_issuer_survives_with_a_jwks_url,
    paused_node_fails_no_key_request,
    only_issuer_routes_are_forwarded,
    warning_appears_only_for_direct_requests,
]


def build(_: Path) -> None:
    run(["./build", "Plain", "3"], APPLICATIONS)


if __name__ == "__main__":
    sys.exit(run_checks(__doc__, CHECKS, build, Site))
