"""The example web applications behave as documented."""

import functools
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest
from cluster import Cluster, wait_until
from commands import COMMANDS
from page import write_examples
from servers import Server, serve
from websockets.exceptions import InvalidStatus
from websockets.sync.client import connect


@pytest.fixture(scope="module")
def start(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], Server]]:
    """Starts each example once, on first use."""
    directory = tmp_path_factory.mktemp("page")
    write_examples(directory)
    with ExitStack() as stack:
        yield functools.cache(
            lambda name: stack.enter_context(serve(directory, cluster.urls, cluster.key, *COMMANDS[name]))
        )


@pytest.fixture(params=COMMANDS)
def server(request: pytest.FixtureRequest, start: Callable[[str], Server]) -> Server:
    return start(request.param)


def test_login_lasts_until_logout(server: Server) -> None:
    with server.browser() as browser:
        rejection = browser.get("/")
        assert (rejection.status_code, rejection.json()["code"]) == (401, "token_missing"), server.log()
        assert rejection.headers["www-authenticate"] == "Bearer"
        assert rejection.headers["cache-control"] == "no-store"

        assert browser.post("/login").is_success, server.log()
        assert "Hello ada" in browser.get("/").text
        assert browser.post("/logout").is_success
        assert not browser.cookies
        assert browser.get("/").status_code == 401


def test_logout_everywhere_logs_out_other_browsers(server: Server) -> None:
    with server.browser() as phone, server.browser() as laptop:
        assert phone.post("/login").is_success
        assert laptop.post("/login").is_success
        assert phone.get("/").is_success
        assert laptop.post("/logout-everywhere").is_success

        rejection = wait_until("the phone is refused", lambda: None if (page := phone.get("/")).is_success else page)
        assert (rejection.status_code, rejection.json()["code"]) == (401, "session_revoked")
        # A slow response doesn't delete the cookie, because the browser may have a newer one.
        wait_until("the cookie is deleted", lambda: phone.get("/").status_code == 401 and not phone.cookies)


@pytest.mark.parametrize("server", ["fastapi_app.py"], indirect=True)
def test_payment_needs_another_factor(server: Server) -> None:
    with server.browser() as browser:
        assert browser.post("/pay").json()["code"] == "token_missing"
        browser.post("/login")
        assert browser.post("/pay").json()["code"] == "reauthentication_required"
        assert browser.post("/otp").is_success
        assert browser.post("/pay").json() == "paid"


@pytest.mark.parametrize("server", ["fastapi_app.py"], indirect=True)
def test_chat_needs_a_login(server: Server) -> None:
    url = server.url.replace("http:", "ws:") + "/chat"
    with pytest.raises(InvalidStatus) as rejection, connect(url, proxy=None):
        pass
    assert rejection.value.response.status_code == 401
    with server.browser() as browser:
        browser.post("/login")
        cookie = {"Cookie": f"session={browser.cookies['session']}"}
        with connect(url, additional_headers=cookie, proxy=None) as socket:
            socket.send("hello")
            assert socket.recv(10) == "ada: hello"


@pytest.mark.parametrize("server", ["fastapi_app.py", "flask_app.py", "urls.py", "urls.py, asgi"], indirect=True)
def test_devices_can_be_listed_and_logged_out(server: Server) -> None:
    with server.browser() as phone, server.browser() as laptop:
        assert phone.post("/login").is_success
        assert laptop.post("/login").is_success
        html = {"Accept": "text/html"}
        assert "This device" in laptop.get("/devices", headers=html).text, server.log()
        assert laptop.post("/devices", headers=html, data={"others": "true"}).status_code == 303
        wait_until("the phone is refused", lambda: phone.get("/").status_code == 401)
        assert laptop.get("/").is_success


@pytest.mark.parametrize("server", ["fastapi_app.py"], indirect=True)
def test_staff_can_impersonate_a_user(server: Server) -> None:
    with server.browser() as browser:
        browser.post("/login")
        assert browser.post("/become-admin").is_success
        assert browser.post("/act-as/eve").is_success
        assert browser.get("/").json() == "Hello eve"
