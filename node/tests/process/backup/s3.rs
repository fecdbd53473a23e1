//! Tests S3 backups against local `moto_server` and MinIO processes, which `scripts/install-tools`
//! installs. A test is skipped if its server is missing.

use crate::node::{ApiClient, CommandExt as _, TestDir, curfew, path_str, serve};
use curfew_backup::bucket::{Bucket, S3Address, S3Settings};
use serde_json::json;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use test_support::http::HttpConnection;
use test_support::{Process, ServeProcess, clean_command, free_address, wait_until};

/// Large enough to require a multipart upload.
const LARGE_OBJECT_BYTES: usize = 20 << 20;

/// An S3 server with a `backups` bucket. The process is killed on drop.
pub(super) struct S3Server {
    _process: Process,
    pub(super) address: SocketAddr,
    credentials: PathBuf,
}

impl S3Server {
    /// Returns `None` if `moto_server` is not installed.
    pub(super) fn start_moto(dir: &TestDir) -> Option<Self> {
        let program = std::env::var("MOTO_SERVER").unwrap_or_else(|_| "moto_server".to_owned());
        if test_support::skip_unless_installed(&[&program]) {
            return None;
        }
        let address = free_address();
        let host = address.ip().to_string();
        let port = address.port().to_string();
        let process = Process::spawn(clean_command(program).args(["-H", &host, "-p", &port]));
        let response = HttpConnection::open(address).request("PUT", "/backups", b"");
        response.expect("a response").expect(200, "");
        Some(Self::new(dir, process, address))
    }

    /// Unlike moto, MinIO verifies signatures. Returns `None` if it is not installed.
    fn start_minio(dir: &TestDir) -> Option<Self> {
        let installed = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/minio/bin/minio");
        let program = std::env::var("MINIO_SERVER").unwrap_or_else(|_| installed.to_owned());
        if test_support::skip_unless_installed(&[&program]) {
            return None;
        }
        let address = free_address();
        // MinIO treats each directory as a bucket.
        fs::create_dir_all(dir.path("minio/backups")).expect("create directory");
        let process = Process::spawn(
            clean_command(program)
                .env("HOME", dir.path("minio-home"))
                .env("MINIO_ROOT_USER", "tester")
                .env("MINIO_ROOT_PASSWORD", "of-no-value")
                .env("MINIO_UPDATE", "off")
                .env("MINIO_BROWSER", "off")
                .args(["server", "--address", &address.to_string()])
                .arg(dir.path("minio")),
        );
        let server = Self::new(dir, process, address);
        let prefix = "s3://backups/daily".parse().expect("an address");
        wait_until("MinIO serves the bucket", || {
            Bucket::open(&prefix, &server.settings())?.list(&prefix)
        });
        Some(server)
    }

    fn new(dir: &TestDir, process: Process, address: SocketAddr) -> Self {
        let credentials = dir.path("credentials");
        fs::write(
            &credentials,
            "[default]\naws_access_key_id = tester\naws_secret_access_key = of-no-value\n",
        )
        .expect("write file");
        Self {
            _process: process,
            address,
            credentials,
        }
    }

    pub(super) fn settings(&self) -> S3Settings {
        S3Settings {
            endpoint: Some(self.endpoint()),
            allow_http: true,
            credentials_file: Some(self.credentials.clone()),
            ..S3Settings::default()
        }
    }

    fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Starts a node that backs up to `s3://backups/daily`.
    pub(super) fn spawn_node(&self, data_dir: &Path) -> ServeProcess {
        let mut command = curfew();
        command
            .env("CURFEW__BACKUP__DIRECTORY", "s3://backups/daily")
            .env("CURFEW__BACKUP__S3_ENDPOINT", self.endpoint())
            .env("CURFEW__BACKUP__S3_ALLOW_HTTP", "true")
            .env("CURFEW__BACKUP__S3_CREDENTIALS_FILE", &self.credentials)
            .env("NO_PROXY", "*");
        ServeProcess::spawn(&mut command, data_dir)
    }

    /// Starts a node and waits for its first backup.
    pub(super) fn start_node(&self, data_dir: &Path) -> ServeProcess {
        let node = self.spawn_node(data_dir);
        node.wait_for_stderr("a backup was made by=\"schedule\"");
        node
    }

    /// Waits until a restore would keep this many sessions.
    pub(super) fn wait_until_archived(&self, node: &ServeProcess, sessions: u64) {
        let check = [
            "backup",
            "check",
            "s3://backups/daily/",
            "--json",
            "--data-dir",
            path_str(&node.data_dir),
        ];
        wait_until("the writes are archived", || {
            self.curfew(&check, true)
                .contains(&format!("\"sessions_that_stay\":{sessions}"))
        });
    }

    /// Runs a command against this server and returns its output.
    #[track_caller]
    pub(super) fn curfew(&self, args: &[&str], succeeds: bool) -> String {
        let mut command = curfew();
        command
            .env("AWS_ENDPOINT_URL", self.endpoint())
            .env("AWS_ALLOW_HTTP", "true");
        command
            .env("AWS_ACCESS_KEY_ID", "tester")
            .env("AWS_SECRET_ACCESS_KEY", "of-no-value")
            .env("NO_PROXY", "*");
        let output = command.args(args).run_checked(succeeds);
        assert!(!output.contains("of-no-value"), "a secret was printed");
        output
    }
}

#[test]
fn backs_up_to_and_restores_from_s3() {
    check_backup_and_restore(S3Server::start_moto);
}

#[test]
fn backs_up_to_and_restores_from_minio() {
    check_backup_and_restore(S3Server::start_minio);
}

fn check_backup_and_restore(start_server: fn(&TestDir) -> Option<S3Server>) {
    let dir = TestDir::new();
    let Some(s3) = start_server(&dir) else {
        return;
    };
    let old_dir = dir.path("old");
    let new_dir = dir.path("new");
    let backup = "s3://backups/curfew/state.backup";
    let node = s3.start_node(&old_dir);
    let admin = format!("http://{}", node.admin);
    let root_key = old_dir.join("root.key");
    let backup_args = [
        "backup",
        "--out",
        backup,
        "--admin-url",
        &admin,
        "--key-file",
        path_str(&root_key),
    ];
    assert!(s3.curfew(&backup_args, true).contains("position"));
    assert!(s3.curfew(&backup_args, false).contains("add --force"));
    s3.curfew(&[&backup_args[..], &["--force"]].concat(), true);
    let root = ApiClient::root(&node);
    let [active, revoked] = ["ada", "bob"].map(|user| root.create_session(user));
    let mut later_args = backup_args;
    later_args[2] = "s3://backups/daily/later.backup";
    s3.curfew(&later_args, true);
    assert_eq!(
        root.post("/v1/sessions/revoke", &json!({"user_id": "bob"}))
            .status,
        200
    );
    s3.wait_until_archived(&node, 1);
    assert!(node.terminate().success());
    let with_sessions = dir.path("with-sessions");
    let secret = old_dir.join("cluster.secret");
    let restore = [
        "restore",
        "s3://backups/daily",
        "--yes",
        "--data-dir",
        path_str(&with_sessions),
        "--secret-file",
        path_str(&secret),
    ];
    s3.curfew(&restore, true);
    let node = serve(&with_sessions);
    let root = ApiClient::root(&node);
    assert_eq!(
        [root.accepts(&active[0]), root.accepts(&revoked[0])],
        [[true; 3], [false; 3]]
    );
    assert!(
        s3.curfew(
            &["backup", "check", backup, "--data-dir", path_str(&old_dir)],
            true
        )
        .contains("intact and fully readable")
    );
    let output = s3.curfew(
        &[
            "backup",
            "check",
            "s3://backups/missing",
            "--data-dir",
            path_str(&old_dir),
        ],
        false,
    );
    assert!(output.contains("does not exist"), "{output}");
    let new_dir = dir.data_dir_with_secret(
        new_dir
            .file_name()
            .and_then(|name| name.to_str())
            .expect("a name"),
        &old_dir.join("cluster.secret"),
    );
    s3.curfew(&["restore", backup, "--data-dir", path_str(&new_dir)], true);
    serve(&new_dir);
    let settings = s3.settings();
    let daily: S3Address = "s3://backups/daily".parse().expect("an address");
    let objects = Bucket::open(&daily, &settings)
        .and_then(|bucket| bucket.list(&daily))
        .expect("a list");
    assert!(
        matches!(&objects[..], [scheduled, _] if scheduled.name.starts_with("curfew-1-") && scheduled.modified_at > 0),
        "{objects:?}"
    );
}

#[test]
fn object_is_visible_only_after_upload_finishes() {
    check_multipart_upload(S3Server::start_moto);
}

#[test]
fn object_is_visible_only_after_upload_finishes_on_minio() {
    check_multipart_upload(S3Server::start_minio);
}

fn check_multipart_upload(start_server: fn(&TestDir) -> Option<S3Server>) {
    let dir = TestDir::new();
    let Some(s3) = start_server(&dir) else {
        return;
    };
    let settings = s3.settings();
    let address = S3Address::parse_object(Path::new("s3://backups/large")).expect("an address");
    let bucket = Bucket::open(&address, &settings).expect("the settings are complete");
    let content: Vec<u8> = (0..LARGE_OBJECT_BYTES)
        .map(|i| (i % 251).to_le_bytes()[0])
        .collect();
    let mut aborted_upload = bucket.write(&address).expect("an upload");
    aborted_upload.write_all(&content).expect("sent");
    drop(aborted_upload);
    assert_eq!(bucket.size(&address), Ok(None));
    let mut upload = bucket.write(&address).expect("an upload");
    upload.write_all(&content).expect("sent");
    assert_eq!(bucket.size(&address), Ok(None));
    upload.finish().expect("finished");
    assert_eq!(bucket.size(&address), Ok(Some(LARGE_OBJECT_BYTES as u64)));
    let mut downloaded = Vec::new();
    bucket
        .read(&address)
        .expect("the object")
        .read_to_end(&mut downloaded)
        .expect("download succeeds");
    assert!(downloaded == content, "downloaded content differs");
    bucket.delete(&address).expect("deleted");
    assert_eq!(bucket.size(&address), Ok(None));
}

/// No server is needed, because the command must fail before sending a request.
#[test]
fn missing_credentials_are_reported() {
    let dir = TestDir::new();
    let mut command = curfew();
    command.env("AWS_ENDPOINT_URL", format!("https://{}", free_address()));
    command.args([
        "backup",
        "check",
        "s3://backups/x",
        "--data-dir",
        path_str(&dir.path("data")),
    ]);
    let error = command.run_checked(false);
    assert!(
        error.contains("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
        "{error}"
    );
}
