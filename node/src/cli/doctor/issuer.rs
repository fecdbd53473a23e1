//! Checks that the JWT issuer's URL leads to a running server. The issuer is replicated state, so
//! it keeps pointing to the old machine after a restore at a new address.

use super::probe::{self, ProbeError, ProbeResult, Protocol};
use crate::cli::client::target::ListenerUrl;
use crate::cli::client::trust::ServerTrust;
use curfew_consensus::raft::is_loopback;
use curfew_http::types::{Check, Finding};
use curfew_server::config::Config;

/// Reads the issuer from the node's response. Unauthenticated responses omit it, so this falls back
/// to the public metadata of a working `api` listener.
pub(super) fn find(
    node_probe: &ProbeResult,
    probes: &[ProbeResult],
    trust: &ServerTrust,
) -> Option<String> {
    if let Some(key) = &node_probe.checkup.as_ref()?.checkup.key {
        return key.issuer.clone();
    }
    let is_working =
        |probe: &&ProbeResult| probe.protocol == Protocol::Http && probe.error.is_none();
    let api = probes.iter().find(is_working)?;
    probe::fetch_issuer(ListenerUrl::new(&api.address, "api.advertise", trust).ok()?)
}

pub(super) fn check(
    issuer: &str,
    node_probe: &ProbeResult,
    trust: &ServerTrust,
) -> Option<Finding> {
    let Some(issuer) = issuer_to_probe(issuer, node_probe) else {
        return check_single_node_issuer(issuer, node_probe);
    };
    let server = ListenerUrl::new(issuer, "the issuer", trust).ok()?;
    // Any other result shows that a server is running, such as a proxy with its own certificate.
    let Err(ProbeError::Unreachable(reason)) = probe::fetch_public_keys(&server) else {
        return None;
    };
    let finding = Check::AddressFails
        .finding(
            format!("The JWT issuer {issuer} cannot be reached: {reason}"),
            "Services that fetch the public keys from the issuer cannot verify JWTs, and identity providers cannot deliver logouts to it.",
        )
        .step("If this is a DNS name or a load balancer, point it to the current nodes, and check that this machine can reach it.")
        .step("If that machine is gone, for example after a restore at a new address, run `curfew policy set issuer=URL` with the URL of a current node or load balancer. Then update CURFEW_ISSUER in each application, and the logout URL at each identity provider.");
    Some(finding)
}

/// Points out an issuer that is one node's address. The nodes raise `issuer_at_one_node` only after a
/// service has come to depend on it.
fn check_single_node_issuer(issuer: &str, node_probe: &ProbeResult) -> Option<Finding> {
    let checkup = &node_probe.checkup.as_ref()?.checkup;
    let address = host_and_port(issuer)?;
    let mut matching = checkup
        .nodes
        .iter()
        .filter(|node| node.api.eq_ignore_ascii_case(&address));
    let id = matching.next()?.node_id;
    let is_reported = checkup
        .findings
        .iter()
        .any(|finding| finding.name == Check::IssuerAtOneNode.name());
    (checkup.nodes.len() > 1 && matching.next().is_none() && !is_reported).then(|| {
        let title = format!("The JWT issuer is node {id}'s address. Curfew's verifiers don't depend on it, but plain JWT libraries would need a load balancer");
        Check::JwtsFit.finding(title, "")
    })
}

/// Returns the issuer if a probe from this machine would be meaningful. Other findings cover the
/// members' addresses, and a container keeps the default issuer whatever port it publishes.
pub(super) fn issuer_to_probe<'a>(issuer: &'a str, node_probe: &ProbeResult) -> Option<&'a str> {
    let checkup = &node_probe.checkup.as_ref()?.checkup;
    let address = host_and_port(issuer)?;
    let nodes = &checkup.nodes;
    let is_member = nodes
        .iter()
        .any(|node| node.api.eq_ignore_ascii_case(&address));
    let is_local_cluster = is_loopback(&host_and_port(&node_probe.address)?)
        && nodes
            .iter()
            .all(|node| node.is_on_same_machine && is_loopback(&node.api));
    let is_default = issuer == Config::default().initial_issuer();
    (!is_member && !is_default && (is_local_cluster || !is_loopback(&address))).then_some(issuer)
}

fn host_and_port(url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let authority = rest.split('/').next()?;
    Some(match scheme {
        _ if authority.contains(':') && !authority.ends_with(']') => authority.to_owned(),
        "https" => format!("{authority}:443"),
        _ => format!("{authority}:80"),
    })
}
