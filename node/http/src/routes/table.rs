//! The table of all routes: method, path, listener, who may call it, its effect on the state, query
//! parameters, handler, and the types of request and response.
//!
//! The doc comments in the table are the texts of the OpenAPI document. The first paragraph of a
//! route is its summary. The doc comments of the types describe the members.
//!
//! A path that is not in the table is 404. Tests ask each route without a key, and with a key that
//! lacks the scope.

use super::admin::activity::ActivityShape;
use super::admin::api_keys::{ApiKeyShown, KeyPage, NewKeyRequest, RotateKeyRequest};
use super::admin::applications::{ApplicationList, ApplicationRequest, ApplicationShown};
use super::admin::audit::AuditPage;
use super::admin::backup::{BackupCounted, BackupRequest, StoredRequest};
use super::admin::cluster::{
    ClusterShape, MembershipChanged, NewMemberRequest, ReplaceRequest, SnapshotBuilt,
    TransferRequest,
};
use super::admin::fields::{FieldsRequest, FieldsShape};
use super::admin::import::{ImportAnswer, ImportRequest, ImportedPage};
use super::admin::invitations::{InvitationCreated, InvitationList, InviteRequest};
use super::admin::keys::ca::CaList;
use super::admin::keys::keyring::{KeyringChanged, KeyringShape, RotateRequest, WithdrawRequest};
use super::admin::keys::secrets::Rewrapped;
use super::admin::keys::stolen::{ReplaceSecretRequest, SecretReplaced};
use super::admin::policy::{PolicyAnswer, PolicyRequest, PolicyShape, SettingList};
use super::admin::providers::{ProviderAdded, ProviderList, ProviderRequest};
use super::admin::receipts::ReceiptShape;
use super::admin::sessions::search::{SearchRequest, SearchResult};
use super::admin::sessions::{DeviceAnswer, DevicePage};
use super::admin::webhook_messages::{NextMessages, SkipRequest, WebhookHeadersRequest};
use super::admin::webhooks::{WebhookList, WebhookRequest, WebhookShown, WebhookTested};
use super::checkup::{self, Checkup};
use super::console::sign_in::SignedIn;
use super::health::{self, Readiness};
use super::oauth::endpoints::{Introspected, Metadata};
use super::revocations::{AckRequest, AckResponse, RevocationList};
use super::sessions::{
    self, AuthenticateRequest, ChangeRequest, DeviceList, EndDevicesRequest, EndRequest,
    ExplainRequest, Explained, RevokeRequest, SessionAnswer, SessionPage, SessionsEnded,
    StartRequest,
};
use super::{admin, ca, console, oauth, openapi, providers};
use super::{forward_auth, revocations};
use crate::request::call::{BodyLimit, Call, Effect, HandlerResult};
use crate::request::handler::{read, write};
use crate::request::position::WritePosition;
use crate::request::route::{ListenerName, Route, RouteAccess};
use actix_web::http::Method;
use curfew_backup::ExportPart;
use curfew_service::actors::ActorsSeen;
use curfew_service::error::Kind;
use curfew_service::json::Nothing;
use curfew_service::scope::ApiScope;
use serde_json::{Map, Value};

const API: &[ListenerName] = &[ListenerName::Api];
const ADMIN: &[ListenerName] = &[ListenerName::Admin];
const BOTH: &[ListenerName] = &[ListenerName::Api, ListenerName::Admin];

macro_rules! routes {
    (schema) => { None };
    (schema $type:ty) => { Some(|schemas| schemas.subschema_for::<$type>()) };
    (may_lack) => { false };
    (may_lack $type:ty) => { true };
    (limit) => { BodyLimit::Setting };
    (limit $limit:ident) => { BodyLimit::$limit };
    ($( $(#[doc = $about_group:literal])+ $group:literal { $(
        $(#[doc = $about:literal])+
        $method:ident $pattern:literal $listeners:ident $access:expr, $effect:ident, [$($parameter:literal)*]
        => $handler:path $(, takes $takes:ty)? $(, may take $may_take:ty)? $(, up to $limit:ident)?,
        gives $status:literal $($gives:ty)? $(, or [$($refuses:ident)+])?;
    )+ } )+) => {
        /// The name and the description of each group of routes.
        pub(crate) static GROUPS: &[(&str, &str)] = &[$( ($group, concat!($($about_group, "\n"),+)) ),+];

        /// All routes. If two patterns match a path, one without parameters counts, else the first.
        pub static ROUTES: &[Route] = &[$($( Route {
            group: $group,
            about: concat!($($about, "\n"),+),
            method: Method::$method,
            pattern: $pattern,
            listeners: $listeners,
            access: $access,
            effect: Effect::$effect,
            parameters: &[$($parameter),*],
            handler: |call| Box::pin($handler(call)),
            takes: routes!(schema $($takes)? $($may_take)?),
            may_lack_body: routes!(may_lack $($may_take)?),
            body_limit: routes!(limit $($limit)?),
            status: $status,
            gives: routes!(schema $($gives)?),
            refuses: &[$($(Kind::$refuses),+)?],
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
    /// Start, check, change and end sessions.
    "Sessions" {
        /// Starts a session.
        ///
        /// Only this response shows the session token. Keep it in the user's cookie. If the user
        /// has as many sessions as the policy allows, the node ends the oldest one or refuses the
        /// start, as the policy says.
        POST "/v1/sessions" API Needs(SessionsWrite), Write, []
            => write::<sessions::StartSession>,
            takes StartRequest, up to SettingAndData, gives 201 SessionAnswer<'static>,
            or [AbovePolicyCap SessionLimit TokenTaken LoggedOut SigningKeysClosed TokenInvalid TokenExpired
                SessionNotFound SessionRevoked SessionExpired SessionChanged];

        /// Checks a credential, and returns its session and a fresh JWT.
        POST "/v1/sessions/authenticate" API Needs(SessionsRead), Read, []
            => sessions::authenticate,
            takes AuthenticateRequest, gives 200 SessionAnswer<'static>,
            or [TokenInvalid SessionNotFound SessionRevoked SessionExpired JwtTooOld Reauthenticate
                SigningKeysClosed AbovePolicyCap NoLeader OutcomeUnknown Conflict
                IdempotencyKeyReused FirstAnswerGone TooManyIdempotentWrites];

        /// Ends sessions.
        ///
        /// An unknown or ended session is no error: `revoked` does not count it. Only a dry run
        /// takes `consistency`, and its default is `strict`.
        ///
        /// With `"confirm": "everywhere"` and the header `Accept: text/event-stream`, the response
        /// is a stream of Server-Sent Events. If `Accept` allows JSON too, the response is the
        /// usual one. While you wait, events `progress` show which nodes and verifiers have
        /// acknowledged. The last event is `ended`, with the usual response, or `problem`, with
        /// `status`, `code` and `detail`. If neither comes, the connection has failed: repeat the
        /// request with the same `Idempotency-Key`.
        POST "/v1/sessions/revoke" BOTH Needs(SessionsRevoke), Write, ["consistency"]
            => write::<sessions::RevokeSessions>, takes RevokeRequest, gives 200 SessionsEnded;

        /// Explains the session of a credential.
        POST "/v1/sessions/explain" BOTH Needs(SessionsRead), Read, ["consistency"]
            => read::<sessions::Explain>,
            takes ExplainRequest, gives 200 Explained<'static>, or [UnknownSession];

        /// Shows which rule has ended a session, or will end it.
        GET "/v1/sessions/{session_id}/explain" BOTH Needs(SessionsRead), Read, ["consistency"]
            => read::<sessions::Explain>, gives 200 Explained<'static>, or [UnknownSession];

        /// Shows a session, even after its end.
        GET "/v1/sessions/{session_id}" BOTH Needs(SessionsRead), Read, ["consistency"]
            => read::<sessions::ShowSession>, gives 200 SessionAnswer<'static>, or [UnknownSession];

        /// Changes the attributes and claims of a session, or adds a factor.
        ///
        /// With `"apply": "now"`, the response also has `index`, `position`, `elapsed_ms` and
        /// `older_verifiers`. With `"confirm": "everywhere"`, it also has `confirmed`.
        PATCH "/v1/sessions/{session_id}" API Needs(SessionsWrite), Write, []
            => write::<sessions::ChangeSession>,
            takes ChangeRequest, gives 200 SessionAnswer<'static>,
            or [UnknownSession SessionEnded VersionMismatch];

        /// Ends a session.
        ///
        /// `reason`, `confirm` and the response are those of `POST /v1/sessions/revoke`.
        DELETE "/v1/sessions/{session_id}" API Needs(SessionsRevoke), Write, ["confirm"]
            => write::<sessions::EndSession>,
            may take EndRequest, gives 200 SessionsEnded, or [VersionMismatch];

        /// Returns the data beside a session.
        ///
        /// `ETag` is the version of the data. Without data, or after the end of the session, the
        /// response is 404 `data_not_found`.
        GET "/v1/sessions/{session_id}/data" API Needs(SessionsRead), Read, ["consistency"]
            => read::<sessions::ShowData>, gives 200, or [UnknownSession NoData];

        /// Stores the body as the data beside a session.
        ///
        /// The body has any content type, and up to `session_data_max_bytes` of the policy. `ETag`
        /// is the new version. Send `If-Match`, so that two requests do not overwrite each other's
        /// changes. The data and the session have separate versions.
        ///
        /// A session of the `redis` listener keeps its user: the node refuses data that names
        /// another user with 409.
        PUT "/v1/sessions/{session_id}/data" API Needs(SessionsWrite), Write, []
            => write::<sessions::StoreData>,
            up to Data, gives 204,
            or [UnknownSession SessionEnded VersionMismatch UnsupportedMediaType];

        /// Lists the sessions of a user, oldest first.
        GET "/v1/users/{user_id}/sessions" BOTH Needs(SessionsRead), Read, ["status" "limit" "cursor" "consistency"]
            => read::<sessions::ListSessions>, gives 200 SessionPage<'static>;

        /// Lists the sessions of a user whose id is in the query.
        ///
        /// The response is that of `GET /v1/users/{user_id}/sessions`. Use this route for the user
        /// ids `.` and `..`. Browsers, many URL libraries and some proxies remove them from a path,
        /// even as `%2E%2E`.
        GET "/v1/users/sessions" BOTH Needs(SessionsRead), Read, ["user_id" "status" "limit" "cursor" "consistency"]
            => read::<sessions::ListSessions>, gives 200 SessionPage<'static>;
    }

    /// A user sees where they are logged in, and logs out a lost phone. Your application's server
    /// calls these routes for the user, with `Authorization: Bearer <session token>` and without an
    /// API key. The node refuses a JWT with `token_invalid`, because every service gets the JWT. It
    /// refuses the token of a visitor with the same code.
    ///
    /// A session reaches only the sessions of the same user that the same application has started.
    /// All others do not exist for it. To end a user's sessions in all applications, send `user_id`
    /// to `POST /v1/sessions/revoke`.
    "Devices" {
        /// Lists the active sessions of the user.
        ///
        /// There is one page. If the user has more than 1,000 sessions, it has some of the newest.
        GET "/v1/devices" API User, Read, ["limit" "consistency"]
            => read::<sessions::ListDevices>, gives 200 DeviceList;

        /// Logs out one device, or all but the one that asks.
        ///
        /// An unknown session, or that of another user, is no error: `revoked` does not count it.
        /// The revocation has the reason `ended by the user`. A session can end itself. A
        /// repetition of that request then gets 401 `session_revoked`.
        POST "/v1/devices/end" API User, Write, []
            => write::<sessions::EndDevices>, takes EndDevicesRequest, gives 200 SessionsEnded;
    }

    /// A service verifies the signature with the public keys, and gets the revocations from the
    /// feed. The Rust library `curfew-verifier` and the process `curfew verifier` do both.
    /// `verifier/docs/feed-protocol.md` describes the messages, and shows how to write a verifier.
    "Verifying JWTs" {
        /// Lists the revocations that a verifier must know.
        ///
        /// The default of `consistency` is `local`. A node that is not fresh answers too, and
        /// `fresh` says so.
        GET "/v1/revocations" BOTH Needs(RevocationsRead), Read, ["after" "limit" "cursor" "nonce" "consistency"]
            => revocations::list, gives 200 RevocationList;

        /// Sends each revocation as a Server-Sent Event.
        ///
        /// The header `Last-Event-ID` has the effect of `after`.
        GET "/v1/revocations/stream" API Needs(RevocationsRead), Watch, ["after" "ack" "stale" "accept_seconds" "nonce"]
            => revocations::stream, gives 200, or [TooManyStreams];

        /// Lists everything that ended after a position, for a restore from a backup.
        ///
        /// Services that verify JWTs use the stream instead. The node always asks a majority first.
        /// It refuses the API key of an added application, because the export shows the users of
        /// all applications.
        ///
        /// The response is 409 `conflict` if the cluster no longer has everything since `after`, or
        /// does not know that position. It is also 409 after more than 100,000 revocations or
        /// 500,000 changed sessions. Then make a new backup.
        GET "/v1/revocations/export" API Needs(RevocationsRead), Read, ["after" "until"]
            => admin::export::export, gives 200 ExportPart, or [Conflict];

        /// Acknowledges the revocations up to an index, for a verifier.
        POST "/v1/revocations/ack" API Needs(RevocationsRead), Watch, []
            => revocations::ack,
            takes AckRequest, gives 200 AckResponse, or [UnknownSubscriber];

        /// Returns the public keys.
        ///
        /// Scripts in web pages may read them too.
        GET "/.well-known/jwks.json" API Open, Watch, ["alg"]
            => oauth::jwks::jwks, gives 200 Map<String, Value>, or [SigningKeysClosed];

        /// Returns one public key as PEM.
        GET "/keys/{kid}.pem" API Open, Watch, []
            => oauth::jwks::pem, gives 200, or [UnknownSigningKey SigningKeysClosed];

        /// Returns the certificate of the cluster's CA.
        ///
        /// The response is 404 `ca_not_found` if the cluster has none.
        GET "/ca.pem" BOTH Open, Watch, []
            => ca::pem, gives 200, or [NoCa];
    }

    /// For clients that know only the issuer. A client sends its API key as Bearer, as Basic (the
    /// name or id of the key, and the key), or as `client_id` and `client_secret` in the form.
    /// Errors have `error` and `error_description` (RFC 6749), and `code`. After a wrong API key,
    /// `WWW-Authenticate` has the scheme that the client used.
    "OAuth" {
        /// Returns the metadata of the issuer (RFC 8414).
        ///
        /// All addresses begin with the issuer. So the issuer must be a URL at which clients reach
        /// the nodes: `curfew policy set issuer=URL`.
        ///
        /// An issuer may have a path, such as `https://example.com/id`. Its metadata is then also
        /// at `/.well-known/oauth-authorization-server/id` and at
        /// `/id/.well-known/oauth-authorization-server`. All routes of `api` are also below `/id`,
        /// so a proxy can pass on the path as it is.
        GET "/.well-known/oauth-authorization-server" API Open, Watch, []
            => oauth::endpoints::metadata, gives 200 Metadata<'static>, or [NotFormed];

        /// Returns the same metadata, at the path where OpenID clients look for it.
        ///
        /// This route also exists with the path of the issuer.
        GET "/.well-known/openid-configuration" API Open, Watch, []
            => oauth::endpoints::metadata, gives 200 Metadata<'static>, or [NotFormed];

        /// Shows whether a JWT or a session token is valid, and its claims (RFC 7662).
        ///
        /// The node returns no new JWT, and does not extend the session. The default of
        /// `consistency` is `local`.
        ///
        /// The response is `{"active": false}` if the credential is unknown or no longer valid, or
        /// if the session is not for your application. The application of your API key must have
        /// started the session, or be in its `audience`. An added application must have started it.
        POST "/oauth2/introspect" API Client(SessionsRead), Read, ["consistency"]
            => oauth::endpoints::introspect, gives 200 Introspected;

        /// Ends the session of a JWT or a session token (RFC 7009).
        ///
        /// The response is 200 for an unknown credential too. It is 400 `unauthorized_client` if
        /// the session is not for your application, by the rule of `POST /oauth2/introspect`.
        POST "/oauth2/revoke" API Client(SessionsRevoke), Write, []
            => write::<oauth::endpoints::RevokeToken>, gives 200 Introspected, or [ForeignToken];
    }

    /// A proxy asks a node about each request of a user.
    "Proxies" {
        /// Tells a proxy whether a user's request may pass.
        ///
        /// The proxy may use any method, and any path that begins with `/v1/forward-auth/`. It
        /// forwards the user's `Authorization` and `Cookie`, and adds its own API key as
        /// `Curfew-Api-Key`.
        ///
        /// 200: the request may pass. 401: the user must log in; with the code `invalid_request`,
        /// the request has valid credentials of two users. 403: the node cannot decide, or refuses
        /// the API key of the proxy.
        ///
        /// The request may have several cookies with the name in `Curfew-Cookie`, and an
        /// `Authorization` of the application's own. Only session tokens and JWTs of Curfew count.
        /// One that has ended does no harm beside a valid one.
        ///
        /// The cookie can also have a token of your own, percent-encoded or not. If the cookie is
        /// signed, as `<token>.<signature>` or Express's `s:<token>.<signature>`, the part before
        /// the signature counts too.
        ///
        /// `curfew verifier` has the same route at `/forward-auth`, and does not ask a node for
        /// each request.
        GET "/v1/forward-auth" API Proxy(SessionsRead), Watch, []
            => forward_auth::ask, gives 200;
    }

    /// Logouts at your login provider end sessions here, and webhooks tell other systems of each
    /// revocation. `docs/use/providers.md` and `docs/use/webhooks.md` explain them.
    "Providers and webhooks" {
        /// Receives a token of OpenID Connect Back-Channel Logout.
        ///
        /// The response comes after the commit, and is 200 also if no session has ended. The node
        /// tries for 30 s, even if the caller has gone. If no known key fits, the node fetches the
        /// keys, at most every 10 s. In between it responds at once, and checks the token again after
        /// the next fetch.
        POST "/v1/providers/{provider}/logout" API Provider, Watch, [] => providers::logout, gives 200;
        /// Receives a Security Event Token of Shared Signals (RFC 8935).
        ///
        /// The node treats it like a logout token. It acknowledges events that end no session too.
        POST "/v1/providers/{provider}/events" API Provider, Watch, [] => providers::events, gives 202;
        /// Lists the providers.
        GET "/admin/v1/providers" ADMIN Needs(AdminRead), Read, ["consistency"]
            => admin::providers::list, gives 200 ProviderList;
        /// Adds a provider.
        ///
        /// Your key also needs `sessions:revoke`. The node fetches the provider's metadata and keys,
        /// and responds with 400 if it cannot. The leader then links the stored sessions that have an
        /// ID token. A provider with the same name, issuer, client id and application gets the new settings.
        POST "/admin/v1/providers" ADMIN Needs(AdminWrite), CertainWrite, [] => write::<admin::providers::ProviderCreation>,
            takes ProviderRequest, gives 201 ProviderAdded, or [UnknownApplication];
        /// Removes a provider.
        ///
        /// The sessions keep their links. They count again for a provider with the same issuer, client
        /// id and application.
        DELETE "/admin/v1/providers/{provider}" ADMIN Needs(AdminWrite), CertainWrite, []
            => write::<admin::providers::ProviderRemoval>, gives 200 WritePosition, or [UnknownProvider];
        /// Lists the webhooks, without their secrets.
        GET "/admin/v1/webhooks" ADMIN Needs(AdminRead), Read, ["consistency"]
            => read::<admin::webhooks::ListWebhooks>, gives 200 WebhookList;
        /// Adds a webhook.
        ///
        /// Your key also needs `revocations:read`. The receiver gets the revocations from now on.
        POST "/admin/v1/webhooks" ADMIN Needs(AdminWrite), CertainWrite, [] => write::<admin::webhooks::WebhookCreation>,
            takes WebhookRequest, gives 201 WebhookShown, or [UnknownApplication];
        /// Removes a webhook, and the messages that wait for it.
        DELETE "/admin/v1/webhooks/{webhook}" ADMIN Needs(AdminWrite), CertainWrite, []
            => write::<admin::webhooks::WebhookRemoval>, gives 200 WritePosition, or [UnknownWebhook];
        /// Makes the node that you ask send a message of the type `webhook.test`.
        POST "/admin/v1/webhooks/{webhook}/test" ADMIN Needs(AdminWrite), Watch, [] => admin::webhooks::test,
            may take Nothing, gives 200 WebhookTested, or [UnknownWebhook];
        /// Gives a webhook a new secret.
        ///
        /// Your key also needs `revocations:read`. The secret before it signs too, for a day.
        POST "/admin/v1/webhooks/{webhook}/rotate" ADMIN Needs(AdminWrite), CertainWrite, []
            => write::<admin::webhooks::WebhookRotation>, may take Nothing, gives 200 WebhookShown, or [UnknownWebhook];
        /// Replaces the further headers of a webhook, such as `Authorization`.
        POST "/admin/v1/webhooks/{webhook}/headers" ADMIN Needs(AdminWrite), CertainWrite, []
            => write::<admin::webhook_messages::HeadersChange>, takes WebhookHeadersRequest, gives 200 WritePosition, or [UnknownWebhook Conflict];
        /// Shows the messages that the receiver of a webhook gets next.
        ///
        /// Your key also needs `revocations:read`.
        GET "/admin/v1/webhooks/{webhook}/next" ADMIN Needs(AdminRead), Read, [] => admin::webhook_messages::next,
            gives 200 NextMessages, or [UnknownWebhook];
        /// Skips the next messages of a webhook.
        ///
        /// The receiver then gets `events.dropped`.
        POST "/admin/v1/webhooks/{webhook}/skip" ADMIN Needs(AdminWrite), CertainWrite, []
            => write::<admin::webhook_messages::MessageSkip>, takes SkipRequest, gives 200 WritePosition, or [UnknownWebhook Conflict];
        /// Ends the pause of a webhook, or its wait after a failure.
        POST "/admin/v1/webhooks/{webhook}/resume" ADMIN Needs(AdminWrite), CertainWrite, []
            => write::<admin::webhooks::WebhookResumption>, may take Nothing, gives 200 WritePosition, or [UnknownWebhook];
    }

    /// Probes, findings, metrics and this document.
    "Health" {
        /// Describes this API as an OpenAPI 3.1 document, for tools that generate clients.
        GET "/openapi.json" API Open, Watch, []
            => show_table, gives 200 Map<String, Value>;

        /// Responds with 200 while the process runs.
        ///
        /// `?verbose` changes nothing.
        GET "/livez" BOTH Open, Watch, ["verbose"]
            => health::livez, gives 200 Readiness;

        /// Responds with 200 if this node should get requests, else with 503.
        ///
        /// `?verbose` adds the conditions. If other machines can reach the listener, also through a
        /// proxy, the node adds them only for an API key with the scope `admin:read`.
        GET "/readyz" BOTH Open, Watch, ["verbose"]
            => health::readyz, gives 200 Readiness, or [ApiKeyInvalid InsufficientScope];

        /// Returns the findings that concern an API key, and the facts that `curfew doctor` needs.
        ///
        /// A node that is not fresh answers too. Without `admin:read`, the response has nothing
        /// about other applications, no peer addresses, and no reasons in the words of a member.
        GET "/v1/findings" BOTH AnyKey, Watch, []
            => checkup::for_key, gives 200 Checkup;

        /// Returns the same as `GET /v1/findings`, without `key` and stored sessions.
        ///
        /// If other machines can reach the listener, also through a proxy, the request needs an API
        /// key with the scope `admin:read`. But a node that is not fresh refuses every console, so
        /// it gives its verdict to any caller. That verdict has no `nodes`, and none of the details
        /// that need `admin:read`.
        GET "/verdict" ADMIN Open, Watch, []
            => checkup::without_key,
            gives 200 Checkup, or [ApiKeyMissing ApiKeyInvalid InsufficientScope];

        /// Returns the metrics as Prometheus text.
        ///
        /// With the setting `admin.metrics_public`, the request needs no API key.
        GET "/metrics" ADMIN Metrics, Watch, []
            => health::metrics, gives 200;
    }

    /// The cookie of the console stands for the API key that has signed in. The node accepts the
    /// cookie only on `admin`, only in requests from the console's own page, and only without
    /// `Authorization`.
    "Console" {
        /// Returns the page of the console.
        GET "/console" ADMIN Open, Watch, []
            => console::page::page, gives 200;

        /// Signs in: exchanges the API key for the cookie.
        ///
        /// Only the page can do this. Other clients use the API key itself.
        POST "/console/session" ADMIN Needs(AdminRead), Write, []
            => write::<console::sign_in::SignIn>, may take Nothing, gives 201 SignedIn<'static>;

        /// Shows the name, the id and the scopes of the API key.
        GET "/console/session" ADMIN Needs(AdminRead), Watch, []
            => console::sign_in::signed_in, gives 200 SignedIn<'static>;

        /// Signs out: ends the session of the cookie.
        DELETE "/console/session" ADMIN Needs(AdminRead), Write, []
            => write::<console::sign_in::SignOut>, gives 200 SignedIn<'static>;

        /// Returns a file of the page.
        GET "/console/{file}" ADMIN Open, Watch, []
            => console::page::file, gives 200, or [NoRoute];
    }

    /// Members, invitations, the leader and snapshots.
    "Cluster" {
        /// Shows the cluster as this node sees it.
        ///
        /// The default of `consistency` is `local`. Then the node answers without a leader too.
        GET "/admin/v1/cluster" ADMIN Needs(AdminRead), Read, ["consistency"]
            => admin::cluster::cluster, gives 200 ClusterShape;

        /// Tries now to form the cluster that the settings of this node describe.
        ///
        /// Without this request, the node tries by itself. If a condition is not met, the response
        /// is 409 with the reason.
        POST "/admin/v1/cluster/init" ADMIN Needs(AdminMembers), ClusterChange, []
            => write::<admin::cluster::FormCluster>, may take Nothing, gives 200 ClusterShape;

        /// Adds a node as a learner, which has no vote.
        POST "/admin/v1/cluster/members" ADMIN Needs(AdminMembers), ClusterChange, []
            => write::<admin::cluster::AddMember>,
            takes NewMemberRequest, gives 202 MembershipChanged;

        /// Makes a learner a voter.
        POST "/admin/v1/cluster/members/{id}/promote" ADMIN Needs(AdminMembers), ClusterChange, []
            => write::<admin::cluster::PromoteMember>,
            may take Nothing, gives 200 MembershipChanged, or [UnknownMember];

        /// Makes a voter a learner.
        POST "/admin/v1/cluster/members/{id}/demote" ADMIN Needs(AdminMembers), ClusterChange, []
            => write::<admin::cluster::DemoteMember>,
            may take Nothing, gives 200 MembershipChanged, or [UnknownMember];

        /// Replaces a member with another node.
        ///
        /// The replaced member leaves the cluster.
        POST "/admin/v1/cluster/members/{id}/replace" ADMIN Needs(AdminMembers), ClusterChange, []
            => write::<admin::cluster::ReplaceMember>,
            takes ReplaceRequest, gives 200 MembershipChanged, or [UnknownMember];

        /// Lets an empty node that has `id` in its settings join again.
        ///
        /// The node gets a new id, which `member` shows. If it has the address of a member that
        /// does not answer, the cluster removes that member. If no such node asks to join within 10
        /// s, the response is 409.
        POST "/admin/v1/cluster/members/{id}/admit" ADMIN Needs(AdminMembers), ClusterChange, []
            => write::<admin::cluster::AdmitNode>,
            may take Nothing, gives 200 MembershipChanged, or [UnknownMember];

        /// Removes a member.
        ///
        /// No node can use its id again.
        DELETE "/admin/v1/cluster/members/{id}" ADMIN Needs(AdminMembers), ClusterChange, []
            => write::<admin::cluster::RemoveMember>,
            gives 200 MembershipChanged, or [UnknownMember];

        /// Lists the invitations.
        GET "/admin/v1/cluster/invitations" ADMIN Needs(AdminRead), Read, ["consistency"]
            => read::<admin::invitations::ListInvitations>, gives 200 InvitationList;

        /// Creates an invitation, with which new nodes can join by `curfew join`.
        ///
        /// The API key needs every scope, because a member can do everything.
        POST "/admin/v1/cluster/invitations" ADMIN Needs(AdminMembers), CertainWrite, []
            => write::<admin::invitations::NewInvitation>,
            may take InviteRequest, gives 201 InvitationCreated;

        /// Revokes an invitation.
        DELETE "/admin/v1/cluster/invitations/{invitation_id}" ADMIN Needs(AdminMembers), Write, []
            => write::<admin::invitations::RevokeInvitation>,
            gives 200 WritePosition, or [UnknownInvitation];

        /// Transfers the leadership to another voter.
        POST "/admin/v1/cluster/leader/transfer" ADMIN Needs(AdminWrite), ClusterChange, []
            => write::<admin::cluster::TransferLead>,
            may take TransferRequest, gives 200 MembershipChanged, or [UnknownMember];

        /// Makes the node that you ask write a snapshot now.
        POST "/admin/v1/cluster/snapshots" ADMIN Needs(AdminWrite), ClusterChange, []
            => write::<admin::cluster::BuildSnapshot>, may take Nothing, gives 200 SnapshotBuilt;
    }

    /// The settings that all nodes share. `docs/reference/policy.md` explains each of them.
    "Policy" {
        /// Shows the settings that all nodes share.
        GET "/admin/v1/policy" ADMIN Needs(AdminRead), Read, ["consistency"]
            => read::<admin::policy::ShowPolicy>, gives 200 PolicyAnswer<PolicyShape<'static>>;

        /// Explains the settings: what each does, its unit, its bounds, and whether it can be
        /// `null`.
        GET "/admin/v1/policy/settings" ADMIN Needs(AdminRead), Watch, []
            => admin::policy::settings, gives 200 SettingList;

        /// Does the same as `PATCH`, for older clients.
        PUT "/admin/v1/policy" ADMIN Needs(AdminWrite), CertainWrite, []
            => write::<admin::policy::ChangePolicy>,
            takes PolicyRequest, gives 200 PolicyAnswer<PolicyShape<'static>>, or [VersionMismatch];

        /// Changes the settings that you send, all in one step, and no others.
        ///
        /// With `dry_run`, the response shows what would change, and nothing changes. While a
        /// member runs an earlier release, `issuer`, `jwt_typ` and `audit_entries_max` change only
        /// alone. With other changes, the response is 409 `conflict`.
        PATCH "/admin/v1/policy" ADMIN Needs(AdminWrite), CertainWrite, []
            => write::<admin::policy::ChangePolicy>,
            takes PolicyRequest, gives 200 PolicyAnswer<PolicyShape<'static>>, or [VersionMismatch];
    }

    /// Signing keys, the CA, applications, API keys, cluster secrets, backups, imports and the
    /// audit log.
    "Keys" {
        /// Lists the signing keys, without their private parts.
        GET "/admin/v1/keys" ADMIN Needs(AdminRead), Read, ["consistency"]
            => read::<admin::keys::keyring::ListSigningKeys>, gives 200 KeyringShape;

        /// Makes the next signing key sign.
        POST "/admin/v1/keys/rotate" ADMIN Needs(AdminKeys), CertainWrite, []
            => write::<admin::keys::keyring::SigningKeyRotation>,
            may take RotateRequest, gives 200 KeyringChanged, or [NextKeyTooYoung];

        /// Withdraws a signing key after a leak.
        ///
        /// Nodes and verifiers then refuse all JWTs that the key has signed.
        POST "/admin/v1/keys/{kid}/withdraw" ADMIN Needs(AdminKeys), CertainWrite, []
            => write::<admin::keys::keyring::SigningKeyWithdrawal>,
            may take WithdrawRequest, gives 200 KeyringChanged, or [UnknownSigningKey];

        /// Lists the CAs.
        GET "/admin/v1/ca" ADMIN Needs(AdminRead), Read, ["consistency"]
            => read::<admin::keys::ca::ShowCa>, gives 200 CaList;

        /// Adds the next CA, and returns the list.
        ///
        /// The steps to a new CA are `add`, `activate` and `retire`. A step out of order gets 409
        /// `conflict`.
        POST "/admin/v1/ca/add" ADMIN Needs(AdminKeys), CertainWrite, []
            => write::<admin::keys::ca::AddCa>, may take Nothing, gives 200 CaList, or [NoCa];

        /// Lets the next CA sign.
        POST "/admin/v1/ca/activate" ADMIN Needs(AdminKeys), CertainWrite, []
            => write::<admin::keys::ca::ActivateCa>, may take Nothing, gives 200 CaList, or [NoCa];

        /// Deletes the previous CA.
        POST "/admin/v1/ca/retire" ADMIN Needs(AdminKeys), CertainWrite, []
            => write::<admin::keys::ca::RetireCa>, may take Nothing, gives 200 CaList, or [NoCa];

        /// Deletes all CAs.
        ///
        /// The nodes then make a new one.
        POST "/admin/v1/ca/reset" ADMIN Needs(AdminKeys), CertainWrite, []
            => write::<admin::keys::ca::ResetCa>, may take Nothing, gives 200 CaList, or [NoCa];

        /// Lists the applications.
        GET "/admin/v1/applications" ADMIN Needs(AdminRead), Read, ["consistency"]
            => admin::applications::list, gives 200 ApplicationList;

        /// Adds an application with its first API key.
        ///
        /// Your key also needs the four scopes that the new key gets: `sessions:read`,
        /// `sessions:write`, `sessions:revoke` and `revocations:read`.
        POST "/admin/v1/applications" ADMIN Needs(AdminWrite), CertainWrite, []
            => write::<admin::applications::ApplicationCreation>,
            takes ApplicationRequest, gives 201 ApplicationShown, or [UnknownApplication];

        /// Shows an application.
        ///
        /// Its `connection` has `YOUR_API_KEY` in place of the key.
        GET "/admin/v1/applications/{application}" ADMIN Needs(AdminRead), Read, ["consistency"]
            => read::<admin::applications::ShowApplication>,
            gives 200 ApplicationShown, or [UnknownApplication];

        /// Removes an application.
        ///
        /// The response is 409 while the application has API keys, providers, webhooks or active
        /// sessions.
        DELETE "/admin/v1/applications/{application}" ADMIN Needs(AdminWrite), CertainWrite, []
            => write::<admin::applications::ApplicationRemoval>,
            gives 200 WritePosition, or [UnknownApplication];

        /// Shows the fields of an application, and the names of the fields in its stored sessions.
        ///
        /// The response never has their values. The application need not be an added one.
        GET "/admin/v1/applications/{application}/fields" ADMIN Needs(AdminRead), Read, []
            => admin::fields::show, gives 200 FieldsShape, or [UnknownApplication];

        /// Replaces the fields of an application, and how Curfew treats its keys.
        ///
        /// The leader then reads the stored sessions again. The response waits for that for up to 2
        /// s, and is that of `GET`.
        POST "/admin/v1/applications/{application}/fields" ADMIN Needs(AdminWrite), CertainWrite, []
            => write::<admin::fields::ChangeFields>,
            takes FieldsRequest, gives 200 FieldsShape, or [UnknownApplication];

        /// Lists the sessions that an import has brought from one source.
        GET "/admin/v1/applications/{application}/imported" ADMIN Needs(AdminWrite), Read, ["source" "cursor"]
            => admin::import::imported, gives 200 ImportedPage, or [NoLeader];

        /// Lists the API keys.
        GET "/admin/v1/api-keys" ADMIN Needs(AdminRead), Read, ["limit" "cursor" "consistency"]
            => read::<admin::api_keys::ListApiKeys>, gives 200 KeyPage;

        /// Creates an API key.
        ///
        /// Your key also needs each scope that the new key gets. Only this response shows the new
        /// key.
        POST "/admin/v1/api-keys" ADMIN Needs(AdminWrite), CertainWrite, []
            => write::<admin::api_keys::ApiKeyCreation>, takes NewKeyRequest, gives 201 ApiKeyShown;

        /// Shows an API key, without its secret.
        GET "/admin/v1/api-keys/{key_id}" ADMIN Needs(AdminRead), Read, ["consistency"]
            => read::<admin::api_keys::ShowApiKey>, gives 200 ApiKeyShown, or [UnknownApiKey];

        /// Revokes an API key.
        DELETE "/admin/v1/api-keys/{key_id}" ADMIN Needs(AdminWrite), Write, []
            => write::<admin::api_keys::ApiKeyRevocation>,
            gives 200 WritePosition, or [UnknownApiKey];

        /// Gives an API key a new secret.
        ///
        /// Your key also needs each scope of the rotated key.
        POST "/admin/v1/api-keys/{key_id}/rotate" ADMIN Needs(AdminWrite), CertainWrite, []
            => write::<admin::api_keys::ApiKeyRotation>,
            may take RotateKeyRequest, gives 200 ApiKeyShown, or [UnknownApiKey];

        /// Encrypts all that the cluster secret protects with the first secret of the node that you
        /// ask.
        ///
        /// The node visits all stored sessions before it answers. After an error, send the request
        /// again.
        POST "/admin/v1/secrets/rewrap" ADMIN Needs(AdminKeys), Write, []
            => write::<admin::keys::secrets::KeyRewrap>,
            may take Nothing, gives 200 Rewrapped, or [SecretLacking];

        /// Ends everything that a thief can use with a copy of the data and the cluster secret.
        ///
        /// The API key needs every scope. If an earlier request has done this for the same secret,
        /// the response shows its result, and nothing changes.
        POST "/admin/v1/secrets/replace" ADMIN Needs(AdminKeys), CertainWrite, []
            => write::<admin::keys::stolen::ReplaceSecret>,
            takes ReplaceSecretRequest, gives 200 SecretReplaced, or [SecretLacking];

        /// Sends a backup.
        ///
        /// If the connection ends early, the backup is incomplete. `curfew backup check` finds
        /// that.
        ///
        /// The node counts the backup in its log and metrics when it has sent all of it. To count
        /// it only when you have stored it, send the header `Curfew-Backup-Counts: when-stored`. If
        /// the response has the same header, call `POST /admin/v1/backup/stored` afterwards. If the
        /// response lacks the header, the node had no majority, and the backup does not count.
        POST "/admin/v1/backup" ADMIN Needs(AdminKeys), Read, []
            => admin::backup::make, may take BackupRequest, gives 200;

        /// Tells the node that you have stored a backup.
        POST "/admin/v1/backup/stored" ADMIN Needs(AdminKeys), Watch, []
            => admin::backup::stored, takes StoredRequest, gives 200 BackupCounted;

        /// Takes over sessions of another store, as `curfew import` reads them from a Redis.
        ///
        /// You can repeat a request: what is stored already stays as it is.
        ///
        /// From the first request on, the cluster remembers the logouts of the application, so that
        /// no later request undoes one. It forgets them 7 days after the last request, at a million
        /// logouts, and at a restore. Then it answers 409 to a request with `source` and without
        /// `anew`.
        POST "/admin/v1/sessions/import" ADMIN Needs(AdminWrite), Write, []
            => write::<admin::import::ImportSessions>,
            takes ImportRequest, up to ManySessions, gives 200 ImportAnswer, or [Conflict NoLeader];

        /// Lists the entries of the audit log, oldest first.
        ///
        /// With `key_name`, a page can have fewer entries than `limit`, or none. Continue until
        /// `next_cursor` is `null`.
        GET "/admin/v1/audit" ADMIN Needs(AdminRead), Read, ["after" "limit" "cursor" "key_name" "consistency"]
            => read::<admin::audit::ListAudit>, gives 200 AuditPage;

        /// Shows the counters of the session actors of this node.
        GET "/admin/v1/actors" ADMIN Needs(AdminRead), Watch, []
            => admin::cluster::actors, gives 200 ActorsSeen;
    }

    /// For the console and other tools of operators. These routes show the sessions of all
    /// applications. So an API key with `own_sessions` cannot have their scope `admin:read`.
    "Search, activity and receipts" {
        /// Lists the sessions of a user or of an address with their devices, the newest start
        /// first.
        ///
        /// The API key also needs `sessions:read`. Send `user_id` or `ip_address`. A list by
        /// address is a search, and costs as much as `POST /admin/v1/search`.
        GET "/admin/v1/sessions" ADMIN Needs(AdminRead), Read, ["user_id" "ip_address" "status" "limit" "cursor" "consistency"]
            => admin::sessions::list, gives 200 DevicePage<'static>;

        /// Shows one session with its device.
        ///
        /// The API key also needs `sessions:read`.
        GET "/admin/v1/sessions/{session_id}" ADMIN Needs(AdminRead), Read, ["consistency"]
            => read::<admin::sessions::ShowDevice>,
            gives 200 DeviceAnswer<'static>, or [UnknownSession];

        /// Finds users by a part of their id, and addresses.
        ///
        /// The API key also needs `sessions:read`. The request changes nothing.
        ///
        /// A search visits every stored session, a few hundred at a time, so that writes go on. A
        /// node runs two searches at a time. Further ones wait up to 5 s, then get 503. So send the
        /// next search when the last one is answered.
        POST "/admin/v1/search" ADMIN Needs(AdminRead), Read, ["consistency"]
            => admin::sessions::search::search, takes SearchRequest, gives 200 SearchResult;

        /// Shows the logins and logouts of the whole cluster in the last hour.
        ///
        /// Without the scope `sessions:read`, `newest_logins` and `newest_logouts` are empty.
        GET "/admin/v1/activity" ADMIN Needs(AdminRead), Read, ["consistency"]
            => read::<admin::activity::ShowActivity>, gives 200 ActivityShape<'static>;

        /// Shows the receipt of a revocation with `confirm=everywhere`, on any node.
        ///
        /// If the receipt names a user or a session, the API key also needs `sessions:read`. The
        /// default of `consistency` is `local`.
        ///
        /// The node stores a receipt just after its response to the revocation. A request for a
        /// receipt that is on its way waits up to 2 s. If the node fails in between, the receipt is
        /// lost, but the revocation is not. On `admin`, the node also keeps the receipt if the
        /// client closes the connection before the confirmation.
        ///
        /// The cluster keeps the newest 1,000 receipts of calls on `admin`, and the newest 1,000 of
        /// calls on `api`. They outlive the records of the sessions, with user id and address.
        /// Backups have them, and a restored cluster shows them under their old positions.
        ///
        /// Each node writes at most 10 receipts a second for `api`, and 200 for `admin`. Further
        /// revocations get none. A revocation that ended no session gets none. Nor does any
        /// revocation while a member runs an earlier release.
        GET "/admin/v1/receipts/{position}" ADMIN Needs(AdminRead), Read, ["consistency"]
            => admin::receipts::show, gives 200 ReceiptShape<'static>, or [UnknownReceipt];
    }
}

/// `GET /openapi.json`
async fn show_table(_: Call) -> HandlerResult {
    Ok(openapi::show(ROUTES, GROUPS))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::route::PathRoutes;
    use curfew_service::caller::Caller;
    use curfew_service::scope::ApiScopes;

    #[test]
    fn every_private_route_needs_its_scope() {
        let open = [
            "/keys/{kid}.pem",
            "/ca.pem",
            "/livez",
            "/readyz",
            "/verdict",
            "/openapi.json",
            "/console",
            "/console/{file}",
        ];
        for route in ROUTES {
            let scope = match route.access {
                RouteAccess::Open => {
                    assert!(
                        route.pattern.starts_with("/.well-known/") || open.contains(&route.pattern),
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
                    assert_eq!(route.pattern, "/v1/findings");
                    continue;
                }
                RouteAccess::Metrics => ApiScope::AdminRead,
                RouteAccess::Scope(scope) | Client(scope) | Proxy(scope) => scope,
            };
            let with = Caller {
                scopes: ApiScopes::NONE.with(scope),
                ..Caller::ROOT
            };
            let without = Caller {
                scopes: ApiScopes::ALL.without(scope),
                ..Caller::ROOT
            };
            assert!(with.need(scope).is_ok(), "{}", route.pattern);
            assert_eq!(
                without.need(scope).expect_err("lacking").kind().status(),
                403,
                "{}",
                route.pattern
            );
        }
    }

    #[test]
    fn routes_are_unique_and_on_the_right_listener() {
        for (at, route) in ROUTES.iter().enumerate() {
            let admin = matches!(
                route.access,
                Metrics | Needs(AdminRead | AdminWrite | AdminMembers | AdminKeys)
            ) || route.pattern.starts_with("/console")
                || route.pattern == "/verdict";
            assert_eq!(route.listeners == ADMIN, admin, "{}", route.pattern);
            let again = ROUTES[at + 1..]
                .iter()
                .any(|other| (&other.method, other.pattern) == (&route.method, route.pattern));
            assert!(
                !again,
                "{} {} stands there twice",
                route.method, route.pattern
            );
            // A path after a pattern that covers it would never be reached.
            let covered = |earlier: &Route| {
                let mut parts = earlier.pattern.split('/').zip(route.pattern.split('/'));
                let as_long =
                    earlier.pattern.matches('/').count() == route.pattern.matches('/').count();
                earlier.pattern != route.pattern
                    && as_long
                    && parts
                        .all(|(of, part)| of == part || of.starts_with('{') && of.ends_with('}'))
            };
            assert!(!ROUTES[..at].iter().any(covered), "{}", route.pattern);
        }
    }

    #[test]
    fn only_changes_use_changing_methods() {
        for route in ROUTES {
            assert_eq!(
                route.effect.changes(),
                matches!(
                    route.method,
                    Method::POST | Method::PUT | Method::PATCH | Method::DELETE
                ) && !reads_by_post(route)
                    // Such a logout has no `Idempotency-Key`, and must not wait for a fresh node.
                    && route.access != Provider
            );
        }
    }

    fn reads_by_post(route: &Route) -> bool {
        let patterns = [
            "/admin/v1/webhooks/{webhook}/test",
            "/v1/sessions/authenticate",
            "/v1/sessions/explain",
            "/v1/revocations/ack",
            "/oauth2/introspect",
            "/admin/v1/search",
        ];
        patterns.contains(&route.pattern) || route.pattern.starts_with("/admin/v1/backup")
    }

    #[test]
    fn path_lists_its_methods() {
        let paths = PathRoutes::all(ROUTES, ListenerName::Api, true);
        let session = paths
            .iter()
            .find(|path| path.pattern == "/v1/sessions/{session_id}")
            .expect("in the table");
        assert_eq!(session.allow(), "GET, HEAD, PATCH, DELETE");
        assert!(session.route(&Method::HEAD).is_some() && session.route(&Method::PUT).is_none());
        assert!(PathRoutes::unknown(ListenerName::Api).routes.is_empty());
    }
}
