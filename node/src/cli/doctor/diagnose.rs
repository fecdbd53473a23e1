//! Converts probe results into findings. These functions are pure: they don't read the clock or
//! contact a node.

use super::environment::{ApplicationEnvironment, CA_FILE, SettingError};
use super::probe::{ProbeError, ProbeResult, Protocol, TimedCheckup};
use curfew_consensus::raft::is_loopback;
use curfew_http::types::{
    ApiKeyDetails, Check, Finding, KEY_PLACEHOLDER, Level, NodeListeners, check_key_expiry,
};
use curfew_model::domain::Timestamp;
use curfew_platform::clock::STEP_MS;
use curfew_service::scope::ApiScope;
use curfew_verifier::TlsFault;
use curfew_verifier::variables::parse_list;

/// The audience that client libraries expect if `CURFEW_AUDIENCE` is unset.
const DEFAULT_AUDIENCE: &str = "curfew";
const UNUSABLE_ADDRESS_EFFECT: &str = "An application on this machine cannot use this address.";
const ADD_APPLICATION_HINT: &str =
    "Run `curfew applications add NAME` to get the settings and API key for a new application.";

pub(super) fn invalid_setting(error: &SettingError) -> Finding {
    let remedy = if error.starts_with(CA_FILE) {
        "Copy the CA certificate to this path. To print it, run `curfew ca show --pem` on a node."
    } else {
        "Correct the setting. `curfew applications show NAME` prints an application's settings, without its API key."
    };
    Check::SettingWrong
        .finding(error, "The application cannot connect with these settings.")
        .step(remedy)
}

pub(super) fn byte_order_mark_warning() -> Finding {
    Check::SettingDoubtful
        .finding(
            "The file has a byte-order mark or is encoded as UTF-16",
            "Some programs misread it: Node.js 20 ignores the first line, or every line if the file is UTF-16.",
        )
        .step("Save it as UTF-8 without a byte-order mark.")
}

fn check_settings(application: &ApplicationEnvironment) -> Vec<Finding> {
    let mut findings: Vec<_> = application
        .setting_errors()
        .iter()
        .map(invalid_setting)
        .collect();
    if application.has_sentinels_without_key() {
        let finding = Check::SettingDoubtful.finding(
            "REDIS_SENTINELS is set, but CURFEW_API_KEY is not",
            "A Sentinel client that reads its password from that variable cannot authenticate.",
        );
        findings.push(finding.step("Set CURFEW_API_KEY to the API key in REDIS_URL."));
    }
    findings
}

/// A healthy Sentinel always reports its own node, so clients never fail over if that node's Redis
/// port is blocked.
fn check_master_reachable(sentinel: &ProbeResult, probes: &[ProbeResult]) -> Option<Finding> {
    let master = sentinel.master.as_ref()?.to_string();
    let is_blocked = probes.iter().any(|probe| {
        probe.protocol == Protocol::Redis
            && probe.address == master
            && matches!(probe.error, Some(ProbeError::Unreachable(_)))
    });
    is_blocked.then(|| {
        let title = format!(
            "The Sentinel at {} points to {master}, which cannot be reached",
            sentinel.address
        );
        Check::MasterUnreachable
            .finding(title, "A client that uses this Sentinel cannot access sessions and does not fail over to another node.")
            .step("Allow this machine to reach that Redis port, or remove the Sentinel from REDIS_SENTINELS.")
    })
}

fn check_same_cluster(probes: &[ProbeResult]) -> Option<Finding> {
    let mut clusters = probes.iter().filter_map(|probe| {
        Some((
            &probe.address,
            probe.checkup.as_ref()?.checkup.cluster_id?.0,
        ))
    });
    let (first, cluster) = clusters.next()?;
    let (second, other_cluster) = clusters.find(|(_, id)| *id != cluster)?;
    let title =
        format!("{first} belongs to cluster {cluster}, but {second} to cluster {other_cluster}");
    let effect = "A session that is revoked in one cluster stays active in the other.";
    let step = "Keep one cluster. Stop the other cluster's nodes, move their data directories aside, and rejoin them.";
    Some(Check::ClustersDiffer.finding(title, effect).step(step))
}

fn is_unreachable_loopback(probe: &ProbeResult) -> bool {
    matches!(probe.error, Some(ProbeError::Unreachable(_)))
        && probe.address.rsplit("://").next().is_some_and(is_loopback)
}

pub(super) fn application_findings(
    application: &ApplicationEnvironment,
    probes: &[ProbeResult],
) -> Vec<Finding> {
    let mut findings = check_settings(application);
    findings.extend(check_addresses(probes, true));
    findings.extend(
        probes
            .iter()
            .filter_map(|probe| check_master_reachable(probe, probes)),
    );
    findings.extend(check_same_cluster(probes));
    let best = best_response(probes);
    let Some(response) = best.and_then(|probe| probe.checkup.as_ref()) else {
        findings.extend(check_has_sentinels(application));
        let http_probes = probes
            .iter()
            .filter(|probe| probe.protocol == Protocol::Http);
        findings.push(not_checked(
            match http_probes.map(|probe| probe.error.is_some()).min() {
                None => "Set CURFEW_URL and CURFEW_API_KEY.",
                Some(true) => "Fix the problems above, and run this command again.",
                Some(false) => "Set CURFEW_API_KEY.",
            },
        ));
        return findings;
    };
    if let Some(key) = &response.checkup.key {
        findings.extend(check_api_key(
            key,
            application.redis_uses_same_key(),
            response.checkup.now.0,
        ));
        findings.extend(check_jwt_claims(key, application));
    }
    // The cluster time of a node that is not fresh may be outdated.
    if best.is_some_and(|probe| probe.error.is_none()) {
        findings.push(check_clock(response));
    }
    findings.extend(check_failover(application, probes, &response.checkup.nodes));
    with_cluster_findings(findings, response)
}

/// A lost quorum comes first, because it is the reason that the addresses fail.
fn with_cluster_findings(mut findings: Vec<Finding>, response: &TimedCheckup) -> Vec<Finding> {
    findings.extend(response.checkup.findings.iter().cloned());
    findings.sort_by_key(|finding| finding.name != Check::NoMajority.name());
    findings
}

pub(super) fn node_findings(
    admin_probe: &ProbeResult,
    probes: &[ProbeResult],
    has_ca_file: bool,
) -> Vec<Finding> {
    if let Some(response) = &admin_probe.checkup {
        return with_cluster_findings(check_addresses(probes, has_ca_file), response);
    }
    let finding = match &admin_probe.error {
        None => not_checked("Run `curfew cluster status`."),
        Some(ProbeError::NotReady(reason)) => Check::NoAddressWorks
            .finding(
                format!("The node at {} is not ready: {reason}", admin_probe.address),
                "Nothing was checked.",
            )
            .step("Run `curfew health` on the node's machine to see the cause.")
            .step("Check CURFEW_API_KEY and the API key file. A node that is not ready can't look up a key that it doesn't know."),
        Some(ProbeError::Unreachable(reason)) => Check::NoAddressWorks
            .finding(
                format!("No node responds at {}: {reason}", admin_probe.address),
                "Nothing was checked.",
            )
            .step("On a node's machine: start the node, or specify its configuration file with --config.")
            .step("On an application's machine: set the application's environment variables, or use --env-file."),
        Some(ProbeError::KeyRejected(reason)) => Check::KeyRefused
            .finding(
                format!("The node at {} rejects the API key: {reason}", admin_probe.address),
                "Nothing was checked.",
            )
            .step("Check CURFEW_API_KEY and the API key file."),
        Some(_) => check_address(admin_probe, true),
    };
    vec![finding]
}

/// Prefers a node that is ready, because it knows more than one that is partitioned.
pub(super) fn best_response(probes: &[ProbeResult]) -> Option<&ProbeResult> {
    let responses = probes.iter().filter(|probe| probe.checkup.is_some());
    responses.min_by_key(|probe| probe.error.is_some())
}

/// Lists the checks on a node's machine that were not run for lack of an API key or a scope.
pub(super) fn skipped_checks(
    response: &TimedCheckup,
    probes: &[ProbeResult],
    has_issuer: bool,
) -> Option<Finding> {
    let key = response.checkup.key.as_ref();
    let is_limited = key.is_some() && !response.has_scope(ApiScope::AdminRead);
    let has_redis = probes.iter().any(|probe| probe.protocol == Protocol::Redis);
    // A stale node omits production readiness from its response to a request without a key.
    let fresh_only_checks =
        [Check::Healthy, Check::BackupMade, Check::BackupMissing].map(Check::name);
    let mut findings = response.checkup.findings.iter();
    let may_be_stale = !findings.any(|finding| fresh_only_checks.contains(&finding.name.as_str()));
    let checks = [
        ("stored sessions", key.is_none()),
        ("the issuer URL", key.is_none() && !has_issuer),
        (
            "production readiness",
            is_limited || key.is_none() && may_be_stale,
        ),
        ("other applications", is_limited),
        ("webhooks", is_limited),
        (
            "Redis commands",
            has_redis && !response.has_scope(ApiScope::SessionsRead),
        ),
    ];
    let skipped: Vec<_> = checks
        .into_iter()
        .filter_map(|(name, is_skipped)| is_skipped.then_some(name))
        .collect();
    let cause = key.map_or("there is no API key".to_owned(), |key| {
        format!("the API key {} lacks a scope", key.name)
    });
    (!skipped.is_empty()).then(|| {
        let title = format!("Some checks were not run because {cause}: {}", skipped.join(", "));
        Check::NotChecked
            .finding(title, "The cluster may have problems that this report doesn't show.")
            .step("Run `curfew doctor --key-file FILE` with the root API key or a key that has the admin:read and sessions:read scopes. After `curfew secret save --out FOLDER`, the root API key is in FOLDER/root.key.")
    })
}

/// Removes `production_ready` unless every check has run and passed. A node bases that finding on
/// only some of the checks.
pub(super) fn remove_unconfirmed_readiness(findings: &mut Vec<Finding>) {
    if findings.iter().any(|finding| finding.level != Level::Ok) {
        findings.retain(|finding| finding.name != Check::ProductionReady.name());
    }
}

/// `reason` explains why no API key was available.
pub(super) fn key_missing(admin_probe: &ProbeResult, reason: &str) -> Finding {
    let title = format!(
        "The node at {} requires an API key, but none was sent",
        admin_probe.address
    );
    Check::KeyRefused
        .finding(title, "Nothing was checked.")
        .step("Run `curfew doctor --key-file FILE` with the root API key or a key that has the admin:read scope.")
        .step(format!("Without that flag, {reason}."))
}

fn not_checked(remedy: &str) -> Finding {
    let title = "No node returned its findings";
    let effect =
        "The API key's permissions, the clock, failover, and the cluster were not checked.";
    Check::NotChecked.finding(title, effect).step(remedy)
}

/// Returns a finding per address, plus a failure for each protocol with no working address.
fn check_addresses(probes: &[ProbeResult], has_ca_file: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    for protocol in [Protocol::Http, Protocol::Redis, Protocol::Sentinel] {
        let protocol_probes = probes.iter().filter(|probe| probe.protocol == protocol);
        let address_findings: Vec<_> = protocol_probes
            .map(|probe| check_address(probe, has_ca_file))
            .collect();
        let all_fail = !address_findings.is_empty()
            && address_findings
                .iter()
                .all(|finding| finding.name == Check::AddressFails.name());
        findings.extend(address_findings);
        findings.extend(all_fail.then(|| {
            let title = format!("No node is usable over {}", protocol_name(protocol));
            let mut protocol_probes = probes.iter().filter(|probe| probe.protocol == protocol);
            let remedy = if protocol_probes.all(is_unreachable_loopback) {
                "These are loopback addresses. If the nodes run on another machine, start them with `--advertise ADDRESS --tls`, and use the addresses from `curfew applications show NAME`."
            } else {
                "Fix one of the addresses above."
            };
            Check::NoAddressWorks
                .finding(
                    title,
                    "An application on this machine cannot access sessions over this protocol.",
                )
                .step(remedy)
        }));
    }
    findings
}

fn protocol_name(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Http => "HTTP",
        Protocol::Redis => "Redis",
        Protocol::Sentinel => "Sentinel",
    }
}

fn check_address(probe: &ProbeResult, has_ca_file: bool) -> Finding {
    const FAILOVER_EFFECT: &str = "An application on this machine must use another node.";
    let endpoint = format!("{} at {}", protocol_name(probe.protocol), probe.address);
    let (plain, secure) = match probe.protocol {
        Protocol::Http => ("http://", "https://"),
        Protocol::Redis | Protocol::Sentinel => ("redis://", "rediss://"),
    };
    let Some(fault) = &probe.error else {
        return Check::AddressWorks.finding(format!("{endpoint} responds"), "");
    };
    match fault {
        ProbeError::Unreachable(reason) => Check::AddressFails
            .finding(format!("{endpoint} cannot be reached: {reason}"), FAILOVER_EFFECT)
            .step("Check that the node is running, that it listens on this address, and that no firewall blocks the connection."),
        ProbeError::NotReady(reason) => Check::AddressFails
            .finding(format!("{endpoint} is not ready: {reason}"), FAILOVER_EFFECT)
            .step("Resolve the cluster findings. If there are none, run `curfew doctor` on that node's machine."),
        ProbeError::NeedsTls => Check::SchemeWrong
            .finding(format!("{endpoint} requires TLS, but the address does not use it"), UNUSABLE_ADDRESS_EFFECT)
            .step(format!("Change the address to start with {secure}.")),
        ProbeError::Tls(TlsFault::PlainHttp) => Check::SchemeWrong
            .finding(format!("{endpoint} does not use TLS"), UNUSABLE_ADDRESS_EFFECT)
            .step(format!("Change the address to start with {plain}, or configure a certificate on the node.")),
        ProbeError::Tls(TlsFault::UnknownCa | TlsFault::NoSystemCa) if !has_ca_file => Check::NotChecked
            .finding(format!("{endpoint} has a certificate from an unknown CA"), "This address was not checked.")
            .step("Set CURFEW_CA_FILE to the certificate of that CA."),
        ProbeError::Tls(fault) => certificate_finding(&endpoint, fault),
        ProbeError::NotCurfew => Check::NotCurfew
            .finding(format!("{endpoint} does not respond like the expected Curfew listener"), UNUSABLE_ADDRESS_EFFECT)
            .step("Check the host and port. Another program may be listening there, such as your previous Redis server."),
        ProbeError::AdminListener => Check::NotCurfew
            .finding(format!("{endpoint} is the `admin` listener, not `api`"), UNUSABLE_ADDRESS_EFFECT)
            .step("Use the `api` listener's port in CURFEW_URL. `curfew applications show NAME` prints it."),
        ProbeError::MasterNameMismatch(names) => Check::SettingWrong
            .finding(format!("{endpoint} does not list the configured master name"), "Clients such as redis-py cannot find a node.")
            .step(format!("Set REDIS_SENTINEL_NAME to one of: {}.", names.join(", "))),
        ProbeError::KeyRejected(reason) => key_rejected(&endpoint, reason),
        ProbeError::MissingScope(reason) => Check::KeyUnfit
            .finding(format!("{endpoint} does not allow reading sessions: {reason}"), UNUSABLE_ADDRESS_EFFECT)
            .step(ADD_APPLICATION_HINT),
    }
}

fn key_rejected(endpoint: &str, reason: &str) -> Finding {
    // Replace the node's advice about a lost root API key, which doesn't apply here.
    let reason = if reason.contains("reset-root") {
        format!("it is unknown, revoked, or the placeholder {KEY_PLACEHOLDER}")
    } else {
        reason.to_owned()
    };
    Check::KeyRefused
        .finding(format!("{endpoint} rejects the API key: {reason}"), UNUSABLE_ADDRESS_EFFECT)
        .step("Check CURFEW_API_KEY and the password in REDIS_URL. `curfew api-keys list` shows the valid keys.")
        .step("For a new key, run `curfew api-keys create NAME --application APPLICATION --scope sessions:read --scope sessions:write --scope sessions:revoke --scope revocations:read`.")
}

fn certificate_finding(endpoint: &str, fault: &TlsFault) -> Finding {
    let (check, problem, remedy) = match fault {
        TlsFault::OtherName { asked, names } => (
            Check::CertificateNameWrong,
            format!("is for [{}], not for {asked}", names.join(", ")),
            "Use one of the certificate's names in the address, or install a certificate for this name on the node.",
        ),
        TlsFault::Expired { at } => (
            Check::CertificateExpired,
            format!("expired at {at}"),
            "Check this machine's clock. If it is correct, replace the node's certificate.",
        ),
        TlsFault::NotYetValid { from } => (
            Check::CertificateNotYetValid,
            format!("is not valid before {from}"),
            "Check the clocks of this machine and of the machine that issued the certificate.",
        ),
        TlsFault::UnknownCa | TlsFault::NoSystemCa => (
            Check::CertificateUntrusted,
            "is from a CA that this machine does not trust".to_owned(),
            "Set CURFEW_CA_FILE to a file that contains that CA's certificate. For the cluster's CA, copy `ca.pem` from a node's data directory. The file changes when the CA is replaced.",
        ),
        other => (
            Check::CertificateUntrusted,
            format!("cannot be used: {other}"),
            "Install a different certificate on the node.",
        ),
    };
    check
        .finding(
            format!("The certificate of {endpoint} {problem}"),
            UNUSABLE_ADDRESS_EFFECT,
        )
        .step(remedy)
}

fn check_api_key(key: &ApiKeyDetails, is_for_redis: bool, now: Timestamp) -> Vec<Finding> {
    let name = &key.name;
    let mut findings = Vec::new();
    let is_admin = |scope: &String| scope.starts_with("admin:");
    let missing_scopes_title = format!("The API key {name} lacks {}", key.lacks.join(", "));
    let lacks_sessions = key.lacks.iter().any(|scope| scope.starts_with("sessions:"));
    if key.scopes.iter().all(is_admin) || is_for_redis && lacks_sessions {
        let finding = Check::KeyUnfit.finding(
            missing_scopes_title,
            "The application cannot manage its sessions with this key.",
        );
        findings.push(finding.step(ADD_APPLICATION_HINT));
    } else if !key.lacks.is_empty() {
        let finding = Check::KeyLacksScope.finding(
            missing_scopes_title,
            "Calls that require a missing scope fail.",
        );
        findings.push(finding.step(format!(
            "A service that only verifies JWTs can keep using this key. {ADD_APPLICATION_HINT}"
        )));
    }
    if key.scopes.iter().any(is_admin) {
        let title = format!("The API key {name} has admin scopes");
        let finding = Check::KeyTooWide.finding(
            title,
            "Anyone who obtains the application's settings gains these scopes too.",
        );
        findings.push(finding.step(ADD_APPLICATION_HINT));
    }
    findings.extend(
        key.expires_at
            .and_then(|at| check_key_expiry(name, at.0, now)),
    );
    add_ok_if_empty(
        findings,
        Check::KeyWorks,
        format!("The API key {name} has the scopes that an application needs"),
    )
}

fn check_jwt_claims(key: &ApiKeyDetails, application: &ApplicationEnvironment) -> Vec<Finding> {
    const EFFECT: &str = "The application rejects every JWT.";
    let audiences = (
        application.audience.as_deref().or(Some(DEFAULT_AUDIENCE)),
        key.audience.as_deref(),
    );
    // During an issuer change, CURFEW_ISSUER lists both the old and the new issuer.
    let listed = application.issuer.as_deref();
    let actual = key.issuer.as_deref();
    let matching = listed.and_then(|list| parse_list(list).find(|issuer| Some(*issuer) == actual));
    let issuers = (matching.or(listed), actual);
    let comparisons = [
        (
            Check::AudienceWrong,
            "audience",
            "CURFEW_AUDIENCE",
            audiences,
        ),
        (Check::IssuerWrong, "issuer", "CURFEW_ISSUER", issuers),
    ];
    let mut findings = Vec::new();
    let mut matching_claims = Vec::new();
    for (check, claim, variable, values) in comparisons {
        match values {
            (Some(expected), Some(actual)) if expected != actual => {
                let title = format!(
                    "JWTs have the {claim} {actual}, but the application expects {expected}"
                );
                let key_hint = (check == Check::AudienceWrong).then(|| {
                    format!("The API key {} determines the audience. If it belongs to another application, use this application's key. Otherwise:", key.name)
                });
                let finding = check.finding(title, EFFECT);
                let finding = key_hint.into_iter().fold(finding, Finding::step);
                findings.push(finding.step(format!("Set `{variable}={actual}`.")));
            }
            (_, Some(actual)) => matching_claims.push(format!("the {claim} {actual}")),
            (_, None) => {}
        }
    }
    if matching_claims.is_empty() {
        return findings;
    }
    add_ok_if_empty(
        findings,
        Check::JwtsFit,
        format!("JWTs have {}", matching_claims.join(" and ")),
    )
}

/// Reports clock skew, allowing for the node having read its clock at any point during the request.
fn check_clock(response: &TimedCheckup) -> Finding {
    let cluster_time = response.checkup.now.0;
    let (ms, direction) = match response.sent_at.ms_since(cluster_time) {
        0 => (cluster_time.ms_since(response.received_at), "behind"),
        ms => (ms, "ahead of"),
    };
    if ms <= STEP_MS {
        return Check::ClockAgrees.finding("This machine's clock agrees with the cluster", "");
    }
    let title = format!(
        "This machine's clock is {} s {direction} the cluster",
        ms / 1000
    );
    Check::ClockDiffers
        .finding(
            title,
            "This machine may miscalculate when JWTs, cookies, and certificates expire.",
        )
        .step("Run NTP on this machine and on every node.")
}

fn check_failover(
    application: &ApplicationEnvironment,
    probes: &[ProbeResult],
    nodes: &[NodeListeners],
) -> Vec<Finding> {
    if nodes.len() < 2 {
        return Vec::new();
    }
    let probes_for = |protocol| {
        probes
            .iter()
            .filter(move |probe| probe.protocol == protocol)
            .collect::<Vec<_>>()
    };
    let urls = check_all_nodes_listed("CURFEW_URL", &probes_for(Protocol::Http), nodes, |node| {
        Some(&node.api)
    });
    let sentinels = check_all_nodes_listed(
        "REDIS_SENTINELS",
        &probes_for(Protocol::Sentinel),
        nodes,
        |node| node.sentinel.as_ref(),
    );
    let findings = [urls, sentinels, check_has_sentinels(application)];
    let title = "The settings include every node".to_owned();
    add_ok_if_empty(
        findings.into_iter().flatten().collect(),
        Check::FailoverConfigured,
        title,
    )
}

fn check_has_sentinels(application: &ApplicationEnvironment) -> Option<Finding> {
    application
        .redis
        .as_ref()
        .filter(|redis| redis.sentinels.is_empty())?;
    let effect = "If that node fails, the application cannot access its sessions.";
    let finding = Check::NoSentinels.finding(
        "The application has a single Redis URL and no Sentinels",
        effect,
    );
    Some(finding.step("Set REDIS_SENTINELS to the Sentinels of all nodes, unless this address belongs to a load balancer."))
}

/// Reports nodes that are missing from an address list, which may use different hostnames from the
/// cluster.
fn check_all_nodes_listed(
    variable: &str,
    listed: &[&ProbeResult],
    nodes: &[NodeListeners],
    advertised: fn(&NodeListeners) -> Option<&String>,
) -> Option<Finding> {
    let matches_node = |probe: &ProbeResult, node: &NodeListeners| {
        let responder_id = probe
            .checkup
            .as_ref()
            .map(|response| response.checkup.node_id);
        // A healthy Sentinel reports its own node as the master.
        let master = probe.master.as_ref().map(ToString::to_string);
        match responder_id {
            Some(id) => id == node.node_id,
            None => {
                probe.address.rsplit('/').next() == advertised(node).map(String::as_str)
                    || master.is_some() && master == node.redis
            }
        }
    };
    let unlisted = nodes
        .iter()
        .filter(|node| !listed.iter().any(|probe| matches_node(probe, node)));
    let missing: Vec<_> = unlisted
        .filter_map(advertised)
        .map(String::as_str)
        .collect();
    // A failing address could belong to any node.
    let unknown = listed.iter().filter(|probe| {
        probe.error.is_some() && !nodes.iter().any(|node| matches_node(probe, node))
    });
    (!listed.is_empty() && missing.len() > unknown.count()).then(|| {
        let title = match listed {
            [_] => format!("{variable} has only one address"),
            _ => format!("{variable} does not include every node"),
        };
        let effect = "If the listed nodes fail, the application cannot access its sessions, even if the cluster is still available.";
        let remedy = format!("Add {}, unless a load balancer routes to them.", missing.join(", "));
        Check::NodesMissing.finding(title, effect).step(remedy)
    })
}

fn add_ok_if_empty(mut findings: Vec<Finding>, check: Check, title: String) -> Vec<Finding> {
    debug_assert_eq!(check.level(), Level::Ok);
    if findings.is_empty() {
        findings.push(check.finding(title, ""));
    }
    findings
}
