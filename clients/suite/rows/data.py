"""Session data, before and after login."""

import base64
import json
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import quote

from cluster import SESSIONS_PER_USER_MAX
from proxy import Fault
from rows import rotation
from rows.trouble import fail
from shop import FROM_STRANGER, Shop, bearer, row
from wire import Headers, Response

LOGIN = "__Host-session"
BROWSER = "__Host-session-browser"
SCRIPT = {"sec-fetch-site": "same-origin", "sec-fetch-mode": "cors", "sec-fetch-dest": "empty"}
Step = tuple[object, ...]
GET_CART = ("get", "cart")
SET_CART = ("set", "cart", "tea")
WRITERS = 8


def data_request(*steps: Step, method: str = "POST") -> str:
    return f"{method} /data?steps={quote(json.dumps(steps))}"


class Browser:
    """A client with a cookie jar."""

    def __init__(self, shop: Shop, cookies: Headers | None = None, headers: Headers | None = None) -> None:
        self._shop, self._headers = shop, {"user-agent": "Mozilla/5.0"} if headers is None else headers
        self.cookies = dict(cookies or {})

    @property
    def headers(self) -> dict[str, str]:
        cookie = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        return {**self._headers, **({"cookie": cookie} if cookie else {})}

    def ask(self, request: str) -> Response:
        return self.receive(self._shop.ask(request, self.headers))

    def receive(self, response: Response) -> Response:
        self.cookies |= {cookie.name: cookie.value for cookie in response.cookies}
        self.cookies = {name: value for name, value in self.cookies.items() if value}
        return response

    def run(self, *steps: Step) -> Any:
        """Returns the result of the last step."""
        return self.ask(data_request(*steps)).expect(200).json["results"][-1]

    def tab(self) -> Browser:
        """Returns a copy, whose requests have been sent before the next response reaches this browser."""
        return Browser(self._shop, self.cookies, self._headers)


def with_cart(shop: Shop, user: str | None = None) -> Browser:
    browser = Browser(shop)
    browser.run(*([("login", user)] if user else []), SET_CART)
    return browser


def stored(shop: Shop, token: str) -> Any:
    return shop.call("POST", "/v1/sessions/authenticate", {"session_token": token, "with_data": True})


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


@row("sessions")
def only_a_write_creates_a_session(shop: Shop) -> None:
    browser = Browser(shop)
    assert browser.run(GET_CART, ("remove", "cart")) is None and not browser.cookies
    response = browser.ask(data_request(SET_CART, ("set", "note", 1))).expect(200)
    [cookie] = response.cookies
    assert cookie.name == BROWSER and {"httponly", "secure"} <= cookie.attributes.keys(), cookie
    assert int(cookie.attributes["max-age"]) == 365 * 86400, cookie
    assert response.words("cache-control") == {"no-store"}, response
    page = browser.ask(data_request(GET_CART, ("get", "note"), method="GET")).expect(200)
    assert page.json["results"] == ["tea", 1] and not page.cookies, page
    assert "private" in page.words("cache-control") and "cookie" in page.words("vary"), page
    assert not browser.ask(data_request(("set", "note", 2))).expect(200).cookies


@row("sessions")
def values_round_trip_at_localhost(shop: Shop) -> None:
    browser = Browser(shop, headers={"host": "127.0.0.1:8080"})
    value = {"text": 'thé "🍵"', "items": [1.5, False, None]}
    for key in ("cart", "__proto__", "constructor", ""):
        assert browser.run(("get", key)) is None
        assert browser.run(("get", key), ("set", key, value), ("get", key)) == value
        assert browser.run(("remove", key)) == value
        assert browser.run(("get", key)) is None


@row("sessions")
def browser_id_is_never_a_login(shop: Shop) -> None:
    browser = with_cart(shop, shop.user)
    thief = Browser(shop, {BROWSER: browser.cookies[BROWSER]})
    thief.ask("GET /me").expect(401, "token_missing")
    assert thief.run(GET_CART) is None


@row("sessions")
def damaged_browser_id_is_replaced(shop: Shop) -> None:
    for value in ("short", "a" * 257, "a" * 30 + "%00"):
        browser = Browser(shop, {BROWSER: value})
        browser.run(SET_CART)
        assert browser.cookies[BROWSER] != value and browser.run(("login", shop.user), GET_CART) == "tea"


@row("sessions")
def login_keeps_the_data_and_ends_the_anonymous_session(shop: Shop) -> None:
    browser = with_cart(shop)
    earlier = browser.tab()
    assert browser.run(("login", shop.user), GET_CART) == "tea"
    assert browser.cookies.keys() == {LOGIN, BROWSER} and browser.cookies[BROWSER] == earlier.cookies[BROWSER]
    assert earlier.run(GET_CART) is None
    browser = Browser(shop)
    browser.run(SET_CART, ("login", shop.user))
    assert browser.run(GET_CART) == "tea"


@row("sessions", "network")
def rejected_login_keeps_the_data(shop: Shop) -> None:
    browser = with_cart(shop)
    for _ in range(SESSIONS_PER_USER_MAX):
        shop.start()
    browser.ask(data_request(("login", shop.user))).expect(409)
    assert browser.run(GET_CART) == "tea"


@row("sessions")
def data_stays_with_its_user(shop: Shop) -> None:
    browser = with_cart(shop, shop.user)
    browser.ask("POST /factor").expect(200)
    assert browser.run(("login", shop.user), GET_CART) == "tea"
    assert browser.run(GET_CART, ("login", f"{shop.user}-next"), GET_CART) is None


@row("sessions")
def token_from_before_a_step_up_gets_no_data(shop: Shop) -> None:
    browser = with_cart(shop, shop.user)
    stale = Browser(shop, browser.cookies, SCRIPT)
    browser.ask("POST /factor").expect(200)
    assert browser.run(GET_CART) == "tea" and stale.run(GET_CART) is None
    assert stale.run(("login", shop.user), GET_CART) is None


@row("sessions")
def logout_deletes_the_data(shop: Shop) -> None:
    for user in (None, shop.user):
        browser = with_cart(shop, user)
        copy = Browser(shop, browser.cookies)
        assert browser.run(GET_CART, ("logout",), GET_CART) is None and LOGIN not in browser.cookies
        assert copy.run(GET_CART) is None
        browser = with_cart(shop, user)
        browser.run(GET_CART, ("logout",), ("set", "flash", "Goodbye"))
        assert browser.cookies.keys() == {BROWSER}
        assert (browser.run(GET_CART), browser.run(("remove", "flash"))) == (None, "Goodbye")


@row("sessions")
def late_save_fails_and_restores_nothing(shop: Shop) -> None:
    browser = with_cart(shop, shop.user)
    session_id = stored(shop, browser.cookies[LOGIN])["session"]["session_id"]
    response = browser.ask(data_request(GET_CART, ("revoke", session_id), ("set", "cart", "late"))).expect(401)
    assert not any(cookie.value for cookie in response.cookies), response
    assert not shop.is_active(session_id) and browser.run(GET_CART) is None


@row("sessions")
def late_read_fails_instead_of_finding_nothing(shop: Shop) -> None:
    for read in (GET_CART, ("remove", "cart"), ("append", "cart", "late")):
        browser = with_cart(shop, shop.user)
        session_id = stored(shop, browser.cookies[LOGIN])["session"]["session_id"]
        browser.ask(data_request(("set", "note", 1), ("revoke", session_id), read)).expect(401)


@row("sessions")
def write_after_the_anonymous_session_has_ended_starts_a_new_one(shop: Shop) -> None:
    browser = with_cart(shop)
    ended = shop.call("POST", "/v1/sessions/authenticate", {"browser_id": browser.cookies[BROWSER]})["session"]
    assert browser.run(("revoke", ended["session_id"]), ("set", "note", 1), GET_CART) is None
    assert browser.run(("get", "note")) == 1


@row("sessions")
def concurrent_requests_lose_nothing(shop: Shop) -> None:
    for user in (None, shop.user):
        browser = with_cart(shop, user)

        def write(number: int, cookies: Headers = browser.cookies) -> Any:
            changes = (("set", f"key-{number}", number), ("append", "list", number), ("remove", "cart"))
            return Browser(shop, cookies).run(GET_CART, ("wait", 100), *changes)

        with ThreadPoolExecutor(WRITERS) as pool:
            assert list(pool.map(write, range(WRITERS))).count("tea") == 1
        values = [browser.run(("get", f"key-{number}")) for number in range(WRITERS)]
        assert values == sorted(browser.run(("get", "list"))) == list(range(WRITERS))


@row("sessions")
def oversized_value_fails_the_request(shop: Shop) -> None:
    for browser, cart in ((Browser(shop), None), (with_cart(shop), "tea")):
        browser.ask(data_request(("fill", "cart", 70_000))).expect(500)
        assert browser.run(GET_CART) == cart
    browser.run(("fill", "cart", 65_000), ("login", shop.user))
    assert len(browser.run(("login", shop.user), GET_CART)) == 65_000


@row("sessions")
def all_sdks_share_one_format(shop: Shop) -> None:
    entries = {"cart": '["tea"]', "id": "18446744073709551615", "price": "1.0"}
    session = shop.start(data=encode(json.dumps(entries)))
    for number, headers in enumerate((session.cookie, bearer(session.token), bearer(session.jwt))):
        assert Browser(shop, headers=headers).run(("set", "count", number), GET_CART) == ["tea"]
        assert json.loads(base64.b64decode(stored(shop, session.token)["data"])) == {**entries, "count": str(number)}


@row("sessions")
def data_in_another_format_is_not_overwritten(shop: Shop) -> None:
    for data in map(encode, ("a basket", '["tea"]', '{"cart": 1}')):
        session = shop.start(data=data)
        shop.ask(data_request(SET_CART), session.cookie).expect(500)
        assert stored(shop, session.token)["data"] == data


@row("sessions")
def rejected_jwt_gets_no_anonymous_session(shop: Shop) -> None:
    session = shop.start()
    shop.demote(session)
    for step in (GET_CART, SET_CART):
        assert not shop.ask(data_request(step), bearer(session.jwt)).expect(401).cookies


@row("sessions")
def another_site_cannot_use_the_data(shop: Shop) -> None:
    browser = with_cart(shop)
    forged = {**browser.headers, **FROM_STRANGER}
    for method in ("GET", "POST"):
        assert shop.ask(data_request(GET_CART, method=method), forged).expect(200).json["results"] == [None]
        for headers in (forged, FROM_STRANGER):
            assert not shop.ask(data_request(("set", "cart", "forged"), method=method), headers).expect(403).cookies
    shop.ask("POST /logout", forged).expect(403)
    assert browser.run(GET_CART) == "tea"


@row("sessions", "rotation")
def rotating_login_keeps_the_data(shop: Shop) -> None:
    browser = with_cart(shop)
    device = rotation.Device(shop, "cookie", browser.headers)
    assert Browser(shop, headers=bearer(device.jwt)).run(GET_CART) == "tea"
    assert browser.run(GET_CART) is None


@row("sessions")
def login_with_only_a_jwt_keeps_the_data(shop: Shop) -> None:
    session = shop.start(data=encode(json.dumps({"cart": '"tea"'})))
    assert Browser(shop, headers=bearer(session.jwt)).run(("login", shop.user), GET_CART) == "tea"
    assert not shop.is_active(session.session_id)


@row("sessions", "network", alone=True)
def only_data_calls_need_a_node(shop: Shop) -> None:
    browser, unchecked = with_cart(shop), shop.start()
    fail(shop, Fault.DOWN, Fault.DOWN)
    browser.ask("GET /me").expect(401, "token_missing")
    assert Browser(shop).run(GET_CART, ("remove", "cart")) is None
    for step, headers in ((GET_CART, browser.headers), (GET_CART, unchecked.cookie), (SET_CART, {})):
        assert shop.ask(data_request(step), headers).expect(503).session_cookie is None
