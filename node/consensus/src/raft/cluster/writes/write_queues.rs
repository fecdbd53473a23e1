//! Queues of writes waiting to be proposed or forwarded. Each queue has a task that drains it in
//! batches.

use super::timeline::Timeline;
use super::write_lease::wait_for_write_lease;
use crate::raft::cluster::batching::{BatchGuard, DeliveryGuard, InFlightBatch};
use crate::raft::engine::level_gate;
use crate::raft::engine::types::{BATCH_BYTES_MAX, Proposal, TypeConfig};
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::rpc::{PeerCallError, PeerCalls};
use crate::raft::peers::wire::{
    NOT_APPLIED_DISK_FULL, NOT_APPLIED_NO_LEADER, NOT_APPLIED_OVERLOADED, NOT_APPLIED_REMOVED,
    NOT_APPLIED_UNKNOWN_PROTOCOL, NOT_APPLIED_UNREADABLE, PROTOCOL, PeerRequest, PeerResponse,
    ProposalResult, ProposeResponse, REJECTED_NOT_MEMBER, WireError,
};
use bytes::Bytes;
use curfew_model::codec;
use curfew_model::command::{Command, Request};
use curfew_model::domain::Timestamp;
use curfew_model::paging::page_size;
use curfew_platform::budget;
use curfew_state::DiskUse;
use curfew_store::RESERVED_BYTES;
use futures::{FutureExt as _, StreamExt};
use openraft::error::ClientWriteError;
use openraft::raft::{WriteOption, WriteResult};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

/// How long the leader may take to respond to a batch of forwarded writes.
pub(crate) const FORWARD_TIMEOUT_MS: u64 = 5_000;
/// The maximum number of writes waiting to be proposed or forwarded. Additional writes are
/// rejected.
const WRITES_WAITING_MAX: usize = 8_192;
/// The maximum total size of a queue's unfinished writes, if the memory budget allows that much.
/// Additional writes are rejected.
const WRITES_WAITING_KIB_MAX: usize = 64 << 10;
/// Additional capacity that only logouts may use. Each write takes at least 1 KiB of it, so this also
/// limits their number.
const RESERVED_KIB: usize = 16 << 10;
/// The maximum number of writes per batch. [`BATCH_BYTES_MAX`] also applies.
const BATCH_MAX: usize = 512;
/// The leader proposes a batch as soon as this many writes are waiting. With larger batches, all
/// callers would wait for Raft at the same time, leaving the threads that serve them idle.
const PROPOSE_THRESHOLD: usize = 96;
/// Lower than [`PROPOSE_THRESHOLD`] because a forwarded batch passes through more stages, which
/// overlap only if several batches are in flight.
const FORWARD_THRESHOLD: usize = 32;

/// An encoded request and its reply channel.
pub(crate) struct QueuedWrite {
    body: Bytes,
    reply: WriteReply,
}

/// Delivers a write's result, and holds the write's queue capacity until then.
struct WriteReply {
    sender: oneshot::Sender<(AttemptResult, Option<DeliveryGuard>)>,
    /// Set when the write is added to a batch.
    delivery_guard: Option<DeliveryGuard>,
    _permit: OwnedSemaphorePermit,
}

impl WriteReply {
    /// Sends the result. Does nothing if the caller has stopped waiting.
    fn send(self, attempt: impl Into<AttemptResult>) {
        let _ = self.sender.send((attempt.into(), self.delivery_guard));
    }
}

/// The result of one write attempt. `lease_bound_ms` is the largest `max_staleness` known to the
/// leader, or 0 if this node is the leader.
pub(crate) struct AttemptResult {
    pub(crate) result: ProposalResult,
    pub(crate) lease_bound_ms: u64,
}

impl From<ProposalResult> for AttemptResult {
    fn from(result: ProposalResult) -> Self {
        Self {
            result,
            lease_bound_ms: 0,
        }
    }
}

/// A bounded queue of writes, drained by a single task.
pub(crate) struct WriteQueue {
    sender: mpsc::Sender<QueuedWrite>,
    capacity_kib: Arc<Semaphore>,
    reserved_kib: Arc<Semaphore>,
    trigger: Arc<FlushTrigger>,
}

/// Ends the wait for a larger batch.
struct FlushTrigger {
    /// The number of writes that have not been added to a batch yet.
    waiting: AtomicUsize,
    threshold: usize,
    signal: Notify,
}

/// The receiving end of a [`WriteQueue`].
pub(crate) struct WriteReceiver {
    pub(crate) channel: mpsc::Receiver<QueuedWrite>,
    trigger: Arc<FlushTrigger>,
    /// The most recently sent batch.
    in_flight: Option<InFlightBatch>,
}

impl WriteQueue {
    /// Creates a queue that flushes as soon as it holds `flush_threshold` writes.
    pub(crate) fn new(flush_threshold: usize) -> (Self, WriteReceiver) {
        let (sender, channel) = mpsc::channel(WRITES_WAITING_MAX + RESERVED_KIB);
        let capacity_kib = Arc::new(Semaphore::new(WRITES_WAITING_KIB_MAX));
        let trigger = Arc::new(FlushTrigger {
            waiting: AtomicUsize::new(0),
            threshold: flush_threshold,
            signal: Notify::new(),
        });
        let receiver = WriteReceiver {
            channel,
            trigger: trigger.clone(),
            in_flight: None,
        };
        (
            Self {
                sender,
                capacity_kib,
                reserved_kib: Arc::new(Semaphore::new(RESERVED_KIB)),
                trigger,
            },
            receiver,
        )
    }

    /// Queues an encoded request. Returns a future for its result, or `None` if the queue is full.
    pub(crate) fn push(
        &self,
        body: Bytes,
        may_use_reserve: &dyn Fn(&[u8]) -> bool,
    ) -> Option<impl Future<Output = AttemptResult> + use<>> {
        let kib = u32::try_from(body.len() / 1024 + 1).ok()?;
        let acquire = |capacity: &Arc<Semaphore>| capacity.clone().try_acquire_many_owned(kib).ok();
        let queued_bytes = (WRITES_WAITING_KIB_MAX - self.capacity_kib.available_permits()) << 10;
        let permit = acquire(&self.capacity_kib)
            .filter(|_| self.sender.capacity() > RESERVED_KIB)
            .filter(|_| queued_bytes < budget::write_queue_bytes())
            .or_else(|| may_use_reserve(&body).then(|| acquire(&self.reserved_kib))?)?;
        let (sender, receiver) = oneshot::channel();
        let reply = WriteReply {
            sender,
            delivery_guard: None,
            _permit: permit,
        };
        let slot = self.sender.try_reserve().ok()?;
        let waiting = self.trigger.waiting.fetch_add(1, Ordering::Relaxed) + 1;
        slot.send(QueuedWrite { body, reply });
        if waiting == self.trigger.threshold {
            self.flush();
        }
        Some(receiver.map(|result| {
            result.map_or(
                ProposalResult::Unknown.into(),
                |(attempt, _delivery_guard)| attempt,
            )
        }))
    }

    /// Sends the queued writes immediately instead of waiting for a larger batch.
    pub(crate) fn flush(&self) {
        self.trigger.signal.notify_one();
    }
}

impl WriteReceiver {
    /// Moves the next writes into `writes`. Returns false when the queue is closed.
    async fn receive(&mut self, writes: &mut Vec<QueuedWrite>) -> bool {
        // Wait for a write first, so that the previous batch wakes this task only if it has to.
        let Some(first) = self.channel.recv().await else {
            return false;
        };
        let trigger = &self.trigger;
        if let Some(in_flight) = self.in_flight.take()
            && trigger.waiting.load(Ordering::Relaxed) < trigger.threshold
        {
            tokio::select! {
                () = in_flight.wait_for_delivery() => {}
                () = trigger.signal.notified() => {}
            }
        }
        // Discard any pending flush signal, because it refers to the writes being received now.
        let _ = trigger.signal.notified().now_or_never();
        let others = std::iter::from_fn(|| self.channel.try_recv().ok());
        let len_before = writes.len();
        writes.extend([first].into_iter().chain(others).take(page_size(BATCH_MAX)));
        (trigger.waiting).fetch_sub(writes.len() - len_before, Ordering::Relaxed);
        true
    }

    /// Removes one batch from the front of `writes`.
    fn take_batch(&mut self, writes: &mut Vec<QueuedWrite>) -> (Vec<Bytes>, BatchReplies) {
        let (in_flight, delivery_guard, batch_guard) = InFlightBatch::new();
        self.in_flight = Some(in_flight);
        let (bodies, replies) = writes
            .drain(..batch_length(writes))
            .map(|write| {
                let delivery_guard = Some(delivery_guard.clone());
                (
                    write.body,
                    WriteReply {
                        delivery_guard,
                        ..write.reply
                    },
                )
            })
            .unzip();
        (
            bodies,
            BatchReplies {
                replies,
                _guard: batch_guard,
            },
        )
    }
}

/// The reply channels of a batch, in write order.
struct BatchReplies {
    replies: Vec<WriteReply>,
    _guard: BatchGuard,
}

pub(crate) struct WriteQueues {
    pub(crate) propose: WriteQueue,
    pub(crate) forward: WriteQueue,
}

impl WriteQueues {
    /// Creates the queues and spawns the tasks that drain them.
    pub(crate) fn start(local: &Arc<LocalNode>, calls: Arc<PeerCalls>) -> Self {
        let (propose, propose_rx) = WriteQueue::new(PROPOSE_THRESHOLD);
        let (forward, forward_rx) = WriteQueue::new(FORWARD_THRESHOLD);
        tokio::spawn(run_propose_loop(local.clone(), propose_rx));
        tokio::spawn(run_forward_loop(local.clone(), calls, forward_rx));
        Self { propose, forward }
    }
}

/// Stamps queued writes with cluster time and submits them to openraft in batches.
async fn run_propose_loop(local: Arc<LocalNode>, mut queue: WriteReceiver) {
    let timeline = Timeline::start(local.clock.clone());
    let mut batch = Vec::with_capacity(BATCH_MAX);
    while queue.receive(&mut batch).await {
        let Some(raft) = local.raft() else { continue };
        wait_for_write_lease(&local, raft).await;
        if !local.time.can_stamp() || !local.disks.has_served() {
            // The proposer retries until the leader knows the cluster time and has recorded on disk
            // that it is up to date.
            reject_all(batch.drain(..), NOT_APPLIED_NO_LEADER);
            continue;
        }
        if level_gate::is_closed(&local.view.read()) {
            // This doesn't wait for the clock, because confirming the time takes another write.
            let rejected = batch.extract_if(.., |write| !level_gate::lets_through(&write.body));
            reject_all(rejected, NOT_APPLIED_NO_LEADER);
        } else if !local.time.is_settled() || local.dispute.is_open() {
            // A leader with an unconfirmed clock or a disputed state could report wrong outcomes,
            // so it accepts only repair commands.
            let rejected = batch.extract_if(.., |write| needs_cluster_time(&write.body));
            reject_all(rejected, NOT_APPLIED_NO_LEADER);
        }
        if !local.store.health.is_writable() {
            let now = local.time.now();
            let rejected = batch.extract_if(.., |write| needs_disk_space(&local, &write.body, now));
            reject_all(rejected, NOT_APPLIED_DISK_FULL);
        }
        let level = local.writable_level();
        if level < PROTOCOL {
            // Unless a member is known to run an older release, the format level will rise shortly.
            let code = if local.min_known_protocol() < PROTOCOL {
                NOT_APPLIED_UNREADABLE
            } else {
                NOT_APPLIED_UNKNOWN_PROTOCOL
            };
            let unreadable = batch.extract_if(.., |write| !is_readable(&write.body, level));
            reject_all(unreadable, code);
        }
        let stamp = local.time.entry_stamp();
        while !batch.is_empty() {
            let (bodies, replies) = queue.take_batch(&mut batch);
            let preamble = timeline.begin_request(&local.view, stamp.at);
            let proposals: Vec<_> = preamble
                .iter()
                .chain(&bodies)
                .map(|body| Proposal::new(stamp, body))
                .collect();
            match raft
                .client_write_many(proposals, WriteOption::default())
                .await
            {
                Ok(results) => {
                    let results = results.skip(usize::from(preamble.is_some())).boxed();
                    tokio::spawn(send_results(results, replies));
                }
                Err(_) if local.is_draining() => {}
                Err(error) => {
                    tracing::error!(%error, "Raft is no longer accepting writes")
                }
            }
        }
    }
}

fn reject_all(writes: impl Iterator<Item = QueuedWrite>, code: u8) {
    writes.for_each(|write| write.reply.send(ProposalResult::NotApplied(code)));
}

/// Returns the length of the next batch, which ends once it reaches [`BATCH_BYTES_MAX`].
fn batch_length(writes: &[QueuedWrite]) -> usize {
    let mut bytes = 0;
    let last = writes.iter().position(|write| {
        bytes += write.body.len();
        bytes >= BATCH_BYTES_MAX
    });
    last.map_or(writes.len(), |last| last + 1)
}

async fn send_results(
    results: futures::stream::BoxStream<
        'static,
        Result<WriteResult<TypeConfig>, openraft::error::Fatal<TypeConfig>>,
    >,
    batch: BatchReplies,
) {
    // If Raft stops, the stream ends early, and would panic if it were polled again.
    let mut results = results.fuse();
    for reply in batch.replies {
        let result = match results.next().await {
            Some(Ok(Ok(response))) => {
                ProposalResult::Applied((response.response.0, response.response.1))
            }
            Some(Ok(Err(error))) => classify_write_error(&error),
            Some(Err(_)) | None => ProposalResult::Unknown,
        };
        reply.send(result);
    }
}

/// A discarded entry may still have been committed, so its result is unknown.
fn classify_write_error(error: &ClientWriteError<TypeConfig>) -> ProposalResult {
    match error {
        ClientWriteError::LogEntryDiscarded(_) => ProposalResult::Unknown,
        ClientWriteError::ForwardToLeader(_) => ProposalResult::NotApplied(NOT_APPLIED_NO_LEADER),
        ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_) => {
            ProposalResult::NotApplied(NOT_APPLIED_OVERLOADED)
        }
    }
}

/// Forwards queued writes to the leader in batches. Several batches may be in flight.
async fn run_forward_loop(local: Arc<LocalNode>, calls: Arc<PeerCalls>, mut queue: WriteReceiver) {
    let mut batch = Vec::with_capacity(BATCH_MAX);
    while queue.receive(&mut batch).await {
        while !batch.is_empty() {
            let (bodies, replies) = queue.take_batch(&mut batch);
            tokio::spawn(forward(local.clone(), calls.clone(), bodies, replies));
        }
    }
}

async fn forward(
    local: Arc<LocalNode>,
    calls: Arc<PeerCalls>,
    bodies: Vec<Bytes>,
    batch: BatchReplies,
) {
    let replies = batch.replies;
    let repeat_result = |result| ProposeResponse {
        results: vec![result; replies.len()],
        lease_bound_ms: 0,
    };
    let not_applied = |code| repeat_result(ProposalResult::NotApplied(code));
    let ProposeResponse {
        results,
        lease_bound_ms,
    } = match local.leader() {
        Some(leader) if leader != local.node_id() => match calls
            .request(leader, PeerRequest::Propose(bodies), FORWARD_TIMEOUT_MS)
            .await
        {
            Ok(PeerResponse::Propose(response)) => response,
            Ok(PeerResponse::Rejected(rejection)) if rejection.code == REJECTED_NOT_MEMBER => {
                not_applied(NOT_APPLIED_REMOVED)
            }
            Err(PeerCallError::NotSent(_, WireError::Removed(_))) => {
                not_applied(NOT_APPLIED_REMOVED)
            }
            Ok(_) | Err(PeerCallError::NotSent(..)) => not_applied(NOT_APPLIED_NO_LEADER),
            Err(PeerCallError::NoResponse(_)) => repeat_result(ProposalResult::Unknown),
        },
        _ => not_applied(NOT_APPLIED_NO_LEADER),
    };
    let mut results = results.into_iter();
    for reply in replies {
        let result = results.next().unwrap_or(ProposalResult::Unknown);
        reply.send(AttemptResult {
            result,
            lease_bound_ms,
        });
    }
}

/// Whether the leader must reject the request while its disk is full.
fn needs_disk_space(local: &LocalNode, body: &[u8], now: Timestamp) -> bool {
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
    !local.store.health.try_reserve(bytes as u64, keep_free)
}

/// Whether the request must wait until cluster time is confirmed. A timestamp from before an outage
/// would make sessions and revocations expire too early. Repair commands are exempt.
fn needs_cluster_time(body: &[u8]) -> bool {
    codec::decode::<Request>(body).map_or(true, |request| !request.command.rules().is_repair)
}

/// Whether members at the given format level can decode the request.
fn is_readable(body: &[u8], level: u32) -> bool {
    codec::header_level(body).is_none_or(|required| required <= level)
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_model::domain::CommandId;

    #[tokio::test]
    async fn full_batch_does_not_wait_for_the_previous_one() {
        let (queue, mut receiver) = WriteQueue::new(2);
        let mut writes = Vec::new();
        let _in_flight = receiver.take_batch(&mut writes);
        let mut next = std::pin::pin!(receiver.receive(&mut writes));
        for expected in [None, Some(true)] {
            assert!(queue.push(Bytes::new(), &|_| false).is_some());
            assert_eq!(next.as_mut().now_or_never(), expected);
        }
    }

    #[tokio::test]
    async fn write_does_not_wait_for_a_finished_batch() {
        let (queue, mut receiver) = WriteQueue::new(PROPOSE_THRESHOLD);
        let mut writes = Vec::new();
        for count in [1, 3, 1] {
            for _ in 0..count {
                assert!(queue.push(Bytes::new(), &|_| false).is_some());
            }
            assert_eq!(receiver.receive(&mut writes).now_or_never(), Some(true));
            assert_eq!(receiver.take_batch(&mut writes).0.len(), count);
            assert_eq!(queue.trigger.waiting.load(Ordering::Relaxed), 0);
        }
    }

    #[test]
    fn batch_size_is_limited_in_bytes() {
        let (queue, mut receiver) = WriteQueue::new(PROPOSE_THRESHOLD);
        for bytes in [10, BATCH_BYTES_MAX / 2, BATCH_BYTES_MAX, 10, 10] {
            assert!(
                queue
                    .push(Bytes::from(vec![0; bytes]), &|_| false)
                    .is_some()
            );
        }
        let mut writes: Vec<_> = std::iter::from_fn(|| receiver.channel.try_recv().ok()).collect();
        assert_eq!(batch_length(&writes), 3);
        writes.drain(..3);
        assert_eq!(batch_length(&writes), 2);
    }

    #[test]
    fn newer_command_is_unreadable_at_older_format_level() {
        let request = |command| {
            codec::encode(&Request {
                id: CommandId([1; 16]),
                created_at: Timestamp(1),
                command,
                idempotency: None,
                sequence_id: None,
            })
        };
        let old = request(Command::Note(1));
        let new = request(Command::SetMemory(1));
        assert!(is_readable(&old, 25) && is_readable(&new, 26) && !is_readable(&new, 25));
    }

    #[test]
    fn full_queue_has_limited_room_for_logouts() {
        for (bytes, capacity) in [(0, WRITES_WAITING_MAX), ((1 << 20) - 1, 64)] {
            let (queue, _receiver) = WriteQueue::new(PROPOSE_THRESHOLD);
            let fill = |body: Bytes, is_logout| {
                std::iter::from_fn(|| queue.push(body.clone(), &|_| is_logout)).count()
            };
            assert_eq!(fill(vec![0; bytes].into(), false), capacity);
            assert_eq!(fill(Bytes::new(), true), RESERVED_KIB);
        }
    }

    #[test]
    fn queue_size_is_limited_in_bytes() {
        let (queue, mut receiver) = WriteQueue::new(PROPOSE_THRESHOLD);
        let megabyte = Bytes::from(vec![0; (1 << 20) - 1]);
        let results: Vec<_> = (0..65)
            .map(|_| queue.push(megabyte.clone(), &|_| false))
            .collect();
        assert_eq!(results.iter().flatten().count(), 64);
        assert!(
            queue
                .push(Bytes::from_static(b"small"), &|_| false)
                .is_none()
        );
        // Completing a write releases its capacity.
        drop(receiver.channel.try_recv().expect("the first write"));
        assert!(queue.push(megabyte, &|_| false).is_some());
    }

    #[tokio::test]
    async fn writes_have_unknown_outcomes_if_raft_stops_during_their_batch() {
        let (queue, mut waiting) = WriteQueue::new(PROPOSE_THRESHOLD);
        let outcomes = [(); 2].map(|()| queue.push(Bytes::new(), &|_| false).unwrap());
        let mut writes = Vec::new();
        waiting.receive(&mut writes).await;
        // Like openraft's stream, this one panics if it is polled after its end.
        let results = futures::stream::unfold((), |()| async { None });
        send_results(results.boxed(), waiting.take_batch(&mut writes).1).await;
        for outcome in outcomes {
            assert!(matches!(outcome.await.result, ProposalResult::Unknown));
        }
    }
}
