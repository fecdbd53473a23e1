//! Backups by the built program: one that is made while the node serves, and the cluster that is
//! restored from it.

mod parts;
mod s3;

use crate::node::{PATIENCE, ServeProcess};
use serde_json::{Value, json};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, Ordering};
use tempfile::TempDir;

/// Made by `curfew backup` of this data format, from the data directory `released/format-3`.
/// Encrypted with the cluster secret of that directory.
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
/// The content of this backup: the tokens of an active session and of a revoked session, and the
/// API key that started both.
const ANNA: &str = "cft_V8DHICoe403Ike_j6TX4vpWS7SsD3m-AW7v4umFAVck";
const BEN: &str = "cft_ciKTYVR_PcDO_-I1uUQYLmcYsAhRNIk4VTbUoi_8UZM";
const SHOP: &str = "cfk_ruEnppRzvvTr3KypmoRmp3W0OUYiQWkyEpkCGShDH_Y";

/// A folder with data directories and backups.
pub(crate) struct TestFolders(TempDir);

impl TestFolders {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().expect("a folder"))
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Creates a data directory that holds only this cluster secret.
    pub(crate) fn with_secret(&self, name: &str, secret: &Path) -> PathBuf {
        let (data_dir, file) = (self.path(name), self.path(name).join("cluster.secret"));
        fs::create_dir(&data_dir).expect("a new folder");
        fs::copy(secret, &file).expect("a copy");
        fs::set_permissions(&file, Permissions::from_mode(0o600)).expect("a private file");
        data_dir
    }
}

/// Runs a command and returns what it printed, on both streams.
#[track_caller]
pub(crate) fn curfew(args: &[&str], succeeds: bool) -> String {
    let Output {
        status,
        stdout,
        stderr,
    } = Command::new(env!("CARGO_BIN_EXE_curfew"))
        .args(args)
        .output()
        .expect("the program runs");
    let said = String::from_utf8_lossy(&stdout).into_owned() + &String::from_utf8_lossy(&stderr);
    assert_eq!(status.success(), succeeds, "{args:?}: {said}");
    said
}

pub(crate) fn text(path: &Path) -> &str {
    path.to_str().expect("the path is text")
}

/// A client with an API key.
#[derive(Clone)]
pub(crate) struct ApiClient {
    agent: ureq::Agent,
    url: String,
    pub(crate) key: String,
}

impl ApiClient {
    pub(crate) fn new(to: std::net::SocketAddr, key: &str) -> Self {
        let config = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .proxy(None)
            .timeout_global(Some(PATIENCE))
            .build();
        Self {
            agent: config.new_agent(),
            url: format!("http://{to}"),
            key: key.trim().to_owned(),
        }
    }

    pub(crate) fn post(&self, path: &str, body: &Value) -> (u16, Value) {
        let request = self
            .agent
            .post(format!("{}{path}", self.url))
            .header("Authorization", format!("Bearer {}", self.key));
        let mut answer = request.send_json(body).expect("an answer");
        (
            answer.status().as_u16(),
            answer.body_mut().read_json().expect("JSON"),
        )
    }

    /// Changes a session, and returns the body of the response.
    pub(crate) fn patch(&self, path: &str, body: &Value) -> Value {
        let request = self
            .agent
            .patch(format!("{}{path}", self.url))
            .header("Authorization", format!("Bearer {}", self.key));
        request
            .send_json(body)
            .expect("an answer")
            .body_mut()
            .read_json()
            .expect("JSON")
    }

    fn get(&self, path: &str, headers: &[(&str, &str)]) -> (u16, String) {
        let request = self
            .agent
            .get(format!("{}{path}", self.url))
            .header("Curfew-Api-Key", &self.key);
        let request = headers.iter().fold(request, |request, (name, value)| {
            request.header(*name, *value)
        });
        let mut answer = request.call().expect("an answer");
        (
            answer.status().as_u16(),
            answer.body_mut().read_to_string().expect("text"),
        )
    }

    /// Starts a session. Returns its token and its JWT.
    fn start(&self, user: &str) -> [String; 2] {
        let (status, body) = self.post("/v1/sessions", &json!({ "user_id": user }));
        assert_eq!(status, 201, "{body}");
        ["session_token", "session_jwt"]
            .map(|name| body[name].as_str().expect("a credential").to_owned())
    }

    /// Whether each way to check a credential accepts it: authenticate, introspect, and a proxy's
    /// question.
    pub(crate) fn accepts(&self, credential: &str) -> [bool; 3] {
        let kind = if credential.starts_with("cft_") {
            "session_token"
        } else {
            "session_jwt"
        };
        let (authenticated, _) =
            self.post("/v1/sessions/authenticate", &json!({ kind: credential }));
        let form = self
            .agent
            .post(format!("{}/oauth2/introspect", self.url))
            .header("Authorization", format!("Bearer {}", self.key));
        let introspected: Value = form
            .send_form([("token", credential)])
            .expect("an answer")
            .body_mut()
            .read_json()
            .expect("JSON");
        let (passed, _) = self.get(
            "/v1/forward-auth",
            &[("Authorization", &format!("Bearer {credential}"))],
        );
        assert!(
            [200, 401].contains(&authenticated) && [200, 401].contains(&passed),
            "{authenticated} {passed}"
        );
        [
            authenticated == 200,
            introspected["active"] == true,
            passed == 200,
        ]
    }
}

#[test]
fn restored_cluster_accepts_no_old_credential() {
    let home = TestFolders::new();
    let (old, backup) = (home.path("old"), home.path("state.backup"));
    let mut node = ServeProcess::start(&old);
    node.wait_for("is ready");
    let root_file = old.join("root.key");
    let root = ApiClient::new(
        node.api,
        &fs::read_to_string(&root_file).expect("the root key"),
    );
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
    let run = |args: &[&str]| curfew(&[args, &target].concat(), true);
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
            let mut started = Vec::new();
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
    assert!(!during.is_empty());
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
    assert!(last_backup(&node, &root.key) > 1_767_225_600.0);
    assert!(
        curfew(
            &[&["backup", "--out", text(&backup)][..], &target].concat(),
            false
        )
        .contains("add --force")
    );
    run(&["session", "revoke", "--user", "bob"]);
    let checked = curfew(
        &["backup", "check", text(&backup), "--data-dir", text(&old)],
        true,
    );
    assert!(
        checked.contains("all of it can be read") && checked.contains("active sessions"),
        "{checked}"
    );
    assert!(node.terminate().success());

    let new = home.with_secret("new", &old.join("cluster.secret"));
    let restore = ["restore", text(&backup), "--data-dir", text(&new)];
    let said = curfew(&restore, true);
    assert!(
        said.contains("must log in again")
            && said.contains(&format!("curfew serve --data-dir {}", text(&new))),
        "{said}"
    );
    assert!(curfew(&restore, false).contains("already holds the data of a node"));
    let mut node = ServeProcess::start(&new);
    node.wait_for("is ready");
    let shop = shop_key
        .split_whitespace()
        .find(|word| word.starts_with("cfk_"))
        .expect("the new API key");
    // The root key has started the sessions. Another application learns nothing about them by
    // introspection.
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
        curfew(&["api-keys", "reset-root", "--data-dir", text(&new)], true)
            .contains("is valid now")
    );
    let admin = format!("http://{}", node.admin);
    let policy = curfew(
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

/// When the node last made a backup, according to its metrics.
fn last_backup(node: &ServeProcess, root_key: &str) -> f64 {
    let (_, metrics) = ApiClient::new(node.admin, "").get(
        "/metrics",
        &[("Authorization", &format!("Bearer {}", root_key.trim()))],
    );
    let last = metrics
        .lines()
        .find_map(|line| line.strip_prefix("curfew_backup_last_success_timestamp_seconds "));
    last.and_then(|seconds| seconds.parse().ok())
        .expect("the metric is always there")
}

#[test]
fn backup_counts_when_its_caller_has_stored_it() {
    let home = TestFolders::new();
    let mut node = ServeProcess::start(&home.path("data"));
    node.wait_for("is ready");
    let root = ApiClient::new(
        node.admin,
        &fs::read_to_string(home.path("data").join("root.key")).expect("the root key"),
    );
    let send = |headers: &[(&str, &str)]| {
        let request = root
            .agent
            .post(format!("{}/admin/v1/backup", root.url))
            .header("Authorization", format!("Bearer {}", root.key));
        let request = headers.iter().fold(request, |request, (name, value)| {
            request.header(*name, *value)
        });
        let mut answer = request.send_empty().expect("a backup");
        assert!(
            answer
                .body_mut()
                .read_to_vec()
                .expect("all of it")
                .starts_with(b"CURFBKUP")
        );
        answer.headers().contains_key("curfew-backup-counts")
    };
    let stored = |position: &str| {
        root.post("/admin/v1/backup/stored", &json!({ "position": position }))
            .0
    };
    // This caller cannot store the backup, so it never reports the backup as stored.
    assert!(send(&[("Curfew-Backup-Counts", "when-stored")]));
    assert_eq!(
        (stored("00000001.1"), last_backup(&node, &root.key)),
        (400, 0.0)
    );
    // This caller does not know the header.
    assert!(!send(&[]));
    assert!(last_backup(&node, &root.key) > 0.0);
}

#[test]
fn released_backup_is_restored_with_its_sessions() {
    let home = TestFolders::new();
    let data_dir = home.with_secret("data", Path::new(RELEASED_SECRET));
    let said = curfew(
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
    let mut node = ServeProcess::start(&data_dir);
    node.wait_for("is ready");
    let root = ApiClient::new(node.api, RELEASED_ROOT_KEY);
    assert_eq!(
        (root.accepts(ANNA), root.accepts(BEN)),
        ([true; 3], [false; 3])
    );
    assert!(
        ApiClient::new(node.api, SHOP).accepts(ANNA)[0],
        "the API key is in the backup"
    );
    node.logged("audit: the cluster was restored with its sessions");
    assert!(
        !data_dir.join("restored.json").exists(),
        "the next start would write the line again"
    );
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
    let mut node = ServeProcess::start(&old);
    node.wait_for("is ready");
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
    assert!(curfew(&make, true).contains("passphrase"));
    assert!(node.terminate().success());
    let restore = ["restore", text(&backup), "--data-dir", text(&new)];
    assert!(curfew(&restore, false).contains("--passphrase-file"));
    let restore = [&restore[..], &["--passphrase-file", text(&passphrase)]].concat();
    assert!(
        curfew(&[&restore[..], &["--accept-resurrection"]].concat(), false)
            .contains("secret of the old cluster")
    );
    assert!(!new.exists());
    curfew(&restore, true);
    let mut node = ServeProcess::start(&new);
    node.wait_for("is ready");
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
        let mut command = Command::new(env!("CARGO_BIN_EXE_curfew"));
        command.env("CURFEW_CLUSTER_SECRET", &secret);
        command
    };
    let restored = with_secret()
        .args(["restore", RELEASED, "--data-dir", text(&data_dir)])
        .output()
        .expect("the program runs");
    let said = String::from_utf8_lossy(&restored.stderr);
    assert!(
        said.contains("next, with the same CURFEW_CLUSTER_SECRET:\n  curfew serve"),
        "{said}"
    );
    let (code, said) = ServeProcess::start(&data_dir).end();
    assert!(
        code == Some(2) && said.contains("set CURFEW_CLUSTER_SECRET"),
        "{said}"
    );
    ServeProcess::start_by(with_secret(), &data_dir).logged("audit: the cluster was restored");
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
        let said = curfew(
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
    let said = curfew(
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
        curfew(&["restore", RELEASED, "--data-dir", text(&data_dir)], false)
            .contains("choose an empty directory")
    );
}

#[test]
fn node_makes_the_first_scheduled_backup_at_once() {
    let home = TestFolders::new();
    let (data_dir, directory) = (home.path("data"), home.path("backups"));
    fs::create_dir(&directory).expect("a folder");
    let mut command = Command::new(env!("CARGO_BIN_EXE_curfew"));
    command
        .env("CURFEW__BACKUP__DIRECTORY", &directory)
        .env("CURFEW__BACKUP__EVERY", "12h");
    let mut node = ServeProcess::start_by(command, &data_dir);
    node.logged("a backup was made by=\"schedule\"");
    let backups: Vec<_> = fs::read_dir(&directory)
        .expect("the folder")
        .map(|entry| entry.expect("an entry").path())
        .filter(|path| !path.ends_with("revocations"))
        .collect();
    assert_eq!(backups.len(), 1, "{backups:?}");
    let root_key = fs::read_to_string(data_dir.join("root.key")).expect("the root key");
    let (_, cluster) = ApiClient::new(node.admin, "").get(
        "/admin/v1/cluster",
        &[("Authorization", &format!("Bearer {}", root_key.trim()))],
    );
    let cluster: Value = serde_json::from_str(&cluster).expect("JSON");
    let shown = &cluster["members"][0]["backups"];
    assert!(
        shown["every_seconds"] == 43_200
            && shown["last_at"].is_string()
            && shown["failed_at"].is_null(),
        "{shown}"
    );
    assert!(
        curfew(
            &[
                "backup",
                "check",
                text(&backups[0]),
                "--data-dir",
                text(&data_dir)
            ],
            true
        )
        .contains("all of it can be read")
    );
}
