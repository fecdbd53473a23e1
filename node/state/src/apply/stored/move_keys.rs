//! Converts sessions to non-session keys and back after an application's patterns change.

use crate::State;
use crate::apply::Entry;
use crate::apply::sessions::ending::OPERATOR;
use crate::plain::PlainValue;
use crate::queries::late_saves::own_key;
use curfew_model::command::{
    AskedLifetime, LISTED_MAX, MoveKeys, MoveStep, MovedValue, PutCondition, Refusal, StoreSession,
    WriteFacts,
};
use curfew_model::domain::{
    Cause, LogIndex, PlainContent, Revoked, Session, SessionStatus, SessionWriter, Timestamp,
    plain_slot,
};

/// The revocation reason for a session that is converted to a non-session value.
const KEPT: &str = "its key is a plain key now, and keeps the value";
/// The revocation reason if the operator chose to discard logins instead of converting them.
const ENDED: &str = "its key is a plain key now";

impl State {
    pub(crate) fn move_keys(&mut self, entry: Entry, command: MoveKeys) -> Result<u64, Refusal> {
        let application = &command.application;
        self.must_have_fields(application, command.fields_version)?;
        let Some(moving) = self.store_of(application).and_then(|it| it.moving) else {
            return Ok(0);
        };
        match command.step {
            MoveStep::ToPlain(revs) => self.gather_revocations(entry, |state| {
                let revs = revs.iter().take(LISTED_MAX);
                revs.map(|rev| state.make_plain(entry, application, *rev, moving.ends_logins))
                    .sum()
            }),
            MoveStep::ToSession(moved) => self.make_session(entry, application, moved),
            MoveStep::Done(()) => {
                self.change_store(entry, application, |store| store.moving = None)?;
                // The reindex extracts the devices and ID tokens of the new sessions.
                self.begin_reindex();
                Ok(0)
            }
        }
    }

    /// Ignores the quota so that no value is lost.
    fn make_plain(
        &mut self,
        entry: Entry,
        application: &str,
        rev: LogIndex,
        ends_logins: bool,
    ) -> Result<u64, Refusal> {
        let session = self.session_by_rev(rev);
        let session = session.filter(|it| it.client_id == application);
        let session = session.filter(|it| self.ending_of(entry, it).is_none());
        let Some((session, data)) = session.zip(self.data(rev)) else {
            return Ok(0);
        };
        let Some(name) = data.name else { return Ok(0) };
        let (key, has_user) = (own_key(&session), session.user_id.is_some());
        let is_kept = !(has_user && ends_logins);
        if has_user {
            let revoked = Revoked {
                by: OPERATOR.to_owned(),
                reason: Some(if is_kept { KEPT } else { ENDED }.to_owned()),
            };
            self.revoke_one(entry, Some(session.clone()), revoked)?;
        } else {
            self.remove_visitor(entry, &session);
        }
        if is_kept {
            self.put_plain(PlainValue {
                id: 0,
                version: entry.index,
                era: self.floor().plain_era,
                application: application.to_owned(),
                token: session.token,
                name,
                database: key.notes.database,
                content: PlainContent {
                    value: data.data,
                    expires_at: data.ttl_ms.map(|_| session.expires_at),
                    origin: data.origin.filter(|_| data.is_imported),
                },
            });
        }
        Ok(1)
    }

    /// Discards the value if its user has an ended login under the same key, because it may come
    /// from a late save.
    fn make_session(
        &mut self,
        entry: Entry,
        application: &str,
        moved: MovedValue,
    ) -> Result<u64, Refusal> {
        let slot = plain_slot(application, &moved.token);
        let Some(plain) = self.plain_value(&slot, entry.at).cloned() else {
            return Ok(0);
        };
        let has_ended = |it: &Session| match self.session_status(it, entry.at) {
            SessionStatus::Active => false,
            SessionStatus::Expired(_) => true,
            SessionStatus::Ended(ending) => {
                !matches!(ending.cause, Cause::Revoked(it) if it.reason.as_deref() == Some(KEPT))
            }
        };
        let would_return = (self.sessions_under(&moved.token, application))
            .filter(|it| it.user_id.is_some())
            .any(|it| (moved.is_unreadable || it.user_id == moved.user_id) && has_ended(&it));
        if !would_return {
            let left = |at: Timestamp| AskedLifetime::Ms(at.ms_since(entry.at));
            let put = StoreSession {
                session_id: moved.session_id,
                token: moved.token,
                user_id: moved.user_id,
                client_id: application.to_owned(),
                lifetime: (plain.content.expires_at).map_or(AskedLifetime::Any(()), left),
                data: plain.content.value.clone(),
                name: Some(plain.name.clone()),
                condition: PutCondition::Moved(()),
                writer: SessionWriter::Unknown(()),
                read: 0,
                facts: WriteFacts {
                    database: plain.database,
                    is_unreadable: moved.is_unreadable,
                    fields_version: self.fields_version(application),
                    ..WriteFacts::default()
                },
            };
            self.store(entry, put, true)?;
        }
        self.remove_plain(plain.id);
        Ok(1)
    }
}
