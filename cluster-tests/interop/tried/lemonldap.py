"""The portal of LemonLDAP::NG, with its users for demonstrations, and Apache::Session::Browseable::Redis."""

import json
import re
from collections.abc import Mapping
from pathlib import Path

from servers import Server
from tried import defaults, install, php, relay
from tried.journey import Application, Browser
from tried.site import Site, Store
from wire import until

PACKAGES = [
    "liblemonldap-ng-portal-perl",
    "libapache-session-browseable-perl",
    "libredis-perl",
    "libplack-perl",
    "starman",
    "libgd-securityimage-perl",
    "libimage-magick-perl",
]
LOGGED_OUT = 'trmsg="47"'


def start_portal(site: Site, root: Path, own_settings: Mapping[str, object], workers: int) -> Server:
    port = next(site.ports)
    folder = site.folder / f"lemonldap-{port}"
    for name in ("conf", "cache", "sessions/lock", "psessions/lock", "notifications"):
        (folder / name).mkdir(parents=True)

    def moved(file: str) -> str:
        text = re.sub("/var/lib/lemonldap-ng|/var/cache/lemonldap-ng", str(folder), (root / file).read_text())
        return text.replace("/usr/share/lemonldap-ng", f"{root}/usr/share/lemonldap-ng")

    settings = json.loads(moved("var/lib/lemonldap-ng/conf/lmConf-1.json"))
    settings["portal"] = f"http://127.0.0.1:{port}/"
    settings["locationRules"]["127.0.0.1"] = {"default": "accept"}
    # These pages need the libraries for mail.
    settings |= {"registerDB": "Null", "portalDisplayResetPassword": 0, **own_settings}
    (folder / "conf/lmConf-1.json").write_text(json.dumps(settings))
    (folder / "lemonldap-ng.ini").write_text(moved("etc/lemonldap-ng/lemonldap-ng.ini"))

    libraries = [root / "usr/share/perl5", *root.glob("usr/lib/*/perl5/*")]
    variables = {"PERL5LIB": ":".join(map(str, libraries)), "LLNG_DEFAULTCONFFILE": f"{folder}/lemonldap-ng.ini"}
    variables["LLNG_DEFAULTLOGGER"] = "Lemonldap::NG::Common::Logger::Std"
    variables["LD_LIBRARY_PATH"] = ":".join(map(str, root.glob("usr/lib/*-linux-gnu")))
    page = root / "usr/share/lemonldap-ng/portal/htdocs/index.psgi"
    command: list[str | Path] = ["perl", root / "usr/bin/starman", "--listen", f"127.0.0.1:{port}"]
    server = site.launch_with_workers([*command, f"--workers={workers}", "--preload-app", page], variables, port)
    server.wait_for("/", 200)
    return server


class Portal(Application):
    account, other_accounts = "dwho", ("rtyler",)

    def __init__(self, site: Site, store: Store, index: str = "", has_cache: bool = False) -> None:
        store_port, password = php.port_and_password(store)
        options = {"server": f"127.0.0.1:{store_port}", "Index": index, **({"password": password} if password else {})}
        settings: dict[str, object] = {"globalStorage": "Apache::Session::Browseable::Redis"}
        settings["globalStorageOptions"] = options
        if not has_cache:
            settings |= {"localSessionStorage": "", "handlerInternalCache": 0}
        # Each worker has a separate cache, so every page hits the same cache only with a single worker.
        self.server = start_portal(site, install.from_debian(*PACKAGES), settings, 1 if has_cache else 4)

    def submit_login(self, browser: Browser, user: str) -> None:
        browser.submit("/", {"user": user, "password": user, **browser.hidden_field("/", "token")}).expect(302)

    def log_out(self, browser: Browser) -> None:
        # The portal waits five seconds for its store. After that, it keeps the session and shows an error.
        until("the portal confirms the logout", lambda: LOGGED_OUT in browser.copy().send("GET /?logout=1").text)

    def user(self, browser: Browser) -> str | None:
        page = browser.send("GET /").expect(200)
        name = re.search(r'"connectedAs">[^<]*</span>\s*(\w+)', page.text)
        assert name or 'name="password"' in page.text, page
        return name[1] if name else None


def try_out(site: Site) -> None:
    defaults.check_logouts(site, Portal)
    site.expect_quiet_doctor()
    defaults.check_failover(site, Portal)
    store = relay.start(site, site.variables)
    with site.check("with the portal's own caches, a revoked cookie works for a while"):
        cached = Portal(site, store, has_cache=True)
        browser = cached.log_in("dwho")
        assert cached.user(browser) == "dwho"
        site.operate("session", "revoke", "--user", "dwho")
        assert cached.user(browser) == "dwho"
    with site.check("with an index, the login works, and doctor names the refused command"):
        indexed = Portal(site, store, index="_whatToTrace")
        assert indexed.user(indexed.log_in("dwho")) == "dwho"
        until("doctor names it", lambda: "SADD" in site.doctor())
