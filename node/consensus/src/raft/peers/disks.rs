//! Tracks the members' disks in order to detect a disk that was restored from an older copy (G1).
//! The rules are in `model/src/domain/disk.rs`.
//!
//! Nodes exchange disk information in each handshake, and the leader also knows what each member
//! has acknowledged. Every member fetches this information from the leader once per second and
//! persists it, so that the next leader has it too.

use curfew_model::domain::{DiskFacts, DiskMemory, DiskVerdict, KnownDisk, LogIndex, NodeId};
use curfew_store::HistoryFile;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The known state of each member's disk, including this node's.
pub(crate) struct Disks {
    file: HistoryFile,
    /// May be ahead of the copy in `file`.
    memory: Mutex<DiskMemory>,
    /// Whether this process has recorded on disk that it was up to date. Also `true` if that write
    /// failed because the disk is full.
    has_served: AtomicBool,
}

impl Disks {
    pub(crate) fn new(file: HistoryFile) -> Self {
        let memory = DiskMemory::new(file.read().members);
        Self {
            file,
            memory: Mutex::new(memory),
            has_served: AtomicBool::new(false),
        }
    }

    /// Records that this node has started. Blocks on disk I/O. A failed write is harmless, because
    /// the disk still contains the last start that the other members know about.
    pub(crate) fn begin(&self, number: u64) {
        if let Err(error) = self.file.change(|history| history.starts.begin(number)) {
            tracing::warn!(%error, "the node cannot record its start");
        }
    }

    /// Returns the disk state that this node reports to its peers.
    pub(crate) fn own(&self, last: LogIndex) -> DiskFacts {
        DiskFacts {
            starts: self.file.read().starts,
            last,
        }
    }

    /// Records an authenticated peer's report on its own disk and on this node's disk.
    pub(crate) fn hear(
        &self,
        from: NodeId,
        theirs: &DiskFacts,
        mine: Option<KnownDisk>,
        own: &DiskFacts,
    ) {
        self.memory().hear(from, theirs, mine, own);
    }

    /// Whether another member has seen a later state of this node's disk. If so, this node must not
    /// become leader until it has caught up.
    pub(crate) fn went_back(&self) -> bool {
        self.memory().went_back()
    }

    /// Describes the problem and its remedy if this node's disk was rolled back.
    pub(crate) fn own_fault(&self, me: NodeId) -> Option<String> {
        let accusers: Vec<_> = self
            .memory()
            .accusers()
            .map(|id| format!("node {id}"))
            .collect();
        (!accusers.is_empty()).then(|| {
            format!(
                "node {me} has an older disk than {} remembers, as if it had been restored from \
                 a copy. If all disks were restored, start all nodes. Otherwise, {}",
                accusers.join(" and "),
                replace(me)
            )
        })
    }

    /// Returns the last known state of a member's disk.
    pub(crate) fn known(&self, id: NodeId) -> Option<KnownDisk> {
        self.memory().known.get(&id).cloned()
    }

    /// Checks a peer's disk for a rollback, and returns whether its log may have shrunk.
    /// `legacy_voters` run releases that don't report their disk state.
    ///
    /// # Errors
    /// Returns the problem and its remedy if the peer must be rejected.
    pub(crate) fn admit(
        &self,
        peer: NodeId,
        me: NodeId,
        voters: &[NodeId],
        silent: &BTreeSet<NodeId>,
    ) -> Result<bool, String> {
        let verdict = self.memory().evaluate(peer, me, voters, silent);
        let copy = format!(
            "node {peer} has an older disk than the cluster remembers, as if it was put back from a copy"
        );
        match verdict {
            DiskVerdict::Sound => Ok(false),
            DiskVerdict::RestoredTogether => {
                tracing::warn!(
                    peer,
                    "most disks were restored from copies; the cluster continues from the newest one"
                );
                Ok(true)
            }
            DiskVerdict::WentBack => Err(format!("{copy}: {}", replace(peer))),
            DiskVerdict::Undecided(unheard) => {
                let nodes: Vec<_> = unheard.iter().map(NodeId::to_string).collect();
                Err(format!(
                    "{copy}. To find out whether all disks were put back, also start node {}",
                    nodes.join(" and node ")
                ))
            }
            DiskVerdict::LeftBehind => Err(format!(
                "{copy}, and the cluster went on from there without node {me}: {}",
                replace(me)
            )),
        }
    }

    pub(crate) fn tell(
        &self,
        me: NodeId,
        acknowledged: &BTreeMap<NodeId, LogIndex>,
    ) -> BTreeMap<NodeId, KnownDisk> {
        self.memory().tell(me, self.own(0).starts, acknowledged)
    }

    pub(crate) fn learn(&self, reported: BTreeMap<NodeId, KnownDisk>) {
        self.memory().learn(reported);
    }

    /// Whether this process has recorded on disk that it was up to date. The node must not serve
    /// requests until then.
    pub(crate) fn has_served(&self) -> bool {
        self.has_served.load(Ordering::Relaxed)
    }

    /// Whether any member has restarted since the last save.
    pub(crate) fn is_outdated(&self) -> bool {
        let kept = self.file.read().members;
        let start = |known: &KnownDisk| (known.starts.count, known.starts.recent.last().copied());
        self.memory()
            .known
            .iter()
            .any(|(id, known)| kept.get(id).map(start) != Some(start(known)))
    }

    /// Persists the members' disk states and records that this process was up to date. Blocks on
    /// disk I/O. If the disk is full, the node continues without the record.
    pub(crate) fn keep(&self) {
        let known = self.memory().known.clone();
        let kept = self.file.change(|history| {
            history.members = known;
            history.starts.served = history.starts.count;
        });
        if let Err(error) = kept {
            tracing::debug!(%error, "the node cannot record what it knows about other disks");
        }
        self.has_served.store(true, Ordering::Relaxed);
    }

    fn memory(&self) -> MutexGuard<'_, DiskMemory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn replace(node: NodeId) -> String {
    format!("remove node {node}, move its data directory aside, and add it under a new ID")
}
