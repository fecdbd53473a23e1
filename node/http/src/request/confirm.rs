//! The `confirm` option, which sets how far a revocation must propagate before the response (G4),
//! and the report of which nodes and verifiers did not acknowledge it.

use super::call::Call;
use super::context::ApiContext;
use curfew_consensus::feed::{LeaseCountUnknown, Report, WaitingVerifiers, Why};
use curfew_consensus::raft::{
    ConfirmPlace, Confirmable, Confirmed, NodeConfirmed, NodeReply, Reports, UnvouchedGroup,
    WhyUnvouched,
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
const NAMED_MAX: usize = 64;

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
            Some(_) => Err(Problem::field("confirm must be quorum or everywhere")),
        }
    }

    pub(crate) fn confirms(self) -> bool {
        self == Self::Everywhere
    }

    /// Waits until the revocation is confirmed. Returns `None` for `quorum`.
    ///
    /// # Errors
    /// [`Kind::OutcomeUnknown`] if the revocation was applied but cannot currently be confirmed.
    pub(crate) async fn wait(
        self,
        call: &Call,
        written: &mut AppliedWrite,
    ) -> Result<Option<Confirmation>, Problem> {
        match self.begin(call, written).await? {
            Some(confirming) => {
                let result = confirming.finish(watch::Sender::default()).await?;
                Ok(Some(result.confirmed))
            }
            None => Ok(None),
        }
    }

    /// Acquires a permit to confirm the revocation. Returns `None` for `quorum`.
    ///
    /// # Errors
    /// See [`Self::wait`].
    pub(crate) async fn begin(
        self,
        call: &Call,
        written: &mut AppliedWrite,
    ) -> Result<Option<Confirming>, Problem> {
        if self == Self::Quorum {
            return Ok(None);
        }
        let shared = call.shared.clone();
        let (place, what) = written.take_to_confirm();
        let place = match place {
            Some(place) => Some(place),
            // A retry has no permit yet, although its revocation is already applied.
            None => call.service().confirm_place(true).await.map_err(|_| {
                let detail = "the revocation was applied, but this node cannot confirm it now. Retry later with the same Idempotency-Key";
                Problem::new(Kind::OutcomeUnknown, detail)
            })?,
        };
        let Some(place) = place else { return Ok(None) };
        let what = what.unwrap_or_else(|| shared.cluster.confirmable(written.index));
        Ok(Some(Confirming {
            shared,
            started: call.started,
            what,
            place,
        }))
    }
}

/// A confirmation that holds a permit and is ready to run.
pub(crate) struct Confirming {
    shared: Arc<ApiContext>,
    started: BootTime,
    what: Confirmable,
    place: ConfirmPlace,
}

impl Confirming {
    /// Waits until the revocation is confirmed, publishing the nodes' reports to `progress`.
    ///
    /// # Errors
    /// See [`ConfirmLevel::wait`].
    pub(crate) async fn finish(
        self,
        received: watch::Sender<Reports>,
    ) -> Result<ConfirmResult, Problem> {
        let Self {
            shared,
            started,
            what,
            place,
        } = self;
        match shared.cluster.confirm(what, place, received).await {
            Some(confirmed) => {
                let nodes = confirmed.nodes.iter();
                let nodes = nodes.map(|node| NodeProgress::new(node, started)).collect();
                let confirmed = Confirmation {
                    elapsed_us: shared.clock.boot().us_since(started),
                    ..Confirmation::new(shared.cluster.node_id(), confirmed)
                };
                Ok(ConfirmResult { confirmed, nodes })
            }
            None => Err(shutting_down()),
        }
    }
}

/// Returns the error for a confirmation interrupted by shutdown.
pub(crate) fn shutting_down() -> Problem {
    Problem::new(
        Kind::OutcomeUnknown,
        "the revocation was applied, but not confirmed: this node is shutting down. Retry on another node",
    )
}

/// A confirmation's summary and per-node results.
#[derive(Clone)]
pub(crate) struct ConfirmResult {
    pub(crate) confirmed: Confirmation,
    pub(crate) nodes: Vec<NodeProgress>,
}

impl ConfirmResult {
    /// Truncates the lists of groups and API keys without changing the totals.
    pub(crate) fn shorten(&mut self, most: usize) {
        let Confirmation {
            waited_for,
            unbounded,
            unbounded_more,
            ..
        } = &mut self.confirmed;
        *unbounded_more += unbounded.len().saturating_sub(most) as u64;
        unbounded.truncate(most);
        waited_for.truncate(most);
        for verifiers in self.nodes.iter_mut().flat_map(|node| &mut node.verifiers) {
            verifiers.api_keys.truncate(most);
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
    pub waited_for: Vec<WaitedFor>,
    /// Verifiers that accept JWTs while stale and did not acknowledge the revocation. They may
    /// still accept the revoked credentials.
    pub unbounded: Vec<Unbounded>,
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
    pub(crate) fn new(node: &NodeConfirmed, started: BootTime) -> Self {
        let applied = match node.reply {
            NodeReply::Applied => Some(true),
            NodeReply::Behind => Some(false),
            NodeReply::Silent | NodeReply::Left => None,
        };
        let reported = node.verifiers.as_ref().filter(|_| applied == Some(true));
        let verifiers = reported.map(|report| {
            let Report {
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
            refused_after_us: node.refused_at.map(|at| at.us_since(started)),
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
pub struct WaitedFor {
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
pub struct Unbounded {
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
    /// Reclassifies `count` verifiers as unbounded. Older verifiers acknowledge events that they
    /// don't understand, so they may still accept the credentials.
    pub(crate) fn with_older_verifiers(mut self, older: u64) -> Self {
        let older = older.min(self.verifiers.acked);
        self.verifiers.acked -= older;
        self.verifiers.unbounded += older;
        self
    }

    fn new(own: NodeId, confirmed: Confirmed) -> Self {
        let Confirmed {
            early,
            nodes,
            leavers_unknown,
            unbounded_verifiers,
        } = confirmed;
        let (waited_for, unbounded) = (Vec::new(), Vec::new());
        let (all_nodes, verifiers) = (NodeCounts::default(), VerifierCounts::default());
        let mut shape = Self {
            nodes: all_nodes,
            verifiers,
            early,
            elapsed_us: 0,
            waited_for,
            unbounded,
            unbounded_more: unbounded_verifiers.more,
        };
        if leavers_unknown && !early {
            shape.waited_for.push(WaitedFor {
                node_id: own,
                why: "members_unknown".into(),
                api_key: None,
                verifiers: None,
            });
        }
        for node in nodes {
            shape.add(node);
        }
        shape
            .unbounded
            .extend(unbounded_verifiers.groups.into_iter().map(uncounted));
        shape
    }

    fn add(
        &mut self,
        NodeConfirmed {
            node_id,
            reply,
            verifiers,
            ..
        }: NodeConfirmed,
    ) {
        self.nodes.total += 1;
        match why_not_applied(reply) {
            None => self.nodes.acked += 1,
            Some(why) => {
                self.nodes.lease_expired += 1;
                self.waited_for.push(WaitedFor {
                    node_id,
                    why: why.into(),
                    api_key: None,
                    verifiers: verifiers.as_ref().map(|it| it.waiting),
                });
                // The node didn't respond, so this group's API key is unknown. The keys are listed
                // with the untracked verifiers.
                let accepting = verifiers
                    .as_ref()
                    .map(|it| it.unbounded)
                    .filter(|number| *number > 0);
                self.unbounded.extend(accepting.map(|_| Unbounded {
                    node_id,
                    why: why.into(),
                    api_key: None,
                    verifiers: accepting,
                    accept_seconds: None,
                }));
            }
        }
        if let Some(report) = verifiers {
            self.add_verifiers(node_id, report);
        }
    }

    fn add_verifiers(&mut self, node_id: NodeId, report: Report) {
        let Report {
            acked,
            waiting,
            expired,
            unbounded,
            doubt,
            rows,
            ..
        } = report;
        let all = &mut self.verifiers;
        all.acked += acked;
        all.lease_expired += waiting + expired;
        all.unbounded += unbounded;
        all.total += acked + waiting + expired + unbounded;
        // An early confirmation accounted for every lease, so no report remains incomplete.
        let doubt = doubt.filter(|_| !self.early).map(|doubt| match doubt {
            LeaseCountUnknown::Young => "restarted",
            LeaseCountUnknown::Forgotten => "many_gone",
        });
        self.waited_for.extend(doubt.map(|why| WaitedFor {
            node_id,
            why: why.into(),
            api_key: None,
            verifiers: None,
        }));
        for row in rows {
            self.name(node_id, row);
        }
    }

    fn name(
        &mut self,
        node_id: NodeId,
        WaitingVerifiers {
            key_name,
            why,
            accept_seconds,
            verifiers,
        }: WaitingVerifiers,
    ) {
        let why = match why {
            Why::Silent => "not_acknowledged",
            Why::Gone | Why::Expired => "gone",
        };
        if accept_seconds.is_some() {
            if self.unbounded.len() < NAMED_MAX {
                self.unbounded.push(Unbounded {
                    node_id,
                    why: why.into(),
                    api_key: Some(key_name),
                    verifiers: Some(verifiers),
                    accept_seconds,
                });
            }
            return;
        }
        if self.waited_for.len() >= NAMED_MAX {
            return;
        }
        self.waited_for.push(WaitedFor {
            node_id,
            why: why.into(),
            api_key: Some(key_name),
            verifiers: Some(verifiers),
        });
    }
}

fn why_not_applied(reply: NodeReply) -> Option<&'static str> {
    match reply {
        NodeReply::Applied => None,
        NodeReply::Behind => Some("behind"),
        NodeReply::Silent => Some("no_answer"),
        NodeReply::Left => Some("removed"),
    }
}

/// Converts a group of verifiers that a node can't count to an `unbounded` entry.
fn uncounted(UnvouchedGroup { node_id, key, why }: UnvouchedGroup) -> Unbounded {
    let why = match why {
        WhyUnvouched::Node(reply) => why_not_applied(reply).unwrap_or("unknown"),
        WhyUnvouched::Restarted => "restarted",
        WhyUnvouched::Forgotten => "many_gone",
        WhyUnvouched::KeysUnknown => "keys_unknown",
    };
    let (api_key, accept_seconds) = key
        .map(|key| (key.key_name.clone(), key.accept_seconds))
        .unzip();
    Unbounded {
        node_id,
        why: why.into(),
        api_key,
        verifiers: None,
        accept_seconds,
    }
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde hands out references"
)]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_consensus::raft::UnboundedVerifiers;
    use curfew_state::Accepting;
    use serde_json::json;
    use std::sync::Arc;

    fn row(why: Why, accept_seconds: Option<u64>, verifiers: u64) -> WaitingVerifiers {
        WaitingVerifiers {
            key_name: "app".into(),
            why,
            accept_seconds,
            verifiers,
        }
    }

    fn node(node_id: NodeId, reply: NodeReply, verifiers: Option<Report>) -> NodeConfirmed {
        NodeConfirmed {
            node_id,
            reply,
            verifiers,
            applied_at: None,
            refused_at: None,
        }
    }

    #[test]
    fn counts_add_up_and_every_group_is_named() {
        let rows = vec![
            row(Why::Silent, None, 1),
            row(Why::Gone, Some(60), 2),
            row(Why::Expired, None, 1),
        ];
        let report = Report {
            complete: false,
            acked: 4,
            waiting: 1,
            expired: 1,
            unbounded: 2,
            doubt: Some(LeaseCountUnknown::Young),
            rows,
            ..Report::default()
        };
        let last_known = Report {
            waiting: 7,
            unbounded: 1,
            ..Report::default()
        };
        let nodes = vec![
            node(1, NodeReply::Applied, Some(report)),
            node(2, NodeReply::Silent, Some(last_known)),
            node(3, NodeReply::Behind, None),
            node(4, NodeReply::Left, None),
        ];
        let key = Arc::new(Accepting {
            index: 3,
            key_name: "edge".into(),
            accept_seconds: 30,
        });
        let group = |node_id, why| UnvouchedGroup {
            node_id,
            key: Some(key.clone()),
            why,
        };
        let unknown = UnvouchedGroup {
            node_id: 1,
            key: None,
            why: WhyUnvouched::KeysUnknown,
        };
        let silent = WhyUnvouched::Node(NodeReply::Silent);
        let groups = vec![
            group(1, WhyUnvouched::Restarted),
            group(2, silent),
            group(3, WhyUnvouched::Forgotten),
            unknown,
        ];
        let unbounded_verifiers = UnboundedVerifiers { groups, more: 5 };
        let shape = serde_json::to_value(Confirmation::new(
            1,
            Confirmed {
                early: false,
                nodes,
                leavers_unknown: true,
                unbounded_verifiers,
            },
        ))
        .expect("JSON");
        assert_eq!(
            shape["nodes"],
            json!({"acked": 1, "lease_expired": 3, "total": 4})
        );
        assert_eq!(
            shape["verifiers"],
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
        assert_eq!(shape["waited_for"], waited_for);
        let unbounded = json!([
            {"node_id": 1, "why": "gone", "api_key": "app", "verifiers": 2, "accept_seconds": 60},
            {"node_id": 2, "why": "no_answer", "verifiers": 1},
            {"node_id": 1, "why": "restarted", "api_key": "edge", "accept_seconds": 30},
            {"node_id": 2, "why": "no_answer", "api_key": "edge", "accept_seconds": 30},
            {"node_id": 3, "why": "many_gone", "api_key": "edge", "accept_seconds": 30},
            {"node_id": 1, "why": "keys_unknown"},
        ]);
        assert_eq!(
            (&shape["unbounded"], &shape["unbounded_more"]),
            (&unbounded, &json!(5))
        );
    }

    #[test]
    fn list_is_bounded_but_counts_are_complete() {
        let report = |n: u64| Report {
            waiting: 16,
            rows: (0..16).map(|_| row(Why::Silent, None, n)).collect(),
            ..Report::default()
        };
        let nodes = (1..=32)
            .map(|id| node(id, NodeReply::Applied, Some(report(1))))
            .collect();
        let shape = Confirmation::new(
            1,
            Confirmed {
                early: false,
                nodes,
                leavers_unknown: false,
                unbounded_verifiers: UnboundedVerifiers::default(),
            },
        );
        assert_eq!(
            (shape.waited_for.len(), shape.verifiers.total),
            (NAMED_MAX, 512)
        );
    }

    #[test]
    fn unknown_confirm_value_is_refused() {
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
