"""Implements ``request.session``. Django's base class runs the asynchronous methods in a thread."""

import contextlib
import functools
import json
import re
import weakref
from collections.abc import Iterator, Mapping
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from asgiref.sync import sync_to_async
from django.conf import settings
from django.contrib.auth import SESSION_KEY, get_user_model
from django.contrib.sessions.backends.base import VALID_KEY_CHARS, CreateError, SessionBase, UpdateError
from django.contrib.sessions.exceptions import SessionInterrupted
from django.http import HttpRequest
from django.utils import timezone
from django.utils.crypto import get_random_string
from django.utils.module_loading import import_string

from ..errors import CurfewError, LoginRequired
from ..types import SessionAnswer
from ..web import AsyncSession, LoginState, WebRequest
from ..web.data import RESERVED_PREFIX, Changes, key_changes, with_changes
from ..web.guard import reject_unknown
from ..web.nodes import run
from ..web.objects.lifetime import RENEW_AFTER
from ..web.objects.values import SessionValues
from ..web.session import LOGIN_OPTIONS
from ..web.state import LoggedIn
from ._keys import key_for, token_for
from ._record import Record, run_write
from ._settings import TEST_ATTRIBUTE, engine_web, is_test_run

EXPIRES_KEY = "curfew:expires"
EXPIRY_KEY = "_session_expiry"
HIJACK_KEY = "hijack_history"
"""The users to whom django-hijack can return. The first is the staff member."""
_OWN_LOGIN_OPTIONS = ("factors", "id_token", "sessions_per_user_max", "sessions_per_user_tag")
"""These describe the user's own login, so an impersonation ignores them."""


@dataclass
class Exchange:
    """A request whose response the middleware has yet to receive."""

    request: HttpRequest
    web_request: WebRequest
    is_open: bool = True
    flushed: list[Record] = field(default_factory=list)
    """The sessions that end with the response, unless they turn out to have started or left an impersonation."""
    kept: dict[SessionStore, tuple[str, str]] = field(default_factory=dict)
    """The user ID and the new session hash for each login that has changed its own password."""


active_exchange: ContextVar[weakref.ref[Exchange] | None] = ContextVar("active_exchange", default=None)
"""The reference is weak, because a thread can inherit it and outlive the request."""


def current_exchange() -> Exchange | None:
    exchange = (reference := active_exchange.get()) and reference()
    return exchange if exchange and exchange.is_open else None


class SessionStore(SessionBase):
    """Stores a session in Curfew. Saving a user creates a login, and flushing or removing the user revokes it."""

    _is_new_key = False

    @functools.cached_property
    def record(self) -> Record | None:
        """Internal. The stored session."""
        exchange = current_exchange()
        # Listing a user's other sessions must not reset their idle timeouts.
        is_other = exchange and not self._exchange and SESSION_KEY in exchange.request.session
        return self._fetch(touch=not (is_other or (exchange and engine_web().is_passive(exchange.web_request))))

    @property
    def _exchange(self) -> Exchange | None:
        exchange = current_exchange()
        return exchange if exchange and exchange.request.session is self else None

    @property
    def _session_cache(self) -> SessionValues:
        return self._values

    @_session_cache.setter
    def _session_cache(self, values: dict[str, Any]) -> None:
        self._values: SessionValues = values if isinstance(values, SessionValues) else self._new_values()
        if self._values is not values:
            self._values.update(values)

    @property
    def has_unsaved_user(self) -> bool:
        """Internal. Whether the user has changed since the session was stored."""
        if not hasattr(self, "_values"):
            return False
        user_id, record = self._user_id(), self.record
        if record is None or user_id is None:
            return user_id != (record and record.session["user_id"])
        staff = (self._values.get(HIJACK_KEY) or [record.owner["user_id"]])[0]
        return (user_id, str(staff)) != (record.session["user_id"], record.owner["user_id"])

    def load(self) -> dict[str, Any]:
        if self.record is None:
            self._session_key = None
        values = self._new_values()
        values.fill(self._stored())
        return values

    def exists(self, session_key: str) -> bool:
        return type(self)(session_key)._fetch(touch=False) is not None

    def create(self) -> None:
        self._get_session(no_load=True)  # type: ignore[attr-defined]
        self.record, self.modified = None, True
        self._change_key()
        self.save()

    def save(self, must_create: bool = False) -> None:
        self._get_session(no_load=must_create)  # type: ignore[attr-defined]
        if must_create and self.record:
            raise CreateError
        if self.session_key and not (self.record or must_create or self._is_new_key):
            raise UpdateError
        if self.has_unsaved_user or self.record is None or self._is_new_key:
            self.start({})
        else:
            with _report_ended(UpdateError):
                self._write(self.record)

    def delete(self, session_key: str | None = None) -> None:
        if session_key not in (None, self.session_key):
            type(self)(session_key).delete()
        elif self.record:
            self.record.end()
            self.record, self._is_new_key = None, False

    def flush(self) -> None:
        self._leave()
        self.clear()

    async def aflush(self) -> None:
        await sync_to_async(self.flush)()

    def cycle_key(self) -> None:
        self.keys()  # Loads the session.
        self.modified = True
        if self.record and self.record.identity:
            with _report_ended(SessionInterrupted):
                self.adopt(self.record.with_new_token(self.record.session))
            return
        self._change_key()
        if not self._exchange:  # A login usually follows, so a request creates the session with its response.
            self.save()

    async def acycle_key(self) -> None:
        await sync_to_async(self.cycle_key)()

    @classmethod
    def clear_expired(cls) -> None:
        """Does nothing, because the nodes remove expired sessions."""

    def adopt(self, record: Record) -> None:
        """Internal. Switches to a new session or token."""
        self.record, self._session_key, self._is_new_key = record, key_for(record.token), False

    def note_saved(self, record: Record, changes: Changes) -> None:
        """Internal. Includes changes that were stored through ``request.curfew.data``."""
        self.keys()  # Loads the session.
        record.entries = with_changes(record.entries, changes)
        for key in changes:
            self._values.pop(key, None)
        self._values.mark_saved(changes)
        self._values.fill(with_changes({}, changes))

    def start(self, options: Mapping[str, Any]) -> None:
        """Internal. Moves the values to a new session. ``options`` take precedence over the callback's."""
        user_id, visitor = self._user_id(), self.record
        if visitor and (visitor.identity or visitor.token == token_for(self.session_key)):
            key = None if visitor.identity else self.session_key
            self._leave(is_immediate=key is not None)
            self._session_key, visitor = key, None
        if self.session_key is None:
            self._change_key()
        token = token_for(self.session_key)
        if token is None:
            raise ValueError("a session key must consist of 20 to 256 lowercase letters and digits")
        options = {**self._login_options(user_id), **options} if user_id else {}
        reject_unknown("login", options, LOGIN_OPTIONS - {"remember", "rotation"})
        actor = options.pop("actor", None)
        owner = str(actor["user_id"]) if actor else user_id
        flushed = self._exchange.flushed if self._exchange and user_id else []
        previous = next((each for each in flushed if each.owner["user_id"] == owner), None)
        if previous and (owner != user_id or "actor" in previous.session) and EXPIRY_KEY in previous.entries:
            # An impersonation has the lifetime of the staff member's login, and so does the return from it.
            self.setdefault(EXPIRY_KEY, self._decode(previous.entries[EXPIRY_KEY]))
        entries: Any = self._values.changes(is_new=True) | {EXPIRES_KEY: str(self._expires_at())}
        fields: Any = {"session_token": token, "data_changes": key_changes(entries, clear=True)}
        if user_id is None:
            response = run_write(engine_web().nodes.client.start(**fields, ttl_seconds=self._age(), cap_lifetimes=True))
            record = Record.of(token, response, entries)
            if visitor:
                visitor.end("new key")
        elif owner != user_id:
            flushed[:] = [each for each in flushed if each is not previous]
            options |= {**fields, "actor": {"reason": actor["reason"]}, "remember": True}
            record = Record.of(token, self._impersonate(user_id, options, previous), entries)
        elif previous and "actor" in previous.session:  # The staff member returns.
            record = previous.with_new_token(previous.owner)
            record.write(entries, clear=True)
        else:
            fields |= {"visitor_token": visitor.token} if visitor else {}
            record = Record.of(token, self._log_in(user_id, options | fields, previous), entries)
        if previous in flushed:
            flushed.remove(previous)
        self.adopt(record)
        self._values.stored = {}
        self._values.mark_saved(entries)

    def _log_in(self, user_id: str, options: dict[str, Any], previous: Record | None) -> SessionAnswer:
        session = _session(self._exchange, previous.identity if previous else None)
        fields = run(session.login_fields(options, {"idle_timeout_seconds": self._age()}))
        if is_test_run():
            fields["attributes"][TEST_ATTRIBUTE] = True
        replaced = previous.token if previous and "actor" not in options else None
        return run_write(session.start(user_id, fields, replaced, None))

    def _impersonate(self, user_id: str, options: dict[str, Any], previous: Record | None) -> SessionAnswer:
        """Without a previous login of the staff member, this fails. If it fails otherwise, that login continues."""
        staff = previous.with_new_token(previous.owner) if previous and "actor" in previous.session else previous
        options = {name: value for name, value in options.items() if name not in _OWN_LOGIN_OPTIONS}
        response = self._log_in(user_id, options, staff)
        if staff:
            staff.write({EXPIRES_KEY: None})  # Django no longer finds the session until the staff member returns.
        return response

    def _login_options(self, user_id: str) -> dict[str, Any]:
        history, callback = self.get(HIJACK_KEY), engine_web().login_options
        options = {"actor": {"user_id": history[0], "reason": "django-hijack"}} if history else {}
        if callback is not None:
            user = get_user_model()._default_manager.get(pk=user_id)
            request = self._exchange.request if self._exchange else HttpRequest()
            if not self._exchange:
                request.session, request.user = self, user
            options |= {name: value for name, value in callback(request, user).items() if value is not None}
        return options

    def _write(self, record: Record) -> None:
        self._values.stored = self._stored()  # Django replaces the values to clear them.
        web, changes = engine_web(), self._values.changes()
        delay, age = self._expires_at() - float(record.entries.get(EXPIRES_KEY, 0)), self._age()
        is_renewed = EXPIRY_KEY in changes or abs(delay) >= age * RENEW_AFTER
        if is_renewed:
            changes[EXPIRES_KEY] = str(self._expires_at())
        if changes:
            record.write(changes)
        if is_renewed and record.identity is None:
            run(web.nodes.client.authenticate(session_token=record.token, extend_seconds=age, cap_lifetimes=True))
        elif is_renewed and delay < 0:  # Services renew the JWT without reading the data.
            session = _session(None, record.identity)
            run(session.change(idle_timeout_seconds=age))
            record.identity = session.state.identity
        self._values.mark_saved(changes)

    def _fetch(self, *, touch: bool) -> Record | None:
        token = token_for(self.session_key)
        record = Record.fetch(token, touch=touch) if token else None
        if record is None or EXPIRES_KEY not in record.entries:
            return None
        if float(record.entries[EXPIRES_KEY]) <= timezone.now().timestamp():
            record.end("session lifetime exceeded")
            return None
        user = record.entries.get(SESSION_KEY)
        return record if (user and str(self._decode(user))) == record.session["user_id"] else None

    def _leave(self, *, is_immediate: bool = False) -> None:
        if self.record and self._exchange and not is_immediate:
            self._exchange.flushed.append(self.record)
        elif self.record:
            self.record.end()
        self.record, self._session_key, self._is_new_key = None, None, False

    def _change_key(self) -> None:
        self._session_key, self._is_new_key = get_random_string(32, VALID_KEY_CHARS), True

    def _new_values(self) -> SessionValues:
        values = SessionValues()
        values.encode, values.decode = self._encode, self._decode
        return values

    def _user_id(self) -> str | None:
        user_id = self._values.get(SESSION_KEY)
        return None if user_id is None else str(user_id)

    def _age(self) -> int:
        return max(self.get_expiry_age(), 1)

    def _expires_at(self) -> float:
        return self.get_expiry_date().timestamp()

    def _stored(self) -> dict[str, str]:
        entries = self.record.entries if self.record else {}
        return {key: text for key, text in entries.items() if not key.startswith(RESERVED_PREFIX)}

    def _encode(self, value: object) -> str:
        return str(self.serializer().dumps(value), "latin-1")

    def _decode(self, text: str) -> Any:
        escaped = re.sub("[^\0-\xff]", lambda match: json.dumps(match[0])[1:-1], text)  # `data` doesn't escape these.
        return self.serializer().loads(escaped.encode("latin-1"))


def _session(exchange: Exchange | None, identity: LoggedIn | None) -> AsyncSession:
    request = exchange.web_request if exchange else WebRequest("GET", "", "", "", None, lambda _: None)
    return AsyncSession(engine_web(), LoginState(request, engine_web(), identity), engine_web().nodes)


def is_engine_active() -> bool:
    """Also true for an engine that subclasses this one."""
    return issubclass(import_string(f"{settings.SESSION_ENGINE}.SessionStore"), SessionStore)


@contextlib.contextmanager
def _report_ended(error_class: type[Exception]) -> Iterator[None]:
    try:
        yield
    except CurfewError as error:
        if isinstance(error, LoginRequired) or error.code == "session_ended":
            raise error_class("the session ended before the request completed") from error
        raise
