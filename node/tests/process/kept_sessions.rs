//! Tests a restore that keeps sessions, using a revocation export to exclude those revoked after
//! the backup.

use crate::node::{ApiClient, TestFolders, curfew, run_curfew, text};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use test_support::{Process, ServeProcess, concurrently, wait_until};

/// Number of sessions to revoke individually.
const SINGLE: usize = 900;
const USERS: usize = 50;

struct KeptSession {
    id: String,
    token: String,
}

impl KeptSession {
    fn start(client: &ApiClient, user: &str) -> Self {
        let started = client
            .post("/v1/sessions", &json!({ "user_id": user }))
            .expect(201, "");
        Self {
            id: started.text_of("/session/session_id"),
            token: started.text_of("/session_token"),
        }
    }
}

fn revoke(client: &ApiClient, what: &Value, count: u64) {
    let body = client
        .post("/v1/sessions/revoke", what)
        .expect(200, "")
        .body;
    assert_eq!(body["revoked"], count, "{what}: {body}");
}

#[test]
fn export_ends_what_ended_after_the_backup() {
    let home = TestFolders::new();
    let (old, backup, export) = (
        home.path("old"),
        home.path("state.backup"),
        home.path("ended.jsonl"),
    );
    let mut command = curfew();
    command.env("CURFEW__LOG__LEVEL", "error");
    let node = ServeProcess::start(&mut command, &old);
    let root_file = old.join("root.key");
    let root = ApiClient::root(&node);
    let (api, admin) = (
        format!("http://{}", node.api),
        format!("http://{}", node.admin),
    );
    let target = [
        "--url",
        &api,
        "--admin-url",
        &admin,
        "--key-file",
        text(&root_file),
    ];
    let run = |args: &[&str]| run_curfew(&[args, &target].concat(), true);
    let key = |name: &str| {
        let said = run(&[
            "api-keys",
            "create",
            name,
            "--scope",
            "sessions:read,sessions:write,sessions:revoke",
        ]);
        ApiClient::new(
            node.api,
            said.split_whitespace()
                .find(|word| word.starts_with("cfk_"))
                .expect("the new API key"),
        )
    };
    let (shop, leaked, rotated) = (key("shop"), key("leaked"), key("rotated"));

    // Create sessions, start the export, and take a backup.
    run(&[
        "policy",
        "set",
        "session_ttl_max_seconds=86400",
        "session_ttl_seconds=86400",
    ]);
    let single = concurrently(SINGLE, |nth| {
        KeptSession::start(&root, &format!("single-{nth}"))
    });
    let users = concurrently(2 * USERS, |nth| {
        KeptSession::start(&root, &format!("user-{}", nth % USERS))
    });
    let of_application = concurrently(20, |nth| KeptSession::start(&leaked, &format!("app-{nth}")));
    let stepped_up = concurrently(20, |nth| {
        KeptSession::start(&root, &format!("careful-{nth}"))
    });
    let kept = concurrently(20, |nth| KeptSession::start(&root, &format!("kept-{nth}")));
    let [excepted, other] = [(); 2].map(|()| KeptSession::start(&root, "excepted"));
    let follow = ["revocations", "export", "--out", text(&export)];
    let exporter = Process::spawn(curfew().args(follow).args(target));
    let said = exporter.wait_for_stderr("\n");
    assert!(said.starts_with("writing what ends after"), "{said}");
    run(&["backup", "--out", text(&backup)]);

    // Revoke sessions and API keys in every possible way, interrupting the export partway.
    concurrently(SINGLE / 2, |nth| {
        revoke(&root, &json!({ "session_id": single[nth].id }), 1)
    });
    // Spread the revocations over several lines, so that removing one line leaves a gap.
    wait_until("the export has a revocation", || {
        let written = fs::read_to_string(&export).ok();
        written.filter(|it| it.contains("single-") && it.ends_with('\n'))
    });
    drop(exporter);
    concurrently(SINGLE - SINGLE / 2, |nth| {
        revoke(
            &root,
            &json!({ "session_token": single[SINGLE / 2 + nth].token }),
            1,
        )
    });
    concurrently(USERS, |nth| {
        revoke(&root, &json!({ "user_id": format!("user-{nth}") }), 2)
    });
    revoke(&root, &json!({ "application": "leaked" }), 20);
    revoke(
        &root,
        &json!({ "user_id": "excepted", "except_session_id": excepted.id }),
        1,
    );
    run(&["api-keys", "revoke", "leaked"]);
    run(&["api-keys", "rotate", "rotated"]);
    let steps = concurrently(20, |nth| {
        root.patch(
            &format!("/v1/sessions/{}", stepped_up[nth].id),
            &json!({ "add_factor": { "method": "otp" } }),
        )
    });
    assert!(
        steps
            .iter()
            .all(|step| step.body["session_token"].is_string()),
        "{:?}",
        steps.first()
    );
    let kept_too = &kept[0];
    root.patch(
        &format!("/v1/sessions/{}", kept_too.id),
        &json!({ "attributes": { "theme": "dark" } }),
    );
    assert!(
        run_curfew(&[&follow[..], &["--once"], &target].concat(), true)
            .contains("writing what ends after")
    );
    drop(node);

    // Incomplete or corrupt exports are rejected.
    let new = home.path("new");
    let restore = |export: &Path, more: &[&str], succeeds: bool| {
        let args = [
            "restore",
            text(&backup),
            "--data-dir",
            text(&new),
            "--revocations",
            text(export),
        ];
        run_curfew(&[&args[..], more].concat(), succeeds)
    };
    let secret = fs::read_to_string(old.join("cluster.secret")).expect("the secret");
    let settings = home.path("curfew.toml");
    let secret_file = home
        .with_secret("secret", &old.join("cluster.secret"))
        .join("cluster.secret");
    fs::write(
        &settings,
        format!("[cluster]\nsecret_file = {secret_file:?}"),
    )
    .expect("written");
    let config = ["--config", text(&settings)];
    let whole = fs::read_to_string(&export).expect("the export");
    assert!(!whole.contains(secret.trim()) && !whole.contains(&single[0].token));
    let lines: Vec<&str> = whole.split_inclusive('\n').collect();
    let without = |nth: usize| {
        lines
            .iter()
            .enumerate()
            .filter(|(at, _)| *at != nth)
            .map(|(_, line)| *line)
            .collect::<String>()
    };
    let damaged = whole.replacen("single-1\"", "single-2\"", 1);
    assert_ne!(damaged, whole);
    let first_revoking = lines.iter().position(|line| line.contains("single-"));
    let wrong = home.path("wrong.jsonl");
    for (content, why) in [
        (
            without(first_revoking.expect("a line")),
            "lacks revocations",
        ),
        (damaged, "is damaged in line"),
        (lines[0].to_owned(), "before the backup"),
        (String::new(), "is not an export"),
    ] {
        fs::write(&wrong, content).expect("written");
        let said = restore(&wrong, &[&config[..], &["--yes"]].concat(), false);
        assert!(said.contains(why) && !new.exists(), "{said}");
    }
    let said = restore(&export, &config, false);
    assert!(said.contains("add --yes") && !new.exists(), "{said}");
    let said = restore(&export, &[&config[..], &["--yes"]].concat(), true);
    // The 20 survivors plus the exempt session.
    assert!(
        said.contains("that stay active: 21\n") && said.contains("replaced since: 2"),
        "{said}"
    );

    // The restored cluster rejects exactly the revoked credentials.
    let node = ServeProcess::start(
        curfew().env("CURFEW__CLUSTER__SECRET_FILE", &secret_file),
        &new,
    );
    let root = ApiClient::root(&node);
    let ended = single
        .iter()
        .chain(&users)
        .chain(&of_application)
        .chain(&stepped_up)
        .chain([&other]);
    let ended: Vec<_> = ended.collect();
    concurrently(ended.len(), |nth| {
        let KeptSession { id, token } = ended[nth];
        assert_eq!(root.accepts(token), [false; 3], "{id} has ended");
    });
    for session in kept.iter().chain([&excepted]) {
        assert_eq!(
            root.accepts(&session.token),
            [true; 3],
            "{} has not ended",
            session.id
        );
    }
    let asked = |client: &ApiClient| {
        ApiClient::new(node.api, &client.key)
            .post(
                "/v1/sessions/authenticate",
                &json!({ "session_token": excepted.token }),
            )
            .status
    };
    assert_eq!([&shop, &leaked, &rotated].map(asked), [200, 401, 401]);
    let admin = format!("http://{}", node.admin);
    let audit = run_curfew(
        &[
            "audit",
            "list",
            "--admin-url",
            &admin,
            "--key-file",
            text(&new.join("root.key")),
        ],
        true,
    );
    assert!(
        audit.contains("curfew restore") && audit.contains("except those that ended until"),
        "{audit}"
    );
}
