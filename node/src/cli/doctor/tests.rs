use super::super::import::address::Endpoint;
use super::environment::{ApplicationEnvironment, Variables};
use super::probe::{Probe, ProbeFault, ProbeTarget, Protocol, TimedCheckup};
use super::{diagnose, issuer, of_application, without_secrets};
use curfew_http::types::{Check, Checkup, Finding, KeyFacts, Level, NodeListeners};
use curfew_model::as_text::AsText;
use curfew_model::domain::{ClusterId, Timestamp};
use curfew_verifier::TlsFault;

const NOW: u64 = 1_767_261_600_000;
const SETTINGS: &str = "CURFEW_URL=https://n1:7400,https://n2:7400\nCURFEW_API_KEY=cfk_hush-hush\nCURFEW_AUDIENCE=shop\n";
const REDIS: &str = "REDIS_URL=rediss://:cfk_hush-hush@n1:6379\n";
const SENTINEL: &str = "REDIS_SENTINELS=n1\nREDIS_SENTINEL_NAME=curfew\n";

fn read(text: &str) -> ApplicationEnvironment {
    ApplicationEnvironment::read(&Variables::from_file(text)).unwrap()
}

fn texts(all: &[&str]) -> Vec<String> {
    all.iter().map(|it| (*it).to_owned()).collect()
}

/// Builds a successful probe of a node in a two-node cluster.
fn answer(id: u64) -> Probe {
    let node = |id| NodeListeners {
        node_id: id,
        api: format!("n{id}:7400"),
        redis: Some(format!("n{id}:6379")),
        sentinel: Some(format!("n{id}:26379")),
        tls: None,
        is_on_same_machine: false,
    };
    let key = KeyFacts {
        name: "shop".to_owned(),
        scopes: texts(&["sessions:read"]),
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
    let (sent, received) = (Timestamp(NOW - 9_000), Timestamp(NOW + 9_000));
    Probe {
        checkup: Some(TimedCheckup {
            checkup,
            sent,
            received,
        }),
        ..Probe::new(Protocol::Http, format!("https://n{id}:7400"))
    }
}

fn failed(address: &str, fault: ProbeFault) -> Probe {
    Probe {
        fault: Some(fault),
        ..Probe::new(Protocol::Http, address.to_owned())
    }
}

fn silent(address: &str) -> Probe {
    failed(address, ProbeFault::Unreachable(String::new()))
}

/// Returns the names of the warnings and failures, asserting that each has a remedy.
fn troubles(found: Vec<Finding>) -> Vec<String> {
    let troubles = found.into_iter().filter(|it| it.level != Level::Ok);
    troubles
        .inspect(|it| assert!(!it.remedy.is_empty(), "{it:?}"))
        .map(|it| it.name)
        .collect()
}

fn troubles_with(more: &str, probes: &[Probe]) -> Vec<String> {
    troubles(diagnose::application(
        &read(&format!("{SETTINGS}{more}")),
        probes,
    ))
}

fn troubles_after(more: &str, change: impl FnOnce(&mut TimedCheckup)) -> Vec<String> {
    let mut first = answer(1);
    change(first.checkup.as_mut().unwrap());
    troubles_with(more, &[first, answer(2)])
}

#[test]
fn good_settings_get_only_ok_lines() {
    let found = diagnose::application(&read(SETTINGS), &[answer(1), answer(2)]);
    let names: Vec<_> = found.iter().map(|it| it.name.as_str()).collect();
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
fn each_fault_has_its_finding() {
    let text = String::new;
    for (fault, name) in [
        (ProbeFault::Unreachable(text()), "address_fails"),
        (ProbeFault::NotReady(text()), "address_fails"),
        (ProbeFault::NeedsTls, "scheme_wrong"),
        (ProbeFault::Tls(TlsFault::PlainHttp), "scheme_wrong"),
        (
            ProbeFault::Tls(TlsFault::UnknownCa),
            "certificate_untrusted",
        ),
        (
            ProbeFault::Tls(TlsFault::CaAsServer),
            "certificate_untrusted",
        ),
        (
            ProbeFault::Tls(TlsFault::OtherName {
                asked: text(),
                names: Vec::new(),
            }),
            "certificate_name_wrong",
        ),
        (
            ProbeFault::Tls(TlsFault::Expired { at: text() }),
            "certificate_expired",
        ),
        (
            ProbeFault::Tls(TlsFault::NotYetValid { from: text() }),
            "certificate_not_yet_valid",
        ),
        (ProbeFault::NotCurfew, "not_curfew"),
        (ProbeFault::AdminListener, "not_curfew"),
        (ProbeFault::OtherMasters(Vec::new()), "setting_wrong"),
        (ProbeFault::KeyRefused(text()), "key_refused"),
        (ProbeFault::KeyUnfit(text()), "key_unfit"),
    ] {
        assert_eq!(
            troubles_with("", &[answer(1), failed("https://n2:7400", fault)]),
            [name]
        );
    }
}

#[test]
fn protocol_that_works_nowhere_is_a_failure() {
    let found = troubles_with("", &[silent("https://n1:7400"), silent("https://n2:7400")]);
    assert_eq!(
        found,
        [
            "address_fails",
            "address_fails",
            "no_address_works",
            "not_checked"
        ]
    );
    assert_eq!(
        troubles(diagnose::node(&silent("http://n1:7401"), &[], false)),
        ["no_address_works"]
    );
}

#[test]
fn node_without_the_ca_only_warns() {
    let unknown = [failed(
        "https://n2:7400",
        ProbeFault::Tls(TlsFault::UnknownCa),
    )];
    assert_eq!(
        troubles(diagnose::node(&answer(1), &unknown, false)),
        ["not_checked"]
    );
    assert_eq!(
        troubles(diagnose::node(&answer(1), &unknown, true)),
        ["certificate_untrusted"]
    );
}

#[test]
fn checks_that_lack_a_key_or_scope_are_listed() {
    let redis = [Probe::new(Protocol::Redis, "n1:6379".to_owned())];
    let skipped = |scopes: &[&str], probes: &[Probe]| {
        let mut timed = answer(1).checkup.unwrap();
        timed.checkup.key.as_mut().unwrap().scopes = texts(scopes);
        timed.checkup.key.take_if(|_| scopes.is_empty());
        let finding = diagnose::checks_not_run(&timed, probes, false)?;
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
    let ready = Check::ProductionReady.found("", "");
    for (check, is_ready) in [
        (Check::Healthy, true),
        (Check::NotChecked, false),
        (Check::UsersNotSeen, false),
    ] {
        let mut found = vec![ready.clone(), check.found("", "")];
        diagnose::withdraw_readiness(&mut found);
        assert_eq!(found.contains(&ready), is_ready, "{check:?}");
    }
}

#[test]
fn issuer_is_probed_unless_it_is_a_member_or_another_machines_loopback() {
    for (url, is_probed) in [
        ("https://old:7400", true),
        ("https://n1/auth", true),
        ("https://N2:7400/", false),
        ("http://127.0.0.1:7410", false),
        ("urn:example", false),
    ] {
        assert_eq!(
            issuer::to_probe(url, &answer(1)).is_some(),
            is_probed,
            "{url}"
        );
    }
}

#[test]
fn rights_of_the_key_are_checked() {
    let with = |more, change: fn(&mut KeyFacts)| {
        troubles_after(more, |it| change(it.checkup.key.as_mut().unwrap()))
    };
    assert_eq!(
        with("", |it| it.lacks = texts(&["sessions:write"])),
        ["key_lacks_scope"]
    );
    assert_eq!(
        with(REDIS, |it| it.lacks = texts(&["sessions:write"])),
        ["key_unfit", "no_sentinels"]
    );
    assert_eq!(
        with("", |it| it.scopes = texts(&["admin:read"])),
        ["key_unfit", "key_too_wide"]
    );
    assert_eq!(
        with("", |it| it.expires_at = Some(AsText(Timestamp(NOW + 1)))),
        ["key_expires"]
    );
    assert!(with("", |it| it.expires_at = Some(AsText(Timestamp(2 * NOW)))).is_empty());
}

#[test]
fn audience_and_issuer_must_match() {
    let with = |more| troubles_after(more, |_| {});
    assert_eq!(with("CURFEW_AUDIENCE=blog"), ["audience_wrong"]);
    assert_eq!(with("CURFEW_AUDIENCE="), ["audience_wrong"]);
    assert_eq!(
        troubles_after(&format!("{REDIS}CURFEW_AUDIENCE="), |_| {}),
        ["audience_wrong", "no_sentinels"]
    );
    assert_eq!(with("CURFEW_ISSUER=https://n2:7400"), ["issuer_wrong"]);
    assert!(with("CURFEW_ISSUER=https://n1:7400").is_empty());
}

#[test]
fn clock_may_differ_by_five_seconds() {
    for (here, is_wrong) in [
        (NOW + 5_000, false),
        (NOW + 5_001, true),
        (NOW - 5_000, false),
        (NOW - 5_001, true),
    ] {
        let found = troubles_after("", |it| {
            (it.sent, it.received) = (Timestamp(here), Timestamp(here))
        });
        assert_eq!(
            found,
            texts(if is_wrong { &["clock_differs"] } else { &[] })
        );
    }
}

#[test]
fn lists_must_name_every_node() {
    assert_eq!(troubles_with("", &[answer(1)]), ["nodes_missing"]);
    assert_eq!(
        troubles_with("", &[answer(1), answer(1)]),
        ["nodes_missing"]
    );
    assert_eq!(
        troubles_with("", &[answer(1), silent("https://alias")]),
        ["address_fails"]
    );
    let sentinel = Probe::new(Protocol::Sentinel, "n1:26379".to_owned());
    let found = troubles_with(SENTINEL, &[answer(1), answer(2), sentinel]);
    assert_eq!(found, ["nodes_missing"]);
}

#[test]
fn files_are_read_as_people_write_them() {
    let application = read(
        "# CURFEW_URL=http://old\r\nexport\tCURFEW_URL=\"http://a:1, http://b:2/\" # both\r\n  CURFEW_API_KEY = 'cfk_a#b'\r\n\
         -----BEGIN CERTIFICATE-----\r\nAA==\r\nCURFEW_AUDIENCE=old\r\nCURFEW_AUDIENCE=a#b # c\r\nCURFEW_ISSUER= # none\r\n",
    );
    let urls: Vec<_> = application.urls.iter().map(|it| it.url.as_str()).collect();
    assert_eq!(urls, ["http://a:1", "http://b:2"]);
    assert_eq!(application.secrets(), ["cfk_a#b"]);
    assert_eq!(
        (application.audience.as_deref(), application.issuer),
        (Some("a#b"), None)
    );
}

#[test]
fn only_api_keys_go_to_the_cluster() {
    for (password, is_sent) in [("cfk_hush", true), ("of-another-redis", false)] {
        let targets = read(&format!(
            "CURFEW_URL=http://a\nREDIS_URL=redis://:{password}@b"
        ))
        .targets();
        assert!(matches!(&targets[0], ProbeTarget::Http(_, key) if key.is_some() == is_sent));
    }
}

#[test]
fn wrong_settings_are_named_without_the_key() {
    for wrong in [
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
        let variables = Variables::from_file(&format!("{SETTINGS}{wrong}"));
        assert!(ApplicationEnvironment::read(&variables).is_err(), "{wrong}");
        let found = of_application(&variables);
        let (name, _) = wrong.split_once('=').unwrap();
        assert!(
            found[0].title.contains(name) && !format!("{found:?}").contains("hush"),
            "{found:?}"
        );
        assert_eq!(troubles(found), ["setting_wrong"]);
    }
}

#[test]
fn key_that_a_server_repeats_is_hidden() {
    let said = Check::KeyRefused
        .found("not cfk_hush-hush", "cfk_hush-hush")
        .step("cfk_hush-hush");
    let found = without_secrets(vec![said], &read(SETTINGS).secrets());
    assert!(!format!("{found:?}").contains("hush"), "{found:?}");
}

#[test]
fn one_protocol_needs_only_its_own_variables() {
    for settings in [SETTINGS, REDIS] {
        assert!(read(settings).mistakes().is_empty(), "{settings}");
    }
    let found = diagnose::application(&read(&format!("{REDIS}{SENTINEL}")), &[]);
    assert_eq!(troubles(found), ["setting_doubtful", "not_checked"]);
}

#[test]
fn sentinel_must_name_a_reachable_node() {
    let sentinel = Probe {
        master: Endpoint::in_url("n1:6379", 0),
        ..Probe::new(Protocol::Sentinel, "n1:26379".to_owned())
    };
    let blocked = Probe {
        protocol: Protocol::Redis,
        ..silent("n1:6379")
    };
    let open = Probe::new(Protocol::Redis, "n2:6379".to_owned());
    assert_eq!(
        troubles_with(SENTINEL, &[answer(1), answer(2), sentinel, blocked, open]),
        ["address_fails", "master_unreachable", "nodes_missing"]
    );
}

#[test]
fn clock_is_not_compared_with_a_stale_node() {
    let mut stale = answer(1);
    stale.fault = Some(ProbeFault::NotReady(String::new()));
    stale.checkup.as_mut().unwrap().checkup.now = AsText(Timestamp(NOW - 60_000));
    assert_eq!(
        troubles_with("", &[stale, silent("https://n2:7400")]),
        ["address_fails", "address_fails", "no_address_works"]
    );
}

#[test]
fn advice_fits_the_mistake() {
    let said = |probe: Probe| format!("{:?}", diagnose::application(&read(SETTINGS), &[probe]));
    assert!(said(silent("https://127.0.0.1:7400")).contains("--advertise"));
    assert!(!said(silent("https://n1:7400")).contains("--advertise"));
    let without_ca = Variables::from_file(&format!("{SETTINGS}CURFEW_CA_FILE=/no/such/file"));
    assert!(of_application(&without_ca)[0].remedy[0].contains("curfew ca show --pem"));
}

#[test]
fn addresses_of_two_clusters_are_a_failure() {
    let mut other = answer(2);
    other.checkup.as_mut().unwrap().checkup.cluster_id = Some(AsText(ClusterId(8)));
    let found = diagnose::application(&read(SETTINGS), &[answer(1), other]);
    assert_eq!(troubles(found), ["clusters_differ"]);
}
