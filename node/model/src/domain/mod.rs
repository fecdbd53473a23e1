//! The domain types, such as IDs, timestamps, sessions, and the policy. All functions are pure.
//!
//! This module does not depend on clocks, randomness, disks, the network, or wire formats. Any
//! other module may use it, and it uses none of them.

mod actor;
mod application;
mod audit;
pub(crate) mod basic;
mod disk;
mod fingerprint;
mod idempotency;
pub(crate) mod keys;
mod own_key;
mod plain;
mod provider;
mod receipt;
mod refused;
mod revocation;
mod rotation;
pub(crate) mod rules;
mod session;
mod state_limit;
mod webhook;

pub use actor::{ACTING_MS_MAX, Actor};
pub use application::{Application, UserGroup};
pub use audit::{AUDIT_KINDS, AuditKind, LOGIN_RETURNED};
pub use audit::{AuditEntry, AuditHash, AuditRecord};
pub use basic::blob::Blob;
pub use basic::ids::{
    ClusterId, CommandId, InvalidId, LogIndex, NodeId, NodeKeyHash, Position, SESSION_ID_PREFIX,
    SESSION_TOKEN_PREFIX, SecretHash, SessionId, StoreUuid, TokenHash, decode_exact,
};
pub use basic::pattern::matches_pattern;
pub use basic::text::{InvalidText, check_issuer, check_name, check_reason, check_user_id};
pub use basic::timestamp::{Stamp, Timestamp};
pub use disk::{DiskFacts, DiskMemory, DiskVerdict, KnownDisk, Starts};
pub use fingerprint::Fingerprint;
pub use idempotency::Idempotency;
pub use keys::api_key::{
    ApiKey, ApiKeyId, ApiKeyStatus, NEW_KEY_AT_LOGIN, OF_APPLICATION, OWN_SESSIONS, PreviousApiKey,
    ROOT_KEY_NAME,
};
pub use keys::ca::{Ca, CaChange, CaFingerprint, CaRing, OtherCa, Validity};
pub use keys::encrypted::{EncryptedKind, Owner, SealedSecret};
pub use keys::invitation::{Invitation, InvitationId, InvitationRefusal};
pub use keys::keyring::{
    Alg, JwtTyp, Keyring, SigningKeyRecord, SigningKeyState, WrappedSigningKey,
};
pub use own_key::{
    DropReason, ImportOrigin, KeyNotes, SESSION_KEY_MAX_BYTES, SUGGESTED_QUARANTINE_MS,
    SessionFields, SessionWriter, StoredSessionKey, has_condition,
};
pub use plain::{PLAIN_QUOTA_DEFAULT_BYTES, PlainContent, PlainKeys, exact_integer, plain_slot};
pub use provider::{
    Attempts, ID_TOKEN_AGE_MAX_MS, Link, PROVIDER_LEEWAY_MS, Provider, ProviderLogout,
    ProviderUrls, SignalStream, StreamStatus, Subject, UnlinkedSessions,
};
pub use receipt::{Receipt, ReceiptDevice, ReceiptScope};
pub use refused::{FailedHandshakes, RefusalKind, RefusedCommands};
pub use revocation::{
    AllScope, ChangeScope, OTHER_USER, Revocation, RevocationEntry, RevocationScope,
    RevokedSession, SessionScope, SigningKeyScope, UserScope,
};
pub use rotation::{HashedRefreshToken, ROTATION_AGE_MIN_MS, RefreshAction, Rotation};
pub use rules::in_force::{Lingering, PolicyInForce};
pub use rules::key_lifetime::StoredLifetime;
pub use rules::policy::{
    Acr, AcrTable, LimitMode, Policy, Preset, RefreshByExpiredJwt, SessionLimit,
};
pub use rules::policy_rules::{ACR_SETS_MAX, BrokenRule, METHOD_MAX_CHARS, NodeTiming, is_method};
pub use rules::settings::{
    AUDIT_RETENTION_SECONDS, NumberSetting, SETTINGS, SETTINGS_BESIDE, Setting, SettingUnit,
    setting,
};
pub use session::{
    CONSOLE_CLIENT_ID, Cause, Ending, Evicted, Expired, Factor, Revoked, Session, SessionDeadline,
    SessionStatus,
};
pub use state_limit::StateLimit;
pub use webhook::{Webhook, WebhookHeaders, WebhookPause, WebhookSecret};
