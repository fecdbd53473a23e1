//! Applies operations in batches. Before a batch or an update touches a session, every unfinished
//! operation that selects the session is applied in log order. The result is therefore the same as if
//! each operation had been atomic.
//!
//! `model/src/command/operation.rs` defines the commands, and `service/src/sessions/operation.rs`
//! proposes them.

use crate::apply::Entry;
use crate::apply::deduplication::CommandResult;
use crate::capacity::share::Share;
use crate::index::live_sessions::UserHash;
use crate::limits::{OPERATIONS_MAX, OPERATIONS_WITHOUT_MEMORY_MAX, UNFINISHED_OPERATIONS_MAX};
use crate::queries::operations::SelectedPage;
use crate::rows::logins::FieldScope;
use crate::rows::{OperationRecord, OperationTotals, StoredOutcome};
use crate::{State, USER_EXACT_COUNT_MAX};
use curfew_model::command::{
    Action, ExclusionTarget, Operation, Rejection, Selection, SessionChange, TokenReplacement,
    UserSelector,
};
use curfew_model::domain::{
    EndReason, LogIndex, RevocationDetails, Session, SessionStatus, StateLimit, Timestamp,
};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) const REASON_PAST_LIMIT: &str = "the session was already past its new limit";
const REASON_CLAIMS_TOO_LARGE: &str = "the session's new claims did not fit";

/// The operations whose totals the current entry has changed. Each is written once, at the end.
type UpdatedRecords = BTreeMap<LogIndex, OperationRecord>;

impl State {
    pub(crate) fn start_operation(
        &mut self,
        entry: Entry,
        operation: Operation,
    ) -> Result<CommandResult, Rejection> {
        if operation.selection.issued_before > Some(entry.at) {
            return Err(Rejection::InFuture(entry.at));
        }
        let kept = (operation.replacement)
            .map(|replacement| self.check_replacement(entry, &operation, replacement))
            .transpose()?;
        let record = OperationRecord {
            index: entry.index,
            at: entry.at,
            except_login: self.excepted_login(&operation.selection),
            selection: operation.selection,
            action: operation.action,
            by: operation.by,
            request_id: operation.request.map(|request| request.id),
            resume_from: 0,
            finished: None,
            totals: OperationTotals::default(),
        };
        let cutoff = match record.action {
            Action::Revoke(_) => self.as_user_cutoff(&record.selection, entry.at),
            Action::Change(_) => None,
        };
        let count = match cutoff {
            Some(user) => self.run_as_cutoff(entry, record, user)?,
            None => self.run_first_batch(entry, record)?,
        };
        let count = count + self.revoke_stored_impersonations(entry);
        self.enforce_operation_limit();
        let Some((rev, replacement)) = kept.zip(operation.replacement) else {
            return Ok(CommandResult::applied(StoredOutcome::Count(count)));
        };
        // An impersonation has just ended if the operation revoked its staff member.
        if let Some(old) = self.active_session_by_rev(entry, rev) {
            let new = Session {
                version: old.version.saturating_add(1),
                ..Session::clone(&old)
            };
            let new = self.with_new_token(new, replacement.token);
            self.end_earlier_credentials(entry, &old, new);
        }
        Ok(CommandResult::applied(StoredOutcome::Session(rev)))
    }

    /// Returns the `rev` of the kept session if its token can be replaced.
    fn check_replacement(
        &mut self,
        entry: Entry,
        operation: &Operation,
        replacement: TokenReplacement,
    ) -> Result<LogIndex, Rejection> {
        let id = operation.selection.except_session_id;
        let kept = self.require_current_session(entry, &id.ok_or(Rejection::SessionNotFound)?)?;
        if (replacement.expected).is_some_and(|token| token != kept.token) {
            return Err(Rejection::SessionNotFound);
        }
        if self.session_by_token(&replacement.token).is_some() {
            return Err(Rejection::AlreadyInUse);
        }
        self.check_overlap(operation.request, self.candidate(&kept), entry.at)?;
        self.check_revocation_share(&kept.client_id, Share::Logout)?;
        Ok(kept.rev)
    }

    /// Revokes a user with one record and one event, however many sessions the user has.
    fn run_as_cutoff(
        &mut self,
        entry: Entry,
        mut record: OperationRecord,
        user: UserSelector,
    ) -> Result<u64, Rejection> {
        (self.active_user_sessions(UserHash::for_user(Some(&user.user_id)), 0, entry.at))
            .filter(|session| Some(session.id) != user.except_session_id)
            .take(USER_EXACT_COUNT_MAX as usize)
            .for_each(|session| record.totals.add_revoked(&session));
        let count = self.revoke_user(entry, user, record.revocation_details())?;
        self.revoke_deleted_logins(entry, &record);
        record.totals.revoked = count;
        record.finished = Some((entry.index, entry.at));
        self.put_operation(record);
        Ok(count)
    }

    /// Records a revocation that needs no batches, so that the logins in flight can't overtake it.
    pub(super) fn stop_logins_in_flight(
        &mut self,
        entry: Entry,
        selection: Selection,
        request_id: Option<[u8; 16]>,
    ) {
        if self.includes_overlapping_changes() {
            self.put_operation(OperationRecord {
                index: entry.index,
                at: entry.at,
                selection,
                action: Action::Revoke(None),
                by: String::new(),
                request_id,
                except_login: None,
                resume_from: entry.index,
                finished: Some((entry.index, entry.at)),
                totals: OperationTotals::default(),
            });
            self.enforce_operation_limit();
        }
    }

    fn run_first_batch(&mut self, entry: Entry, record: OperationRecord) -> Result<u64, Rejection> {
        let batch = self.next_batch(&record, entry.at)?;
        if let (Action::Revoke(_), Some(user)) = (&record.action, record.selection.whole_user()) {
            self.exclude_user(entry, &record, user);
        } else if batch.1.is_some()
            && self.indexes.operations.unfinished.len() >= UNFINISHED_OPERATIONS_MAX
        {
            return Err(Rejection::Overloaded(StateLimit::Operations));
        }
        self.ensure_room_for_batch(entry, &record, &batch.0)?;
        self.put_operation(record.clone());
        Ok(self.run_batch(entry, record, batch))
    }

    /// Handles the next batch, unless the operation is finished or paused.
    pub(crate) fn continue_operation(&mut self, entry: Entry, index: LogIndex) -> u64 {
        let unfinished = self.operation(index).filter(|row| row.finished.is_none());
        let Some(record) = unfinished.map(|row| OperationRecord::clone(row)) else {
            return 0;
        };
        match self.next_batch(&record, entry.at) {
            Ok(batch) if self.ensure_room_for_batch(entry, &record, &batch.0).is_ok() => {
                self.run_batch(entry, record, batch)
            }
            _ => 0,
        }
    }

    /// Fails if the cluster has no room for the claims that a change adds to these sessions.
    fn ensure_room_for_batch(
        &mut self,
        entry: Entry,
        record: &OperationRecord,
        sessions: &[Arc<Session>],
    ) -> Result<(), Rejection> {
        let patch = match &record.action {
            Action::Change(change) if self.changes_wait_for_room() => change.claims.as_deref(),
            Action::Change(_) | Action::Revoke(_) => None,
        };
        let Some((patch, first)) = patch.zip(sessions.first()) else {
            return Ok(());
        };
        let growth = sessions.iter().filter_map(|session| {
            let claims = self.merge_claims(&session.attributes, &session.claims, patch)?;
            claims.len().checked_sub(session.claims.len())
        });
        self.ensure_room_to_grow(entry, first, growth.sum())
    }

    /// Returns the number of sessions in the batch.
    fn run_batch(&mut self, entry: Entry, record: OperationRecord, batch: SelectedPage) -> u64 {
        let (sessions, next) = batch;
        let index = record.index;
        self.revoke_deleted_logins(entry, &record);
        let record = OperationRecord {
            resume_from: next.unwrap_or(index),
            finished: next.is_none().then_some((entry.index, entry.at)),
            ..record
        };
        let mut updated = UpdatedRecords::from([(index, record)]);
        self.batch_revocations(entry, |state| {
            for session in &sessions {
                state.apply_pending_operations(entry, session.rev, &mut updated);
            }
        });
        if next.is_none() {
            self.update_idempotent_count(index, updated[&index].totals.sessions());
        }
        (updated.into_values()).for_each(|record| self.put_operation(record));
        sessions.len() as u64
    }

    /// Applies the unfinished operations that select a session, before an update makes them skip it.
    /// Returns whether there were any.
    pub(crate) fn settle_session(
        &mut self,
        entry: Entry,
        session: &Session,
    ) -> Result<bool, Rejection> {
        if self.pending_operations(session).is_empty() {
            return Ok(false);
        }
        self.check_revocation_capacity()?;
        let mut updated = UpdatedRecords::new();
        self.apply_pending_operations(entry, session.rev, &mut updated);
        let has_changed = !updated.is_empty();
        (updated.into_values()).for_each(|record| self.put_operation(record));
        Ok(has_changed)
    }

    fn apply_pending_operations(
        &mut self,
        entry: Entry,
        rev: LogIndex,
        updated: &mut UpdatedRecords,
    ) {
        // An earlier session of the batch may have taken this one with it.
        let Some(old) = self.active_session_by_rev(entry, rev) else {
            return;
        };
        let mut changed = None;
        for index in self.pending_operations(&old) {
            let stored = self
                .operation(index)
                .expect("each indexed operation has a row");
            // Anonymous sessions have no claims or limits.
            if old.user_id.is_none() && matches!(stored.action, Action::Change(_)) {
                continue;
            }
            let record = (updated.entry(index)).or_insert_with(|| OperationRecord::clone(stored));
            let details = match &record.action {
                Action::Revoke(_) => record.revocation_details(),
                Action::Change(change) => {
                    let current = changed.as_ref().unwrap_or(&*old);
                    match self.change_session(entry, current, (index, &record.selection), change) {
                        Ok(new) => {
                            changed = Some(new);
                            record.totals.changed += 1;
                            continue;
                        }
                        Err(REASON_CLAIMS_TOO_LARGE) if self.changes_wait_for_room() => {
                            record.totals.too_large += 1;
                            continue;
                        }
                        Err(reason) => RevocationDetails {
                            by: record.by.clone(),
                            reason: Some(reason.into()),
                        },
                    }
                }
            };
            record.totals.add_revoked(&old);
            return self.revoke_active(entry, &old, details);
        }
        if let Some(new) = changed {
            self.update_and_revoke_jwts(entry, &old, new);
        }
    }

    /// Returns the changed session, or the reason why it can't be changed.
    fn change_session(
        &mut self,
        entry: Entry,
        old: &Session,
        (index, selection): (LogIndex, &Selection),
        change: &SessionChange,
    ) -> Result<Session, &'static str> {
        let mut new = Session {
            version: old.version.saturating_add(1),
            ..old.clone()
        };
        self.lower_limits(entry, &mut new, change.limits);
        if new.status_from_record(entry.at) != SessionStatus::Active {
            return Err(REASON_PAST_LIMIT);
        }
        if let Some(patch) = &change.claims {
            let claims = self.merge_claims(&old.attributes, &old.claims, patch);
            new.claims = claims.ok_or(REASON_CLAIMS_TOO_LARGE)?;
        }
        let growth = new.claims.len().saturating_sub(old.claims.len());
        if !self.changes_wait_for_room() && self.ensure_room_to_grow(entry, old, growth).is_err() {
            return Err(REASON_CLAIMS_TOO_LARGE);
        }
        let scope = FieldScope::from(selection);
        let fits = self.correct_login(
            old,
            (index, &scope),
            change.claims.as_deref(),
            change.limits,
        );
        fits.then_some(new).ok_or(REASON_CLAIMS_TOO_LARGE)
    }

    pub(crate) fn active_session_by_rev(
        &self,
        entry: Entry,
        rev: LogIndex,
    ) -> Option<Arc<Session>> {
        let session = self.session_by_rev(rev);
        session.filter(|session| self.resolve_session_end(entry, session).is_none())
    }

    /// Extends a user's revocation to the sessions that an import or a reindex has yet to discover.
    fn exclude_user(&mut self, entry: Entry, record: &OperationRecord, user: &str) {
        let selection = &record.selection;
        let rev_below =
            (selection.issued_before).map_or(entry.index, |at| self.first_rev_since(at));
        let applications: Vec<_> = (self.incomplete_applications().into_iter())
            .filter(|name| self.selects_application(selection, name))
            .map(str::to_owned)
            .collect();
        for name in applications {
            self.add_exclusion(
                Some(&name),
                &ExclusionTarget::User(user.to_owned()),
                rev_below,
            );
        }
    }

    /// Revokes the user's recent logouts again. PHP deletes a login's old key when it regenerates the
    /// ID, and saves the new key only when the request ends.
    fn revoke_deleted_logins(&mut self, entry: Entry, record: &OperationRecord) {
        if let (Action::Revoke(_), Some(user)) = (&record.action, &record.selection.user_id)
            && self.follows_moved_logins()
            && !self.indexes.stored_tombstones.is_empty()
        {
            for login in self.just_deleted_logins(user, entry.at) {
                if login.rev < record.index && self.selects(&record.selection, &login) {
                    self.revoke_again(entry, &login);
                }
            }
        }
    }

    pub(crate) fn put_operation(&mut self, record: OperationRecord) {
        self.indexes.operations.put(&record);
        self.tables.operations.put(record, &mut self.ledger);
    }

    fn enforce_operation_limit(&mut self) {
        let max = if self.is_memory_above(100) {
            OPERATIONS_WITHOUT_MEMORY_MAX.min(OPERATIONS_MAX)
        } else {
            OPERATIONS_MAX
        };
        if self.tables.operations.len() > max
            && let Some((index, _)) = self.oldest_finished_operation()
        {
            self.remove_operation(index);
        }
    }

    pub(super) fn prune_operations(&mut self, now: Timestamp, max: usize) -> u64 {
        let mut pruned = 0;
        while pruned < max as u64
            && let Some(index) = self.prunable_operation(now)
        {
            self.remove_operation(index);
            pruned += 1;
        }
        pruned
    }

    fn remove_operation(&mut self, index: LogIndex) {
        if let Some(record) = self.tables.operations.remove(index, &mut self.ledger) {
            self.indexes.operations.remove(&record);
        }
    }
}

impl OperationRecord {
    pub(super) fn revocation_details(&self) -> RevocationDetails {
        let reason = match &self.action {
            Action::Revoke(reason) => reason.clone(),
            Action::Change(_) => None,
        };
        RevocationDetails {
            by: self.by.clone(),
            reason: reason.map(EndReason::Text),
        }
    }
}
