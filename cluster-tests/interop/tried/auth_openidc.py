"""Apache's web server with mod_auth_openidc, which keeps sessions, nonces and the provider's keys in one cache."""

import secrets
from functools import partial
from urllib.parse import urlencode

from spring import FORM
from tried import defaults, install, php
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
    user_field = "s:*=r"
    other_accounts = ("bea",)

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

    def submit_login(self, browser: Browser, user: str) -> None:
        start = browser.send("GET /", headers=PAGE).expect(302)
        browser.send(f"GET {self.provider.way_back(start.headers['location'], user)}", headers=PAGE).expect(302)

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
    provider = Provider(site)
    start = partial(Apache, provider=provider)
    defaults.check_logouts(site, start)
    with site.check("fields shows that sessions and nonces have keys of different shapes"):
        shapes = site.fields()
        assert "\ns:*" in shapes and "\nn:*" in shapes, shapes
    site.name_plain_keys(FLAGS)
    store = php.behind_haproxy(site)
    if not site.is_quick:
        log_out_at_provider(site, start(site, store), provider)
        site.expect_quiet_doctor()
    defaults.check_failover(site, start, store)
    with site.check("with encryption, revoke --application works"):
        encrypting = start(site, store, encrypts=True)
        browser = encrypting.log_in("eva")
        assert encrypting.user(browser) == "eva"
        site.operate("session", "revoke", "--application", "shop", "--yes")
        assert encrypting.user(browser) is None
