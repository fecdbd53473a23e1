"""Roundcube with SQLite, and a mock of an IMAP server that takes each password."""

import re
import shutil
import sqlite3
from contextlib import closing
from socketserver import StreamRequestHandler

from tried import defaults, install, php
from tried.journey import Application, Browser
from tried.site import Site, Store

SETTINGS = """<?php
$config = [
    'db_dsnw' => 'sqlite:///{folder}/db',
    'imap_host' => '127.0.0.1:{imap_port}',
    'temp_dir' => '{folder}',
    'log_driver' => 'stdout',
    'session_storage' => 'redis',
    'redis_hosts' => ['{host}'],
];
"""


class Mailbox(StreamRequestHandler):
    def handle(self) -> None:
        self.wfile.write(b"* OK [CAPABILITY IMAP4rev1] ready\r\n")
        for line in self.rfile:
            tag, command, *_ = line.split()
            data = {b"LIST": b'* LIST () "/" INBOX\r\n', b"LOGOUT": b"* BYE\r\n"}.get(command, b"")
            self.wfile.write(data + tag + b" OK done\r\n")


class Roundcube(Application):
    # Its logout reuses the key, and its requests read the key again just before they save.
    reread_undoes_logout = True
    other_accounts, hides_failed_saves = ("bea",), True

    def __init__(self, site: Site, store: Store) -> None:
        root = install.from_debian("roundcube-core", "roundcube-sqlite3", "dbconfig-no-thanks")
        port, password = php.port_and_password(store)
        pages, folder = "usr/share/roundcube", site.folder / f"roundcube-{port}"
        folder.mkdir()
        with closing(sqlite3.connect(folder / "db")) as database:
            database.executescript((root / pages / "SQL/sqlite.initial.sql").read_text())
        shutil.copy(root / "etc/roundcube/defaults.inc.php", folder)
        host = f"127.0.0.1:{port}:0" + (f":{password}" if password else "")
        imap_port = site.listen(Mailbox)
        (folder / "config.inc.php").write_text(SETTINGS.format(folder=folder, imap_port=imap_port, host=host))
        paths = folder / "paths.php"
        paths.write_text(f"<?php define('INSTALL_PATH', '{root / pages}/'); define('RCMAIL_CONFIG_DIR', '{folder}');")
        self.server = php.serve(site, root, pages, {"auto_prepend_file": str(paths)})
        self._users: list[str] = []

    def _token(self, browser: Browser, path: str) -> str:
        page = browser.send(f"GET {path}").expect(200)
        token = re.search(r'"request_token":"(\w+)"', page.text)
        assert token, page
        return token[1]

    def submit_login(self, browser: Browser, user: str) -> None:
        form = {"_task": "login", "_action": "login", "_user": user, "_pass": "unused"}
        browser.submit("/?_task=login", {**form, "_token": self._token(browser, "/")}).expect(302)
        if user not in self._users:
            self._users.append(user)

    def log_out(self, browser: Browser) -> None:
        browser.send(f"GET /?_task=logout&_token={self._token(browser, '/?_task=settings')}").expect(200)

    def user(self, browser: Browser) -> str | None:
        page = browser.send("GET /?_task=settings&_action=identities").expect(200)
        if 'name="_pass"' in page.text:
            return None
        name = re.search(r"(\w+)@127\.0\.0\.1", page.text)
        assert name, page
        return name[1]

    def user_id(self, user: str) -> str:
        return str(self._users.index(user) + 1)


def try_out(site: Site) -> None:
    defaults.try_out(site, Roundcube)
