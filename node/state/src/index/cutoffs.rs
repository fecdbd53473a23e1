//! Indexes the pending bulk revocations of all sessions and of entire applications.

use super::Indexes;
use crate::collections::application_sessions::SessionSets;
use crate::rows::{Cutoff, CutoffScope};
use curfew_model::domain::LogIndex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The pending revocations by `client_id`. No series is empty.
pub(super) type ApplicationCutoffs = BTreeMap<String, CutoffSeries>;

impl Indexes {
    pub(crate) fn add_cutoff(&mut self, cutoff: Arc<Cutoff>) {
        match &cutoff.scope {
            CutoffScope::User(_) => self.users.add_cutoff(cutoff),
            &CutoffScope::All(rev_below) => self.global_cutoffs.insert(rev_below, cutoff),
            CutoffScope::Application(scope) => {
                let series = self.application_cutoffs.entry(scope.name.clone());
                series.or_default().insert(cutoff.index, cutoff);
            }
        }
    }

    /// Removes the application's revocations that have no sessions left to mark as ended, and
    /// returns their log indexes.
    pub(super) fn pop_obsolete_application_cutoffs(&mut self, name: &str) -> Vec<LogIndex> {
        let Some(series) = self.application_cutoffs.get_mut(name) else {
            return Vec::new();
        };
        let first_live = self.by_application.get(name).live(0..LogIndex::MAX).next();
        let obsolete = std::iter::from_fn(|| series.pop_obsolete(first_live)).collect();
        if series.is_empty() {
            self.application_cutoffs.remove(name);
        }
        obsolete
    }

    pub(super) fn are_application_cutoffs_consistent(&self) -> bool {
        self.application_cutoffs.iter().all(|(name, series)| {
            series.is_consistent(self.by_application.get(name).live(0..LogIndex::MAX).next())
        })
    }

    /// Returns the sessions of each revoked application, with the revoked range below `below`.
    /// The range excludes what a revocation of all sessions covers.
    pub(super) fn revoked_applications(
        &self,
        below: LogIndex,
    ) -> impl Iterator<Item = (&SessionSets, Range<LogIndex>)> {
        self.application_cutoffs.iter().map(move |(name, series)| {
            let revs = self.global_cutoffs.floor()..series.floor().min(below);
            (self.by_application.get(name), revs)
        })
    }

    pub(super) fn is_in_revoked_application(&self, rev: LogIndex) -> bool {
        self.revoked_applications(LogIndex::MAX)
            .any(|(sessions, revs)| revs.contains(&rev) && sessions.is_live(rev))
    }

    /// Counts the live sessions in `revs`, excluding those of revoked users.
    pub(crate) fn count_without_revoked_users(
        &self,
        sessions: &SessionSets,
        revs: Range<LogIndex>,
    ) -> u64 {
        let revoked = self.users.all_covered_revs();
        let revoked = revoked.filter(|rev| revs.contains(rev) && sessions.is_live(*rev));
        let revoked = revoked.count() as u64;
        sessions.count_live(revs).strict_sub(revoked)
    }

    /// Returns the log index before which all of the application's sessions are revoked.
    pub(crate) fn application_floor(&self, name: &str) -> LogIndex {
        let series = self.application_cutoffs.get(name);
        let floor = series.map_or(0, CutoffSeries::floor);
        floor.max(self.global_cutoffs.floor())
    }

    /// Returns the application's live sessions from its floor up to `below`, oldest first.
    pub(crate) fn application_revs(
        &self,
        name: &str,
        below: LogIndex,
    ) -> impl Iterator<Item = LogIndex> + use<'_> {
        let sessions = self.by_application.get(name);
        sessions.live(self.application_floor(name)..below)
    }
}

/// The bulk revocations of one set of sessions that still have sessions to mark as ended. Each
/// revokes the sessions created before a log index, which is higher than the previous one's.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct CutoffSeries {
    cutoffs: BTreeMap<LogIndex, (LogIndex, Arc<Cutoff>)>,
}

impl CutoffSeries {
    /// Adds a bulk revocation. `rev_below` must be higher than that of every existing one.
    pub(crate) fn insert(&mut self, rev_below: LogIndex, cutoff: Arc<Cutoff>) {
        self.cutoffs.insert(cutoff.index, (rev_below, cutoff));
    }

    /// Returns the log index before which all sessions are revoked, or 0 if `self` is empty.
    pub(crate) fn floor(&self) -> LogIndex {
        self.cutoffs
            .values()
            .next_back()
            .map_or(0, |(rev_below, _)| *rev_below)
    }

    /// Returns the earliest bulk revocation that applies to the session created at `rev`.
    pub(crate) fn earliest_cutoff(&self, rev: LogIndex) -> Option<&Arc<Cutoff>> {
        self.cutoffs
            .values()
            .find(|(rev_below, _)| rev < *rev_below)
            .map(|(_, cutoff)| cutoff)
    }

    /// Removes the oldest bulk revocation if all its sessions are marked as ended, and returns its
    /// log index. `first_live` is the `rev` of the oldest session not yet marked as ended.
    pub(crate) fn pop_obsolete(&mut self, first_live: Option<LogIndex>) -> Option<LogIndex> {
        let oldest = self.cutoffs.first_entry()?;
        let rev_below = oldest.get().0;
        if first_live.is_some_and(|rev| rev < rev_below) {
            None
        } else {
            Some(oldest.remove().1.index)
        }
    }

    /// Whether the `rev_below` bounds strictly increase, and the lowest is above `first_live`.
    pub(crate) fn is_consistent(&self, first_live: Option<LogIndex>) -> bool {
        let floors: Vec<LogIndex> = self
            .cutoffs
            .values()
            .map(|(rev_below, _)| *rev_below)
            .collect();
        let covers = |floor: &LogIndex| first_live.is_some_and(|rev| rev < *floor);
        floors.is_sorted_by(|a, b| a < b) && floors.first().is_none_or(covers)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.cutoffs.is_empty()
    }
}
