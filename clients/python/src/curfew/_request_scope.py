"""Tells the nodes which HTTP request a write belongs to, so that a slow login can't overtake a revocation."""

import contextlib
import functools
import time
import uuid
from collections.abc import Iterator
from contextvars import ContextVar


class RequestScope:
    """One request to the application."""

    def __init__(self) -> None:
        self.started_at = time.monotonic()
        self.has_responded = False
        """Background tasks inherit a request's context, so the scope applies only until the response begins."""

    @functools.cached_property
    def id(self) -> str:
        return str(uuid.uuid4())

    def age_ms(self) -> float:
        return (time.monotonic() - self.started_at) * 1000

    def restarted(self) -> RequestScope:
        """Returns a scope with the same ID whose age is measured from now."""
        scope = RequestScope()
        scope.id = self.id
        return scope


active_scope: ContextVar[RequestScope | None] = ContextVar("active_scope", default=None)


@contextlib.contextmanager
def within(scope: RequestScope | None) -> Iterator[None]:
    previous = active_scope.set(scope)
    try:
        yield
    finally:
        active_scope.reset(previous)


def current_scope() -> RequestScope | None:
    scope = active_scope.get()
    return None if scope is None or scope.has_responded else scope
