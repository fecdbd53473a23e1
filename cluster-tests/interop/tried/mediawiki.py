"""MediaWiki with SQLite, and `RedisBagOStuff` as the cache of its sessions."""

import re
import secrets

from servers import run
from tried import defaults, install, journey, php
from tried.journey import Application, Browser
from tried.site import Site, Store

PASSWORD = secrets.token_hex(8)
USERS = ["Ada", "Bea"]
SETTINGS = """
$wgObjectCaches['redis'] = ['class' => 'RedisBagOStuff', 'servers' => ['127.0.0.1:{port}'], 'password' => {password}];
$wgObjectCaches['redis']['readTimeout'] = 30;
$wgSessionCacheType = 'redis';
$wgServer = WebRequest::detectServer();
$wgCacheDirectory = '{folder}';
$wgJobRunRate = 0;
$wgPasswordAttemptThrottle = [];
"""


class Wiki(Application):
    user_field = "metadata.userName"
    account, other_accounts = "Ada", ("Bea",)

    def __init__(self, site: Site, store: Store) -> None:
        root = install.mend_links(install.from_debian("mediawiki", "php-sqlite3"))
        port, password = php.port_and_password(store)
        pages, folder = "usr/share/mediawiki", site.folder / f"mediawiki-{port}"
        folder.mkdir()
        file = folder / "LocalSettings.php"
        settings = {"MW_INSTALL_PATH": str(root / pages), "MW_CONFIG_FILE": str(file)}

        def maintain(script: str, *arguments: str) -> None:
            command = [*php.interpreter(root), f"{root}/{pages}/maintenance/{script}.php"]
            run([*command, *arguments], folder, settings)

        places = [f"--dbpath={folder}", f"--confpath={folder}", "--scriptpath="]
        maintain("install", "--dbtype=sqlite", *places, "--skins=Vector", f"--pass={PASSWORD}", "Shop", "Admin")
        own = SETTINGS.format(port=port, password=repr(password) if password else "null", folder=folder)
        file.write_text(file.read_text() + own)
        for user in USERS:
            maintain("createAndPromote", user, PASSWORD)
        self.server = php.serve(site, root, pages, {}, settings, "/api.php?action=query&format=json")

    def submit_login(self, browser: Browser, user: str, remember: bool = False) -> None:
        path = "/index.php?title=Special:UserLogin"
        form = {"wpName": user, "wpPassword": PASSWORD, "authAction": "login", "wpEditToken": "+\\"}
        form |= {"wpRemember": "1"} if remember else {}
        browser.submit(path, {**form, **browser.hidden_field(path, "wpLoginToken")}).expect(302)
        # The first use saves the secret of the tokens. A request that runs meanwhile could overwrite it.
        self._token(browser)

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
    wiki = defaults.check_logouts(site, Wiki)
    browser = Browser(wiki.server)
    wiki.submit_login(browser, wiki.account, remember=True)
    journey.return_by_remember_me(site, wiki, browser, "my_wikiToken")
    site.expect_quiet_doctor()
    defaults.check_failover(site, Wiki)
