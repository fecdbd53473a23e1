"""Parses messages from a node. Unknown fields are ignored, but an unreadable revocation is an error."""

import re
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from ..errors import CurfewError
from .strict_json import INTEGER_MAX, NotStrictError, is_integer, read_object

SESSION_ID = re.compile("ses_[A-Za-z0-9_-]{21}[AQgw]")
"""``ses_`` and 16 bytes in canonical base64url."""
DEPTH_MAX = 16
_POSITION = re.compile(r"(?=.{3,128}\Z)([!-~]+)\.(0|[1-9][0-9]*)")
_TIME = re.compile(r"(\d{4}-\d\d-\d\dT(?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d)(?:\.(\d{1,3})\d{0,6})?Z", re.ASCII)
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND = timedelta(milliseconds=1)


class FeedError(CurfewError):
    """A message is invalid. Earlier messages remain in effect."""


@dataclass(frozen=True)
class Position:
    """A position in a cluster's log."""

    cluster: str
    index: int

    def __str__(self) -> str:
        return f"{self.cluster}.{self.index}"

    @classmethod
    def read(cls, text: object) -> Position:
        match = _POSITION.fullmatch(text) if isinstance(text, str) else None
        if match is None or int(match[2]) > INTEGER_MAX:
            raise FeedError("a position must be <cluster>.<index>")
        return cls(match[1], int(match[2]))


@dataclass(frozen=True)
class FreshnessFields:
    """What a node reports about its own freshness."""

    index: int
    fresh: bool
    staleness_ms: int
    max_staleness_ms: int
    boot: str
    t_ms: int
    now_ms: int


class Revocation(NamedTuple):
    scope: str
    """``session``, ``user``, ``application``, ``all``, ``key`` or ``change``."""
    name: str
    """The session, user, application, or key ID. Empty for ``all``."""
    below: int
    """Revokes JWTs with a lower ``rev`` or, for ``change``, a lower ``curfew_change``."""
    exempt_session: str | None
    retention_ms: int


class Message:
    """A JSON object from a node. Its fields are validated as they are read."""

    def __init__(self, source: str | bytes | dict[str, Any]) -> None:
        try:
            self.fields = source if isinstance(source, dict) else read_object(source, DEPTH_MAX)
        except NotStrictError:
            raise FeedError("a message from a node is not one unambiguous JSON object") from None

    def integer(self, name: str) -> int:
        if not is_integer(value := self.fields.get(name)):
            raise FeedError(f"`{name}` must be a whole number from 0 to 2^53")
        return value

    def text(self, name: str) -> str:
        if not isinstance(value := self.fields.get(name), str):
            raise FeedError(f"`{name}` must be a string")
        return value

    def optional_text(self, name: str) -> str | None:
        return None if self.fields.get(name) is None else self.text(name)

    def session_id(self, name: str) -> str:
        if not SESSION_ID.fullmatch(value := self.text(name)):
            raise FeedError(f"`{name}` must be a session id")
        return value

    def position(self) -> Position:
        return Position.read(self.fields.get("position"))

    def freshness_fields(self) -> FreshnessFields:
        fresh = self.fields.get("fresh")
        if not isinstance(fresh, bool):
            raise FeedError("`fresh` must be true or false")
        return FreshnessFields(
            index=self.integer("index"),
            fresh=fresh,
            staleness_ms=self.integer("staleness_ms"),
            max_staleness_ms=self.integer("max_staleness_ms"),
            boot=self.text("boot"),
            t_ms=self.integer("t_ms"),
            now_ms=read_time(self.fields.get("now")),
        )

    def revocations(self) -> list[Revocation]:
        revocations = self.fields.get("revocations")
        if not isinstance(revocations, list) or not all(isinstance(entry, dict) for entry in revocations):
            raise FeedError("`revocations` must be a list of objects")
        return [_parse_revocation(Message(entry)) for entry in revocations]


def read_time(text: object) -> int:
    """Parses a UTC timestamp into Unix milliseconds."""
    match = _TIME.fullmatch(text) if isinstance(text, str) else None
    if match is None:
        raise FeedError("a time must have the form 2026-01-01T10:00:00.000Z")
    seconds, fraction = match.groups("")
    try:
        time_ms = (datetime.fromisoformat(f"{seconds}.{fraction:0<3}+00:00") - _EPOCH) // _MILLISECOND
    except ValueError:
        raise FeedError("there is no such day") from None
    if time_ms < 0:
        raise FeedError("a time is before 1970")
    return time_ms


def _parse_revocation(entry: Message) -> Revocation:
    fields, scope = entry.fields, entry.fields.get("scope")
    retention_ms = read_time(fields.get("until")) - read_time(fields.get("at"))
    if retention_ms < 0:
        raise FeedError("a revocation ends before it was made")
    for name in ("index", "rev_below", "session_id", "user_id", "application", "except_session_id", "kid", "reason"):
        if fields.get(name) is not None:  # The type must be correct even if the scope does not use the field.
            (entry.integer if name in ("index", "rev_below") else entry.text)(name)
    if scope == "session":
        return Revocation(scope, entry.session_id("session_id"), 0, None, retention_ms)
    if scope == "change":
        return Revocation(scope, entry.session_id("session_id"), entry.integer("index"), None, retention_ms)
    if scope == "user":
        exempt_session = None if fields.get("except_session_id") is None else entry.session_id("except_session_id")
        return Revocation(scope, entry.text("user_id"), entry.integer("rev_below"), exempt_session, retention_ms)
    if scope == "application":
        return Revocation(scope, entry.text("application"), entry.integer("rev_below"), None, retention_ms)
    if scope == "all":
        return Revocation(scope, "", entry.integer("rev_below"), None, retention_ms)
    if scope == "key":
        return Revocation(scope, entry.text("kid"), 0, None, retention_ms)
    raise FeedError("a revocation has a scope that this release does not know")
