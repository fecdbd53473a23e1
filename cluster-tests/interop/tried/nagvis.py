"""NagVis with its built-in demo backend. It keeps the same session ID across logins and logouts."""

from tried import defaults, install, php
from tried.journey import Application, Browser, find
from tried.site import Site, Store

PAGE = "/share/frontend/nagvis-js/index.php"
SETTINGS = """\
[paths]
base="{root}/usr/share/nagvis/"
htmlbase="/share"
[defaults]
backend="demo"
[backend_demo]
backendtype="Test"
"""


class NagVis(Application):
    user_field = "authCredentials.userId"
    keeps_session_id = True
    account = "admin"

    def __init__(self, site: Site, store: Store) -> None:
        root = php.relocate(install.from_debian("php-sqlite3", unstable="nagvis"))
        (root / "etc/nagvis/nagvis.ini.php").write_text(SETTINGS.format(root=root))
        (root / "usr/share/nagvis/share/var").mkdir(exist_ok=True)
        pages, first_page = "usr/share/nagvis", "/share/frontend/nagvis-js/js/nagvis.js"
        self.server = php.serve(site, root, pages, php.session_options(store), first_page=first_page)

    def submit_login(self, browser: Browser, user: str) -> None:
        browser.open(PAGE).expect(200)
        browser.submit(PAGE, {"_username": user, "_password": "admin"}).expect(302)

    def log_out(self, browser: Browser) -> None:
        browser.open("/share/server/core/ajax_handler.php?mod=Auth&act=logout").expect(200)
        browser.open(PAGE).expect(200)

    def user(self, browser: Browser) -> str | None:
        page = browser.open(PAGE)
        return None if 'name="_password"' in page.text else find(r"Logged in: (\w+)", page)

    def user_id(self, user: str) -> str:
        return "1"


def try_out(site: Site) -> None:
    defaults.try_out(site, NagVis)
