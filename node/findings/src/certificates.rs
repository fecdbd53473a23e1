//! Findings about a member's certificates.

use super::check::{Check, Finding};
use super::formatting::format_list;
use curfew_connection::certificate::EXPIRY_WARNING_MS;
use curfew_model::domain::{NodeId, Timestamp, Validity};
use std::collections::BTreeMap;

/// Warn only in the last quarter of a certificate's lifetime. Automatic renewal happens before
/// then, even for short-lived certificates.
const WARNING_LIFETIME_DIVISOR: u64 = 4;
const ADMIN_LISTENER: &str = "admin";
const ISSUANCE_HINT: &str = "the node issues one once its cluster has a leader and a CA";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CertificateProblem {
    Missing,
    Expired(Timestamp),
    NotYetValid(Timestamp),
    ExpiresSoon(Timestamp),
}

fn find_problem(validity: Option<Validity>, now: Timestamp) -> Option<CertificateProblem> {
    let Some(Validity { from, until }) = validity else {
        return Some(CertificateProblem::Missing);
    };
    if let Some(from) = from.filter(|from| now < *from) {
        return Some(CertificateProblem::NotYetValid(from));
    }
    let until = until?;
    let warning_ms =
        EXPIRY_WARNING_MS.min(until.ms_since(from.unwrap_or_default()) / WARNING_LIFETIME_DIVISOR);
    match until.ms_since(now) {
        0 => Some(CertificateProblem::Expired(until)),
        remaining_ms => {
            (remaining_ms < warning_ms).then_some(CertificateProblem::ExpiresSoon(until))
        }
    }
}

/// Returns an error message if an application-facing certificate is missing or expired.
pub fn readiness_error(
    certificates: &BTreeMap<String, Option<Validity>>,
    now: Timestamp,
) -> Option<String> {
    certificates
        .iter()
        .find_map(|(listener, validity)| match find_problem(*validity, now) {
            _ if listener == ADMIN_LISTENER => None,
            Some(CertificateProblem::Missing) => Some(format!("{listener} has no certificate yet: {ISSUANCE_HINT}")),
            Some(CertificateProblem::Expired(at)) => Some(format!(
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
    let mut problems: BTreeMap<CertificateProblem, Vec<&str>> = BTreeMap::new();
    for (listener, validity) in certificates {
        if let Some(problem) = find_problem(*validity, now) {
            problems.entry(problem).or_default().push(listener);
        }
    }
    let findings = problems.into_iter();
    findings
        .map(|(problem, listeners)| build_finding(id, &listeners, problem))
        .collect()
}

fn build_finding(id: NodeId, listeners: &[&str], problem: CertificateProblem) -> Finding {
    let subject = format!(
        "The certificate of node {id} for {}",
        format_list(listeners)
    );
    let clients = match listeners {
        [ADMIN_LISTENER] => "browsers and Prometheus",
        _ => "applications",
    };
    let effect =
        format!("Node {id} is unavailable to {clients} because they reject its certificate.");
    let finding = match problem {
        CertificateProblem::Missing => {
            return Check::CertificateMissing
                .finding(
                    format!("{subject} has not been issued yet"),
                    format!("Node {id} is unavailable to {clients}."),
                )
                .with_summary("No certificate")
                .step(format!(
                    "Wait a moment: {ISSUANCE_HINT}. If the problem persists, check the node's log."
                ));
        }
        CertificateProblem::Expired(at) => Check::CertificateExpired
            .finding(format!("{subject} expired at {at}"), effect)
            .with_summary("Certificate expired"),
        CertificateProblem::NotYetValid(from) => Check::CertificateNotYetValid
            .finding(format!("{subject} is not valid before {from}"), effect)
            .with_summary("Certificate not yet valid")
            .step("Check the clocks on the nodes and on the machine that issued the certificate."),
        CertificateProblem::ExpiresSoon(at) => Check::CertificateExpires
            .finding(
                format!("{subject} expires at {at}"),
                format!("After that, {clients} will be unable to connect to node {id}."),
            )
            .with_summary("Certificate expires soon"),
    };
    finding
        .step(format!(
            "Replace the certificate files on node {id}. You don't need to restart the node."
        ))
        .step("If you have already replaced them, or if the cluster's CA issues the certificate, check the node's log for the cause.")
}
