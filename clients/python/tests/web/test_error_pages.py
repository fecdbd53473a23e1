"""Starlette's 500 page delivers what the failed request did to its session."""

import warnings
from typing import Any

import pytest
from fastapi import FastAPI, Request
from fastapi.responses import PlainTextResponse

from curfew import Client
from curfew._request_scope import within
from curfew.fastapi import CurfewMiddleware

with warnings.catch_warnings():
    warnings.simplefilter("ignore")  # Recent versions of Starlette prefer a different HTTP client.
    from fastapi.testclient import TestClient

pytestmark = pytest.mark.usefixtures("curfew")


async def run_steps(request: Request, steps: str) -> Any:
    session = request.state.curfew
    for step in steps.split(","):
        match step:
            case "login":
                await session.login("ada", factors=["pwd"])
            case "logout":
                await session.logout()
            case "otp":
                await session.add_factor("otp")
            case "restrict":
                request.session["needs_code"] = True
            case "require":
                await session.require(acr="aal2")
            case "revoke":
                with within(None):
                    Client().revoke(session_id=session.session_id)
            case "store":
                request.session.clear()
                request.session["user"] = "ada"
            case "fail":
                raise RuntimeError(session.user_id)
    return [session.user_id, dict(request.session)]


async def async_page(_request: Request, _error: Exception) -> PlainTextResponse:
    return PlainTextResponse("Sorry", 500)


PAGES: dict[str, Any] = {
    "Internal Server Error": {},
    "Traceback": {"debug": True},
    "Sorry": {"exception_handlers": {Exception: async_page}},
    "Oops": {"exception_handlers": {500: lambda *_: PlainTextResponse("Oops", 500)}},
}


def shop(**options: Any) -> TestClient:
    app = FastAPI(**options)
    app.add_middleware(CurfewMiddleware, session=True, user_key="user")
    app.post("/{steps}")(run_steps)
    return TestClient(app, raise_server_exceptions=False, headers={"Sec-Fetch-Site": "same-origin"})


@pytest.mark.parametrize("page", PAGES)
def test_error_page_has_the_cookies_and_cache_headers(page: str) -> None:
    browser = shop(**PAGES[page])
    assert page in browser.post("/login,fail").text
    headers = browser.post("/fail").headers
    assert (headers["Cache-Control"], headers["Vary"]) == ("private", "Cookie, Authorization")
    assert browser.post("/otp,fail").headers["Cache-Control"] == "no-store"
    assert browser.post("/require").json()[0] == "ada"
    assert browser.post("/logout,fail").status_code == 500
    assert browser.post("/login").json()[0] == "ada"


@pytest.mark.parametrize("failure", ["fail", "require"])
def test_login_of_a_failed_request_keeps_its_restriction(failure: str) -> None:
    browser = shop()
    assert browser.post(f"/login,restrict,{failure}").is_error
    assert browser.post("/show").json() == ["ada", {"needs_code": True}]


def test_session_object_does_not_restore_its_revoked_login() -> None:
    browser = shop()
    assert browser.post("/store").is_success
    assert browser.post("/revoke,store").json()["code"] == "request_superseded"
    assert browser.post("/show").json() == [None, {}]
    assert browser.post("/store").is_success
