"""Auth.js with the unstorage adapter, which keeps users, accounts and passkeys beside the sessions."""

from functools import partial

from tried import defaults, install
from tried.journey import Application, Browser
from tried.provider import Provider
from tried.site import Site, Store

FLAGS = (
    "--plain 'user:*' --except 'user:session:*' --except 'user:token:*' "
    "--plain 'user:session:by-user-id:*' --plain 'authenticator:*'"
)


class Shop(Application):
    other_accounts, pauses_in = ("bea",), "node"

    def __init__(self, site: Site, store: Store, provider: Provider) -> None:
        self.provider, port = provider, next(site.ports)
        settings = {**store, "PORT": str(port), "ISSUER": provider.issuer}
        self.server = site.launch(["node", install.node_script("authjs.mjs")], settings, port)
        self.server.wait_for("/auth/csrf", 200)
        self._ids: dict[str, str] = {}

    def _submit(self, browser: Browser, path: str) -> str:
        return browser.submit(path, browser.send("GET /auth/csrf").json).expect(302).headers["location"]

    def submit_login(self, browser: Browser, user: str) -> None:
        back = self.provider.way_back(self._submit(browser, "/auth/signin/company"), user)
        assert "error" not in browser.send(f"GET {back}").expect(302).headers["location"]
        login = browser.send("GET /auth/session").json
        assert login, "the login was lost without an error"
        found = login["user"]["id"]
        assert self._ids.setdefault(user, found) == found, "the user has lost the account"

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
    start = partial(Shop, provider=Provider(site))
    shop = defaults.check_logouts(site, start)
    shop.passkeys("ada", "first-passkey")
    site.expect_quiet_doctor()
    with site.check("accounts and passkeys survive the end of all sessions"):
        browser = shop.log_in("ada")
        site.operate("session", "revoke", "--application", "shop", "--yes")
        assert shop.user(browser) is None
        assert shop.user(shop.log_in("ada")) == "ada"
        assert len(shop.passkeys("ada")) == 1
    defaults.check_failover(site, start, site.variables)
