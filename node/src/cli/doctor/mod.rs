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
use super::args::doctor_args::DoctorArgs;
use super::args::quoted;
use super::client::http::NodeClient;
use super::client::target::{ListenerUrl, Sources, read_marked_text};
use super::client::trust::ServerTrust;
use super::error::CliError;
use super::import::address::{Endpoint, Login};
use super::terminal::findings;
use curfew_consensus::raft::is_loopback;
use curfew_http::types::{Check, Finding, KEY_PLACEHOLDER, Level, NodeListeners};
use curfew_server::config::certificates_in;
use curfew_service::scope::ApiScope;
use environment::{ApplicationEnvironment, Variables};
use probe::{ProbeFault, ProbeTarget, RedisTarget};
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
    let mut found: Vec<Finding> = Vec::new();
    let variables = match &args.env_file {
        Some(file) => {
            let (text, is_marked) = read_marked_text(console, file)?;
            found.extend(is_marked.then(diagnose::file_marked));
            Some(Variables::from_file(&text))
        }
        None => {
            let names_node = [&args.config, &args.key_file, &args.ca_file]
                .iter()
                .any(|it| it.is_some())
                || args.admin_url.is_some();
            Some(Variables::from_process()).filter(|it| it.name_a_server() && !names_node)
        }
    };
    found.extend(match variables {
        Some(variables) => of_application(&variables),
        None => of_node(args)?,
    });
    diagnose::withdraw_readiness(&mut found);
    let report = DoctorReport {
        level: findings::worst(&found),
        findings: &found,
    };
    let text = match args.json {
        true => serde_json::to_string(&report).expect("findings are JSON"),
        false => findings::text(&found),
    };
    findings::conclude(console.print(&text), &found)
}

/// Probes an application's URLs, Redis address, and Sentinels, and the masters that the Sentinels
/// report.
fn of_application(variables: &Variables) -> Vec<Finding> {
    let application = match ApplicationEnvironment::read(variables) {
        Ok(application) => application,
        Err(wrong) => return vec![diagnose::setting_wrong(&wrong)],
    };
    let mut probes = probe::all(&application.targets());
    let named: BTreeSet<_> = probes.iter().filter_map(|it| it.master.clone()).collect();
    probes.extend(probe::all(&application.masters(named)));
    let mut found = diagnose::application(&application, &probes);
    if let Some((asked, url)) = diagnose::best_response(&probes).zip(application.urls.first()) {
        let issuer = issuer::find(asked, &probes, &url.trust);
        found.extend(issuer.and_then(|issuer| issuer::check(&issuer, asked, &url.trust)));
    }
    without_secrets(found, &application.secrets())
}

/// Queries the local node and probes every member's listeners.
fn of_node(args: &DoctorArgs) -> Result<Vec<Finding>, CliError> {
    let sources = Sources {
        config: args.config.as_deref(),
        ca_file: args.ca_file.as_deref(),
    };
    // On loopback, `admin` shows its findings without an API key.
    let key = match sources.api_key(args.key_file.as_deref()) {
        Err(error) if args.key_file.is_some() => return Err(error),
        key => key,
    };
    let (admin, cas) = (sources.admin(args.admin_url.as_ref())?, sources.cas()?);
    let asked = probe::admin(&admin, key.as_deref().ok());
    if let (Err(why), Some(ProbeFault::KeyRefused(_))) = (&key, &asked.fault) {
        return Ok(vec![diagnose::key_missing(&asked, &why.to_string())]);
    }
    let key = key.ok();
    let is_ca_given = cas != ServerTrust::System;
    let (mut probes, mut additional) = (Vec::new(), Vec::new());
    if let Some(timed) = &asked.checkup {
        let trust = if is_ca_given { cas } else { cluster_ca(&admin) };
        let is_here = admin
            .url
            .split_once("://")
            .is_some_and(|(_, at)| is_loopback(at));
        let nodes = timed.checkup.nodes.iter();
        let redis_key = key
            .as_deref()
            .filter(|_| timed.has_scope(ApiScope::SessionsRead));
        let targets = nodes.flat_map(|node| listeners(node, is_here, &trust, redis_key));
        probes = probe::all(&targets.collect::<Vec<_>>());
        let issuer = issuer::find(&asked, &probes, &trust);
        additional.extend(diagnose::checks_not_run(timed, &probes, issuer.is_some()));
        additional.extend(issuer.and_then(|issuer| issuer::check(&issuer, &asked, &trust)));
    }
    let mut found = diagnose::node(&asked, &probes, is_ca_given);
    found.extend(additional);
    let without_service = found
        .iter_mut()
        .find(|it| it.name == Check::ServiceMissing.name());
    if let (Some(finding), Some(program)) = (without_service, path_for_sudo()) {
        finding.remedy.push(format!(
            "sudo uses its own search path, so on this machine, run `sudo {program}`."
        ));
    }
    Ok(without_secrets(found, key.as_slice()))
}

/// Returns the path of this binary if sudo wouldn't find `curfew` on its search path.
fn path_for_sudo() -> Option<String> {
    let is_found = ["/usr/bin/curfew", "/usr/local/bin/curfew"]
        .iter()
        .any(|it| Path::new(it).exists());
    let program = std::env::current_exe().ok().filter(|_| !is_found)?;
    Some(quoted(&program.to_string_lossy()))
}

/// Returns the cluster's CA, or the system trust store if the cluster doesn't have a CA.
fn cluster_ca(admin: &ListenerUrl) -> ServerTrust {
    match NodeClient::without_key(probe::TIMEOUT, admin.clone()).examine("/ca.pem") {
        Ok((200, pem)) => certificates_in(pem.as_bytes())
            .map_or(ServerTrust::System, |pem| ServerTrust::Cas(pem.into())),
        _ => ServerTrust::System,
    }
}

/// Returns the member's listeners that this machine should be able to reach. A listener without TLS
/// is either on loopback or behind a proxy that the cluster doesn't know about.
fn listeners(
    node: &NodeListeners,
    is_here: bool,
    trust: &ServerTrust,
    key: Option<&str>,
) -> Vec<ProbeTarget> {
    let tls_of = |address: &str, listener: &str| {
        let has_tls = node.tls.as_ref()?.iter().any(|it| it == listener);
        let is_open = if is_loopback(address) {
            is_here && node.is_on_same_machine
        } else {
            has_tls
        };
        is_open.then_some(has_tls)
    };
    let api = tls_of(&node.api, "api").and_then(|has_tls| {
        let url = format!("{}://{}", if has_tls { "https" } else { "http" }, node.api);
        Some(ProbeTarget::Http(
            ListenerUrl::new(&url, "api.advertise", trust).ok()?,
            None,
        ))
    });
    let resp = |address: &Option<String>| {
        let address = address.as_deref()?;
        Some(RedisTarget {
            trust: tls_of(address, "redis")?.then(|| trust.clone()),
            endpoint: Endpoint::in_url(address, 0)?,
        })
    };
    let login = key.map(|key| Login {
        user: None,
        password: Some(key.to_owned()),
    });
    let redis = resp(&node.redis).map(|it| ProbeTarget::Redis(it, login));
    let sentinel = resp(&node.sentinel).map(|it| ProbeTarget::Sentinel(it, None));
    [api, redis, sentinel].into_iter().flatten().collect()
}

/// Redacts secrets that a server may have echoed in an error message.
fn without_secrets(mut found: Vec<Finding>, secrets: &[String]) -> Vec<Finding> {
    /// A shorter password can't be an API key and might match part of an ordinary word.
    const SECRET_MIN_BYTES: usize = 8;
    let is_secret = |it: &&String| it.len() >= SECRET_MIN_BYTES && it.as_str() != KEY_PLACEHOLDER;
    for finding in &mut found {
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
    found
}
