//! G2, G3: responses that arrive late do not confirm a leader that has been replaced.
//!
//! 1. Both followers store an entry. The network holds their responses back.
//! 2. They elect a new leader, which revokes a session. A strict read waits at the old leader.
//! 3. One response arrives. The old leader commits the entry, and tells the followers so.
//! 4. The other response arrives. It answers the entry, not that later message: the read is not accepted.

use cluster_tests::client::ReadLevel;
use cluster_tests::clock::park;
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts;
use cluster_tests::proxy::LinkState;
use std::time::Duration;

/// A read-index round of a leader without a majority ends after 700 ms. Then the next one begins.
const NEXT_ROUND: Duration = Duration::from_millis(750);

#[test]
fn late_responses_confirm_no_old_leader() {
    let cluster = TestCluster::formed("late_responses", 3);
    let old = cluster.all_fresh();
    let followers = [1 + old % 3, 1 + (old + 1) % 3];
    let client = cluster.client("story");
    let session = client.start_surely(old, "ada");
    facts::equal_digests(&cluster);

    for follower in followers {
        cluster.set_link(old, follower, LinkState::HoldDown);
        cluster.set_link(follower, old, LinkState::Hold);
    }
    let read = std::thread::scope(|scope| {
        let write = scope.spawn(|| client.start(old, "bob"));
        let new = cluster.fresh(&followers);
        cluster.set_links_of(old, LinkState::Hold);
        client.revoke_surely(new, &session);
        let read = client.authenticate_held(old, &session, ReadLevel::Strict);
        park(NEXT_ROUND);

        cluster.set_link(old, followers[0], LinkState::HoldUp);
        drop(write.join().expect("the write ends"));
        cluster.set_link(old, followers[1], LinkState::HoldUp);
        read.answer()
    });
    assert!(!read.is_active(), "the old leader accepted: {read:?}");

    cluster.heal();
    facts::happy_end(&cluster);
}
