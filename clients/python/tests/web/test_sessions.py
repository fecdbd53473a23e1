"""What a user sees of his session, in a FastAPI application on one node."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

import httpx
import pytest
from metrics import authentications
from servers import Server

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster import Cluster


@pytest.fixture
def browser(shop: Server) -> Iterator[httpx.Client]:
    with shop.browser() as it:
        assert it.post("/login").is_success
        yield it


def test_parallel_requests_renew_once(shop: Server, cluster: Cluster) -> None:
    with shop.browser() as browser:
        browser.post("/login", params={"idle": 8})
        expiry = browser.get("/me").json()["claims"]["exp"]
        time.sleep(max(expiry - time.time(), 0) + 0.1)
        before = authentications(cluster)
        with ThreadPoolExecutor(20) as pool:
            responses = list(pool.map(lambda _: browser.get("/me"), range(20)))
        assert {response.status_code for response in responses} == {200}
        assert len({response.json()["claims"]["jti"] for response in responses}) == 1
        assert responses[0].json()["claims"]["exp"] > expiry
        assert authentications(cluster) == before + 1


def test_known_session_needs_no_node(browser: httpx.Client, cluster: Cluster) -> None:
    browser.get("/me")
    before = authentications(cluster)
    for _ in range(10):
        assert browser.get("/me").is_success
    assert authentications(cluster) == before


def test_changed_role_is_there_at_once(browser: httpx.Client) -> None:
    assert browser.post("/role", params={"role": "admin"}).json() == "admin"
    assert browser.get("/me").json()["claims"]["role"] == "admin"
