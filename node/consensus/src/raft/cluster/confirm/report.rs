//! Each node's report for a confirmed revocation, its wire format, and the verifiers that no report
//! accounts for (G4).

use crate::feed::{AckReport, IncompleteReason, UnackedReason, UnackedVerifiers, lease_ms};
use crate::raft::peers::wire::{ConfirmReport, ConfirmRow};
use curfew_model::domain::NodeId;
use curfew_platform::clock::BootTime;
use curfew_state::StaleAcceptance;
use std::sync::Arc;

/// One node's result in a confirmation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeConfirmation {
    pub node_id: NodeId,
    pub status: NodeConfirmStatus,
    /// The node's report on its verifiers. If the node did not report, this is estimated from its
    /// last known counts, if any.
    pub verifiers: Option<AckReport>,
    /// When the node first reported that it had applied the revocation.
    pub applied_at: Option<BootTime>,
    /// When the node reported that no verifiers remained to wait for.
    pub completed_at: Option<BootTime>,
}

impl NodeConfirmation {
    /// Creates the result for a node that has not confirmed the revocation.
    pub fn unconfirmed(
        node_id: NodeId,
        status: NodeConfirmStatus,
        verifiers: Option<AckReport>,
    ) -> Self {
        Self {
            node_id,
            status,
            verifiers,
            applied_at: None,
            completed_at: None,
        }
    }
}

/// A node's status in a confirmation. Unless it is `Applied`, the confirmation waits for the node's
/// lease to expire.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeConfirmStatus {
    /// The node has applied the revocation.
    Applied,
    /// The node responded, but has not applied the revocation.
    Behind,
    /// The node did not respond.
    Unresponsive,
    /// The node recently left the cluster.
    Removed,
}

const RECENTLY_STARTED: u8 = 1;
const EVICTED: u8 = 2;
const UNRESPONSIVE: u8 = 1;
const DISCONNECTED: u8 = 2;
const EXPIRED: u8 = 3;

/// Converts a report to its wire format.
pub(crate) fn encode_report(report: AckReport) -> ConfirmReport {
    let AckReport {
        complete,
        acked,
        waiting,
        expired,
        unbounded,
        incomplete_reason,
        unbounded_tracked_ms,
        caught_up_index,
        rows,
    } = report;
    let incomplete_reason = match incomplete_reason {
        None => 0,
        Some(IncompleteReason::RecentlyStarted) => RECENTLY_STARTED,
        Some(IncompleteReason::Evicted) => EVICTED,
    };
    let encode_row = |UnackedVerifiers {
                          key_name,
                          reason,
                          accept_seconds,
                          verifiers,
                      }| {
        let reason = match reason {
            UnackedReason::Unresponsive => UNRESPONSIVE,
            UnackedReason::Disconnected => DISCONNECTED,
            UnackedReason::Expired => EXPIRED,
        };
        ConfirmRow {
            key_name,
            reason,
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
        incomplete_reason,
        unbounded_tracked_ms,
        caught_up_index,
        rows: rows.into_iter().map(encode_row).collect(),
    }
}

/// Decodes a peer's report. Unknown reason codes fall back to `Evicted` or `Unresponsive`.
pub(crate) fn decode_report(report: ConfirmReport) -> AckReport {
    let ConfirmReport {
        complete,
        acked,
        waiting,
        expired,
        unbounded,
        incomplete_reason,
        unbounded_tracked_ms,
        caught_up_index,
        rows,
    } = report;
    let incomplete_reason = match incomplete_reason {
        0 => None,
        RECENTLY_STARTED => Some(IncompleteReason::RecentlyStarted),
        _ => Some(IncompleteReason::Evicted),
    };
    let decode_row = |ConfirmRow {
                          key_name,
                          reason,
                          accept_seconds,
                          verifiers,
                      }| {
        let reason = match reason {
            DISCONNECTED => UnackedReason::Disconnected,
            EXPIRED => UnackedReason::Expired,
            _ => UnackedReason::Unresponsive,
        };
        UnackedVerifiers {
            key_name,
            reason,
            accept_seconds,
            verifiers,
        }
    };
    AckReport {
        complete,
        acked,
        waiting,
        expired,
        unbounded,
        incomplete_reason,
        unbounded_tracked_ms,
        caught_up_index,
        rows: rows.into_iter().map(decode_row).collect(),
    }
}

// Only the node that serves a verifier's stream knows about it, so the verifier becomes untracked
// if that node is unreachable, removed, or restarted. However, the replicated state records which
// API keys have verifiers that accept JWTs while stale, so any node can list those keys.
// Confirmations do not wait for such verifiers, which are limited only by the acceptance period
// that they declared.

/// The maximum number of groups listed in a response. Any additional groups are only counted.
pub(crate) const UNTRACKED_GROUPS_MAX: usize = 64;
/// The largest `max_staleness` that any policy allows. It is assumed for streams from before a
/// restart.
const STALENESS_LIMIT_MS: u64 = 60_000;

/// Verifiers that may accept JWTs while stale and that no node's report accounts for.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct UntrackedVerifiers {
    /// At most `UNTRACKED_GROUPS_MAX` groups, ordered by node.
    pub groups: Vec<UntrackedGroup>,
    /// The number of groups beyond the limit.
    pub omitted: u64,
}

/// The untracked verifiers for one API key on one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UntrackedGroup {
    pub node_id: NodeId,
    /// The API key, or `None` if the reason is [`UntrackedReason::KeysUnknown`].
    pub key: Option<Arc<StaleAcceptance>>,
    pub reason: UntrackedReason,
}

/// The reason a node cannot account for verifiers that accept JWTs while stale.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UntrackedReason {
    /// The node has not reported that it has applied the revocation.
    NodeUnconfirmed(NodeConfirmStatus),
    /// The node restarted within the verifiers' acceptance period, and they may have been
    /// subscribed before the restart.
    Restarted,
    /// Too many verifiers disconnected at once, so the node evicted some from its lease table.
    Evicted,
    /// The coordinating node has not applied the revocation, so it may be missing some API keys.
    KeysUnknown,
}

impl UntrackedVerifiers {
    /// Finds the API keys that each node's report cannot account for. `lagging_node` is this node's
    /// ID if it has not applied the revocation, in which case `keys` may be incomplete.
    pub(crate) fn collect<'a>(
        nodes: &[NodeConfirmation],
        keys: impl Iterator<Item = &'a Arc<StaleAcceptance>> + Clone,
        lagging_node: Option<NodeId>,
    ) -> Self {
        let unknown = lagging_node.map(|node_id| UntrackedGroup {
            node_id,
            key: None,
            reason: UntrackedReason::KeysUnknown,
        });
        let node_groups = |node: &NodeConfirmation| {
            let node = node.clone();
            keys.clone().filter_map(move |key| {
                let reason = untracked_reason(&node, key)?;
                Some(UntrackedGroup {
                    node_id: node.node_id,
                    key: Some(key.clone()),
                    reason,
                })
            })
        };
        let mut all_groups = unknown
            .into_iter()
            .chain(nodes.iter().flat_map(node_groups));
        let groups = all_groups.by_ref().take(UNTRACKED_GROUPS_MAX).collect();
        Self {
            groups,
            omitted: all_groups.count() as u64,
        }
    }
}

/// Returns the reason a node cannot account for an API key's verifiers, or `None` if it can.
fn untracked_reason(node: &NodeConfirmation, key: &StaleAcceptance) -> Option<UntrackedReason> {
    let report = match (&node.verifiers, node.status) {
        (Some(report), NodeConfirmStatus::Applied) => report,
        (_, status) => return Some(UntrackedReason::NodeUnconfirmed(status)),
    };
    let accept_window_ms = lease_ms(STALENESS_LIMIT_MS)
        .saturating_add(lease_ms(key.accept_seconds.saturating_mul(1000)));
    match report.unbounded_tracked_ms {
        0 => Some(UntrackedReason::Evicted),
        // A node grants no lease for an API key until it has published that key's record. A key
        // recorded after `caught_up_index` therefore had no verifiers before the restart.
        tracked_ms if tracked_ms < accept_window_ms && key.index <= report.caught_up_index => {
            Some(UntrackedReason::Restarted)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_encoding_round_trips() {
        let reasons = [
            UnackedReason::Unresponsive,
            UnackedReason::Disconnected,
            UnackedReason::Expired,
        ];
        let rows = reasons
            .map(|reason| UnackedVerifiers {
                key_name: "app".into(),
                reason,
                accept_seconds: Some(5),
                verifiers: 2,
            })
            .to_vec();
        for incomplete_reason in [
            None,
            Some(IncompleteReason::RecentlyStarted),
            Some(IncompleteReason::Evicted),
        ] {
            let complete = incomplete_reason.is_none();
            let rows = rows.clone();
            let report = AckReport {
                complete,
                acked: 1,
                waiting: 2,
                expired: 3,
                unbounded: 4,
                incomplete_reason,
                unbounded_tracked_ms: 5,
                caught_up_index: 6,
                rows,
            };
            assert_eq!(decode_report(encode_report(report.clone())), report);
        }
    }

    fn keys() -> Vec<Arc<StaleAcceptance>> {
        vec![
            Arc::new(StaleAcceptance {
                index: 3,
                key_name: "edge".into(),
                accept_seconds: 60,
            }),
            Arc::new(StaleAcceptance {
                index: 9,
                key_name: "cache".into(),
                accept_seconds: 3_600,
            }),
        ]
    }

    fn applied_node(node_id: NodeId, unbounded_tracked_ms: u64) -> NodeConfirmation {
        let verifiers = Some(AckReport {
            complete: true,
            unbounded_tracked_ms,
            caught_up_index: 9,
            ..AckReport::default()
        });
        NodeConfirmation {
            node_id,
            status: NodeConfirmStatus::Applied,
            verifiers,
            applied_at: Some(BootTime(1)),
            completed_at: Some(BootTime(1)),
        }
    }

    fn untracked_groups(
        nodes: &[NodeConfirmation],
        keys: &[Arc<StaleAcceptance>],
    ) -> Vec<(NodeId, String, UntrackedReason)> {
        let untracked = UntrackedVerifiers::collect(nodes, keys.iter(), None);
        assert_eq!(untracked.omitted, 0);
        untracked
            .groups
            .into_iter()
            .map(|group| {
                (
                    group.node_id,
                    group.key.expect("a key").key_name.clone(),
                    group.reason,
                )
            })
            .collect()
    }

    #[test]
    fn unconfirmed_node_leaves_all_keys_untracked() {
        for status in [
            NodeConfirmStatus::Unresponsive,
            NodeConfirmStatus::Behind,
            NodeConfirmStatus::Removed,
        ] {
            let nodes = [
                applied_node(1, u64::MAX),
                NodeConfirmation::unconfirmed(2, status, None),
            ];
            let reason = UntrackedReason::NodeUnconfirmed(status);
            assert_eq!(
                untracked_groups(&nodes, &keys()),
                [
                    (2, "edge".to_owned(), reason),
                    (2, "cache".to_owned(), reason)
                ]
            );
            assert_eq!(
                untracked_groups(&nodes, &[]),
                [],
                "no API key accepts JWTs while stale"
            );
        }
    }

    #[test]
    fn key_is_untracked_until_uptime_exceeds_acceptance_period() {
        let edge_ms = lease_ms(60_000) + lease_ms(60_000);
        assert_eq!(
            untracked_groups(&[applied_node(1, edge_ms - 1)], &keys()[..1]),
            [(1, "edge".to_owned(), UntrackedReason::Restarted)]
        );
        assert_eq!(
            untracked_groups(&[applied_node(1, edge_ms)], &keys()),
            [(1, "cache".to_owned(), UntrackedReason::Restarted)]
        );
        assert_eq!(
            untracked_groups(&[applied_node(1, edge_ms + 3_600_000 + 3_600)], &keys()),
            []
        );
        assert_eq!(
            untracked_groups(&[applied_node(1, 0)], &keys()[..1]),
            [(1, "edge".to_owned(), UntrackedReason::Evicted)]
        );
    }

    #[test]
    fn key_recorded_after_restart_is_tracked() {
        let late_keys = [Arc::new(StaleAcceptance {
            index: 10,
            key_name: "late".into(),
            accept_seconds: 60,
        })];
        assert_eq!(untracked_groups(&[applied_node(1, 1)], &late_keys), []);
        assert_eq!(
            untracked_groups(&[applied_node(1, 0)], &late_keys),
            [(1, "late".to_owned(), UntrackedReason::Evicted)]
        );
    }

    #[test]
    fn lagging_node_reports_unknown_keys() {
        let untracked = UntrackedVerifiers::collect(
            &[applied_node(1, u64::MAX), applied_node(3, 1)],
            keys()[..1].iter(),
            Some(3),
        );
        assert_eq!(
            untracked.groups[0],
            UntrackedGroup {
                node_id: 3,
                key: None,
                reason: UntrackedReason::KeysUnknown
            }
        );
        assert_eq!(
            (untracked.groups.len(), untracked.groups[1].node_id),
            (2, 3),
            "the known keys are still listed"
        );
    }

    #[test]
    fn groups_over_limit_are_counted_but_not_listed() {
        let key = |n| {
            Arc::new(StaleAcceptance {
                index: n,
                key_name: format!("key-{n}"),
                accept_seconds: 60,
            })
        };
        let keys: Vec<_> = (0..100).map(key).collect();
        let unresponsive =
            |node_id| NodeConfirmation::unconfirmed(node_id, NodeConfirmStatus::Unresponsive, None);
        let untracked =
            UntrackedVerifiers::collect(&[unresponsive(1), unresponsive(2)], keys.iter(), None);
        assert_eq!(
            (untracked.groups.len(), untracked.omitted),
            (UNTRACKED_GROUPS_MAX, 200 - UNTRACKED_GROUPS_MAX as u64)
        );
    }
}
