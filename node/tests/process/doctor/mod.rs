//! Tests `curfew doctor` and `curfew health` against a node with TLS on its API and Redis
//! listeners.

mod production_readiness;

use crate::node::{ApiClient, CommandExt as _, curfew};
use crate::tls::{TestPki, new_ca};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_platform::clock::Clock;
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;
use std::process::Output;
use std::time::Duration;
use test_support::{ServeProcess, free_address, wait_until};

struct Fixture {
    node: ServeProcess,
    pki: TestPki,
    redis: SocketAddr,
    sentinel: SocketAddr,
    /// The API key of the application `shop`.
    key: String,
}

const SINGLE_NODE_FINDINGS: [&str; 4] = [
    "few_voters",
    "backup_missing",
    "service_missing",
    "root_key_in_data",
];

/// The exit code and the names of all warnings and failures, except [`SINGLE_NODE_FINDINGS`].
type Diagnosis = (i32, Vec<String>);

impl Fixture {
    fn new() -> Self {
        Self::with_settings(&[])
    }

    fn with_settings(settings: &[(&str, &str)]) -> Self {
        let pki = TestPki::new();
        let redis = free_address();
        let sentinel = free_address();
        let mut command = curfew();
        command
            .envs(settings.iter().copied())
            .env("CURFEW__REDIS__LISTEN", redis.to_string())
            .env("CURFEW__SENTINEL__LISTEN", sentinel.to_string())
            .env("CURFEW__REDIS__CERTIFICATE_FILE", pki.path("server.pem"))
            .env("CURFEW__REDIS__PRIVATE_KEY_FILE", pki.path("server.key"));
        let node = pki.start_node(command);
        let key = String::new();
        let mut fixture = Self {
            node,
            pki,
            redis,
            sentinel,
            key,
        };
        fixture.key = fixture.post("applications", &json!({"name": "shop"}));
        fixture
    }

    /// Posts to the admin API and returns the API key in the response, if any.
    fn post(&self, path: &str, body: &Value) -> String {
        let response = ApiClient::admin(&self.node).post(&format!("/admin/v1/{path}"), body);
        assert!(response.status < 300, "{response:?}");
        response.body["key"].as_str().unwrap_or_default().to_owned()
    }

    /// Stores a login for `shop`, without which `doctor` warns that the application has no sessions.
    fn with_login(self) -> Self {
        let value = r#"{"cookie":{"originalMaxAge":1,"path":"/"},"passport":{"user":7}}"#;
        let session = json!({"key": STANDARD.encode("sess:ada"), "value": STANDARD.encode(value)});
        self.post(
            "sessions/import",
            &json!({"application": "shop", "sessions": [session]}),
        );
        self
    }

    /// Runs `curfew doctor` on a CRLF env file that contains `shop`'s settings followed by
    /// `overrides`.
    fn run_doctor(&self, overrides: &str, flags: &[&str]) -> Output {
        let Self {
            redis,
            sentinel,
            key,
            ..
        } = self;
        let api = self.node.api;
        let file = self.pki.path("shop.env");
        let lines = format!(
            "export CURFEW_URL=\"https://{api}\"\nCURFEW_API_KEY='{key}'\nCURFEW_AUDIENCE=shop\nCURFEW_CA_FILE=ca.pem\n\
             REDIS_URL=rediss://:{key}@{redis}\nREDIS_SENTINELS={sentinel}\nREDIS_SENTINEL_NAME=curfew\n{overrides}\n"
        );
        fs::write(&file, lines.replace('\n', "\r\n")).expect("write file");
        let mut command = curfew();
        command
            .args(["doctor", "--env-file", "shop.env"])
            .args(flags);
        let output = command.current_dir(self.pki.path("")).run();
        assert!(!format!("{output:?}").contains("cfk_"), "{output:?}");
        output
    }

    fn diagnose(&self, overrides: &str) -> Diagnosis {
        parse_diagnosis(&self.run_doctor(overrides, &["--json"]))
    }

    fn run_on_node_host(&self, args: &[&str]) -> Output {
        let mut command = curfew();
        command
            .env("CURFEW__ADMIN__LISTEN", self.node.admin.to_string())
            .env("CURFEW__NODE__DATA_DIR", self.pki.path("data"))
            .env("CURFEW_CA_FILE", self.pki.path("ca.pem"));
        command.args(args).run()
    }
}

fn parse_diagnosis(output: &Output) -> Diagnosis {
    let report: Value =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let findings = report["findings"].as_array().expect("findings").iter();
    let names = findings
        .filter(|finding| finding["level"] != "ok")
        .filter_map(|finding| finding["name"].as_str());
    let names = names.filter(|name| !SINGLE_NODE_FINDINGS.contains(name));
    (
        output.status.code().expect("a code"),
        names.map(str::to_owned).collect(),
    )
}

fn diagnosis(code: i32, names: &str) -> Diagnosis {
    (code, names.split_whitespace().map(str::to_owned).collect())
}

#[test]
fn doctor_detects_application_misconfigurations() {
    let fixture = Fixture::new().with_login();
    let Fixture {
        redis,
        sentinel,
        key,
        ..
    } = &fixture;
    let api = fixture.node.api;
    let admin = fixture.node.admin;
    fs::write(fixture.pki.path("other.pem"), new_ca().1).expect("write file");
    let reader_key = fixture.post(
        "api-keys",
        &json!({"name": "reader", "scopes": ["revocations:read"]}),
    );
    let scopes = ["admin:read", "revocations:read"];
    let overprivileged_key = fixture.post(
        "api-keys",
        &json!({"name": "wide", "scopes": scopes, "expires_in_seconds": 3_600}),
    );
    let closed_port = free_address();
    let localhost_address = format!("localhost:{}", api.port());
    for (overrides, code, names) in [
        (String::new(), 0, ""),
        (
            "CURFEW_CA_FILE=other.pem".to_owned(),
            1,
            "certificate_untrusted certificate_untrusted certificate_untrusted not_checked",
        ),
        (
            format!("CURFEW_URL=https://{api},https://{localhost_address}"),
            1,
            "certificate_name_wrong",
        ),
        (
            format!("CURFEW_URL=https://{api},http://{api},https://{admin}"),
            1,
            "scheme_wrong scheme_wrong",
        ),
        (
            format!("REDIS_URL=redis://:{key}@{redis}"),
            1,
            "scheme_wrong scheme_wrong",
        ),
        (
            format!("CURFEW_URL=https://{api},https://{closed_port}"),
            0,
            "address_fails",
        ),
        (
            format!("REDIS_SENTINELS={closed_port}"),
            1,
            "address_fails no_address_works",
        ),
        (format!("REDIS_SENTINELS={redis}"), 1, "not_curfew"),
        (
            format!("REDIS_URL=rediss://:{key}@{sentinel}"),
            1,
            "not_curfew",
        ),
        (format!("REDIS_URL=rediss://:{key}@{api}"), 1, "not_curfew"),
        (
            "CURFEW_API_KEY=cfk_unknown".to_owned(),
            1,
            "setting_wrong key_refused not_checked",
        ),
        (
            format!("REDIS_URL=rediss://:cfk_unknown@{redis}"),
            1,
            "setting_wrong key_refused",
        ),
        (format!("REDIS_URL=rediss://{redis}"), 1, "key_refused"),
        (
            format!("REDIS_URL=rediss://:{reader_key}@{redis}"),
            1,
            "setting_wrong key_unfit",
        ),
        (
            format!("CURFEW_API_KEY={reader_key}\nREDIS_URL=\nREDIS_SENTINELS="),
            0,
            "key_lacks_scope",
        ),
        (
            format!("CURFEW_API_KEY={overprivileged_key}\nREDIS_URL=\nREDIS_SENTINELS="),
            0,
            "key_lacks_scope key_too_wide key_expires",
        ),
        (format!("CURFEW_URL=http://{admin}"), 1, "not_curfew"),
        ("CURFEW_API_KEY=".to_owned(), 1, "setting_wrong"),
        ("CURFEW_AUDIENCE=".to_owned(), 1, "audience_wrong"),
        ("CURFEW_ISSUER=".to_owned(), 0, ""),
        (
            format!("CURFEW_ISSUER=https://other,http://{}", fixture.node.api),
            0,
            "",
        ),
        ("REDIS_SENTINEL_NAME=".to_owned(), 1, "setting_wrong"),
        (
            "REDIS_SENTINEL_NAME=unlisted".to_owned(),
            1,
            "setting_wrong",
        ),
        (
            "CURFEW_AUDIENCE=blog\nCURFEW_ISSUER=https://other".to_owned(),
            1,
            "audience_wrong issuer_wrong",
        ),
    ] {
        assert_eq!(
            fixture.diagnose(&overrides),
            diagnosis(code, names),
            "{overrides}"
        );
    }
    assert_eq!(fixture.diagnose(""), diagnosis(0, ""));
    let stdout = String::from_utf8(fixture.run_doctor("CURFEW_AUDIENCE=blog", &[]).stdout)
        .expect("valid UTF-8");
    for line in [
        format!("ok       Redis at {redis} responds\n"),
        "failure  JWTs have the audience shop, but the application expects blog [audience_wrong]\n"
            .to_owned(),
        "         - Set `CURFEW_AUDIENCE=shop`.\n".to_owned(),
    ] {
        assert!(stdout.contains(&line), "{stdout}");
    }
    let output = fixture.run_doctor("CURFEW_API_KEY=YOUR_API_KEY", &[]);
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(
        stdout.contains("the placeholder YOUR_API_KEY") && !stdout.contains("reset-root"),
        "{stdout}"
    );
}

#[test]
fn doctor_detects_bom_and_carriage_return() {
    let dir = tempfile::tempdir().expect("create temp directory");
    let file = dir.path().join("shop.env");
    fs::write(&file, "\u{feff}CURFEW_URL=no-address\n").expect("write file");
    let output = curfew()
        .args(["doctor", "--json", "--env-file"])
        .arg(&file)
        .run();
    assert_eq!(
        parse_diagnosis(&output),
        diagnosis(1, "setting_doubtful setting_wrong")
    );
    let output = curfew()
        .arg("doctor")
        .env("CURFEW_URL", "no-address\r")
        .run();
    let stdout = String::from_utf8(output.stdout).expect("valid UTF-8");
    assert!(
        stdout.contains("CURFEW_URL ends with a carriage return"),
        "{stdout}"
    );
}

#[test]
fn application_sees_only_its_own_sessions() {
    let fixture = Fixture::new();
    fixture.post("applications", &json!({"name": "blog"}));
    let store = |application: &str| {
        let session = json!({"key": STANDARD.encode(format!("sess:{application}")), "value": STANDARD.encode(r#"{"cookie":{}}"#)});
        fixture.post(
            "sessions/import",
            &json!({"application": application, "sessions": [session]}),
        );
    };
    store("blog");
    let output = fixture.run_doctor("", &["--json"]);
    assert_eq!(parse_diagnosis(&output), diagnosis(0, "logins_missing"));
    assert!(!format!("{output:?}").contains("blog"), "{output:?}");
    store("shop");
    let per_app_findings = "users_not_seen";
    assert_eq!(fixture.diagnose(""), diagnosis(0, per_app_findings));
    let operator_diagnosis = parse_diagnosis(&fixture.run_on_node_host(&["doctor", "--json"]));
    assert_eq!(
        operator_diagnosis,
        diagnosis(0, &format!("{per_app_findings} {per_app_findings}"))
    );

    let save_dir = fixture.pki.path("saved").display().to_string();
    assert!(
        fixture
            .run_on_node_host(&["secret", "save", "--out", &save_dir])
            .status
            .success()
    );
    assert_eq!(
        parse_diagnosis(&fixture.run_on_node_host(&["doctor", "--json"])),
        diagnosis(0, "not_checked")
    );
    let with_key = [
        "doctor",
        "--json",
        "--key-file",
        &format!("{save_dir}/root.key"),
    ];
    assert_eq!(
        parse_diagnosis(&fixture.run_on_node_host(&with_key)),
        operator_diagnosis
    );
}

#[test]
fn application_is_warned_of_an_unreachable_issuer() {
    let issuer = format!("https://{}", free_address());
    let fixture = Fixture::with_settings(&[("CURFEW__CLUSTER__ISSUER", &issuer)]).with_login();
    assert_eq!(fixture.diagnose(""), diagnosis(0, "address_fails"));
}

#[test]
fn node_with_expired_certificate_is_not_ready() {
    let fixture = Fixture::new();
    let status = || parse_diagnosis(&fixture.run_on_node_host(&["cluster", "status", "--json"]));
    assert_eq!(status(), diagnosis(0, ""));
    fixture.pki.issue("127.0.0.1", 2020);
    wait_until("both listeners show the expired certificate", || {
        let stdout = fixture.run_on_node_host(&["cluster", "status"]).stdout;
        String::from_utf8_lossy(&stdout).contains("for api and redis expired")
    });
    assert_eq!(status(), diagnosis(1, "certificate_expired"));
    let health = fixture.run_on_node_host(&["health"]);
    let stderr = String::from_utf8_lossy(&health.stderr);
    assert_eq!(health.status.code(), Some(1), "{stderr}");
    assert!(
        stderr.contains("not ready: certificate\n")
            && stderr.contains("api certificate expired at 2020-01-01"),
        "{stderr}"
    );
    assert_eq!(
        fixture.diagnose(""),
        diagnosis(1, &("certificate_expired ".repeat(3) + "not_checked"))
    );
    assert_eq!(
        parse_diagnosis(&fixture.run_on_node_host(&["doctor", "--json"])),
        diagnosis(1, &"certificate_expired ".repeat(4))
    );

    fixture.pki.issue("127.0.0.1", 2100);
    wait_until("the node is ready again", || {
        fixture.run_on_node_host(&["health"]).status.success()
    });
}

#[test]
fn certificate_findings_track_validity_period() {
    let fixture = Fixture::new();
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis(Clock::system().wall_ms());
    let day = Duration::from_hours(24);
    for (from, until, expected) in [
        (
            now + day,
            now + 90 * day,
            diagnosis(1, "certificate_not_yet_valid"),
        ),
        (
            now - 90 * day,
            now + day,
            diagnosis(0, "certificate_expires"),
        ),
        (now - day, now + 90 * day, diagnosis(0, "")),
    ] {
        let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");
        params.not_before = from;
        params.not_after = until;
        fixture.pki.issue_from_params(&params);
        wait_until(&format!("the status has {expected:?}"), || {
            parse_diagnosis(&fixture.run_on_node_host(&["cluster", "status", "--json"])) == expected
        });
    }
}

#[test]
fn doctor_detects_sentinel_advertising_closed_port() {
    let closed_port = free_address();
    let fixture = Fixture::with_settings(&[("CURFEW__REDIS__ADVERTISE", &closed_port.to_string())]);
    assert!(
        fixture
            .diagnose("")
            .1
            .contains(&"master_unreachable".to_owned())
    );
    assert_eq!(Fixture::new().with_login().diagnose(""), diagnosis(0, ""));
}

#[test]
fn doctor_trusts_cluster_ca_automatically() {
    let dir = tempfile::tempdir().expect("create temp directory");
    let data_dir = dir.path().join("data");
    let mut command = curfew();
    command
        .env("CURFEW__NODE__TLS", "true")
        .env("CURFEW__REDIS__LISTEN", free_address().to_string())
        .env("CURFEW__SENTINEL__LISTEN", free_address().to_string());
    let node = ServeProcess::start(&mut command, &data_dir);
    let run_on_node_host = |args: &[&str]| {
        let mut command = curfew();
        command
            .env("CURFEW__ADMIN__LISTEN", node.admin.to_string())
            .env("CURFEW__NODE__DATA_DIR", &data_dir);
        command.args(args).run()
    };
    wait_until("the node has its certificate", || {
        run_on_node_host(&["health"]).status.success()
    });
    let output = run_on_node_host(&["doctor", "--json"]);
    assert_eq!(parse_diagnosis(&output), diagnosis(0, ""), "{output:?}");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(
        stdout.matches("address_works").count() == 3 && stdout.contains("HTTP at https://"),
        "{stdout}"
    );
    let status = run_on_node_host(&["cluster", "status"]).stdout;
    assert!(String::from_utf8_lossy(&status).contains("certificate until"));
}
