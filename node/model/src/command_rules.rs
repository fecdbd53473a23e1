//! What each command needs: who may send it, its deadline, its disk use, and how a retry is detected.
//!
//! [`Command::rules`] has no wildcard, so a new command doesn't compile until it has a row. `apply`
//! reads the disk use, the deduplication, and `may_skip_record`, so those can't change for a
//! released command (G9).
//!
//! `service/src/permission.rs` enforces who may send a command.

use crate::command::{
    Action, Command, Configure, CreateApiKey, Declare, EndStoredSession, NonSessionChange,
    NonSessionWrite, PeriodicTask, PutCondition, Refresh, RemoveCondition, RenewStoredSession,
    Selector, Start, StoreSession, StoredWrite, WebhookChange,
};
use crate::domain::{
    ApiKeyId, AuditKind, AuditRecord, CONSOLE_CLIENT_ID, Policy, SessionLimits, TokenHash,
};
use crate::scope::ApiScope::{
    self, AdminKeys, AdminMembers, AdminRead, AdminWrite, RevocationsRead, SessionsRead,
    SessionsRevoke, SessionsWrite,
};

/// One row of the table.
#[derive(Clone, Copy)]
pub struct CommandRules<'a> {
    pub permission: Permission<'a>,
    pub deadline: Deadline,
    pub disk: DiskRule<'a>,
    pub deduplication: Deduplication,
    /// The periodic tasks that can propose the command.
    pub tasks: &'static [PeriodicTask],
    /// Whether the command may use the part of the write queue that is reserved for revocations.
    pub is_urgent: bool,
    /// Whether applying the command twice is safer than rejecting it because there is no room to
    /// record its `Idempotency-Key`.
    pub may_skip_record: bool,
    /// Whether the command repairs the cluster, and so can't wait for cluster time to be confirmed.
    pub is_repair: bool,
    /// Whether the command increments the version of the configuration.
    pub is_configuration: bool,
}

/// Who may send a command. The session service checks this for every caller.
#[derive(Clone, Copy)]
pub enum Permission<'a> {
    /// No caller. Only a node proposes the command, on its own behalf.
    Node,
    /// Any caller who has been authenticated.
    Authenticated,
    AllOf(&'static [ApiScope]),
    AnyOf(&'static [ApiScope]),
    /// Revokes sessions that the service has selected for the caller, who may be their user.
    RevokeSelected,
    /// Revokes the session with this token, which may be the caller's console session.
    RevokeToken(&'a TokenHash),
    /// Revokes every session of an application.
    RevokeApplication(&'a str),
    /// Gives the caller a new API key.
    CreateKey(&'a CreateApiKey),
    /// Gives the caller a working secret for an existing API key.
    ObtainKey(ApiKeyId),
    /// Replaces an API key's secret, scopes, and expiry.
    UpdateKey(&'a CreateApiKey),
    /// Gives the caller the root key, or a way to choose one.
    ObtainRootKey,
    /// Replaces the policy, which can end logins and move votes.
    SetPolicy(&'a Policy),
    /// Needs the permission of each write.
    Writes(&'a [StoredWrite]),
    /// Needs the permission of each change.
    Configure(&'a Configure),
}

impl Permission<'_> {
    /// Revokes the sessions of other applications' users.
    pub const REVOKE_EVERYONE: Self = Self::AllOf(&[SessionsRevoke, AdminWrite]);
    /// Lets an identity provider revoke sessions.
    pub const ADD_PROVIDER: Self = Self::AllOf(&[AdminWrite, SessionsRevoke]);
    /// Lets a receiver that the caller chooses see revocations.
    pub const RECEIVE_WEBHOOK: Self = Self::AllOf(&[AdminWrite, RevocationsRead]);
}

/// How long a caller's command may wait before it is proposed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Deadline {
    /// Measured from the request's arrival, so that a request whose client has given up can't
    /// overtake a later one.
    FromArrival,
    /// Like `FromArrival`, but as short as the age at which `apply` rejects a write of data.
    Data,
    /// Like `Data`, and the caller stops waiting before a Redis client does.
    StoredKey,
    /// Measured from the proposal, because the command may follow slow work in the same call, or is
    /// safe to reorder.
    FromProposal,
}

/// How a command uses disk space, from least to most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DiskUse {
    /// Revokes, deletes, or maintains the cluster. These commands may use the whole disk reserve.
    Minimal,
    /// Shrinks the value of a session whose user is unknown. Such a write may be a logout, so it
    /// may use part of the disk reserve.
    PossibleLogout,
    /// Adds no application data (a renewal, for example), but must not use the disk reserve.
    Rewrite,
    /// Adds application data.
    Growth,
}

impl DiskUse {
    pub fn minimal_if(may_use_reserve: bool) -> Self {
        if may_use_reserve {
            Self::Minimal
        } else {
            Self::Rewrite
        }
    }
}

/// A command's [`DiskUse`], or the part of the command that the state needs in order to decide it.
#[derive(Clone, Copy)]
pub enum DiskRule<'a> {
    Fixed(DiskUse),
    Save(&'a StoreSession),
    Renewal(&'a RenewStoredSession),
    NonSession(&'a NonSessionWrite),
    Transaction(&'a [StoredWrite]),
    Refresh(&'a Refresh),
}

/// How `apply` keeps a retried command from taking effect twice (G7).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Deduplication {
    /// The command is safe to repeat, or its handler recognizes a repetition.
    Repeatable,
    /// The sequence ID detects a retry. Without one, the outcome is stored under the command ID.
    Once,
    /// The outcome is stored even if the command has a sequence ID.
    AlwaysStored,
}

const MINIMAL: DiskRule<'_> = DiskRule::Fixed(DiskUse::Minimal);
const REWRITE: DiskRule<'_> = DiskRule::Fixed(DiskUse::Rewrite);
const GROWTH: DiskRule<'_> = DiskRule::Fixed(DiskUse::Growth);

const READ: Permission<'_> = Permission::AllOf(&[SessionsRead]);
const WRITE: Permission<'_> = Permission::AllOf(&[SessionsWrite]);
const REVOKE: Permission<'_> = Permission::AllOf(&[SessionsRevoke]);
/// Any use of a stored key first brings that key up to date with its application's settings.
const USE_KEY: Permission<'_> =
    Permission::AnyOf(&[SessionsRead, SessionsWrite, SessionsRevoke, AdminWrite]);
const ADMIN: Permission<'_> = Permission::AllOf(&[AdminWrite]);
const KEYS: Permission<'_> = Permission::AllOf(&[AdminKeys]);

impl Command {
    #[rustfmt::skip] // One command per line is easier to scan.
    pub fn rules(&self) -> CommandRules<'_> {
        use Deadline::{Data, FromArrival, FromProposal, StoredKey};
        use Deduplication::{AlwaysStored, Once, Repeatable};
        use PeriodicTask as Task;
        use Permission::{AllOf, AnyOf, Authenticated, CreateKey, Node, ObtainKey, ObtainRootKey, RevokeSelected, SetPolicy, UpdateKey, Writes};
        let row = CommandRules::new;
        let configure = |permission, disk| CommandRules { is_configuration: true, ..row(permission, FromProposal, disk, Once) };
        let minimal_if = |may_use_reserve| DiskRule::Fixed(DiskUse::minimal_if(may_use_reserve));
        match self {
            // Sessions. Revocation exports find the changed sessions through the stored outcomes.
            Self::Start(start) => row(start.permission(), FromArrival, GROWTH, Repeatable),
            Self::Patch(patch) => row(patch.limits.permission(), FromProposal, GROWTH, AlwaysStored),
            Self::Extend(_) => row(WRITE, FromArrival, GROWTH, AlwaysStored),
            Self::PutData(_) => row(WRITE, Data, GROWTH, Once),
            Self::Refresh(refresh) => row(WRITE, FromArrival, DiskRule::Refresh(refresh), Once).may_skip_record(),
            Self::Revoke(revoke) => row(revoke.selector.permission(), revoke.selector.deadline(), MINIMAL, Once).urgent(),
            Self::StartOperation(operation) => match &operation.action {
                Action::Revoke(_) => row(RevokeSelected, FromArrival, MINIMAL, Once).urgent(),
                Action::Change(change) => row(change.limits.permission(), FromArrival, GROWTH, Once),
            },
            Self::Exclude(_) => row(RevokeSelected, FromProposal, MINIMAL, Repeatable).may_skip_record(),

            // Stored keys. Recording a read updates each tombstone at most twice. If a full disk
            // prevented it, a save that logs a user out could be dropped as a late save.
            Self::StoreSession(store) => row(store.permission(), StoredKey, DiskRule::Save(store), Repeatable),
            Self::EndStoredSession(end) => row(end.permission(), StoredKey, MINIMAL, Once),
            Self::RenewStoredSession(renew) => row(WRITE, StoredKey, DiskRule::Renewal(renew), Repeatable),
            Self::WritePlain(write) => row(write.permission(), StoredKey, DiskRule::NonSession(write), Once),
            Self::Transaction(all) => row(Writes(&all.writes), StoredKey, DiskRule::Transaction(&all.writes), Once),
            Self::NoteSessionRead(_) | Self::NoteApplicationRead(_) => row(READ, StoredKey, MINIMAL, Repeatable),
            Self::NoteClosedKey(_) => row(AnyOf(&[SessionsWrite, SessionsRevoke]), FromProposal, REWRITE, Repeatable),
            Self::DropVisitors(_) => row(REVOKE, FromProposal, MINIMAL, Repeatable),
            Self::Reread(_) | Self::MoveKeys(_) => row(USE_KEY, FromProposal, MINIMAL, Repeatable).tasks(&[Task::Reindex]),
            Self::OpenImport(_) => row(ADMIN, FromProposal, REWRITE, Once),

            // Configuration. A full disk doesn't block what an operator may need to resolve it.
            Self::Configure(all) if all.is_revocation() => configure(ADMIN, MINIMAL).may_skip_record(),
            Self::Configure(all) => configure(Permission::Configure(all), minimal_if(all.commands().all(|one| matches!(one.rules().disk, DiskRule::Fixed(DiskUse::Minimal))))),
            Self::SetPolicy(set) => configure(SetPolicy(&set.policy), MINIMAL),
            Self::SetSettings(set) => configure(SetPolicy(&set.policy.policy), MINIMAL),
            Self::CreateApiKey(key) | Self::Declare(Declare::ApiKey(key)) => configure(CreateKey(key), REWRITE),
            Self::Declare(Declare::ApiKeyUpdate((key, _))) => configure(UpdateKey(key), MINIMAL),
            Self::RotateApiKey(rotate) => configure(ObtainKey(rotate.id), MINIMAL),
            Self::ResumeApiKey(id) | Self::Declare(Declare::EnableApiKey(id)) => configure(ObtainKey(*id), MINIMAL),
            Self::RevokeApiKey(_) => configure(ADMIN, MINIMAL).may_skip_record(),
            Self::AddApplication(add) | Self::Declare(Declare::Application(add)) => configure(CreateKey(&add.api_key), REWRITE),
            Self::SetFields(set) if set.keys.revoke_logins => configure(Permission::REVOKE_EVERYONE, REWRITE),
            Self::SetFields(_) => configure(ADMIN, REWRITE),
            Self::AddProvider(_) => configure(Permission::ADD_PROVIDER, REWRITE),
            Self::ChangeWebhook(webhook) => configure(webhook.change.permission(), minimal_if(!matches!(webhook.change, WebhookChange::Add(_)))),
            Self::RemoveApplication(_) | Self::RemoveProvider(_) => configure(ADMIN, MINIMAL),
            Self::Declare(Declare::Owner(_) | Declare::WebhookSecret(_) | Declare::EndSecret(_) | Declare::DisableApiKey(_)) => configure(ADMIN, MINIMAL),

            // Keys and members.
            Self::RotateSigningKey(_) => row(KEYS, FromProposal, MINIMAL, Once).tasks(&[Task::RotateSigningKeys]),
            Self::WithdrawSigningKey(_) => row(KEYS, FromProposal, MINIMAL, Once).urgent(),
            Self::RewrapSigningKeys(_) => row(KEYS, FromProposal, MINIMAL, Once).tasks(&[Task::DeletePrivateKeys]),
            Self::Reseal(_) => row(KEYS, FromProposal, MINIMAL, Repeatable),
            Self::ChangeCa(_) => row(KEYS, FromProposal, MINIMAL, Once),
            Self::RevokeExposed(_) => configure(ObtainRootKey, MINIMAL).may_skip_record(),
            Self::CreateInvitation(_) => row(ObtainRootKey, FromProposal, MINIMAL, Once),
            Self::RevokeInvitation(_) => row(AllOf(&[AdminMembers]), FromProposal, MINIMAL, Once),
            Self::Note(_) => row(Authenticated, FromProposal, MINIMAL, Repeatable).may_skip_record(),

            // Periodic tasks. Audit batches are retried as new writes, with new sequence IDs.
            Self::Touch(_) => row(Node, FromProposal, REWRITE, Repeatable).tasks(&[Task::Touch]),
            Self::NoteApiKeys(_) => row(Node, FromProposal, REWRITE, Repeatable).tasks(&[Task::RecordApiKeyUsage]),
            Self::NoteProvider(status) => row(Node, FromProposal, minimal_if(status.stream.is_some()), Repeatable).tasks(&[Task::RecordProviderStatus]),
            Self::Audit(records) => row(Node, FromProposal, minimal_if(records.iter().any(is_mutation)), AlwaysStored).tasks(&[Task::Audit]).repair(),
            Self::Expire(_) => row(Node, FromProposal, MINIMAL, Repeatable).tasks(&[Task::Expire]),
            Self::FinalizeEndings(_) => row(Node, FromProposal, MINIMAL, Repeatable).tasks(&[Task::FinalizeEndings]),
            Self::DeleteExpired(_) => row(Node, FromProposal, MINIMAL, Repeatable).tasks(&[Task::DeleteExpired, Task::RecordTime]),
            Self::ContinueLogout | Self::ContinueOperation(_) => row(Node, FromProposal, MINIMAL, Repeatable).tasks(&[Task::ContinueLogouts]),
            Self::NoteDelivery(_) => row(Node, FromProposal, MINIMAL, Repeatable).tasks(&[Task::SendWebhooks]),
            Self::RetireSigningKeys(_) => row(Node, FromProposal, MINIMAL, Once).tasks(&[Task::RetireSigningKeys]),
            Self::RaiseLevel(_) => row(Node, FromProposal, MINIMAL, Repeatable).tasks(&[Task::RaiseLevel]),
            Self::BoundSessionBytes(_) => row(Node, FromProposal, MINIMAL, Repeatable).tasks(&[Task::BoundSessionBytes]),
            Self::SetMemory(_) => row(Node, FromProposal, MINIMAL, Repeatable).tasks(&[Task::RecordMemory]),
            Self::ShareAuditLog => row(Node, FromProposal, MINIMAL, Repeatable).tasks(&[Task::ShareAuditLog]),

            // A node proposes these after checking something other than an API key: a provider's
            // signature, an invitation, or access to its data directory.
            Self::LogOut(_) => row(Node, FromProposal, MINIMAL, Repeatable).may_skip_record(),
            Self::UseInvitation(_) => row(Node, FromProposal, MINIMAL, Once),
            Self::RetireNode(_) | Self::ResetRoot(_) => row(Node, FromProposal, MINIMAL, Once).repair(),
            Self::RecoverClock(_) => row(Node, FromProposal, MINIMAL, Repeatable).repair(),
            Self::Init(_) | Self::BeginTimeline(_) | Self::ConfirmArchive => row(Node, FromProposal, MINIMAL, Repeatable),
            Self::KeepReceipt(_) | Self::NoteAccepting(_) => row(Node, FromProposal, MINIMAL, Repeatable),

            // Only the logs of earlier releases contain these.
            Self::SetIssuer(_) | Self::SetJwtTyp(_) | Self::SetAuditEntriesMax(_) => row(Node, FromProposal, MINIMAL, Once),
        }
    }
}

impl<'a> CommandRules<'a> {
    fn new(
        permission: Permission<'a>,
        deadline: Deadline,
        disk: DiskRule<'a>,
        deduplication: Deduplication,
    ) -> Self {
        Self {
            permission,
            deadline,
            disk,
            deduplication,
            tasks: &[],
            is_urgent: false,
            may_skip_record: false,
            is_repair: false,
            is_configuration: false,
        }
    }

    fn tasks(self, tasks: &'static [PeriodicTask]) -> Self {
        Self { tasks, ..self }
    }

    fn urgent(mut self) -> Self {
        self.is_urgent = true;
        self.may_skip_record()
    }

    fn may_skip_record(mut self) -> Self {
        self.may_skip_record = true;
        self
    }

    fn repair(mut self) -> Self {
        self.is_repair = true;
        self
    }
}

impl Start {
    fn permission(&self) -> Permission<'static> {
        if self.client_id == CONSOLE_CLIENT_ID {
            Permission::AllOf(&[AdminRead])
        } else if self.previous_login.is_some() {
            Permission::AllOf(&[SessionsWrite, SessionsRevoke])
        } else {
            WRITE
        }
    }
}

impl SessionLimits {
    /// Returns what an update with these limits needs. A lower limit can end the session.
    pub fn permission(self) -> Permission<'static> {
        if self.is_empty() {
            WRITE
        } else {
            Permission::AllOf(&[SessionsWrite, SessionsRevoke])
        }
    }
}

impl Selector {
    fn permission(&self) -> Permission<'_> {
        match self {
            Self::SessionId(_) | Self::Listed(_) => Permission::RevokeSelected,
            Self::Token(token) => Permission::RevokeToken(token),
            Self::User(_) | Self::Version(_) | Self::Browser(_) => REVOKE,
            Self::Application(name) => Permission::RevokeApplication(name),
            Self::IssuedBefore(_) => Permission::REVOKE_EVERYONE,
        }
    }

    fn deadline(&self) -> Deadline {
        match self {
            Self::Listed(_) => Deadline::FromProposal,
            _ => Deadline::FromArrival,
        }
    }
}

impl StoredWrite {
    pub fn permission(&self) -> Permission<'static> {
        match self {
            Self::Store(store) => store.permission(),
            Self::End(end) => end.permission(),
            Self::Renew(_) => WRITE,
            Self::NonSession(write) => write.permission(),
        }
    }
}

impl StoreSession {
    fn permission(&self) -> Permission<'static> {
        match self.condition {
            PutCondition::Always | PutCondition::IfAbsent | PutCondition::IfPresent => WRITE,
            PutCondition::Moved => Permission::AllOf(&[SessionsWrite, SessionsRevoke]),
            PutCondition::Import => ADMIN,
        }
    }
}

impl EndStoredSession {
    fn permission(&self) -> Permission<'static> {
        match self.condition {
            RemoveCondition::Always | RemoveCondition::Version(_) => REVOKE,
            RemoveCondition::Imported => ADMIN,
        }
    }
}

impl NonSessionWrite {
    fn permission(&self) -> Permission<'static> {
        match self.change {
            NonSessionChange::Set(_)
            | NonSessionChange::Add(_)
            | NonSessionChange::AddFloat(_)
            | NonSessionChange::UpdateHash(_)
            | NonSessionChange::Expire(_) => WRITE,
            NonSessionChange::Delete => REVOKE,
            NonSessionChange::Import(_) | NonSessionChange::DeleteImported => ADMIN,
        }
    }
}

impl WebhookChange {
    fn permission(&self) -> Permission<'static> {
        match self {
            Self::Add(_)
            | Self::SetUrl(_)
            | Self::Rotate(_)
            | Self::AddSecret(_)
            | Self::RestoreSecret(_)
            | Self::Enable => Permission::RECEIVE_WEBHOOK,
            Self::SetHeaders(_)
            | Self::Resume
            | Self::Skip(_)
            | Self::SkipGap(_)
            | Self::Disable
            | Self::Remove => ADMIN,
        }
    }
}

fn is_mutation(record: &AuditRecord) -> bool {
    matches!(record.kind(), AuditKind::Change | AuditKind::Revocation)
        && record.code.as_deref() != Some("disk_full")
}
