//! The write path. A write is proposed to openraft if this node is the leader, and forwarded to the
//! leader otherwise. It is retried under the same write sequence ID until its outcome is known or
//! its deadline passes (G7).

pub(crate) mod lease_renewal;
mod write_lease;
pub(crate) mod write_queues;

use crate::feed::Hub;
use crate::propose::{Done, NotDone, ProposeError, WriteDeadline};
use crate::raft::engine::open_writes::{OpenWrite, SeenOutcome};
use crate::raft::engine::state_machine::AppliedIndex;
use crate::raft::peers::calls::Calls;
use crate::raft::peers::local::Local;
use crate::raft::peers::wire::{
    Answered, NOT_DONE_DISK_FULL, NOT_DONE_NO_LEADER, NOT_DONE_OVERLOADED, NOT_DONE_REMOVED,
    NOT_DONE_UNHEARD, NOT_DONE_UNREADABLE, OLDEST_PROTOCOL, PROTOCOL, ProposalResult, Proposed,
};
use crate::spans;
use bytes::Bytes;
use curfew_model::codec;
use curfew_model::command::{Command, DeleteExpired, Outcome, Refusal, Request};
use curfew_model::domain::{CommandId, Idempotency, LogIndex, Timestamp};
use curfew_platform::clock::wait::{Deadline, sleep, timeout, timeout_at};
use curfew_platform::random;
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;
use write_queues::{EndedWrite, FORWARD_TIMEOUT_MS, WriteQueues};

/// The maximum size of an encoded request, in bytes. It must fit in a peer message.
const WRITE_BYTES_MAX: usize = 8 << 20;
/// How long a write waits for a leader before it fails as definitely not applied.
const LEADER_TIMEOUT_MS: u64 = 3_000;
/// The delay before a retry. A leader change triggers the retry earlier.
const RETRY_MS: u64 = 20;
/// How long a committed write waits for this node to apply it.
const VISIBLE_WAIT_MS: u64 = 2_000;

/// Proposes writes to the replicated state.
pub(crate) struct Writes {
    local: Arc<Local>,
    hub: Hub,
    applied: AppliedIndex,
    queues: WriteQueues,
}

impl Writes {
    /// Creates the write path and starts the tasks that drain its queues.
    pub(crate) fn start(
        local: Arc<Local>,
        calls: Arc<Calls>,
        hub: Hub,
        applied: AppliedIndex,
    ) -> Self {
        let queues = WriteQueues::start(&local, calls);
        Self {
            local,
            hub,
            applied,
            queues,
        }
    }

    /// Proposes a command and waits for its result.
    pub(crate) async fn propose(
        &self,
        id: CommandId,
        command: Command,
    ) -> Result<Done, ProposeError> {
        let deadline = WriteDeadline::usual(self.local.clock.boot());
        self.propose_until(deadline, id, command, None).await
    }

    /// Like [`Self::propose`], with a deadline and an optional idempotency key.
    pub(crate) async fn propose_until(
        &self,
        limits: WriteDeadline,
        id: CommandId,
        command: Command,
        idempotency: Option<Idempotency>,
    ) -> Result<Done, ProposeError> {
        let age_ms = || self.local.clock.boot().ms_since(limits.since);
        // Read cluster time before the age, so that a stall between the two readings makes the
        // write look older, not newer.
        let drawn_at = || Timestamp(self.local.time.now().0.saturating_sub(age_ms()));
        let Some(begin_ms) = limits.begin_ms.checked_sub(age_ms()) else {
            return Err(NotDone::TooOld.into());
        };
        let mut open = self.open_write();
        let mut request = Request {
            id,
            drawn_at: drawn_at(),
            command,
            idempotency,
            sequence_id: open.as_ref().map(|open| open.sequence_id),
        };
        let likely_level = request.sequence_id.map(|_| codec::SEQUENCE_IDS_LEVEL);
        let (mut body, needed_protocol) =
            codec::with_encoded(&request, likely_level, |bytes, level| {
                (Bytes::copy_from_slice(bytes), level)
            });
        if body.len() > WRITE_BYTES_MAX {
            return Err(NotDone::Overloaded("write_bytes_max").into());
        }
        let span = spans::write(&request);
        let mut redrawn = false;
        let deadline = Deadline::after(Duration::from_millis(
            limits.end_ms.saturating_sub(age_ms()),
        ));
        let time_limit = Deadline::after(Duration::from_millis(LEADER_TIMEOUT_MS.min(begin_ms)));
        let mut perhaps_done = false;
        loop {
            let attempt = self.attempt(body.clone(), needed_protocol, revokes(&request.command));
            let Ok(mut ended) = timeout_at(deadline, attempt).await else {
                return Err(ProposeError::Unknown);
            };
            if let Some(open) = &mut open
                && let ProposalResult::Done((
                    index,
                    Outcome::Refused(Refusal::SequenceIdClosed(())),
                )) = ended.ending
            {
                let Some(first) = self.first_outcome(open, index, deadline).await? else {
                    // No attempt took effect, and none can anymore, so restart the write under a
                    // new sequence ID.
                    (body, perhaps_done) =
                        (self.with_new_sequence_id(&mut request, Some(open)), false);
                    continue;
                };
                ended.ending = ProposalResult::Done(first);
            }
            let (result, index) = match &ended.ending {
                ProposalResult::Done((index, Outcome::Refused(_))) => ("refused", Some(*index)),
                ProposalResult::Done((index, _)) => ("done", Some(*index)),
                ProposalResult::NotDone(_) => ("not done", None),
                ProposalResult::Unknown(()) => ("unknown", None),
            };
            spans::attempt_ended(span.as_ref(), result, index);
            match ended.ending {
                // The command was rejected as too old because this node's cluster time lagged
                // behind the leader's. The rejection is itself a log entry, and applying it
                // corrects the time. The write keeps its original age, because a newer write may
                // have overtaken it.
                ProposalResult::Done((index, Outcome::Refused(Refusal::CommandTooOld(()))))
                    if !redrawn && !perhaps_done && !time_limit.has_passed() =>
                {
                    redrawn = true;
                    if timeout_at(time_limit, self.applied.at_least(index))
                        .await
                        .is_err()
                    {
                        return Err(NotDone::TooOld.into());
                    }
                    request.drawn_at = drawn_at();
                    body = self.with_new_sequence_id(&mut request, open.as_mut());
                    continue;
                }
                // Without a write sequence ID, an earlier attempt may have taken effect or may
                // still do so.
                ProposalResult::Done((_, Outcome::Refused(_) | Outcome::Count(0)))
                    if perhaps_done && open.is_none() =>
                {
                    return Err(ProposeError::Unknown);
                }
                ProposalResult::Done((index, outcome)) => {
                    let known = self.local.clock.boot();
                    let lease_bound_ms = self.hub.lease_bound_ms(known).max(ended.lease_bound_ms);
                    // Wait for this node to apply the entry. For a revocation, wait only a fraction
                    // of the lease, because the caller may still need time to collect the other
                    // nodes' acknowledgments before the last lease expires.
                    let at_most = if revokes(&request.command) {
                        lease_bound_ms / 4
                    } else {
                        VISIBLE_WAIT_MS
                    };
                    if self.applied.get() < index {
                        let at_most = Duration::from_millis(at_most.min(VISIBLE_WAIT_MS));
                        let _ = timeout(at_most, self.applied.at_least(index)).await;
                    }
                    return Ok(Done {
                        index,
                        outcome,
                        known,
                        lease_bound_ms,
                    });
                }
                ProposalResult::NotDone(NOT_DONE_OVERLOADED) if !perhaps_done => {
                    return Err(NotDone::Overloaded("writes_waiting_max").into());
                }
                ProposalResult::NotDone(NOT_DONE_DISK_FULL) if !perhaps_done => {
                    return Err(NotDone::DiskFull.into());
                }
                ProposalResult::NotDone(NOT_DONE_REMOVED) if !perhaps_done => {
                    return Err(NotDone::Removed.into());
                }
                ProposalResult::NotDone(NOT_DONE_UNREADABLE) if !perhaps_done => {
                    return Err(NotDone::MixedReleases.into());
                }
                // A new leader hears from the other members almost immediately unless they are
                // down.
                ProposalResult::NotDone(NOT_DONE_UNHEARD)
                    if !perhaps_done && time_limit.has_passed() =>
                {
                    return Err(NotDone::MixedReleases.into());
                }
                ProposalResult::NotDone(_) if !perhaps_done && time_limit.has_passed() => {
                    return Err(self.why_no_leader().into());
                }
                ProposalResult::NotDone(_) => {}
                ProposalResult::Unknown(()) => perhaps_done = true,
            }
            if deadline.has_passed() {
                return Err(if perhaps_done {
                    ProposeError::Unknown
                } else {
                    self.why_no_leader().into()
                });
            }
            self.leader_change(Duration::from_millis(RETRY_MS)).await;
        }
    }

    /// Allocates a write sequence ID. Returns `None` until every member supports them.
    fn open_write(&self) -> Option<OpenWrite<'_>> {
        let has_sequence_ids = self.local.view.read().has_level(codec::SEQUENCE_IDS_LEVEL);
        has_sequence_ids.then(|| self.local.open_writes.open())
    }

    /// Encodes the request as a new write, with a new sequence ID if they are in use.
    fn with_new_sequence_id<'a>(
        &'a self,
        request: &mut Request,
        open: Option<&mut OpenWrite<'a>>,
    ) -> Bytes {
        if let Some(open) = open {
            *open = self.local.open_writes.open();
            request.sequence_id = Some(open.sequence_id);
        }
        codec::encode(request).into()
    }

    /// Returns the original outcome of a write after the entry at `closed_at` found its sequence ID
    /// already closed, or `None` if no entry decided the write.
    async fn first_outcome(
        &self,
        write: &OpenWrite<'_>,
        closed_at: LogIndex,
        deadline: Deadline,
    ) -> Result<Option<(LogIndex, Outcome)>, ProposeError> {
        let is_complete = write.seen() != SeenOutcome::Undecided
            || timeout_at(deadline, self.applied.at_least(closed_at))
                .await
                .is_ok();
        match write.seen() {
            SeenOutcome::Decided(index, outcome) => Ok(Some((index, outcome))),
            SeenOutcome::Undecided if is_complete => Ok(None),
            SeenOutcome::Undecided | SeenOutcome::Skipped => Err(ProposeError::Unknown),
        }
    }

    fn why_no_leader(&self) -> NotDone {
        if self.local.members().is_empty() {
            NotDone::NotFormed
        } else {
            NotDone::NoLeader
        }
    }

    /// Commits a no-op entry to propagate the leader's time to all nodes.
    pub(crate) async fn carry_time(&self) -> Result<(), ProposeError> {
        self.propose(
            random::command_id(),
            Command::DeleteExpired(DeleteExpired { max: 0 }),
        )
        .await
        .map(|_| ())
    }

    async fn attempt(&self, body: Bytes, needed_protocol: u32, is_urgent: bool) -> EndedWrite {
        let queue = match self.local.leader() {
            None => return ProposalResult::NotDone(NOT_DONE_NO_LEADER).into(),
            Some(leader) if leader == self.local.node_id() => &self.queues.here,
            // A leader running an earlier release rejects the whole batch if it cannot decode one
            // of the commands.
            Some(leader)
                if needed_protocol > OLDEST_PROTOCOL
                    && self
                        .local
                        .known_peers
                        .speaks_less_than(leader, needed_protocol) =>
            {
                return ProposalResult::NotDone(NOT_DONE_UNREADABLE).into();
            }
            Some(_) => &self.queues.forward,
        };
        let Some(ending) = queue.push(body) else {
            return ProposalResult::NotDone(NOT_DONE_OVERLOADED).into();
        };
        if is_urgent {
            queue.hurry();
        }
        ending.await
    }

    /// Waits for a leader change, or until `max_wait` has elapsed.
    async fn leader_change(&self, at_most: Duration) {
        let Some(raft) = self.local.raft() else {
            return sleep(at_most).await;
        };
        let mut metrics = raft.server_metrics();
        let before = metrics.borrow_watched().current_leader;
        let changed = async {
            while metrics.borrow_watched().current_leader == before {
                if metrics.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        let _ = timeout(at_most, changed).await;
    }

    /// Proposes requests forwarded by another node. `protocol` is the newest peer protocol version
    /// that the sender supports.
    pub(crate) async fn propose_forwarded(&self, requests: Vec<Bytes>, protocol: u32) -> Answered {
        // A request that this release cannot decode could never be applied, even after a restart,
        // so it must not enter the log.
        if protocol > PROTOCOL
            && requests
                .iter()
                .any(|request| codec::decode::<Request>(request).is_err())
        {
            return Answered::Propose(Proposed {
                endings: vec![ProposalResult::NotDone(NOT_DONE_UNREADABLE); requests.len()],
                lease_bound_ms: 0,
            });
        }
        let endings = self.propose_here(requests).await;
        let lease_bound_ms = self.hub.lease_bound_ms(self.local.clock.boot());
        Answered::Propose(Proposed {
            endings,
            lease_bound_ms,
        })
    }

    /// Proposes the requests locally and returns their results in the same order. A result is
    /// reported as unknown if it takes longer than the forwarding node waits.
    async fn propose_here(&self, requests: Vec<Bytes>) -> Vec<ProposalResult> {
        let waiting: Vec<_> = requests
            .into_iter()
            .map(|body| self.queues.here.push(body))
            .collect();
        // The sender has already batched these writes, and they may include revocations.
        self.queues.here.hurry();
        let deadline = Deadline::after(Duration::from_millis(FORWARD_TIMEOUT_MS));
        let mut endings = Vec::with_capacity(waiting.len());
        for one in waiting {
            endings.push(match one {
                Some(ending) => timeout_at(deadline, ending)
                    .await
                    .map_or(ProposalResult::Unknown(()), |ended| ended.ending),
                None => ProposalResult::NotDone(NOT_DONE_OVERLOADED),
            });
        }
        endings
    }
}

fn revokes(command: &Command) -> bool {
    matches!(command, Command::Revoke(_) | Command::WithdrawSigningKey(_))
}
