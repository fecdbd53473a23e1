"""Internal. The refresh cookies in a request, and the refresh token that its response delivers."""

import dataclasses
from collections.abc import Container

from ..errors import LoginRequired
from ..types import Session
from .cookie import SessionCookie, is_refresh_token
from .cookie_ends import cookie_max_age
from .state import LoginState

DELIVERY_ATTRIBUTE = "refresh_token_delivery"
"""The session attribute that records a login's ``rotation`` option."""


class RefreshTokens:
    """Reads a request's refresh cookies, and records changes in its login state."""

    def __init__(self, session_cookie: SessionCookie, state: LoginState) -> None:
        self._cookie = cookie = dataclasses.replace(session_cookie, is_refresh=True)
        self._state = state
        is_ignored = cookie.is_beyond_lax(state.request)
        self.found = {} if is_ignored else cookie.found(state.request)
        """Maps each token to the name of its cookie."""
        self.revocable = [] if is_ignored else [*self.found, *cookie.retired(state.request)]
        """The tokens that a login or logout must revoke, including those under the cookie's previous name."""

    def deliver(self, token: str, session: Session) -> None:
        """Delivers a token in the mode that the login chose, so a script can't obtain it by omitting the cookie."""
        self._state.has_issued_tokens = True
        if session["attributes"].get(DELIVERY_ATTRIBUTE, "cookie" if self.found else "body") == "body":
            self._state.refresh_token = token
        else:
            self.clear()
            self.set_cookie(self._cookie.name_for_new_token(self._state.request), token, session)

    def set_cookie(self, name: str, token: str, session: Session) -> None:
        """Stores a token in the named cookie."""
        self._state.refresh_cookies[name] = self._cookie.set(self._state.request, token, cookie_max_age(session), name)

    def clear(self, kept_tokens: Container[str] = ()) -> None:
        """Deletes the cookies, and discards any token that the response would have delivered."""
        state = self._state
        state.refresh_token = None
        names = [name for token, name in self.found.items() if token not in kept_tokens]
        state.refresh_cookies = {name: self._cookie.delete(state.request, name) for name in names}


def read_refresh_token(value: object) -> str:
    """Validates a token from a request body, which can contain any JSON value."""
    if not is_refresh_token(value):
        raise LoginRequired("the refresh token is malformed; log in again", code="token_invalid", status=401)
    return value
