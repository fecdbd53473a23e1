"""Internal. The fake cluster's sessions, under the default policy."""

import copy
import hashlib
import math
import os
import secrets
import threading
import time
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from .._verifier.messages import Revocation
from ..web.identity import DEFAULT_TOUCH_INTERVAL_SECONDS
from ..web.memory import parse_time
from .feeds import ISSUER, Feeds, encode
from .rotation import Rotation

SESSION_TTL_SECONDS = 30 * 86400
JWT_TTL_SECONDS = 300
EVICTED = "session limit"
AGELESS_METHODS = frozenset({"pwd", "pin", "user"})
"""Repeating one of these methods doesn't renew a level."""
LEVELS = {
    "aal3": ("hwk pin", "hwk user", "pwd hwk"),
    "aal2": ("mfa", "pwd otp", "pwd sms", "pwd swk", "pwd hwk", "swk pin", "swk user"),
}


@dataclass
class Record:
    """A session and the additional state that a node stores for it."""

    session: dict[str, Any]
    rev: int
    has_audience: bool
    """Whether an audience was specified. If not, the session is valid for any service that asks."""
    idle_timeout_seconds: int | None = None
    change: int = 0
    replaced_at: int = 0
    """The log index at which the token was last replaced."""
    ttl_ends_at: str = ""
    """When the session expires, unless its maximum age ends it earlier."""
    token: str = field(init=False)
    rotation: Rotation | None = field(init=False)
    replaced: list[Record] = field(init=False, default_factory=list, repr=False, compare=False)
    """Copies from before each token replacement. Their tokens can only revoke the session."""
    data: bytes = field(default=b"", repr=False)
    data_version: int = 0
    """0 if the session has no data."""
    browser_id: str | None = field(default=None, repr=False)

    def issue_token(self, custom_token: str | None = None) -> None:
        """Replaces the session token, or the refresh token if the session rotates."""
        self.rotation = Rotation(parse_time(self.session["started_at"])) if self.session["rotation"] else None
        self.token = self.rotation.first_token if self.rotation else custom_token or f"cft_{secrets.token_urlsafe(32)}"

    def apply_limits(self, fields: dict[str, Any]) -> None:
        """Lowers the limits that ``fields`` specifies, and recomputes when the session expires."""
        session = self.session
        previous = self.idle_timeout_seconds or math.inf
        if (idle := fields.get("idle_timeout_seconds")) and idle < previous:
            # Not every use is reported, so assume the latest possible one that doesn't postpone the deadline.
            unreported = min(previous / 10, DEFAULT_TOUCH_INTERVAL_SECONDS) + JWT_TTL_SECONDS
            latest_use = timestamp(min(unreported, previous - idle), session["last_seen_at"])
            session["last_seen_at"] = min(timestamp(), latest_use)
            session["idle_expires_at"] = timestamp(idle, session["last_seen_at"])
            self.idle_timeout_seconds = idle
        if age := fields.get("max_age_seconds"):
            session["max_age_seconds"] = min(age, session.get("max_age_seconds", age))
        session["expires_at"] = self.ttl_ends_at
        if "max_age_seconds" in session:
            newest = max([factor["at"] for factor in session["factors"]] or [session["started_at"]], key=parse_time)
            session["expires_at"] = min(self.ttl_ends_at, timestamp(session["max_age_seconds"], newest))

    def token_field(self) -> dict[str, str]:
        """The response field that contains a newly issued token."""
        return {"refresh_token" if self.rotation else "session_token": self.token}

    def owns(self, token: str) -> bool:
        """Whether the session token or refresh token belongs to this session."""
        return self.rotation.owns(token) if self.rotation else token == self.token

    @property
    def status(self) -> str:
        """``active``, ``expired`` or ``revoked``."""
        if "revoked" in self.session:
            return "revoked"
        return "expired" if parse_time(self.deadline) <= time.time() else "active"

    @property
    def deadline(self) -> Any:
        """When the session expires, unless it is used again."""
        return min(filter(None, (self.session["expires_at"], self.session["idle_expires_at"])))

    @property
    def is_active(self) -> bool:
        """Whether the session has not ended."""
        return self.status == "active"

    def to_json(self) -> Any:
        """Returns the session's API representation."""
        return {**copy.deepcopy(self.session), "status": self.status}

    def ended(self) -> dict[str, Any]:
        """Describes the end of the session, for a rejection."""
        session, revoked = self.session, self.session.get("revoked", {})
        cause = "absolute" if self.deadline == session["expires_at"] else "idle"
        if revoked:
            cause = "limit_eviction" if revoked["reason"] == EVICTED else "revoked"
        ids = {name: session[name] for name in ("session_id", "user_id")}
        return {**ids, "at": revoked.get("at", self.deadline), "cause": cause, "reason": revoked.get("reason")}

    @property
    def is_provisional(self) -> bool:
        """Whether the session's user was guessed."""
        return "provisional_user_id" in self.session

    def touch(self) -> None:
        """Records activity and restarts the idle timeout."""
        self.session["last_seen_at"] = timestamp()
        self.session["idle_expires_at"] = self.idle_timeout_seconds and timestamp(self.idle_timeout_seconds)

    def login_claims(self) -> dict[str, Any]:
        """Returns the claims that describe the login's strength and age."""
        newest: dict[str, int] = {}
        for factor in self.session["factors"]:
            method = "otp" if factor["method"] in ("totp", "hotp") else factor["method"]
            newest[method] = max(newest.get(method, 0), int(parse_time(factor["at"])))
        times: dict[str, int] = {}
        for level, combinations in LEVELS.items():
            sets = [methods for text in combinations if (methods := set(text.split())) <= newest.keys()]
            if reached := [*times.values(), *(min(newest[name] for name in each - AGELESS_METHODS) for each in sets)]:
                times[level] = max(reached)
        times["aal1"] = max(newest.values(), default=int(parse_time(self.session["started_at"])))
        acr, auth_time = next(iter(times.items()))
        newer = {level: at for level, at in times.items() if at > auth_time}
        amr = list(dict.fromkeys(factor["method"] for factor in self.session["factors"]))
        return {"acr": acr, "amr": amr, "auth_time": auth_time, **({"curfew_acr_times": newer} if newer else {})}


class Store:
    """All sessions. The caller holds the lock."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.feeds = Feeds()
        self.records: dict[str, Record] = {}
        self.index = 1

    def of_user(self, user_id: str) -> list[Record]:
        """The sessions of a user, oldest first."""
        return [record for record in self.records.values() if record.session["user_id"] == user_id]

    def find(self, credential: dict[str, Any]) -> Record | None:
        """Looks up a session by ``session_id``, ``session_token``, or ``session_jwt``."""
        if token := credential.get("session_token"):
            return next((record for record in self.records.values() if record.owns(token)), None)
        if jwt := credential.get("session_jwt"):
            return self.records.get((self.feeds.read(jwt) or {}).get("sid", ""))
        return self.records.get(credential.get("session_id", ""))

    def find_by_replaced_token(self, token: str) -> list[Record]:
        """Returns the sessions that had this token before a step-up."""
        return [record for record in self.records.values() if any(old.owns(token) for old in record.replaced)]

    def sign(self, record: Record, audience: str | None) -> str:
        """Signs a JWT for the given audience, or for all known audiences."""
        session = record.session
        now = int(time.time())
        default_audiences = [audience] if audience else sorted({default_audience(), *self.feeds.audiences})
        audiences = session["audience"] if record.has_audience else default_audiences
        claims = {
            **session["claims"],
            **record.login_claims(),
            **({"act": {"sub": session["actor"]["user_id"]}} if "actor" in session else {}),
            **({"curfew_change": record.change} if record.change else {}),
            **({"curfew_tags": _digest(session["tags"])} if "tags" in session else {}),
            "iss": ISSUER,
            "sub": session["user_id"],
            "aud": audiences[0] if len(audiences) == 1 else audiences,
            "client_id": "stand-in",
            "iat": now - 1,
            "exp": min(now + JWT_TTL_SECONDS, max(int(parse_time(record.deadline)), now)),
            "jti": secrets.token_urlsafe(16),
            "sid": session["session_id"],
            "rev": record.rev,
        }
        return self.feeds.sign(claims)

    def publish(self, scope: str, record: Record) -> None:
        """Notifies the verifiers that a session was revoked or changed."""
        self.index += 1
        self.feeds.publish(Revocation(scope, record.session["session_id"], self.index, None, JWT_TTL_SECONDS * 1000))

    def end(self, records: list[Record], reason: str | None) -> dict[str, Any]:
        """Revokes sessions and the impersonation sessions started from them. Returns the response."""
        active = [record for record in records if record.is_active]
        for record in active:
            self.revoke(record, reason)
        return {"revoked": len(active), "index": self.index, "position": f"00000000.{self.index}", "elapsed_ms": 0}

    def revoke(self, record: Record, reason: str | None) -> None:
        """Revokes one session, even if it has expired."""
        self.publish("session", record)
        revoked = {"at": timestamp(), "by": "stand-in", "index": self.index, "reason": reason}
        record.session.update(revoked=revoked, ended_at=revoked["at"])
        self._end_impersonations(record)

    def invalidate_jwts(self, record: Record) -> None:
        """Makes the verifiers reject the session's earlier JWTs."""
        self.publish("change", record)
        record.change = self.index

    def replace_token(self, record: Record) -> dict[str, str]:
        """Ends all of the session's earlier credentials, and returns the response field with the new token."""
        record.replaced.append(copy.copy(record))
        record.issue_token()
        self.invalidate_jwts(record)
        record.replaced_at = record.change
        self._end_impersonations(record)
        return record.token_field()

    def _end_impersonations(self, staff: Record) -> None:
        own_id = staff.session["session_id"]
        records = [each for each in self.records.values() if each.session.get("actor", {}).get("session_id") == own_id]
        self.end(records, "the session of the actor has ended")


def _digest(tags: list[str]) -> str:
    return encode(hashlib.sha256("\n".join(tags).encode()).digest()[:12])


def default_audience() -> str:
    """Returns the audience of a service that doesn't specify one."""
    return os.environ.get("CURFEW_AUDIENCE") or "curfew"


def timestamp(after_seconds: float = 0, since: str | None = None) -> str:
    """Formats a timestamp as a node would."""
    instant = datetime.fromtimestamp((time.time() if since is None else parse_time(since)) + after_seconds, UTC)
    return instant.isoformat(timespec="milliseconds").replace("+00:00", "Z")
