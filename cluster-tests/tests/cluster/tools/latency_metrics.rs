//! The metrics and the log show where time goes, and which application is busy.

use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::wait_for;
use cluster_tests::redis_client::RedisClient;

#[test]
fn node_reports_latencies_and_requests_by_application() {
    let cluster = TestCluster::prepare(ClusterPlan::new("latency_metrics", 3).redis(&[]));
    cluster.start_all();
    cluster.wait_all_fresh();
    let client = cluster.client("test");
    let read = |series: &str| {
        let response = client.admin_request(1, "GET", "/metrics", None).ok()?;
        let mut lines = response.text.lines();
        lines.find_map(|line| line.strip_prefix(series)?.trim().parse::<f64>().ok())
    };
    let requests = r#"curfew_application_requests_total{application="root"}"#;
    client.start_with_retry(1, "ada");
    let before = wait_for(requests, || read(requests));
    let mut redis = RedisClient::log_in(cluster.redis(1), cluster.root_key());
    for _ in 0..50 {
        client.start_with_retry(1, "ada");
        redis.request_with_retry(&["GET", "sess:1"]);
    }
    assert!(wait_for(requests, || read(requests)) >= before + 100.0);
    for series in [
        "curfew_store_sync_seconds_sum",
        "curfew_raft_commit_seconds_sum",
        r#"curfew_raft_round_trip_seconds_sum{peer="2"}"#,
    ] {
        wait_for(series, || read(series).filter(|seconds| *seconds > 0.0));
    }
    wait_for("a log line with the application", || {
        let is_login = |line: &str| line.contains("/v1/sessions") && line.contains("application");
        cluster.log(1).lines().any(is_login).then_some(())
    });
}
