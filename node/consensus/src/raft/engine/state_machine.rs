//! The state machine for openraft. It decodes entries, applies them in memory, sends the changed
//! rows to the table writer, and reports the events to the [`Listener`].
//!
//! On every node, events originate only here, as a result of applying entries.

use super::consistency::ConsistencyGuard;
use super::failed_entry::{self, CommandKind, FailedEntry};
use super::member_history::MemberHistory;
use super::memory_check::MemoryCheck;
use super::pending_writes::PendingWrites;
use super::types::{
    AppliedOutcome, TypeConfig, decode_membership, encode_membership, io_error, member_ids,
    snapshot_meta, stored_membership, to_log_pos,
};
use crate::machine;
use bytes::Bytes;
use curfew_model::command::{Event, Outcome, Request};
use curfew_model::domain::{LogIndex, NodeId, Stamp};
use curfew_platform::budget::{self, AppliedBatch};
use curfew_platform::clock::{Clock, ClusterClock, wait};
use curfew_state::{ApplyResult, ChangeTracker, FrozenState, Loader, Row, StateWriter};
use curfew_store::{Health, LogPos, SnapshotFile, SnapshotMeta, Snapshots, Tables};
use curfew_telemetry::spans;
use futures::{FutureExt as _, Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{EntryPayload, Snapshot};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The maximum number of entries applied per acquisition of the state lock.
const APPLY_BATCH_MAX: usize = 256;
/// Limits the size of a batch, because readers are blocked while it is applied.
const APPLY_BATCH_BYTES: usize = 128 * 1024;

/// Receives the events produced by applied entries. Methods are called in log order, after the
/// change is visible, and must not block.
pub trait Listener: Send + Sync + 'static {
    /// Called once the entries up to `applied` are visible, with the events that they produced.
    fn on_applied(&self, applied: LogIndex, events: &[Event]);
    /// Called after a snapshot ending at `applied` has replaced the state.
    fn on_snapshot_installed(&self, applied: LogIndex);
    /// Called when an entry cannot be applied. Raft stops, and the process must exit.
    fn on_apply_failed(&self, _entry: &FailedEntry) {}
}

pub(crate) struct StateMachine {
    pub(crate) state: StateWriter,
    pub(crate) tables: Tables,
    /// Receives the changed rows if this node archives them.
    pub(crate) changes: Option<ChangeTracker>,
    pub(crate) snapshots: Snapshots,
    pub(crate) disk: Health,
    pub(crate) time: ClusterClock,
    pub(crate) listener: Arc<dyn Listener>,
    pub(crate) applied: watch::Sender<LogIndex>,
    pub(crate) last_applied: Option<LogPos>,
    pub(crate) membership: (Option<LogPos>, Bytes),
    pub(crate) member_history: Arc<Mutex<MemberHistory>>,
    pub(crate) clock: Clock,
    /// Receives the state digest after each entry.
    pub(crate) consistency: ConsistencyGuard,
    /// Receives the outcomes of writes proposed by this process.
    pub(crate) pending_writes: Arc<PendingWrites>,
    /// Whether entries may be applied without their predecessors. Only openraft's test suite does
    /// that.
    #[cfg(test)]
    pub(crate) gaps_allowed: bool,
}

enum DecodedPayload {
    Blank,
    Membership(Bytes, BTreeSet<NodeId>),
    Request(Stamp, Box<Request>),
}

impl StateMachine {
    async fn apply_batch(
        &mut self,
        batch: Vec<EntryResponder<TypeConfig>>,
    ) -> Result<(), io::Error> {
        let mut entries = Vec::with_capacity(batch.len());
        let mut responders = Vec::with_capacity(batch.len());
        // Keep these spans alive until the events are published, because the feed looks them up.
        let mut commit_spans = Vec::new();
        for (entry, responder) in batch {
            let payload = match &entry.payload {
                EntryPayload::Blank => DecodedPayload::Blank,
                EntryPayload::Membership(membership) => DecodedPayload::Membership(
                    encode_membership(membership),
                    member_ids(membership),
                ),
                EntryPayload::Normal(proposal) => {
                    let (stamp, request) = failed_entry::decode(entry.log_id.index, proposal)
                        .map_err(|failure| self.report_failure(&failure))?;
                    commit_spans.extend(spans::commit(entry.log_id.index, &request));
                    DecodedPayload::Request(stamp, request)
                }
            };
            entries.push((to_log_pos(&entry.log_id), payload));
            responders.push(responder);
        }
        // A panic must unwind through the state lock and poison it, so that no reader sees a
        // partially applied command. The batch's earlier entries are replayed from the log on
        // restart.
        let mut current_command = None;
        let result = catch_unwind(AssertUnwindSafe(|| {
            self.apply_under_lock(entries, &mut current_command)
        }));
        let (outcomes, rows, events, membership) = match (result, current_command) {
            (Ok(result), _) => result?,
            (Err(_), Some((index, kind))) => {
                return Err(self.report_failure(&kind.into_failed_entry(index)));
            }
            (Err(panic), None) => resume_unwind(panic),
        };
        let Some(last) = self.last_applied else {
            return Ok(());
        };
        let values = rows.iter().filter_map(|row| row.value.as_deref());
        let pause = budget::pause_after(|| AppliedBatch {
            bytes: values.map(<[u8]>::len).sum(),
            // Only the node that proposed an entry has its responder.
            proposal_age: responders.iter().any(Option::is_some).then(|| {
                let proposed_at = self.state.view().read().last_applied_at();
                Duration::from_millis(self.time.now().ms_since(proposed_at))
            }),
        });
        self.tables
            .write(last, membership, rows)
            .await
            .map_err(io_error)?;
        self.notify_applied(last.index, &events);
        drop(commit_spans);
        for (responder, outcome) in responders.into_iter().zip(outcomes) {
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        if let Some(pause) = pause {
            wait::sleep(pause).await;
        }
        Ok(())
    }

    /// Applies a batch under the state lock, so it must not do slow work. If a command panics,
    /// `current_command` identifies it.
    #[allow(clippy::type_complexity)]
    fn apply_under_lock(
        &mut self,
        entries: Vec<(LogPos, DecodedPayload)>,
        current_command: &mut Option<(LogIndex, CommandKind)>,
    ) -> Result<
        (
            Vec<AppliedOutcome>,
            Vec<Row>,
            Vec<Event>,
            Option<(LogPos, Bytes)>,
        ),
        io::Error,
    > {
        let mut outcomes = Vec::with_capacity(entries.len());
        let mut rows = Vec::new();
        let mut events = Vec::new();
        let mut membership = None;
        let mut state = self.state.write();
        for (pos, payload) in entries {
            self.check_contiguous(pos.index)?;
            outcomes.push(match payload {
                DecodedPayload::Request(stamp, request) => {
                    let sequence_id = request.sequence_id;
                    *current_command = Some((pos.index, CommandKind::new(&request.command)));
                    let ApplyResult {
                        index,
                        outcome,
                        rows: new_rows,
                        events: new_events,
                    } = failed_entry::apply(&mut state, pos.index, stamp, *request);
                    *current_command = None;
                    if let Some(sequence_id) = sequence_id {
                        self.pending_writes
                            .record_outcome(sequence_id, index, &outcome);
                    }
                    rows.extend(new_rows);
                    events.extend(new_events);
                    AppliedOutcome(index, outcome)
                }
                other => {
                    state.skip(pos.index);
                    if let DecodedPayload::Membership(bytes, members) = other {
                        self.member_history
                            .lock()
                            .record_change(members, self.clock.boot());
                        self.membership = (Some(pos), bytes.clone());
                        membership = Some((pos, bytes));
                    }
                    AppliedOutcome(pos.index, Outcome::Done)
                }
            });
            self.consistency.record_digest(pos.index, state.digest());
            self.last_applied = Some(pos);
        }
        self.time
            .record_applied(state.last_applied_at(), state.clock_recoveries());
        if outcomes.len() > 1 {
            curfew_state::coalesce_proposer_rows(&mut rows);
        }
        if let Some(changes) = &self.changes {
            changes.record(&state, &rows);
        }
        Ok((outcomes, rows, events, membership))
    }

    /// openraft applies entries without gaps. A truncated or foreign log would show here first;
    /// without this check, the state would silently diverge.
    fn check_contiguous(&self, index: LogIndex) -> Result<(), io::Error> {
        #[cfg(test)]
        if self.gaps_allowed {
            return Ok(());
        }
        let expected = self.last_applied.map_or(0, |last| last.index + 1);
        if index == expected {
            Ok(())
        } else {
            Err(io_error(format!(
                "expected log entry {expected}, but got {index}"
            )))
        }
    }

    /// Reports the entry, and returns the error that stops openraft.
    fn report_failure(&self, entry: &FailedEntry) -> io::Error {
        self.listener.on_apply_failed(entry);
        io_error(entry)
    }

    fn notify_applied(&self, applied: LogIndex, events: &[Event]) {
        self.listener.on_applied(applied, events);
        self.applied.send_replace(applied);
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last: self.last_applied,
            membership: self.membership.1.clone(),
            membership_pos: self.membership.0,
            row_count: 0,
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = StateSnapshotBuilder;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogIdOf<TypeConfig>>, StoredMembershipOf<TypeConfig>), io::Error> {
        let membership =
            stored_membership(self.membership.0, &self.membership.1).map_err(io_error)?;
        Ok((self.last_applied.map(super::types::to_log_id), membership))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        let mut entries = entries.fuse();
        loop {
            let batch = next_batch(&mut entries).await?;
            if batch.is_empty() {
                return Ok(());
            }
            self.apply_batch(batch).await?;
        }
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<StateSnapshotBuilder> {
        let needed = self.disk.required_snapshot_space() + self.tables.queued_bytes();
        if !force && self.disk.free_space() < needed {
            tracing::warn!(
                needed,
                free = self.disk.free_space(),
                "there is not enough disk space for a snapshot, so the log keeps growing; free some space"
            );
            return None;
        }
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> StateSnapshotBuilder {
        // openraft applies no entries until this returns. The copy shares its rows with the state,
        // so it takes only milliseconds even for millions of rows.
        let state = Some(self.state.view().read().freeze());
        StateSnapshotBuilder {
            tables: self.tables.clone(),
            snapshots: self.snapshots.clone(),
            meta: self.meta(),
            state,
        }
    }

    async fn install_snapshot(
        &mut self,
        _meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        let meta = snapshot.meta().clone();
        let Some(last) = meta.last else {
            return Err(io_error("a snapshot has no last log index"));
        };
        let members = member_ids(&decode_membership(&meta.membership).map_err(io_error)?);
        let file = snapshot.clone();
        let previous = self.state.view().read().freeze();
        let load_task = machine::spawn_blocking(move || {
            let mut loader =
                Loader::parallel(curfew_platform::threads::join).with_previous(previous);
            let mut memory = MemoryCheck::new();
            for row in file.rows() {
                memory.check(loader.memory_bytes());
                let (key, value) = row.map_err(io_error)?;
                loader.add_row(&key, &value).map_err(io_error)?;
            }
            loader.finish(last.index).map_err(io_error)
        });
        let state = load_task.await.map_err(io_error)??;
        self.tables.replace(snapshot).await.map_err(io_error)?;
        let last_applied_at = state.last_applied_at();
        let recoveries = state.clock_recoveries();
        self.consistency.reset_digests(last.index, state.digest());
        // Drop the old state after the lock is released: it may be large, and readers must not wait
        // for that.
        let old = {
            let mut current = self.state.write();
            self.time.record_applied(last_applied_at, recoveries);
            if let Some(changes) = &self.changes {
                changes.reset(&state);
            }
            std::mem::replace(&mut *current, state)
        };
        machine::spawn_blocking(move || drop(old));
        self.last_applied = Some(last);
        self.membership = (meta.membership_pos, meta.membership);
        self.member_history
            .lock()
            .record_snapshot(members, self.clock.boot());
        tracing::info!(index = last.index, "installed a snapshot");
        self.pending_writes.record_snapshot();
        self.listener.on_snapshot_installed(last.index);
        self.applied.send_replace(last.index);
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, SnapshotFile>>, io::Error> {
        self.snapshots.newest().map(open_snapshot).transpose()
    }
}

/// Waits for an entry and batches it with any others that are ready. Returns an empty batch at the
/// end of the stream.
async fn next_batch(
    entries: &mut (impl Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin),
) -> Result<Vec<EntryResponder<TypeConfig>>, io::Error> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    let mut next = entries.next().await;
    while let Some(entry) = next {
        let (entry, responder) = entry?;
        if let EntryPayload::Normal(proposal) = &entry.payload {
            bytes += proposal.len();
        }
        batch.push((entry, responder));
        let is_full = batch.len() >= curfew_model::paging::page_size(APPLY_BATCH_MAX)
            || bytes >= APPLY_BATCH_BYTES;
        next = if is_full {
            None
        } else {
            entries.next().now_or_never().flatten()
        };
    }
    Ok(batch)
}

fn open_snapshot(file: SnapshotFile) -> Result<SnapshotOf<TypeConfig, SnapshotFile>, io::Error> {
    Ok(Snapshot {
        meta: snapshot_meta(file.meta()).map_err(io_error)?,
        snapshot: file,
    })
}

/// Writes one snapshot from a frozen copy of the state, without blocking new entries.
pub(crate) struct StateSnapshotBuilder {
    tables: Tables,
    snapshots: Snapshots,
    meta: SnapshotMeta,
    state: Option<FrozenState>,
}

impl RaftSnapshotBuilder<TypeConfig> for StateSnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, SnapshotFile>, io::Error> {
        // Sync the tables first: the log may be purged up to the snapshot, but a restart replays it
        // from where the tables end.
        self.tables.sync().await.map_err(io_error)?;
        let state = self.state.take().ok_or_else(|| {
            io_error("this snapshot builder has no state: each one builds a single snapshot")
        })?;
        let snapshots = self.snapshots.clone();
        let meta = self.meta.clone();
        let build_task = machine::spawn_blocking(move || snapshots.create(meta, state.rows()));
        let file = match (build_task.await.map_err(io_error)?, self.snapshots.newest()) {
            (Ok(file), _) => file,
            // An error would stop openraft, even though no acknowledged write depends on this
            // snapshot. Return the previous snapshot instead.
            (Err(error), Some(previous)) => {
                tracing::error!(%error, "the node could not build a snapshot, so the log keeps growing");
                return open_snapshot(previous);
            }
            (Err(error), None) => return Err(io_error(error)),
        };
        tracing::info!(
            index = file.meta().last.map(|last| last.index),
            bytes = file.len(),
            "built a snapshot"
        );
        open_snapshot(file)
    }
}

/// Watches the last log index that this node has applied.
#[derive(Clone)]
pub(crate) struct AppliedIndex(pub(crate) watch::Receiver<LogIndex>);

impl AppliedIndex {
    pub(crate) fn get(&self) -> LogIndex {
        *self.0.borrow()
    }

    /// Waits until this node has applied `index`. Never returns if the state machine has stopped.
    pub(crate) async fn wait_for(&self, index: LogIndex) {
        if self
            .0
            .clone()
            .wait_for(|applied| *applied >= index)
            .await
            .is_err()
        {
            std::future::pending::<()>().await;
        }
    }
}
