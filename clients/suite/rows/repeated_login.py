"""A login that is submitted several times with the same cookies."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from rows.data import GET_CART, LOGIN, SCRIPT, SET_CART, Browser, with_cart
from shop import Shop, row


def copies(shop: Shop) -> Iterator[list[Browser]]:
    """Yields three copies of a browser with a cart: logged in, then anonymous, then with an ended login."""
    returning = Browser(shop, {LOGIN: shop.start().token}, SCRIPT)
    shop.revoke()
    returning.retry(SET_CART)
    for original in (with_cart(shop, shop.user), with_cart(shop), returning):
        yield [Browser(shop, original.cookies, SCRIPT) for _ in range(3)]
        shop.revoke()


def session_id(shop: Shop, browser: Browser) -> str:
    body = {"session_token": browser.cookies[LOGIN]}
    query = "?consistency=strict" if shop.application.has_network else ""
    return str(shop.call("POST", f"/v1/sessions/explain{query}", body)["session_id"])


@row("sessions")
def every_submission_gets_the_data_under_its_own_token(shop: Shop) -> None:
    for concurrency in (1, 3):
        for browsers in copies(shop):
            with ThreadPoolExecutor(concurrency) as pool:
                list(pool.map(lambda browser: browser.run(("login", shop.user)), browsers))
            assert [browser.run(GET_CART) for browser in browsers] == ["tea"] * 3
            assert len({browser.cookies[LOGIN] for browser in browsers}) == 3


@row("sessions")
def nobody_else_gets_the_data(shop: Shop) -> None:
    for first, second, _ in copies(shop):
        stranger = with_cart(shop)
        Browser(shop, stranger.cookies).run(("logout",))
        first.run(("login", shop.user))
        assert second.run(GET_CART) is None
        assert second.run(("login", f"{shop.user}-next"), GET_CART) is None
        assert stranger.run(("login", shop.user), GET_CART) is None


@row("sessions")
def data_does_not_return_after_a_logout(shop: Shop) -> None:
    for kept in (0, 1):
        for *submissions, late in copies(shop):
            for browser in submissions:
                browser.run(("login", shop.user))
            submissions[kept].run(("logout",))
            assert late.run(("login", shop.user), GET_CART) is None


@row("sessions")
def ending_one_submission_revokes_the_others(shop: Shop) -> None:
    for index, step in enumerate((("logout",), ("login", f"{shop.user}-next"), ("login", shop.user))):
        for *submissions, _ in copies(shop):
            phone = with_cart(shop)
            for browser in (*submissions, phone):
                browser.run(("login", shop.user))
            ids = [session_id(shop, browser) for browser in (*submissions, phone)]
            kept = submissions[index % 2]
            kept.run(step)
            assert [shop.is_active(value) for value in ids] == [False, False, True]
            assert kept.run(GET_CART) == ("tea" if step == ("login", shop.user) else None)
            kept.run(("logout",))


@row("sessions")
def logout_with_a_revoked_cookie_revokes_the_other_submissions(shop: Shop) -> None:
    for first, second, _ in copies(shop):
        for browser in (first, second):
            browser.run(("login", shop.user))
        shop.call("POST", "/v1/sessions/revoke", {"session_token": first.cookies[LOGIN]})
        first.run(("logout",))
        assert not shop.is_active(session_id(shop, second))


@row("sessions", "network", alone=True)
def data_survives_eviction_by_another_process(shop: Shop) -> None:
    application = shop.application
    with (
        application.cluster.dedicated() as cluster,
        application.second_instance(cluster) as one,
        application.second_instance(cluster) as other,
    ):
        cluster.call("PATCH", "/admin/v1/policy", {"sessions_per_user_mode": "evict_oldest"})
        cookies = with_cart(Shop(one)).cookies
        for instance in (one, other, one):
            browser = Browser(Shop(instance), cookies)
            browser.ask(f"POST /login?user={shop.user}&limit=1").expect(200)
            assert browser.run(GET_CART) == "tea"
