//! Measures how long a follower takes to confirm the revocation of a tag everywhere, and how long
//! another client's logins take meanwhile.

use crate::cluster::{BenchCluster, api_address};
use crate::machine::procfs::wait_until_idle;
use crate::progress::format_thousands;
use crate::report_line::{ReportLine, Unit};
use crate::requests::{NodeApi, REVOKE, START, send_checked, send_with_retry};
use crate::rounds::{Bench, ms_since};
use crate::{BenchError, parallel};
use cluster_tests::clock::now_us;
use cluster_tests::load::raw_http::RawConnection;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};

const BASELINE_MS: f64 = 1_000.0;

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let nodes = BenchCluster::launch(bench.options, 3);
    let api = NodeApi {
        address: api_address(&nodes, nodes.any_follower()),
        key: nodes.root_key(),
    };
    let mut lines = Vec::new();
    for sessions in [1_000, bench.options.size(100_000, 10_000)] {
        let (mut times, mut during, mut before) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..bench.options.rounds() {
            let tag = start_tagged(api, sessions)?;
            wait_until_idle(&nodes.pids());
            let start_us = now_us();
            before.push(login_p99_ms(api, || ms_since(start_us) > BASELINE_MS)?);
            let is_done = AtomicBool::new(false);
            let (time, logins) = std::thread::scope(|scope| {
                let logins = scope.spawn(|| login_p99_ms(api, || is_done.load(Ordering::Relaxed)));
                let time = revocation_ms(api, &tag, sessions);
                is_done.store(true, Ordering::Relaxed);
                (time, logins.join().expect("the client doesn't panic"))
            });
            times.push(time?);
            during.push(logins?);
        }
        let count = format_thousands(sessions);
        let label = format!("Time to revoke {count} sessions by tag, confirmed everywhere");
        lines.push(ReportLine::new(label, Unit::Milliseconds, times));
        let label = "Another client's login latency meanwhile (p99)";
        lines.push(ReportLine::new(label, Unit::Milliseconds, during).with_peer("Before", before));
    }
    Ok(lines)
}

fn login_p99_ms(api: NodeApi<'_>, is_done: impl Fn() -> bool) -> Result<f64, BenchError> {
    let mut connection = RawConnection::open(api.address)?;
    let mut times_ms = Vec::new();
    while times_ms.is_empty() || !is_done() {
        let start_us = now_us();
        let body = json!({"user_id": format!("other-{start_us}")});
        send_checked(&mut connection, &api.build_request(START, &body))?;
        times_ms.push(ms_since(start_us));
    }
    times_ms.sort_by(f64::total_cmp);
    Ok(times_ms[times_ms.len() * 99 / 100])
}

/// Starts sessions with a new tag, and returns the tag.
fn start_tagged(api: NodeApi<'_>, sessions: u64) -> Result<String, BenchError> {
    let tag = format!("organization:{}", now_us());
    let log_in = |connection: &mut RawConnection, index: u64| {
        let body = json!({"user_id": format!("user-{index}"), "tags": [tag]});
        send_with_retry(connection, &api.build_request(START, &body))?;
        Ok(None::<()>)
    };
    parallel::send(sessions, || RawConnection::open(api.address), log_in)?;
    Ok(tag)
}

fn revocation_ms(api: NodeApi<'_>, tag: &str, sessions: u64) -> Result<f64, BenchError> {
    let body = json!({"tag": tag, "confirm": "everywhere"});
    let request = api.build_idempotent_request(REVOKE, &body, tag);
    let mut connection = RawConnection::open(api.address)?;
    let start_us = now_us();
    loop {
        let response = connection.request(&request)?;
        let body: Value = serde_json::from_str(&response.body).unwrap_or_default();
        if body["revoked"] == sessions {
            return Ok(ms_since(start_us));
        }
        if body["in_progress"].is_null() {
            return Err(BenchError::failed(response.body));
        }
    }
}
