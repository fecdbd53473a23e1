//! Prints the result of `--confirm everywhere`: which nodes and verifiers acknowledged, whose
//! leases had to expire, and which verifiers are unbounded.

use super::render::{escape_text, format_value};
use crate::cli::Console;
use crate::cli::error::CliError;
use curfew_http::types::{Confirmation, LeaseWaitView, UnboundedVerifiersView};

/// Prints the `confirmation` field of a response, if there is one.
pub(crate) fn show(
    console: &mut Console<'_>,
    confirmation: Option<&Confirmation>,
) -> Result<(), CliError> {
    let Some(confirmation) = confirmation else {
        return Ok(());
    };
    console.print(&headline(confirmation))?;
    for entry in &confirmation.waited_for {
        console.print(&format_lease_wait(entry))?;
    }
    let mut unlisted = confirmation.verifiers.unbounded;
    for entry in &confirmation.unbounded {
        console.print(&format_unbounded(entry))?;
        unlisted = unlisted.saturating_sub(entry.verifiers.unwrap_or(0));
    }
    if unlisted > 0 {
        console.print(&format!("MAY STILL ACCEPT: {unlisted} more verifiers of other API keys, which are not listed here"))?;
    }
    if let more @ 1.. = confirmation.unbounded_more {
        console.print(&format!("MAY STILL ACCEPT: verifiers for {more} more combinations of API key and node, which are not listed here"))?;
    }
    Ok(())
}

fn headline(confirmation: &Confirmation) -> String {
    let nodes = confirmation.nodes;
    let verifiers = confirmation.verifiers;
    let wait_note = if confirmation.early {
        ""
    } else if nodes.acked == nodes.total && verifiers.acked == verifiers.total {
        "; there may be others, so the node waited until the longest lease had expired"
    } else {
        "; for the others, the node waited until the longest lease had expired"
    };
    let nodes = format!("{}/{} nodes", nodes.acked, nodes.total);
    let verifiers = format!("{}/{} verifiers", verifiers.acked, verifiers.total);
    let tenths = confirmation.elapsed_us.div_ceil(100);
    let elapsed = format!("{}.{} ms", tenths / 10, tenths % 10);
    format!("ended on {nodes} and {verifiers} in {elapsed}{wait_note}")
}

fn format_lease_wait(entry: &LeaseWaitView) -> String {
    let node = entry.node_id;
    let followers = format_followers(entry.verifiers);
    let verifiers = format_verifiers(entry.verifiers, entry.api_key.as_deref());
    let reason = match &*entry.why {
        "no_answer" => format!("node {node} did not respond{followers}"),
        "behind" => format!("node {node} had not applied the revocation{followers}"),
        "removed" => format!("node {node} was recently removed from the cluster{followers}"),
        "restarted" => format!(
            "node {node} has just started, and does not know which verifiers followed it before"
        ),
        "many_gone" => {
            format!("more verifiers disconnected from node {node} at once than it can track")
        }
        "members_unknown" => format!(
            "node {node}, which handled this request, does not know yet which nodes have left the cluster"
        ),
        "not_acknowledged" => format!("{verifiers} at node {node} did not acknowledge"),
        "gone" => format!("{verifiers} lost the stream from node {node}"),
        other => format!("node {node}: {}", escape_text(other)),
    };
    format!("waited for leases to expire: {reason}")
}

/// Describes the verifiers of a node that did not report them itself.
fn format_followers(verifiers: Option<u64>) -> String {
    match verifiers {
        Some(0) => String::new(),
        Some(1) => "; 1 verifier followed it".to_owned(),
        Some(number) => format!("; {number} verifiers followed it"),
        None => "; it is unknown how many verifiers followed it".to_owned(),
    }
}

fn format_unbounded(entry: &UnboundedVerifiersView) -> String {
    let node = entry.node_id;
    let seconds = format_value(&entry.accept_seconds);
    let description = match (entry.verifiers, entry.api_key.as_deref()) {
        (count @ Some(_), key @ Some(_)) => format!(
            "{} at node {node} did not acknowledge, and may accept JWTs for {seconds} s while stale",
            format_verifiers(count, key)
        ),
        (Some(count), None) => format!(
            "{count} of the verifiers that followed node {node} may accept JWTs while stale"
        ),
        (None, None) => format!(
            "unknown verifiers, because node {node}, which handled this request, has not applied the revocation"
        ),
        (None, Some(key)) => {
            let clause = match &*entry.why {
                "no_answer" => format!("follow node {node}, which did not respond,"),
                "behind" => format!("follow node {node}, which had not applied the revocation,"),
                "removed" => format!("followed node {node} before it was removed"),
                "restarted" => format!("followed node {node} before it restarted"),
                "many_gone" => {
                    format!("disconnected from node {node}, more at once than it can track,")
                }
                other => format!("followed node {node} ({other})"),
            };
            format!(
                "verifiers of API key {key} that {clause} may accept JWTs for {seconds} s while stale"
            )
        }
    };
    format!("MAY STILL ACCEPT: {}", escape_text(&description))
}

fn format_verifiers(count: Option<u64>, api_key: Option<&str>) -> String {
    let plural = if count == Some(1) { "" } else { "s" };
    format!(
        "{} verifier{plural} of API key {}",
        format_value(&count),
        format_value(&api_key)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize as _;
    use serde_json::{Value, json};

    fn headline(value: &Value) -> String {
        let mut value = value.clone();
        value["waited_for"] = json!([]);
        value["unbounded"] = json!([]);
        super::headline(&Confirmation::deserialize(value).unwrap())
    }

    fn lease_wait_line(value: &Value) -> String {
        super::format_lease_wait(&LeaseWaitView::deserialize(value).unwrap())
    }

    fn unbounded_line(value: &Value) -> String {
        super::format_unbounded(&UnboundedVerifiersView::deserialize(value).unwrap())
    }

    #[test]
    fn headline_counts_nodes_and_verifiers() {
        let complete = json!({"elapsed_us": 4_123, "nodes": {"acked": 3, "lease_expired": 0, "total": 3}, "early": true,
            "verifiers": {"acked": 17, "lease_expired": 0, "unbounded": 0, "total": 17}});
        assert_eq!(
            headline(&complete),
            "ended on 3/3 nodes and 17/17 verifiers in 4.2 ms"
        );
        let partial = json!({"elapsed_us": 2_004_000, "nodes": {"acked": 2, "lease_expired": 1, "total": 3}, "early": false,
            "verifiers": {"acked": 0, "lease_expired": 0, "unbounded": 0, "total": 0}});
        assert!(headline(&partial).starts_with(
            "ended on 2/3 nodes and 0/0 verifiers in 2004.0 ms; for the others, the node waited"
        ));
        let uncertain = json!({"elapsed_us": 2_004_000, "nodes": {"acked": 3, "lease_expired": 0, "total": 3}, "early": false,
            "verifiers": {"acked": 1, "lease_expired": 0, "unbounded": 0, "total": 1}});
        assert!(headline(&uncertain).ends_with(
            "; there may be others, so the node waited until the longest lease had expired"
        ));
    }

    #[test]
    fn describes_missing_acknowledgments() {
        let no_response = |verifiers: Value| {
            lease_wait_line(&json!({"node_id": 3, "why": "no_answer", "verifiers": verifiers}))
        };
        assert_eq!(
            no_response(json!(0)),
            "waited for leases to expire: node 3 did not respond"
        );
        assert_eq!(
            no_response(json!(7)),
            "waited for leases to expire: node 3 did not respond; 7 verifiers followed it"
        );
        assert_eq!(
            no_response(Value::Null),
            "waited for leases to expire: node 3 did not respond; it is unknown how many verifiers followed it"
        );
        let unacknowledged =
            json!({"node_id": 2, "why": "not_acknowledged", "api_key": "billing", "verifiers": 2});
        assert_eq!(
            lease_wait_line(&unacknowledged),
            "waited for leases to expire: 2 verifiers of API key billing at node 2 did not acknowledge"
        );
        let edge = json!({"node_id": 1, "why": "gone", "api_key": "edge", "verifiers": 1, "accept_seconds": 60});
        assert!(
            unbounded_line(&edge)
                .starts_with("MAY STILL ACCEPT: 1 verifier of API key edge at node 1")
        );
        let unresponsive = json!({"node_id": 2, "why": "no_answer", "verifiers": 1});
        assert_eq!(
            unbounded_line(&unresponsive),
            "MAY STILL ACCEPT: 1 of the verifiers that followed node 2 may accept JWTs while stale"
        );
        let restarted =
            json!({"node_id": 2, "why": "restarted", "api_key": "edge", "accept_seconds": 60});
        assert_eq!(
            unbounded_line(&restarted),
            "MAY STILL ACCEPT: verifiers of API key edge that followed node 2 before it restarted may accept JWTs for 60 s while stale"
        );
        assert!(
            unbounded_line(&json!({"node_id": 1, "why": "keys_unknown"}))
                .contains("node 1, which handled this request")
        );
        assert_eq!(
            lease_wait_line(&json!({"node_id": 2, "why": "new\u{1b}[2J"})),
            "waited for leases to expire: node 2: new<U+001B>[2J",
            "control characters in a response are escaped"
        );
    }
}
