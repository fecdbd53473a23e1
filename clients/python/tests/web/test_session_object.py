"""``flask.session`` and ``request.session``, when Curfew stores them."""

import gc
import json
import warnings
import weakref
from contextlib import ExitStack
from functools import partial
from types import SimpleNamespace
from typing import Any

import flask_login  # type: ignore[import-untyped]
import pydantic_core
import pytest
from anyio import from_thread
from flask import Flask, flash, g, get_flashed_messages, redirect, request, session
from flask.sessions import SessionInterface
from flask_socketio import SocketIO  # type: ignore[import-untyped]
from flask_wtf import CSRFProtect  # type: ignore[import-untyped]
from litestar import Litestar
from litestar.middleware.session.client_side import CookieBackendConfig
from quart import Quart
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.middleware.sessions import SessionMiddleware
from starlette.responses import JSONResponse, Response
from starlette.routing import Route, WebSocketRoute

from curfew import Client, LoginRequired, SettingsError
from curfew.asgi import CurfewMiddleware, session_of
from curfew.flask import Curfew, devices, login_required
from curfew.testing.routes import Routes

with warnings.catch_warnings():
    warnings.simplefilter("ignore")  # Recent versions of Starlette prefer a different HTTP client.
    from starlette.testclient import TestClient

from collections.abc import Iterator

from cluster import Cluster
from starlette.requests import Request
from starlette.websockets import WebSocket

from curfew._calls import Call
from curfew.testing import StandIn

WRITE = "/v1/sessions/data"


class User(flask_login.UserMixin):  # type: ignore[misc]
    def __init__(self, user_id: str) -> None:
        self.id = user_id


@pytest.fixture(autouse=True)
def calls(curfew: StandIn, monkeypatch: pytest.MonkeyPatch) -> list[Call]:
    made: list[Call] = []
    answer = Routes.answer

    def record(routes: Routes, call: Call, body: bytes | None, audience: str) -> object:
        made.append(call)
        return answer(routes, call, body, audience)

    monkeypatch.setattr(Routes, "answer", record)
    return made


def blog(**options: Any) -> Any:
    app = Flask(__name__)
    app.secret_key = "for this test only"
    Curfew(app, **options)
    flask_login.LoginManager(app).user_loader(User)

    @app.post("/login/<name>")
    def login(name: str) -> Any:
        flask_login.login_user(User(name), remember="remember" in request.args)
        return redirect("/")

    @app.post("/logout")
    def logout() -> str:
        flask_login.logout_user()
        flash("Goodbye")
        return ""

    @app.post("/leave/<how>")
    def leave(how: str) -> Any:
        steps: dict[str, Any] = {
            "clear": session.clear,
            "pop": lambda: session.pop("user_id", None),
            "logout_user": flask_login.logout_user,
            "guarded": flask_login.login_required(logout),
        }
        steps[how]()
        return "", int(request.args.get("status", 200))

    @app.get("/curfew")
    @login_required
    def guarded() -> str:
        return ""

    @app.post("/store")
    def store() -> Any:
        session.update(request.json or {})
        session.setdefault("cart", []).append("tea")
        if "revoke" in request.args:
            Client().revoke(user_id=g.curfew.user_id)
        return redirect("/")

    @app.get("/")
    def home() -> Any:
        return {
            "user": flask_login.current_user.get_id(),
            "is_fresh": flask_login.login_fresh(),
            "cart": g.curfew.data.get("cart"),
            "flashes": get_flashed_messages(),
        }

    return app.test_client()


def test_flask_login_is_a_curfew_login_until_it_is_revoked(curfew: StandIn) -> None:
    client = blog(session=True)
    client.post("/store", json={})
    client.post("/login/ada")
    assert client.get("/").json == {"user": "ada", "is_fresh": True, "cart": ["tea"], "flashes": []}
    assert len(curfew.sessions("ada")) == 1
    curfew.revoke("ada")
    assert client.get("/").json == {"user": None, "is_fresh": False, "cart": None, "flashes": []}


def test_flask_page_fails_if_its_session_ends_between_the_guard_and_the_read(curfew: StandIn) -> None:
    app = Flask(__name__)
    app.secret_key = "for this test only"
    Curfew(app, session=True, user_key="user")

    @app.post("/login")
    def log_in() -> str:
        session.update(user="ada", needs_code=True)
        return ""

    @app.get("/")
    @login_required
    def page() -> str:
        curfew.revoke(user_id="ada")
        return "enter your code" if session.get("needs_code") else "secret"

    client = app.test_client()
    client.post("/login")
    response = client.get("/")
    assert (response.status_code, response.get_json()["code"]) == (401, "session_revoked")


def test_logout_keeps_only_the_message_that_follows_it(curfew: StandIn) -> None:
    client = blog(session=True)
    client.post("/login/ada")
    client.post("/store", json={"_flashes": [["message", "for Ada"]]})
    client.post("/logout")
    assert not curfew.sessions("ada")
    assert client.get("/").json == {"user": None, "is_fresh": False, "cart": None, "flashes": ["Goodbye"]}
    assert client.get("/").json["flashes"] == []


def test_next_user_gets_a_fresh_login_and_no_data(curfew: StandIn) -> None:
    client = blog(session=True)
    client.post("/login/ada")
    client.post("/store", json={})
    client.post("/login/bob")
    assert client.get("/").json == {"user": "bob", "is_fresh": True, "cart": None, "flashes": []}
    assert not curfew.sessions("ada")


def test_only_assigned_and_changed_keys_are_written_in_one_call(calls: list[Call]) -> None:
    client = blog(session=True)
    client.post("/login/ada")
    client.post("/store", json={"theme": "dark", "size": 1, "tabs": [{}]})
    calls.clear()
    assert "Set-Cookie" not in client.get("/").headers
    assert [call.path for call in calls] == ["/v1/sessions/data/read"]
    client.post("/store", json={"theme": "dark", "size": 2})
    writes = [call.body["set"] for call in calls if call.path == WRITE and call.body]
    assert writes == [{"theme": '"dark"', "size": "2", "cart": '["tea","tea"]'}]


def test_rejected_save_replaces_the_response() -> None:
    client = blog(session=True)
    client.post("/login/ada")
    response = client.post("/store", json={"note": "x" * 70_000})
    assert (response.status_code, response.json["code"]) == (500, "session_data_too_large")
    response = client.post("/store?revoke", json={})
    assert (response.status_code, response.json["code"], response.location) == (401, "session_revoked", None)


def test_devices_page_needs_no_csrf_token(curfew: StandIn) -> None:
    app = Flask(__name__)
    CSRFProtect(app)
    Curfew(app, session=True)
    app.add_url_rule("/devices", view_func=devices, methods=["POST"])
    client, other = app.test_client(), curfew.login("ada")
    curfew.login("ada", client)
    assert client.post("/devices?end=others", headers={"Sec-Fetch-Site": "cross-site"}).status_code == 403
    assert client.post("/devices?end=others").status_code == 200
    assert not other.is_active


def test_outage_is_reported_instead_of_an_empty_session(curfew: StandIn) -> None:
    client = blog(session=True)
    client.post("/store", json={})
    curfew.is_available = False
    assert client.get("/").status_code == 503


def test_session_transaction_logs_a_test_client_in() -> None:
    client = blog(session=True)
    with client.session_transaction() as values:
        values["_user_id"] = "ada"
    assert client.get("/").json["user"] == "ada"


@pytest.mark.parametrize("how", ["clear", "pop", "logout_user", "guarded", "clear?status=401"])
def test_logout_fails_during_an_outage(curfew: StandIn, how: str) -> None:
    client = blog(on_outage="continue", feed=False)
    client.post("/login/ada")
    curfew.is_available = False
    assert client.post(f"/leave/{how}").status_code == 503
    assert client.get("/missing").status_code == 404
    curfew.is_available = True
    assert client.get("/").json["user"] == "ada"


@pytest.mark.parametrize("how", ["clear", "logout_user"])
def test_logout_ends_a_login_that_the_object_does_not_hold(curfew: StandIn, how: str) -> None:
    client = blog()
    login = curfew.login("ada", client)
    client.post(f"/leave/{how}")
    assert not login.is_active


def test_guessed_user_is_revocable_but_passes_no_guard(curfew: StandIn) -> None:
    client = blog()
    client.post("/store", json={"user_id": "ada"})
    [guessed] = curfew.sessions("ada")
    with client:
        assert client.get("/curfew").status_code == 401
        assert (g.curfew.user_id, g.curfew.jwt, g.curfew.session_token, session["user_id"]) == (None, None, None, "ada")
    assert client.post("/leave/pop", headers={"Sec-Fetch-Site": "cross-site"}).status_code == 403
    client.post("/login/ada")
    assert client.get("/curfew").status_code == 200
    assert guessed["session_id"] not in [each["session_id"] for each in curfew.sessions("ada")]


def test_user_in_anonymous_data_is_ignored() -> None:
    client = blog()
    client.application.add_url_rule("/set", "set", lambda: str(g.curfew.data.set("user_id", "ada")))
    client.get("/set")
    with client.session_transaction() as values:
        assert "user_id" not in values


def test_login_without_its_data_sets_no_cookie() -> None:
    client = blog()
    assert client.post("/store", json={"_user_id": "ada", "needs_code": "x" * 70_000}).status_code == 500
    assert client.get("/curfew").status_code == 401


def test_rejected_login_leaves_the_previous_one_active(curfew: StandIn) -> None:
    client = blog()
    client.post("/login/ada")
    assert client.post(f"/login/{'x' * 256}", buffered=True).json["code"] == "user_id_invalid"
    assert curfew.sessions("ada")


def test_flask_settings_apply_to_an_explicit_login(curfew: StandIn) -> None:
    app = Flask(__name__)
    app.config["PERMANENT_SESSION_LIFETIME"] = 600
    Curfew(app, session=True)

    @app.post("/login")
    def login() -> str:
        options: Any = request.json
        g.curfew.login("ada", **options)
        session.permanent = "permanent" in request.args
        return ""

    for query, options, max_age in (("", {}, None), ("permanent", {}, 600), ("permanent", {"remember": False}, None)):
        client = app.test_client()
        client.post(f"/login?{query}", json=options)
        cookie = client.get_cookie("curfew_session")
        assert cookie
        assert cookie.max_age == max_age
    assert all(each["idle_expires_at"] for each in curfew.sessions("ada"))


def test_cookie_of_a_revoked_session_is_not_sent_again() -> None:
    client = blog()
    client.application.add_url_rule("/slow", "slow", lambda: {**session, "revoked": Client().revoke(user_id="ada")})
    client.post("/store", json={"_user_id": "ada", "_permanent": True, "_fresh": False})
    assert "Set-Cookie" in client.get("/").headers
    assert "Set-Cookie" not in client.get("/slow").headers


@pytest.mark.parametrize(
    ("options", "extend", "problem"),
    [
        ({"session": False}, lambda _: None, "session=False"),
        ({}, lambda app: setattr(app, "session_interface", SessionInterface()), "replaced flask.session"),
        ({}, SocketIO, "manage_session"),
    ],
)
def test_flask_refuses_a_login_that_it_cannot_store(options: dict[str, Any], extend: Any, problem: str) -> None:
    app = Flask(__name__)
    flask_login.LoginManager(app)
    extend(app)
    with pytest.raises(SettingsError, match=problem):
        Curfew(app, **options)


def test_login_in_the_cookie_of_flask_is_refused() -> None:
    app = Flask(__name__)
    app.secret_key = "for this test only"
    Curfew(app)
    app.add_url_rule("/<key>", "store", lambda key: str(session.setdefault(key, "ada")))
    app.add_url_rule("/", "home", lambda: "")
    client = app.test_client()
    assert [client.get(path).status_code for path in ("/theme", "/username", "/user_id")] == [200, 200, 500]
    assert not client.get("/").vary
    with client.session_transaction() as values:
        assert "user_id" not in values
        values["user_id"] = "ada"
    assert client.get("/").status_code == 500


def test_invalid_settings_are_rejected() -> None:
    invalid: list[Any] = [{"session": 1}, {"user_key": "user"}, {"session": True, "user_key": ""}]
    for options in (*invalid, {"passive_paths": ["poll"]}):
        with pytest.raises(SettingsError):
            Curfew(**options)


async def change(request: Request) -> JSONResponse:
    if "clear" in request.query_params:
        request.session.clear()
    request.session.update(await request.json())
    return JSONResponse(request.session)


def test_starlette_session_follows_the_user_key(curfew: StandIn) -> None:
    middleware = [Middleware(CurfewMiddleware, session=True, user_key="user")]
    with TestClient(Starlette(routes=[Route("/", change, methods=["POST"])], middleware=middleware)) as client:
        assert not client.post("/?clear", json={}).cookies
        client.post("/", json={"state": "s1"})
        client.post("/", json={"user": {"sub": "ada"}})
        assert client.post("/", json={}).json() == {"state": "s1", "user": {"sub": "ada"}}
        [first] = curfew.sessions("ada")
        client.post("/?clear", json={"user": {"sub": "ada"}})
        assert client.post("/", json={}).json() == {"user": {"sub": "ada"}}
        [second] = curfew.sessions("ada")
        assert second["session_id"] != first["session_id"]
        client.post("/?clear", json={})
        assert not curfew.sessions("ada")
        assert client.post("/", json={}).json() == {}


def test_starlette_session_is_freed_without_the_garbage_collector() -> None:
    objects: list[weakref.ref[Any]] = []

    async def visit(request: Request) -> JSONResponse:
        objects.append(weakref.ref(request.session))
        request.session.setdefault("cart", {})["tea"] = len(objects)
        return JSONResponse({})

    app = Starlette(routes=[Route("/", visit)], middleware=[Middleware(CurfewMiddleware, session=True)])
    with ExitStack() as cleanup:
        gc.disable()
        cleanup.callback(gc.enable)
        with TestClient(app) as client:
            assert [client.get("/").status_code for _ in range(2)] == [200, 200]
        assert [reference() for reference in objects] == [None, None]


def test_task_that_outlives_its_request_logs_out_or_fails(curfew: StandIn) -> None:
    requests: list[Request] = []

    async def log_in(request: Request) -> JSONResponse:
        requests.append(request)
        request.session["user"] = "ada"
        return JSONResponse({})

    middleware = [Middleware(CurfewMiddleware, session=True, user_key="user")]
    with TestClient(Starlette(routes=[Route("/", log_in, methods=["POST"])], middleware=middleware)) as client:
        client.post("/")
        [request] = requests
        with pytest.raises(RuntimeError, match="call `logout`"):
            request.session.clear()
        request.session["note"] = 1
        assert client.portal is not None
        assert curfew.sessions("ada")
        client.portal.call(request.state.curfew.logout)
        assert not curfew.sessions("ada")
        assert not request.session


def test_request_has_no_user_if_the_read_of_its_data_finds_the_session_revoked(monkeypatch: pytest.MonkeyPatch) -> None:
    async def me(request: Request) -> JSONResponse:
        return JSONResponse(session_of(request.scope).user_id)

    def revoked(routes: Routes, call: Call, *rest: Any) -> object:
        if call.path == "/v1/sessions/data/read":
            raise LoginRequired("the session was revoked", code="session_revoked", status=401)
        return answer(routes, call, *rest)

    middleware = [Middleware(CurfewMiddleware, session=True, user_key="user")]
    routes = [Route("/", change, methods=["POST"]), Route("/me", me)]
    with TestClient(Starlette(routes=routes, middleware=middleware)) as client:
        client.post("/", json={"user": "ada"})
        assert client.get("/me").json() == "ada"
        answer = Routes.answer
        monkeypatch.setattr(Routes, "answer", revoked)
        assert client.get("/me").json() is None


def starlette(*middleware: Middleware) -> Starlette:
    return Starlette(routes=[Route("/", change, methods=["POST"]), WebSocketRoute("/", chat)], middleware=middleware)


async def chat(socket: WebSocket) -> None:
    await socket.accept()
    await socket.receive()


@pytest.mark.parametrize("order", [1, -1])
def test_login_in_the_cookie_of_starlette_is_refused(order: int) -> None:
    layers = [Middleware(CurfewMiddleware), Middleware(SessionMiddleware, secret_key="test", session_cookie="own")]
    with TestClient(starlette(*layers[::order]), raise_server_exceptions=False) as client:
        assert client.post("/", json={"state": 1}).status_code == 200
        assert client.post("/", json={"user": "ada"}).status_code == 500
        assert "user" not in client.post("/", json={}).json()


@pytest.mark.parametrize(
    "app",
    [
        starlette(Middleware(SessionMiddleware, secret_key="test")),
        Litestar(middleware=[CookieBackendConfig(secret=bytes(16)).middleware], logging_config=None),
        Quart(__name__).asgi_app,
    ],
)
def test_second_session_library_prevents_the_start(app: Any) -> None:
    with pytest.raises(SettingsError, match="remove"), TestClient(CurfewMiddleware(app, session=True)):
        pass


def test_websocket_of_a_guessed_user_closes_after_a_revocation(curfew: StandIn) -> None:
    with TestClient(starlette(Middleware(CurfewMiddleware, session=True))) as client:
        client.post("/", json={"user_id": "ada"})
        with client.websocket_connect("/") as socket:
            curfew.revoke("ada")
            assert socket.receive()["code"] == 1008


def test_starlette_logout_fails_during_an_outage(curfew: StandIn) -> None:
    middleware = Middleware(CurfewMiddleware, session=True, user_key="user", on_outage="continue", feed=False)
    with TestClient(starlette(middleware)) as client:
        client.post("/", json={"user": "ada"})
        curfew.is_available = False
        assert [client.post(path, json={}).status_code for path in ("/", "/?clear")] == [503, 503]


@pytest.fixture(params=["flask", "starlette"])
def serve(request: pytest.FixtureRequest) -> Iterator[Any]:
    """Starts an application. The result runs a step in a request, with the session object and Curfew's session."""
    steps: list[Any] = []

    def flask_page(**_: str) -> Any:
        return {"result": steps[-1](session, g.curfew)}

    def starlette_page(own: Request) -> JSONResponse:
        def blocking(name: str) -> Any:
            return lambda *args, **options: from_thread.run(partial(getattr(own.state.curfew, name), *args, **options))

        calls = {name: blocking(name) for name in ("login", "logout", "logout_everywhere", "change")}
        return JSONResponse({"result": steps[-1](own.scope["session"], SimpleNamespace(**calls))})

    def start(**options: Any) -> Any:
        client: Any
        if request.param == "flask":
            app = Flask(__name__)
            app.testing = True
            Curfew(app, session=True, **options)
            app.add_url_rule("/<name>", view_func=flask_page, methods=["GET", "POST"])
            client = app.test_client()
        else:
            routes = [Route("/{name}", starlette_page, methods=["GET", "POST"])]
            middleware = [Middleware(CurfewMiddleware, session=True, **options)]
            client = cleanup.enter_context(TestClient(Starlette(routes=routes, middleware=middleware)))

        def visit(step: Any, path: str = "/page", method: str = "post") -> Any:
            steps.append(step)
            response = getattr(client, method)(path)
            body = json.loads(response.text)
            return body["result"] if response.status_code == 200 else (response.status_code, body["code"])

        return visit

    with ExitStack() as cleanup:
        yield start


@pytest.mark.parametrize("how", ["logout", "logout_everywhere"])
def test_logout_empties_the_object(curfew: StandIn, serve: Any, how: str) -> None:
    visit = serve(user_key="user")
    visit(lambda s, _: s.update(user="ada", cart=[1]))
    assert visit(lambda s, c: [s["user"], getattr(c, how)(), dict(s), s.update(note="bye")]) == ["ada", None, {}, None]
    assert not curfew.sessions("ada")
    assert visit(lambda s, _: dict(s)) == {"note": "bye"}


@pytest.mark.parametrize("switch", [lambda s, _: s.update(user={"id": "bob"}), lambda s, _: s["user"].update(id="bob")])
def test_next_user_sees_only_what_will_be_stored(serve: Any, switch: Any) -> None:
    def log_in(values: Any, own: Any) -> Any:
        values["equal"] = 1
        values["list"].append(1)
        held, default = values["held"], values.setdefault("default", {})
        switch(values, own)
        seen = sorted(values)
        held["a"] = default["a"] = 1
        if "needs_code" not in values:
            values["needs_code"] = True
        return seen

    visit = serve(user_key="user")
    common = {"needs_code": True, "equal": 1, "list": [1], "held": {"a": 1}, "default": {"a": 1}}
    visit(lambda s, _: s.update(common, user={"id": "ada"}, cart=[1]))
    assert visit(log_in) == ["default", "equal", "list", "user"]
    assert visit(lambda s, _: dict(s)) == {**common, "user": {"id": "bob"}}


def test_explicit_login_drops_the_previous_users_values(serve: Any) -> None:
    visit = serve(user_key="user")
    visit(lambda s, _: s.update(user="ada", needs_code=True))
    assert visit(lambda s, c: c.login("bob") or dict(s)) == {}


def test_possible_logout_fails_during_an_outage(curfew: StandIn, serve: Any) -> None:
    visit, stranger = (serve(on_outage="continue", feed=False) for _ in range(2))
    visit(lambda s, _: s.update(user_id="ada"))
    curfew.is_available = False
    assert visit(lambda s, _: "user_id" in s)[0] == 503
    assert visit(lambda *_: "ok", "/Sign-Out", "get")[0] == 503
    assert visit(lambda *_: "ok") == "ok"
    assert visit(lambda s, _: "user_id" in s, method="get") is False
    assert stranger(lambda s, _: "user_id" in s, "/logout") is False


@pytest.mark.parametrize("key", ["user", "user_id"])
def test_login_without_its_data_is_revoked(curfew: StandIn, serve: Any, key: str) -> None:
    visit = serve(user_key="user")
    assert visit(lambda s, _: s.update({key: "ada", "note": "x" * 70_000})) == (500, "session_data_too_large")
    with pytest.raises(TypeError):
        visit(lambda s, c: c.login("ada") or s.update(note=object()))
    assert not curfew.sessions("ada")


@pytest.mark.parametrize("key", ["username", "user_name", "uid"])
def test_weak_guess_is_revocable_unless_a_better_key_exists(curfew: StandIn, serve: Any, key: str) -> None:
    visit = serve()
    visit(lambda s, _: s.update({key: "ada"}))
    curfew.revoke("ada")
    assert visit(lambda s, _: dict(s)) == {}
    visit(lambda s, _: s.update({key: "bob", "user": "bob"}))
    visit(lambda s, _: s.update({key: "robert"}))
    assert visit(lambda s, _: dict(s)) == {key: "robert", "user": "bob"}
    assert not curfew.sessions("robert")


def test_guessed_user_logs_out_only_this_device(curfew: StandIn, serve: Any) -> None:
    visit, other = serve(), curfew.login("ada")
    visit(lambda s, _: s.update(user_id="ada"))
    with pytest.raises(SettingsError, match="user_key"):
        visit(lambda _, c: c.logout_everywhere())
    assert other.is_active
    assert len(curfew.sessions("ada")) == 1


def test_huge_claims_are_named(cluster: Cluster, serve: Any) -> None:
    visit, claims = serve(nodes=cluster.urls, api_key=cluster.key, feed=False), {"note": "x" * 900_000}
    assert visit(lambda _, c: c.login("ada", claims=claims)) == (500, "claims_too_large")
    assert visit(lambda _, c: c.login("ada") or c.change(claims=claims)) == (500, "claims_too_large")


def test_options_of_starlette_are_accepted_or_explained() -> None:
    options: Any = {"path": "/", "same_site": "Strict"}
    with TestClient(CurfewMiddleware(starlette(), session=True, **options)) as client:
        assert "SameSite=Strict" in client.post("/", json={"a": 1}).headers["set-cookie"]
    for name, advice in {"secret_key": "no data", "https_only": "use secure", "session_cookie": "use cookie"}.items():
        options = {name: "x"}
        with pytest.raises(SettingsError, match=advice), TestClient(CurfewMiddleware(starlette(), **options)):
            pass


@pytest.mark.parametrize("before", [{}, {"cart": [1]}, {"user": "bob"}, {"user_id": "ada"}])
@pytest.mark.parametrize("is_explicit", [False, True])
def test_login_and_its_values_are_one_call(
    calls: list[Call], serve: Any, before: dict[str, Any], *, is_explicit: bool
) -> None:
    visit = serve(user_key="user")
    visit(lambda s, _: s.update(before))
    calls.clear()
    visit(lambda s, c: s.update(needs_code=True, user="ada") or (c.login("ada") if is_explicit else None))
    writes = [(call.path, call.body) for call in calls if call.body and "needs_code" in str(call.body)]
    assert [(path, body["data_changes"]["set"]["needs_code"]) for path, body in writes] == [("/v1/sessions", "true")]
    assert visit(lambda s, _: [s["needs_code"], s["user"], s.get("cart")]) == [True, "ada", before.get("cart")]


def test_value_that_follows_a_login_is_part_of_it(curfew: StandIn, calls: list[Call], serve: Any) -> None:
    visit = serve(user_key="user")
    visit(lambda s, _: s.update(cart=[1]))
    calls.clear()
    visit(lambda s, c: c.login("ada", claims={"role": "admin"}) or s.update(needs_code=True))
    assert [call.path for call in calls if "needs_code" in str(call.body)] == ["/v1/sessions"]
    assert [each["claims"] for each in curfew.sessions("ada")] == [{"role": "admin"}]
    assert visit(lambda s, _: dict(s)) == {"cart": [1], "needs_code": True}


def test_value_that_is_removed_after_a_login_is_not_stored(serve: Any) -> None:
    visit = serve(user_key="user")
    visit(lambda s, c: [s.update(needs_code=True, step=1), c.login("ada"), s.pop("needs_code"), s.update(step=2)])
    assert visit(lambda s, _: dict(s)) == {"step": 2}


@pytest.mark.parametrize("flag", [{"needs_code": True}, {"is_verified": False}, {"mfa": {"pending": True}}])
def test_login_fails_instead_of_dropping_a_flag(curfew: StandIn, serve: Any, flag: dict[str, Any]) -> None:
    visit = serve(user_key="user")
    visit(lambda s, _: s.update(user="ada"))
    visit(lambda s, _: s.update(flag))
    assert visit(lambda s, _: s.update(user="bob")) == (409, "browser_logged_out")
    assert (curfew.sessions("ada"), curfew.sessions("bob")) == ([], [])
    visit(lambda s, _: s.update(flag))
    visit(lambda s, _: s.update(user="bob"))
    assert visit(lambda s, _: dict(s)) == {"user": "bob", **flag}


def test_nested_field_that_is_assigned_its_old_value_stays_with_the_next_user(serve: Any) -> None:
    visit = serve(user_key="user")
    visit(lambda s, _: s.update(user="ada", mfa={"step": "otp", "phone": "Ada's"}))
    visit(lambda s, _: [s["mfa"].update(step="otp"), s.update(user="bob")])
    assert visit(lambda s, _: dict(s)) == {"user": "bob", "mfa": {"step": "otp"}}


def test_write_that_overlaps_a_step_up_keeps_the_login(curfew: StandIn, serve: Any) -> None:
    def write_during_step_up(values: Any, _own: Any) -> None:
        values["note"] = 1
        Client().change(curfew.sessions("ada")[0]["session_id"], add_factor={"method": "otp"})

    visit = serve(user_key="user")
    visit(lambda s, _: s.update(user="ada"))
    assert visit(write_during_step_up) == (409, "session_changed")
    assert curfew.sessions("ada")


@pytest.mark.parametrize(
    ("staff", "own", "lifetime"), [(False, {}, "browser"), (True, {}, None), (False, {"remember": True}, None)]
)
def test_impersonation_inherits_the_lifetime_of_the_cookie(
    curfew: StandIn, serve: Any, staff: bool, own: dict[str, bool], lifetime: str | None
) -> None:
    visit = serve(user_key="user")
    visit(lambda _, c: c.login("sam", remember=staff))
    visit(lambda s, c: c.login("ada", actor={"reason": "ticket 4711"}, **own) or s.update(note=1))
    assert [each["attributes"].get("cookie_lifetime") for each in curfew.sessions("ada")] == [lifetime]


def test_serializer_that_bypasses_the_methods_of_a_dict_sees_the_values() -> None:
    async def show(request: Request) -> Response:
        return Response(pydantic_core.to_json(request.session))

    app = Starlette(routes=[Route("/", change, methods=["POST"]), Route("/show", show)])
    with TestClient(CurfewMiddleware(app, session=True)) as client:
        client.post("/", json={"cart": ["tea"], "count": 1})
        assert client.get("/show").json() == {"cart": ["tea"], "count": 1}
