"""What a row works with: the application, the cluster behind it, and a user whom no other row has."""

import secrets
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from application import Application
from cluster import AUDIENCE
from wire import Exchange, Headers, Response, WebSocket

FRIEND = "https://friend.example"
FROM_FRIEND = {"origin": FRIEND, "sec-fetch-site": "cross-site", "sec-fetch-mode": "cors", "sec-fetch-dest": "empty"}
FROM_STRANGER = {**FROM_FRIEND, "origin": "https://stranger.example"}


@dataclass(frozen=True)
class Row:
    check: Callable[[Shop], None]
    needs: frozenset[str]
    is_alone: bool
    """Whether it disturbs other rows of the application, or they disturb it."""

    @property
    def name(self) -> str:
        return f"{self.check.__module__.removeprefix('rows.')}.{self.check.__name__}"


ROWS: list[Row] = []


def row(*needs: str, alone: bool = False) -> Callable[[Callable[[Shop], None]], None]:
    """Adds a row. An application that lacks one of `needs` leaves it out."""
    return lambda check: ROWS.append(Row(check, frozenset(needs), alone))


def bearer(credential: str) -> dict[str, str]:
    return {"authorization": f"Bearer {credential}"}


@dataclass(frozen=True)
class Session:
    """A session that another service has started."""

    session_id: str
    token: str
    jwt: str

    @property
    def cookie(self) -> dict[str, str]:
        return {"cookie": f"__Host-session={self.token}"}


class Shop:
    def __init__(self, application: Application) -> None:
        self.application = application
        self.user = f"user-{secrets.token_hex(6)}"

    def send(self, request: str, headers: Headers | None = None, version: str = "1.1") -> Exchange:
        return Exchange(self.application.port, request, headers or {}, version=version)

    def ask(self, request: str, headers: Headers | None = None) -> Response:
        return self.send(request, headers).response()

    def socket(self, headers: Headers) -> WebSocket:
        return WebSocket(self.application.port, headers)

    def login(self, headers: Headers | None = None, role: str = "buyer") -> dict[str, str]:
        """Logs in at the application. Returns the header with the cookie."""
        response = self.ask(f"POST /login?user={self.user}&role={role}", headers).expect(200)
        assert response.session_cookie, response
        return response.session_cookie.header

    def me(self, headers: Headers) -> Any:
        return self.ask("GET /me", headers).expect(200).json

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Calls the cluster, or else the stand-in."""
        if self.application.has_network:
            return self.application.cluster.call(method, path, body)
        call = {"method": method, "path": path, **({} if body is None else {"body": body})}
        return Exchange(self.application.port, "POST /client", {}, call).response().expect(200).json

    def start(self, user: str | None = None, **members: object) -> Session:
        body = {"user_id": user or self.user, "audience": [AUDIENCE], "claims": {"role": "admin"}, **members}
        started = self.call("POST", "/v1/sessions", body)
        return Session(started["session"]["session_id"], started["session_token"], started["session_jwt"])

    def revoke(self) -> None:
        """Ends all sessions of the user. Afterwards, no verifier may accept them."""
        self.call("POST", "/v1/sessions/revoke", {"user_id": self.user, "confirm": "everywhere"})

    def demote(self, session: Session) -> None:
        change = {"claims": {"role": "guest"}, "apply": "now", "confirm": "everywhere"}
        self.call("PATCH", f"/v1/sessions/{session.session_id}", change)

    def is_active(self, session_id: str) -> bool:
        """What the cluster says, not the application."""
        return bool(self.call("GET", f"/v1/sessions/{session_id}")["session"]["status"] == "active")
