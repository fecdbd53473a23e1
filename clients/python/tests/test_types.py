from __future__ import annotations

from typing import TYPE_CHECKING

import generate_types

if TYPE_CHECKING:
    from cluster import Cluster

    from curfew.types import Session, StoreReport


def test_generated_types_match_openapi_schema(cluster: Cluster) -> None:
    current = generate_types.render(cluster.call("GET", "/openapi.json"))
    advice = "run scripts/generate_types.py with the URL of a node"
    assert generate_types.FILE.read_text(encoding="utf-8") == current, advice


def build_with_original_fields() -> tuple[Session, StoreReport]:
    """Fails in mypy if one of these released types gains a required field."""
    session: Session = {
        "attributes": {},
        "audience": [],
        "claims": {},
        "expires_at": "",
        "factors": [],
        "idle_expires_at": None,
        "last_seen_at": "",
        "session_id": "",
        "started_at": "",
        "status": "active",
        "user_id": "ada",
        "version": 1,
    }
    report: StoreReport = {
        "application": "shop",
        "cut": 0,
        "databases": [],
        "plain_values": 0,
        "reading_again": False,
        "returned": 0,
        "sessions": 0,
        "summary": "",
        "unreadable": 0,
        "warnings": [],
        "with_user": 0,
        "without_lifetime": 0,
    }
    return session, report


def read_added_fields(session: Session, report: StoreReport) -> tuple[bool, bool]:
    """Fails in mypy if these fields can no longer be read as booleans."""
    return session["rotation"], report["has_visible_users"]
