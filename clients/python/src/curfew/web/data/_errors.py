"""The ways in which a data call can fail."""

import contextlib
import logging
from collections.abc import Iterator, Mapping

from ...errors import CurfewError, LoginRequired, RequestRefused, Unavailable
from .._replaced_cookie import CookieReplaced
from ._entries import invalid_data_error

_OVERTAKEN_CODES = ("browser_logged_in", "browser_logged_out")


@contextlib.contextmanager
def report_data_errors() -> Iterator[None]:
    """Converts a node's error to the one that a data method raises."""
    try:
        yield
    except CurfewError as error:
        if error.code in (*_OVERTAKEN_CODES, "session_revoked", "session_expired", "session_not_found"):
            kind = CookieReplaced if error.is_replaced or error.code in _OVERTAKEN_CODES else LoginRequired
            message = "The data was not saved, because the session has ended or was replaced. Try again."
            overtaken = kind(message, code="session_revoked", status=401, request_id=error.request_id)
            overtaken.end_reason = error.end_reason
            raise overtaken from None
        if error.code in ("body_too_large", "session_data_too_large"):
            message = "the session's data is too large; store less, or raise session_data_max_bytes"
            logging.getLogger("curfew").error(message)
            raise RequestRefused(
                message, code="session_data_too_large", status=500, request_id=error.request_id
            ) from error
        if error.code == "conflict":
            raise invalid_data_error() from error
        raise


@contextlib.contextmanager
def report_large_claims(fields: Mapping[str, object]) -> Iterator[None]:
    """A node rejects an oversized body without reading it, so it can't name the field."""
    try:
        yield
    except RequestRefused as error:
        if error.code == "body_too_large" and max(fields, key=lambda name: len(str(fields[name]))) == "claims":
            raise RequestRefused(
                "the claims are too large", code="claims_too_large", status=400, request_id=error.request_id
            ) from error
        raise


def conflict_error() -> Unavailable:
    return Unavailable("the session's data keeps changing; try again", code="session_data_conflict", status=503)
