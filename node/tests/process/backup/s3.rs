//! Tests S3 backups against a local `moto_server` (Python package `moto[server]`). The tests are
//! skipped if it is not installed.

use crate::node::{ApiClient, CommandExt as _, TestDir, curfew, path_str, serve};
use curfew_backup::bucket::{Bucket, S3Address, S3Settings};
use serde_json::json;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use test_support::http::HttpConnection;
use test_support::{Process, ServeProcess, clean_command, free_address, wait_until};

/// Large enough to require a multipart upload.
const LARGE_OBJECT_BYTES: usize = 20 << 20;

/// A fake S3 server with a `backups` bucket. The process is killed on drop.
struct S3Server {
    _process: Process,
    address: SocketAddr,
    credentials: PathBuf,
}

impl S3Server {
    /// Returns `None` if `moto_server` is not installed.
    fn start(dir: &TestDir) -> Option<Self> {
        let address = free_address();
        let credentials = dir.path("credentials");
        fs::write(
            &credentials,
            "[default]\naws_access_key_id = tester\naws_secret_access_key = of-no-value\n",
        )
        .expect("write file");
        let program = std::env::var("MOTO_SERVER").unwrap_or_else(|_| "moto_server".to_owned());
        if test_support::skip_unless_installed(&[&program]) {
            return None;
        }
        let host = address.ip().to_string();
        let port = address.port().to_string();
        let process = Process::spawn(clean_command(program).args(["-H", &host, "-p", &port]));
        let response = HttpConnection::open(address).request("PUT", "/backups", b"");
        response.expect("a response").expect(200, "");
        Some(Self {
            _process: process,
            address,
            credentials,
        })
    }

    fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Starts a node that backs up to `s3://backups/daily`, and waits for its first backup.
    fn start_node(&self, endpoint: &str, data_dir: &Path) -> ServeProcess {
        let mut command = curfew();
        command
            .env("CURFEW__BACKUP__DIRECTORY", "s3://backups/daily")
            .env("CURFEW__BACKUP__S3_ENDPOINT", endpoint)
            .env("CURFEW__BACKUP__S3_ALLOW_HTTP", "true")
            .env("CURFEW__BACKUP__S3_CREDENTIALS_FILE", &self.credentials)
            .env("NO_PROXY", "*");
        let node = ServeProcess::spawn(&mut command, data_dir);
        node.wait_for_stderr("a backup was made by=\"schedule\"");
        node
    }

    /// Runs a command against this server and returns its output.
    #[track_caller]
    fn curfew(&self, args: &[&str], succeeds: bool) -> String {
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
    let dir = TestDir::new();
    let Some(s3) = S3Server::start(&dir) else {
        return;
    };
    let old_dir = dir.path("old");
    let new_dir = dir.path("new");
    let backup = "s3://backups/curfew/state.backup";
    let node = s3.start_node(&s3.endpoint(), &old_dir);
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
    wait_until("the bucket has the logout", || {
        let output = s3.curfew(
            &[
                "backup",
                "check",
                "s3://backups/daily/",
                "--data-dir",
                path_str(&old_dir),
                "--json",
            ],
            true,
        );
        output.contains("\"sessions_that_stay\":1")
    });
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
    let settings = S3Settings {
        endpoint: Some(s3.endpoint()),
        allow_http: true,
        credentials_file: Some(s3.credentials.clone()),
        ..S3Settings::default()
    };
    let daily: S3Address = "s3://backups/daily".parse().expect("an address");
    let objects = Bucket::open(&daily, &settings)
        .and_then(|bucket| bucket.list(&daily))
        .expect("a list");
    assert!(
        matches!(&objects[..], [scheduled, _] if scheduled.name.starts_with("curfew-1-") && scheduled.modified_at > 0),
        "{objects:?}"
    );
}

/// Forwards requests to `target`. When `stall_put` is set, the next PUT gets no response.
fn unreliable_proxy(target: SocketAddr, stall_put: Arc<AtomicBool>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address");
    let forward =
        move |mut client: TcpStream, stall_put: Arc<AtomicBool>| -> std::io::Result<u64> {
            // The server closes the connection after each response.
            let mut method = [0; 3];
            client.read_exact(&mut method)?;
            if &method == b"PUT" && stall_put.swap(false, Ordering::SeqCst) {
                return std::io::copy(&mut client, &mut std::io::sink());
            }
            let server = TcpStream::connect(target)?;
            std::thread::scope(|scope| {
                scope.spawn(|| std::io::copy(&mut method.chain(&client), &mut &server));
                let result = std::io::copy(&mut &server, &mut &client);
                client.shutdown(Shutdown::Both).and(result)
            })
        };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let stall_put = stall_put.clone();
            std::thread::spawn(move || forward(client, stall_put));
        }
    });
    address
}

/// The retry must not depend on the five-minute idle timeout, which exceeds the test's deadline.
#[test]
fn stalled_put_is_retried() {
    let dir = TestDir::new();
    let Some(s3) = S3Server::start(&dir) else {
        return;
    };
    let stall_put = Arc::new(AtomicBool::new(false));
    let data_dir = dir.path("node");
    let proxy = unreliable_proxy(s3.address, stall_put.clone());
    let node = s3.start_node(&format!("http://{proxy}"), &data_dir);
    stall_put.store(true, Ordering::SeqCst);
    wait_until("a PUT hangs", || !stall_put.load(Ordering::SeqCst));
    ApiClient::root(&node).create_session("ada");
    wait_until("the login is archived", || {
        let check = [
            "backup",
            "check",
            "s3://backups/daily",
            "--json",
            "--data-dir",
            path_str(&data_dir),
        ];
        s3.curfew(&check, true).contains("\"sessions_that_stay\":1")
    });
}

#[test]
fn object_is_visible_only_after_upload_finishes() {
    let dir = TestDir::new();
    let Some(s3) = S3Server::start(&dir) else {
        return;
    };
    let settings = S3Settings {
        endpoint: Some(s3.endpoint()),
        allow_http: true,
        credentials_file: Some(s3.credentials.clone()),
        ..S3Settings::default()
    };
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
