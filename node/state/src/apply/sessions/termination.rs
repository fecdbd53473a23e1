//! Marks sessions as ended and publishes revocations to the feed. Also revokes all existing
//! sessions and JWTs after a clock recovery, restore, or compromise.

use crate::apply::Entry;
use crate::apply::signing_keys::{as_withdrawn, init_keyring};
use crate::index::live_sessions::UserHash;
use crate::queries::late_saves::is_logout;
use crate::rows::CutoffScope;
use crate::{REVOCATIONS_MAX, Resource, State};
use curfew_model::command::{Event, LISTED_SESSIONS_MAX, Rejection};
use curfew_model::domain::{
    AllScope, EndCause, ExpiryDetails, Keyring, LogIndex, Revocation, RevocationDetails,
    RevocationEntry, RevocationScope, RevokedSession, Session, SessionDeadline, SessionEnd,
    SessionId, SessionStatus, SigningKeyRecord, SigningKeyScope, StateLimit, Timestamp,
};
use curfew_model::paging::page_size;
use std::sync::Arc;

/// Revocations buffered while the current entry is applied.
#[derive(Clone, Default)]
pub(crate) struct RevocationBatch {
    feed: Vec<Revocation>,
    pub(crate) outbox: Vec<Revocation>,
}

impl State {
    /// Returns the session, or a rejection if it is not active at the entry's time.
    pub(crate) fn require_active_session(
        &self,
        entry: Entry,
        id: &SessionId,
    ) -> Result<Arc<Session>, Rejection> {
        let session = self.session(id).ok_or(Rejection::SessionNotFound)?;
        match self.resolve_session_end(entry, &session) {
            None => Ok(session),
            Some(end) => Err(Rejection::SessionEnded(Arc::new(Session {
                ended: Some(end),
                ..Session::clone(&session)
            }))),
        }
    }

    /// Like [`Self::require_active_session`], after applying the operations that select the session.
    pub(crate) fn require_current_session(
        &mut self,
        entry: Entry,
        id: &SessionId,
    ) -> Result<Arc<Session>, Rejection> {
        let session = self.require_active_session(entry, id)?;
        if self.settle_session(entry, &session)? {
            self.require_active_session(entry, id)
        } else {
            Ok(session)
        }
    }

    /// Returns how the session ended, even if that is not recorded yet, or `None` if it is active
    /// at the entry's time.
    pub(crate) fn resolve_session_end(
        &self,
        entry: Entry,
        session: &Session,
    ) -> Option<SessionEnd> {
        match self.session_status(session, entry.at) {
            SessionStatus::Active => None,
            SessionStatus::Ended(end) => Some(end),
            SessionStatus::Expired(deadline) => Some(expiry_record(entry, deadline)),
        }
    }

    /// Replaces a session's record, and returns the new one.
    pub(crate) fn update_session(&mut self, old: &Session, mut new: Session) -> Session {
        let rev = old.rev;
        // This check re-encodes the record, which is too slow for release builds.
        debug_assert!(
            self.tables.sessions.has_record(old),
            "session {rev} changed after it was read"
        );
        assert!(
            (new.rev, new.id, &new.user_id) == (rev, old.id, &old.user_id),
            "session {rev} changed its identity"
        );
        assert!(
            old.ended.is_none() || new.ended == old.ended,
            "ended session {rev} loses its ending (G5)"
        );
        assert!(
            new.version >= old.version && new.changed_at >= old.changed_at,
            "session {rev} reverted to an earlier version"
        );
        // Most updates only move the deadline, on which a single index depends.
        let times = (new.expires_at, new.last_seen_at);
        (new.expires_at, new.last_seen_at) = (old.expires_at, old.last_seen_at);
        let is_renewal = old.ended.is_none() && new == *old;
        (new.expires_at, new.last_seen_at) = times;
        if is_renewal {
            self.indexes.move_deadline(old, &new);
            let (old_bytes, bytes) = self.tables.sessions.put(&new, &mut self.ledger);
            if bytes != old_bytes {
                self.indexes.usage.remove_session(old, old_bytes);
                self.indexes.usage.add_session(&new, bytes);
            }
            return new;
        }
        let obsolete_cutoffs = self.indexes.update_session(old, &new);
        self.indexes
            .usage
            .remove_session(old, self.tables.sessions.row_size(old.rev));
        self.write_session_row(&new);
        if new.ended.is_some() {
            self.remove_data(old);
            self.remove_link(new.rev);
        } else if new.user_id.is_none() && new.version != old.version {
            let bytes = self.tables.data.row_size(rev);
            self.indexes.usage.move_data(old, &new, bytes);
        }
        for cutoff in obsolete_cutoffs {
            let removed = self.tables.cutoffs.remove(cutoff, &mut self.ledger);
            assert!(removed.is_some(), "cutoff {cutoff} has no row");
        }
        new
    }

    /// Writes a session's row and accounts for its size. The caller updates the other indexes.
    pub(crate) fn write_session_row(&mut self, session: &Session) {
        assert!(
            session.rev <= self.last_applied,
            "session {} is newer than the log",
            session.rev
        );
        let (_, bytes) = self.tables.sessions.put(session, &mut self.ledger);
        self.indexes.usage.add_session(session, bytes);
    }

    /// Marks a session as ended, along with any impersonation sessions started from it. Expired
    /// anonymous sessions need no tombstone and are deleted instead.
    pub(crate) fn mark_ended(&mut self, session: &Session, end: SessionEnd) {
        if !self.indexes.live.contains(session.rev) {
            // This entry already evicted the session, or ended it with its impersonator's session.
            return;
        }
        assert!(
            (session.rev..=self.last_applied).contains(&end.index),
            "entry {} cannot have ended session {}",
            end.index,
            session.rev
        );
        let entry = Entry {
            index: end.index,
            at: end.at,
        };
        // Don't count a session again if an earlier bulk revocation already counted it.
        if end.index == self.last_applied {
            self.activity.record_end(session, &end);
        }
        self.track_session_end(session, &end);
        self.report_application_logout(session, &end);
        self.observe_end(session);
        let has_expired = matches!(end.cause, EndCause::Expired(_));
        if !has_expired {
            self.exclude_key(session);
        }
        let should_delete = session.user_id.is_none() && has_expired;
        self.update_session(
            session,
            Session {
                ended: Some(end.clone()),
                ..session.clone()
            },
        );
        self.ledger.emit(Event::Ended(session.rev));
        self.revoke_impersonations_by_actor(entry, session.rev);
        self.revoke_earlier_keys(session, &end);
        if session.login().is_some() && is_logout(&end) {
            self.end_jwts_of_login(entry, session);
        }
        if should_delete {
            self.remove_tombstone(session.rev);
        }
    }

    /// Reports a session of a revoked application to webhooks, which expect individual sessions.
    fn report_application_logout(&mut self, session: &Session, end: &SessionEnd) {
        if let Some(cutoff) = self.tables.cutoffs.get(end.index)
            && let CutoffScope::Application(scope) = &cutoff.scope
            && scope.name == session.client_id
        {
            let index = self.last_applied;
            let reason = cutoff.reason.as_deref().map(str::to_owned);
            let revocation = Revocation::for_session(session, scope.users, reason);
            self.enqueue_for_webhooks(Entry { index, at: end.at }, revocation.as_slice());
        }
    }

    pub(crate) fn check_revocation_capacity(&self) -> Result<(), Rejection> {
        self.check_revocation_limit(REVOCATIONS_MAX)
    }

    pub(crate) fn check_revocation_limit(&self, limit: usize) -> Result<(), Rejection> {
        let has_room = if self.limits_revocation_records() {
            self.indexes.usage.total(Resource::Revocations).live < limit as u64
        } else {
            self.tables.revocations.len() < REVOCATIONS_MAX
        };
        let error = Rejection::Overloaded(StateLimit::Revocations);
        has_room.then_some(()).ok_or(error)
    }

    /// Stores revocations and publishes them to the feed. May be called more than once per entry.
    pub(crate) fn publish_revocations(&mut self, entry: Entry, mut revocations: Vec<Revocation>) {
        if revocations.is_empty() {
            return;
        }
        assert_eq!(
            entry.index, self.last_applied,
            "the feed has passed this entry (G8)"
        );
        if self.has_applications() {
            for revocation in &mut revocations {
                revocation.sessions = self.affected_sessions(entry, &revocation.scope);
            }
        }
        self.enqueue_for_webhooks(entry, &revocations);
        let has_row = self.tables.revocations.get(entry.index).is_some();
        match &mut self.revocation_batch {
            Some(batch) if has_row => batch.feed.extend(revocations),
            _ => self.append_to_feed(entry, revocations),
        }
    }

    /// Runs `operation` and buffers its revocations. An entry's revocations share one row, which
    /// would otherwise be rewritten for each. The first revocation still creates the row at once,
    /// so that limit checks see the same row count as without buffering (G9).
    pub(crate) fn batch_revocations<T>(
        &mut self,
        entry: Entry,
        operation: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let outer = self.revocation_batch.replace(RevocationBatch::default());
        assert!(outer.is_none(), "revocation batches cannot be nested");
        let result = operation(self);
        let batch = self
            .revocation_batch
            .take()
            .expect("the batch was set above");
        if !batch.outbox.is_empty() {
            self.append_to_outbox(entry, batch.outbox);
        }
        if !batch.feed.is_empty() {
            self.append_to_feed(entry, batch.feed);
        }
        result
    }

    fn append_to_feed(&mut self, entry: Entry, revocations: Vec<Revocation>) {
        let until = entry.at.plus_ms(self.revocation_retention_ms(entry.at));
        let existing = self.tables.revocations.get(entry.index);
        let until = existing.map_or(until, |row| row.until.max(until));
        let existing = existing.map_or_else(Vec::new, |row| row.revocations.clone());
        let row = Arc::new(RevocationEntry {
            index: entry.index,
            at: entry.at,
            until,
            revocations: [existing, revocations].concat(),
        });
        self.put_revocations(row.clone());
        self.ledger.emit_revocations(row);
    }

    fn put_revocations(&mut self, row: Arc<RevocationEntry>) {
        if let Some(replaced) = self.tables.revocations.get(row.index) {
            self.indexes.usage.count_revocations(replaced, -1);
        }
        self.indexes.usage.count_revocations(&row, 1);
        self.tables.revocations.put(row, &mut self.ledger);
    }

    /// Lists the sessions that a revocation will affect. Returns an empty list if there are too
    /// many.
    fn affected_sessions(&self, entry: Entry, scope: &RevocationScope) -> Vec<RevokedSession> {
        let sessions: Vec<Arc<Session>> = match scope {
            RevocationScope::Session(scope) => {
                self.session(&scope.session_id).into_iter().collect()
            }
            RevocationScope::Change(scope) => self.session(&scope.session_id).into_iter().collect(),
            RevocationScope::User(scope) => self
                .active_user_sessions(UserHash::for_user(Some(&scope.user_id)), 0, entry.at)
                .filter(|session| Some(session.id) != scope.except_session_id)
                .take(page_size(LISTED_SESSIONS_MAX) + 1)
                .collect(),
            RevocationScope::All(_) | RevocationScope::Key(_) | RevocationScope::Application(_) => {
                Vec::new()
            }
        };
        if sessions.len() > page_size(LISTED_SESSIONS_MAX) {
            return Vec::new();
        }
        let revoked = sessions.iter().map(|session| RevokedSession {
            session_id: session.id,
            users: self.user_group(&session.client_id),
        });
        revoked.collect()
    }
}

/// Builds the end record for an expired session. It uses the entry's time instead of the deadline,
/// so the tombstone gets its full retention period even after cluster downtime.
fn expiry_record(entry: Entry, deadline: SessionDeadline) -> SessionEnd {
    SessionEnd {
        at: entry.at,
        index: entry.index,
        cause: EndCause::Expired(ExpiryDetails {
            idle: deadline.idle,
        }),
    }
}

/// The revoker name recorded for operator actions.
pub(crate) const OPERATOR: &str = "operator";

impl State {
    pub(crate) fn revoke_all_sessions(&mut self, entry: Entry, reason: &str, until: Timestamp) {
        self.revoke_sessions_below(entry, entry.index, reason, until);
    }

    /// Revokes all JWTs and every session that started before `rev_below`. Must be called before
    /// the signing keys are replaced. The revocation is retained until `until`, and is written even
    /// if the table is full.
    pub(crate) fn revoke_sessions_below(
        &mut self,
        entry: Entry,
        rev_below: LogIndex,
        reason: &str,
        until: Timestamp,
    ) {
        self.revoke_all_jwts(
            entry,
            reason,
            until,
            Some(RevocationScope::All(AllScope { rev_below })),
        );
        let count = self.indexes.count_active_below(rev_below);
        if count > 0 {
            let revoked = RevocationDetails {
                by: OPERATOR.to_owned(),
                reason: Some(reason.into()),
            };
            self.add_cutoff(entry, CutoffScope::All(rev_below), revoked, count);
        }
    }

    /// Revokes all JWTs signed by the published keys, plus `extra_scope`. Must be called before the
    /// keys are replaced.
    pub(crate) fn revoke_all_jwts(
        &mut self,
        entry: Entry,
        reason: &str,
        until: Timestamp,
        extra_scope: Option<RevocationScope>,
    ) {
        let keys = self.keyring().published().map(|key| {
            RevocationScope::Key(SigningKeyScope {
                kid: key.kid.clone(),
            })
        });
        let revocations: Vec<_> = extra_scope
            .into_iter()
            .chain(keys)
            .map(|scope| Revocation::new(scope, Some(reason.to_owned())))
            .collect();
        self.enqueue_for_webhooks(entry, &revocations);
        let row = Arc::new(RevocationEntry {
            index: entry.index,
            at: entry.at,
            until,
            revocations,
        });
        self.put_revocations(row.clone());
        self.ledger.emit(Event::Revoked(row));
    }

    /// Withdraws every signing key and installs those in `keyring`. `adjust` is applied to each old
    /// key.
    pub(crate) fn replace_signing_keys(
        &mut self,
        entry: Entry,
        keyring: Keyring,
        adjust: impl Fn(SigningKeyRecord) -> SigningKeyRecord,
    ) {
        let old = self.keyring();
        let old_keys = old.keys.iter().map(|key| adjust(as_withdrawn(entry, key)));
        let keys = old_keys
            .chain(init_keyring(entry, self.policy(), keyring).keys)
            .collect();
        let keyring = Keyring {
            generation: old.generation,
            keys,
        };
        self.put_keyring(keyring);
    }
}
