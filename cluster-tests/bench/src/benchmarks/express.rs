//! Measures an Express application with Passport that stores its sessions through a follower in a
//! three-node cluster, with connect-redis. The peer is the same application on one Redis server that
//! syncs every save.

use super::CLIENTS;
use super::web_application::Application;
use crate::BenchError;
use crate::child_process;
use crate::cluster::BenchCluster;
use crate::load::wrk::Wrk;
use crate::peers::redis::Redis;
use crate::report_line::ReportLine;
use crate::rounds::Bench;
use std::path::Path;
use std::process::Command;

const SOURCE: &str = include_str!("../../../interop/applications/express.mjs");

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let dir = &bench.options.dir;
    let wrk = Wrk::new(dir, CLIENTS)?;
    child_process::require("redis-server", "redis-server")?;
    install(dir)?;
    let nodes = BenchCluster::launch_with_redis(bench.options, 3);
    let redis = Redis::start(dir, nodes.root_key())?;
    let start = |store| {
        let mut command = Command::new("node");
        command
            .arg(dir.join("express.mjs"))
            .env("NODE_ENV", "production")
            .env(
                "REDIS_URL",
                format!("redis://:{}@{store}", nodes.root_key()),
            );
        Application::start(dir, &mut command)?.log_in("/login?user=")
    };
    let own = start(nodes.redis(nodes.any_follower()))?;
    let peer = start(redis.address)?;

    let measure_page = |path, label: &str| {
        let servers = [
            [nodes.pids(), vec![own.process.pid()]].concat(),
            vec![redis.process.pid(), peer.process.pid()],
        ];
        let rounds = bench.alternate_load("Single Redis", &servers, |trial| {
            let application = [&own, &peer][trial.side as usize];
            wrk.run(trial, application.address, &application.requests(path))
        })?;
        Ok::<_, BenchError>(rounds.throughput_line(label))
    };
    let label = format!("Express pages that read their session: {CLIENTS} clients");
    // These pages extend their session's expiration, for which Curfew rarely waits on a disk.
    redis.set_appendfsync(nodes.root_key(), "everysec")?;
    let reads = measure_page("/account", &label)?;
    redis.set_appendfsync(nodes.root_key(), "always")?;
    wrk.run(bench.sustained_trial(), own.address, &own.requests("/"))?;
    let label = format!("Express pages that modify their session: {CLIENTS} clients");
    Ok(vec![reads, measure_page("/", &label)?])
}

fn install(dir: &Path) -> Result<(), BenchError> {
    let packages =
        cluster_tests::binary::target_dir().join("applications/express.mjs/node_modules");
    if !packages.exists() {
        let reason = "the packages of Express are missing; run scripts/install-tools";
        return Err(BenchError::Skipped(reason.to_owned()));
    }
    std::os::unix::fs::symlink(packages, dir.join("node_modules"))?;
    Ok(std::fs::write(dir.join("express.mjs"), SOURCE)?)
}
