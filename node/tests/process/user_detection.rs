//! Tests that the CLI reports stored sessions with no identifiable user and suggests a fix.

use crate::node::{ApiClient, CommandExt as _, curfew, serve};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use test_support::wait_until;

#[test]
fn suggested_user_field_makes_sessions_revocable() {
    let dir = tempfile::tempdir().expect("create temp directory");
    let node = serve(&dir.path().join("curfew-data"));
    let import = |item: Value| {
        let body = json!({"application": "shop", "sessions": [item]});
        ApiClient::admin(&node)
            .post("/admin/v1/sessions/import", &body)
            .expect(200, "");
    };
    let capture_output = |line: &str| {
        let output = curfew()
            .args(line.split(' '))
            .target_node(&node)
            .current_dir(dir.path())
            .run();
        assert!(output.status.success(), "{line}: {output:?}");
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("valid UTF-8"))
    };
    let run = |line: &str| {
        let [stdout, _] = capture_output(line);
        stdout
    };
    run("applications add shop --out shop.key");
    let session = json!({"key": STANDARD.encode("sess:5d0c7e21a9b34f68"), "value": STANDARD.encode(r#"{"userId":"ann"}"#), "ttl_ms": 3_600_000});
    import(session);

    let [_, stderr] = capture_output("session list --user ann");
    let revocation = curfew()
        .args(["session", "revoke", "--user", "bob"])
        .target_node(&node)
        .current_dir(dir.path())
        .run();
    let error = String::from_utf8_lossy(&revocation.stderr);
    assert!(!revocation.status.success() && error.contains("curfew applications fields shop"));
    for output in [run("cluster status"), stderr] {
        assert!(
            output.contains("shop: 1 session, 0 with a user")
                && output.contains("curfew applications fields shop"),
            "{output}"
        );
    }
    let output = run("applications fields shop");
    let mut words = output.split(|c: char| !c.is_alphanumeric());
    assert!(!words.any(|word| word == "ann"), "{output}");
    let suggestion = output
        .lines()
        .find_map(|line| line.trim().strip_prefix("curfew "));
    assert_eq!(suggestion, Some("applications fields shop --user userId"));
    run("applications fields shop --user userId");
    assert!(run("session revoke --user ann").starts_with("1 session revoked"));

    let account = json!({"key": STANDARD.encode("account:1"), "value": STANDARD.encode(r#"{"userId":"bob"}"#)});
    import(account);
    // The revoked session is still counted until the leader finalizes it.
    wait_until("only the account record is counted", || {
        run("cluster status").contains("shop: 1 session, 1 with a user")
    });
    let [stdout, stderr] = capture_output("applications fields shop --plain account:* --yes");
    assert!(
        stderr.contains("non-session keys: 1\nOf these, 1 have a user"),
        "{stderr}"
    );
    assert!(stdout.contains("1 non-session key"), "{stdout}");
}

#[test]
fn doctor_approves_only_user_ids_that_it_has_seen_work() {
    let dir = tempfile::tempdir().expect("create temp directory");
    let node = serve(&dir.path().join("curfew-data"));
    let admin = ApiClient::admin(&node);
    let run = |line: &str| {
        let mut command = curfew();
        command.args(line.split(' '));
        if !line.starts_with("doctor") {
            command.target_node(&node);
        } else if !line.contains("--env-file") {
            command.args(["--admin-url", &format!("http://{}", node.admin)]);
        }
        let output = command.current_dir(dir.path()).run();
        String::from_utf8([output.stdout, output.stderr].concat()).expect("valid UTF-8")
    };
    let log_in = |key: &str, user: &str| {
        let value = STANDARD.encode(json!({"userId": user}).to_string());
        let body = json!({"application": "shop", "sessions": [{"key": STANDARD.encode(key), "value": value, "ttl_ms": 3_600_000}]});
        admin
            .post("/admin/v1/sessions/import", &body)
            .expect(200, "");
    };
    for name in ["shop", "blog"] {
        let mut command = curfew();
        command.args(["applications", "add", name]);
        let output = command.target_node(&node).current_dir(dir.path()).run();
        let path = dir.path().join(format!("{name}.env"));
        std::fs::write(path, output.stdout).expect("write the settings");
    }
    run("api-keys create viewer --scope admin:read --out viewer.key");
    let [first, second] = ["aB", "Cd"].map(|text| text.repeat(32));
    log_in("sess:1", &first);
    log_in("sess:2", &second);
    assert!(!run("applications fields shop").contains("--user userId"));
    run("applications fields shop --user userId");
    wait_until("the sessions have users", || {
        let output = run("applications fields shop");
        output.contains(&first) && output.contains(&second)
    });

    for line in [
        "doctor",
        "session revoke --user ada",
        "doctor --env-file shop.env --user ada",
    ] {
        let output = run(line);
        assert!(output.contains(&first), "{line}: {output}");
    }
    for line in [
        "doctor --key-file viewer.key --user ada",
        "applications fields shop --key-file viewer.key",
    ] {
        let output = run(line);
        assert!(
            output.contains("look encrypted") && !output.contains(&first),
            "{output}"
        );
    }
    let output = run(&format!("doctor --env-file blog.env --user {second}"));
    assert!(
        output.contains("has no active session") && !output.contains(&first),
        "{output}"
    );

    assert!(!run("session revoke --user ada --application blog").contains(&first));

    log_in("sess:3", &first);
    let output = run(&format!("doctor --env-file shop.env --user {first}"));
    assert!(
        output.contains("can revoke in: shop") && !output.contains("look encrypted"),
        "{output}"
    );

    // The logins that the removed path found are no evidence for the remaining ones.
    run("applications fields shop --clear");
    run("session revoke --application shop --yes");
    log_in("sess:4", &first);
    wait_until("doctor sees no user", || {
        run("doctor").contains("cannot identify any users")
    });
}
