//! The state machine for openraft. It decodes entries, applies them in memory, sends the changed
//! rows to the table writer, and reports the events to the [`Listener`].
//!
//! On every node, events originate only here, as a result of applying entries.

use super::contradiction::Contradiction;
use super::failed_entry::{self, CommandKind, FailedEntry};
use super::member_history::MemberHistory;
use super::open_writes::OpenWrites;
use super::types::{
    AppliedOutcome, Engine, decode_membership, encode_membership, io_error, member_ids, pos,
    snapshot_meta, stored_membership,
};
use crate::machine;
use crate::spans;
use bytes::Bytes;
use curfew_model::command::{Event, Outcome, Request};
use curfew_model::domain::{LogIndex, NodeId, Stamp};
use curfew_platform::clock::{Clock, ClusterClock};
use curfew_state::{Applied, ChangeTracker, Frozen, Loader, Row, StateWriter};
use curfew_store::{Health, LogPos, SnapshotFile, SnapshotMeta, Snapshots, Tables};
use futures::{FutureExt as _, Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{EntryPayload, Snapshot};
use std::collections::BTreeSet;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::watch;

/// The maximum number of entries applied per acquisition of the state lock.
const APPLY_BATCH_MAX: usize = 256;
/// Limits the size of a batch, because readers are blocked while it is applied.
const APPLY_BATCH_BYTES: usize = 128 * 1024;

/// Receives the events produced by applied entries. Methods are called in log order, after the
/// change is visible, and must not block.
pub trait Listener: Send + Sync + 'static {
    /// Called once the entries up to `applied` are visible, with the events that they produced.
    fn applied(&self, applied: LogIndex, events: &[Event]);
    /// Called after a snapshot ending at `applied` has replaced the state.
    fn installed(&self, applied: LogIndex);
    /// Called when an entry cannot be applied. Raft stops, and the process must exit.
    fn failed(&self, _entry: &FailedEntry) {}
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
    pub(crate) last: Option<LogPos>,
    pub(crate) membership: (Option<LogPos>, Bytes),
    pub(crate) member_history: Arc<Mutex<MemberHistory>>,
    pub(crate) clock: Clock,
    /// Receives the state digest after each entry.
    pub(crate) contradiction: Contradiction,
    /// Receives the outcomes of writes proposed by this process.
    pub(crate) open_writes: Arc<OpenWrites>,
    /// Whether entries may be applied without their predecessors. Only openraft's test suite does
    /// that.
    #[cfg(test)]
    pub(crate) gaps_allowed: bool,
}

enum Work {
    Nothing,
    Membership(Bytes, BTreeSet<NodeId>),
    Request(Stamp, Box<Request>),
}

impl StateMachine {
    async fn apply_batch(&mut self, batch: Vec<EntryResponder<Engine>>) -> Result<(), io::Error> {
        let mut work = Vec::with_capacity(batch.len());
        let mut responders = Vec::with_capacity(batch.len());
        // Keep these spans alive until the events are published, because the feed looks them up.
        let mut commit_spans = Vec::new();
        for (entry, responder) in batch {
            let what = match &entry.payload {
                EntryPayload::Blank => Work::Nothing,
                EntryPayload::Membership(membership) => {
                    Work::Membership(encode_membership(membership), member_ids(membership))
                }
                EntryPayload::Normal(proposal) => {
                    let (stamp, request) = failed_entry::decode(entry.log_id.index, proposal)
                        .map_err(|failed| self.fail(&failed))?;
                    commit_spans.extend(spans::commit(entry.log_id.index, &request));
                    Work::Request(stamp, request)
                }
            };
            work.push((pos(&entry.log_id), what));
            responders.push(responder);
        }
        // A panic must unwind through the state lock and poison it, so that no reader sees a
        // partially applied command. The batch's earlier entries are replayed from the log on
        // restart.
        let mut applying = None;
        let changed = catch_unwind(AssertUnwindSafe(|| self.change(work, &mut applying)));
        let (answers, rows, events, membership) = match (changed, applying) {
            (Ok(changed), _) => changed?,
            (Err(_), Some((index, kind))) => return Err(self.fail(&kind.panicked_at(index))),
            (Err(panic), None) => resume_unwind(panic),
        };
        let Some(last) = self.last else { return Ok(()) };
        self.tables
            .write(last, membership, rows)
            .await
            .map_err(io_error)?;
        self.tell(last.index, &events);
        drop(commit_spans);
        for (responder, answer) in responders.into_iter().zip(answers) {
            if let Some(responder) = responder {
                responder.send(answer);
            }
        }
        Ok(())
    }

    /// Applies a batch under the state lock, so it must not do slow work. If a command panics,
    /// `current_command` identifies it.
    #[allow(clippy::type_complexity)]
    fn change(
        &mut self,
        work: Vec<(LogPos, Work)>,
        applying: &mut Option<(LogIndex, CommandKind)>,
    ) -> Result<
        (
            Vec<AppliedOutcome>,
            Vec<Row>,
            Vec<Event>,
            Option<(LogPos, Bytes)>,
        ),
        io::Error,
    > {
        let (mut answers, mut rows, mut events, mut membership) =
            (Vec::with_capacity(work.len()), Vec::new(), Vec::new(), None);
        let mut state = self.state.write();
        for (at, what) in work {
            self.check_next(at.index)?;
            answers.push(match what {
                Work::Request(stamp, request) => {
                    let sequence_id = request.sequence_id;
                    *applying = Some((at.index, CommandKind::new(&request.command)));
                    let Applied {
                        index,
                        outcome,
                        rows: changed,
                        events: reported,
                    } = failed_entry::apply(&mut state, at.index, stamp, *request);
                    *applying = None;
                    if let Some(sequence_id) = sequence_id {
                        self.open_writes.note_applied(sequence_id, index, &outcome);
                    }
                    rows.extend(changed);
                    events.extend(reported);
                    AppliedOutcome(index, outcome)
                }
                other => {
                    state.skip(at.index);
                    if let Work::Membership(bytes, members) = other {
                        self.member_history
                            .lock()
                            .unwrap_or_else(PoisonError::into_inner)
                            .changed(members, self.clock.boot());
                        self.membership = (Some(at), bytes.clone());
                        membership = Some((at, bytes));
                    }
                    AppliedOutcome(at.index, Outcome::Done(()))
                }
            });
            self.contradiction.note_digest(at.index, state.digest());
            self.last = Some(at);
        }
        self.time.applied(state.last_at(), state.recoveries());
        if let Some(changes) = &self.changes {
            changes.record(&state, &rows);
        }
        Ok((answers, rows, events, membership))
    }

    /// openraft applies entries without gaps. A truncated or foreign log would show here first;
    /// without this check, the state would silently diverge.
    fn check_next(&self, index: LogIndex) -> Result<(), io::Error> {
        #[cfg(test)]
        if self.gaps_allowed {
            return Ok(());
        }
        let expected = self.last.map_or(0, |last| last.index + 1);
        if index == expected {
            Ok(())
        } else {
            Err(io_error(format!(
                "expected log entry {expected}, but got {index}"
            )))
        }
    }

    /// Reports the entry, and returns the error that stops openraft.
    fn fail(&self, entry: &FailedEntry) -> io::Error {
        self.listener.failed(entry);
        io_error(entry)
    }

    fn tell(&self, applied: LogIndex, events: &[Event]) {
        self.listener.applied(applied, events);
        self.applied.send_replace(applied);
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last: self.last,
            membership: self.membership.1.clone(),
            membership_at: self.membership.0,
            rows: 0,
        }
    }
}

impl RaftStateMachine<Engine> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotWriting;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogIdOf<Engine>>, StoredMembershipOf<Engine>), io::Error> {
        let membership =
            stored_membership(self.membership.0, &self.membership.1).map_err(io_error)?;
        Ok((self.last.map(super::types::log_id), membership))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Engine>, io::Error>> + Unpin + Send,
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

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotWriting> {
        let needed = self.disk.snapshot_room() + self.tables.queued_bytes();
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

    async fn get_snapshot_builder(&mut self) -> SnapshotWriting {
        // openraft applies no entries until this returns. The copy shares its rows with the state,
        // so it takes only milliseconds even for millions of rows.
        let state = Some(self.state.view().read().frozen());
        SnapshotWriting {
            tables: self.tables.clone(),
            snapshots: self.snapshots.clone(),
            meta: self.meta(),
            state,
        }
    }

    async fn install_snapshot(
        &mut self,
        _meta: &SnapshotMetaOf<Engine>,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        let meta = snapshot.meta().clone();
        let Some(last) = meta.last else {
            return Err(io_error("a snapshot has no last log index"));
        };
        let members = member_ids(&decode_membership(&meta.membership).map_err(io_error)?);
        let file = snapshot.clone();
        let earlier = self.state.view().read().frozen();
        let loaded = machine::spawn_blocking(move || {
            let mut loader = Loader::sharing(earlier);
            for row in file.rows() {
                let (key, value) = row.map_err(io_error)?;
                loader.row(&key, &value).map_err(io_error)?;
            }
            loader.finish(last.index).map_err(io_error)
        });
        let state = loaded.await.map_err(io_error)??;
        self.tables.replace(snapshot).await.map_err(io_error)?;
        let (last_at, recoveries) = (state.last_at(), state.recoveries());
        self.contradiction.start_again(last.index, state.digest());
        // Drop the old state after the lock is released: it may be large, and readers must not wait
        // for that.
        let old = {
            let mut shown = self.state.write();
            self.time.applied(last_at, recoveries);
            if let Some(changes) = &self.changes {
                changes.reset(&state);
            }
            std::mem::replace(&mut *shown, state)
        };
        machine::spawn_blocking(move || drop(old));
        self.last = Some(last);
        self.membership = (meta.membership_at, meta.membership);
        self.member_history
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .installed(members, self.clock.boot());
        tracing::info!(index = last.index, "installed a snapshot");
        self.open_writes.note_snapshot();
        self.listener.installed(last.index);
        self.applied.send_replace(last.index);
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<Engine, SnapshotFile>>, io::Error> {
        self.snapshots.newest().map(open_snapshot).transpose()
    }
}

/// Waits for an entry and batches it with any others that are ready. Returns an empty batch at the
/// end of the stream.
async fn next_batch(
    entries: &mut (impl Stream<Item = Result<EntryResponder<Engine>, io::Error>> + Unpin),
) -> Result<Vec<EntryResponder<Engine>>, io::Error> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    let mut next = entries.next().await;
    while let Some(entry) = next {
        let (entry, responder) = entry?;
        if let EntryPayload::Normal(proposal) = &entry.payload {
            bytes += proposal.len();
        }
        batch.push((entry, responder));
        let is_full =
            batch.len() >= machine::page_size(APPLY_BATCH_MAX) || bytes >= APPLY_BATCH_BYTES;
        next = if is_full {
            None
        } else {
            entries.next().now_or_never().flatten()
        };
    }
    Ok(batch)
}

fn open_snapshot(file: SnapshotFile) -> Result<SnapshotOf<Engine, SnapshotFile>, io::Error> {
    Ok(Snapshot {
        meta: snapshot_meta(file.meta()).map_err(io_error)?,
        snapshot: file,
    })
}

/// Writes one snapshot from a frozen copy of the state, without blocking new entries.
pub(crate) struct SnapshotWriting {
    tables: Tables,
    snapshots: Snapshots,
    meta: SnapshotMeta,
    state: Option<Frozen>,
}

impl RaftSnapshotBuilder<Engine> for SnapshotWriting {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<Engine, SnapshotFile>, io::Error> {
        // Sync the tables first: the log may be purged up to the snapshot, but a restart replays it
        // from where the tables end.
        self.tables.sync().await.map_err(io_error)?;
        let state = self.state.take().ok_or_else(|| {
            io_error("this snapshot builder has no state: each one builds a single snapshot")
        })?;
        let (snapshots, meta) = (self.snapshots.clone(), self.meta.clone());
        let built = machine::spawn_blocking(move || snapshots.create(meta, state.rows()));
        let file = match (built.await.map_err(io_error)?, self.snapshots.newest()) {
            (Ok(file), _) => file,
            // An error would stop openraft, even though no acknowledged write depends on this
            // snapshot. Return the previous snapshot instead.
            (Err(error), Some(older)) => {
                tracing::error!(%error, "the node could not build a snapshot, so the log keeps growing");
                return open_snapshot(older);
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
    pub(crate) async fn at_least(&self, index: LogIndex) {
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
