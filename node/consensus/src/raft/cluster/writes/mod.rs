//! Proposes writes: to openraft if this node leads, else to the leader. Repeats the attempt under
//! the same ticket until the result is certain or the time is up (G7).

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
use curfew_model::domain::{CommandId, Idempotency, LogIndex, Moment};
use curfew_platform::clock::wait::{Deadline, sleep, timeout, timeout_at};
use curfew_platform::dice;
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;
use write_queues::{EndedWrite, FORWARD_TIMEOUT_MS, WriteQueues};

/// The longest encoded request, bytes. A message between nodes must have room for it.
const WRITE_BYTES_MAX: usize = 8 << 20;
/// How long a write waits for a leader before it fails as certainly not done, milliseconds.
const LEADER_PATIENCE_MS: u64 = 3_000;
/// How long to wait before the next attempt, unless the leader changes earlier, milliseconds.
const RETRY_MS: u64 = 20;
/// How long a committed write waits until this node has applied it, milliseconds.
const VISIBLE_WAIT_MS: u64 = 2_000;

/// Writes to the replicated state.
pub(crate) struct Writes {
    local: Arc<Local>,
    hub: Hub,
    applied: AppliedIndex,
    queues: WriteQueues,
}

impl Writes {
    /// Also starts the tasks that empty the queues.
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
        // The time first: a stall between the two readings then makes the write older.
        let drawn_at = || Moment(self.local.time.now().0.saturating_sub(age_ms()));
        let Some(begin_ms) = limits.begin_ms.checked_sub(age_ms()) else {
            return Err(NotDone::TooOld.into());
        };
        let mut open = self.open_write();
        let mut request = Request {
            id,
            drawn_at: drawn_at(),
            command,
            idempotency,
            ticket: open.as_ref().map(|open| open.ticket),
        };
        let likely_level = request.ticket.map(|_| codec::TICKETS_LEVEL);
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
        let patience = Deadline::after(Duration::from_millis(LEADER_PATIENCE_MS.min(begin_ms)));
        let mut perhaps_done = false;
        loop {
            let attempt = self.attempt(body.clone(), needed_protocol, revokes(&request.command));
            let Ok(mut ended) = timeout_at(deadline, attempt).await else {
                return Err(ProposeError::Unknown);
            };
            if let Some(open) = &mut open
                && let ProposalResult::Done((index, Outcome::Refused(Refusal::TicketClosed(())))) =
                    ended.ending
            {
                let Some(first) = self.first_outcome(open, index, deadline).await? else {
                    // No attempt was decided, and none can be. So the write begins again.
                    (body, perhaps_done) = (self.with_new_ticket(&mut request, Some(open)), false);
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
                // The command was too old because this node's cluster time was behind the leader's.
                // The refusal is itself an entry, and applying it corrects the time. The write keeps its
                // age, because a newer one may have overtaken it.
                ProposalResult::Done((index, Outcome::Refused(Refusal::CommandTooOld(()))))
                    if !redrawn && !perhaps_done && !patience.has_passed() =>
                {
                    redrawn = true;
                    if timeout_at(patience, self.applied.at_least(index))
                        .await
                        .is_err()
                    {
                        return Err(NotDone::TooOld.into());
                    }
                    request.drawn_at = drawn_at();
                    body = self.with_new_ticket(&mut request, open.as_mut());
                    continue;
                }
                // Without a ticket, an earlier attempt may have had an effect, or may still have one.
                ProposalResult::Done((_, Outcome::Refused(_) | Outcome::Count(0)))
                    if perhaps_done && open.is_none() =>
                {
                    return Err(ProposeError::Unknown);
                }
                ProposalResult::Done((index, outcome)) => {
                    let known = self.local.clock.boot();
                    let lease_bound_ms = self.hub.lease_bound_ms(known).max(ended.lease_bound_ms);
                    // A revocation may have to be confirmed next. So wait only for a part of the
                    // lease: even a node that is behind must ask the others before the last lease
                    // expires.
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
                // A new leader hears the other members within moments, unless they are down.
                ProposalResult::NotDone(NOT_DONE_UNHEARD)
                    if !perhaps_done && patience.has_passed() =>
                {
                    return Err(NotDone::MixedReleases.into());
                }
                ProposalResult::NotDone(_) if !perhaps_done && patience.has_passed() => {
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

    /// Returns `None` as long as a member cannot read tickets.
    fn open_write(&self) -> Option<OpenWrite<'_>> {
        let has_tickets = self.local.view.read().has_level(codec::TICKETS_LEVEL);
        has_tickets.then(|| self.local.open_writes.open())
    }

    /// Encodes the request as a new write.
    fn with_new_ticket<'a>(
        &'a self,
        request: &mut Request,
        open: Option<&mut OpenWrite<'a>>,
    ) -> Bytes {
        if let Some(open) = open {
            *open = self.local.open_writes.open();
            request.ticket = Some(open.ticket);
        }
        codec::encode(request).into()
    }

    /// The outcome of a write whose ticket the entry at `closed_at` has found closed. `None` if no entry
    /// has decided the write.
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

    /// Commits an entry, so that the leader's time reaches all nodes. The command in the entry
    /// deletes nothing.
    pub(crate) async fn carry_time(&self) -> Result<(), ProposeError> {
        self.propose(
            dice::command_id(),
            Command::DeleteExpired(DeleteExpired { max: 0 }),
        )
        .await
        .map(|_| ())
    }

    async fn attempt(&self, body: Bytes, needed_protocol: u32, is_urgent: bool) -> EndedWrite {
        let queue = match self.local.leader() {
            None => return ProposalResult::NotDone(NOT_DONE_NO_LEADER).into(),
            Some(leader) if leader == self.local.node_id() => &self.queues.here,
            // If a leader of an earlier release cannot read one command, it refuses the whole
            // batch.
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

    /// Waits until the known leader has changed, but at most `at_most`.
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

    /// Proposes requests that another node has forwarded. `protocol` is the newest peer protocol of
    /// the other node.
    pub(crate) async fn propose_forwarded(&self, requests: Vec<Bytes>, protocol: u32) -> Answered {
        // A request that this release cannot read could not be applied either, not even after a
        // restart.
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

    /// Returns the results in the same order. A result is unknown if it takes longer than the other
    /// node waits.
    async fn propose_here(&self, requests: Vec<Bytes>) -> Vec<ProposalResult> {
        let waiting: Vec<_> = requests
            .into_iter()
            .map(|body| self.queues.here.push(body))
            .collect();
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
