"""Zoph with MariaDB. Its session contains the whole user object, and it keeps the session ID at login."""

from servers import run
from tried import defaults, install, mariadb, php
from tried.journey import Application, Browser, find
from tried.site import Site, Store

PAGES = "usr/share/zoph/www/php"
SETTINGS = """\
[zoph]
db_host = localhost
db_name = zoph
db_user = zoph
db_pass = unused
db_prefix = zoph_
php_location = "{pages}"
"""


class Zoph(Application):
    user_field = "user.fields.user_id"
    keeps_session_id = hides_failed_saves = True
    account = "admin"

    def __init__(self, site: Site, store: Store) -> None:
        root, folder = install.from_debian("zoph", "mariadb-server-core", "dbconfig-no-thanks"), site.new_folder()
        # Without strict mode, Aria replaces InnoDB in the schema.
        socket = mariadb.start(site, root, "--sql-mode=")
        schema = (root / "usr/share/dbconfig-common/data/zoph/install/mysql").read_text()
        script = f"CREATE DATABASE zoph; USE zoph; {schema}"
        run([*install.with_libraries(root), root / "usr/bin/mariadb", f"--socket={socket}", "-e", script], folder)
        (folder / "zoph.ini").write_text(SETTINGS.format(pages=root / PAGES))
        (folder / "paths.php").write_text(f"<?php define('INI_FILE', '{folder}/zoph.ini');")
        options = {"auto_prepend_file": f"{folder}/paths.php", "pdo_mysql.default_socket": str(socket)}
        options["upload_max_filesize"] = "8M"
        self.server = php.serve(site, root, PAGES, php.session_options(store) | options, first_page="/logon.php")

    def submit_login(self, browser: Browser, user: str) -> None:
        browser.open("/zoph.php").expect(200)
        browser.submit("/zoph.php", {"uname": user, "pword": "admin"}).expect(200)

    def log_out(self, browser: Browser) -> None:
        browser.open("/zoph.php?_action=logout").expect(200)

    def user(self, browser: Browser) -> str | None:
        page = browser.send("GET /user.php")
        return None if "logon.php" in page.headers.get("location", "") else find(rf">\s*({self.account})\s*<", page)

    def user_id(self, user: str) -> str:
        return "1"


def try_out(site: Site) -> None:
    defaults.try_out(site, Zoph)
