//! The request and response bodies that the node and the CLI share. Each is defined next to its
//! route, and its doc comments describe the fields in the OpenAPI document.
//!
//! During a rolling upgrade, the CLI also talks to nodes of the previous release. A new response
//! field must therefore be an `Option` or have `#[serde(default)]`, plus `#[schemars(!default)]` if
//! the node always sends it. A new request field must be omitted unless it is set.

pub use crate::request::confirm::{
    ConfirmLevel, Confirmation, LeaseWaitView, UnboundedVerifiersView,
};
pub use crate::request::consistency::Consistency;
pub use crate::request::position::WritePosition;
pub use crate::routes::admin::api_keys::{
    ApiKeySecretResponse, ApiKeyView, KeyPage, NewKeyRequest, RotateKeyRequest,
};
pub use crate::routes::admin::applications::{
    ApplicationList, ApplicationRequest, ApplicationResponse, ApplicationView,
};
pub use crate::routes::admin::audit::{AuditEntryView, AuditLink, AuditPage, ChainEnd};
pub use crate::routes::admin::backup::{BackupRequest, StoredRequest};
pub use crate::routes::admin::cluster::{
    ClusterView, MemberView, MembershipChangeResponse, NewMemberRequest, ReplaceRequest,
    TransferRequest,
};
pub use crate::routes::admin::configuration::Warned;
pub use crate::routes::admin::connection::{
    CA_FILE, ConnectionView, KEY_PLACEHOLDER, VariableView,
};
pub use crate::routes::admin::delivery_status::DeliveryStatus;
pub use crate::routes::admin::fields::{FieldsView, KeyMovesView, KeysView};
pub use crate::routes::admin::import::{
    ImportRequest, ImportResponse, ImportResult, ImportedPage, SessionToImport,
};
pub use crate::routes::admin::invitations::{InvitationList, InviteRequest, InviteResponse};
pub use crate::routes::admin::keys::ca::CaList;
pub use crate::routes::admin::keys::compromise_recovery::{
    ReplaceSecretRequest, ReplaceSecretResponse,
};
pub use crate::routes::admin::keys::keyring::{
    KeyringChangeResponse, KeyringView, RotateRequest, WithdrawRequest,
};
pub use crate::routes::admin::keys::rewrap::{RewrapResponse, SecretHolder};
pub use crate::routes::admin::policy::{PolicyResponse, SettingList, SettingView};
pub use crate::routes::admin::providers::{
    AddProviderResponse, ProviderList, ProviderRequest, ProviderView,
};
pub use crate::routes::admin::webhook_messages::{
    NextMessages, SkipRequest, WebhookHeadersRequest,
};
pub use crate::routes::admin::webhooks::{
    WebhookList, WebhookRequest, WebhookSecretResponse, WebhookTestResponse, WebhookView,
};
pub use crate::routes::checkup::{ApiKeyDetails, Checkup, NodeListeners};
pub use crate::routes::health::Readiness;
pub use crate::routes::revocations::RevocationList;
pub use crate::routes::sessions::authenticate::AuthenticateRequest;
pub use crate::routes::sessions::device_info::describe_device;
pub use crate::routes::sessions::explain::{ExplainRequest, ExplainResponse};
pub use crate::routes::sessions::lookup::SessionPage;
pub use crate::routes::sessions::operations::change::{ChangeSessionsRequest, SessionsChanged};
pub use crate::routes::sessions::response::{RevocationDetailsView, SessionResponse, SessionView};
pub use crate::routes::sessions::revoke::RevokeRequest;
pub use crate::routes::sessions::revoke_response::RevokeResponse;
pub use crate::routes::sessions::store_report::StoreReport;
pub use crate::routes::sessions::validation::StartRequest;
pub use curfew_consensus::feed::{FreshnessFields, RevocationData, RevocationView};
pub use curfew_findings::check::{Check, Finding, Level};
pub use curfew_findings::expiry::check_key_expiry;
pub use curfew_findings::formatting::shell_quote;
pub use curfew_service::configuration::{
    DeclarationResult, DeclaredProvider, ExportedDeclaration, FieldsRequest, NonSessionKeysView,
};
pub use curfew_service::error::document::ProblemDocument;
pub use curfew_service::json::{DateTime, EmptyRequest};
