//! Measures how long a follower takes to acknowledge the revocation of a tag.

use crate::cluster::{BenchCluster, api_address};
use crate::progress::format_thousands;
use crate::report_line::{ReportLine, Unit};
use crate::requests::{NodeApi, REVOKE, START, send_with_retry};
use crate::rounds::{Bench, ms_since};
use crate::{BenchError, parallel};
use cluster_tests::clock::now_us;
use cluster_tests::load::raw_http::RawConnection;
use serde_json::{Value, json};

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let nodes = BenchCluster::launch(bench.options, 3);
    let api = NodeApi {
        address: api_address(&nodes, nodes.any_follower()),
        key: nodes.root_key(),
    };
    let measure_size = |sessions| {
        let rounds = (0..bench.options.rounds()).map(|_| revocation_ms(api, sessions));
        let label = format!(
            "Time to revoke {} sessions by tag",
            format_thousands(sessions)
        );
        let rounds = rounds.collect::<Result<_, BenchError>>()?;
        Ok(ReportLine::new(label, Unit::Milliseconds, rounds))
    };
    let sizes = [1_000, bench.options.size(100_000, 10_000)];
    sizes.into_iter().map(measure_size).collect()
}

fn revocation_ms(api: NodeApi<'_>, sessions: u64) -> Result<f64, BenchError> {
    let tag = format!("organization:{}", now_us());
    let log_in = |connection: &mut RawConnection, index: u64| {
        let body = json!({"user_id": format!("user-{index}"), "tags": [tag]});
        send_with_retry(connection, &api.build_request(START, &body))?;
        Ok(None::<()>)
    };
    parallel::send(sessions, || RawConnection::open(api.address), log_in)?;

    let request = api.build_idempotent_request(REVOKE, &json!({"tag": tag}), &tag);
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
