//! Operations that are documented to complete within a fixed time. The cluster tier checks their
//! results; these tests check their duration.

use cluster_tests::client::RecordingClient;
use cluster_tests::clock::now_us;
use cluster_tests::cluster::{ClusterPlan, PRODUCTION_STALENESS_MS, TestCluster};
use cluster_tests::conditions::{self, wait_for};
use serde_json::json;

/// Extra time allowed because the nodes are unoptimized builds.
const SLACK_MS: u64 = 1_000;

#[test]
fn confirmation_takes_at_most_max_staleness() {
    let cluster = launch_cluster("confirmation_deadline", 3);
    let client = cluster.client("confirms").confirm_everywhere();
    let leader = cluster.wait_leader();
    let follower = 1 + leader % 3;

    cluster.pause(follower);
    assert_confirmed_in_time(&client, leader);

    cluster.kill(follower);
    cluster.start(follower);
    cluster.wait_all_fresh();
    assert_confirmed_in_time(&client, follower);

    conditions::remove_member(&client, leader, follower);
    assert_confirmed_in_time(&client, leader);
}

#[test]
fn revoking_an_api_key_closes_its_streams_within_a_second() {
    let cluster = launch_cluster("stream_deadline", 3);
    let client = cluster.client("operator");
    let body = json!({"name": "streams", "scopes": ["revocations:read"]});
    let key = client.admin_write(1, "POST", "/admin/v1/api-keys", Some(&body));
    let key = key.expect_applied("a new API key");
    let _streams = [1, 2, 3].map(|node| {
        let stream = cluster.subscribe_with_key(node, &key.json_string("/key"));
        stream.wait("the first event", |events| events.first().map(drop));
        stream
    });

    let path = format!("/admin/v1/api-keys/{}", key.json_string("/api_key/id"));
    client
        .admin_write(2, "DELETE", &path, None)
        .expect_applied("a revocation");
    assert_within(1_000 + SLACK_MS, "all streams have ended", || {
        (1..=3).all(|node| cluster.metric(node, "curfew_feed_subscribers") == 0.0)
    });
}

#[test]
fn accepted_clock_step_applies_within_a_second() {
    let cluster = launch_cluster("clock_deadline", 1);
    let is_clock_wrong = || {
        let conditions = cluster.readyz(1).expect("a response").body["conditions"].take();
        let mut conditions = conditions.as_array().expect("a list").iter();
        conditions.any(|condition| condition["name"] == "clock" && condition["ok"] == false)
    };
    // The command reads the real system clock, so start an hour behind and step forward to it.
    cluster.kill(1);
    cluster.wipe(1);
    cluster.step_wall_clock(1, -3_600_000);
    cluster.start(1);
    cluster.wait_all_fresh();
    cluster.step_wall_clock(1, 0);
    wait_for("the node detects the step", || {
        is_clock_wrong().then_some(())
    });

    let data_dir = cluster.data_dir(1).to_string_lossy();
    cluster.run_command(&["recover", "clock", "--accept", "--data-dir", &data_dir]);
    assert_within(1_000, "the node follows its clock", || !is_clock_wrong());
}

fn launch_cluster(name: &str, nodes: u64) -> TestCluster {
    TestCluster::launch_with(ClusterPlan::new(name, nodes).production_timers())
}

#[track_caller]
fn assert_confirmed_in_time(client: &RecordingClient, node: u64) {
    let revocation = client.revoke_with_retry(node, &client.start_with_retry(node, "ada"));
    let elapsed_ms = (revocation.t1 - revocation.t0) / 1_000;
    assert!(
        elapsed_ms <= PRODUCTION_STALENESS_MS + SLACK_MS,
        "{revocation:?}"
    );
}

#[track_caller]
fn assert_within(limit_ms: u64, description: &str, condition: impl Fn() -> bool) {
    let start_us = now_us();
    wait_for(description, || condition().then_some(()));
    let elapsed_ms = (now_us() - start_us) / 1_000;
    assert!(
        elapsed_ms <= limit_ms,
        "{description} only after {elapsed_ms} ms"
    );
}
