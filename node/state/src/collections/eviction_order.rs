//! Indexes live anonymous sessions in eviction order.

use super::session_bitmap::SessionBitmap;
use curfew_model::domain::{LogIndex, Session};

/// A session's position in the eviction order. Sessions that were never modified come first, and
/// each of the two groups is ordered by age.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EvictionRank {
    pub(crate) is_modified: bool,
    pub(crate) rev: LogIndex,
}

impl EvictionRank {
    /// Returns `None` if the session has a user or has ended.
    pub(crate) fn for_session(session: &Session) -> Option<Self> {
        (session.user_id.is_none() && session.ended.is_none()).then_some(Self {
            is_modified: session.version > 1,
            rev: session.rev,
        })
    }
}

/// One bitmap of unmodified sessions, and one of modified sessions.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct AnonymousSessions([SessionBitmap; 2]);

impl AnonymousSessions {
    pub(crate) fn insert(&mut self, rank: EvictionRank) {
        self.0[usize::from(rank.is_modified)].insert(rank.rev);
    }

    pub(crate) fn remove(&mut self, rank: EvictionRank) {
        self.0[usize::from(rank.is_modified)].remove(rank.rev);
    }

    pub(crate) fn contains(&self, rev: LogIndex) -> bool {
        self.0.iter().any(|group| group.contains(rev))
    }

    pub(crate) fn len(&self) -> u64 {
        self.0.iter().map(SessionBitmap::len).sum()
    }

    /// Counts the sessions that started before `rev`.
    pub(crate) fn count_below(&self, rev: LogIndex) -> u64 {
        self.0.iter().map(|group| group.count_below(rev)).sum()
    }

    /// Returns each session's `rev`, in eviction order.
    pub(crate) fn revs(&self) -> impl Iterator<Item = LogIndex> {
        self.iter_from(EvictionRank::default()).map(|rank| rank.rev)
    }

    /// Returns the `rev` of each modified or each unmodified session, oldest first.
    pub(crate) fn revs_in_class(&self, is_modified: bool) -> impl Iterator<Item = LogIndex> {
        self.0[usize::from(is_modified)].range(0, LogIndex::MAX)
    }

    /// Returns the ranks from `first` onward, in eviction order.
    pub(crate) fn iter_from(&self, first: EvictionRank) -> impl Iterator<Item = EvictionRank> {
        let next_group = (!first.is_modified).then_some(EvictionRank {
            is_modified: true,
            rev: 0,
        });
        std::iter::once(first).chain(next_group).flat_map(|start| {
            let revs = self.0[usize::from(start.is_modified)].range(start.rev, LogIndex::MAX);
            revs.map(move |rev| EvictionRank { rev, ..start })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn rank() -> impl Strategy<Value = EvictionRank> {
        (any::<bool>(), prop_oneof![250..260_u64, 0..200_000_u64])
            .prop_map(|(is_modified, rev)| EvictionRank { is_modified, rev })
    }

    proptest! {
        /// Members on different releases must evict the same sessions.
        #[test]
        fn order_matches_a_sorted_set(
            toggled in prop::collection::vec(rank(), 0..40),
            first in rank(),
        ) {
            let mut index = AnonymousSessions::default();
            let mut expected = BTreeSet::new();
            for rank in toggled {
                if expected.remove(&rank) {
                    index.remove(rank);
                } else {
                    expected.insert(rank);
                    index.insert(rank);
                }
            }
            let revs = || expected.iter().map(|rank| rank.rev);
            prop_assert!(index.revs().eq(revs()));
            prop_assert!(index.iter_from(first).eq(expected.range(first..).copied()));
            prop_assert_eq!(index.len(), expected.len() as u64);
            prop_assert_eq!(index.contains(first.rev), revs().any(|rev| rev == first.rev));
            let below = revs().filter(|rev| *rev < first.rev).count();
            prop_assert_eq!(index.count_below(first.rev), below as u64);
        }
    }
}
