"""phpMyAdmin with the session handler of phpredis, and a MariaDB that takes each password."""

from __future__ import annotations

import re
import secrets
from pathlib import Path

from tried import install, journey, php
from tried.journey import Application, Browser
from tried.site import Site, Store
from wire import Response, until

PAGES = "usr/share/phpmyadmin"
SETTINGS = """<?php
$cfg['blowfish_secret'] = '{secret}';
$cfg['Servers'][1] = ['host' => 'localhost', 'socket' => '{folder}/mariadb.socket'];
$cfg['TempDir'] = '{folder}';
$cfg['VersionCheck'] = false;
$cfg['SendErrorReports'] = 'never';
"""


def start_mariadb(site: Site, root: Path) -> None:
    data = site.folder / "mariadb"
    data.mkdir()
    options = [f"--basedir={root}/usr", f"--datadir={data}", f"--socket={site.folder}/mariadb.socket", "--user=root"]
    options += ["--skip-networking", "--skip-grant-tables", "--skip-innodb", "--default-storage-engine=Aria"]
    libraries = {"LD_LIBRARY_PATH": ":".join(str(it) for it in root.glob("**/lib/*-linux-gnu"))}
    server = site.launch([root / "usr/sbin/mariadbd", "--no-defaults", *options], libraries, next(site.ports))
    until("MariaDB has started", lambda: "ready for connections" in server.log)


class Admin(Application):
    def __init__(self, site: Site, store: Store, root: Path) -> None:
        # Debian's package has the path of its settings in this file.
        paths, settings = root / PAGES / "libraries/vendor_config.php", site.folder / "config.inc.php"
        paths.write_text(re.sub(r"('configFile' => ).*", rf"\1'{settings}',", paths.read_text()))
        settings.write_text(SETTINGS.format(secret=secrets.token_hex(16), folder=site.folder))
        self.server = php.serve(site, root, PAGES, ["mysqlnd", "mysqli"], php.session_options(store))

    def submit(self, browser: Browser, route: str, fields: dict[str, str]) -> Response:
        page = browser.send("GET /index.php?route=/server/sql").expect(200)
        hidden = dict(re.findall(r'name="(token|set_session)" value="(\w+)"', page.text))
        return browser.submit(f"/index.php?route={route}", {**hidden, **fields})

    def log_in(self, user: str) -> Browser:
        browser = Browser(self.server)
        self.submit(browser, "/", {"pma_username": user, "pma_password": "unused", "server": "1"}).expect(302)
        assert self.user(browser) == user
        return browser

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
    root = install.from_debian("phpmyadmin", "mariadb-server-core", "dbconfig-no-thanks")
    php.link_installed_libraries(root)
    start_mariadb(site, root)
    admin = Admin(site, php.behind_haproxy(site), root)
    browser = admin.log_in("ada")
    site.doctor()
    site.fields()
    with site.check("revoke --user misses the session, and says so"):
        assert "0 with a user" in site.operate("session", "revoke", "--user", "ada")
        assert admin.user(browser) == "ada"
    with site.check("doctor reports a session that is too large"):
        assert "session_data_max_bytes" not in site.doctor()
        admin.submit(browser, "/import", {"sql_query": f"SELECT 1 AS one /* {secrets.token_hex(40_000)} */"})
        until("doctor reports it", lambda: "session_data_max_bytes" in site.doctor())
    journey.kill_each_node(site, admin, "bea")
    journey.log_out_during_requests(site, admin, "cai", 5)
    with site.check("the cookie is dead after each of 5 times revoke --application during requests"):
        revoke = ("session", "revoke", "--application", "shop", "--yes")
        survivors = journey.count_survivors(admin, "eva", lambda _: site.operate(*revoke), 5)
        assert not survivors, f"{survivors} cookies still work"
    site.doctor()
    journey.compare_with_redis(site, Admin(site, site.redis, root), "dan", 5)
