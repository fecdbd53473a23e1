//! The route table. Each entry specifies the method, path, listeners, required access, effect on
//! the state, query parameters, handler, and request and response types.
//!
//! The doc comments in the table become the descriptions in the OpenAPI document, and each
//! route's title is its summary. The doc comments on the types describe their fields.
//!
//! Paths that are not in the table return 404. Tests call every route without a key and with a key
//! that lacks the required scope.

use super::admin::activity::ActivityView;
use super::admin::api_keys::{ApiKeySecretResponse, KeyPage, NewKeyRequest, RotateKeyRequest};
use super::admin::applications::{ApplicationList, ApplicationRequest, ApplicationResponse};
use super::admin::audit::AuditPage;
use super::admin::backup::{BackupRequest, BackupStoredResponse, StoredRequest};
use super::admin::cluster::{
    BuildSnapshotResponse, ClusterView, MembershipChangeResponse, NewMemberRequest, ReplaceRequest,
    TransferRequest,
};
use super::admin::configuration::{Declare, Warned, configure};
use super::admin::fields::FieldsView;
use super::admin::import::{ImportRequest, ImportResponse, ImportedPage};
use super::admin::invitations::{InvitationList, InviteRequest, InviteResponse};
use super::admin::keys::ca::CaList;
use super::admin::keys::compromise_recovery::{ReplaceSecretRequest, ReplaceSecretResponse};
use super::admin::keys::keyring::{
    KeyringChangeResponse, KeyringView, RotateRequest, WithdrawRequest,
};
use super::admin::keys::rewrap::RewrapResponse;
use super::admin::policy::{PolicyRequest, PolicyResponse, PolicyView, SettingList};
use super::admin::providers::{AddProviderResponse, ProviderList, ProviderRequest};
use super::admin::receipts::ReceiptView;
use super::admin::sessions::search::{SearchRequest, SearchResult};
use super::admin::sessions::{DevicePage, DeviceResponse};
use super::admin::webhook_messages::{NextMessages, SkipRequest, WebhookHeadersRequest};
use super::admin::webhooks::{
    WebhookList, WebhookRequest, WebhookSecretResponse, WebhookTestResponse, WebhookView,
};
use super::batch::{self, BatchRequest, BatchResponse};
use super::checkup::{self, Checkup};
use super::console::sign_in::SignInResponse;
use super::health::{self, Readiness};
use super::oauth::endpoints::{IntrospectionResponse, Metadata};
use super::revocations::{AckRequest, AckResponse, RevocationList};
use super::sessions::{
    self, AuthenticateRequest, ChangeRequest, ChangeSessionsRequest, DataRequest, DeviceList,
    EndDevicesRequest, EndRequest, ExplainRequest, ExplainResponse, KeysResponse, ReadKeysRequest,
    RefreshRequest, RevokeRequest, RevokeResponse, SessionPage, SessionResponse, SessionsChanged,
    StartRequest,
};
use super::{admin, ca, console, oauth, openapi, providers};
use super::{forward_auth, revocations};
use crate::request::call::{BodyLimit, Call, Effect, HandlerResult};
use crate::request::handler::{read, write};
use crate::request::position::WritePosition;
use crate::request::route::{ListenerName, Route, RouteAccess};
use actix_web::http::Method;
use curfew_backup::format::ExportPart;
use curfew_service::actors::ActorStatsView;
use curfew_service::configuration::{
    Configuration, DeclarationResult, DeclaredApiKey, DeclaredApplication, DeclaredWebhook,
    ExportedDeclaration, FieldsRequest,
};
use curfew_service::error::Kind;
use curfew_service::json::EmptyRequest;
use curfew_service::scope::ApiScope;
use serde_json::{Map, Value};

const API: &[ListenerName] = &[ListenerName::Api];
const ADMIN: &[ListenerName] = &[ListenerName::Admin];
const BOTH: &[ListenerName] = &[ListenerName::Api, ListenerName::Admin];

macro_rules! routes {
    (schema) => { None };
    (schema $type:ty) => { Some(|schemas| schemas.subschema_for::<$type>()) };
    (is_optional) => { false };
    (is_optional $type:ty) => { true };
    (limit) => { BodyLimit::Standard };
    (limit $limit:ident) => { BodyLimit::$limit };
    ($( $(#[doc = $group_doc:literal])+ $group:literal { $(
        $(#[doc = $doc:literal])*
        $title:literal: $method:ident $pattern:literal $listeners:ident $access:expr, $effect:ident, [$($parameter:literal)*]
        => $handler:path $(, takes $takes:ty)? $(, may take $may_take:ty)? $(, up to $limit:ident)?,
        returns $status:literal $($response:ty)? $(, or [$($error:ident)+])?;
    )+ } )+) => {
        /// The name and the description of each group of routes.
        pub(crate) static GROUPS: &[(&str, &str)] = &[$( ($group, concat!($($group_doc, "\n"),+)) ),+];

        /// All routes. If two patterns match a path, a pattern without parameters takes precedence.
        /// Otherwise, the first one wins.
        pub static ROUTES: &[Route] = &[$($( Route {
            group: $group,
            title: $title,
            description: concat!($($doc, "\n"),*),
            method: Method::$method,
            pattern: $pattern,
            listeners: $listeners,
            access: $access,
            effect: Effect::$effect,
            parameters: &[$($parameter),*],
            handler: |call| Box::pin($handler(call)),
            request_schema: routes!(schema $($takes)? $($may_take)?),
            is_body_optional: routes!(is_optional $($may_take)?),
            body_limit: routes!(limit $($limit)?),
            status: $status,
            response_schema: routes!(schema $($response)?),
            errors: &[$($(Kind::$error),+)?],
        }, )+)+];
    };
}

use ApiScope::{
    AdminKeys, AdminMembers, AdminRead, AdminWrite, RevocationsRead, SessionsRead, SessionsRevoke,
    SessionsWrite,
};
use RouteAccess::{AnyKey, Client, Metrics, Open, Provider, Proxy, Scope as Needs, User};

#[rustfmt::skip]
routes! {
    /// Create, validate, update, and revoke sessions.
    "Sessions" {
        /// Call this after your application has verified the user's identity. Only `user_id` is
        /// needed. The response contains a session token and a short-lived JWT for your services.
        ///
        /// The session token is returned only in this response, so store it in the user's cookie.
        /// If the user has reached the policy's session limit, the node either evicts the oldest
        /// session or rejects the request, depending on the policy.
        "Create a session (login)": POST "/v1/sessions" API Needs(SessionsWrite), Write, []
            => write::<sessions::CreateSession>,
            takes StartRequest, up to StandardPlusData, returns 201 SessionResponse<'static>,
            or [UserIdInvalid ClaimsTooLarge AttributesTooLarge DataTooLarge AuthenticationTooOld
                AbovePolicyCap SessionLimit TokenTaken LoggedOut BrowserLoggedOut SigningKeysUnavailable TokenInvalid TokenExpired
                SessionNotFound SessionRevoked SessionExpired SessionChanged Superseded Conflict];

        /// Validates a credential and returns its session and a fresh JWT.
        ///
        /// Use it to check a session token, to verify a JWT, or to renew a JWT that has expired.
        /// To extend the session itself, add `extend_seconds`.
        ///
        /// An anonymous session also returns 200, but it has no user and no JWT, so check
        /// `session.user_id` as well as the status.
        "Validate or renew a session": POST "/v1/sessions/authenticate" API Needs(SessionsRead), Read, []
            => sessions::authenticate,
            takes AuthenticateRequest, returns 200 SessionResponse<'static>,
            or [TokenInvalid SessionNotFound SessionRevoked SessionExpired JwtTooOld Reauthenticate
                SessionChanged SigningKeysUnavailable ClaimsTooLarge AbovePolicyCap NoLeader OutcomeUnknown Conflict
                IdempotencyKeyReused FirstResponseGone TooManyIdempotentWrites];

        /// Exchanges a refresh token for a JWT.
        ///
        /// This route is only for sessions created with `"rotation": true`. For any other session,
        /// use `POST /v1/sessions/authenticate`.
        ///
        /// If the response contains `refresh_token`, store it in place of the current token. A retired
        /// token revokes its session and returns 401 `refresh_token_reused`. The request is always safe
        /// to retry, and `Idempotency-Key` is ignored.
        "Exchange a refresh token": POST "/v1/sessions/refresh" API Needs(SessionsWrite), Read, []
            => sessions::refresh,
            takes RefreshRequest, returns 200 SessionResponse<'static>,
            or [TokenInvalid RefreshTokenReused SessionNotFound SessionRevoked SessionExpired
                SigningKeysUnavailable ClaimsTooLarge NoLeader OutcomeUnknown];

        /// To log a user out, send their `session_token`. To log them out on every device, send
        /// `user_id` instead. To log out an organization, send the `tag` that its sessions have.
        ///
        /// An unknown or ended session is not an error, and it is not counted in `revoked`. The
        /// `consistency` parameter is allowed only in a dry run, where it defaults to `strict`.
        ///
        /// A value in the wrong field, such as a token or a logged-in user's ID in `session_id`, fails
        /// with 400.
        "Revoke sessions (logout)": POST "/v1/sessions/revoke" BOTH Needs(SessionsRevoke), Write, ["consistency"]
            => write::<sessions::RevokeSessions>, takes RevokeRequest, returns 200 RevokeResponse,
            or [AmbiguousUser UsersUnknown UnknownSession SessionEnded Superseded];

        /// Merges claims into the selected sessions, or lowers their limits. Verifiers then reject
        /// the sessions' older JWTs, and clients get new ones.
        ///
        /// A session that is already past a new limit is revoked. If the cluster is full, a change that adds
        /// data fails before it starts, or waits for room.
        "Change many sessions": POST "/v1/sessions/change" BOTH Needs(SessionsWrite), Write, []
            => write::<sessions::ChangeSessions>, takes ChangeSessionsRequest, returns 200 SessionsChanged,
            or [ClaimsTooLarge AmbiguousUser];

        /// Lists the active sessions that meet every condition, oldest first. Send at least one of
        /// `user_id`, `tag`, and `provider`. A page can be short although more pages follow.
        "List sessions": GET "/v1/sessions" BOTH Needs(SessionsRead), Read,
            ["user_id" "tag" "provider" "application" "issued_before" "except_session_id" "limit" "cursor" "consistency"]
            => read::<sessions::ListSessions>, returns 200 SessionPage<'static>;

        /// Explains why a session or credential is accepted or rejected.
        "Explain a credential": POST "/v1/sessions/explain" BOTH Needs(SessionsRead), Read, ["consistency"]
            => read::<sessions::ExplainSession>,
            takes ExplainRequest, returns 200 ExplainResponse<'static>, or [UnknownSession];

        /// Sets or removes keys without overwriting the changes of concurrent requests.
        ///
        /// The session's data must be a JSON object whose values are strings; otherwise, the node
        /// returns 409 `conflict`.
        "Change keys in session data": POST "/v1/sessions/data" API Needs(SessionsWrite), Write, []
            => write::<sessions::ChangeData>,
            takes DataRequest, up to KeyChanges, returns 204,
            or [TokenInvalid SessionNotFound SessionRevoked SessionExpired SessionChanged JwtTooOld
                BrowserLoggedOut BrowserLoggedIn VersionMismatch];

        /// Returns the session's keys and values, without a JWT. The node first checks with a quorum, so
        /// the response includes writes through other nodes.
        ///
        /// If the data is not a JSON object, the node returns 409 `conflict`.
        "Read keys in session data": POST "/v1/sessions/data/read" API Needs(SessionsRead), Read, []
            => sessions::read_keys,
            takes ReadKeysRequest, returns 200 KeysResponse<'static>,
            or [TokenInvalid SessionNotFound SessionRevoked SessionExpired SessionChanged JwtTooOld Conflict];

        /// Runs up to 64 calls concurrently, and responds when all have finished. Each call needs the
        /// scope of its own route, and succeeds or fails on its own. The Node.js SDK and Python's
        /// `AsyncClient` batch concurrent calls automatically.
        ///
        /// Give each write its own `Idempotency-Key`. A path or header that a batch doesn't allow rejects
        /// the whole batch. After any other failure of the batch, some calls may have been applied, so
        /// retry each with the same key, alone or in another batch.
        "Send several calls together": POST "/v1/batch" API AnyKey, Immediate, []
            => run_batch, takes BatchRequest, up to Batch, returns 200 BatchResponse;

        /// Returns the rule that ended or will end a session.
        "Explain a session": GET "/v1/sessions/{session_id}/explain" BOTH Needs(SessionsRead), Read, ["consistency"]
            => read::<sessions::ExplainSession>, returns 200 ExplainResponse<'static>, or [UnknownSession];

        /// Returns a session, even if it has ended.
        "Get a session": GET "/v1/sessions/{session_id}" BOTH Needs(SessionsRead), Read, ["consistency"]
            => read::<sessions::ShowSession>, returns 200 SessionResponse<'static>, or [UnknownSession];

        /// Updates a session's attributes, claims, tags, or limits, or adds a factor.
        ///
        /// If the update applies immediately, the response also includes `index`, `position`, and `elapsed_ms`.
        /// With `"confirm": "everywhere"`, it includes `confirmed` as well.
        "Update a session": PATCH "/v1/sessions/{session_id}" API Needs(SessionsWrite), Write, []
            => write::<sessions::UpdateSession>,
            takes ChangeRequest, returns 200 SessionResponse<'static>,
            or [ClaimsTooLarge AttributesTooLarge DataTooLarge TokenInvalid SessionNotFound UnknownSession SessionEnded VersionMismatch Superseded];

        /// `reason`, `confirm`, and the response are the same as for `POST /v1/sessions/revoke`.
        "Revoke a session by ID (logout)": DELETE "/v1/sessions/{session_id}" API Needs(SessionsRevoke), Write, ["confirm"]
            => write::<sessions::DeleteSession>,
            may take EndRequest, returns 200 RevokeResponse, or [VersionMismatch];

        /// `ETag` contains the version of the data. If the session has no data or has ended, the
        /// node returns 404 `data_not_found`.
        "Get session data": GET "/v1/sessions/{session_id}/data" API Needs(SessionsRead), Read, ["consistency"]
            => read::<sessions::ShowData>, returns 200, or [UnknownSession NoData];

        /// Stores the request body as the session's data.
        ///
        /// The body can have any content type, and its size is limited by the policy's
        /// `session_data_max_bytes`. `ETag` contains the new version. Send `If-Match` to prevent
        /// concurrent requests from overwriting each other's changes. The data is versioned
        /// separately from the session.
        ///
        /// You cannot change the user of a session that was stored through the `redis` listener. If
        /// the data identifies a different user or different tags, the node returns 409.
        "Store session data": PUT "/v1/sessions/{session_id}/data" API Needs(SessionsWrite), Write, []
            => write::<sessions::StoreData>,
            up to Data, returns 204,
            or [UnknownSession SessionEnded VersionMismatch UnsupportedMediaType];

        /// Lists a user's sessions, oldest first.
        "List a user's sessions": GET "/v1/users/{user_id}/sessions" BOTH Needs(SessionsRead), Read,
            ["status" "limit" "cursor" "consistency"]
            => read::<sessions::ListSessions>, returns 200 SessionPage<'static>;

        /// Lists a user's sessions, with the user ID in the query string.
        ///
        /// The response is the same as for `GET /v1/users/{user_id}/sessions`. Use this route for
        /// the user IDs `.` and `..`, which browsers, many URL libraries, and some proxies remove
        /// from paths, even when encoded as `%2E%2E`.
        "List sessions by query": GET "/v1/users/sessions" BOTH Needs(SessionsRead), Read,
            ["user_id" "status" "limit" "cursor" "consistency"]
            => read::<sessions::ListSessions>, returns 200 SessionPage<'static>;
    }

    /// These routes let users see where they are logged in and log out a device, such as a lost
    /// phone. Your application's server calls them on the user's behalf, with
    /// `Authorization: Bearer <session token>` and no API key. The node rejects a JWT with
    /// `token_invalid`, because every service receives the JWT. It rejects the token of an
    /// anonymous session with the same code.
    ///
    /// A session can access only sessions that belong to the same user and were created by the same
    /// application. All other sessions appear not to exist. To revoke a user's sessions in all
    /// applications, send `user_id` to `POST /v1/sessions/revoke`.
    "Devices" {
        /// Lists the user's active sessions.
        ///
        /// The list is not paginated. If the user has more than 1,000 sessions, it contains a
        /// subset of the newest ones.
        "List devices": GET "/v1/devices" API User, Read, ["limit" "consistency"]
            => read::<sessions::ListDevices>, returns 200 DeviceList;

        /// Logs out one device, or all devices except the caller's.
        ///
        /// An unknown session or another user's session is not an error, and it is not counted in
        /// `revoked`. The revocation's reason is `ended by the user`. A session can revoke itself,
        /// in which case a retry of the request returns 401 `session_revoked`.
        "Log out devices": POST "/v1/devices/end" API User, Write, []
            => write::<sessions::RevokeDevices>, takes EndDevicesRequest, returns 200 RevokeResponse, or [Superseded];
    }

    /// To verify a JWT, a service checks its signature against the public keys and follows the
    /// revocation feed. The `curfew-verifier` Rust library and the `curfew verifier` sidecar do
    /// both. `verifier/docs/feed-protocol.md` describes the messages and explains how to write a
    /// verifier.
    "Verifying JWTs" {
        /// Lists the revocations that a verifier must enforce.
        ///
        /// `consistency` defaults to `local`. A stale node also responds, with `fresh` set to
        /// `false`.
        "List revocations": GET "/v1/revocations" BOTH Needs(RevocationsRead), Read,
            ["after" "limit" "cursor" "nonce" "consistency"]
            => revocations::list, returns 200 RevocationList;

        /// Streams revocations as Server-Sent Events.
        ///
        /// The `Last-Event-ID` header has the same effect as `after`.
        "Stream revocations": GET "/v1/revocations/stream" API Needs(RevocationsRead), Immediate,
            ["after" "ack" "stale" "accept_seconds" "nonce"]
            => revocations::stream, returns 200, or [TooManyStreams];

        /// Lists everything that ended after a position, for use when restoring a backup.
        ///
        /// Services that verify JWTs should use the stream instead. The node always checks with a
        /// quorum first. It rejects the API key of a registered application, because the export
        /// includes the users of all applications.
        ///
        /// The node returns 409 `conflict` if the cluster no longer has everything since `after`,
        /// if it does not recognize that position, or if there have been more than 100,000
        /// revocations or 500,000 changed sessions. In these cases, create a new backup.
        "Export revocations": GET "/v1/revocations/export" API Needs(RevocationsRead), Read, ["after" "until"]
            => admin::export::export, returns 200 ExportPart, or [Conflict];

        /// Acknowledges that a verifier has applied the revocations up to an index.
        "Acknowledge revocations": POST "/v1/revocations/ack" API Needs(RevocationsRead), Immediate, []
            => revocations::ack,
            takes AckRequest, returns 200 AckResponse, or [UnknownSubscriber];

        /// Cross-origin requests from web pages are allowed.
        "List public keys": GET "/.well-known/jwks.json" API Open, Immediate, ["alg"]
            => oauth::jwks::jwks, returns 200 Map<String, Value>, or [SigningKeysUnavailable];

        "Get a public key as PEM": GET "/keys/{kid}.pem" API Open, Immediate, []
            => oauth::jwks::pem, returns 200, or [UnknownSigningKey SigningKeysUnavailable];

        /// Returns the cluster's CA certificate.
        ///
        /// If the cluster has no CA, the node returns 404 `ca_not_found`.
        "Get the CA certificate": GET "/ca.pem" BOTH Open, Immediate, []
            => ca::pem, returns 200, or [NoCa];
    }

    /// Standard endpoints for clients that are configured with only the issuer. A client sends its
    /// API key as a bearer token, with Basic authentication (the key's name or ID, and the key), or
    /// as `client_id` and `client_secret` in the form. Errors contain `error` and
    /// `error_description` (RFC 6749), plus `code`. If the API key is invalid, `WWW-Authenticate`
    /// contains the scheme that the client used.
    "OAuth" {
        /// Returns the issuer's metadata (RFC 8414).
        ///
        /// All URLs in the metadata begin with the issuer, so the issuer must be a URL at which
        /// clients can reach the nodes. Set it with `curfew policy set issuer=URL`.
        ///
        /// The issuer can include a path, such as `https://example.com/id`. The metadata is then
        /// also served at `/.well-known/oauth-authorization-server/id` and
        /// `/id/.well-known/oauth-authorization-server`. All `api` routes are also served under
        /// `/id`, so a proxy can forward the path unchanged.
        "Get OAuth metadata": GET "/.well-known/oauth-authorization-server" API Open, Immediate, []
            => oauth::endpoints::metadata, returns 200 Metadata<'static>, or [NotFormed];

        /// Returns the issuer's metadata at the OpenID Connect discovery path.
        ///
        /// This route is also served under the issuer's path.
        "Get OpenID metadata": GET "/.well-known/openid-configuration" API Open, Immediate, []
            => oauth::endpoints::metadata, returns 200 Metadata<'static>, or [NotFormed];

        /// Returns whether a JWT or session token is valid, along with its claims (RFC 7662).
        ///
        /// The node does not issue a new JWT or extend the session. `consistency` defaults to
        /// `local`.
        ///
        /// The response is `{"active": false}` if the credential is unknown or no longer valid, or
        /// if the session is not for your application. Your API key's application must either have
        /// created the session or be in its `audience`. A registered application must have created
        /// the session.
        "Introspect a token": POST "/oauth2/introspect" API Client(SessionsRead), Read, ["consistency"]
            => oauth::endpoints::introspect, returns 200 IntrospectionResponse;

        /// Revokes the session that a JWT or session token belongs to (RFC 7009).
        ///
        /// The node returns 200 even for an unknown credential. It returns 400
        /// `unauthorized_client` if the session is not for your application, using the same rule as
        /// `POST /oauth2/introspect`.
        "Revoke a token": POST "/oauth2/revoke" API Client(SessionsRevoke), Write, []
            => write::<oauth::endpoints::RevokeToken>, returns 200 IntrospectionResponse, or [ForeignToken];
    }

    /// Lets a reverse proxy authenticate each user request with a node.
    "Proxies" {
        /// Tells a reverse proxy whether to allow a user's request.
        ///
        /// The proxy can use any method and any path that begins with `/v1/forward-auth/`. It
        /// forwards the user's `Authorization` and `Cookie` headers and adds its own API key in
        /// `Curfew-Api-Key`.
        ///
        /// A 200 response allows the request. A 401 response means that the user must log in; if
        /// the code is `invalid_request`, the request contains valid credentials for two different
        /// users. A 403 response means that the node cannot decide or has rejected the proxy's API
        /// key.
        ///
        /// The request can contain several cookies with the name given in `Curfew-Cookie`, as well
        /// as an `Authorization` header that is meant for the application. Only Curfew session
        /// tokens and JWTs are considered. An ended credential is ignored if the request also
        /// contains a valid one.
        ///
        /// The cookie can also contain a custom session token, with or without percent-encoding. If
        /// the cookie is signed, as in `<token>.<signature>` or Express's `s:<token>.<signature>`,
        /// the part before the signature is also checked.
        ///
        /// `curfew verifier` serves the same route at `/forward-auth` without contacting a node for
        /// each request.
        "Authorize a proxied request": GET "/v1/forward-auth" API Proxy(SessionsRead), Immediate, []
            => forward_auth::authorize, returns 200;
    }

    /// Logouts at your identity provider revoke sessions in Curfew, and webhooks notify other
    /// systems of each revocation. See `docs/use/providers.md` and `docs/use/webhooks.md`.
    "Providers and webhooks" {
        /// Receives an OpenID Connect Back-Channel Logout token.
        ///
        /// The node responds after the logout is committed, and returns 200 even if no session was
        /// revoked. It keeps trying for 30 s, even if the caller disconnects. If no known key
        /// matches the token, the node fetches the provider's keys, at most once every 10 s.
        /// Between fetches, it responds immediately and checks the token again after the next
        /// fetch.
        "Receive a provider logout": POST "/v1/providers/{provider}/logout" API Provider, Immediate, []
            => providers::logout, returns 200;
        /// Receives a Shared Signals Security Event Token (RFC 8935).
        ///
        /// The node handles it like a logout token. Events that do not revoke a session are also
        /// acknowledged.
        "Receive a security event": POST "/v1/providers/{provider}/events" API Provider, Immediate, []
            => providers::events, returns 202;
        "List providers": GET "/admin/v1/providers" ADMIN Needs(AdminRead), Read, ["consistency"]
            => admin::providers::list, returns 200 ProviderList;
        /// Also requires the `sessions:revoke` scope. The node fetches the provider's metadata and
        /// keys, and returns 400 if it cannot. The leader then links the stored sessions that
        /// contain an ID token. If a provider with the same name, issuer, client ID, and
        /// application exists, its settings are replaced.
        "Add a provider": POST "/admin/v1/providers" ADMIN Needs(AdminWrite), StrictWrite, []
            => configure::<admin::providers::AddProvider>,
            takes ProviderRequest, returns 201 AddProviderResponse, or [UnknownApplication];
        /// Sessions keep their links, which take effect again if you add a provider with the same
        /// issuer, client ID, and application.
        "Remove a provider": DELETE "/admin/v1/providers/{provider}" ADMIN Needs(AdminWrite), StrictWrite, []
            => configure::<admin::providers::RemoveProvider>, returns 200 Warned<WritePosition>, or [UnknownProvider];
        /// Lists the webhooks, without their secrets.
        "List webhooks": GET "/admin/v1/webhooks" ADMIN Needs(AdminRead), Read, ["consistency"]
            => admin::webhooks::list, returns 200 WebhookList;
        /// Also requires the `revocations:read` scope. The receiver is notified of all subsequent
        /// revocations.
        "Add a webhook": POST "/admin/v1/webhooks" ADMIN Needs(AdminWrite), StrictWrite, []
            => configure::<admin::webhooks::IssueSecret>,
            takes WebhookRequest, returns 201 Warned<WebhookSecretResponse>, or [UnknownApplication];
        /// Returns a webhook, without its secret.
        "Get a webhook": GET "/admin/v1/webhooks/{webhook}" ADMIN Needs(AdminRead), Read, []
            => admin::webhooks::show, returns 200 WebhookView, or [UnknownWebhook];
        /// Creates or updates a webhook. Repeating the request changes nothing, and a secret that
        /// is no longer valid returns 409. Also requires the `revocations:read` scope.
        "Declare a webhook": PUT "/admin/v1/webhooks/{webhook}" ADMIN Needs(AdminWrite), StrictWrite, []
            => configure::<Declare>, takes DeclaredWebhook, returns 200 DeclarationResult, or [UnknownApplication];
        /// Removes a webhook and its queued messages.
        "Remove a webhook": DELETE "/admin/v1/webhooks/{webhook}" ADMIN Needs(AdminWrite), StrictWrite, []
            => configure::<admin::webhooks::ResumeOrRemoveWebhook<false>>, returns 200 Warned<WritePosition>, or [UnknownWebhook];
        /// Sends a `webhook.test` message from the node that handles the request.
        "Test a webhook": POST "/admin/v1/webhooks/{webhook}/test" ADMIN Needs(AdminWrite), Immediate, []
            => admin::webhooks::test,
            may take EmptyRequest, returns 200 WebhookTestResponse, or [UnknownWebhook Conflict];
        /// Also requires the `revocations:read` scope. For one day, messages are also signed with
        /// the previous secret.
        "Rotate a webhook secret": POST "/admin/v1/webhooks/{webhook}/rotate" ADMIN Needs(AdminWrite), StrictWrite, []
            => configure::<admin::webhooks::IssueSecret>, may take EmptyRequest, returns 200 Warned<WebhookSecretResponse>, or [UnknownWebhook];
        /// Replaces a webhook's custom headers, such as `Authorization`.
        "Set webhook headers": POST "/admin/v1/webhooks/{webhook}/headers" ADMIN Needs(AdminWrite), StrictWrite, []
            => configure::<admin::webhook_messages::SetWebhookHeaders>, takes WebhookHeadersRequest, returns 200 Warned<WritePosition>, or [UnknownWebhook Conflict];
        /// Returns the next messages that a webhook will deliver.
        ///
        /// Also requires the `revocations:read` scope.
        "List queued messages": GET "/admin/v1/webhooks/{webhook}/next" ADMIN Needs(AdminRead), Read, []
            => admin::webhook_messages::next,
            returns 200 NextMessages, or [UnknownWebhook];
        /// Skips a webhook's next messages.
        ///
        /// The receiver is then sent an `events.dropped` message.
        "Skip queued messages": POST "/admin/v1/webhooks/{webhook}/skip" ADMIN Needs(AdminWrite), StrictWrite, []
            => write::<admin::webhook_messages::SkipMessage>, takes SkipRequest, returns 200 WritePosition, or [UnknownWebhook Conflict];
        /// Resumes a webhook that is paused or waiting to retry.
        "Resume a webhook": POST "/admin/v1/webhooks/{webhook}/resume" ADMIN Needs(AdminWrite), StrictWrite, []
            => configure::<admin::webhooks::ResumeOrRemoveWebhook<true>>, may take EmptyRequest, returns 200 Warned<WritePosition>, or [UnknownWebhook];
    }

    /// Probes, findings, metrics, and this reference.
    "Health" {
        /// Identifies the service and links to the API reference.
        "Identify the service": GET "/" BOTH Open, Immediate, []
            => openapi::pages::service_info, returns 200 openapi::pages::ServiceInfo;

        /// Returns the API reference as a web page.
        "Get the API reference": GET "/docs" BOTH Open, Immediate, [] => openapi::pages::reference, returns 200;

        /// Returns the script that renders the API reference.
        "Get the reference renderer": GET "/docs/rapidoc.js" BOTH Open, Immediate, []
            => openapi::pages::renderer, returns 200;

        "Get the reference script": GET "/docs/page.js" BOTH Open, Immediate, [] => openapi::pages::script, returns 200;

        /// Returns this API's OpenAPI 3.1 document, for tools that generate clients.
        "Get the OpenAPI document": GET "/openapi.json" BOTH Open, Immediate, []
            => get_openapi, returns 200 Map<String, Value>;

        /// Returns 200 while the process is running.
        ///
        /// `?verbose` has no effect.
        "Check liveness": GET "/livez" BOTH Open, Immediate, ["verbose"]
            => health::livez, returns 200 Readiness;

        /// Returns 200 if this node is ready to serve requests, and 503 otherwise.
        ///
        /// `?verbose` includes the individual conditions. If other machines can reach the listener,
        /// directly or through a proxy, the conditions are included only for an API key with the
        /// `admin:read` scope.
        "Check readiness": GET "/readyz" BOTH Open, Immediate, ["verbose"]
            => health::readyz, returns 200 Readiness, or [ApiKeyInvalid InsufficientScope];

        /// Returns the findings that are relevant to an API key, and the information that
        /// `curfew doctor` needs.
        ///
        /// A stale node also responds. Without `admin:read`, the response omits other applications,
        /// peer addresses, and the error messages reported by members.
        ///
        /// With `user_id`, which requires `sessions:read` and a quorum, the only finding says whether
        /// that user has an active session.
        "List findings": GET "/v1/findings" BOTH AnyKey, Immediate, ["user_id" "application"]
            => checkup::get_findings, returns 200 Checkup;

        /// Returns the same response as `GET /v1/findings`, without `key` or the findings about
        /// stored sessions.
        ///
        /// If other machines can reach the listener, directly or through a proxy, the request
        /// requires an API key with the `admin:read` scope. However, because a stale node rejects
        /// all console sessions, it returns its findings to any caller. That response omits `nodes`
        /// and the details that require `admin:read`.
        "Get the health verdict": GET "/verdict" ADMIN Open, Immediate, []
            => checkup::get_verdict,
            returns 200 Checkup, or [ApiKeyMissing ApiKeyInvalid InsufficientScope];

        /// Returns metrics in the Prometheus text format.
        ///
        /// If `admin.metrics_public` is enabled, no API key is required.
        "Get metrics": GET "/metrics" ADMIN Metrics, Immediate, []
            => super::scrape::metrics, returns 200;

        /// Returns this node's session actor counters.
        "Get actor counters": GET "/admin/v1/actors" ADMIN Needs(AdminRead), Immediate, []
            => admin::cluster::get_actor_stats, returns 200 ActorStatsView;
    }

    /// The console's cookie and the `Curfew-Console-Secret` header together represent the API key
    /// that was used to sign in. The node accepts them only on the `admin` listener, only in requests
    /// from the console's own page, and only if the request contains no API key.
    "Console" {
        "Get the console page": GET "/console" ADMIN Open, Immediate, []
            => console::assets::page, returns 200;

        /// Signs in by exchanging an API key for a cookie and a console secret.
        ///
        /// Only the console page can call this route. Other clients use the API key directly.
        "Sign in": POST "/console/session" ADMIN Needs(AdminRead), Write, []
            => write::<console::sign_in::SignIn>, may take EmptyRequest, returns 201 SignInResponse<'static>;

        /// Returns the API key's name, ID, and scopes.
        "Get the signed-in key": GET "/console/session" ADMIN Needs(AdminRead), Immediate, []
            => console::sign_in::current_session, returns 200 SignInResponse<'static>;

        /// Signs out by revoking the cookie's session.
        "Sign out": DELETE "/console/session" ADMIN Needs(AdminRead), Write, []
            => write::<console::sign_in::SignOut>, returns 200 SignInResponse<'static>;

        /// Returns one of the console's static files.
        "Get a console file": GET "/console/{file}" ADMIN Open, Immediate, []
            => console::assets::file, returns 200, or [NoRoute];
    }

    /// Members, invitations, the leader and snapshots.
    "Cluster" {
        /// Returns the cluster's status as seen by this node.
        ///
        /// `consistency` defaults to `local`, in which case the node responds even if there is no
        /// leader.
        "Get cluster status": GET "/admin/v1/cluster" ADMIN Needs(AdminRead), Read, ["consistency"]
            => admin::cluster::get_status, returns 200 ClusterView;

        /// Immediately tries to form the cluster described in this node's settings.
        ///
        /// The node also does this automatically. If a precondition is not met, the node returns
        /// 409 with the reason.
        "Form the cluster": POST "/admin/v1/cluster/init" ADMIN Needs(AdminMembers), ClusterChange, []
            => write::<admin::cluster::FormCluster>, may take EmptyRequest, returns 200 ClusterView;

        /// Adds a node as a learner, which does not vote.
        "Add a member": POST "/admin/v1/cluster/members" ADMIN Needs(AdminMembers), ClusterChange, []
            => write::<admin::cluster::AddMember>,
            takes NewMemberRequest, returns 202 MembershipChangeResponse;

        /// Promotes a learner to a voter.
        "Promote a member": POST "/admin/v1/cluster/members/{id}/promote" ADMIN Needs(AdminMembers), ClusterChange, []
            => write::<admin::cluster::PromoteMember>,
            may take EmptyRequest, returns 200 MembershipChangeResponse, or [UnknownMember];

        /// Demotes a voter to a learner.
        "Demote a member": POST "/admin/v1/cluster/members/{id}/demote" ADMIN Needs(AdminMembers), ClusterChange, []
            => write::<admin::cluster::DemoteMember>,
            may take EmptyRequest, returns 200 MembershipChangeResponse, or [UnknownMember];

        /// Replaces a member with another node.
        ///
        /// The replaced member leaves the cluster.
        "Replace a member": POST "/admin/v1/cluster/members/{id}/replace" ADMIN Needs(AdminMembers), ClusterChange, []
            => write::<admin::cluster::ReplaceMember>,
            takes ReplaceRequest, returns 200 MembershipChangeResponse, or [UnknownMember];

        /// Allows an empty node that is configured with `id` to rejoin.
        ///
        /// The node is assigned a new ID, which is returned in `member`. If it has the same address
        /// as an unresponsive member, the cluster removes that member. If no such node asks to join
        /// within 10 s, the response is 409.
        "Readmit a node": POST "/admin/v1/cluster/members/{id}/admit" ADMIN Needs(AdminMembers), ClusterChange, []
            => write::<admin::cluster::AdmitNode>,
            may take EmptyRequest, returns 200 MembershipChangeResponse, or [UnknownMember];

        /// The member's ID can never be reused.
        "Remove a member": DELETE "/admin/v1/cluster/members/{id}" ADMIN Needs(AdminMembers), ClusterChange, []
            => write::<admin::cluster::RemoveMember>,
            returns 200 MembershipChangeResponse, or [UnknownMember];

        "List invitations": GET "/admin/v1/cluster/invitations" ADMIN Needs(AdminRead), Read, ["consistency"]
            => read::<admin::invitations::ListInvitations>, returns 200 InvitationList;

        /// Creates an invitation that lets new nodes join with `curfew join`.
        ///
        /// The API key must have every scope, because a member has full access to the cluster.
        "Create an invitation": POST "/admin/v1/cluster/invitations" ADMIN Needs(AdminMembers), StrictWrite, []
            => write::<admin::invitations::CreateInvitation>,
            may take InviteRequest, returns 201 InviteResponse;

        "Revoke an invitation": DELETE "/admin/v1/cluster/invitations/{invitation_id}" ADMIN Needs(AdminMembers), Write,
            []
            => write::<admin::invitations::RevokeInvitation>,
            returns 200 WritePosition, or [UnknownInvitation];

        /// Transfers leadership to another voter.
        ///
        /// The transfer times out after 2 s, or later if the nodes are far apart.
        "Transfer leadership": POST "/admin/v1/cluster/leader/transfer" ADMIN Needs(AdminWrite), ClusterChange, []
            => write::<admin::cluster::TransferLeadership>,
            may take TransferRequest, returns 200 MembershipChangeResponse, or [UnknownMember];

        /// Creates a snapshot on the node that handles the request.
        "Create a snapshot": POST "/admin/v1/cluster/snapshots" ADMIN Needs(AdminWrite), ClusterChange, []
            => write::<admin::cluster::BuildSnapshot>, may take EmptyRequest, returns 200 BuildSnapshotResponse;
    }

    /// The settings that all nodes share. `docs/reference/policy.md` explains each of them.
    "Policy" {
        /// Returns the settings that all nodes share.
        ///
        /// If you lower `max_staleness_ms` or `leeway_seconds`, Curfew honors the previous value
        /// until the leases and JWTs that rely on it expire. In the meantime, the response shows
        /// that value under `lingering`.
        "Get the policy": GET "/admin/v1/policy" ADMIN Needs(AdminRead), Read, ["consistency"]
            => admin::policy::show, returns 200 PolicyResponse<PolicyView>;

        /// Lists each setting's purpose, unit, bounds, and whether it can be `null`.
        "List policy settings": GET "/admin/v1/policy/settings" ADMIN Needs(AdminRead), Immediate, []
            => admin::policy::settings, returns 200 SettingList;

        /// Atomically updates the specified settings, leaving all others unchanged.
        ///
        /// With `dry_run`, the response shows what would change without applying it. Lowering a
        /// maximum lifetime or `sessions_per_user_max` also requires `sessions:revoke`.
        "Update the policy": PATCH "/admin/v1/policy" ADMIN Needs(AdminWrite), StrictWrite, []
            => configure::<admin::policy::ChangePolicy>,
            takes PolicyRequest, returns 200 PolicyResponse<PolicyView>, or [VersionMismatch];
    }

    /// Register the applications that share the cluster, and configure their stored sessions.
    "Applications" {
        "List applications": GET "/admin/v1/applications" ADMIN Needs(AdminRead), Read, ["consistency"]
            => admin::applications::list, returns 200 ApplicationList;

        /// Registers an application and creates its first API key.
        ///
        /// Your key must also have the four scopes that are granted to the new key:
        /// `sessions:read`, `sessions:write`, `sessions:revoke`, and `revocations:read`.
        "Register an application": POST "/admin/v1/applications" ADMIN Needs(AdminWrite), StrictWrite, []
            => configure::<admin::applications::CreateApplication>,
            takes ApplicationRequest, returns 201 Warned<ApplicationResponse>, or [UnknownApplication];

        /// Creates or updates an application and the API key that has its name.
        ///
        /// Repeating the request changes nothing, and a secret that is no longer valid returns
        /// 409. Your key needs the same scopes as for registering an application.
        "Declare an application": PUT "/admin/v1/applications/{application}" ADMIN Needs(AdminWrite), StrictWrite, []
            => configure::<Declare>, takes DeclaredApplication, returns 200 DeclarationResult, or [UnknownApplication];

        /// Declares the policy, applications, API keys, providers, and webhooks together.
        ///
        /// All changes are applied together, or none are. A dry run needs only `admin:read`.
        /// Otherwise, your key also needs `admin:write`. A key with that scope needs the scopes that
        /// the route of each changed object requires, even in a dry run. Changing a field that another owner sets returns 409, unless you set `force`.
        "Apply a configuration": POST "/admin/v1/apply" ADMIN Needs(AdminRead), StrictWrite, []
            => configure::<Declare>, takes Configuration, up to Batch, returns 200 DeclarationResult, or [UnknownApplication];

        /// Returns a declaration that matches the cluster. It has no owner, and omits secrets,
        /// disabled objects, and fields that have their default value.
        "Export the configuration": GET "/admin/v1/apply" ADMIN Needs(AdminRead), Read, ["consistency"]
            => admin::configuration::export, returns 200 ExportedDeclaration;

        /// The response's `connection` contains `YOUR_API_KEY` in place of the key.
        "Get an application": GET "/admin/v1/applications/{application}" ADMIN Needs(AdminRead), Read, ["consistency"]
            => admin::applications::show,
            returns 200 ApplicationResponse, or [UnknownApplication];

        /// The response is 409 while the application has API keys, providers, webhooks or active
        /// sessions.
        "Remove an application": DELETE "/admin/v1/applications/{application}" ADMIN Needs(AdminWrite), StrictWrite, []
            => configure::<admin::applications::DeleteApplication>,
            returns 200 Warned<WritePosition>, or [UnknownApplication];

        /// Returns an application's field settings and the field names found in its stored
        /// sessions.
        ///
        /// The response includes no field values other than `example_users`. The application does
        /// not have to be registered.
        "Get field settings": GET "/admin/v1/applications/{application}/fields" ADMIN Needs(AdminRead), Read, []
            => admin::fields::show, returns 200 FieldsView, or [UnknownApplication];

        /// Updates an application's field settings and how Curfew treats its keys.
        ///
        /// The leader then reindexes the stored sessions. The node waits up to 2 s for the reindex
        /// and returns the same response as `GET`.
        "Update field settings": POST "/admin/v1/applications/{application}/fields" ADMIN Needs(AdminWrite), StrictWrite,
            []
            => configure::<admin::fields::ChangeFields>,
            takes FieldsRequest, returns 200 Warned<FieldsView>, or [UnknownApplication];
    }

    /// An API key authenticates a caller, and its scopes determine what the caller can do.
    "API keys" {
        "List API keys": GET "/admin/v1/api-keys" ADMIN Needs(AdminRead), Read, ["limit" "cursor" "consistency"]
            => admin::api_keys::list, returns 200 KeyPage;

        /// Your key must also have every scope that is granted to the new key. The new key is
        /// returned only in this response.
        "Create an API key": POST "/admin/v1/api-keys" ADMIN Needs(AdminWrite), StrictWrite, []
            => configure::<admin::api_keys::IssueKey>, takes NewKeyRequest, returns 201 Warned<ApiKeySecretResponse>,
            or [UnknownApplication];

        /// Creates or updates the API key whose name is in the path.
        ///
        /// Repeating the request changes nothing, and a secret that is no longer valid returns
        /// 409. To change the key, your key must also have its current and new scopes.
        "Declare an API key": PUT "/admin/v1/api-keys/{key_id}" ADMIN Needs(AdminWrite), StrictWrite, []
            => configure::<Declare>, takes DeclaredApiKey, returns 200 DeclarationResult, or [UnknownApplication];

        /// Returns an API key by ID or name, without its secret.
        "Get an API key": GET "/admin/v1/api-keys/{key_id}" ADMIN Needs(AdminRead), Read, ["consistency"]
            => admin::api_keys::show, returns 200 ApiKeySecretResponse, or [UnknownApiKey];

        "Revoke an API key": DELETE "/admin/v1/api-keys/{key_id}" ADMIN Needs(AdminWrite), Write, []
            => configure::<admin::api_keys::ResumeOrRevokeKey<false>>,
            returns 200 Warned<WritePosition>, or [UnknownApiKey];

        /// Rotates an API key's secret.
        ///
        /// Your key must also have every scope of the rotated key.
        "Rotate an API key": POST "/admin/v1/api-keys/{key_id}/rotate" ADMIN Needs(AdminWrite), StrictWrite, []
            => configure::<admin::api_keys::IssueKey>,
            may take RotateKeyRequest, returns 200 Warned<ApiKeySecretResponse>, or [UnknownApiKey];

        /// Makes an API key that a restore has suspended valid again.
        ///
        /// Your key must also have every scope of the resumed key.
        "Resume an API key": POST "/admin/v1/api-keys/{key_id}/resume" ADMIN Needs(AdminWrite), StrictWrite, []
            => configure::<admin::api_keys::ResumeOrRevokeKey<true>>,
            may take EmptyRequest, returns 200 Warned<WritePosition>, or [UnknownApiKey];
    }

    /// Manage the keys that sign JWTs.
    "Signing keys" {
        /// Lists the signing keys, without their private keys.
        ///
        /// The cluster retains up to 32 retired or withdrawn keys.
        "List signing keys": GET "/admin/v1/keys" ADMIN Needs(AdminRead), Read, ["consistency"]
            => read::<admin::keys::keyring::ListSigningKeys>, returns 200 KeyringView;

        /// Rotates to the next signing key.
        ///
        /// At most 64 signing keys can be in use. At that limit, Curfew retires the oldest key
        /// whose JWTs have all expired. If there is no such key, the rotation fails with 503. The
        /// limit never prevents you from withdrawing a key.
        "Rotate the signing key": POST "/admin/v1/keys/rotate" ADMIN Needs(AdminKeys), StrictWrite, []
            => write::<admin::keys::keyring::RotateKey>,
            may take RotateRequest, returns 200 KeyringChangeResponse, or [NextKeyTooYoung];

        /// Withdraws a signing key after a leak.
        ///
        /// Nodes and verifiers then reject all JWTs signed with that key.
        "Withdraw a signing key": POST "/admin/v1/keys/{kid}/withdraw" ADMIN Needs(AdminKeys), StrictWrite, []
            => write::<admin::keys::keyring::WithdrawKey>,
            may take WithdrawRequest, returns 200 KeyringChangeResponse, or [UnknownSigningKey];
    }

    /// Rotate the certificate authority (CA) that issues the nodes' TLS certificates.
    "Certificate authority" {
        "List CAs": GET "/admin/v1/ca" ADMIN Needs(AdminRead), Read, ["consistency"]
            => read::<admin::keys::ca::ShowCa>, returns 200 CaList;

        /// Adds the next CA and returns the list of CAs.
        ///
        /// To rotate the CA, call `add`, `activate`, and `retire`, in that order. A step that is
        /// out of order returns 409 `conflict`.
        "Add the next CA": POST "/admin/v1/ca/add" ADMIN Needs(AdminKeys), StrictWrite, []
            => write::<admin::keys::ca::AddCa>, may take EmptyRequest, returns 200 CaList, or [NoCa];

        /// Activates the next CA for signing certificates.
        "Activate the next CA": POST "/admin/v1/ca/activate" ADMIN Needs(AdminKeys), StrictWrite, []
            => write::<admin::keys::ca::ActivateCa>, may take EmptyRequest, returns 200 CaList, or [NoCa];

        /// Deletes the previous CA.
        "Retire the previous CA": POST "/admin/v1/ca/retire" ADMIN Needs(AdminKeys), StrictWrite, []
            => write::<admin::keys::ca::RetireCa>, may take EmptyRequest, returns 200 CaList, or [NoCa];

        /// After the CAs are deleted, the nodes create a new one.
        "Delete all CAs": POST "/admin/v1/ca/reset" ADMIN Needs(AdminKeys), StrictWrite, []
            => write::<admin::keys::ca::ResetCa>, may take EmptyRequest, returns 200 CaList, or [NoCa];
    }

    /// Rotate or replace the secret that encrypts keys and other sensitive data.
    "Cluster secret" {
        /// Re-encrypts everything that the cluster secret protects, using this node's first secret.
        ///
        /// The node scans all stored sessions before it responds. If the request fails, retry it.
        "Rewrap encrypted data": POST "/admin/v1/secrets/rewrap" ADMIN Needs(AdminKeys), Write, []
            => write::<admin::keys::rewrap::RewrapSecrets>,
            may take EmptyRequest, returns 200 RewrapResponse, or [ClusterSecretMissing];

        /// Replaces a compromised cluster secret and revokes the exposed credentials.
        ///
        /// This revokes everything that an attacker could use with a copy of the data and the
        /// cluster secret. The API key must have every scope. If an earlier request already did
        /// this for the same secret, the node returns that result and makes no changes.
        "Replace the cluster secret": POST "/admin/v1/secrets/replace" ADMIN Needs(AdminKeys), StrictWrite, []
            => write::<admin::keys::compromise_recovery::ReplaceSecret>,
            takes ReplaceSecretRequest, returns 200 ReplaceSecretResponse, or [ClusterSecretMissing];
    }

    /// Download a backup of the cluster.
    "Backups" {
        /// Streams a backup.
        ///
        /// If the connection closes early, the backup is incomplete, which `curfew backup check`
        /// detects.
        ///
        /// By default, the node records the backup in its log and metrics once it has sent all of
        /// it. To record it only after you have stored it, send the header
        /// `Curfew-Backup-Counts: when-stored`. If the response includes the same header, call
        /// `POST /admin/v1/backup/stored` afterward. If it does not, the node had no quorum, and
        /// the backup is not recorded as successful.
        "Create a backup": POST "/admin/v1/backup" ADMIN Needs(AdminKeys), Read, []
            => admin::backup::create, may take BackupRequest, returns 200;

        /// Notifies the node that you have stored a backup.
        "Confirm a stored backup": POST "/admin/v1/backup/stored" ADMIN Needs(AdminKeys), Immediate, []
            => admin::backup::confirm_stored, takes StoredRequest, returns 200 BackupStoredResponse;
    }

    /// Move sessions from another store without logging users out.
    "Imports" {
        /// Imports sessions from another store, such as those that `curfew import` reads from
        /// Redis.
        ///
        /// Requests are safe to retry, because sessions that are already stored are left unchanged.
        ///
        /// Starting with the first request, the cluster tracks the application's logouts so that a
        /// later request cannot undo one. It stops tracking them 7 days after the last request,
        /// after a million logouts, or after a restore. From then on, a request with `source` but
        /// without `anew` returns 409.
        "Import sessions": POST "/admin/v1/sessions/import" ADMIN Needs(AdminWrite), Write, []
            => write::<admin::import::ImportSessions>,
            takes ImportRequest, up to Batch, returns 200 ImportResponse, or [Conflict NoLeader];

        /// Lists the sessions that were imported from a source.
        "List imported sessions": GET "/admin/v1/applications/{application}/imported" ADMIN Needs(AdminWrite), Read,
            ["source" "cursor"]
            => admin::import::list_imported, returns 200 ImportedPage, or [NoLeader];
    }

    /// The audit log records administrative calls and revocations.
    "Audit log" {
        /// Lists audit log entries, oldest first.
        ///
        /// With a filter, a page may contain fewer than `limit` entries, or none. Continue until
        /// `next_cursor` is `null`.
        "List audit entries": GET "/admin/v1/audit" ADMIN Needs(AdminRead), Read,
            ["after" "limit" "cursor" "key_name" "user_id" "since" "until" "consistency"]
            => read::<admin::audit::ListAudit>, returns 200 AuditPage;
    }

    /// Routes for the console and other operator tools. They expose the sessions of all
    /// applications, so an API key with `own_sessions` cannot have the `admin:read` scope that they
    /// require.
    "Search, activity and receipts" {
        /// Lists the sessions of a user or IP address with their devices, newest first.
        ///
        /// Also requires the `sessions:read` scope. Send either `user_id` or `ip_address`. Listing
        /// by address performs a search and is as expensive as `POST /admin/v1/search`.
        "List sessions with devices": GET "/admin/v1/sessions" ADMIN Needs(AdminRead), Read,
            ["user_id" "ip_address" "status" "limit" "cursor" "consistency"]
            => admin::sessions::list, returns 200 DevicePage<'static>;

        /// Also requires the `sessions:read` scope.
        "Get a session with its device": GET "/admin/v1/sessions/{session_id}" ADMIN Needs(AdminRead), Read,
            ["consistency"]
            => read::<admin::sessions::ShowDevice>,
            returns 200 DeviceResponse<'static>, or [UnknownSession];

        /// Searches for users by partial ID, and for IP addresses.
        ///
        /// Also requires the `sessions:read` scope. The request is read-only.
        ///
        /// A search scans every session, a few hundred at a time, so that it does not block writes.
        /// A node runs at most two searches concurrently. Additional searches wait up to 5 s and
        /// then fail with 503, so wait for each search to finish before sending the next one.
        "Search users and addresses": POST "/admin/v1/search" ADMIN Needs(AdminRead), Read, ["consistency"]
            => admin::sessions::search::search, takes SearchRequest, returns 200 SearchResult;

        /// Returns the logins and logouts across the cluster in the last hour.
        ///
        /// Without the `sessions:read` scope, `newest_logins` and `newest_logouts` are empty.
        "Get recent activity": GET "/admin/v1/activity" ADMIN Needs(AdminRead), Read, ["consistency"]
            => read::<admin::activity::ShowActivity>, returns 200 ActivityView<'static>;

        /// Returns the receipt of a revocation with `confirm=everywhere`, from any node.
        ///
        /// If the receipt identifies a user or a session, the `sessions:read` scope is also
        /// required. `consistency` defaults to `local`.
        ///
        /// The node stores a receipt just after it responds to the revocation. A request for a
        /// pending receipt waits up to 2 s. If the node fails in between, the receipt is lost, but
        /// the revocation is not. On `admin`, the node stores the receipt even if the client
        /// disconnects before the confirmation.
        ///
        /// The cluster retains the newest 1,000 receipts for calls on `admin` and the newest 1,000
        /// for calls on `api`. Receipts contain the user ID and IP address and outlive the session
        /// records. They are included in backups, and a restored cluster serves them under their
        /// original positions.
        ///
        /// Each node writes at most 10 receipts per second for `api` and 200 for `admin`.
        /// Revocations beyond that rate have no receipt. There is also no receipt if no session was
        /// revoked.
        "Get a revocation receipt": GET "/admin/v1/receipts/{position}" ADMIN Needs(AdminRead), Read, ["consistency"]
            => admin::receipts::show, returns 200 ReceiptView<'static>, or [UnknownReceipt];
    }
}

/// Builds the OpenAPI document, from which the manual's API reference is generated.
pub fn openapi_document() -> Value {
    openapi::build_document(ROUTES, GROUPS)
}

/// `GET /openapi.json`
async fn get_openapi(call: Call) -> HandlerResult {
    Ok(openapi::serve(&call, ROUTES, GROUPS))
}

async fn run_batch(call: Call) -> HandlerResult {
    batch::handle(call, ROUTES).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::route::PathRoutes;
    use curfew_service::caller::Caller;
    use curfew_service::scope::ApiScopes;

    #[test]
    fn every_private_route_needs_its_scope() {
        let public_paths = [
            "/keys/{kid}.pem",
            "/ca.pem",
            "/livez",
            "/readyz",
            "/verdict",
            "/",
            "/docs",
            "/docs/rapidoc.js",
            "/docs/page.js",
            "/openapi.json",
            "/console",
            "/console/{file}",
        ];
        for route in ROUTES {
            let scope = match route.access {
                RouteAccess::Open => {
                    assert!(
                        route.pattern.starts_with("/.well-known/")
                            || public_paths.contains(&route.pattern),
                        "{} is open",
                        route.pattern
                    );
                    continue;
                }
                User => {
                    assert!(route.pattern.starts_with("/v1/devices"));
                    continue;
                }
                Provider => {
                    assert!(route.pattern.starts_with("/v1/providers/"));
                    continue;
                }
                AnyKey => {
                    assert!(["/v1/findings", "/v1/batch"].contains(&route.pattern));
                    continue;
                }
                RouteAccess::Metrics => ApiScope::AdminRead,
                RouteAccess::Scope(scope) | Client(scope) | Proxy(scope) => scope,
            };
            let with_scope = Caller {
                scopes: ApiScopes::NONE.with(scope),
                ..Caller::ROOT
            };
            let without_scope = Caller {
                scopes: ApiScopes::ALL.without(scope),
                ..Caller::ROOT
            };
            assert!(with_scope.require_scope(scope).is_ok(), "{}", route.pattern);
            assert_eq!(
                without_scope
                    .require_scope(scope)
                    .expect_err("missing scope")
                    .kind()
                    .status(),
                403,
                "{}",
                route.pattern
            );
        }
    }

    #[test]
    fn routes_are_unique_and_on_the_right_listener() {
        for (index, route) in ROUTES.iter().enumerate() {
            let is_admin = matches!(
                route.access,
                Metrics | Needs(AdminRead | AdminWrite | AdminMembers | AdminKeys)
            ) || route.pattern.starts_with("/console")
                || route.pattern == "/verdict";
            assert_eq!(route.listeners == ADMIN, is_admin, "{}", route.pattern);
            let is_duplicate = ROUTES[index + 1..]
                .iter()
                .any(|other| (&other.method, other.pattern) == (&route.method, route.pattern));
            assert!(
                !is_duplicate,
                "{} {} is listed twice",
                route.method, route.pattern
            );
            // A route is unreachable if an earlier pattern matches its path.
            let shadows_route = |earlier: &Route| {
                let mut segments = earlier.pattern.split('/').zip(route.pattern.split('/'));
                let has_same_depth =
                    earlier.pattern.matches('/').count() == route.pattern.matches('/').count();
                earlier.pattern != route.pattern
                    && has_same_depth
                    && segments.all(|(pattern, segment)| {
                        pattern == segment || pattern.starts_with('{') && pattern.ends_with('}')
                    })
            };
            assert!(
                !ROUTES[..index].iter().any(shadows_route),
                "{}",
                route.pattern
            );
        }
    }

    #[test]
    fn route_effect_matches_http_method() {
        for route in ROUTES {
            assert_eq!(
                route.effect.is_write(),
                matches!(
                    route.method,
                    Method::POST | Method::PUT | Method::PATCH | Method::DELETE
                ) && !is_non_write_post(route)
                    // A provider's logout has no `Idempotency-Key` and must not wait for the node
                    // to be fresh.
                    && route.access != Provider
            );
        }
    }

    fn is_non_write_post(route: &Route) -> bool {
        let patterns = [
            "/admin/v1/webhooks/{webhook}/test",
            "/v1/sessions/authenticate",
            "/v1/sessions/refresh",
            "/v1/sessions/explain",
            "/v1/sessions/data/read",
            "/v1/batch",
            "/v1/revocations/ack",
            "/oauth2/introspect",
            "/admin/v1/search",
        ];
        patterns.contains(&route.pattern) || route.pattern.starts_with("/admin/v1/backup")
    }

    #[test]
    fn allow_header_lists_supported_methods() {
        let paths = PathRoutes::for_listener(ROUTES, ListenerName::Api, true);
        let session = paths
            .iter()
            .find(|path| path.pattern == "/v1/sessions/{session_id}")
            .expect("in the table");
        assert_eq!(session.allowed_methods(), "GET, HEAD, PATCH, DELETE");
        assert!(session.route(&Method::HEAD).is_some() && session.route(&Method::PUT).is_none());
        assert!(
            PathRoutes::unknown(ROUTES, ListenerName::Api)
                .routes
                .is_empty()
        );
    }
}
