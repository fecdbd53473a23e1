"""Spring Boot 4, configured as in docs/use/spring.md. clients/suite/spring.py has the more detailed checks."""

import spring
from tried import defaults, journey, relay
from tried.journey import Application, Browser
from tried.site import Site


class SpringBoot(Application):
    other_accounts, pauses_in = ("bea",), "warehouse"

    def __init__(self, site: Site) -> None:
        spring.build(site.folder)
        warehouse = spring.serve(next(site.ports), site.cleanup, lambda *_: relay.pause(site, "warehouse"))
        self.server = spring.launch(site, "remember-session", {"SHOP_WAREHOUSE": warehouse})
        self.server.wait_for("/login", 200)

    def submit_login(self, browser: Browser, user: str) -> None:
        fields = {"username": user, "password": spring.PASSWORD, "remember-me": "on"}
        browser.submit("/login", {**fields, **browser.hidden_field("/login", "_csrf")}).expect(302)

    def log_out(self, browser: Browser) -> None:
        browser.submit("/logout", browser.hidden_field("/logout", "_csrf")).expect(302)

    def open_slow_page(self, browser: Browser) -> None:
        browser.send("GET /items/lamp")

    def user(self, browser: Browser) -> str | None:
        page = browser.send("GET /me")
        return None if page.status == 302 else page.expect(200).text


def try_out(site: Site) -> None:
    application = defaults.check_logouts(site, lambda *_: SpringBoot(site))
    journey.log_out_during_requests(site, application, "ada", 10)
    journey.revoke_during_requests(site, application, "ada", "bea", 10)
    site.expect_quiet_doctor()
    journey.kill_each_node(site, application, "ada")
