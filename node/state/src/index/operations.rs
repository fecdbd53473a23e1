//! Indexes operations by the user, tag, or provider that leads to their sessions.

use crate::collections::chunked_map::ChunkKey;
use crate::collections::prefix_index::key_prefix;
use crate::rows::OperationRecord;
use aws_lc_rs::digest::{SHA256, digest};
use curfew_model::command::Selection;
use curfew_model::domain::{LogIndex, Subject};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// A short hash of a user ID, a tag, or a provider. Different values can have the same label, so the
/// caller must compare the values too.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Label(u64);

impl ChunkKey for (Label, LogIndex) {}

impl Label {
    /// Leads to the revocations of an application or of all sessions.
    pub(crate) const EVERY_LOGIN: Self = Self(0);

    pub(crate) fn from_text(text: &str) -> Self {
        Self(key_prefix(digest(&SHA256, text.as_bytes()).as_ref()))
    }

    pub(crate) fn from_provider(provider: Subject) -> Self {
        Self(key_prefix(&provider.0))
    }

    /// Prefers the condition that usually matches the fewest sessions.
    pub(crate) fn from_selection(selection: &Selection) -> Self {
        let text = selection.user_id.as_ref().or(selection.tag.as_ref());
        match (text, selection.provider) {
            (Some(text), _) => Self::from_text(text),
            (None, Some(provider)) => Self::from_provider(provider),
            (None, None) => Self::EVERY_LOGIN,
        }
    }

    /// Returns the index keys of this label, starting at `from`.
    pub(crate) fn keys_from(self, from: LogIndex) -> RangeInclusive<(Self, LogIndex)> {
        (self, from)..=(self, LogIndex::MAX)
    }
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct OperationIndex {
    pub(crate) retained: BTreeSet<(Label, LogIndex)>,
    pub(crate) unfinished: BTreeSet<(Label, LogIndex)>,
}

impl OperationIndex {
    pub(crate) fn put(&mut self, record: &OperationRecord) {
        let key = (Label::from_selection(&record.selection), record.index);
        self.retained.insert(key);
        match record.finished {
            None => self.unfinished.insert(key),
            Some(_) => self.unfinished.remove(&key),
        };
    }

    /// Removes a finished operation.
    pub(crate) fn remove(&mut self, record: &OperationRecord) {
        let key = (Label::from_selection(&record.selection), record.index);
        self.retained.remove(&key);
    }
}
