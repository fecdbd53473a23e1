"""The session of a request: what a handler reads, and what it can do.

Internal, except for :class:`AsyncSession`, :class:`LoginOptions`, and :class:`Limits`.
"""

import asyncio
import contextlib
import dataclasses
import functools
import re
import time
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Mapping
from typing import Any, Literal, NoReturn, TypedDict, Unpack

from .._calls import timeout_max
from .._request_scope import RequestScope, within
from ..errors import CurfewError, LoginRequired, RequestRefused, StepUpRequired, Unavailable
from ..settings import settings_error
from ..types import AcrName, ChangeRequest, FactorRequest, SessionAnswer, StartRequest
from ._browser_cookie import new_browser_id
from .abort import end_response, grace_seconds
from .app import Web, cross_site_error
from .calls import TrackedCall
from .cookie import is_session_token
from .cookie_ends import cookie_max_age, lifetime_attributes
from .data import AsyncSessionData, DataStore
from .data._errors import report_large_claims
from .guard import Guard, reject_unknown
from .identity import REPLACED, Identity, belongs_to_other_user
from .memory import Refusal, key_of
from .nodes import Nodes
from .refresh_tokens import DELIVERY_ATTRIBUTE, RefreshTokens, read_refresh_token
from .state import LoginState, SessionAttributes, StepUpNeeded

USER_AGENT_MAX = 512
"""The maximum number of ``User-Agent`` characters stored in a session."""
POLL_SECONDS = 1.0
"""How often an open connection checks for changed claims."""
CONFIRM_SECONDS = 1.0
"""How long after the end of the verifier's lease an open connection waits for a node to confirm its session."""
_LIFETIME_OPTIONS = frozenset({"remember", "ttl_seconds", "idle_timeout_seconds", "rotation"})
"""With any of these, a login's cookie doesn't get the framework's lifetime."""


class LoginOptions(TypedDict, total=False):
    """Options for a new session. See docs/reference/openapi.json for the fields."""

    factors: Iterable[str | FactorRequest]
    """The factors that you have verified, such as ``["pwd"]``."""
    claims: Mapping[str, Any]
    """Claims for each JWT, such as a role."""
    attributes: Mapping[str, Any]
    """Data to store with the session, in addition to ``user_agent`` and ``ip_address``."""
    actor: Mapping[str, str]
    """Makes the current session's user impersonate this user: ``{"reason": "ticket 4711"}``."""
    id_token: str
    """The verified ID token from your identity provider. A logout at the provider then revokes the session."""
    rotation: Literal["cookie", "body"]
    """Enables refresh token rotation. Return ``jwt`` to the client. With ``cookie``, the refresh token is stored in an
    ``HttpOnly`` cookie. With ``body``, you must also return ``refresh_token``.
    """
    remember: bool
    """If false, the browser deletes the cookie when it closes. The session's TTL is unaffected. Default: true."""
    tags: list[str]
    """Names by which you can revoke or change the session later, such as ``["org:acme"]``."""
    ignore_overlap: bool
    """Allows the login even if its user or a tag was revoked during this request, such as by a service it called."""
    audience: list[str]
    ttl_seconds: int
    idle_timeout_seconds: int
    max_age_seconds: int
    sessions_per_user_max: int
    """Lowers the policy's limit on the user's concurrent sessions for this login."""
    sessions_per_user_tag: str
    """One of ``tags``. That limit then counts only the sessions with this tag in this application."""


class Limits(TypedDict, total=False):
    """Lowers a session's limits."""

    idle_timeout_seconds: int
    max_age_seconds: int


_LOGIN_OPTIONS = frozenset({*LoginOptions.__annotations__, *StartRequest.__annotations__})


class AsyncSession(SessionAttributes):
    """A request's session, for asyncio. If a call is not awaited, the request fails with an error."""

    def __init__(self, web: Web, state: LoginState, nodes: Nodes) -> None:
        super().__init__(state)
        self.web = web
        self._nodes = nodes

    @property
    def jwt(self) -> str | None:
        """The current JWT, for calls to other services."""
        identity = self.state.read()
        return self.web.identifier.current_jwt(identity) if identity else None

    @property
    def data(self) -> AsyncSessionData:
        """The values stored with the session, such as a cart. They carry over at login and are deleted at logout."""
        return AsyncSessionData(self.data_store)

    @functools.cached_property
    def data_store(self) -> DataStore:
        """Internal."""
        return DataStore(self.web, self.state, self._nodes)

    @functools.cached_property
    def _refresh_tokens(self) -> RefreshTokens:
        return RefreshTokens(self.web.cookie, self.state)

    @TrackedCall
    async def login(self, user_id: str, **options: Unpack[LoginOptions]) -> None:
        """Creates a session and sets the cookie, revoking this browser's earlier session. Check the password first."""
        self.check_login(user_id, options)
        fields, remember = self._login_fields(options)
        previous_token = None if "actor" in fields else self._previous_token()
        browser = self.web.browser_of(self.state)
        replaced_id = None
        has_only_jwt = self.user_id == user_id and self.actor is None and previous_token is None
        if has_only_jwt and fields.keys().isdisjoint({"actor", "data", "visitor_token"}):
            replaced_id = self.session_id  # A node can't replace a session by its JWT.
            fields |= await self.data_store.copy_for_login()
        # A partitioned refresh cookie applies to one site, but the browser ID applies to all of them.
        mode = options.get("rotation")
        has_browser = mode is None or (mode == "cookie" and not self.state.request.is_third_party_script)
        browser_id = browser.ensure() if has_browser and browser.is_expected else None
        async with self.web.identifier.breaker.guard_write(self._nodes.sleep):
            response = await self._start(user_id, fields, previous_token, browser_id)
        if replaced_id is not None:
            await self._nodes.client.revoke(session_id=replaced_id, reason=REPLACED)
        if previous_token is not None:
            for token in dict.fromkeys((previous_token, *self.state.tokens, *self._refresh_tokens.revocable)):
                if token != previous_token:
                    await self._nodes.client.revoke(session_token=token, reason=REPLACED)
                self.web.identifier.memory.refuse(key_of(token), Refusal("session_revoked", is_replaced=True))
            self._refresh_tokens.clear()
        # These sessions would otherwise become usable again if `domain` were changed back.
        while self.state.retired_tokens:
            await self._nodes.client.revoke(session_token=self.state.retired_tokens.pop(), reason=REPLACED)
        if browser_id is not None:
            browser.match_login(remember=remember)
        self.state.login_changes += 1
        self.state.follows_framework = _LIFETIME_OPTIONS.isdisjoint(options)
        self.state.provisional_token = None
        if "refresh_token" in response:
            if self.state.tokens:
                self.web.delete_cookie(self.state)
            self._refresh_tokens.deliver(response["refresh_token"], response["session"])
            self._set_rotating_identity(self.web.identifier.fresh(None, response))
        else:
            if fields.get("provisional"):
                self.state.identity, self.state.provisional_token = None, response["session_token"]
            else:
                self.state.identity = self.web.identifier.fresh(response["session_token"], response)
            self.state.by_cookie = True
            self.state.end = None
            self._set_cookie(response)
        self.state.on_login()

    def check_login(self, user_id: str, options: Mapping[str, Any]) -> None:
        """Internal. Raises unless the arguments are valid and this request may log in."""
        if not isinstance(user_id, str) or not user_id:
            raise TypeError("the user ID must be a non-empty string; pass str(user.id)")
        reject_unknown("login", options, _LOGIN_OPTIONS)
        self.web.refuse_cross_site(self.state.request)
        self._require_unsent_headers()
        self.state.require_checked_credentials()

    async def start(self, user_id: str, options: Any, previous_token: str | None) -> SessionAnswer:
        """Internal. Creates a session for a framework that sets its own cookie."""
        reject_unknown("login", options, _LOGIN_OPTIONS - {"remember", "rotation"})
        async with self.web.identifier.breaker.guard_write(self._nodes.sleep):
            return await self._start(user_id, self._login_fields(options)[0], previous_token, None)

    async def end_devices(self, selection: dict[str, Any], token: str) -> Any:
        """Internal. Logs out the devices that the user has selected on the devices page."""
        end = functools.partial(self.request_as_user, "POST", "/v1/devices/end", bearer=token)
        if "others" in selection:
            return await self._log_out_others(lambda: end({**selection, "replace_token": True}))
        result = await end(selection)
        if selection.get("session_id") == self.session_id:
            await self.logout()
        return result

    def _previous_token(self) -> str | None:
        identity = self.state.read()
        bearer = self.state.bearer
        if identity is not None and self.state.by_cookie:
            return identity.token
        cookies = (self.state.provisional_token, *self._refresh_tokens.revocable, *self.state.tokens)
        return next(filter(None, cookies), bearer if bearer and is_session_token(bearer) else None)

    async def _start(
        self, user_id: str, fields: Any, previous_token: str | None, browser_id: str | None
    ) -> SessionAnswer:
        """Creates a session that replaces the earlier one, which stays active if the node rejects the request."""
        if previous_token is not None:
            fields["replaces_token"] = previous_token
        if browser_id is not None:
            fields["browser_id"] = browser_id
        elif previous_token is not None and "data" not in fields:
            fields["inherit_data"] = True
        scope = None if fields.pop("ignore_overlap", False) else self.state.request.scope
        try:
            with report_large_claims(fields), within(scope):
                return await self._nodes.client.start(user_id, **fields)
        except RequestRefused as error:
            if match := re.match(r'audience: .* have the audience "(.+)"', str(error)):
                problem = f"sessions of this API key have the audience {match[1]}, and no other"
                raise settings_error(f"{problem}; set CURFEW_AUDIENCE to {match[1]}") from None
            raise

    @TrackedCall
    async def refresh(self, token: str | None = None) -> None:
        """Exchanges a refresh token for a new :attr:`jwt`.

        In cookie mode, omit the token. In body mode, pass the client's token, and also return :attr:`refresh_token`.
        """
        # A refresh changes state even if the application serves it on a GET route.
        self.web.refuse_cross_site(dataclasses.replace(self.state.request, method="POST"), is_login=False)
        self._require_unsent_headers()
        if token is None:
            identity = await self._refresh_from_cookie()
        else:
            identity, response = await self.web.identifier.refresh(self._nodes, read_refresh_token(token))
            self.state.refresh_token = response.get("refresh_token")
        self._set_rotating_identity(identity)

    async def _refresh_from_cookie(self) -> Identity:
        """Never deletes a rejected cookie, because the browser may have received a newer one in the meantime."""
        rejection = LoginRequired("the request has no refresh token; log in first", code="token_missing", status=401)
        for token, name in self._refresh_tokens.found.items():
            try:
                identity, response = await self.web.identifier.refresh(self._nodes, token)
            except LoginRequired as error:
                rejection = error
                continue
            if "refresh_token" in response:
                # Keep the cookie's name, because a leftover token would later look like a stolen copy.
                self._refresh_tokens.set_cookie(name, response["refresh_token"], response["session"])
            return identity
        raise rejection

    def _set_rotating_identity(self, identity: Identity) -> None:
        state = self.state
        state.identity, state.provisional_token = identity, None
        state.by_cookie = False
        state.end = None
        state.has_issued_tokens = True

    @TrackedCall
    async def logout(self, *, refresh_token: str | None = None) -> None:
        """Revokes every session that the request presents, and deletes the cookies.

        If the request has a JWT, a different user's refresh cookie is left alone.
        In body mode, pass the client's ``refresh_token``.
        """
        await self.end_login(None if refresh_token is None else read_refresh_token(refresh_token))
        self.state.on_logout()

    async def end_login(self, refresh_token: str | None = None, revocation: Any = None) -> None:
        """Internal. Applies ``revocation``, if given, and then revokes the request's sessions."""
        state, browser = self.state, self.web.browser_of(self.state)
        state.require_checked_credentials()
        identity = state.read()
        refresh_cookies = self._refresh_tokens.revocable
        cookies = [*filter(None, [state.provisional_token]), *state.tokens, *state.retired_tokens, *refresh_cookies]
        bearers = [refresh_token, state.bearer, state.rejected_bearer]
        is_cross_site = self.web.is_forged(state.request, is_login=False) or not browser.is_usable
        # A client that sends only a bearer credential orders its logins itself.
        is_for_browser = any(cookies) or not (any(bearers) or state.presented_jwt)
        if is_cross_site and is_for_browser and (any(cookies) or browser.found):
            raise cross_site_error()
        jwt = state.presented_jwt
        kept = [token for token in refresh_cookies if jwt and await belongs_to_other_user(self._nodes, token, jwt)]
        is_for_browser = is_for_browser and not is_cross_site and not kept
        # Even with an unused ID, a node finds the browser's other sessions through the presented one.
        browser_id = (browser.id or (new_browser_id() if any(cookies) else None)) if is_for_browser else None
        if revocation is not None:
            await self._nodes.client.revoke(**revocation)
        selections: list[Any] = [{"session_id": identity.session.session_id}] if identity else []
        skipped = (jwt, identity and identity.token, *kept)
        tokens = [token for token in dict.fromkeys((*cookies, *bearers)) if token and token not in skipped]
        selections += [{"session_token": token} for token in tokens]
        await self._revoke(selections, browser_id)
        for token in tokens:
            self.web.identifier.memory.forget(key_of(token))
        if jwt is not None and jwt == state.bearer and (identity is None or identity.jwt != jwt):
            await self._revoke_by_jwt(jwt)
        # The logout now depends on the JWT alone, and an invalid one revokes nothing.
        rejection = state.refused if kept and state.bearer is None else None
        if rejection is not None and rejection.code not in ("session_revoked", "session_expired"):
            raise rejection
        state.retired_tokens, state.rejected_bearer = [], None
        self._refresh_tokens.clear(kept)
        state.login_changes += 1
        self.forget()
        if is_for_browser and browser.is_expected:
            browser.set(new_browser_id())

    async def _revoke(self, selections: list[Any], browser_id: str | None) -> None:
        if browser_id is not None:
            first, *selections = selections or [{}]
            await self._nodes.client.revoke(**first, browser_id=browser_id, reason="logout")
        for selection in selections:
            await self._nodes.client.revoke(**selection, reason="logout")

    async def _revoke_by_jwt(self, jwt: str) -> None:
        try:
            await self._nodes.client.revoke(session_jwt=jwt, reason="logout")
        except RequestRefused as error:
            if error.status != 400:
                raise
            raise LoginRequired("the JWT is not valid; log in again", code="token_invalid", status=401) from None

    @TrackedCall
    async def logout_everywhere(self, *, keep_this: bool = False, confirm: Literal["everywhere"] | None = None) -> None:
        """Revokes all of the user's sessions, or all others with ``keep_this``. An impersonator gets 403.

        The kept session gets a new token, as after :meth:`add_factor`, so copies of its cookie stop working.
        """
        if self.state.provisional_token is not None:  # This user may not have entered a password yet.
            if not keep_this:
                await self.logout()
            raise settings_error("a guessed user cannot log out other devices; name the session's key in user_key")
        identity = self.state.logged_in()
        if self.actor is not None:
            raise RequestRefused(
                "an impersonation session cannot log out the user's devices", code="insufficient_scope", status=403
            )
        revocation: Any = {"user_id": identity.session.user_id, "reason": "logout everywhere", "confirm": confirm}
        if keep_this:
            revocation |= {"except_session_id": identity.session.session_id, "replace_token": True}
            await self._log_out_others(lambda: self._nodes.client.revoke(**revocation))
        else:
            await self.web.identifier.confirm(self._nodes, identity)
            await self.end_login(revocation=revocation)
            self.state.on_logout()

    async def _log_out_others(self, revoke: Callable[[], Awaitable[Any]]) -> Any:
        """Runs a revocation that replaces this session's token, and returns its result without the token."""
        self._require_unsent_headers()
        identity = self.state.logged_in()
        # The check covers all earlier operations, so only a later one can supersede the revocation.
        scope = (self.state.request.scope or RequestScope()).restarted()
        session = (await self.web.identifier.read_latest(self._nodes, identity))["session"]
        try:
            with within(scope):
                result = await revoke()
        except RequestRefused as error:
            await self._raise_if_ended(identity, error)
            raise
        await self._adopt(identity, {**result, "session": session}, needs_jwt=False)
        return {name: value for name, value in result.items() if name not in ("session_token", "refresh_token")}

    def require(
        self, *, acr: AcrName | None = None, max_age_seconds: int | None = None, **unknown: NoReturn
    ) -> Coroutine[Any, Any, None]:
        """Requires a login that is strong (``aal2``) or recent enough.

        Raises:
            StepUpRequired: Have the user verify a factor, then call :meth:`add_factor`.
        """
        return self.check(Guard.of(acr, max_age_seconds, unknown))

    @TrackedCall
    async def check(self, guard: Guard) -> None:
        """Internal. Raises unless the user passes the guard."""
        identity = self.state.logged_in()
        if self.state.end is not None:
            raise self.state.end
        if guard.is_met_by(identity.session.claims, self.web.request_verifier.now):
            return
        acr, max_age_seconds = guard
        if identity.token is None:
            raise StepUpNeeded(acr, max_age_seconds, identity.session.claims)
        try:  # The session may have a newer factor than its JWT.
            response = await self._nodes.client.authenticate(
                session_token=identity.token, required_acr=acr, max_factor_age_seconds=max_age_seconds
            )
        except StepUpRequired:
            raise StepUpNeeded(acr, max_age_seconds, identity.session.claims) from None
        self.state.identity = self.web.identifier.fresh(identity.token, response)

    @TrackedCall
    async def extend(self, seconds: int) -> None:
        """Extends the session and its cookie to this many seconds from now, unless they already last longer."""
        token = self.state.logged_in().token
        if token is None:
            raise LoginRequired("send the session token instead of a JWT", code="token_missing", status=401)
        self._require_unsent_headers()
        response = await self._nodes.client.authenticate(session_token=token, extend_seconds=seconds)
        self.state.identity = self.web.identifier.fresh(token, response)
        if self.state.by_cookie:
            self._set_cookie({**response, "session_token": token})

    @TrackedCall
    async def add_factor(self, method: str) -> None:
        """Records a factor that you have just verified, such as ``otp``. The session's token is replaced."""
        await self.change(add_factor={"method": method})

    @TrackedCall
    async def change(self, **changes: Unpack[ChangeRequest]) -> None:
        """Merges changes into ``claims`` or ``attributes``, or replaces ``tags``. To remove a key, set it to ``None``.

        Any change of claims invalidates the session's earlier JWTs, unless you pass ``apply="next_jwt"``.
        """
        reject_unknown("change", changes, ChangeRequest.__annotations__)
        identity = self.state.logged_in()
        alters_jwt = not changes.keys().isdisjoint({"claims", "tags", "idle_timeout_seconds", "max_age_seconds"})
        if identity.token is None and alters_jwt and not changes.get("add_factor"):
            changes["replaces_jwt"] = identity.jwt
        if changes.get("add_factor"):
            self._require_unsent_headers()
        await self.web.identifier.confirm(self._nodes, identity)
        try:
            with report_large_claims(changes):
                response = await self._nodes.client.change(identity.session.session_id, **changes)
        except RequestRefused as error:
            await self._raise_if_ended(identity, error)
            raise
        await self._adopt(identity, response, needs_jwt=alters_jwt)

    @TrackedCall
    async def switch_to(self, *, tags: list[str], claims: Mapping[str, Any], **limits: Unpack[Limits]) -> None:
        """Replaces all of the session's tags and claims, as when the user switches organizations."""
        reject_unknown("switch_to", limits, Limits.__annotations__)
        await self.change(tags=tags, claims=dict(claims), replace_claims=True, **limits)

    async def _raise_if_ended(self, identity: Identity, error: RequestRefused) -> None:
        """A write to an ended session fails with 409. Checking the credential again yields the usual 401."""
        if error.code != "session_ended":
            return
        try:
            await self.web.identifier.read_latest(self._nodes, identity)
        except LoginRequired as rejection:
            state = self.state
            state.refused = rejection
            if state.by_cookie and Refusal(rejection.code, rejection.is_replaced).is_over:
                self.web.delete_cookie(state)
                state.is_deleting_stale_cookie, state.entered_at = True, time.monotonic()
            raise

    async def _adopt(self, identity: Identity, response: Any, *, needs_jwt: bool) -> None:
        """Switches to the credentials in the response to a write."""
        if "refresh_token" in response:
            await self._adopt_refresh_token(response)
            return
        if "session_jwt" in response:
            self.state.identity = self.web.identifier.fresh(None, response)
            return
        if "session_token" in response and identity.token is not None:
            self.web.identifier.memory.forget(key_of(identity.token))
            self.state.identity = dataclasses.replace(identity, token=response["session_token"])
            if self.state.by_cookie:
                self._set_cookie(response)
        await self._reload_jwt(response.get("session_token") or identity.token, is_required=needs_jwt)

    async def _adopt_refresh_token(self, changed: SessionAnswer) -> None:
        """The old refresh token is now invalid, so the client must get the new one even if no node can issue a JWT."""
        self._refresh_tokens.deliver(changed["refresh_token"], changed["session"])
        with contextlib.suppress(Unavailable):
            identity, response = await self.web.identifier.refresh(self._nodes, changed["refresh_token"])
            if "refresh_token" in response:
                self._refresh_tokens.deliver(response["refresh_token"], response["session"])
            self._set_rotating_identity(identity)

    async def ended(self) -> None:
        """Waits until the session ends or can't be confirmed, keeping its JWT and claims up to date in the meantime."""
        while self.state.has_login and self.state.end is None:
            if (identity := self.state.identity) is None:
                await asyncio.sleep(POLL_SECONDS)
            elif await self._wait_for_revocation(identity) and self.state.identity is identity:
                self.state.end = LoginRequired(
                    "the session has ended; log in again", code="session_revoked", status=401
                )
            async with self._check_lock:
                await self.confirm_active()

    @functools.cached_property
    def _check_lock(self) -> asyncio.Lock:
        return asyncio.Lock()

    async def wait_for_check(self) -> None:
        """Internal. Holds back a connection's next message while :meth:`ended` is waiting for a node."""
        if self.state.has_begun and self._check_lock.locked():
            async with self._check_lock:
                pass

    async def until_ended[T](self, parts: AsyncIterable[T]) -> AsyncIterator[T]:
        """Internal. Yields chunks until the session ends, then closes an event stream or aborts a download."""
        session_end = asyncio.ensure_future(self.wait_until_abort())
        iterator = aiter(parts)
        chunk = asyncio.ensure_future(_next_chunk(iterator))
        try:
            while True:
                await asyncio.wait({chunk, session_end}, return_when=asyncio.FIRST_COMPLETED)
                await self.wait_for_check()
                if session_end.done():
                    session_end.result()
                    end_response(self.state)
                    return
                if not chunk.result():
                    return
                yield chunk.result()[0]
                chunk = asyncio.ensure_future(_next_chunk(iterator))
        finally:
            chunk.cancel()
            session_end.cancel()

    async def wait_until_abort(self) -> None:
        """Internal. Waits until the session ends, plus a grace period for downloads."""
        await self.ended()
        if seconds := grace_seconds(self.state):
            await asyncio.sleep(seconds)

    async def confirm_active(self) -> bool:
        """Internal. Whether the verifier or a node confirms that the session is active."""
        state, identity = self.state, self.state.identity
        if state.end is not None:
            return False
        previous = timeout_max.set(self.web.request_verifier.lease_seconds() + CONFIRM_SECONDS)
        try:
            if identity is not None:
                renewed = await self.web.identifier.revalidate(self._nodes, identity)
                if state.identity is identity and renewed.jwt != identity.jwt:
                    state.identity = renewed
            elif state.provisional_token is not None:
                await self.web.identifier.check_provisional(self._nodes, state.provisional_token)
        except CurfewError as error:
            if state.identity is identity:
                state.end = error
        finally:
            timeout_max.reset(previous)
        return state.has_login and state.end is None

    async def _wait_for_revocation(self, identity: Identity) -> bool:
        """Waits for up to ``POLL_SECONDS`` or until the lease ends, and returns whether the session was revoked."""
        loop = asyncio.get_running_loop()
        wakeup = asyncio.Event()
        codes: list[str] = []

        def on_revocation(code: str) -> None:
            if code == "session_revoked":
                codes.append(code)
                with contextlib.suppress(RuntimeError):  # The event loop is closed.
                    loop.call_soon_threadsafe(wakeup.set)

        unwatch = self.web.request_verifier.watch(identity.session, on_revocation)
        lease_seconds = self.web.request_verifier.lease_seconds()
        timer = loop.call_later(min(POLL_SECONDS, lease_seconds or POLL_SECONDS), wakeup.set)
        try:
            await wakeup.wait()
        finally:
            timer.cancel()
            unwatch()
        return bool(codes)

    async def _reload_jwt(self, token: str | None, *, is_required: bool) -> None:
        """Fetches a JWT that reflects the change. Unless it is required, an outage leaves that to the next request."""
        if token is not None:
            self.web.identifier.memory.forget(key_of(token))
            with contextlib.suppress(*(() if is_required else (Unavailable,))):
                response = await self._nodes.client.authenticate(session_token=token)
                self.state.identity = self.web.identifier.fresh(token, response)

    @property
    def cookie_token(self) -> str | None:
        """Internal. The token of the login in the session cookie."""
        state = self.state
        return (state.identity.token if state.identity else state.provisional_token) if state.by_cookie else None

    async def expire(self) -> None:
        """Internal. Ends a login that has outlived the framework's lifetime, but keeps the browser ID."""
        state = self.state
        session_id = state.stored["session_id"] if state.stored else state.logged_in().session.session_id
        await self._nodes.client.revoke(session_id=session_id, reason="session lifetime exceeded")
        if state.provisional_token is not None:
            self.web.identifier.memory.forget(key_of(state.provisional_token))
        self.forget()
        state.is_deleting_stale_cookie = True
        state.refused = LoginRequired("the session has ended; log in again", code="session_expired", status=401)

    async def abandon_login(self) -> None:
        """Internal. Revokes a new login. If no node responds, it is still unusable, because nobody gets its token."""
        session_id = self.session_id or (self.state.stored["session_id"] if self.state.stored else None)
        self.forget()
        with contextlib.suppress(CurfewError):
            if session_id is not None:
                await self._nodes.client.revoke(session_id=session_id, reason="session data not saved")

    async def set_cookie_lifetime(self, seconds: int | None) -> None:
        """Internal. Changes how long the login's cookie lasts. ``None`` makes it end with the browser."""
        stored, token = self.state.stored, self.cookie_token
        attributes = lifetime_attributes(seconds is not None, seconds)
        if stored and token and not attributes.items() <= stored["attributes"].items():
            if self.state.identity is not None and not self.state.login_changes:
                await self.web.identifier.confirm(self._nodes, self.state.identity)
            response = await self._nodes.client.change(stored["session_id"], attributes=attributes)
            self._set_cookie({**response, "session_token": token})

    async def renew_cookie(self) -> None:
        """Internal. Restarts a persistent cookie's lifetime, unless that could overwrite a newer login's cookie."""
        state, token = self.state, self.cookie_token
        if token not in state.tokens or state.stored is None or (seconds := cookie_max_age(state.stored)) is None:
            return
        with contextlib.suppress(CurfewError):
            if state.identity is None:
                await self.web.identifier.check_provisional(self._nodes, token)
            else:
                await self.web.identifier.by_token(self._nodes, token, touch=False)
            state.renewed_cookie = self.web.cookie.set(state.request, token, seconds, state.tokens[token])

    @TrackedCall
    async def request_as_user(self, method: str, path: str, body: dict[str, Any] | None = None, *, bearer: str) -> Any:
        """Internal. Calls the API with the user's session token."""
        return await self._nodes.client.request(method, path, body, bearer=bearer)

    def forget(self) -> None:
        """Internal. Treats the session as ended, and deletes the cookie."""
        identity = self.state.read()
        if identity is not None:
            self.web.identifier.fallback.record_rejection(identity.jwt, identity.session.session_id, "session_revoked")
        if identity is not None and identity.token is not None:
            self.web.identifier.memory.refuse(key_of(identity.token), Refusal("session_revoked", is_replaced=False))
        self.state.identity = self.state.provisional_token = self.state.stored = None
        self.state.bearer = None
        if self.state.by_cookie or self.state.tokens:
            self.web.delete_cookie(self.state)

    def _require_unsent_headers(self) -> None:
        if self.state.has_begun:
            raise RuntimeError("the response has already started, so the cookie cannot be set; call this earlier")

    def _set_cookie(self, response: SessionAnswer) -> None:
        token = response["session_token"]
        session = self.state.stored = response["session"]
        self.web.identifier.cookie_ends.note(key_of(token), session, is_sent=True)
        self.web.set_cookie(self.state, token, cookie_max_age(session))

    def _login_fields(self, options: LoginOptions) -> tuple[Any, bool]:
        """Also returns whether the cookie outlasts the browser."""
        request = self.state.request
        device = {"user_agent": (request.header("user-agent") or "")[:USER_AGENT_MAX], "ip_address": request.client}
        device_attributes = {name: value for name, value in device.items() if value}
        fields: dict[str, Any] = {**options, "attributes": {**device_attributes, **(options.get("attributes") or {})}}
        defaults = self.web.login_defaults(self.state)
        remember = fields.pop("remember", defaults.pop("remember"))
        cookie_seconds = defaults.pop("cookie_seconds", None)
        fields["attributes"] |= lifetime_attributes(
            remember, cookie_seconds if _LIFETIME_OPTIONS.isdisjoint(options) else None
        )
        if defaults.keys() - fields.keys():
            fields = {**defaults, "cap_lifetimes": True, **fields}
        fields["audience"] = options.get("audience") or [self.web.audience]
        if "factors" in options:
            fields["factors"] = [{"method": each} if isinstance(each, str) else each for each in options["factors"]]
        if (mode := fields.pop("rotation", None)) is not None:
            if mode not in ("cookie", "body"):
                raise ValueError('rotation must be "cookie" or "body"')
            fields["rotation"] = True
            fields["attributes"][DELIVERY_ATTRIBUTE] = mode
        if "actor" in options:
            fields["actor"] = {**options["actor"], "session_token": self.state.logged_in().token}
        return fields, remember


async def _next_chunk[T](parts: AsyncIterator[T]) -> list[T]:
    """Returns a list with the next chunk, if any, because a task cannot raise ``StopAsyncIteration``."""
    async for chunk in parts:
        return [chunk]
    return []
