//! Measures continuous backup overhead and restore time.

use super::CLIENTS;
use super::etcd_comparison::LOGIN_CLIENTS;
use crate::BenchError;
use crate::child_process::{self, ChildProcess};
use crate::cluster::BenchCluster;
use crate::load::wrk::{UNIQUE, Wrk};
use crate::progress::format_thousands;
use crate::report_line::{ReportLine, Unit};
use crate::requests::{NodeApi, START};
use crate::rounds::{Bench, Side, Trial, ms_since};
use crate::session_store::{DATA_BYTES, RANDOM, SessionStore, TTL, session_key};
use crate::throughput::Load as _;
use cluster_tests::binary::clear_curfew_env;
use cluster_tests::clock::now_us;
use cluster_tests::conditions::wait_for;
use serde_json::json;
use std::process::Command;
use std::time::Duration;

const PEER: &str = "Without backups";
const STORED_SESSIONS: u64 = 20_000;
/// Lengthens each trial so that it spans several archive segments.
const DURATION_FACTOR: u64 = 2;
const RESTORE_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) fn measure_archive(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    child_process::require("redis-benchmark", "redis-tools")?;
    let wrk = Wrk::new(&bench.options.dir, LOGIN_CLIENTS)?;
    let clusters = [
        BenchCluster::launch_with_backups(bench.options, 3, &new_destination(bench, "archive")?),
        BenchCluster::launch_with_redis(bench.options, 3),
    ];
    let servers = clusters.each_ref().map(BenchCluster::pids);
    let store = |side: Side| {
        let nodes = &clusters[side as usize];
        let address = nodes.redis(nodes.any_follower());
        let password = nodes.root_key();
        SessionStore {
            address,
            password,
            sessions: STORED_SESSIONS,
            data_bytes: DATA_BYTES,
        }
    };
    store(Side::Curfew).fill()?;
    store(Side::Peer).fill()?;

    // Random digits keep the values from compressing unrealistically well.
    let data = store(Side::Curfew).session_data(&RANDOM.repeat(DATA_BYTES / RANDOM.len() - 1));
    let mut rate = 5_000.0;
    let saves = bench.alternate_load(PEER, &servers, |trial| {
        let requests = rate as u64 * trial.seconds * DURATION_FACTOR;
        let completed = store(trial.side).benchmark(
            &bench.options.dir,
            CLIENTS,
            requests,
            &["SET", &session_key(RANDOM), &data, "EX", TTL],
        )?;
        rate = completed.per_second();
        Ok(completed)
    })?;
    let logins = bench.alternate_load(PEER, &servers, |trial| {
        let api = leader_api(&clusters[trial.side as usize]);
        let body = json!({"user_id": format!("user-{}-{UNIQUE}", trial.round)});
        // The key is as long as the UUIDs that the SDKs send.
        let idempotency_key = format!("{:024}{UNIQUE}", trial.round);
        let seconds = trial.seconds * DURATION_FACTOR;
        wrk.run(
            Trial { seconds, ..trial },
            api.address,
            &[api.build_idempotent_request(START, &body, &idempotency_key)],
        )
    })?;
    let label =
        format!("Throughput of {DATA_BYTES}-byte saves with continuous backup: {CLIENTS} clients");
    Ok(vec![
        saves.throughput_line(&label),
        logins.throughput_line(&format!(
            "Login throughput with continuous backup: {LOGIN_CLIENTS} `wrk` connections"
        )),
    ])
}

pub(super) fn measure_restore(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let destination = new_destination(bench, "restore")?;
    let nodes = BenchCluster::launch_with_backups(bench.options, 1, &destination);
    let sessions = bench.options.sessions();
    let sample = leader_api(&nodes).start_sessions("user", sessions, 1_000)?;
    nodes.terminate(1);
    nodes.wipe(1);

    let mut command = Command::new(&bench.options.node);
    // A drill does the same work, but doesn't wait to see whether the old cluster has stopped.
    clear_curfew_env(&mut command)
        .args(["restore", &destination, "--drill", "--config"])
        .arg(nodes.config_file(1))
        .arg("--data-dir")
        .arg(nodes.data_dir(1));
    let start_us = now_us();
    ChildProcess::start("restore", &bench.options.dir, &mut command)?
        .wait_for_output(RESTORE_TIMEOUT)?;
    let restored_ms = ms_since(start_us);
    nodes.start(1);
    wait_for("a ready node", || {
        nodes.readyz(1).filter(|response| response.status == 200)
    });
    let ready_ms = ms_since(start_us);
    // Verify that the sessions were restored.
    leader_api(&nodes).fetch_jwts(&sample)?;
    let label = format!(
        "Time for `curfew restore` to read {} sessions from a continuous backup",
        format_thousands(sessions)
    );
    Ok(vec![
        ReportLine::new(label, Unit::Milliseconds, vec![restored_ms]),
        ReportLine::new(
            "Time from the start of that restore until the node is ready",
            Unit::Milliseconds,
            vec![ready_ms],
        ),
    ])
}

fn leader_api(nodes: &BenchCluster) -> NodeApi<'_> {
    NodeApi {
        address: nodes.leader_api(),
        key: nodes.root_key(),
    }
}

fn new_destination(bench: &Bench<'_>, name: &str) -> Result<String, BenchError> {
    let path = bench.options.dir.join(format!("{name}-backups"));
    std::fs::create_dir(&path)?;
    Ok(path.display().to_string())
}
