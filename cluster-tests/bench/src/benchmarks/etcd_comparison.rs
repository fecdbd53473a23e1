//! Compares three-node Curfew and etcd clusters. Writes go to the leader and reads go to a
//! follower. Each benchmark starts new clusters.

use super::CLIENTS;
use crate::cluster::BenchCluster;
use crate::peers::etcd::{self, Etcd};
use crate::report_line::{ReportLine, Unit};
use crate::requests::{AUTHENTICATE, NodeApi, REVOKE, START, send_checked};
use crate::rounds::{Bench, Side, Trial, median_ms};
use crate::wrk::{UNIQUE, Wrk, WrkResult};
use crate::{BenchError, parallel};
use cluster_tests::load::raw_http::RawConnection;
use serde_json::json;

pub(super) const LOGIN_CLIENTS: u64 = 256;
/// The number of distinct sessions or keys to read.
const READ_KEYS: u64 = 10_000;
/// Maximum number of sequential writes per trial.
const SEQUENTIAL_WRITES_MAX: u64 = 1_000;

pub(super) fn measure_login(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let wrk = Wrk::new(&bench.options.dir, LOGIN_CLIENTS)?;
    let clusters = ClusterPair::start(bench)?;
    let rounds = bench.alternate("etcd PUT", &clusters.pids(), |trial| match trial.side {
        Side::Curfew => {
            let api = clusters.curfew_leader();
            let body = json!({"user_id": format!("user-{}-{UNIQUE}", trial.round)});
            wrk.run(trial, api.address, &[api.build_request(START, &body)])
        }
        Side::Peer => {
            let address = clusters.etcd.leader()?;
            let key = format!("sessions{:012}{UNIQUE}", trial.round);
            wrk.run(trial, address, &[etcd::put_request(address, &key)])
        }
    })?;
    let label = format!("Logins: three nodes, {LOGIN_CLIENTS} clients");
    Ok(vec![
        rounds.line(&label, Unit::PerSecond, WrkResult::per_second),
        rounds.line("The same, p99", Unit::Milliseconds, WrkResult::p99_ms),
    ])
}

pub(super) fn measure_revocation(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let clusters = ClusterPair::start(bench)?;
    let rounds = bench.alternate("etcd PUT", &clusters.pids(), |trial| match trial.side {
        Side::Curfew => clusters.measure_revoke_ms(trial),
        Side::Peer => clusters.measure_put_ms(trial),
    })?;
    let label = "One revocation: three nodes, 1 client, p50";
    Ok(vec![rounds.line(label, Unit::Milliseconds, |ms| *ms)])
}

pub(super) fn measure_strict_reads(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let wrk = Wrk::new(&bench.options.dir, CLIENTS)?;
    let clusters = ClusterPair::start(bench)?;
    let leader = clusters.curfew_leader();
    let sessions = leader.start_sessions("user", READ_KEYS, READ_KEYS)?;
    let keys = clusters.put_keys()?;
    let peer_name = "etcd linearizable range";
    let rounds = bench.alternate(peer_name, &clusters.pids(), |trial| match trial.side {
        Side::Curfew => {
            let address = clusters.nodes.follower_api();
            let request = |token| {
                let body = json!({"session_token": token, "consistency": "strict"});
                NodeApi { address, ..leader }.build_request(AUTHENTICATE, &body)
            };
            let requests: Vec<_> = sessions
                .iter()
                .map(|session| request(&session.token))
                .collect();
            wrk.run(trial, address, &requests)
        }
        Side::Peer => {
            let address = clusters.etcd.follower()?;
            let requests: Vec<_> = keys
                .iter()
                .map(|key| etcd::range_request(address, key))
                .collect();
            wrk.run(trial, address, &requests)
        }
    })?;
    let label = format!("Strict authenticate at a follower of three nodes, {CLIENTS} clients");
    Ok(vec![rounds.line(
        &label,
        Unit::PerSecond,
        WrkResult::per_second,
    )])
}

struct ClusterPair {
    etcd: Etcd,
    nodes: BenchCluster,
}

impl ClusterPair {
    fn start(bench: &Bench<'_>) -> Result<Self, BenchError> {
        Ok(Self {
            etcd: Etcd::start(&bench.options.dir)?,
            nodes: BenchCluster::launch(bench.options, 3),
        })
    }

    fn pids(&self) -> Vec<u32> {
        [self.nodes.pids(), self.etcd.pids()].concat()
    }

    fn curfew_leader(&self) -> NodeApi<'_> {
        NodeApi {
            address: self.nodes.leader_api(),
            key: self.nodes.root_key(),
        }
    }

    fn measure_revoke_ms(&self, trial: Trial) -> Result<f64, BenchError> {
        let api = self.curfew_leader();
        let user_prefix = format!("user-{}", trial.round);
        let sessions =
            api.start_sessions(&user_prefix, SEQUENTIAL_WRITES_MAX, SEQUENTIAL_WRITES_MAX)?;
        let bodies = sessions
            .iter()
            .map(|session| json!({"session_id": session.session_id}));
        let mut connection = RawConnection::open(api.address)?;
        median_ms(
            trial,
            bodies.map(|body| api.build_request(REVOKE, &body)),
            |request| {
                let body = send_checked(&mut connection, &request)?.body;
                if body.contains("\"revoked\":1,") {
                    return Ok(());
                }
                Err(BenchError::failed(format!(
                    "no session was revoked: {body}"
                )))
            },
        )
    }

    fn measure_put_ms(&self, trial: Trial) -> Result<f64, BenchError> {
        let address = self.etcd.leader()?;
        let requests = (0..SEQUENTIAL_WRITES_MAX)
            .map(|index| etcd::put_request(address, &etcd_key(trial.round, index)));
        let mut connection = RawConnection::open(address)?;
        median_ms(trial, requests, |request| {
            send_checked(&mut connection, &request).map(drop)
        })
    }

    fn put_keys(&self) -> Result<Vec<String>, BenchError> {
        let address = self.etcd.leader()?;
        let put = |connection: &mut RawConnection, index| {
            let key = etcd_key(0, index);
            send_checked(connection, &etcd::put_request(address, &key))?;
            Ok(Some(key))
        };
        parallel::send(READ_KEYS, || RawConnection::open(address), put)
    }
}

fn etcd_key(round: u64, index: u64) -> String {
    format!("sessions{round:012}{index:012}")
}
