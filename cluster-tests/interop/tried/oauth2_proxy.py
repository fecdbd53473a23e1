"""oauth2-proxy. It encrypts each session with a key from the cookie, and takes a lock to refresh its tokens."""

import secrets
from functools import partial

from tried import defaults, install, journey
from tried.journey import Application, Browser
from tried.provider import Provider
from tried.site import Site, Store
from wire import until


class Proxy(Application):
    has_user_id, pauses_in = False, "provider"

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
            options["redis-connection-url"] = store["REDIS_URL"] + "?max_retries=20"
        program = install.from_conda("oauth2-proxy", "7.15.1")
        self.server = site.launch([program, *(f"--{name}={value}" for name, value in options.items())], {}, port)
        self.server.wait_for("/ready", 200)

    def submit_login(self, browser: Browser, user: str) -> None:
        start = browser.send("GET /oauth2/start").expect(302)
        browser.send(f"GET {self.provider.way_back(start.headers['location'], user)}").expect(302)

    def log_out(self, browser: Browser) -> None:
        browser.send("GET /oauth2/sign_out").expect(302)

    def user(self, browser: Browser) -> str | None:
        response = browser.send("GET /oauth2/userinfo")
        return None if response.status == 401 else str(response.expect(200).json["user"])


def try_out(site: Site) -> None:
    provider = Provider(site)
    start = partial(Proxy, provider=provider)
    proxy = defaults.check_logouts(site, start)
    site.name_plain_keys("--plain '*.lock'")
    with site.check("three tabs keep their login through three refreshes"):
        browser, before = proxy.log_in("ada"), provider.refreshes
        with journey.requests_under_way(proxy, browser, "ada"):
            until("three refreshes", lambda: provider.refreshes >= before + 3)
        assert (proxy.user(browser), proxy.failed_pages) == ("ada", 0)
    defaults.check_failover(site, start)
    # With Sentinel, it tries only four of its idle connections, so this process gets no concurrent pages.
    journey.kill_each_node(site, start(site, site.variables), "bea")
