"""The session of a request: what a handler reads, and what it can do.

Internal, except for :class:`AsyncSession`, :class:`Session`, :class:`LoginOptions`, and :class:`Limits`.
"""

import base64
import contextlib
import dataclasses
import functools
import re
import warnings
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, Literal, TypedDict, Unpack

from .._request_scope import within
from ..errors import CurfewError, EndReason, LoginRequired, RequestRefused, StepUpRequired, Unavailable, settings_error
from ..types import ChangeRequest, DataChanges, FactorRequest, SessionAnswer, StartRequest
from ..verified import peek_claims
from ..verifier import decode_unverified
from .app import Web
from .cookie import DELIVERY_ATTRIBUTE, is_refresh_token, is_session_token, lifetime_attributes, new_browser_id
from .data import AsyncSessionData, DataStore, SessionData, data_error, encode_value
from .guard import Guard, GuardOptions, reject_unknown
from .identity import OUTDATED, REPLACED, is_over, token_error
from .memory import Lifetime
from .nodes import Nodes, Steps, run
from .responses import SUPERSEDED_DETAIL, StepUpNeeded, cross_site_error
from .state import Anonymous, LoggedIn, LoginState, Provisional, Unchecked, blocking, login_required, tracked
from .streams import Watch

USER_AGENT_MAX = 512
"""The maximum number of ``User-Agent`` characters stored in a session."""
_LIFETIME_OPTIONS = frozenset({"remember", "ttl_seconds", "idle_timeout_seconds", "rotation", "actor"})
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
    data_changes: DataChanges
    """Values that no request sees the login without, as JSON text: ``{"set": {"needs_code": "true"}}``."""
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


LOGIN_OPTIONS = frozenset({*LoginOptions.__annotations__, *StartRequest.__annotations__})


class SessionAttributes:
    """A session's read-only attributes. Each is ``None`` if nobody is logged in."""

    def __init__(self, web: Web, state: LoginState) -> None:
        self.web, self.state = web, state

    def __bool__(self) -> bool:
        """Always true, so it cannot be used as a guard. Warns if nobody is logged in."""
        if self.user_id is None:
            warnings.warn("this session is truthy, but nobody is logged in; check its user_id", stacklevel=2)
        return True

    @property
    def user_id(self) -> str | None:
        """The user ID."""
        return identity.session.user_id if (identity := self.state.read()) else None

    @property
    def session_id(self) -> str | None:
        """The session ID."""
        return identity.session.session_id if (identity := self.state.expose()) else None

    @property
    def claims(self) -> dict[str, Any] | None:
        """All claims of the JWT."""
        return identity.session.claims if (identity := self.state.expose()) else None

    @property
    def jwt(self) -> str | None:
        """The current JWT, for calls to other services."""
        return self.web.identifier.current_jwt(identity) if (identity := self.state.expose()) else None

    @property
    def session_token(self) -> str | None:
        """The session token, for clients that keep no cookies. It is a secret: do not log it."""
        return identity.token if (identity := self.state.expose()) else None

    @property
    def refresh_token(self) -> str | None:
        """In body mode, the refresh token that ``login``, ``refresh``, or ``add_factor`` has just issued.

        It is ``None`` if the client must keep its current token, and always in cookie mode. Do not log it.
        """
        return self.state.cookies.refresh_token

    @property
    def actor(self) -> str | None:
        """The staff member who is impersonating the user."""
        act = (self.claims or {}).get("act")
        return str(act["sub"]) if isinstance(act, dict) and "sub" in act else None

    @property
    def is_unavailable(self) -> bool:
        """Whether ``user_id`` is ``None`` because no node could check the session. See the ``on_outage`` setting."""
        return self.state.read() is None and isinstance(self.state.login, Unchecked)

    @property
    def end_reason(self) -> EndReason | None:
        """Why the request's credential was rejected or its stream ended, for your log. Otherwise ``None``."""
        error = self.state.end or self.state.refused
        return None if error is None or error.code == "token_missing" else error.end_reason or EndReason(error.code)


class AsyncSession(SessionAttributes, Watch):
    """A request's session, for asyncio. If a call is not awaited, the request fails with an error."""

    def __init__(self, web: Web, state: LoginState, nodes: Nodes) -> None:
        self.web, self.state, self.nodes = web, state, nodes

    @property
    def data(self) -> AsyncSessionData:
        """The values stored with the session, such as a cart. They carry over at login and are deleted at logout."""
        return AsyncSessionData(self.data_store())

    def data_store(self) -> DataStore:
        """Internal. Returns the access to the stored text of the values."""
        return DataStore(self.state, self.nodes)

    @tracked
    async def login(self, user_id: str, **options: Unpack[LoginOptions]) -> None:
        """Creates a session and sets the cookie, revoking this browser's earlier session. Check the password first."""
        self.check_login(user_id, options)
        state, cookies, identifier = self.state, self.state.cookies, self.web.identifier
        fields = await self.login_fields(options, state.framework.login_defaults(user_id, options))
        identity, presented = state.read(), [*cookies.revocable_refresh_tokens, *cookies.tokens]
        candidates = (state.by_cookie and state.cookie_token, *presented, identity and identity.token)
        previous = None if "actor" in fields else next((token for token in candidates if isinstance(token, str)), None)
        replaced: list[Any] = [{"session_token": token} for token in presented if previous not in (None, token)]
        has_only_jwt = self.user_id == user_id and self.actor is None and previous is None
        if has_only_jwt and fields.keys().isdisjoint({"actor", "data", "visitor_token"}):
            replaced.append({"session_id": self.session_id})  # A node can't replace a session by its JWT.
            fields |= await self._copy_data()
        # A partitioned refresh cookie applies to one site, but the browser ID applies to all of them.
        mode, remember = options.get("rotation"), fields["attributes"].get("cookie_lifetime") != "browser"
        has_browser = mode is None or (mode == "cookie" and not state.request.is_third_party_script)
        browser_id = cookies.ensure_browser_id() if has_browser and cookies.expects_browser_id else None
        response = await self.start(user_id, fields, previous, browser_id)
        # The retired sessions would otherwise become usable again if `domain` were changed back.
        for selection in (*replaced, *({"session_token": token} for token in cookies.retired_tokens)):
            await self.nodes.client.revoke(**selection, reason=REPLACED)
        if previous is not None:
            for token in (previous, *presented):
                identifier.memory.set(token, token_error("session_revoked", is_replaced=True))
            cookies.clear_refresh_tokens()
        if browser_id is not None:
            cookies.match_login(remember=remember)
        state.login_changes += 1
        state.bearer, state.end, cookies.retired_tokens = None if state.refused else state.bearer, None, []
        if "refresh_token" in response:
            if cookies.tokens:
                cookies.delete_session()
            cookies.deliver_refresh_token(response["refresh_token"], response["session"])
            state.login = identifier.fresh(None, response)
        else:
            self._enter_session(user_id, options, fields, response)
        state.framework.on_login(has_own_lifetime=not _LIFETIME_OPTIONS.isdisjoint(options))

    def _enter_session(self, user_id: str, options: Mapping[str, Any], fields: Any, response: SessionAnswer) -> None:
        state, token, is_guessed = self.state, response["session_token"], fields.get("provisional")
        state.login = Provisional(token, user_id) if is_guessed else self.web.identifier.fresh(token, response)
        self.set_cookie(token, response)

        async def repeat(nodes: Nodes, changes: Any) -> None:
            again = {name: value for name, value in fields.items() if name != "data"} | {"data_changes": changes}
            started = await AsyncSession(self.web, state, nodes).start(user_id, again, token, fields.get("browser_id"))
            self._enter_session(user_id, options, fields, started)

        is_repeatable = options.keys().isdisjoint({"actor", "ignore_overlap", "session_token", "visitor_token"})
        state.repeat_login = (state.request.scope.write_count, repeat) if is_repeatable else None

    def check_login(self, user_id: str, options: Mapping[str, Any]) -> None:
        """Internal. Raises unless the arguments are valid and this request may log in."""
        if not isinstance(user_id, str) or not user_id:
            raise TypeError("the user ID must be a non-empty string; pass str(user.id)")
        reject_unknown("login", options, LOGIN_OPTIONS)
        self.web.refuse_cross_site(self.state.request)
        self._require_unsent_headers()
        self.state.require_checked_credentials()

    async def login_fields(self, options: Mapping[str, Any], defaults: dict[str, Any]) -> dict[str, Any]:
        """Internal. Returns a login's request. Of the middleware's and the framework's limits, the lower applies."""
        request, web = self.state.request, self.web
        defaults |= {name: min(seconds, defaults.get(name, seconds)) for name, seconds in web.limits.items()}
        fields = {"remember": web.cookie.remember is not False, **defaults, **options}
        if (defaults.keys() & {"ttl_seconds", "idle_timeout_seconds"}) - options.keys():
            fields.setdefault("cap_lifetimes", True)
        remember, seconds = fields.pop("remember"), fields.pop("cookie_seconds", None)
        lifetime = lifetime_attributes(remember, seconds if _LIFETIME_OPTIONS.isdisjoint(options) else None)
        if "actor" in options:
            staff = self.state.logged_in()
            fields["actor"] = {**options["actor"], "session_token": staff.token}
            if "remember" not in options:  # A derived session's cookie must not outlast the one that it replaces.
                attributes = (await web.identifier.read_latest(self.nodes, staff))["session"]["attributes"]
                lifetime = {name: value for name, value in attributes.items() if name == "cookie_lifetime"}
        device = {"user_agent": (request.header("user-agent") or "")[:USER_AGENT_MAX], "ip_address": request.client}
        fields["attributes"] = {name: value for name, value in device.items() if value}
        fields["attributes"] |= {**(options.get("attributes") or {}), **lifetime}
        fields["audience"] = options.get("audience") or [web.audience]
        if "factors" in options:
            fields["factors"] = [{"method": each} if isinstance(each, str) else each for each in options["factors"]]
        if (mode := fields.pop("rotation", None)) is not None:
            if mode not in ("cookie", "body"):
                raise ValueError('rotation must be "cookie" or "body"')
            fields["rotation"], fields["attributes"][DELIVERY_ATTRIBUTE] = True, mode
        return fields

    async def start(self, user_id: str, fields: Any, previous: str | None, browser_id: str | None) -> SessionAnswer:
        """Internal. Creates a session that replaces the earlier one, which stays active if the node rejects it."""
        if previous is not None:
            fields["replaces_token"] = previous
        if browser_id is not None:
            fields["browser_id"] = browser_id
        elif previous is not None and "data" not in fields:
            fields["inherit_data"] = True
        scope = self.state.request.scope
        if fields.pop("ignore_overlap", False):
            scope = scope.restarted(is_ordered=False)
        elif self.state.user_id == user_id and not (self.state.login_changes or scope.has_revoked):
            await self._refuse_revival(self.state.login)
        try:
            with within(scope):
                return await self.nodes.write(self.nodes.client.start(user_id, **fields))
        except RequestRefused as error:
            if match := re.match(r'audience: .* have the audience "(.+)"', str(error)):
                problem = f"sessions of this API key have the audience {match[1]}, and no other"
                raise settings_error(f"{problem}; set CURFEW_AUDIENCE to {match[1]}") from None
            raise _name_large_field(error, fields) from None

    async def _refuse_revival(self, login: Any) -> None:
        """Keeps a slow request from restoring its own login after someone else has revoked that one session."""
        try:
            await self.web.identifier.read_latest(self.nodes, login)
        except CurfewError as error:
            if isinstance(error, Unavailable):
                raise
            if error.code == "session_revoked" and not error.is_replaced:
                is_logout = error.end_reason is not None and error.end_reason.reason == "logout"
                code = "browser_logged_out" if is_logout else "request_superseded"
                raise RequestRefused(SUPERSEDED_DETAIL, code=code, status=409) from None

    async def _copy_data(self) -> dict[str, str]:
        """Returns the login field for data that a node can't find, because the request has only a JWT."""
        try:
            return {"data": base64.b64encode(encode_value(await self.data_store().read()).encode()).decode()}
        except CurfewError as error:
            if isinstance(error, Unavailable):
                raise
            return {}  # A login requires neither a valid earlier session nor readable data.

    @tracked
    async def refresh(self, token: str | None = None) -> None:
        """Exchanges a refresh token for a new :attr:`jwt`.

        In cookie mode, omit the token. In body mode, pass the client's token, and also return :attr:`refresh_token`.
        """
        # A refresh changes state even if the application serves it on a GET route.
        self.web.refuse_cross_site(dataclasses.replace(self.state.request, method="POST"), is_login=False)
        self._require_unsent_headers()
        cookies, rejection = self.state.cookies, login_required("the request has no refresh token; log in first")
        for each, name in (cookies.refresh_tokens if token is None else {_check_refresh_token(token): ""}).items():
            try:
                self.state.login, response = await self.web.identifier.refresh(self.nodes, each)
            except LoginRequired as error:  # The cookie stays, because the browser may have received a newer one.
                rejection = error
                continue
            self.state.end, cookies.has_issued_tokens = None, True
            if token is not None:
                cookies.refresh_token = response.get("refresh_token")
            elif "refresh_token" in response:  # Under another name, the old token would later look like a stolen copy.
                cookies.set_refresh(name, response["refresh_token"], response["session"])
            return
        raise rejection

    @tracked
    async def logout(self, *, refresh_token: str | None = None) -> None:
        """Revokes every session that the request presents, and deletes the cookies.

        If the request has a JWT, a different user's refresh cookie is left alone.
        In body mode, pass the client's ``refresh_token``.
        """
        await self.end_login(None if refresh_token is None else _check_refresh_token(refresh_token))
        self.state.framework.on_logout()

    async def end_login(self, refresh_token: str | None = None, revocation: Any = None) -> None:
        """Internal. Applies ``revocation``, if given, and then revokes the request's sessions."""
        state, cookies, bearer = self.state, self.state.cookies, self.state.bearer
        state.require_checked_credentials()
        identity, refresh_cookies = state.read(), cookies.revocable_refresh_tokens
        presented = [*filter(None, [state.cookie_token]), *cookies.tokens, *cookies.retired_tokens, *refresh_cookies]
        is_cross_site = self.web.is_forgeable(state.request) or not cookies.may_use_browser_id
        # A client that sends only a bearer credential orders its logins itself.
        is_for_browser = bool(presented) or not (refresh_token or bearer)
        if is_cross_site and is_for_browser and (presented or cookies.browser_ids):
            raise cross_site_error()
        jwt = None if bearer is None or is_session_token(bearer) else bearer
        kept = [token for token in refresh_cookies if jwt and await self._belongs_to_other_user(token, jwt)]
        is_for_browser = is_for_browser and not is_cross_site and not kept
        skipped = (None, jwt, identity and identity.token, *kept)
        tokens: Any = [token for token in dict.fromkeys((*presented, refresh_token, bearer)) if token not in skipped]
        selections: list[Any] = [{"session_id": identity.session.session_id}] if identity else []
        selections += [{"session_token": token} for token in tokens]
        if is_for_browser and (cookies.browser_id or presented):
            # Even with an unused ID, a node finds the browser's other sessions through the presented one.
            selections[:1] = [{**next(iter(selections), {}), "browser_id": cookies.browser_id or new_browser_id()}]
        for selection in (*filter(None, [revocation]), *selections):
            await self.nodes.client.revoke(**{"reason": "logout", **selection})
        for token in tokens:
            self.web.identifier.memory.set(token, None)
        rejection = state.refused
        if jwt and (rejection.code in OUTDATED if rejection else decode_unverified(jwt).session_id != self.session_id):
            await self._revoke_by_jwt(jwt)
        elif kept and rejection and rejection.code not in ("session_revoked", "session_expired"):
            raise rejection  # The logout now depends on the JWT alone, and an invalid one revokes nothing.
        cookies.retired_tokens = []
        cookies.clear_refresh_tokens(kept)
        state.login_changes += 1
        self.forget()
        if is_for_browser and cookies.expects_browser_id:
            cookies.set_browser_id(new_browser_id())

    async def _belongs_to_other_user(self, token: str, jwt: str) -> bool:
        """Whether the refresh token has an active session whose user isn't the one that the unverified JWT names."""
        with contextlib.suppress(LoginRequired):
            try:
                session = await self.nodes.client.request("POST", "/v1/sessions/explain", {"session_token": token})
            except CurfewError as error:
                if error.status != 404 and error.code != "insufficient_scope":
                    raise
                # The node may lag, or the API key may lack `sessions:read`. Discarding the token's successor is safe.
                session = (await self.nodes.client.refresh(token))["session"]
            return bool(session["status"] == "active" and session["user_id"] != decode_unverified(jwt).user_id)
        return False

    async def _revoke_by_jwt(self, jwt: str) -> None:
        try:
            await self.nodes.client.revoke(session_jwt=jwt, reason="logout")
        except RequestRefused as error:
            invalid = login_required("the JWT is not valid; log in again", "token_invalid")
            raise invalid if error.status == 400 else error from None

    def forget(self, *, is_stale: bool = False) -> None:
        """Internal. Treats the session as ended, and deletes the cookie."""
        state, identifier = self.state, self.web.identifier
        if (identity := state.read()) is not None:
            identifier.record_rejection(identity.jwt, "session_revoked")
        if state.login.token is not None:
            identifier.memory.set(state.login.token, token_error("session_revoked", is_replaced=False))
        if state.cookie_token or state.cookies.tokens:
            state.cookies.delete_session(is_stale=is_stale)
        state.login, state.bearer, state.lifetime = Anonymous(), None, None

    @tracked
    async def logout_everywhere(self, *, keep_this: bool = False, confirm: Literal["everywhere"] | None = None) -> None:
        """Revokes all of the user's sessions, or all others with ``keep_this``. An impersonator gets 403.

        The kept session gets a new token, as after :meth:`add_factor`, so copies of its cookie stop working.
        """
        if isinstance(self.state.login, Provisional):  # This user may not have entered a password yet.
            if not keep_this:
                await self.logout()
            raise settings_error("a guessed user cannot log out other devices; name the session's key in user_key")
        identity = self.state.logged_in()
        if self.actor is not None:
            message = "an impersonation session cannot log out the user's devices"
            raise RequestRefused(message, code="insufficient_scope", status=403)
        revocation: Any = {"user_id": identity.session.user_id, "reason": "logout everywhere", "confirm": confirm}
        if keep_this:
            revocation |= {"except_session_id": identity.session.session_id, "replace_token": True}
            await self.log_out_others(lambda: self.nodes.client.revoke(**revocation))
        else:
            await self.web.identifier.confirm(self.nodes, identity)
            await self.end_login(revocation=revocation)
            self.state.framework.on_logout()

    async def log_out_others(self, revoke: Callable[[], Awaitable[Any]]) -> Any:
        """Internal. Runs a revocation that replaces this session's token, and returns its result without the token."""
        self._require_unsent_headers()
        # The check covers all earlier operations, so only a later one can supersede the revocation.
        identity, scope = self.state.logged_in(), self.state.request.scope.restarted()
        session = (await self.web.identifier.read_latest(self.nodes, identity))["session"]
        with within(scope):
            result = await self._write(identity, revoke())
        await self._adopt(identity, {**result, "session": session}, needs_jwt=False)
        return {name: value for name, value in result.items() if name not in ("session_token", "refresh_token")}

    def require(self, /, **options: Unpack[GuardOptions]) -> Steps[None]:
        """Requires a login that is strong (``aal2``) or recent enough.

        Raises:
            StepUpRequired: Have the user verify a factor, then call :meth:`add_factor`.
        """
        return self.check(Guard.of(**options))

    @tracked
    async def check(self, guard: Guard) -> None:
        """Internal. Raises unless the user passes the guard."""
        identity = self.state.logged_in()
        if self.state.end is not None:
            raise self.state.end
        if guard.is_met_by(peek_claims(identity.session), self.web.request_verifier.now):
            return
        if (token := identity.token) is not None:
            with contextlib.suppress(StepUpRequired):  # The session may have a newer factor than its JWT.
                await self._reload(token, required_acr=guard.acr, max_factor_age_seconds=guard.max_age_seconds)
                return
        raise StepUpNeeded(*guard, identity.session.claims)

    @tracked
    async def extend(self, seconds: int) -> None:
        """Extends the session and its cookie to this many seconds from now, unless they already last longer."""
        token = self.require_token()
        self._require_unsent_headers()
        response = await self._reload(token, extend_seconds=seconds)
        if self.state.by_cookie:
            self.set_cookie(token, response)

    @tracked
    async def add_factor(self, method: str) -> None:
        """Records a factor that you have just verified, such as ``otp``. The session's token is replaced."""
        await self.change(add_factor={"method": method})

    @tracked
    async def change(self, **changes: Unpack[ChangeRequest]) -> None:
        """Merges changes into ``claims`` or ``attributes``, or replaces ``tags``. To remove a key, set it to ``None``.

        Any change of claims invalidates the session's earlier JWTs, unless you pass ``apply="next_jwt"``.
        """
        reject_unknown("change", changes, ChangeRequest.__annotations__)
        identity = self.state.logged_in()
        alters_jwt = not changes.keys().isdisjoint({"claims", "tags", "idle_timeout_seconds", "max_age_seconds"})
        if changes.get("add_factor"):
            self._require_unsent_headers()
        elif identity.token is None and alters_jwt:
            changes["replaces_jwt"] = identity.jwt
        await self.web.identifier.confirm(self.nodes, identity)
        call = self.nodes.client.change(identity.session.session_id, **changes)
        await self._adopt(identity, await self._write(identity, call, changes), needs_jwt=alters_jwt)

    @tracked
    async def switch_to(self, *, tags: list[str], claims: Mapping[str, Any], **limits: Unpack[Limits]) -> None:
        """Replaces all of the session's tags and claims, as when the user switches organizations."""
        reject_unknown("switch_to", limits, Limits.__annotations__)
        await self.change(tags=tags, claims=dict(claims), replace_claims=True, **limits)

    async def _write(self, identity: LoggedIn, call: Awaitable[Any], fields: Any = ()) -> Any:
        """A write to an ended session fails with 409. Checking the credential again yields the usual 401."""
        try:
            return await call
        except RequestRefused as error:
            refusal = _name_large_field(error, fields)
        try:
            if refusal.code == "session_ended":
                await self.web.identifier.read_latest(self.nodes, identity)
        except LoginRequired as rejection:
            if self.state.by_cookie and is_over(rejection):
                self.state.cookies.delete_session(is_stale=True)
            self.state.end = rejection
            raise
        raise refusal

    async def _adopt(self, identity: LoggedIn, response: Any, *, needs_jwt: bool) -> None:
        """Switches to the credentials in the response to a write, and fetches a JWT that reflects it.

        The old credential may now be invalid, so the client gets the new one even if no node can issue a JWT.
        """
        state, identifier, token = self.state, self.web.identifier, identity.token
        if "refresh_token" in response:
            state.cookies.deliver_refresh_token(response["refresh_token"], response["session"])
            with contextlib.suppress(Unavailable):
                state.login, response = await identifier.refresh(self.nodes, response["refresh_token"])
                if "refresh_token" in response:
                    state.cookies.deliver_refresh_token(response["refresh_token"], response["session"])
            return
        if "session_jwt" in response:
            state.login = identifier.fresh(None, response)
            return
        if token is not None:
            identifier.memory.set(token, None)
            if "session_token" in response:
                if state.by_cookie:
                    self.set_cookie(response["session_token"], response)
                state.login = LoggedIn(identity.session, identity.jwt, response["session_token"])
        if token := response.get("session_token", token):
            with contextlib.suppress(*(() if needs_jwt else (Unavailable,))):
                await self._reload(token)

    async def _reload(self, token: str, **fields: Any) -> SessionAnswer:
        response = await self.nodes.client.authenticate(session_token=token, **fields)
        self.state.login = self.web.identifier.fresh(token, response)
        return response

    def require_token(self) -> str:
        """Internal. Returns the user's session token."""
        if (token := self.state.logged_in().token) is None:
            raise login_required("send the session token instead of a JWT")
        return token

    def set_cookie(self, token: str, response: SessionAnswer) -> None:
        """Internal. Stores the token of a session in the cookie."""
        state = self.state
        state.cookie_token, state.lifetime = token, Lifetime.of(response["session"])
        state.cookies.set_session(token, state.lifetime.max_age)

    def _require_unsent_headers(self) -> None:
        if self.state.has_begun:
            raise RuntimeError("the response has already started, so the cookie cannot be set; call this earlier")


class Session(SessionAttributes):
    """The session of a request, for threads. :class:`AsyncSession` is the same for asyncio."""

    @functools.cached_property
    def coroutines(self) -> AsyncSession:
        """Internal. The same session, with coroutines that block."""
        return AsyncSession(self.web, self.state, self.web.nodes)

    @property
    def data(self) -> SessionData:
        """The values stored with the session, such as a cart. They carry over at login and are deleted at logout."""
        return SessionData(self.coroutines.data)

    @property
    def ended(self) -> bool:
        """Whether the session has ended or can't be confirmed. Check this before each chunk of a streaming response."""
        return not run(self.coroutines.confirm_active())

    login = blocking(AsyncSession.login)
    refresh = blocking(AsyncSession.refresh)
    logout = blocking(AsyncSession.logout)
    logout_everywhere = blocking(AsyncSession.logout_everywhere)
    require = blocking(AsyncSession.require)
    extend = blocking(AsyncSession.extend)
    add_factor = blocking(AsyncSession.add_factor)
    change = blocking(AsyncSession.change)
    switch_to = blocking(AsyncSession.switch_to)


def _check_refresh_token(value: object) -> str:
    """Validates a token from a request body, which can contain any JSON value."""
    if not is_refresh_token(value):
        raise login_required("the refresh token is malformed; log in again", "token_invalid")
    return value


def _name_large_field(error: RequestRefused, fields: Mapping[str, object]) -> CurfewError:
    """A node rejects an oversized body without reading it, so it can't name the field."""
    largest = max(fields, key=lambda name: len(str(fields[name])), default="") if error.code == "body_too_large" else ""
    if largest == "claims":
        message = "the claims are too large"
        return RequestRefused(message, code="claims_too_large", status=400, request_id=error.request_id)
    return data_error(error) if largest == "data_changes" else error
