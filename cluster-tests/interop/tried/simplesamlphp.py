"""SimpleSAMLphp, which keeps its session ID after a logout and saves each session over a new connection."""

import secrets

from tried import defaults, install, php
from tried.journey import Application, Browser, find
from tried.site import Site, Store

PASSWORD = secrets.token_hex(8)
STATUS = "/module.php/core/authenticate.php?as=staff"
SETTINGS = """<?php
require_once 'Predis/Autoloader.php';
Predis\\Autoloader::register();
$config = [
    'baseurlpath' => '/',
    'secretsalt' => '{salt}',
    'tempdir' => '{folder}',
    'timezone' => 'UTC',
    'logging.handler' => 'errorlog',
    'admin.checkforupdates' => false,
    'module.enable' => ['exampleauth' => true],
    'session.cookie.secure' => false,
    'store.type' => 'redis',
    'store.redis.host' => '127.0.0.1',
    'store.redis.port' => {port},
    'store.redis.password' => '{password}',
];
"""
ACCOUNTS = "<?php $config = ['staff' => ['exampleauth:UserPass', '{user}:{password}' => ['uid' => ['{user}']]]];"


class SimpleSaml(Application):
    user_field = "authData.*.Attributes.uid.0"
    keeps_session_id = hides_failed_saves = True

    def __init__(self, site: Site, store: Store) -> None:
        root = php.relocate(install.from_debian("simplesamlphp", "php-predis", "php-xml", "php-mbstring"))
        folder, (port, password) = site.new_folder(), php.port_and_password(store)
        text = SETTINGS.format(salt=secrets.token_hex(16), folder=folder, port=port, password=password or "")
        (folder / "config.php").write_text(text)
        (folder / "authsources.php").write_text(ACCOUNTS.format(user=self.account, password=PASSWORD))
        pages, settings = "usr/share/simplesamlphp/www", {"SIMPLESAMLPHP_CONFIG_DIR": str(folder)}
        self.server = php.serve(site, root, pages, {}, settings, "/resources/script.js")

    def submit_login(self, browser: Browser, user: str) -> None:
        form = {"username": user, "password": PASSWORD, **browser.hidden_field(STATUS, "AuthState")}
        browser.submit("/module.php/core/loginuserpass.php", form).expect(303)

    def log_out(self, browser: Browser) -> None:
        browser.open(f"{STATUS}&logout").expect(200)

    def user(self, browser: Browser) -> str | None:
        page = browser.send(f"GET {STATUS}")
        return None if "loginuserpass" in page.headers.get("location", "") else find(r'attrvalue">(\w+)', page)


def try_out(site: Site) -> None:
    defaults.try_out(site, SimpleSaml)
