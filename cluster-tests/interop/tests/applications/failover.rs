//! When an application's node fails, users stay logged in and pages keep working.
//!
//! Express and Django use the Sentinel setups from `docs/use/redis-clients.md`.
//!
//! 1. A user logs in to each application. The browser reloads and saves every 100 ms.
//! 2. The node that serves both is the leader. It is restarted, killed, paused, and partitioned.
//! 3. Every page shows the user and the previous page's save. Only the partition may cause errors.
//! 4. A revocation logs both users out, which proves that the test can detect a logout.
//!
//! `scripts/interop failover` also measures the failover time and runs the other frameworks.

use cluster_interop::{ExampleResult, applications};
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions;

#[test]
fn users_stay_logged_in_during_node_failure() {
    let cluster =
        TestCluster::launch_with(applications::cluster_plan("applications_lose_their_node"));
    let mut evaluate = |name: &str, result: &ExampleResult| match result {
        ExampleResult::Passed => println!("{name}"),
        ExampleResult::Skipped(reason) => test_support::skip(&format!("{name}: {reason}")),
        ExampleResult::Failed(reason) => panic!("{name}: {reason}"),
    };
    applications::run_failover(&["Express", "Django"], &cluster, &mut evaluate);
    conditions::check_final_state(&cluster);
}
