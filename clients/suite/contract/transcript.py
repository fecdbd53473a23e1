"""Runs a scenario, and records its results in a form that is the same for every cluster."""

import base64
import json
import re
import secrets
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from .api import Request

type Target = Callable[[Request], Any]
type Scenario = Callable[[Recorder], None]

REFUSED = "not_in_stand_in"
TOLERANCE_SECONDS = 20
# These fields describe the cluster rather than its sessions.
IGNORED = {"index", "position", "elapsed_ms", "applications", "application", "nodes", "receipt", "by", "version"}
IGNORED |= {"iss", "jti", "rev", "client_id", "iat", "nbf", "exp", "jwt_expires_at", "ended_at"}
# These mean nothing once a session is revoked.
LIMITS = {"expires_at", "idle_expires_at", "max_age_seconds"}
OPAQUE = {"confirmed", "curfew_tags", "curfew_change", "next_cursor", "issuer"}


class RefusedError(Exception):
    """The fake doesn't implement a call, so the rest of the scenario can't run."""


@dataclass(frozen=True, eq=False)
class Seconds:
    """A duration, or a time relative to the call."""

    value: float

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Seconds) and abs(self.value - other.value) < TOLERANCE_SECONDS


@dataclass(frozen=True)
class Step:
    route: str
    fields: dict[str, Any]
    result: Any
    is_invalid: bool
    """Whether the response was 400."""

    def uses(self, route: str, field: str) -> bool:
        return route == self.route and without(self.fields, field) != self.fields


class Recorder:
    """Makes a scenario's calls. `user` and `tag` are new for each run."""

    def __init__(self, target: Target, expected: list[Step] | None = None, omit: tuple[str, str] = ("", "")) -> None:
        """`expected` is the node's transcript. `omit` is a route and a field to remove from its valid requests."""
        self._target, self._expected, self._omit = target, expected or [], omit
        self._unique = secrets.token_hex(10)
        self._labels: dict[str, str] = {}
        self.user, self.tag, self.browser = (f"{name}-{self._unique}" for name in ("user", "org", "browser"))
        self.steps: list[Step] = []

    def run(self, scenario: Scenario) -> list[Step]:
        """Also reads every session afterward, to reveal effects that the responses don't show."""
        scenario(self)
        for session_id in [text for text in self._labels if text.startswith("ses_")]:
            self.call("GET /v1/sessions/{session_id}", session_id=session_id)
            self.call("GET /v1/sessions/{session_id}/data", session_id=session_id)
        return self.steps

    def call(self, route: str, *, bearer: str | None = None, only: set[str] | None = None, **fields: Any) -> Any:
        """With `only`, the response's other fields aren't compared."""
        is_invalid = any(step.is_invalid for step in self._expected[len(self.steps) :][:1])
        sent = without(fields, self._omit[1]) if route == self._omit[0] and not is_invalid else fields
        result = self._target(Request.build(route, sent, bearer))
        if error := isinstance(result, dict) and result.get("error"):
            # Every other code determines its status, which the Rust client doesn't always keep.
            compared = {"error": f"{error} {result['status']}" if error == "session_not_found" else error}
        else:
            compared = self._normalize({name: result.get(name) for name in only} if only is not None else result)
        if error == REFUSED and is_invalid:
            compared = self._expected[len(self.steps)].result
        self.steps.append(Step(route, fields, compared, bool(error) and result.get("status") == 400))
        if error == REFUSED and not is_invalid:
            raise RefusedError
        return result

    def _normalize(self, value: Any, name: str = "") -> Any:
        match value:
            case dict() if name not in ("claims", "attributes", "values", *OPAQUE):
                return dict(self._normalize_fields(value))
            case _ if name in OPAQUE:
                return "present"
            case list():
                return [self._normalize(item) for item in value]
            case str() if name == "session_jwt":
                return self._normalize(json.loads(base64.urlsafe_b64decode(value.split(".")[1] + "==")))
            case str() if name == "data":
                return json.loads(base64.b64decode(value))
            case str() if name == "aud":
                return [value]
            case str() if value.startswith(("ses_", "cft_")):
                return self._labels.setdefault(value, f"{value[:4]}{len(self._labels)}")
            case str() if re.match(r"\d{4}-\d\d-\d\dT", value):
                return Seconds(round(datetime.fromisoformat(value).timestamp() - time.time()))
            case str():
                return value.replace(self._unique, "*")
            case int() if name in ("auth_time", "aal1", "aal2"):
                return Seconds(round(value - time.time()))
            case int() if name == "expires_in_seconds":
                return Seconds(value)
        return value

    def _normalize_fields(self, fields: dict[str, Any]) -> Iterator[tuple[str, Any]]:
        """Clients treat an empty field like a missing one."""
        ignored = IGNORED | LIMITS if fields.get("status") == "revoked" else IGNORED
        for name, value in sorted(fields.items()):
            if name not in ignored and value not in (None, False, []):
                yield name, self._normalize(value, name)


def without(value: Any, field: str) -> Any:
    """Returns a request without a field such as `tags` or `factors.at`."""
    name, _, nested = field.partition(".")
    if isinstance(value, list):
        return [without(item, field) for item in value]
    if not isinstance(value, dict) or name not in value:
        return value
    return (
        {**value, name: without(value[name], nested)} if nested else {key: value[key] for key in value if key != name}
    )
