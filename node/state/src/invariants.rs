//! Invariants that hold for the entire state after every entry. Invariants of a single row are
//! asserted where the row is written.

use super::State;
use super::load::Loader;

impl State {
    /// Asserts that each index has as many entries as its table has rows. Takes constant time.
    pub(crate) fn assert_counts(&self) {
        let tables = &self.tables;
        let indexes = &self.indexes;
        let sessions = tables.sessions.len();
        let live = indexes.deadlines.len();
        let ended = indexes.tombstones.len() + indexes.stored_tombstones.len();
        assert_eq!(live + ended, sessions, "sessions by time");
        assert_eq!(indexes.by_id.len(), sessions, "sessions by id");
        assert_eq!(indexes.by_token.len(), sessions, "sessions by token");
        assert_eq!(indexes.users.tombstone_count(), ended as u64, "tombstones");
        assert_eq!(indexes.by_command.len(), tables.outcomes.len(), "outcomes");
        assert_eq!(
            indexes.by_scope.len(),
            tables.idempotent_writes.len(),
            "idempotent writes"
        );
        assert_eq!(
            indexes.non_session.len(),
            tables.non_session.len(),
            "non-session values"
        );
    }

    /// Asserts that reloading the rows produces the same state. This scans every row, so only tests
    /// call it.
    ///
    /// # Panics
    /// If the rows are inconsistent with each other, the digest, or an index.
    pub fn assert_consistent(&self) {
        let mut loader = Loader::new();
        for (key, value) in self.rows() {
            loader
                .add_row(&key, &value)
                .expect("each row can be loaded");
        }
        let loaded = loader
            .finish(self.last_applied)
            .expect("the rows agree with each other");
        assert_eq!(loaded.digest(), self.digest(), "the digest is out of date");
        assert_eq!(loaded.memory_bytes(), self.memory_bytes(), "memory");
        assert!(loaded.indexes == self.indexes, "an index misses a change");
        let mut logins: Vec<_> = self.indexes.by_login.iter().map(|(key, ..)| *key).collect();
        logins.dedup();
        let rows = self.tables.logins.values().map(|login| login.key);
        assert!(rows.eq(logins), "the logins and their sessions disagree");
        for rev in self.tables.links.keys_from(0) {
            assert!(
                self.indexes.live.contains(rev),
                "ended session {rev} has a link"
            );
        }
        for data in self.tables.data.range(..) {
            assert!(
                self.indexes.live.contains(data.rev),
                "ended session {} has data",
                data.rev
            );
        }
    }
}
