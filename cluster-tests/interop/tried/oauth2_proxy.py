"""oauth2-proxy. It encrypts each session with a key from the cookie, and takes a lock to refresh its tokens."""

from __future__ import annotations

import secrets
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from tried import install, journey
from tried.journey import Application, Browser
from tried.provider import Provider
from tried.site import Site, Store
from wire import PATIENCE_SECONDS, until


class Proxy(Application):
    def __init__(self, site: Site, store: Store, provider: Provider) -> None:
        self.provider, port = provider, next(site.ports)
        options = {
            "http-address": f"127.0.0.1:{port}",
            "redirect-url": f"http://127.0.0.1:{port}/oauth2/callback",
            "upstream": "static://200",
            "provider": "oidc",
            "oidc-issuer-url": provider.issuer,
            "client-id": "shop",
            "client-secret": "unused",
            "email-domain": "*",
            "cookie-secret": secrets.token_hex(16),
            "cookie-secure": "false",
            "cookie-refresh": "1s",
            "request-logging": "false",
            "session-store-type": "redis",
        }
        if "REDIS_SENTINELS" in store:
            options |= {
                "redis-use-sentinel": "true",
                "redis-sentinel-master-name": store["REDIS_SENTINEL_NAME"],
                "redis-sentinel-connection-urls": ",".join(
                    f"rediss://{it}" for it in store["REDIS_SENTINELS"].split(",")
                ),
                "redis-password": store["CURFEW_API_KEY"],
                "redis-ca-path": store["CURFEW_CA_FILE"],
            }
        else:
            options["redis-connection-url"] = store["REDIS_URL"]
        program = install.from_conda("oauth2-proxy", "7.15.1")
        self.server = site.launch([program, *(f"--{name}={value}" for name, value in options.items())], {}, port)
        self.server.wait_for("/ready", 200)

    def log_in(self, user: str, browser: Browser | None = None) -> Browser:
        browser = browser or Browser(self.server)
        start = browser.send("GET /oauth2/start").expect(302)
        browser.send(f"GET {self.provider.way_back(start.headers['location'], user)}").expect(302)
        return browser

    def log_out(self, browser: Browser) -> None:
        browser.send("GET /oauth2/sign_out").expect(302)

    def user(self, browser: Browser) -> str | None:
        response = browser.send("GET /oauth2/userinfo")
        return None if response.status == 401 else str(response.expect(200).json["user"])

    def survives_during_refresh(self, end: Callable[[Browser], object]) -> bool:
        """Whether a cookie works again if a request that began before `end` saves its new tokens afterwards."""
        browser = self.log_in("eva")
        arrived, release = self.provider.hold_next_refresh()
        with ThreadPoolExecutor(1) as pool:
            tab = pool.submit(until, "a refresh", lambda: self.user(browser.copy()) is None or arrived.is_set())
            assert arrived.wait(PATIENCE_SECONDS)
            try:
                end(browser.copy())
            finally:
                release.set()
            tab.result()
        return self.user(browser) is not None


def try_out(site: Site) -> None:
    provider = Provider(site)
    proxy = Proxy(site, site.variables, provider)
    browser = proxy.log_in("ada")
    with site.check("a refresh works before any key is plain"):
        until("the first refresh", lambda: proxy.user(browser) is None or provider.refreshes)
        assert proxy.user(browser) == "ada"
    with site.check("doctor says that Curfew sees no user"):
        assert "[users_not_seen]" in site.doctor()
    site.fields()
    site.name_plain_keys("--plain '*.lock'")

    with site.check("three tabs keep their login through three refreshes"):
        browser, before = proxy.log_in("ada"), provider.refreshes
        with journey.requests_under_way(proxy, browser, "ada"):
            until("three refreshes", lambda: provider.refreshes >= before + 3)
        assert (proxy.user(browser), proxy.failed_pages) == ("ada", 0)
    with site.check("revoke --user misses the session, and says so"):
        assert "0 with a user" in site.operate("session", "revoke", "--user", "ada")
        assert proxy.user(browser) == "ada"
    journey.kill_each_node(site, proxy, "bea")
    journey.log_out_during_requests(site, proxy, "cai", 3)

    def revoke(_: Browser) -> None:
        site.operate("session", "revoke", "--application", "shop", "--yes")

    def revoke_and_reload(browser: Browser) -> None:
        revoke(browser)
        assert proxy.user(browser) is None

    with site.check("the cookie is dead after revoke --application during a refresh"):
        assert not proxy.survives_during_refresh(revoke)
    with site.check("if another page brings the cookie back, doctor names the remedy"):
        assert not proxy.survives_during_refresh(revoke_and_reload) or "--new-key-at-login" in site.doctor()
    site.fields("--new-key-at-login")
    for name, end in [("a logout", proxy.log_out), ("revoke --application", revoke_and_reload)]:
        with site.check(f"with --new-key-at-login, the cookie is dead after {name} during a refresh"):
            assert not proxy.survives_during_refresh(end)
    with site.check("with that flag, a browser that still has a dead cookie needs two logins"):
        browser = proxy.log_in("fay")
        revoke(browser)
        # oauth2-proxy takes the key of a new login from the cookie, and only a page deletes that cookie.
        assert proxy.user(proxy.log_in("fay", browser)) is None
        assert proxy.user(proxy.log_in("fay", browser)) == "fay"
    site.doctor()

    old = Proxy(site, site.redis, provider)
    with site.check("with Redis, a refresh undoes a logout"):
        assert old.survives_during_refresh(old.log_out)
    journey.compare_with_redis(site, old, "dan", 3)
