//! Serves the metrics, including the findings that `curfew doctor` gets from this node.

use super::checkup::{check_application, run_checks};
use super::health::metrics_response;
use crate::request::call::{Call, HandlerResult};
use curfew_findings::check::{Check, Level};
use curfew_platform::clock::wait::{self, Deadline};
use curfew_service::caller::Caller;
use curfew_telemetry::names;
use std::time::Duration;

/// If the checks take longer, as they can when a member is down, the next scrape gets their result.
const CHECK_TIMEOUT: Duration = Duration::from_millis(100);
/// The checks of stored sessions parse thousands of values, so they run less often.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);

/// `GET /metrics`, in Prometheus text format 0.0.4.
pub(crate) async fn metrics(mut call: Call) -> HandlerResult {
    let shared = call.shared.clone();
    // Every scraper gets the same counts, and none of the details.
    call.caller = Caller::ROOT;
    let _ = wait::timeout(CHECK_TIMEOUT, actix_web::rt::spawn(export_findings(call))).await;
    Ok(metrics_response(&shared.telemetry))
}

async fn export_findings(call: Call) {
    let Ok(mut exported) = call.shared.exported_findings.try_lock() else {
        return;
    };
    let (checkup, readiness, status) = run_checks(&call, true, None).await;
    if exported.next_sample.is_none_or(Deadline::has_passed) {
        exported.stored_sessions.clear();
        let applications: Vec<_> = call
            .service()
            .state()
            .stored_counts()
            .keys()
            .cloned()
            .collect();
        for name in applications {
            let findings = check_application(&call, &name, &status).await;
            exported.stored_sessions.extend(
                findings.unwrap_or_else(|problem| {
                    vec![Check::NotChecked.finding(name, problem.detail())]
                }),
            );
        }
        exported.next_sample = Some(Deadline::after(SAMPLE_INTERVAL));
    }
    exported.counts.values_mut().for_each(|count| *count = 0);
    for finding in [
        checkup.findings,
        readiness,
        exported.stored_sessions.clone(),
    ]
    .concat()
    {
        let level = match finding.level {
            Level::Failure => "failure",
            Level::Warning => "warning",
            Level::Ok => "ok",
        };
        *exported.counts.entry((finding.name, level)).or_default() += 1;
    }
    for ((name, level), count) in &exported.counts {
        metrics::gauge!(names::FINDINGS, "name" => name.clone(), "level" => *level).set(*count);
    }
}
