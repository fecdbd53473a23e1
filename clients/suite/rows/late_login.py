"""A login response that reaches the browser after a logout."""

from __future__ import annotations

import base64
import hashlib
import time
from datetime import datetime

from proxy import Fault
from rows import rotation
from rows.data import ANONYMOUS, GET_CART, LOGIN, NAVIGATION, SCRIPT, SET_CART, Browser, data_request, stored, with_cart
from rows.trouble import fail
from shop import FROM_STRANGER, Session, Shop, bearer, row
from wire import Response

LOGOUT = "__Host-session-logout"
LOGIN_TIME = "__Host-session-login-time"
PAGE = {**NAVIGATION, "sec-fetch-dest": "document"}
FETCH = {**SCRIPT, "sec-fetch-dest": "empty"}
WINDOW_MS = 600_000
WARNING = "you are not logged out. A newer login replaced this session"


def delayed_login(shop: Shop, browser: Browser) -> Response:
    return shop.ask(data_request(("login", shop.user)), browser.headers).expect(200)


def expect_no_login(shop: Shop, browser: Browser, late: Response) -> None:
    browser.receive(late)
    session_id = stored(shop, browser.cookies[LOGIN])["session"]["session_id"]
    browser.ask("GET /me").expect(401, "session_revoked")
    assert not shop.is_active(session_id)


def login_at(session: Session, time_ms: int | str) -> dict[str, str]:
    return {LOGIN: session.token, LOGIN_TIME: f"{time_ms}.{session.session_id}"}


def logout_times(browser: Browser) -> list[int]:
    return [int(value) for name, value in browser.cookies.items() if name.startswith(LOGOUT)]


def logout_at(time_ms: int | str) -> dict[str, str]:
    return {f"{LOGOUT}-{time_ms}": str(time_ms)}


def logout_time(offset_seconds: int) -> dict[str, str]:
    return logout_at(int((time.time() + offset_seconds) * 1000))


@row("sessions")
def second_tab_cannot_undo_a_logout(shop: Shop) -> None:
    for earlier_logout in ({}, logout_time(-60)):
        for host in ("shop.example", "localhost:3000"):
            browser = Browser(shop, earlier_logout, {**PAGE, "host": host})
            late = delayed_login(shop, browser)
            browser.run(("login", shop.user))
            cookies = browser.ask("POST /logout").expect(200).cookies
            deletion, [marker] = cookies[0], (cookie for cookie in cookies if cookie.value)
            assert marker.name in browser.cookies and browser.cookies.keys() <= {marker.name, *earlier_logout}
            assert not deletion.value and marker.name == f"{deletion.name}-logout-{marker.value}", marker
            assert marker.attributes == {**deletion.attributes, "max-age": str(400 * 86400)}, marker
            browser.receive(late)
            browser.ask("GET /me").expect(401, "session_revoked")


@row("sessions")
def logout_with_an_old_cookie_or_none_ends_the_missed_login(shop: Shop) -> None:
    for cookies in ({LOGIN: shop.start().token}, {}):
        browser = Browser(shop, cookies, PAGE)
        late = delayed_login(shop, browser)
        browser.run(("logout",))
        expect_no_login(shop, browser, late)


@row("sessions")
def logout_link_without_a_referrer_ends_a_late_login(shop: Shop) -> None:
    browser = Browser(shop, headers={"sec-fetch-dest": "document"})
    late = delayed_login(shop, browser)
    browser.ask(data_request(("logout",), method="GET")).expect(200)
    expect_no_login(shop, browser, late)


@row("sessions")
def login_sent_before_a_logout_is_rejected_even_if_it_runs_later(shop: Shop) -> None:
    browser = Browser(shop, headers=PAGE)
    for first_step in (("wait", 50), ("logout",), ("wait", 50)):
        other_tab = Browser(shop, browser.cookies, PAGE)
        browser.run(("logout",))
        late = other_tab.ask(data_request(first_step, ("login", shop.user))).expect(200)
        expect_no_login(shop, browser, late)


@row("sessions", "network")
def login_from_another_site_works_without_the_logout_cookie(shop: Shop) -> None:
    browser = Browser(shop, logout_time(-10), PAGE)
    link = {**PAGE, "sec-fetch-site": "cross-site"}
    browser.receive(shop.ask(data_request(("login", shop.user), method="GET"), link)).expect(200)
    browser.ask("GET /me").expect(200)


@row("sessions")
def application_can_restore_a_saved_token_after_a_logout(shop: Shop) -> None:
    for kept in (0, 1):
        browser, tokens = Browser(shop, headers=PAGE), []
        for user in (shop.user, f"{shop.user}-second"):
            browser.run(("login", user))
            tokens.append(browser.cookies.pop(LOGIN))
        browser.cookies[LOGIN] = tokens[1 - kept]
        browser.run(("logout",))
        browser.cookies[LOGIN] = tokens[kept]
        browser.ask("GET /me").expect(200)


@row("sessions")
def late_login_hides_no_data_from_after_the_logout(shop: Shop) -> None:
    for headers, cookies in ((PAGE, {}), (FETCH, {}), (FETCH, with_cart(shop).cookies)):
        browser = Browser(shop, cookies, headers)
        late = delayed_login(shop, browser)
        browser.run(("logout",))
        browser.run(SET_CART)
        expect_no_login(shop, browser, late)
        assert browser.run(("set", "note", 1), GET_CART) == "tea"
        assert browser.run(("login", f"{shop.user}-next"), GET_CART) == "tea"


@row("sessions")
def guarded_post_that_overlaps_a_login_keeps_the_new_session(shop: Shop) -> None:
    for headers in (PAGE, FETCH):
        browser = Browser(shop, with_cart(shop, shop.user).cookies, headers)
        cart = browser.run(GET_CART)
        late = delayed_login(shop, browser)
        response = browser.ask("POST /me").expect(401, "session_revoked")
        assert WARNING in response.text and not response.cookies, response
        # Some frameworks render their own page for an error that a handler throws.
        assert not browser.ask("POST /logout-everywhere").expect(401).cookies
        browser.receive(late)
        browser.ask("POST /me").expect(200)
        assert browser.run(GET_CART) == cart


@row("sessions")
def write_fails_until_the_login_arrives(shop: Shop) -> None:
    for user in (None, shop.user):
        for headers in (PAGE, FETCH):
            browser = Browser(shop, with_cart(shop, user).cookies, headers)
            late = delayed_login(shop, browser)
            for method in ("POST", "POST", "GET"):
                response = browser.ask(data_request(("set", "note", 1), method=method)).expect(401)
                assert not response.cookies, response
            browser.receive(late)
            assert browser.run(("set", "note", 1), GET_CART) == "tea"
            shop.revoke()


@row("sessions")
def write_after_a_logout_ignores_a_pending_login(shop: Shop) -> None:
    for user in (None, shop.user):
        browser = Browser(shop, with_cart(shop, user).cookies, FETCH)
        delayed_login(shop, browser)
        assert browser.run(("logout",), SET_CART, GET_CART) == "tea"


@row("sessions")
def only_a_login_blocks_a_retry(shop: Shop) -> None:
    for user in (None, shop.user):
        browser = Browser(shop, with_cart(shop, user).cookies, FETCH)
        shop.ask("POST /logout", browser.headers).expect(200)
        browser.retry(SET_CART)


@row("sessions")
def placeholder_blocks_writes_for_a_minute_and_grants_nothing(shop: Shop) -> None:
    browser = Browser(shop, with_cart(shop).cookies, FETCH)
    digest = hashlib.sha256(browser.cookies[ANONYMOUS].encode()).digest()
    token = "pending-login-" + base64.urlsafe_b64encode(digest).decode().rstrip("=")
    for _ in range(2):
        late = delayed_login(shop, browser)
    placeholder = stored(shop, token)
    start, end = (datetime.fromisoformat(placeholder["session"][name]) for name in ("started_at", "expires_at"))
    assert round((end - start).total_seconds()) == 60 and not placeholder.get("data"), placeholder
    Browser(shop, {LOGIN: token}).ask("GET /me").expect(401)
    shop.call("POST", "/v1/sessions/revoke", {"session_token": token})
    browser.retry(("set", "note", 1))
    browser.receive(late)
    assert (browser.run(GET_CART), browser.run(("get", "note"))) == ("tea", 1)


@row("sessions")
def login_in_another_process_causes_the_warning(shop: Shop) -> None:
    browser = Browser(shop, {LOGIN: shop.start().token}, FETCH)
    shop.call("POST", "/v1/sessions", {"user_id": shop.user, "replaces_token": browser.cookies[LOGIN]})
    assert WARNING in browser.ask("POST /me").expect(401, "session_revoked").text
    assert WARNING not in browser.ask("GET /me").expect(401, "session_revoked").text
    assert WARNING in shop.ask("GET /me", {**browser.headers, **PAGE, "sec-fetch-user": "?1"}).expect(401).text


@row("sessions")
def ordinary_revocation_causes_no_warning_or_logout(shop: Shop) -> None:
    browser = Browser(shop, {LOGIN: shop.start().token}, FETCH)
    shop.revoke()
    response = browser.ask("POST /me").expect(401, "session_revoked")
    assert "This request failed" not in response.text and not response.cookies, response


@row("sessions")
def other_rejections_are_not_logouts(shop: Shop) -> None:
    browser = Browser(shop, {LOGIN: shop.start().token}, FETCH)
    shop.ask("POST /factor", browser.headers).expect(200)
    assert not browser.ask("POST /me").expect(401).cookies
    browser = Browser(shop, {LOGIN: shop.start().token}, FETCH)
    delayed_login(shop, browser)
    assert not shop.ask("POST /me", {**browser.headers, **FROM_STRANGER}).cookies
    browser.ask("GET /me").expect(401)
    browser.ask(data_request(SET_CART)).expect(401)
    assert not logout_times(browser)


@row("sessions")
def delayed_logout_does_not_replace_a_newer_one(shop: Shop) -> None:
    browser = Browser(shop, headers=PAGE)
    browser.run(("logout",))
    delayed = shop.ask("POST /logout", browser.headers).expect(200)
    late = delayed_login(shop, browser)
    browser.run(("logout",))
    browser.receive(delayed)
    expect_no_login(shop, browser, late)
    browser.run(("logout",))
    assert len(logout_times(browser)) == 1, browser.cookies


@row("sessions")
def logout_everywhere_ends_another_users_late_login(shop: Shop) -> None:
    browser = Browser(shop, headers=PAGE)
    late = delayed_login(shop, browser)
    browser.run(("login", f"{shop.user}-next"))
    browser.ask("POST /logout-everywhere").expect(200)
    expect_no_login(shop, browser, late)


@row("sessions")
def logout_and_login_in_one_request_end_a_late_login(shop: Shop) -> None:
    for cookies in ({}, logout_time(-5)):
        browser = Browser(shop, cookies, PAGE)
        late = delayed_login(shop, browser)
        browser.run(("logout",), ("login", f"{shop.user}-next"))
        browser.ask("GET /me").expect(200)
        expect_no_login(shop, browser, late)


@row("sessions")
def next_users_login_does_not_erase_the_logout(shop: Shop) -> None:
    browser = Browser(shop, headers=PAGE)
    late = delayed_login(shop, browser)
    browser.run(("logout",))
    browser.run(("login", f"{shop.user}-next"))
    expect_no_login(shop, browser, late)


@row("sessions")
def only_a_session_from_just_before_the_logout_is_rejected(shop: Shop) -> None:
    for age_ms, status in ((-1, 200), (0, 401), (WINDOW_MS, 401), (WINDOW_MS + 1, 200)):
        session = shop.start()
        browser = Browser(shop, login_at(session, 1000) | logout_at(1000 + age_ms))
        # A gateway may derive a bearer JWT from the cookie.
        shop.ask("GET /me", {**browser.headers, **bearer(session.jwt)}).expect(status)
        assert shop.is_active(session.session_id) == (status == 200)
        shop.revoke()


@row("sessions")
def new_login_always_works(shop: Shop) -> None:
    for cookies in ({}, logout_time(60) | logout_time(90)):
        browser = Browser(shop, cookies, PAGE)
        for steps in ([], [("logout",)], []):
            browser.run(*steps, ("login", shop.user))
            browser.ask("GET /me").expect(200)
            browser.run(("logout",))


@row("sessions")
def malformed_time_is_ignored(shop: Shop) -> None:
    session = shop.start()
    for value in ("", "soon", "-1", "Infinity", "1e99", "9" * 13, str(2**64 - 1), "9" * 5000):
        for cookies in (
            login_at(session, 0) | {f"{LOGOUT}-{value[:20]}": value},
            login_at(session, value) | logout_at(1),
        ):
            Browser(shop, cookies).ask("GET /me").expect(200)


@row("sessions")
def only_the_browsers_own_logout_is_recorded(shop: Shop) -> None:
    cookie = shop.start().cookie
    for headers in (FROM_STRANGER, {**FROM_STRANGER, **cookie}, {**PAGE, **bearer(shop.start().jwt)}, cookie):
        assert not any(each.value for each in shop.ask("POST /logout", headers).cookies), headers
    for headers in ({**PAGE, "sec-fetch-site": "cross-site"}, {**FROM_STRANGER, **cookie}):
        response = shop.ask(data_request(("logout",), method="GET"), headers)
        assert not any(each.value for each in response.cookies), response


@row("sessions")
def late_login_passes_on_no_data(shop: Shop) -> None:
    browser = Browser(shop, headers=PAGE)
    late = shop.ask(data_request(("login", shop.user), SET_CART), PAGE).expect(200)
    browser.run(("logout",))
    browser.receive(late)
    assert browser.run(("login", shop.user), GET_CART) is None


@row("sessions", "rotation")
def late_refresh_cookie_is_rejected(shop: Shop) -> None:
    browser = Browser(shop, headers=PAGE)
    late, current = (rotation.post(shop, "login", PAGE, mode="cookie").expect(200) for _ in range(2))
    browser.receive(current)
    browser.receive(rotation.post(shop, "logout", browser.headers)).expect(200)
    browser.receive(late)
    rotation.expect_rejection(rotation.post(shop, "refresh", browser.headers), "session_revoked")
    assert not shop.is_active(browser.cookies[LOGIN_TIME].partition(".")[2])
    browser.receive(rotation.post(shop, "login", browser.headers, mode="cookie"))
    rotation.post(shop, "refresh", browser.headers).expect(200)


def displace_and_log_out(shop: Shop, browser: Browser) -> None:
    """Logs out after another user's login has overwritten the cookies, which leaves the first session active."""
    browser.receive(shop.ask(data_request(("login", f"{shop.user}-next")), PAGE)).expect(200)
    browser.run(("logout",))


@row("sessions")
def late_extension_or_step_up_cannot_undo_a_logout(shop: Shop) -> None:
    for request in ("POST /extend?seconds=3600", "POST /factor"):
        browser = Browser(shop, headers=PAGE)
        browser.run(("login", shop.user))
        late = shop.ask(request, browser.headers).expect(200)
        displace_and_log_out(shop, browser)
        expect_no_login(shop, browser, late)
        # The logout doesn't affect a later login's extension.
        browser.run(("login", shop.user))
        browser.ask(request).expect(200)
        browser.ask("GET /me").expect(200)
        shop.revoke()


@row("sessions")
def late_cookie_update_cannot_undo_a_logout(shop: Shop) -> None:
    session = shop.start(ttl_seconds=600)
    shop.call("POST", "/v1/sessions/authenticate", {"session_token": session.token, "extend_seconds": 3600})
    browser = Browser(shop, {LOGIN: session.token}, PAGE)
    late = shop.ask("GET /me", browser.headers).expect(200)
    displace_and_log_out(shop, browser)
    browser.receive(late)
    browser.ask("GET /me").expect(401)


@row("sessions", "rotation")
def late_rotation_cannot_undo_a_logout(shop: Shop) -> None:
    for action in ("refresh", "factor"):
        browser = Browser(shop, headers=PAGE)
        jwt = browser.receive(rotation.post(shop, "login", PAGE, mode="cookie")).expect(200).json["jwt"]
        browser.cookies[rotation.COOKIE] = rotation.backdated(browser.cookies[rotation.COOKIE])
        late = rotation.post(shop, action, browser.headers | (bearer(jwt) if action == "factor" else {})).expect(200)
        browser.receive(rotation.post(shop, "login", PAGE, mode="cookie")).expect(200)
        browser.receive(rotation.post(shop, "logout", browser.headers)).expect(200)
        browser.receive(late)
        rotation.expect_rejection(rotation.post(shop, "refresh", browser.headers), "session_revoked")
        shop.revoke()


@row("sessions", "network", alone=True)
def outage_does_not_admit_a_late_login(shop: Shop) -> None:
    session = shop.start()
    current, late = (Browser(shop, login_at(session, 1000) | logout_at(time_ms)) for time_ms in (999, 1000))
    current.ask("GET /me").expect(200)
    fail(shop, Fault.DOWN, Fault.DOWN)
    late.ask("GET /me").expect(503)
    assert Browser(shop, logout_time(0)).ask("GET /hello").expect(200).text == "nobody"


@row("sessions", "network", alone=True)
def outage_does_not_make_a_rejection_look_like_a_logout(shop: Shop) -> None:
    browser = Browser(shop, {LOGIN: shop.start().token}, FETCH)
    delayed_login(shop, browser)
    fail(shop, Fault.DOWN, Fault.DOWN)
    response = browser.ask("POST /me")
    assert response.status == 503 or "you may still be logged in" in response.expect(401).text, response
