//! Tests a restore that keeps sessions, using a revocation export to exclude those revoked after
//! the backup.

use crate::node::{ApiClient, TestDir, curfew, path_str, run_curfew};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use test_support::{Process, ServeProcess, run_concurrently, wait_until};

/// Number of sessions to revoke individually.
const SINGLE_REVOCATIONS: usize = 900;
const USER_REVOCATIONS: usize = 50;

struct TestSession {
    id: String,
    token: String,
}

impl TestSession {
    fn start(client: &ApiClient, user: &str) -> Self {
        let response = client
            .post("/v1/sessions", &json!({ "user_id": user }))
            .expect(201, "");
        Self {
            id: response.json_string("/session/session_id"),
            token: response.json_string("/session_token"),
        }
    }
}

fn revoke(client: &ApiClient, selector: &Value, count: u64) {
    let body = client
        .post("/v1/sessions/revoke", selector)
        .expect(200, "")
        .body;
    assert_eq!(body["revoked"], count, "{selector}: {body}");
}

#[test]
fn restore_applies_revocations_made_after_backup() {
    let dir = TestDir::new();
    let old_dir = dir.path("old");
    let backup = dir.path("state.backup");
    let export = dir.path("ended.jsonl");
    let mut command = curfew();
    command.env("CURFEW__LOG__LEVEL", "error");
    let node = ServeProcess::start(&mut command, &old_dir);
    let root_file = old_dir.join("root.key");
    let root = ApiClient::root(&node);
    let api = format!("http://{}", node.api);
    let admin = format!("http://{}", node.admin);
    let target = [
        "--url",
        &api,
        "--admin-url",
        &admin,
        "--key-file",
        path_str(&root_file),
    ];
    let run = |args: &[&str]| run_curfew(&[args, &target].concat(), true);
    let create_client = |name: &str| {
        let output = run(&[
            "api-keys",
            "create",
            name,
            "--scope",
            "sessions:read,sessions:write,sessions:revoke",
        ]);
        ApiClient::new(
            node.api,
            output
                .split_whitespace()
                .find(|word| word.starts_with("cfk_"))
                .expect("the new API key"),
        )
    };
    let shop = create_client("shop");
    let leaked = create_client("leaked");
    let rotated = create_client("rotated");

    // Create sessions, start the export, and take a backup.
    run(&[
        "policy",
        "set",
        "session_ttl_max_seconds=86400",
        "session_ttl_seconds=86400",
    ]);
    let single_sessions = run_concurrently(SINGLE_REVOCATIONS, |i| {
        TestSession::start(&root, &format!("single-{i}"))
    });
    let user_sessions = run_concurrently(2 * USER_REVOCATIONS, |i| {
        TestSession::start(&root, &format!("user-{}", i % USER_REVOCATIONS))
    });
    let app_sessions = run_concurrently(20, |i| TestSession::start(&leaked, &format!("app-{i}")));
    let stepped_up = run_concurrently(20, |i| TestSession::start(&root, &format!("careful-{i}")));
    let survivors = run_concurrently(20, |i| TestSession::start(&root, &format!("kept-{i}")));
    let [exempt, non_exempt] = [(); 2].map(|()| TestSession::start(&root, "excepted"));
    let export_args = ["revocations", "export", "--out", path_str(&export)];
    let exporter = Process::spawn(curfew().args(export_args).args(target));
    let output = exporter.wait_for_stderr("\n");
    assert!(output.starts_with("writing what ends after"), "{output}");
    run(&["backup", "--out", path_str(&backup)]);

    // Revoke sessions and API keys in every possible way, interrupting the export partway.
    run_concurrently(SINGLE_REVOCATIONS / 2, |i| {
        revoke(&root, &json!({ "session_id": single_sessions[i].id }), 1)
    });
    // Spread the revocations over several lines, so that removing one line leaves a gap.
    wait_until("the export has a revocation", || {
        let contents = fs::read_to_string(&export).ok();
        contents.filter(|text| text.contains("single-") && text.ends_with('\n'))
    });
    drop(exporter);
    run_concurrently(SINGLE_REVOCATIONS - SINGLE_REVOCATIONS / 2, |i| {
        revoke(
            &root,
            &json!({ "session_token": single_sessions[SINGLE_REVOCATIONS / 2 + i].token }),
            1,
        )
    });
    run_concurrently(USER_REVOCATIONS, |i| {
        revoke(&root, &json!({ "user_id": format!("user-{i}") }), 2)
    });
    revoke(&root, &json!({ "application": "leaked" }), 20);
    revoke(
        &root,
        &json!({ "user_id": "excepted", "except_session_id": exempt.id }),
        1,
    );
    run(&["api-keys", "revoke", "leaked"]);
    run(&["api-keys", "rotate", "rotated"]);
    let responses = run_concurrently(20, |i| {
        root.patch(
            &format!("/v1/sessions/{}", stepped_up[i].id),
            &json!({ "add_factor": { "method": "otp" } }),
        )
    });
    assert!(
        responses
            .iter()
            .all(|response| response.body["session_token"].is_string()),
        "{:?}",
        responses.first()
    );
    let patched_survivor = &survivors[0];
    root.patch(
        &format!("/v1/sessions/{}", patched_survivor.id),
        &json!({ "attributes": { "theme": "dark" } }),
    );
    assert!(
        run_curfew(&[&export_args[..], &["--once"], &target].concat(), true)
            .contains("writing what ends after")
    );
    drop(node);

    // Incomplete or corrupt exports are rejected.
    let new_dir = dir.path("new");
    let restore = |export: &Path, extra_args: &[&str], succeeds: bool| {
        let args = [
            "restore",
            path_str(&backup),
            "--data-dir",
            path_str(&new_dir),
            "--revocations",
            path_str(export),
        ];
        run_curfew(&[&args[..], extra_args].concat(), succeeds)
    };
    let secret = fs::read_to_string(old_dir.join("cluster.secret")).expect("the secret");
    let settings = dir.path("curfew.toml");
    let secret_file = dir
        .data_dir_with_secret("secret", &old_dir.join("cluster.secret"))
        .join("cluster.secret");
    fs::write(
        &settings,
        format!("[cluster]\nsecret_file = {secret_file:?}"),
    )
    .expect("write file");
    let config = ["--config", path_str(&settings)];
    let full_export = fs::read_to_string(&export).expect("the export");
    assert!(
        !full_export.contains(secret.trim()) && !full_export.contains(&single_sessions[0].token)
    );
    let lines: Vec<&str> = full_export.split_inclusive('\n').collect();
    let without_line = |skipped: usize| {
        lines
            .iter()
            .enumerate()
            .filter(|(i, _)| *i != skipped)
            .map(|(_, line)| *line)
            .collect::<String>()
    };
    let corrupt = full_export.replacen("single-1\"", "single-2\"", 1);
    assert_ne!(corrupt, full_export);
    let first_revocation = lines.iter().position(|line| line.contains("single-"));
    let invalid_export = dir.path("wrong.jsonl");
    for (content, expected_error) in [
        (
            without_line(first_revocation.expect("a line")),
            "lacks revocations",
        ),
        (corrupt, "is damaged in line"),
        (lines[0].to_owned(), "before the backup"),
        (String::new(), "is not an export"),
    ] {
        fs::write(&invalid_export, content).expect("write file");
        let output = restore(&invalid_export, &[&config[..], &["--yes"]].concat(), false);
        assert!(
            output.contains(expected_error) && !new_dir.exists(),
            "{output}"
        );
    }
    let output = restore(&export, &config, false);
    assert!(
        output.contains("add --yes") && !new_dir.exists(),
        "{output}"
    );
    let output = restore(&export, &[&config[..], &["--yes"]].concat(), true);
    // The 20 survivors plus the exempt session.
    assert!(
        output.contains("that stay active: 21\n") && output.contains("replaced since: 2"),
        "{output}"
    );

    // The restored cluster rejects exactly the revoked credentials.
    let node = ServeProcess::start(
        curfew().env("CURFEW__CLUSTER__SECRET_FILE", &secret_file),
        &new_dir,
    );
    let root = ApiClient::root(&node);
    let ended = single_sessions
        .iter()
        .chain(&user_sessions)
        .chain(&app_sessions)
        .chain(&stepped_up)
        .chain([&non_exempt]);
    let ended: Vec<_> = ended.collect();
    run_concurrently(ended.len(), |i| {
        let TestSession { id, token } = ended[i];
        assert_eq!(root.accepts(token), [false; 3], "{id} has ended");
    });
    for session in survivors.iter().chain([&exempt]) {
        assert_eq!(
            root.accepts(&session.token),
            [true; 3],
            "{} has not ended",
            session.id
        );
    }
    let auth_status = |client: &ApiClient| {
        ApiClient::new(node.api, &client.key)
            .post(
                "/v1/sessions/authenticate",
                &json!({ "session_token": exempt.token }),
            )
            .status
    };
    assert_eq!([&shop, &leaked, &rotated].map(auth_status), [200, 401, 401]);
    let admin = format!("http://{}", node.admin);
    let audit = run_curfew(
        &[
            "audit",
            "list",
            "--admin-url",
            &admin,
            "--key-file",
            path_str(&new_dir.join("root.key")),
        ],
        true,
    );
    assert!(
        audit.contains("curfew restore") && audit.contains("except those that ended until"),
        "{audit}"
    );
}
