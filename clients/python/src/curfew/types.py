"""The requests and responses of the HTTP API, as docs/reference/openapi.json describes them.

scripts/generate_types.py has made this file from a node's ``/openapi.json``. In a response, a member that is
``NotRequired`` is absent, and not ``None``, unless its description says so.
"""

from typing import Any, Literal, NotRequired, TypedDict


class ActorRequest(TypedDict):
    """The staff member's own session and the reason for impersonating the user."""

    reason: str
    """Why the staff member is impersonating the user."""
    session_id: NotRequired[str | None]
    """The ID of the staff member's session."""
    session_jwt: NotRequired[str | None]
    """A JWT of the staff member's session."""
    session_token: NotRequired[str | None]
    """Identifies the staff member's session. Send this field, `session_jwt`, or `session_id`. The session
    must be active and belong to a different user."""


class DataChanges(TypedDict):
    """Changes to the keys of a new session's data, in this order: `clear`, `remove`, `set`."""

    clear: NotRequired[bool | None]
    """If `true`, removes all keys."""
    remove: NotRequired[list[str] | None]
    """The keys to remove."""
    set: NotRequired[dict[str, Any] | None]
    """The values to store."""


At = str
"""A date and time in RFC 3339, such as `2026-01-01T10:00:00.000Z`."""


class FactorRequest(TypedDict):
    """A factor with which the user has authenticated."""

    at: NotRequired[At | None]
    """When your application verified the factor. The default is now."""
    method: str
    """The method, such as `pwd` or `otp`."""


class StartRequest(TypedDict):
    """The session to create."""

    actor: NotRequired[ActorRequest | None]
    """A staff member who impersonates the user in order to see what the user sees. Your application
    decides who is allowed to do this. Every response for the session includes `actor`. The session's
    JWTs contain the staff member's user ID as `act.sub` (RFC 8693), so your services can reject actions
    that only the user should perform.  The session lasts at most one hour. It also ends when the staff
    member's own session ends for any reason: revocation, a newer login, expiration, or the idle
    timeout.  The session does not count toward the per-user limit. It has no factors, so it cannot
    reach `aal2`. It cannot list or log out the user's devices, but it appears in the user's device
    list. The audit log records its creation and the reason. A cluster allows at most 1,000
    impersonation sessions at a time."""
    attributes: NotRequired[dict[str, Any] | None]
    """Data that your application stores with the session, up to 4,096 bytes. Attributes are not included
    in JWTs."""
    audience: NotRequired[list[str] | None]
    """The services that the JWTs are intended for. Defaults to the cluster's audience. The sessions of a
    registered application always have exactly that application's audience."""
    browser_id: NotRequired[str | None]
    """The browser's random ID. The login replaces the browser's other sessions in the same write, and
    inherits their data unless you send `data`. Replacing a login requires `sessions:revoke`."""
    cap_lifetimes: NotRequired[bool | None]
    """If `true`, `ttl_seconds` and `idle_timeout_seconds` are lowered to the policy's maximums instead of
    being rejected."""
    claims: NotRequired[dict[str, Any] | None]
    """Custom claims to include in every JWT, up to 4,096 bytes. The node rejects reserved claim names."""
    data: NotRequired[str | None]
    """Base64-encoded data to store with the session. Its size is limited by the policy's
    `session_data_max_bytes`."""
    data_changes: NotRequired[DataChanges | None]
    """Changes keys of the data that the session starts with, including inherited data. No node ever serves
    the login without these changes, so use them for a value that restricts it."""
    factors: NotRequired[list[FactorRequest] | None]
    """The factors that your application has verified, at most 16."""
    id_token: NotRequired[str | None]
    """The ID token from the login at your identity provider, which your application must have verified. A
    logout at the provider then revokes the session. The node does not store the token.  The node
    returns 400 if `iss` and `aud` do not match any of your application's providers or if the token is
    more than an hour old. It returns 409 `logged_out_at_provider` if the logout has already arrived."""
    idle_timeout_seconds: NotRequired[int | None]
    """The idle timeout. The policy sets the default and the maximum."""
    inherit_data: NotRequired[bool | None]
    """If `true`, the new session inherits the latest data of the session in `replaces_token`, so that no
    concurrent write is lost. That session must be an active login of the same user and application, and
    the token must not predate a step-up. You can also send `visitor_token`, whose session takes
    precedence. If neither session qualifies, `data` applies."""
    max_age_seconds: NotRequired[int | None]
    """Lowers the policy's maximum age for this login. The session ends this long after its newest factor,
    or after it was created if it has none, even if you extend it."""
    provisional: NotRequired[bool | None]
    """If `true`, the session is revoked with the user's other sessions, but doesn't authenticate the user.
    Use it if a second factor may still be missing. The session has no JWT, `authenticate` returns its
    user only as `provisional_user_id`, and `forward-auth` and `introspect` reject it. To complete the
    login, replace it with `replaces_token`."""
    replaces_token: NotRequired[str | None]
    """The session token or refresh token from the browser's previous login. That session is revoked in the
    same write and does not count toward the session limit. If the node rejects the request, that
    session remains active. An unknown or ended session is not an error.  This field requires the
    additional scope `sessions:revoke`, and a logout is recorded in the audit log."""
    rotation: NotRequired[bool | None]
    """If `true`, the response contains `refresh_token` instead of `session_token`, and Curfew revokes the
    session if a retired refresh token is reused. Requires `user_id`, and cannot be combined with
    `session_token` or `actor`."""
    session_token: NotRequired[str | None]
    """A custom session token, such as your web framework's session ID. It must be randomly generated and
    consist of 20 to 256 visible ASCII characters. By default, Curfew generates the token.  A custom
    token works wherever a session token is accepted. It must not begin with `cft_`, `cfk_`, or `ses_`.
    If another active session uses the same token, the node returns 409 `session_token_taken`. You can
    reuse the token after that session ends."""
    sessions_per_user_max: NotRequired[int | None]
    """Limits the user's concurrent sessions, including this one. It applies only to this login and can
    only lower the policy's limit. The oldest sessions are evicted, unless the policy's
    `sessions_per_user_mode` is `refuse`. Only the sessions that the API key could revoke are counted,
    and an eviction without `sessions:revoke` fails with 403."""
    sessions_per_user_tag: NotRequired[str]
    """One of `tags`. `sessions_per_user_max` then counts and evicts only this application's sessions that
    have this tag, such as those in one organization."""
    tags: NotRequired[list[str] | None]
    """Names by which you can list, revoke, or change sessions together, such as `org:acme`. Each has up to
    128 bytes. JWTs contain only a digest of the tags, in `curfew_tags`."""
    ttl_seconds: NotRequired[int | None]
    """The session's lifetime. The policy sets the default and the maximum."""
    visitor_token: NotRequired[str | None]
    """The token of the anonymous session that the user had before logging in. That session ends in the
    same write, and the new session inherits its data unless you send `data`. If the anonymous session
    has already ended, the new session starts without its data."""


Consistency = Literal["local", "strict"]
"""How up to date the response must be."""

AcrName = Literal["aal1", "aal2", "aal3"]
"""An assurance level."""


class AuthenticateRequest(TypedDict):
    """The credential to validate: either `session_token` or `session_jwt`."""

    browser_id: NotRequired[str | None]
    """Without a credential, returns this browser's anonymous session. It never finds a login."""
    cap_lifetimes: NotRequired[bool | None]
    """If `true`, `extend_seconds` is lowered to the policy's maximum instead of being rejected."""
    consistency: NotRequired[Consistency | None]
    """The default is `local`."""
    extend_seconds: NotRequired[int | None]
    """Extends the session so that it expires this many seconds from now. This shortens the session only if
    `session_ttl_max_seconds` has been lowered. Requires the additional scope `sessions:write`."""
    max_factor_age_seconds: NotRequired[int | None]
    """The maximum age of the most recent factor. If no factor is recent enough, the node returns 401
    `reauthentication_required`."""
    required_acr: NotRequired[AcrName | None]
    """The minimum assurance level. If the session has not reached it, the node returns 401
    `reauthentication_required`."""
    session_jwt: NotRequired[str | None]
    """An expired JWT can be exchanged for as long as the policy's `refresh_by_expired_jwt` setting allows.
    The JWT of a session with rotation is validated, but never exchanged."""
    session_token: NotRequired[str | None]
    """The session token to authenticate. Send either this field or `session_jwt`."""
    touch: NotRequired[bool | None]
    """If `false`, the check doesn't reset the idle timeout. Use it for checks that the user didn't cause,
    such as those of an open stream. The session must have a user, a JWT is validated but not exchanged,
    and the only other options allowed are `consistency` and `with_data`. The default is `true`."""
    with_data: NotRequired[bool | None]
    """If `true` and the session has data, the response includes `data` and `data_version`. The node then
    checks with a quorum first, unless you specify `consistency`."""


class RefreshRequest(TypedDict):
    """The refresh token to exchange."""

    refresh_token: str
    """The most recent refresh token that the client has received."""


Apply = Literal["next_jwt", "now"]
"""When services must see the new claims."""

Confirm = Literal["quorum", "everywhere"]
"""How far a revocation must propagate before the node responds."""


class ChangeRequest(TypedDict):
    """The changes to a session."""

    add_factor: NotRequired[FactorRequest | None]
    """Adding a factor also replaces the session token, so store the new token in the cookie. Earlier JWTs
    are then rejected and can't be exchanged. The policy's `rotate_on_reauthentication` setting can
    disable both.  A session stored through the Redis-compatible endpoint keeps its key. An anonymous
    session cannot have factors."""
    apply: NotRequired[Apply | None]
    """When the change takes effect for JWTs. The default is `now` if the update adds, changes, or removes
    a claim, or if `confirm` is `everywhere`. Otherwise, it is `next_jwt`."""
    attributes: NotRequired[dict[str, Any] | None]
    """A merge patch (RFC 7396), in which `null` removes a field."""
    claims: NotRequired[dict[str, Any] | None]
    """A merge patch, like `attributes`."""
    confirm: NotRequired[Confirm]
    """How far the change must propagate before the node responds. The default is `quorum`, which is the
    only value that `"apply": "next_jwt"` allows."""
    idle_timeout_seconds: NotRequired[int | None]
    """Lowers the idle timeout. If the session is already past it, the session is revoked, and the node
    returns 409 `session_ended`. Requires the additional scope `sessions:revoke`."""
    max_age_seconds: NotRequired[int | None]
    """Lowers the maximum age, in the same way as `idle_timeout_seconds`."""
    replace_claims: NotRequired[bool | None]
    """If `true`, `claims` replaces all of the session's claims instead of being merged. Use it to switch
    organizations. Requires both `claims` and `tags`."""
    replaces_jwt: NotRequired[str | None]
    """A JWT of this session. Unless it has expired, the response contains a JWT with the new claims and no
    later expiry. Not allowed with `add_factor`."""
    tags: NotRequired[list[str] | None]
    """Replaces all of the session's tags. Like the next two fields, it applies immediately."""


class RevokeRequest(TypedDict):
    """The sessions to revoke, and options."""

    all_applications: NotRequired[bool | None]
    """With `user_id` or `tag`, revokes that name in every application that your API key reaches."""
    application: NotRequired[str]
    """Revokes all sessions created by this application's API keys. Use it after a key has leaked, and
    revoke the key first. To revoke the sessions of a different application, the API key also needs
    `admin:write`.  When combined with `user_id`, `tag`, or `provider`, those sessions are revoked in
    that application and in the applications that share its users. If no application, API key, or
    session has this name, the node returns 400."""
    browser_id: NotRequired[str]
    """Logs a browser out: revokes all of its sessions, and rejects logins and data writes with this ID for
    a minute. Send it alone, or with the browser's `session_id`, `session_token`, or `session_jwt`."""
    confirm: NotRequired[Confirm | None]
    """How far the revocation must propagate before the node responds. The default is `quorum`.  With
    `"confirm": "everywhere"` and the header `Accept: text/event-stream`, the response is a stream of
    Server-Sent Events. If `Accept` also allows JSON, the node returns the regular response. While the
    request is in progress, `progress` events report which nodes and verifiers have acknowledged the
    revocation. The last event is either `ended`, which contains the regular response, or `problem`,
    which contains `status`, `code`, and `detail`. If neither event arrives, the connection has failed,
    and you should retry with the same `Idempotency-Key`.  A node confirms up to 256 revocations at a
    time. An additional one is still applied, and waits for up to a second. If it can't be confirmed,
    the status is 504, and you should retry with the same `Idempotency-Key`."""
    dry_run: NotRequired[bool | None]
    """If `true`, only counts the sessions. With the `consistency=local` parameter, the node counts them
    from its local state."""
    except_session_id: NotRequired[str]
    """With `user_id`, `tag`, or `provider`, a session to keep active."""
    issued_before: NotRequired[At]
    """Revokes all sessions created before this time, which also requires `admin:write`. When combined with
    `user_id`, `tag`, or `provider`, it only narrows them and does not require `admin:write`."""
    provider: NotRequired[str]
    """Revokes the sessions that are linked to the identity provider with this name."""
    reason: NotRequired[str | None]
    """The reason for the revocation, which verifiers receive in the revocation feed."""
    replace_token: NotRequired[bool | None]
    """If `true`, the same write replaces the token of the session in `except_session_id`, so that no copy
    of its token or JWTs survives. Store the new token from the response. Requires `user_id` and the
    additional scope `sessions:write`, and is not allowed for a stored session."""
    session_id: NotRequired[str]
    """Revokes one session. Send exactly one of `session_id`, `session_token`, `session_jwt`,
    `application`, and `issued_before`. Alternatively, send any of `user_id`, `tag`, and `provider`,
    which you can narrow with the last two. A session must then meet every condition. Omit the fields
    that you don't use, because a null or empty one is an error."""
    session_jwt: NotRequired[str]
    """Revokes the session that this JWT belongs to."""
    session_token: NotRequired[str]
    """Revokes the session that this token belongs to."""
    tag: NotRequired[str]
    """Revokes the sessions with this tag. As for `user_id`, the selection must be unambiguous."""
    user_id: NotRequired[str]
    """Revokes all of this user's sessions. If your API key reaches several applications that don't share
    their users, and the ID has sessions in more than one of them, also send `application` or
    `all_applications`. Otherwise, the node returns 409 `user_ambiguous`."""


class ChangeSessionsRequest(TypedDict):
    """The sessions to change, and the change.

    Send at least one of `user_id`, `tag`, and `provider`, and at least one of `claims`,
    `idle_timeout_seconds`, and `max_age_seconds`.
    """

    all_applications: NotRequired[bool | None]
    """If `true`, the selection may span applications that don't share their users. Otherwise, that fails
    with 409 `user_ambiguous`."""
    application: NotRequired[str]
    """Narrows the selection to this application and, if the API key may change their sessions, those that
    share its users."""
    claims: NotRequired[dict[str, Any] | None]
    """A merge patch (RFC 7396) for each session's claims, in which `null` removes a claim. If the result
    would be too large for any of the sessions, the node changes none."""
    confirm: NotRequired[Confirm | None]
    """How far the change must propagate before the node responds. The default is `quorum`."""
    dry_run: NotRequired[bool | None]
    """If `true`, only counts the selected sessions. Requires the additional scope `sessions:read`."""
    except_session_id: NotRequired[str]
    """A session to leave unchanged."""
    idle_timeout_seconds: NotRequired[int | None]
    """Lowers the idle timeout. Requires the additional scope `sessions:revoke`."""
    issued_before: NotRequired[At]
    """Narrows the selection to the sessions created before this time."""
    max_age_seconds: NotRequired[int | None]
    """Lowers the maximum age. Requires the additional scope `sessions:revoke`."""
    provider: NotRequired[str]
    """Selects the sessions that are linked to the identity provider with this name."""
    tag: NotRequired[str]
    """Selects the sessions with this tag."""
    user_id: NotRequired[str]
    """Selects this user's sessions."""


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
    """The number of verifiers, omitted if unknown."""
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
    """The number of verifiers, omitted if unknown. For a node that did not respond, this is the number
    that were connected when it last responded."""
    why: str


class Confirmation(TypedDict):
    """Which nodes and verifiers have acknowledged a revocation."""

    early: bool
    """`true`: every node and every verifier is accounted for. `false`: the request waited until the
    longest lease had expired."""
    elapsed_us: int
    """The time from the request to the confirmation, in microseconds."""
    nodes: Nodes
    unbounded: list[Unbounded]
    """Verifiers that accept JWTs while stale and did not acknowledge the revocation. They may still accept
    the revoked credentials."""
    unbounded_more: NotRequired[int]
    """The number of additional verifier groups that could not be counted and are omitted from `unbounded`."""
    verifiers: Verifiers
    waited_for: list[WaitedFor]
    """Nodes and verifiers that did not acknowledge the revocation. The request waited for their leases to
    expire, so they no longer accept the revoked credentials."""


class Actor(TypedDict):
    """The staff member who is impersonating the user."""

    reason: str
    """Why the staff member is impersonating the user."""
    session_id: str
    """The ID of the staff member's session."""
    user_id: str
    """The staff member's user ID."""


class Factor(TypedDict):
    """A part of a response."""

    at: str
    """When the user authenticated with this method."""
    method: str
    """The authentication method, such as `pwd`."""


class Revoked(TypedDict):
    """Who revoked a session, and why."""

    at: str
    """When the session was revoked."""
    by: str
    """The name of an API key or the ID of a session. A session ID identifies the newer session that
    replaced this one, the session from which the user logged this one out, or the staff member's
    session that this one ended with."""
    index: int
    """The index of the log entry."""
    reason: str | None
    """Why the session was revoked, or `null` if no reason was given."""


class Session(TypedDict):
    """A session."""

    actor: NotRequired[Actor]
    """The staff member who is impersonating the user in this session."""
    attributes: dict[str, Any]
    """Details that the application stores with the session, such as `ip_address`."""
    audience: list[str]
    """The `aud` claim of the session's JWTs."""
    claims: dict[str, Any]
    """The custom claims that are copied into the session's JWTs."""
    ended_at: NotRequired[str]
    """Included only after the session has ended."""
    expires_at: str
    """When the session expires, even if it is in use."""
    factors: list[Factor]
    """The authentication factors that the user has completed."""
    idle_expires_at: str | None
    """When the session expires if it is not used again, or `null` if it has no idle timeout."""
    last_seen_at: str
    """When the session was last used. Use is recorded at intervals, so this time can lag."""
    max_age_seconds: NotRequired[int]
    """The session's own maximum age. Omitted if only the policy's applies."""
    provisional_user_id: NotRequired[str]
    """The user of a provisional session, who has not been authenticated."""
    revoked: NotRequired[Revoked]
    """Included only if the session was revoked."""
    rotation: bool
    """Whether the session uses refresh token rotation."""
    session_id: str
    started_at: str
    status: str
    """`active`, `expired` or `revoked`."""
    tags: NotRequired[list[str]]
    """The names by which the session can be selected. Omitted if there are none."""
    user_id: str | None
    """`null` for an anonymous session, and when you create or authenticate a provisional one."""
    version: int
    """The version that is returned in `ETag`, for use with `If-Match`."""


class SessionAnswer(TypedDict):
    """A session, and its new credentials if there are any."""

    confirmed: NotRequired[Confirmation]
    """The nodes and verifiers that acknowledged the change. Included only with `confirm`."""
    data: NotRequired[str]
    """The session's data, encoded in Base64. Included only if requested."""
    data_version: NotRequired[int]
    """The version of `data`."""
    elapsed_ms: NotRequired[int]
    """The time since the node received the request, in milliseconds."""
    index: NotRequired[int]
    """The log index of the change."""
    jwt_expires_at: NotRequired[str]
    """When `session_jwt` expires. Included only with that field."""
    position: NotRequired[str]
    """The log position. Send it as `Curfew-Position` to read data that is at least this recent."""
    refresh_token: NotRequired[str]
    """Takes the place of `session_token` in a session with rotation. A refresh includes it only if there
    is a successor; otherwise, keep the current token."""
    session: Session
    session_jwt: NotRequired[str]
    """A short-lived JWT to send to your services. Omitted for an anonymous or provisional session."""
    session_token: NotRequired[str]
    """The secret to store in the user's cookie. Included only when the session is created or when a new
    factor replaces the token."""


class VerifierProgress(TypedDict):
    """A part of a response."""

    acked: int
    api_keys: list[str]
    """The API key names of the verifiers that have not acknowledged. A long list is truncated."""
    lease_expired: int
    unbounded: int
    waiting: int
    """The number of verifiers that may accept the revoked credentials until their lease expires."""


class NodeProgress(TypedDict):
    """One node's progress during a confirmation."""

    applied: bool | None
    """Whether the node has applied the revocation, or `null` if it has not responded."""
    applied_after_us: int | None
    """The time in microseconds from the request until the node reported applying the revocation. The node
    delays this report by up to 0.5 s while it waits for its verifiers."""
    node_id: int
    refused_after_us: int | None
    """The time in microseconds from the request until the node reported that its verifiers, except
    unbounded ones, also reject the credentials. `null` if that report never arrived, in which case the
    leases had expired after `confirmed.elapsed_us`."""
    verifiers: VerifierProgress | None
    """The verifiers connected to the node, or `null` until the node has applied the revocation."""


class StoreReport(TypedDict):
    """A report on the sessions that an application stores through the Redis-compatible endpoint."""

    application: str
    cut: int
    """The number of sessions whose TTL is shorter than the application requested."""
    databases: list[int]
    """The numbers of the Redis databases that the sessions were written to."""
    has_no_logins: bool
    """Whether the application is declared to have no logins."""
    has_visible_users: bool
    """Whether a user has been identified recently, even if nobody is logged in now."""
    plain_values: int
    """The number of non-session keys that the application has."""
    reading_again: bool
    """Whether the leader is reindexing the sessions, in which case the counts may change."""
    returned: int
    """The number of logins created under the key of a revoked login by the same user."""
    sessions: int
    summary: str
    """A one-line summary of the counts."""
    unreadable: int
    """The number of values that Curfew cannot read."""
    warnings: list[str]
    """Any problems, with their fixes."""
    with_user: int
    """The number of sessions in which Curfew has identified a user."""


class SessionsEnded(TypedDict):
    """The result of a revocation."""

    applications: NotRequired[dict[str, Any]]
    """The number of revoked sessions per application, included only with `user_id`, `tag`, or `provider`.
    The sum can be less than `revoked` if a user had more than 10,000 sessions, or if you repeat the
    request after five minutes."""
    confirmed: NotRequired[Confirmation]
    """The nodes and verifiers that acknowledged the revocation. Included only with `confirm=everywhere`."""
    dry_run: NotRequired[bool]
    """`true` for a dry run, which changes nothing. Omitted otherwise."""
    elapsed_ms: int
    """The time since the node received the request, in milliseconds."""
    index: int
    """The log index that `position` refers to."""
    nodes: NotRequired[list[NodeProgress]]
    """The last report from each node. Included only with `confirm=everywhere`."""
    position: str
    """The log position. Send it as `Curfew-Position` to read data that is at least this recent."""
    receipt: NotRequired[str]
    """The position to use with `GET /admin/v1/receipts/{position}`. Included only if the cluster will
    store a receipt."""
    refresh_token: NotRequired[str]
    """Takes the place of `session_token` in a session with rotation."""
    revoked: int
    """The number of sessions that were revoked or, in a dry run, would be revoked."""
    session_token: NotRequired[str]
    """With `replace_token`, the kept session's new token."""
    stored_sessions: NotRequired[list[StoreReport]]
    """The applications whose stored sessions may include logins by this user that Curfew cannot identify."""


class SessionsChanged(TypedDict):
    """The result of a change of many sessions."""

    changed: int
    """The number of sessions that were changed or, in a dry run, are selected."""
    confirmed: NotRequired[Confirmation]
    """The nodes and verifiers that acknowledged the change. Included only with `confirm`."""
    dry_run: NotRequired[bool]
    """`true` for a dry run, which changes nothing. Omitted otherwise."""
    elapsed_ms: int
    """The time since the node received the request, in milliseconds."""
    index: int
    """The log index of the change."""
    position: str
    """The log position. Send it as `Curfew-Position` to read data that is at least this recent."""
    revoked: int
    """The number of sessions that were revoked instead, because they were past a new limit."""


class SessionPage(TypedDict):
    """A part of a response."""

    next_cursor: str | None
    """The `cursor` for the next page, or `null` on the last page."""
    sessions: list[Session]
    stored_sessions: NotRequired[list[StoreReport]]
    """If the list is empty, the applications whose stored sessions may include logins by this user that
    Curfew cannot identify."""
