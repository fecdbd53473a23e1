//! Measures an Express application with Passport that stores its sessions through a follower in a
//! three-node cluster. The peer is the same application on one Redis server that syncs every write.

use super::CLIENTS;
use crate::child_process::{self, ChildProcess};
use crate::cluster::BenchCluster;
use crate::peers::redis::Redis;
use crate::report_line::{ReportLine, Unit};
use crate::requests::send_checked;
use crate::rounds::Bench;
use crate::wrk::{Wrk, WrkResult};
use crate::{BenchError, parallel};
use cluster_tests::load::raw_http::RawConnection;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

const SOURCE: &str = include_str!("../../../interop/applications/express.mjs");
const USERS: u64 = 1_000;

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let dir = &bench.options.dir;
    let wrk = Wrk::new(dir, CLIENTS)?;
    child_process::require("redis-server", "redis-server")?;
    install(dir)?;
    let nodes = BenchCluster::launch_with_redis(bench.options, 3);
    let redis = Redis::start(dir, nodes.root_key())?;
    let start = |store| Application::start(dir, store, nodes.root_key());
    let applications = [
        start(nodes.redis(nodes.any_follower()))?,
        start(redis.address)?,
    ];
    let processes = [
        &redis.process,
        &applications[0].process,
        &applications[1].process,
    ];
    let pids = [nodes.pids(), processes.map(ChildProcess::pid).to_vec()].concat();

    let measure_page = |path, label| {
        let rounds = bench.alternate("one Redis", &pids, |trial| {
            let application = &applications[trial.side as usize];
            wrk.run(trial, application.address, &application.requests(path))
        })?;
        Ok::<_, BenchError>(rounds.line(label, Unit::PerSecond, WrkResult::per_second))
    };
    let label = format!("Express: pages that read their session, {CLIENTS} clients");
    let reads = measure_page("/account", &label)?;
    wrk.run(
        bench.sustained_trial(),
        applications[0].address,
        &applications[0].requests("/"),
    )?;
    Ok(vec![
        reads,
        measure_page("/", "The same: pages that change it")?,
    ])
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

/// A running application, and the cookies of its users.
struct Application {
    process: ChildProcess,
    address: SocketAddr,
    cookies: Vec<String>,
}

impl Application {
    fn start(dir: &Path, store: SocketAddr, password: &str) -> Result<Self, BenchError> {
        let port = child_process::free_addresses(1)?[0].port();
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let mut command = Command::new("node");
        command
            .arg(dir.join("express.mjs"))
            .env("NODE_ENV", "production")
            .env("PORT", port.to_string())
            .env("REDIS_URL", format!("redis://:{password}@{store}"));
        let mut process = ChildProcess::start(&format!("express-{port}"), dir, &mut command)?;
        process.wait_until(|| RawConnection::open(address).is_ok())?;
        let log_in = |connection: &mut RawConnection, index| {
            let head = send_checked(
                connection,
                &get_request(&format!("/login?user=user-{index}"), ""),
            )?
            .head;
            let cookie = head
                .lines()
                .find_map(|line| line.strip_prefix("Set-Cookie: "));
            let cookie = cookie.and_then(|header| header.split(';').next());
            let cookie = cookie.ok_or(BenchError::failed("a login set no cookie"))?;
            Ok(Some(cookie.to_owned()))
        };
        let cookies = parallel::send(USERS, || RawConnection::open(address), log_in)?;
        Ok(Self {
            process,
            address,
            cookies,
        })
    }

    fn requests(&self, path: &str) -> Vec<Vec<u8>> {
        self.cookies
            .iter()
            .map(|cookie| get_request(path, cookie))
            .collect()
    }
}

fn get_request(path: &str, cookie: &str) -> Vec<u8> {
    format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nCookie: {cookie}\r\n\r\n").into_bytes()
}
