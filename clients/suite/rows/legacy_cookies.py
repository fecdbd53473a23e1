"""The cookies that version 0.5.0 left in browsers."""

from __future__ import annotations

import json
import time

from cluster import AUDIENCE
from rows.data import BROWSER, GET_CART, LOGIN, SET_CART, Browser, encode
from shop import Shop, row

ANONYMOUS = "__Host-session-anonymous"
CART = encode(json.dumps({"cart": '"tea"'}))


def anonymous_token(shop: Shop, audience: str = AUDIENCE) -> str:
    return str(shop.call("POST", "/v1/sessions", {"audience": [audience], "data": CART})["session_token"])


def logout_at(time_ms: int) -> dict[str, str]:
    return {f"{LOGIN}-logout-{time_ms}": str(time_ms)}


@row("sessions")
def anonymous_cart_moves_to_the_browser_id(shop: Shop) -> None:
    leftovers = {**logout_at(5), f"{ANONYMOUS}-retry": "hash", f"{LOGIN}-data-0a1b2c3d": "x" * 64}
    browser = Browser(shop, {f"{ANONYMOUS}-5": anonymous_token(shop), **leftovers})
    overlapping = browser.tab()
    for tab in (browser, overlapping, browser):
        assert tab.run(GET_CART) == "tea" and tab.cookies.keys() == {BROWSER}
    assert overlapping.cookies == browser.cookies


@row("sessions")
def login_takes_the_anonymous_cart(shop: Shop) -> None:
    browser = Browser(shop, {ANONYMOUS: anonymous_token(shop)})
    browser.run(("login", shop.user))
    assert browser.cookies.keys() == {LOGIN, BROWSER} and browser.run(GET_CART) == "tea"


@row("sessions")
def unsuitable_token_is_never_adopted(shop: Shop) -> None:
    login = shop.start(data=CART)
    for cookies in (
        {ANONYMOUS: login.token},
        {ANONYMOUS: anonymous_token(shop, f"not-{AUDIENCE}")},
        {ANONYMOUS: anonymous_token(shop), **logout_at(5)},
    ):
        browser = Browser(shop, cookies)
        assert browser.run(GET_CART) is None
        assert browser.run(SET_CART, GET_CART) == "tea"
    assert shop.is_active(login.session_id)


@row("sessions")
def damaged_cookie_blocks_neither_login_nor_logout(shop: Shop) -> None:
    for token in ("cft_" + "B" * 20, "cft_" + "B" * 43, "cft_" + "A" * 96):
        for step in (("login", shop.user), ("logout",)):
            Browser(shop, {ANONYMOUS: token, f"{LOGIN}-login-time": "x.y"}).run(step, ("logout",))


@row("sessions")
def login_from_before_the_logout_is_rejected(shop: Shop) -> None:
    now_ms = int(time.time() * 1000)
    for login_ms, status in ((now_ms + 1, 200), (now_ms - 601_000, 200), (now_ms - 1000, 401)):
        session = shop.start()
        cookies = {LOGIN: session.token, f"{LOGIN}-login-time": f"{login_ms}.{session.session_id}"}
        Browser(shop, cookies | logout_at(now_ms)).ask("GET /me").expect(status)
        assert shop.is_active(session.session_id) == (status == 200)
