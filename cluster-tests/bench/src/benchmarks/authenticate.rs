//! Measures `authenticate` on one node with many sessions. The peer is a server that only handles
//! HTTP and JSON. Both receive the same requests and return responses of the same size.

use super::CLIENTS;
use crate::BenchError;
use crate::peers::bare_server::BareServer;
use crate::populated_node::PopulatedNode;
use crate::progress::format_thousands;
use crate::report_line::{ReportLine, Unit};
use crate::requests::{AUTHENTICATE, NodeApi};
use crate::rounds::{Bench, Side};
use crate::wrk::{Wrk, WrkResult};
use serde_json::json;

const PEER: &str = "bare actix-web";

pub(super) fn measure(
    bench: &Bench<'_>,
    wrk: &Wrk<'_>,
    node: &PopulatedNode,
) -> Result<Vec<ReportLine>, BenchError> {
    let api = NodeApi {
        address: node.nodes.leader_api(),
        key: node.nodes.root_key(),
    };
    let request = |name: &str, value: &str| api.build_request(AUTHENTICATE, &json!({name: value}));
    let tokens = node.sample.iter().map(|session| &session.token);
    let mut requests: Vec<_> = tokens
        .map(|token| request("session_token", token))
        .collect();
    let bare = BareServer::start(&bench.options.dir, api.address, &requests[0])?;
    let pids = [node.nodes.pid(1), bare.process.pid()];
    let address = |side| match side {
        Side::Curfew => api.address,
        Side::Peer => bare.address,
    };

    let by_token = bench.alternate(PEER, &pids, |trial| {
        wrk.run(trial, address(trial.side), &requests)
    })?;
    let by_jwt = bench.alternate(PEER, &pids, |trial| {
        // JWTs expire within minutes, so fetch new ones each round. The peer reuses the same
        // requests.
        if trial.side == Side::Curfew {
            let jwts = api.fetch_jwts(&node.sample)?;
            requests = jwts.iter().map(|jwt| request("session_jwt", jwt)).collect();
        }
        wrk.run(trial, address(trial.side), &requests)
    })?;

    let sessions = format_thousands(bench.options.sessions());
    let label = format!("Authenticate by token: one node, {sessions} sessions, {CLIENTS} clients");
    Ok(vec![
        by_token.line(&label, Unit::PerSecond, WrkResult::per_second),
        by_jwt.line("The same by JWT", Unit::PerSecond, WrkResult::per_second),
    ])
}
