"""``flask.session`` and its settings."""

import datetime
import uuid
from collections.abc import Iterator
from typing import Any

import flask
from flask.sessions import SessionMixin
from markupsafe import Markup

from .compare import cases, refused, same, stricter
from .sites import DAY, Site


def log_in(session: Any, *, is_permanent: bool = True, key: str = "user") -> None:
    session[key] = "ada"
    session.permanent = is_permanent


def test_every_setting_and_attribute_is_compared() -> None:
    settings = {name.removeprefix("SESSION_") for name in flask.Flask.default_config if "SESSION" in name}
    cookie = {f"COOKIE_{name}" for name in ("NAME", "DOMAIN", "PATH", "HTTPONLY", "SECURE", "PARTITIONED", "SAMESITE")}
    assert settings == {*cookie, "REFRESH_EACH_REQUEST", "PERMANENT_SESSION_LIFETIME"}
    assert {name for name in vars(SessionMixin) if name[0] != "_"} == {"permanent", "new", "modified", "accessed"}


@same
def test_attributes(site: Site) -> Iterator[object]:
    site.flask()
    for _ in range(2):
        yield site(lambda s: (s.new, s.modified, s.accessed, s.permanent, isinstance(s, SessionMixin)))
        yield site(lambda s: (setattr(s, "permanent", 1), s.modified, s.permanent, dict(s)))


@same
def test_vary_only_after_an_access(site: Site) -> Iterator[object]:
    site.flask()(lambda s: s.update(a=1))
    for step in (lambda _: None, lambda s: s.get("a")):
        site(step)
        yield "Cookie" in site.response.vary


@same
def test_tagged_types(site: Site) -> Iterator[object]:
    moment = datetime.datetime(2026, 1, 2, 3, 4, 5, tzinfo=datetime.UTC)
    values = [(1, (2,)), b"\xff", Markup("<b>"), uuid.UUID(int=7), moment, moment.date(), {" t": [1]}, float("inf")]
    site.flask()(lambda s: s.update({str(index): value for index, value in enumerate(values)}, nested={"a": values}))
    site(lambda s: (s["nested"].update(b=(1,)), setattr(s, "modified", True)))
    yield site(lambda s: {key: repr(value) for key, value in s.items()})


@same
def test_flashing(site: Site) -> Iterator[object]:
    site.flask()(lambda _: flask.flash("first"))
    site(lambda s: (log_in(s), flask.flash(Markup("<b>"), "error")))
    yield site(lambda _: flask.get_flashed_messages(with_categories=True))
    site(lambda s: (s.clear(), flask.flash("Goodbye"), flask.flash("again", "error")))
    yield site(lambda _: flask.get_flashed_messages(category_filter=["message"]))
    yield site(lambda _: flask.get_flashed_messages())


@same
def test_templates_streams_and_hooks(site: Site) -> Iterator[object]:
    app = site.flask().app
    app.add_url_rule("/stream", "stream", lambda: flask.stream_template_string("{{ session.user }} {{ session.seen }}"))
    app.add_url_rule("/login", "login", lambda: (log_in(flask.session), flask.abort(403)))
    app.after_request(lambda response: (flask.session.setdefault("seen", True), response)[1])
    client = app.test_client()
    yield client.get("/login").status_code, client.get("/stream", buffered=True).text


@same
def test_session_transaction(site: Site) -> Iterator[object]:
    app = site.flask().app
    app.add_url_rule("/show", "show", lambda: dict(flask.session))
    client = app.test_client()
    for step in (lambda s: s.update(a=(1,)), log_in, lambda s: s.pop("a"), lambda s: s.clear()):
        with client.session_transaction() as session:
            yield dict(session)
            step(session)
        with client:
            yield client.get("/show").json, dict(flask.session)


@cases(
    ("SESSION_COOKIE_NAME", "shop", "name"),
    ("SESSION_COOKIE_NAME", "__Secure-shop", "name"),
    ("SESSION_COOKIE_DOMAIN", "shop.example", "domain"),
    ("SESSION_COOKIE_DOMAIN", False, "domain"),
    ("SESSION_COOKIE_PATH", "/", "path"),
    ("SESSION_COOKIE_HTTPONLY", True, "httponly"),
    ("SESSION_COOKIE_SECURE", True, "secure"),
    ("SESSION_COOKIE_PARTITIONED", True, "partitioned"),
    ("SESSION_COOKIE_PARTITIONED", True, "secure"),
    ("SESSION_COOKIE_SAMESITE", "Strict", "samesite"),
    ("SESSION_COOKIE_SAMESITE", "lax", "samesite"),
    ("SESSION_COOKIE_SAMESITE", "None", "samesite"),
    ("PERMANENT_SESSION_LIFETIME", 600, "minutes"),
    ("PERMANENT_SESSION_LIFETIME", datetime.timedelta(days=14), "minutes"),
)
@same
def test_cookie_setting(site: Site, case: tuple[str, Any, str]) -> Iterator[object]:
    site.flask().app.config[case[0]] = case[1]
    site(log_in)
    yield site.attributes(case[2])
    yield site(dict), site.attributes(case[2])
    site(lambda s: s.clear())
    yield site(dict)


@stricter(original=[["session", "", "", 31 * DAY // 60]], curfew=[["__Host-session", True, "lax", 30 * DAY // 60]])
def test_defaults_weaken_nothing(site: Site) -> Iterator[object]:
    site.flask()(log_in)
    yield site.attributes("name", "secure", "samesite", "minutes")


@cases(
    ("SESSION_COOKIE_PATH", "/shop"),
    ("APPLICATION_ROOT", "/shop"),
    ("SESSION_COOKIE_HTTPONLY", False),
    ("SESSION_COOKIE_SAMESITE", "sometimes"),
    ("PERMANENT_SESSION_LIFETIME", 0),
)
@refused
def test_unsupported_setting(site: Site, case: tuple[str, Any]) -> Iterator[object]:
    site.flask(**dict([case]))
    yield case[0]


@cases("user", "user_id", "cart")
@same
def test_only_a_permanent_session_outlasts_the_browser(site: Site, case: str) -> Iterator[object]:
    site.flask()
    for choices in ([False], [True], [False, True], [True, False]):
        site.cookies.clear()
        for is_permanent in choices:
            site(lambda s, choice=is_permanent: log_in(s, is_permanent=choice, key=case))  # type: ignore[misc]
        site.restart_browser()
        yield site(dict)


@cases(
    *((key, permanent, refresh) for key in ("user", "user_id", "cart") for permanent in (0, 1) for refresh in (0, 1))
)
@same
def test_lifetime(site: Site, case: tuple[str, bool, bool]) -> Iterator[object]:
    key, is_permanent, refreshes = case
    site.flask(PERMANENT_SESSION_LIFETIME=1000, SESSION_REFRESH_EACH_REQUEST=refreshes)
    for step in (lambda _: None, dict, lambda s: s.update(a=1), lambda s: setattr(s, "modified", True)):
        site(lambda s: log_in(s, is_permanent=is_permanent, key=key))
        for _ in range(2):
            site.wait(400)
            site(step)
        site.wait(400)
        yield site(dict)
        site.wait(1001, keeps_cookies=True)
        yield site(dict)


@same
def test_lowered_lifetime_applies_to_existing_sessions(site: Site) -> Iterator[object]:
    site.flask()(log_in)
    site.wait(700)
    site.app.permanent_session_lifetime = 600
    yield site(dict)
