//! G8: subscribers resume the feed on another node without a gap or a duplicate, while leaders die.
//!
//! 1. There is a subscriber at each node. Clients start and revoke sessions on all nodes.
//! 2. Twice, the leader is killed, and restarted when the others have gone on. In between, every
//!    subscriber is disconnected and resumes at another node.
//! 3. Each subscriber got exactly the committed revocations since it began, in order and byte for
//!    byte the same.

use cluster_tests::chance::Chance;
use cluster_tests::check;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::{self, wait_for};
use cluster_tests::history::{Operation, OperationOutcome};
use cluster_tests::load;
use std::collections::BTreeSet;
use std::time::Duration;

const REVOCATIONS_A_ROUND: usize = 12;

#[test]
fn feed_resumes_elsewhere_under_leader_kills() {
    let chance = Chance::of_this_run("feed_under_leader_kills");
    let cluster = TestCluster::formed_as(ClusterPlan::new("feed_under_leader_kills", 3).redis(&[]));
    let first = cluster.client("story").start_surely(1, "ada");
    let subscribers = [1, 2, 3].map(|node| cluster.follow(node, Some(&first.position), ""));
    load::with_clients(&cluster, &chance, 3, &[1, 2, 3], || {
        for round in 1..=2 {
            more_revocations(&cluster);
            let leader = cluster.wait_leader();
            cluster.kill(leader);
            cluster.all_fresh();
            more_revocations(&cluster);
            subscribers.iter().for_each(|it| it.break_off());
            cluster.start(leader);
            cluster.all_fresh();
            println!("round {round}: node {leader} led, died and came back");
        }
        more_revocations(&cluster);
    });
    cluster.all_fresh();
    let last = cluster.client("story").start_surely(1, "ada");
    let last = cluster.client("story").revoke_surely(1, &last);
    let told = subscribers.map(|subscriber| {
        subscriber.wait_index(last.index);
        subscriber.told()
    });
    assert!(
        told.iter()
            .all(|it| it.last().is_some_and(|it| it.connection >= 3)),
        "every subscriber has resumed"
    );
    assert!(
        told.iter().flatten().all(|it| it.event != "resync"),
        "the backlog reached back far enough"
    );
    check::none_of(&check::feeds(&told, &acknowledged(&cluster)));
    facts::happy_end(&cluster);
}

/// The indexes of the acknowledged revocations that must be in the feed. A revocation that ended
/// nothing makes no event. So of several revocations of a session, only the first counts. If one of
/// them has an unknown outcome or an unknown index, none counts.
fn acknowledged(cluster: &TestCluster) -> BTreeSet<u64> {
    let mut ended: BTreeSet<String> = BTreeSet::new();
    let mut lines = cluster.recorder().lines();
    lines.sort_by_key(|it| match it.ending {
        OperationOutcome::Done { index } => index,
        _ => u64::MAX,
    });
    let mut perhaps: BTreeSet<String> = BTreeSet::new();
    for line in &lines {
        if let (
            Operation::RevokeSession { session },
            OperationOutcome::Unknown | OperationOutcome::Acknowledged,
        ) = (&line.operation, &line.ending)
        {
            perhaps.insert(session.clone());
        }
    }
    let mut indexes = BTreeSet::new();
    for line in lines {
        if let (Operation::RevokeSession { session }, OperationOutcome::Done { index }) =
            (line.operation, line.ending)
            && !perhaps.contains(&session)
            && ended.insert(session)
        {
            indexes.insert(index);
        }
    }
    indexes
}

#[track_caller]
fn more_revocations(cluster: &TestCluster) {
    let wanted = acknowledged(cluster).len() + REVOCATIONS_A_ROUND;
    wait_for(
        "more acknowledged revocations",
        Duration::from_secs(30),
        || (acknowledged(cluster).len() >= wanted).then_some(()),
    );
}
