"""The result of a successful verification."""

from datetime import UTC, datetime
from typing import Any


class VerifiedSession:
    """The session of an accepted JWT.

    Attributes:
        user_id: The user.
        session_id: The session ID: ``ses_`` and 22 characters.
    """

    __slots__ = ("_claims", "_own_claims", "kid", "session_id", "user_id")

    def __init__(self, user_id: str, session_id: str, claims: dict[str, Any], kid: str = "") -> None:
        self.user_id = user_id
        self.session_id = session_id
        self.kid = kid
        self._claims = claims
        self._own_claims: dict[str, Any] | None = None

    @property
    def claims(self) -> dict[str, Any]:
        """All claims of the JWT. The dict is a copy, so you can modify it safely."""
        if self._own_claims is None:
            self._own_claims = _copy(self._claims)
        return self._own_claims

    @property
    def expires_at(self) -> datetime:
        """When the JWT expires. The session may last longer."""
        return datetime.fromtimestamp(self._claims["exp"], tz=UTC)

    def __repr__(self) -> str:
        return f"VerifiedSession(user_id={self.user_id!r}, session_id={self.session_id!r})"


def peek_claims(session: VerifiedSession) -> dict[str, Any]:
    """Internal. Returns the claims without the cost of copying them. Don't modify the result."""
    return session._claims


def _copy(value: Any) -> Any:
    """Deep-copies a JSON object or array."""
    copy = value.copy()
    for name, child in copy.items() if type(copy) is dict else enumerate(copy):
        if type(child) is dict or type(child) is list:
            copy[name] = _copy(child)
    return copy
