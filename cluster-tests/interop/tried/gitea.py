"""Gitea with SQLite, and only its sessions in the store."""

import getpass
import re
import secrets

from tried import defaults, install
from tried.journey import Application, Browser
from tried.site import Site, Store

PASSWORD = secrets.token_hex(8)
SETTINGS = """\
RUN_USER = {account}
WORK_PATH = {folder}
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = {port}
ROOT_URL = http://127.0.0.1:{port}/
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
SQLITE_JOURNAL_MODE = WAL
[security]
INSTALL_LOCK = true
PASSWORD_HASH_ALGO = pbkdf2_v1
[session]
PROVIDER = redis
PROVIDER_CONFIG = {store}
[cron.update_checker]
ENABLED = false
[log]
LEVEL = Warn
"""


class Gitea(Application):
    other_accounts = ("bea",)

    def __init__(self, site: Site, store: Store) -> None:
        port, url = next(site.ports), store["REDIS_URL"]
        folder = site.folder / f"gitea-{port}"
        folder.mkdir()
        # Gitea refuses to run as root without the second variable.
        settings = {"HOME": str(folder), "GITEA_I_AM_BEING_UNSAFE_RUNNING_AS_ROOT": "true"}
        if "REDIS_SENTINELS" in store:
            url = "rediss+sentinel://:{CURFEW_API_KEY}@{REDIS_SENTINELS}/0".format_map(store)
            url += "?mastername=curfew&maxretries=20"
            settings["SSL_CERT_FILE"] = str(site.folder / store["CURFEW_CA_FILE"])
        file = folder / "app.ini"
        file.write_text(SETTINGS.format(account=getpass.getuser(), folder=folder, port=port, store=url))
        self.server = site.launch([install.from_conda("gitea", "1.25.5"), "web", "--config", file], settings, port)
        self.server.wait_for("/user/login", 200)
        self._users: list[str] = []

    def _submit(self, browser: Browser, path: str, fields: dict[str, str]) -> None:
        browser.send(f"GET {path}").expect(200)
        browser.submit(path, {**fields, "_csrf": browser.cookies.get("_csrf", "")}).expect(303)

    def submit_login(self, browser: Browser, user: str, remember: bool = False) -> None:
        account = {"user_name": user, "password": PASSWORD}
        if user not in self._users:
            newcomer = Browser(self.server)
            self._submit(newcomer, "/user/sign_up", {**account, "retype": PASSWORD, "email": f"{user}@shop.example"})
            self._users.append(user)
            self.log_out(newcomer)
        self._submit(browser, "/user/login", {**account, **({"remember": "on"} if remember else {})})

    def log_out(self, browser: Browser) -> None:
        assert self.user(browser)
        browser.submit("/user/logout", {"_csrf": browser.cookies["_csrf"]}).expect(200)

    def user(self, browser: Browser) -> str | None:
        response = browser.send("GET /user/settings/appearance")
        if response.status == 303 and "/user/login" in response.headers["location"]:
            return None
        name = re.search(r"Signed in as <strong>(\w+)", response.expect(200).text)
        assert name, response
        return name[1]

    def user_id(self, user: str) -> str:
        return str(self._users.index(user) + 1)


def try_out(site: Site) -> None:
    gitea = defaults.check_logouts(site, Gitea)
    with site.check('"remember me" logs in again after a revocation'):
        browser = Browser(gitea.server)
        gitea.submit_login(browser, "ada", remember=True)
        defaults.revoke(site, gitea)
        assert gitea.user(browser) is None
        browser.send("GET /user/login").expect(303)
        assert gitea.user(browser) == "ada"
    site.expect_quiet_doctor()
    defaults.check_failover(site, Gitea, site.variables)
