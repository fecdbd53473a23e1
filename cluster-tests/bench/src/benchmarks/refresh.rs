//! Compares a refresh that does not rotate with an `authenticate` by session token, on one node.
//!
//! Both routes reuse a JWT for half of its lifetime. To make every request sign a new JWT, each
//! trial waits until its sessions have been unused for that long, and then uses each one once.

use crate::cluster::BenchCluster;
use crate::progress::format_thousands;
use crate::report_line::{ReportLine, Unit};
use crate::requests::{
    AUTHENTICATE, NodeApi, REFRESH, START, backdate_token, send_checked, send_with_retry,
};
use crate::rounds::{Bench, Side, ms_since};
use crate::throughput::{Completed, CpuMeter, Throughput};
use crate::{BenchError, parallel};
use cluster_tests::clock::{now_us, sleep};
use cluster_tests::load::raw_http::RawConnection;
use serde_json::{Value, json};
use std::time::Duration;

/// The shortest lifetime that the policy allows.
const JWT_TTL_SECONDS: u64 = 10;
/// Half of that lifetime, plus a margin.
const JWT_REUSE_TIME: Duration = Duration::from_millis(JWT_TTL_SECONDS * 500 + 250);

struct TrialResult {
    throughput: Throughput,
    log_entries: f64,
}

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let settings = format!("[policy]\njwt_ttl_seconds = {JWT_TTL_SECONDS}");
    let nodes = BenchCluster::launch_with_settings(bench.options, 1, &settings);
    let api = NodeApi {
        address: nodes.leader_api(),
        key: nodes.root_key(),
    };
    // Keep the total session count below `actors.live_max`.
    let count = bench.options.size(40_000, 1_000);
    let refreshes = refresh_requests(api, count)?;
    let sessions = api.start_sessions("user", count, count)?;
    let authentications: Vec<_> = sessions
        .iter()
        .map(|session| api.build_request(AUTHENTICATE, &json!({"session_token": session.token})))
        .collect();

    let mut log_entries = Vec::new();
    let mut last_used_us = [now_us(); 2];
    let rounds = bench.alternate("`authenticate`", &nodes.pids(), |trial| {
        let last_used_us = &mut last_used_us[trial.side as usize];
        let unused_for = Duration::from_micros(now_us() - *last_used_us);
        sleep(JWT_REUSE_TIME.saturating_sub(unused_for));
        let result = match trial.side {
            Side::Curfew => send_once(&nodes, api, &refreshes)?,
            Side::Peer => send_once(&nodes, api, &authentications)?,
        };
        if trial.side == Side::Curfew && trial.round > 0 {
            log_entries.push(result.log_entries);
        }
        *last_used_us = now_us();
        Ok(result.throughput)
    })?;
    let throughput = "Refreshes that don't rotate the token: one node";
    let entries = format!(
        "Log entries written during {} refreshes",
        format_thousands(count)
    );
    Ok(vec![
        rounds.throughput_line(throughput),
        ReportLine::new(entries, Unit::Count, log_entries),
    ])
}

/// Starts rotating sessions and rotates each one once. Repeating that request never rotates again,
/// but it does generate a successor, which makes it the most expensive non-rotating refresh.
fn refresh_requests(api: NodeApi<'_>, count: u64) -> Result<Vec<Vec<u8>>, BenchError> {
    let prepare = |connection: &mut RawConnection, index: u64| {
        let login = json!({"user_id": format!("user-{:09}", count + index), "rotation": true});
        let response = send_with_retry(connection, &api.build_request(START, &login))?;
        let body: Value = serde_json::from_str(&response.body)?;
        let token = body["refresh_token"]
            .as_str()
            .ok_or_else(|| BenchError::failed("a login returned no refresh token"))?;
        let request = api.build_request(REFRESH, &json!({"refresh_token": backdate_token(token)}));
        send_with_retry(connection, &request)?;
        Ok(Some(request))
    };
    parallel::send(count, || RawConnection::open(api.address), prepare)
}

/// Sends each request once. Fails unless the node signed one JWT per request.
fn send_once(
    nodes: &BenchCluster,
    api: NodeApi<'_>,
    requests: &[Vec<u8>],
) -> Result<TrialResult, BenchError> {
    let signatures = || nodes.metric(1, "curfew_jwt_issued_total");
    let log_index = || {
        let index = nodes
            .status(1)
            .and_then(|status| status.node.last_log_index);
        index.ok_or_else(|| BenchError::failed("the node did not report its log index"))
    };
    let send = |connection: &mut RawConnection, index: u64| {
        send_checked(connection, &requests[index as usize]).map(|_| None::<()>)
    };
    let count = requests.len() as u64;
    let signed_before = signatures();
    let index_before = log_index()?;
    let meter = CpuMeter::start(&nodes.pids())?;
    let start_us = now_us();
    parallel::send(count, || RawConnection::open(api.address), send)?;
    let throughput = meter.finish(Completed {
        operations: count,
        ms: ms_since(start_us),
    })?;
    let signed = (signatures() - signed_before) as u64;
    if signed != count {
        return Err(BenchError::failed(format!(
            "the node signed {signed} JWTs for {count} requests"
        )));
    }
    Ok(TrialResult {
        throughput,
        log_entries: (log_index()? - index_before) as f64,
    })
}
