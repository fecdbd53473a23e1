//! The handshake step in which two nodes check whether either disk was rolled back (G1).

use super::copy_check::{check_identity_is_free, yield_to_original};
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::wire::{
    DiskReport, FramedStream, HandshakeResult, Hello, WireError, receive, send,
};
use curfew_model::domain::{DiskState, KnownDisk, LogIndex, NodeId};

pub(super) struct DiskCheck<'a> {
    local: &'a LocalNode,
    peer: NodeId,
    /// The last known state of the peer's disk, captured before the peer builds its report.
    last_known: Option<KnownDisk>,
}

impl<'a> DiskCheck<'a> {
    /// Must be called before this node sends its proof, which prompts the peer to report.
    pub(super) fn begin(local: &'a LocalNode, peer: NodeId) -> Self {
        Self {
            local,
            peer,
            last_known: local.disks.last_known(peer),
        }
    }

    /// Exchanges and evaluates the reports. Both nodes must already be authenticated. If either is
    /// a copy, records nothing and returns the rejection.
    pub(super) async fn exchange(
        self,
        frames: &mut FramedStream,
        local_hello: &Hello,
        peer_hello: &Hello,
    ) -> Result<Option<HandshakeResult>, WireError> {
        let local = self.local;
        let sent = DiskReport {
            sender_disk: local.disk_state(),
            receiver_disk: self.last_known.clone(),
            is_serving: local.holders.is_serving(local.clock.boot()),
        };
        send(frames, &sent).await?;
        let received: DiskReport = receive(frames).await?;
        let Some(cluster) = peer_hello.cluster else {
            return Ok(None);
        };
        if local_hello.cluster != Some(cluster) {
            return Ok(yield_to_original(local, cluster, received.is_serving).await);
        }
        let rejection = check_identity_is_free(local, peer_hello, frames);
        if rejection.is_none() {
            self.evaluate(&sent.sender_disk, received);
        }
        Ok(rejection)
    }

    fn evaluate(&self, local_disk: &DiskState, mut report: DiskReport) {
        if report
            .receiver_disk
            .as_ref()
            .is_some_and(|disk| self.is_split_brain(disk))
        {
            let local_id = self.local.node_id();
            let peer = self.peer;
            self.local.consistency.report_rollback(&format!(
                "node {local_id} has an older disk than node {peer} remembers"
            ));
        }
        // Replication continues on other connections, so the peer may have acknowledged more entries
        // since it wrote its report. That must not count as a rollback.
        if report.sender_disk.last_index
            >= self.last_known.as_ref().map_or(0, |disk| disk.acknowledged)
        {
            report.sender_disk.last_index = LogIndex::MAX;
        }
        self.local.disks.record_report(
            self.peer,
            &report.sender_disk,
            report.receiver_disk,
            local_disk,
        );
    }

    /// Whether this node is the sole voter because its disk predates the peer's joining. Such a
    /// node needs no votes, so being rejected by the other members doesn't stop it.
    fn is_split_brain(&self, expected_disk: &KnownDisk) -> bool {
        let local = self.local;
        local.is_leader()
            && local.other_voters().is_empty()
            && local.member(self.peer).is_none()
            && local.view.read().retired_store_uuid(self.peer).is_none()
            && expected_disk.is_ahead_of(&local.disk_state())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::{NodeOptions, TestNode};

    fn known_disk(acknowledged: LogIndex) -> KnownDisk {
        KnownDisk {
            acknowledged,
            ..KnownDisk::default()
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn replication_during_a_handshake_is_not_a_rollback() {
        let node = TestNode::start_single(NodeOptions::new(1)).await;
        let local = node.cluster.local();
        for (last_index, is_accepted) in [(100, true), (99, false)] {
            local
                .disks
                .apply_leader_report([(2, known_disk(100))].into());
            let check = DiskCheck::begin(local, 2);
            let sender_disk = DiskState {
                last_index,
                ..DiskState::default()
            };
            local.disks.build_leader_report(1, &[(2, 150)].into());
            check.evaluate(
                &local.disk_state(),
                DiskReport {
                    sender_disk,
                    receiver_disk: None,
                    is_serving: false,
                },
            );
            let result = local.disks.check_peer(2, 1, &[1]);
            assert_eq!(result.is_ok(), is_accepted, "{result:?}");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn sole_voter_stops_only_if_unknown_peer_reports_a_rollback() {
        let node = TestNode::start_single(NodeOptions::new(1)).await;
        let learner = TestNode::start_joining(NodeOptions::new(2), &node).await;
        node.add_learner(&learner).await;
        let local = node.cluster.local();
        let last = local.disk_state().last_index;
        for (peer, acknowledged, should_stop) in [
            (3, last, false),
            (2, last + 1_000, false),
            (3, last + 1_000, true),
        ] {
            let report = DiskReport {
                sender_disk: DiskState::default(),
                receiver_disk: Some(known_disk(acknowledged)),
                is_serving: false,
            };
            DiskCheck::begin(local, peer).evaluate(&local.disk_state(), report);
            assert_eq!(
                node.cluster.contradiction().is_some(),
                should_stop,
                "node {peer}"
            );
        }
    }
}
