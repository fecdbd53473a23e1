//! The commands in the replicated log, and the outcomes and events that result from applying them.
//!
//! The explicit tags define the persisted format, so the order of the variants does not matter.
//! Tags are never reused: a new variant gets a new tag.

mod counter;
mod hash;
mod lifetime;
mod plain;
mod stored;
mod task;
mod webhook;

pub use counter::*;
pub use hash::*;
pub use lifetime::*;
pub use plain::*;
pub use stored::*;
pub use task::*;
pub use webhook::*;

use crate::codec::{Since, TextSince};
use crate::domain::{
    ApiKey, ApiKeyId, AuditRecord, Blob, CaChange, ClusterId, CommandId, EncryptedKind, Factor,
    HashedRefreshToken, Idempotency, InvitationId, JwtTyp, Keyring, Link, LogIndex, NodeId,
    OF_APPLICATION, OWN_SESSIONS, Policy, PreviousApiKey, Provider, ProviderLogout, Receipt,
    RevocationEntry, SealedSecret, SecretHash, Session, SessionId, SigningKeyRecord, StateLimit,
    StoreUuid, Timestamp, TokenHash, WrappedSigningKey,
};
use crate::tagged;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A command with the data that makes a repetition safe.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Request {
    /// The id of the command. It is the same on every repetition.
    pub id: CommandId,
    /// The cluster time at which `id` was drawn; `apply` refuses an id older than
    /// [`COMMAND_ID_LIFE_MS`].
    pub drawn_at: Timestamp,
    /// The command itself.
    pub command: Command,
    /// Identifies a write that the caller may send again; `None` without an `Idempotency-Key`.
    pub idempotency: Option<Idempotency>,
    /// The same in all attempts of the write; `None` below [`crate::codec::SEQUENCE_IDS_LEVEL`].
    #[serde(with = "Since::<22>")]
    pub sequence_id: Option<WriteSequenceId>,
}

/// Names a write among those of one process. Only the first entry with a ticket is decided (G7).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WriteSequenceId {
    /// The id that the process has drawn at its start.
    pub proposer: u64,
    /// The number of the write.
    pub number: u64,
    /// No caller waits for a write with a lower number.
    pub oldest_open: u64,
}

/// How long a command id is valid, and how long its outcome is remembered, milliseconds.
pub const COMMAND_ID_LIFE_MS: u64 = 30_000;
/// How many outcomes are remembered at most. At this number, commands whose outcome must be
/// remembered are refused with [`Refusal::Overloaded`].
pub const REMEMBERED_OUTCOMES_MAX: usize = 500_000;

tagged! {
    /// A change of the replicated state.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Command {
        /// The first command of a cluster.
        1 => Init(Init),
        /// Starts a session.
        2 => Start(Start),
        /// Changes a session's attributes, claims or factors.
        3 => Patch(Patch),
        /// Moves a session's absolute expiry.
        4 => Extend(Extend),
        /// Records when sessions were last seen.
        5 => Touch(Touch),
        /// Ends sessions whose deadline has passed.
        6 => Expire(Expire),
        /// Ends sessions before their deadline.
        7 => Revoke(Revoke),
        /// Writes the ending into sessions that a wide revocation has already ended.
        8 => FinalizeEndings(FinalizeEndings),
        /// Deletes records that have been kept long enough.
        9 => DeleteExpired(DeleteExpired),
        /// Permanently retires a node ID.
        10 => RetireNode(RetireNode),
        /// Replaces the root API key.
        11 => ResetRoot(ResetRoot),
        /// Makes the next key the signing key.
        12 => RotateSigningKey(RotateSigningKey),
        /// Withdraws a key in an emergency.
        13 => WithdrawSigningKey(WithdrawSigningKey),
        /// Unpublishes or retires keys whose time has come.
        14 => RetireSigningKeys(RetireSigningKeys),
        /// Encrypts the private keys under another cluster secret.
        15 => RewrapSigningKeys(RewrapSigningKeys),
        /// Replaces the policy.
        16 => SetPolicy(SetPolicy),
        /// Creates an API key.
        17 => CreateApiKey(CreateApiKey),
        /// Gives an API key a new secret.
        18 => RotateApiKey(RotateApiKey),
        /// Revokes an API key.
        19 => RevokeApiKey(RevokeApiKey),
        /// Records when API keys were last used.
        20 => NoteApiKeys(NoteApiKeys),
        /// Sets cluster time back after it has run ahead. Revokes every session and withdraws every
        /// signing key.
        21 => RecoverClock(RecoverClock),
        /// Changes nothing. It only records, under its `Idempotency-Key`, a write that was done
        /// outside the state, with the number that the response showed.
        22 => Note(u64),
        /// Records that verifiers of an API key accept while stale.
        23 => NoteAccepting(NoteAccepting),
        /// Creates an invitation.
        24 => CreateInvitation(CreateInvitation),
        /// Admits a new node by an invitation.
        25 => UseInvitation(UseInvitation),
        /// Revokes an invitation.
        26 => RevokeInvitation(InvitationId),
        /// Replaces the issuer.
        27 => SetIssuer(SetIssuer),
        /// Replaces the type of the JWTs.
        28 => SetJwtTyp(SetJwtTyp),
        /// Appends calls to the audit log.
        29 => Audit(Vec<AuditRecord>),
        /// Sets how many entries of the audit log are kept.
        30 => SetAuditEntriesMax(SetAuditEntriesMax),
        /// Revokes everything that an attacker could use with a copy of the data and the cluster
        /// secret.
        31 => RevokeExposed(RevokeExposed),
        /// Bounds the bytes of all sessions. The number is how many a session may have on average.
        32 => BoundSessionBytes(u64),
        /// Atomically replaces the policy and the settings stored alongside it.
        33 => SetSettings(SetSettings) since 14,
        /// Gives each kind of call its own share of the audit log from now on.
        34 => ShareAuditLog(()) since 14,
        /// Allows entries and rows of a newer format level from now on. It has no level of its own:
        /// the leader proposes it when every member can read it.
        35 => RaiseLevel(u32),
        /// Stores the data of a session under a key of the application.
        36 => StoreSession(StoreSession) since 16,
        /// Ends the session under a key of the application.
        37 => EndStoredSession(EndStoredSession) since 16,
        /// Gives the session under a key of the application a new lifetime.
        38 => RenewStoredSession(RenewStoredSession) since 16,
        /// Records that a request has read a key after a login under it had ended.
        39 => NoteSessionRead(TokenHash) since 16,
        /// Deletes anonymous sessions by start index, at most [`SWEEP_ENTRY_MAX`].
        40 => DropVisitors(Vec<LogIndex>) since 16,
        /// Replaces the data attached to a session.
        41 => PutData(PutData) since 16,
        /// Keeps the receipt of a confirmed revocation. The first receipt of a revocation stays.
        42 => KeepReceipt(Box<Receipt>) since 20,
        /// Adds an application with its first API key.
        43 => AddApplication(AddApplication) since 21,
        /// Removes the application with this name.
        44 => RemoveApplication(String) since 21,
        /// As [`Command::NoteSessionRead`], for the logins of one application.
        45 => NoteApplicationRead(ApplicationRead) since 21,
        /// Writes under keys of an application, if what the writer has read is unchanged.
        46 => Transaction(Transaction) since 21,
        /// Sets where the values of an application have the user and the device.
        47 => SetFields(SetFields) since 21,
        /// Corrects stored sessions whose values were read again.
        48 => Reread(Reread) since 21,
        /// Begins or continues an import.
        49 => OpenImport(OpenImport) since 21,
        /// Replaces encrypted values by the same under another cluster secret.
        50 => Reseal(Reseal) since 21,
        /// Lets a logout count for sessions that the cluster finds later.
        51 => Exclude(Exclude) since 21,
        /// Makes, replaces or deletes the CA.
        52 => ChangeCa(CaChange) since 21,
        /// Adds or changes a login provider. The leader then reads the stored sessions again.
        53 => AddProvider(Box<Provider>) since 21,
        /// Removes the provider with this name. The links of the sessions stay.
        54 => RemoveProvider(String) since 21,
        /// Ends sessions that a provider has logged out, and counts them. Idempotent.
        55 => LogOut(ProviderLogout) since 21,
        /// Ends further sessions of a logout that had too many for one entry.
        56 => ContinueLogout(()) since 21,
        /// Records how a token of a provider has fared that ended nothing.
        57 => NoteProvider(NoteProvider) since 21,
        /// Adds, changes or removes a webhook.
        58 => ChangeWebhook(ChangeWebhook) since 21,
        /// Advances the cursor of a webhook. Idempotent.
        59 => NoteDelivery(NoteDelivery) since 21,
        /// Changes a plain value.
        60 => WritePlain(PlainWrite) since 22,
        /// Turns sessions into plain values, or back.
        61 => MoveKeys(MoveKeys) since 22,
        /// Rotates a refresh token, or revokes its session if the token was reused.
        62 => Refresh(Refresh) since 23,
    }
}

impl From<StoredWrite> for Command {
    fn from(write: StoredWrite) -> Self {
        match write {
            StoredWrite::Store(put) => Self::StoreSession(put),
            StoredWrite::End(end) => Self::EndStoredSession(end),
            StoredWrite::Renew(renew) => Self::RenewStoredSession(renew),
            StoredWrite::Plain(write) => Self::WritePlain(write),
        }
    }
}

impl PeriodicTask {
    /// The tasks that write such commands. Some of them have callers too.
    #[must_use]
    pub fn that_writes(command: &Command) -> &'static [Self] {
        match command {
            Command::Touch(_) => &[Self::Touch],
            Command::NoteApiKeys(_) => &[Self::NoteApiKeys],
            Command::NoteProvider(_) => &[Self::NoteProviders],
            Command::Audit(_) => &[Self::Audit],
            Command::Expire(_) => &[Self::Expire],
            Command::FinalizeEndings(_) => &[Self::FinalizeEndings],
            Command::DeleteExpired(_) => &[Self::DeleteExpired, Self::RecordTime],
            Command::ContinueLogout(()) => &[Self::ContinueLogouts],
            Command::Reread(_) | Command::MoveKeys(_) => &[Self::Reindex],
            Command::NoteDelivery(_) => &[Self::SendWebhooks],
            Command::RotateSigningKey(_) => &[Self::RotateSigningKeys],
            Command::RetireSigningKeys(_) => &[Self::RetireSigningKeys],
            Command::RewrapSigningKeys(_) => &[Self::DeletePrivateKeys],
            Command::RaiseLevel(_) => &[Self::RaiseLevel],
            Command::BoundSessionBytes(_) => &[Self::BoundSessionBytes],
            Command::ShareAuditLog(()) => &[Self::ShareAuditLog],
            _ => &[],
        }
    }
}

/// A success or a failure to show for a provider.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NoteProvider {
    /// The index of the entry that added the provider.
    pub provider: LogIndex,
    /// What has failed, if anything has.
    pub error: Option<String>,
    /// The new status of its stream of signals.
    #[serde(with = "Since::<22>")]
    pub stream: Option<crate::domain::StreamStatus>,
}

/// Adds an application.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AddApplication {
    /// Its first API key, which also has the name of the application.
    pub api_key: CreateApiKey,
    /// `aud` of its JWTs.
    pub audience: String,
    /// The application whose users it has too; `None`: it has its own.
    pub shares_users_with: Option<String>,
}

/// The first command of a cluster: its identity, its keys and its policy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Init {
    /// The id of the cluster.
    pub cluster_id: ClusterId,
    /// `iss` of every JWT, until the issuer is changed.
    pub issuer: String,
    /// `aud` of a JWT whose session names none.
    pub default_audience: String,
    /// The format level that all founders know. Clusters from before level 15 have 1.
    pub format_level: u32,
    /// The settings that all nodes share.
    pub policy: Policy,
    /// A signing key and the next one.
    pub keyring: Keyring,
    /// The hash of the root API key.
    pub root_key: SecretHash,
}

/// Starts a session. The session id is also the id of the command, so a repeated start returns the
/// first outcome.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Start {
    /// The id of the session, drawn by the proposer.
    pub session_id: SessionId,
    /// The hash of the session token, which the proposer has drawn.
    pub token: TokenHash,
    /// The user of the session. `None`: the visitor has not logged in. Releases of level 15 can read
    /// that, but would delete such a session at another time.
    #[serde(with = "TextSince::<16>")]
    pub user_id: Option<String>,
    /// The application name of the API key.
    pub client_id: String,
    /// The absolute lifetime in milliseconds, from the entry's time on. `None`: the lifetime of the
    /// policy that is in force when the entry is applied.
    pub ttl_ms: Option<u64>,
    /// The idle timeout in milliseconds. If `None`, the policy in force when the entry is applied
    /// determines it.
    pub idle_timeout_ms: Option<u64>,
    /// The attributes, as a canonical JSON object.
    pub attributes: String,
    /// The claims, as a canonical JSON object.
    pub claims: String,
    /// The factors that the user has proven.
    pub factors: Vec<Factor>,
    /// `aud` of the session's JWTs. Never empty.
    pub audience: Vec<String>,
    /// Whether the application has chosen the token. Such a token may have had a session before.
    #[serde(with = "Since::<16>")]
    pub own_token: bool,
    /// The token of the anonymous session that this login continues. That session ends, and the new
    /// session inherits its data.
    #[serde(with = "Since::<16>")]
    pub visitor: Option<TokenHash>,
    /// The data to attach to the session.
    #[serde(with = "Since::<16>")]
    pub data: Option<Blob>,
    /// The session of a staff member who acts as the user.
    #[serde(with = "Since::<18>")]
    pub actor: Option<StartActor>,
    /// The earlier login of the same browser. It ends if this session starts.
    #[serde(with = "Since::<21>")]
    pub earlier: Option<EarlierLogin>,
    /// The login at a provider.
    #[serde(with = "Since::<21>")]
    pub link: Option<Link>,
    /// Whether `token` is the secret of a rotating refresh token.
    #[serde(with = "Since::<23>")]
    pub rotation: bool,
}

/// Presents a refresh token that either rotates or has been reused. The outcome is the session, or a
/// count if the session was revoked.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Refresh {
    /// The presented token.
    pub token: HashedRefreshToken,
    /// The name of the API key.
    pub by: String,
}

/// The session that a login replaces.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EarlierLogin {
    /// The hash of its token.
    pub token: TokenHash,
    /// Whether the caller may end the sessions of other applications too.
    pub is_of_any_application: bool,
}

/// Whose session starts a session in which one user acts as another.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StartActor {
    /// The actor's own session.
    pub session_id: SessionId,
    /// Why the actor does it.
    pub reason: String,
}

/// Replaces the data attached to a session. The outcome is the data's new version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PutData {
    /// The id of the session.
    pub session_id: SessionId,
    /// The version of the data that the caller knows; 0: there is no data. `None`: any version.
    pub expected_version: Option<u64>,
    /// The new data.
    pub data: Blob,
}

/// Updates a session's record. The proposer computed the new values from `expected_version`, so
/// `apply` rejects the command if the record is at a different version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Patch {
    /// The id of the session.
    pub session_id: SessionId,
    /// The version from which the new values were computed.
    pub expected_version: u64,
    /// The new attributes as canonical JSON, if they change.
    pub attributes: Option<String>,
    /// The new claims as canonical JSON, if they change.
    pub claims: Option<String>,
    /// A factor to append.
    pub add_factor: Option<Factor>,
    /// The hash of a new token that replaces the current one.
    pub token: Option<TokenHash>,
    /// Whether to refuse the JWTs from before the change.
    #[serde(with = "Since::<17>")]
    pub at_once: bool,
}

/// Moves a session's absolute expiry to `ttl_ms` after the entry's time, but never to an earlier
/// time, unless the policy has a lower cap now.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Extend {
    /// The id of the session.
    pub session_id: SessionId,
    /// The new lifetime in milliseconds, from the entry's time on.
    pub ttl_ms: u64,
}

/// Records when sessions were last seen. A node collects them into one entry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Touch {
    /// For each session, its `rev` and when it was seen.
    pub seen: Vec<(LogIndex, Timestamp)>,
}

/// Ends sessions whose deadline has passed. A session whose deadline has moved since is left alone.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Expire {
    /// For each session, its `rev` and the deadline that the proposer saw.
    pub due: Vec<(LogIndex, Timestamp)>,
}

/// Ends sessions before their deadline.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Revoke {
    /// The sessions to end.
    pub selector: Selector,
    /// The reason that the caller gave.
    pub reason: Option<String>,
    /// The name of the API key that revokes.
    pub by: String,
}

tagged! {
    /// Which sessions a revocation ends.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Selector {
        /// The session with this id.
        1 => SessionId(SessionId),
        /// The session with this token.
        2 => Token(TokenHash),
        /// All sessions of a user.
        3 => User(UserSelector),
        /// All sessions that started before a moment. `apply` refuses a moment in the future.
        4 => IssuedBefore(Timestamp),
        /// The sessions with these start indexes, at most [`LISTED_MAX`].
        5 => Listed(Vec<LogIndex>),
        /// The session with this id, if it has this version.
        6 => Version(SessionVersion),
    }
}

/// A session in the version that a caller was shown.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SessionVersion {
    /// The id of the session.
    pub session_id: SessionId,
    /// The version that was shown.
    pub version: u64,
}

/// The most sessions that one revocation may list. The feed reports them in one event.
pub const LISTED_MAX: usize = 250;

/// All sessions of a user, with at most one exception.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UserSelector {
    /// The id of the user.
    pub user_id: String,
    /// The session that does not end.
    pub except_session_id: Option<SessionId>,
}

/// Writes the ending into at most [`SWEEP_ENTRY_MAX`] sessions that a wide revocation has already ended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FinalizeEndings {
    /// The most endings to write. `apply` begins with the oldest.
    pub max: u64,
}

/// The most endings that one `FinalizeEndings` or `Expire` may write, and the most rows of each
/// kind that one `DeleteExpired` may delete.
pub const SWEEP_ENTRY_MAX: u64 = 1_000;

/// Deletes tombstones, revocations, remembered outcomes, idempotent writes, API keys, and
/// invitations that are no longer needed at the entry's time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeleteExpired {
    /// The most rows of each kind to delete.
    pub max: u64,
}

/// Permanently retires a node ID.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RetireNode {
    /// The id of the node.
    pub node_id: NodeId,
    /// The store that used this id.
    pub store_uuid: StoreUuid,
}

/// Replaces the root API key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ResetRoot {
    /// The hash of the new key.
    pub root_key: SecretHash,
}

/// Makes the next key the signing key, and adds a new next key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RotateSigningKey {
    /// The generation of the keyring that the proposer saw. `apply` refuses the command if it has
    /// changed.
    pub generation: u64,
    /// Whether to rotate even if the next key has not been published for its lead time.
    pub force: bool,
    /// The new next key. `apply` sets its times and its state.
    pub next: SigningKeyRecord,
}

/// Withdraws a key: nothing that it has signed is accepted afterwards.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WithdrawSigningKey {
    /// The generation of the keyring that the proposer saw. `apply` refuses the command if it has
    /// changed.
    pub generation: u64,
    /// The id of the key.
    pub kid: String,
    /// The new next key. It is needed if the signing key or the next key is withdrawn.
    pub next: SigningKeyRecord,
    /// The reason that the caller gave. The feed reports it.
    pub reason: Option<String>,
}

/// Unpublishes and retires the keys whose time has come at the entry's time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RetireSigningKeys {
    /// The generation of the keyring that the proposer saw. `apply` refuses the command if it has
    /// changed.
    pub generation: u64,
}

/// Replaces the encrypted private keys by the same keys under another cluster secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RewrapSigningKeys {
    /// The generation of the keyring that the proposer saw. `apply` refuses the command if it has
    /// changed.
    pub generation: u64,
    /// The encrypted private keys, each with its kid.
    pub wrapped: Vec<(String, WrappedSigningKey)>,
}

/// Replaces encrypted values by the same under another cluster secret. The outcome is how many.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reseal {
    /// The kind of the values.
    pub kind: EncryptedKind,
    /// The values, at most [`SWEEP_ENTRY_MAX`].
    pub values: Vec<Resealed>,
}

/// One value of a [`Reseal`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Resealed {
    /// The place of the value among those of its kind.
    pub place: u64,
    /// The nonce of the value that the proposer has read. `apply` leaves any other value alone.
    pub old_nonce: [u8; 12],
    /// The new value.
    pub sealed: SealedSecret,
}

/// Replaces the policy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetPolicy {
    /// The version that the new policy was made from. `apply` refuses the command if the current
    /// version is another.
    pub expected_version: u64,
    /// The new policy.
    pub policy: Policy,
    /// A next key of the new algorithm, if the algorithm changes. It replaces the current next key.
    pub next: Option<SigningKeyRecord>,
}

/// Replaces the issuer. It counts as a change of the policy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetIssuer {
    /// The version of the policy that the proposer saw. `apply` refuses the command if it has
    /// changed.
    pub expected_version: u64,
    /// `iss` of every JWT from now on.
    pub issuer: String,
}

/// Replaces the type of the JWTs. It counts as a change of the policy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetJwtTyp {
    /// The version of the policy that the proposer saw. `apply` refuses the command if it has
    /// changed.
    pub expected_version: u64,
    /// `typ` of every JWT from now on.
    pub typ: JwtTyp,
}

/// Sets how many entries of the audit log are kept. It counts as a change of the policy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetAuditEntriesMax {
    /// The version of the policy that the proposer saw. `apply` refuses the command if it has
    /// changed.
    pub expected_version: u64,
    /// The most entries to keep.
    pub max: u64,
}

/// Replaces the policy and the settings stored alongside it. This counts as one policy change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetSettings {
    /// The new policy. If only other settings change, it is the current policy.
    pub policy: SetPolicy,
    /// `iss` of every JWT from now on, if it changes.
    pub issuer: Option<String>,
    /// `typ` of every JWT from now on, if it changes.
    pub jwt_typ: Option<JwtTyp>,
    /// The most entries of the audit log to keep, if that changes.
    pub audit_entries_max: Option<u64>,
    /// The new retention period of the audit log, if it changes. 0 means unlimited.
    #[serde(with = "Since::<22>")]
    pub audit_retention_seconds: Option<u64>,
}

/// Creates an API key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CreateApiKey {
    /// The id of the key, drawn by the proposer.
    pub id: ApiKeyId,
    /// The name of the key.
    pub name: String,
    /// The application that uses the key.
    pub application: String,
    /// One bit per scope.
    pub scopes: u32,
    /// The hash of the key, which the proposer has drawn.
    pub hash: SecretHash,
    /// When the key expires, if it does.
    pub expires_at: Option<Timestamp>,
    /// The name of the API key that creates it.
    pub by: String,
}

impl CreateApiKey {
    /// Limits the key to an added application.
    #[must_use]
    pub fn for_application(self) -> Self {
        Self {
            scopes: self.scopes | OF_APPLICATION | OWN_SESSIONS,
            ..self
        }
    }

    /// Returns the key that an entry with this index and time creates.
    #[must_use]
    pub fn made(self, index: LogIndex, at: Timestamp) -> ApiKey {
        let Self {
            id,
            name,
            application,
            scopes,
            hash,
            expires_at,
            by,
        } = self;
        let (previous, rotated_at, last_used_at) = (None, None, None);
        ApiKey {
            index,
            id,
            name,
            application,
            scopes,
            hash,
            previous,
            created_at: at,
            rotated_at,
            expires_at,
            last_used_at,
            created_by: by,
        }
    }
}

/// Gives an API key a new secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RotateApiKey {
    /// The id of the key.
    pub id: ApiKeyId,
    /// The hash of the new key.
    pub hash: SecretHash,
    /// How long the old secret stays valid, in milliseconds from the entry's time on.
    pub overlap_ms: u64,
}

impl RotateApiKey {
    /// Returns the changed key. `at` is the time of the entry. The current secret becomes the
    /// previous one and stays valid for the overlap. A secret that was already the previous one
    /// ends at once.
    #[must_use]
    pub fn rotated(&self, old: &ApiKey, at: Timestamp) -> ApiKey {
        let previous = (self.overlap_ms > 0).then(|| PreviousApiKey {
            hash: old.hash,
            until: at.plus_ms(self.overlap_ms),
        });
        ApiKey {
            hash: self.hash,
            previous,
            rotated_at: Some(at),
            ..old.clone()
        }
    }
}

/// Revokes an API key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RevokeApiKey {
    /// The id of the key.
    pub id: ApiKeyId,
}

/// Records when API keys were last used. A node collects them into one entry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NoteApiKeys {
    /// For each key, its id and when it was used.
    pub used: Vec<(ApiKeyId, Timestamp)>,
}

/// Records that verifiers of an API key may accept while they are not fresh. Idempotent: the
/// longest time that was ever recorded stays.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NoteAccepting {
    /// The name of the API key.
    pub key_name: String,
    /// For how long they may accept, in seconds.
    pub accept_seconds: u64,
}

/// Creates an invitation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CreateInvitation {
    /// The id of the invitation, drawn by the proposer.
    pub id: InvitationId,
    /// The hash of the secret that a new node must present.
    pub hash: SecretHash,
    /// How many nodes may use the invitation.
    pub uses: u64,
    /// How long the invitation is open, in milliseconds from the entry's time on.
    pub life_ms: u64,
    /// The name of the API key that creates it.
    pub by: String,
}

/// Admits a new node. Idempotent: a disk that has used the invitation may use it again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UseInvitation {
    /// The id of the invitation.
    pub id: InvitationId,
    /// The store of the new node.
    pub store_uuid: StoreUuid,
}

/// Sets the cluster time back to the time of the operator's clock. Every session ends, and every
/// key is withdrawn.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecoverClock {
    /// The right time. `apply` refuses it unless it is more than 5 seconds before the time of the
    /// last entry.
    pub to: Timestamp,
    /// The new keys.
    pub keyring: Keyring,
}

/// Revokes everything that an attacker could use after the data and the cluster secret are
/// compromised: every signing key, every invitation, every remembered secret, and the root key. It
/// also revokes all sessions and the secrets of all API keys, unless the operator keeps them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RevokeExposed {
    /// The id of the new cluster secret. `apply` does nothing if this was already done for that
    /// secret.
    pub secret_id: [u8; 8],
    /// The new signing keys, encrypted under that secret.
    pub keyring: Keyring,
    /// The hash of the new root API key.
    pub root_key: SecretHash,
    /// Whether the sessions stay active, except those in `given_away`.
    pub keep_sessions: bool,
    /// Random bytes, from which `apply` makes new hashes for the API keys. No secret has such a
    /// hash, so each API key is refused until it gets a new secret. `None` keeps the secrets of the
    /// API keys.
    pub api_key_filler: Option<SecretHash>,
    /// The sessions that end although `keep_sessions` is set, if there are any.
    #[serde(with = "Since::<21>")]
    pub given_away: Option<GivenAway>,
}

/// The exposed sessions, whose credentials an attacker can decrypt. These are all stored sessions,
/// plus the sessions selected by the fields below, whose tokens were retained in the response to an
/// idempotent write.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GivenAway {
    /// All sessions with a lower start index.
    pub rev_below: LogIndex,
    /// The sessions with these start indexes, at most [`LISTED_MAX`].
    pub listed: Vec<LogIndex>,
    /// How many the proposer has counted. `apply` cannot count them, because it would have to visit
    /// all sessions.
    pub counts: GivenAwayCounts,
}

/// The number of exposed sessions, by cause.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct GivenAwayCounts {
    /// The stored sessions.
    pub session_keys: u64,
    /// The other sessions.
    pub shown_tokens: u64,
}

impl GivenAwayCounts {
    /// The total number of exposed sessions.
    #[must_use]
    pub fn total(self) -> u64 {
        self.session_keys.saturating_add(self.shown_tokens)
    }
}

tagged! {
    /// The result of applying a command. Only the proposer gets it.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Outcome {
        /// Done, with no further information.
        1 => Done(()),
        /// The current record of the session (start, patch, extend).
        2 => Session(Arc<Session>),
        /// A number. It counts the sessions that ended (`Revoke`, `Expire`, `FinalizeEndings`), the
        /// rows that were deleted (`DeleteExpired`), or the times that were recorded (`Touch`,
        /// `NoteApiKeys`). For `Note`, it is the number in the command.
        3 => Count(u64),
        /// Definitely not applied.
        4 => Refused(Refusal),
        /// Already done earlier, under the same `Idempotency-Key`.
        5 => Replayed(Replayed),
    }
}

/// The result of a write that was done earlier.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Replayed {
    /// The index of the entry that did the write.
    pub index: LogIndex,
    /// The current record of the session that the write concerned. `None` if it concerned none, or
    /// if that session is already deleted.
    pub session: Option<Arc<Session>>,
    /// How many sessions the write ended, or the number that it recorded.
    pub count: Option<u64>,
    /// The secret that the first response showed.
    pub sealed: Option<SealedSecret>,
}

tagged! {
    /// Why a command was not done.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Refusal {
        /// The session does not exist.
        1 => SessionNotFound(()),
        /// The session has ended.
        2 => SessionEnded(Arc<Session>),
        /// The record is not at the expected version. Holds the current version.
        3 => VersionConflict(u64),
        /// The user has as many active sessions as the policy allows. The number is that limit.
        4 => SessionLimit(u64),
        /// A limit of the state is reached.
        5 => Overloaded(StateLimit),
        /// The command id is too old for a repetition.
        6 => CommandTooOld(()),
        /// The state has already had its first command, or has not had it yet.
        7 => WrongPhase(()),
        /// The command asks for more than this cap.
        8 => AboveCap(u64),
        /// The id or the token is already in use.
        9 => Taken(()),
        /// The keyring is not at the generation that the command expects. Holds the current
        /// generation.
        10 => KeyringChanged(u64),
        /// The next key may sign only from this moment on, unless the rotation is forced.
        11 => NextKeyTooYoung(Timestamp),
        /// The keyring has no key with this kid.
        12 => UnknownSigningKey(()),
        /// The policy is not at the expected version. Holds the current version.
        13 => PolicyChanged(u64),
        /// The API key does not exist.
        14 => UnknownApiKey(()),
        /// Another API key has this name.
        15 => NameTaken(()),
        /// The requested moment is in the future. Holds the current cluster time.
        16 => InFuture(Timestamp),
        /// The same `Idempotency-Key` was used with another request body.
        17 => OtherBody(()),
        /// The state already holds the maximum number of idempotent writes.
        18 => TooManyIdempotentWrites(()),
        /// Cluster time is not ahead, so there is nothing to recover from. Holds the cluster time.
        19 => ClockIsSound(Timestamp),
        /// The invitation does not exist.
        20 => UnknownInvitation(()),
        /// The invitation has expired, or the allowed number of nodes has used it.
        21 => InvitationClosed(()),
        /// No application has this name.
        30 => UnknownApplication(()),
        /// An application has this name already.
        31 => ApplicationExists(()),
        /// The audience is that of another application, or the default of the cluster.
        32 => AudienceTaken(()),
        /// The application still has API keys.
        33 => ApplicationHasApiKeys(()),
        /// The cluster has forgotten the logouts since the import that last ran at this moment.
        34 => ImportForgotten(Timestamp),
        /// The CAs are not those that the proposer saw.
        35 => CaChanged(()),
        /// No provider has this name.
        36 => UnknownProvider(()),
        /// The provider with this name has the same name, or the same issuer, client and application.
        37 => ProviderExists(String),
        /// The provider has reported the logout of this login already.
        38 => LoggedOut(()),
        /// No webhook has this name.
        39 => UnknownWebhook(()),
        /// A webhook has this name already.
        40 => WebhookExists(()),
        /// The webhook's secret was removed after a compromise and has not been replaced.
        41 => WebhookLacksSecret(()),
        /// The application still has an identity provider, a webhook, or non-session keys.
        42 => ApplicationInUse(()),
        /// This attempt does nothing, and no later one will. An earlier attempt may have been decided.
        43 => SequenceIdClosed(()),
        /// Nothing can be added to the plain value.
        44 => BadValue(ValueFault),
    }
}

/// What an applied entry has changed, for the feed and the actors of this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// Sessions were revoked.
    Revoked(Arc<RevocationEntry>),
    /// A session has a new record (patch, extend). JWTs that were made before do not show the
    /// change.
    Changed(LogIndex),
    /// The ending of a session was written into its record.
    Ended(LogIndex),
    /// The signer or the published keys changed.
    SigningKeys,
    /// The same keys are encrypted under another cluster secret.
    SigningKeysRewrapped,
    /// The policy changed.
    Policy {
        /// The new `max_staleness`, in milliseconds.
        max_staleness_ms: u64,
    },
    /// An API key was revoked, or one of its earlier secrets ended.
    ApiKeyRevoked(ApiKeyId),
    /// Cluster time was set back to this moment.
    ClockRecovered(Timestamp),
}
