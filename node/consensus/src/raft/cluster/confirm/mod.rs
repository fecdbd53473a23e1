//! Confirmed revocation (G4): waits until no node and no tracked verifier can accept the revoked
//! sessions.
//!
//! There are two paths. The early path counts acknowledgments. It completes when every member has
//! applied the revocation, and every verifier that follows a member, or recently followed one, has
//! either acknowledged it or no longer holds a valid lease.
//!
//! The timer path waits until every lease from before the commit has expired, measured on this
//! node's boot clock from when this node learned of the commit. It needs no response from any node,
//! and is the fallback whenever the early path is inconclusive.

pub(crate) mod confirm_report;

use super::followers::FollowerCounts;
use crate::feed::{Hub, Report, lease_ms};
use crate::propose::Done;
use crate::raft::engine::member_history::MemberHistory;
use crate::raft::engine::state_machine::AppliedIndex;
use crate::raft::peers::calls::Calls;
use crate::raft::peers::local::Local;
use crate::raft::peers::wire::{Answered, AskConfirm, Followers, PeerRequest};
use confirm_report::{NodeConfirmed, NodeReply, UnboundedVerifiers, decode_report, encode_report};
use curfew_model::domain::{LogIndex, NodeId};
use curfew_platform::clock::BootTime;
use curfew_platform::clock::wait::{sleep, timeout};
use curfew_telemetry::names;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::task::JoinSet;

/// The maximum number of concurrent confirmations on a node. Additional ones are queued.
pub const CONFIRMS_MAX: usize = 256;
/// How long to wait for a permit before rejecting the request without revoking anything. A
/// confirmation normally takes only a few milliseconds.
const PLACE_WAIT_MAX: Duration = Duration::from_secs(1);
/// How many confirmations from other nodes may wait on a node. Beyond this limit, the caller
/// immediately gets the current status and asks again.
///
/// One node's confirmations can use half of the in-flight requests of its connection to a peer. The
/// other half stays available for requests such as the read index, which keeps the node fresh.
const CONFIRM_WAITS_MAX: usize = 3 * CONFIRMS_MAX;
/// Caps the age that a peer can claim for a confirmation. This exceeds the longest possible lease.
const ASKED_MAX_MS: u64 = 120_000;
/// Members report this long before the deadline so that the report arrives in time.
const REPORT_BEFORE_MS: u64 = 100;
/// The interval between a member's reports. If the member fails, its last report is at most this
/// old.
const REPORT_EVERY_MS: u64 = 500;
/// The report interval while a caller is watching the confirmation's progress.
const REPORT_TO_WATCHER_EVERY_MS: u64 = 100;
const ASK_AGAIN_MS: u64 = 50;
/// The timeout for querying a member's legacy verifier count.
const COUNT_TIMEOUT_MS: u64 = 500;
const REPORTS_MAX: usize = 64;

/// A permit to run one of at most [`CONFIRMS_MAX`] confirmations. Acquire it before proposing the
/// write, or an applied write could be reported as rejected.
pub struct ConfirmPlace(OwnedSemaphorePermit);

/// A committed write to confirm.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Confirmable {
    pub(crate) index: LogIndex,
    /// When this node learned that the write was committed.
    pub(crate) known: BootTime,
    /// The largest `max_staleness` that an outstanding lease may rely on.
    pub(crate) lease_bound_ms: u64,
}

impl Confirmable {
    #[must_use]
    pub fn from_done(done: &Done) -> Self {
        Self {
            index: done.index,
            known: done.known,
            lease_bound_ms: done.lease_bound_ms,
        }
    }
}

/// The result of a confirmation. Only verifiers that accept JWTs while stale can still accept the
/// revoked sessions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Confirmed {
    /// True if every lease was accounted for, or false if the confirmation had to wait for the
    /// leases to expire.
    pub early: bool,
    /// The participating nodes, sorted by ID.
    pub nodes: Vec<NodeConfirmed>,
    /// True if `nodes` may be missing removed members, because this node recently started or
    /// installed a snapshot.
    pub leavers_unknown: bool,
    pub unbounded_verifiers: UnboundedVerifiers,
}

/// A member's ID and report. The report is `None` if the member has not applied the index.
type MemberReport = (NodeId, Option<Report>);

/// The reports received so far. Members that have not reported are
/// [`NodeConfirmStatus::Unresponsive`].
pub type Reports = BTreeMap<NodeId, NodeConfirmed>;

fn note_report(all: &mut Reports, (node_id, report): MemberReport, now: BootTime) {
    let node = match report {
        Some(report) => NodeConfirmed {
            node_id,
            reply: NodeReply::Applied,
            applied_at: all
                .get(&node_id)
                .and_then(|node| node.applied_at)
                .or(Some(now)),
            refused_at: report.complete.then_some(now),
            verifiers: Some(report),
        },
        None => NodeConfirmed::unconfirmed(node_id, NodeReply::Behind, None),
    };
    all.insert(node_id, node);
}

/// Runs this node's confirmations and responds to those of other nodes.
pub(crate) struct Confirmations {
    local: Arc<Local>,
    calls: Arc<Calls>,
    hub: Hub,
    applied: AppliedIndex,
    followers: Arc<FollowerCounts>,
    /// Current and former members, according to the applied log.
    member_history: Arc<Mutex<MemberHistory>>,
    /// Limits the confirmations that this node runs.
    places: Arc<Semaphore>,
    /// Limits the requests from other nodes that can wait on this node.
    wait_places: Semaphore,
}

impl Confirmations {
    pub(crate) fn new(
        local: Arc<Local>,
        calls: Arc<Calls>,
        hub: Hub,
        applied: AppliedIndex,
        followers: Arc<FollowerCounts>,
        member_history: Arc<Mutex<MemberHistory>>,
    ) -> Self {
        let (places, wait_places) = (
            Arc::new(Semaphore::new(CONFIRMS_MAX)),
            Semaphore::new(CONFIRM_WAITS_MAX),
        );
        Self {
            local,
            calls,
            hub,
            applied,
            followers,
            member_history,
            places,
            wait_places,
        }
    }

    pub(crate) fn under_way(&self) -> u64 {
        CONFIRMS_MAX.saturating_sub(self.places.available_permits()) as u64
    }

    /// Prepares to confirm an earlier write. The lease timer starts now.
    pub(crate) fn confirmable(&self, index: LogIndex) -> Confirmable {
        let known = self.local.clock.boot();
        Confirmable {
            index,
            known,
            lease_bound_ms: self.hub.lease_bound_ms(known),
        }
    }

    /// Acquires a confirmation permit, or returns `None` on timeout.
    pub(crate) async fn place(&self) -> Option<ConfirmPlace> {
        timeout(PLACE_WAIT_MAX, self.places.clone().acquire_owned())
            .await
            .ok()?
            .ok()
            .map(ConfirmPlace)
    }

    fn member_history(&self) -> MutexGuard<'_, MemberHistory> {
        self.member_history
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a confirmation, publishing each member's report to `progress` as it arrives.
    pub(crate) async fn confirm(
        self: &Arc<Self>,
        what: Confirmable,
        place: ConfirmPlace,
        received: watch::Sender<Reports>,
    ) -> Confirmed {
        let _place = place.0;
        let until = what.known.plus_ms(lease_ms(what.lease_bound_ms));
        let clock = &self.local.clock;
        let (sender, mut reports) = mpsc::channel(REPORTS_MAX);
        let report_every_ms = if received.receiver_count() > 0 {
            REPORT_TO_WATCHER_EVERY_MS
        } else {
            REPORT_EVERY_MS
        };
        let mut asking = JoinSet::new();
        let mut ask = |id: NodeId| {
            let (confirmations, sender) = (self.clone(), sender.clone());
            asking.spawn(async move {
                confirmations
                    .ask_to_confirm(id, what.index, until, report_every_ms, sender)
                    .await
            });
        };
        // Poll all members immediately, because they may have applied the entry before this node.
        let asked = self.member_history().members().clone();
        asked.iter().copied().for_each(&mut ask);
        let silent = |id| (id, NodeConfirmed::unconfirmed(id, NodeReply::Silent, None));
        received.send_replace(asked.iter().copied().map(silent).collect());
        self.collect_until_applied(&mut reports, &received, what.index, until)
            .await;
        // Read the membership again after applying the revocation. Any node that joins later will
        // already have it.
        let (members, left, leavers_unknown) = {
            let (member_history, now) = (self.member_history(), clock.boot());
            (
                member_history.members().clone(),
                member_history.left(now, what.lease_bound_ms),
                member_history.unknown(now, what.lease_bound_ms),
            )
        };
        members.difference(&asked).copied().for_each(ask);
        let early = self
            .collect_until_complete(
                &members.iter().copied().collect::<Vec<_>>(),
                &mut reports,
                &received,
                what,
                until,
            )
            .await;
        metrics::counter!(names::REVOCATION_CONFIRMS_TOTAL, "path" => if early { "early" } else { "timer" }).increment(1);
        let mut received = received.borrow().clone();
        let not_reported =
            |id, reply| NodeConfirmed::unconfirmed(id, reply, self.last_known(id, what));
        let of_member = |id: NodeId| match received.remove(&id) {
            Some(report) if report.reply == NodeReply::Applied => report,
            Some(report) => not_reported(id, report.reply),
            None => not_reported(id, NodeReply::Silent),
        };
        let left = left
            .into_iter()
            .map(|node_id| not_reported(node_id, NodeReply::Left));
        let mut nodes: Vec<NodeConfirmed> =
            members.into_iter().map(of_member).chain(left).collect();
        nodes.sort_unstable_by_key(|node| node.node_id);
        let unbounded_verifiers = self.unbounded_verifiers(&nodes, what.index);
        Confirmed {
            early,
            nodes,
            leavers_unknown,
            unbounded_verifiers,
        }
    }

    /// Estimates a report from a node's last known verifier counts, assuming that no verifier has
    /// acknowledged.
    fn last_known(&self, node_id: NodeId, what: Confirmable) -> Option<Report> {
        let own = node_id == self.local.node_id();
        let counts = if own {
            Some(self.followers.own())
        } else {
            self.followers
                .last_counts()
                .estimate(node_id, what.known, what.lease_bound_ms)
        };
        counts.map(|Followers { bounded, accepting }| Report {
            waiting: bounded,
            unbounded: accepting,
            ..Report::default()
        })
    }

    /// Lists the unbounded verifiers that the reports may have missed. Once this node has applied
    /// the revocation, its state contains every relevant API key. Otherwise, the result marks the
    /// keys as unknown.
    fn unbounded_verifiers(&self, nodes: &[NodeConfirmed], index: LogIndex) -> UnboundedVerifiers {
        let state = self.local.view.read();
        let behind = (state.last_applied() < index).then(|| self.local.node_id());
        UnboundedVerifiers::collect(nodes, state.accepting(), behind)
    }

    /// Collects reports until this node has applied `index` or the deadline passes.
    async fn collect_until_applied(
        &self,
        reports: &mut mpsc::Receiver<MemberReport>,
        received: &watch::Sender<Reports>,
        index: LogIndex,
        until: BootTime,
    ) {
        let mut applied = std::pin::pin!(self.applied_by(index, until));
        loop {
            tokio::select! {
                _ = &mut applied => return,
                Some(report) = reports.recv() => {
                    received.send_modify(|all| note_report(all, report, self.local.clock.boot()));
                }
            }
        }
    }

    /// Collects reports until every member reports completion. Returns `false` if the deadline
    /// passes first.
    async fn collect_until_complete(
        &self,
        members: &[NodeId],
        reports: &mut mpsc::Receiver<MemberReport>,
        received: &watch::Sender<Reports>,
        what: Confirmable,
        until: BootTime,
    ) -> bool {
        let clock = &self.local.clock;
        loop {
            let now = clock.boot();
            let complete = {
                let received = received.borrow();
                let complete = |id: &NodeId| {
                    received
                        .get(id)
                        .and_then(|node| node.verifiers.as_ref())
                        .is_some_and(|report| report.complete)
                };
                !members.is_empty()
                    && self.applied.get() >= what.index
                    && members.iter().all(complete)
            };
            let in_doubt = self.member_history().settled_at(now, what.lease_bound_ms);
            if complete && in_doubt.is_none() {
                return true;
            }
            if now >= until {
                return false;
            }
            let wake_at = if complete {
                in_doubt.unwrap_or(until).min(until)
            } else {
                until
            };
            let next = async {
                match reports.recv().await {
                    Some(report) => report,
                    None => std::future::pending().await,
                }
            };
            // The loop reads the clock again instead of trusting the timeout's duration.
            if let Ok(report) = timeout(time_until_past(now, wake_at), next).await {
                received.send_modify(|all| note_report(all, report, clock.boot()));
            }
        }
    }

    /// Polls a member until it reports completion or the deadline passes. Sends each report to
    /// `sender`.
    async fn ask_to_confirm(
        &self,
        id: NodeId,
        index: LogIndex,
        until: BootTime,
        report_every_ms: u64,
        sender: mpsc::Sender<MemberReport>,
    ) {
        let first = self.local.clock.boot();
        loop {
            let now = self.local.clock.boot();
            let left_ms = until.ms_since(now);
            let wait_ms = left_ms
                .saturating_sub(REPORT_BEFORE_MS.min(left_ms / 10))
                .min(report_every_ms);
            let report = if id == self.local.node_id() {
                Some(self.report(index, first, now.plus_ms(wait_ms)).await)
            } else {
                let ask = AskConfirm {
                    index,
                    wait_ms,
                    asked_ms_ago: now.ms_since(first),
                };
                match self
                    .calls
                    .ask(id, PeerRequest::Confirm(ask), left_ms.max(1))
                    .await
                {
                    Ok(Answered::Confirm(response)) => Some(response.map(decode_report)),
                    _ => None,
                }
            };
            if let Some(report) = report {
                let complete = report.as_ref().is_some_and(|report| report.complete);
                if sender.send((id, report)).await.is_err() || complete {
                    return;
                }
            }
            let responded_at = self.local.clock.boot();
            if responded_at.plus_ms(ASK_AGAIN_MS) >= until {
                return;
            }
            // An early response means that the member is out of permits or unreachable, so back off
            // before polling again.
            if responded_at.ms_since(now) < wait_ms {
                sleep(Duration::from_millis(ASK_AGAIN_MS)).await;
            }
        }
    }

    /// Returns this node's report once all its verifiers have acknowledged or the deadline passes.
    /// Returns `None` if this node has not applied `index` by then.
    async fn report(&self, index: LogIndex, asked: BootTime, until: BootTime) -> Option<Report> {
        if self.applied_by(index, until).await {
            Some(self.hub.confirm(index, asked, until).await)
        } else {
            None
        }
    }

    /// Waits until this node has applied `index`. Returns `false` if the deadline passes first.
    async fn applied_by(&self, index: LogIndex, until: BootTime) -> bool {
        let clock = &self.local.clock;
        while self.applied.get() < index {
            let now = clock.boot();
            if now >= until {
                return false;
            }
            let _ = timeout(time_until_past(now, until), self.applied.at_least(index)).await;
        }
        true
    }

    /// Counts the cluster's verifiers that do not support session changes. Returns `None` if any
    /// member fails to respond.
    pub(crate) async fn older_verifiers(&self) -> Option<u64> {
        let own = self.local.node_id();
        let members = self.member_history().members().clone();
        let others = members.into_iter().filter(|id| *id != own);
        let counts = join_all(others.map(async |id| {
            let asked = self
                .calls
                .ask(id, PeerRequest::OlderVerifiers(()), COUNT_TIMEOUT_MS);
            match asked.await {
                Ok(Answered::OlderVerifiers(count)) => Some(count),
                _ => None,
            }
        }));
        let others: Option<u64> = counts.await.into_iter().sum();
        others.map(|others| others.saturating_add(self.hub.without_changes()))
    }

    /// Handles another member's request for this node's report.
    pub(crate) async fn respond(&self, ask: &AskConfirm) -> Answered {
        let now = self.local.clock.boot();
        let place = self.wait_places.try_acquire();
        let wait_ms = if place.is_ok() {
            ask.wait_ms.min(REPORT_EVERY_MS)
        } else {
            0
        };
        let asked = BootTime(
            now.0
                .saturating_sub(ask.asked_ms_ago.min(ASKED_MAX_MS) * 1000),
        );
        Answered::Confirm(
            self.report(ask.index, asked, now.plus_ms(wait_ms))
                .await
                .map(encode_report),
        )
    }
}

/// Returns the time until `deadline`, plus one microsecond to ensure that the deadline has passed
/// after the sleep.
fn time_until_past(from: BootTime, until: BootTime) -> Duration {
    Duration::from_micros(until.us_since(from).saturating_add(1))
}
