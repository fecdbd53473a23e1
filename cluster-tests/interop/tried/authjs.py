"""Auth.js with the unstorage adapter, which keeps users, accounts and passkeys beside the sessions."""

from __future__ import annotations

from tried import install, journey
from tried.journey import Application, Browser
from tried.provider import Provider
from tried.site import Site, Store

FLAGS = (
    "--plain 'user:*' --except 'user:session:*' --except 'user:token:*' "
    "--plain 'user:session:by-user-id:*' --plain 'authenticator:*'"
)


class Shop(Application):
    def __init__(self, site: Site, store: Store, provider: Provider) -> None:
        self.provider, port = provider, next(site.ports)
        settings = {**store, "PORT": str(port), "ISSUER": provider.issuer}
        self.server = site.launch(["node", install.node_script("authjs.mjs")], settings, port)
        self.server.wait_for("/auth/csrf", 200)
        self._ids: dict[str, str] = {}

    def _submit(self, browser: Browser, path: str) -> str:
        return browser.submit(path, browser.send("GET /auth/csrf").json).expect(302).headers["location"]

    def log_in(self, user: str) -> Browser:
        browser = Browser(self.server)
        back = self.provider.way_back(self._submit(browser, "/auth/signin/company"), user)
        assert "error" not in browser.send(f"GET {back}").expect(302).headers["location"]
        found = browser.send("GET /auth/session").json["user"]["id"]
        assert self._ids.setdefault(user, found) == found, "the user has lost the account"
        return browser

    def log_out(self, browser: Browser) -> None:
        assert "error" not in self._submit(browser, "/auth/signout")

    def user(self, browser: Browser) -> str | None:
        login = browser.send("GET /auth/session").expect(200).json
        return str(login["user"]["name"]) if login else None

    def user_id(self, user: str) -> str:
        return self._ids[user]

    def passkeys(self, user: str, new: str | None = None) -> list[str]:
        method, body = ("POST", {"credentialID": new, "counter": 0}) if new else ("GET", None)
        response = self.server.send(f"{method} /passkeys?user={self.user_id(user)}", {}, body)
        return [it["credentialID"] for it in response.expect(200).json]


def try_out(site: Site) -> None:
    provider = Provider(site)
    shop = Shop(site, site.variables, provider)
    journey.see_user(site, shop, "ada")
    with site.check("doctor warns of the accounts, and fields proposes patterns and no field"):
        assert "[values_will_end]" in site.doctor()
        proposal = site.fields()
        assert "--plain 'user:*'" in proposal and "--user" not in proposal, proposal
    with site.check("the account survives a revocation before any key is plain"):
        site.operate("session", "revoke", "--user", shop.user_id("ada"))
        assert shop.user(shop.log_in("ada")) == "ada"
    site.name_plain_keys(FLAGS)
    shop.passkeys("ada", "first-passkey")
    site.expect_quiet_doctor()

    journey.kill_each_node(site, shop, "bea")
    journey.log_out_during_requests(site, shop, "cai", 5)
    journey.revoke_during_requests(site, shop, "ada", "bea", 5)
    with site.check("accounts and passkeys survive the end of all sessions"):
        browser = shop.log_in("ada")
        site.operate("session", "revoke", "--application", "shop", "--yes")
        assert shop.user(browser) is None
        assert shop.user(shop.log_in("ada")) == "ada"
        assert len(shop.passkeys("ada")) == 1
    site.expect_quiet_doctor()
    journey.compare_with_redis(site, Shop(site, site.redis, provider), "dan", 5)
