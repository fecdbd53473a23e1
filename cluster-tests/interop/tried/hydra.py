"""Ory Hydra as the provider of the Django project. The row takes the place of Hydra's login pages."""

import secrets
from pathlib import Path
from urllib.parse import urlsplit

from servers import run
from tried import blog, install
from tried.blog import CLIENT_SECRET, path_of
from tried.journey import Browser
from tried.site import Site
from wire import Exchange, Response

MODULE, VERSION = "github.com/ory/hydra/v2", "v2.3.0"
REPLACED = "github.com/gobuffalo/pop/v6=github.com/ory/pop/v6@v6.2.1-0.20241121111754-e5dfc0f3344b"


def program() -> Path:
    def fill(folder: Path) -> None:
        run(["go", "mod", "init", "tried"], folder)
        run(["go", "get", "-tool", f"{MODULE}@{VERSION}"], folder)
        # Hydra replaces this module, which holds only inside its own tree.
        run(["go", "mod", "edit", "-replace", REPLACED], folder)
        # Without optimization, the build takes half as long.
        options = ["-mod=mod", "-gcflags=all=-N -l", "-ldflags=-s -w", "-tags=sqlite,json1"]
        run(["go", "build", *options, "-o", "hydra", MODULE], folder, {"CGO_CFLAGS": "-O0"})

    return install.once("hydra", [VERSION], fill) / "hydra"


class Hydra:
    sends_later = True

    def __init__(self, site: Site) -> None:
        port, self._admin_port = next(site.ports), next(site.ports)
        self.issuer = f"http://127.0.0.1:{port}"
        settings = {"DSN": "memory", "SECRETS_SYSTEM": secrets.token_hex(16), "URLS_SELF_ISSUER": self.issuer}
        settings |= {f"URLS_{page.upper()}": f"{self.issuer}/{page}" for page in ("login", "consent", "logout")}
        for listener, number in [("PUBLIC", port), ("ADMIN", self._admin_port)]:
            settings |= {f"SERVE_{listener}_HOST": "127.0.0.1", f"SERVE_{listener}_PORT": str(number)}
        self.server = site.launch([program(), "serve", "all", "--dev", "--sqa-opt-out"], settings, port)
        self.server.wait_for("/.well-known/jwks.json", 200)

    def administer(self, request: str, body: object = None) -> Response:
        response = Exchange(self._admin_port, request, {}, body).response()
        assert response.status < 300, response
        return response

    def _accept(self, browser: Browser, page: str, url: str, decision: object) -> str:
        """Follows `url` to the page, and returns the URL with which the browser goes on."""
        challenge = urlsplit(browser.send(f"GET {path_of(url)}").headers["location"]).query
        accepted = self.administer(f"PUT /admin/oauth2/auth/requests/{page}/accept?{challenge}", decision)
        return str(accepted.json["redirect_to"])

    def authorize(self, browser: Browser, url: str, user: str) -> str:
        url = self._accept(browser, "login", url, {"subject": user, "remember": True})
        claims = {"id_token": {"email": f"{user}@shop.example"}}
        url = self._accept(browser, "consent", url, {"grant_scope": ["openid", "email"], "session": claims})
        return browser.send(f"GET {path_of(url)}").headers["location"]

    def log_out(self, browser: Browser) -> None:
        browser.send(f"GET {path_of(self._accept(browser, 'logout', '/oauth2/sessions/logout', {}))}").expect(302)


def try_out(site: Site) -> None:
    hydra, proxy, ports = Hydra(site), site.start_logout_proxy(), [next(site.ports), next(site.ports)]
    store = site.add_application("blog")
    client = {
        "client_id": "blog",
        "client_secret": CLIENT_SECRET,
        "token_endpoint_auth_method": "client_secret_post",
        "scope": "openid email",
        "redirect_uris": [f"http://127.0.0.1:{ports[0]}/oidc/callback/"],
        "backchannel_logout_uri": blog.add_provider(site, hydra, proxy),
    }
    hydra.administer("POST /admin/clients", client)
    blog.log_out_with_each_node_down(site, hydra, [blog.start(site, store, hydra.issuer, ports, blog.endpoints(hydra))])
