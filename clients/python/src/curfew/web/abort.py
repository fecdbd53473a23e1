"""Internal. Terminates a streaming response when its session ends."""

import errno
import logging

from ..errors import LoginRequired, Unavailable
from .state import LoginState

GRACE_SECONDS = 1.0
"""How long a download may continue after its session has ended."""
SERVER_LOGS = ("uvicorn.error", "hypercorn.error", "gunicorn.error", "daphne.server", "waitress")


class SessionHasEnded(ConnectionResetError):
    """Makes the server abort the connection, which in WSGI and ASGI requires an exception.

    WSGI servers treat this error as a client disconnect and don't log it.
    """

    def __init__(self) -> None:
        super().__init__(errno.ECONNRESET, "the session has ended")


def grace_seconds(state: LoginState) -> float:
    """Returns how long a response may continue. An unconfirmed one has already waited for a node."""
    return 0.0 if state.ends_cleanly or isinstance(state.end, Unavailable) else GRACE_SECONDS


def end_response(state: LoginState) -> None:
    """Returns if the response can end normally. Otherwise raises, so that no client treats the body as complete."""
    if not state.has_begun:
        state.error = state.end or LoginRequired("log in first", code="token_missing", status=401)
        raise state.error
    if state.ends_cleanly:
        return
    if not state.is_aborted:
        state.is_aborted = True
        logging.getLogger("curfew").info("aborted a response because its session has ended")
        for name in SERVER_LOGS:
            logging.getLogger(name).addFilter(_should_log)
        if state.request.reset is not None:
            state.request.reset()
    raise SessionHasEnded


def _should_log(record: logging.LogRecord) -> bool:
    return not (record.exc_info and isinstance(record.exc_info[1], SessionHasEnded))
