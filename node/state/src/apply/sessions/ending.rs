//! Marks sessions as ended and publishes revocations to the feed. Also revokes all existing
//! sessions and JWTs after a clock recovery, restore, or compromise.

use crate::apply::Entry;
use crate::apply::keys::{begun, withdrawn};
use crate::index::live::UserHash;
use crate::rows::{Cutoff, Reach};
use crate::{REVOCATIONS_MAX, State};
use curfew_model::command::{Event, LISTED_MAX, Refusal};
use curfew_model::domain::{
    AllScope, Cause, Ending, Expired, Keyring, LogIndex, Revocation, RevocationEntry,
    RevocationScope, RevokedSession, Session, SessionDeadline, SessionId, SessionStatus,
    SigningKeyRecord, SigningKeyScope, StateLimit, Timestamp,
};
use std::sync::Arc;

/// Revocations buffered while the current entry is applied.
#[derive(Clone, Default)]
pub(crate) struct GatheredRevocations {
    retained: Vec<Revocation>,
    pub(crate) posted: Vec<Revocation>,
}

impl State {
    /// Returns the session, or a rejection if it is not active at the entry's time.
    pub(crate) fn active(&self, entry: Entry, id: &SessionId) -> Result<Arc<Session>, Refusal> {
        let session = self.session(id).ok_or(Refusal::SessionNotFound(()))?;
        match self.ending_of(entry, &session) {
            None => Ok(session),
            Some(ending) => Err(Refusal::SessionEnded(Arc::new(Session {
                ended: Some(ending),
                ..Session::clone(&session)
            }))),
        }
    }

    /// Returns how the session ended, even if that is not recorded yet, or `None` if it is active
    /// at the entry's time.
    pub(crate) fn ending_of(&self, entry: Entry, session: &Session) -> Option<Ending> {
        match self.session_status(session, entry.at) {
            SessionStatus::Active => None,
            SessionStatus::Ended(ending) => Some(ending),
            SessionStatus::Expired(deadline) => Some(expiry(entry, deadline)),
        }
    }

    /// Replaces a session's record and updates the indexes.
    pub(crate) fn put_session(&mut self, old: &Session, new: Session) {
        let rev = old.rev;
        // This check re-encodes the record, which is too slow for release builds.
        debug_assert!(
            self.tables.sessions.has_record(old),
            "session {rev} was read before a change"
        );
        assert!(
            (new.rev, new.id, &new.user_id) == (rev, old.id, &old.user_id),
            "session {rev} becomes another one"
        );
        assert!(
            old.ended.is_none() || new.ended == old.ended,
            "ended session {rev} loses its ending (G5)"
        );
        assert!(
            new.version >= old.version && new.changed_at >= old.changed_at,
            "session {rev} goes back to an earlier version"
        );
        let useless = self.indexes.changed(old, &new);
        self.indexes
            .bytes
            .remove(old, self.tables.sessions.bytes_of(old.rev));
        self.store_session(&new);
        if new.ended.is_some() {
            self.remove_data(new.rev);
            self.remove_link(new.rev);
        }
        for cutoff in useless {
            let removed = self.tables.cutoffs.remove(cutoff, &mut self.ledger);
            assert!(removed.is_some(), "cutoff {cutoff} has no row");
        }
    }

    /// Writes a session's row and accounts for its size. The caller updates the other indexes.
    pub(crate) fn store_session(&mut self, session: &Session) {
        assert!(
            session.rev <= self.last_applied,
            "session {} is newer than the log",
            session.rev
        );
        let bytes = self.tables.sessions.put(session, &mut self.ledger);
        self.indexes.bytes.add(session, bytes);
    }

    /// Marks a session as ended, along with any impersonation sessions started from it. Expired
    /// anonymous sessions need no tombstone and are deleted instead.
    pub(crate) fn end(&mut self, session: &Session, ending: Ending) {
        if !self.indexes.live.contains(session.rev) {
            // This entry already evicted the session or ended it along with its actor's session.
            return;
        }
        assert!(
            (session.rev..=self.last_applied).contains(&ending.index),
            "entry {} cannot have ended session {}",
            ending.index,
            session.rev
        );
        let entry = Entry {
            index: ending.index,
            at: ending.at,
        };
        // Sessions revoked by an earlier cutoff were already counted.
        if ending.index == self.last_applied {
            self.activity.ended(session, &ending);
        }
        self.note_ending(session, &ending);
        self.observe_end(session);
        let has_expired = matches!(ending.cause, Cause::Expired(_));
        if !has_expired {
            self.exclude_key(session);
        }
        let is_useless = session.user_id.is_none() && has_expired;
        self.put_session(
            session,
            Session {
                ended: Some(ending),
                ..session.clone()
            },
        );
        self.ledger.tell(Event::Ended(session.rev));
        self.end_acting(entry, session.rev);
        if is_useless {
            self.forget_session(session.rev);
        }
    }

    pub(crate) fn has_room_for_a_revocation(&self) -> Result<(), Refusal> {
        if self.tables.revocations.len() < REVOCATIONS_MAX {
            Ok(())
        } else {
            Err(Refusal::Overloaded(StateLimit::Revocations))
        }
    }

    /// Stores revocations and publishes them to the feed. May be called more than once per entry.
    pub(crate) fn tell_revoked(&mut self, entry: Entry, mut revocations: Vec<Revocation>) {
        if revocations.is_empty() {
            return;
        }
        assert_eq!(
            entry.index, self.last_applied,
            "the feed has passed this entry (G8)"
        );
        if self.has_applications() {
            for revocation in &mut revocations {
                revocation.sessions = self.covered_by(entry, &revocation.scope);
            }
        }
        self.post(entry, &revocations);
        let has_row = self.tables.revocations.get(entry.index).is_some();
        match &mut self.gathered {
            Some(gathered) if has_row => gathered.retained.extend(revocations),
            _ => self.retain_revocations(entry, revocations),
        }
    }

    /// Runs `operation` with revocations buffered. An entry's revocations share one row, so
    /// rewriting it for each would take quadratic time. The first is still written immediately
    /// because the row counts toward limits, so batching never changes the resulting state (G9).
    pub(crate) fn gather_revocations<T>(
        &mut self,
        entry: Entry,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let outer = self.gathered.replace(GatheredRevocations::default());
        assert!(outer.is_none(), "revocations are gathered twice");
        let result = work(self);
        let gathered = self.gathered.take().expect("it was set above");
        if !gathered.posted.is_empty() {
            self.append_to_outbox(entry, gathered.posted);
        }
        if !gathered.retained.is_empty() {
            self.retain_revocations(entry, gathered.retained);
        }
        result
    }

    fn retain_revocations(&mut self, entry: Entry, revocations: Vec<Revocation>) {
        let until = entry.at.plus_ms(self.revocation_retention_ms(entry.at));
        let earlier = self.tables.revocations.get(entry.index);
        let until = earlier.map_or(until, |reported| reported.until.max(until));
        let earlier = earlier.map_or_else(Vec::new, |reported| reported.revocations.clone());
        let reported = Arc::new(RevocationEntry {
            index: entry.index,
            at: entry.at,
            until,
            revocations: [earlier, revocations].concat(),
        });
        self.tables
            .revocations
            .put(reported.clone(), &mut self.ledger);
        self.ledger.tell_revoked(reported);
    }

    /// Lists the sessions that a revocation will affect. Returns an empty list if there are too
    /// many.
    fn covered_by(&self, entry: Entry, scope: &RevocationScope) -> Vec<RevokedSession> {
        let sessions: Vec<Arc<Session>> = match scope {
            RevocationScope::Session(it) => self.session(&it.session_id).into_iter().collect(),
            RevocationScope::Change(it) => self.session(&it.session_id).into_iter().collect(),
            RevocationScope::User(it) => self
                .active_sessions_of(UserHash::for_user(Some(&it.user_id)), 0, entry.at)
                .filter(|session| Some(session.id) != it.except_session_id)
                .take(LISTED_MAX + 1)
                .collect(),
            RevocationScope::All(_) | RevocationScope::Key(_) => Vec::new(),
        };
        if sessions.len() > LISTED_MAX {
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
fn expiry(entry: Entry, deadline: SessionDeadline) -> Ending {
    Ending {
        at: entry.at,
        index: entry.index,
        cause: Cause::Expired(Expired {
            idle: deadline.idle,
        }),
    }
}

/// The revoker name recorded for operator actions.
pub(crate) const OPERATOR: &str = "operator";

impl State {
    /// Calls [`Self::revoke_sessions_below`] for all existing sessions.
    pub(crate) fn end_everything(&mut self, entry: Entry, reason: &str, until: Timestamp) {
        self.end_below(entry, entry.index, reason, until);
    }

    /// Revokes all JWTs and every session that started before `rev_below`. Must be called before
    /// the signing keys are replaced. The revocation is retained until `until`, and is written even
    /// if the table is full.
    pub(crate) fn end_below(
        &mut self,
        entry: Entry,
        rev_below: LogIndex,
        reason: &str,
        until: Timestamp,
    ) {
        self.revoke_signed(
            entry,
            reason,
            until,
            Some(RevocationScope::All(AllScope { rev_below })),
        );
        let count = self.indexes.active_below(rev_below);
        if count > 0 {
            let (by, reason) = (OPERATOR.to_owned(), Some(reason.to_owned()));
            let cutoff = Arc::new(Cutoff {
                index: entry.index,
                at: entry.at,
                reach: Reach::All(rev_below),
                by,
                reason,
            });
            self.count_cutoff(&cutoff, count);
            self.indexes.wide.insert(rev_below, cutoff.clone());
            self.tables.cutoffs.put(cutoff, &mut self.ledger);
        }
    }

    /// Revokes all JWTs signed by the published keys, plus `extra_scope`. Must be called before the
    /// keys are replaced.
    pub(crate) fn revoke_signed(
        &mut self,
        entry: Entry,
        reason: &str,
        until: Timestamp,
        besides: Option<RevocationScope>,
    ) {
        let keys = self.keyring().published().map(|key| {
            RevocationScope::Key(SigningKeyScope {
                kid: key.kid.clone(),
            })
        });
        let revocations: Vec<_> = besides
            .into_iter()
            .chain(keys)
            .map(|scope| Revocation::new(scope, Some(reason.to_owned())))
            .collect();
        self.post(entry, &revocations);
        let reported = Arc::new(RevocationEntry {
            index: entry.index,
            at: entry.at,
            until,
            revocations,
        });
        self.tables
            .revocations
            .put(reported.clone(), &mut self.ledger);
        self.ledger.tell(Event::Revoked(reported));
    }

    /// Withdraws every signing key and installs those in `keyring`. `adjust` is applied to each old
    /// key.
    pub(crate) fn begin_keys_again(
        &mut self,
        entry: Entry,
        keyring: Keyring,
        corrected: impl Fn(SigningKeyRecord) -> SigningKeyRecord,
    ) {
        let old = self.keyring();
        let before = old.keys.iter().map(|key| corrected(withdrawn(entry, key)));
        let keys = before
            .chain(begun(entry, self.policy(), keyring).keys)
            .collect();
        let keyring = Keyring {
            generation: old.generation,
            keys,
        };
        self.put_keyring(keyring);
    }
}
