"""Icinga Web, which rereads its session before saving it. Accounts are stored in SQLite."""

import secrets
import sqlite3
from contextlib import closing

from servers import run
from tried import defaults, install, php
from tried.journey import Application, Browser, find
from tried.site import Site, Store

PASSWORD = secrets.token_hex(8)
LOGIN = "/authentication/login"
SCHEMA = """
CREATE TABLE icingaweb_user (name, active INTEGER, password_hash, ctime, mtime);
CREATE TABLE icingaweb_user_preference (username, section, name, value, ctime, mtime);
CREATE TABLE icingaweb_rememberme (id, username, passphrase, random_iv, http_user_agent, expires_at, ctime, mtime);
"""
SETTINGS = {
    "config": "[global]\nconfig_resource = accounts\n[logging]\nlog = php\n",
    "resources": "[accounts]\ntype = db\ndb = sqlite\ndbname = {folder}/db\n",
    "authentication": "[accounts]\nbackend = db\nresource = accounts\n",
}


class Icinga(Application):
    user_field = "user.localUsername"
    # Its requests reopen the session to save their copy.
    reread_undoes_logout = True

    def __init__(self, site: Site, store: Store) -> None:
        root, folder = php.relocate(install.from_debian("icingaweb2", "php-sqlite3")), site.new_folder()
        for name, text in SETTINGS.items():
            (folder / f"{name}.ini").write_text(text.format(folder=folder))
        hashed = run(["php", "-r", f"echo password_hash('{PASSWORD}', PASSWORD_BCRYPT, ['cost' => 4]);"], folder)
        with closing(sqlite3.connect(folder / "db")) as database, database:
            database.executescript(SCHEMA)
            database.execute("INSERT INTO icingaweb_user VALUES (?, 1, ?, NULL, NULL)", (self.account, hashed))
        settings = {"ICINGAWEB_CONFIGDIR": str(folder), "ICINGAWEB_STORAGEDIR": str(folder)}
        pages = "usr/share/icingaweb2/public"
        self.server = php.serve(site, root, pages, php.session_options(store), settings, "/img/favicon.png")

    def submit_login(self, browser: Browser, user: str) -> None:
        form = {"username": user, "password": PASSWORD, "rememberme": "0", "redirect": ""}
        form |= {"formUID": "form_login", "btn_submit": "Login"}
        browser.submit(LOGIN, {**form, **browser.hidden_field(LOGIN, "CSRFToken")}).expect(302)

    def log_out(self, browser: Browser) -> None:
        browser.open("/authentication/logout").expect(200)

    def user(self, browser: Browser) -> str | None:
        page = browser.open("/dashboard")
        return None if 'name="password"' in page.text else find(rf">\s*({self.account})\s*<", page)


def try_out(site: Site) -> None:
    defaults.try_out(site, Icinga)
