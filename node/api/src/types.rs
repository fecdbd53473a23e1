//! The bodies of requests and responses that the node and the command line share. Each is defined
//! beside its route, and its doc comments describe the members in the OpenAPI document.
//!
//! The command line also reads the responses of earlier releases. So a new member of a response is
//! an `Option`, or has `#[serde(default)]`, with `#[schemars(!default)]` if the node always sends
//! it. These releases refuse unknown members in a request, so a new one there is an `Option` too.

pub use crate::admin::api_keys::{
    ApiKeyShape, ApiKeyShown, KeyPage, NewKeyRequest, RotateKeyRequest,
};
pub use crate::admin::applications::{
    ApplicationList, ApplicationRequest, ApplicationShape, ApplicationShown,
};
pub use crate::admin::attempts::AttemptsShape;
pub use crate::admin::audit::{AuditLink, AuditPage, AuditShape, ChainEnd};
pub use crate::admin::backup::{BackupRequest, StoredRequest};
pub use crate::admin::ca::CaList;
pub use crate::admin::cluster::{
    ClusterShape, MemberShape, MembershipChanged, NewMemberRequest, ReplaceRequest, TransferRequest,
};
pub use crate::admin::connection::{CA_FILE, ConnectionShape, KEY_PLACEHOLDER, VariableShape};
pub use crate::admin::fields::{FieldsRequest, FieldsShape};
pub use crate::admin::import::{
    ImportAnswer, ImportRequest, ImportResult, ImportedPage, SessionToImport,
};
pub use crate::admin::invitations::{InvitationCreated, InvitationList, InviteRequest};
pub use crate::admin::keyring::{KeyringChanged, KeyringShape, RotateRequest, WithdrawRequest};
pub use crate::admin::policy::{PolicyAnswer, SettingList, SettingShape};
pub use crate::admin::providers::{ProviderAdded, ProviderList, ProviderRequest, ProviderShape};
pub use crate::admin::secrets::{Rewrapped, SecretHolder};
pub use crate::admin::stolen::{ReplaceSecretRequest, SecretReplaced};
pub use crate::admin::webhooks::{
    WebhookList, WebhookRequest, WebhookShape, WebhookShown, WebhookTested,
};
pub use crate::checkup::{Checkup, KeyFacts, NodeListeners};
pub use crate::error::response::ProblemDocument;
pub use crate::findings::check::{Check, Finding, Level};
pub use crate::format::json::{DateTime, Nothing};
pub use crate::health::Readiness;
pub use crate::request::confirm::{ConfirmLevel, Confirmation, Unbounded, WaitedFor};
pub use crate::request::freshness::Consistency;
pub use crate::request::position::WritePosition;
pub use crate::sessions::authenticate::AuthenticateRequest;
pub use crate::sessions::device::describe_device;
pub use crate::sessions::end::RevokeRequest;
pub use crate::sessions::ended::SessionsEnded;
pub use crate::sessions::explain::{ExplainRequest, Explained};
pub use crate::sessions::input::StartRequest;
pub use crate::sessions::read::SessionPage;
pub use crate::sessions::revocations::RevocationList;
pub use crate::sessions::shape::{RevokedShape, SessionAnswer};
pub use crate::sessions::store_report::StoreReport;
pub use curfew_consensus::feed::{Pulse, RevocationData, RevocationShape};
