//! Findings about a member's certificates.

use super::check::{Check, Finding};
use super::words::listed;
use curfew_connection::certificate::EXPIRES_SOON_MS;
use curfew_model::domain::{NodeId, Timestamp, Validity};
use std::collections::BTreeMap;

/// Warn only in the last quarter of a certificate's lifetime. Automatic renewal happens before
/// then, even for short-lived certificates.
const LAST_PART: u64 = 4;
const FOR_OPERATORS: &str = "admin";
const WHEN_ISSUED: &str = "the node issues one once its cluster has a leader and a CA";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Doubt {
    Missing,
    Expired(Timestamp),
    NotYetValid(Timestamp),
    Expires(Timestamp),
}

fn doubt(validity: Option<Validity>, now: Timestamp) -> Option<Doubt> {
    let Some(Validity { from, until }) = validity else {
        return Some(Doubt::Missing);
    };
    if let Some(from) = from.filter(|from| now < *from) {
        return Some(Doubt::NotYetValid(from));
    }
    let until = until?;
    let soon_ms = EXPIRES_SOON_MS.min(until.ms_since(from.unwrap_or_default()) / LAST_PART);
    match until.ms_since(now) {
        0 => Some(Doubt::Expired(until)),
        left_ms => (left_ms < soon_ms).then_some(Doubt::Expires(until)),
    }
}

/// Returns an error message if an application-facing certificate is missing or expired.
pub fn why_unusable(
    certificates: &BTreeMap<String, Option<Validity>>,
    now: Timestamp,
) -> Option<String> {
    certificates
        .iter()
        .find_map(|(listener, validity)| match doubt(*validity, now) {
            _ if listener == FOR_OPERATORS => None,
            Some(Doubt::Missing) => Some(format!("{listener} has no certificate yet: {WHEN_ISSUED}")),
            Some(Doubt::Expired(at)) => Some(format!(
                "the {listener} certificate expired at {at}, so clients reject it: replace the certificate"
            )),
            _ => None,
        })
}

/// Listeners with the same problem get one finding, because they often share a certificate.
pub(super) fn check_certificates(
    id: NodeId,
    certificates: &BTreeMap<String, Option<Validity>>,
    now: Timestamp,
) -> Vec<Finding> {
    let mut doubts: BTreeMap<Doubt, Vec<&str>> = BTreeMap::new();
    for (listener, validity) in certificates {
        if let Some(doubt) = doubt(*validity, now) {
            doubts.entry(doubt).or_default().push(listener);
        }
    }
    let findings = doubts.into_iter();
    findings
        .map(|(doubt, listeners)| finding(id, &listeners, doubt))
        .collect()
}

fn finding(id: NodeId, listeners: &[&str], doubt: Doubt) -> Finding {
    let which = format!("The certificate of node {id} for {}", listed(listeners));
    let clients = match listeners {
        [FOR_OPERATORS] => "browsers and Prometheus",
        _ => "applications",
    };
    let refused =
        format!("Node {id} is unavailable to {clients} because they reject its certificate.");
    let finding = match doubt {
        Doubt::Missing => {
            return Check::CertificateMissing
                .found(
                    format!("{which} has not been issued yet"),
                    format!("Node {id} is unavailable to {clients}."),
                )
                .in_short("No certificate")
                .step(format!(
                    "Wait a moment: {WHEN_ISSUED}. If the problem persists, check the node's log."
                ));
        }
        Doubt::Expired(at) => Check::CertificateExpired
            .found(format!("{which} expired at {at}"), refused)
            .in_short("Certificate expired"),
        Doubt::NotYetValid(from) => Check::CertificateNotYetValid
            .found(format!("{which} is not valid before {from}"), refused)
            .in_short("Certificate not yet valid")
            .step("Check the clocks on the nodes and on the machine that issued the certificate."),
        Doubt::Expires(at) => Check::CertificateExpires
            .found(
                format!("{which} expires at {at}"),
                format!("After that, {clients} will be unable to connect to node {id}."),
            )
            .in_short("Certificate expires soon"),
    };
    finding
        .step(format!(
            "Replace the certificate files on node {id}. You don't need to restart the node."
        ))
        .step("If you have already replaced them, or if the cluster's CA issues the certificate, check the node's log for the cause.")
}
