//! The write path. A write is proposed to openraft if this node is the leader, and forwarded to the
//! leader otherwise. It is retried under the same write sequence ID until its outcome is known or
//! its deadline passes (G7).

pub(crate) mod lease_renewal;
mod timeline;
mod write_lease;
pub(crate) mod write_queues;

use crate::feed::Hub;
use crate::propose::{CommittedWrite, NotApplied, ProposeError, WriteDeadline};
use crate::raft::engine::level_gate;
use crate::raft::engine::pending_writes::{PendingWrite, WriteStatus};
use crate::raft::engine::state_machine::AppliedIndex;
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::rpc::PeerCalls;
use crate::raft::peers::wire::{
    NOT_APPLIED_DISK_FULL, NOT_APPLIED_NO_LEADER, NOT_APPLIED_OVERLOADED, NOT_APPLIED_REMOVED,
    NOT_APPLIED_UNKNOWN_PROTOCOL, NOT_APPLIED_UNREADABLE, OLDEST_PROTOCOL, PROTOCOL, PeerResponse,
    ProposalResult, ProposeResponse,
};
use bytes::Bytes;
use curfew_model::codec;
use curfew_model::command::{Command, DeleteExpired, Outcome, Rejection, Request};
use curfew_model::domain::{CommandId, Idempotency, LogIndex, Timestamp};
use curfew_platform::clock::wait::{Deadline, sleep, timeout, timeout_at};
use curfew_platform::random;
use curfew_telemetry::{names, spans};
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use write_queues::{AttemptResult, FORWARD_TIMEOUT_MS, WriteQueues};

/// The maximum size of an encoded request, in bytes. It must fit in a peer message.
const WRITE_BYTES_MAX: usize = 8 << 20;
/// How long a write waits for a leader before it fails as definitely not applied.
const LEADER_TIMEOUT_MS: u64 = 3_000;
/// The delay before a retry. A leader change triggers the retry earlier.
const RETRY_MS: u64 = 20;
/// How long a committed write waits for this node to apply it.
const APPLY_TIMEOUT_MS: u64 = 2_000;

/// Proposes writes to the replicated state.
pub(crate) struct Writes {
    local: Arc<LocalNode>,
    hub: Hub,
    applied: AppliedIndex,
    queues: WriteQueues,
    commit_seconds: metrics::Histogram,
    /// The format level of the last request. The next one usually has the same, and is then encoded
    /// only once.
    last_level: AtomicU32,
}

impl Writes {
    /// Creates the write path and starts the tasks that drain its queues.
    pub(crate) fn start(
        local: Arc<LocalNode>,
        calls: Arc<PeerCalls>,
        hub: Hub,
        applied: AppliedIndex,
    ) -> Self {
        let queues = WriteQueues::start(&local, calls);
        Self {
            local,
            hub,
            applied,
            queues,
            commit_seconds: metrics::histogram!(names::RAFT_COMMIT_SECONDS),
            last_level: AtomicU32::new(PROTOCOL),
        }
    }

    /// Proposes a command and waits for its result.
    pub(crate) async fn propose(
        &self,
        id: CommandId,
        command: Command,
    ) -> Result<CommittedWrite, ProposeError> {
        let deadline = WriteDeadline::starting_at(self.local.clock.boot());
        self.propose_with_deadline(deadline, id, command, None)
            .await
    }

    /// Like [`Self::propose`], with a deadline and an optional idempotency key.
    pub(crate) async fn propose_with_deadline(
        &self,
        limits: WriteDeadline,
        id: CommandId,
        command: Command,
        idempotency: Option<Idempotency>,
    ) -> Result<CommittedWrite, ProposeError> {
        // `started_at` is the earliest time at which the request can have arrived.
        let proposed_at = self.local.clock.boot();
        let age_ms = || self.local.clock.boot().ms_since(limits.started_at);
        // Read cluster time before the age, so that a stall between the two readings makes the
        // write look older, not newer.
        let creation_time = || Timestamp(self.local.time.now().0.saturating_sub(age_ms()));
        let Some(submit_timeout_ms) = limits.submit_timeout_ms.checked_sub(age_ms()) else {
            return Err(NotApplied::TooOld.into());
        };
        let mut pending = self.register_write();
        let mut request = Request {
            id,
            created_at: creation_time(),
            command,
            idempotency,
            sequence_id: pending.as_ref().map(|pending| pending.sequence_id),
        };
        let level_hint = self.last_level.load(Ordering::Relaxed);
        let (mut body, required_protocol) =
            codec::with_encoded(&request, Some(level_hint), |bytes, level| {
                (Bytes::copy_from_slice(bytes), level)
            });
        if required_protocol != level_hint {
            self.last_level.store(required_protocol, Ordering::Relaxed);
        }
        if body.len() > WRITE_BYTES_MAX {
            return Err(NotApplied::Overloaded("write_bytes_max").into());
        }
        let span = spans::write(&request);
        let mut is_restamped = false;
        let deadline = Deadline::after(Duration::from_millis(
            limits.total_timeout_ms.saturating_sub(age_ms()),
        ));
        let leader_deadline = Deadline::after(Duration::from_millis(
            LEADER_TIMEOUT_MS.min(submit_timeout_ms),
        ));
        let mut maybe_applied = false;
        loop {
            let attempt = self.attempt(
                body.clone(),
                required_protocol,
                request.command.rules().is_urgent,
            );
            let Ok(mut attempt) = timeout_at(deadline, attempt).await else {
                return Err(ProposeError::Unknown);
            };
            if let Some(pending) = &mut pending
                && let ProposalResult::Applied((
                    index,
                    Outcome::Rejected(Rejection::SequenceIdClosed),
                )) = attempt.result
            {
                let Some(original) = self.original_outcome(pending, index, deadline).await? else {
                    // No attempt took effect, and none can anymore, so restart the write under a
                    // new sequence ID.
                    body = self.encode_with_new_sequence_id(&mut request, Some(pending));
                    maybe_applied = false;
                    continue;
                };
                attempt.result = ProposalResult::Applied(original);
            }
            let (result, index) = match &attempt.result {
                ProposalResult::Applied((index, Outcome::Rejected(_))) => ("refused", Some(*index)),
                ProposalResult::Applied((index, _)) => ("done", Some(*index)),
                ProposalResult::NotApplied(_) => ("not done", None),
                ProposalResult::Unknown => ("unknown", None),
            };
            spans::record_attempt(span.as_ref(), result, index);
            match attempt.result {
                // The command was rejected as too old because this node's cluster time lagged
                // behind the leader's. The rejection is itself a log entry, and applying it
                // corrects the time. The write keeps its original age, because a newer write may
                // have overtaken it.
                ProposalResult::Applied((index, Outcome::Rejected(Rejection::CommandTooOld)))
                    if !is_restamped && !maybe_applied && !leader_deadline.has_passed() =>
                {
                    is_restamped = true;
                    if timeout_at(leader_deadline, self.applied.wait_for(index))
                        .await
                        .is_err()
                    {
                        return Err(NotApplied::TooOld.into());
                    }
                    request.created_at = creation_time();
                    body = self.encode_with_new_sequence_id(&mut request, pending.as_mut());
                    continue;
                }
                // Without a write sequence ID, an earlier attempt may have taken effect or may
                // still do so.
                ProposalResult::Applied((_, Outcome::Rejected(_) | Outcome::Count(0)))
                    if maybe_applied && pending.is_none() =>
                {
                    return Err(ProposeError::Unknown);
                }
                ProposalResult::Applied((index, outcome)) => {
                    let observed_at = self.local.clock.boot();
                    let elapsed_us = observed_at.us_since(proposed_at);
                    self.commit_seconds
                        .record(Duration::from_micros(elapsed_us));
                    let lease_bound_ms = self
                        .hub
                        .lease_bound_ms(observed_at)
                        .max(attempt.lease_bound_ms);
                    // Wait for this node to apply the entry. For a revocation, wait only a fraction
                    // of the lease, because the caller may still need time to collect the other
                    // nodes' acknowledgments before the last lease expires.
                    let wait_ms = if request.command.rules().is_urgent {
                        lease_bound_ms / 4
                    } else {
                        APPLY_TIMEOUT_MS
                    };
                    if self.applied.get() < index {
                        let max_wait = Duration::from_millis(wait_ms.min(APPLY_TIMEOUT_MS));
                        let _ = timeout(max_wait, self.applied.wait_for(index)).await;
                    }
                    return Ok(CommittedWrite {
                        index,
                        outcome,
                        observed_at,
                        lease_bound_ms,
                    });
                }
                ProposalResult::NotApplied(NOT_APPLIED_OVERLOADED) if !maybe_applied => {
                    return Err(NotApplied::Overloaded("writes_waiting_max").into());
                }
                ProposalResult::NotApplied(NOT_APPLIED_DISK_FULL) if !maybe_applied => {
                    return Err(NotApplied::DiskFull.into());
                }
                ProposalResult::NotApplied(NOT_APPLIED_REMOVED) if !maybe_applied => {
                    return Err(NotApplied::Removed.into());
                }
                ProposalResult::NotApplied(NOT_APPLIED_UNREADABLE) if !maybe_applied => {
                    return Err(NotApplied::MixedReleases.into());
                }
                // A new leader hears from the other members almost immediately unless they are
                // down.
                ProposalResult::NotApplied(NOT_APPLIED_UNKNOWN_PROTOCOL)
                    if !maybe_applied && leader_deadline.has_passed() =>
                {
                    return Err(NotApplied::MixedReleases.into());
                }
                ProposalResult::NotApplied(_) if !maybe_applied && leader_deadline.has_passed() => {
                    return Err(self.no_leader_error().into());
                }
                ProposalResult::NotApplied(_) => {}
                ProposalResult::Unknown => maybe_applied = true,
            }
            if deadline.has_passed() {
                return Err(if maybe_applied {
                    ProposeError::Unknown
                } else {
                    self.no_leader_error().into()
                });
            }
            self.wait_for_leader_change(Duration::from_millis(RETRY_MS))
                .await;
        }
    }

    /// Allocates a write sequence ID. Returns `None` until this node has applied `Init`.
    fn register_write(&self) -> Option<PendingWrite<'_>> {
        let is_initialized = self.local.view.read().cluster().is_some();
        is_initialized.then(|| self.local.pending_writes.register())
    }

    /// Encodes the request as a new write, with a new sequence ID if they are in use.
    fn encode_with_new_sequence_id<'a>(
        &'a self,
        request: &mut Request,
        pending: Option<&mut PendingWrite<'a>>,
    ) -> Bytes {
        if let Some(pending) = pending {
            *pending = self.local.pending_writes.register();
            request.sequence_id = Some(pending.sequence_id);
        }
        codec::encode(request).into()
    }

    /// Returns the original outcome of a write after the entry at `closed_at` found its sequence ID
    /// already closed, or `None` if no entry decided the write.
    async fn original_outcome(
        &self,
        write: &PendingWrite<'_>,
        closed_at: LogIndex,
        deadline: Deadline,
    ) -> Result<Option<(LogIndex, Outcome)>, ProposeError> {
        let is_complete = write.status() != WriteStatus::Undecided
            || timeout_at(deadline, self.applied.wait_for(closed_at))
                .await
                .is_ok();
        match write.status() {
            WriteStatus::Decided(index, outcome) => Ok(Some((index, outcome))),
            WriteStatus::Undecided if is_complete => Ok(None),
            WriteStatus::Undecided | WriteStatus::Unknown => Err(ProposeError::Unknown),
        }
    }

    fn no_leader_error(&self) -> NotApplied {
        if self.local.members().is_empty() {
            NotApplied::NotFormed
        } else {
            NotApplied::NoLeader
        }
    }

    /// Commits a no-op entry to propagate the leader's time to all nodes.
    pub(crate) async fn propagate_time(&self) -> Result<(), ProposeError> {
        self.propose(
            random::command_id(),
            Command::DeleteExpired(DeleteExpired { max: 0 }),
        )
        .await
        .map(|_| ())
    }

    async fn attempt(&self, body: Bytes, required_protocol: u32, is_urgent: bool) -> AttemptResult {
        if level_gate::is_closed(&self.local.view.read()) && !level_gate::lets_through(&body) {
            return ProposalResult::NotApplied(NOT_APPLIED_NO_LEADER).into();
        }
        let queue = match self.local.leader() {
            None => return ProposalResult::NotApplied(NOT_APPLIED_NO_LEADER).into(),
            Some(leader) if leader == self.local.node_id() => &self.queues.propose,
            // A leader running an earlier release rejects the whole batch if it cannot decode one
            // of the commands.
            Some(leader)
                if required_protocol > OLDEST_PROTOCOL
                    && self
                        .local
                        .known_peers
                        .has_protocol_below(leader, required_protocol) =>
            {
                return ProposalResult::NotApplied(NOT_APPLIED_UNREADABLE).into();
            }
            Some(_) => &self.queues.forward,
        };
        let Some(result) = queue.push(body, &|body| self.may_use_reserve(body)) else {
            return ProposalResult::NotApplied(NOT_APPLIED_OVERLOADED).into();
        };
        if is_urgent {
            queue.flush();
        }
        result.await
    }

    fn may_use_reserve(&self, body: &[u8]) -> bool {
        let now = self.local.time.now();
        codec::decode::<Request>(body).is_ok_and(|request| {
            self.local
                .view
                .read()
                .may_use_reserve(&request.command, now)
        })
    }

    /// Waits for a leader change, or until `max_wait` has elapsed.
    async fn wait_for_leader_change(&self, max_wait: Duration) {
        let Some(raft) = self.local.raft() else {
            return sleep(max_wait).await;
        };
        let mut metrics = raft.server_metrics();
        let previous = metrics.borrow_watched().current_leader;
        let changed = async {
            while metrics.borrow_watched().current_leader == previous {
                if metrics.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        let _ = timeout(max_wait, changed).await;
    }

    /// Proposes requests forwarded by another node. `protocol` is the newest peer protocol version
    /// that the sender supports.
    pub(crate) async fn propose_forwarded(
        &self,
        requests: Vec<Bytes>,
        protocol: u32,
    ) -> PeerResponse {
        // A request that this release cannot decode could never be applied, even after a restart,
        // so it must not enter the log.
        if protocol > PROTOCOL
            && requests
                .iter()
                .any(|request| codec::decode::<Request>(request).is_err())
        {
            return PeerResponse::Propose(ProposeResponse {
                results: vec![ProposalResult::NotApplied(NOT_APPLIED_UNREADABLE); requests.len()],
                lease_bound_ms: 0,
            });
        }
        let results = self.propose_locally(requests).await;
        let lease_bound_ms = self.hub.lease_bound_ms(self.local.clock.boot());
        PeerResponse::Propose(ProposeResponse {
            results,
            lease_bound_ms,
        })
    }

    /// Proposes the requests locally and returns their results in the same order. A result is
    /// reported as unknown if it takes longer than the forwarding node waits.
    async fn propose_locally(&self, requests: Vec<Bytes>) -> Vec<ProposalResult> {
        let queued: Vec<_> = requests
            .into_iter()
            .map(|body| {
                self.queues
                    .propose
                    .push(body, &|body| self.may_use_reserve(body))
            })
            .collect();
        // The sender has already batched these writes, and they may include revocations.
        self.queues.propose.flush();
        let deadline = Deadline::after(Duration::from_millis(FORWARD_TIMEOUT_MS));
        let mut results = Vec::with_capacity(queued.len());
        for write in queued {
            results.push(match write {
                Some(result) => timeout_at(deadline, result)
                    .await
                    .map_or(ProposalResult::Unknown, |attempt| attempt.result),
                None => ProposalResult::NotApplied(NOT_APPLIED_OVERLOADED),
            });
        }
        results
    }
}
