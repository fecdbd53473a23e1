"""The "Your devices" page."""

import re
from collections.abc import Iterator
from typing import Any

import httpx
import pytest
from cluster import wait_until
from servers import Server

MAC_USER_AGENT = (
    "Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/126.0.0.0 "
    "Safari/537.36"
)
HTML = {"Accept": "text/html"}


@pytest.fixture
def browsers(shop: Server) -> Iterator[list[httpx.Client]]:
    """Three devices of a user; the second one is a Mac."""
    clients = [shop.browser() for _ in range(3)]
    clients[1].headers["User-Agent"] = MAC_USER_AGENT
    for client in clients:
        assert client.post("/login?user=dora").is_success
    yield clients
    for client in clients:
        client.post("/logout-everywhere")
        client.close()


def devices(browser: httpx.Client) -> list[dict[str, Any]]:
    listed: list[dict[str, Any]] = browser.get("/devices").json()["devices"]
    return listed


def test_form_logs_out_one_device(browsers: list[httpx.Client]) -> None:
    page = browsers[0].get("/devices", headers=HTML)
    assert page.headers["content-type"] == "text/html; charset=utf-8"
    assert page.headers["cache-control"] == "no-store"
    assert page.text.count("This device") == 1
    mac = re.search(r'<h2>([^<]*mac[^<]*)</h2>.*?name="session_id" value="(ses_[^"]+)"', page.text, re.IGNORECASE)
    assert mac, page.text

    response = browsers[0].post("/devices", headers=HTML, data={"session_id": mac[2]})
    assert (response.status_code, response.headers["location"]) == (303, "/devices")
    wait_until("the verifier has heard", lambda: browsers[1].get("/me").status_code == 401)
    assert [browser.get("/me").status_code for browser in browsers] == [200, 401, 200]


def test_json_api_lists_and_logs_out_devices(browsers: list[httpx.Client]) -> None:
    listed = devices(browsers[0])
    assert [device["current"] for device in listed].count(True) == 1
    other = next(device for device in listed if not device["current"])
    assert browsers[0].post("/devices", json={"session_id": other["session_id"]}).json()["revoked"] == 1
    assert len(devices(browsers[0])) == 2
    assert browsers[0].post("/devices", json={"others": True}).json()["revoked"] == 1


def test_logging_out_current_device_deletes_its_cookie(browsers: list[httpx.Client]) -> None:
    current = next(device for device in devices(browsers[0]) if device["current"])
    assert browsers[0].post("/devices", json={"session_id": current["session_id"]}).is_success
    assert not browsers[0].cookies


@pytest.mark.parametrize("body", [b"", b"[]", b"{", b'{"others":false}', b'{"session_id":1}', b"[" * 4000])
def test_request_without_a_device_returns_400(browsers: list[httpx.Client], body: bytes) -> None:
    for content_type in ("application/json", "application/x-www-form-urlencoded"):
        assert browsers[0].post("/devices", content=body, headers={"Content-Type": content_type}).status_code == 400


def test_anonymous_request_returns_401(shop: Server) -> None:
    with shop.browser() as browser:
        assert browser.get("/devices").status_code == 401
        assert browser.post("/devices", data={"others": "true"}).status_code == 401


def test_user_cannot_log_out_another_users_device(browsers: list[httpx.Client], shop: Server) -> None:
    with shop.browser() as eve:
        eve.post("/login?user=eve")
        victim = browsers[0].get("/me").json()["session_id"]
        response = eve.post("/devices", json={"session_id": victim})
        assert response.json().get("revoked", 0) == 0
    assert browsers[0].get("/me").is_success
