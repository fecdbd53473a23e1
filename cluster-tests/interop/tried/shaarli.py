"""Shaarli, which sets a remember-me cookie at every login, so a revocation doesn't log the browser out."""

import hashlib
import json
import secrets
from contextlib import suppress

from tried import defaults, install, php
from tried.journey import Application, Browser, PageError
from tried.site import Site, Store
from wire import until

PASSWORD, SALT = secrets.token_hex(8), secrets.token_hex(8)


class Shaarli(Application):
    def __init__(self, site: Site, store: Store) -> None:
        root = php.relocate(install.from_debian("shaarli"))
        hashed = hashlib.sha1(f"{PASSWORD}{self.account}{SALT}".encode()).hexdigest()
        settings = {
            "credentials": {"login": self.account, "salt": SALT, "hash": hashed},
            "updates": {"check_updates": False},
            "thumbnails": {"mode": "none"},
        }
        (root / "var/lib/shaarli/data/config.json.php").write_text(f"<?php /*\n{json.dumps(settings)}\n*/ ?>")
        # PHP's web server would otherwise finish the response before the session is saved.
        save = site.new_folder() / "save.php"
        save.write_text("<?php session_write_close();")
        options = {**php.session_options(store), "output_buffering": "On", "auto_append_file": str(save)}
        self.server = php.serve(site, root, "usr/share/shaarli", options, first_page="/login")

    def submit_login(self, browser: Browser, user: str) -> None:
        form = {"login": user, "password": PASSWORD, **browser.hidden_field("/login", "token")}
        browser.submit("/login", form).expect(302)
        # Only the next page adds the user to the session.
        browser.open("/").expect(200)

    def log_in(self, user: str) -> Browser:
        """Returns a browser without the remember-me cookie."""
        browser = super().log_in(user)
        del browser.cookies["shaarli_staySignedIn"]
        return browser

    def log_out(self, browser: Browser) -> None:
        browser.open("/admin/logout").expect(200)

    def user(self, browser: Browser) -> str | None:
        return self.account if "/admin/logout" in browser.send("GET /").expect(200).text else None


def is_logged_in(shaarli: Shaarli, browser: Browser) -> bool:
    with suppress(PageError):
        return shaarli.user(browser) is not None
    return False


def try_out(site: Site) -> None:
    shaarli = defaults.check_logouts(site, Shaarli)
    with site.check("the remember-me cookie undoes a revocation"):
        browser = Browser(shaarli.server)
        shaarli.submit_login(browser, shaarli.account)
        defaults.revoke(site, shaarli)
        until("the user is logged in again", lambda: is_logged_in(shaarli, browser))
    defaults.check_failover(site, Shaarli)
