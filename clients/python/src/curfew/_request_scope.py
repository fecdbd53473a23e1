"""Tells the nodes which HTTP request a call belongs to.

They log its trace headers, and keep its slow login from overtaking a revocation.
"""

import functools
import re
import secrets
import time
from collections.abc import Callable
from contextvars import ContextVar
from typing import Self

type Header = Callable[[str], str | None]
"""Looks up a header by its lowercase name."""

_TRACE_VALUE = re.compile("[!-~]{1,128}")


class RequestScope:
    """One request to the application.

    Tasks, and on free-threaded Python also threads, inherit the context of the request that started them, and can
    outlive it. A scope therefore lets go of its request when it closes.
    """

    def __init__(self, header: Header | None = None, *, is_ordered: bool = True) -> None:
        self.started_at = time.monotonic()
        self.header = header
        self.write_count = 0
        self.has_revoked = False
        self.is_ordered = is_ordered
        """Whether writes are ordered with revocations, which applies only until the response begins."""

    @functools.cached_property
    def id(self) -> str:
        return secrets.token_hex(16)

    def age_ms(self) -> float:
        return (time.monotonic() - self.started_at) * 1000

    def restarted(self, *, is_ordered: bool = True) -> RequestScope:
        """Returns a scope with the same ID whose age is measured from now."""
        scope = RequestScope(self.header, is_ordered=is_ordered)
        scope.id = self.id
        return scope

    def close(self) -> None:
        self.header, self.is_ordered = None, False

    def __enter__(self) -> Self:
        self._previous = active_scope.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
        active_scope.reset(self._previous)


active_scope: ContextVar[RequestScope | None] = ContextVar("active_scope", default=None)
within = active_scope.set
"""Activates a scope for a ``with`` block, without closing it afterward."""


def current_scope() -> RequestScope | None:
    """Returns the request that a write belongs to."""
    scope = active_scope.get()
    return scope if scope and scope.is_ordered else None


def trace_headers() -> dict[str, str]:
    scope = active_scope.get()
    if scope is None or (header := scope.header) is None:
        return {}
    names = ("traceparent", "x-request-id")
    return {name: value for name in names if (value := header(name)) and _TRACE_VALUE.fullmatch(value)}
