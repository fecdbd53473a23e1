"""The data of a login whose cookie another response has overwritten or deleted."""

from __future__ import annotations

import itertools
from concurrent.futures import ThreadPoolExecutor

from proxy import Fault
from rows.data import GET_CART, LOGIN, SET_CART, Browser, Step, data_request, stored, with_cart
from rows.late_login import FETCH, delayed_login
from rows.login_data import append_until_rejected
from rows.trouble import fail
from shop import Shop, row
from wire import until

DATA = "__Host-session-data-"


def without_login_cookie(shop: Shop, *steps: Step) -> tuple[Browser, str]:
    """Returns a browser that has stored data and then lost its login cookie, and that cookie's token."""
    browser = Browser(shop, headers=FETCH)
    browser.run(("login", shop.user))
    browser.run(*steps)
    return browser, browser.cookies.pop(LOGIN)


@row("sessions")
def late_login_takes_over_the_newer_logins_data(shop: Shop) -> None:
    for steps in ([GET_CART], [SET_CART], [("login", shop.user), SET_CART]):
        browser = Browser(shop, headers=FETCH)
        browser.run(*steps)
        late = shop.ask(data_request(("login", shop.user), ("set", "note", "old")), browser.headers).expect(200)
        browser.run(("login", shop.user))
        browser.run(("remove", "cart"), ("set", "note", "new"))
        tab = Browser(shop, browser.cookies, FETCH)
        browser.receive(late)
        assert (browser.run(("get", "note")), browser.run(GET_CART)) == ("new", None)
        tab.ask(data_request(SET_CART)).expect(401)
        assert not browser.ask(data_request(SET_CART)).expect(200).cookies
        shop.revoke()


@row("sessions")
def takeover_keeps_every_acknowledged_write(shop: Shop) -> None:
    for _ in range(5):
        browser = Browser(shop, headers=FETCH)
        late = delayed_login(shop, browser)
        browser.run(("login", shop.user))
        browser.run(SET_CART)
        saved: list[int] = []
        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(append_until_rejected, Browser(shop, browser.cookies, FETCH), saved)
            until("the other tab is writing", saved.copy)
            browser.receive(late)
            assert browser.run(GET_CART) == "tea"
            writer.result()
        assert browser.run(("get", "list")) == saved
        shop.revoke()


@row("sessions")
def login_without_cookies_recovers_the_data(shop: Shop) -> None:
    browser = without_login_cookie(shop, SET_CART)[0]
    for _ in range(2):
        browser.receive(shop.ask(data_request(("login", shop.user)), FETCH)).expect(200)
        assert browser.ask(data_request(GET_CART, method="GET")).expect(200).json["results"] == ["tea"]


@row("sessions", "network")
def newer_login_keeps_its_own_values(shop: Shop) -> None:
    """A fake cluster's clock can stand still, so that neither login is newer."""
    browser, _ = without_login_cookie(shop, SET_CART, ("set", "note", "old"))
    browser.run(("login", shop.user), ("set", "note", "new"))
    assert (browser.run(GET_CART), browser.run(("get", "note"))) == ("tea", "new")


@row("sessions")
def takeover_waits_for_room(shop: Shop) -> None:
    browser, _ = without_login_cookie(shop, ("fill", "cart", 40_000))
    browser.run(("login", shop.user), ("fill", "note", 40_000))
    assert browser.run(GET_CART) is None
    browser.run(("remove", "note"))
    assert len(browser.run(GET_CART)) == 40_000


@row("sessions")
def data_cookie_grants_nothing_by_itself(shop: Shop) -> None:
    browser, token = without_login_cookie(shop, SET_CART)
    [(name, value)] = (cookie for cookie in browser.cookies.items() if cookie[0].startswith(DATA))
    assert token not in value and browser.run(GET_CART) is None
    browser.ask("GET /me").expect(401)
    login = shop.start().token
    for forged in (token, value[::-1], value[:-4], value[:16], "%", "A" * 5000):
        assert Browser(shop, {LOGIN: login, name: forged}, FETCH).run(GET_CART) is None
    assert Browser(shop, {LOGIN: login, name: value}, FETCH).run(GET_CART) == "tea"


@row("sessions")
def data_cookie_is_void_for_another_user_and_after_a_logout(shop: Shop) -> None:
    for steps in ([("login", f"{shop.user}-next")], [("logout",), ("login", shop.user)]):
        browser, _ = without_login_cookie(shop, SET_CART)
        browser.run(*steps)
        assert browser.run(GET_CART) is None


@row("sessions")
def data_cookie_is_void_after_a_step_up(shop: Shop) -> None:
    browser, token = without_login_cookie(shop, SET_CART)
    owner = Browser(shop, {**browser.cookies, LOGIN: token}, FETCH)
    owner.ask("POST /factor").expect(200)
    browser.run(("login", shop.user))
    assert (browser.run(GET_CART), owner.run(GET_CART)) == (None, "tea")


@row("sessions")
def late_data_cookie_undoes_no_write(shop: Shop) -> None:
    for step, note in ((GET_CART, None), (("set", "note", 1), 1)):
        browser = Browser(shop, with_cart(shop).cookies, FETCH)
        late_login = delayed_login(shop, browser)
        browser.run(("login", shop.user))
        late_data = shop.ask(data_request(step), browser.headers).expect(200)
        browser.receive(late_login)
        browser.run(("set", "cart", "milk"))
        browser.receive(late_data)
        assert (browser.run(GET_CART), browser.run(("get", "note"))) == ("milk", note)
        shop.revoke()


@row("sessions")
def data_that_carried_over_is_recovered_without_a_data_call(shop: Shop) -> None:
    login, factor = ("login", shop.user), ("factor",)
    cases: list[list[list[Step]]] = [
        [[SET_CART], [login]],
        [[login], [SET_CART], [login]],
        [[login], [SET_CART], [factor]],
        [[SET_CART, login]],
        [[login, SET_CART, login]],
        [[login, SET_CART, factor]],
        [[login], [SET_CART, factor]],
        [[SET_CART, login, factor]],
        [[login], [SET_CART], [factor, factor]],
        [[login], [SET_CART], [login, login]],
    ]
    for requests, last_steps in itertools.product(cases, ([], [factor])):
        browser = Browser(shop, headers=FETCH)
        for steps in requests:
            browser.run(*steps)
        browser.receive(shop.ask(data_request(login), FETCH)).expect(200)
        for step in last_steps:
            browser.run(step)
        assert browser.run(GET_CART) == "tea", requests
        shop.revoke()


@row("sessions")
def logout_or_change_of_user_ends_a_displaced_login(shop: Shop) -> None:
    for request in ("POST /logout", "POST /devices?end={}", data_request(("login", f"{shop.user}-next"))):
        browser, token = without_login_cookie(shop, SET_CART)
        session_id = stored(shop, token)["session"]["session_id"]
        browser.run(("login", shop.user))
        own_id = stored(shop, browser.cookies[LOGIN])["session"]["session_id"]
        assert browser.ask(request.format(own_id)).status < 400
        assert not shop.is_active(session_id), request


@row("sessions")
def changes_to_different_keys_of_both_copies_are_kept(shop: Shop) -> None:
    for step, cart in ((("set", "cart", "milk"), "milk"), (("remove", "cart"), None)):
        browser = Browser(shop, headers=FETCH)
        browser.run(SET_CART, ("set", "note", 1))
        late = delayed_login(shop, browser)
        # Next.js renders the next page with the new cookies before the browser receives them.
        render = Browser(shop, headers=FETCH)
        browser.run(("login", shop.user))
        render.receive(late)
        render.run(("remove", "note"))
        browser.run(step)
        browser.receive(late)
        assert (browser.run(GET_CART), browser.run(("get", "note"))) == (cart, None)
        shop.revoke()


@row("sessions")
def late_login_hides_no_newer_token(shop: Shop) -> None:
    for request in ("POST /factor", data_request(("login", shop.user))):
        browser = Browser(shop, with_cart(shop).cookies, FETCH)
        late = delayed_login(shop, browser)
        browser.run(("login", shop.user))
        browser.run(("set", "cart", "milk"))
        browser.ask(request).expect(200)
        browser.receive(late)
        browser.run(("login", shop.user))
        assert browser.run(GET_CART) == "milk", request
        shop.revoke()


@row("sessions")
def data_cookies_do_not_accumulate(shop: Shop) -> None:
    browser = Browser(shop, with_cart(shop).cookies, FETCH)
    for _ in range(8):
        browser.run(("login", shop.user))
    assert sum(name.startswith(DATA) for name in browser.cookies) == 4
    assert browser.run(GET_CART) == "tea"
    assert sum(name.startswith(DATA) for name in browser.cookies) == 1


@row("sessions")
def value_is_recovered_after_many_other_changes(shop: Shop) -> None:
    browser = Browser(shop, with_cart(shop).cookies, FETCH)
    late = delayed_login(shop, browser)
    browser.run(("login", shop.user))
    browser.run(("set", "cart", "milk"), *(("set", f"key{number}", number) for number in range(33)))
    browser.receive(late)
    assert browser.run(GET_CART) == "milk"


@row("sessions")
def data_that_the_login_handler_stored_is_recovered(shop: Shop) -> None:
    for is_delayed in (True, False):
        browser = Browser(shop, headers=FETCH)
        late = delayed_login(shop, browser) if is_delayed else None
        browser.run(("login", shop.user), SET_CART)
        session_id = stored(shop, browser.cookies[LOGIN])["session"]["session_id"]
        browser.receive(late or shop.ask(data_request(("login", shop.user)), FETCH))
        assert browser.run(GET_CART) == "tea" and not shop.is_active(session_id)
        shop.revoke()


@row("sessions")
def logging_out_other_devices_keeps_a_displaced_logins_data(shop: Shop) -> None:
    login, logout_others = ("login", shop.user), ("logout-others",)
    for requests in (
        [data_request(login), data_request(logout_others)],
        [data_request(login), "POST /devices?end=others"],
        [data_request(login), data_request(("factor",), logout_others)],
        [data_request(login, logout_others)],
    ):
        browser, _ = without_login_cookie(shop, SET_CART)
        other = shop.start()
        for request in requests:
            assert browser.ask(request).status < 400
        assert not shop.is_active(other.session_id)
        browser.receive(shop.ask(data_request(login), FETCH)).expect(200)
        assert browser.run(GET_CART) == "tea", requests
        shop.revoke()


@row("sessions")
def failed_merge_does_not_prevent_logging_out_other_devices(shop: Shop) -> None:
    browser, token = without_login_cookie(shop, ("fill", "cart", 40_000))
    session_id = stored(shop, token)["session"]["session_id"]
    browser.run(("login", shop.user), ("fill", "note", 40_000))
    browser.run(("logout-others",))
    assert not shop.is_active(session_id) and len(browser.run(("get", "note"))) == 40_000


@row("sessions", "network", alone=True)
def failing_saves_do_not_prevent_logging_out_other_devices(shop: Shop) -> None:
    browser, _ = without_login_cookie(shop, SET_CART)
    browser.run(("login", shop.user))
    other = shop.start()
    fail(shop, Fault.NO_SAVES, Fault.NO_SAVES)
    browser.run(("logout-others",))
    assert not shop.is_active(other.session_id)


@row("sessions")
def data_does_not_return_after_another_users_login(shop: Shop) -> None:
    browser, _ = without_login_cookie(shop, SET_CART)
    browser.run(("login", f"{shop.user}-next"))
    browser.run(("login", shop.user))
    assert browser.run(GET_CART) is None
