"""The web application that `sails new` generates. Its logout removes the user but keeps the session."""

import shutil

from servers import run
from tried import defaults, install
from tried.journey import Application, Browser, find
from tried.site import Site, Store

PACKAGES = [
    "sails@1.5.18",
    "sails-hook-organics@3.0.1",
    "sails-hook-orm@4.0.3",
    "sails-hook-sockets@3.0.2",
    "@sailshq/connect-redis@6.1.3",
    "ioredis@6.2.0",
]
START = """
import { Redis } from "ioredis";
import sails from "sails";
import { options } from "./store.mjs";

process.chdir(import.meta.dirname);
sails.lift({
  appPath: import.meta.dirname,
  explicitHost: "127.0.0.1",
  port: Number(process.env.PORT),
  session: { adapter: "@sailshq/connect-redis", client: new Redis(options) },
});
"""
CSRF_TOKEN = r"_csrf: [^'\"]*['\"]([^'\"]+)"


class Sails(Application):
    keeps_session_id = hides_failed_saves = reread_undoes_logout = True
    # The template creates this account.
    account = "admin@example.com"
    pauses_in = "node"

    def __init__(self, site: Site, store: Store) -> None:
        modules, port = install.from_npm("sails", *PACKAGES) / "node_modules", next(site.ports)
        folder = site.new_folder() / "shop"
        run([modules / ".bin/sails", "new", "shop", "--caviar", "--fast"], folder.parent)
        (folder / "node_modules").symlink_to(modules)
        shutil.copy(install.HERE / "node/store.mjs", folder)
        (folder / "start.mjs").write_text(START)
        self.server = site.launch(["node", folder / "start.mjs"], {**store, "PORT": str(port)}, port)
        self.server.wait_for("/login", 200)

    def submit_login(self, browser: Browser, user: str) -> None:
        form = {"emailAddress": user, "password": "abc123", "_csrf": find(CSRF_TOKEN, browser.open("/login"))}
        browser.send("PUT /api/v1/entrance/login", form).expect(200)

    def log_out(self, browser: Browser) -> None:
        browser.open("/logout").expect(200)

    def user(self, browser: Browser) -> str | None:
        page = browser.send("GET /account")
        return None if page.status == 401 else find(r"(\w+@example\.com)", page)

    def user_id(self, user: str) -> str:
        return "1"


def try_out(site: Site) -> None:
    defaults.try_out(site, Sails, site.variables)
