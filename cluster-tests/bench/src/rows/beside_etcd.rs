//! Compares three-node Curfew and etcd clusters. Writes go to the leader and reads go to a
//! follower. Each benchmark starts new clusters.

use super::CLIENTS;
use crate::line::{Line, Unit};
use crate::nodes::Nodes;
use crate::peers::etcd::{self, Etcd};
use crate::requests::{AUTHENTICATE, NodeApi, REVOKE, START, succeed};
use crate::rounds::{Bench, Side, Turn, median_ms};
use crate::wrk::{UNIQUE, Wrk, WrkResult};
use crate::{NoFigure, crowd};
use cluster_tests::load::wire::Wire;
use serde_json::json;

pub(super) const LOGIN_CLIENTS: u64 = 256;
/// The number of distinct sessions or keys to read.
const READ_KEYS: u64 = 10_000;
/// Maximum number of sequential writes per trial.
const SINGLE_WRITES: u64 = 1_000;

pub(super) fn login(bench: &Bench<'_>) -> Result<Vec<Line>, NoFigure> {
    let wrk = Wrk::new(&bench.options.dir, LOGIN_CLIENTS)?;
    let both = BothClusters::start(bench)?;
    let rounds = bench.alternate("etcd PUT", &both.pids(), |turn| match turn.side {
        Side::Curfew => {
            let api = both.curfew_leader();
            let body = json!({"user_id": format!("user-{}-{UNIQUE}", turn.round)});
            wrk.run(turn, api.at, &[api.request(START, &body)])
        }
        Side::Peer => {
            let at = both.etcd.leader()?;
            let key = format!("sessions{:012}{UNIQUE}", turn.round);
            wrk.run(turn, at, &[etcd::put(at, &key)])
        }
    })?;
    let what = format!("Logins: three nodes, {LOGIN_CLIENTS} clients");
    Ok(vec![
        rounds.line(&what, Unit::PerSecond, WrkResult::per_second),
        rounds.line("The same, p99", Unit::Milliseconds, WrkResult::p99_ms),
    ])
}

pub(super) fn revocation(bench: &Bench<'_>) -> Result<Vec<Line>, NoFigure> {
    let both = BothClusters::start(bench)?;
    let rounds = bench.alternate("etcd PUT", &both.pids(), |turn| match turn.side {
        Side::Curfew => both.revoke_ms(turn),
        Side::Peer => both.put_ms(turn),
    })?;
    let what = "One revocation: three nodes, 1 client, p50";
    Ok(vec![rounds.line(what, Unit::Milliseconds, |ms| *ms)])
}

pub(super) fn strict(bench: &Bench<'_>) -> Result<Vec<Line>, NoFigure> {
    let wrk = Wrk::new(&bench.options.dir, CLIENTS)?;
    let both = BothClusters::start(bench)?;
    let leader = both.curfew_leader();
    let sessions = leader.start_sessions("user", READ_KEYS, READ_KEYS)?;
    let keys = both.put_keys()?;
    let peer_name = "etcd linearizable range";
    let rounds = bench.alternate(peer_name, &both.pids(), |turn| match turn.side {
        Side::Curfew => {
            let at = both.nodes.follower_api();
            let request = |token| {
                let body = json!({"session_token": token, "consistency": "strict"});
                NodeApi { at, ..leader }.request(AUTHENTICATE, &body)
            };
            let requests: Vec<_> = sessions.iter().map(|it| request(&it.token)).collect();
            wrk.run(turn, at, &requests)
        }
        Side::Peer => {
            let at = both.etcd.follower()?;
            let requests: Vec<_> = keys.iter().map(|key| etcd::range(at, key)).collect();
            wrk.run(turn, at, &requests)
        }
    })?;
    let what = format!("Strict authenticate at a follower of three nodes, {CLIENTS} clients");
    Ok(vec![rounds.line(
        &what,
        Unit::PerSecond,
        WrkResult::per_second,
    )])
}

struct BothClusters {
    etcd: Etcd,
    nodes: Nodes,
}

impl BothClusters {
    fn start(bench: &Bench<'_>) -> Result<Self, NoFigure> {
        Ok(Self {
            etcd: Etcd::start(&bench.options.dir)?,
            nodes: Nodes::form(bench.options, 3),
        })
    }

    fn pids(&self) -> Vec<u32> {
        [self.nodes.pids(), self.etcd.pids()].concat()
    }

    fn curfew_leader(&self) -> NodeApi<'_> {
        NodeApi {
            at: self.nodes.leader_api(),
            key: self.nodes.root_key(),
        }
    }

    fn revoke_ms(&self, turn: Turn) -> Result<f64, NoFigure> {
        let (api, users) = (self.curfew_leader(), format!("user-{}", turn.round));
        let sessions = api.start_sessions(&users, SINGLE_WRITES, SINGLE_WRITES)?;
        let bodies = sessions
            .iter()
            .map(|it| json!({"session_id": it.session_id}));
        let mut wire = Wire::open(api.at)?;
        median_ms(turn, bodies.map(|it| api.request(REVOKE, &it)), |request| {
            let body = succeed(&mut wire, &request)?.body;
            if body.contains("\"revoked\":1,") {
                return Ok(());
            }
            Err(NoFigure::because(format!("no session was revoked: {body}")))
        })
    }

    fn put_ms(&self, turn: Turn) -> Result<f64, NoFigure> {
        let at = self.etcd.leader()?;
        let requests = (0..SINGLE_WRITES).map(|nth| etcd::put(at, &etcd_key(turn.round, nth)));
        let mut wire = Wire::open(at)?;
        median_ms(turn, requests, |it| succeed(&mut wire, &it).map(drop))
    }

    fn put_keys(&self) -> Result<Vec<String>, NoFigure> {
        let at = self.etcd.leader()?;
        let put = |wire: &mut Wire, nth| {
            let key = etcd_key(0, nth);
            succeed(wire, &etcd::put(at, &key))?;
            Ok(Some(key))
        };
        crowd::send(READ_KEYS, || Wire::open(at), put)
    }
}

fn etcd_key(round: u64, nth: u64) -> String {
    format!("sessions{round:012}{nth:012}")
}
