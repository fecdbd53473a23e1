"""Follows docs/use/keycloak.md with the real Keycloak. Then it gets each step wrong, one at a time."""

import html
import re
import secrets
import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import spring
from servers import expect_blocks_from, run
from tried import blog, install, manual
from tried.blog import CLIENT_SECRET, Instances, path_of
from tried.journey import Browser, PageError
from tried.site import Site, Store
from wire import Response, until

VERSION = "26.7.3"
JAVA = {"JAVA_OPTS": " ".join(spring.JAVA_OPTIONS)}
PASSWORD = secrets.token_hex(8)
CLIENTS = ["shop", "blog"]
USERS = ["ada", "bea", "cai", "dan"]
URL = "backchannel.logout.url"
SESSION_REQUIRED = "backchannel.logout.session.required"
# These replace Keycloak's 30 minutes, the manual's 25 minutes, and SessionRefresh's 15 minutes.
IDLE_SECONDS, CAP_SECONDS, REFRESH_SECONDS = 60, 30, 20


def distribution() -> Path:
    def fill(folder: Path) -> None:
        artifact = f"-Dartifact=org.keycloak:keycloak-quarkus-dist:{VERSION}:tar.gz"
        run(["mvn", "--batch-mode", "--quiet", "dependency:copy", artifact, f"-DoutputDirectory={folder}"], folder)
        (archive,) = folder.glob("*.tar.gz")
        run(["tar", "--extract", "--strip-components=1", "--file", archive], folder)
        archive.unlink()
        run(["bin/kc.sh", "build", "--db=dev-file"], folder, JAVA)

    return install.once("keycloak", [VERSION], fill)


def form_action(page: Response) -> str:
    return path_of(html.unescape(re.findall(r'<form[^>]* action="([^"]+)"', page.expect(200).text)[0]))


class Keycloak:
    sends_later = False

    def __init__(self, site: Site) -> None:
        folder, port = shutil.copytree(distribution(), site.folder / "keycloak"), next(site.ports)
        options = ["--http-enabled=true", "--http-host=127.0.0.1", "--hostname-strict=false", "--cache=local"]
        settings = {**JAVA, "KC_BOOTSTRAP_ADMIN_USERNAME": "admin", "KC_BOOTSTRAP_ADMIN_PASSWORD": PASSWORD}
        command: list[str | Path] = [folder / "bin/kc.sh", "start", "--optimized", f"--http-port={port}"]
        self.server = site.launch_with_workers([*command, *options], settings, port)
        self.issuer = f"http://127.0.0.1:{port}/realms/acme"
        self.server.wait_for("/realms/master", 200)
        password = [{"type": "password", "value": PASSWORD}]
        person = {"enabled": True, "firstName": "A", "lastName": "User", "credentials": password}
        client = {"secret": CLIENT_SECRET, "redirectUris": ["*"]}
        realm = {
            "realm": "acme",
            "enabled": True,
            "users": [{"id": it, "username": it, "email": f"{it}@shop.example", **person} for it in USERS],
            "clients": [{"id": it, "clientId": it, **client} for it in CLIENTS],
        }
        self.administer("POST /admin/realms", realm)

    def administer(self, request: str, body: object = None) -> None:
        login = {"grant_type": "password", "client_id": "admin-cli", "username": "admin", "password": PASSWORD}
        browser = Browser(self.server)
        token = browser.submit("/realms/master/protocol/openid-connect/token", login).expect(200).json["access_token"]
        response = browser.send(request, body, {"authorization": f"Bearer {token}"})
        assert response.status < 300, response

    def set_up_client(self, name: str, attributes: Mapping[str, str], has_front_channel: bool = False) -> None:
        settings = {"frontchannelLogout": has_front_channel, "attributes": {SESSION_REQUIRED: "true", **attributes}}
        self.administer(f"PUT /admin/realms/acme/clients/{name}", settings)

    def authorize(self, browser: Browser, url: str, user: str) -> str:
        page = browser.send(f"GET {path_of(url)}")
        if page.status != 302:
            page = browser.submit(form_action(page), {"username": user, "password": PASSWORD})
        return page.expect(302).headers["location"]

    def log_out(self, browser: Browser) -> None:
        page = browser.send("GET /realms/acme/protocol/openid-connect/logout")
        code = re.findall(r'name="session_code" value="([^"]+)"', page.text)[0]
        browser.submit(form_action(page), {"session_code": code}).expect(200)


class Page:
    """The set-up of the page."""

    def __init__(self, site: Site) -> None:
        self.site, self.keycloak, self.proxy = site, Keycloak(site), site.start_logout_proxy()
        self.store, self.ports = site.add_application("blog"), [next(site.ports), next(site.ports)]
        self.urls = {name: blog.add_provider(site, self.keycloak, self.proxy, name) for name in CLIENTS}
        for name, url in self.urls.items():
            self.keycloak.set_up_client(name, {URL: url})
        self._more_settings = ""
        self.blog = blog.start(site, self.store, self.keycloak.issuer, self.ports)

    def add_provider_anew(self, pattern: str = "", replacement: str = "") -> None:
        """Removes all providers, and adds that of the blog with one change."""
        for name in re.findall(r"^provider +(\S+)", self.site.operate("providers", "list"), re.MULTILINE):
            self.site.operate("providers", "remove", name)
        blog.add_provider(self.site, self.keycloak, self.proxy, "blog", (pattern, replacement))

    def change_django(self, more_settings: str) -> None:
        if more_settings != self._more_settings:
            self.blog.stop()
            self.blog = blog.start(self.site, self.store, self.keycloak.issuer, self.ports, more_settings)
            self._more_settings = more_settings

    def start_shop(
        self, *options: str, store: Store | None = None, count: int = 2, profiles: str = "provider"
    ) -> Instances:
        own = {"SHOP_ISSUER": self.keycloak.issuer, "SHOP_CLIENT_SECRET": CLIENT_SECRET, "SHOP_WAREHOUSE": ""}
        own.update(store or {})
        servers = [spring.launch(self.site, profiles, own, *options) for _ in range(count)]
        for server in servers:
            server.wait_for("/login", 200)
        return Instances("shop", servers, spring.PROVIDER_LOGIN)

    def log_in(self, user: str) -> tuple[Browser, Mapping[str, str]]:
        browser = Browser(self.keycloak.server)
        return browser, self.blog.log_in(self.keycloak, browser, user)

    def logout_works(self) -> bool:
        browser, cookies = self.log_in("ada")
        self.keycloak.log_out(browser)
        return self.blog.admit(cookies) == {False}

    @contextmanager
    def mistake(self, what: str, finding: str, still_works: bool = False) -> Iterator[None]:
        """The block makes the mistake, in a set-up whose provider is new. Then the steps of the page mend it."""
        with self.site.check(f"{what}: doctor says {finding}"):
            self.site.operate("session", "revoke", "--application", "blog", "--yes")
            self.add_provider_anew()
            try:
                yield
                assert self.logout_works() == still_works
                until("doctor names it", lambda: finding in blog.findings(self.site))
                assert f"| `{finding}` |" in manual.page("keycloak.md")
            finally:
                self.mend()
            assert self.logout_works()
            until("doctor has no finding", lambda: not blog.findings(self.site))

    def mend(self) -> None:
        if self.proxy.process.poll() is not None:
            self.proxy.start()
            self.proxy.wait_for("/livez", 403)
        self.add_provider_anew()
        self.keycloak.set_up_client("blog", {URL: self.urls["blog"]})
        self.change_django("")


class ActiveUser:
    """A logged-in browser that follows redirects but never enters its password again."""

    def __init__(self, keycloak: Keycloak, application: Instances) -> None:
        self._keycloak, self._application, self._at_keycloak = keycloak, application, Browser(keycloak.server)
        self._browser = Browser(application.servers[0], application.log_in(keycloak, self._at_keycloak, "ada"))
        self.first_cookies = dict(self._browser.cookies)

    def is_logged_in(self) -> bool:
        url = "/me"
        for _ in range(10):
            browser = self._at_keycloak if url.startswith(self._keycloak.issuer) else self._browser
            response = browser.send(f"GET {path_of(url)}")
            if response.status != 302:
                response.expect(200)
                return urlsplit(url).path == "/me"
            url = response.headers["location"]
            # The shop also has a password form, so its login page links to Keycloak instead of redirecting.
            url = spring.PROVIDER_LOGIN if url.endswith("/login") else url
        raise AssertionError("too many redirects")

    def logout_works(self) -> bool:
        self._keycloak.log_out(self._at_keycloak)
        return self._application.admit(self._browser.cookies) == {False}


def outlast_idle_timeout(users: Sequence[ActiveUser]) -> None:
    deadline = time.monotonic() + IDLE_SECONDS + 10
    while time.monotonic() < deadline:
        time.sleep(2)
        for user in users:
            # Spring fails a request whose session expires while the request is running.
            try:
                assert user.is_logged_in()
            except PageError:
                assert user.is_logged_in()


def log_out_after_idle_timeout(page: Page, shop: Instances) -> None:
    site, keycloak = page.site, page.keycloak
    keycloak.administer("PUT /admin/realms/acme", {"ssoSessionIdleTimeout": IDLE_SECONDS})

    def logout_times() -> list[str]:
        pattern = r"arrived at (\S+);.*?revoked a session at (\S+)"
        return [at for name in CLIENTS for at in re.findall(pattern, " ".join(site.doctor(name).split()))[0]]

    with site.check("without SessionRefresh or a cap, a logout after the idle timeout reaches neither application"):
        blog.add_provider(site, keycloak, page.proxy, "shop", ("--max-session-lifetime 25m", ""))
        page.change_django('MIDDLEWARE.remove("mozilla_django_oidc.middleware.SessionRefresh")')
        before, users = logout_times(), [ActiveUser(keycloak, application) for application in (shop, page.blog)]
        outlast_idle_timeout(users)
        assert [user.logout_works() for user in users] == [False, False]
        assert logout_times() == before
    with site.check("with the manual's settings, that logout revokes both sessions, and doctor shows when"):
        blog.add_provider(site, keycloak, page.proxy, "shop", ("25m", f"{CAP_SECONDS}s"))
        page.change_django(f"OIDC_RENEW_ID_TOKEN_EXPIRY_SECONDS = {REFRESH_SECONDS}")
        before, users = logout_times(), [ActiveUser(keycloak, application) for application in (shop, page.blog)]
        outlast_idle_timeout(users)
        assert shop.admit(users[0].first_cookies) == {False}
        assert [user.logout_works() for user in users] == [True, True]
        assert all(new > old for new, old in zip(logout_times(), before, strict=True))
        assert not blog.findings(site), blog.findings(site)
    keycloak.administer("PUT /admin/realms/acme", {"ssoSessionIdleTimeout": 1800})
    page.change_django("")
    with site.check("the cap also expires a Django session, and the user returns without a password"):
        blog.add_provider(site, keycloak, page.proxy, "blog", ("$", f" --max-session-lifetime {CAP_SECONDS}s"))
        user = ActiveUser(keycloak, page.blog)
        time.sleep(CAP_SECONDS)
        until("the session expires", lambda: page.blog.admit(user.first_cookies) == {False})
        assert user.is_logged_in()
        assert user.logout_works()


def get_each_step_wrong(page: Page) -> None:
    site, keycloak = page.site, page.keycloak
    with page.mistake("the proxy does not run", "provider_untried"):
        page.proxy.kill()
    with page.mistake("the provider is missing", "id_token_unlinked"):
        site.operate("providers", "remove", "blog-login")
    for option in ("--client-id", "--application"):
        with page.mistake(f"{option} is wrong", "id_token_unlinked"):
            page.add_provider_anew(f"{option} blog", f"{option} another")
    with page.mistake("--cluster-url is missing", "provider_at_one_node", still_works=True):
        page.add_provider_anew(r"--cluster-url \S+")
    with page.mistake("Keycloak calls a node", "handshakes_failing"):
        keycloak.set_up_client("blog", {URL: f"{site.urls[0]}/v1/providers/blog-login/logout"})
    with page.mistake("the logout URL is missing", "provider_untried"):
        keycloak.set_up_client("blog", {URL: ""})
    with page.mistake("the logout URL is that of the shop", "provider_failing"):
        keycloak.set_up_client("blog", {URL: blog.add_provider(site, keycloak, page.proxy, "shop")})
    with page.mistake("the logout URL is mistyped", "provider_failing"):
        keycloak.set_up_client("blog", {URL: page.urls["blog"].replace("blog-login", "blog")})
    with page.mistake("front channel logout is on", "provider_untried"):
        keycloak.set_up_client("blog", {}, has_front_channel=True)
    with page.mistake("Django stores no ID token", "logins_unlinked"):
        page.change_django("OIDC_STORE_ID_TOKEN = False")
    with page.mistake("Django keeps its sessions in its database", "logins_missing"):
        page.change_django("del SESSION_ENGINE")
    with site.check("a logout holds although Django keeps a copy in its database"):
        page.change_django('SESSION_ENGINE = "django.contrib.sessions.backends.cached_db"')
        try:
            assert page.logout_works()
        finally:
            page.mend()


def get_the_step_for_spring_wrong(page: Page) -> None:
    site, keycloak = page.site, page.keycloak

    def try_shop(
        what: str, finding: str, *options: str, store: Store | None = None, profiles: str = "provider"
    ) -> None:
        with site.check(f"{what}: doctor says {finding}"):
            for name in re.findall(r"^provider +(\S+)", site.operate("providers", "list"), re.MULTILINE):
                site.operate("providers", "remove", name)
            for application in CLIENTS:
                site.operate("session", "revoke", "--application", application, "--yes")
            keycloak.set_up_client("shop", {URL: blog.add_provider(site, keycloak, page.proxy, "shop")})
            assert not blog.findings(site)
            shop, browser = page.start_shop(*options, store=store, count=1, profiles=profiles), Browser(keycloak.server)
            try:
                cookies = shop.log_in(keycloak, browser, "ada")
                keycloak.log_out(browser)
                assert shop.admit(cookies) == {True}
                until("doctor names it", lambda: finding in blog.findings(site))
                assert re.search(rf"\| `{finding}` \|.*\b5\b", manual.page("keycloak.md"))
            finally:
                shop.stop()

    in_memory = "--spring.autoconfigure.exclude=example.curfew.session.CurfewSessionAutoConfiguration"
    try_shop("Spring keeps its sessions in its memory", "logins_missing", in_memory)
    redis = f"--spring.data.redis.url={site.redis['REDIS_URL']}"
    try_shop("Spring keeps its sessions in another Redis", "logins_missing", redis, profiles="provider,without-starter")
    try_shop("Spring has the variables of the blog", "id_token_unlinked", store=page.store)
    without_id_token = "--spring.security.oauth2.client.registration.company.scope=profile"
    with site.check("Spring does not ask for the scope openid: the login fails"):
        shop = page.start_shop(without_id_token, count=1)
        try:
            browser = Browser(shop.servers[0])
            start = browser.send(f"GET {spring.PROVIDER_LOGIN}").expect(302).headers["location"]
            browser.send(f"GET {path_of(keycloak.authorize(Browser(keycloak.server), start, 'ada'))}").expect(302)
            assert shop.admit(browser.cookies) == {False}
        finally:
            shop.stop()
    site.operate("session", "revoke", "--application", "shop", "--yes")


def try_what_keycloak_reports(page: Page) -> None:
    site, keycloak = page.site, page.keycloak

    def survivors(user: str, request: str, body: object = None) -> int:
        """How many of two logins still work. Keycloak sends its logouts before it responds."""
        logins = [page.log_in(user)[1] for _ in range(2)]
        keycloak.administer(request, body)
        return sum(page.blog.admit(cookies) == {True} for cookies in logins)

    with site.check("the sign-out of a user ends all logins of that user"):
        assert survivors("bea", "POST /admin/realms/acme/users/bea/logout") == 0
    with site.check("Keycloak reports no disabled user, no deleted user, and no sign-out of the realm"):
        assert survivors("cai", "PUT /admin/realms/acme/users/cai", {"enabled": False}) == 2
        assert survivors("dan", "DELETE /admin/realms/acme/users/dan") == 2
        assert survivors("ada", "POST /admin/realms/acme/logout-all") == 2
    keycloak.set_up_client("blog", {SESSION_REQUIRED: "false"})
    with site.check('without "session required", a logout ends all logins of the user'):
        _, other_device = page.log_in("ada")
        assert page.logout_works()
        assert page.blog.admit(other_device) == {False}


def try_out(site: Site) -> None:
    with site.check("the page has the properties of the Spring application"):
        properties = spring.EXAMPLE / "src/main/resources/application-provider.properties"
        expect_blocks_from("docs/use/keycloak.md", "```properties\n", [properties])
    page = Page(site)
    spring.build(site.folder)
    shop = page.start_shop()
    blog.log_out_with_each_node_down(site, page.keycloak, [shop, page.blog])
    log_out_after_idle_timeout(page, shop)
    shop.stop()
    site.operate("session", "revoke", "--application", "shop", "--yes")
    site.add_application("another")
    get_the_step_for_spring_wrong(page)
    get_each_step_wrong(page)
    try_what_keycloak_reports(page)
