"""Apache's web server with mod_auth_openidc, which keeps sessions, nonces and the provider's keys in one cache."""

from __future__ import annotations

import secrets
from urllib.parse import urlencode

from spring import FORM
from tried import install, journey, php, suggested
from tried.journey import Application, Browser
from tried.provider import Provider
from tried.site import Site, Store
from wire import until

MODULES = ["mpm_event", "authn_core", "authz_core", "authz_user", "auth_openidc"]
SETTINGS = """
ServerName 127.0.0.1
Listen 127.0.0.1:{port}
User nobody
Group nogroup
PidFile {folder}/apache-{port}.pid
DefaultRuntimeDir {folder}
ErrorLog /dev/stderr
OIDCProviderMetadataURL {issuer}/.well-known/openid-configuration
OIDCClientID shop
OIDCClientSecret unused
OIDCRedirectURI http://127.0.0.1:{port}/callback
OIDCCryptoPassphrase {secret}
OIDCRemoteUserClaim sub
OIDCInfoHook id_token
OIDCSessionType server-cache
OIDCCacheType redis
OIDCCacheEncrypt {encrypt}
OIDCRedisCacheServer 127.0.0.1:{store_port}
<Location />
    AuthType openid-connect
    Require valid-user
</Location>
"""
FLAGS = "--plain 'n:*' --plain 'd:*' --plain 'j:*' --plain 'p:*'"
PAGE = {"accept": "text/html"}


class Apache(Application):
    def __init__(self, site: Site, store: Store, provider: Provider, encrypts: bool = False) -> None:
        root, port = install.from_debian("libapache2-mod-auth-openidc", "apache2-bin"), next(site.ports)
        self.provider, (store_port, password) = provider, php.port_and_password(store)
        lines = [f"LoadModule {name}_module {root}/usr/lib/apache2/modules/mod_{name}.so" for name in MODULES]
        lines += [f"OIDCRedisCachePassword {password}"] if password else []
        values = {"port": port, "store_port": store_port, "folder": site.folder, "issuer": provider.issuer}
        lines += [SETTINGS.format(**values, secret=secrets.token_hex(16), encrypt="On" if encrypts else "Off")]
        file = site.folder / f"apache-{port}.conf"
        file.write_text("\n".join(lines))
        libraries = {"LD_LIBRARY_PATH": ":".join(map(str, root.glob("usr/lib/*-linux-gnu")))}
        self.server = site.launch_with_workers([root / "usr/sbin/apache2", "-DFOREGROUND", "-f", file], libraries, port)
        self.server.wait_for("/", 401)

    def log_in(self, user: str, browser: Browser | None = None) -> Browser:
        browser = browser or Browser(self.server)
        start = browser.send("GET /", headers=PAGE).expect(302)
        browser.send(f"GET {self.provider.way_back(start.headers['location'], user)}", headers=PAGE).expect(302)
        return browser

    def log_out(self, browser: Browser) -> None:
        browser.send("GET /callback?logout=/", headers=PAGE).expect(302)

    def user(self, browser: Browser) -> str | None:
        response = browser.send("GET /callback?info=json")
        return None if response.status == 401 else str(response.expect(200).json["id_token"]["sub"])


def log_out_at_provider(site: Site, apache: Apache, provider: Provider) -> None:
    """Sends each logout once, through the HAProxy of the manual, just after a node was killed."""
    proxy = site.start_logout_proxy()
    port = proxy.port
    with site.check("doctor names the field of the ID token, and then that no logout has arrived"):
        assert "--id-token-field 'idt'" in site.doctor()
        options = ["--issuer", provider.issuer, "--client-id", "shop", "--cluster-url", f"http://127.0.0.1:{port}"]
        site.operate("providers", "add", "company", *options, "--id-token-field", "idt")
        until("the sessions are linked", lambda: "[provider_untried]" in site.doctor())
    with site.check("a logout at the provider holds while any one node is down"):
        for number, node in enumerate(site.nodes):
            browser = apache.log_in(f"fay{number}")
            form = urlencode({"logout_token": provider.logout_token(f"fay{number}", "unknown")})
            node.kill()
            proxy.send("POST /v1/providers/company/logout", FORM, form.encode()).expect(200)
            site.repair()
            assert apache.user(browser) is None


def try_out(site: Site) -> None:
    provider, store = Provider(site), php.behind_haproxy(site)
    with site.check("with encryption, doctor says that Curfew sees no user, and revoke --application works"):
        encrypting = Apache(site, store, provider, encrypts=True)
        browser = encrypting.log_in("eva")
        assert encrypting.user(browser) == "eva"
        assert "[users_not_seen]" in site.doctor()
        site.fields()
        site.operate("session", "revoke", "--application", "shop", "--yes")
        assert encrypting.user(browser) is None

    apache = Apache(site, store, provider)
    apache.log_in("cai")
    site.doctor()
    with site.check("fields shows that sessions and nonces have keys of different shapes"):
        shapes = site.fields()
        assert "\ns:*" in shapes and "\nn:*" in shapes, shapes
    site.name_plain_keys(FLAGS)
    site.fields("--user", "r")
    journey.see_user(site, apache, "ada")
    suggested.set_quarantine(site)
    journey.kill_each_node(site, apache, "bea")
    journey.log_out_during_requests(site, apache, "cai", 5)
    journey.revoke_during_requests(site, apache, "ada", "bea", 5)
    with site.check("a browser with a revoked cookie can log in again"):
        browser = apache.log_in("ada")
        site.operate("session", "revoke", "--user", "ada")
        assert apache.user(apache.log_in("ada", browser.copy())) == "ada"
        assert apache.user(browser) is None
    log_out_at_provider(site, apache, provider)
    site.expect_quiet_doctor()
    journey.compare_with_redis(site, Apache(site, site.redis, provider), "dan", 5)
