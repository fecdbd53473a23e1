"""The OAuth 2.0 login of Express Gateway. Its logout route doesn't load the session, so it logs nobody out."""

import json
import secrets
import shutil

from tried import defaults, install
from tried.journey import Application, Browser
from tried.site import Site, Store

PASSWORD = secrets.token_hex(8)
PACKAGES = ["express-gateway@1.16.11", "connect-redis@6.1.3", "ioredis@6.2.0"]


class Gateway(Application):
    can_log_out, pauses_in = False, "node"

    def __init__(self, site: Site, store: Store) -> None:
        scripts, folder, port = install.from_npm("express-gateway", *PACKAGES), site.new_folder(), next(site.ports)
        shutil.copytree(install.HERE / "node", scripts, dirs_exist_ok=True)
        settings = {**store, "EG_CONFIG_DIR": str(folder), "PASSWORD": PASSWORD, "PORT": str(port)}
        self.server = site.launch(["node", scripts / "gateway.mjs"], settings, port)
        self.server.wait_for("/login", 200)
        self._ids: dict[str, str] = json.loads((folder / "ids.json").read_text())

    def submit_login(self, browser: Browser, user: str) -> None:
        browser.submit("/login", {"username": user, "password": PASSWORD}).expect(302)

    def log_out(self, browser: Browser) -> None:
        browser.send("GET /logout").expect(302)

    def user(self, browser: Browser) -> str | None:
        query = f"response_type=code&client_id={self._ids['client']}&redirect_uri=https://shop.example/"
        page = browser.send(f"GET /oauth2/authorize?{query}")
        if page.headers.get("location") == "/login":
            return None
        page.expect(200)
        return self.account

    def user_id(self, user: str) -> str:
        return self._ids["user"]


def try_out(site: Site) -> None:
    gateway = defaults.check_logouts(site, Gateway)
    with site.check("the logout has no effect, and doctor doesn't report that logouts hold"):
        browser = gateway.log_in(gateway.account)
        gateway.log_out(browser)
        assert gateway.user(browser) == gateway.account
        assert "logout_safe" not in site.findings()
    defaults.check_failover(site, Gateway, site.variables)
