//! G1: no write is acknowledged before it is synced to disk.
//!
//! 1. By the time a write is acknowledged, the sync counter has increased on a majority.
//! 2. `strace` delays each sync by half a second, and no acknowledgment arrives sooner. This test
//!    is skipped if `strace` is unavailable.

use cluster_tests::binary;
use cluster_tests::client::WriteOutcome;
use cluster_tests::clock::now_us;
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::{self, wait_for};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

const SYNCS: &str = "curfew_store_syncs_total";
const SLOW_SYNC: Duration = Duration::from_millis(500);

#[test]
fn each_acknowledged_write_was_synced_on_a_majority() {
    let cluster = TestCluster::formed("sync_is_real-a", 3);
    let client = cluster.client("test");
    for _ in 0..10 {
        let before = [1, 2, 3].map(|node| cluster.metric(node, SYNCS));
        client.start_with_retry(1, "ada");
        let after = [1, 2, 3].map(|node| cluster.metric(node, SYNCS));
        let risen = before
            .iter()
            .zip(after)
            .filter(|(before, after)| after > before)
            .count();
        assert!(risen >= 2, "syncs before {before:?}, after {after:?}");
    }
    facts::check_final_state(&cluster);
}

#[test]
fn an_acknowledgement_waits_for_the_disk() {
    if !strace_works() {
        return test_support::skip("strace is not installed, or has no right to trace");
    }
    let cluster = TestCluster::formed("sync_is_real-b", 1);
    let client = cluster.client("test");
    client.start_with_retry(1, "ada");
    let inject = format!(
        "--inject=fdatasync,fsync:delay_enter={}",
        SLOW_SYNC.as_micros()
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
    let mut strace = binary::start(&mut strace).expect("strace can be run");
    let threads = format!("/proc/{}/task", cluster.pid(1));
    wait_for("the tracer is attached to every thread", || {
        let mut threads = std::fs::read_dir(&threads).ok()?.filter_map(Result::ok);
        threads
            .all(|it| is_traced(&it.path().join("status")))
            .then_some(())
    });
    let mut done = 0;
    for _ in 0..3 {
        let before = now_us();
        if let WriteOutcome::Done(_) = client.start(1, "ada") {
            let took = Duration::from_micros(now_us() - before);
            assert!(
                took >= SLOW_SYNC,
                "acknowledged after {took:?}, and a sync takes {SLOW_SYNC:?}"
            );
            done += 1;
        }
    }
    assert!(done > 0, "no write was acknowledged: nothing is proven");
    strace
        .kill()
        .and_then(|()| strace.wait())
        .expect("the tracer ends");
    facts::check_final_state(&cluster);
}

fn is_traced(status: &Path) -> bool {
    // Ignore a thread that has just exited.
    std::fs::read_to_string(status).map_or(true, |it| {
        it.lines()
            .any(|it| it.starts_with("TracerPid:") && !it.ends_with("\t0"))
    })
}

fn strace_works() -> bool {
    let mut trial = Command::new("strace");
    trial
        .args(["-o", "/dev/null", "true"])
        .stderr(Stdio::null());
    binary::start(&mut trial)
        .and_then(|mut it| it.wait())
        .is_ok_and(|it| it.success())
}
