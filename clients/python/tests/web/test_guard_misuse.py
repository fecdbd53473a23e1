"""Misused guards and session calls fail closed."""

import asyncio
import functools
import inspect
import warnings
from typing import Any

import pytest
from fastapi import APIRouter, Depends, FastAPI
from flask import Blueprint, Flask, request
from flask.views import MethodView
from flask_socketio import SocketIO  # type: ignore[import-untyped]
from litestar import Litestar, get
from quart import Quart
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.responses import PlainTextResponse, StreamingResponse
from starlette.routing import Route

from curfew import SettingsError, asgi, fastapi
from curfew.django import login_required as django_login_required
from curfew.flask import Curfew, login_required

with warnings.catch_warnings():
    warnings.simplefilter("ignore")  # Recent versions of Starlette prefer a different HTTP client.
    from starlette.testclient import TestClient

from collections.abc import AsyncIterator

from starlette.requests import Request

from curfew.testing import StandIn


@pytest.mark.parametrize("guard", [login_required, asgi.login_required])
def test_decorator_called_with_a_request_fails(guard: Any) -> None:
    with Flask(__name__).test_request_context():
        for decorator, argument in ((guard, request), (guard(acr="aal2"), request), (guard(acr="aal2"), None)):
            with pytest.raises(SettingsError, match="is a decorator"):
                decorator(argument)


@pytest.mark.usefixtures("missing_await")
@pytest.mark.parametrize("call", ["login bob", "logout", "logout_everywhere", "add_factor otp", "change", "require"])
def test_call_without_await_is_an_error(curfew: StandIn, call: str) -> None:
    async def view(request: Request) -> PlainTextResponse:
        name, *arguments = call.split()
        getattr(request.state.curfew, name)(*arguments)
        await request.state.curfew.require()
        return PlainTextResponse("done")

    app = asgi.CurfewMiddleware(Starlette(routes=[Route("/", view)]))
    with pytest.raises(RuntimeError, match="`await` is missing"):
        TestClient(app).get("/", headers=curfew.login("ada").headers)


def test_methods_stay_coroutine_functions(curfew: StandIn) -> None:
    async def view(request: Request) -> PlainTextResponse:
        return PlainTextResponse(str(inspect.iscoroutinefunction(request.state.curfew.logout)))

    guard: Any = asgi.login_required
    route = Route("/", view, middleware=[Middleware(guard, acr="aal2")])
    client = TestClient(asgi.CurfewMiddleware(Starlette(routes=[route])))
    assert client.get("/", headers=curfew.login("ada").headers).status_code == 401
    assert client.get("/", headers=curfew.login("ada", factors=["pwd", "otp"]).headers).text == "True"


def wrap(view: Any) -> Any:
    """Simulates an unrelated decorator."""
    return functools.wraps(view)(lambda *args: view(*args))


@pytest.mark.usefixtures("curfew")
@pytest.mark.parametrize("between", list[Any]([lambda view: view, wrap, login_required]))
@pytest.mark.parametrize("kind", ["route", "hook", "event"])
def test_guard_above_a_flask_route_fails(kind: str, between: Any) -> None:
    app = Flask(__name__)
    blueprint = Blueprint("part", __name__)
    app.testing = True
    Curfew(app)

    register = {"route": blueprint.get("/above"), "hook": blueprint.before_request, "event": SocketIO(app).on("who")}[
        kind
    ]

    def above() -> str:
        return "secret"

    above = login_required(between(register(above)))

    app.register_blueprint(blueprint)
    app.add_url_rule("/other", "other", lambda: "other")
    for path in ("/other", "/above"):
        with pytest.raises(RuntimeError, match="does not guard above; put it below the route"):
            app.test_client().get(path)


@pytest.mark.usefixtures("curfew")
def test_flask_view_can_serve_public_and_guarded_routes() -> None:
    app = Flask(__name__)
    Curfew(app)

    def shared() -> str:
        return "shared"

    app.add_url_rule("/open", "open", shared)
    app.add_url_rule("/guarded", "guarded", login_required(wrap(shared)))
    assert [app.test_client().get(path).status_code for path in ("/open", "/guarded")] == [200, 401]
    with pytest.raises(SettingsError, match="decorators ="):
        login_required(MethodView)


def wrap_without_metadata(view: Any) -> Any:
    return lambda *args: view(*args)


@pytest.mark.usefixtures("curfew")
@pytest.mark.parametrize("guard", [login_required, django_login_required])
@pytest.mark.parametrize("between", [lambda view: view, wrap, wrap_without_metadata])
def test_guard_between_two_flask_routes_fails(guard: Any, between: Any) -> None:
    app = Flask(__name__)
    app.testing = True
    Curfew(app)

    @app.get("/orders", endpoint="first")
    @guard  # type: ignore[untyped-decorator]
    @between  # type: ignore[untyped-decorator]
    @app.get("/orders/2")
    def orders() -> str:
        return "secret"

    with pytest.raises(RuntimeError, match="does not guard orders"):
        app.test_client().get("/orders/2")


@pytest.mark.usefixtures("curfew")
def test_one_flask_application_may_guard_shared_views() -> None:
    blueprint = Blueprint("part", __name__)
    guarded = Flask(__name__)
    public = Flask(__name__)

    @blueprint.get("/")
    def page() -> str:
        return "page"

    for app in (guarded, public):
        Curfew(app)
        app.register_blueprint(blueprint)
    guarded.view_functions["part.page"] = login_required(page)
    assert [app.test_client().get("/").status_code for app in (public, guarded)] == [200, 401]


@pytest.mark.usefixtures("curfew")
def test_guarded_hook_registered_before_extension_fails() -> None:
    app = Flask(__name__)
    app.testing = True
    app.before_request(login_required(lambda: None))
    Curfew(app)
    with pytest.raises(RuntimeError, match="before you add a `before_request`"):
        app.test_client().get("/")


@pytest.mark.usefixtures("curfew")
@pytest.mark.parametrize("guard", [login_required, django_login_required])
@pytest.mark.parametrize("framework", [FastAPI, lambda: Quart(__name__)])
def test_other_frameworks_guard_above_an_asgi_route_fails(guard: Any, framework: Any) -> None:
    app = framework()

    @guard  # type: ignore[untyped-decorator]
    @app.get("/")  # type: ignore[untyped-decorator]
    async def secret() -> str:
        return "secret"

    with pytest.raises(SettingsError, match="does not guard secret"):
        TestClient(asgi.CurfewMiddleware(app)).get("/")


def optional(user: fastapi.UserId | None = None) -> None: ...
def typed(user: str = fastapi.UserId) -> None: ...  # type: ignore[assignment]
def untyped(user: Any = fastapi.Session) -> None: ...
def listed(user: list[fastapi.UserId]) -> None: ...
def indirect(user: Any = Depends(optional)) -> None: ...  # noqa: B008


@pytest.mark.usefixtures("curfew")
@pytest.mark.parametrize("view", [optional, typed, untyped, listed, indirect])
@pytest.mark.parametrize("place", ["route", "router", "mount", "socket"])
def test_user_parameter_that_client_could_supply_is_rejected(view: Any, place: str) -> None:
    app = FastAPI()
    router = APIRouter()
    inner = FastAPI()
    app.add_middleware(fastapi.CurfewMiddleware)
    register: Any = {"route": app.get, "router": router.get, "mount": inner.get, "socket": router.websocket}[place]
    register("/")(view)
    app.include_router(router)
    app.mount("/again", app)
    app.mount("/inner", inner)
    with pytest.raises(SettingsError, match="a visitor can choose the parameter user"):
        TestClient(app).get("/?user=admin")

    events: asyncio.Queue[Any] = asyncio.Queue()
    events.put_nowait({"type": "lifespan.startup"})
    with pytest.raises(SettingsError):
        asyncio.run(asyncio.wait_for(app({"type": "lifespan"}, events.get, events.put), 10))
    assert events.get_nowait()["type"] == "lifespan.startup.failed"
    with pytest.raises(SettingsError, match="a visitor can choose"), TestClient(app):
        pass


@pytest.mark.usefixtures("missing_await")
def test_stream_stops_at_require_without_await(curfew: StandIn) -> None:
    async def view(request: Request) -> StreamingResponse:
        async def parts() -> AsyncIterator[str]:
            check = request.state.curfew.require()
            task = asyncio.create_task(check) if request.url.query else None
            yield "secret"
            if task:
                await task

        return StreamingResponse(parts())

    app = asgi.CurfewMiddleware(Starlette(routes=[Route("/", view)]))
    assert TestClient(app).get("/?task", headers=curfew.login("ada").headers).text == "secret"
    assert TestClient(app, raise_server_exceptions=False).get("/").text == ""


def test_asgi_guard_above_a_route_fails() -> None:
    async def bare() -> str:
        return "secret"

    async def dated(year: int, month: int, day: int) -> str:
        return "secret"

    guard: Any = asgi.login_required
    for view in (bare, dated, wrap(bare)):
        for route in (FastAPI().get("/"), Quart(__name__).get("/")):
            with pytest.raises(SettingsError, match="is a view"):
                guard(route(view))
    with pytest.raises(AttributeError):
        fastapi.login_required(FastAPI().get("/")(bare))  # type: ignore[arg-type]


async def app_with_short_parameter_names(s: Any, r: Any, w: Any) -> None: ...


def test_asgi_guard_accepts_every_kind_of_application() -> None:
    async def plain(scope: Any, _receive: Any, _send: Any) -> None: ...

    for app in (
        plain,
        app_with_short_parameter_names,
        wrap(plain),
        lambda *args: plain(*args),
        FastAPI(),
        asgi.devices,
    ):
        assert callable(asgi.login_required(app))


@pytest.mark.usefixtures("curfew")
def test_guards_without_their_middleware_fail() -> None:
    flask = Flask(__name__)
    flask.testing = True
    flask.add_url_rule("/", "secret", login_required(lambda: "secret"))
    with pytest.raises(RuntimeError, match=r"add `Curfew\(app\)`"):
        flask.test_client().get("/")
    outside: Any = asgi.login_required(asgi.CurfewMiddleware(FastAPI()))
    for app in (
        outside,
        *(
            app_with_dependency(dependency)
            for dependency in (Depends(fastapi.login_required), fastapi.require(acr="aal2"))
        ),
    ):
        with pytest.raises(RuntimeError, match="did not pass through CurfewMiddleware"):
            TestClient(app).get("/")


@pytest.mark.parametrize(
    "dependency",
    [
        fastapi.require,
        fastapi.login_required,
        Depends(fastapi.require),
        Depends(fastapi.require(acr="aal2")),
        Depends(asgi.login_required),
        Depends(asgi.login_required(acr="aal2")),
    ],
)
@pytest.mark.usefixtures("curfew")
def test_misplaced_dependency_denies_anonymous_requests(dependency: Any) -> None:
    try:
        app = app_with_dependency(dependency)
    except Exception:
        return  # FastAPI rejects it at startup.
    client = TestClient(asgi.CurfewMiddleware(app), raise_server_exceptions=False)
    assert all(client.get(path).is_error for path in ("/", "/?app=x&unknown=x"))


@pytest.mark.parametrize("guard", list[Any]([asgi.login_required, asgi.login_required(acr="aal2")]))
@pytest.mark.usefixtures("curfew")
def test_decorator_among_litestar_guards_fails(guard: Any) -> None:
    @get("/", guards=[guard])
    async def secret() -> str:
        return "secret"

    assert TestClient(asgi.CurfewMiddleware(Litestar([secret]))).get("/").status_code == 500


def app_with_dependency(dependency: Any) -> FastAPI:
    app = FastAPI()
    app.get("/", dependencies=[dependency])(lambda: "secret")
    return app


def test_truth_testing_an_anonymous_session_warns(curfew: StandIn) -> None:
    async def view(request: Request) -> PlainTextResponse:
        return PlainTextResponse("in" if request.state.curfew else "out")

    app = Starlette(routes=[Route("/", view)], middleware=[Middleware(asgi.CurfewMiddleware)])
    with pytest.warns(UserWarning, match="nobody is logged in"):
        TestClient(app).get("/")
