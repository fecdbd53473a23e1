//! Tracks the rows that `apply` changes, for the continuous backup archive.

use crate::{Row, State};
use curfew_model::digest::Digest;
use curfew_model::domain::{HistoryPoint, LogIndex};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A row key that needs no allocation: the table's tag, plus a row number for multi-row tables.
type CompactKey = (u8, Option<u64>);

#[derive(Clone)]
struct Change {
    /// An upper bound on the log index of the row's last change.
    index: LogIndex,
    value: Option<Arc<[u8]>>,
}

/// The latest value or deletion of every row that changed in the index range `(after, index]`.
///
/// Applying the set to any state from `after` through `index` yields the state at `index`. A row
/// that was created and then deleted is kept as a deletion, because such a state may contain it.
#[derive(Clone)]
pub struct ChangeSet {
    /// The set contains every change after this index.
    pub after: LogIndex,
    /// The index of the last entry that the set includes.
    pub index: LogIndex,
    /// The digest of the state at `index`.
    pub digest: Digest,
    pub point: HistoryPoint,
    rows: BTreeMap<CompactKey, Change>,
    rows_max: usize,
}

impl ChangeSet {
    pub fn value_bytes(&self) -> usize {
        let values = self.rows.values().flat_map(|change| &change.value);
        values.map(|value| value.len()).sum()
    }

    /// Returns the changed rows in key order. A value of `None` is a deletion.
    pub fn rows(&self) -> impl Iterator<Item = (Vec<u8>, Option<&[u8]>)> {
        self.rows.iter().map(|((tag, number), change)| {
            let number = number.iter().flat_map(|number| number.to_be_bytes());
            let key = std::iter::once(*tag).chain(number).collect();
            (key, change.value.as_deref())
        })
    }

    /// Drops the changes up to and including `index`.
    pub fn discard_through(&mut self, index: LogIndex) {
        self.after = self.after.max(index.min(self.index));
        self.rows.retain(|_, change| change.index > self.after);
    }

    /// Merges a later change set into this one. If there is a gap between the sets, only the later
    /// changes are kept. If the result is too large, none are kept. Either way, `after` advances.
    pub fn append(&mut self, mut later: Self) {
        let is_contiguous = later.after == self.index;
        self.rows.append(&mut later.rows);
        self.index = later.index;
        self.digest = later.digest;
        self.point = later.point;
        if self.rows.len() > self.rows_max {
            self.discard_through(self.index);
        } else if !is_contiguous {
            self.discard_through(later.after);
        }
    }
}

/// Passes changes from the state machine to the archiver. Neither side waits for the other's work,
/// and a slow archiver only causes changes to be coalesced.
#[derive(Clone)]
pub struct ChangeTracker(Arc<Mutex<ChangeSet>>);

impl ChangeTracker {
    /// Tracks the changes after `state`, up to about `rows_max` distinct rows at a time.
    pub fn new(state: &State, rows_max: usize) -> Self {
        Self(Arc::new(Mutex::new(ChangeSet {
            after: state.last_applied(),
            index: state.last_applied(),
            digest: state.ledger.digest,
            point: state.history_point(),
            rows: BTreeMap::new(),
            rows_max,
        })))
    }

    /// Records the rows changed since the previous call. `state` must already include them.
    ///
    /// # Panics
    /// If a key is not a tag followed by an optional 64-bit number, which indicates a bug.
    pub fn record(&self, state: &State, rows: &[Row]) {
        let mut changes = self.0.lock();
        let index = state.last_applied();
        changes.index = index;
        changes.digest = state.ledger.digest;
        changes.point = state.history_point();
        if changes.rows.len() > changes.rows_max {
            // Leave the obsolete rows for the archiver to free; doing it here would stall `apply`.
            changes.after = index;
            return;
        }
        for Row { key, value, .. } in rows {
            let number = (key.len() > 1)
                .then(|| u64::from_be_bytes(key[1..].try_into().expect("a 64-bit row key")));
            let value = value.clone();
            changes
                .rows
                .insert((key[0], number), Change { index, value });
        }
    }

    /// Starts over after a snapshot has replaced the state, because the changes in between are
    /// unknown.
    pub fn reset(&self, state: &State) {
        let mut changes = self.0.lock();
        let index = state.last_applied();
        changes.after = index;
        changes.index = index;
        changes.digest = state.ledger.digest;
        changes.point = state.history_point();
    }

    /// Returns the changes since the previous call.
    pub fn take(&self) -> ChangeSet {
        let mut changes = self.0.lock();
        let empty = ChangeSet {
            after: changes.index,
            rows: BTreeMap::new(),
            ..*changes
        };
        let mut taken = std::mem::replace(&mut *changes, empty);
        drop(changes);
        taken.discard_through(taken.after);
        taken
    }
}
