"""phpLiteAdmin, which has a password but no users, and keeps the session ID at login."""

import secrets
import sqlite3
from contextlib import closing

from tried import defaults, install, php
from tried.journey import Application, Browser
from tried.site import Site, Store

PASSWORD = secrets.token_hex(8)
PAGE = "/phpliteadmin.php"


class LiteAdmin(Application):
    keeps_session_id = True
    has_user_id = False

    def __init__(self, site: Site, store: Store) -> None:
        root, folder = install.mend_links(install.from_debian("phpliteadmin")), site.new_folder()
        with closing(sqlite3.connect(folder / "shop.db")) as database:
            database.execute("CREATE TABLE items (name)")
        (root / "etc/phpliteadmin.config.php").write_text(f"<?php $password = '{PASSWORD}'; $directory = '{folder}';")
        self.server = php.serve(site, root, "usr/share/phpliteadmin", php.session_options(store), first_page=PAGE)

    def submit_login(self, browser: Browser, user: str) -> None:
        browser.submit(PAGE, {"login": "true", "password": PASSWORD, **browser.hidden_field(PAGE, "token")}).expect(302)

    def log_out(self, browser: Browser) -> None:
        browser.open(f"{PAGE}?logout=1").expect(200)

    def user(self, browser: Browser) -> str | None:
        return self.account if "name='logout'" in browser.open(PAGE).expect(200).text else None


def try_out(site: Site) -> None:
    defaults.check_logouts(site, LiteAdmin)
    defaults.check_failover(site, LiteAdmin)
