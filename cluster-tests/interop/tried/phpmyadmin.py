"""phpMyAdmin with the session handler of phpredis, and a MariaDB that takes each password."""

import re
import secrets

from tried import defaults, install, journey, mariadb, php
from tried.journey import Application, Browser
from tried.site import Site, Store
from wire import Response, until

PAGES = "usr/share/phpmyadmin"
SETTINGS = """<?php
$cfg['blowfish_secret'] = '{secret}';
$cfg['Servers'][1] = ['host' => 'localhost', 'socket' => '{socket}'];
$cfg['TempDir'] = '{folder}';
$cfg['VersionCheck'] = false;
$cfg['SendErrorReports'] = 'never';
"""


class Admin(Application):
    has_user_id = False

    def __init__(self, site: Site, store: Store) -> None:
        root = install.from_debian("phpmyadmin", "mariadb-server-core", "dbconfig-no-thanks")
        php.link_installed_libraries(root)
        # Debian's package has the path of its settings in this file.
        paths, settings = root / PAGES / "libraries/vendor_config.php", site.folder / "config.inc.php"
        paths.write_text(re.sub(r"('configFile' => ).*", rf"\1'{settings}',", paths.read_text()))
        settings.write_text(
            SETTINGS.format(secret=secrets.token_hex(16), folder=site.folder, socket=mariadb.start(site, root))
        )
        self.server = php.serve(site, root, PAGES, php.session_options(store))

    def submit(self, browser: Browser, route: str, fields: dict[str, str]) -> Response:
        page = browser.send("GET /index.php?route=/server/sql").expect(200)
        hidden = dict(re.findall(r'name="(token|set_session)" value="(\w+)"', page.text))
        return browser.submit(f"/index.php?route={route}", {**hidden, **fields})

    def submit_login(self, browser: Browser, user: str) -> None:
        self.submit(browser, "/", {"pma_username": user, "pma_password": "unused", "server": "1"}).expect(302)
        self.user(browser)

    def log_out(self, browser: Browser) -> None:
        self.submit(browser, "/logout", {}).expect(302)

    def user(self, browser: Browser) -> str | None:
        page = browser.send("GET /index.php?route=/server/sql").expect(200)
        if 'name="pma_password"' in page.text:
            return None
        name = re.search(r'\buser:"(\w+)"', page.text)
        if not name:
            # Its page for an error of the store has the status 200.
            raise journey.PageError(page)
        return name[1]


def try_out(site: Site) -> None:
    admin = defaults.check_logouts(site, Admin)
    with site.check("doctor reports a session that is too large"):
        assert "session_data_max_bytes" not in site.doctor()
        admin.submit(
            admin.log_in("ada"), "/import", {"sql_query": f"SELECT 1 AS one /* {secrets.token_hex(40_000)} */"}
        )
        until("doctor reports it", lambda: "session_data_max_bytes" in site.doctor())
    defaults.check_failover(site, Admin)
