"""A logout at oidc-provider ends the sessions that applications store through the `redis` listener."""

import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import httpx
import pytest
from curfew.testing.node import free_ports

from support import CLIENT_ID, CLIENT_SECRET, PEERS, Curfew, new_browser, serve


@dataclass(frozen=True)
class Application:
    command: list[str | Path]
    login_path: str
    callback_path: str


APPLICATIONS = {
    "express-openid-connect": Application(["node", PEERS / "express-app.js"], "/login", "/callback"),
    "mozilla-django-oidc": Application(
        [sys.executable, PEERS / "django_app.py"], "/oidc/authenticate/", "/oidc/callback/"
    ),
}


@dataclass(frozen=True)
class Site:
    """An application and its provider."""

    url: str
    login_path: str
    issuer: str

    def log_in(self, browser: httpx.Client) -> str:
        """Logs ada in, and returns her id in the application."""
        page = browser.get(self.url + self.login_path, follow_redirects=True)
        page = submit(browser, page, {"prompt": "login", "login": "ada", "password": "any"})
        page = submit(browser, page, {"prompt": "consent"})
        assert (page.status_code, str(page.url).rstrip("/")) == (200, self.url), page.text
        return page.text

    def log_out_at_provider(self, browser: httpx.Client) -> None:
        page = browser.get(f"{self.issuer}/session/end")
        xsrf = re.findall(r'name="xsrf" value="([^"]+)"', page.text)[0]
        submit(browser, page, {"xsrf": xsrf, "logout": "yes"}).raise_for_status()

    def is_logged_in(self, browser: httpx.Client) -> bool:
        page = browser.get(self.url)
        assert page.status_code in (200, 401), page.text
        return page.status_code == 200


def submit(browser: httpx.Client, page: httpx.Response, fields: dict[str, str]) -> httpx.Response:
    form = re.search(r'<form[^>]* action="([^"]+)"', page.text)
    assert form, f"{page.url} has no form: {page.text}"
    return browser.post(page.url.join(form[1]), data=fields, follow_redirects=True)


@pytest.fixture(params=APPLICATIONS)
def site(request: pytest.FixtureRequest, curfew: Curfew, tmp_path: Path) -> Iterator[Site]:
    application = APPLICATIONS[request.param]
    port, provider_port = free_ports(2)
    url, issuer = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{provider_port}"
    client = {"ISSUER": issuer, "CLIENT_ID": CLIENT_ID, "CLIENT_SECRET": CLIENT_SECRET}
    # The provider needs this URL at its start, and `providers add` needs a running provider.
    logout_url = f"{curfew.url}/v1/providers/panva/logout"
    uris = {"REDIRECT_URI": url + application.callback_path, "LOGOUT_URI": logout_url}
    with (
        serve(["node", PEERS / "provider.js"], provider_port, tmp_path, client | uris),
        serve(application.command, port, tmp_path, client | {"REDIS_URL": curfew.redis_url}),
    ):
        assert curfew.add_provider("panva", issuer) == logout_url
        yield Site(url, application.login_path, issuer)


def test_logout_ends_only_that_stored_session(curfew: Curfew, site: Site) -> None:
    with new_browser() as laptop, new_browser() as phone:
        user = site.log_in(laptop)
        (session_id,) = curfew.session_ids(user)
        site.log_in(phone)
        assert site.is_logged_in(laptop)

        # oidc-provider waits for the node, and the node responds after the commit.
        site.log_out_at_provider(laptop)
        assert not site.is_logged_in(laptop)
        assert site.is_logged_in(phone)
        assert "logout at the provider panva" in curfew.run("session", "why", session_id)

        assert site.log_in(laptop) == user
        assert site.is_logged_in(laptop)
        assert len(curfew.session_ids(user) - {session_id}) == 2
