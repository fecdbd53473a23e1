//! P3, P4 and P6: three Curfew nodes. The peer is three etcd nodes. On both sides, writes go to the
//! leader and strict reads to a follower.

use super::alone::probe;
use super::{BenchContext, RowResults, caught, ms, per_second, question, throughput};
use crate::bench::NoFigure;
use crate::bench::cost::{BothSides, CostedRun, Costs, turn};
use crate::bench::crowd::{CrowdRequests, work};
use crate::bench::etcd::{self, Etcd};
use crate::bench::figure::{RowTarget, percentile};
use crate::bench::options::{BenchSizes, RowId};
use crate::bench::ours::{self, FILLERS, REVOKE, STARTERS};
use crate::bench::report::{RowQuestion, TableLine, Unit};
use crate::bench::wire::{Wire, WireReply, post};
use crate::bench::wrk::{UNIQUE, Wrk};
use crate::clock::now_us;
use crate::cluster::TestCluster;
use serde_json::json;
use std::net::SocketAddr;
use std::time::Duration;

pub(super) const STARTS: RowQuestion = question(
    RowId::P3,
    "sessions started, 256 clients",
    Unit::PerSecond,
    Some("etcd PUT"),
    RowTarget::RatioAtLeast(2.5),
);
const STARTS_P99: RowQuestion = question(
    RowId::P3,
    "the same: p99",
    Unit::Milliseconds,
    Some("etcd PUT"),
    RowTarget::RatioAtMost(0.5),
);
const STARTS_WRITTEN: RowQuestion = question(
    RowId::P3,
    "written to disk for one start, by the node that writes most",
    Unit::Bytes,
    Some("etcd PUT"),
    RowTarget::AtMost(1_500.0),
);
const STARTS_CPU: RowQuestion = question(
    RowId::P3,
    "processor time of one start, all nodes",
    Unit::Microseconds,
    Some("etcd PUT"),
    RowTarget::None,
);
const STARTS_WAKE_UPS: RowQuestion = question(
    RowId::P3,
    "wake-ups for one start, all nodes",
    Unit::PerRequest,
    Some("etcd PUT"),
    RowTarget::None,
);
const STARTS_SWITCHES: RowQuestion = question(
    RowId::P3,
    "context switches for one start, all nodes",
    Unit::PerRequest,
    Some("etcd PUT"),
    RowTarget::None,
);
const REVOCATION: RowQuestion = question(
    RowId::P4,
    "one revocation, 1 client: p50",
    Unit::Milliseconds,
    Some("etcd PUT"),
    RowTarget::RatioAtMost(1.0),
);
const STRICT: RowQuestion = question(
    RowId::P6,
    "strict authenticate on a follower, 64 clients",
    Unit::PerSecond,
    Some("etcd linearizable range"),
    RowTarget::RatioAtLeast(3.0),
);

const READERS: u64 = 64;

/// Both clusters.
struct Trio {
    wrk: Result<Wrk, NoFigure>,
    cluster: TestCluster,
    etcd: Etcd,
}

pub(super) fn measure(bench: &BenchContext, told: &mut RowResults) {
    let trio = caught(|| Trio::arrange(bench));
    // Rows that leave much data behind run last.
    bench.row(&[REVOCATION], told, &trio, |it| it.revocation(bench));
    bench.row(&[STRICT], told, &trio, |it| it.strict(bench));
    let starts = [
        STARTS,
        STARTS_P99,
        STARTS_WRITTEN,
        STARTS_CPU,
        STARTS_WAKE_UPS,
        STARTS_SWITCHES,
    ];
    bench.row(&starts, told, &trio, |it| it.starts(bench));
    if let Ok(trio) = trio {
        ours::discard(trio.cluster);
        told.notes.push(format!(
            "P3, P4: both sides are asked at their leader; P6: both at a follower. etcd is asked through its JSON gateway, values of {} bytes. Its gRPC \
             figure is not measured: Debian packages no tool for it.",
            etcd::VALUE_BYTES
        ));
        told.notes.push(etcd::SETTINGS_IN_WORDS.to_owned());
    }
}

impl Trio {
    fn arrange(bench: &BenchContext) -> Result<Self, NoFigure> {
        etcd::installed()?;
        let etcd = Etcd::start(&bench.site.folder)?;
        let cluster = bench.site.formed(3);
        bench.progress.say("three nodes and three of etcd are up");
        Ok(Self {
            wrk: Wrk::installed(&bench.site.folder),
            cluster,
            etcd,
        })
    }

    fn wrk(&self) -> Result<&Wrk, NoFigure> {
        self.wrk.as_ref().map_err(NoFigure::clone)
    }

    fn pids(&self) -> Vec<u32> {
        [ours::pids(&self.cluster), self.etcd.pids()].concat()
    }

    fn leader(&self) -> SocketAddr {
        ours::leader(&self.cluster)
    }

    fn starts(&self, bench: &BenchContext) -> Result<Vec<TableLine>, NoFigure> {
        let wrk = self.wrk()?;
        let ours = |round: usize| {
            let to = self.leader();
            let start = |user: &str| ours::start(to, self.cluster.root_key(), user);
            starts_with_a_jwt(&Wire::open(to)?.ask(&start("p3"))?)?;
            let request = wrk.fresh("p3-ours", &start(&format!("p3-{round}-{UNIQUE}")))?;
            turn(&ours::pids(&self.cluster), || {
                wrk.drive(bench.drive(round, STARTERS), to, &request)
            })
        };
        let peer = |round: usize| {
            let to = self.etcd.leader()?;
            let request = wrk.fresh(
                "p3-etcd",
                &etcd::put(to, &format!("curfewbench3{round:08}{UNIQUE}")),
            )?;
            turn(&self.etcd.pids(), || {
                wrk.drive(bench.drive(round, STARTERS), to, &request)
            })
        };
        let words =
            |it: &CostedRun| format!("{} p99 {:.1} ms", throughput(it), ms(it.outcome.p99_us));
        let (ours, peer) = bench.alternate(RowId::P3, &self.pids(), words, ours, peer)?;
        let p99 = |of: &[CostedRun]| of.iter().map(|it| ms(it.outcome.p99_us)).collect();
        let costs = Costs::from_runs(&ours, &peer);
        let cost = |question, of: fn(&Costs) -> &BothSides| match costs.as_ref().map(of) {
            Some(it) => {
                TableLine::measured(question, it.ours.rounds.clone(), it.peer.rounds.clone())
            }
            None => TableLine::skipped(
                question,
                NoFigure::Missing("the system does not report it".to_owned()),
            ),
        };
        Ok(vec![
            per_second(STARTS, &ours, &peer),
            TableLine::measured(STARTS_P99, p99(&ours), p99(&peer)),
            cost(STARTS_WRITTEN, |it| &it.node_written_bytes),
            cost(STARTS_CPU, |it| &it.cpu_us),
            cost(STARTS_WAKE_UPS, |it| &it.wake_ups),
            cost(STARTS_SWITCHES, |it| &it.context_switches),
        ])
    }

    fn revocation(&self, bench: &BenchContext) -> Result<Vec<TableLine>, NoFigure> {
        let (count, key) = (bench.plan.writes, self.cluster.root_key());
        let ours = |round: usize| {
            let to = self.leader();
            let sessions = ours::fill(
                to,
                key,
                &format!("p4-{round}"),
                count,
                count,
                bench.progress,
            )?;
            let request = |it: &ours::Credentials| {
                post(
                    to,
                    REVOKE,
                    Some(key),
                    &json!({"session_id": it.session_id}).to_string(),
                )
            };
            let requests = sessions.iter().map(request).collect();
            median_us(to, requests, &bench.plan, |reply| {
                reply.status == 200 && reply.body.contains("\"revoked\":1,")
            })
        };
        let peer = |round: usize| {
            let to = self.etcd.leader()?;
            let requests = (0..count)
                .map(|n| etcd::put(to, &format!("curfewbench4{round:08}{n:012}")))
                .collect();
            median_us(to, requests, &bench.plan, |reply| reply.status == 200)
        };
        let (ours, peer) = bench.alternate(
            RowId::P4,
            &self.pids(),
            |us| format!("{:.2} ms", ms(*us)),
            ours,
            peer,
        )?;
        let in_ms = |of: Vec<u64>| of.into_iter().map(ms).collect();
        Ok(vec![TableLine::measured(
            REVOCATION,
            in_ms(ours),
            in_ms(peer),
        )])
    }

    fn strict(&self, bench: &BenchContext) -> Result<Vec<TableLine>, NoFigure> {
        let (wrk, key) = (self.wrk()?, self.cluster.root_key());
        let sample = ours::fill(
            self.leader(),
            key,
            "p6",
            bench.plan.sample,
            bench.plan.sample,
            bench.progress,
        )?;
        let names: Vec<String> = (0..bench.plan.sample)
            .map(|n| format!("curfewbench6{n:020}"))
            .collect();
        self.put_all(&names)?;
        let ours = |round: usize| {
            let to = ours::api(&self.cluster, self.cluster.a_follower());
            let requests: Vec<Vec<u8>> = sample
                .iter()
                .map(|it| ours::by_token(to, key, it, Some("strict")))
                .collect();
            probe(
                to,
                &requests[round % requests.len()],
                &sample[round % requests.len()],
            )?;
            let file = wrk.replay("p6-ours", &requests)?;
            turn(&ours::pids(&self.cluster), || {
                wrk.drive(bench.drive(round, READERS), to, &file)
            })
        };
        let peer = |round: usize| {
            let to = self.etcd.follower()?;
            let requests: Vec<Vec<u8>> = names.iter().map(|it| etcd::range(to, it)).collect();
            if !etcd::found(&Wire::open(to)?.ask(&requests[round % requests.len()])?) {
                return Err(NoFigure::because("a key that was put is not found"));
            }
            let file = wrk.replay("p6-etcd", &requests)?;
            turn(&self.etcd.pids(), || {
                wrk.drive(bench.drive(round, READERS), to, &file)
            })
        };
        let (ours, peer) = bench.alternate(RowId::P6, &self.pids(), throughput, ours, peer)?;
        Ok(vec![per_second(STRICT, &ours, &peer)])
    }

    fn put_all(&self, names: &[String]) -> Result<(), NoFigure> {
        let (to, count) = (self.etcd.leader()?, names.len() as u64);
        let job = CrowdRequests {
            to,
            connections: FILLERS,
            count,
            status: 200,
            within: BenchSizes::fill_within(count),
        };
        work(
            &job,
            |n| etcd::put(to, &names[usize::try_from(n).expect("an index of a slice")]),
            |_, _| {},
            |_| {},
        )
    }
}

fn starts_with_a_jwt(reply: &WireReply) -> Result<(), NoFigure> {
    let started = ours::credentials(&reply.body);
    if reply.status == 201 && !started.token.is_empty() && !started.jwt.is_empty() {
        Ok(())
    } else {
        Err(NoFigure::because(format!(
            "a start was answered with {}: {}",
            reply.status, reply.body
        )))
    }
}

/// Sends the requests one after the other on one connection. Returns the median of their times,
/// microseconds.
fn median_us(
    to: SocketAddr,
    requests: Vec<Vec<u8>>,
    plan: &BenchSizes,
    well: impl Fn(&WireReply) -> bool,
) -> Result<u64, NoFigure> {
    let mut wire = Wire::open(to)?;
    let until = now_us() + micros(plan.writes_within());
    let mut times = Vec::with_capacity(requests.len());
    for request in &requests {
        let began = now_us();
        let reply = wire.ask(request)?;
        let over = now_us();
        if !well(&reply) {
            return Err(NoFigure::because(format!(
                "a write was answered with {}: {}",
                reply.status, reply.body
            )));
        }
        if over > until {
            return Err(NoFigure::because(format!(
                "only {} of {} writes were done in time",
                times.len(),
                requests.len()
            )));
        }
        times.push(over - began);
    }
    times.sort_unstable();
    percentile(&times, 50).ok_or_else(|| NoFigure::because("nothing was written"))
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).expect("deadlines are short")
}
