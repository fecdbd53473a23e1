//! G11: the memory of the smallest voter limits the cluster, and never prevents a logout.

use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_finding_cleared, wait_for, wait_for_finding};
use cluster_tests::redis_client::RedisClient;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use test_support::run_concurrently;

const MEMORY: &str = "CURFEW__NODE__MEMORY_BYTES";

fn wait_for_limit(cluster: &TestCluster, node: u64, bytes: u64) {
    let client = cluster.client("operator");
    wait_for(&format!("a memory limit of {bytes} bytes"), || {
        let status = client
            .admin_request(node, "GET", "/admin/v1/cluster", None)
            .ok()?;
        let is_expected = |row: &&Value| row["limit"] == "memory_max_bytes" && row["max"] == bytes;
        status.body["capacity"]
            .as_array()?
            .iter()
            .find(is_expected)
            .map(drop)
    });
}

fn restart_with_memory(cluster: &TestCluster, node: u64, mebibytes: u64) {
    cluster.kill(node);
    cluster.set_env(node, MEMORY, &(mebibytes << 20).to_string());
    cluster.start(node);
    cluster.wait_all_fresh();
}

#[test]
fn smallest_voter_limits_the_cluster() {
    let cluster = TestCluster::prepare(ClusterPlan::new("memory_limit", 3).redis(&[]));
    for (node, mebibytes) in [(1, 1_024_u64), (2, 512), (3, 32)] {
        cluster.set_env(node, MEMORY, &(mebibytes << 20).to_string());
    }
    cluster.start_all();
    cluster.wait_all_fresh();
    wait_for_limit(&cluster, 1, 2 << 20);

    let value =
        json!({"cookie": {}, "passport": {"user": "ada"}, "cart": "x".repeat(20_000)}).to_string();
    let log_in = |number: u64| {
        let mut redis = RedisClient::log_in(cluster.redis(1), cluster.root_key());
        redis
            .request_with_retry(&["SET", &format!("sess:{number}"), &value])
            .text()
    };
    let rejection = (0..110)
        .map(log_in)
        .find(|reply| reply != "OK")
        .expect("a rejected login");
    assert!(rejection.contains("memory_max_bytes"), "{rejection}");
    let finding = wait_for_finding(&cluster, 2, "capacity_low");
    assert!(
        finding["title"].to_string().contains("memory_max_bytes"),
        "{finding}"
    );
    wait_for("a warning in every log", || {
        (1..=3)
            .all(|node| cluster.log(node).contains("running out of memory"))
            .then_some(())
    });
    let mut redis = RedisClient::log_in(cluster.redis(2), cluster.root_key());
    redis.request_with_retry(&["DEL", "sess:0"]);
    assert_eq!(redis.get("sess:0").expect("a reply"), None);

    const TOO_MUCH_DATA: &str = "more data than its memory can safely hold";
    assert!(cluster.terminate(3).success());
    restart_with_memory(&cluster, 3, 32);
    assert!(!cluster.log(3).contains(TOO_MUCH_DATA));
    assert!(cluster.terminate(3).success());
    restart_with_memory(&cluster, 3, 16);
    assert!(cluster.log(3).contains(TOO_MUCH_DATA));
    wait_for_limit(&cluster, 1, 1 << 20);

    restart_with_memory(&cluster, 3, 2_048);
    wait_for_limit(&cluster, 1, 208 << 20);
    wait_finding_cleared(&cluster, 1, "capacity_low");
    assert_eq!(log_in(200), "OK");
    conditions::assert_equal_digests(&cluster);
}

#[test]
fn flood_slows_down_for_a_follower_that_is_low_on_memory() {
    const WRITERS: usize = 8;
    let cluster = TestCluster::launch_with(ClusterPlan::new("follower_pace", 3).redis(&[]));
    let follower = cluster.any_follower();
    // An idle node already uses more than this, so the follower has the lowest pace.
    restart_with_memory(&cluster, follower, 16);
    let leader = cluster.wait_leader();
    wait_for_limit(&cluster, leader, 1 << 20);

    let connect = |node| RedisClient::log_in(cluster.redis(node), cluster.root_key());
    let saves = AtomicUsize::new(0);
    let login = |user: &str| {
        let (number, cart) = (saves.fetch_add(1, Relaxed), "x".repeat(20_000));
        json!({"cookie": {}, "passport": {"user": user}, "number": number, "cart": cart})
            .to_string()
    };
    // This doesn't retry, so that a refusal is visible.
    let save = |redis: &mut RedisClient, writer: usize| {
        let command = ["SET", &format!("sess:{writer}"), &login("ada")];
        redis.request(&command).expect("a reply").text()
    };
    for node in 1..=3 {
        let command = ["SET", &format!("sess:leaving-{node}"), &login("bob")];
        assert_eq!(connect(leader).request_with_retry(&command).text(), "OK");
    }

    let (accepted, was_refused) = (AtomicUsize::new(0), AtomicBool::new(false));
    let has_logged_out = AtomicBool::new(false);
    let flood = |writer| {
        let mut redis = connect(leader);
        wait_for("the logouts", || {
            let reply = save(&mut redis, writer);
            accepted.fetch_add(usize::from(reply == "OK"), Relaxed);
            was_refused.fetch_or(reply.contains("writes_waiting_max"), Relaxed);
            has_logged_out.load(Relaxed).then_some(())
        });
    };
    std::thread::scope(|scope| {
        scope.spawn(|| run_concurrently(WRITERS, flood));
        wait_for("the leader to accept some saves and refuse others", || {
            (accepted.load(Relaxed) >= 40 && was_refused.load(Relaxed)).then_some(())
        });
        for node in 1..=3 {
            let (mut redis, key) = (connect(node), format!("sess:leaving-{node}"));
            assert!(redis.call(&["GET", &key]).contains("bob"));
            assert_eq!(redis.call(&["DEL", &key]), ":1\r\n");
            assert_eq!(connect(leader).call(&["GET", &key]), "$-1\r\n");
        }
        has_logged_out.store(true, Relaxed);
    });

    cluster.kill(follower);
    wait_for("the leader to ignore a follower that is down", || {
        let replies = run_concurrently(WRITERS, |writer| save(&mut connect(leader), writer));
        replies.iter().all(|reply| reply == "OK").then_some(())
    });
}
