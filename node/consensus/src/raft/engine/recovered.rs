//! Loads this node's state from disk.

use super::dropped::{self, DroppedEntry, RecoveryRefusal};
use super::failed_entry::try_apply;
use super::types::{BATCH_BYTES_MAX, Member, Proposal, decode_membership};
use bytes::Bytes;
use curfew_model::domain::{LogIndex, NodeId};
use curfew_state::{ChangeTracker, Loader, Row, State, StateWriter, View};
use curfew_store::{LogEntry, LogPos, Opened, Payload, StoreError};

/// A node's state as loaded from disk.
pub struct Recovered {
    /// Read access to the state.
    pub view: View,
    /// The rows that have changed since the last checkpoint, if they are tracked.
    pub changes: Option<ChangeTracker>,
    /// Write access, reserved for the state machine.
    pub(crate) writer: StateWriter,
    pub(crate) last: Option<LogPos>,
    /// The position and encoding of the last applied membership.
    pub(crate) membership: (Option<LogPos>, Bytes),
}

/// Loads the tables into memory and replays the committed entries that follow them. Blocks on disk
/// I/O.
///
/// # Errors
/// Fails if the store is corrupt or an entry cannot be applied.
pub fn recover(opened: &Opened) -> Result<Recovered, String> {
    recover_tracking(opened, |_| None)
}

/// Like [`recover`]. If `track` returns a tracker for the state in the tables, that tracker receives
/// all later changes, beginning with those of the replayed entries.
///
/// # Errors
/// Same as [`recover`].
pub fn recover_tracking(
    opened: &Opened,
    track: fn(&State) -> Option<ChangeTracker>,
) -> Result<Recovered, String> {
    let mut replay = Replay::from_tables(opened)?;
    replay.changes = track(&replay.state);
    if let Some(committed) = opened.log.committed().max(opened.log.promised()) {
        replay.apply_log(opened, committed.index, |at, membership, rows| {
            opened.tables.queue(at, membership, rows)
        })?;
    }
    opened
        .shrink_tables(replay.state.rows())
        .map_err(|error| error.to_string())?;
    let writer = StateWriter::new(replay.state);
    Ok(Recovered {
        view: writer.view().clone(),
        changes: replay.changes,
        writer,
        last: replay.last,
        membership: replay.membership,
    })
}

/// The data recovered from a single node when no other member can confirm what was committed.
pub struct Survivor {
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
///
/// # Errors
/// Fails if the store is corrupt or the log is empty.
pub fn recover_with_log(opened: &Opened) -> Result<Survivor, String> {
    opened.tables.stop_compacting();
    let mut replay = Replay::from_tables(opened)?;
    let last = opened
        .log
        .state()
        .last
        .max(replay.last)
        .ok_or("the log is empty")?;
    replay.apply_log(opened, last.index, |_, _, _| Ok(()))?;
    replay.into_survivor(last, Vec::new())
}

/// Loads the tables and replays the log up to, but not including, `index`. Blocks on disk I/O.
///
/// If the entry is not known to be committed, another leader may have replaced earlier entries with
/// acknowledged writes. `allow_uncommitted` accepts that risk.
///
/// # Errors
/// See [`RecoveryError`].
pub fn recover_before(
    opened: &Opened,
    index: LogIndex,
    may_be_uncommitted: bool,
) -> Result<Survivor, RecoveryRefusal> {
    opened.tables.stop_compacting();
    let mut replay = Replay::from_tables(opened)?;
    let snapshot = opened.snapshots.newest().and_then(|it| it.meta().last);
    let applied = [replay.last, snapshot].into_iter().flatten();
    let applied = applied.map(|at| at.index).max();
    if let Some(applied) = applied.filter(|applied| *applied >= index) {
        return Err(RecoveryRefusal::Applied { index, applied });
    }
    let end = opened.log.state().last;
    let Some(last) = end.filter(|last| last.index >= index) else {
        let last = end.map(|last| last.index).max(applied).unwrap_or(0);
        return Err(RecoveryRefusal::NotInLog { index, last });
    };
    let committed = opened.log.committed().max(opened.log.promised());
    if !may_be_uncommitted && committed.is_none_or(|committed| committed.index < index) {
        return Err(RecoveryRefusal::NotCommitted { index });
    }
    if let Some(upto) = index.checked_sub(1) {
        replay.apply_log(opened, upto, |_, _, _| Ok(()))?;
    }
    let dropped = dropped::read(&opened.log, index..last.index + 1)?;
    Ok(replay.into_survivor(last, dropped)?)
}

/// The state being rebuilt from the tables and the log.
struct Replay {
    state: State,
    changes: Option<ChangeTracker>,
    last: Option<LogPos>,
    membership: (Option<LogPos>, Bytes),
}

impl Replay {
    fn from_tables(opened: &Opened) -> Result<Self, String> {
        let mut loader = Loader::parallel(curfew_platform::threads::join);
        let mut row =
            |key: &[u8], value: &[u8]| loader.row(key, value).map_err(|error| error.to_string());
        let meta = opened
            .tables
            .load(&mut row)
            .map_err(|error| error.to_string())?;
        let state = loader
            .finish(meta.last_applied.map_or(0, |last| last.index))
            .map_err(|error| format!("tables/ in the data directory is damaged: {error}"))?;
        Ok(Self {
            state,
            changes: None,
            last: meta.last_applied,
            membership: meta.membership.unwrap_or_default(),
        })
    }

    fn into_survivor(self, last: LogPos, dropped: Vec<DroppedEntry>) -> Result<Survivor, String> {
        let members = decode_membership(&self.membership.1)?
            .nodes()
            .map(|(id, member)| (*id, member.clone()))
            .collect();
        Ok(Survivor {
            state: self.state,
            last,
            members,
            dropped,
        })
    }

    /// Applies the entries through `last_index`, passing each entry's changes to `on_change`.
    fn apply_log(
        &mut self,
        opened: &Opened,
        upto: LogIndex,
        changed: impl Fn(LogPos, Option<(LogPos, Bytes)>, Vec<Row>) -> Result<(), StoreError>,
    ) -> Result<(), String> {
        loop {
            let next = self.last.map_or(0, |last| last.index + 1);
            if next > upto {
                return Ok(());
            }
            let read = opened.log.read_blocking(&(next..upto + 1), BATCH_BYTES_MAX);
            let entries = read.map_err(|error| error.to_string())?;
            if entries.first().is_none_or(|first| first.at.index != next) {
                return Err(format!("the log has no entry {next}"));
            }
            for LogEntry { at, payload } in entries {
                let rows = self.apply(at, payload)?;
                if let Some(changes) = &self.changes {
                    changes.record(&self.state, &rows);
                }
                let (changed_at, members) = &self.membership;
                let membership = (*changed_at == Some(at)).then(|| (at, members.clone()));
                changed(at, membership, rows).map_err(|error| error.to_string())?;
            }
        }
    }

    fn apply(&mut self, at: LogPos, payload: Payload) -> Result<Vec<Row>, String> {
        self.last = Some(at);
        match payload {
            Payload::Blank => {}
            Payload::Membership(bytes) => self.membership = (Some(at), bytes),
            Payload::Command(bytes) => {
                let applied = try_apply(&mut self.state, at.index, &Proposal::from_log(bytes));
                return Ok(applied.map_err(|failed| failed.to_string())?.rows);
            }
        }
        self.state.skip(at.index);
        Ok(Vec::new())
    }
}
