"""Spring Boot 4, configured as in docs/use/spring.md. clients/suite/spring.py has the more detailed checks."""

from __future__ import annotations

import spring
from tried import journey
from tried.journey import Application, Browser
from tried.site import Site


class SpringBoot(Application):
    def __init__(self, site: Site) -> None:
        spring.build(site.folder)
        self.server = spring.launch(site, "curfew,remember-session", {"SHOP_WAREHOUSE": ""})
        self.server.wait_for("/login", 200)

    def log_in(self, user: str) -> Browser:
        browser = Browser(self.server)
        fields = {"username": user, "password": spring.PASSWORD, "remember-me": "on"}
        browser.submit("/login", {**fields, **browser.hidden_field("/login", "_csrf")}).expect(302)
        return browser

    def log_out(self, browser: Browser) -> None:
        browser.submit("/logout", browser.hidden_field("/logout", "_csrf")).expect(302)

    def user(self, browser: Browser) -> str | None:
        page = browser.send("GET /me")
        return None if page.status == 302 else page.expect(200).text


def try_out(site: Site) -> None:
    application = SpringBoot(site)
    journey.see_user(site, application, "ada")
    journey.log_out_during_requests(site, application, "ada", 10)
    journey.revoke_during_requests(site, application, "ada", "bea", 10)
    site.expect_quiet_doctor()
    journey.kill_each_node(site, application, "ada")
