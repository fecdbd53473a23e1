"""Better Auth with @better-auth/redis-storage, and its rate limit in the same store."""

import secrets
from contextlib import suppress

from tried import defaults, install
from tried.journey import Application, Browser, PageError
from tried.site import Site, Store

FLAGS = "--plain '*|/*' --plain '*verification:*' --plain '*active-sessions-*' --plain '*revoked-sessions-*'"
PASSWORD = secrets.token_hex(8)


class Shop(Application):
    other_accounts, pauses_in = ("bea",), "node"

    def __init__(self, site: Site, store: Store) -> None:
        port = next(site.ports)
        self.server = site.launch(["node", install.node_script("better-auth.mjs")], {**store, "PORT": str(port)}, port)
        self.server.wait_for("/", 200)
        self._ids: dict[str, str] = {}

    def submit_login(self, browser: Browser, user: str, remember: bool = True) -> None:
        """Better Auth renews only a session with "remember me", so only that has late saves."""
        account = {"email": f"{user}@shop.example", "password": PASSWORD}
        if user not in self._ids:
            created = browser.send("POST /api/auth/sign-up/email", {**account, "name": user}).expect(200)
            self._ids[user] = created.json["user"]["id"]
        browser.send("POST /api/auth/sign-in/email", {**account, "rememberMe": remember}).expect(200)

    def log_out(self, browser: Browser) -> None:
        browser.send("POST /api/auth/sign-out", {}).expect(200)

    def user(self, browser: Browser) -> str | None:
        response = browser.send("GET /api/auth/get-session")
        # 401: the session has ended between the read and the save.
        login = None if response.status == 401 else response.expect(200).json
        return str(login["user"]["name"]) if login else None

    def user_id(self, user: str) -> str:
        return self._ids[user]


def try_out(site: Site) -> None:
    with site.check("doctor names the pattern of the refused counter"):
        with suppress(PageError):
            Shop(site, site.variables).log_in("ada")
        assert "*|/*" in site.doctor()
    site.name_plain_keys(FLAGS)
    shop = defaults.check_logouts(site, Shop)
    with site.check("the rate limit refuses the fourth request"):
        assert [Browser(shop.server).send("GET /api/auth/ok").status for _ in range(4)] == [200, 200, 200, 429]
    with site.check('a revocation ends the logins with and without "remember me"'):
        browsers = [shop.log_in("eva"), Browser(shop.server)]
        shop.submit_login(browsers[1], "eva", remember=False)
        assert [shop.user(it) for it in browsers] == ["eva", "eva"]
        site.operate("session", "revoke", "--user", shop.user_id("eva"))
        assert [shop.user(it) for it in browsers] == [None, None]
    with site.check("its own list and revocation of sessions agree with Curfew"):
        one, other = shop.log_in("eva"), shop.log_in("eva")
        assert len(one.send("GET /api/auth/list-sessions").expect(200).json) == 2
        one.send("POST /api/auth/revoke-sessions", {}).expect(200)
        assert (shop.user(other), site.sessions(shop.user_id("eva"))) == (None, [])
    site.expect_quiet_doctor()
    defaults.check_failover(site, Shop, site.variables)
