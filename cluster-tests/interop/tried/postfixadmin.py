"""PostfixAdmin with SQLite and the phpredis session handler."""

import secrets

from servers import run
from tried import defaults, install, php
from tried.journey import Application, Browser, find
from tried.site import Site, Store

PASSWORD = secrets.token_hex(8)
SETTINGS = """<?php
$CONF['configured'] = true;
$CONF['database_type'] = 'sqlite';
$CONF['database_name'] = getenv('DATABASE');
$CONF['emailcheck_resolve_domain'] = 'NO';
$CONF['password_validation'] = [];
"""


class PostfixAdmin(Application):
    user_field = "sessid.username"
    account = "ada@shop.example"

    def __init__(self, site: Site, store: Store) -> None:
        root = php.relocate(install.from_debian("postfixadmin", "php-sqlite3", "dbconfig-no-thanks"))
        (root / "etc/postfixadmin/config.local.php").write_text(SETTINGS)
        (root / "etc/postfixadmin/dbconfig.inc.php").touch()
        database, pages = site.new_folder() / "db", "usr/share/postfixadmin/public"
        database.touch()
        settings, interpreter = {"DATABASE": str(database)}, php.interpreter(root)
        run([*interpreter, "upgrade.php"], root / pages, settings)
        account = [self.account, "--password", PASSWORD, "--password2", PASSWORD, "--superadmin", "1", "--active", "1"]
        run([*interpreter, "../scripts/postfixadmin-cli.php", "admin", "add", *account], root / pages, settings)
        self.server = php.serve(site, root, pages, php.session_options(store), settings, "/login.php")

    def submit_login(self, browser: Browser, user: str) -> None:
        form = {"fUsername": user, "fPassword": PASSWORD, "lang": "en", **browser.hidden_field("/login.php", "token")}
        browser.submit("/login.php", form).expect(302)

    def log_out(self, browser: Browser) -> None:
        # The logout link leads to the login page, which destroys the session.
        browser.open("/login.php").expect(200)

    def user(self, browser: Browser) -> str | None:
        page = browser.send("GET /list.php?table=admin")
        return None if "login.php" in page.headers.get("location", "") else find(r"Logged in as ([\w@.]+)", page)


def try_out(site: Site) -> None:
    defaults.try_out(site, PostfixAdmin)
