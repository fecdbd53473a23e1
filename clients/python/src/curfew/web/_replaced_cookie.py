"""Explains a rejected cookie whose browser is still logged in. Otherwise, a failed logout would look successful."""

from ..errors import LoginRequired
from .request import WebRequest

STEP_UP_MESSAGE = (
    "This request failed, and you are not logged out. Your session is active, but its cookie was replaced. "
    "Try again, or log in again to end that session."
)
NEW_LOGIN_MESSAGE = "This request failed, and you are not logged out. A newer login replaced this session. Try again."


class CookieReplaced(LoginRequired):
    """Never results in a redirect, because the login page would make a rejected logout look successful."""


def explain_rejection(rejection: LoginRequired, request: WebRequest) -> LoginRequired:
    """Rewords the rejection if a step-up caused it, or if a newer login did and the request could be a logout."""
    if not rejection.is_replaced:
        return rejection
    if rejection.code == "session_not_found":
        return _reworded(rejection, STEP_UP_MESSAGE)
    signs = ("sec-fetch-user",) if request.is_safe else ("origin", "sec-fetch-dest")
    may_be_logout = any(map(request.header, signs))
    return _reworded(rejection, NEW_LOGIN_MESSAGE) if may_be_logout else rejection


def _reworded(rejection: LoginRequired, message: str) -> CookieReplaced:
    error = CookieReplaced(message, code=rejection.code, status=401)
    error.end_reason = rejection.end_reason
    return error
