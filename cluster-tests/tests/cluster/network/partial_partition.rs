//! A leader that reaches only a minority doesn't prevent a connected majority from electing another.

use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions;
use cluster_tests::proxy::LinkState;

#[test]
fn majority_elects_a_leader_while_the_old_one_reaches_a_follower() {
    let cluster = TestCluster::launch("partial-partition", 5);
    let leader = cluster.wait_all_fresh();
    let [stopped, reachable, first, second] = [0, 1, 2, 3].map(|offset| 1 + (leader + offset) % 5);
    let client = cluster.client("test");
    let session = client.start_with_retry(leader, "ada");

    cluster.kill(stopped);
    for node in [first, second] {
        cluster.set_links(leader, node, LinkState::Cut);
    }
    client.revoke_with_retry(first, &session);
    cluster.wait_fresh(&[reachable, first, second]);

    cluster.heal();
    cluster.start(stopped);
    conditions::check_final_state(&cluster);
}
