//! Detects that this node's state contradicts the cluster's log. This happens when disks are
//! restored from copies and another majority continues from an older state. Such a node must stop
//! serving (G5).

use curfew_model::domain::{ClusterId, LogIndex};
use curfew_store::HistoryFile;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use tokio::sync::Notify;

/// How many of the last entries the node remembers the digest of.
const DIGESTS_KEPT: usize = 4_096;

/// What an operator does with such a node.
const REMEDY: &str = "This node serves nothing more: remove it from the cluster, empty its data directory, and add it under a new id";

/// Whether this node has found a contradiction. All clones share it.
#[derive(Clone)]
pub(crate) struct Contradiction(Arc<FoundContradiction>);

struct FoundContradiction {
    file: HistoryFile,
    why: OnceLock<String>,
    successor: OnceLock<ClusterId>,
    appeared: Notify,
    digests: Mutex<VecDeque<(LogIndex, [u8; 32])>>,
}

impl Contradiction {
    /// An earlier process may have found the contradiction.
    pub(crate) fn new(file: HistoryFile) -> Self {
        let why = file
            .read()
            .contradiction
            .map_or_else(OnceLock::new, OnceLock::from);
        Self(Arc::new(FoundContradiction {
            file,
            why,
            successor: OnceLock::new(),
            appeared: Notify::new(),
            digests: Mutex::default(),
        }))
    }

    /// Why this node must serve nothing more, and what to do; `None` if it may.
    pub(crate) fn why(&self) -> Option<&str> {
        self.0.why.get().map(String::as_str)
    }

    /// Records the contradiction permanently, so that it survives restarts.
    pub(crate) fn found(&self, what: &str) {
        let why = format!(
            "the data of this node contradicts the cluster: {what}. Its disk or those of other members were put back from a copy. {REMEDY}"
        );
        if !self.stop(&why) {
            return;
        }
        let file = self.0.file.clone();
        // Use a dedicated thread, because the disk may be slow and the caller may be on the Raft
        // thread.
        std::thread::spawn(move || {
            if let Err(error) = file.change(|history| history.contradiction = Some(why)) {
                tracing::error!(%error, "the node could not record that its data contradicts the cluster; do not start it again with this data");
            }
        });
    }

    /// Fences this node because a restore or a recovery has replaced its cluster. The operator may
    /// have made a mistake, so this lasts only until the process exits. `undo` lists the steps to
    /// take before restarting the node in that case.
    pub(crate) fn replaced_by(&self, successor: ClusterId, undo: &str) {
        let _ = self.0.successor.set(successor);
        self.stop(&format!(
            "cluster {successor} has replaced this cluster through a restore or a recovery, so this \
             node no longer serves requests. Stop it, and join it to the new cluster with an empty \
             data directory. If the replacement was a mistake, {undo}, and then restart this node"
        ));
    }

    /// The cluster that has fenced this node.
    pub(crate) fn successor(&self) -> Option<ClusterId> {
        self.0.successor.get().copied()
    }

    /// Returns whether the node has served until now.
    fn stop(&self, why: &str) -> bool {
        let is_first = self.0.why.set(why.to_owned()).is_ok();
        if is_first {
            tracing::error!(reason = why, "this node has stopped serving");
            self.0.appeared.notify_waiters();
        }
        is_first
    }

    /// Completes when the contradiction is found.
    pub(crate) async fn appeared(&self) {
        let appeared = self.0.appeared.notified();
        if self.why().is_none() {
            appeared.await;
        }
    }

    /// Remembers the digest of the state after an entry.
    pub(crate) fn note_digest(&self, index: LogIndex, digest: [u8; 32]) {
        let mut digests = self.digests();
        if digests.len() >= DIGESTS_KEPT {
            digests.pop_front();
        }
        digests.push_back((index, digest));
    }

    /// The last entry that this node has applied.
    pub(crate) fn applied(&self) -> LogIndex {
        self.digests().back().map_or(0, |(index, _)| *index)
    }

    /// Compares the state after an entry with that of the leader. `None` if this node does not
    /// remember that entry.
    pub(crate) fn agrees(&self, index: LogIndex, digest: [u8; 32]) -> Option<bool> {
        let digests = self.digests();
        let at = digests
            .binary_search_by_key(&index, |(index, _)| *index)
            .ok()?;
        digests.get(at).map(|(_, own)| *own == digest)
    }

    /// Forgets the digests, because a snapshot has replaced the state.
    pub(crate) fn start_again(&self, index: LogIndex, digest: [u8; 32]) {
        self.digests().clear();
        self.note_digest(index, digest);
    }

    fn digests(&self) -> MutexGuard<'_, VecDeque<(LogIndex, [u8; 32])>> {
        self.0
            .digests
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
