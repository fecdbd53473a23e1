//! Measures continuous backup overhead and restore time.

use super::CLIENTS;
use super::beside_etcd::LOGIN_CLIENTS;
use crate::NoFigure;
use crate::line::{Line, Unit};
use crate::nodes::Nodes;
use crate::program::{self, Program};
use crate::progress::grouped;
use crate::requests::{NodeApi, START};
use crate::rounds::{Bench, Side, Turn, ms_since};
use crate::session_store::{DATA_BYTES, RANDOM, SessionStore, key};
use crate::wrk::{UNIQUE, Wrk, WrkResult};
use cluster_tests::binary::without_settings;
use cluster_tests::clock::now_us;
use cluster_tests::facts::wait_for;
use serde_json::json;
use std::process::Command;
use std::time::Duration;

const PEER: &str = "no backups";
const STORED_SESSIONS: u64 = 20_000;
/// Lengthens each trial so that it spans several archive segments.
const TURN_FACTOR: u64 = 2;
const RESTORE_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) fn archive(bench: &Bench<'_>) -> Result<Vec<Line>, NoFigure> {
    program::require("redis-benchmark", "redis-tools")?;
    let wrk = Wrk::new(&bench.options.dir, LOGIN_CLIENTS)?;
    let clusters = [
        Nodes::form_with_backups(bench.options, 3, &new_destination(bench, "archive")?),
        Nodes::form_with_redis_listener(bench.options, 3),
    ];
    let pids: Vec<_> = clusters.iter().flat_map(Nodes::pids).collect();
    let store = |side: Side| {
        let nodes = &clusters[side as usize];
        let (at, password) = (nodes.redis(nodes.a_follower()), nodes.root_key());
        SessionStore {
            at,
            password,
            sessions: STORED_SESSIONS,
            data_bytes: DATA_BYTES,
        }
    };
    store(Side::Curfew).fill()?;
    store(Side::Peer).fill()?;

    // Random digits keep the values from compressing unrealistically well.
    let data = store(Side::Curfew).data(&RANDOM.repeat(DATA_BYTES / RANDOM.len() - 1));
    let mut rate = 5_000.0;
    let saves = bench.alternate(PEER, &pids, |turn| {
        let requests = rate as u64 * turn.seconds * TURN_FACTOR;
        rate = store(turn.side).benchmark(
            &bench.options.dir,
            CLIENTS,
            requests,
            &["SET", &key(RANDOM), &data],
        )?;
        Ok(rate)
    })?;
    let logins = bench.alternate(PEER, &pids, |turn| {
        let api = leader_api(&clusters[turn.side as usize]);
        let body = json!({"user_id": format!("user-{}-{UNIQUE}", turn.round)});
        let seconds = turn.seconds * TURN_FACTOR;
        wrk.run(
            Turn { seconds, ..turn },
            api.at,
            &[api.request(START, &body)],
        )
    })?;
    let what = format!(
        "Three nodes with a backup directory: saves of {DATA_BYTES} bytes, {CLIENTS} clients"
    );
    Ok(vec![
        saves.line(&what, Unit::PerSecond, |rate| *rate),
        logins.line(
            &format!("The same nodes: logins, {LOGIN_CLIENTS} clients"),
            Unit::PerSecond,
            WrkResult::per_second,
        ),
    ])
}

pub(super) fn restore(bench: &Bench<'_>) -> Result<Vec<Line>, NoFigure> {
    let destination = new_destination(bench, "restore")?;
    let (nodes, sessions) = (
        Nodes::form_with_backups(bench.options, 1, &destination),
        bench.options.sessions(),
    );
    let sample = leader_api(&nodes).start_sessions("user", sessions, 1_000)?;
    nodes.terminate(1);
    nodes.wipe(1);

    let mut command = Command::new(&bench.options.node);
    without_settings(&mut command)
        .args(["restore", &destination, "--yes", "--config"])
        .arg(nodes.config_file(1))
        .arg("--data-dir")
        .arg(nodes.data_dir(1));
    let began_us = now_us();
    Program::start("restore", &bench.options.dir, &mut command)?.finish(RESTORE_TIMEOUT)?;
    let restored_ms = ms_since(began_us);
    nodes.start(1);
    wait_for("a ready node", || {
        nodes.readyz(1).filter(|response| response.status == 200)
    });
    let ready_ms = ms_since(began_us);
    // Verify that the sessions were restored.
    leader_api(&nodes).current_jwts(&sample)?;
    let what = format!("Restore of {} sessions from a directory", grouped(sessions));
    Ok(vec![
        Line::new(what, Unit::Milliseconds, vec![restored_ms]),
        Line::new(
            "The same restore, until the node is ready",
            Unit::Milliseconds,
            vec![ready_ms],
        ),
    ])
}

fn leader_api(nodes: &Nodes) -> NodeApi<'_> {
    NodeApi {
        at: nodes.leader_api(),
        key: nodes.root_key(),
    }
}

fn new_destination(bench: &Bench<'_>, name: &str) -> Result<String, NoFigure> {
    let path = bench.options.dir.join(format!("{name}-backups"));
    std::fs::create_dir(&path)?;
    Ok(path.display().to_string())
}
