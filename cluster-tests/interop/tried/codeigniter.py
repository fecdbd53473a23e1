"""CodeIgniter 3 with its Redis driver, which moves a session to a new ID periodically and keeps the old key."""

import shutil

from tried import defaults, install, php
from tried.journey import Application, Browser
from tried.site import Site, Store
from wire import until

SETTINGS = """
$config['sess_driver'] = 'redis';
$config['sess_save_path'] = '{address}';
$config['sess_time_to_update'] = (int) ($_GET['update_after'] ?? 300);
"""
CONTROLLER = """<?php
#[AllowDynamicProperties]
class Welcome extends CI_Controller {
    public function __construct() { parent::__construct(); $this->load->library('session'); }
    public function index() { $this->session->seen = microtime(true); echo $this->session->user_id; }
    public function login() { $this->session->sess_regenerate(true); $this->session->user_id = $_POST['user']; }
    public function rotate() { $this->session->sess_regenerate(); }
    public function logout() { $this->session->sess_destroy(); }
}
"""


class CodeIgniter(Application):
    other_accounts, locks_sessions = ("bea",), True
    slow_page = "/index.php"

    def __init__(self, site: Site, store: Store) -> None:
        root = install.from_debian("php-cli", unstable="php-codeigniter-framework")
        pages = shutil.copytree(root / "usr/share/php-codeigniter-framework", site.new_folder() / "shop")
        index = pages / "index.php"
        text = index.read_text().replace("/usr/share/php-codeigniter-framework", str(pages))
        index.write_text(text.replace(": 'development'", ": 'production'"))
        port, password = php.port_and_password(store)
        with (pages / "application/config/config.php").open("a") as file:
            file.write(SETTINGS.format(address=f"tcp://127.0.0.1:{port}" + (f"?auth={password}" if password else "")))
        (pages / "application/controllers/Welcome.php").write_text(CONTROLLER)
        self.server = php.serve(site, root, str(pages), {})

    def submit_login(self, browser: Browser, user: str) -> None:
        browser.submit("/index.php/welcome/login", {"user": user}).expect(200)

    def log_out(self, browser: Browser) -> None:
        browser.open("/index.php/welcome/logout").expect(200)

    def change_id(self, browser: Browser) -> bool:
        """Opens a page as if five minutes had passed, and returns whether the ID changed."""
        before = browser.cookies["ci_session"]
        browser.open("/index.php?update_after=1").expect(200)
        return browser.cookies["ci_session"] != before

    def open_slow_page(self, browser: Browser) -> None:
        browser.open(self.slow_page)

    def user(self, browser: Browser) -> str | None:
        return browser.open("/index.php").expect(200).text or None


def try_out(site: Site) -> None:
    shop = defaults.check_logouts(site, CodeIgniter)
    with site.check("the session's earlier IDs outlast a logout, as with Redis, but not a revocation"):
        browser, earlier = shop.log_in("ada"), []
        for _ in range(2):
            earlier.append(browser.copy())
            until("the ID changes", lambda: shop.change_id(browser))
        shop.log_out(browser)
        assert [shop.user(tab) for tab in (*earlier, browser)] == ["ada", "ada", None]
        defaults.revoke(site, shop)
        assert [shop.user(tab) for tab in earlier] == [None, None]
    with site.check("a revocation holds against a slow request that changes the ID"):
        shop.slow_page = "/index.php/welcome/rotate"
        defaults.expect_revocation_to_hold(site, shop)
    defaults.check_failover(site, CodeIgniter)
