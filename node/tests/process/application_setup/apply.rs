//! `curfew apply`.

use crate::node::{ApiClient, CommandExt as _, LocalNode, TestDir, curfew, path_str};
use std::fs;

const KEY: &str = "0123456789abcdef0123456789abcdef";
const FILE: &str = "[policy]\njwt_ttl_seconds = 120.0\nsessions_per_user_max = 'none'\n\
                    [applications.shop]\nkey = { file = 'shop.key' }\n";

#[test]
fn file_is_applied_once_and_mistakes_name_their_line() {
    let dir = TestDir::new();
    let node = LocalNode::start(&dir, "data", &[]);
    let path = dir.path("cluster.toml");
    fs::write(dir.path("shop.key"), format!("\u{feff}{KEY}\r\n\r\n")).expect("write the key");
    let apply = |text: &str, flags: &[&str], code| {
        fs::write(&path, format!("\u{feff}{}", text.replace('\n', "\r\n")))
            .expect("write the file");
        let output = node.run(&[&["apply", path_str(&path)], flags].concat(), code);
        assert!(!output.contains(KEY), "{output}");
        output
    };
    let reference = "{ file = 'shop.key' }";
    for (from, to, line) in [
        ("120.0", "0", 2),
        ("120.0", "'soon'", 2),
        ("sessions_per", "session_per", 3),
        ("applications", "aplications", 4),
        ("key = ", "kee = ", 5),
        ("shop.key", KEY, 5),
        (reference, KEY, 5),
        (reference, &format!("'{KEY}'"), 5),
        (reference, &format!("{{ env = '{KEY}' }}"), 5),
        ("}", "}\n[api_keys.'a.b']\nscopes = ['all']", 7),
        ("}", "}\n[api_keys.shop]\nscopes = ['sessions:read']", 4),
    ] {
        let output = apply(&FILE.replace(from, to), &["--wait", "1h"], 2);
        assert!(output.contains(&format!("line {line}: ")), "{output}");
    }
    assert!(apply(&FILE.replace('\n', "\r"), &[], 2).contains("CR line endings"));
    for flags in [&["--dry-run"][..], &[]] {
        let output = apply(FILE, flags, 0);
        assert!(
            output.contains("applications.shop: create") && output.contains("-> 120"),
            "{output}"
        );
    }
    ApiClient::new(node.node.api, KEY).create_session("ada");
    assert_eq!(
        apply(FILE, &[], 0),
        "policy: not declared, keeps max_staleness_ms: 10000 (the default is 2000)\nno changes are needed\n"
    );
    assert!(apply("", &[], 2).contains("the file is empty"));
    assert!(apply("owner = 'git'", &[], 0).contains("applications.shop: not declared"));
    apply("owner = 'git'\npolicy.jwt_ttl_seconds = 60", &[], 0);
    assert!(
        apply(FILE, &[], 1).contains("line 2: policy: jwt_ttl_seconds is set by the owner git")
    );
    node.run(&["api-keys", "revoke", "shop"], 0);
    let drift = "applications.shop: drift: key: this secret was revoked by hand";
    assert!(apply(FILE, &["--force"], 0).contains(drift));
    assert!(apply(FILE, &["--dry-run", "--exit-code"], 1).contains(drift));
}

#[test]
fn example_in_the_manual_creates_a_key_for_metrics() {
    let dir = TestDir::new();
    let node = LocalNode::start(&dir, "data", &[]).node;
    let page = include_str!("../../../../docs/run/apply.md");
    let example = page
        .split("```")
        .find_map(|block| block.strip_prefix("toml"));
    let path = dir.path("cluster.toml");
    fs::write(&path, example.expect("an example")).expect("write the file");
    fs::write(dir.path("shop.key"), KEY.repeat(2)).expect("write the key");
    curfew()
        .args(["apply", path_str(&path)])
        .target_node(&node)
        .env("CURFEW_ROOT_KEY", node.root_key())
        .env("METRICS_KEY", KEY)
        .run_checked(true);
    ApiClient::new(node.admin, KEY)
        .get("/metrics")
        .expect(200, "");
}

#[test]
fn example_in_the_manual_declares_a_provider_and_a_webhook() {
    let dir = TestDir::new();
    let node = LocalNode::start(&dir, "data", &[]);
    let page = include_str!("../../../../docs/run/apply.md");
    let examples = (page.split("```")).filter_map(|block| block.strip_prefix("toml"));
    let (path, reader) = (dir.path("cluster.toml"), dir.path("reader.key"));
    fs::write(&path, String::from_iter(examples)).expect("write the file");
    let create = ["api-keys", "create", "reader", "--scope", "admin:read"];
    node.run(&[&create[..], &["--out", path_str(&reader)]].concat(), 0);
    // With only admin:read, the node contacts neither of the example's hosts.
    let mut command = curfew();
    command
        .args(["apply", path_str(&path), "--dry-run"])
        .target_node(&node.node);
    let plan = command.env("CURFEW_KEY_FILE", &reader).run_checked(true);
    for line in [
        "providers.sso: create",
        "webhooks.crm: create",
        "webhooks.crm: headers",
    ] {
        assert!(plan.contains(line), "{plan}");
    }
}

#[test]
fn pull_request_sees_drift_without_secrets_and_an_export_has_none() {
    let dir = TestDir::new();
    let node = LocalNode::start(&dir, "data", &[]);
    let path = dir.path("cluster.toml");
    let check = |code| {
        node.run(
            &["apply", path_str(&path), "--dry-run", "--exit-code"],
            code,
        )
    };
    check(2);
    let fields = "fields = { user = ['uid'], plain = { patterns = ['\"cache\":*'] } }\n";
    fs::write(&path, format!("owner = 'git'\n{FILE}{fields}")).expect("write the file");
    assert!(check(1).contains("applications.shop.key: not compared"));
    fs::write(dir.path("shop.key"), KEY).expect("write the key");
    node.run(&["apply", path_str(&path)], 0);
    node.run(&["api-keys", "create", "a.b", "--scope", "admin:read"], 0);
    fs::remove_file(dir.path("shop.key")).expect("remove the key");
    check(0);

    let export = node.run(&["apply", "--export"], 0);
    assert!(
        export.contains("[api_keys.\"a.b\"]") && !export.contains(KEY),
        "{export}"
    );
    fs::write(&path, export).expect("write the file");
    assert_eq!(
        node.run(&["apply", path_str(&path)], 0),
        "no changes are needed\n"
    );
}

#[test]
fn commands_read_the_key_file_that_the_chart_names() {
    let dir = TestDir::new();
    let node = LocalNode::start(&dir, "data", &[]).node;
    let path = dir.path("root.key");
    for (key, is_accepted) in [(KEY.to_owned(), false), (node.root_key().to_string(), true)] {
        fs::write(&path, key).expect("write the key");
        let mut command = curfew();
        command.args(["apply", "--export"]).target_node(&node);
        command
            .env("CURFEW_KEY_FILE", &path)
            .run_checked(is_accepted);
    }
}

#[test]
fn key_file_must_agree_with_a_key_in_the_environment() {
    let dir = TestDir::new();
    let node = LocalNode::start(&dir, "data", &[]).node;
    let (path, root_key) = (dir.path("app.key"), node.root_key());
    for variable in ["CURFEW_API_KEY", "CURFEW_ROOT_KEY"] {
        let export = |flags: &[&str], succeeds| {
            let mut command = curfew();
            command.args(["apply", "--export"]).target_node(&node);
            command.args(flags).env("CURFEW_KEY_FILE", &path);
            command.env(variable, &root_key).run_checked(succeeds)
        };
        fs::write(&path, format!("{root_key}\n")).expect("write the key");
        export(&[], true);

        fs::write(&path, KEY).expect("write the key");
        let error = export(&[], false);
        assert!(error.contains(&format!("{variable} and CURFEW_KEY_FILE")));
        assert!(!error.contains(KEY) && !error.contains(&root_key));
        export(
            &["--key-file", path_str(&node.data_dir.join("root.key"))],
            true,
        );
    }
}
