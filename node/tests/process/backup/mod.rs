//! End-to-end tests of backup and restore.

mod archive;
mod compatibility;
mod destination;
mod point_in_time;
mod restore_with_revocations;
mod rollback;
mod s3;
mod s3_faults;
mod s3_identity;
mod set_aside;
mod shared_destination;

use crate::node::{
    ApiClient, CommandExt as _, TestDir, curfew, exit_reason, path_str, run_curfew, serve,
};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use test_support::{ServeProcess, wait_until};

/// A backup of the `released/format-3` data directory, encrypted with its cluster secret.
const RELEASED_BACKUP: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/released/format-1.backup"
);
const RELEASED_SECRET: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/released/format-3/cluster.secret"
);
const RELEASED_ROOT_KEY: &str = include_str!("../../released/format-3/root.key");
const RELEASED_SECRET_ID: &str = "d0cbda2ce2afab9e";
/// Credentials in [`RELEASED_BACKUP`].
const ACTIVE_TOKEN: &str = "cft_V8DHICoe403Ike_j6TX4vpWS7SsD3m-AW7v4umFAVck";
const REVOKED_TOKEN: &str = "cft_ciKTYVR_PcDO_-I1uUQYLmcYsAhRNIk4VTbUoi_8UZM";
const SHOP_API_KEY: &str = "cfk_ruEnppRzvvTr3KypmoRmp3W0OUYiQWkyEpkCGShDH_Y";

#[test]
fn restore_invalidates_old_session_credentials() {
    let dir = TestDir::new();
    let old_dir = dir.path("old");
    let backup = dir.path("state.backup");
    let node = serve(&old_dir);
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
    let shop_key = run(&[
        "api-keys",
        "create",
        "shop",
        "--scope",
        "sessions:read,sessions:write",
    ]);
    run(&["policy", "set", "jwt_ttl_seconds=240"]);
    let mut credentials: Vec<String> = ["ann", "bob", "bob"]
        .iter()
        .flat_map(|user| root.create_session(user))
        .collect();

    let is_done = AtomicBool::new(false);
    let concurrent_credentials = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut issued = Vec::from(root.create_session("cid"));
            while !is_done.load(Ordering::Relaxed) {
                issued.extend(root.create_session("cid"));
            }
            issued
        });
        let output = run(&["backup", "--out", path_str(&backup)]);
        is_done.store(true, Ordering::Relaxed);
        assert!(output.contains("cluster secret"), "{output}");
        writer.join().expect("writer thread succeeds")
    });

    credentials.extend(concurrent_credentials);
    assert_eq!(
        fs::metadata(&backup)
            .expect("the backup")
            .permissions()
            .mode()
            & 0o777,
        0o600
    );
    assert!(!dir.path("state.backup.part").exists());
    assert!(last_backup_timestamp(&node) > 1_767_225_600.0);
    assert!(
        run_curfew(
            &[&["backup", "--out", path_str(&backup)][..], &target].concat(),
            false
        )
        .contains("add --force")
    );
    run(&["session", "revoke", "--user", "bob"]);
    let output = run_curfew(
        &[
            "backup",
            "check",
            path_str(&backup),
            "--data-dir",
            path_str(&old_dir),
        ],
        true,
    );
    assert!(
        output.contains("intact and fully readable") && output.contains("active sessions"),
        "{output}"
    );
    assert!(node.terminate().success());

    let new_dir = dir.data_dir_with_secret("new", &old_dir.join("cluster.secret"));
    let restore = [
        "restore",
        path_str(&backup),
        "--data-dir",
        path_str(&new_dir),
    ];
    let output = run_curfew(&restore, true);
    assert!(
        output.contains("must log in again")
            && output.contains("revoked since: shop\n")
            && output.contains(&format!("curfew serve --data-dir {}", path_str(&new_dir))),
        "{output}"
    );
    assert!(run_curfew(&restore, false).contains("already contains a node's data"));
    let node = serve(&new_dir);
    let shop = shop_key
        .split_whitespace()
        .find(|word| word.starts_with("cfk_"))
        .expect("the new API key");
    // The file can't know whether these keys were revoked after the backup.
    let login = json!({"user_id": "ann"});
    for old_key in [&*root.key, shop] {
        let response = ApiClient::new(node.api, old_key).post("/v1/sessions", &login);
        assert_eq!(response.status, 401);
    }
    let admin = format!("http://{}", node.admin);
    let new_root = new_dir.join("root.key");
    let target = ["--admin-url", &admin, "--key-file", path_str(&new_root)];
    let run =
        |args: &[&str], succeeds| run_curfew(&[&["api-keys"], args, &target].concat(), succeeds);
    run(&["resume", "shop", "shpo"], false);
    assert!(run(&["list"], true).contains("(suspended)"));
    run(&["resume", "shop"], true);
    // Include the root key, which created the sessions, because introspection hides them from other
    // applications anyway.
    for caller in [ApiClient::root(&node), ApiClient::new(node.api, shop)] {
        for credential in &credentials {
            assert_eq!(
                caller.accepts(credential),
                [false; 3],
                "an old credential works after the restore"
            );
        }
        for credential in caller.create_session("ann") {
            assert_eq!(caller.accepts(&credential), [true; 3]);
        }
    }
    assert!(
        run_curfew(
            &["api-keys", "reset-root", "--data-dir", path_str(&new_dir)],
            true
        )
        .contains("is valid now")
    );
    let policy = run_curfew(
        &[
            "policy",
            "get",
            "--admin-url",
            &admin,
            "--key-file",
            path_str(&new_dir.join("root.key")),
        ],
        true,
    );
    assert!(
        policy
            .lines()
            .any(|line| line.split_whitespace().eq(["jwt_ttl_seconds", "240"])),
        "{policy}"
    );
    assert!(node.terminate().success());
}

fn last_backup_timestamp(node: &ServeProcess) -> f64 {
    ApiClient::admin(node)
        .metric("curfew_backup_last_success_timestamp_seconds")
        .expect("the metric is always exported")
}

#[test]
fn backup_is_not_recorded_until_client_confirms_storage() {
    let dir = TestDir::new();
    let node = serve(&dir.path("data"));
    let root = ApiClient::admin(&node);
    let request_backup = |headers: &[(&str, &str)]| {
        let backup = root.send("POST", "/admin/v1/backup", headers, &Value::Null);
        assert!(backup.text.starts_with("CURFBKUP"));
        backup.header("curfew-backup-counts").is_some()
    };
    let confirm_stored = |position: &str| {
        root.post("/admin/v1/backup/stored", &json!({ "position": position }))
            .status
    };
    // This client opts in to confirming the backup, but never sends a valid confirmation.
    assert!(request_backup(&[("Curfew-Backup-Counts", "when-stored")]));
    assert_eq!(
        (confirm_stored("00000001.1"), last_backup_timestamp(&node)),
        (400, 0.0)
    );
    // Without the header, the backup is recorded immediately.
    assert!(!request_backup(&[]));
    assert!(last_backup_timestamp(&node) > 0.0);
}

#[test]
fn backup_from_older_release_restores_with_sessions() {
    let dir = TestDir::new();
    let data_dir = dir.data_dir_with_secret("data", Path::new(RELEASED_SECRET));
    let output = run_curfew(
        &[
            "restore",
            RELEASED_BACKUP,
            "--accept-resurrection",
            "--data-dir",
            path_str(&data_dir),
        ],
        true,
    );
    assert!(output.contains("stay active (2)"), "{output}");
    let node = serve(&data_dir);
    let root = ApiClient::new(node.api, RELEASED_ROOT_KEY);
    assert_eq!(
        (root.accepts(ACTIVE_TOKEN), root.accepts(REVOKED_TOKEN)),
        ([true; 3], [false; 3])
    );
    assert!(
        ApiClient::new(node.api, SHOP_API_KEY).accepts(ACTIVE_TOKEN)[0],
        "the API key is in the backup"
    );
    node.wait_for_stderr("audit: the cluster was restored with its sessions");
    // The marker must be deleted, or the next startup would log the message again.
    wait_until("the node deletes the restore marker", || {
        !data_dir.join("restored.json").exists()
    });
}

#[test]
fn passphrase_backup_restores_without_old_secret() {
    let dir = TestDir::new();
    let old_dir = dir.path("old");
    let new_dir = dir.path("new");
    let backup = dir.path("state.backup");
    let passphrase = dir.path("passphrase");
    fs::write(&passphrase, "correct horse battery staple\n").expect("write file");
    let node = serve(&old_dir);
    let root_key = old_dir.join("root.key");
    let [token, _] = ApiClient::new(
        node.api,
        &fs::read_to_string(&root_key).expect("the root key"),
    )
    .create_session("ann");
    let admin = format!("http://{}", node.admin);
    let backup_args = [
        "backup",
        "--out",
        path_str(&backup),
        "--passphrase-file",
        path_str(&passphrase),
        "--admin-url",
        &admin,
        "--key-file",
        path_str(&root_key),
    ];
    assert!(run_curfew(&backup_args, true).contains("passphrase"));
    assert!(node.terminate().success());
    let restore = [
        "restore",
        path_str(&backup),
        "--data-dir",
        path_str(&new_dir),
    ];
    assert!(run_curfew(&restore, false).contains("--passphrase-file"));
    let restore = [&restore[..], &["--passphrase-file", path_str(&passphrase)]].concat();
    assert!(
        run_curfew(&[&restore[..], &["--accept-resurrection"]].concat(), false)
            .contains("secret of the old cluster")
    );
    assert!(!new_dir.exists());
    run_curfew(&restore, true);
    let node = serve(&new_dir);
    let root = ApiClient::root(&node);
    assert_eq!(root.accepts(&token), [false; 3]);
    assert!(root.accepts(&root.create_session("ann")[0])[0]);
    let old_root = fs::read_to_string(&root_key).expect("the root key");
    assert_eq!(
        ApiClient::new(node.admin, &old_root)
            .get("/admin/v1/policy")
            .status,
        401
    );
}

#[test]
fn restored_node_requires_same_cluster_secret_env_var() {
    let dir = TestDir::new();
    let data_dir = dir.path("data");
    let secret = fs::read_to_string(RELEASED_SECRET).expect("the secret");
    let with_secret = || {
        let mut command = curfew();
        command.env("CURFEW_CLUSTER_SECRET", &secret);
        command
    };
    let output = with_secret()
        .args([
            "restore",
            RELEASED_BACKUP,
            "--data-dir",
            path_str(&data_dir),
        ])
        .run();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        stderr.contains("next, with the same CURFEW_CLUSTER_SECRET:\n  curfew serve"),
        "{stderr}"
    );
    let (code, message) = exit_reason(&ServeProcess::spawn(&mut curfew(), &data_dir));
    assert!(
        code == Some(2) && message.contains("set CURFEW_CLUSTER_SECRET"),
        "{message}"
    );
    ServeProcess::spawn(&mut with_secret(), &data_dir)
        .wait_for_stderr("audit: the cluster was restored");
}

#[test]
fn failed_restore_creates_no_data_dir() {
    let dir = TestDir::new();
    let data_dir = dir.path("data");
    let file = dir.path("state.backup");
    let intact = fs::read(RELEASED_BACKUP).expect("the backup");
    let mut corrupt = intact.clone();
    let middle = corrupt.len() / 2;
    corrupt[middle] ^= 1;
    let truncated = intact[..intact.len() - 1].to_vec();
    for (bytes, expected_error) in [
        (truncated, "is incomplete"),
        (corrupt, "is damaged"),
        (b"thesis".to_vec(), "is not a backup"),
        (intact, RELEASED_SECRET_ID),
    ] {
        fs::write(&file, bytes).expect("write file");
        let output = run_curfew(
            &[
                "restore",
                path_str(&file),
                "--data-dir",
                path_str(&data_dir),
            ],
            false,
        );
        assert!(output.contains(expected_error), "{output}");
        assert!(!data_dir.exists(), "{expected_error}");
    }
    let settings = dir.path("curfew.toml");
    let secret = dir
        .data_dir_with_secret("secrets", Path::new(RELEASED_SECRET))
        .join("cluster.secret");
    fs::write(
        &settings,
        format!("[cluster]\nissuer = 'https://other.example'\nsecret_file = {secret:?}"),
    )
    .expect("write file");
    let output = run_curfew(
        &[
            "restore",
            RELEASED_BACKUP,
            "--config",
            path_str(&settings),
            "--data-dir",
            path_str(&data_dir),
        ],
        false,
    );
    assert!(
        output.contains("cluster.issuer") && !data_dir.exists(),
        "{output}"
    );
    fs::create_dir(&data_dir).expect("create directory");
    fs::write(data_dir.join("thesis.txt"), "years of work").expect("write file");
    assert!(
        run_curfew(
            &[
                "restore",
                RELEASED_BACKUP,
                "--data-dir",
                path_str(&data_dir)
            ],
            false
        )
        .contains("choose an empty directory")
    );
}

#[test]
fn first_scheduled_backup_runs_immediately() {
    let dir = TestDir::new();
    let data_dir = dir.path("data");
    let backup_dir = dir.path("backups");
    fs::create_dir(&backup_dir).expect("create directory");
    let mut command = curfew();
    command
        .env("CURFEW__BACKUP__DIRECTORY", &backup_dir)
        .env("CURFEW__BACKUP__EVERY", "12h");
    let node = ServeProcess::spawn(&mut command, &data_dir);
    node.wait_for_stderr("a backup was made by=\"schedule\"");
    let backups: Vec<_> = fs::read_dir(&backup_dir)
        .expect("directory exists")
        .map(|entry| entry.expect("an entry").path())
        .filter(|path| !path.ends_with("changes"))
        .collect();
    assert_eq!(backups.len(), 1, "{backups:?}");
    let cluster = ApiClient::admin(&node).get("/admin/v1/cluster").body;
    let status = &cluster["members"][0]["backups"];
    assert!(
        status["every_seconds"] == 43_200
            && status["last_at"].is_string()
            && status["failed_at"].is_null(),
        "{status}"
    );
    assert!(
        run_curfew(
            &[
                "backup",
                "check",
                path_str(&backups[0]),
                "--data-dir",
                path_str(&data_dir)
            ],
            true
        )
        .contains("intact and fully readable")
    );
}
mod clones;
