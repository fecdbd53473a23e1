//! Converts sessions to non-session keys, or back, when an application's key patterns change.

use crate::State;
use crate::apply::Entry;
use crate::apply::sessions::termination::OPERATOR;
use crate::non_session::NonSessionValue;
use crate::queries::late_saves::key_record;
use curfew_model::command::{
    LISTED_SESSIONS_MAX, MoveKeys, MoveStep, PutCondition, Rejection, RequestedLifetime,
    SessionConversion, StoreSession, WriteMetadata,
};
use curfew_model::domain::{
    EndCause, EndReason, LogIndex, NonSessionContent, RevocationDetails, Session, SessionStatus,
    SessionWriter, Timestamp, non_session_slot,
};
use curfew_model::paging::page_size;

/// The revocation reason if the operator chose to discard logins instead of converting them.
const REASON_DISCARDED: &str = "its key is a plain key now";

impl State {
    pub(crate) fn move_keys(&mut self, entry: Entry, command: MoveKeys) -> Result<u64, Rejection> {
        let application = &command.application;
        self.check_fields_version(application, command.fields_version)?;
        let Some(migration) = self
            .application_store(application)
            .and_then(|store| store.migration)
        else {
            return Ok(0);
        };
        match command.step {
            MoveStep::ToNonSession(revs) => self.batch_revocations(entry, |state| {
                let revs = revs.iter().take(page_size(LISTED_SESSIONS_MAX));
                revs.map(|rev| {
                    state.convert_to_non_session(entry, application, *rev, migration.revokes_logins)
                })
                .sum()
            }),
            MoveStep::ToSession(moved) => self.convert_to_session(entry, application, moved),
            MoveStep::Done => {
                self.update_store(entry, application, |store| store.migration = None)?;
                // Parse the converted sessions to extract their device details and ID tokens.
                self.begin_reindex();
                Ok(0)
            }
        }
    }

    /// Converts a stored session to a non-session key. The quota is not enforced, so that no value
    /// is lost.
    pub(super) fn convert_to_non_session(
        &mut self,
        entry: Entry,
        application: &str,
        rev: LogIndex,
        ends_logins: bool,
    ) -> Result<u64, Rejection> {
        let session = self.session_by_rev(rev);
        let session = session.filter(|session| session.client_id == application);
        let session = session.filter(|session| self.resolve_session_end(entry, session).is_none());
        let Some((session, data)) = session.zip(self.session_data(rev)) else {
            return Ok(0);
        };
        let Some(name) = data.name else { return Ok(0) };
        let key = key_record(&session);
        let has_user = session.user_id.is_some();
        let keeps_value = !(has_user && ends_logins);
        if has_user {
            let revoked = RevocationDetails {
                by: OPERATOR.to_owned(),
                reason: Some(if keeps_value {
                    EndReason::Converted
                } else {
                    REASON_DISCARDED.into()
                }),
            };
            self.revoke_one(entry, Some(session.clone()), revoked)?;
        } else {
            self.remove_anonymous_session(entry, &session);
        }
        if keeps_value {
            self.put_non_session_value(NonSessionValue {
                id: 0,
                version: entry.index,
                era: self.watermarks().non_session_era,
                application: application.to_owned(),
                token: session.token,
                name,
                database: key.metadata.database,
                content: NonSessionContent {
                    value: data.data,
                    expires_at: data.ttl_ms.map(|_| session.expires_at),
                    origin: data.origin.filter(|_| data.is_imported),
                },
            });
        }
        Ok(1)
    }

    /// Converts a non-session key to a stored session. If the same user's session under this key
    /// has ended, the value is discarded so that it cannot undo a logout.
    fn convert_to_session(
        &mut self,
        entry: Entry,
        application: &str,
        moved: SessionConversion,
    ) -> Result<u64, Rejection> {
        let slot = non_session_slot(application, &moved.token);
        let Some(value) = self.non_session_value(&slot, entry.at).cloned() else {
            return Ok(0);
        };
        let has_ended = |session: &Session| match self.session_status(session, entry.at) {
            SessionStatus::Active => false,
            SessionStatus::Expired(_) => true,
            SessionStatus::Ended(end) => {
                !matches!(end.cause, EndCause::Revoked(revoked) if revoked.reason == Some(EndReason::Converted))
            }
        };
        let would_restore_login = (self.sessions_for_key(&moved.token, application))
            .filter(|session| session.user_id.is_some())
            .any(|session| {
                (moved.is_unreadable || session.user_id == moved.user_id) && has_ended(&session)
            });
        if !would_restore_login {
            let remaining_ttl = |at: Timestamp| RequestedLifetime::Ms(at.ms_since(entry.at));
            let put = StoreSession {
                session_id: moved.session_id,
                token: moved.token,
                user_id: moved.user_id,
                client_id: application.to_owned(),
                lifetime: (value.content.expires_at)
                    .map_or(RequestedLifetime::Unspecified, remaining_ttl),
                data: value.content.value.clone(),
                encrypted_key: Some(value.name.clone()),
                condition: PutCondition::Moved,
                writer: SessionWriter::Unknown,
                last_read: 0,
                metadata: WriteMetadata {
                    database: value.database,
                    is_unreadable: moved.is_unreadable,
                    class: moved.class,
                    fields_version: self.fields_version(application),
                    ..WriteMetadata::default()
                },
            };
            self.save_session(entry, put, true)?;
        }
        self.remove_non_session_value(value.id);
        Ok(1)
    }
}
