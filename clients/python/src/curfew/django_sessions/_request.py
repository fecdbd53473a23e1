"""Opens and saves a request's session for the middleware, and makes ``request.curfew`` follow Django's login."""

import dataclasses
from collections.abc import Callable
from typing import Any, cast

from asgiref.sync import sync_to_async
from django.conf import settings
from django.contrib import auth
from django.contrib.sessions.backends.base import UpdateError
from django.contrib.sessions.exceptions import SessionInterrupted
from django.http import HttpRequest
from django.utils.asyncio import async_unsafe

from ..errors import Unavailable, settings_error
from ..web import AsyncSession, LoginState
from ..web.data import Changes, DataStore
from ..web.nodes import BlockingNodes, Nodes
from ..web.state import LoggedIn, Login, Unchecked, tracked
from ._record import Record
from ._settings import engine_web
from ._store import Exchange, SessionStore


class EngineState(LoginState):
    """Its identity is Django's login. Only a request without one can use a bearer credential or a rotating session."""

    def __init__(self, request: HttpRequest, state: LoginState) -> None:
        if not isinstance(getattr(request, "session", None), SessionStore):
            raise settings_error("in MIDDLEWARE, put CurfewMiddleware after Django's SessionMiddleware")
        vars(self).update(vars(state))
        self.exchange = Exchange(request, state.request)
        self._other_login, self._is_outage = state.login, isinstance(state.login, Unchecked) and not state.refusal
        self._key = request.session.session_key

    @property
    def store(self) -> Any:
        """Libraries such as allauth replace ``request.session``."""
        return self.exchange.request.session

    @property
    def record(self) -> Record | None:
        return cast("Record | None", vars(self.store).get("record"))

    @property
    def login(self) -> Login:
        return (self.record and self.record.identity) or self._other_login

    @login.setter
    def login(self, login: Login) -> None:
        record = self.record
        session_id = record and record.session["session_id"]
        if not (record and isinstance(login, LoggedIn) and login.token and login.session.session_id == session_id):
            self._other_login = login
        elif login.token == record.token:
            record.identity = login
        else:
            self.store.adopt(dataclasses.replace(record, token=login.token, identity=login))
            self.store.modified = True

    def read(self) -> LoggedIn | None:
        if self.exchange.is_open and not self._is_outage:
            if self.store.has_unsaved_user:
                _save_user(self.store)
            # REST framework's views and the devices page rely on this check instead of Django's.
            if self.store.record and self.store.record.identity:
                engine_web().refuse_cross_site(self.request, is_login=False)
        return super().read()

    def open(self) -> None:
        """Reads the session, and ends a login that Django rejects, as after ``QuerySet.update(is_active=False)``."""
        try:
            record = self.store.record
        except Unavailable as error:
            self._other_login, self._is_outage = Unchecked(error), True
            if engine_web().on_outage == "reject":
                raise
            return
        if record and record.identity:
            from django.contrib.auth.middleware import get_user  # It imports models that other projects may lack.

            self.had_login = True
            if not get_user(self.exchange.request).is_authenticated:
                self.store.flush()

    def close(self, status: int) -> None:
        """Saves before Django's middleware would, so that a failure gets its own status and leaves the cookie alone."""
        exchange, store = self.exchange, self.store
        store.accessed &= not self._is_outage or "record" in vars(store)  # Other middleware would repeat the read.
        try:
            try:
                for kept, (user_id, session_hash) in exchange.kept.items():
                    if kept.get(auth.SESSION_KEY) == user_id and kept.get(auth.HASH_SESSION_KEY) != session_hash:
                        kept.flush()
                if store.modified and status < 500 and not store.is_empty():
                    store.save()
            finally:
                exchange.is_open = False
                for record in exchange.flushed:
                    record.end()
        except Exception as error:
            exchange.request.session = SessionStore(self._key)
            if isinstance(error, UpdateError):
                raise SessionInterrupted(*error.args) from error
            raise


@async_unsafe("the user has changed; call `await request.session.asave()` before you use request.curfew")
def _save_user(store: SessionStore) -> None:
    store.save()


class EngineSession(AsyncSession):
    """Logs in and out through Django."""

    state: Any

    @tracked
    async def login(self, /, user_id: str, **options: Any) -> None:
        self.check_login(user_id, options)
        if options.get("rotation") is None:
            await call_django(self.nodes, self._log_in, user_id, options)
            return
        if self.state.read() and self.state.record and self.state.record.identity:
            await self.logout()
        await super().login(user_id, **options)

    async def end_login(self, refresh_token: str | None = None, revocation: Any = None) -> None:
        await super().end_login(refresh_token, revocation)
        await call_django(self.nodes, auth.logout, self.state.exchange.request)

    def data_store(self) -> DataStore:
        return _EngineData(self.state, self.nodes)

    def _log_in(self, user_id: str, options: dict[str, Any]) -> None:
        request, store = self.state.exchange.request, self.state.store
        if "actor" in options:
            options["actor"] = {"user_id": self.actor or self.state.logged_in().session.user_id, **options["actor"]}
        backend = store.get(auth.BACKEND_SESSION_KEY, settings.AUTHENTICATION_BACKENDS[0])
        key, user = store.session_key, getattr(request, "user", None)
        auth.login(request, auth.get_user_model()._default_manager.get(pk=user_id), backend)
        if not options.pop("remember", True):
            store.set_expiry(0)
        try:
            store.start(options)
        except Exception:  # The response would otherwise save the user without the options, such as the actor.
            request.session, request.user = type(store)(key), user
            raise


class _EngineData(DataStore):
    """Keeps ``request.curfew.data`` in Django's session, even before login."""

    state: Any

    def _owner(self) -> tuple[str, str | None]:
        record = self.state.record
        return super()._owner() if self.state.identity else ("session_token", record and record.token)

    async def _create_owner(self) -> None:
        if self.state.record is None:
            await call_django(self._nodes, self.state.store.cycle_key)
            await call_django(self._nodes, self.state.store.save)

    async def _save(self, changes: Changes, expect: Changes | None = None, *, clear: bool = False) -> bool:
        is_saved = await super()._save(changes, expect, clear=clear)
        if is_saved and self.state.record and self.state.record.identity is self.state.identity:
            self.state.store.note_saved(self.state.record, changes)
        return is_saved


async def call_django(nodes: Nodes, function: Callable[..., object], *arguments: object) -> None:
    """Calls a function that blocks, in a thread if the request runs under asyncio."""
    if isinstance(nodes, BlockingNodes):
        function(*arguments)
    else:
        await sync_to_async(function)(*arguments)
