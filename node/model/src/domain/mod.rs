//! The domain types, such as IDs, timestamps, sessions, and the policy. All functions are pure.
//!
//! This module does not depend on clocks, randomness, disks, the network, or wire formats. Any
//! other module may use it, and it uses none of them.

mod application;
mod audit;
pub(crate) mod basic;
mod client_errors;
mod disk_rollback;
mod end_reason;
mod fingerprint;
mod history;
mod idempotency;
mod impersonation;
pub(crate) mod keys;
mod non_session;
mod provider;
mod receipt;
mod refresh_token;
mod revocation;
pub(crate) mod rules;
mod session;
mod state_limit;
mod stored_session;
mod webhook;

pub use application::{Application, UserGroup};
pub use audit::{AUDIT_KIND_COUNT, AUDIT_TEXT_MAX_BYTES, AuditKind, LOGIN_RETURNED};
pub use audit::{AuditEntry, AuditHash, AuditRecord};
pub use basic::blob::Blob;
pub use basic::ids::{
    BrowserHash, ClusterId, CommandId, InvalidId, LogIndex, NodeId, NodeKeyHash, Position,
    SESSION_ID_PREFIX, SESSION_TOKEN_PREFIX, SecretHash, SessionId, StoreUuid, TokenHash,
    decode_exact,
};
pub use basic::json::{CLAIMS_MAX_BYTES, merge_patch, to_canonical_string};
pub use basic::pattern::matches_pattern;
pub use basic::timestamp::{Stamp, Timestamp};
pub use basic::validation::{
    InvalidText, TAGS_MAX, check_issuer, check_name, check_reason, check_tag, check_user_id,
};
pub use client_errors::{FailedHandshakes, RejectedCommands, RejectionKind};
pub use disk_rollback::{DiskState, DiskTracker, DiskVerdict, KnownDisk, StartHistory};
pub use end_reason::EndReason;
pub use fingerprint::Fingerprint;
pub use history::{Fence, HistoryPoint, HistoryTime};
pub use idempotency::Idempotency;
pub use impersonation::{Actor, IMPERSONATION_TTL_MAX_MS};
pub use keys::api_key::{
    ALL_APPLICATIONS, APPLICATION_SCOPED, ApiKey, ApiKeyId, ApiKeyStatus, NEW_KEY_AT_LOGIN,
    OWN_AUDIENCES, OWN_SESSIONS, PREVIOUS_SECRETS_MAX, PreviousApiKey, ROOT_KEY_NAME, limit_scopes,
};
pub use keys::ca::{Ca, CaChange, CaFingerprint, CaRing, SecondaryCa, Validity};
pub use keys::invitation::{Invitation, InvitationId, InvitationRejection};
pub use keys::keyring::{
    Alg, JwtTyp, Keyring, SigningKeyRecord, SigningKeyState, WrappedSigningKey,
};
pub use keys::sealed_secret::{EncryptedKind, Owner, SealedSecret};
pub use non_session::{
    NON_SESSION_QUOTA_DEFAULT_BYTES, NonSessionContent, NonSessionPatterns, non_session_slot,
    parse_strict_integer,
};
pub use provider::{
    AttemptHistory, ID_TOKEN_AGE_MAX_MS, PROVIDER_LEEWAY_MS, Provider, ProviderLink,
    ProviderLogout, ProviderUrls, SignalStream, StreamStatus, Subject, UnlinkedSessions,
};
pub use receipt::{Receipt, ReceiptDevice, ReceiptScope};
pub use refresh_token::{HashedRefreshToken, ROTATION_AGE_MIN_MS, RefreshAction, Rotation};
pub use revocation::{
    AllScope, ApplicationScope, ChangeScope, REDACTED_USER, Revocation, RevocationEntry,
    RevocationScope, RevokedSession, SessionScope, SigningKeyScope, UserScope,
};
pub use rules::active_policy::{ActivePolicy, PreviousBound};
pub use rules::key_lifetime::StoredLifetime;
pub use rules::policy::{
    Acr, AcrTable, LimitMode, Policy, Preset, RefreshByExpiredJwt, SessionLimit,
};
pub use rules::settings::{
    AUDIT_RETENTION_SECONDS, EXTRA_SETTINGS, NumberSetting, SETTINGS, Setting, SettingUnit,
    find_setting,
};
pub use rules::validation::{
    ACR_SETS_MAX, METHOD_MAX_CHARS, NodeTiming, PolicyViolation, is_valid_method,
};
pub use session::{
    CONSOLE_CLIENT_ID, EndCause, EvictionDetails, ExpiryDetails, Factor, RevocationDetails,
    Session, SessionDeadline, SessionEnd, SessionLimits, SessionStatus,
};
pub use state_limit::StateLimit;
pub use stored_session::{
    DEFAULT_QUARANTINE_MS, DatabaseCopy, DropReason, ImportOrigin, KeyLogin, KeyMetadata, LoginId,
    SESSION_KEY_MAX_BYTES, SessionFields, SessionWriter, StoredSessionKey, ValueClass, ValueKind,
    has_condition,
};
pub use webhook::{Webhook, WebhookHeaders, WebhookPause, WebhookSecret};
