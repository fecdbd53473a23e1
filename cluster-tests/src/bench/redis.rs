//! Runs Redis: one node, no replication, every write synced. It is the peer of S1 and S2, and the
//! report quotes its figures for context.

use super::NoFigure;
use super::process::{self, ServerProcess};
use super::wire::Wire;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The settings that decide about durability, for the notes of the report.
pub const SETTINGS_IN_WORDS: &str = "Durability: Redis runs with `appendonly yes`, `appendfsync always` and `save \"\"`, so it syncs each write \
    before it answers. It has no replica. Curfew has its default settings: it answers after a majority of its nodes has synced.";

const UP_WITHIN: Duration = Duration::from_secs(10);
const RUN_WITHIN: Duration = Duration::from_secs(60);
const CLIENTS: &str = "32";

/// Requests per second.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Figures {
    /// GET requests.
    pub get: f64,
    /// SET requests with `appendfsync always`.
    pub set: f64,
}

/// Starts Redis, measures GET and SET with 32 clients and this many requests each, and stops Redis.
///
/// # Errors
/// When Redis is not installed or does not start, or its benchmark prints no figures.
pub fn measure(folder: &Path, requests: u64) -> Result<Figures, NoFigure> {
    let (program, benchmark) = (installed("redis-server")?, installed("redis-benchmark")?);
    let at = process::free_addresses(1)?[0];
    let _server = start(&program, folder, at)?;
    let mut command = Command::new(benchmark);
    command.args([
        "-h",
        &at.ip().to_string(),
        "-p",
        &at.port().to_string(),
        "-c",
        CLIENTS,
        "-n",
        &requests.to_string(),
    ]);
    command.args(["-t", "set,get", "-d", "200", "-r", "100000", "--csv"]);
    let text = process::run("redis-benchmark", &mut command, RUN_WITHIN)?;
    parse(&text).ok_or_else(|| NoFigure::because("redis-benchmark said nothing of use"))
}

/// A Redis that syncs every write.
#[derive(Debug)]
pub struct Redis {
    server: ServerProcess,
    at: SocketAddr,
}

/// The program that asks Redis, or a node of Curfew.
#[derive(Debug)]
pub struct RedisBenchmark(PathBuf);

/// The requests of one run. `__rand_int__` in the command stands for a number below `keys`.
#[derive(Debug, Clone, Copy)]
pub struct Load<'a> {
    /// Clients that each send one request after the other.
    pub clients: u64,
    /// All requests together.
    pub requests: u64,
    /// How many different numbers there are.
    pub keys: u64,
    /// The command and its arguments.
    pub command: &'a [String],
}

/// The figures of one run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RunFigures {
    /// Requests per second.
    pub per_second: f64,
    /// The median time of a request.
    pub p50_ms: f64,
    /// The time below which 99 of 100 requests stay.
    pub p99_ms: f64,
}

impl RunFigures {
    /// The figures for a line of the progress.
    #[must_use]
    pub fn words(&self) -> String {
        format!(
            "{:.0}/s, p50 {:.2} ms, p99 {:.2} ms",
            self.per_second, self.p50_ms, self.p99_ms
        )
    }
}

impl Redis {
    /// Starts Redis.
    ///
    /// # Errors
    /// When it is not installed or does not start.
    pub fn start(folder: &Path) -> Result<Self, NoFigure> {
        let program = installed("redis-server")?;
        let at = process::free_addresses(1)?[0];
        Ok(Self {
            server: start(&program, folder, at)?,
            at,
        })
    }

    /// Its address.
    #[must_use]
    pub fn at(&self) -> SocketAddr {
        self.at
    }

    /// Its process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.server.pid()
    }
}

impl RedisBenchmark {
    /// Finds the program.
    ///
    /// # Errors
    /// When it is not installed.
    pub fn installed() -> Result<Self, NoFigure> {
        installed("redis-benchmark").map(Self)
    }

    /// Sends requests to a server. A response that is an error fails the run.
    ///
    /// # Errors
    /// When the benchmark fails or prints no figures.
    pub fn load(
        &self,
        at: SocketAddr,
        password: Option<&str>,
        load: &Load<'_>,
    ) -> Result<RunFigures, NoFigure> {
        let mut command = Command::new(&self.0);
        command
            .args(["-h", &at.ip().to_string()])
            .args(["-p", &at.port().to_string()])
            .args(["-c", &load.clients.to_string()])
            .args(["-n", &load.requests.to_string()])
            .args(["-r", &load.keys.to_string(), "--csv"]);
        if let Some(password) = password {
            command.args(["-a", password]);
        }
        let within = RUN_WITHIN + Duration::from_millis(load.requests);
        let text = process::run("redis-benchmark", command.args(load.command), within)?;
        run_figures(&text).ok_or_else(|| NoFigure::because("redis-benchmark said nothing of use"))
    }
}

fn installed(program: &str) -> Result<PathBuf, NoFigure> {
    process::find(program).ok_or_else(|| NoFigure::not_installed(program, "redis-server"))
}

/// Reads the last line. Its first cell is the command, and may contain anything.
fn run_figures(csv: &str) -> Option<RunFigures> {
    let mut cells = csv
        .trim_end()
        .lines()
        .last()?
        .trim_matches('"')
        .rsplit("\",\"");
    let mut next = || cells.next()?.parse().ok();
    let [_max, p99_ms, _p95, p50_ms, _min, _average, per_second]: [f64; 7] = [
        next()?,
        next()?,
        next()?,
        next()?,
        next()?,
        next()?,
        next()?,
    ];
    Some(RunFigures {
        per_second,
        p50_ms,
        p99_ms,
    })
}

fn start(program: &Path, folder: &Path, at: SocketAddr) -> Result<ServerProcess, NoFigure> {
    // Each server begins empty.
    let data = folder.join(format!("redis-{}", at.port()));
    std::fs::create_dir_all(&data)?;
    let mut command = Command::new(program);
    command
        .args([
            "--bind",
            &at.ip().to_string(),
            "--port",
            &at.port().to_string(),
            "--dir",
        ])
        .arg(&data);
    command.args([
        "--appendonly",
        "yes",
        "--appendfsync",
        "always",
        "--save",
        "",
    ]);
    let mut server = ServerProcess::start("redis", folder, &mut command)?;
    server.until_up(UP_WITHIN, || Wire::open(at).is_ok())?;
    Ok(server)
}

fn parse(csv: &str) -> Option<Figures> {
    let of = |test: &str| {
        let line = csv
            .lines()
            .find_map(|line| line.strip_prefix(&format!("\"{test}\",\"")))?;
        line.split('"').next()?.parse().ok()
    };
    Some(Figures {
        get: of("GET")?,
        set: of("SET")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_stand_behind_any_command() {
        let csv = "\"test\",\"rps\",\"avg_latency_ms\",\"min_latency_ms\",\"p50_latency_ms\",\"p95_latency_ms\",\"p99_latency_ms\",\"max_latency_ms\"\n\
                   \"SET a \",\" b\",\"1500.50\",\"0.6\",\"0.1\",\"0.5\",\"0.9\",\"1.5\",\"7.0\"\n";
        let figures = RunFigures {
            per_second: 1_500.5,
            p50_ms: 0.5,
            p99_ms: 1.5,
        };
        assert_eq!(run_figures(csv), Some(figures));
        assert_eq!(run_figures("Could not connect\n"), None);
    }

    #[test]
    fn its_csv_is_read() {
        let csv = "\"test\",\"rps\",\"avg_latency_ms\"\n\"SET\",\"53123.45\",\"0.500\"\n\"GET\",\"97000.00\",\"0.200\"\n";
        assert_eq!(
            parse(csv),
            Some(Figures {
                get: 97_000.0,
                set: 53_123.45
            })
        );
        assert_eq!(parse("\"SET\",\"1.0\"\n"), None);
    }
}
