"""LemonLDAP::NG as the provider of the Django project."""

from typing import Any

from servers import Server, run
from tried import blog, install, lemonldap
from tried.blog import CLIENT_SECRET, path_of
from tried.journey import Browser
from tried.site import Site

PACKAGES = [
    "libcrypt-jwt-perl",
    "libstring-random-perl",
    "libio-string-perl",
    "libmime-tools-perl",
    "libemail-sender-perl",
]
NAME = "oidcRPMetaDataOptions"


class LemonLdap:
    sends_later = False

    def __init__(self, site: Site, callback: str, proxy: Server) -> None:
        key = run(["openssl", "genrsa", "-traditional", "2048"], site.folder)
        (site.folder / "provider.key").write_text(key)
        client = {
            "ClientID": "blog",
            "ClientSecret": CLIENT_SECRET,
            "RedirectUris": callback,
            "IDTokenSignAlg": "RS256",
            "BypassConsent": 1,
            "LogoutType": "back",
            "LogoutSessionRequired": 1,
            "LogoutUrl": f"http://127.0.0.1:{proxy.port}/v1/providers/blog-login/logout",
        }
        settings: dict[str, Any] = {
            "issuerDBOpenIDConnectActivation": 1,
            "oidcServiceAllowAuthorizationCodeFlow": 1,
            "oidcServiceKeyIdSig": "1",
            "oidcServicePrivateKeySig": key,
            "oidcServicePublicKeySig": run(["openssl", "rsa", "-in", "provider.key", "-pubout"], site.folder),
            "oidcRPMetaDataExportedVars": {"blog": {"email": "mail"}},
            NAME: {"blog": {NAME + option: value for option, value in client.items()}},
        }
        # The version of Debian 12 itself sends no logouts.
        root = install.from_debian(*PACKAGES, *lemonldap.PACKAGES, has_backports=True)
        self.server = lemonldap.start_portal(site, root, settings, 2)
        self.issuer = self.server.send("GET /.well-known/openid-configuration", {}).json["issuer"]

    def authorize(self, browser: Browser, url: str, user: str) -> str:
        browser.submit("/", {"user": "dwho", "password": "dwho", **browser.hidden_field("/", "token")}).expect(302)
        return browser.send(f"GET {path_of(url)}").expect(302).headers["location"]

    def log_out(self, browser: Browser) -> None:
        assert lemonldap.LOGGED_OUT in browser.send("GET /?logout=1").text


def try_out(site: Site) -> None:
    proxy, ports = site.start_logout_proxy(), [next(site.ports), next(site.ports)]
    portal, store = LemonLdap(site, f"http://127.0.0.1:{ports[0]}/oidc/callback/", proxy), site.add_application("blog")
    blog.add_provider(site, portal, proxy)
    instances = blog.start(site, store, portal.issuer, ports, blog.endpoints(portal))
    blog.log_out_with_each_node_down(site, portal, [instances])
