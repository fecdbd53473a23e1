"""Starlette's ``SessionMiddleware``."""

import inspect
from collections.abc import Iterator
from typing import Any

from starlette.middleware.sessions import SessionMiddleware

from .compare import cases, refused, same, stricter
from .sites import DAY, Site


def test_every_setting_is_compared() -> None:
    cookie = {"session_cookie", "max_age", "path", "same_site", "https_only", "domain", "partitioned"}
    assert inspect.signature(SessionMiddleware).parameters.keys() == {"app", "secret_key", *cookie}


@cases(
    ({}, "minutes"),
    ({}, "httponly"),
    ({}, "samesite"),
    ({}, "path"),
    ({"session_cookie": "shop"}, "name"),
    ({"max_age": 600}, "minutes"),
    ({"max_age": None}, "minutes"),
    ({"same_site": "strict"}, "samesite"),
    ({"same_site": "none"}, "samesite"),
    ({"https_only": True}, "secure"),
    ({"partitioned": True}, "partitioned"),
    ({"domain": "shop.example"}, "domain"),
)
@same
def test_cookie_setting(site: Site, case: tuple[dict[str, Any], str]) -> Iterator[object]:
    site.starlette(**case[0])(lambda s: s.update(user="ada"))
    yield site.attributes(case[1])
    yield site(dict), site.sent


@stricter(original=[["session", "", 90 * DAY // 60]], curfew=[["__Host-session", True, 30 * DAY // 60]])
def test_defaults_weaken_nothing_and_max_age_is_capped(site: Site) -> Iterator[object]:
    site.starlette(max_age=90 * DAY)(lambda s: s.update(user="ada"))
    yield site.attributes("name", "secure", "minutes")


@cases(("path", "/shop"), ("max_age", 0))
@refused
def test_unsupported_setting(site: Site, case: tuple[str, Any]) -> Iterator[object]:
    site.starlette(**dict([case]))
    yield case[0]


@cases(*((key, max_age) for key in ("user", "user_id", "cart") for max_age in (1000, None)))
@same
def test_max_age(site: Site, case: tuple[str, int | None]) -> Iterator[object]:
    site.starlette(max_age=case[1])
    for step in (dict, lambda s: s.update(a=1), lambda s: s.mark_modified()):
        site(lambda s: s.update({case[0]: "ada"}))
        for _ in range(2):
            site.wait(400)
            site(step)
        site.wait(400)
        yield site(dict)
        site.restart_browser()
        yield site(dict)
        site.wait(1001, keeps_cookies=True)
        yield site(dict)


@same
def test_websocket_reads_but_does_not_save(site: Site) -> Iterator[object]:
    site.starlette()(lambda s: s.update(user="ada"))
    yield site.over_websocket(lambda s: (dict(s), s.update(a=1)))
    yield site(dict)


@stricter(original=[{"user": "ada"}], curfew=[{}])
def test_clear_in_a_websocket_is_a_logout(site: Site) -> Iterator[object]:
    site.starlette()(lambda s: s.update(user="ada"))
    site.over_websocket(lambda s: s.clear())
    yield site(dict)


@stricter(original=[(True, [None], {}), {}], curfew=[(False, [60], {"user": "ada"}), {}])
def test_remember_me_cookie_is_replaced(site: Site) -> Iterator[object]:
    site.starlette(max_age=None)
    site(lambda s: (s.update(user="ada"), site.response.set_cookie("remember_me", "ada", max_age=3600)))
    minutes = site.attributes("minutes")
    site.restart_browser()
    yield "remember_me" in site.cookies, minutes, site(dict)
    site.revoke("ada")
    yield site(dict)
