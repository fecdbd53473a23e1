//! Compares a refresh that does not rotate with an `authenticate` by session token, on one node.
//!
//! Both routes reuse a JWT for half of its lifetime. To make every request sign a new JWT, each
//! trial waits that long and then uses each session once.

use crate::line::{Line, Unit};
use crate::nodes::Nodes;
use crate::progress::grouped;
use crate::requests::{
    AUTHENTICATE, NodeApi, REFRESH, START, backdated, succeed, succeed_with_retries,
};
use crate::rounds::{Bench, Side, ms_since};
use crate::{NoFigure, crowd};
use cluster_tests::clock::{now_us, park};
use cluster_tests::load::wire::Wire;
use serde_json::{Value, json};
use std::time::Duration;

/// The shortest lifetime that the policy allows.
const JWT_TTL_SECONDS: u64 = 10;

struct TurnResult {
    per_second: f64,
    log_entries: f64,
}

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<Line>, NoFigure> {
    let settings = format!("[policy]\njwt_ttl_seconds = {JWT_TTL_SECONDS}");
    let nodes = Nodes::form_with_settings(bench.options, 1, &settings);
    let api = NodeApi {
        at: nodes.leader_api(),
        key: nodes.root_key(),
    };
    // Keep the total session count below `actors.live_max`.
    let count = bench.options.size(40_000, 1_000);
    let refreshes = refresh_requests(api, count)?;
    let sessions = api.start_sessions("user", count, count)?;
    let authentications: Vec<_> = sessions
        .iter()
        .map(|session| api.request(AUTHENTICATE, &json!({"session_token": session.token})))
        .collect();

    let mut log_entries = Vec::new();
    let rounds = bench.alternate("authenticate", &nodes.pids(), |turn| {
        park(Duration::from_secs(JWT_TTL_SECONDS / 2));
        let result = match turn.side {
            Side::Curfew => send_once(&nodes, api, &refreshes)?,
            Side::Peer => send_once(&nodes, api, &authentications)?,
        };
        if turn.side == Side::Curfew && turn.round > 0 {
            log_entries.push(result.log_entries);
        }
        Ok(result.per_second)
    })?;
    let throughput = "Refresh without rotation: one node, a new JWT for every request";
    let entries = format!("Log entries written during {} refreshes", grouped(count));
    Ok(vec![
        rounds.line(throughput, Unit::PerSecond, |rate| *rate),
        Line::new(entries, Unit::Count, log_entries),
    ])
}

/// Starts rotating sessions and rotates each one once. Repeating that request never rotates again,
/// but it does generate a successor, which makes it the most expensive non-rotating refresh.
fn refresh_requests(api: NodeApi<'_>, count: u64) -> Result<Vec<Vec<u8>>, NoFigure> {
    let prepare = |wire: &mut Wire, nth: u64| {
        let login = json!({"user_id": format!("user-{:09}", count + nth), "rotation": true});
        let started = succeed_with_retries(wire, &api.request(START, &login))?;
        let started: Value = serde_json::from_str(&started.body)?;
        let token = started["refresh_token"]
            .as_str()
            .ok_or_else(|| NoFigure::because("a login returned no refresh token"))?;
        let request = api.request(REFRESH, &json!({"refresh_token": backdated(token)}));
        succeed_with_retries(wire, &request)?;
        Ok(Some(request))
    };
    crowd::send(count, || Wire::open(api.at), prepare)
}

/// Sends each request once. Fails unless the node signed one JWT per request.
fn send_once(
    nodes: &Nodes,
    api: NodeApi<'_>,
    requests: &[Vec<u8>],
) -> Result<TurnResult, NoFigure> {
    let signatures = || nodes.metric(1, "curfew_jwt_issued_total");
    let log_index = || {
        let index = nodes
            .status(1)
            .and_then(|status| status.node.last_log_index);
        index.ok_or_else(|| NoFigure::because("the node did not report its log index"))
    };
    let send =
        |wire: &mut Wire, nth: u64| succeed(wire, &requests[nth as usize]).map(|_| None::<()>);
    let (count, signed_before, index_before) = (requests.len() as u64, signatures(), log_index()?);
    let began_us = now_us();
    crowd::send(count, || Wire::open(api.at), send)?;
    let elapsed_ms = ms_since(began_us);
    let signed = (signatures() - signed_before) as u64;
    if signed != count {
        return Err(NoFigure::because(format!(
            "the node signed {signed} JWTs for {count} requests"
        )));
    }
    Ok(TurnResult {
        per_second: count as f64 * 1_000.0 / elapsed_ms,
        log_entries: (log_index()? - index_before) as f64,
    })
}
