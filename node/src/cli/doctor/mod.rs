//! `curfew doctor`: diagnoses a cluster and this machine's connectivity to it, without sending any
//! writes.
//!
//! `environment` reads an application's settings, `probe` tests an address, and `diagnose` converts
//! the results into findings. Findings about the cluster itself come from a node.

mod diagnose;
mod environment;
mod issuer;
mod probe;
#[cfg(test)]
mod tests;

use super::Console;
use super::args::doctor::DoctorArgs;
use super::args::shell_quote;
use super::client::http::NodeClient;
use super::client::target::{ListenerUrl, TargetResolver, read_text_detecting_bom};
use super::client::trust::ServerTrust;
use super::error::CliError;
use super::import::address::{Endpoint, RedisCredentials};
use super::terminal::findings;
use curfew_consensus::raft::is_loopback;
use curfew_http::types::{Check, Finding, KEY_PLACEHOLDER, Level, NodeListeners};
use curfew_server::config::{Config, Flags, decode_certificate_pem};
use curfew_service::scope::ApiScope;
use environment::{ApplicationEnvironment, Variables};
use probe::{ProbeError, ProbeTarget, RedisTarget};
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::Path;

/// The output with `--json`.
#[derive(Serialize)]
struct DoctorReport<'a> {
    /// The worst level of all findings.
    level: Level,
    findings: &'a [Finding],
}

pub(super) fn run(console: &mut Console<'_>, args: &DoctorArgs) -> Result<(), CliError> {
    let mut results: Vec<Finding> = Vec::new();
    let variables = match &args.env_file {
        Some(file) => {
            let (text, has_bom) = read_text_detecting_bom(console, file)?;
            results.extend(has_bom.then(diagnose::byte_order_mark_warning));
            Some(Variables::from_file(&text))
        }
        None => {
            let has_node_flags = [&args.config, &args.key_file, &args.ca_file]
                .iter()
                .any(|flag| flag.is_some())
                || args.admin_url.is_some();
            Some(Variables::from_process())
                .filter(|variables| variables.has_server_address() && !has_node_flags)
        }
    };
    results.extend(match variables {
        Some(variables) => check_application(&variables, &args.user),
        None => check_node(args)?,
    });
    // Both the node and this command check when an operator's own key expires.
    let mut expiring = BTreeSet::new();
    results.retain(|finding| {
        finding.name != Check::KeyExpires.name() || expiring.insert(finding.title.clone())
    });
    diagnose::remove_unconfirmed_readiness(&mut results);
    let report = DoctorReport {
        level: findings::worst_level(&results),
        findings: &results,
    };
    let text = if args.json {
        serde_json::to_string(&report).expect("findings are JSON")
    } else {
        findings::render(&results)
    };
    findings::exit_result(console.print(&text), &results)
}

/// Probes an application's HTTP, Redis, and Sentinel endpoints, and the masters that the Sentinels
/// report.
fn check_application(variables: &Variables, users: &[String]) -> Vec<Finding> {
    let application = match ApplicationEnvironment::read(variables) {
        Ok(application) => application,
        Err(error) => return vec![diagnose::invalid_setting(&error)],
    };
    let mut probes = probe::run_all(&application.probe_targets());
    let masters: BTreeSet<_> = probes
        .iter()
        .filter_map(|probe| probe.master.clone())
        .collect();
    probes.extend(probe::run_all(&application.master_targets(masters)));
    let mut results = diagnose::application_findings(&application, &probes);
    if let Some((best_probe, url)) = diagnose::best_response(&probes).zip(application.urls.first())
    {
        let issuer = issuer::find(best_probe, &probes, &url.trust);
        results.extend(issuer.and_then(|issuer| issuer::check(&issuer, best_probe, &url.trust)));
    }
    let best = diagnose::best_response(&probes);
    let mut servers = application.urls.iter();
    let server = servers.find(|server| best.is_some_and(|probe| probe.address == server.url));
    results.extend(check_users(
        users,
        server.zip(application.api_key().as_deref()),
    ));
    redact_secrets(results, &application.secrets())
}

/// Queries the local node and probes every member's listeners.
fn check_node(args: &DoctorArgs) -> Result<Vec<Finding>, CliError> {
    let resolver = TargetResolver {
        config: args.config.as_deref(),
        ca_file: args.ca_file.as_deref(),
    };
    // On loopback, `admin` shows its findings without an API key.
    let key = match resolver.api_key(args.key_file.as_deref()) {
        Err(error) if args.key_file.is_some() => return Err(error),
        key => key,
    };
    let mut candidates = resolver.admin(args.admin_url.as_ref())?.candidates();
    let trusted_cas = resolver.trusted_cas()?;
    let (admin, admin_probe) = loop {
        let admin = candidates.remove(0);
        let probe = probe::probe_admin(&admin, key.as_deref().ok());
        if probe.checkup.is_some() || candidates.is_empty() {
            break (admin, probe);
        }
    };
    if let (Err(error), Some(ProbeError::KeyRejected(_))) = (&key, &admin_probe.error) {
        return Ok(vec![diagnose::key_missing(
            &admin_probe,
            &error.to_string(),
        )]);
    }
    let key = key.ok();
    let has_ca_file = trusted_cas != ServerTrust::System;
    let mut probes = Vec::new();
    let mut additional = Vec::new();
    if let Some(response) = &admin_probe.checkup {
        let trust = if has_ca_file {
            trusted_cas
        } else {
            cluster_ca(&admin)
        };
        let is_local = admin
            .url
            .split_once("://")
            .is_some_and(|(_, address)| is_loopback(address))
            && !advertises_published_ports(args);
        let nodes = response.checkup.nodes.iter();
        let redis_key = key
            .as_deref()
            .filter(|_| response.has_scope(ApiScope::SessionsRead));
        let targets = nodes.flat_map(|node| reachable_listeners(node, is_local, &trust, redis_key));
        probes = probe::run_all(&targets.collect::<Vec<_>>());
        let issuer = issuer::find(&admin_probe, &probes, &trust);
        additional.extend(diagnose::skipped_checks(
            response,
            &probes,
            issuer.is_some(),
        ));
        additional.extend(issuer.and_then(|issuer| issuer::check(&issuer, &admin_probe, &trust)));
    }
    let mut results = diagnose::node_findings(&admin_probe, &probes, has_ca_file);
    results.extend(additional);
    results.extend(check_users(
        &args.user,
        key.as_deref().map(|key| (&admin, key)),
    ));
    let missing_service = results
        .iter_mut()
        .find(|finding| finding.name == Check::ServiceMissing.name());
    if let (Some(finding), Some(binary)) = (missing_service, path_for_sudo()) {
        finding.remedy.push(format!(
            "sudo uses its own search path, so on this machine, run `sudo {binary}`."
        ));
    }
    Ok(redact_secrets(results, key.as_slice()))
}

/// Asks a node whether it can find each user's sessions.
fn check_users(users: &[String], node: Option<(&ListenerUrl, &str)>) -> Vec<Finding> {
    let check = |user: &String| {
        let (server, key) =
            node.ok_or("it needs a node that responds, and an API key".to_owned())?;
        let client = NodeClient::with_timeout(probe::TIMEOUT, server.clone(), key.to_owned());
        client
            .check_user(user, None)
            .map_err(|error| error.to_string())
    };
    let unchecked = |user: &String, reason: String| {
        let title = format!("The user {user:?} was not checked: {reason}");
        let finding =
            Check::NotChecked.finding(title, "A revocation may miss this user's sessions.");
        vec![finding.step("Use an API key with the sessions:read scope.")]
    };
    (users.iter())
        .flat_map(|user| check(user).unwrap_or_else(|reason| unchecked(user, reason)))
        .collect()
}

/// Whether the local node advertises ports that a container runtime publishes on its host's
/// loopback interface. Those ports don't exist inside the container.
fn advertises_published_ports(args: &DoctorArgs) -> bool {
    let flags = Flags {
        config: args.config.clone(),
        ..Flags::default()
    };
    let config = flags
        .for_local_node()
        .and_then(|flags| Config::load(&flags));
    config.is_ok_and(|config| {
        let api = &config.api;
        api.behind_tls_proxy && !api.listen.is_loopback() && config.api_address().is_loopback()
    })
}

/// Returns the path of this binary if sudo wouldn't find `curfew` on its search path.
fn path_for_sudo() -> Option<String> {
    let is_found = ["/usr/bin/curfew", "/usr/local/bin/curfew"]
        .iter()
        .any(|path| Path::new(path).exists());
    let binary = std::env::current_exe().ok().filter(|_| !is_found)?;
    Some(shell_quote(&binary.to_string_lossy()))
}

/// Returns the cluster's CA, or the system trust store if the cluster doesn't have a CA.
fn cluster_ca(admin: &ListenerUrl) -> ServerTrust {
    match NodeClient::without_key(probe::TIMEOUT, admin.clone()).diagnostic_get("/ca.pem") {
        Ok((200, pem)) => decode_certificate_pem(pem.as_bytes())
            .map_or(ServerTrust::System, |pem| ServerTrust::CaBundle(pem.into())),
        _ => ServerTrust::System,
    }
}

/// Returns the member's listeners that this machine should be able to reach. A listener without TLS
/// is either on loopback or behind a proxy that the cluster doesn't know about.
fn reachable_listeners(
    node: &NodeListeners,
    is_local: bool,
    trust: &ServerTrust,
    key: Option<&str>,
) -> Vec<ProbeTarget> {
    let tls_if_reachable = |address: &str, listener: &str| {
        let has_tls = node.tls.as_ref()?.iter().any(|name| name == listener);
        let is_reachable = if is_loopback(address) {
            is_local && node.is_on_same_machine
        } else {
            has_tls
        };
        is_reachable.then_some(has_tls)
    };
    let api = tls_if_reachable(&node.api, "api").and_then(|has_tls| {
        let url = format!("{}://{}", if has_tls { "https" } else { "http" }, node.api);
        Some(ProbeTarget::Http(
            ListenerUrl::new(&url, "api.advertise", trust).ok()?,
            None,
        ))
    });
    let redis_target = |address: &Option<String>| {
        let address = address.as_deref()?;
        Some(RedisTarget {
            trust: tls_if_reachable(address, "redis")?.then(|| trust.clone()),
            endpoint: Endpoint::parse(address, 0)?,
        })
    };
    let login = key.map(|key| RedisCredentials {
        user: None,
        password: Some(key.to_owned()),
    });
    let redis = redis_target(&node.redis).map(|target| ProbeTarget::Redis(target, login));
    let sentinel = redis_target(&node.sentinel).map(|target| ProbeTarget::Sentinel(target, None));
    [api, redis, sentinel].into_iter().flatten().collect()
}

/// Redacts secrets that a server may have echoed in an error message.
fn redact_secrets(mut results: Vec<Finding>, secrets: &[String]) -> Vec<Finding> {
    /// A shorter password can't be an API key and might match part of an ordinary word.
    const SECRET_MIN_BYTES: usize = 8;
    let is_secret =
        |value: &&String| value.len() >= SECRET_MIN_BYTES && value.as_str() != KEY_PLACEHOLDER;
    for finding in &mut results {
        let texts = [
            &mut finding.summary,
            &mut finding.title,
            &mut finding.effect,
        ];
        for text in texts.into_iter().chain(&mut finding.remedy) {
            for secret in secrets.iter().filter(is_secret) {
                *text = text.replace(secret, "(the API key)");
            }
        }
    }
    results
}
