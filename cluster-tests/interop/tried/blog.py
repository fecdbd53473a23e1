"""The Django project of docs/use/keycloak.md, and what it goes through with each real provider."""

import re
import secrets
import shlex
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Protocol
from urllib.parse import urlsplit

from servers import Server, run
from tried import install, manual
from tried.journey import Browser
from tried.site import Site, Store
from wire import until

CLIENT_SECRET = secrets.token_hex(16)
URLS = """
from django.contrib.auth.decorators import login_required
from django.http import HttpResponse
from django.urls import include, path

me = login_required(lambda request: HttpResponse(request.user.email))
urlpatterns = [path("me", me), path("oidc/", include("mozilla_django_oidc.urls"))]
"""


class RealProvider(Protocol):
    server: Server
    issuer: str
    sends_later: bool
    """Whether it responds to the browser before it has sent the logout."""

    def authorize(self, browser: Browser, url: str, user: str) -> str:
        """Logs in at `url`, and returns the URL of the application to which the browser goes back."""

    def log_out(self, browser: Browser) -> None:
        """Logs out on the provider's own page."""


def path_of(url: str) -> str:
    return urlsplit(url)._replace(scheme="", netloc="").geturl()


class Instances:
    """The instances of an application. They share their sessions."""

    def __init__(self, name: str, servers: Sequence[Server], login_path: str) -> None:
        self.name, self.servers, self._login_path = name, servers, login_path

    def log_in(self, provider: RealProvider, at_provider: Browser, user: str) -> Mapping[str, str]:
        """Returns the cookies of the application."""
        browser = Browser(self.servers[0])
        start = browser.send(f"GET {self._login_path}").expect(302)
        browser.send(f"GET {path_of(provider.authorize(at_provider, start.headers['location'], user))}").expect(302)
        assert self.admit(browser.cookies) == {True}, "the login has failed"
        return browser.cookies

    def admit(self, cookies: Mapping[str, str]) -> set[bool]:
        """For each instance, whether it serves a page that needs a login."""
        pages = [Browser(server, cookies).send("GET /me") for server in self.servers]
        assert all(page.status in (200, 302) for page in pages), pages
        return {page.status == 200 for page in pages}

    def stop(self) -> None:
        for server in self.servers:
            server.kill()


def start(site: Site, store: Store, issuer: str, ports: Sequence[int], more_settings: str = "") -> Instances:
    programs = install.python_application("mozilla-django-oidc==5.0.2", "django==6.1.*", "redis==8.2.1")
    folder = site.folder / "blog"
    variables = {**store, "BLOG_ISSUER": issuer, "BLOG_CLIENT_SECRET": CLIENT_SECRET}
    manage: list[str | Path] = [programs / "python", folder / "manage.py"]
    if not folder.exists():
        run([programs / "django-admin", "startproject", "blog"], site.folder)
        run([*manage, "migrate"], site.folder)
        (folder / "blog/urls.py").write_text(URLS)
        (folder / "blog/settings.py").rename(folder / "blog/new_settings.py")
    blocks = [manual.block_with("class FailoverConnection"), manual.block_with("redis.RedisCache")]
    blocks += [manual.block_with("OIDC_STORE_ID_TOKEN", "keycloak.md"), more_settings]
    (folder / "blog/settings.py").write_text("\n".join([(folder / "blog/new_settings.py").read_text(), *blocks]))
    servers = [site.launch([*manage, "runserver", "--noreload", f"127.0.0.1:{it}"], variables, it) for it in ports]
    for server in servers:
        server.wait_for("/me", 302)
    return Instances("blog", servers, "/oidc/authenticate/")


def endpoints(provider: RealProvider) -> str:
    """The settings for a provider with other paths than Keycloak."""
    metadata = provider.server.send("GET /.well-known/openid-configuration", {}).json
    names = {"AUTHORIZATION": "authorization_endpoint", "TOKEN": "token_endpoint", "USER": "userinfo_endpoint"}
    return "".join(
        f"OIDC_OP_{it}_ENDPOINT = {metadata[name]!r}\n" for it, name in {**names, "JWKS": "jwks_uri"}.items()
    )


def add_provider(
    site: Site, provider: RealProvider, proxy: Server, client: str = "blog", change: tuple[str, str] = ("", "")
) -> str:
    """Runs the command of the page, and returns the logout URL. `change` is a pattern and its replacement."""
    lines = manual.block_with("curfew providers add", "keycloak.md").replace("\\\n", "").splitlines()
    line = re.sub(*change, next(it for it in lines if f"--client-id {client}" in it))
    line = line.replace(":7480", f":{proxy.port}").replace("https://id.example.com/realms/acme", provider.issuer)
    return str(re.findall(r"http\S+/logout", site.operate(*shlex.split(line)[1:]))[0])


def findings(site: Site, applications: Sequence[str] = ("shop", "blog")) -> set[str]:
    """Returns doctor's warnings for these applications, except for the missing backup."""
    reports = "".join(site.doctor(name) for name in applications)
    return set(re.findall(r" \[(\w+)\]$", reports, re.MULTILINE)) - {"backup_missing"}


def log_out_with_each_node_down(site: Site, provider: RealProvider, applications: Sequence[Instances]) -> None:
    def log_in() -> tuple[Browser, Callable[[], set[bool]]]:
        browser = Browser(provider.server)
        logins = [(it, it.log_in(provider, browser, "ada")) for it in applications]
        return browser, lambda: {is_in for application, cookies in logins for is_in in application.admit(cookies)}

    names = [application.name for application in applications]
    _, other_device = log_in()
    with site.check("doctor says that no logout has arrived yet"):
        until("it says so", lambda: findings(site, names) == {"provider_untried"})

    def log_out_without(node: Server) -> None:
        browser, admit = log_in()
        node.kill()
        provider.log_out(browser)
        if provider.sends_later:
            until("the logout arrives", lambda: admit() == {False})
        assert (admit(), other_device()) == ({False}, {True})
        site.repair()

    for number, node in enumerate(site.nodes, 1):
        with site.check(f"without node {number}, a logout ends its login on each instance, and no other"):
            log_out_without(node)
    with site.check("doctor misses only a backup"):
        until("it has no other finding", lambda: not findings(site, names))
