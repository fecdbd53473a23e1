//! Decides which commands a leader rejects while its disk is full.
//!
//! The remaining space is reserved for revocations, deletions, and the small administrative and
//! maintenance commands that keep the cluster running. The matches here are exhaustive, so every
//! new command must be classified.

use crate::State;
use curfew_model::command::{Command, PlainChange, PlainWrite, StoreSession, StoredWrite};
use curfew_model::domain::{Timestamp, plain_slot};

impl State {
    /// Whether applying `command` at `now` would add application data.
    ///
    /// A write that shortens an existing value does not add data. This is how `HDEL` reaches the
    /// log, and how some frameworks log a user out.
    #[must_use]
    pub fn grows_with(&self, command: &Command, now: Timestamp) -> bool {
        match command {
            Command::Start(_) | Command::Patch(_) | Command::Extend(_) | Command::PutData(_) => {
                true
            }
            Command::StoreSession(store) => self.grows_with_session(store, now),
            Command::WritePlain(write) => self.grows_with_plain(write, now),
            Command::Transaction(transaction) => {
                transaction.writes.iter().any(|write| match write {
                    StoredWrite::Store(store) => self.grows_with_session(store, now),
                    StoredWrite::Plain(write) => self.grows_with_plain(write, now),
                    StoredWrite::End(_) | StoredWrite::Renew(_) => false,
                })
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
            | Command::NoteDelivery(_) => false,
        }
    }

    fn grows_with_session(&self, store: &StoreSession, now: Timestamp) -> bool {
        self.active_by_token(&store.token, now)
            .and_then(|session| self.data(session.rev))
            .is_none_or(|old| store.data.0.len() >= old.data.0.len())
    }

    fn grows_with_plain(&self, write: &PlainWrite, now: Timestamp) -> bool {
        match &write.change {
            PlainChange::Set(set) => self
                .plain_value(&plain_slot(&write.application, &write.token), now)
                .is_none_or(|old| set.value.0.len() >= old.content.value.0.len()),
            PlainChange::Add(_) | PlainChange::Import(_) => true,
            PlainChange::Expire(_) | PlainChange::Delete(()) | PlainChange::DeleteImported(()) => {
                false
            }
        }
    }
}
