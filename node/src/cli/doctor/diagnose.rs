//! Converts probe results into findings. These functions are pure: they don't read the clock or
//! contact a node.

use super::environment::{ApplicationEnvironment, CA_FILE, WrongSetting};
use super::probe::{Probe, ProbeFault, Protocol, TimedCheckup};
use curfew_consensus::raft::is_loopback;
use curfew_http::types::{Check, Finding, KEY_PLACEHOLDER, KeyFacts, Level, NodeListeners};
use curfew_model::domain::Timestamp;
use curfew_platform::clock::STEP_MS;
use curfew_service::scope::ApiScope;
use curfew_verifier::TlsFault;

/// Warn 14 days before an API key expires.
const KEY_EXPIRES_SOON_MS: u64 = 14 * 86_400_000;
/// The audience that client libraries expect if `CURFEW_AUDIENCE` is unset.
const DEFAULT_AUDIENCE: &str = "curfew";
const CANNOT_USE: &str = "An application on this machine cannot use this address.";
const ADD_APPLICATION: &str =
    "Run `curfew applications add NAME` to get the settings and API key for a new application.";

pub(super) fn setting_wrong(what: &WrongSetting) -> Finding {
    let remedy = if what.starts_with(CA_FILE) {
        "Copy the CA certificate to this path. To print it, run `curfew ca show --pem` on a node."
    } else {
        "Correct the setting. `curfew applications show NAME` prints an application's settings, without its API key."
    };
    Check::SettingWrong
        .found(what, "The application cannot connect with these settings.")
        .step(remedy)
}

pub(super) fn file_marked() -> Finding {
    Check::SettingDoubtful
        .found(
            "The file has a byte-order mark or is encoded as UTF-16",
            "Some programs misread it: Node.js 20 ignores the first line, or every line if the file is UTF-16.",
        )
        .step("Save it as UTF-8 without a byte-order mark.")
}

fn settings(application: &ApplicationEnvironment) -> Vec<Finding> {
    let mut found: Vec<_> = application.mistakes().iter().map(setting_wrong).collect();
    if application.has_sentinels_without_key() {
        let finding = Check::SettingDoubtful.found(
            "REDIS_SENTINELS is set, but CURFEW_API_KEY is not",
            "A Sentinel client that reads its password from that variable cannot authenticate.",
        );
        found.push(finding.step("Set CURFEW_API_KEY to the API key in REDIS_URL."));
    }
    found
}

/// A healthy Sentinel always reports its own node, so clients never fail over if that node's Redis
/// port is blocked.
fn dead_end(sentinel: &Probe, probes: &[Probe]) -> Option<Finding> {
    let master = sentinel.master.as_ref()?.to_string();
    let is_blocked = probes.iter().any(|it| {
        it.protocol == Protocol::Redis
            && it.address == master
            && matches!(it.fault, Some(ProbeFault::Unreachable(_)))
    });
    is_blocked.then(|| {
        let title = format!(
            "The Sentinel at {} points to {master}, which cannot be reached",
            sentinel.address
        );
        Check::MasterUnreachable
            .found(title, "A client that uses this Sentinel cannot access sessions and does not fail over to another node.")
            .step("Allow this machine to reach that Redis port, or remove the Sentinel from REDIS_SENTINELS.")
    })
}

fn two_clusters(probes: &[Probe]) -> Option<Finding> {
    let mut clusters = probes
        .iter()
        .filter_map(|it| Some((&it.address, it.checkup.as_ref()?.checkup.cluster_id?.0)));
    let (first, cluster) = clusters.next()?;
    let (second, other) = clusters.find(|(_, it)| *it != cluster)?;
    let title = format!("{first} belongs to cluster {cluster}, but {second} to cluster {other}");
    let effect = "A session that is revoked in one cluster stays active in the other.";
    let step = "Keep one cluster. Stop the other cluster's nodes, move their data directories aside, and rejoin them.";
    Some(Check::ClustersDiffer.found(title, effect).step(step))
}

fn is_silent_loopback(probe: &Probe) -> bool {
    matches!(probe.fault, Some(ProbeFault::Unreachable(_)))
        && probe.address.rsplit("://").next().is_some_and(is_loopback)
}

pub(super) fn application(application: &ApplicationEnvironment, probes: &[Probe]) -> Vec<Finding> {
    let mut found = settings(application);
    found.extend(addresses(probes, true));
    found.extend(probes.iter().filter_map(|it| dead_end(it, probes)));
    found.extend(two_clusters(probes));
    let best = best_response(probes);
    let Some(timed) = best.and_then(|it| it.checkup.as_ref()) else {
        found.extend(no_sentinels(application));
        let asked = probes.iter().filter(|it| it.protocol == Protocol::Http);
        found.push(not_checked(match asked.map(|it| it.fault.is_some()).min() {
            None => "Set CURFEW_URL and CURFEW_API_KEY.",
            Some(true) => "Fix the problems above, and run this command again.",
            Some(false) => "Set CURFEW_API_KEY. If it is set, the nodes run an earlier release: upgrade them.",
        }));
        return found;
    };
    if let Some(key) = &timed.checkup.key {
        found.extend(rights(key, application.has_one_key(), timed.checkup.now.0));
        found.extend(jwts(key, application));
    }
    // The cluster time of a node that is not fresh may be outdated.
    if best.is_some_and(|it| it.fault.is_none()) {
        found.push(clock(timed));
    }
    found.extend(failover(application, probes, &timed.checkup.nodes));
    found.extend(timed.checkup.findings.iter().cloned());
    found
}

pub(super) fn node(asked: &Probe, probes: &[Probe], is_ca_given: bool) -> Vec<Finding> {
    if let Some(timed) = &asked.checkup {
        let mut found = addresses(probes, is_ca_given);
        found.extend(timed.checkup.findings.iter().cloned());
        return found;
    }
    let found = match &asked.fault {
        None => not_checked("Run `curfew cluster status`. This node runs an earlier release."),
        Some(ProbeFault::Unreachable(why) | ProbeFault::NotReady(why)) => Check::NoAddressWorks
            .found(
                format!("No node responds at {}: {why}", asked.address),
                "Nothing was checked.",
            )
            .step("On a node's machine: start the node, or specify its configuration file with --config.")
            .step("On an application's machine: set the application's environment variables, or use --env-file."),
        Some(ProbeFault::KeyRefused(why)) => Check::KeyRefused
            .found(
                format!("The node at {} rejects the API key: {why}", asked.address),
                "Nothing was checked.",
            )
            .step("Check CURFEW_API_KEY and the API key file."),
        Some(_) => address(asked, true),
    };
    vec![found]
}

/// Prefers a node that is ready, because it knows more than one that is partitioned.
pub(super) fn best_response(probes: &[Probe]) -> Option<&Probe> {
    let responses = probes.iter().filter(|probe| probe.checkup.is_some());
    responses.min_by_key(|probe| probe.fault.is_some())
}

/// Lists the checks on a node's machine that were not run for lack of an API key or a scope.
pub(super) fn checks_not_run(
    timed: &TimedCheckup,
    probes: &[Probe],
    has_issuer: bool,
) -> Option<Finding> {
    let key = timed.checkup.key.as_ref();
    let is_limited = key.is_some() && !timed.has_scope(ApiScope::AdminRead);
    let has_redis = probes.iter().any(|probe| probe.protocol == Protocol::Redis);
    // A stale node omits production readiness from its response to a request without a key.
    let when_fresh = [Check::Healthy, Check::BackupMade, Check::BackupMissing].map(Check::name);
    let mut findings = timed.checkup.findings.iter();
    let may_be_stale = !findings.any(|finding| when_fresh.contains(&finding.name.as_str()));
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
            has_redis && !timed.has_scope(ApiScope::SessionsRead),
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
            .found(title, "The cluster may have problems that this report doesn't show.")
            .step("Run `curfew doctor --key-file FILE` with the root API key or a key that has the admin:read and sessions:read scopes. After `curfew secret save --out FOLDER`, the root API key is in FOLDER/root.key.")
    })
}

/// Removes `production_ready` unless every check has run and passed. A node bases that finding on
/// only some of the checks.
pub(super) fn withdraw_readiness(found: &mut Vec<Finding>) {
    if found.iter().any(|finding| finding.level != Level::Ok) {
        found.retain(|finding| finding.name != Check::ProductionReady.name());
    }
}

/// `reason` explains why no API key was available.
pub(super) fn key_missing(asked: &Probe, why: &str) -> Finding {
    let title = format!(
        "The node at {} requires an API key, but none was sent",
        asked.address
    );
    Check::KeyRefused
        .found(title, "Nothing was checked.")
        .step("Run `curfew doctor --key-file FILE` with the root API key or a key that has the admin:read scope.")
        .step(format!("Without that flag, {why}."))
}

fn not_checked(remedy: &str) -> Finding {
    let title = "No node returned its findings";
    let effect =
        "The API key's permissions, the clock, failover, and the cluster were not checked.";
    Check::NotChecked.found(title, effect).step(remedy)
}

/// Returns a finding per address, plus a failure for each protocol with no working address.
fn addresses(probes: &[Probe], is_ca_given: bool) -> Vec<Finding> {
    let mut found = Vec::new();
    for protocol in [Protocol::Http, Protocol::Redis, Protocol::Sentinel] {
        let tried = probes.iter().filter(|it| it.protocol == protocol);
        let each: Vec<_> = tried.map(|it| address(it, is_ca_given)).collect();
        let all_fail =
            !each.is_empty() && each.iter().all(|it| it.name == Check::AddressFails.name());
        found.extend(each);
        found.extend(all_fail.then(|| {
            let title = format!("No node is usable over {}", name(protocol));
            let mut tried = probes.iter().filter(|it| it.protocol == protocol);
            let remedy = if tried.all(is_silent_loopback) {
                "These are loopback addresses. If the nodes run on another machine, start them with `--advertise ADDRESS --tls`, and use the addresses from `curfew applications show NAME`."
            } else {
                "Fix one of the addresses above."
            };
            Check::NoAddressWorks
                .found(
                    title,
                    "An application on this machine cannot access sessions over this protocol.",
                )
                .step(remedy)
        }));
    }
    found
}

fn name(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Http => "HTTP",
        Protocol::Redis => "Redis",
        Protocol::Sentinel => "Sentinel",
    }
}

fn address(probe: &Probe, is_ca_given: bool) -> Finding {
    const FAILS_OVER: &str = "An application on this machine must use another node.";
    let at = format!("{} at {}", name(probe.protocol), probe.address);
    let (plain, secure) = match probe.protocol {
        Protocol::Http => ("http://", "https://"),
        Protocol::Redis | Protocol::Sentinel => ("redis://", "rediss://"),
    };
    let Some(fault) = &probe.fault else {
        return Check::AddressWorks.found(format!("{at} responds"), "");
    };
    match fault {
        ProbeFault::Unreachable(why) => Check::AddressFails
            .found(format!("{at} cannot be reached: {why}"), FAILS_OVER)
            .step("Check that the node is running, that it listens on this address, and that no firewall blocks the connection."),
        ProbeFault::NotReady(why) => Check::AddressFails
            .found(format!("{at} is not ready: {why}"), FAILS_OVER)
            .step("Resolve the cluster findings. If there are none, run `curfew doctor` on that node's machine."),
        ProbeFault::NeedsTls => Check::SchemeWrong
            .found(format!("{at} requires TLS, but the address does not use it"), CANNOT_USE)
            .step(format!("Change the address to start with {secure}.")),
        ProbeFault::Tls(TlsFault::PlainHttp) => Check::SchemeWrong
            .found(format!("{at} does not use TLS"), CANNOT_USE)
            .step(format!("Change the address to start with {plain}, or configure a certificate on the node.")),
        ProbeFault::Tls(TlsFault::UnknownCa | TlsFault::NoSystemCa) if !is_ca_given => Check::NotChecked
            .found(format!("{at} has a certificate from an unknown CA"), "This address was not checked.")
            .step("Set CURFEW_CA_FILE to the certificate of that CA."),
        ProbeFault::Tls(fault) => certificate(&at, fault),
        ProbeFault::NotCurfew => Check::NotCurfew
            .found(format!("{at} does not respond like the expected Curfew listener"), CANNOT_USE)
            .step("Check the host and port. Another program may be listening there, such as your previous Redis server."),
        ProbeFault::AdminListener => Check::NotCurfew
            .found(format!("{at} is the `admin` listener, not `api`"), CANNOT_USE)
            .step("Use the `api` listener's port in CURFEW_URL. `curfew applications show NAME` prints it."),
        ProbeFault::OtherMasters(names) => Check::SettingWrong
            .found(format!("{at} does not list the configured master name"), "Clients such as redis-py cannot find a node.")
            .step(format!("Set REDIS_SENTINEL_NAME to one of: {}.", names.join(", "))),
        ProbeFault::KeyRefused(why) => key_refused(&at, why),
        ProbeFault::KeyUnfit(why) => Check::KeyUnfit
            .found(format!("{at} does not allow reading sessions: {why}"), CANNOT_USE)
            .step(ADD_APPLICATION),
    }
}

fn key_refused(at: &str, why: &str) -> Finding {
    // Replace the node's advice about a lost root API key, which doesn't apply here.
    let why = if why.contains("reset-root") {
        format!("it is unknown, revoked, or the placeholder {KEY_PLACEHOLDER}")
    } else {
        why.to_owned()
    };
    Check::KeyRefused
        .found(format!("{at} rejects the API key: {why}"), CANNOT_USE)
        .step("Check CURFEW_API_KEY and the password in REDIS_URL. `curfew api-keys list` shows the valid keys.")
        .step("For a new key, run `curfew api-keys create NAME --application APPLICATION --scope sessions:read --scope sessions:write --scope sessions:revoke --scope revocations:read`.")
}

fn certificate(at: &str, fault: &TlsFault) -> Finding {
    let (check, what, remedy) = match fault {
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
        .found(format!("The certificate of {at} {what}"), CANNOT_USE)
        .step(remedy)
}

fn rights(key: &KeyFacts, is_for_redis: bool, now: Timestamp) -> Vec<Finding> {
    let (name, mut found) = (&key.name, Vec::new());
    let is_admin = |scope: &String| scope.starts_with("admin:");
    let lacks = format!("The API key {name} lacks {}", key.lacks.join(", "));
    let lacks_sessions = key.lacks.iter().any(|scope| scope.starts_with("sessions:"));
    if key.scopes.iter().all(is_admin) || is_for_redis && lacks_sessions {
        let finding = Check::KeyUnfit.found(
            lacks,
            "The application cannot manage its sessions with this key.",
        );
        found.push(finding.step(ADD_APPLICATION));
    } else if !key.lacks.is_empty() {
        let finding = Check::KeyLacksScope.found(lacks, "Calls that require a missing scope fail.");
        found.push(finding.step(format!(
            "A service that only verifies JWTs can keep using this key. {ADD_APPLICATION}"
        )));
    }
    if key.scopes.iter().any(is_admin) {
        let title = format!("The API key {name} has admin scopes");
        let finding = Check::KeyTooWide.found(
            title,
            "Anyone who obtains the application's settings gains these scopes too.",
        );
        found.push(finding.step(ADD_APPLICATION));
    }
    let expires_at = key.expires_at.map(|at| at.0);
    if let Some(at) = expires_at.filter(|at| at.ms_since(now) < KEY_EXPIRES_SOON_MS) {
        let title = format!("The API key {name} is valid only until {at}");
        let finding = Check::KeyExpires.found(
            title,
            "After that, the application cannot access its sessions.",
        );
        found.push(finding.step(
            "If the key was rotated, use its new secret. Otherwise, run `curfew api-keys create`.",
        ));
    }
    or_else_ok(
        found,
        Check::KeyWorks,
        format!("The API key {name} has the scopes that an application needs"),
    )
}

fn jwts(key: &KeyFacts, application: &ApplicationEnvironment) -> Vec<Finding> {
    const REFUSES: &str = "The application rejects every JWT.";
    let audiences = (
        application.audience.as_deref().or(Some(DEFAULT_AUDIENCE)),
        key.audience.as_deref(),
    );
    // During an issuer change, CURFEW_ISSUER lists both the old and the new issuer.
    let (listed, real) = (application.issuer.as_deref(), key.issuer.as_deref());
    let matching = listed.and_then(|list| {
        list.split(',')
            .map(str::trim)
            .find(|issuer| Some(*issuer) == real)
    });
    let issuers = (matching.or(listed), real);
    let compared = [
        (
            Check::AudienceWrong,
            "audience",
            "CURFEW_AUDIENCE",
            audiences,
        ),
        (Check::IssuerWrong, "issuer", "CURFEW_ISSUER", issuers),
    ];
    let (mut found, mut fitting) = (Vec::new(), Vec::new());
    for (check, claim, variable, values) in compared {
        match values {
            (Some(expected), Some(real)) if expected != real => {
                let title =
                    format!("JWTs have the {claim} {real}, but the application expects {expected}");
                let other_key = (check == Check::AudienceWrong).then(|| {
                    format!("The API key {} determines the audience. If it belongs to another application, use this application's key. Otherwise:", key.name)
                });
                let finding = check.found(title, REFUSES);
                let finding = other_key.into_iter().fold(finding, Finding::step);
                found.push(finding.step(format!("Set `{variable}={real}`.")));
            }
            (_, Some(real)) => fitting.push(format!("the {claim} {real}")),
            (_, None) => {}
        }
    }
    if fitting.is_empty() {
        return found;
    }
    or_else_ok(
        found,
        Check::JwtsFit,
        format!("JWTs have {}", fitting.join(" and ")),
    )
}

/// Reports clock skew, allowing for the node having read its clock at any point during the request.
fn clock(timed: &TimedCheckup) -> Finding {
    let cluster = timed.checkup.now.0;
    let (ms, side) = match timed.sent.ms_since(cluster) {
        0 => (cluster.ms_since(timed.received), "behind"),
        ms => (ms, "ahead of"),
    };
    if ms <= STEP_MS {
        return Check::ClockAgrees.found("This machine's clock agrees with the cluster", "");
    }
    let title = format!("This machine's clock is {} s {side} the cluster", ms / 1000);
    Check::ClockDiffers
        .found(
            title,
            "This machine may miscalculate when JWTs, cookies, and certificates expire.",
        )
        .step("Run NTP on this machine and on every node.")
}

fn failover(
    application: &ApplicationEnvironment,
    probes: &[Probe],
    nodes: &[NodeListeners],
) -> Vec<Finding> {
    if nodes.len() < 2 {
        return Vec::new();
    }
    let by = |protocol| {
        probes
            .iter()
            .filter(move |it| it.protocol == protocol)
            .collect::<Vec<_>>()
    };
    let urls = nodes_missing("CURFEW_URL", &by(Protocol::Http), nodes, |it| Some(&it.api));
    let sentinels = nodes_missing("REDIS_SENTINELS", &by(Protocol::Sentinel), nodes, |it| {
        it.sentinel.as_ref()
    });
    let found = [urls, sentinels, no_sentinels(application)];
    let title = "The settings include every node".to_owned();
    or_else_ok(
        found.into_iter().flatten().collect(),
        Check::FailoverConfigured,
        title,
    )
}

fn no_sentinels(application: &ApplicationEnvironment) -> Option<Finding> {
    application
        .redis
        .as_ref()
        .filter(|it| it.sentinels.is_empty())?;
    let effect = "If that node fails, the application cannot access its sessions.";
    let finding = Check::NoSentinels.found(
        "The application has a single Redis URL and no Sentinels",
        effect,
    );
    Some(finding.step("Set REDIS_SENTINELS to the Sentinels of all nodes, unless this address belongs to a load balancer."))
}

/// Reports nodes that are missing from an address list, which may use different hostnames from the
/// cluster.
fn nodes_missing(
    variable: &str,
    listed: &[&Probe],
    nodes: &[NodeListeners],
    advertised: fn(&NodeListeners) -> Option<&String>,
) -> Option<Finding> {
    let leads_to = |probe: &Probe, node: &NodeListeners| {
        let answered_as = probe.checkup.as_ref().map(|it| it.checkup.node_id);
        // A healthy Sentinel reports its own node as the master.
        let named = probe.master.as_ref().map(ToString::to_string);
        match answered_as {
            Some(id) => id == node.node_id,
            None => {
                probe.address.rsplit('/').next() == advertised(node).map(String::as_str)
                    || named.is_some() && named == node.redis
            }
        }
    };
    let unlisted = nodes
        .iter()
        .filter(|node| !listed.iter().any(|it| leads_to(it, node)));
    let missing: Vec<_> = unlisted
        .filter_map(advertised)
        .map(String::as_str)
        .collect();
    // A failing address could belong to any node.
    let unknown = listed
        .iter()
        .filter(|it| it.fault.is_some() && !nodes.iter().any(|node| leads_to(it, node)));
    (!listed.is_empty() && missing.len() > unknown.count()).then(|| {
        let title = match listed {
            [_] => format!("{variable} has only one address"),
            _ => format!("{variable} does not include every node"),
        };
        let effect = "If the listed nodes fail, the application cannot access its sessions, even if the cluster is still available.";
        let remedy = format!("Add {}, unless a load balancer routes to them.", missing.join(", "));
        Check::NodesMissing.found(title, effect).step(remedy)
    })
}

fn or_else_ok(mut found: Vec<Finding>, check: Check, title: String) -> Vec<Finding> {
    debug_assert_eq!(check.level(), Level::Ok);
    if found.is_empty() {
        found.push(check.found(title, ""));
    }
    found
}
