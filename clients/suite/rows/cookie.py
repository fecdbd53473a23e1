from urllib.parse import quote

from shop import Shop, row
from wire import Headers, SetCookie, until

LOCAL = {"host": "127.0.0.1:8080"}
PAGE = {"sec-fetch-site": "same-origin", "sec-fetch-mode": "navigate", "sec-fetch-dest": "document"}
CHROME = "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36"


def cookie_of_login(shop: Shop, method: str, headers: Headers, version: str = "1.1") -> SetCookie:
    """Logs in, and checks that the cookie counts with the same headers, and without `Origin`."""
    cookie = shop.send(f"{method} /login?user={shop.user}", headers, version).response().expect(200).session_cookie
    assert cookie, headers
    shop.me({"host": headers.get("host", "shop.example"), **cookie.header})
    shop.ask("POST /logout", {**headers, **cookie.header, "sec-fetch-site": "same-origin"}).expect(200)
    return cookie


@row("sessions")
def cookie_is_safe_and_lives_with_its_session(shop: Shop) -> None:
    response = shop.ask(f"POST /login?user={shop.user}&ttl=3600", PAGE).expect(200)
    names = [cookie.name for cookie in response.cookies]
    assert names == ["theme", "__Host-session-browser", "__Host-session"], response
    assert response.session_cookie
    attributes = response.session_cookie.attributes
    assert {"httponly", "secure"} <= attributes.keys() and "domain" not in attributes and attributes["path"] == "/"
    assert 3590 <= int(attributes["max-age"]) <= 3600


@row("sessions")
def cookie_works_on_plain_http_at_localhost(shop: Shop) -> None:
    in_chrome = {"host": "localhost:3000", "origin": "http://localhost:3000", "user-agent": CHROME, **PAGE}
    without_referrer = {**LOCAL, "origin": "null", **PAGE}
    for headers in (LOCAL, in_chrome, without_referrer):
        cookie = cookie_of_login(shop, "POST", headers)
        assert not cookie.name.startswith("__") and "secure" not in cookie.attributes, cookie
        assert cookie.attributes["samesite"] == "lax" and "httponly" in cookie.attributes


@row("sessions")
def cookie_is_secure_behind_a_proxy_without_host(shop: Shop) -> None:
    for method, signs in [
        ("POST", {"origin": "https://shop.example", **PAGE}),
        ("POST", {"x-forwarded-proto": "https"}),
        ("POST", {"forwarded": "for=192.0.2.7;proto=https"}),
        ("GET", {"x-forwarded-for": "192.0.2.7"}),
        ("GET", {"x-real-ip": "192.0.2.7"}),
        ("GET", {"x-forwarded-host": "shop.example"}),
        ("GET", {"referer": "https://shop.example/", **PAGE}),
        ("GET", {"user-agent": CHROME, **PAGE, "sec-fetch-site": "cross-site"}),
    ]:
        assert "secure" in cookie_of_login(shop, method, {**LOCAL, **signs}).attributes, signs


@row("sessions", "http-version")
def cookie_is_secure_behind_a_plain_proxy_pass(shop: Shop) -> None:
    assert "secure" in cookie_of_login(shop, "GET", {**LOCAL, "connection": "close"}, "1.0").attributes


@row("sessions")
def cookies_are_read_as_browsers_send_them(shop: Shop) -> None:
    ended = shop.start()
    shop.revoke()
    token = shop.start().token
    for line in (
        f'a=b; __Host-session="{token}"',
        f'bare; json={{"a": 1}};__Host-session={token};',
        f"__Host-session=of-another-application; __Host-session={token}",
        f"__Host-session={ended.token}; __Host-session={token}",
        f"__Host-session={token}; __Host-session={ended.token}",
    ):
        assert shop.ask("GET /me", {"cookie": line}).expect(200).session_cookie is None, line
    shop.ask("GET /me", {"cookie": f"session={token}; curfew_session={token}"}).expect(401, "token_missing")


@row("sessions", alone=True)
def only_a_prompt_page_deletes_a_dead_cookie(shop: Shop) -> None:
    dead = shop.start().cookie
    shop.revoke()
    deletion = until("a page deletes the cookie", lambda: shop.ask("GET /me", {**dead, **PAGE}).session_cookie)
    assert (deletion.value, deletion.attributes["max-age"]) == ("", "0")
    script = {**dead, **PAGE, "sec-fetch-mode": "cors", "sec-fetch-dest": "empty"}
    assert shop.ask("GET /me", script).expect(401).session_cookie is None
    assert shop.ask("GET /hello?wait=300", {**dead, **PAGE}).expect(200).session_cookie is None
    assert shop.ask("GET /public", {**dead, **PAGE}).expect(200).session_cookie is None


@row("sessions", alone=True)
def request_under_way_keeps_the_newer_cookie(shop: Shop) -> None:
    earlier = shop.login()
    newer = shop.login(earlier)
    assert shop.ask("GET /me", {**earlier, **PAGE}).expect(401).session_cookie is None
    shop.ask("POST /factor", newer).expect(200)
    assert shop.ask("GET /hello", {**newer, **PAGE}).expect(200).session_cookie is None


@row("sessions")
def damaged_cookie_does_not_block_a_login(shop: Shop) -> None:
    """The token has the right length and characters, but isn't canonical Base64."""
    damaged = {"cookie": f"__Host-session=cft_{'B' * 43}"}
    for headers in (damaged, {**damaged, **PAGE}):
        shop.me(shop.login(headers))


@row("sessions", "network", alone=True)
def login_in_another_process_keeps_its_cookie(shop: Shop) -> None:
    earlier = shop.start()
    shop.start(replaces_token=earlier.token)
    for _ in range(3):
        refusal = until("401", lambda: it if (it := shop.ask("GET /me", earlier.cookie)).status == 401 else None)
        assert refusal.session_cookie is None


@row("sessions")
def other_cookies_never_choose_the_user(shop: Shop) -> None:
    own, planted = shop.start().cookie["cookie"], shop.start(f"{shop.user}-other").cookie["cookie"]
    encoded = f"theme={quote(f'dark; {planted}')}"
    assert shop.me({"cookie": f"{encoded}; {own}"})["user_id"] == shop.user
    # A browser lets a sibling host set the last two names. They begin with the bytes 0xA0 and 0x85.
    for cookie in (encoded, planted.replace("_", "%5F", 1), f"a=b; \udca0{planted}", f"a=b; \udc85{planted}"):
        assert shop.ask("GET /me", {"cookie": cookie}).status in (400, 401), cookie
