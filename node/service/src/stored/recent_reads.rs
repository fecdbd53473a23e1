//! Tracks the keys that a connection has read. The state uses this to detect a late save: a write
//! from a request that read the session before it was revoked.

use curfew_model::domain::{LogIndex, TokenHash};
use std::collections::VecDeque;

/// Maximum keys tracked per connection. A PHP process has its own connection and uses only a few
/// keys per page. For pooled connections, read order is meaningless anyway.
const KEYS_MAX: usize = 16;

/// Maps each recently read key to its session's start index, or to the next log index if the key
/// had no session.
#[derive(Default)]
pub struct RecentReads(VecDeque<(TokenHash, LogIndex)>);

impl RecentReads {
    pub(super) fn record(&mut self, key: TokenHash, index: LogIndex) {
        self.0.retain(|(entry_key, _)| *entry_key != key);
        if self.0.len() == KEYS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((key, index));
    }

    pub(super) fn remove_if(&mut self, predicate: impl Fn(&TokenHash) -> bool) {
        self.0.retain(|(key, _)| !predicate(key));
    }

    /// Returns the most recent read of a different key.
    pub(super) fn latest_except(&self, key: &TokenHash) -> Option<(TokenHash, LogIndex)> {
        self.0
            .iter()
            .rfind(|(entry_key, _)| entry_key != key)
            .copied()
    }

    /// Returns the index recorded for `key`, or 0 if there is none.
    pub(super) fn get(&self, key: &TokenHash) -> LogIndex {
        let entry = self.0.iter().find(|(entry_key, _)| entry_key == key);
        entry.map_or(0, |(_, index)| *index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retains_only_most_recent_reads() {
        let mut reads = RecentReads::default();
        let key = |n: u8| TokenHash([n; 32]);
        for n in 0..20 {
            reads.record(key(n), u64::from(n) + 1);
            reads.record(key(0), 100 + u64::from(n));
        }
        assert_eq!(reads.0.len(), KEYS_MAX);
        assert_eq!((reads.get(&key(0)), reads.get(&key(19))), (119, 20));
        assert_eq!(reads.get(&key(1)), 0);
    }
}
