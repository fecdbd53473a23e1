use super::super::import::address::Endpoint;
use super::environment::{ApplicationEnvironment, Variables};
use super::probe::{ProbeError, ProbeResult, ProbeTarget, Protocol, TimedCheckup};
use super::{check_application, diagnose, issuer, redact_secrets};
use curfew_http::types::{ApiKeyDetails, Check, Checkup, Finding, Level, NodeListeners};
use curfew_model::domain::{ClusterId, Timestamp};
use curfew_model::serde_string::AsText;
use curfew_verifier::TlsFault;

const NOW: u64 = 1_767_261_600_000;
const SETTINGS: &str = "CURFEW_URL=https://n1:7400,https://n2:7400\nCURFEW_API_KEY=cfk_hush-hush\nCURFEW_AUDIENCE=shop\n";
const REDIS: &str = "REDIS_URL=rediss://:cfk_hush-hush@n1:6379\n";
const SENTINEL: &str = "REDIS_SENTINELS=n1\nREDIS_SENTINEL_NAME=curfew\n";

fn parse_settings(text: &str) -> ApplicationEnvironment {
    ApplicationEnvironment::read(&Variables::from_file(text)).unwrap()
}

fn strings(items: &[&str]) -> Vec<String> {
    items.iter().map(|item| (*item).to_owned()).collect()
}

/// Builds a successful probe of a node in a two-node cluster.
fn healthy_probe(id: u64) -> ProbeResult {
    let node = |id| NodeListeners {
        node_id: id,
        api: format!("n{id}:7400"),
        redis: Some(format!("n{id}:6379")),
        sentinel: Some(format!("n{id}:26379")),
        tls: None,
        is_on_same_machine: false,
    };
    let key = ApiKeyDetails {
        name: "shop".to_owned(),
        scopes: strings(&["sessions:read"]),
        lacks: Vec::new(),
        expires_at: None,
        audience: Some("shop".to_owned()),
        issuer: Some("https://n1:7400".to_owned()),
    };
    let checkup = Checkup {
        node_id: id,
        cluster_id: Some(AsText(ClusterId(7))),
        now: AsText(Timestamp(NOW)),
        findings: Vec::new(),
        nodes: vec![node(1), node(2)],
        key: Some(key),
    };
    let sent_at = Timestamp(NOW - 9_000);
    let received_at = Timestamp(NOW + 9_000);
    ProbeResult {
        checkup: Some(TimedCheckup {
            checkup,
            sent_at,
            received_at,
        }),
        ..ProbeResult::new(Protocol::Http, format!("https://n{id}:7400"))
    }
}

fn failed_probe(address: &str, error: ProbeError) -> ProbeResult {
    ProbeResult {
        error: Some(error),
        ..ProbeResult::new(Protocol::Http, address.to_owned())
    }
}

fn unreachable_probe(address: &str) -> ProbeResult {
    failed_probe(address, ProbeError::Unreachable(String::new()))
}

/// Returns the names of the warnings and failures, asserting that each has a remedy.
fn problem_names(findings: Vec<Finding>) -> Vec<String> {
    let problems = findings
        .into_iter()
        .filter(|finding| finding.level != Level::Ok);
    problems
        .inspect(|finding| assert!(!finding.remedy.is_empty(), "{finding:?}"))
        .map(|finding| finding.name)
        .collect()
}

fn problems_for_probes(extra_settings: &str, probes: &[ProbeResult]) -> Vec<String> {
    problem_names(diagnose::application_findings(
        &parse_settings(&format!("{SETTINGS}{extra_settings}")),
        probes,
    ))
}

fn problems_for_checkup(
    extra_settings: &str,
    modify: impl FnOnce(&mut TimedCheckup),
) -> Vec<String> {
    let mut first = healthy_probe(1);
    modify(first.checkup.as_mut().unwrap());
    problems_for_probes(extra_settings, &[first, healthy_probe(2)])
}

#[test]
fn valid_settings_produce_only_ok_findings() {
    let findings = diagnose::application_findings(
        &parse_settings(SETTINGS),
        &[healthy_probe(1), healthy_probe(2)],
    );
    let names: Vec<_> = findings
        .iter()
        .map(|finding| finding.name.as_str())
        .collect();
    let expected = [
        "address_works",
        "address_works",
        "key_works",
        "jwts_fit",
        "clock_agrees",
        "failover_configured",
    ];
    assert_eq!(names, expected);
}

#[test]
fn each_probe_error_maps_to_a_finding() {
    let empty = String::new;
    for (error, name) in [
        (ProbeError::Unreachable(empty()), "address_fails"),
        (ProbeError::NotReady(empty()), "address_fails"),
        (ProbeError::NeedsTls, "scheme_wrong"),
        (ProbeError::Tls(TlsFault::PlainHttp), "scheme_wrong"),
        (
            ProbeError::Tls(TlsFault::UnknownCa),
            "certificate_untrusted",
        ),
        (
            ProbeError::Tls(TlsFault::CaAsServer),
            "certificate_untrusted",
        ),
        (
            ProbeError::Tls(TlsFault::OtherName {
                asked: empty(),
                names: Vec::new(),
            }),
            "certificate_name_wrong",
        ),
        (
            ProbeError::Tls(TlsFault::Expired { at: empty() }),
            "certificate_expired",
        ),
        (
            ProbeError::Tls(TlsFault::NotYetValid { from: empty() }),
            "certificate_not_yet_valid",
        ),
        (ProbeError::NotCurfew, "not_curfew"),
        (ProbeError::AdminListener, "not_curfew"),
        (ProbeError::MasterNameMismatch(Vec::new()), "setting_wrong"),
        (ProbeError::KeyRejected(empty()), "key_refused"),
        (ProbeError::MissingScope(empty()), "key_unfit"),
    ] {
        assert_eq!(
            problems_for_probes(
                "",
                &[healthy_probe(1), failed_probe("https://n2:7400", error)]
            ),
            [name]
        );
    }
}

#[test]
fn fails_when_no_address_is_reachable() {
    let findings = problems_for_probes(
        "",
        &[
            unreachable_probe("https://n1:7400"),
            unreachable_probe("https://n2:7400"),
        ],
    );
    assert_eq!(
        findings,
        [
            "address_fails",
            "address_fails",
            "no_address_works",
            "not_checked"
        ]
    );
    assert_eq!(
        problem_names(diagnose::node_findings(
            &unreachable_probe("http://n1:7401"),
            &[],
            false
        )),
        ["no_address_works"]
    );
}

#[test]
fn unknown_ca_only_warns_without_ca_file() {
    let probes = [failed_probe(
        "https://n2:7400",
        ProbeError::Tls(TlsFault::UnknownCa),
    )];
    assert_eq!(
        problem_names(diagnose::node_findings(&healthy_probe(1), &probes, false)),
        ["not_checked"]
    );
    assert_eq!(
        problem_names(diagnose::node_findings(&healthy_probe(1), &probes, true)),
        ["certificate_untrusted"]
    );
}

#[test]
fn lists_checks_skipped_for_missing_key_or_scope() {
    let redis = [ProbeResult::new(Protocol::Redis, "n1:6379".to_owned())];
    let skipped = |scopes: &[&str], probes: &[ProbeResult]| {
        let mut response = healthy_probe(1).checkup.unwrap();
        response.checkup.key.as_mut().unwrap().scopes = strings(scopes);
        response.checkup.key.take_if(|_| scopes.is_empty());
        let finding = diagnose::skipped_checks(&response, probes, false)?;
        Some(finding.title.split_once(": ").unwrap().1.to_owned())
    };
    assert_eq!(
        skipped(&[], &redis).unwrap(),
        "stored sessions, the issuer URL, production readiness, Redis commands"
    );
    assert_eq!(
        skipped(&["sessions:read"], &redis).unwrap(),
        "production readiness, other applications, webhooks"
    );
    assert_eq!(skipped(&["admin:read"], &redis).unwrap(), "Redis commands");
    assert_eq!(skipped(&["admin:read"], &[]), None);
    assert_eq!(skipped(&["admin:read", "sessions:read"], &redis), None);
}

#[test]
fn production_readiness_requires_every_check_to_pass() {
    let ready = Check::ProductionReady.finding("", "");
    for (check, is_ready) in [
        (Check::Healthy, true),
        (Check::NotChecked, false),
        (Check::UsersNotSeen, false),
    ] {
        let mut findings = vec![ready.clone(), check.finding("", "")];
        diagnose::remove_unconfirmed_readiness(&mut findings);
        assert_eq!(findings.contains(&ready), is_ready, "{check:?}");
    }
}

#[test]
fn issuer_probe_skips_members_and_remote_loopback_addresses() {
    for (url, is_probed) in [
        ("https://old:7400", true),
        ("https://n1/auth", true),
        ("https://N2:7400/", false),
        ("http://127.0.0.1:7410", false),
        ("urn:example", false),
    ] {
        assert_eq!(
            issuer::issuer_to_probe(url, &healthy_probe(1)).is_some(),
            is_probed,
            "{url}"
        );
    }
}

#[test]
fn reports_api_key_scope_and_expiry_problems() {
    let problems = |extra_settings, change: fn(&mut ApiKeyDetails)| {
        problems_for_checkup(extra_settings, |response| {
            change(response.checkup.key.as_mut().unwrap())
        })
    };
    assert_eq!(
        problems("", |key| key.lacks = strings(&["sessions:write"])),
        ["key_lacks_scope"]
    );
    assert_eq!(
        problems(REDIS, |key| key.lacks = strings(&["sessions:write"])),
        ["key_unfit", "no_sentinels"]
    );
    assert_eq!(
        problems("", |key| key.scopes = strings(&["admin:read"])),
        ["key_unfit", "key_too_wide"]
    );
    assert_eq!(
        problems("", |key| key.expires_at = Some(AsText(Timestamp(NOW + 1)))),
        ["key_expires"]
    );
    assert!(problems("", |key| key.expires_at = Some(AsText(Timestamp(2 * NOW)))).is_empty());
}

#[test]
fn audience_and_issuer_must_match() {
    let problems = |extra_settings| problems_for_checkup(extra_settings, |_| {});
    assert_eq!(problems("CURFEW_AUDIENCE=blog"), ["audience_wrong"]);
    assert_eq!(problems("CURFEW_AUDIENCE="), ["audience_wrong"]);
    assert_eq!(
        problems_for_checkup(&format!("{REDIS}CURFEW_AUDIENCE="), |_| {}),
        ["audience_wrong", "no_sentinels"]
    );
    assert_eq!(problems("CURFEW_ISSUER=https://n2:7400"), ["issuer_wrong"]);
    assert!(problems("CURFEW_ISSUER=https://n1:7400").is_empty());
}

#[test]
fn clock_may_differ_by_five_seconds() {
    for (local_time, is_skewed) in [
        (NOW + 5_000, false),
        (NOW + 5_001, true),
        (NOW - 5_000, false),
        (NOW - 5_001, true),
    ] {
        let findings = problems_for_checkup("", |response| {
            response.sent_at = Timestamp(local_time);
            response.received_at = Timestamp(local_time);
        });
        assert_eq!(
            findings,
            strings(if is_skewed { &["clock_differs"] } else { &[] })
        );
    }
}

#[test]
fn address_lists_must_include_every_node() {
    assert_eq!(
        problems_for_probes("", &[healthy_probe(1)]),
        ["nodes_missing"]
    );
    assert_eq!(
        problems_for_probes("", &[healthy_probe(1), healthy_probe(1)]),
        ["nodes_missing"]
    );
    assert_eq!(
        problems_for_probes("", &[healthy_probe(1), unreachable_probe("https://alias")]),
        ["address_fails"]
    );
    let sentinel = ProbeResult::new(Protocol::Sentinel, "n1:26379".to_owned());
    let findings = problems_for_probes(SENTINEL, &[healthy_probe(1), healthy_probe(2), sentinel]);
    assert_eq!(findings, ["nodes_missing"]);
}

#[test]
fn parses_env_file_with_comments_quotes_and_exports() {
    let application = parse_settings(
        "# CURFEW_URL=http://old\r\nexport\tCURFEW_URL=\"http://a:1, http://b:2/\" # both\r\n  CURFEW_API_KEY = 'cfk_a#b'\r\n\
         -----BEGIN CERTIFICATE-----\r\nAA==\r\nCURFEW_AUDIENCE=old\r\nCURFEW_AUDIENCE=a#b # c\r\nCURFEW_ISSUER= # none\r\n",
    );
    let urls: Vec<_> = application
        .urls
        .iter()
        .map(|server| server.url.as_str())
        .collect();
    assert_eq!(urls, ["http://a:1", "http://b:2"]);
    assert_eq!(application.secrets(), ["cfk_a#b"]);
    assert_eq!(
        (application.audience.as_deref(), application.issuer),
        (Some("a#b"), None)
    );
}

#[test]
fn redis_password_is_sent_over_http_only_if_it_is_an_api_key() {
    for (password, is_sent) in [("cfk_hush", true), ("of-another-redis", false)] {
        let targets = parse_settings(&format!(
            "CURFEW_URL=http://a\nREDIS_URL=redis://:{password}@b"
        ))
        .probe_targets();
        assert!(matches!(&targets[0], ProbeTarget::Http(_, key) if key.is_some() == is_sent));
    }
}

#[test]
fn setting_errors_do_not_leak_api_key() {
    for invalid in [
        "CURFEW_URL=",
        "CURFEW_URL=,",
        "CURFEW_URL=n1:7400",
        "CURFEW_URL=https://me:hush@n1",
        "CURFEW_API_KEY=",
        "CURFEW_API_KEY=cfk_hush hush",
        "CURFEW_AUDIENCE=cfk_hush",
        "CURFEW_CA_FILE=/no/such/file",
        "REDIS_URL=redis://cfk_hush",
        "REDIS_URL=redis://cfk_hush@n1",
        "REDIS_URL=http://:cfk_hush@n1",
        "REDIS_SENTINELS=redis://:hush@n1",
    ] {
        let variables = Variables::from_file(&format!("{SETTINGS}{invalid}"));
        assert!(
            ApplicationEnvironment::read(&variables).is_err(),
            "{invalid}"
        );
        let findings = check_application(&variables, &[]);
        let (name, _) = invalid.split_once('=').unwrap();
        assert!(
            findings[0].title.contains(name) && !format!("{findings:?}").contains("hush"),
            "{findings:?}"
        );
        assert_eq!(problem_names(findings), ["setting_wrong"]);
    }
}

#[test]
fn api_key_echoed_by_server_is_redacted() {
    let finding = Check::KeyRefused
        .finding("not cfk_hush-hush", "cfk_hush-hush")
        .step("cfk_hush-hush");
    let findings = redact_secrets(vec![finding], &parse_settings(SETTINGS).secrets());
    assert!(!format!("{findings:?}").contains("hush"), "{findings:?}");
}

#[test]
fn http_only_and_redis_only_settings_are_valid() {
    for settings in [SETTINGS, REDIS] {
        assert!(
            parse_settings(settings).setting_errors().is_empty(),
            "{settings}"
        );
    }
    let findings =
        diagnose::application_findings(&parse_settings(&format!("{REDIS}{SENTINEL}")), &[]);
    assert_eq!(problem_names(findings), ["setting_doubtful", "not_checked"]);
}

#[test]
fn reports_sentinel_with_unreachable_master() {
    let sentinel = ProbeResult {
        master: Endpoint::parse("n1:6379", 0),
        ..ProbeResult::new(Protocol::Sentinel, "n1:26379".to_owned())
    };
    let blocked = ProbeResult {
        protocol: Protocol::Redis,
        ..unreachable_probe("n1:6379")
    };
    let reachable = ProbeResult::new(Protocol::Redis, "n2:6379".to_owned());
    assert_eq!(
        problems_for_probes(
            SENTINEL,
            &[
                healthy_probe(1),
                healthy_probe(2),
                sentinel,
                blocked,
                reachable
            ]
        ),
        ["address_fails", "master_unreachable", "nodes_missing"]
    );
}

#[test]
fn lost_quorum_precedes_the_addresses_that_it_breaks() {
    let mut survivor = healthy_probe(1);
    survivor.error = Some(ProbeError::NotReady(String::new()));
    let finding = Check::NoMajority
        .finding("title", "effect")
        .step("Restart.");
    survivor
        .checkup
        .as_mut()
        .unwrap()
        .checkup
        .findings
        .push(finding);
    assert_eq!(problems_for_probes("", &[survivor])[0], "no_majority");
}

#[test]
fn clock_is_not_compared_with_a_stale_node() {
    let mut stale = healthy_probe(1);
    stale.error = Some(ProbeError::NotReady(String::new()));
    stale.checkup.as_mut().unwrap().checkup.now = AsText(Timestamp(NOW - 60_000));
    assert_eq!(
        problems_for_probes("", &[stale, unreachable_probe("https://n2:7400")]),
        ["address_fails", "address_fails", "no_address_works"]
    );
}

#[test]
fn suggests_fixes_for_loopback_address_and_missing_ca_file() {
    let report = |probe: ProbeResult| {
        format!(
            "{:?}",
            diagnose::application_findings(&parse_settings(SETTINGS), &[probe])
        )
    };
    assert!(report(unreachable_probe("https://127.0.0.1:7400")).contains("--advertise"));
    assert!(!report(unreachable_probe("https://n1:7400")).contains("--advertise"));
    let without_ca = Variables::from_file(&format!("{SETTINGS}CURFEW_CA_FILE=/no/such/file"));
    assert!(check_application(&without_ca, &[])[0].remedy[0].contains("curfew ca show --pem"));
}

#[test]
fn fails_when_addresses_belong_to_different_clusters() {
    let mut other = healthy_probe(2);
    other.checkup.as_mut().unwrap().checkup.cluster_id = Some(AsText(ClusterId(8)));
    let findings =
        diagnose::application_findings(&parse_settings(SETTINGS), &[healthy_probe(1), other]);
    assert_eq!(problem_names(findings), ["clusters_differ"]);
}

#[test]
fn key_file_must_agree_with_the_key_variable() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let read = |key| {
        std::fs::write(&file, key).unwrap();
        let settings = format!("{SETTINGS}CURFEW_KEY_FILE={}", file.path().display());
        ApplicationEnvironment::read(&Variables::from_file(&settings)).err()
    };
    assert_eq!(read("cfk_hush-hush\n"), None);
    assert_eq!(
        read("cfk_other").as_deref(),
        Some("CURFEW_API_KEY and CURFEW_KEY_FILE hold different API keys; unset one of them")
    );
}
