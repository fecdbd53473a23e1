"""Kanboard with SQLite and Predis. It enables strict mode, in which phpredis logs users out when a node fails."""

from tried import defaults, install, php
from tried.journey import Application, Browser, find
from tried.site import Site, Store

LIBRARIES = """
php-sqlite3 php-xml php-gd php-mbstring php-christianriesen-otp composer php-eluceo-ical php-parsedown
php-gregwar-captcha php-matthiasmullie-minify php-pimple php-swiftmailer php-symfony-event-dispatcher
"""
LOGIN = "/?controller=AuthController&action=login"
PROFILE = "/?controller=UserViewController&action=show"
SETTINGS = """<?php
define('SESSION_HANDLER', 'php');
require '{predis}/usr/share/php/Predis/Autoloader.php';
Predis\\Autoloader::register();
$client = new Predis\\Client(getenv('REDIS_URL'), ['prefix' => 'PHPREDIS_SESSION:']);
(new Predis\\Session\\Handler($client))->register();
"""


class Kanboard(Application):
    user_field = "user.id"
    account = "admin"

    def __init__(self, site: Site, store: Store) -> None:
        root = php.relocate(install.from_debian(*LIBRARIES.split(), unstable="kanboard"))
        (root / "etc/kanboard/config.php").write_text(SETTINGS.format(predis=install.from_debian("php-predis")))
        settings = {**store, "DATA_DIR": str(site.new_folder())}
        self.server = php.serve(site, root, "usr/share/kanboard", {}, settings, LOGIN)

    def submit_login(self, browser: Browser, user: str) -> None:
        form = {"username": user, "password": "admin", **browser.hidden_field(LOGIN, "csrf_token")}
        browser.submit("/?controller=AuthController&action=check", form).expect(302)

    def log_out(self, browser: Browser) -> None:
        browser.open(find(r'href="([^"]*logout[^"]*)"', browser.open(PROFILE))).expect(200)

    def user(self, browser: Browser) -> str | None:
        page = browser.send(f"GET {PROFILE}")
        return None if "login" in page.headers.get("location", "") else find(r"Login: <strong>(\w+)", page)

    def user_id(self, user: str) -> str:
        return "1"


def try_out(site: Site) -> None:
    defaults.try_out(site, Kanboard)
