"""Flask-Login, with a plain ``Curfew(app)``."""

import datetime
from collections.abc import Iterator
from typing import Any

import flask
import flask_login as library  # type: ignore[import-untyped]

from .compare import cases, refused, same, stricter
from .sites import DAY, Site, User, parse_timestamp


def status(_session: Any) -> object:
    return library.current_user.get_id(), library.login_fresh(), library.login_remembered()


def remember_ada(session: Any, **options: Any) -> None:
    library.login_user(User("ada"), remember=True, **options)
    session["note"] = 1


@cases({}, {"fresh": False}, {"remember": True}, {"remember": True, "duration": datetime.timedelta(days=2)})
@same
def test_login_freshness_and_logout(site: Site, case: dict[str, Any]) -> Iterator[object]:
    site.flask(has_login=True)(lambda s: (library.login_user(User("ada"), **case), s.update(note=1)))
    yield site(status), site(lambda s: s.get("note"))
    for _ in range(2):
        site.restart_browser()
        site(lambda _: None)
        yield site(status), site(lambda s: s.get("note"))
        site(lambda _: library.current_user.is_authenticated and library.confirm_login())
        yield site(status)
    site(lambda _: library.logout_user())
    yield site(status)
    site.restart_browser()
    yield site(status)


@same
def test_second_login_can_be_remembered(site: Site) -> Iterator[object]:
    site.flask(has_login=True, PERMANENT_SESSION_LIFETIME=600)(lambda _: library.login_user(User("ada")))
    site(remember_ada)
    site.wait(DAY)
    yield site(status), site(lambda s: s.get("note"))


@same
def test_signal_of_a_restored_login(site: Site) -> Iterator[object]:
    site.flask(has_login=True)(remember_ada)
    site.restart_browser()
    with library.user_loaded_from_cookie.connected_to(lambda *_, **__: flask.session.update(needs_code=True)):
        yield site(status), site(lambda s: s.get("needs_code"))


@cases(*((mode, remember) for mode in (None, "basic", "strong") for remember in (False, True)))
@same
def test_session_protection(site: Site, case: tuple[str | None, bool]) -> Iterator[object]:
    site.flask(has_login=True, SESSION_PROTECTION=case[0])
    site(lambda _: library.login_user(User("ada"), remember=case[1]))
    for site.user_agent in ("Mozilla/5.0 (another)", "Mozilla/5.0"):
        yield site(status)


@same
def test_guards_and_next(site: Site) -> Iterator[object]:
    app = site.flask(has_login=True, USE_SESSION_FOR_NEXT=True).app
    app.login_manager.login_view = app.login_manager.refresh_view = "/login"
    app.add_url_rule("/page", "page2", library.login_required(lambda: "page"))
    app.add_url_rule("/fresh", "fresh", library.fresh_login_required(lambda: "fresh"))
    app.test_client_class = library.FlaskLoginClient
    for options in ({}, {"user": User("ada")}, {"user": User("ada"), "fresh_login": False}):
        client = app.test_client(**options)
        yield [client.get(path).status_code for path in ("/page", "/fresh")]
        with client.session_transaction() as session:
            yield dict(session)


@same
def test_request_loader_starts_no_session(site: Site) -> Iterator[object]:
    site.flask(has_login=True).app.login_manager.request_loader(lambda _: User("robot"))
    yield site(status), site.cookies


@cases(
    ("REMEMBER_COOKIE_DURATION", 600, "minutes"),
    ("REMEMBER_COOKIE_DURATION", datetime.timedelta(days=2), "minutes"),
    ("REMEMBER_COOKIE_SECURE", True, "secure"),
    ("REMEMBER_COOKIE_HTTPONLY", True, "httponly"),
    ("REMEMBER_COOKIE_SAMESITE", "Strict", "samesite"),
    ("REMEMBER_COOKIE_PATH", "/", "path"),
    ("REMEMBER_COOKIE_NAME", "stay", "path"),
)
@same
def test_cookie_setting(site: Site, case: tuple[str, Any, str]) -> Iterator[object]:
    site.flask(has_login=True, **{case[0]: case[1]})(remember_ada)
    site.sent = [cookie for cookie in site.sent if parse_timestamp(cookie)]
    yield site.attributes(case[2])
    site.restart_browser()
    yield site(status)


@cases(("REMEMBER_COOKIE_PATH", "/shop"), ("REMEMBER_COOKIE_HTTPONLY", False), ("REMEMBER_COOKIE_DOMAIN", "a.example"))
@refused
def test_unsupported_setting(site: Site, case: tuple[str, Any]) -> Iterator[object]:
    site.flask(has_login=True, **dict([case]))(remember_ada)
    yield case[0]


@cases(False, True)
@same
def test_duration(site: Site, case: bool) -> Iterator[object]:
    site.flask(has_login=True, REMEMBER_COOKIE_DURATION=1000, REMEMBER_COOKIE_REFRESH_EACH_REQUEST=case)(remember_ada)
    for seconds in (600, 600, 1001):
        site.wait(seconds)
        site.restart_browser()
        yield site(status)


@cases("remember_token", "stay")
@stricter(original=["ada", "ada"], curfew=[None, None])
def test_remembered_login_ends_with_a_revocation(site: Site, case: str) -> Iterator[object]:
    site.flask(has_login=True, REMEMBER_COOKIE_NAME=case)(remember_ada)
    site.revoke("ada")
    yield site(status)[0]
    # This is a cookie from before the application used Curfew.
    with site.app.test_request_context(headers={"Cookie": f"{case}={site(lambda _: library.encode_cookie('ada'))}"}):
        yield library.current_user.get_id()


@stricter(original=["ada", "ada"], curfew=[None, None])
def test_clear_ends_a_remembered_login(site: Site) -> Iterator[object]:
    site.flask(has_login=True)(remember_ada)
    yield site(lambda s: (s.clear(), library.current_user.get_id())[1])
    yield site(status)[0]


@stricter(original=["ada"], curfew=[None])
def test_removing_a_restored_user_is_a_logout(site: Site) -> Iterator[object]:
    site.flask(has_login=True)(remember_ada)
    site.restart_browser()
    site(lambda s: (status(s), s.pop("_user_id")))
    yield site(status)[0]


@stricter(original=["ada"], curfew=[None])
def test_next_user_is_not_remembered(site: Site) -> Iterator[object]:
    site.flask(has_login=True)(remember_ada)
    site(lambda _: library.login_user(User("bob")))
    site.restart_browser()
    yield site(status)[0]
