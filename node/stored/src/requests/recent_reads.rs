//! Tracks the keys that a connection has read. The state uses this to detect a late save: a write
//! from a request that read the session before it was revoked.

use curfew_model::domain::{LogIndex, TokenHash};
use curfew_platform::clock::BootTime;
use std::collections::VecDeque;

/// Maximum keys tracked per connection. A PHP process has its own connection and uses only a few
/// keys per page. For pooled connections, read order is meaningless anyway.
const KEYS_MAX: usize = 16;

/// A connection's read of a key.
#[derive(Clone, Copy)]
pub(crate) struct Read {
    /// The session's start index, or the next log index if the key had no session.
    pub(crate) index: LogIndex,
    pub(crate) at: BootTime,
    pub(crate) found: Found,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Found {
    Nothing,
    Anonymous,
    /// A login that the request may still save under a new key.
    Login,
    /// A login that the connection has saved or renewed since, which ends a request.
    ClosedLogin,
}

#[derive(Default)]
pub struct RecentReads {
    /// The last read of each recently used key.
    keys: VecDeque<(TokenHash, Read)>,
}

impl RecentReads {
    pub(crate) fn record(&mut self, key: TokenHash, read: Read) {
        self.keys.retain(|(entry_key, _)| *entry_key != key);
        if self.keys.len() == KEYS_MAX {
            self.keys.pop_front();
        }
        self.keys.push_back((key, read));
    }

    pub(crate) fn remove_if(&mut self, predicate: impl Fn(&TokenHash) -> bool) {
        self.keys.retain(|(key, _)| !predicate(key));
    }

    /// Records that the request is done with the logins under the matching keys.
    pub(crate) fn close(&mut self, matches: impl Fn(&TokenHash) -> bool) {
        for (key, read) in &mut self.keys {
            if read.found == Found::Login && matches(key) {
                read.found = Found::ClosedLogin;
            }
        }
    }

    /// Returns the logins that the connection has read and not saved since, newest first.
    pub(crate) fn open_logins(&self) -> impl Iterator<Item = Read> {
        let reads = self.keys.iter().rev().map(|(_, read)| *read);
        reads.filter(|read| read.found == Found::Login)
    }

    pub(crate) fn get(&self, key: &TokenHash) -> Option<Read> {
        let entry = self.keys.iter().find(|(entry_key, _)| entry_key == key);
        entry.map(|(_, read)| *read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retains_only_most_recent_reads() {
        let mut reads = RecentReads::default();
        let key = |n: u8| TokenHash([n; 32]);
        let read = |index| Read {
            index,
            at: BootTime::default(),
            found: Found::Nothing,
        };
        for n in 0..20 {
            reads.record(key(n), read(u64::from(n) + 1));
            reads.record(key(0), read(100 + u64::from(n)));
        }
        assert_eq!(reads.keys.len(), KEYS_MAX);
        let indexes = [0, 19, 1].map(|n| reads.get(&key(n)).map(|read| read.index));
        assert_eq!(indexes, [Some(119), Some(20), None]);
    }
}
