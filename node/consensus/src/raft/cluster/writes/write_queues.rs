//! Queues of writes waiting to be proposed or forwarded. Each queue has a task that drains it in
//! batches.

use super::write_lease::wait_for_write_lease;
use crate::machine::page_size;
use crate::raft::cluster::gather::{BatchUnderWay, Pickup, ResultsPending};
use crate::raft::engine::types::{BATCH_BYTES_MAX, Engine, Proposal};
use crate::raft::peers::calls::{Calls, PeerCallError};
use crate::raft::peers::local::Local;
use crate::raft::peers::wire::{
    Answered, NOT_DONE_DISK_FULL, NOT_DONE_NO_LEADER, NOT_DONE_OVERLOADED, NOT_DONE_REMOVED,
    NOT_DONE_UNHEARD, NOT_DONE_UNREADABLE, PROTOCOL, PeerRequest, ProposalResult, Proposed,
    REFUSED_NOT_MEMBER, WireError,
};
use bytes::Bytes;
use curfew_model::codec;
use curfew_model::command::{Command, Request};
use curfew_model::domain::Timestamp;
use curfew_state::DiskUse;
use curfew_store::RESERVED_BYTES;
use futures::{FutureExt as _, StreamExt};
use openraft::error::ClientWriteError;
use openraft::raft::{WriteOption, WriteResult};
use std::sync::Arc;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

const LOG_TARGET: &str = "curfew_consensus::raft::cluster::write_queues";

/// How long the leader may take for a batch of forwarded writes, milliseconds.
pub(crate) const FORWARD_TIMEOUT_MS: u64 = 5_000;
/// The maximum number of writes waiting to be proposed or forwarded. Additional writes are
/// rejected.
const WRITES_WAITING_MAX: usize = 8_192;
/// How much the writes of a queue may have together until they have their results, in KiB. Further
/// ones are refused.
const WRITES_WAITING_KIB_MAX: usize = 64 << 10;
/// How many writes are sent in one batch, unless they have more than [`BATCH_BYTES_MAX`].
const BATCH_MAX: usize = 512;
/// The leader proposes a batch as soon as this many writes are waiting. With larger batches, all
/// callers would wait for Raft at the same time, leaving the threads that serve them idle.
const PROPOSE_AT: usize = 96;
/// The same threshold for forwarding. It is lower because a forwarded batch passes through more
/// stages, which overlap only if several batches are in flight.
const FORWARD_AT: usize = 32;

/// An encoded request.
pub(crate) struct Submission {
    body: Bytes,
    reply: WriteReply,
}

/// The channel for the result of a write, and the room that the write has until then.
struct WriteReply {
    ended: oneshot::Sender<(EndedWrite, Option<Pickup>)>,
    /// Set when the write goes into a batch.
    pickup: Option<Pickup>,
    _room: OwnedSemaphorePermit,
}

impl WriteReply {
    /// Sends the result. Does nothing if the caller has stopped waiting.
    fn send(self, ended: impl Into<EndedWrite>) {
        let _ = self.ended.send((ended.into(), self.pickup));
    }
}

/// The result of a write. `lease_bound_ms` is the largest `max_staleness` that the leader knew,
/// milliseconds; 0 if this node leads.
pub(crate) struct EndedWrite {
    pub(crate) ending: ProposalResult,
    pub(crate) lease_bound_ms: u64,
}

impl From<ProposalResult> for EndedWrite {
    fn from(ending: ProposalResult) -> Self {
        Self {
            ending,
            lease_bound_ms: 0,
        }
    }
}

/// Writes that wait for the same task.
pub(crate) struct WriteQueue {
    waiting: mpsc::Sender<Submission>,
    room: Arc<Semaphore>,
    send_at: usize,
    hurry: Arc<Notify>,
}

/// The end of a [`WriteQueue`] from which its task takes the writes.
pub(crate) struct WaitingWrites {
    pub(crate) waiting: mpsc::Receiver<Submission>,
    hurry: Arc<Notify>,
    send_at: usize,
    /// The last batch that the task has sent.
    under_way: Option<BatchUnderWay>,
}

impl WriteQueue {
    /// Creates a queue that stops waiting for a larger batch once it has `send_at` writes.
    pub(crate) fn new(send_at: usize) -> (Self, WaitingWrites) {
        let (waiting, queue) = mpsc::channel(WRITES_WAITING_MAX);
        let room = Arc::new(Semaphore::new(WRITES_WAITING_KIB_MAX));
        let hurry = Arc::new(Notify::new());
        let queue = WaitingWrites {
            waiting: queue,
            hurry: hurry.clone(),
            send_at,
            under_way: None,
        };
        (
            Self {
                waiting,
                room,
                send_at,
                hurry,
            },
            queue,
        )
    }

    /// Queues an encoded request, and returns the wait for its result. Returns `None` if too much
    /// waits already.
    pub(crate) fn push(&self, body: Bytes) -> Option<impl Future<Output = EndedWrite> + use<>> {
        let kib = u32::try_from(body.len() / 1024 + 1).ok()?;
        let room = self.room.clone().try_acquire_many_owned(kib).ok()?;
        let (ended, ending) = oneshot::channel();
        let reply = WriteReply {
            ended,
            pickup: None,
            _room: room,
        };
        self.waiting.try_send(Submission { body, reply }).ok()?;
        if self.waiting.max_capacity() - self.waiting.capacity() == self.send_at {
            self.hurry();
        }
        Some(ending.map(|ending| {
            ending.map_or(ProposalResult::Unknown(()).into(), |(ended, _pickup)| ended)
        }))
    }

    /// Sends the queued writes immediately instead of waiting for a larger batch.
    pub(crate) fn hurry(&self) {
        self.hurry.notify_one();
    }
}

impl WaitingWrites {
    /// Moves the next writes into `writes`. Returns false when the queue is closed.
    async fn take(&mut self, writes: &mut Vec<Submission>) -> bool {
        if let Some(under_way) = self.under_way.take()
            && self.waiting.len() < self.send_at
        {
            tokio::select! {
                () = under_way.gather() => {}
                () = self.hurry.notified() => {}
            }
        }
        // A call to hurry was meant for the writes that are taken now.
        let _ = self.hurry.notified().now_or_never();
        self.waiting.recv_many(writes, page_size(BATCH_MAX)).await > 0
    }

    /// Takes one batch from the beginning of `writes`.
    fn batch(&mut self, writes: &mut Vec<Submission>) -> (Vec<Bytes>, BatchReplies) {
        let (under_way, pickup, results) = BatchUnderWay::new();
        self.under_way = Some(under_way);
        let (bodies, replies) = writes
            .drain(..batch_length(writes))
            .map(|one| {
                let pickup = Some(pickup.clone());
                (
                    one.body,
                    WriteReply {
                        pickup,
                        ..one.reply
                    },
                )
            })
            .unzip();
        (
            bodies,
            BatchReplies {
                replies,
                _results: results,
            },
        )
    }
}

/// The replies to the writes of a batch, in their order.
struct BatchReplies {
    replies: Vec<WriteReply>,
    _results: ResultsPending,
}

/// The queues of local and of forwarded writes.
pub(crate) struct WriteQueues {
    pub(crate) here: WriteQueue,
    pub(crate) forward: WriteQueue,
}

impl WriteQueues {
    /// Also starts the tasks that empty the queues.
    pub(crate) fn start(local: &Arc<Local>, calls: Arc<Calls>) -> Self {
        let (here, to_propose) = WriteQueue::new(PROPOSE_AT);
        let (forward, to_forward) = WriteQueue::new(FORWARD_AT);
        tokio::spawn(propose_waiting(local.clone(), to_propose));
        tokio::spawn(forward_waiting(local.clone(), calls, to_forward));
        Self { here, forward }
    }
}

/// Stamps waiting writes with cluster time, and gives them to openraft in batches.
async fn propose_waiting(local: Arc<Local>, mut queue: WaitingWrites) {
    let mut batch = Vec::with_capacity(BATCH_MAX);
    while queue.take(&mut batch).await {
        let Some(raft) = local.raft() else { continue };
        wait_for_write_lease(&local, raft).await;
        if !local.time.can_stamp() || !local.disks.has_served() {
            // The leader must know the time, and must have recorded that it was up to date. Until then,
            // the proposer tries again.
            refuse(batch.drain(..), NOT_DONE_NO_LEADER);
            continue;
        }
        // A disputed leader could report wrong outcomes, so it accepts only repairs too.
        if !local.time.is_settled() || local.dispute.is_open() {
            let dated = batch.extract_if(.., |one| needs_time(&one.body));
            refuse(dated, NOT_DONE_NO_LEADER);
        }
        if !local.store.health.writable() {
            let now = local.time.now();
            let growing = batch.extract_if(.., |one| needs_disk_space(&local, &one.body, now));
            refuse(growing, NOT_DONE_DISK_FULL);
        }
        let level = local.writable_level();
        if level < PROTOCOL {
            // If no member is known to run an earlier release, the level rises within moments.
            let code = if local.heard_protocol() < PROTOCOL {
                NOT_DONE_UNREADABLE
            } else {
                NOT_DONE_UNHEARD
            };
            let unreadable = batch.extract_if(.., |one| !is_readable(&one.body, level));
            refuse(unreadable, code);
        }
        let stamp = local.time.stamp();
        while !batch.is_empty() {
            let (bodies, replies) = queue.batch(&mut batch);
            let proposals: Vec<_> = bodies
                .iter()
                .map(|body| Proposal::new(stamp, body))
                .collect();
            match raft
                .client_write_many(proposals, WriteOption::default())
                .await
            {
                Ok(results) => {
                    tokio::spawn(send_endings(results, replies));
                }
                Err(_) if local.is_draining() => {}
                Err(error) => {
                    tracing::error!(target: LOG_TARGET, %error, "Raft is no longer accepting writes")
                }
            }
        }
    }
}

fn refuse(writes: impl Iterator<Item = Submission>, code: u8) {
    writes.for_each(|one| one.reply.send(ProposalResult::NotDone(code)));
}

/// How many of the first writes go into one batch: until they have [`BATCH_BYTES_MAX`].
fn batch_length(writes: &[Submission]) -> usize {
    let mut bytes = 0;
    let last = writes.iter().position(|one| {
        bytes += one.body.len();
        bytes >= BATCH_BYTES_MAX
    });
    last.map_or(writes.len(), |last| last + 1)
}

async fn send_endings(
    results: futures::stream::BoxStream<
        'static,
        Result<WriteResult<Engine>, openraft::error::Fatal<Engine>>,
    >,
    batch: BatchReplies,
) {
    // If Raft stops, the stream ends early, and would panic if it were polled again.
    let mut results = results.fuse();
    for reply in batch.replies {
        let ending = match results.next().await {
            Some(Ok(Ok(written))) => ProposalResult::Done((written.response.0, written.response.1)),
            Some(Ok(Err(error))) => result_of_error(&error),
            Some(Err(_)) | None => ProposalResult::Unknown(()),
        };
        reply.send(ending);
    }
}

/// A discarded entry is not the same as `ForwardToLeader`: the entry may have been committed.
fn result_of_error(error: &ClientWriteError<Engine>) -> ProposalResult {
    match error {
        ClientWriteError::LogEntryDiscarded(_) => ProposalResult::Unknown(()),
        ClientWriteError::ForwardToLeader(_) => ProposalResult::NotDone(NOT_DONE_NO_LEADER),
        ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_) => {
            ProposalResult::NotDone(NOT_DONE_OVERLOADED)
        }
    }
}

/// Sends waiting writes to the leader in batches. Several batches may be in flight.
async fn forward_waiting(local: Arc<Local>, calls: Arc<Calls>, mut queue: WaitingWrites) {
    let mut batch = Vec::with_capacity(BATCH_MAX);
    while queue.take(&mut batch).await {
        while !batch.is_empty() {
            let (bodies, replies) = queue.batch(&mut batch);
            tokio::spawn(forward(local.clone(), calls.clone(), bodies, replies));
        }
    }
}

async fn forward(local: Arc<Local>, calls: Arc<Calls>, bodies: Vec<Bytes>, batch: BatchReplies) {
    let replies = batch.replies;
    let all = |ending| Proposed {
        endings: vec![ending; replies.len()],
        lease_bound_ms: 0,
    };
    let not_done = |code| all(ProposalResult::NotDone(code));
    let Proposed {
        endings,
        lease_bound_ms,
    } = match local.leader() {
        Some(leader) if leader != local.node_id() => match calls
            .ask(leader, PeerRequest::Propose(bodies), FORWARD_TIMEOUT_MS)
            .await
        {
            Ok(Answered::Propose(proposed)) => proposed,
            Ok(Answered::Refused(refusal)) if refusal.code == REFUSED_NOT_MEMBER => {
                not_done(NOT_DONE_REMOVED)
            }
            Err(PeerCallError::NotSent(_, WireError::Removed(_))) => not_done(NOT_DONE_REMOVED),
            Ok(_) | Err(PeerCallError::NotSent(..)) => not_done(NOT_DONE_NO_LEADER),
            Err(PeerCallError::NoAnswer(_)) => all(ProposalResult::Unknown(())),
        },
        _ => not_done(NOT_DONE_NO_LEADER),
    };
    let mut endings = endings.into_iter();
    for reply in replies {
        let ending = endings.next().unwrap_or(ProposalResult::Unknown(()));
        reply.send(EndedWrite {
            ending,
            lease_bound_ms,
        });
    }
}

/// Whether the leader must reject the request while its disk is full.
fn needs_disk_space(local: &Local, body: &[u8], now: Timestamp) -> bool {
    /// An estimate of the space that a changed row takes in the next checkpoint.
    const ROW_BYTES: usize = 512;
    /// Not even a revocation may use this space, because a failed write would crash the node.
    const FREE_BYTES_MIN: u64 = 256 << 10;
    let Ok(request) = codec::decode::<Request>(body) else {
        return true;
    };
    let disk_use = local.view.read().disk_use(&request.command, now);
    let keep_free = match disk_use {
        DiskUse::Minimal => FREE_BYTES_MIN,
        DiskUse::PossibleLogout => RESERVED_BYTES / 4 * 3,
        DiskUse::Rewrite => RESERVED_BYTES,
        DiskUse::Growth => return true,
    };
    let rows = match &request.command {
        Command::Touch(touch) => touch.seen.len(),
        _ => 1,
    };
    let bytes = body.len() + rows * ROW_BYTES;
    !local.store.health.try_claim(bytes as u64, keep_free)
}

/// Whether the request must wait until the leader knows the time. With the time from before an outage, a
/// session would expire too early, and a revocation would be deleted too early. Repairs cannot wait.
fn needs_time(body: &[u8]) -> bool {
    codec::decode::<Request>(body).map_or(true, |Request { command, .. }| {
        !matches!(
            command,
            Command::ResetRoot(_)
                | Command::RecoverClock(_)
                | Command::RetireNode(_)
                | Command::Audit(_)
        )
    })
}

/// Whether members that know this format level can read a request. Decodes it only for members that
/// are older than named levels.
fn is_readable(body: &[u8], level: u32) -> bool {
    match codec::named_level(body) {
        Some(named) => named <= level,
        None if level >= codec::LAST_UNRECORDED_LEVEL => true,
        None => {
            codec::decode::<Request>(body).is_ok_and(|request| codec::level_of(&request) <= level)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_model::domain::CommandId;

    #[tokio::test]
    async fn full_batch_does_not_wait_for_the_previous_one() {
        let (queue, mut waiting) = WriteQueue::new(2);
        let mut writes = Vec::new();
        let _in_flight = waiting.batch(&mut writes);
        let mut next = std::pin::pin!(waiting.take(&mut writes));
        for expected in [None, Some(true)] {
            assert!(queue.push(Bytes::new()).is_some());
            assert_eq!(next.as_mut().now_or_never(), expected);
        }
    }

    #[test]
    fn batch_ends_at_a_megabyte() {
        let (queue, mut waiting) = WriteQueue::new(PROPOSE_AT);
        for bytes in [10, BATCH_BYTES_MAX / 2, BATCH_BYTES_MAX, 10, 10] {
            assert!(queue.push(Bytes::from(vec![0; bytes])).is_some());
        }
        let mut writes: Vec<_> = std::iter::from_fn(|| waiting.waiting.try_recv().ok()).collect();
        assert_eq!(batch_length(&writes), 3);
        writes.drain(..3);
        assert_eq!(batch_length(&writes), 2);
    }

    #[test]
    fn command_waits_until_every_member_can_read_it() {
        let request = |command| {
            codec::encode(&Request {
                id: CommandId([1; 16]),
                drawn_at: Timestamp(1),
                command,
                idempotency: None,
                sequence_id: None,
            })
        };
        let (old, new) = (
            request(Command::Note(1)),
            request(Command::ShareAuditLog(())),
        );
        assert!(is_readable(&old, 13) && is_readable(&new, 14) && !is_readable(&new, 13));
    }

    #[test]
    fn queue_of_writes_is_bounded_in_bytes() {
        let (queue, mut waiting) = WriteQueue::new(PROPOSE_AT);
        let megabyte = Bytes::from(vec![0; (1 << 20) - 1]);
        let endings: Vec<_> = (0..65).map(|_| queue.push(megabyte.clone())).collect();
        assert_eq!(endings.iter().flatten().count(), 64);
        assert!(queue.push(Bytes::from_static(b"small")).is_none());
        // A write gives its room back when it has its result.
        drop(waiting.waiting.try_recv().expect("the first write"));
        assert!(queue.push(megabyte).is_some());
    }

    #[tokio::test]
    async fn writes_have_unknown_outcomes_if_raft_stops_during_their_batch() {
        let (queue, mut waiting) = WriteQueue::new(PROPOSE_AT);
        let outcomes = [(); 2].map(|()| queue.push(Bytes::new()).unwrap());
        let mut writes = Vec::new();
        waiting.take(&mut writes).await;
        // Like openraft's stream, this one panics if it is polled after its end.
        let results = futures::stream::unfold((), |()| async { None });
        send_endings(results.boxed(), waiting.batch(&mut writes).1).await;
        for outcome in outcomes {
            assert!(matches!(outcome.await.ending, ProposalResult::Unknown(())));
        }
    }
}
