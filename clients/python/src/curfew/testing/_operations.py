"""The fake cluster's revocations and changes by selector, which a request that is in flight can't overtake."""

import time
from collections.abc import Mapping
from typing import Any

from .._request_scope import current_scope
from ..errors import RequestRefused


class Operations:
    def __init__(self) -> None:
        self._all: list[tuple[Mapping[str, Any], str | None, float]] = []

    def record(self, selector: Mapping[str, Any]) -> None:
        scope = current_scope()
        self._all.append((selector, scope.id if scope else None, time.monotonic()))

    def check(self, session: Mapping[str, Any]) -> None:
        """Raises if another request's operation has selected such a session since this request began."""
        own = current_scope()
        for selector, request_id, at in self._all:
            if own is not None and request_id != own.id and at > own.started_at and matches(selector, session):
                detail = "the sessions were revoked or changed after this request began; try again"
                raise RequestRefused(detail, code="request_superseded", status=409)


def matches(selector: Mapping[str, Any], session: Mapping[str, Any]) -> bool:
    """Ignores ``except_session_id``."""
    has_tag = "tag" not in selector or selector["tag"] in session.get("tags", ())
    return has_tag and selector.get("user_id", session["user_id"]) == session["user_id"]
