"""PHP's `rediscluster` session handler over TLS, with the php.ini from docs/use/redis-clients.md."""

import re

from servers import ROOT, run
from tried import journey, manual
from tried.journey import Application, Browser
from tried.site import Site


class PlainPhp(Application):
    def __init__(self, site: Site, ca_file: str, expected_status: int = 200) -> None:
        settings = manual.block_with("stream[cafile]").replace("/etc/php/curfew-ca.pem", str(site.folder / ca_file))
        for number, address in enumerate(re.findall(r"Redis at (\S+) responds", site.doctor()), 1):
            settings = settings.replace(f"node-{number}:7406", address)
        assert ":7406&" not in settings, "doctor didn't list all three nodes"
        port = next(site.ports)
        ini = site.folder / f"php-{port}.ini"
        settings = settings.replace("cfk_...", site.variables["CURFEW_API_KEY"])
        ini.write_text(f"{settings}display_errors = 0\nlog_errors = 1\n")
        script = ROOT / "cluster-tests/interop/applications/php.php"
        command = ["php", "-c", str(ini), "-S", f"127.0.0.1:{port}", str(script)]
        self.server = site.launch_with_workers(command, {"PHP_CLI_SERVER_WORKERS": "4"}, port)
        self.server.wait_for("/", expected_status)

    def submit_login(self, browser: Browser, user: str) -> None:
        browser.send(f"GET /login?user={user}").expect(200)

    def log_out(self, browser: Browser) -> None:
        browser.send("GET /logout").expect(200)

    def user(self, browser: Browser) -> str | None:
        return browser.send("GET /").expect(200).text.partition("user=")[2] or None


def try_out(site: Site) -> None:
    application = PlainPhp(site, site.variables["CURFEW_CA_FILE"])
    journey.see_user(site, application, "ada")
    journey.log_out_during_requests(site, application, "ada", 5)
    journey.revoke_during_requests(site, application, "ada", "bea", 5)
    journey.kill_each_node(site, application, "ada")
    with site.check("PHP rejects the nodes' certificates if it trusts a different CA"):
        key = ["-newkey", "ed25519", "-nodes", "-keyout", "other.key"]
        run(["openssl", "req", "-x509", *key, "-subj", "/CN=other", "-out", "other.pem"], site.folder)
        assert "certificate verify failed" in PlainPhp(site, "other.pem", 500).server.log
