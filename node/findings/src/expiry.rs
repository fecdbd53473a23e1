//! Findings about credentials that the cluster cannot renew automatically.

use super::check::{Check, Finding};
use curfew_model::domain::Timestamp;

const KEY_WARNING_MS: u64 = 14 * 86_400_000;
/// Replacing the CA takes longer, because every client needs the new certificate.
const CA_WARNING_MS: u64 = 180 * 86_400_000;

pub fn check_key_expiry(name: &str, expires_at: Timestamp, now: Timestamp) -> Option<Finding> {
    (expires_at.ms_since(now) < KEY_WARNING_MS).then(|| {
        let title = format!("The API key {name} is valid only until {expires_at}");
        Check::KeyExpires
            .finding(title, "After that, requests with this key will fail.")
            .step("If the key was rotated, use its new secret. Otherwise, run `curfew api-keys create`, and then revoke this key.")
    })
}

pub fn check_ca(expires_at: Timestamp, now: Timestamp) -> Option<Finding> {
    let check = match expires_at.ms_since(now) {
        0 => Check::CertificateExpired,
        1..CA_WARNING_MS => Check::CertificateExpires,
        _ => return None,
    };
    let title = format!("The cluster's CA is valid only until {expires_at}");
    let finding = check.finding(
        title,
        "After that, clients reject the certificates that it issued.",
    );
    Some(
        finding.step(
            "Replace the CA, starting with `curfew ca add`. Every client needs the new CA file.",
        ),
    )
}
