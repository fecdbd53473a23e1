"""Tracks which keys a browser has changed in a login, so that a merge can tell them from copies."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ...types import Session

CHANGES_KEY = "curfew:changes"
"""The entry with the session ID and the hashes of the most recently changed keys, separated by spaces."""
CHANGES_MAX = 32


def short_hash(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:8]


def take_changes(session: Session, entries: dict[str, str]) -> list[str]:
    """Removes the entry, and returns its hashes unless it was inherited from another session."""
    session_id, *hashes = entries.pop(CHANGES_KEY, "").strip('"').split(" ")
    return hashes if session_id == session["session_id"] else []


def add_changes(session: Session, entries: dict[str, str], hashes: list[str]) -> None:
    if latest := list(dict.fromkeys(hashes + take_changes(session, entries)))[:CHANGES_MAX]:
        entries[CHANGES_KEY] = '"' + " ".join([session["session_id"], *latest]) + '"'
