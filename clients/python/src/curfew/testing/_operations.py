"""The fake cluster's revocations and changes by selector, which a request that is in flight can't overtake."""

import time
from collections.abc import Mapping
from typing import Any, NamedTuple

from .._request_scope import current_scope
from ..errors import RequestRefused
from ..web.memory import parse_time


class Operation(NamedTuple):
    fields: dict[str, Any]
    is_revocation: bool
    request_id: str | None
    started_at: float


class Operations:
    def __init__(self) -> None:
        self._all: list[Operation] = []

    def record(self, fields: dict[str, Any], *, is_revocation: bool) -> None:
        scope = current_scope()
        self._all.append(Operation(fields, is_revocation, scope.id if scope else None, time.monotonic()))

    def overlapping_changes(self, session: Mapping[str, Any]) -> list[dict[str, Any]]:
        """Returns the changes that other requests have made to such a session since this request began.

        Raises if one of them has revoked it.
        """
        if (own := current_scope()) is None:
            return []
        later = [each for each in self._all if each.request_id != own.id and each.started_at > own.started_at]
        overlapping = [each for each in later if matches(each.fields, session)]
        if any(each.is_revocation for each in overlapping):
            detail = "the sessions were revoked after this request began"
            raise RequestRefused(detail, code="request_superseded", status=409)
        return [each.fields for each in overlapping]


def matches(selector: Mapping[str, Any], session: Mapping[str, Any]) -> bool:
    """Ignores ``except_session_id``."""
    has_tag = "tag" not in selector or selector["tag"] in session.get("tags", ())
    cutoff = selector.get("issued_before")
    is_older = cutoff is None or parse_time(session["started_at"]) < parse_time(cutoff)
    return has_tag and is_older and selector.get("user_id", session["user_id"]) == session["user_id"]
