//! The handshake step in which two nodes check whether either disk was rolled back (G1).

use crate::raft::peers::local::Local;
use crate::raft::peers::wire::{DISKS_SINCE, DiskReport, Frames, Hello, WireError, receive, send};
use curfew_model::domain::{DiskFacts, KnownDisk, LogIndex, NodeId};

pub(super) struct DiskCheck<'a> {
    local: &'a Local,
    peer: NodeId,
    /// The last known state of the peer's disk, captured before the peer builds its report.
    remembered: Option<KnownDisk>,
}

impl<'a> DiskCheck<'a> {
    /// Must be called before this node sends its proof, which prompts the peer to report.
    pub(super) fn begin(local: &'a Local, peer: NodeId) -> Self {
        Self {
            local,
            peer,
            remembered: local.disks.known(peer),
        }
    }

    /// Exchanges and evaluates the reports. Both nodes must already be authenticated.
    pub(super) async fn exchange(
        self,
        frames: &mut Frames,
        mine: &Hello,
        theirs: &Hello,
    ) -> Result<(), WireError> {
        if mine.protocol.min(theirs.protocol) < DISKS_SINCE {
            return Ok(());
        }
        let sent = DiskReport {
            own: self.local.disk_facts(),
            yours: self.remembered.clone(),
        };
        send(frames, &sent).await?;
        let received = receive(frames).await?;
        if mine.cluster.is_some() && mine.cluster == theirs.cluster {
            self.evaluate(&sent.own, received);
        }
        Ok(())
    }

    fn evaluate(&self, own: &DiskFacts, mut report: DiskReport) {
        if report
            .yours
            .as_ref()
            .is_some_and(|it| self.shows_split_brain(it))
        {
            let (me, peer) = (self.local.node_id(), self.peer);
            self.local.contradiction.found(&format!(
                "node {me} has an older disk than node {peer} remembers"
            ));
        }
        // Replication continues on other connections, so the peer may have acknowledged more entries
        // since it wrote its report. That must not count as a rollback.
        if report.own.last >= self.remembered.as_ref().map_or(0, |it| it.acknowledged) {
            report.own.last = LogIndex::MAX;
        }
        self.local
            .disks
            .hear(self.peer, &report.own, report.yours, own);
    }

    /// Whether this node is the sole voter because its disk predates the peer's joining. Such a
    /// node needs no votes, so being rejected by the other members doesn't stop it.
    fn shows_split_brain(&self, peers_memory: &KnownDisk) -> bool {
        let local = self.local;
        local.is_leader()
            && local.other_voters().is_empty()
            && local.member(self.peer).is_none()
            && local.view.read().retired(self.peer).is_none()
            && peers_memory.is_ahead_of(&local.disk_facts())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::{Plan, TestNode};
    use std::collections::BTreeSet;

    fn known(acknowledged: LogIndex) -> KnownDisk {
        KnownDisk {
            acknowledged,
            ..KnownDisk::default()
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn replication_during_a_handshake_is_not_a_rollback() {
        let node = TestNode::alone(Plan::new(1)).await;
        let local = node.cluster.local();
        for (last, is_admitted) in [(100, true), (99, false)] {
            local.disks.learn([(2, known(100))].into());
            let check = DiskCheck::begin(local, 2);
            let own = DiskFacts {
                last,
                ..DiskFacts::default()
            };
            local.disks.tell(1, &[(2, 150)].into());
            check.evaluate(&local.disk_facts(), DiskReport { own, yours: None });
            let admitted = local.disks.admit(2, 1, &[1], &BTreeSet::new());
            assert_eq!(admitted.is_ok(), is_admitted, "{admitted:?}");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn only_an_unknown_member_with_a_newer_memory_stops_a_sole_voter() {
        let node = TestNode::alone(Plan::new(1)).await;
        let learner = TestNode::joining(Plan::new(2), &node).await;
        node.add_learner(&learner).await;
        let local = node.cluster.local();
        let last = local.disk_facts().last;
        for (peer, acknowledged, stops) in [
            (3, last, false),
            (2, last + 1_000, false),
            (3, last + 1_000, true),
        ] {
            let report = DiskReport {
                own: DiskFacts::default(),
                yours: Some(known(acknowledged)),
            };
            DiskCheck::begin(local, peer).evaluate(&local.disk_facts(), report);
            assert_eq!(node.cluster.contradiction().is_some(), stops, "node {peer}");
        }
    }
}
