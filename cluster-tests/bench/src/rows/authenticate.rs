//! Measures `authenticate` on one node with many sessions. The peer is a server that only handles
//! HTTP and JSON. Both receive the same requests and return responses of the same size.

use super::CLIENTS;
use crate::NoFigure;
use crate::full_node::FullNode;
use crate::line::{Line, Unit};
use crate::peers::bare::BareServer;
use crate::progress::grouped;
use crate::requests::{AUTHENTICATE, NodeApi};
use crate::rounds::{Bench, Side};
use crate::wrk::{Wrk, WrkResult};
use serde_json::json;

const PEER: &str = "bare actix-web";

pub(super) fn measure(
    bench: &Bench<'_>,
    wrk: &Wrk<'_>,
    node: &FullNode,
) -> Result<Vec<Line>, NoFigure> {
    let api = NodeApi {
        at: node.nodes.leader_api(),
        key: node.nodes.root_key(),
    };
    let request = |name: &str, value: &str| api.request(AUTHENTICATE, &json!({name: value}));
    let tokens = node.sample.iter().map(|it| &it.token);
    let mut requests: Vec<_> = tokens.map(|it| request("session_token", it)).collect();
    let bare = BareServer::start(&bench.options.dir, api.at, &requests[0])?;
    let pids = [node.nodes.pid(1), bare.program.pid()];
    let address = |side| match side {
        Side::Curfew => api.at,
        Side::Peer => bare.at,
    };

    let by_token = bench.alternate(PEER, &pids, |turn| {
        wrk.run(turn, address(turn.side), &requests)
    })?;
    let by_jwt = bench.alternate(PEER, &pids, |turn| {
        // JWTs expire within minutes, so fetch new ones each round. The peer reuses the same
        // requests.
        if turn.side == Side::Curfew {
            let jwts = api.current_jwts(&node.sample)?;
            requests = jwts.iter().map(|it| request("session_jwt", it)).collect();
        }
        wrk.run(turn, address(turn.side), &requests)
    })?;

    let sessions = grouped(bench.options.sessions());
    let what = format!("Authenticate by token: one node, {sessions} sessions, {CLIENTS} clients");
    Ok(vec![
        by_token.line(&what, Unit::PerSecond, WrkResult::per_second),
        by_jwt.line("The same by JWT", Unit::PerSecond, WrkResult::per_second),
    ])
}
