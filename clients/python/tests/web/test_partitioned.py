"""An application inside another site's frame."""

from typing import Any

import pytest
from flask import Flask, g, request

from curfew.flask import Curfew
from curfew.testing import StandIn

FRAME = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate", "Sec-Fetch-Dest": "iframe"}
OWN_SCRIPT = {"Sec-Fetch-Site": "same-origin", "Sec-Fetch-Mode": "cors"}


def embedded(**options: Any) -> Any:
    app = Flask(__name__)
    Curfew(app, **options)
    app.add_url_rule("/", "me", lambda: str(g.curfew.user_id), methods=["GET", "POST"])
    app.add_url_rule("/login", "login", lambda: g.curfew.login("ada", **request.args) or "", methods=["POST"])
    app.add_url_rule("/logout", "logout", lambda: g.curfew.logout() or "", methods=["POST"])
    return app.test_client(use_cookies=False)


def pairs(response: Any) -> str:
    return "; ".join(cookie.partition(";")[0] for cookie in response.headers.getlist("Set-Cookie"))


@pytest.mark.usefixtures("curfew")
@pytest.mark.parametrize("site", ["https://shop.example", "http://localhost"])
@pytest.mark.parametrize("query", ["", "?rotation=cookie"])
def test_every_cookie_and_deletion_is_partitioned(site: str, query: str) -> None:
    client = embedded(partitioned=True)
    login = client.post(f"{site}/login{query}", headers=OWN_SCRIPT)
    logout = client.post(f"{site}/logout", headers={**OWN_SCRIPT, "Cookie": pairs(login)})
    cookies = login.headers.getlist("Set-Cookie") + logout.headers.getlist("Set-Cookie")
    assert [cookie.endswith("; HttpOnly; SameSite=None; Secure; Partitioned") for cookie in cookies] == [True] * 4
    assert "Max-Age=0" in cookies[-1]


@pytest.mark.parametrize(("options", "user"), [({"partitioned": True}, "ada"), ({"same_site": "none"}, "None")])
def test_other_site_may_only_open_the_frame(curfew: StandIn, options: dict[str, Any], user: str) -> None:
    client, site = embedded(**options), "https://shop.example/"
    headers = {**FRAME, "Cookie": f"__Host-session={curfew.login('ada').session_token}"}
    assert client.get(site, headers=headers).text == user
    assert client.get(site, headers={**headers, "Sec-Fetch-Mode": "no-cors", "Sec-Fetch-Dest": "image"}).text == "None"
    assert client.post(site, headers=headers).status_code == 403


@pytest.mark.usefixtures("curfew")
def test_browser_id_from_before_the_setting_does_not_block_a_login() -> None:
    client, site, earlier = embedded(partitioned=True), "https://shop.example", f"__Host-session-browser={'a' * 32}"
    login = client.post(f"{site}/login", headers={"Cookie": earlier})
    logout = client.post(f"{site}/logout", headers={"Cookie": f"{earlier}; {pairs(login)}"})
    assert client.post(f"{site}/login", headers={"Cookie": f"{earlier}; {pairs(logout)}"}).status_code == 200
