"""Shaarli, which sets a remember-me cookie at every login, so a revocation doesn't log the browser out."""

from __future__ import annotations

import hashlib
import json
import secrets

from tried import install, journey, php, suggested
from tried.journey import Browser, FormApplication
from tried.site import Site, Store
from wire import until

PASSWORD, SALT = secrets.token_hex(8), secrets.token_hex(8)


class Shaarli(FormApplication):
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
        self.server = php.serve(site, root, "usr/share/shaarli", ["mbstring", "intl"], options, first_page="/login")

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


def try_out(site: Site) -> None:
    shaarli = Shaarli(site, php.behind_haproxy(site))
    user = shaarli.account
    suggested.configure(site, shaarli)
    with site.check("the session cookie alone is invalid after each logout and revocation with requests in flight"):
        for end in (shaarli.log_out, lambda _: site.operate("session", "revoke", "--user", user)):
            for _ in range(suggested.ROUNDS):
                suggested.end_during_requests(site, shaarli, end)
    site.expect_quiet_doctor()
    journey.kill_each_node(site, shaarli, user)
    with site.check("the remember-me cookie undoes a revocation, and doctor reports it"):
        browser = Browser(shaarli.server)
        shaarli.submit_login(browser, user)
        site.operate("session", "revoke", "--user", user)
        until("doctor reports the login", lambda: shaarli.user(browser) and "login_returned" in site.findings())
    journey.compare_with_redis(site, Shaarli(site, site.redis), user, suggested.ROUNDS)
