//! Keeps a copy of a running cluster from writing to the original's backup destination.
//!
//! A copy has the same IDs and secrets as its original, and while the original is idle, the same
//! history too. But it needs an election to reach a quorum, and the original never archives the log
//! entry of that election. So a node waits until the archive's writer has either archived what the
//! node saw committed, or stopped.

use crate::archive::TAKEOVER_TIMEOUT_MS;
use curfew_model::domain::{LogIndex, Timestamp};
use curfew_platform::random;
use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// How often `head` must advance in time without a committed entry to prove that its writer is in
/// another cluster. The first updates may have been prepared before the entry was committed.
const UPDATES_AS_PROOF: u32 = 4;

/// Identifies a data directory on this machine until it reboots. Only one process can lock the
/// directory, so an earlier writer with the same value has stopped.
pub(super) fn location(data_dir: &Path) -> u64 {
    match (
        fs::read("/proc/sys/kernel/random/boot_id"),
        fs::metadata(data_dir),
    ) {
        (Ok(boot), Ok(directory)) => BuildHasherDefault::<DefaultHasher>::default().hash_one((
            boot,
            directory.dev(),
            directory.ino(),
        )),
        _ => u64::from_le_bytes(random::bytes()),
    }
}

/// A `head` file that names a writer.
#[derive(Clone, PartialEq)]
pub(super) struct Sighting<V> {
    /// Differs after every write.
    pub(super) version: V,
    pub(super) index: LogIndex,
    pub(super) until: Timestamp,
    pub(super) is_in_local_history: bool,
    pub(super) is_from_this_location: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    MayWrite,
    Undecided,
    /// This node's cluster is a copy, and the original is writing.
    Copied,
}

pub(super) struct Ownership<V> {
    is_established: bool,
    /// The applied index after this process's first read barrier.
    committed: Option<LogIndex>,
    /// The last `head`, and when it first appeared.
    last: Option<(Sighting<V>, u64)>,
    updates: u32,
}

impl<V: PartialEq> Ownership<V> {
    pub(super) fn new() -> Self {
        Self {
            is_established: false,
            committed: None,
            last: None,
            updates: 0,
        }
    }

    pub(super) fn record_barrier(&mut self, applied: LogIndex) {
        self.committed.get_or_insert(applied);
    }

    /// Restarts the wait, because the writer may have been unable to reach the destination too.
    pub(super) fn record_failure(&mut self) {
        self.last = None;
    }

    /// `head` is `None` if the archive has no writer. `now_ms` is when it was read.
    pub(super) fn evaluate(&mut self, head: Option<Sighting<V>>, now_ms: u64) -> Verdict {
        let Some(head) = head.filter(|_| !self.is_established) else {
            return Verdict::MayWrite;
        };
        let has_committed = self.committed.map(|index| head.index >= index);
        let mut since_ms = now_ms;
        match &self.last {
            Some((last, ms)) if last.version == head.version => since_ms = *ms,
            Some((last, _)) if last.until < head.until && has_committed == Some(false) => {
                self.updates += 1
            }
            _ => {}
        }
        self.is_established = head.is_from_this_location
            || has_committed == Some(true) && head.is_in_local_history
            || now_ms - since_ms >= TAKEOVER_TIMEOUT_MS;
        self.last = Some((head, since_ms));
        match (self.is_established, self.updates >= UPDATES_AS_PROOF) {
            (true, _) => Verdict::MayWrite,
            (false, true) => Verdict::Copied,
            (false, false) => Verdict::Undecided,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Verdict::{Copied, MayWrite, Undecided};

    /// Returns the verdicts of a node that saw entry 10 committed, and then a `head` with each
    /// version, index, and time at intervals of four seconds.
    fn verdicts(heads: &[(u8, LogIndex, u64)], is_from_this_location: bool) -> Vec<Verdict> {
        let mut ownership = Ownership::new();
        ownership.record_barrier(10);
        assert_eq!(ownership.evaluate(None, 0), MayWrite);
        let evaluate = |(&(version, index, until), round): (_, u64)| {
            let head = Sighting {
                version,
                index,
                until: Timestamp(until),
                is_in_local_history: index <= 10,
                is_from_this_location,
            };
            ownership.evaluate(Some(head), round * 4_000)
        };
        heads.iter().zip(0..).map(evaluate).collect()
    }

    #[test]
    fn live_writer_without_a_committed_entry_is_the_original() {
        let heads = [(1, 9, 1), (2, 9, 2), (3, 9, 3), (4, 9, 4), (5, 9, 5)];
        assert_eq!(
            verdicts(&heads, false),
            [Undecided, Undecided, Undecided, Undecided, Copied]
        );
    }

    #[test]
    fn renewals_during_a_long_upload_prove_nothing() {
        let heads = [(1, 9, 1), (2, 9, 1), (3, 9, 1), (4, 9, 1), (5, 9, 1)];
        assert_eq!(verdicts(&heads, false), [Undecided; 5]);
    }

    #[test]
    fn node_writes_once_the_writer_is_its_own_or_has_stopped() {
        assert_eq!(verdicts(&[(1, 9, 1)], true), [MayWrite]);
        assert_eq!(
            verdicts(&[(1, 11, 1), (2, 10, 2)], false),
            [Undecided, MayWrite]
        );
        assert_eq!(
            verdicts(&[(1, 9, 1); 3], false),
            [Undecided, Undecided, MayWrite]
        );
    }
}
