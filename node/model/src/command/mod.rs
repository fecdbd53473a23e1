//! The commands in the replicated log, and the outcomes and events that result from applying them.
//!
//! The explicit tags define the persisted format, so the order of the variants does not matter.
//! Tags are never reused: a new variant gets a new tag.

mod configuration;
mod counter;
mod float;
mod hash;
mod key_changes;
mod lifetime;
mod login_field;
mod non_session;
mod operation;
mod stored_session;
mod task;
mod webhook;

pub use configuration::*;
pub use counter::*;
pub use float::Float;
pub use hash::*;
pub use key_changes::*;
pub use lifetime::*;
pub use login_field::*;
pub use non_session::*;
pub use operation::*;
pub use stored_session::*;
pub use task::*;
pub use webhook::*;

use crate::codec::{Since, TextSince};
use crate::domain::{
    ApiKeyId, AuditRecord, Blob, BrowserHash, CaChange, ClusterId, CommandId, EncryptedKind,
    Factor, HashedRefreshToken, Idempotency, InvitationId, JwtTyp, Keyring, LogIndex, NodeId,
    Policy, Provider, ProviderLink, ProviderLogout, Receipt, RevocationEntry, SealedSecret,
    SecretHash, Session, SessionId, SessionLimits, SigningKeyRecord, StateLimit, StoreUuid,
    Timestamp, TokenHash, WrappedSigningKey,
};
use crate::tagged;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A command, plus the metadata that makes it safe to retry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Request {
    /// Stays the same across retries.
    pub id: CommandId,
    /// The cluster time at which `id` was generated. `apply` rejects IDs older than
    /// [`COMMAND_ID_TTL_MS`].
    pub created_at: Timestamp,
    pub command: Command,
    /// Set if the caller sent an `Idempotency-Key`.
    pub idempotency: Option<Idempotency>,
    /// Stays the same across retries. `None` in `Init` and in old entries.
    #[serde(with = "Since::<22>")]
    pub sequence_id: Option<WriteSequenceId>,
}

/// Identifies a write by its proposing process and a sequence number. Only the first log entry with
/// a given sequence ID takes effect (G7).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WriteSequenceId {
    /// A random ID that the proposing process generates at startup.
    pub proposer: u64,
    pub number: u64,
    /// The lowest sequence number that a caller is still waiting for.
    pub oldest_pending: u64,
}

/// How long a command ID stays valid and its outcome stays cached.
pub const COMMAND_ID_TTL_MS: u64 = 30_000;
/// The maximum number of cached outcomes. At the limit, commands whose outcome must be cached fail
/// with [`Rejection::Overloaded`].
pub const CACHED_OUTCOMES_MAX: usize = 500_000;

tagged! {
    /// A change to the replicated state.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Command {
        /// The first command of a cluster.
        1 => Init(Init),
        2 => Start(Start),
        /// Updates a session's attributes, claims, or factors.
        3 => Patch(Patch),
        /// Extends a session's lifetime.
        4 => Extend(Extend),
        /// Records when sessions were last seen.
        5 => Touch(Touch),
        /// Ends sessions whose deadline has passed.
        6 => Expire(Expire),
        7 => Revoke(Revoke),
        /// Marks the individual sessions covered by a bulk revocation as ended.
        8 => FinalizeEndings(FinalizeEndings),
        /// Deletes records whose retention period has passed.
        9 => DeleteExpired(DeleteExpired),
        /// Permanently retires a node ID.
        10 => RetireNode(RetireNode),
        11 => ResetRoot(ResetRoot),
        /// Makes the next key the signing key.
        12 => RotateSigningKey(RotateSigningKey),
        /// Withdraws a key in an emergency.
        13 => WithdrawSigningKey(WithdrawSigningKey),
        /// Unpublishes or retires signing keys that are no longer needed.
        14 => RetireSigningKeys(RetireSigningKeys),
        /// Re-encrypts the private keys with a new cluster secret.
        15 => RewrapSigningKeys(RewrapSigningKeys),
        16 => SetPolicy(SetPolicy),
        17 => CreateApiKey(CreateApiKey),
        18 => RotateApiKey(RotateApiKey),
        19 => RevokeApiKey(RevokeApiKey),
        /// Records when API keys were last used.
        20 => NoteApiKeys(NoteApiKeys),
        /// Sets cluster time back after it has run ahead. Revokes every session and withdraws every
        /// signing key.
        21 => RecoverClock(RecoverClock),
        /// Records the `Idempotency-Key` and numeric result of a write that was performed outside
        /// the state machine. Has no other effect.
        22 => Note(u64),
        /// Records that verifiers using an API key keep accepting JWTs while stale.
        23 => NoteAccepting(NoteAccepting),
        24 => CreateInvitation(CreateInvitation),
        /// Uses an invitation to admit a new node.
        25 => UseInvitation(UseInvitation),
        26 => RevokeInvitation(InvitationId),
        27 => SetIssuer(SetIssuer),
        28 => SetJwtTyp(SetJwtTyp),
        /// Appends records to the audit log.
        29 => Audit(Vec<AuditRecord>),
        30 => SetAuditEntriesMax(SetAuditEntriesMax),
        /// Revokes everything that an attacker could use with a copy of the data and the cluster
        /// secret.
        31 => RevokeExposed(RevokeExposed),
        /// Limits the total size of all sessions. The value is the allowed average size per
        /// session, in bytes.
        32 => BoundSessionBytes(u64),
        /// Atomically replaces the policy and the settings stored alongside it.
        33 => SetSettings(SetSettings) since 14,
        /// Enables a separate audit log quota for each kind of API call.
        34 => ShareAuditLog since 14,
        /// Raises the cluster's format level. This command has no `since` level because the leader
        /// proposes it only when every member can read it.
        35 => RaiseLevel(u32),
        /// Creates or updates a stored session.
        36 => StoreSession(StoreSession) since 16,
        37 => EndStoredSession(EndStoredSession) since 16,
        38 => RenewStoredSession(RenewStoredSession) since 16,
        /// Records that a key was read after its session ended.
        39 => NoteSessionRead(TokenHash) since 16,
        /// Deletes anonymous sessions by start index, at most [`SWEEP_ENTRY_MAX`].
        40 => DropVisitors(Vec<LogIndex>) since 16,
        /// Replaces the data attached to a session.
        41 => PutData(PutData) since 16,
        /// Stores the receipt of a confirmed revocation, unless it already has one.
        42 => KeepReceipt(Box<Receipt>) since 20,
        /// Adds an application with its first API key.
        43 => AddApplication(AddApplication) since 21,
        44 => RemoveApplication(String) since 21,
        /// Records that a specific application read a key after the key's session ended.
        45 => NoteApplicationRead(ApplicationRead) since 21,
        /// Applies several writes if the keys that the client read have not changed.
        46 => Transaction(Transaction) since 21,
        /// Configures where to find the user and device in an application's session data.
        47 => SetFields(SetFields) since 21,
        /// Updates stored sessions with the results of a reindex.
        48 => Reread(Reread) since 21,
        /// Begins or continues an import.
        49 => OpenImport(OpenImport) since 21,
        /// Re-encrypts values with a new cluster secret.
        50 => Reseal(Reseal) since 21,
        /// Records a logout so that it also applies to sessions that are imported or identified
        /// later.
        51 => Exclude(Exclude) since 21,
        /// Creates, rotates, or deletes the CA.
        52 => ChangeCa(CaChange) since 21,
        /// Adds or updates an identity provider. The leader then reindexes the stored sessions.
        53 => AddProvider(Box<Provider>) since 21,
        /// Removes the named provider. Sessions keep their provider links.
        54 => RemoveProvider(String) since 21,
        /// Revokes the sessions that a provider has logged out, and returns the count. Idempotent.
        55 => LogOut(ProviderLogout) since 21,
        /// Continues a logout that covers too many sessions for one log entry.
        56 => ContinueLogout since 21,
        /// Records the result of processing a provider token that revoked no sessions.
        57 => NoteProvider(NoteProvider) since 21,
        /// Adds, changes or removes a webhook.
        58 => ChangeWebhook(ChangeWebhook) since 21,
        /// Advances the cursor of a webhook. Idempotent.
        59 => NoteDelivery(NoteDelivery) since 21,
        /// Writes a non-session key.
        60 => WritePlain(NonSessionWrite) since 22,
        /// Converts stored sessions to non-session keys, or vice versa.
        61 => MoveKeys(MoveKeys) since 22,
        /// Rotates a refresh token, or revokes its session if the token was reused.
        62 => Refresh(Refresh) since 23,
        /// Records a random ID for the leader's process, so that a rollback of the cluster can be
        /// detected later. Each process proposes this before its first command as leader.
        63 => BeginTimeline(u64) since 24,
        /// Records that the archive writer found the archive's latest state in this history.
        64 => ConfirmArchive since 24,
        65 => Declare(Declare) since 25,
        /// Records the memory of the smallest voter, in bytes.
        66 => SetMemory(u64) since 26,
        /// Tells every node about a closed key that no other entry reveals. Changes no rows.
        67 => NoteClosedKey(ClosedKey) since 26,
        /// Makes an API key that a restore suspended valid again.
        68 => ResumeApiKey(ApiKeyId) since 27,
        69 => Configure(Box<Configure>) since 27,
        71 => StartOperation(Box<Operation>) since 27,
        /// Handles the next batch of the operation at this index. The outcome is the batch's size.
        72 => ContinueOperation(LogIndex) since 27,
    }
}

impl From<Step> for Command {
    fn from(step: Step) -> Self {
        match step {
            Step::CreateApiKey(body) => Self::CreateApiKey(body),
            Step::RotateApiKey(body) => Self::RotateApiKey(body),
            Step::RevokeApiKey(body) => Self::RevokeApiKey(body),
            Step::AddApplication(body) => Self::AddApplication(body),
            Step::RemoveApplication(body) => Self::RemoveApplication(body),
            Step::SetFields(body) => Self::SetFields(body),
            Step::AddProvider(body) => Self::AddProvider(body),
            Step::RemoveProvider(body) => Self::RemoveProvider(body),
            Step::ChangeWebhook(body) => Self::ChangeWebhook(body),
            Step::Declare(body) => Self::Declare(body),
            Step::ResumeApiKey(body) => Self::ResumeApiKey(body),
        }
    }
}

impl Configure {
    /// Returns the changes in order, each as the command that makes only that change.
    pub fn commands(&self) -> impl Iterator<Item = Command> {
        let settings = self.settings.clone().map(Command::SetSettings);
        let steps = self.steps.iter().cloned().map(Command::from);
        settings.into_iter().chain(steps)
    }
}

impl From<StoredWrite> for Command {
    fn from(write: StoredWrite) -> Self {
        match write {
            StoredWrite::Store(store) => Self::StoreSession(store),
            StoredWrite::End(end) => Self::EndStoredSession(end),
            StoredWrite::Renew(renew) => Self::RenewStoredSession(renew),
            StoredWrite::NonSession(write) => Self::WritePlain(write),
        }
    }
}

/// A command that records whether a token from an identity provider was processed successfully.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NoteProvider {
    /// The index of the entry that added the provider.
    pub provider: LogIndex,
    /// The error message, or `None` on success.
    pub error: Option<String>,
    /// The new status of the provider's Shared Signals stream.
    #[serde(with = "Since::<22>")]
    pub stream: Option<crate::domain::StreamStatus>,
}

/// Initializes a cluster with its ID, keys, and policy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Init {
    pub cluster_id: ClusterId,
    /// The initial value of the `iss` claim in JWTs.
    pub issuer: String,
    /// The `aud` claim for sessions that don't specify an audience.
    pub default_audience: String,
    /// The format level that all founding members support. This is 1 in clusters created before
    /// level 15.
    pub format_level: u32,
    pub policy: Policy,
    /// The initial signing key and its successor.
    pub keyring: Keyring,
    pub root_key: SecretHash,
}

/// Starts a session. The session ID doubles as the command ID, so a retry returns the original
/// outcome.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Start {
    pub session_id: SessionId,
    pub token: TokenHash,
    /// `None` for an anonymous session. This requires level 16: releases at level 15 can decode it,
    /// but would delete the session at a different time.
    #[serde(with = "TextSince::<16>")]
    pub user_id: Option<String>,
    /// The application that the caller's API key belongs to.
    pub client_id: String,
    /// The absolute lifetime, measured from the entry's timestamp. Defaults to the policy's value
    /// when the entry is applied.
    pub ttl_ms: Option<u64>,
    /// Defaults to the policy's value when the entry is applied.
    pub idle_timeout_ms: Option<u64>,
    /// The attributes, as a canonical JSON object.
    pub attributes: String,
    /// The claims, as a canonical JSON object.
    pub claims: String,
    pub factors: Vec<Factor>,
    /// The `aud` claim of the session's JWTs. Never empty.
    pub audience: Vec<String>,
    /// Whether the application supplied the token, in which case an earlier session may have used
    /// it.
    #[serde(with = "Since::<16>")]
    pub has_custom_token: bool,
    /// The token of the anonymous session that the user had before logging in. The anonymous
    /// session ends, and the new session inherits its data.
    #[serde(with = "Since::<16>")]
    pub anonymous_token: Option<TokenHash>,
    #[serde(with = "Since::<16>")]
    pub data: Option<Blob>,
    /// Set if a staff member is impersonating the user.
    #[serde(with = "Since::<18>")]
    pub actor: Option<ImpersonationRequest>,
    /// The browser's previous login, which is revoked if this session starts.
    #[serde(with = "Since::<21>")]
    pub previous_login: Option<PreviousLogin>,
    /// The associated identity provider login, if any.
    #[serde(with = "Since::<21>")]
    pub link: Option<ProviderLink>,
    /// Whether `token` is the secret of a rotating refresh token.
    #[serde(with = "Since::<23>")]
    pub rotation: bool,
    /// Lowers the policy's per-user session limit for this login.
    #[serde(with = "Since::<25>")]
    pub sessions_per_user_max: Option<u64>,
    /// What the caller may do to enforce `sessions_per_user_max` or to replace a browser's logins.
    #[serde(with = "Since::<26>")]
    pub restrictions: LoginRestrictions,
    #[serde(with = "Since::<26>")]
    pub browser: Option<BrowserHash>,
    /// Whether `user_id` only makes the session revocable, and doesn't authenticate that user.
    #[serde(with = "Since::<27>")]
    pub is_provisional: bool,
    /// Sorted, without duplicates.
    #[serde(with = "Since::<27>")]
    pub tags: Vec<String>,
    /// Lowers the policy's maximum age for this login.
    #[serde(with = "Since::<27>")]
    pub max_age_ms: Option<u64>,
    #[serde(with = "Since::<27>")]
    pub request: Option<RequestGuard>,
    /// Confines `sessions_per_user_max` to this application's sessions that have this tag.
    #[serde(with = "Since::<28>")]
    pub sessions_per_user_tag: Option<String>,
    /// Applied to the data that the session starts with.
    #[serde(with = "Since::<28>")]
    pub data_changes: Option<Box<KeyChanges>>,
}

/// The restrictions of the API key that requested a login.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct LoginRestrictions {
    /// Whether the limit applies only to the sessions of the caller's application.
    pub own_sessions: bool,
    /// Whether the login must be rejected instead of ending another one.
    pub cannot_revoke: bool,
}

/// Rotates a refresh token, or revokes its session if the token was reused. The outcome is the
/// session after a rotation, or a count after a revocation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Refresh {
    pub token: HashedRefreshToken,
    /// The name of the caller's API key.
    pub caller: String,
}

/// The session that a login replaces.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PreviousLogin {
    pub token: TokenHash,
    /// Whether the caller may also revoke other applications' sessions.
    pub allow_any_application: bool,
    /// Whether the latest data of a session that this login ends takes precedence over `data`.
    #[serde(with = "Since::<25>")]
    pub inherit_data: bool,
}

/// Identifies who is starting an impersonation session, and why.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ImpersonationRequest {
    pub session_id: SessionId,
    pub reason: String,
}

/// Replaces the data attached to a session. The outcome is the data's new version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PutData {
    pub session_id: SessionId,
    /// The version that the data must have, where 0 means no data. `None` matches any version.
    pub expected_version: Option<u64>,
    pub data: Blob,
}

/// Updates a session's record. The proposer computed the new values from `expected_version`, so
/// `apply` rejects the command if the record is at a different version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Patch {
    pub session_id: SessionId,
    pub expected_version: u64,
    /// The new attributes as canonical JSON, if they change.
    pub attributes: Option<String>,
    /// The new claims as canonical JSON, if they change.
    pub claims: Option<String>,
    pub add_factor: Option<Factor>,
    /// The hash of a new token that replaces the current one.
    pub token: Option<TokenHash>,
    /// Whether to revoke the JWTs that were issued before this update.
    #[serde(with = "Since::<17>")]
    pub revoke_old_jwts: bool,
    /// The new tags, if they change. Requires `revoke_old_jwts`, and so do `limits`.
    #[serde(with = "Since::<27>")]
    pub tags: Option<Vec<String>>,
    #[serde(with = "Since::<27>")]
    pub limits: SessionLimits,
    #[serde(with = "Since::<27>")]
    pub request: Option<RequestGuard>,
}

/// Extends a session's absolute expiry. The expiry never moves earlier, unless the policy's maximum
/// lifetime has been lowered.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Extend {
    pub session_id: SessionId,
    /// The new lifetime, measured from the entry's timestamp.
    pub ttl_ms: u64,
}

/// A command that updates the last-seen times of a batch of sessions, which postpones their idle
/// timeouts.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Touch {
    /// Pairs of a session's start index and the time at which the session was last used.
    pub seen: Vec<(LogIndex, Timestamp)>,
}

/// Expires sessions whose deadline has passed. Skips any session whose deadline changed after the
/// command was proposed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Expire {
    /// Pairs of a session's start index and its deadline when the command was proposed.
    pub due: Vec<(LogIndex, Timestamp)>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Revoke {
    pub selector: Selector,
    pub reason: Option<String>,
    /// The name of the caller's API key.
    pub revoked_by: String,
    /// The [`RequestGuard::id`] of a revocation of an application or of all sessions.
    #[serde(with = "Since::<28>")]
    pub request_id: Option<[u8; 16]>,
}

tagged! {
    /// Selects the sessions to revoke.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Selector {
        1 => SessionId(SessionId),
        2 => Token(TokenHash),
        3 => User(UserSelector),
        /// All sessions that started before this time. `apply` rejects a time in the future.
        4 => IssuedBefore(Timestamp),
        /// The sessions with these start indexes, at most [`LISTED_SESSIONS_MAX`].
        5 => Listed(Vec<LogIndex>),
        /// A single session, but only if it is still at the given version.
        6 => Version(SessionVersion),
        /// All sessions with this `client_id`.
        7 => Application(String) since 24,
        8 => Browser(BrowserLogout) since 26,
    }
}

/// Selects a browser's sessions, and the session that it presented along with the others in that
/// session's browser. The revocation also retires the IDs of these browsers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BrowserLogout {
    pub browser: BrowserHash,
    pub token: Option<TokenHash>,
    pub session_id: Option<SessionId>,
}

/// Identifies a specific version of a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SessionVersion {
    pub session_id: SessionId,
    pub version: u64,
}

/// The maximum number of sessions that one revocation can list. The feed reports them all in a
/// single event.
pub const LISTED_SESSIONS_MAX: usize = 250;

/// All sessions of a user, with at most one exception.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UserSelector {
    pub user_id: String,
    /// A session to leave active.
    pub except_session_id: Option<SessionId>,
}

/// Marks up to [`SWEEP_ENTRY_MAX`] of the sessions covered by bulk revocations as ended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FinalizeEndings {
    /// The maximum number of sessions to update, oldest first.
    pub max: u64,
}

/// The maximum batch size per log entry: sessions for `FinalizeEndings` and `Expire`, and rows of
/// each kind for `DeleteExpired`.
pub const SWEEP_ENTRY_MAX: u64 = 1_000;

/// Deletes tombstones, revocations, cached outcomes, idempotent writes, API keys, and invitations
/// that are no longer needed at the entry's timestamp.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeleteExpired {
    /// The maximum number of rows of each kind to delete.
    pub max: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RetireNode {
    pub node_id: NodeId,
    /// The data directory that used this node ID.
    pub store_uuid: StoreUuid,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ResetRoot {
    pub root_key: SecretHash,
}

/// Promotes the next key to be the signing key, and adds a successor.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RotateSigningKey {
    /// The expected keyring generation. `apply` rejects the command on a mismatch.
    pub generation: u64,
    /// Whether to rotate even if the next key was published less than `key_lead_ms` ago.
    pub force: bool,
    /// The successor key. `apply` fills in its timestamps and state.
    pub next: SigningKeyRecord,
}

/// Withdraws a signing key, which invalidates every JWT that it signed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WithdrawSigningKey {
    /// The expected keyring generation. `apply` rejects the command on a mismatch.
    pub generation: u64,
    pub kid: String,
    /// The successor key, used only if the current or next signing key is withdrawn.
    pub next: SigningKeyRecord,
    /// The caller-supplied reason, which is published on the feed.
    pub reason: Option<String>,
}

/// Unpublishes or retires signing keys that are no longer needed at the entry's timestamp.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RetireSigningKeys {
    /// The expected keyring generation. `apply` rejects the command on a mismatch.
    pub generation: u64,
}

/// Re-encrypts the private keys with a new cluster secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RewrapSigningKeys {
    /// The expected keyring generation. `apply` rejects the command on a mismatch.
    pub generation: u64,
    /// Pairs of key ID and encrypted private key.
    pub wrapped: Vec<(String, WrappedSigningKey)>,
}

/// Re-encrypts values with a new cluster secret. The outcome is the number of values replaced.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reseal {
    pub kind: EncryptedKind,
    /// The values, at most [`SWEEP_ENTRY_MAX`].
    pub values: Vec<ResealedValue>,
}

/// A re-encrypted value in a [`Reseal`] command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ResealedValue {
    /// Identifies the value among all values of the same kind.
    pub slot: u64,
    /// The nonce that the proposer read. `apply` skips the value if its nonce has changed.
    pub old_nonce: [u8; 12],
    pub sealed: SealedSecret,
}

/// Sets the `iss` claim of new JWTs. A change increments the policy version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetIssuer {
    /// The expected policy version. `apply` rejects the command on a mismatch.
    pub expected_version: u64,
    pub issuer: String,
}

/// Sets the `typ` header of new JWTs. A change increments the policy version.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetJwtTyp {
    /// The expected policy version. `apply` rejects the command on a mismatch.
    pub expected_version: u64,
    pub typ: JwtTyp,
}

/// Sets the maximum number of audit log entries. A change increments the policy version.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetAuditEntriesMax {
    /// The expected policy version. `apply` rejects the command on a mismatch.
    pub expected_version: u64,
    pub max: u64,
}

/// A command that updates the last-used times of a batch of API keys.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NoteApiKeys {
    pub last_used: Vec<(ApiKeyId, Timestamp)>,
}

/// A command that records how long an API key's verifiers keep accepting JWTs after their
/// revocation data becomes stale. The state retains the longest duration reported, so retries are
/// harmless.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NoteAccepting {
    pub key_name: String,
    /// How long the verifiers keep accepting JWTs while stale.
    pub accept_seconds: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CreateInvitation {
    pub id: InvitationId,
    /// The hash of the secret that a new node must present.
    pub hash: SecretHash,
    /// How many nodes may use the invitation.
    pub uses: u64,
    /// How long the invitation is valid, measured from the entry's timestamp.
    pub ttl_ms: u64,
    pub created_by: String,
}

/// Admits a new node. This is idempotent: the same data directory may use the invitation again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UseInvitation {
    pub id: InvitationId,
    /// Identifies the new node's data directory.
    pub store_uuid: StoreUuid,
}

/// Sets cluster time back to match the operator's clock. Revokes every session and withdraws every
/// signing key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecoverClock {
    /// The correct time. It must be more than 5 seconds before the last entry's timestamp, or
    /// `apply` rejects the command.
    pub to: Timestamp,
    pub keyring: Keyring,
}

/// Revokes everything that an attacker could use after the data and the cluster secret are
/// compromised: every signing key, every invitation, every secret in a cached response, and the
/// root key. It also revokes all sessions and all API key secrets, unless the operator chooses to
/// keep them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RevokeExposed {
    /// The ID of the new cluster secret. Repeating the command with the same ID has no effect.
    pub secret_id: [u8; 8],
    /// The new signing keys, encrypted with the new cluster secret.
    pub keyring: Keyring,
    pub root_key: SecretHash,
    /// Whether sessions stay active, except for those in `exposed`.
    pub keep_sessions: bool,
    /// Random bytes from which `apply` derives placeholder hashes for the API keys. No secret
    /// matches these hashes, so each key is rejected until it is rotated. `None` leaves the API
    /// keys unchanged.
    pub api_key_hash_seed: Option<SecretHash>,
    /// The sessions to revoke even if `keep_sessions` is set.
    #[serde(with = "Since::<21>")]
    pub exposed: Option<ExposedSessions>,
}

/// Selects the sessions whose credentials an attacker can decrypt. Stored sessions are always
/// included. The fields select additional sessions, whose tokens were cached in responses to
/// idempotent writes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ExposedSessions {
    /// Selects every session that started before this log index.
    pub rev_below: LogIndex,
    /// The sessions with these start indexes, at most [`LISTED_SESSIONS_MAX`].
    pub listed: Vec<LogIndex>,
    /// Computed by the proposer, so that `apply` doesn't have to scan all sessions.
    pub counts: ExposedSessionCounts,
}

/// The number of exposed sessions, by cause.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct ExposedSessionCounts {
    /// Stored sessions, whose keys can be decrypted.
    pub session_keys: u64,
    /// Other sessions, whose tokens were retained in cached responses.
    pub cached_tokens: u64,
}

impl ExposedSessionCounts {
    pub fn total(self) -> u64 {
        self.session_keys.saturating_add(self.cached_tokens)
    }
}

tagged! {
    /// The result of applying a command, which is returned only to the proposer.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Outcome {
        /// The command succeeded and has no result.
        1 => Done,
        /// The current record of the session (start, patch, extend).
        2 => Session(Arc<Session>),
        /// A number. It counts the sessions that ended (`Revoke`, `Expire`, `FinalizeEndings`), the
        /// rows that were deleted (`DeleteExpired`), or the times that were recorded (`Touch`,
        /// `NoteApiKeys`). For `Note`, it is the number in the command.
        3 => Count(u64),
        /// The command was definitely not applied.
        4 => Rejected(Rejection),
        /// A write with the same `Idempotency-Key` was already applied.
        5 => Replayed(ReplayedWrite),
        /// A transaction was applied, but not exactly as it was drafted.
        6 => Rebased(Box<Rebased>) since 28,
    }
}

impl From<SaveOutcome> for Outcome {
    fn from(outcome: SaveOutcome) -> Self {
        Self::Count(outcome.encode())
    }
}

/// How an applied transaction differed from its draft. The proposer uses this to correct its replies.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Rebased {
    pub values: Vec<ChangedValue>,
    /// The position of each failed write. If it hit a limit, its key's later writes were skipped.
    pub failures: Vec<(usize, Rejection)>,
}

/// The original result of an idempotent write, returned on retry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReplayedWrite {
    /// The log index of the original write.
    pub index: LogIndex,
    /// The current record of the affected session. `None` if there was no such session or it has
    /// been deleted.
    pub session: Option<Arc<Session>>,
    /// The numeric result of the write, such as the number of revoked sessions.
    pub count: Option<u64>,
    /// The secret returned in the original response.
    pub sealed: Option<SealedSecret>,
}

tagged! {
    /// The reason that a command was not applied.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Rejection {
        1 => SessionNotFound,
        2 => SessionEnded(Arc<Session>),
        /// The record is not at the expected version. Holds the current version.
        3 => VersionConflict(u64),
        /// The user already has the maximum number of active sessions. Holds the limit.
        4 => SessionLimit(u64),
        /// The replicated state has reached one of its limits.
        5 => Overloaded(StateLimit),
        /// The command ID is too old to be retried safely.
        6 => CommandTooOld,
        /// The command is `Init` but the cluster is already initialized, or the command requires an
        /// initialized cluster.
        7 => WrongPhase,
        /// A requested value exceeds its maximum. Holds the maximum.
        8 => AboveCap(u64),
        /// The ID or token is already in use.
        9 => AlreadyInUse,
        /// The keyring is not at the generation that the command expects. Holds the current
        /// generation.
        10 => KeyringChanged(u64),
        /// The next signing key has not been published for long enough. Holds the earliest time for
        /// an unforced rotation.
        11 => NextKeyTooYoung(Timestamp),
        /// The keyring has no key with this ID.
        12 => UnknownSigningKey,
        /// The policy is not at the expected version. Holds the current version.
        13 => PolicyChanged(u64),
        14 => UnknownApiKey,
        /// Another API key has this name.
        15 => NameTaken,
        /// The requested time is in the future. Holds the current cluster time.
        16 => InFuture(Timestamp),
        /// The `Idempotency-Key` was already used with a different request body.
        17 => BodyMismatch,
        /// The state already holds the maximum number of idempotent writes.
        18 => TooManyIdempotentWrites,
        /// Cluster time is not ahead, so there is nothing to recover from. Holds the cluster time.
        19 => ClockNotAhead(Timestamp),
        20 => UnknownInvitation,
        /// The invitation has expired or has no uses left.
        21 => InvitationClosed,
        30 => UnknownApplication,
        31 => ApplicationExists,
        /// The audience belongs to another application or is the cluster's default.
        32 => AudienceTaken,
        33 => ApplicationHasApiKeys,
        /// The import cannot continue because the cluster no longer tracks logouts for it. Holds
        /// the time of the import's last run.
        34 => ImportExpired(Timestamp),
        /// The CAs changed after the command was proposed.
        35 => CaChanged,
        36 => UnknownProvider,
        /// An existing provider has the same name, or the same issuer, client, and application.
        /// Holds its name.
        37 => ProviderExists(String),
        /// The provider has already reported a logout for this login.
        38 => LoggedOut,
        39 => UnknownWebhook,
        40 => WebhookExists,
        /// The webhook's secret was removed after a compromise and has not been replaced.
        41 => WebhookSecretMissing,
        /// The application still has an identity provider, a webhook, or non-session keys.
        42 => ApplicationInUse,
        /// The sequence ID can no longer be used. This attempt had no effect, but an earlier one
        /// may have been applied.
        43 => SequenceIdClosed,
        /// The update is not valid for the non-session key's current value.
        44 => BadValue(ValueError),
        /// The rest of this limit is reserved for applications that use less of it.
        45 => ShareExceeded(StateLimit),
        /// The supplied secret belongs to another key, or was revoked or replaced.
        46 => SecretReused,
        /// The update would give an API key's previous secret more permissions.
        47 => PreviousSecretValid,
        /// The login would have to end another one, but its caller may not revoke sessions.
        48 => EvictionDenied,
        /// A recent logout has retired the browser's ID.
        49 => BrowserLoggedOut,
        /// The browser has just logged in, so a new anonymous session would be hidden by that login.
        50 => BrowserLoggedIn,
        /// Another request's operation selects the session that the write would produce.
        53 => Superseded(Overlap),
        /// The claims don't fit together with the changes that the write has to include.
        54 => ClaimsTooLarge,
    }
}

/// A state change caused by an applied entry. The revocation feed and this node's actors consume
/// these events.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// A transaction on these keys was rejected because one of them had changed.
    Conflict(Vec<TokenHash>),
    Revoked(Arc<RevocationEntry>),
    /// A session was patched or extended. Previously issued JWTs do not reflect the change.
    Changed(LogIndex),
    /// A session's record was marked as ended.
    Ended(LogIndex),
    /// The signer or the published keys changed.
    SigningKeys,
    /// The signing keys were re-encrypted with a new cluster secret.
    SigningKeysRewrapped,
    Policy {
        max_staleness_ms: u64,
    },
    /// An API key was revoked, or one of its previous secrets became invalid.
    ApiKeyRevoked(ApiKeyId),
    /// Cluster time was set back to this timestamp.
    ClockRecovered(Timestamp),
    /// A logout was applied, but something that came with it did not fit.
    DroppedAtLogout(DroppedItem),
    /// The entry with this index closed a key.
    KeyClosed(LogIndex, Box<ClosedKey>),
}

/// What a logout can do without if the cluster is full.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DroppedItem {
    /// The value that the application saved in place of the login.
    SessionData,
    IdempotencyRecord,
    /// The record of the oldest retired browser ID.
    RetiredBrowser,
}

impl DroppedItem {
    pub const ALL: [Self; 3] = [
        Self::SessionData,
        Self::IdempotencyRecord,
        Self::RetiredBrowser,
    ];

    /// Returns the name used in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::SessionData => "session_data",
            Self::IdempotencyRecord => "idempotency_record",
            Self::RetiredBrowser => "retired_browser",
        }
    }
}
