//! Compares three-node Curfew and etcd clusters. Writes go to the leader, reads go to a follower,
//! and subscribers use all nodes. Each benchmark starts new clusters.

use super::CLIENTS;
use crate::cluster::{BenchCluster, api_address};
use crate::load::loadgen::{self, Job, JobResult, Workload};
use crate::peers::etcd::Etcd;
use crate::progress::format_thousands;
use crate::report_line::{ReportLine, Unit};
use crate::rounds::{Bench, Rounds, Side};
use crate::throughput::Throughput;
use crate::{BenchError, child_process};

pub(super) const LOGIN_CLIENTS: u64 = 256;

/// Both logins and reads go to a follower, at a fixed rate.
pub(super) fn measure_steady_load(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let rounds = ClusterPair::start(bench)?.compare("etcd", Workload::Steady, LOGIN_CLIENTS)?;
    Ok(vec![
        rounds.line(
            "Steady load: CPU time per request, on all three nodes",
            Unit::Microseconds,
            |trial| trial.cpu_us_per_operation,
        ),
        rounds.line(
            "Steady load: login latency (p99)",
            Unit::Milliseconds,
            |trial| trial.load.p99_ms,
        ),
        rounds.line(
            "Steady load: `strict` validation latency (p99)",
            Unit::Milliseconds,
            |trial| trial.load.read_p99_ms,
        ),
    ])
}

pub(super) fn measure_login(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let rounds =
        ClusterPair::start(bench)?.compare("etcd writes", Workload::Login, LOGIN_CLIENTS)?;
    Ok(vec![
        rounds.throughput_line(&format!("Login throughput: {LOGIN_CLIENTS} clients")),
        rounds.line(
            &format!("Login latency (p99): {LOGIN_CLIENTS} clients"),
            Unit::Milliseconds,
            |trial| trial.load.p99_ms,
        ),
    ])
}

pub(super) fn measure_revocation(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let rounds = ClusterPair::start(bench)?.compare("etcd write", Workload::Revoke, 0)?;
    let label = "Time to acknowledge one revocation (median)";
    Ok(vec![rounds.line(label, Unit::Milliseconds, |trial| {
        trial.load.p50_ms
    })])
}

pub(super) fn measure_watch(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let subscribers = bench.options.size(1_000, 100);
    let rounds =
        ClusterPair::start(bench)?.compare("etcd watches", Workload::Revoke, subscribers)?;
    let subscribers = format_thousands(subscribers);
    let label = format!("Time from the request until {subscribers} subscribers have it (median)");
    Ok(vec![rounds.line(&label, Unit::Milliseconds, |trial| {
        trial.load.p50_ms
    })])
}

pub(super) fn measure_strict_reads(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let clusters = ClusterPair::start(bench)?;
    for side in [Side::Curfew, Side::Peer] {
        clusters.run(side, Workload::Fill, CLIENTS, 0)?;
    }
    let rounds = clusters.compare("etcd linearizable reads", Workload::Read, CLIENTS)?;
    let label = format!("`strict` validation on a follower: {CLIENTS} clients");
    Ok(vec![rounds.throughput_line(&label)])
}

struct ClusterPair<'a> {
    bench: &'a Bench<'a>,
    etcd: Etcd,
    nodes: BenchCluster,
}

impl<'a> ClusterPair<'a> {
    fn start(bench: &'a Bench<'a>) -> Result<Self, BenchError> {
        if !child_process::is_installed(loadgen::PROGRAM) {
            let reason = "etcd or Go is missing; run scripts/install-tools bench";
            return Err(BenchError::Skipped(reason.to_owned()));
        }
        Ok(Self {
            bench,
            etcd: Etcd::start(&bench.options.dir)?,
            nodes: BenchCluster::launch(bench.options, 3),
        })
    }

    fn compare(
        &self,
        peer_name: &'static str,
        workload: Workload,
        clients: u64,
    ) -> Result<Rounds<Throughput<JobResult>>, BenchError> {
        let servers = [self.nodes.pids(), self.etcd.pids()];
        self.bench.alternate_load(peer_name, &servers, |trial| {
            let seconds = match workload {
                Workload::Login | Workload::Steady if trial.round > 0 => {
                    self.bench.sustained_seconds()
                }
                _ => trial.seconds,
            };
            self.run(trial.side, workload, clients, seconds)
        })
    }

    fn run(
        &self,
        side: Side,
        workload: Workload,
        clients: u64,
        seconds: u64,
    ) -> Result<JobResult, BenchError> {
        let (system, nodes) = match side {
            Side::Curfew => {
                let ids = self.nodes.leader_first().into_iter();
                (
                    "curfew",
                    ids.map(|id| api_address(&self.nodes, id)).collect(),
                )
            }
            Side::Peer => ("etcd", self.etcd.grpc_addresses.clone()),
        };
        let job = Job {
            system,
            workload,
            nodes,
            clients,
            seconds,
            file: format!("{system}-sessions.json"),
        };
        job.run(&self.bench.options.dir, self.nodes.root_key())
    }
}
