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
pub struct KeysRead(VecDeque<(TokenHash, LogIndex)>);

impl KeysRead {
    pub(super) fn note(&mut self, key: TokenHash, found: LogIndex) {
        self.0.retain(|(known, _)| *known != key);
        if self.0.len() == KEYS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((key, found));
    }

    pub(super) fn forget(&mut self, is_meant: impl Fn(&TokenHash) -> bool) {
        self.0.retain(|(key, _)| !is_meant(key));
    }

    /// Returns the index recorded for `key`, or 0 if there is none.
    pub(super) fn under(&self, key: &TokenHash) -> LogIndex {
        let found = self.0.iter().find(|(known, _)| known == key);
        found.map_or(0, |(_, found)| *found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_reads_are_remembered() {
        let mut read = KeysRead::default();
        let key = |n: u8| TokenHash([n; 32]);
        for n in 0..20 {
            read.note(key(n), u64::from(n) + 1);
            read.note(key(0), 100 + u64::from(n));
        }
        assert_eq!(read.0.len(), KEYS_MAX);
        assert_eq!((read.under(&key(0)), read.under(&key(19))), (119, 20));
        assert_eq!(read.under(&key(1)), 0);
    }
}
