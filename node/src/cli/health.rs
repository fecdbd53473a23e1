//! `curfew health`: a readiness check that works in container images with no other tools.

use super::Console;
use super::args::HealthArgs;
use super::client::http::{NodeClient, response_error};
use super::client::target::TargetResolver;
use super::error::CliError;
use curfew_http::types::Readiness;
use std::time::Duration;

/// A node that takes longer than this to respond is considered overloaded.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) fn run(console: &mut Console<'_>, args: &HealthArgs) -> Result<(), CliError> {
    let server = TargetResolver {
        config: args.config.as_deref(),
        ca_file: args.ca_file.as_deref(),
    }
    .admin(args.admin_url.as_ref())?;
    // Another node's readiness must not hide a failure of this one.
    let server = server.candidates().remove(0);
    let client = NodeClient::without_key(RESPONSE_TIMEOUT, server.clone());
    let (status, text) = client.get_text("/readyz?verbose")?;
    if status == 200 {
        return console.print("the node is ready");
    }
    Err(match serde_json::from_str::<Readiness>(&text) {
        Ok(readiness) => CliError::Rejected(not_ready_message(readiness)),
        Err(_) => response_error(&server, status, &text),
    })
}

/// Lists the failing conditions with their reasons. A remotely reachable node doesn't report the
/// reasons.
fn not_ready_message(readiness: Readiness) -> String {
    let summary = format!("the node is not ready: {}", readiness.failing.join(", "));
    let conditions = readiness.conditions.into_iter().flatten();
    let reasons = conditions
        .filter(|condition| condition.needed && !condition.ok)
        .map(|condition| format!("  {}", condition.detail));
    let lines = std::iter::once(summary).chain(reasons);
    lines
        .map(|line| super::terminal::render::escape_text(&line))
        .collect::<Vec<_>>()
        .join("\n")
}
