"""Django's database engine."""

import copy
import datetime
import inspect
import pickle
from collections.abc import Callable, Iterator
from importlib import import_module
from typing import Any

from asgiref.sync import async_to_sync
from django.conf import settings
from django.contrib import auth
from django.contrib.sessions.backends.base import CreateError, SessionBase, UpdateError
from django.http import HttpResponse
from django.test import Client
from django_project import BACKEND, PASSWORD, Browser, new_user

from .compare import cases, same, stricter
from .sites import DAY, Site

STORED = {"a": 1, "b": [1, {"c": None}], "d": {"e": "é😀"}, "g": 2**70, "user_id": 7, "testcookie": "worked"}
CALLS: list[tuple[Any, ...]] = [
    *((name,) for name in ("clear", "create", "cycle_key", "flush", "is_empty", "items", "keys", "load", "save")),
    *((name,) for name in ("values", "set_test_cookie", "test_cookie_worked", "delete_test_cookie", "clear_expired")),
    *((name,) for name in ("get_expiry_age", "get_expire_at_browser_close", "get_session_cookie_age")),
    *((name, key) for name in ("get", "pop", "has_key", "__contains__", "__getitem__", "__delitem__") for key in "az"),
    *((name, key, (1, 2)) for name in ("setdefault", "__setitem__") for key in "az"),
    ("update", {"a": 2, 1: {2: 3}}),
    ("set_expiry", 600),
    ("exists", "z" * 32),
    ("delete", "z" * 32),
]


def store(key: str | None = None) -> Any:
    return import_module(settings.SESSION_ENGINE).SessionStore(key)


def contents(request: Any) -> dict[str, Any]:
    return {key: value for key, value in request.session.items() if not key.startswith("_auth")}


def attempt(call: Callable[..., Any], *arguments: Any, **options: Any) -> object:
    try:
        result = (async_to_sync(call) if inspect.iscoroutinefunction(call) else call)(*arguments, **options)
    except (KeyError, CreateError, UpdateError) as error:
        return type(error)
    is_view = type(result).__name__.startswith("dict")
    return (
        sorted(map(str, result)) if is_view else sorted(result) if isinstance(result, dict) else copy.deepcopy(result)
    )


def test_every_method_is_compared() -> None:
    public = {name for name, value in vars(SessionBase).items() if callable(value) and not name.startswith(("_", "a"))}
    assert public - {"encode", "decode", "get_expiry_date"} <= {call[0] for call in CALLS}


@cases("", "a")
@same
def test_methods(site: Site, case: str) -> Iterator[object]:
    site.django(is_async=case == "a")
    for name, *arguments in CALLS:
        method = "aset" if case and name == "__setitem__" else case + name
        if hasattr(SessionBase, method):
            site.cookies.clear()
            site(lambda request: request.session.update(STORED))
            key = site.cookies["sessionid"].value

            def step(request: Any, method: str = method, arguments: Any = arguments, key: str = key) -> object:
                session = request.session
                session.get("a")
                return attempt(getattr(session, method), *arguments), session.modified, session.session_key == key

            yield method, site(step), len(site.sent), site(contents), store().exists(key)


@same
def test_unused_session_sets_no_cookie(site: Site) -> Iterator[object]:
    site.django()
    for step in (lambda _: None, contents, lambda r: r.session.pop("a", None), lambda r: r.session.flush()):
        yield site(step), list(site.cookies), site.response.headers.get("Vary")
    site(lambda request: request.session.update(STORED))
    yield site(lambda _: None), site.sent, site.response.headers.get("Vary"), site.response.headers.get("Cache-Control")


@cases(
    {},
    {"SESSION_COOKIE_NAME": "shop", "SESSION_COOKIE_PATH": "/step", "SESSION_COOKIE_DOMAIN": "shop.example"},
    {"SESSION_COOKIE_SECURE": True, "SESSION_COOKIE_HTTPONLY": False, "SESSION_COOKIE_SAMESITE": "None"},
    {"SESSION_COOKIE_AGE": 90 * DAY},
    {"SESSION_EXPIRE_AT_BROWSER_CLOSE": True},
)
@same
def test_cookie_settings(site: Site, case: dict[str, Any]) -> Iterator[object]:
    site.django(**case)
    user = new_user()
    for step in (lambda r: r.session.update(STORED), lambda r: auth.login(r, user)):
        site(step)
        site.sent = [cookie for cookie in site.sent if cookie.key != "csrftoken"]
        yield len(site.sent), site.attributes("name", "path", "domain", "secure", "httponly", "samesite", "minutes")
    yield site(lambda request: request.user == user)


EXPIRIES = {"default": None, "seconds": 1000, "date": datetime.timedelta(seconds=1000), "browser": 0}


@cases(*((expiry, who) for expiry in (*EXPIRIES, "every request") for who in ("visitor", "user")))
@same
def test_expiry(site: Site, case: tuple[str, str]) -> Iterator[object]:
    site.django(SESSION_COOKIE_AGE=1100, SESSION_SAVE_EVERY_REQUEST=case[0] == "every request")
    for step in (contents, lambda request: request.session.update({"a": 1})):
        site.cookies.clear()
        if case[1] == "user":
            site(lambda request: auth.login(request, new_user()))
        site(lambda request: (request.session.update({"b": 1}), request.session.set_expiry(EXPIRIES.get(case[0]))))
        for seconds in (400, 400, 400, 1101):
            site.wait(seconds, keeps_cookies=True)
            yield site(lambda request: ("b" in request.session, request.user.is_authenticated))
            site(step)


@cases(False, True)
@same
def test_logins(site: Site, case: bool) -> Iterator[object]:
    site.django(is_async=case)
    ada, bob = new_user(), new_user()
    for user in (ada, ada, bob, None):

        async def async_step(request: Any, user: Any = user) -> None:
            await (auth.alogin(request, user) if user else auth.alogout(request))

        site(lambda request: request.session.update({str(len(contents(request))): 1}))
        old, key = site.app.copy(), site.cookies["sessionid"].value
        site(async_step if case else lambda r, user=user: auth.login(r, user) if user else auth.logout(r))  # type: ignore[misc]
        yield site(contents), site(lambda r, user=user: r.user == user), old(contents)  # type: ignore[misc]
        yield "sessionid" in site.cookies and site.cookies["sessionid"].value == key


@same
def test_cycle_key_of_a_login(site: Site) -> Iterator[object]:
    site.django()
    user = new_user()
    other = Browser().log_in(user)
    site(lambda request: (auth.login(request, user), request.session.update(STORED)))
    for _ in range(2):
        old = site.app.copy()
        key = site(lambda r: (r.session.cycle_key(), r.session.update({"a": 2}), r.session.session_key)[-1])
        yield key == site.cookies["sessionid"].value, len(key) <= 40, site(contents), old.user_id
        store().delete(old.cookies["sessionid"].value)
        yield site(lambda request: request.user == user), other.user_id == user.pk


@same
def test_key_at_the_login_signal_is_final(site: Site) -> Iterator[object]:
    site.django()
    key = site(lambda request: (auth.login(request, new_user()), request.session.session_key)[-1])
    yield key == site.cookies["sessionid"].value


@cases("z" * 32, "short", "Z" * 40, "é" * 40, "cft_" + "A" * 43, "#" * 40)
@same
def test_unknown_key_is_never_adopted(site: Site, case: str) -> Iterator[object]:
    site.django()
    session = store(case)
    yield dict(session), session.session_key, session.exists(case)
    session["a"] = 1
    session.create()
    yield session.session_key == case, dict(store(session.session_key))


@same
def test_store_outside_a_request(site: Site) -> Iterator[object]:
    site.django()
    session = store()
    session.save()
    yield dict(store(session.session_key)), session.exists(session.session_key)
    yield attempt(store(session.session_key).save, must_create=True)
    session.update(STORED)
    session.cycle_key()
    yield dict(late := store(session.session_key))
    session.delete()
    yield attempt(late.save) if late.update({"a": 2}) is None else None, attempt(session.save)
    chosen = store(key := str(new_user().pk) * 4)  # As allauth stores its counters.
    chosen.clear()
    chosen["a"] = 1
    yield attempt(chosen.save), attempt(chosen.save, must_create=True), dict(store(key))


@cases("", "a")
@same
def test_test_client(site: Site, case: str) -> Iterator[object]:
    site.django()
    ada, bob, browser = new_user(), new_user(), Browser(is_async=case == "a")
    session = browser.client.session
    session["cart"] = ["tea"]
    session.save()
    yield browser(contents)
    yield attempt(getattr(browser.client, f"{case}login"), username=ada.username, password=PASSWORD)
    yield browser.user_id == ada.pk, browser(contents), browser.client.session["cart"]
    attempt(getattr(browser.client, f"{case}force_login"), bob)
    yield browser.user_id == bob.pk, browser(contents)
    copied = browser.copy()
    attempt(getattr(browser.client, f"{case}logout"))
    yield copied.user_id


@same
def test_user_stored_without_login(site: Site) -> Iterator[object]:
    site.django()
    user, browser = new_user(), Browser()
    session = browser.client.session
    session.update({auth.SESSION_KEY: user.pk, auth.BACKEND_SESSION_KEY: BACKEND})
    session[auth.HASH_SESSION_KEY] = user.get_session_auth_hash()
    session.save()
    yield browser.user_id == user.pk


@cases(False, True)
@same
def test_failed_view_saves_nothing_but_logs_out(site: Site, case: bool) -> Iterator[object]:
    site.django()
    user, browser = new_user(), Browser(is_async=case)
    browser(lambda request: (auth.login(request, user), HttpResponse(status=500))[-1])
    yield browser.user_id
    copied = browser.log_in(user).copy()
    browser(lambda request: (request.session.update(STORED), HttpResponse(status=500))[-1])
    yield browser(contents)
    browser.client.raise_request_exception = False
    browser(lambda request: (auth.logout(request), 1 / 0))
    yield browser.response.status_code, copied.user_id


@same
def test_late_save_does_not_undo_a_logout(site: Site) -> Iterator[object]:
    site.django()
    browser = Browser().log_in(new_user())
    other_tab: Client = browser.copy().client
    browser(lambda request: (request.session.update(STORED), other_tab.logout()))
    yield browser.response.status_code, browser.user_id


class PickleSerializer:
    dumps, loads = staticmethod(pickle.dumps), staticmethod(pickle.loads)


@same
def test_other_serializer(site: Site) -> Iterator[object]:
    site.django(SESSION_SERIALIZER=f"{__name__}.PickleSerializer")
    site(lambda request: (auth.login(request, new_user()), request.session.update({"a": {b"\xff"}})))
    site(lambda request: (request.session["a"].add(b"b"), setattr(request.session, "modified", True)))
    yield site(contents), site(lambda request: request.user.is_authenticated)


@stricter(original=[{"b": 1}], curfew=[{"a": 1, "b": 1}])
def test_concurrent_saves_of_different_keys(site: Site) -> Iterator[object]:
    site.django()(lambda request: auth.login(request, new_user()))
    other = store(site.cookies["sessionid"].value)
    site(lambda request: (request.session.update({"b": 1}), other.update({"a": 1}), other.save()))
    yield site(contents)


@stricter(original=[(200, True)], curfew=[(400, False)])
def test_cycle_key_does_not_undo_a_logout(site: Site) -> Iterator[object]:
    site.django()
    browser = Browser().log_in(new_user())
    other_tab: Client = browser.copy().client
    browser(lambda request: (request.user.pk, other_tab.logout(), request.session.cycle_key()))
    yield browser.response.status_code, browser.user_id is not None


@stricter(original=[(None, True)], curfew=[(None, False)])
def test_reactivated_user_logs_in_again(site: Site) -> Iterator[object]:
    site.django()
    browser = Browser().log_in(user := new_user())
    copied, users = browser.copy(), type(user).objects.filter(pk=user.pk)
    users.update(is_active=False)
    while_inactive = browser.user_id
    users.update(is_active=True)
    yield while_inactive, copied.user_id is not None


@stricter(original=[(None, None)], curfew=[("Cookie", "private, no-store")])
def test_page_of_a_user_is_not_stored(site: Site) -> Iterator[object]:
    site.django()(lambda request: auth.login(request, new_user()))
    site(lambda _: None)
    yield site.response.headers.get("Vary"), site.response.headers.get("Cache-Control")
