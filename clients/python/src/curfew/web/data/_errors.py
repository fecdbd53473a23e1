"""The ways in which a write of session data can fail."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from ...errors import LoginRequired, RequestRefused, Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterator

CONFLICT_TIMEOUT_SECONDS = 10.0


@contextlib.contextmanager
def report_oversized_data() -> Iterator[None]:
    """Nodes report oversized data differently for new and existing sessions."""
    try:
        yield
    except RequestRefused as error:
        if error.code != "body_too_large" and "session_data_max_bytes" not in str(error):
            raise
        message = "the session's data is too large; store less, or raise session_data_max_bytes"
        raise RequestRefused(message, code="session_data_too_large", status=500) from error


def conflict_error() -> Unavailable:
    return Unavailable("the session's data keeps changing; try again", code="session_data_conflict", status=503)


def session_ended_error() -> LoginRequired:
    return LoginRequired(
        "the session token is no longer valid, so the data was not saved", code="session_revoked", status=401
    )
