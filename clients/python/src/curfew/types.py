"""The requests and responses of the HTTP API, as docs/http-api.md describes them.

scripts/generate_types.py has made this file from a node's ``/openapi.json``. In a response, a member that is
``NotRequired`` is absent, and not ``None``, unless its description says so.
"""

from __future__ import annotations

from typing import Any, Literal, TypedDict

from ._typing import NotRequired


class ActorRequest(TypedDict):
    """The staff member's own session, and why the staff member acts as the user."""

    reason: str
    session_id: NotRequired[str | None]
    session_jwt: NotRequired[str | None]
    session_token: NotRequired[str | None]


At = str
"""A date and time in RFC 3339, such as `2026-01-01T10:00:00.000Z`."""


class FactorRequest(TypedDict):
    """A factor with which the user has authenticated."""

    at: NotRequired[At | None]
    method: str


class StartRequest(TypedDict):
    """The session to start."""

    actor: NotRequired[ActorRequest | None]
    attributes: NotRequired[dict[str, Any] | None]
    audience: NotRequired[list[str] | None]
    claims: NotRequired[dict[str, Any] | None]
    data: NotRequired[str | None]
    factors: NotRequired[list[FactorRequest] | None]
    idle_timeout_seconds: NotRequired[int | None]
    replaces_token: NotRequired[str | None]
    session_token: NotRequired[str | None]
    ttl_seconds: NotRequired[int | None]
    visitor_token: NotRequired[str | None]


Consistency = Literal["local"] | Literal["strict"]
"""How recent the data in the answer must be."""

AcrName = Literal["aal1", "aal2", "aal3"]
"""An assurance level."""


class AuthenticateRequest(TypedDict):
    """The credential to check, and further requirements."""

    consistency: NotRequired[Consistency | None]
    extend_seconds: NotRequired[int | None]
    max_factor_age_seconds: NotRequired[int | None]
    required_acr: NotRequired[AcrName | None]
    session_jwt: NotRequired[str | None]
    session_token: NotRequired[str | None]
    with_data: NotRequired[bool | None]


Apply = Literal["next_jwt"] | Literal["now"]
"""From when on services must see the new claims."""

Confirm = Literal["quorum"] | Literal["everywhere"]
"""How far a revocation must have spread before the response."""


class ChangeRequest(TypedDict):
    """The changes to a session."""

    add_factor: NotRequired[FactorRequest | None]
    apply: NotRequired[Apply]
    attributes: NotRequired[dict[str, Any] | None]
    claims: NotRequired[dict[str, Any] | None]
    confirm: NotRequired[Confirm]
    """When the node responds; only with `"apply": "now"`."""


class RevokeRequest(TypedDict):
    """The sessions to revoke, and options."""

    application: NotRequired[str | None]
    confirm: NotRequired[Confirm | None]
    dry_run: NotRequired[bool | None]
    except_session_id: NotRequired[str | None]
    issued_before: NotRequired[At | None]
    reason: NotRequired[str | None]
    session_id: NotRequired[str | None]
    session_jwt: NotRequired[str | None]
    session_token: NotRequired[str | None]
    user_id: NotRequired[str | None]


class Nodes(TypedDict):
    """A part of a response."""

    acked: int
    lease_expired: int
    total: int


class Unbounded(TypedDict):
    """A part of a response."""

    accept_seconds: NotRequired[int]
    api_key: NotRequired[str]
    node_id: int
    verifiers: NotRequired[int]
    """The number of verifiers; absent if unknown."""
    why: str


class Verifiers(TypedDict):
    """A part of a response."""

    acked: int
    lease_expired: int
    total: int
    unbounded: int


class WaitedFor(TypedDict):
    """A part of a response."""

    api_key: NotRequired[str]
    node_id: int
    verifiers: NotRequired[int]
    """The number of verifiers. For a node that did not answer: how many followed it when it last answered.
    Absent if unknown."""
    why: str


class Confirmation(TypedDict):
    """Which nodes and verifiers have acknowledged a revocation."""

    early: bool
    """`true`: every node and every verifier is accounted for. `false`: the request waited until the
    longest lease had expired."""
    elapsed_us: int
    """The time from the request to the confirmation, microseconds."""
    nodes: Nodes
    unbounded: list[Unbounded]
    """Verifiers that accept while stale and did not acknowledge the revocation. They may still accept what
    was revoked."""
    unbounded_more: NotRequired[int]
    """How many further groups of verifiers could not be counted and are missing in `unbounded`."""
    verifiers: Verifiers
    waited_for: list[WaitedFor]
    """Nodes and verifiers that did not acknowledge the revocation. The request waited until their leases
    had expired, so they do not accept what was revoked."""


class Actor(TypedDict):
    """The staff member who acts as the user."""

    reason: str
    session_id: str
    user_id: str


class Factor(TypedDict):
    """A part of a response."""

    at: str
    method: str


class Revoked(TypedDict):
    """A part of a response."""

    at: str
    by: str
    index: int
    reason: str | None


class Session(TypedDict):
    """A session."""

    actor: NotRequired[Actor]
    """A staff member who acts as the user in this session."""
    attributes: dict[str, Any]
    audience: list[str]
    claims: dict[str, Any]
    ended_at: NotRequired[str]
    expires_at: str
    factors: list[Factor]
    idle_expires_at: str | None
    last_seen_at: str
    revoked: NotRequired[Revoked]
    session_id: str
    started_at: str
    status: str
    user_id: str | None
    """`null`: the visitor has not logged in."""
    version: int


class SessionAnswer(TypedDict):
    """A session, and its new credentials if there are any."""

    confirmed: NotRequired[Confirmation]
    """Which nodes and verifiers have acknowledged the change; only with `confirm`."""
    data: NotRequired[str]
    """The data beside the session, in Base64. Only if the request asks for it."""
    data_version: NotRequired[int]
    elapsed_ms: NotRequired[int]
    index: NotRequired[int]
    jwt_expires_at: NotRequired[str]
    older_verifiers: NotRequired[int | None]
    """The number of verifiers of earlier releases. They accept the JWTs from before the change until these
    expire. `null` if a node did not answer."""
    position: NotRequired[str]
    session: Session
    session_jwt: NotRequired[str]
    session_token: NotRequired[str]


class VerifierProgress(TypedDict):
    """A part of a response."""

    acked: int
    api_keys: list[str]
    """The names of the API keys of those that have not acknowledged; not of all, if there are many."""
    lease_expired: int
    unbounded: int
    waiting: int
    """They may accept what was revoked until their lease expires."""


class NodeProgress(TypedDict):
    """What one node has reported while a confirmation runs."""

    applied: bool | None
    """Whether the node refuses what was revoked; `null` if it has not answered."""
    applied_after_us: int | None
    """Microseconds from the request until the node reported that it has applied the revocation."""
    node_id: int
    refused_after_us: int | None
    """Microseconds from the request until the node reported that its verifiers refuse too, except
    unbounded ones. `null` if it has not reported that."""
    verifiers: VerifierProgress | None
    """The verifiers that follow the node; `null` before it has applied the revocation."""


class StoreReport(TypedDict):
    """The sessions that one application keeps by the Redis protocol."""

    application: str
    cut: int
    """How many have a shorter lifetime than the application has asked for."""
    databases: list[int]
    """The numbers of the Redis databases in which they were written."""
    reading_again: bool
    """Whether the leader reads the sessions again, so that the numbers may change."""
    sessions: int
    summary: str
    """The counts in one line."""
    unreadable: int
    """How many values Curfew cannot read."""
    warnings: list[str]
    """What is wrong, and what to do."""
    with_user: int
    """In how many of them Curfew sees a user."""


class SessionsEnded(TypedDict):
    """The result of a revocation."""

    applications: NotRequired[dict[str, Any]]
    """How many of them each application had; only for the sessions of a user."""
    confirmed: NotRequired[Confirmation]
    """Which nodes and verifiers have acknowledged the revocation; only with `confirm=everywhere`."""
    dry_run: NotRequired[bool]
    elapsed_ms: int
    index: int
    nodes: NotRequired[list[NodeProgress]]
    """What each node has reported; only with `confirm=everywhere`."""
    position: str
    receipt: NotRequired[str]
    """The position of the receipt; only if the cluster will keep one."""
    revoked: int
    stored_sessions: NotRequired[list[StoreReport]]
    """The applications whose stored sessions may have logins of the user that Curfew does not see."""


class SessionPage(TypedDict):
    """A part of a response."""

    next_cursor: str | None
    sessions: list[Session]
    stored_sessions: NotRequired[list[StoreReport]]
    """If the list is empty: the applications whose stored sessions may have logins of the user that Curfew
    does not see."""
