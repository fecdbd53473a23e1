//! G1: no write is acknowledged before it is synced to disk.
//!
//! 1. By the time a write is acknowledged, the sync counter has increased on a majority.
//! 2. `strace` delays each sync by half a second, and no acknowledgment arrives sooner. This test
//!    is skipped if `strace` is unavailable.

use cluster_tests::binary;
use cluster_tests::client::WriteOutcome;
use cluster_tests::clock::now_us;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::{self, wait_for};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

const SYNCS_METRIC: &str = "curfew_store_syncs_total";
const SYNC_DELAY: Duration = Duration::from_millis(500);

#[test]
fn each_acknowledged_write_was_synced_on_a_majority() {
    let cluster = TestCluster::launch("sync_is_real-a", 3);
    let client = cluster.client("test");
    for _ in 0..10 {
        let before = [1, 2, 3].map(|node| cluster.metric(node, SYNCS_METRIC));
        client.start_with_retry(1, "ada");
        let after = [1, 2, 3].map(|node| cluster.metric(node, SYNCS_METRIC));
        let synced_nodes = before
            .iter()
            .zip(after)
            .filter(|(before, after)| after > before)
            .count();
        assert!(
            synced_nodes >= 2,
            "syncs before {before:?}, after {after:?}"
        );
    }
    conditions::check_final_state(&cluster);
}

#[test]
fn acknowledgment_waits_for_fsync() {
    if !strace_works() {
        return test_support::skip("strace is not installed, or has no right to trace");
    }
    let cluster = TestCluster::launch("sync_is_real-b", 1);
    let client = cluster.client("test");
    client.start_with_retry(1, "ada");
    let inject = format!(
        "--inject=fdatasync,fsync:delay_enter={}",
        SYNC_DELAY.as_micros()
    );
    let mut strace = Command::new("strace");
    strace
        .args([
            "-f",
            "-qq",
            "-e",
            "trace=fdatasync,fsync",
            &inject,
            "-o",
            "/dev/null",
            "-p",
            &cluster.pid(1).to_string(),
        ])
        .stdin(Stdio::null())
        .stderr(Stdio::null());
    let mut strace = binary::spawn(&mut strace).expect("strace can be run");
    let threads = format!("/proc/{}/task", cluster.pid(1));
    wait_for("the tracer is attached to every thread", || {
        let mut threads = std::fs::read_dir(&threads).ok()?.filter_map(Result::ok);
        threads
            .all(|thread| is_traced(&thread.path().join("status")))
            .then_some(())
    });
    let mut acknowledged = 0;
    for _ in 0..3 {
        let before = now_us();
        if let WriteOutcome::Applied(_) = client.start(1, "ada") {
            let elapsed = Duration::from_micros(now_us() - before);
            assert!(
                elapsed >= SYNC_DELAY,
                "acknowledged after {elapsed:?}, and a sync takes {SYNC_DELAY:?}"
            );
            acknowledged += 1;
        }
    }
    assert!(
        acknowledged > 0,
        "no write was acknowledged: nothing is proven"
    );
    strace
        .kill()
        .and_then(|()| strace.wait())
        .expect("strace exits");
    conditions::check_final_state(&cluster);
}

fn is_traced(status: &Path) -> bool {
    // Ignore a thread that has just exited.
    std::fs::read_to_string(status).map_or(true, |contents| {
        contents
            .lines()
            .any(|line| line.starts_with("TracerPid:") && !line.ends_with("\t0"))
    })
}

fn strace_works() -> bool {
    let mut command = Command::new("strace");
    command
        .args(["-o", "/dev/null", "true"])
        .stderr(Stdio::null());
    binary::spawn(&mut command)
        .and_then(|mut child| child.wait())
        .is_ok_and(|status| status.success())
}
