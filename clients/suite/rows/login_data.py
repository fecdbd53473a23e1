"""Session data that a browser writes while its login is in progress."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor

from cluster import AUDIENCE
from rows.data import ANONYMOUS, GET_CART, SET_CART, WRITERS, Browser, Step, data_request, encode, with_cart
from rows.late_login import FETCH, logout_time
from shop import Shop, bearer, row
from wire import until


def overlap(shop: Shop, browser: Browser, login_step: Step, *steps: Step) -> Browser:
    """Runs steps while a login's response is delayed. Returns a tab that still has no login."""
    login = shop.ask(data_request(("login", shop.user), login_step), browser.headers).expect(200)
    browser.run(*steps)
    tab = Browser(shop, browser.cookies, FETCH)
    browser.receive(login)
    return tab


@row("sessions")
def first_write_joins_the_login(shop: Shop) -> None:
    for cookies, steps in (({}, []), (logout_time(-5), [("login", shop.user)])):
        browser = Browser(shop, cookies, FETCH)
        tab = overlap(shop, browser, ("set", "note", "login"), SET_CART, ("set", "note", "anonymous"))
        assert browser.run(*steps, GET_CART) == "tea" and browser.run(("get", "note")) == "login"
        assert tab.run(GET_CART) is None
        assert browser.run(("logout",), GET_CART) is None


@row("sessions")
def concurrent_requests_merge_once(shop: Shop) -> None:
    browser = Browser(shop, headers=FETCH)
    overlap(shop, browser, GET_CART, SET_CART, ("set", "note", 1))
    request = data_request(("get", "note"), ("remove", "cart"))
    with ThreadPoolExecutor(WRITERS) as pool:
        results = list(
            pool.map(lambda _: shop.ask(request, browser.headers).expect(200).json["results"], range(WRITERS))
        )
    assert (results.count([1, "tea"]), results.count([1, None])) == (1, WRITERS - 1), results


@row("sessions")
def interrupted_merge_rejects_writes_and_is_completed(shop: Shop) -> None:
    data = encode(json.dumps({"cart": '"tea"', "curfew:sealed": "true"}))
    body = {"audience": [AUDIENCE], "attributes": {"logout_time": 0}, "data": data}
    browser = Browser(shop, {ANONYMOUS: shop.call("POST", "/v1/sessions", body)["session_token"]}, FETCH)
    browser.ask(data_request(("set", "note", 1))).expect(401)
    browser.receive(shop.ask(data_request(("login", shop.user)), FETCH))
    assert browser.run(GET_CART) == "tea" and browser.run(("get", "curfew:sealed")) is None


@row("sessions")
def merge_waits_for_room(shop: Shop) -> None:
    browser = Browser(shop, headers=FETCH)
    overlap(shop, browser, ("fill", "note", 40_000), ("fill", "cart", 40_000))
    assert browser.run(GET_CART) is None
    browser.run(("remove", "note"))
    assert len(browser.run(GET_CART)) == 40_000


@row("sessions")
def write_from_before_a_logout_is_not_merged(shop: Shop) -> None:
    browser = Browser(shop, headers=FETCH)
    browser.run(("logout",), ("login", shop.user))
    browser.receive(shop.ask(data_request(SET_CART), FETCH)).expect(200)
    assert browser.run(GET_CART) is None


@row("sessions")
def write_from_before_a_logout_does_not_reach_the_next_user(shop: Shop) -> None:
    for cart in (None, "milk"):
        browser = Browser(shop, headers=FETCH)
        late = shop.ask(data_request(SET_CART), FETCH).expect(200)
        browser.run(("logout",), *([("set", "cart", cart)] if cart else []))
        browser.receive(late)
        assert browser.run(GET_CART) == browser.run(("login", shop.user), GET_CART) == cart
        assert not any(name.startswith(ANONYMOUS) for name in browser.cookies), browser.cookies


@row("sessions")
def write_from_before_a_change_of_user_is_not_merged(shop: Shop) -> None:
    browser = Browser(shop, headers=FETCH)
    late = shop.ask(data_request(SET_CART), FETCH).expect(200)
    browser.run(("login", shop.user))
    browser.run(("login", f"{shop.user}-next"))
    browser.receive(late)
    assert browser.run(GET_CART) is None


def append_until_rejected(tab: Browser, saved: list[int]) -> None:
    for number in range(1000):
        if (response := tab.ask(data_request(("append", "list", number)))).status != 200:
            response.expect(401)
            return
        saved.append(number)


@row("sessions")
def repeated_login_keeps_every_acknowledged_write(shop: Shop) -> None:
    browser = with_cart(shop, shop.user)
    for _ in range(10):
        saved: list[int] = []
        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(append_until_rejected, Browser(shop, browser.cookies, FETCH), saved)
            until("the other tab is writing", saved.copy)
            browser.run(("login", shop.user))
            writer.result()
        assert browser.run(("remove", "list")) == saved


@row("sessions")
def login_with_a_jwt_loses_no_acknowledged_write(shop: Shop) -> None:
    for _ in range(5):
        previous = shop.start()
        tab, browser = Browser(shop, headers=bearer(previous.jwt)), Browser(shop)
        saved: list[int] = []
        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(append_until_rejected, tab, saved)
            until("the other client is writing", saved.copy)
            browser.receive(shop.ask(data_request(("login", shop.user)), tab.headers)).expect(200)
            assert not shop.is_active(previous.session_id)
            writer.result()
        assert browser.run(("get", "list")) == saved
        assert browser.run(("get", "curfew:sealed")) is None
        shop.revoke()


@row("sessions")
def failed_login_only_delays_the_next_write(shop: Shop) -> None:
    browser = Browser(shop, headers=bearer(shop.start(data=encode('{"curfew:sealed": "true"}')).jwt))
    browser.run(SET_CART)
    assert (browser.run(GET_CART), browser.run(("get", "curfew:sealed"))) == ("tea", None)
