"""Internal. Verifies at startup that a framework's cache stores no page that has read the session.

The frameworks have no hook for this rule, so the package patches their internals, which a new version may change.
"""

import contextlib
import secrets
from collections.abc import Iterator

from ..settings import settings_error
from .request import WebRequest
from .state import LoginState, SessionAttributes


class CacheCheck:
    """Tests a cache with a public page and a personalized one. Request each of :attr:`paths` with a new session."""

    def __init__(self) -> None:
        self._public_path, self._personal_path = (f"/curfew-check-{secrets.token_hex(8)}" for _ in range(2))
        self.paths = (self._public_path, self._personal_path) * 2
        self._rendered: list[str] = []

    def new_state(self) -> LoginState:
        """Creates the login state for a test request."""
        return LoginState(WebRequest("GET", "http", "localhost", "/", None, lambda _: None))

    def render(self, path: str, session: SessionAttributes) -> str:
        """The view behind the cache."""
        self._rendered.append(path)
        return f"Hello {session.user_id}" if path == self._personal_path else "Hello"

    @property
    def has_passed(self) -> bool:
        """Whether only the public page was cached."""
        return self._rendered == [self._public_path, self._personal_path, self._personal_path]


@contextlib.contextmanager
def check_cache(framework: str) -> Iterator[CacheCheck]:
    """Raises ``SettingsError`` unless the block runs the check, and the cache passes it."""
    cache_check = CacheCheck()
    failure = settings_error(
        f"with this version of {framework}, a cache may serve one user's page to another; upgrade curfew-sessions, "
        "or stop caching pages that depend on the user and set check_caches=False"
    )
    try:
        yield cache_check
    except Exception as error:
        raise failure from error
    if not cache_check.has_passed:
        raise failure
