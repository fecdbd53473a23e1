//! End-to-end tests of backup and restore.

mod archive;
mod destination;
mod released;
mod s3;
mod several_clusters;

use crate::node::{
    ApiClient, CommandExt as _, TestFolders, curfew, exit_reason, run_curfew, serve, text,
};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use test_support::{ServeProcess, wait_until};

/// A backup of the `released/format-3` data directory, encrypted with its cluster secret.
const RELEASED: &str = concat!(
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
const ANNA: &str = "cft_V8DHICoe403Ike_j6TX4vpWS7SsD3m-AW7v4umFAVck";
const BEN: &str = "cft_ciKTYVR_PcDO_-I1uUQYLmcYsAhRNIk4VTbUoi_8UZM";
const SHOP: &str = "cfk_ruEnppRzvvTr3KypmoRmp3W0OUYiQWkyEpkCGShDH_Y";

#[test]
fn restored_cluster_accepts_no_old_credential() {
    let home = TestFolders::new();
    let (old, backup) = (home.path("old"), home.path("state.backup"));
    let node = serve(&old);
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
        .flat_map(|user| root.start(user))
        .collect();

    let is_done = AtomicBool::new(false);
    let during = std::thread::scope(|scope| {
        let starts = scope.spawn(|| {
            let mut started = Vec::from(root.start("cid"));
            while !is_done.load(Ordering::Relaxed) {
                started.extend(root.start("cid"));
            }
            started
        });
        let said = run(&["backup", "--out", text(&backup)]);
        is_done.store(true, Ordering::Relaxed);
        assert!(said.contains("cluster secret"), "{said}");
        starts.join().expect("every start succeeds")
    });

    credentials.extend(during);
    assert_eq!(
        fs::metadata(&backup)
            .expect("the backup")
            .permissions()
            .mode()
            & 0o777,
        0o600
    );
    assert!(!home.path("state.backup.part").exists());
    assert!(last_backup(&node) > 1_767_225_600.0);
    assert!(
        run_curfew(
            &[&["backup", "--out", text(&backup)][..], &target].concat(),
            false
        )
        .contains("add --force")
    );
    run(&["session", "revoke", "--user", "bob"]);
    let checked = run_curfew(
        &["backup", "check", text(&backup), "--data-dir", text(&old)],
        true,
    );
    assert!(
        checked.contains("intact and fully readable") && checked.contains("active sessions"),
        "{checked}"
    );
    assert!(node.terminate().success());

    let new = home.with_secret("new", &old.join("cluster.secret"));
    let restore = ["restore", text(&backup), "--data-dir", text(&new)];
    let said = run_curfew(&restore, true);
    assert!(
        said.contains("must log in again")
            && said.contains(&format!("curfew serve --data-dir {}", text(&new))),
        "{said}"
    );
    assert!(run_curfew(&restore, false).contains("already contains a node's data"));
    let node = serve(&new);
    let shop = shop_key
        .split_whitespace()
        .find(|word| word.starts_with("cfk_"))
        .expect("the new API key");
    // Include the root key, which created the sessions, because introspection hides them from other
    // applications anyway.
    for caller in [
        ApiClient::new(node.api, &root.key),
        ApiClient::new(node.api, shop),
    ] {
        for credential in &credentials {
            assert_eq!(
                caller.accepts(credential),
                [false; 3],
                "an old credential works after the restore"
            );
        }
        for credential in caller.start("ann") {
            assert_eq!(caller.accepts(&credential), [true; 3]);
        }
    }
    assert!(
        run_curfew(&["api-keys", "reset-root", "--data-dir", text(&new)], true)
            .contains("is valid now")
    );
    let admin = format!("http://{}", node.admin);
    let policy = run_curfew(
        &[
            "policy",
            "get",
            "--admin-url",
            &admin,
            "--key-file",
            text(&new.join("root.key")),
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

fn last_backup(node: &ServeProcess) -> f64 {
    ApiClient::admin(node)
        .metric("curfew_backup_last_success_timestamp_seconds")
        .expect("the metric is always there")
}

#[test]
fn backup_counts_when_its_caller_has_stored_it() {
    let home = TestFolders::new();
    let node = serve(&home.path("data"));
    let root = ApiClient::admin(&node);
    let send = |headers: &[(&str, &str)]| {
        let backup = root.send("POST", "/admin/v1/backup", headers, &Value::Null);
        assert!(backup.text.starts_with("CURFBKUP"));
        backup.header("curfew-backup-counts").is_some()
    };
    let stored = |position: &str| {
        root.post("/admin/v1/backup/stored", &json!({ "position": position }))
            .status
    };
    // This client opts in to confirming the backup, but never sends a valid confirmation.
    assert!(send(&[("Curfew-Backup-Counts", "when-stored")]));
    assert_eq!((stored("00000001.1"), last_backup(&node)), (400, 0.0));
    // Without the header, the backup is recorded immediately.
    assert!(!send(&[]));
    assert!(last_backup(&node) > 0.0);
}

#[test]
fn released_backup_is_restored_with_its_sessions() {
    let home = TestFolders::new();
    let data_dir = home.with_secret("data", Path::new(RELEASED_SECRET));
    let said = run_curfew(
        &[
            "restore",
            RELEASED,
            "--accept-resurrection",
            "--data-dir",
            text(&data_dir),
        ],
        true,
    );
    assert!(said.contains("stay active (2)"), "{said}");
    let node = serve(&data_dir);
    let root = ApiClient::new(node.api, RELEASED_ROOT_KEY);
    assert_eq!(
        (root.accepts(ANNA), root.accepts(BEN)),
        ([true; 3], [false; 3])
    );
    assert!(
        ApiClient::new(node.api, SHOP).accepts(ANNA)[0],
        "the API key is in the backup"
    );
    node.wait_for_stderr("audit: the cluster was restored with its sessions");
    // The marker must be deleted, or the next startup would log the message again.
    wait_until("the node deletes the note", || {
        !data_dir.join("restored.json").exists()
    });
}

#[test]
fn backup_with_a_passphrase_needs_no_old_secret() {
    let home = TestFolders::new();
    let (old, new, backup, passphrase) = (
        home.path("old"),
        home.path("new"),
        home.path("state.backup"),
        home.path("passphrase"),
    );
    fs::write(&passphrase, "correct horse battery staple\n").expect("written");
    let node = serve(&old);
    let root_key = old.join("root.key");
    let [token, _] = ApiClient::new(
        node.api,
        &fs::read_to_string(&root_key).expect("the root key"),
    )
    .start("ann");
    let admin = format!("http://{}", node.admin);
    let make = [
        "backup",
        "--out",
        text(&backup),
        "--passphrase-file",
        text(&passphrase),
        "--admin-url",
        &admin,
        "--key-file",
        text(&root_key),
    ];
    assert!(run_curfew(&make, true).contains("passphrase"));
    assert!(node.terminate().success());
    let restore = ["restore", text(&backup), "--data-dir", text(&new)];
    assert!(run_curfew(&restore, false).contains("--passphrase-file"));
    let restore = [&restore[..], &["--passphrase-file", text(&passphrase)]].concat();
    assert!(
        run_curfew(&[&restore[..], &["--accept-resurrection"]].concat(), false)
            .contains("secret of the old cluster")
    );
    assert!(!new.exists());
    run_curfew(&restore, true);
    let node = serve(&new);
    let root = ApiClient::new(
        node.api,
        &fs::read_to_string(&root_key).expect("the root key"),
    );
    assert_eq!(root.accepts(&token), [false; 3]);
    assert!(
        root.accepts(&root.start("ann")[0])[0],
        "the old root key works"
    );
}

#[test]
fn restored_node_needs_the_same_variable() {
    let home = TestFolders::new();
    let (data_dir, secret) = (
        home.path("data"),
        fs::read_to_string(RELEASED_SECRET).expect("the secret"),
    );
    let with_secret = || {
        let mut command = curfew();
        command.env("CURFEW_CLUSTER_SECRET", &secret);
        command
    };
    let restored = with_secret()
        .args(["restore", RELEASED, "--data-dir", text(&data_dir)])
        .run();
    let said = String::from_utf8_lossy(&restored.stderr);
    assert!(
        said.contains("next, with the same CURFEW_CLUSTER_SECRET:\n  curfew serve"),
        "{said}"
    );
    let (code, said) = exit_reason(&ServeProcess::spawn(&mut curfew(), &data_dir));
    assert!(
        code == Some(2) && said.contains("set CURFEW_CLUSTER_SECRET"),
        "{said}"
    );
    ServeProcess::spawn(&mut with_secret(), &data_dir)
        .wait_for_stderr("audit: the cluster was restored");
}

#[test]
fn unusable_backup_leaves_no_directory() {
    let home = TestFolders::new();
    let (data_dir, file) = (home.path("data"), home.path("state.backup"));
    let good = fs::read(RELEASED).expect("the backup");
    let mut altered = good.clone();
    let middle = altered.len() / 2;
    altered[middle] ^= 1;
    let cut = good[..good.len() - 1].to_vec();
    for (bytes, why) in [
        (cut, "is incomplete"),
        (altered, "is damaged"),
        (b"thesis".to_vec(), "is not a backup"),
        (good, RELEASED_SECRET_ID),
    ] {
        fs::write(&file, bytes).expect("written");
        let said = run_curfew(
            &["restore", text(&file), "--data-dir", text(&data_dir)],
            false,
        );
        assert!(said.contains(why), "{said}");
        assert!(!data_dir.exists(), "{why}");
    }
    let (settings, secret) = (
        home.path("curfew.toml"),
        home.with_secret("secrets", Path::new(RELEASED_SECRET))
            .join("cluster.secret"),
    );
    fs::write(
        &settings,
        format!("[cluster]\nissuer = 'https://other.example'\nsecret_file = {secret:?}"),
    )
    .expect("written");
    let said = run_curfew(
        &[
            "restore",
            RELEASED,
            "--config",
            text(&settings),
            "--data-dir",
            text(&data_dir),
        ],
        false,
    );
    assert!(
        said.contains("cluster.issuer") && !data_dir.exists(),
        "{said}"
    );
    fs::create_dir(&data_dir).expect("a folder");
    fs::write(data_dir.join("thesis.txt"), "years of work").expect("written");
    assert!(
        run_curfew(&["restore", RELEASED, "--data-dir", text(&data_dir)], false)
            .contains("choose an empty directory")
    );
}

#[test]
fn node_makes_the_first_scheduled_backup_at_once() {
    let home = TestFolders::new();
    let (data_dir, directory) = (home.path("data"), home.path("backups"));
    fs::create_dir(&directory).expect("a folder");
    let mut command = curfew();
    command
        .env("CURFEW__BACKUP__DIRECTORY", &directory)
        .env("CURFEW__BACKUP__EVERY", "12h");
    let node = ServeProcess::spawn(&mut command, &data_dir);
    node.wait_for_stderr("a backup was made by=\"schedule\"");
    let backups: Vec<_> = fs::read_dir(&directory)
        .expect("the folder")
        .map(|entry| entry.expect("an entry").path())
        .filter(|path| !path.ends_with("changes"))
        .collect();
    assert_eq!(backups.len(), 1, "{backups:?}");
    let cluster = ApiClient::admin(&node).get("/admin/v1/cluster").body;
    let shown = &cluster["members"][0]["backups"];
    assert!(
        shown["every_seconds"] == 43_200
            && shown["last_at"].is_string()
            && shown["failed_at"].is_null(),
        "{shown}"
    );
    assert!(
        run_curfew(
            &[
                "backup",
                "check",
                text(&backups[0]),
                "--data-dir",
                text(&data_dir)
            ],
            true
        )
        .contains("intact and fully readable")
    );
}
