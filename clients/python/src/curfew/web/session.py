"""The session of a request: what a handler reads, and what it can do."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import time
from datetime import datetime
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, TypedDict, TypeVar

from ..errors import CurfewError, LoginRequired, StepUpRequired, Unavailable
from .identity import REPLACED
from .memory import Refusal, key_of
from .state import LoginState, StepUpNeeded, Visitor

if TYPE_CHECKING:
    from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Mapping

    from .._typing import Unpack
    from ..types import AcrName, ChangeRequest, FactorRequest, SessionAnswer
    from .app import Web
    from .identity import Identity
    from .nodes import Nodes

P = ParamSpec("P")
S = TypeVar("S", bound=Visitor)
T = TypeVar("T")
USER_AGENT_MAX = 512
"""How much of ``User-Agent`` a session remembers, characters."""
RENEW_AFTER = 0.75
"""After which part of its lifetime an open stream renews its JWT. The rest is for nodes that do not answer."""


class LoginOptions(TypedDict, total=False):
    """What else a new session gets; docs/http-api.md explains the members."""

    factors: Iterable[str | FactorRequest]
    """The factors that you have verified, such as ``["pwd"]``."""
    claims: Mapping[str, Any]
    """Claims for each JWT, such as a role."""
    attributes: Mapping[str, Any]
    """Data that the session keeps, beside ``user_agent`` and ``ip_address``."""
    actor: Mapping[str, str]
    """``{"reason": "ticket 4711"}``: the user of the present session acts as this user."""
    audience: list[str]
    ttl_seconds: int
    idle_timeout_seconds: int


def _noted(method: Callable[Concatenate[S, P], Awaitable[T]]) -> Callable[Concatenate[S, P], Coroutine[Any, Any, T]]:
    """Notes the error of a call in :attr:`LoginState.error`."""

    @functools.wraps(method)
    async def call(session: S, /, *arguments: P.args, **options: P.kwargs) -> T:
        try:
            return await method(session, *arguments, **options)
        except CurfewError as error:
            session.state.error = error
            raise

    return call


class AsyncSession(Visitor):
    """The session of a request, for asyncio."""

    def __init__(self, web: Web, state: LoginState, nodes: Nodes) -> None:
        super().__init__(state)
        self.web = web
        self._nodes = nodes

    @_noted
    async def login(self, user_id: str, **options: Unpack[LoginOptions]) -> None:
        """Starts a session, and sets the cookie. Check the password first. An earlier session of this browser ends."""
        if not isinstance(user_id, str) or not user_id:
            raise TypeError("the id of the user must be a text that is not empty; pass str(user.id)")
        self.web.refuse_cross_site(self.state.request)
        self._must_take_cookie()
        members = self._new_session(options)
        earlier = self.state.identity if self.state.by_cookie else None
        if earlier is not None and earlier.token is not None and "actor" not in members:
            await self._nodes.client.revoke(session_token=earlier.token, reason=REPLACED)
            self.web.identifier.memory.refuse(key_of(earlier.token), Refusal("session_revoked", is_over=False))
        answer = await self._nodes.client.start(user_id, **members)
        if "audience" not in members:
            self.web.identifier.check_audience(answer["session"]["audience"])
        self.state.identity = self.web.identifier.fresh(answer["session_token"], answer)
        self.state.by_cookie = True
        self._set_cookie(answer)

    @_noted
    async def logout(self) -> None:
        """Ends this session, and deletes the cookie."""
        identity = self.state.identity
        if identity is not None:
            await self._nodes.client.revoke(session_id=identity.session.session_id, reason="logout")
        self.forget()

    @_noted
    async def logout_everywhere(self, *, keep_this: bool = False) -> None:
        """Ends all sessions of the user, except this one if ``keep_this`` is true."""
        identity = self.state.logged_in()
        user_id, session_id = identity.session.user_id, identity.session.session_id
        if keep_this:
            await self._nodes.client.revoke(user_id=user_id, except_session_id=session_id, reason="logout everywhere")
        else:
            await self._nodes.client.revoke(user_id=user_id, reason="logout everywhere")
            self.forget()

    def require(self, *, acr: AcrName | None = None, max_age_seconds: int | None = None) -> Coroutine[Any, Any, None]:
        """Asks for a login that is strong (``aal2``) or recent enough. Without ``await``, the response is an error.

        Raises:
            StepUpRequired: Have the user verify a factor, then call :meth:`add_factor`.
        """
        self.state.has_skipped_check = True
        return self._require(acr, max_age_seconds)

    @_noted
    async def _require(self, acr: AcrName | None, max_age_seconds: int | None) -> None:
        self.state.has_skipped_check = False
        identity = self.state.logged_in()
        if _meets(identity.session.claims, acr, max_age_seconds):
            return
        if identity.token is None:
            raise StepUpNeeded(acr, max_age_seconds)
        try:  # The session may have a newer factor than its JWT.
            answer = await self._nodes.client.authenticate(
                session_token=identity.token, required_acr=acr, max_factor_age_seconds=max_age_seconds
            )
        except StepUpRequired:
            raise StepUpNeeded(acr, max_age_seconds) from None
        self.state.identity = self.web.identifier.fresh(identity.token, answer)

    @_noted
    async def add_factor(self, method: str) -> None:
        """Records a factor that you have just verified, such as ``otp``. The session gets a new session token."""
        identity = self.state.logged_in()
        self._must_take_cookie()
        answer = await self._nodes.client.change(identity.session.session_id, add_factor={"method": method})
        if "session_token" in answer and self.state.by_cookie:
            self._set_cookie(answer)
        await self._read_again(answer.get("session_token") or identity.token)

    @_noted
    async def change(self, **changes: Unpack[ChangeRequest]) -> None:
        """Changes ``claims`` or ``attributes`` of the session. With ``apply="now"``, its earlier JWTs end at once."""
        identity = self.state.logged_in()
        await self._nodes.client.change(identity.session.session_id, **changes)
        await self._read_again(identity.token)

    async def ended(self) -> None:
        """Waits until the session has ended. Until then, its JWT is renewed."""
        while (identity := self.state.identity) is not None:
            if await self._next_news(identity) == "session_revoked":
                self.state.error = None
                return
            if not await self.goes_on(renew=True):
                return

    async def until_ended(self, parts: AsyncIterable[T]) -> AsyncIterator[T]:
        """Yields the parts of a long response until the session ends."""
        end, rest = asyncio.ensure_future(self.ended()), aiter(parts)
        part = asyncio.ensure_future(_next(rest))
        try:
            while True:
                await asyncio.wait({part, end}, return_when=asyncio.FIRST_COMPLETED)
                if end.done() or not part.result():
                    return
                yield part.result()[0]
                part = asyncio.ensure_future(_next(rest))
        finally:
            part.cancel()
            end.cancel()

    async def goes_on(self, *, renew: bool = False) -> bool:
        """Whether the session is still active. If no node answers, it counts as active until its JWT expires."""
        identity = self.state.identity
        if identity is None:
            return False
        try:
            self.state.identity = await self.web.identifier.again(self._nodes, identity, renew=renew)
        except LoginRequired as error:
            self.state.error = error
            return False
        except Unavailable as error:
            self.state.error = error
            return time.time() < identity.session.expires_at.timestamp()
        self.state.error = None
        return True

    async def _next_news(self, identity: Identity) -> str | None:
        """Waits until the session is revoked (returns the code), or its JWT should be renewed."""
        loop, news = asyncio.get_running_loop(), asyncio.Event()
        codes: list[str] = []

        def tell(code: str) -> None:
            codes.append(code)
            with contextlib.suppress(RuntimeError):  # The event loop has ended.
                loop.call_soon_threadsafe(news.set)

        unwatch = self.web.verifier.watch(identity.session, tell)
        try:
            await asyncio.wait_for(news.wait(), _seconds_to_renewal(identity.session.claims))
        except asyncio.TimeoutError:
            return None
        finally:
            unwatch()
        return codes[0]

    async def _read_again(self, token: str | None) -> None:
        """Gets the JWT that has the change. If no node answers, the next request gets it."""
        if token is not None:
            self.web.identifier.memory.forget(key_of(token))
            with contextlib.suppress(Unavailable):
                answer = await self._nodes.client.authenticate(session_token=token)
                self.state.identity = self.web.identifier.fresh(token, answer)

    @_noted
    async def ask(self, method: str, path: str, body: dict[str, Any] | None = None, *, bearer: str) -> Any:
        """Calls a route of the nodes with the session token of the user."""
        return await self._nodes.client.request(method, path, body, bearer=bearer)

    def forget(self) -> None:
        """Treats the session as ended, and deletes the cookie."""
        identity = self.state.identity
        if identity is not None and identity.token is not None:
            self.web.identifier.memory.refuse(key_of(identity.token), Refusal("session_revoked", is_over=True))
        self.state.identity = None
        if self.state.by_cookie or self.web.cookie.tokens(self.state.request):
            self.state.set_cookie = self.web.cookie.delete(self.state.request)

    def _must_take_cookie(self) -> None:
        if self.state.has_begun:
            raise RuntimeError("the response has begun and takes no cookie; do this before you send anything")

    def _set_cookie(self, answer: SessionAnswer) -> None:
        session = answer["session"]
        seconds = int((_moment(session["expires_at"]) - _moment(session["last_seen_at"])).total_seconds())
        self.state.set_cookie = self.web.cookie.set(self.state.request, answer["session_token"], max(seconds, 1))

    def _new_session(self, options: LoginOptions) -> Any:
        request = self.state.request
        device = {"user_agent": (request.header("user-agent") or "")[:USER_AGENT_MAX], "ip_address": request.client}
        known = {name: value for name, value in device.items() if value}
        members: dict[str, Any] = {**options, "attributes": {**known, **options.get("attributes", {})}}
        members["factors"] = [{"method": it} if isinstance(it, str) else it for it in options.get("factors", ())]
        if "actor" in options:
            members["actor"] = {**options["actor"], "session_token": self.state.logged_in().token}
        return members


async def _next(parts: AsyncIterator[T]) -> list[T]:
    """The next part, or nothing at the end. A task cannot raise ``StopAsyncIteration``."""
    async for part in parts:
        return [part]
    return []


def _meets(claims: dict[str, Any], acr: str | None, max_age_seconds: int | None) -> bool:
    if acr is not None and str(claims.get("acr", "")) < acr:  # aal1 < aal2 < aal3
        return False
    if max_age_seconds is None:
        return True
    return bool(claims.get("amr")) and time.time() - int(claims.get("auth_time", 0)) <= max_age_seconds


def _seconds_to_renewal(claims: dict[str, Any]) -> float:
    start, end = int(claims["iat"]), int(claims["exp"])
    return max(start + (end - start) * RENEW_AFTER - time.time(), 1.0)


def _moment(text: str) -> datetime:
    return datetime.fromisoformat(text.replace("Z", "+00:00"))
