"""The parts that need neither a node nor a framework."""

from typing import Any

import pytest

from curfew import LoginRequired, SettingsError, Unavailable
from curfew.flask import Curfew
from curfew.web import Web, WebRequest, response_for_error
from curfew.web.cookie import SessionCookie
from curfew.web.devices import page
from curfew.web.identity import token_error
from curfew.web.memory import REFUSAL_SECONDS, Memory
from curfew.web.state import LoginState

TOKEN = "cft_" + "A" * 43


def request(method: str = "GET", scheme: str = "https", host: str = "shop.example", **headers: str) -> WebRequest:
    normalized = {name.replace("_", "-"): value for name, value in headers.items()}
    return WebRequest(method, scheme, host, "/account", "203.0.113.9", normalized.get, query="tab=1")


def test_jwt_cache_is_bounded() -> None:
    cache = Memory(sessions_max=100)
    for number in range(1000):
        cache.set(f"{number}", "jwt")
        cache.set(f"-{number}", token_error("session_revoked"))
        cache.find("0")
    assert len(cache._entries) == 100
    assert cache.find("0").verdict == "jwt"
    assert cache.find("1").verdict is None


def test_cached_rejection_expires(monkeypatch: pytest.MonkeyPatch) -> None:
    cache = Memory()
    monkeypatch.setattr("time.monotonic", lambda: 100.0)
    cache.set("a", token_error("session_not_found"))
    assert cache.find("a").refusal
    monkeypatch.setattr("time.monotonic", lambda: 100.0 + REFUSAL_SECONDS + 1)
    assert cache.find("a").refusal is None


def test_late_jwt_does_not_undo_a_logout() -> None:
    cache = Memory()
    cache.set("a", "old")
    entry = cache.find("a")
    cache.set("a", token_error("session_revoked"))
    cache.renew(entry, "old", "late")
    assert cache.find("a").refusal is not None


@pytest.mark.parametrize(
    ("cookie", "scheme", "host", "expected"),
    [
        (
            SessionCookie(),
            "https",
            "shop.example",
            "__Host-session=T; Path=/; Max-Age=60; HttpOnly; SameSite=Lax; Secure",
        ),
        (
            SessionCookie(),
            "http",
            "shop.example",
            "__Host-session=T; Path=/; Max-Age=60; HttpOnly; SameSite=Lax; Secure",
        ),
        (SessionCookie(), "http", "localhost:8000", "session=T; Path=/; Max-Age=60; HttpOnly; SameSite=Lax"),
        (SessionCookie(), "ws", "[::1]:8000", "session=T; Path=/; Max-Age=60; HttpOnly; SameSite=Lax"),
        (SessionCookie(), "http", "a.localhost", "session=T; Path=/; Max-Age=60; HttpOnly; SameSite=Lax"),
        (SessionCookie(), "https", "localhost", "__Host-session=T; Path=/; Max-Age=60; HttpOnly; SameSite=Lax; Secure"),
        (SessionCookie(secure=False), "http", "intranet", "session=T; Path=/; Max-Age=60; HttpOnly; SameSite=Lax"),
        (
            SessionCookie(secure=True, same_site="none"),
            "http",
            "localhost",
            "__Host-session=T; Path=/; Max-Age=60; HttpOnly; SameSite=None; Secure",
        ),
        (
            SessionCookie(trusted_origins=frozenset({"https://app.shop.example"})),
            "https",
            "api.shop.example",
            "__Host-session=T; Path=/; Max-Age=60; HttpOnly; SameSite=Lax; Secure",
        ),
        (SessionCookie("sid"), "http", "127.0.0.1", "sid=T; Path=/; Max-Age=60; HttpOnly; SameSite=Lax"),
        (
            SessionCookie(domain="shop.example"),
            "https",
            "a.shop.example",
            "__Secure-session=T; Path=/; Max-Age=60; HttpOnly; SameSite=Lax; Secure; Domain=shop.example",
        ),
    ],
)
def test_cookie_attributes_depend_on_scheme_and_host(
    cookie: SessionCookie, scheme: str, host: str, expected: str
) -> None:
    assert cookie.set(request(scheme=scheme, host=host), "T", 60) == expected


@pytest.mark.parametrize(("name", "domain"), [("a b", None), ("", None), (None, "a;b"), ("__Host-a", "shop.example")])
def test_invalid_cookie_settings_are_rejected(name: str | None, domain: str | None) -> None:
    with pytest.raises(SettingsError):
        SessionCookie(name, domain)


@pytest.mark.parametrize(
    "options",
    [
        *(
            {"trusted_origins": origins}
            for origins in ("*", "app.example", ["https://*.example"], ["https://a.example/b"], [1])
        ),
        {"cross_site_paths": ["callback"]},
        {"secure": "false"},
        {"same_site": "sometimes"},
        {"lifetime_seconds": 0},
        {"idle_timeout_seconds": "60"},
        {"remember": 1},
        {"same_site": "none", "secure": False},
        {"partitioned": True, "secure": False},
        {"partitioned": "yes"},
        {"trustedOrigins": []},
        {"timeout": 0},
        {"leeway_seconds": -1},
        {"nodes": "node.example:7400"},
        {"login_url": 3},
    ],
)
def test_invalid_web_settings_are_rejected(options: Any) -> None:
    with pytest.raises(SettingsError):
        Web(api_key="key", **options)
    with pytest.raises(SettingsError):
        Curfew(**options)


def test_trusted_origins_are_normalized(caplog: pytest.LogCaptureFixture) -> None:
    assert Web(api_key="key", trusted_origins="https://App.example:443/").trusted_origins == {"https://app.example"}
    assert Web(api_key="key", trusted_origins=["null"]).trusted_origins == {"null"}
    assert "use cross_site_paths" in caplog.text


@pytest.mark.parametrize(("version", "is_secure"), [("1", True), ("1.0", True), ("1.1", False)])
def test_http_1_0_request_is_treated_as_proxied(version: str, is_secure: bool) -> None:
    plain = WebRequest("GET", "http", "localhost", "/", None, dict[str, str]().get, version)
    assert SessionCookie().set(plain, "T", 60).endswith("; Secure") == is_secure


@pytest.mark.parametrize(
    ("caching", "count"), [("private", 1), ("public, max-age=60", 0), ("max-age=1, s-maxage=60", 0)]
)
def test_public_response_does_not_delete_cookie(monkeypatch: pytest.MonkeyPatch, caching: str, count: int) -> None:
    monkeypatch.setattr("time.monotonic", lambda: 100.0)
    state = LoginState(request())
    state.cookies.delete_session(is_stale=True)
    assert len(state.finish({"cache-control": caching}.get)[1]) == count


@pytest.mark.parametrize(
    ("own", "sent"), [("public, max-age=60", "max-age=60, private"), ("public, s-maxage=5", None), ("no-store", None)]
)
def test_personalized_page_is_private_by_default(own: str, sent: str | None) -> None:
    state = LoginState(request())
    state.was_read = state.was_read_for_user = True
    changes, _ = state.finish({"cache-control": own}.get)
    assert changes.get("Cache-Control") == sent


def test_browser_is_sent_to_the_login_page() -> None:
    error = LoginRequired("log in first", code="token_missing")
    response = response_for_error(error, request(accept="text/html"), "/login")
    assert response is not None
    assert (response.status, response.headers["Location"]) == (303, "/login?next=%2Faccount%3Ftab%3D1")
    for script in (request(accept="application/json"), request("POST", accept="text/html")):
        rejection = response_for_error(error, script, "/login")
        assert rejection is not None
        assert rejection.status == 401


def test_unavailable_response_includes_retry_after() -> None:
    response = response_for_error(Unavailable("no node has answered", retry_after=2.1), request())
    assert response is not None
    assert (response.status, response.headers["Retry-After"]) == (503, "3")


def test_devices_are_escaped() -> None:
    timestamp = "2026-01-01T10:00:00.000Z"
    evil = "<script>\"'&"
    device = {"device": evil, "place": evil, "ip_address": None, "started_at": timestamp, "last_seen_at": timestamp}
    html = page([{**device, "session_id": '"><b>', "current": False}, {**device, "session_id": "b", "current": True}])
    assert "<script" not in html
    assert "<b>" not in html
    assert html.index("This device") < html.index("Log out<")
    assert "None" not in html
    assert "Unknown device" in page([{**device, "device": "", "session_id": "b", "current": True}])
