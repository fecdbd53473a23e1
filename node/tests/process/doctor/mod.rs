//! Tests `curfew doctor` and `curfew health` against a node with TLS on its API and Redis
//! listeners.

mod production;

use crate::node::{ApiClient, CommandExt as _, curfew};
use crate::tls::{TestAuthority, new_ca};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_platform::clock::Clock;
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;
use std::process::Output;
use std::time::Duration;
use test_support::{ServeProcess, free_address, wait_until};

struct Stage {
    node: ServeProcess,
    home: TestAuthority,
    redis: SocketAddr,
    sentinel: SocketAddr,
    /// The API key of the application `shop`.
    key: String,
}

const OF_A_TRIAL: [&str; 5] = [
    "few_voters",
    "backup_missing",
    "service_missing",
    "memory_short",
    "root_key_in_data",
];

/// The exit code and the names of all warnings and failures, except [`SINGLE_NODE_FINDINGS`].
type Found = (i32, Vec<String>);

impl Stage {
    fn new() -> Self {
        Self::with(&[])
    }

    fn with(settings: &[(&str, &str)]) -> Self {
        let (home, redis, sentinel) = (TestAuthority::new(), free_address(), free_address());
        let mut command = curfew();
        command
            .envs(settings.iter().copied())
            .env("CURFEW__REDIS__LISTEN", redis.to_string())
            .env("CURFEW__SENTINEL__LISTEN", sentinel.to_string())
            .env("CURFEW__REDIS__CERTIFICATE_FILE", home.path("server.pem"))
            .env("CURFEW__REDIS__PRIVATE_KEY_FILE", home.path("server.key"));
        let (node, key) = (home.start(command), String::new());
        let mut stage = Self {
            node,
            home,
            redis,
            sentinel,
            key,
        };
        stage.key = stage.post("applications", &json!({"name": "shop"}));
        stage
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
    fn output(&self, more: &str, flags: &[&str]) -> Output {
        let Self {
            redis,
            sentinel,
            key,
            ..
        } = self;
        let (api, file) = (self.node.api, self.home.path("shop.env"));
        let lines = format!(
            "export CURFEW_URL=\"https://{api}\"\nCURFEW_API_KEY='{key}'\nCURFEW_AUDIENCE=shop\nCURFEW_CA_FILE=ca.pem\n\
             REDIS_URL=rediss://:{key}@{redis}\nREDIS_SENTINELS={sentinel}\nREDIS_SENTINEL_NAME=curfew\n{more}\n"
        );
        fs::write(&file, lines.replace('\n', "\r\n")).expect("written");
        let mut command = curfew();
        command
            .args(["doctor", "--env-file", "shop.env"])
            .args(flags);
        let output = command.current_dir(self.home.path("")).run();
        assert!(!format!("{output:?}").contains("cfk_"), "{output:?}");
        output
    }

    fn doctor(&self, more: &str) -> Found {
        found(&self.output(more, &["--json"]))
    }

    fn beside(&self, args: &[&str]) -> Output {
        let mut command = curfew();
        command
            .env("CURFEW__ADMIN__LISTEN", self.node.admin.to_string())
            .env("CURFEW__NODE__DATA_DIR", self.home.path("data"))
            .env("CURFEW_CA_FILE", self.home.path("ca.pem"));
        command.args(args).run()
    }
}

fn found(output: &Output) -> Found {
    let report: Value =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let findings = report["findings"].as_array().expect("findings").iter();
    let names = findings
        .filter(|it| it["level"] != "ok")
        .filter_map(|it| it["name"].as_str());
    let names = names.filter(|name| !OF_A_TRIAL.contains(name));
    (
        output.status.code().expect("a code"),
        names.map(str::to_owned).collect(),
    )
}

fn expect(code: i32, names: &str) -> Found {
    (code, names.split_whitespace().map(str::to_owned).collect())
}

#[test]
fn doctor_names_each_mistake_of_an_application() {
    let stage = Stage::new().with_login();
    let Stage {
        redis,
        sentinel,
        key,
        ..
    } = &stage;
    let (api, admin) = (stage.node.api, stage.node.admin);
    fs::write(stage.home.path("other.pem"), new_ca().1).expect("written");
    let reader = stage.post(
        "api-keys",
        &json!({"name": "reader", "scopes": ["revocations:read"]}),
    );
    let scopes = ["admin:read", "revocations:read"];
    let wide = stage.post(
        "api-keys",
        &json!({"name": "wide", "scopes": scopes, "expires_in_seconds": 3_600}),
    );
    let (closed, by_name) = (free_address(), format!("localhost:{}", api.port()));
    for (more, code, names) in [
        (String::new(), 0, ""),
        (
            "CURFEW_CA_FILE=other.pem".to_owned(),
            1,
            "certificate_untrusted certificate_untrusted certificate_untrusted not_checked",
        ),
        (
            format!("CURFEW_URL=https://{api},https://{by_name}"),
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
            format!("CURFEW_URL=https://{api},https://{closed}"),
            0,
            "address_fails",
        ),
        (
            format!("REDIS_SENTINELS={closed}"),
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
            format!("REDIS_URL=rediss://:{reader}@{redis}"),
            1,
            "setting_wrong key_unfit",
        ),
        (
            format!("CURFEW_API_KEY={reader}\nREDIS_URL=\nREDIS_SENTINELS="),
            0,
            "key_lacks_scope",
        ),
        (
            format!("CURFEW_API_KEY={wide}\nREDIS_URL=\nREDIS_SENTINELS="),
            0,
            "key_lacks_scope key_too_wide key_expires",
        ),
        (format!("CURFEW_URL=http://{admin}"), 1, "not_curfew"),
        ("CURFEW_API_KEY=".to_owned(), 1, "setting_wrong"),
        ("CURFEW_AUDIENCE=".to_owned(), 1, "audience_wrong"),
        ("CURFEW_ISSUER=".to_owned(), 0, ""),
        (
            "CURFEW_ISSUER=https://other,http://127.0.0.1:7400".to_owned(),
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
        assert_eq!(stage.doctor(&more), expect(code, names), "{more}");
    }
    assert_eq!(stage.doctor(""), expect(0, ""));
    let said = String::from_utf8(stage.output("CURFEW_AUDIENCE=blog", &[]).stdout).expect("text");
    for line in [
        format!("ok       Redis at {redis} responds\n"),
        "failure  JWTs have the audience shop, but the application expects blog [audience_wrong]\n"
            .to_owned(),
        "         - Set `CURFEW_AUDIENCE=shop`.\n".to_owned(),
    ] {
        assert!(said.contains(&line), "{said}");
    }
    let output = stage.output("CURFEW_API_KEY=YOUR_API_KEY", &[]);
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(
        said.contains("the placeholder YOUR_API_KEY") && !said.contains("reset-root"),
        "{said}"
    );
}

#[test]
fn marks_of_a_windows_file_are_noticed() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("shop.env");
    fs::write(&file, "\u{feff}CURFEW_URL=no-address\n").expect("written");
    let output = curfew()
        .args(["doctor", "--json", "--env-file"])
        .arg(&file)
        .run();
    assert_eq!(found(&output), expect(1, "setting_doubtful setting_wrong"));
    let output = curfew()
        .arg("doctor")
        .env("CURFEW_URL", "no-address\r")
        .run();
    let said = String::from_utf8(output.stdout).expect("text");
    assert!(
        said.contains("CURFEW_URL ends with a carriage return"),
        "{said}"
    );
}

#[test]
fn application_sees_only_its_own_sessions() {
    let stage = Stage::new();
    stage.post("applications", &json!({"name": "blog"}));
    let store = |application: &str| {
        let session = json!({"key": STANDARD.encode(format!("sess:{application}")), "value": STANDARD.encode("{}")});
        stage.post(
            "sessions/import",
            &json!({"application": application, "sessions": [session]}),
        );
    };
    store("blog");
    let output = stage.output("", &["--json"]);
    assert_eq!(found(&output), expect(0, "logins_missing"));
    assert!(!format!("{output:?}").contains("blog"), "{output:?}");
    store("shop");
    let of_each = "users_not_seen values_will_end";
    assert_eq!(stage.doctor(""), expect(0, of_each));
    let of_operator = found(&stage.beside(&["doctor", "--json"]));
    assert_eq!(of_operator, expect(0, &format!("{of_each} {of_each}")));

    let saved = stage.home.path("saved").display().to_string();
    assert!(
        stage
            .beside(&["secret", "save", "--out", &saved])
            .status
            .success()
    );
    assert_eq!(
        found(&stage.beside(&["doctor", "--json"])),
        expect(0, "not_checked")
    );
    let with_key = [
        "doctor",
        "--json",
        "--key-file",
        &format!("{saved}/root.key"),
    ];
    assert_eq!(found(&stage.beside(&with_key)), of_operator);
}

#[test]
fn application_is_warned_of_an_unreachable_issuer() {
    let issuer = format!("https://{}", free_address());
    let stage = Stage::with(&[("CURFEW__CLUSTER__ISSUER", &issuer)]).with_login();
    assert_eq!(stage.doctor(""), expect(0, "address_fails"));
}

#[test]
fn node_with_expired_certificate_is_not_ready() {
    let stage = Stage::new();
    let status = || found(&stage.beside(&["cluster", "status", "--json"]));
    assert_eq!(status(), expect(0, ""));
    stage.home.issue("127.0.0.1", 2020);
    wait_until("both listeners show the expired certificate", || {
        let said = stage.beside(&["cluster", "status"]).stdout;
        String::from_utf8_lossy(&said).contains("for api and redis expired")
    });
    assert_eq!(status(), expect(1, "certificate_expired"));
    let health = stage.beside(&["health"]);
    let said = String::from_utf8_lossy(&health.stderr);
    assert_eq!(health.status.code(), Some(1), "{said}");
    assert!(
        said.contains("not ready: certificate\n")
            && said.contains("api certificate expired at 2020-01-01"),
        "{said}"
    );
    assert_eq!(
        stage.doctor(""),
        expect(1, &("certificate_expired ".repeat(3) + "not_checked"))
    );
    assert_eq!(
        found(&stage.beside(&["doctor", "--json"])),
        expect(1, &"certificate_expired ".repeat(4))
    );

    stage.home.issue("127.0.0.1", 2100);
    wait_until("the node is ready again", || {
        stage.beside(&["health"]).status.success()
    });
}

#[test]
fn findings_end_with_a_better_certificate() {
    let stage = Stage::new();
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis(Clock::system().wall_ms());
    let day = Duration::from_hours(24);
    for (from, until, expected) in [
        (
            now + day,
            now + 90 * day,
            expect(1, "certificate_not_yet_valid"),
        ),
        (now - 90 * day, now + day, expect(0, "certificate_expires")),
        (now - day, now + 90 * day, expect(0, "")),
    ] {
        let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");
        (params.not_before, params.not_after) = (from, until);
        stage.home.issue_with(&params);
        wait_until(&format!("the status has {expected:?}"), || {
            found(&stage.beside(&["cluster", "status", "--json"])) == expected
        });
    }
}

#[test]
fn sentinel_that_names_a_closed_port_is_found() {
    let closed = free_address();
    let stage = Stage::with(&[("CURFEW__REDIS__ADVERTISE", &closed.to_string())]);
    assert!(
        stage
            .doctor("")
            .1
            .contains(&"master_unreachable".to_owned())
    );
    assert_eq!(Stage::new().with_login().doctor(""), expect(0, ""));
}

#[test]
fn certificates_of_the_cluster_ca_need_no_flag() {
    let folder = tempfile::tempdir().expect("a folder");
    let (data_dir, mut command) = (folder.path().join("data"), curfew());
    command
        .env("CURFEW__NODE__TLS", "true")
        .env("CURFEW__REDIS__LISTEN", free_address().to_string())
        .env("CURFEW__SENTINEL__LISTEN", free_address().to_string());
    let node = ServeProcess::start(&mut command, &data_dir);
    let beside = |args: &[&str]| {
        let mut command = curfew();
        command
            .env("CURFEW__ADMIN__LISTEN", node.admin.to_string())
            .env("CURFEW__NODE__DATA_DIR", &data_dir);
        command.args(args).run()
    };
    wait_until("the node has its certificate", || {
        beside(&["health"]).status.success()
    });
    let output = beside(&["doctor", "--json"]);
    assert_eq!(found(&output), expect(0, ""), "{output:?}");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(
        said.matches("address_works").count() == 3 && said.contains("HTTP at https://"),
        "{said}"
    );
    let status = beside(&["cluster", "status"]).stdout;
    assert!(String::from_utf8_lossy(&status).contains("certificate until"));
}
