//! The terms of the product as types: ids, moments, the session, the policy. Pure functions only.
//!
//! This module knows no clock, randomness, disk, network or wire format. Every other module may use
//! it, and it uses none of them.

mod actor;
mod api_key;
mod application;
mod audit;
mod blob;
mod ca;
mod disk;
mod encrypted;
mod fingerprint;
mod idempotency;
mod ids;
mod in_force;
mod invitation;
mod key_lifetime;
mod keyring;
mod moment;
mod own_key;
mod policy;
mod policy_rules;
mod provider;
mod receipt;
mod revocation;
mod rfc3339;
mod session;
mod settings;
mod state_limit;
mod tagged;
mod text;
mod webhook;

pub use actor::{ACTING_MS_MAX, Actor};
pub use api_key::{
    ApiKey, ApiKeyId, ApiKeyStatus, NEW_KEY_AT_LOGIN, OF_APPLICATION, OWN_SESSIONS, PreviousApiKey,
    ROOT_KEY_NAME,
};
pub use application::{Application, UserGroup};
pub(crate) use audit::{AUDIT_KINDS, AuditKind};
pub use audit::{AuditEntry, AuditHash, AuditRecord};
pub use blob::Blob;
pub use ca::{Ca, CaChange, CaFingerprint, CaRing, OtherCa};
pub use disk::{DiskFacts, DiskMemory, DiskVerdict, KnownDisk, Starts};
pub use encrypted::{EncryptedKind, Owner, SealedSecret};
pub use fingerprint::Fingerprint;
pub use idempotency::Idempotency;
pub use ids::{
    ClusterId, CommandId, InvalidId, LogIndex, NodeId, NodeKeyHash, Position, SESSION_ID_PREFIX,
    SESSION_TOKEN_PREFIX, SecretHash, SessionId, StoreUuid, TokenHash, decode_exact,
};
pub use in_force::{Lingering, PolicyInForce};
pub use invitation::{Invitation, InvitationId, InvitationRefusal};
pub use key_lifetime::StoredLifetime;
pub use keyring::{Alg, JwtTyp, Keyring, SigningKeyRecord, SigningKeyState, WrappedSigningKey};
pub use moment::{Moment, Stamp};
pub use own_key::{
    ImportOrigin, KeyNotes, OwnSessionKey, SESSION_KEY_MAX_BYTES, SessionFields, SessionWriter,
};
pub use policy::{Acr, AcrTable, LimitMode, Policy, Preset, RefreshByExpiredJwt, SessionLimit};
pub use policy_rules::{ACR_SETS_MAX, BrokenRule, METHOD_MAX_CHARS, NodeTiming, is_method};
pub use provider::{
    Attempts, ID_TOKEN_AGE_MAX_MS, Link, PROVIDER_LEEWAY_MS, Provider, ProviderLogout,
    SignalStream, Subject, UnlinkedSessions,
};
pub use receipt::{Receipt, ReceiptDevice, ReceiptScope};
pub use revocation::{
    AllScope, ChangeScope, OTHER_USER, Revocation, RevocationEntry, RevocationScope,
    RevokedSession, SessionScope, SigningKeyScope, UserScope,
};
pub use session::{
    CONSOLE_CLIENT_ID, Cause, Ending, Evicted, Expired, Factor, Revoked, Session, SessionDeadline,
    SessionStatus,
};
pub use settings::{NumberSetting, SETTINGS, SETTINGS_BESIDE, Setting, SettingUnit, setting};
pub use state_limit::StateLimit;
pub use text::{InvalidText, check_issuer, check_name, check_reason, check_user_id};
pub use webhook::{Webhook, WebhookPause, WebhookSecret};
