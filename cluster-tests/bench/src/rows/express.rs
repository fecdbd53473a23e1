//! Measures an Express application with Passport that stores its sessions through a follower in a
//! three-node cluster. The peer is the same application on one Redis server that syncs every write.

use super::CLIENTS;
use crate::line::{Line, Unit};
use crate::nodes::Nodes;
use crate::peers::redis::Redis;
use crate::program::{self, Program};
use crate::requests::succeed;
use crate::rounds::Bench;
use crate::wrk::{Wrk, WrkResult};
use crate::{NoFigure, crowd};
use cluster_tests::load::wire::Wire;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

const SOURCE: &str = include_str!("../../../applications/express.mjs");
const USERS: u64 = 1_000;

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<Line>, NoFigure> {
    let folder = &bench.options.dir;
    let wrk = Wrk::new(folder, CLIENTS)?;
    program::require("redis-server", "redis-server")?;
    install(folder)?;
    let nodes = Nodes::form_with_redis_listener(bench.options, 3);
    let redis = Redis::start(folder, nodes.root_key())?;
    let start = |store| Application::start(folder, store, nodes.root_key());
    let both = [start(nodes.redis(nodes.a_follower()))?, start(redis.at)?];
    let others = [&redis.program, &both[0].program, &both[1].program];
    let pids = [nodes.pids(), others.map(Program::pid).to_vec()].concat();

    let pages = |path, what| {
        let rounds = bench.alternate("one Redis", &pids, |turn| {
            let application = &both[turn.side as usize];
            wrk.run(turn, application.at, &application.requests(path))
        })?;
        Ok::<_, NoFigure>(rounds.line(what, Unit::PerSecond, WrkResult::per_second))
    };
    let reading = format!("Express: pages that read their session, {CLIENTS} clients");
    let reading = pages("/account", &reading)?;
    wrk.run(bench.lasting_turn(), both[0].at, &both[0].requests("/"))?;
    Ok(vec![reading, pages("/", "The same: pages that change it")?])
}

fn install(folder: &Path) -> Result<(), NoFigure> {
    let packages =
        cluster_tests::binary::target_dir().join("applications/express.mjs/node_modules");
    if !packages.exists() {
        let why = "the packages of Express are missing; run scripts/install-tools";
        return Err(NoFigure::Skipped(why.to_owned()));
    }
    std::os::unix::fs::symlink(packages, folder.join("node_modules"))?;
    Ok(std::fs::write(folder.join("express.mjs"), SOURCE)?)
}

/// A running application, and the cookies of its users.
struct Application {
    program: Program,
    at: SocketAddr,
    cookies: Vec<String>,
}

impl Application {
    fn start(folder: &Path, store: SocketAddr, password: &str) -> Result<Self, NoFigure> {
        let port = program::free_addresses(1)?[0].port();
        let at = SocketAddr::from(([127, 0, 0, 1], port));
        let mut command = Command::new("node");
        command
            .arg(folder.join("express.mjs"))
            .env("NODE_ENV", "production")
            .env("PORT", port.to_string())
            .env("REDIS_URL", format!("redis://:{password}@{store}"));
        let mut program = Program::start(&format!("express-{port}"), folder, &mut command)?;
        program.wait_until(|| Wire::open(at).is_ok())?;
        let log_in = |wire: &mut Wire, nth| {
            let head = succeed(wire, &get(&format!("/login?user=user-{nth}"), ""))?.head;
            let cookie = head.lines().find_map(|it| it.strip_prefix("Set-Cookie: "));
            let cookie = cookie.and_then(|it| it.split(';').next());
            let cookie = cookie.ok_or(NoFigure::because("a login set no cookie"))?;
            Ok(Some(cookie.to_owned()))
        };
        let cookies = crowd::send(USERS, || Wire::open(at), log_in)?;
        Ok(Self {
            program,
            at,
            cookies,
        })
    }

    fn requests(&self, path: &str) -> Vec<Vec<u8>> {
        self.cookies.iter().map(|it| get(path, it)).collect()
    }
}

fn get(path: &str, cookie: &str) -> Vec<u8> {
    format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nCookie: {cookie}\r\n\r\n").into_bytes()
}
