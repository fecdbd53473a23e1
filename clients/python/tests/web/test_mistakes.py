"""A guard or a call that is written in the wrong way lets no request pass."""

from __future__ import annotations

import inspect
import warnings
from typing import TYPE_CHECKING, Any

import pytest
from flask import Blueprint, Flask, request
from flask.views import MethodView
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.responses import PlainTextResponse
from starlette.routing import Route

from curfew import SettingsError, asgi
from curfew.flask import Curfew, login_required

with warnings.catch_warnings():
    warnings.simplefilter("ignore")  # New versions prefer another HTTP client than the one of this package.
    from starlette.testclient import TestClient

if TYPE_CHECKING:
    from starlette.requests import Request

    from curfew.testing import StandIn


@pytest.mark.parametrize("guard", [login_required, asgi.login_required])
def test_decorator_called_with_a_request_fails(guard: Any) -> None:
    with Flask(__name__).test_request_context():
        for decorator, given in ((guard, request), (guard(acr="aal2"), request), (guard(acr="aal2"), None)):
            with pytest.raises(SettingsError, match="is a decorator"):
                decorator(given)


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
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


@pytest.mark.usefixtures("curfew")
def test_guard_above_a_flask_route_fails() -> None:
    app, part = Flask(__name__), Blueprint("part", __name__)
    app.testing = True
    Curfew(app)

    @login_required
    @part.get("/above")
    def above() -> str:
        return "secret"

    def shared() -> str:
        return "shared"

    app.register_blueprint(part)
    app.add_url_rule("/open", "open", shared)
    app.add_url_rule("/guarded", "guarded", login_required(shared))
    assert [app.test_client().get(path).status_code for path in ("/open", "/guarded")] == [200, 401]
    with pytest.raises(RuntimeError, match="below the route"):
        app.test_client().get("/above")
    with pytest.raises(SettingsError, match="decorators ="):
        login_required(MethodView)
