"""Tests clients/examples/aspnet with three real nodes that speak TLS. `scripts/interop aspnet` runs it.

It needs `dotnet` and `openssl`. CURFEW_BIN names the node's program. Arguments choose checks by parts of their names.
"""

import http.client
import secrets
import select
import shutil
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import datetime
from pathlib import Path

from servers import ROOT, Nodes, Server, expect_blocks_from, run, run_checks
from wire import PATIENCE_SECONDS, Exchange, Headers, Response, until

EXAMPLE = ROOT / "clients/examples/aspnet"
PASSWORD = secrets.token_hex(8)
SHORT_LIFETIME_SECONDS = 10
DOTNET_SETTINGS = {
    "DOTNET_CLI_TELEMETRY_OPTOUT": "1",
    "DOTNET_CLI_WORKLOAD_UPDATE_NOTIFY_DISABLE": "1",
    "DOTNET_GENERATE_ASPNET_CERTIFICATE": "false",
    "DOTNET_NOLOGO": "1",
    "DOTNET_SYSTEM_GLOBALIZATION_INVARIANT": "1",
    "Logging__LogLevel__Default": "Warning",
    "MSBUILDDISABLENODEREUSE": "1",
}


class Shop(Server):
    def log_in(self, user: str, cookie: Headers | None = None) -> Headers:
        return cookie_in(self.send("POST /login", cookie or {}, {"user": user, "password": PASSWORD}).expect(204))

    def user(self, cookie: Headers) -> str | None:
        """`None`: logged out."""
        response = self.send("GET /me", cookie)
        return None if response.status == 401 else str(response.expect(200).json["user"])

    def expect_outage(self, cookie: Headers) -> None:
        """A page, a logout and a login get 503, and the cookie stays."""
        login = {"user": "nobody", "password": PASSWORD}
        requests = [("GET /me", cookie, None), ("POST /logout", cookie, None), ("POST /login", {}, login)]
        for exchange in [Exchange(self.port, *request) for request in requests]:
            response = exchange.response().expect(503)
            assert not response.cookies and "retry-after" in response.headers, response

    @contextmanager
    def slow_request(self, path: str, cookie: Headers) -> Iterator[Callable[[], Response]]:
        """A request that the application has authenticated. It waits for its body, which the function sends."""
        body = b'{"item": "tea", "name": "Late"}'
        head = (
            f"POST {path} HTTP/1.1\r\nhost: shop.example\r\ncookie: {cookie['cookie']}\r\nexpect: 100-continue\r\n"
            f"content-type: application/json\r\ncontent-length: {len(body)}\r\n\r\n"
        )
        with socket.create_connection(("127.0.0.1", self.port), PATIENCE_SECONDS) as connection:
            connection.sendall(head.encode())
            # Kestrel sends this when the endpoint begins to read.
            expected = b"HTTP/1.1 100 Continue\r\n\r\n"
            with connection.makefile("rb") as stream:
                assert (line := stream.read(len(expected))) == expected, line

            def finish() -> Response:
                connection.sendall(body)
                with http.client.HTTPResponse(connection) as response:
                    response.begin()
                    return Response(response.status, response.headers, response.read().decode())

            yield finish


def cookie_in(response: Response) -> Headers:
    assert len(response.cookies) == 1 and response.cookies[0].value, response
    return response.cookies[0].header


class Relay:
    """Passes one node's bytes on. While `is_losing`, requests arrive, and their responses are lost."""

    def __init__(self, host: str, port: int, node_url: str) -> None:
        self.url, self.is_losing, self.lost_bytes = f"https://{host}:{port}", False, 0
        self._listener, self._node_port = socket.create_server((host, port)), int(node_url.rpartition(":")[2])
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        while True:
            threading.Thread(target=self._pass_on, args=[self._listener.accept()[0]], daemon=True).start()

    def _pass_on(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(("127.0.0.1", self._node_port)) as node:
            while data := (source := select.select([client, node], [], [])[0][0]).recv(65536):
                if source is node and self.is_losing:
                    self.lost_bytes += len(data)
                else:
                    (client if source is node else node).sendall(data)


class Site(Nodes):
    """Three nodes, and two instances of the application with the variables of `curfew applications add`."""

    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        super().__init__(folder, cleanup)
        # The first instance creates the data protection key.
        self.one = self.start_shop()
        self.two = self.start_shop()
        self.short_lived = self.start_shop(SHOP_LIFETIME_SECONDS=str(SHORT_LIFETIME_SECONDS))

    def start_shop(self, **settings: str) -> Shop:
        port = next(self.ports)
        own = {"ASPNETCORE_URLS": f"http://127.0.0.1:{port}", "SHOP_PASSWORD": PASSWORD, "SHOP_KEYS": "keys"}
        command, log = ["dotnet", "built/Shop.dll"], self.folder / f"shop-{port}.log"
        shop = Shop(command, {**DOTNET_SETTINGS, **self.variables, **own, **settings}, port, log)
        self.cleanup.callback(shop.kill)
        shop.wait_for("/me", 401)
        return shop

    def expiry(self, user: str) -> float:
        (session,) = self.sessions(user)
        return datetime.fromisoformat(session["expires_at"].replace("Z", "+00:00")).timestamp()

    def users(self, cookie: Headers) -> set[str | None]:
        return {self.one.user(cookie), self.two.user(cookie)}

    def log_in_until_renewal_is_due(self, user: str) -> Headers:
        """ASP.NET renews a ticket after half of its lifetime."""
        cookie = self.short_lived.log_in(user)
        wait_for_clock(time.time() + SHORT_LIFETIME_SECONDS / 2)
        return cookie


def wait_for_clock(moment: float) -> None:
    until("the clock reaches the moment", lambda: time.time() > moment)


def login_counts_on_both_instances(site: Site) -> None:
    site.one.send("POST /login", {}, {"user": "ada", "password": "wrong"}).expect(401)
    assert site.users(site.one.log_in("ada")) == {"ada"}
    (session,) = site.sessions("ada")
    assert session["attributes"]["ip_address"] == "127.0.0.1", session


def revocation_ends_all_logins_of_one_user(site: Site) -> None:
    cookies = [site.one.log_in("bea"), site.two.log_in("bea"), site.one.log_in("ben")]
    assert [site.users(cookie) for cookie in cookies] == [{"bea"}, {"bea"}, {"ben"}]
    site.curfew("session", "revoke", "--user", "bea")
    assert [site.users(cookie) for cookie in cookies] == [{None}, {None}, {"ben"}]
    assert site.users(site.one.log_in("bea", cookies[0])) == {"bea"}
    assert site.users(cookies[0]) == {None}


def copied_cookie_is_dead_after_logout(site: Site) -> None:
    cookie = site.one.log_in("cai")
    assert site.users(cookie) == {"cai"}
    site.two.send("POST /logout", cookie).expect(200)
    assert site.users(cookie) == {None}
    assert not site.sessions("cai")


def login_over_a_live_ticket_replaces_it(site: Site) -> None:
    first = site.one.log_in("dan")
    second = site.two.log_in("eva", first)
    assert (site.users(first), site.users(second)) == ({None}, {"eva"})
    third = site.one.log_in("eva", second)
    assert (site.users(second), site.users(third)) == ({None}, {"eva"})
    assert (len(site.sessions("dan")), len(site.sessions("eva"))) == (0, 1)


def due_renewal_does_not_overwrite_a_login(site: Site) -> None:
    old = site.log_in_until_renewal_is_due("fay")
    new = site.short_lived.log_in("gus", old)
    assert (site.users(old), site.users(new)) == ({None}, {"gus"})


def late_renewal_brings_no_ticket_back(site: Site) -> None:
    cookie = site.log_in_until_renewal_is_due("hal")
    with site.short_lived.slow_request("/orders", cookie) as finish:
        site.curfew("session", "revoke", "--user", "hal")
        # The new cookie shows that ASP.NET has tried to renew.
        renewed = cookie_in(finish().expect(200))
    assert site.users(cookie) == site.users(renewed) == {None}
    assert not site.sessions("hal")


def late_refresh_brings_no_user_back(site: Site) -> None:
    first = site.one.log_in("ida")
    cookie = cookie_in(site.one.send("POST /name", first, {"name": "Ida"}).expect(204))
    assert site.two.send("GET /me", cookie).expect(200).json == {"user": "ida", "name": "Ida"}
    assert site.users(first) == {None}
    with site.one.slow_request("/name", cookie) as finish:
        site.curfew("session", "revoke", "--user", "ida")
        refreshed = cookie_in(finish().expect(204))
    assert site.users(cookie) == site.users(refreshed) == {None}
    assert not site.sessions("ida")


def only_a_used_ticket_outlives_its_lifetime(site: Site) -> None:
    unused = site.short_lived.log_in("jan")
    used = site.short_lived.log_in("kim")
    first_end = site.expiry("kim")
    assert first_end <= time.time() + SHORT_LIFETIME_SECONDS + 1
    wait_for_clock(first_end - SHORT_LIFETIME_SECONDS / 2 + 1)
    used = cookie_in(site.short_lived.send("GET /me", used).expect(200))
    wait_for_clock(first_end + 1)
    assert site.users(used) == {"kim"}
    assert not site.sessions("jan")
    assert site.users(unused) == {None}


def lost_response_starts_one_session(site: Site) -> None:
    relay = Relay("127.0.0.1", next(site.ports), site.urls[0])
    shop = site.start_shop(CURFEW_URL=f"{relay.url},{site.urls[1]}")
    # This opens the connection on which the next response is lost.
    assert shop.user(site.one.log_in("lea")) == "lea"
    relay.is_losing = True
    cookie = shop.log_in("max")
    assert relay.lost_bytes > 0
    assert site.users(cookie) == {"max"}
    assert len(site.sessions("max")) == 1


def work_through(site: Site, fault: signal.Signals) -> None:
    """Each node fails once, so the leader does, and the node that an instance prefers."""
    before = len(site.one.log)
    for node in site.nodes:
        cookie = site.one.log_in("ned")
        node.process.send_signal(fault)
        other = site.two.log_in("oli")
        assert (site.users(cookie), site.users(other)) == ({"ned"}, {"oli"})
        site.one.send("POST /logout", other).expect(200)
        assert site.users(other) == {None}
        site.repair()
    assert "has failed" in site.one.log[before:], "the instance has never used the failed node"


def no_request_fails_with_a_killed_node(site: Site) -> None:
    work_through(site, signal.SIGKILL)


def no_request_fails_with_a_paused_node(site: Site) -> None:
    work_through(site, signal.SIGSTOP)


def outage_gives_503_and_keeps_the_login(site: Site) -> None:
    cookie = site.one.log_in("pia")
    for node in site.nodes[:2]:
        node.kill()
    site.one.expect_outage(cookie)
    site.nodes[2].kill()
    site.two.expect_outage(cookie)
    site.repair()
    assert site.users(cookie) == {"pia"}


def failed_renewal_does_not_fail_its_page(site: Site) -> None:
    with site.short_lived.slow_request("/orders", site.log_in_until_renewal_is_due("ray")) as finish:
        for node in site.nodes:
            node.kill()
        assert finish().expect(200).json == {"user": "ray", "item": "tea"}
    until("the log names the renewal", lambda: "has not renewed a ticket" in site.short_lived.log)


def expect_refusal(site: Site, reason: str, **settings: str) -> None:
    shop = site.start_shop(**settings)
    shop.expect_outage(site.one.log_in("sam"))
    until(f"the log has {reason}", lambda: reason in shop.log)
    shop.kill()


def wrong_ca_is_refused(site: Site) -> None:
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=other"
    run(f"{new} -keyout other.key -out other.pem".split(), site.folder)
    expect_refusal(site, "certificate chain", CURFEW_CA_FILE="other.pem")


def wrong_host_name_is_refused(site: Site) -> None:
    relay = Relay("127.0.0.2", next(site.ports), site.urls[0])
    expect_refusal(site, "RemoteCertificateNameMismatch", CURFEW_URL=relay.url)


def wrong_api_key_logs_nobody_out(site: Site) -> None:
    expect_refusal(site, "api_key_invalid", CURFEW_API_KEY=f"cfk_{secrets.token_hex(24)}")


def instance_with_other_keys_knows_no_cookie(site: Site) -> None:
    assert site.start_shop(SHOP_KEYS="other-keys").user(site.one.log_in("tom")) is None


def manual_shows_lines_of_the_example(_: Site) -> None:
    expect_blocks_from("docs/use/aspnet.md", "```csharp\n", [EXAMPLE / "Program.cs"])


CHECKS = [
    manual_shows_lines_of_the_example,
    login_counts_on_both_instances,
    revocation_ends_all_logins_of_one_user,
    copied_cookie_is_dead_after_logout,
    login_over_a_live_ticket_replaces_it,
    due_renewal_does_not_overwrite_a_login,
    late_renewal_brings_no_ticket_back,
    late_refresh_brings_no_user_back,
    only_a_used_ticket_outlives_its_lifetime,
    lost_response_starts_one_session,
    no_request_fails_with_a_killed_node,
    no_request_fails_with_a_paused_node,
    outage_gives_503_and_keeps_the_login,
    failed_renewal_does_not_fail_its_page,
    wrong_ca_is_refused,
    wrong_host_name_is_refused,
    wrong_api_key_logs_nobody_out,
    instance_with_other_keys_knows_no_cookie,
]


def build(folder: Path) -> None:
    """Builds a copy of the example, without any source of packages, and checks its format."""
    source = shutil.copytree(EXAMPLE, folder / "source", ignore=shutil.ignore_patterns("bin", "obj"))
    no_sources = "<configuration><packageSources><clear/></packageSources></configuration>"
    (source / "nuget.config").write_text(no_sources)
    options = ["--disable-build-servers", "-warnaserror", "--output", str(folder / "built")]
    run(["dotnet", "build", *options], source, DOTNET_SETTINGS)
    run(["dotnet", "format", "--no-restore", "--verify-no-changes"], source, DOTNET_SETTINGS)


if __name__ == "__main__":
    sys.exit(run_checks(__doc__, CHECKS, build, Site))
