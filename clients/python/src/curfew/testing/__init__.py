"""Lets you test your application without a cluster or an API key.

While a :class:`StandIn` is active, all middleware, clients, and verifiers in the process use it instead of the nodes.
Guards, cookies, and streams run as in production. With pytest, use the ``curfew`` fixture.

:func:`start_node` starts a real node instead.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal, Self

from .. import _process
from ..client import Client
from ..types import Session
from ..web.cookie import DELIVERY_ATTRIBUTE, STAND_IN_COOKIE, is_refresh_token, is_session_token, lifetime_attributes
from .node import RunningNode, start_node
from .routes import Routes
from .store import Record

__all__ = ["Login", "RunningNode", "StandIn", "install", "start_node"]


class StandIn:
    """A cluster in memory, with the default policy. Each ``with`` block begins without sessions.

    Example:
        >>> with StandIn() as curfew:
        ...     curfew.login("ada", client, claims={"role": "admin"})
        ...     client.get("/account").status_code
        200
    """

    def __init__(self) -> None:
        self._routes = Routes()
        self._previous: _process.FakeCluster | None = None

    def __enter__(self) -> Self:
        self._routes = Routes()
        self._previous, _process.fake_cluster = _process.fake_cluster, self._routes
        return self

    def __exit__(self, *_: object) -> None:
        _process.fake_cluster = self._previous

    def login(
        self,
        user_id: str,
        client: Any = None,
        *,
        claims: Mapping[str, Any] | None = None,
        factors: Iterable[str | Mapping[str, str]] = ("pwd",),
        rotation: Literal["cookie", "body"] | None = None,
        remember: bool = True,
        **members: Any,
    ) -> Login:
        """Creates a session and sets its cookie on a Django, Flask, Starlette, Litestar, or httpx test client.

        ``members`` are the options of :meth:`curfew.Client.start`, such as ``ttl_seconds``. With ``rotation``, the
        cookie only refreshes the session, so send :attr:`Login.headers` with other requests.
        """
        if _process.fake_cluster is not self._routes:
            raise RuntimeError("this StandIn is not active; use it in a `with` block")
        verified = [{"method": factor} if isinstance(factor, str) else dict(factor) for factor in factors]
        members["attributes"] = {**members.get("attributes", {}), **lifetime_attributes(remember)}
        body = {"user_id": user_id, "claims": dict(claims or {}), "factors": verified, **members}
        if rotation:
            body.update(rotation=True, attributes={**members["attributes"], DELIVERY_ATTRIBUTE: rotation})
        with self._routes.store.lock:
            record = self._routes.start_session(body, None)
        if client is not None and rotation != "body":
            _set_cookie(client, record.token)
        return Login(user_id, record.session["session_id"], record, self._routes)

    def revoke(self, user_id: str) -> None:
        """Revokes all sessions of a user."""
        Client().revoke(user_id=user_id)

    def change(self, user_id: str, *, claims: dict[str, Any]) -> None:
        """Changes claims in all sessions of a user, with ``apply="now"``."""
        Client().change_claims(user_id, claims)

    def sessions(self, user_id: str) -> list[Session]:
        """The active sessions of a user, oldest first."""
        store = self._routes.store
        with store.lock:
            return [record.to_json() for record in store.of_user(user_id) if record.is_active]

    @property
    def is_available(self) -> bool:
        """Set to ``False`` to simulate an outage: calls raise ``Unavailable`` immediately, and verifiers are stale."""
        return self._routes.store.feeds.is_available

    @is_available.setter
    def is_available(self, value: bool) -> None:
        self._routes.store.feeds.set_available(value)


@dataclass(frozen=True)
class Login:
    """A session created by a test."""

    user_id: str
    session_id: str
    _record: Record = field(repr=False)
    _routes: Routes = field(repr=False)

    @property
    def session_token(self) -> str:
        """The current session token."""
        return self._record.token

    @property
    def refresh_token(self) -> str | None:
        """The first refresh token, if the session rotates."""
        return self._record.token if self._record.rotation else None

    @property
    def headers(self) -> dict[str, str]:
        """Headers that authenticate a request from any client."""
        return {"Authorization": f"Bearer {self.jwt if self._record.rotation else self.session_token}"}

    @property
    def jwt(self) -> str:
        """A JWT with the current claims, valid for ``CURFEW_AUDIENCE`` and for every verifier in use."""
        return self._routes.store.sign(self._record, None)

    @property
    def is_active(self) -> bool:
        """Whether the session has not ended."""
        return self._record.is_active

    def revoke(self) -> None:
        """Revokes this session."""
        Client().revoke(session_id=self.session_id)


def install() -> StandIn:
    """Activates a fake cluster for the whole process. Call it before importing modules that create a ``Client()``."""
    return StandIn().__enter__()


def _set_cookie(client: Any, token: str) -> None:
    """Sets the session cookie, removing any previous one regardless of its name."""
    if hasattr(client, "base_url"):  # httpx. Its jar adds .local to a host without a dot.
        host = client.base_url.host
        for cookie in [cookie for cookie in client.cookies.jar if _is_token(cookie.value or "")]:
            client.cookies.jar.clear(cookie.domain, cookie.path, cookie.name)
        client.cookies.set(STAND_IN_COOKIE, token, domain=host if "." in host or not host else f"{host}.local")
    elif hasattr(client, "application"):  # Flask
        host = (client.application.config.get("SERVER_NAME") or "localhost").partition(":")[0]
        _drop_tokens(client._cookies or {})
        client.set_cookie(STAND_IN_COOKIE, token, domain=host)
    elif isinstance(getattr(client, "cookies", None), dict):  # Django
        _drop_tokens(client.cookies)
        client.cookies[STAND_IN_COOKIE] = token
    else:
        raise TypeError(f"cannot set a cookie on a {type(client).__name__}; send login(user_id).headers instead")


def _is_token(text: str) -> bool:
    return is_session_token(text) or is_refresh_token(text)


def _drop_tokens(cookies: dict[Any, Any]) -> None:
    for key in [key for key, cookie in cookies.items() if _is_token(cookie.value)]:
        del cookies[key]
