"""Applications whose only route runs a function of the scenario, and a browser for them."""

import contextlib
import email.utils
import time
import warnings
from dataclasses import dataclass, field
from datetime import timedelta
from http.cookies import Morsel, SimpleCookie
from typing import Any
from unittest.mock import patch

import django_project
import flask
import flask_login  # type: ignore[import-untyped]
from django.utils import timezone
from itsdangerous import TimestampSigner
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.middleware.sessions import SessionMiddleware
from starlette.responses import HTMLResponse
from starlette.routing import Route, WebSocketRoute

from curfew import Client
from curfew.asgi import CurfewMiddleware
from curfew.flask import Curfew
from curfew.web.objects import lifetime

with warnings.catch_warnings():
    warnings.simplefilter("ignore")  # Recent versions of Starlette prefer a different HTTP client.
    from starlette.testclient import TestClient

from collections.abc import Callable

from starlette.requests import Request
from starlette.websockets import WebSocket

Step = Callable[[Any], object]

ORIGIN = "https://shop.example"
DAY = 86400


class User(flask_login.UserMixin):  # type: ignore[misc]
    def __init__(self, user_id: str) -> None:
        self.id = user_id


@dataclass
class Site:
    """One application and one browser. Without ``curfew``, the application uses its original session library."""

    curfew: dict[str, Any] | None
    cleanup: contextlib.ExitStack
    app: Any = None
    cookies: dict[str, Morsel[str]] = field(default_factory=dict)
    user_agent: str = "Mozilla/5.0"
    response: Any = None
    """The framework's last response, which a step can change under Starlette."""
    sent: list[Morsel[str]] = field(default_factory=list)
    """The cookies of the last response."""
    _deadlines: dict[str, float] = field(default_factory=dict)
    _elapsed: float = 0

    def __post_init__(self) -> None:
        started = int(time.time())
        self.cleanup.enter_context(
            patch.object(TimestampSigner, "get_timestamp", lambda _: started + int(self._elapsed))
        )
        self.cleanup.enter_context(patch.object(lifetime, "_now_ms", lambda: int((started + self._elapsed) * 1000)))

    def flask(self, *, has_login: bool = False, user_key: str | None = "user", **config: Any) -> Site:
        app = self.app = flask.Flask(__name__)
        app.config.update(SECRET_KEY="for this test only", TESTING=True, **config)
        if self.curfew is not None:
            options: Any = {} if has_login else {"session": True, "user_key": user_key}
            self.cleanup.callback(Curfew(app, **options, **self.curfew).close)
        if has_login:
            flask_login.LoginManager(app).user_loader(User)

        @app.route("/")
        def page() -> str:
            self._result = self._step(flask.session)
            return ""

        return self

    def starlette(self, *, user_key: str | None = "user", error_page: Any = None, **options: Any) -> Site:
        async def page(request: Request) -> HTMLResponse:
            self.response, request.state.number = HTMLResponse(), 41
            self._result = self._step(request.session)
            return self.response  # type: ignore[no-any-return]

        async def socket(socket: WebSocket) -> None:
            await socket.accept()
            self._result = self._step(socket.session)
            await socket.send_text("done")
            await socket.receive()

        if self.curfew is None:
            middleware = Middleware(SessionMiddleware, secret_key="for this test only", **options)
        else:
            names = {"session_cookie": "cookie", "https_only": "secure"}
            options = {names.get(name, name): value for name, value in options.items()}
            middleware = Middleware(CurfewMiddleware, session=True, user_key=user_key, **options, **self.curfew)
        self.app = Starlette(routes=[Route("/", page), WebSocketRoute("/", socket)], middleware=[middleware])
        if error_page is not None:
            self.app.add_exception_handler(Exception, error_page)
        self._client = self.cleanup.enter_context(TestClient(self.app, base_url=ORIGIN))
        return self

    def django(self, *, is_async: bool = False, **settings: Any) -> Site:
        """Its steps get the request, and may be coroutine functions. The original is the database engine."""
        self.cleanup.enter_context(django_project.configured(self.curfew, **settings))
        started = timezone.now()
        self.cleanup.enter_context(patch.object(timezone, "now", lambda: started + timedelta(seconds=self._elapsed)))
        self.app = django_project.Browser(is_async=is_async)
        return self

    def __call__(self, step: Step) -> Any:
        """Runs a step inside a request, and returns its result."""
        self._step, self._result = step, None
        if isinstance(self.app, flask.Flask):
            client = self.app.test_client(use_cookies=False)
            self.response = client.get(f"{ORIGIN}/", headers=self.headers(), buffered=True)
            headers = self.response.headers.getlist("Set-Cookie")
        elif isinstance(self.app, django_project.Browser):
            self.app.cookies.clear()
            self.app.cookies.update(self.cookies)
            self._result, self.response = self.app(step), self.app.response
            headers = [cookie.OutputString() for cookie in self.response.cookies.values()]
        else:
            self._client.cookies.clear()
            self.response = self._client.get("/", headers=self.headers())
            headers = self.response.headers.get_list("set-cookie")
        assert self.response.status_code == 200, self.response.text
        self.sent = [cookie for header in headers for cookie in SimpleCookie(header).values()]
        for cookie in self.sent:
            self.cookies[cookie.key] = cookie
            seconds = parse_timestamp(cookie)
            self._deadlines[cookie.key] = float("inf") if seconds is None else self._elapsed + seconds
        self.wait(0)
        return self._result

    def over_websocket(self, step: Step) -> Any:
        self._step = step
        self._client.cookies.clear()
        with self._client.websocket_connect(ORIGIN.replace("https", "wss"), headers=self.headers()) as socket:
            socket.receive()
        return self._result

    def headers(self) -> dict[str, str]:
        pairs = (f"{name}={cookie.coded_value}" for name, cookie in self.cookies.items())
        return {"User-Agent": self.user_agent, "Cookie": "; ".join(pairs)}

    def wait(self, seconds: float, *, keeps_cookies: bool = False) -> None:
        """Advances the clock. A thief would keep expired cookies."""
        self._elapsed += seconds
        if keeps_cookies:
            self._deadlines = dict.fromkeys(self._deadlines, float("inf"))
        self.cookies = {name: each for name, each in self.cookies.items() if self._deadlines[name] > self._elapsed}

    def restart_browser(self) -> None:
        self.cookies = {name: cookie for name, cookie in self.cookies.items() if parse_timestamp(cookie) is not None}

    def revoke(self, user_id: str) -> None:
        if self.curfew is not None:
            with Client(**{name: self.curfew[name] for name in self.curfew.keys() & {"nodes", "api_key"}}) as client:
                client.revoke(user_id=user_id, confirm="everywhere")

    def attributes(self, *names: str) -> list[object]:
        """Describes the last cookie that the response set, which is the session's."""
        cookie = self.sent[-1]
        values = {**cookie, "name": cookie.key, "samesite": cookie["samesite"].lower(), "minutes": None}
        if (seconds := parse_timestamp(cookie)) is not None:
            values["minutes"] = round(seconds / 60)
        return [values[name] for name in names]


def parse_timestamp(cookie: Morsel[str]) -> float | None:
    if cookie["max-age"]:
        return int(cookie["max-age"])
    return email.utils.parsedate_to_datetime(cookie["expires"]).timestamp() - time.time() if cookie["expires"] else None
