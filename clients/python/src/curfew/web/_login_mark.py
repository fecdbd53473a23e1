"""The mark that all submissions of one login share."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ..types import Session

MARK_ATTRIBUTE = "login_attempt"


def mark_of(session: Session) -> str | None:
    """Returns the mark without its random suffix."""
    value = session["attributes"].get(MARK_ATTRIBUTE)
    return value.partition(".")[0] if isinstance(value, str) else None
