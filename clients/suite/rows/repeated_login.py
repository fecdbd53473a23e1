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
