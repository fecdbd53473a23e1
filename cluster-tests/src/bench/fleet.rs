//! Thousands of verifiers of the library, in several processes. A verifier has two connections, so
//! one process would reach its limit of open files.
//!
//! Each process is the program of the benchmark with the argument [`PROCESS_ARGUMENT`]. It reads one
//! line of JSON for each request from standard input, and responds with one on standard output.

use super::NoFigure;
use super::process::allow_many_files;
use crate::clock::{now_us, park};
use curfew_verifier::{Fact, Refused, Verifier};
use rustix::process::{Resource, getrlimit};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::error::Error;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitCode, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// With this argument, the program of the benchmark runs [`serve`].
pub const PROCESS_ARGUMENT: &str = "verifier-process";
/// The pause between the starts of two verifiers in one process. Services do not all start at once.
const START_PAUSE: Duration = Duration::from_millis(2);
/// The open files that a process needs beside the two connections of each verifier.
const FILES_BESIDE: u64 = 64;

/// What a process is asked to do. The response is always a [`Census`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Start verifiers.
    Start {
        count: u64,
        nodes: Vec<String>,
        issuer: String,
        api_key: String,
    },
    /// Only count.
    Count,
    /// Count, and forget the lost streams and the times of staleness so far.
    Reset,
    /// Count, and let each verifier verify this JWT.
    Verify(String),
}

/// The state of many verifiers, and what has happened to them since the last reset. Times are those
/// of [`now_us`].
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Census {
    /// The number of open streams to each node, by its address.
    pub(super) following: BTreeMap<String, u64>,
    pub(super) fresh: u64,
    /// The number of lost streams, by the address of the node and the reason.
    pub(super) lost: BTreeMap<String, BTreeMap<String, u64>>,
    /// For each verifier that was stale, for how long in all.
    pub(super) stale_us: Vec<u64>,
    /// For each node, when the last verifier that first lost its stream there opened another one.
    pub(super) reconnected_us: BTreeMap<String, u64>,
    /// When the last verifier received its first revocation.
    pub(super) revoked_us: u64,
    /// How many verifiers have received a revocation.
    pub(super) revoked: u64,
    /// After [`Request::Verify`]: how many verifiers refuse the JWT as revoked.
    pub(super) refusing: u64,
}

impl Census {
    fn note_reconnection(&mut self, node: String, at_us: u64) {
        let last_us = self.reconnected_us.entry(node).or_default();
        *last_us = at_us.max(*last_us);
    }

    fn add(&mut self, other: Self) {
        for (node, count) in other.following {
            *self.following.entry(node).or_default() += count;
        }
        for (node, reasons) in other.lost {
            let ours = self.lost.entry(node).or_default();
            reasons
                .into_iter()
                .for_each(|(why, count)| *ours.entry(why).or_default() += count);
        }
        self.fresh += other.fresh;
        self.stale_us.extend(other.stale_us);
        other
            .reconnected_us
            .into_iter()
            .for_each(|(node, at_us)| self.note_reconnection(node, at_us));
        self.revoked_us = self.revoked_us.max(other.revoked_us);
        self.revoked += other.revoked;
        self.refusing += other.refusing;
    }
}

/// The processes with the verifiers. They end when this is dropped.
#[derive(Debug)]
pub(super) struct Fleet {
    /// The number of verifiers that the processes are to run together.
    pub(super) verifiers: u64,
    processes: Vec<VerifierProcess>,
}

#[derive(Debug)]
struct VerifierProcess {
    child: Child,
    requests: ChildStdin,
    responses: BufReader<ChildStdout>,
}

impl Fleet {
    /// Starts the processes. [`Request::Start`] starts their verifiers.
    pub(super) fn start(processes: u64, verifiers: u64) -> Result<Self, NoFigure> {
        let start = |_| {
            let mut command = Command::new(std::env::current_exe()?);
            command
                .arg(PROCESS_ARGUMENT)
                .stdin(Stdio::piped())
                .stdout(Stdio::piped());
            let mut child = crate::binary::start(&mut command)?;
            Ok(VerifierProcess {
                requests: child.stdin.take().expect("it is piped"),
                responses: BufReader::new(child.stdout.take().expect("it is piped")),
                child,
            })
        };
        (0..processes)
            .map(start)
            .collect::<Result<_, _>>()
            .map(|processes| Self {
                verifiers,
                processes,
            })
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.processes
            .iter()
            .map(|process| process.child.id())
            .collect()
    }

    /// Sends each process the request for its number, and adds up the responses.
    pub(super) fn ask(&mut self, request: impl Fn(usize) -> Request) -> Result<Census, NoFigure> {
        for (nth, process) in self.processes.iter_mut().enumerate() {
            writeln!(process.requests, "{}", serde_json::json!(request(nth)))?;
        }
        let mut all = Census::default();
        for process in &mut self.processes {
            let mut line = String::new();
            process.responses.read_line(&mut line)?;
            let census = serde_json::from_str(&line);
            all.add(census.map_err(|_| {
                NoFigure::because("a process with verifiers has failed; see its message above")
            })?);
        }
        Ok(all)
    }
}

impl Drop for VerifierProcess {
    fn drop(&mut self) {
        // The process may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The `main` of a process with verifiers. It ends with its standard input.
#[must_use]
pub fn serve() -> ExitCode {
    respond_to_all().map_or_else(
        |error| {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn respond_to_all() -> Result<(), Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    let mut verifiers: Vec<(Verifier, Arc<Mutex<Record>>)> = Vec::new();
    for line in std::io::stdin().lines() {
        let request = serde_json::from_str(&line?)?;
        if let Request::Start {
            count,
            nodes,
            issuer,
            api_key,
        } = &request
        {
            allow_open_files(2 * count + FILES_BESIDE)?;
            for _ in 0..*count {
                let record = Arc::new(Mutex::new(Record::default()));
                let observed = record.clone();
                let builder = Verifier::builder()
                    .nodes(nodes)
                    .issuer(issuer)
                    .api_key(api_key)
                    .seen_max(16);
                let (verifier, follower) = builder
                    .observer(move |fact| lock(&observed).note(fact, now_us()))
                    .build()?;
                runtime.spawn(follower.run());
                verifiers.push((verifier, record));
                park(START_PAUSE);
            }
        }
        let mut census = Census::default();
        for (verifier, record) in &verifiers {
            lock(record).add_to(&mut census, now_us());
            match &request {
                Request::Reset => lock(record).reset(now_us()),
                Request::Verify(jwt) => {
                    census.refusing +=
                        u64::from(matches!(verifier.verify(jwt), Err(Refused::Revoked)))
                }
                Request::Start { .. } | Request::Count => {}
            }
        }
        println!("{}", serde_json::json!(census));
    }
    Ok(())
}

fn allow_open_files(needed: u64) -> Result<(), String> {
    allow_many_files();
    match getrlimit(Resource::Nofile).current {
        Some(limit) if limit < needed => Err(format!(
            "the verifiers need {needed} open files, but the limit is {limit}; raise it with ulimit -Hn"
        )),
        _ => Ok(()),
    }
}

fn lock(record: &Mutex<Record>) -> MutexGuard<'_, Record> {
    record.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What one verifier has reported about itself.
#[derive(Debug, Default)]
struct Record {
    node: Option<Arc<str>>,
    is_fresh: bool,
    /// Not set before the verifier was fresh for the first time.
    stale_since_us: Option<u64>,
    stale_us: Option<u64>,
    /// The node and the reason of each lost stream.
    lost: Vec<(Arc<str>, String)>,
    reconnected_us: Option<u64>,
    revoked_us: Option<u64>,
}

impl Record {
    fn note(&mut self, fact: &Fact, now_us: u64) {
        match fact {
            Fact::Connected { node } => {
                self.node = Some(node.clone());
                if !self.lost.is_empty() {
                    self.reconnected_us.get_or_insert(now_us);
                }
            }
            // A failed attempt to open a stream is reported in the same way.
            Fact::Lost { why, .. } => self
                .lost
                .extend(self.node.take().map(|node| (node, why.to_string()))),
            Fact::Fresh => {
                self.stale_us = self.stale_us_at(now_us);
                (self.is_fresh, self.stale_since_us) = (true, None);
            }
            Fact::Stale => (self.is_fresh, self.stale_since_us) = (false, Some(now_us)),
            Fact::Revoked { .. } | Fact::Listed { count: 1.. } => {
                self.revoked_us = self.revoked_us.or(Some(now_us))
            }
            _ => {}
        }
    }

    fn stale_us_at(&self, now_us: u64) -> Option<u64> {
        let current = self
            .stale_since_us
            .map(|since_us| now_us.saturating_sub(since_us));
        [self.stale_us, current]
            .into_iter()
            .flatten()
            .reduce(|a, b| a + b)
    }

    fn reset(&mut self, now_us: u64) {
        *self = Self {
            node: self.node.take(),
            is_fresh: self.is_fresh,
            stale_since_us: self.stale_since_us.map(|_| now_us),
            ..Self::default()
        };
    }

    fn add_to(&self, census: &mut Census, now_us: u64) {
        if let Some(node) = &self.node {
            *census.following.entry(node.to_string()).or_default() += 1;
        }
        for (node, why) in &self.lost {
            *census
                .lost
                .entry(node.to_string())
                .or_default()
                .entry(why.clone())
                .or_default() += 1;
        }
        census.fresh += u64::from(self.is_fresh);
        census.stale_us.extend(self.stale_us_at(now_us));
        if let Some(((node, _), at_us)) = self.lost.first().zip(self.reconnected_us) {
            census.note_reconnection(node.to_string(), at_us);
        }
        census.revoked += u64::from(self.revoked_us.is_some());
        census.revoked_us = census.revoked_us.max(self.revoked_us.unwrap_or(0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_verifier::Loss;

    #[test]
    fn census_counts_streams_and_staleness_since_reset() {
        let connected = |node: &str| Fact::Connected { node: node.into() };
        let lost = |node: &str| Fact::Lost {
            node: node.into(),
            why: Loss::Ended,
        };
        let mut record = Record::default();
        for (at, fact) in [
            (1, connected("a")),
            (2, Fact::Fresh),
            (3, Fact::Stale),
            (5, Fact::Fresh),
        ] {
            record.note(&fact, at);
        }
        record.reset(10);
        for (at, fact) in [
            (20, lost("a")),
            (21, lost("b")),
            (30, Fact::Stale),
            (40, connected("c")),
            (45, Fact::Fresh),
            (90, Fact::Stale),
        ] {
            record.note(&fact, at);
        }
        let (mut all, mut other) = (Census::default(), Census::default());
        record.add_to(&mut all, 100);
        record.add_to(&mut other, 90);
        all.add(other);
        let expected = Census {
            following: [("c".to_owned(), 2)].into(),
            lost: [("a".to_owned(), [(Loss::Ended.to_string(), 2)].into())].into(),
            stale_us: vec![25, 15],
            reconnected_us: [("a".to_owned(), 40)].into(),
            ..Census::default()
        };
        assert_eq!(all, expected);
    }
}
