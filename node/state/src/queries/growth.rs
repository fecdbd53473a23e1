//! Decides which commands a leader rejects while its disk is full.
//!
//! The remaining space is reserved for revocations, deletions, and the small administrative and
//! maintenance commands that keep the cluster running. The matches here are exhaustive, so every
//! new command must be classified.

use crate::State;
use curfew_model::command::{
    Command, HashUpdate, PlainChange, PlainWrite, StoreSession, StoredWrite,
};
use curfew_model::domain::{Timestamp, plain_slot};

/// How a command uses disk space, from least to most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DiskUse {
    /// Adds no application data, and needs only a small log entry.
    Minimal,
    /// Replaces a value to delete something from it. This is how `HDEL` reaches the log, and how
    /// some frameworks log a user out. The log entry contains the entire new value.
    Rewrite,
    /// Adds application data.
    Growth,
}

impl State {
    /// Returns how `command` would use disk space if it were applied at `now`.
    #[must_use]
    pub fn disk_use(&self, command: &Command, now: Timestamp) -> DiskUse {
        match command {
            Command::Start(_) | Command::Patch(_) | Command::Extend(_) | Command::PutData(_) => {
                DiskUse::Growth
            }
            Command::StoreSession(store) => self.session_disk_use(store, now),
            Command::WritePlain(write) => self.plain_disk_use(write, now),
            Command::Transaction(transaction) => {
                let uses = transaction.writes.iter().map(|write| match write {
                    StoredWrite::Store(store) => self.session_disk_use(store, now),
                    StoredWrite::Plain(write) => self.plain_disk_use(write, now),
                    StoredWrite::End(_) | StoredWrite::Renew(_) => DiskUse::Minimal,
                });
                uses.max().unwrap_or(DiskUse::Minimal)
            }

            // Revocation, expiration, and deletion.
            Command::Revoke(_)
            | Command::Expire(_)
            | Command::FinalizeEndings(_)
            | Command::DeleteExpired(_)
            | Command::EndStoredSession(_)
            | Command::DropVisitors(_)
            | Command::RevokeExposed(_)
            | Command::Exclude(_)
            | Command::LogOut(_)
            | Command::ContinueLogout(())
            | Command::KeepReceipt(_)
            // Reads and renewals of existing sessions.
            | Command::Touch(_)
            | Command::Refresh(_)
            | Command::RenewStoredSession(_)
            | Command::NoteSessionRead(_)
            | Command::NoteApplicationRead(_)
            // Administration, which an operator may need to resolve the problem.
            | Command::Init(_)
            | Command::RetireNode(_)
            | Command::ResetRoot(_)
            | Command::RecoverClock(_)
            | Command::SetPolicy(_)
            | Command::SetSettings(_)
            | Command::SetIssuer(_)
            | Command::SetJwtTyp(_)
            | Command::SetAuditEntriesMax(_)
            | Command::SetFields(_)
            | Command::CreateApiKey(_)
            | Command::RotateApiKey(_)
            | Command::RevokeApiKey(_)
            | Command::CreateInvitation(_)
            | Command::UseInvitation(_)
            | Command::RevokeInvitation(_)
            | Command::AddApplication(_)
            | Command::RemoveApplication(_)
            | Command::OpenImport(_)
            | Command::ChangeCa(_)
            | Command::AddProvider(_)
            | Command::RemoveProvider(_)
            | Command::ChangeWebhook(_)
            // Key management and background maintenance.
            | Command::RotateSigningKey(_)
            | Command::WithdrawSigningKey(_)
            | Command::RetireSigningKeys(_)
            | Command::RewrapSigningKeys(_)
            | Command::Reseal(_)
            | Command::Reread(_)
            | Command::MoveKeys(_)
            | Command::BoundSessionBytes(_)
            | Command::ShareAuditLog(())
            | Command::RaiseLevel(_)
            | Command::Audit(_)
            | Command::Note(_)
            | Command::NoteApiKeys(_)
            | Command::NoteAccepting(_)
            | Command::NoteProvider(_)
            | Command::NoteDelivery(_) => DiskUse::Minimal,
        }
    }

    fn session_disk_use(&self, store: &StoreSession, now: Timestamp) -> DiskUse {
        let Some(session) = self.active_by_token(&store.token, now) else {
            return DiskUse::Growth;
        };
        // A logout can make the value longer, for example by adding a flash message.
        let is_logout =
            session.user_id.is_some() && store.user_id.is_none() && !store.facts.is_unreadable;
        let old = self.data(session.rev);
        if is_logout || old.is_some_and(|old| store.data.0.len() < old.data.0.len()) {
            DiskUse::Rewrite
        } else {
            DiskUse::Growth
        }
    }

    fn plain_disk_use(&self, write: &PlainWrite, now: Timestamp) -> DiskUse {
        match &write.change {
            PlainChange::Set(set) => {
                match self.plain_value(&plain_slot(&write.application, &write.token), now) {
                    Some(old) if set.value.0.len() < old.content.value.0.len() => DiskUse::Rewrite,
                    _ => DiskUse::Growth,
                }
            }
            PlainChange::UpdateHash(HashUpdate::Delete(_)) => DiskUse::Rewrite,
            PlainChange::Add(_) | PlainChange::Import(_) | PlainChange::UpdateHash(_) => {
                DiskUse::Growth
            }
            PlainChange::Expire(_) | PlainChange::Delete(()) | PlainChange::DeleteImported(()) => {
                DiskUse::Minimal
            }
        }
    }
}
