//! Measures the pages in `../../pages` with the Node.js and Python SDKs, through a follower in a
//! three-node cluster. The peer is each framework's usual store on one Redis server.

use super::CLIENTS;
use super::web_application::Application;
use crate::cluster::{BenchCluster, api_address};
use crate::load::wrk::Wrk;
use crate::machine::procfs::wait_until_idle;
use crate::peers::redis::Redis;
use crate::report_line::ReportLine;
use crate::requests::NodeApi;
use crate::rounds::{Bench, Side};
use crate::throughput::{CpuMeter, Load as _};
use crate::{BenchError, child_process};
use cluster_tests::binary::{clear_curfew_env, target_dir};
use cluster_tests::clock::now_us;
use std::process::Command;

const SOURCE_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/pages");
const CLIENTS_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients");
/// Each item adds 400 bytes to the session.
const SMALL_LOGIN: &str = "/login/1/small-";
const LARGE_LOGIN: &str = "/login/50/large-";

#[derive(Debug, Clone, Copy)]
enum Framework {
    Express,
    Flask,
    FastApi,
    DjangoCache,
    DjangoCachedDb,
}

impl Framework {
    const ALL: [Self; 5] = [
        Self::Express,
        Self::Flask,
        Self::FastApi,
        Self::DjangoCache,
        Self::DjangoCachedDb,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Express => "Express",
            Self::Flask => "Flask",
            Self::FastApi => "FastAPI",
            Self::DjangoCache | Self::DjangoCachedDb => "Django",
        }
    }

    fn baseline(self) -> &'static str {
        match self {
            Self::Express => "connect-redis",
            Self::Flask => "Flask-Session",
            Self::FastApi => "starsessions",
            Self::DjangoCache => "Redis cache engine",
            Self::DjangoCachedDb => "cached_db",
        }
    }

    /// The shell command that serves the pages from one process.
    fn script(self) -> &'static str {
        match self {
            Self::Express => r#"exec node "$PACKAGES/pages-node/express-pages.mjs""#,
            Self::Flask => {
                r#"exec "$PACKAGES/pages-python/bin/gunicorn" --threads 8 --keep-alive 30 --bind "127.0.0.1:$PORT" flask_pages:app"#
            }
            Self::FastApi => {
                r#"exec "$PACKAGES/pages-python/bin/uvicorn" --no-access-log --port "$PORT" fastapi_pages:app"#
            }
            Self::DjangoCache | Self::DjangoCachedDb => {
                r#"TMPDIR="$HOME" exec "$PACKAGES/pages-python/bin/gunicorn" --threads 8 --keep-alive 30 --bind "127.0.0.1:$PORT" django_pages:app"#
            }
        }
    }
}

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let wrk = Wrk::new(&bench.options.dir, CLIENTS)?;
    child_process::require("redis-server", "redis-server")?;
    prepare()?;
    let mut lines = Vec::new();
    for framework in Framework::ALL {
        let nodes = BenchCluster::launch(bench.options, 3);
        let comparison = Comparison {
            bench,
            wrk: &wrk,
            framework,
            redis: Redis::start(&bench.options.dir, nodes.root_key())?,
            nodes,
        };
        lines.extend(comparison.measure()?);
    }
    Ok(lines)
}

fn prepare() -> Result<(), BenchError> {
    let folder = target_dir().join("pages-node");
    if !folder.exists() || !target_dir().join("pages-python").exists() {
        let reason = "the web frameworks are missing; run scripts/install-tools bench";
        return Err(BenchError::Skipped(reason.to_owned()));
    }
    let build = Command::new("npm")
        .args(["run", "--silent", "build"])
        .current_dir(format!("{CLIENTS_DIR}/node"))
        .status()?;
    if !build.success() {
        return Err(BenchError::failed("the Node.js SDK failed to compile"));
    }
    let file = "express-pages.mjs";
    std::fs::copy(format!("{SOURCE_DIR}/{file}"), folder.join(file))?;
    Ok(())
}

struct Comparison<'a> {
    bench: &'a Bench<'a>,
    wrk: &'a Wrk<'a>,
    framework: Framework,
    nodes: BenchCluster,
    redis: Redis,
}

impl Comparison<'_> {
    fn measure(&self) -> Result<Vec<ReportLine>, BenchError> {
        let own = self.start("object")?.log_in(SMALL_LOGIN)?;
        let baseline = match self.framework {
            Framework::DjangoCachedDb => "cached_db",
            _ => "redis",
        };
        let peer = self.start(baseline)?.log_in(SMALL_LOGIN)?;
        let mut lines = match self.framework {
            // The engine has no mode without the session object.
            Framework::DjangoCache | Framework::DjangoCachedDb => {
                vec![self.measure_page("needs only the user", "/user", [&own, &peer])?]
            }
            _ => {
                let login_only = self.start("login")?.with_cookies_of(&own);
                Vec::from(self.measure_user_pages(&login_only, &peer)?)
            }
        };
        lines.push(self.measure_page("reads the session", "/read", [&own, &peer])?);
        lines.push(self.measure_page("changes the session", "/write", [&own, &peer])?);
        let (own, peer) = (own.log_in(LARGE_LOGIN)?, peer.log_in(LARGE_LOGIN)?);
        lines.push(self.measure_page("reads 20 kB", "/read", [&own, &peer])?);
        lines.push(self.measure_page("changes one key of 20 kB", "/write", [&own, &peer])?);
        Ok(lines)
    }

    fn start(&self, sessions: &str) -> Result<Application, BenchError> {
        let key = self.nodes.root_key();
        let followers_first = self.nodes.leader_first().into_iter().rev();
        let urls: Vec<_> = followers_first.map(|id| self.nodes.url(id)).collect();
        let dir = &self.bench.options.dir;
        let mut command = Command::new("sh");
        clear_curfew_env(&mut command)
            .args(["-c", self.framework.script()])
            .env("HOME", dir)
            .env("PACKAGES", target_dir())
            .env("NODE_ENV", "production")
            .env("SDK_PATH", format!("{CLIENTS_DIR}/node/dist/express.js"))
            .env(
                "PYTHONPATH",
                format!("{SOURCE_DIR}:{CLIENTS_DIR}/python/src"),
            )
            .env("SESSIONS", sessions)
            .env("CURFEW_URL", urls.join(","))
            .env("CURFEW_API_KEY", key)
            .env(
                "REDIS_URL",
                format!("redis://:{key}@{}", self.redis.address),
            );
        Application::start(dir, &mut command)
    }

    fn measure_page(
        &self,
        page: &str,
        path: &str,
        applications: [&Application; 2],
    ) -> Result<ReportLine, BenchError> {
        let (line, _) = self.compare(page, path, applications, |_| {
            Ok(applications[0].requests(path))
        })?;
        Ok(line)
    }

    /// Measures the same page with sessions that the process knows, and then with new ones.
    fn measure_user_pages(
        &self,
        own: &Application,
        peer: &Application,
    ) -> Result<[ReportLine; 2], BenchError> {
        let known = |_| Ok(own.requests("/user"));
        let (line, per_second) =
            self.compare("needs only the user", "/user", [own, peer], known)?;
        let api = NodeApi {
            address: api_address(&self.nodes, self.nodes.wait_leader()),
            key: self.nodes.root_key(),
        };
        // New sessions are slower than known ones, so no token is sent twice.
        let unseen = |seconds| {
            let count = per_second.ceil() as u64 * seconds;
            let sessions = api.start_sessions(&format!("new-{}", now_us()), count, count)?;
            own.requests_with_tokens("/user", sessions.iter().map(|session| &*session.token))
        };
        let (first, _) =
            self.compare("first request of a session", "/user", [own, peer], unseen)?;
        Ok([line, first])
    }

    /// Returns the report line and Curfew's highest throughput. `own_requests` gets a trial's length.
    fn compare(
        &self,
        page: &str,
        path: &str,
        [own, peer]: [&Application; 2],
        own_requests: impl Fn(u64) -> Result<Vec<Vec<u8>>, BenchError>,
    ) -> Result<(ReportLine, f64), BenchError> {
        // The baselines also write when a page only reads, which Curfew rarely does.
        let sync_mode = if path == "/write" {
            "always"
        } else {
            "everysec"
        };
        self.redis
            .set_appendfsync(self.nodes.root_key(), sync_mode)?;
        let servers = [
            [self.nodes.pids(), own.pids()].concat(),
            [vec![self.redis.process.pid()], peer.pids()].concat(),
        ];
        let mut fastest = 0.0_f64;
        let baseline = self.framework.baseline();
        let rounds = self.bench.alternate(baseline, &[], |trial| {
            let (address, requests) = match trial.side {
                Side::Curfew => (own.address, own_requests(trial.seconds)?),
                Side::Peer => (peer.address, peer.requests(path)),
            };
            wait_until_idle(&servers.concat());
            let meter = CpuMeter::start(&servers[trial.side as usize])?;
            let result = meter.finish(self.wrk.run(trial, address, &requests)?)?;
            if trial.side == Side::Curfew {
                fastest = fastest.max(result.load.per_second());
            }
            Ok(result)
        })?;
        let label = format!("{}: {page}", self.framework.name());
        Ok((rounds.throughput_line(&label), fastest))
    }
}
