//! Keeps a write from overtaking another request's operation. The write is rejected if a revocation
//! selects its result, and it includes the changes that do.
//!
//! Only the caller knows when its request began. A first attempt is therefore rejected with the
//! newest operation's age, from which the caller works out the [`RequestGuard`] of the next attempt.

use super::operations::{Candidate, SCAN_MAX};
use crate::rows::OperationRecord;
use crate::{REQUEST_DURATION_MAX_MS, State};
use curfew_model::command::{Action, Overlap, Rejection, RequestGuard, SessionChange};
use curfew_model::domain::{SessionId, Timestamp};
use std::collections::BTreeMap;

/// An operation that may have taken effect after the request began.
struct Overlapping<'a> {
    /// When it took effect for this write.
    at: Timestamp,
    /// `None` if the operation rules the write out.
    change: Option<&'a SessionChange>,
}

impl State {
    /// Rejects a write that sets no claims or tags if it may have overtaken a revocation.
    pub(crate) fn check_overlap(
        &self,
        request: Option<RequestGuard>,
        result: Candidate<'_>,
        now: Timestamp,
    ) -> Result<(), Rejection> {
        self.find_overlaps(request, result, now, |_| false)
            .map(drop)
    }

    /// Returns the changes that a write of claims or tags must include, in log order. Rejects the
    /// write if it may have overtaken a revocation, or if the start of its request is still unknown.
    pub(crate) fn overlapping_changes(
        &self,
        request: Option<RequestGuard>,
        (id, result): (SessionId, Candidate<'_>),
        now: Timestamp,
    ) -> Result<Vec<SessionChange>, Rejection> {
        self.find_overlaps(request, result, now, |change| {
            change.selection.except_session_id != Some(id)
        })
    }

    /// A revocation counts even if it keeps the session, so that a stolen copy can't replace its token.
    fn find_overlaps(
        &self,
        request: Option<RequestGuard>,
        result: Candidate<'_>,
        now: Timestamp,
        does_change_count: impl Fn(&OperationRecord) -> bool,
    ) -> Result<Vec<SessionChange>, Rejection> {
        let Some((request, cluster)) = request.zip(self.cluster()) else {
            return Ok(Vec::new());
        };
        // Logins with a login field make the state retain operations for longer.
        let is_history = |record: &OperationRecord| {
            self.tables.logins.len() > 0
                && self.indexes.operations.unfinished.is_empty()
                && (record.finished)
                    .is_some_and(|(_, at)| now.ms_since(at) > REQUEST_DURATION_MAX_MS)
        };
        let mut found = BTreeMap::new();
        for label in result.labels() {
            let keys = label.keys_from(request.after.saturating_add(1));
            let records = (self.indexes.operations.retained.range(keys).rev())
                .filter_map(|(_, index)| self.operation(*index))
                .take_while(|record| Some(record.at) >= request.started_at && !is_history(record));
            for (scanned, record) in records.enumerate() {
                if scanned == SCAN_MAX {
                    // There are too many to compare, so assume that this one is a matching revocation.
                    found.insert(
                        record.index,
                        Overlapping {
                            at: record.at,
                            change: None,
                        },
                    );
                    break;
                }
                let change = match &record.action {
                    Action::Change(change) if self.includes_overlapping_changes() => Some(change),
                    Action::Change(_) | Action::Revoke(_) => None,
                };
                let cutoff =
                    (record.selection.issued_before).filter(|_| result.started_at.is_none());
                let at = cutoff.unwrap_or(record.at);
                if record.request_id != Some(request.id)
                    && Some(at) >= request.started_at
                    && self.matches_candidate(&record.selection, result)
                    && (change.is_none() || does_change_count(record))
                {
                    found.insert(record.index, Overlapping { at, change });
                    // Earlier operations can't alter the rejection.
                    if request.started_at.is_none() && cutoff.is_none() {
                        break;
                    }
                }
            }
        }
        let obstacles = (found.iter())
            .filter(|(_, operation)| request.started_at.is_none() || operation.change.is_none());
        let latest = obstacles.clone().max_by_key(|(_, operation)| operation.at);
        match latest.zip(obstacles.map(|(index, _)| *index).next_back()) {
            Some(((_, latest), index)) => Err(Rejection::Superseded(Overlap {
                cluster: cluster.cluster_id,
                index,
                at: latest.at,
                checked_at: now,
                is_change: latest.change.is_some(),
            })),
            None => Ok(found
                .values()
                .filter_map(|operation| operation.change)
                .cloned()
                .collect()),
        }
    }
}
