"""Exceptions, error pages, second responses, and aborted requests."""

import asyncio
import contextlib
from collections.abc import Iterator
from typing import Any

import flask
from starlette.requests import Request
from starlette.responses import PlainTextResponse

from .compare import cases, same, stricter
from .sites import Site, Step

START = {"type": "http.response.start", "status": 200, "headers": []}


class HandlerError(Exception):
    pass


def fail_after(site: Site, step: Step) -> None:
    """Runs a step in a request whose handler then raises. The browser gets no cookie from it."""

    def fail(session: Any) -> None:
        step(session)
        raise HandlerError

    with contextlib.suppress(HandlerError):
        site(fail)


def call_directly(site: Site, handler: Any) -> list[object]:
    """Calls an ASGI function behind the site's middleware. Returns the types of its messages, and of its error."""
    events: list[object] = []

    async def send(message: Any) -> None:
        events.append(message["type"])

    async def request() -> None:
        headers = [(name.lower().encode(), value.encode()) for name, value in site.headers().items()]
        scope = {"type": "http", "method": "GET", "scheme": "https", "path": "/", "headers": headers}
        [layer] = site.app.user_middleware
        [result] = await asyncio.gather(layer.cls(handler, **layer.kwargs)(scope, None, send), return_exceptions=True)
        events.append(type(result))

    asyncio.run(request())
    return events


@cases("flask", "starlette")
@same
def test_unhandled_exception_saves_nothing(site: Site, case: str) -> Iterator[object]:
    getattr(site, case)()(lambda s: s.update(cart=["tea"]))
    fail_after(site, lambda s: s.update(user="ada", cart=[]))
    yield site(dict)


@cases(*((framework, key) for framework in ("flask", "starlette") for key in ("user", "user_id")))
@stricter(original=[True, "bob"] * 2, curfew=[False, "bob"] * 2)
def test_logout_before_an_exception_applies(site: Site, case: tuple[str, str]) -> Iterator[object]:
    getattr(site, case[0])()
    key = case[1]
    for logout in (lambda s: s.clear(), lambda s: s.pop(key)):
        site(lambda s: s.update({key: "ada"}))
        fail_after(site, logout)
        yield site(lambda s: key in s)
        site(lambda s: s.update({key: "bob"}))
        yield site(lambda s: s[key])


@same
def test_flask_error_page_reads_and_saves(site: Site) -> Iterator[object]:
    app = site.flask(PROPAGATE_EXCEPTIONS=False).app

    def sorry(_error: Exception) -> str:
        flask.flash("Sorry")
        return flask.session.get("language", "none")  # type: ignore[no-any-return]

    app.register_error_handler(500, sorry)
    site(lambda s: s.update(user="ada", language="fr"))
    for step in (lambda s: s.update(note=1), lambda s: s.clear()):
        fail_after(site, step)
        yield site.response.text, site(dict)


@same
def test_flask_second_response_follows_a_failed_hook(site: Site) -> Iterator[object]:
    app = site.flask(PROPAGATE_EXCEPTIONS=False).app
    app.register_error_handler(500, lambda _: "second")
    app.after_request(lambda response: response if response.text or "fail" not in flask.g else 1 / 0)
    site(lambda s: (s.update(user="ada"), setattr(flask.g, "fail", True)))
    yield site.response.text, site(dict)


@same
def test_starlette_error_page_reads_the_session_and_the_state(site: Site) -> Iterator[object]:
    seen: list[object] = []

    async def sorry(request: Request, _error: Exception) -> PlainTextResponse:
        seen.append((dict(request.session), request.state.number))
        return PlainTextResponse("Sorry", 500)

    site.starlette(error_page=sorry)(lambda s: s.update(user="ada", cart={"tea": 1}))
    fail_after(site, lambda s: s.update(note=1))
    yield seen


@same
def test_starlette_error_status_saves(site: Site) -> Iterator[object]:
    async def refuse(scope: Any, _receive: Any, send: Any) -> None:
        scope["session"]["attempts"] += 1
        await send({**START, "status": 500})

    site.starlette()(lambda s: s.update(user="ada", attempts=0))
    yield call_directly(site, refuse), site(lambda s: s["user"])


@same
def test_second_response_reaches_the_server(site: Site) -> Iterator[object]:
    async def respond_twice(scope: Any, _receive: Any, send: Any) -> None:
        await send(dict(START))
        scope["session"]["note"] = 1
        await send(dict(START))
        raise HandlerError

    site.starlette()(lambda s: s.update(user="ada"))
    yield call_directly(site, respond_twice), site(dict)


async def abort(scope: Any, step: Step) -> None:
    """Cancels the request, as a server may when its client disconnects."""
    step(scope["session"])
    task = asyncio.current_task()
    assert task is not None
    task.cancel()
    await asyncio.Event().wait()


@same
def test_aborted_request_saves_nothing(site: Site) -> Iterator[object]:
    site.starlette()(lambda s: s.update(user="ada"))
    yield call_directly(site, lambda scope, *_: abort(scope, lambda s: s.update(user_name="Ada", note=1))), site(dict)


@stricter(original=[[asyncio.CancelledError], {"user": "ada"}], curfew=[[asyncio.CancelledError], {}])
def test_logout_in_an_aborted_request_applies(site: Site) -> Iterator[object]:
    site.starlette()(lambda s: s.update(user="ada"))
    yield call_directly(site, lambda scope, *_: abort(scope, lambda s: s.clear()))
    yield site(dict)


@cases(False, True)
@same
def test_django_saves_nothing_after_an_exception(site: Site, case: bool) -> Iterator[object]:
    site.django(is_async=case)(lambda request: request.session.update({"cart": ["tea"]}))
    fail_after(site, lambda request: request.session.update({"cart": []}))
    yield site(lambda request: dict(request.session.items()))
    fail_after(site, lambda request: request.session.flush())
    yield site(lambda request: dict(request.session.items()))
