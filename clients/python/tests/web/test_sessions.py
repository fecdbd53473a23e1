"""JWT caching and renewal in a FastAPI application."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from cluster import Cluster
from metrics import authentication_count
from servers import Server


@pytest.fixture
def browser(shop: Server) -> Iterator[httpx.Client]:
    with shop.browser() as client:
        assert client.post("/login").is_success
        yield client


def test_parallel_requests_renew_once(shop: Server, cluster: Cluster) -> None:
    with shop.browser() as browser:
        token = cluster.start_session("parallel", ttl_seconds=6)["session_token"]
        browser.headers["Authorization"] = f"Bearer {token}"
        expiry = browser.get("/me").json()["claims"]["exp"]
        # Only the cached JWT is short-lived, so a slow machine can't make a second renewal due.
        cluster.call("POST", "/v1/sessions/authenticate", {"session_token": token, "extend_seconds": 3600})
        time.sleep(max(expiry - time.time(), 0) + 0.1)
        before = authentication_count(cluster)
        with ThreadPoolExecutor(20) as pool:
            responses = list(pool.map(lambda _: browser.get("/me"), range(20)))
        assert {response.status_code for response in responses} == {200}
        assert len({response.json()["claims"]["jti"] for response in responses}) == 1
        assert responses[0].json()["claims"]["exp"] > expiry
        assert authentication_count(cluster) == before + 1


def test_cached_session_is_validated_without_a_node(browser: httpx.Client, cluster: Cluster) -> None:
    browser.get("/me")
    before = authentication_count(cluster)
    for _ in range(10):
        assert browser.get("/me").is_success
    assert authentication_count(cluster) == before


def test_role_change_is_visible_immediately(browser: httpx.Client) -> None:
    assert browser.post("/role", params={"role": "admin"}).json() == "admin"
    assert browser.get("/me").json()["claims"]["role"] == "admin"
