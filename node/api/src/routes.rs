//! The table of all routes: method, path, listener, who may call it, its effect on the state, query
//! parameters, handler, and the types of request and response.
//!
//! A path that is not in the table is 404. Tests ask each route without a key, and with a key that
//! lacks the scope.

use crate::actors::ActorsSeen;
use crate::admin::activity::ActivityShape;
use crate::admin::api_keys::{ApiKeyShown, KeyPage, NewKeyRequest, RotateKeyRequest};
use crate::admin::applications::{ApplicationList, ApplicationRequest, ApplicationShown};
use crate::admin::audit::AuditPage;
use crate::admin::backup::{BackupCounted, BackupRequest, StoredRequest};
use crate::admin::ca::CaList;
use crate::admin::cluster::{
    ClusterShape, MembershipChanged, NewMemberRequest, ReplaceRequest, SnapshotBuilt,
    TransferRequest,
};
use crate::admin::fields::{FieldsRequest, FieldsShape};
use crate::admin::import::{ImportAnswer, ImportRequest, ImportedPage};
use crate::admin::invitations::{InvitationCreated, InvitationList, InviteRequest};
use crate::admin::keyring::{KeyringChanged, KeyringShape, RotateRequest, WithdrawRequest};
use crate::admin::policy::{PolicyAnswer, PolicyRequest, PolicyShape, SettingList};
use crate::admin::receipts::ReceiptShape;
use crate::admin::search::{SearchRequest, SearchResult};
use crate::admin::secrets::Rewrapped;
use crate::admin::sessions::{DeviceAnswer, DevicePage};
use crate::admin::stolen::{ReplaceSecretRequest, SecretReplaced};
use crate::checkup::{self, Checkup};
use crate::console::sign_in::SignedIn;
use crate::error::Kind;
use crate::format::json::Nothing;
use crate::health::{self, Readiness};
use crate::oauth::endpoints::{Introspected, Metadata};
use crate::request::call::{BodyLimit, Call, Effect, HandlerResult};
use crate::request::handler::{read, write};
use crate::request::position::WritePosition;
use crate::request::route::{ListenerName, Route, RouteAccess};
use crate::service::scope::ApiScope;
use crate::sessions::revocations::{AckRequest, AckResponse, RevocationList};
use crate::sessions::{
    self, AuthenticateRequest, ChangeRequest, DeviceList, EndDevicesRequest, EndRequest,
    ExplainRequest, Explained, RevokeRequest, SessionAnswer, SessionPage, SessionsEnded,
    StartRequest,
};
use crate::{admin, ca, console, oauth, openapi};
use actix_web::http::Method;
use curfew_base::backup::ExportPart;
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
    ($( $method:ident $pattern:literal $listeners:ident $access:expr, $effect:ident, [$($parameter:literal)*]
        => $handler:path $(, takes $takes:ty)? $(, may take $may_take:ty)? $(, up to $limit:ident)?, gives $status:literal $($gives:ty)? $(, or [$($refuses:ident)+])?; )+) => {
        /// All routes. If two patterns match a path, one without parameters counts, else the first.
        pub static ROUTES: &[Route] = &[$( Route {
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
        } ),+];
    };
}

use ApiScope::{
    AdminKeys, AdminMembers, AdminRead, AdminWrite, RevocationsRead, SessionsRead, SessionsRevoke,
    SessionsWrite,
};
use RouteAccess::{AnyKey, Client, Metrics, Open, Proxy, Scope as Needs, User};

#[rustfmt::skip]
routes! {
    POST   "/v1/sessions"                            API   Needs(SessionsWrite),   Write, [] => write::<sessions::StartSession>,
        takes StartRequest, up to SettingAndData, gives 201 SessionAnswer<'static>, or [AbovePolicyCap SessionLimit TokenTaken SigningKeysClosed TokenInvalid TokenExpired SessionNotFound SessionRevoked SessionExpired SessionChanged];
    POST   "/v1/sessions/authenticate"               API   Needs(SessionsRead),    Read,  [] => sessions::authenticate,
        takes AuthenticateRequest, gives 200 SessionAnswer<'static>, or [TokenInvalid SessionNotFound SessionRevoked SessionExpired JwtTooOld Reauthenticate SigningKeysClosed AbovePolicyCap NoLeader OutcomeUnknown Conflict IdempotencyKeyReused FirstAnswerGone TooManyIdempotentWrites];
    POST   "/v1/sessions/revoke"                     BOTH  Needs(SessionsRevoke),  Write, ["consistency"] => write::<sessions::RevokeSessions>,
        takes RevokeRequest, gives 200 SessionsEnded;
    POST   "/v1/sessions/explain"                    BOTH  Needs(SessionsRead),    Read,  ["consistency"] => read::<sessions::Explain>,
        takes ExplainRequest, gives 200 Explained<'static>, or [UnknownSession];
    GET    "/v1/sessions/{session_id}/explain"       BOTH  Needs(SessionsRead),    Read,  ["consistency"] => read::<sessions::Explain>,
        gives 200 Explained<'static>, or [UnknownSession];
    GET    "/v1/sessions/{session_id}"               BOTH  Needs(SessionsRead),    Read,  ["consistency"] => read::<sessions::ShowSession>,
        gives 200 SessionAnswer<'static>, or [UnknownSession];
    PATCH  "/v1/sessions/{session_id}"               API   Needs(SessionsWrite),   Write, [] => write::<sessions::ChangeSession>,
        takes ChangeRequest, gives 200 SessionAnswer<'static>, or [UnknownSession SessionEnded VersionMismatch];
    DELETE "/v1/sessions/{session_id}"               API   Needs(SessionsRevoke),  Write, ["confirm"] => write::<sessions::EndSession>,
        may take EndRequest, gives 200 SessionsEnded, or [VersionMismatch];
    GET    "/v1/sessions/{session_id}/data"          API   Needs(SessionsRead),    Read,  ["consistency"] => read::<sessions::ShowData>,
        gives 200, or [UnknownSession NoData];
    PUT    "/v1/sessions/{session_id}/data"          API   Needs(SessionsWrite),   Write, [] => write::<sessions::StoreData>,
        up to Data, gives 204, or [UnknownSession SessionEnded VersionMismatch UnsupportedMediaType];
    GET    "/v1/users/{user_id}/sessions"            BOTH  Needs(SessionsRead),    Read,  ["status" "limit" "cursor" "consistency"] => read::<sessions::ListSessions>,
        gives 200 SessionPage<'static>;
    GET    "/v1/users/sessions"                      BOTH  Needs(SessionsRead),    Read,  ["user_id" "status" "limit" "cursor" "consistency"] => read::<sessions::ListSessions>,
        gives 200 SessionPage<'static>;
    GET    "/v1/devices"                             API   User,                   Read,  ["limit" "consistency"] => read::<sessions::ListDevices>,
        gives 200 DeviceList;
    POST   "/v1/devices/end"                         API   User,                   Write, [] => write::<sessions::EndDevices>,
        takes EndDevicesRequest, gives 200 SessionsEnded;
    GET    "/v1/revocations"                         BOTH  Needs(RevocationsRead), Read,  ["after" "limit" "cursor" "nonce" "consistency"] => sessions::revocations::list,
        gives 200 RevocationList;
    GET    "/v1/revocations/stream"                  API   Needs(RevocationsRead), Watch, ["after" "ack" "stale" "accept_seconds" "nonce"] => sessions::revocations::stream,
        gives 200, or [TooManyStreams];
    GET    "/v1/revocations/export"                  API   Needs(RevocationsRead), Read,  ["after" "until"] => admin::export::export,
        gives 200 ExportPart, or [Conflict];
    POST   "/v1/revocations/ack"                     API   Needs(RevocationsRead), Watch, [] => sessions::revocations::ack,
        takes AckRequest, gives 200 AckResponse, or [UnknownSubscriber];
    GET    "/.well-known/jwks.json"                  API   Open,                   Watch, ["alg"] => oauth::jwks::jwks,
        gives 200 Map<String, Value>, or [SigningKeysClosed];
    GET    "/keys/{kid}.pem"                         API   Open,                   Watch, [] => oauth::jwks::pem,
        gives 200, or [UnknownSigningKey SigningKeysClosed];
    GET    "/ca.pem"                                 BOTH  Open,                   Watch, [] => ca::pem,
        gives 200, or [NoCa];
    GET    "/.well-known/oauth-authorization-server" API  Open,                   Watch, [] => oauth::endpoints::metadata,
        gives 200 Metadata<'static>, or [NotFormed];
    GET    "/.well-known/openid-configuration"       API  Open,                   Watch, [] => oauth::endpoints::metadata,
        gives 200 Metadata<'static>, or [NotFormed];
    POST   "/oauth2/introspect"                      API  Client(SessionsRead),   Read,  ["consistency"] => oauth::endpoints::introspect,
        gives 200 Introspected;
    POST   "/oauth2/revoke"                          API  Client(SessionsRevoke), Write, [] => write::<oauth::endpoints::RevokeToken>,
        gives 200 Introspected, or [ForeignToken];
    GET    "/v1/forward-auth"                        API  Proxy(SessionsRead),    Watch, [] => sessions::forward_auth::ask,
        gives 200;
    GET    "/openapi.json"                           API   Open,                   Watch, [] => show_table,
        gives 200 Map<String, Value>;
    GET    "/livez"                                  BOTH  Open,                   Watch, ["verbose"] => health::livez,
        gives 200 Readiness;
    GET    "/readyz"                                 BOTH  Open,                   Watch, ["verbose"] => health::readyz,
        gives 200 Readiness, or [ApiKeyInvalid InsufficientScope];
    GET    "/v1/findings"                            BOTH  AnyKey,                 Watch, [] => checkup::for_key,
        gives 200 Checkup;
    GET    "/verdict"                                ADMIN Open,                   Watch, [] => checkup::without_key,
        gives 200 Checkup, or [ApiKeyMissing ApiKeyInvalid InsufficientScope];
    GET    "/metrics"                                ADMIN Metrics,                Watch, [] => health::metrics,
        gives 200;
    GET    "/console"                                ADMIN Open,                   Watch, [] => console::page::page,
        gives 200;
    POST   "/console/session"                        ADMIN Needs(AdminRead),       Write, [] => write::<console::sign_in::SignIn>,
        may take Nothing, gives 201 SignedIn<'static>;
    GET    "/console/session"                        ADMIN Needs(AdminRead),       Watch, [] => console::sign_in::signed_in,
        gives 200 SignedIn<'static>;
    DELETE "/console/session"                        ADMIN Needs(AdminRead),       Write, [] => write::<console::sign_in::SignOut>,
        gives 200 SignedIn<'static>;
    GET    "/console/{file}"                         ADMIN Open,                   Watch, [] => console::page::file,
        gives 200, or [NoRoute];
    GET    "/admin/v1/cluster"                       ADMIN Needs(AdminRead),       Read,  ["consistency"] => admin::cluster::cluster,
        gives 200 ClusterShape;
    POST   "/admin/v1/cluster/init"                  ADMIN Needs(AdminMembers),    ClusterChange, [] => write::<admin::cluster::FormCluster>,
        may take Nothing, gives 200 ClusterShape;
    POST   "/admin/v1/cluster/members"               ADMIN Needs(AdminMembers),    ClusterChange, [] => write::<admin::cluster::AddMember>,
        takes NewMemberRequest, gives 202 MembershipChanged;
    POST   "/admin/v1/cluster/members/{id}/promote"  ADMIN Needs(AdminMembers),    ClusterChange, [] => write::<admin::cluster::PromoteMember>,
        may take Nothing, gives 200 MembershipChanged, or [UnknownMember];
    POST   "/admin/v1/cluster/members/{id}/demote"   ADMIN Needs(AdminMembers),    ClusterChange, [] => write::<admin::cluster::DemoteMember>,
        may take Nothing, gives 200 MembershipChanged, or [UnknownMember];
    POST   "/admin/v1/cluster/members/{id}/replace"  ADMIN Needs(AdminMembers),    ClusterChange, [] => write::<admin::cluster::ReplaceMember>,
        takes ReplaceRequest, gives 200 MembershipChanged, or [UnknownMember];
    POST   "/admin/v1/cluster/members/{id}/admit"    ADMIN Needs(AdminMembers),    ClusterChange, [] => write::<admin::cluster::AdmitNode>,
        may take Nothing, gives 200 MembershipChanged, or [UnknownMember];
    DELETE "/admin/v1/cluster/members/{id}"          ADMIN Needs(AdminMembers),    ClusterChange, [] => write::<admin::cluster::RemoveMember>,
        gives 200 MembershipChanged, or [UnknownMember];
    GET    "/admin/v1/cluster/invitations"           ADMIN Needs(AdminRead),       Read,  ["consistency"] => read::<admin::invitations::ListInvitations>,
        gives 200 InvitationList;
    POST   "/admin/v1/cluster/invitations"           ADMIN Needs(AdminMembers),    CertainWrite, [] => write::<admin::invitations::NewInvitation>,
        may take InviteRequest, gives 201 InvitationCreated;
    DELETE "/admin/v1/cluster/invitations/{invitation_id}" ADMIN Needs(AdminMembers), Write, [] => write::<admin::invitations::RevokeInvitation>,
        gives 200 WritePosition, or [UnknownInvitation];
    POST   "/admin/v1/cluster/leader/transfer"       ADMIN Needs(AdminWrite),      ClusterChange, [] => write::<admin::cluster::TransferLead>,
        may take TransferRequest, gives 200 MembershipChanged, or [UnknownMember];
    POST   "/admin/v1/cluster/snapshots"             ADMIN Needs(AdminWrite),      ClusterChange, [] => write::<admin::cluster::BuildSnapshot>,
        may take Nothing, gives 200 SnapshotBuilt;
    GET    "/admin/v1/policy"                        ADMIN Needs(AdminRead),       Read,  ["consistency"] => read::<admin::policy::ShowPolicy>,
        gives 200 PolicyAnswer<PolicyShape<'static>>;
    GET    "/admin/v1/policy/settings"               ADMIN Needs(AdminRead),       Watch, [] => admin::policy::settings,
        gives 200 SettingList;
    PUT    "/admin/v1/policy"                        ADMIN Needs(AdminWrite),      CertainWrite, [] => write::<admin::policy::ChangePolicy>,
        takes PolicyRequest, gives 200 PolicyAnswer<PolicyShape<'static>>, or [VersionMismatch];
    PATCH  "/admin/v1/policy"                        ADMIN Needs(AdminWrite),      CertainWrite, [] => write::<admin::policy::ChangePolicy>,
        takes PolicyRequest, gives 200 PolicyAnswer<PolicyShape<'static>>, or [VersionMismatch];
    GET    "/admin/v1/keys"                          ADMIN Needs(AdminRead),       Read,  ["consistency"] => read::<admin::keyring::ListSigningKeys>,
        gives 200 KeyringShape;
    POST   "/admin/v1/keys/rotate"                   ADMIN Needs(AdminKeys),       CertainWrite, [] => write::<admin::keyring::SigningKeyRotation>,
        may take RotateRequest, gives 200 KeyringChanged, or [NextKeyTooYoung];
    POST   "/admin/v1/keys/{kid}/withdraw"           ADMIN Needs(AdminKeys),       CertainWrite, [] => write::<admin::keyring::SigningKeyWithdrawal>,
        may take WithdrawRequest, gives 200 KeyringChanged, or [UnknownSigningKey];
    GET    "/admin/v1/ca"                            ADMIN Needs(AdminRead),       Read,  ["consistency"] => read::<admin::ca::ShowCa>,
        gives 200 CaList;
    POST   "/admin/v1/ca/add"                        ADMIN Needs(AdminKeys),       CertainWrite, [] => write::<admin::ca::AddCa>,
        may take Nothing, gives 200 CaList, or [NoCa];
    POST   "/admin/v1/ca/activate"                   ADMIN Needs(AdminKeys),       CertainWrite, [] => write::<admin::ca::ActivateCa>,
        may take Nothing, gives 200 CaList, or [NoCa];
    POST   "/admin/v1/ca/retire"                     ADMIN Needs(AdminKeys),       CertainWrite, [] => write::<admin::ca::RetireCa>,
        may take Nothing, gives 200 CaList, or [NoCa];
    POST   "/admin/v1/ca/reset"                      ADMIN Needs(AdminKeys),       CertainWrite, [] => write::<admin::ca::ResetCa>,
        may take Nothing, gives 200 CaList, or [NoCa];
    GET    "/admin/v1/applications"                  ADMIN Needs(AdminRead),       Read,  ["consistency"] => admin::applications::list,
        gives 200 ApplicationList;
    POST   "/admin/v1/applications"                  ADMIN Needs(AdminWrite),      CertainWrite, [] => write::<admin::applications::ApplicationCreation>,
        takes ApplicationRequest, gives 201 ApplicationShown, or [UnknownApplication];
    GET    "/admin/v1/applications/{application}"    ADMIN Needs(AdminRead),       Read,  ["consistency"] => read::<admin::applications::ShowApplication>,
        gives 200 ApplicationShown, or [UnknownApplication];
    DELETE "/admin/v1/applications/{application}"    ADMIN Needs(AdminWrite),      CertainWrite, [] => write::<admin::applications::ApplicationRemoval>,
        gives 200 WritePosition, or [UnknownApplication];
    GET    "/admin/v1/applications/{application}/fields" ADMIN Needs(AdminRead),   Read,  [] => admin::fields::show,
        gives 200 FieldsShape, or [UnknownApplication];
    POST   "/admin/v1/applications/{application}/fields" ADMIN Needs(AdminWrite),  CertainWrite, [] => write::<admin::fields::ChangeFields>,
        takes FieldsRequest, gives 200 FieldsShape, or [UnknownApplication];
    GET    "/admin/v1/applications/{application}/imported" ADMIN Needs(AdminWrite), Read, ["source" "cursor"] => admin::import::imported,
        gives 200 ImportedPage, or [NoLeader];
    GET    "/admin/v1/api-keys"                      ADMIN Needs(AdminRead),       Read,  ["limit" "cursor" "consistency"] => read::<admin::api_keys::ListApiKeys>,
        gives 200 KeyPage;
    POST   "/admin/v1/api-keys"                      ADMIN Needs(AdminWrite),      CertainWrite, [] => write::<admin::api_keys::ApiKeyCreation>,
        takes NewKeyRequest, gives 201 ApiKeyShown;
    GET    "/admin/v1/api-keys/{key_id}"             ADMIN Needs(AdminRead),       Read,  ["consistency"] => read::<admin::api_keys::ShowApiKey>,
        gives 200 ApiKeyShown, or [UnknownApiKey];
    DELETE "/admin/v1/api-keys/{key_id}"             ADMIN Needs(AdminWrite),      Write, [] => write::<admin::api_keys::ApiKeyRevocation>,
        gives 200 WritePosition, or [UnknownApiKey];
    POST   "/admin/v1/api-keys/{key_id}/rotate"      ADMIN Needs(AdminWrite),      CertainWrite, [] => write::<admin::api_keys::ApiKeyRotation>,
        may take RotateKeyRequest, gives 200 ApiKeyShown, or [UnknownApiKey];
    POST   "/admin/v1/secrets/rewrap"                ADMIN Needs(AdminKeys),       Write, [] => write::<admin::secrets::KeyRewrap>,
        may take Nothing, gives 200 Rewrapped, or [SecretLacking];
    POST   "/admin/v1/secrets/replace"               ADMIN Needs(AdminKeys),       CertainWrite, [] => write::<admin::stolen::ReplaceSecret>,
        takes ReplaceSecretRequest, gives 200 SecretReplaced, or [SecretLacking];
    POST   "/admin/v1/backup"                        ADMIN Needs(AdminKeys),       Read,  [] => admin::backup::make,
        may take BackupRequest, gives 200;
    POST   "/admin/v1/backup/stored"                 ADMIN Needs(AdminKeys),       Watch, [] => admin::backup::stored,
        takes StoredRequest, gives 200 BackupCounted;
    POST   "/admin/v1/sessions/import"               ADMIN Needs(AdminWrite),      Write, [] => write::<admin::import::ImportSessions>,
        takes ImportRequest, up to ManySessions, gives 200 ImportAnswer, or [Conflict NoLeader];
    GET    "/admin/v1/sessions"                      ADMIN Needs(AdminRead),       Read,  ["user_id" "ip_address" "status" "limit" "cursor" "consistency"] => admin::sessions::list,
        gives 200 DevicePage<'static>;
    GET    "/admin/v1/sessions/{session_id}"         ADMIN Needs(AdminRead),       Read,  ["consistency"] => read::<admin::sessions::ShowDevice>,
        gives 200 DeviceAnswer<'static>, or [UnknownSession];
    POST   "/admin/v1/search"                        ADMIN Needs(AdminRead),       Read,  ["consistency"] => admin::search::search,
        takes SearchRequest, gives 200 SearchResult;
    GET    "/admin/v1/activity"                      ADMIN Needs(AdminRead),       Read,  ["consistency"] => read::<admin::activity::ShowActivity>,
        gives 200 ActivityShape<'static>;
    GET    "/admin/v1/receipts/{position}"           ADMIN Needs(AdminRead),       Read,  ["consistency"] => admin::receipts::show,
        gives 200 ReceiptShape<'static>, or [UnknownReceipt];
    GET    "/admin/v1/audit"                         ADMIN Needs(AdminRead),       Read,  ["after" "limit" "cursor" "key_name" "consistency"] => read::<admin::audit::ListAudit>,
        gives 200 AuditPage;
    GET    "/admin/v1/actors"                        ADMIN Needs(AdminRead),       Watch, [] => admin::cluster::actors,
        gives 200 ActorsSeen;
}

/// `GET /openapi.json`
async fn show_table(_: Call) -> HandlerResult {
    Ok(openapi::show(ROUTES))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::route::PathRoutes;
    use crate::service::caller::Caller;
    use crate::service::scope::ApiScopes;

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
            );
        }
    }

    fn reads_by_post(route: &Route) -> bool {
        let patterns = [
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
