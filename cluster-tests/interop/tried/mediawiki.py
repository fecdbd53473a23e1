"""MediaWiki with SQLite, and `RedisBagOStuff` as the cache of its sessions."""

from __future__ import annotations

import re
import secrets

from servers import run
from tried import install, journey, php, suggested
from tried.journey import Application, Browser
from tried.site import Site, Store

PASSWORD = secrets.token_hex(8)
USERS = ["Ada", "Bea", "Cai"]
SETTINGS = """
$wgObjectCaches['redis'] = ['class' => 'RedisBagOStuff', 'servers' => ['127.0.0.1:{port}'], 'password' => {password}];
$wgSessionCacheType = 'redis';
$wgServer = WebRequest::detectServer();
$wgCacheDirectory = '{folder}';
$wgJobRunRate = 0;
$wgPasswordAttemptThrottle = [];
"""


class Wiki(Application):
    def __init__(self, site: Site, store: Store) -> None:
        root = install.mend_links(install.from_debian("mediawiki", "php-sqlite3"))
        port, password = php.port_and_password(store)
        pages, folder = "usr/share/mediawiki", site.folder / f"mediawiki-{port}"
        folder.mkdir()
        file = folder / "LocalSettings.php"
        settings = {"MW_INSTALL_PATH": str(root / pages), "MW_CONFIG_FILE": str(file)}

        def maintain(script: str, *arguments: str) -> None:
            command = ["php", *php.load(root, ["pdo_sqlite"]), f"{root}/{pages}/maintenance/{script}.php"]
            run([*command, *arguments], folder, settings)

        places = [f"--dbpath={folder}", f"--confpath={folder}", "--scriptpath="]
        maintain("install", "--dbtype=sqlite", *places, "--skins=Vector", f"--pass={PASSWORD}", "Shop", "Admin")
        own = SETTINGS.format(port=port, password=repr(password) if password else "null", folder=folder)
        file.write_text(file.read_text() + own)
        for user in USERS:
            maintain("createAndPromote", user, PASSWORD)
        self.server = php.serve(site, root, pages, ["pdo_sqlite"], {}, settings, "/api.php?action=query&format=json")

    def log_in(self, user: str, remember: bool = False, browser: Browser | None = None) -> Browser:
        browser, path = browser or Browser(self.server), "/index.php?title=Special:UserLogin"
        form = {"wpName": user, "wpPassword": PASSWORD, "authAction": "login", "wpEditToken": "+\\"}
        form |= {"wpRemember": "1"} if remember else {}
        browser.submit(path, {**form, **browser.hidden_field(path, "wpLoginToken")}).expect(302)
        # The first use saves the secret of the tokens. A request that runs meanwhile could overwrite it.
        self._token(browser)
        return browser

    def _token(self, browser: Browser) -> str:
        response = browser.send("GET /api.php?action=query&meta=tokens&format=json")
        return str(response.json["query"]["tokens"]["csrftoken"])

    def log_out(self, browser: Browser) -> None:
        response = browser.submit("/api.php?action=logout&format=json", {"token": self._token(browser)})
        assert response.json == {}, response.text

    def user(self, browser: Browser) -> str | None:
        page = browser.send("GET /index.php?title=Special:BlankPage").expect(200)
        name = re.search(r'"wgUserName":(?:null|"(\w+)")', page.text)
        assert name, page
        return name[1]


def try_out(site: Site) -> None:
    wiki = Wiki(site, php.behind_haproxy(site))
    wiki.log_in("Cai")
    with site.check("doctor says that Curfew sees no user"):
        assert "[users_not_seen]" in site.doctor()
    with site.check("fields proposes the field of the user"):
        proposal = site.fields()
        assert "--user metadata.user" in proposal, proposal
    site.fields("--user", "metadata.userName")
    journey.see_user(site, wiki, "Ada")
    suggested.set_quarantine(site)
    journey.kill_each_node(site, wiki, "Bea")
    journey.log_out_during_requests(site, wiki, "Cai", 5)
    journey.revoke_during_requests(site, wiki, "Ada", "Bea", 5)
    with site.check("a browser with a revoked cookie can log in again"):
        browser = wiki.log_in("Ada")
        site.operate("session", "revoke", "--user", "Ada")
        assert wiki.user(wiki.log_in("Ada", browser=browser.copy())) == "Ada"
        assert wiki.user(browser) is None
    journey.return_by_remember_me(site, wiki, "Ada", wiki.log_in("Ada", remember=True), "my_wikiToken")
    site.expect_quiet_doctor()
    journey.compare_with_redis(site, Wiki(site, site.redis), "Ada", 5)
