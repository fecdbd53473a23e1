"""Implements ``request.session``. Django's base class runs the asynchronous methods in a thread."""

import contextlib
import functools
import json
import re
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
from ..web import AsyncSession, LoginState, WebRequest
from ..web.data._entries import encode_entries
from ..web.data._errors import report_data_errors
from ..web.data._lifetime import RENEW_AFTER, RESERVED_PREFIX
from ..web.data._values import SessionValues
from ..web.nodes import run
from ._keys import key_for, token_for
from ._record import Record
from ._settings import engine_web

EXPIRES_KEY = "curfew:expires"
HIJACK_KEY = "hijack_history"
"""The users to whom django-hijack can return. The first is the staff member."""
_NO_REQUEST = WebRequest("GET", "", "", "", None, lambda _: None)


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


active_exchange: ContextVar[Exchange | None] = ContextVar("active_exchange", default=None)


def current_exchange() -> Exchange | None:
    exchange = active_exchange.get()
    return exchange if exchange and exchange.is_open else None


class SessionStore(SessionBase):
    """Stores a session in Curfew. Saving a user creates a login, and flushing or removing the user revokes it."""

    def __init__(self, session_key: str | None = None) -> None:
        super().__init__(session_key)
        self._is_new_key = False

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
        self._values: SessionValues = values if isinstance(values, SessionValues) else SessionValues()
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
        staff = (dict.get(self._values, HIJACK_KEY) or [record.owner["user_id"]])[0]
        return (user_id, str(staff)) != (record.session["user_id"], record.owner["user_id"])

    def load(self) -> dict[str, Any]:
        if self.record is None:
            self._session_key = None
        return SessionValues().fill({key: self._decode(text) for key, text in self._stored().items()}, bool)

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

    def note_saved(self, record: Record, changes: Mapping[str, str | None]) -> None:
        """Internal. Includes changes that were stored through ``request.curfew.data``."""
        self.keys()  # Loads the session.
        record.note(changes)
        for key, text in changes.items():
            dict.pop(self._values, key, None)
            dict.update(self._values, {key: self._decode(text)} if text else {})
        self._values.unread -= changes.keys()
        self._values.assigned -= changes.keys()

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
        entries: Any = self._values.changes({}, self._encode, self._decode) | {EXPIRES_KEY: str(self._expires_at())}
        fields: Any = {"session_token": token, "data": encode_entries(entries)}
        if user_id is None:
            with report_data_errors():
                response = run(engine_web().nodes.client.start(**fields, ttl_seconds=self._age(), cap_lifetimes=True))
            record = Record.of(token, response, entries)
            if visitor:
                visitor.end("new key")
        else:
            fields |= {"visitor_token": visitor.token} if visitor else {}
            record = self._log_in(user_id, {**self._login_options(user_id), **options, **fields}, entries)
        self.adopt(record)
        self._values.mark_saved()

    def _log_in(self, user_id: str, options: dict[str, Any], entries: dict[str, Any]) -> Record:
        web, exchange, actor = engine_web(), self._exchange, options.pop("actor", None)
        flushed, owner = exchange.flushed if exchange else [], str(actor["user_id"]) if actor else user_id
        previous = next((each for each in flushed if each.owner["user_id"] == owner), None)
        state = LoginState(exchange.web_request if exchange else _NO_REQUEST)
        state.login_defaults = lambda: {"idle_timeout_seconds": self._age()}
        if owner != user_id:  # Without a previous login of the actor, the state has no identity and the login fails.
            state.identity = previous.with_new_token(previous.owner).identity if previous else None
            options["actor"] = {"reason": actor["reason"]}
        if owner == user_id and previous and "actor" in previous.session:  # The staff member returns.
            record = previous.with_new_token(previous.owner)
            record.write(entries, clear=True)
        else:
            replaced = previous.token if previous and owner == user_id else None
            with report_data_errors():
                response = run(AsyncSession(web, state, web.nodes).start(user_id, options, replaced))
            record = Record.of(options["session_token"], response, entries)
        if previous:
            flushed.remove(previous)
        return record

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
        web, changes = engine_web(), self._values.changes(self._stored(), self._encode, self._decode)
        delay, age = self._expires_at() - float(record.entries.get(EXPIRES_KEY, 0)), self._age()
        is_renewed = "_session_expiry" in changes or abs(delay) >= age * RENEW_AFTER
        if is_renewed:
            changes[EXPIRES_KEY] = str(self._expires_at())
        if changes:
            record.write(changes)
        if is_renewed and record.identity is None:
            run(web.nodes.client.authenticate(session_token=record.token, extend_seconds=age, cap_lifetimes=True))
        elif is_renewed and delay < 0:  # Services renew the JWT without reading the data.
            session = AsyncSession(web, LoginState(_NO_REQUEST, record.identity), web.nodes)
            run(session.change(idle_timeout_seconds=age))
            record.identity = session.state.identity
        self._values.mark_saved()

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

    def _user_id(self) -> str | None:
        user_id = dict.get(self._values, SESSION_KEY)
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
