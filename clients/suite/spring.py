"""Tests cluster-tests/interop/applications/spring with three real nodes that speak TLS.

`scripts/interop spring` runs it.

Requires `mvn`, `java`, `redis-server`, `openssl`, and the Python package `redis`. CURFEW_BIN is the path of the binary.
It installs the session starter in the local Maven repository, as the manual does.
Arguments select checks by part of their names. To test only one Spring Boot version, set CURFEW_TEST_BOOT to 4 or 3.5.
"""

import base64
import http.client
import json
import os
import re
import secrets
import shutil
import signal
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property, partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlencode, urlsplit

from servers import ENVIRONMENT, ROOT, START_SECONDS, Nodes, Server, run, run_checks
from wire import PATIENCE_SECONDS, Exchange, Headers, Response, until

APPLICATIONS = ROOT / "cluster-tests/interop/applications"
EXAMPLE = APPLICATIONS / "spring"
PASSWORD = secrets.token_hex(8)
KEY_PREFIX = "spring:session:sessions:"
PROVIDER_LOGIN = "/oauth2/authorization/company"
FORM = {"content-type": "application/x-www-form-urlencoded"}
# These make a short run cheaper.
JAVA_OPTIONS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xss512k"]
REMEMBERED_SECONDS = 30 * 24 * 3600


@dataclass(frozen=True)
class Boot:
    version: str
    repository_property: str


BOOT_4 = Boot("4", "spring.session.data.redis.repository-type")
BOOT_3 = Boot("3.5", "spring.session.redis.repository-type")


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def serve(port: int, cleanup: ExitStack, answer: Callable[[str, Mapping[str, str]], object]) -> str:
    """Starts a server that responds with JSON, and returns its URL. `answer` gets the path and the form."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            form = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
            body = json.dumps(answer(self.path, dict(parse_qsl(form)))).encode()
            self.send_response(200)
            self.send_header("content-type", "application/json")
            self.send_header("content-length", str(len(body)))
            self.send_header("connection", "close")
            self.end_headers()
            self.wfile.write(body)

        def do_POST(self) -> None:
            self.do_GET()

        def log_message(self, *_: object) -> None:
            pass

    server = cleanup.enter_context(ThreadingHTTPServer(("127.0.0.1", port), Handler))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    cleanup.callback(server.shutdown)
    return f"http://127.0.0.1:{port}"


class Provider:
    """A mock of an OpenID provider. It has no login page: `authorize` stands for that."""

    def __init__(self, folder: Path, port: int, cleanup: ExitStack) -> None:
        self._key = folder / "provider.key"
        run(["openssl", "genrsa", "-out", self._key, "2048"], folder)
        modulus = run(["openssl", "rsa", "-in", self._key, "-noout", "-modulus"], folder).partition("=")[2]
        self._jwk = {"kty": "RSA", "kid": "1", "alg": "RS256", "e": "AQAB", "n": base64url(bytes.fromhex(modulus))}
        self._id_tokens: dict[str, str] = {}
        self.issuer = serve(port, cleanup, self._answer)

    def _answer(self, path: str, form: Mapping[str, str]) -> object:
        if path == "/keys":
            return {"keys": [self._jwk]}
        if path == "/token":
            return {"access_token": "unused", "token_type": "Bearer", "id_token": self._id_tokens.pop(form["code"])}
        return {
            "issuer": self.issuer,
            "authorization_endpoint": f"{self.issuer}/authorize",
            "token_endpoint": f"{self.issuer}/token",
            "jwks_uri": f"{self.issuer}/keys",
            "response_types_supported": ["code"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["RS256"],
        }

    def _sign(self, kind: str, claims: Mapping[str, object]) -> str:
        now = int(time.time())
        claims = {"iss": self.issuer, "aud": "shop", "iat": now, "exp": now + 300, **claims}
        text = ".".join(
            base64url(json.dumps(it).encode()) for it in ({"alg": "RS256", "kid": "1", "typ": kind}, claims)
        )
        signature = subprocess.check_output(["openssl", "dgst", "-sha256", "-sign", self._key], input=text.encode())
        return f"{text}.{base64url(signature)}"

    def authorize(self, url: str, user: str, sid: str) -> str:
        """Returns the path of the application to which the browser goes back."""
        query, code = dict(parse_qsl(urlsplit(url).query)), secrets.token_hex(8)
        self._id_tokens[code] = self._sign("JWT", {"sub": user, "sid": sid, "nonce": query["nonce"]})
        return f"{urlsplit(query['redirect_uri']).path}?{urlencode({'code': code, 'state': query['state']})}"

    def logout_token(self, user: str, sid: str) -> str:
        events: dict[str, object] = {"http://schemas.openid.net/event/backchannel-logout": {}}
        return self._sign("logout+jwt", {"sub": user, "sid": sid, "jti": secrets.token_hex(8), "events": events})


class Warehouse:
    """The application asks it between reading and saving a session. So a check decides when that save comes."""

    def __init__(self, port: int, cleanup: ExitStack) -> None:
        self.waiting: dict[str, threading.Event] = {}
        self.url = serve(port, cleanup, self._answer)

    def _answer(self, path: str, _: Mapping[str, str]) -> object:
        self.waiting[path[1:]] = release = threading.Event()
        return release.wait(PATIENCE_SECONDS)


def cookie_in(response: Response) -> Headers:
    (cookie,) = (cookie for cookie in response.cookies if cookie.name == "SESSION" and cookie.value)
    return cookie.header


def all_cookies_in(response: Response) -> Headers:
    return {"cookie": "; ".join(cookie.header["cookie"] for cookie in response.cookies)}


class Shop(Server):
    def _submit(self, path: str, cookie: Headers, fields: Mapping[str, str]) -> Response:
        """Opens one of Spring Security's pages, and sends its form."""
        page = self.send(f"GET {path}", cookie).expect(200)
        token = re.search(r'name="_csrf"[^>]* value="([^"]+)"', page.text)
        assert token, page
        body = urlencode({**fields, "_csrf": token[1]}).encode()
        return self.send(f"POST {path}", {**(cookie_in(page) if page.cookies else cookie), **FORM}, body).expect(302)

    def try_login(self, user: str, password: str) -> Response:
        return self._submit("/login", {}, {"username": user, "password": password})

    def log_in(self, user: str) -> Headers:
        return cookie_in(self.try_login(user, PASSWORD))

    def log_in_with_remember_me(self, user: str) -> Response:
        return self._submit("/login", {}, {"username": user, "password": PASSWORD, "remember-me": "on"})

    def log_in_at(self, provider: Provider, user: str, sid: str) -> Headers:
        start = self.send(f"GET {PROVIDER_LOGIN}", {}).expect(302)
        back = provider.authorize(start.headers["location"], user, sid)
        return cookie_in(self.send(f"GET {back}", cookie_in(start)).expect(302))

    def log_out(self, cookie: Headers) -> None:
        assert self._submit("/logout", cookie, {}).headers["location"].endswith("/login?logout")

    def user(self, cookie: Headers) -> str | None:
        """`None`: logged out."""
        response = self.send("GET /me", cookie)
        if response.status == 302 and response.headers["location"].endswith(("/login", PROVIDER_LOGIN)):
            return None
        return response.expect(200).text


def launch(nodes: Nodes, profiles: str, settings: Mapping[str, str], *options: str) -> Shop:
    """Starts an instance of what `build` has made."""
    port = next(nodes.ports)
    own = {"SERVER_PORT": str(port), "SPRING_PROFILES_ACTIVE": profiles, "SHOP_PASSWORD": PASSWORD, **settings}
    has_own_client = {"own-redis", "without-starter"} & set(profiles.split(","))
    scopes = ["compile", "runtime", *(["provided"] if has_own_client else [])]
    class_path = ":".join(["source/target/classes", *(f"source/target/dependency/{scope}/*" for scope in scopes)])
    command = ["java", *JAVA_OPTIONS, "-cp", class_path, "shop.Shop", *options]
    shop = Shop(command, {**nodes.variables, **own}, port, nodes.folder / f"shop-{port}.log")
    nodes.cleanup.callback(shop.kill)
    return shop


class Site(Nodes):
    """Three nodes, and instances of the application, which start when a check first needs them."""

    def __init__(self, folder: Path, cleanup: ExitStack, boot: Boot) -> None:
        super().__init__(folder, cleanup, ["redis", "sentinel"], {"CURFEW__OUTBOUND__ALLOW_NETWORKS": '["127.0.0.1"]'})
        self.boot = boot
        self.provider = Provider(folder, next(self.ports), cleanup)
        self.warehouse = Warehouse(next(self.ports), cleanup)

    def launch_shop(self, profiles: str, *options: str) -> Shop:
        own = {
            "SHOP_WAREHOUSE": self.warehouse.url,
            "SHOP_ISSUER": self.provider.issuer,
            "SHOP_CLIENT_SECRET": PASSWORD,
        }
        return launch(self, profiles, own, *options)

    def start_shop(self, profiles: str, *options: str) -> Shop:
        shop = self.launch_shop(profiles, *options)
        shop.wait_for("/login", 200)
        return shop

    def start_redis(self) -> str:
        """Starts a Redis server, and returns its URL."""
        port = next(self.ports)
        command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
        redis = Server(command, {}, port, self.folder / f"redis-{port}.log")
        self.cleanup.callback(redis.kill)
        until("Redis has started", lambda: "Ready to accept connections" in redis.log)
        return f"redis://127.0.0.1:{port}/0"

    @cached_property
    def lettuce(self) -> Shop:
        return self.start_shop("provider,remember-session")

    @cached_property
    def jedis(self) -> Shop:
        return self.start_shop("provider,without-starter,jedis")

    @cached_property
    def reactive(self) -> Shop:
        return self.start_shop("provider,reactive,jackson")

    @property
    def shops(self) -> list[Shop]:
        return [self.lettuce, self.jedis, self.reactive]

    def users(self, shop: Shop, cookie: Headers) -> set[str | None]:
        """The user on each instance that shares its sessions with `shop`."""
        return {it.user(cookie) for it in ([shop] if shop is self.reactive else [self.lettuce, self.jedis])}

    @contextmanager
    def slow_request(self, shop: Shop, item: str, cookie: Headers) -> Iterator[Callable[[], Response]]:
        """A request that has read its session. The function lets it set an attribute and save."""
        with Exchange(shop.port, f"GET /items/{item}", cookie) as exchange:
            release = until("the shop asks the warehouse", lambda: self.warehouse.waiting.pop(item, None))

            def finish() -> Response:
                release.set()
                return exchange.response()

            yield finish

    def ask_node(self, method: str, path: str, headers: Headers, body: str | None = None) -> Response:
        trust = ssl.create_default_context(cafile=self.folder / self.variables["CURFEW_CA_FILE"])
        address = urlsplit(self.urls[1]).netloc
        with closing(http.client.HTTPSConnection(address, timeout=PATIENCE_SECONDS, context=trust)) as connection:
            connection.request(method, path, body, dict(headers))
            response = connection.getresponse()
            return Response(response.status, response.headers, response.read().decode())

    def doctor(self) -> str:
        command = [str(self._program), "doctor", "--env-file", "shop.env"]
        done = subprocess.run(command, cwd=self.folder, env=ENVIRONMENT, capture_output=True, text=True, timeout=120)
        assert "[backup_missing]" in done.stdout, f"doctor didn't reach the cluster:\n{done.stdout}{done.stderr}"
        return done.stdout

    def applied_index(self) -> int:
        """The highest one: the leader has applied each write before its response."""
        key = {"authorization": f"Bearer {self._root_key}"}
        pages = (node.send("GET /metrics", key).expect(200).text for node in self.nodes)
        return max(int(re.findall(r"^\w*raft_applied_index\S* (\d+)", page, re.MULTILINE)[0]) for page in pages)


def manual_shows_lines_of_the_example(site: Site) -> None:
    page = (ROOT / "docs/use/spring.md").read_text()
    dependency, exclusions = ("".join(block.split()) for block in re.findall("```xml\n(.*?)```", page, re.DOTALL))
    assert re.findall("<version>.*</version>", (ROOT / "clients/java/pom.xml").read_text())[0] in dependency
    if site.boot is BOOT_3:
        dependency = dependency.replace("</dependency>", f"{exclusions}</dependency>")
    assert dependency in "".join((site.folder / "source/pom.xml").read_text().split())
    assert (EXAMPLE / "src/main/resources/application-without-starter.properties").read_text().strip() in page
    (remember_me,) = re.findall("```java\n(.*)\n```", page)
    assert remember_me in (EXAMPLE / "src/main/java/shop/ServletShop.java").read_text()


def login_starts_one_session_of_its_user(site: Site) -> None:
    for shop in site.shops:
        user = f"ada-{shop.port}"
        assert shop.try_login(user, "wrong").headers["location"].endswith("/login?error")
        assert not site.sessions(user)
        assert site.users(shop, shop.log_in(user)) == {user}
        assert len(site.sessions(user)) == 1


def revocation_ends_all_logins_of_one_user(site: Site) -> None:
    logins = [(shop, shop.log_in(user)) for user in ("bea", "ben") for shop in site.shops]
    assert [site.users(*login) for login in logins] == [{"bea"}] * 3 + [{"ben"}] * 3
    site.curfew("session", "revoke", "--user", "bea")
    assert [site.users(*login) for login in logins] == [{None}] * 3 + [{"ben"}] * 3
    for shop in site.shops:
        assert site.users(shop, shop.log_in("bea")) == {"bea"}


def copied_cookie_is_dead_after_logout(site: Site) -> None:
    for shop in site.shops:
        cookie = shop.log_in("cai")
        assert site.users(shop, cookie) == {"cai"}
        shop.log_out(cookie)
        assert site.users(shop, cookie) == {None}
        assert not site.sessions("cai")


def late_save_brings_nothing_back(site: Site) -> None:
    for shop in site.shops:
        cookie = shop.log_in("dan")
        with site.slow_request(shop, "tea", cookie) as finish:
            site.curfew("session", "revoke", "--user", "dan")
            # Spring fails the request whose session is gone.
            finish().expect(500)
        assert site.users(shop, cookie) == {None}
        assert not site.sessions("dan")


def remembered_session_stays_revoked(site: Site) -> None:
    login = site.lettuce.log_in_with_remember_me("max")
    (cookie,) = login.cookies
    assert int(cookie.attributes["max-age"]) >= REMEMBERED_SECONDS
    assert site.users(site.lettuce, cookie.header) == {"max"}
    (session,) = site.sessions("max")
    expires_at = datetime.fromisoformat(session["expires_at"].replace("Z", "+00:00"))
    assert expires_at.timestamp() > time.time() + REMEMBERED_SECONDS - 3600, session
    site.curfew("session", "revoke", "--user", "max")
    assert site.users(site.lettuce, cookie.header) == {None}
    report = site.doctor()
    assert re.findall(r" \[(\w+)\]$", report, re.MULTILINE) == ["backup_missing"], report


def remember_me_cookie_is_reported_after_revocation(site: Site) -> None:
    shop = site.start_shop("remember-cookie")
    login = shop.log_in_with_remember_me("ned")
    # A browser that restarts keeps only this cookie. Without a revocation, that login is legitimate.
    (remember_me,) = (cookie.header for cookie in login.cookies if cookie.name == "remember-me")
    assert shop.user(remember_me) == "ned"
    until("the restored login is stored", lambda: len(site.sessions("ned")) == 2)
    assert "[login_returned]" not in site.doctor()

    site.curfew("session", "revoke", "--user", "ned")
    assert shop.user(cookie_in(login)) is None
    assert shop.user(all_cookies_in(login)) == "ned"
    until("doctor reports the restored login", lambda: "[login_returned]" in site.doctor())
    assert "SpringSessionRememberMeServices" in site.doctor()
    shop.kill()


def concurrent_requests_keep_both_attributes(site: Site) -> None:
    for one, other in [(site.lettuce, site.jedis), (site.reactive, site.reactive)]:
        cookie = one.log_in("eva")
        with site.slow_request(one, "tea", cookie) as first, site.slow_request(other, "jam", cookie) as second:
            for release in (first, second):
                release().expect(200)
        assert one.send("GET /viewed", cookie).expect(200).json == ["jam", "tea"]


def fifty_pages_cost_at_most_one_entry(site: Site) -> None:
    """Periodic tasks write entries too. They can only raise a count, so one of five attempts must be low enough."""
    for shop in site.shops:
        counts: list[int] = []
        while not counts or counts[-1] > 1:
            assert len(counts) < 5, f"50 pages have cost {counts} entries"
            before_login = site.applied_index()
            cookie = shop.log_in("fay")
            before = site.applied_index()
            assert before > before_login
            assert {shop.user(cookie) for _ in range(50)} == {"fay"}
            counts.append(site.applied_index() - before)


def forward_auth_takes_the_cookie(site: Site) -> None:
    proxy = {
        "curfew-api-key": site.variables["CURFEW_API_KEY"],
        "curfew-cookie": "SESSION",
        "curfew-key-prefix": KEY_PREFIX,
    }

    def ask(cookie: Headers) -> Response:
        return site.ask_node("GET", "/v1/forward-auth", {**proxy, **cookie})

    for shop in (site.lettuce, site.reactive):
        ask(cookie_in(shop.send("GET /login", {}))).expect(401)
        cookie = shop.log_in("gus")
        assert ask(cookie).expect(200).headers["x-session-user"] == "gus"
        site.curfew("session", "revoke", "--user", "gus")
        ask(cookie).expect(401)


def logout_at_provider_ends_its_login(site: Site) -> None:
    site.curfew("providers", "add", "company", "--issuer", site.provider.issuer, "--client-id", "shop")
    for shop in (site.lettuce, site.reactive):
        sids = [secrets.token_hex(8), secrets.token_hex(8)]
        cookies = [shop.log_in_at(site.provider, "hal", sid) for sid in sids]
        assert [site.users(shop, cookie) for cookie in cookies] == [{"hal"}, {"hal"}]
        body = urlencode({"logout_token": site.provider.logout_token("hal", sids[0])})
        site.ask_node("POST", "/v1/providers/company/logout", FORM, body).expect(200)
        assert [site.users(shop, cookie) for cookie in cookies] == [{None}, {"hal"}]
        site.curfew("session", "revoke", "--user", "hal")
        assert site.users(shop, cookies[1]) == {None}


def wait_for_page(shop: Shop, cookie: Headers, user: str) -> None:
    """Pages may fail before it, but none may log the user out."""

    def is_served() -> bool:
        response = shop.send("GET /me", cookie)
        assert not response.cookies, response
        return response.status != 500 and response.expect(200).text == user

    until("the shop has changed its node", is_served)


def work_through(site: Site, fault: signal.Signals) -> None:
    """Each node fails once, so the leader does, and the node of each instance."""
    logins = [(shop, shop.log_in("ida")) for shop in site.shops]
    for node in site.nodes:
        node.process.send_signal(fault)
        for shop, cookie in logins:
            # Lettuce repeats its commands at another node, and Jedis does not.
            if shop is site.jedis:
                wait_for_page(shop, cookie, "ida")
            assert shop.user(cookie) == "ida"
        for shop in site.shops:
            assert site.users(shop, shop.log_in("jan")) == {"jan"}
        site.repair()


def killed_node_logs_nobody_out(site: Site) -> None:
    work_through(site, signal.SIGKILL)


def paused_node_logs_nobody_out(site: Site) -> None:
    work_through(site, signal.SIGSTOP)


def application_starts_while_a_node_hangs(site: Site) -> None:
    first = site.variables["REDIS_SENTINELS"].split(",")[0]
    assert first == f"127.0.0.1:{site.members[1]['sentinel']}"
    site.nodes[0].process.send_signal(signal.SIGSTOP)
    shop = site.start_shop("default", "--server.servlet.session.cookie.same-site=strict")
    login = shop.try_login("oli", PASSWORD)
    assert [cookie.attributes["samesite"] for cookie in login.cookies] == ["strict"]
    assert shop.user(cookie_in(login)) == "oli"
    key = {"authorization": f"Bearer {site.variables['CURFEW_API_KEY']}", "content-type": "application/json"}
    site.ask_node("POST", "/v1/sessions/revoke", key, json.dumps({"user_id": "oli"})).expect(200)
    assert shop.user(cookie_in(login)) is None
    shop.kill()


def application_keeps_its_own_redis(site: Site) -> None:
    """This instance has no Sentinels, like one that uses a single node."""
    url = site.start_redis()
    shop = site.start_shop("own-redis", f"--spring.data.redis.url={url}", "--REDIS_SENTINELS=")
    cookie = shop.log_in("pia")
    assert shop.send("GET /actuator/health", cookie).expect(200).json["status"] == "UP"

    def redis(*command: str) -> str:
        return run(["redis-cli", "-u", url, *command], site.folder).strip()

    with Exchange(shop.port, "GET /orders/next", cookie) as exchange:
        until(
            "BLPOP outlasts the starter's failover", lambda: re.search(r"idle=[4-9] .*=blpop", redis("client", "list"))
        )
        redis("rpush", "orders", "tea")
        assert exchange.response().expect(200).text == "tea"
    assert redis("dbsize") == "0"
    site.curfew("session", "revoke", "--user", "pia")
    assert shop.user(cookie) is None
    shop.kill()


def logins_survive_import_and_way_back(site: Site) -> None:
    url = site.start_redis()
    old = site.start_shop("without-starter", f"--spring.data.redis.url={url}")
    imported, own = old.log_in("kim"), site.lettuce.log_in("lea")
    assert (site.lettuce.user(imported), old.user(own)) == (None, None)

    site.curfew("import", url, "--match", f"{KEY_PREFIX}*", "--application", "shop")
    assert site.lettuce.user(imported) == "kim"
    site.curfew("session", "revoke", "--user", "kim")
    assert site.lettuce.user(imported) is None

    addresses = {"CURFEW_REDIS_URL": site.variables["REDIS_URL"], "REDIS_URL": url}
    trust = {"SSL_CERT_FILE": site.variables["CURFEW_CA_FILE"]}
    run([sys.executable, APPLICATIONS / "to-redis.py"], site.folder, {**addresses, **trust})
    assert old.user(own) == "lea"
    old.kill()


def indexed_repository_fails_at_its_start(site: Site) -> None:
    shop = site.launch_shop("default", f"--{site.boot.repository_property}=indexed")
    until("the start ends", lambda: shop.process.poll() is not None or "Started Shop" in shop.log, START_SECONDS)
    assert shop.process.poll() == 1, "the application has started"
    assert "remove `repository-type=indexed`" in shop.log


CHECKS = [
    manual_shows_lines_of_the_example,
    login_starts_one_session_of_its_user,
    revocation_ends_all_logins_of_one_user,
    copied_cookie_is_dead_after_logout,
    late_save_brings_nothing_back,
    remembered_session_stays_revoked,
    remember_me_cookie_is_reported_after_revocation,
    concurrent_requests_keep_both_attributes,
    fifty_pages_cost_at_most_one_entry,
    forward_auth_takes_the_cookie,
    logout_at_provider_ends_its_login,
    killed_node_logs_nobody_out,
    paused_node_logs_nobody_out,
    application_starts_while_a_node_hangs,
    application_keeps_its_own_redis,
    logins_survive_import_and_way_back,
    indexed_repository_fails_at_its_start,
]


def build(folder: Path, boot: Boot = BOOT_4) -> None:
    """Installs the starter, and builds a copy of the example."""
    ignore = shutil.ignore_patterns("target")
    libraries = shutil.copytree(ROOT / "clients/java", folder / "libraries", ignore=ignore)
    maven(libraries, "install", "-Dmaven.test.skip", "--projects=session-spring-boot-starter", "--also-make")
    source = shutil.copytree(EXAMPLE, folder / "source", ignore=ignore)
    if boot is BOOT_3:
        shutil.copytree(EXAMPLE / "boot-3", source, dirs_exist_ok=True)
    maven(source, "compile", "dependency:copy-dependencies", "-Dmdep.useSubDirectoryPerScope")


def maven(folder: Path, *arguments: str) -> None:
    run(["mvn", "--batch-mode", "--quiet", *arguments], folder, {"MAVEN_OPTS": " ".join(JAVA_OPTIONS)})


def main() -> int:
    selected = [boot for boot in (BOOT_4, BOOT_3) if os.environ.get("CURFEW_TEST_BOOT") in (None, boot.version)]
    if not selected:
        sys.exit("error: CURFEW_TEST_BOOT must be 4 or 3.5")
    status = 0
    for boot in selected:
        print(f"Spring Boot {boot.version}", flush=True)
        status |= run_checks(__doc__, CHECKS, partial(build, boot=boot), partial(Site, boot=boot))
    return status


if __name__ == "__main__":
    sys.exit(main())
