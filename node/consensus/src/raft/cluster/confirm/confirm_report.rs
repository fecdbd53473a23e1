//! Each node's report for a confirmed revocation, its wire format, and the verifiers that no report
//! accounts for (G4).

use crate::feed::{LeaseCountUnknown, Report, WaitingVerifiers, Why, lease_ms};
use crate::raft::peers::wire::{ConfirmReport, ConfirmRow};
use curfew_model::domain::NodeId;
use curfew_platform::clock::BootTime;
use curfew_state::Accepting;
use std::sync::Arc;

/// One node's result in a confirmation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeConfirmed {
    pub node_id: NodeId,
    pub reply: NodeReply,
    /// The node's report on its verifiers. If the node did not report, this is estimated from its
    /// last known counts, if any.
    pub verifiers: Option<Report>,
    /// When the node first reported that it had applied the revocation.
    pub applied_at: Option<BootTime>,
    /// When the node reported that no verifiers remained to wait for.
    pub refused_at: Option<BootTime>,
}

impl NodeConfirmed {
    /// Creates the result for a node that has not confirmed the revocation.
    #[must_use]
    pub fn unconfirmed(node_id: NodeId, reply: NodeReply, verifiers: Option<Report>) -> Self {
        Self {
            node_id,
            reply,
            verifiers,
            applied_at: None,
            refused_at: None,
        }
    }
}

/// A node's status in a confirmation. Unless it is `Applied`, the confirmation waits for the node's
/// lease to expire.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeReply {
    /// The node has applied the revocation.
    Applied,
    /// The node responded, but has not applied the revocation.
    Behind,
    /// The node did not respond.
    Silent,
    /// The node recently left the cluster.
    Left,
}

const YOUNG: u8 = 1;
const FORGOTTEN: u8 = 2;
const SILENT: u8 = 1;
const GONE: u8 = 2;
const EXPIRED: u8 = 3;

/// Converts a report to its wire format.
pub(crate) fn encode_report(report: Report) -> ConfirmReport {
    let Report {
        complete,
        acked,
        waiting,
        expired,
        unbounded,
        doubt,
        accepting_known_ms,
        caught_up,
        rows,
    } = report;
    let doubt = match doubt {
        None => 0,
        Some(LeaseCountUnknown::Young) => YOUNG,
        Some(LeaseCountUnknown::Forgotten) => FORGOTTEN,
    };
    let row = |WaitingVerifiers {
                   key_name,
                   why,
                   accept_seconds,
                   verifiers,
               }| {
        let why = match why {
            Why::Silent => SILENT,
            Why::Gone => GONE,
            Why::Expired => EXPIRED,
        };
        ConfirmRow {
            key_name,
            why,
            accept_seconds,
            verifiers,
        }
    };
    ConfirmReport {
        complete,
        acked,
        waiting,
        expired,
        unbounded,
        doubt,
        accepting_known_ms,
        caught_up,
        rows: rows.into_iter().map(row).collect(),
    }
}

/// Decodes a peer's report. Unknown reason codes fall back to `Evicted` or `Unresponsive`.
pub(crate) fn decode_report(report: ConfirmReport) -> Report {
    let ConfirmReport {
        complete,
        acked,
        waiting,
        expired,
        unbounded,
        doubt,
        accepting_known_ms,
        caught_up,
        rows,
    } = report;
    let doubt = match doubt {
        0 => None,
        YOUNG => Some(LeaseCountUnknown::Young),
        _ => Some(LeaseCountUnknown::Forgotten),
    };
    let row = |ConfirmRow {
                   key_name,
                   why,
                   accept_seconds,
                   verifiers,
               }| {
        let why = match why {
            GONE => Why::Gone,
            EXPIRED => Why::Expired,
            _ => Why::Silent,
        };
        WaitingVerifiers {
            key_name,
            why,
            accept_seconds,
            verifiers,
        }
    };
    Report {
        complete,
        acked,
        waiting,
        expired,
        unbounded,
        doubt,
        accepting_known_ms,
        caught_up,
        rows: rows.into_iter().map(row).collect(),
    }
}

// Only the node that serves a verifier's stream knows about it, so the verifier becomes untracked
// if that node is unreachable, removed, or restarted. However, the replicated state records which
// API keys have verifiers that accept JWTs while stale, so any node can list those keys.
// Confirmations do not wait for such verifiers, which are limited only by the acceptance period
// that they declared.

/// The maximum number of groups listed in a response. Any additional groups are only counted.
pub(crate) const UNVOUCHED_MAX: usize = 64;
/// The largest `max_staleness` that any policy allows. It is assumed for streams from before a
/// restart.
const WIDEST_STALENESS_MS: u64 = 60_000;

/// Verifiers that may accept JWTs while stale and that no node's report accounts for.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct UnboundedVerifiers {
    /// At most `UNTRACKED_GROUPS_MAX` groups, ordered by node.
    pub groups: Vec<UnvouchedGroup>,
    /// The number of groups beyond the limit.
    pub more: u64,
}

/// The untracked verifiers for one API key on one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnvouchedGroup {
    pub node_id: NodeId,
    /// The API key, or `None` if the reason is [`UntrackedReason::KeysUnknown`].
    pub key: Option<Arc<Accepting>>,
    pub why: WhyUnvouched,
}

/// The reason a node cannot account for verifiers that accept JWTs while stale.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WhyUnvouched {
    /// The node has not reported that it has applied the revocation.
    Node(NodeReply),
    /// The node restarted within the verifiers' acceptance period, and they may have been
    /// subscribed before the restart.
    Restarted,
    /// Too many verifiers disconnected at once, so the node evicted some from its lease table.
    Forgotten,
    /// The coordinating node has not applied the revocation, so it may be missing some API keys.
    KeysUnknown,
}

impl UnboundedVerifiers {
    /// Finds the API keys that each node's report cannot account for. `lagging_node` is this node's
    /// ID if it has not applied the revocation, in which case `keys` may be incomplete.
    #[must_use]
    pub(crate) fn collect<'a>(
        nodes: &[NodeConfirmed],
        keys: impl Iterator<Item = &'a Arc<Accepting>> + Clone,
        behind: Option<NodeId>,
    ) -> Self {
        let unknown = behind.map(|node_id| UnvouchedGroup {
            node_id,
            key: None,
            why: WhyUnvouched::KeysUnknown,
        });
        let of_node = |node: &NodeConfirmed| {
            let node = node.clone();
            keys.clone().filter_map(move |key| {
                let why = why_unvouched(&node, key)?;
                Some(UnvouchedGroup {
                    node_id: node.node_id,
                    key: Some(key.clone()),
                    why,
                })
            })
        };
        let mut all = unknown.into_iter().chain(nodes.iter().flat_map(of_node));
        let groups = all.by_ref().take(UNVOUCHED_MAX).collect();
        Self {
            groups,
            more: all.count() as u64,
        }
    }
}

/// Returns the reason a node cannot account for an API key's verifiers, or `None` if it can.
fn why_unvouched(node: &NodeConfirmed, key: &Accepting) -> Option<WhyUnvouched> {
    let report = match (&node.verifiers, node.reply) {
        (Some(report), NodeReply::Applied) => report,
        (_, reply) => return Some(WhyUnvouched::Node(reply)),
    };
    let accepts_ms = lease_ms(WIDEST_STALENESS_MS)
        .saturating_add(lease_ms(key.accept_seconds.saturating_mul(1000)));
    match report.accepting_known_ms {
        0 => Some(WhyUnvouched::Forgotten),
        // A node grants no lease for an API key until it has published that key's record. A key
        // recorded after `caught_up_index` therefore had no verifiers before the restart.
        known_ms if known_ms < accepts_ms && key.index <= report.caught_up => {
            Some(WhyUnvouched::Restarted)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_survives_encoding() {
        let whys = [Why::Silent, Why::Gone, Why::Expired];
        let rows = whys
            .map(|why| WaitingVerifiers {
                key_name: "app".into(),
                why,
                accept_seconds: Some(5),
                verifiers: 2,
            })
            .to_vec();
        for doubt in [
            None,
            Some(LeaseCountUnknown::Young),
            Some(LeaseCountUnknown::Forgotten),
        ] {
            let (complete, rows) = (doubt.is_none(), rows.clone());
            let report = Report {
                complete,
                acked: 1,
                waiting: 2,
                expired: 3,
                unbounded: 4,
                doubt,
                accepting_known_ms: 5,
                caught_up: 6,
                rows,
            };
            assert_eq!(decode_report(encode_report(report.clone())), report);
        }
    }

    fn keys() -> Vec<Arc<Accepting>> {
        vec![
            Arc::new(Accepting {
                index: 3,
                key_name: "edge".into(),
                accept_seconds: 60,
            }),
            Arc::new(Accepting {
                index: 9,
                key_name: "cache".into(),
                accept_seconds: 3_600,
            }),
        ]
    }

    fn applied(node_id: NodeId, accepting_known_ms: u64) -> NodeConfirmed {
        let verifiers = Some(Report {
            complete: true,
            accepting_known_ms,
            caught_up: 9,
            ..Report::default()
        });
        NodeConfirmed {
            node_id,
            reply: NodeReply::Applied,
            verifiers,
            applied_at: Some(BootTime(1)),
            refused_at: Some(BootTime(1)),
        }
    }

    fn named(
        nodes: &[NodeConfirmed],
        keys: &[Arc<Accepting>],
    ) -> Vec<(NodeId, String, WhyUnvouched)> {
        let all = UnboundedVerifiers::collect(nodes, keys.iter(), None);
        assert_eq!(all.more, 0);
        all.groups
            .into_iter()
            .map(|it| (it.node_id, it.key.expect("a key").key_name.clone(), it.why))
            .collect()
    }

    #[test]
    fn unheard_node_accounts_for_no_verifier() {
        for reply in [NodeReply::Silent, NodeReply::Behind, NodeReply::Left] {
            let nodes = [
                applied(1, u64::MAX),
                NodeConfirmed::unconfirmed(2, reply, None),
            ];
            let why = WhyUnvouched::Node(reply);
            assert_eq!(
                named(&nodes, &keys()),
                [(2, "edge".to_owned(), why), (2, "cache".to_owned(), why)]
            );
            assert_eq!(named(&nodes, &[]), [], "without such keys nobody is named");
        }
    }

    #[test]
    fn old_enough_process_accounts_for_its_verifiers() {
        let edge_ms = lease_ms(60_000) + lease_ms(60_000);
        assert_eq!(
            named(&[applied(1, edge_ms - 1)], &keys()[..1]),
            [(1, "edge".to_owned(), WhyUnvouched::Restarted)]
        );
        assert_eq!(
            named(&[applied(1, edge_ms)], &keys()),
            [(1, "cache".to_owned(), WhyUnvouched::Restarted)]
        );
        assert_eq!(
            named(&[applied(1, edge_ms + 3_600_000 + 3_600)], &keys()),
            []
        );
        assert_eq!(
            named(&[applied(1, 0)], &keys()[..1]),
            [(1, "edge".to_owned(), WhyUnvouched::Forgotten)]
        );
    }

    #[test]
    fn process_accounts_for_keys_recorded_later() {
        let late = [Arc::new(Accepting {
            index: 10,
            key_name: "late".into(),
            accept_seconds: 60,
        })];
        assert_eq!(named(&[applied(1, 1)], &late), []);
        assert_eq!(
            named(&[applied(1, 0)], &late),
            [(1, "late".to_owned(), WhyUnvouched::Forgotten)]
        );
    }

    #[test]
    fn node_that_is_behind_reports_unknown_keys() {
        let all = UnboundedVerifiers::collect(
            &[applied(1, u64::MAX), applied(3, 1)],
            keys()[..1].iter(),
            Some(3),
        );
        assert_eq!(
            all.groups[0],
            UnvouchedGroup {
                node_id: 3,
                key: None,
                why: WhyUnvouched::KeysUnknown
            }
        );
        assert_eq!(
            (all.groups.len(), all.groups[1].node_id),
            (2, 3),
            "those that it knows are named all the same"
        );
    }

    #[test]
    fn many_are_counted_and_not_all_named() {
        let key = |n| {
            Arc::new(Accepting {
                index: n,
                key_name: format!("key-{n}"),
                accept_seconds: 60,
            })
        };
        let keys: Vec<_> = (0..100).map(key).collect();
        let silent = |node_id| NodeConfirmed::unconfirmed(node_id, NodeReply::Silent, None);
        let all = UnboundedVerifiers::collect(&[silent(1), silent(2)], keys.iter(), None);
        assert_eq!(
            (all.groups.len(), all.more),
            (UNVOUCHED_MAX, 200 - UNVOUCHED_MAX as u64)
        );
    }
}
