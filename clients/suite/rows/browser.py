"""The rules by which nodes order a browser's requests. See docs/use/browser-sessions.md."""

from concurrent.futures import ThreadPoolExecutor

from rows.data import BROWSER, GET_CART, LOGIN, SCRIPT, SET_CART, Browser, data_request, stored, with_cart
from shop import FROM_STRANGER, Shop, bearer, row
from wire import until

WARNING = "you are not logged out. A newer login replaced this session"


def session_id(shop: Shop, browser: Browser) -> str:
    return str(stored(shop, browser.cookies[LOGIN])["session"]["session_id"])


@row("sessions")
def login_replaces_a_login_whose_cookie_was_lost(shop: Shop) -> None:
    browser = with_cart(shop)
    lost = browser.tab()
    lost.run(("login", f"{shop.user}-earlier"))
    lost_id = session_id(shop, lost)
    assert browser.run(("login", shop.user), GET_CART) is None
    assert not shop.is_active(lost_id)


@row("sessions")
def double_click_keeps_either_cookie_and_the_data(shop: Shop) -> None:
    first = with_cart(shop)
    second = first.tab()
    for tab in (first, second):
        tab.run(("login", shop.user))
    assert first.cookies[LOGIN] != second.cookies[LOGIN]
    for tab in (first, second):
        assert shop.me(tab.headers)["user_id"] == shop.user and tab.run(GET_CART) == "tea"
    second_id = session_id(shop, second)
    first.ask("POST /logout").expect(200)
    assert not shop.is_active(second_id)


@row("sessions")
def logout_ends_a_login_whose_response_is_late(shop: Shop) -> None:
    browser = with_cart(shop)
    late = shop.ask(data_request(("login", shop.user)), browser.headers).expect(200)
    browser.ask("POST /logout").expect(200)
    browser.receive(late)
    until("the late cookie is rejected", lambda: shop.ask("GET /me", browser.headers).status == 401)
    assert browser.run(GET_CART) is None


@row("sessions")
def logout_rejects_logins_and_writes_that_were_sent_before_it(shop: Shop) -> None:
    for user in (None, shop.user):
        browser = with_cart(shop, user)
        earlier = browser.tab()
        browser.ask("POST /logout").expect(200)
        assert browser.cookies[BROWSER] != earlier.cookies[BROWSER]
        for step, status in ((("login", shop.user), 409), (SET_CART, 401)):
            response = shop.ask(data_request(step), earlier.headers).expect(status)
            assert not any(cookie.value for cookie in response.cookies), response
        assert browser.run(("login", shop.user), GET_CART) is None


@row("sessions")
def write_that_a_login_has_overtaken_fails(shop: Shop) -> None:
    for user in (None, shop.user):
        browser = with_cart(shop, user)
        earlier = browser.tab()
        browser.run(("login", shop.user))
        earlier.ask(data_request(("set", "cart", "late"))).expect(401)
        assert browser.run(GET_CART) == "tea"


def append_until_rejected(tab: Browser, saved: list[int]) -> None:
    for number in range(1000):
        if (response := tab.ask(data_request(("append", "list", number)))).status != 200:
            response.expect(401)
            return
        saved.append(number)


@row("sessions")
def login_keeps_every_write_that_was_acknowledged_meanwhile(shop: Shop) -> None:
    browser = with_cart(shop, shop.user)
    for _ in range(5):
        saved: list[int] = []
        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(append_until_rejected, browser.tab(), saved)
            until("the other tab is writing", saved.copy)
            browser.run(("login", shop.user))
            writer.result()
        assert browser.run(("remove", "list")) == saved


@row("sessions")
def browser_id_ends_with_a_login_that_is_not_remembered(shop: Shop) -> None:
    response = with_cart(shop).ask(f"POST /login?user={shop.user}&remember=0").expect(200)
    [cookie] = (cookie for cookie in response.cookies if cookie.name == BROWSER)
    assert "max-age" not in cookie.attributes, cookie


@row("sessions")
def posted_callback_keeps_the_data(shop: Shop) -> None:
    browser = Browser(shop)
    [cookie] = browser.ask(data_request(SET_CART)).expect(200).cookies
    assert cookie.attributes["samesite"] == "none", cookie
    posted = {**FROM_STRANGER, "sec-fetch-mode": "navigate", "sec-fetch-dest": "document"}
    browser.receive(shop.ask(f"POST /callback?user={shop.user}", {**browser.headers, **posted}).expect(200))
    assert browser.run(GET_CART) == "tea"


@row("sessions")
def another_site_cannot_log_out_with_the_browser_id(shop: Shop) -> None:
    browser = with_cart(shop, shop.user)
    assert (
        not shop.ask("POST /logout", {"cookie": f"{BROWSER}={browser.cookies[BROWSER]}", **FROM_STRANGER})
        .expect(403)
        .cookies
    )
    assert not shop.ask("POST /logout", FROM_STRANGER).expect(200).cookies
    assert shop.me(browser.headers)["user_id"] == shop.user


@row("sessions")
def logout_with_only_a_bearer_credential_sets_no_cookie(shop: Shop) -> None:
    session = shop.start()
    assert not any(cookie.value for cookie in shop.ask("POST /logout", bearer(session.jwt)).expect(200).cookies)
    assert not shop.is_active(session.session_id)


@row("sessions")
def client_that_is_not_a_browser_gets_only_the_session_cookie(shop: Shop) -> None:
    client = Browser(shop, headers={})
    for step in (("login", shop.user), ("logout",)):
        assert [cookie.name for cookie in client.ask(data_request(step)).expect(200).cookies] == [LOGIN]


@row("sessions")
def only_a_request_that_a_login_has_overtaken_gets_a_warning(shop: Shop) -> None:
    replaced, revoked = shop.start(), shop.start()
    shop.start(replaces_token=replaced.token)
    shop.call("POST", "/v1/sessions/revoke", {"session_id": revoked.session_id, "confirm": "everywhere"})
    assert WARNING in shop.ask("POST /me", {**replaced.cookie, **SCRIPT}).expect(401).text
    assert WARNING not in shop.ask("GET /me", {**replaced.cookie, **SCRIPT}).expect(401).text
    assert WARNING not in shop.ask("POST /me", {**revoked.cookie, **SCRIPT}).expect(401).text
