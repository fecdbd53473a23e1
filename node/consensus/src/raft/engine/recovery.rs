//! Loads this node's state from disk.

use super::dropped_entries::{self, DroppedEntry, RecoveryError};
use super::failed_entry::try_apply;
use super::memory_check::MemoryCheck;
use super::types::{BATCH_BYTES_MAX, Member, Proposal, decode_membership};
use bytes::Bytes;
use curfew_model::domain::{LogIndex, NodeId};
use curfew_state::{ChangeTracker, Loader, Row, State, StateWriter, View};
use curfew_store::{LogEntry, LogPos, OpenStore, Payload, StoreError};

/// A node's state as loaded from disk.
pub struct RecoveredState {
    /// Read access to the state.
    pub view: View,
    /// The rows that have changed since the last checkpoint, if they are tracked.
    pub changes: Option<ChangeTracker>,
    /// Write access, reserved for the state machine.
    pub(crate) writer: StateWriter,
    pub(crate) last_applied: Option<LogPos>,
    /// The position and encoding of the last applied membership.
    pub(crate) membership: (Option<LogPos>, Bytes),
}

/// Loads the tables into memory and replays the committed entries that follow them. Blocks on disk
/// I/O.
pub fn recover(store: &OpenStore) -> Result<RecoveredState, RecoveryError> {
    recover_with_tracker(store, |_| None)
}

/// Like [`recover`]. If `track` returns a tracker for the state in the tables, that tracker receives
/// all later changes, beginning with those of the replayed entries.
pub fn recover_with_tracker(
    store: &OpenStore,
    track: fn(&State) -> Option<ChangeTracker>,
) -> Result<RecoveredState, RecoveryError> {
    let mut replay = Replay::from_tables(store)?;
    replay.changes = track(&replay.state);
    if let Some(committed) = store.log.committed().max(store.log.durable_committed()) {
        replay.apply_log(store, committed.index, |pos, membership, rows| {
            store.tables.queue(pos, membership, rows)
        })?;
    }
    store.shrink_tables(replay.state.rows())?;
    let writer = StateWriter::new(replay.state);
    Ok(RecoveredState {
        view: writer.view().clone(),
        changes: replay.changes,
        writer,
        last_applied: replay.last_applied,
        membership: replay.membership,
    })
}

/// The data recovered from a single node when no other member can confirm what was committed.
pub struct SalvagedState {
    /// The state after applying every entry except those in `dropped`.
    pub state: State,
    /// The last entry of the log.
    pub last: LogPos,
    /// The members recorded in the recovered log.
    pub members: Vec<(NodeId, Member)>,
    /// The discarded entries at the end of the log.
    pub dropped: Vec<DroppedEntry>,
}

/// Loads the tables and replays the entire log. This includes entries that are not known to be
/// committed, because they may be acknowledged writes. Blocks on disk I/O.
pub fn recover_entire_log(store: &OpenStore) -> Result<SalvagedState, RecoveryError> {
    store.tables.stop_compacting();
    let mut replay = Replay::from_tables(store)?;
    let last = store
        .log
        .bounds()
        .last
        .max(replay.last_applied)
        .ok_or(RecoveryError::EmptyLog)?;
    replay.apply_log(store, last.index, |_, _, _| Ok(()))?;
    replay.into_salvaged_state(last, Vec::new())
}

/// Loads the tables and replays the log up to, but not including, `index`. Blocks on disk I/O.
///
/// If the entry is not known to be committed, another leader may have replaced earlier entries with
/// acknowledged writes. `allow_uncommitted` accepts that risk.
pub fn recover_before(
    store: &OpenStore,
    index: LogIndex,
    allow_uncommitted: bool,
) -> Result<SalvagedState, RecoveryError> {
    store.tables.stop_compacting();
    let mut replay = Replay::from_tables(store)?;
    let snapshot = store.snapshots.newest().and_then(|file| file.meta().last);
    let applied = [replay.last_applied, snapshot].into_iter().flatten();
    let applied = applied.map(|pos| pos.index).max();
    if let Some(applied) = applied.filter(|applied| *applied >= index) {
        return Err(RecoveryError::AlreadyApplied { index, applied });
    }
    let end = store.log.bounds().last;
    let Some(last) = end.filter(|last| last.index >= index) else {
        let last = end.map(|last| last.index).max(applied).unwrap_or(0);
        return Err(RecoveryError::NotInLog { index, last });
    };
    let committed = store.log.committed().max(store.log.durable_committed());
    if !allow_uncommitted && committed.is_none_or(|committed| committed.index < index) {
        return Err(RecoveryError::NotCommitted { index });
    }
    if let Some(last_index) = index.checked_sub(1) {
        replay.apply_log(store, last_index, |_, _, _| Ok(()))?;
    }
    let dropped = dropped_entries::read(&store.log, index..last.index + 1)?;
    replay.into_salvaged_state(last, dropped)
}

/// The state being rebuilt from the tables and the log.
struct Replay {
    state: State,
    changes: Option<ChangeTracker>,
    last_applied: Option<LogPos>,
    membership: (Option<LogPos>, Bytes),
    memory: MemoryCheck,
}

impl Replay {
    fn from_tables(store: &OpenStore) -> Result<Self, RecoveryError> {
        let mut loader = Loader::parallel(curfew_platform::threads::join);
        let mut memory = MemoryCheck::new();
        let mut add_row = |key: &[u8], value: &[u8]| {
            memory.check(loader.memory_bytes());
            loader
                .add_row(key, value)
                .map_err(|error| error.to_string())
        };
        let meta = store.tables.load(&mut add_row)?;
        let state = loader.finish(meta.last_applied.map_or(0, |last| last.index))?;
        Ok(Self {
            state,
            changes: None,
            last_applied: meta.last_applied,
            membership: meta.membership.unwrap_or_default(),
            memory,
        })
    }

    fn into_salvaged_state(
        self,
        last: LogPos,
        dropped: Vec<DroppedEntry>,
    ) -> Result<SalvagedState, RecoveryError> {
        let members = decode_membership(&self.membership.1)?
            .nodes()
            .map(|(id, member)| (*id, member.clone()))
            .collect();
        Ok(SalvagedState {
            state: self.state,
            last,
            members,
            dropped,
        })
    }

    /// Applies the entries through `last_index`, passing each entry's changes to `on_change`.
    fn apply_log(
        &mut self,
        store: &OpenStore,
        last_index: LogIndex,
        on_change: impl Fn(LogPos, Option<(LogPos, Bytes)>, Vec<Row>) -> Result<(), StoreError>,
    ) -> Result<(), RecoveryError> {
        loop {
            let next = self.last_applied.map_or(0, |last| last.index + 1);
            if next > last_index {
                return Ok(());
            }
            let range = next..last_index + 1;
            let entries = store.log.read_blocking(&range, BATCH_BYTES_MAX)?;
            if entries.first().is_none_or(|first| first.pos.index != next) {
                return Err(RecoveryError::MissingEntry(next));
            }
            for LogEntry { pos, payload } in entries {
                let rows = self.apply(pos, payload)?;
                self.memory.check(self.state.memory_bytes());
                if let Some(changes) = &self.changes {
                    changes.record(&self.state, &rows);
                }
                let (changed_at, members) = &self.membership;
                let membership = (*changed_at == Some(pos)).then(|| (pos, members.clone()));
                on_change(pos, membership, rows)?;
            }
        }
    }

    fn apply(&mut self, pos: LogPos, payload: Payload) -> Result<Vec<Row>, RecoveryError> {
        self.last_applied = Some(pos);
        match payload {
            Payload::Blank => {}
            Payload::Membership(bytes) => self.membership = (Some(pos), bytes),
            Payload::Command(bytes) => {
                let result = try_apply(&mut self.state, pos.index, &Proposal::from_log(bytes));
                return Ok(result.map_err(RecoveryError::FailedEntry)?.rows);
            }
        }
        self.state.skip(pos.index);
        Ok(Vec::new())
    }
}
