//! Measures an actix-web page that uses `curfew-sessions`. The peers are the same page without
//! sessions, and with actix-session and actix-identity on a local Redis server.

use super::CLIENTS;
use super::web_application::Application;
use crate::cluster::BenchCluster;
use crate::load::wrk::Wrk;
use crate::peers::redis::Redis;
use crate::report_line::ReportLine;
use crate::rounds::{Bench, Side};
use crate::{BenchError, child_process};
use cluster_tests::binary::{clear_curfew_env, target_dir};
use std::path::PathBuf;
use std::process::Command;

const SOURCE_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../interop/applications/rust");

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let dir = &bench.options.dir;
    let wrk = Wrk::new(dir, CLIENTS)?;
    child_process::require("redis-server", "redis-server")?;
    let binary = build()?;
    let nodes = BenchCluster::launch(bench.options, 3);
    let key = nodes.root_key();
    let redis = Redis::start(dir, key)?;
    let start = |sessions| {
        let mut command = Command::new(&binary);
        clear_curfew_env(&mut command)
            .arg(sessions)
            .env("CURFEW_URL", [1, 2, 3].map(|id| nodes.url(id)).join(","))
            .env("CURFEW_API_KEY", key)
            .env("REDIS_URL", format!("redis://:{key}@{}", redis.address));
        Application::start(dir, &mut command)
    };
    let with_curfew = start("curfew")?.log_in("/login/")?;
    let with_redis = start("redis")?.log_in("/login/")?;
    let requests = with_curfew.requests("/me");

    let compare = |label: &str, peer_name, peer: &Application, peer_requests: &[Vec<u8>]| {
        let servers = [
            [nodes.pids(), vec![with_curfew.process.pid()]].concat(),
            vec![peer.process.pid(), redis.process.pid()],
        ];
        let rounds = bench.alternate_load(peer_name, &servers, |trial| match trial.side {
            Side::Curfew => wrk.run(trial, with_curfew.address, &requests),
            Side::Peer => wrk.run(trial, peer.address, peer_requests),
        })?;
        Ok::<_, BenchError>(rounds.throughput_line(label))
    };
    let label = format!("actix-web pages for logged-in users: {CLIENTS} clients");
    Ok(vec![
        compare(&label, "Without sessions", &start("none")?, &requests)?,
        compare(
            "The same pages",
            "actix-session on a local Redis",
            &with_redis,
            &with_redis.requests("/me"),
        )?,
    ])
}

fn build() -> Result<PathBuf, BenchError> {
    let target = target_dir().join("applications/rust");
    let status = Command::new("cargo")
        .args(["build", "--release", "--bin", "actix-shop", "--target-dir"])
        .arg(&target)
        .current_dir(SOURCE_DIR)
        .status()?;
    if !status.success() {
        return Err(BenchError::failed("the application failed to compile"));
    }
    Ok(target.join("release/actix-shop"))
}
