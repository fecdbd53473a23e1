"""Passes the current request's trace headers on to the nodes, which log them."""

import contextlib
import re
from collections.abc import Callable, Iterator
from contextvars import ContextVar

request_header: ContextVar[Callable[[str], str | None] | None] = ContextVar("request_header", default=None)
"""Looks up a header of the request that is being served."""
_VALUE = re.compile("[!-~]{1,128}")


@contextlib.contextmanager
def traced(header: Callable[[str], str | None] | None) -> Iterator[None]:
    previous = request_header.set(header)
    try:
        yield
    finally:
        request_header.reset(previous)


def trace_headers() -> dict[str, str]:
    if (header := request_header.get()) is None:
        return {}
    return {name: value for name in ("traceparent", "x-request-id") if _VALUE.fullmatch(value := header(name) or "")}
