"""The app.js from docs/getting-started.md, with the packages that the page installs."""

import re
import secrets
import shutil

from servers import ROOT, run
from tried import install, journey
from tried.journey import Application, Browser
from tried.site import Site


class Example(Application):
    def __init__(self, site: Site) -> None:
        guide = (ROOT / "docs/getting-started.md").read_text()
        commands = re.findall(r"^npm (?:install express|pkg set).*", guide, re.MULTILINE)
        # Without a package.json, npm would install into a folder above.
        script = " && ".join(["echo {} > package.json", *commands])
        folder = install.once("readme", commands, lambda it: run(["sh", "-c", script], it))
        program, port = shutil.copy(ROOT / "clients/examples/app.js", folder), next(site.ports)
        settings = {"COOKIE_SECRET": secrets.token_hex(32), "PORT": str(port)}
        self.server = site.launch(["node", "--env-file=shop.env", program], settings, port)
        self.server.wait_for("/", 200)

    def submit_login(self, browser: Browser, user: str) -> None:
        browser.submit("/login", {}).expect(303)

    def log_out(self, browser: Browser) -> None:
        browser.submit("/logout", {}).expect(303)

    def user(self, browser: Browser) -> str | None:
        return "ada" if "Hello ada" in browser.send("GET /").expect(200).text else None


def try_out(site: Site) -> None:
    example = Example(site)
    journey.see_user(site, example, "ada")
    journey.kill_each_node(site, example, "ada")
    journey.log_out_during_requests(site, example, "ada", 2)
