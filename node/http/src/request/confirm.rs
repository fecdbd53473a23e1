//! The `confirm` option, which sets how far a revocation must propagate before the response (G4),
//! and the report of which nodes and verifiers did not acknowledge it.

use super::call::Call;
use super::context::ApiContext;
use curfew_consensus::feed::{AckReport, IncompleteReason, UnackedReason, UnackedVerifiers};
use curfew_consensus::raft::{
    ConfirmOutcome, ConfirmPermit, ConfirmProgress, ConfirmTarget, NodeConfirmStatus,
    NodeConfirmation, UntrackedGroup, UntrackedReason,
};
use curfew_model::domain::NodeId;
use curfew_platform::clock::BootTime;
use curfew_service::error::{Kind, Problem};
use curfew_service::write::AppliedWrite;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;
use tokio::sync::watch;

/// Maximum number of verifier groups listed in `waited_for` or `unbounded`. The counts still
/// include every group.
const LISTED_GROUPS_MAX: usize = 64;

/// How far a revocation must propagate before the node responds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Confirm")]
#[serde(rename_all = "snake_case")]
pub enum ConfirmLevel {
    /// The revocation is durable, because a quorum has stored it. Strict reads on any node reject
    /// the revoked credentials.
    #[default]
    Quorum,
    /// No node or verifier accepts the revoked credentials, except for unbounded verifiers, which
    /// are listed in `unbounded`. The node responds within `max_staleness`.
    Everywhere,
}

impl ConfirmLevel {
    /// Parses the `confirm` parameter, which defaults to `quorum`.
    pub(crate) fn parse(text: Option<&str>) -> Result<Self, Problem> {
        match text {
            None | Some("quorum") => Ok(Self::Quorum),
            Some("everywhere") => Ok(Self::Everywhere),
            Some(_) => Err(Problem::invalid_field(
                "confirm must be quorum or everywhere",
            )),
        }
    }

    pub(crate) fn is_everywhere(self) -> bool {
        self == Self::Everywhere
    }

    /// Waits until the revocation is confirmed. Returns `None` for `quorum`.
    pub(crate) async fn wait(
        self,
        call: &Call,
        write: &mut AppliedWrite,
    ) -> Result<Option<Confirmation>, Problem> {
        match self.begin(call, write).await? {
            Some(pending) => {
                let result = pending.finish(watch::Sender::default()).await?;
                Ok(Some(result.summary))
            }
            None => Ok(None),
        }
    }

    /// Acquires a permit to confirm the revocation. Returns `None` for `quorum`.
    pub(crate) async fn begin(
        self,
        call: &Call,
        write: &mut AppliedWrite,
    ) -> Result<Option<PendingConfirmation>, Problem> {
        if self == Self::Quorum {
            return Ok(None);
        }
        let shared = call.shared.clone();
        let (permit, target) = write.take_pending_confirmation();
        let permit = match permit {
            Some(permit) => permit,
            // Logouts and retries have no permit yet, although the revocation is already applied.
            None => shared.cluster.acquire_confirm_permit().await.ok_or_else(|| {
                let detail = "the revocation was applied, but this node cannot confirm it now. Retry later with the same Idempotency-Key";
                Problem::new(Kind::OutcomeUnknown, detail)
            })?,
        };
        let target = target.unwrap_or_else(|| shared.cluster.confirm_target(write.index));
        Ok(Some(PendingConfirmation {
            shared,
            started: call.started,
            target,
            permit,
        }))
    }
}

/// A confirmation that holds a permit and is ready to run.
pub(crate) struct PendingConfirmation {
    shared: Arc<ApiContext>,
    started: BootTime,
    target: ConfirmTarget,
    permit: ConfirmPermit,
}

impl PendingConfirmation {
    /// Waits until the revocation is confirmed, publishing the nodes' reports to `progress`.
    pub(crate) async fn finish(
        self,
        progress: watch::Sender<ConfirmProgress>,
    ) -> Result<ConfirmResult, Problem> {
        let Self {
            shared,
            started,
            target,
            permit,
        } = self;
        match shared.cluster.confirm(target, permit, progress).await {
            Some(outcome) => {
                let nodes = outcome.nodes.iter();
                let nodes = nodes.map(|node| NodeProgress::new(node, started)).collect();
                let summary = Confirmation {
                    elapsed_us: shared.clock.boot().us_since(started),
                    ..Confirmation::new(shared.cluster.node_id(), outcome)
                };
                Ok(ConfirmResult { summary, nodes })
            }
            None => Err(shutdown_error()),
        }
    }
}

/// Returns the error for a confirmation interrupted by shutdown.
pub(crate) fn shutdown_error() -> Problem {
    Problem::new(
        Kind::OutcomeUnknown,
        "the revocation was applied, but not confirmed: this node is shutting down. Retry on another node",
    )
}

/// A confirmation's summary and per-node results.
#[derive(Clone)]
pub(crate) struct ConfirmResult {
    pub(crate) summary: Confirmation,
    pub(crate) nodes: Vec<NodeProgress>,
}

impl ConfirmResult {
    /// Truncates the lists of groups and API keys without changing the totals.
    pub(crate) fn truncate(&mut self, max_len: usize) {
        let Confirmation {
            waited_for,
            unbounded,
            unbounded_more,
            ..
        } = &mut self.summary;
        *unbounded_more += unbounded.len().saturating_sub(max_len) as u64;
        unbounded.truncate(max_len);
        waited_for.truncate(max_len);
        for verifiers in self.nodes.iter_mut().flat_map(|node| &mut node.verifiers) {
            verifiers.api_keys.truncate(max_len);
        }
    }
}

/// Which nodes and verifiers have acknowledged a revocation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Confirmation {
    pub nodes: NodeCounts,
    pub verifiers: VerifierCounts,
    /// `true`: every node and every verifier is accounted for. `false`: the request waited until
    /// the longest lease had expired.
    pub early: bool,
    /// The time from the request to the confirmation, in microseconds.
    pub elapsed_us: u64,
    /// Nodes and verifiers that did not acknowledge the revocation. The request waited for their
    /// leases to expire, so they no longer accept the revoked credentials.
    pub waited_for: Vec<LeaseWaitView>,
    /// Verifiers that accept JWTs while stale and did not acknowledge the revocation. They may
    /// still accept the revoked credentials.
    pub unbounded: Vec<UnboundedVerifiersView>,
    /// The number of additional verifier groups that could not be counted and are omitted from
    /// `unbounded`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub unbounded_more: u64,
}

/// One node's progress during a confirmation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeProgress {
    pub node_id: NodeId,
    /// Whether the node has applied the revocation, or `null` if it has not responded.
    pub applied: Option<bool>,
    /// The verifiers connected to the node, or `null` until the node has applied the revocation.
    pub verifiers: Option<VerifierProgress>,
    /// The time in microseconds from the request until the node reported applying the revocation.
    /// The node delays this report by up to 0.5 s while it waits for its verifiers.
    pub applied_after_us: Option<u64>,
    /// The time in microseconds from the request until the node reported that its verifiers, except
    /// unbounded ones, also reject the credentials. `null` if that report never arrived, in which
    /// case the leases had expired after `confirmed.elapsed_us`.
    pub refused_after_us: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct VerifierProgress {
    pub acked: u64,
    /// The number of verifiers that may accept the revoked credentials until their lease expires.
    pub waiting: u64,
    pub lease_expired: u64,
    pub unbounded: u64,
    /// The API key names of the verifiers that have not acknowledged. A long list is truncated.
    pub api_keys: Vec<String>,
}

impl NodeProgress {
    /// `started` is when the request arrived.
    pub(crate) fn new(node: &NodeConfirmation, started: BootTime) -> Self {
        let applied = match node.status {
            NodeConfirmStatus::Applied => Some(true),
            NodeConfirmStatus::Behind => Some(false),
            NodeConfirmStatus::Unresponsive | NodeConfirmStatus::Removed => None,
        };
        let report = node.verifiers.as_ref().filter(|_| applied == Some(true));
        let verifiers = report.map(|report| {
            let AckReport {
                acked,
                waiting,
                expired: lease_expired,
                unbounded,
                rows,
                ..
            } = report;
            let mut api_keys: Vec<String> = rows.iter().map(|row| row.key_name.clone()).collect();
            api_keys.sort_unstable();
            api_keys.dedup();
            VerifierProgress {
                acked: *acked,
                waiting: *waiting,
                lease_expired: *lease_expired,
                unbounded: *unbounded,
                api_keys,
            }
        });
        Self {
            node_id: node.node_id,
            applied,
            verifiers,
            applied_after_us: node.applied_at.map(|at| at.us_since(started)),
            refused_after_us: node.completed_at.map(|at| at.us_since(started)),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Nodes")]
pub struct NodeCounts {
    pub acked: u64,
    pub lease_expired: u64,
    pub total: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Verifiers")]
pub struct VerifierCounts {
    pub acked: u64,
    pub lease_expired: u64,
    pub unbounded: u64,
    pub total: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WaitedFor")]
pub struct LeaseWaitView {
    pub node_id: NodeId,
    pub why: Cow<'static, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_key: Option<String>,
    /// The number of verifiers, omitted if unknown. For a node that did not respond, this is the
    /// number that were connected when it last responded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verifiers: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Unbounded")]
pub struct UnboundedVerifiersView {
    pub node_id: NodeId,
    pub why: Cow<'static, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_key: Option<String>,
    /// The number of verifiers, omitted if unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verifiers: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accept_seconds: Option<u64>,
}

impl Confirmation {
    fn new(local_id: NodeId, outcome: ConfirmOutcome) -> Self {
        let ConfirmOutcome {
            completed_early,
            nodes,
            removed_nodes_unknown,
            untracked_verifiers,
        } = outcome;
        let waited_for = Vec::new();
        let unbounded = Vec::new();
        let node_counts = NodeCounts::default();
        let verifiers = VerifierCounts::default();
        let mut confirmation = Self {
            nodes: node_counts,
            verifiers,
            early: completed_early,
            elapsed_us: 0,
            waited_for,
            unbounded,
            unbounded_more: untracked_verifiers.omitted,
        };
        if removed_nodes_unknown && !completed_early {
            confirmation.waited_for.push(LeaseWaitView {
                node_id: local_id,
                why: "members_unknown".into(),
                api_key: None,
                verifiers: None,
            });
        }
        for node in nodes {
            confirmation.add_node(node);
        }
        confirmation.unbounded.extend(
            untracked_verifiers
                .groups
                .into_iter()
                .map(untracked_to_unbounded),
        );
        confirmation
    }

    fn add_node(
        &mut self,
        NodeConfirmation {
            node_id,
            status,
            verifiers,
            ..
        }: NodeConfirmation,
    ) {
        self.nodes.total += 1;
        match unapplied_reason(status) {
            None => self.nodes.acked += 1,
            Some(reason) => {
                self.nodes.lease_expired += 1;
                self.waited_for.push(LeaseWaitView {
                    node_id,
                    why: reason.into(),
                    api_key: None,
                    verifiers: verifiers.as_ref().map(|report| report.waiting),
                });
                // The node didn't respond, so this group's API key is unknown. The keys are listed
                // with the untracked verifiers.
                let unbounded_count = verifiers
                    .as_ref()
                    .map(|report| report.unbounded)
                    .filter(|count| *count > 0);
                self.unbounded
                    .extend(unbounded_count.map(|_| UnboundedVerifiersView {
                        node_id,
                        why: reason.into(),
                        api_key: None,
                        verifiers: unbounded_count,
                        accept_seconds: None,
                    }));
            }
        }
        if let Some(report) = verifiers {
            self.add_verifiers(node_id, report);
        }
    }

    fn add_verifiers(&mut self, node_id: NodeId, report: AckReport) {
        let AckReport {
            acked,
            waiting,
            expired,
            unbounded,
            incomplete_reason,
            rows,
            ..
        } = report;
        let totals = &mut self.verifiers;
        totals.acked += acked;
        totals.lease_expired += waiting + expired;
        totals.unbounded += unbounded;
        totals.total += acked + waiting + expired + unbounded;
        // An early confirmation accounted for every lease, so no report remains incomplete.
        let incomplete_reason =
            incomplete_reason
                .filter(|_| !self.early)
                .map(|reason| match reason {
                    IncompleteReason::RecentlyStarted => "restarted",
                    IncompleteReason::Evicted => "many_gone",
                });
        self.waited_for
            .extend(incomplete_reason.map(|reason| LeaseWaitView {
                node_id,
                why: reason.into(),
                api_key: None,
                verifiers: None,
            }));
        for row in rows {
            self.add_unacked_group(node_id, row);
        }
    }

    fn add_unacked_group(
        &mut self,
        node_id: NodeId,
        UnackedVerifiers {
            key_name,
            reason,
            accept_seconds,
            verifiers,
        }: UnackedVerifiers,
    ) {
        let reason = match reason {
            UnackedReason::Unresponsive => "not_acknowledged",
            UnackedReason::Disconnected | UnackedReason::Expired => "gone",
        };
        if accept_seconds.is_some() {
            if self.unbounded.len() < LISTED_GROUPS_MAX {
                self.unbounded.push(UnboundedVerifiersView {
                    node_id,
                    why: reason.into(),
                    api_key: Some(key_name),
                    verifiers: Some(verifiers),
                    accept_seconds,
                });
            }
            return;
        }
        if self.waited_for.len() >= LISTED_GROUPS_MAX {
            return;
        }
        self.waited_for.push(LeaseWaitView {
            node_id,
            why: reason.into(),
            api_key: Some(key_name),
            verifiers: Some(verifiers),
        });
    }
}

fn unapplied_reason(status: NodeConfirmStatus) -> Option<&'static str> {
    match status {
        NodeConfirmStatus::Applied => None,
        NodeConfirmStatus::Behind => Some("behind"),
        NodeConfirmStatus::Unresponsive => Some("no_answer"),
        NodeConfirmStatus::Removed => Some("removed"),
    }
}

/// Converts a group of verifiers that a node can't count to an `unbounded` entry.
fn untracked_to_unbounded(
    UntrackedGroup {
        node_id,
        key,
        reason,
    }: UntrackedGroup,
) -> UnboundedVerifiersView {
    let reason = match reason {
        UntrackedReason::NodeUnconfirmed(status) => unapplied_reason(status).unwrap_or("unknown"),
        UntrackedReason::Restarted => "restarted",
        UntrackedReason::Evicted => "many_gone",
        UntrackedReason::KeysUnknown => "keys_unknown",
    };
    let (api_key, accept_seconds) = key
        .map(|key| (key.key_name.clone(), key.accept_seconds))
        .unzip();
    UnboundedVerifiersView {
        node_id,
        why: reason.into(),
        api_key,
        verifiers: None,
        accept_seconds,
    }
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_consensus::raft::UntrackedVerifiers;
    use curfew_state::StaleAcceptance;
    use serde_json::json;
    use std::sync::Arc;

    fn row(reason: UnackedReason, accept_seconds: Option<u64>, verifiers: u64) -> UnackedVerifiers {
        UnackedVerifiers {
            key_name: "app".into(),
            reason,
            accept_seconds,
            verifiers,
        }
    }

    fn node(
        node_id: NodeId,
        status: NodeConfirmStatus,
        verifiers: Option<AckReport>,
    ) -> NodeConfirmation {
        NodeConfirmation {
            node_id,
            status,
            verifiers,
            applied_at: None,
            completed_at: None,
        }
    }

    #[test]
    fn confirmation_sums_counts_and_lists_every_group() {
        let rows = vec![
            row(UnackedReason::Unresponsive, None, 1),
            row(UnackedReason::Disconnected, Some(60), 2),
            row(UnackedReason::Expired, None, 1),
        ];
        let report = AckReport {
            complete: false,
            acked: 4,
            waiting: 1,
            expired: 1,
            unbounded: 2,
            incomplete_reason: Some(IncompleteReason::RecentlyStarted),
            rows,
            ..AckReport::default()
        };
        let last_known = AckReport {
            waiting: 7,
            unbounded: 1,
            ..AckReport::default()
        };
        let nodes = vec![
            node(1, NodeConfirmStatus::Applied, Some(report)),
            node(2, NodeConfirmStatus::Unresponsive, Some(last_known)),
            node(3, NodeConfirmStatus::Behind, None),
            node(4, NodeConfirmStatus::Removed, None),
        ];
        let key = Arc::new(StaleAcceptance {
            index: 3,
            key_name: "edge".into(),
            accept_seconds: 30,
        });
        let group = |node_id, reason| UntrackedGroup {
            node_id,
            key: Some(key.clone()),
            reason,
        };
        let unknown = UntrackedGroup {
            node_id: 1,
            key: None,
            reason: UntrackedReason::KeysUnknown,
        };
        let unresponsive = UntrackedReason::NodeUnconfirmed(NodeConfirmStatus::Unresponsive);
        let groups = vec![
            group(1, UntrackedReason::Restarted),
            group(2, unresponsive),
            group(3, UntrackedReason::Evicted),
            unknown,
        ];
        let untracked_verifiers = UntrackedVerifiers { groups, omitted: 5 };
        let confirmation = serde_json::to_value(Confirmation::new(
            1,
            ConfirmOutcome {
                completed_early: false,
                nodes,
                removed_nodes_unknown: true,
                untracked_verifiers,
            },
        ))
        .expect("JSON");
        assert_eq!(
            confirmation["nodes"],
            json!({"acked": 1, "lease_expired": 3, "total": 4})
        );
        assert_eq!(
            confirmation["verifiers"],
            json!({"acked": 4, "lease_expired": 9, "unbounded": 3, "total": 16})
        );
        let waited_for = json!([
            {"node_id": 1, "why": "members_unknown"},
            {"node_id": 1, "why": "restarted"},
            {"node_id": 1, "why": "not_acknowledged", "api_key": "app", "verifiers": 1},
            {"node_id": 1, "why": "gone", "api_key": "app", "verifiers": 1},
            {"node_id": 2, "why": "no_answer", "verifiers": 7},
            {"node_id": 3, "why": "behind"},
            {"node_id": 4, "why": "removed"},
        ]);
        assert_eq!(confirmation["waited_for"], waited_for);
        let unbounded = json!([
            {"node_id": 1, "why": "gone", "api_key": "app", "verifiers": 2, "accept_seconds": 60},
            {"node_id": 2, "why": "no_answer", "verifiers": 1},
            {"node_id": 1, "why": "restarted", "api_key": "edge", "accept_seconds": 30},
            {"node_id": 2, "why": "no_answer", "api_key": "edge", "accept_seconds": 30},
            {"node_id": 3, "why": "many_gone", "api_key": "edge", "accept_seconds": 30},
            {"node_id": 1, "why": "keys_unknown"},
        ]);
        assert_eq!(
            (&confirmation["unbounded"], &confirmation["unbounded_more"]),
            (&unbounded, &json!(5))
        );
    }

    #[test]
    fn list_is_bounded_but_counts_are_complete() {
        let report = |n: u64| AckReport {
            waiting: 16,
            rows: (0..16)
                .map(|_| row(UnackedReason::Unresponsive, None, n))
                .collect(),
            ..AckReport::default()
        };
        let nodes = (1..=32)
            .map(|id| node(id, NodeConfirmStatus::Applied, Some(report(1))))
            .collect();
        let confirmation = Confirmation::new(
            1,
            ConfirmOutcome {
                completed_early: false,
                nodes,
                removed_nodes_unknown: false,
                untracked_verifiers: UntrackedVerifiers::default(),
            },
        );
        assert_eq!(
            (confirmation.waited_for.len(), confirmation.verifiers.total),
            (LISTED_GROUPS_MAX, 512)
        );
    }

    #[test]
    fn unknown_confirm_value_is_rejected() {
        assert_eq!(
            ConfirmLevel::parse(None).expect("absent"),
            ConfirmLevel::Quorum
        );
        assert_eq!(
            ConfirmLevel::parse(Some("everywhere")).expect("known"),
            ConfirmLevel::Everywhere
        );
        assert!(
            ConfirmLevel::parse(Some("all"))
                .expect_err("unknown")
                .detail()
                .contains("confirm")
        );
    }
}
