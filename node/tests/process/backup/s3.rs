//! Tests S3 backups against a local `moto_server` (Python package `moto[server]`). The tests are
//! skipped if it is not installed.

use crate::node::{ApiClient, CommandExt as _, TestFolders, curfew, serve, text};
use curfew_server::bucket::{Bucket, S3Address, S3Settings};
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
const LARGE_BYTES: usize = 20 << 20;

/// A fake S3 server with a `backups` bucket. The process is killed on drop.
struct Storage {
    _process: Process,
    address: SocketAddr,
    credentials: PathBuf,
}

impl Storage {
    /// Returns `None` if `moto_server` is not installed.
    fn start(home: &TestFolders) -> Option<Self> {
        let address = free_address();
        let credentials = home.path("credentials");
        fs::write(
            &credentials,
            "[default]\naws_access_key_id = tester\naws_secret_access_key = of-no-value\n",
        )
        .expect("written");
        let program = std::env::var("MOTO_SERVER").unwrap_or_else(|_| "moto_server".to_owned());
        if test_support::skip_unless_installed(&[&program]) {
            return None;
        }
        let (host, port) = (address.ip().to_string(), address.port().to_string());
        let process = Process::spawn(clean_command(program).args(["-H", &host, "-p", &port]));
        let created = HttpConnection::open(address).request("PUT", "/backups", b"");
        created.expect("a response").expect(200, "");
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
        let printed = command.args(args).printed(succeeds);
        assert!(!printed.contains("of-no-value"), "a secret was printed");
        printed
    }
}

#[test]
fn backup_in_a_bucket_is_restored() {
    let home = TestFolders::new();
    let Some(storage) = Storage::start(&home) else {
        return;
    };
    let (old, new, backup) = (
        home.path("old"),
        home.path("new"),
        "s3://backups/curfew/state.backup",
    );
    let node = storage.start_node(&storage.endpoint(), &old);
    let (admin, root_key) = (format!("http://{}", node.admin), old.join("root.key"));
    let make = [
        "backup",
        "--out",
        backup,
        "--admin-url",
        &admin,
        "--key-file",
        text(&root_key),
    ];
    assert!(storage.curfew(&make, true).contains("position"));
    assert!(storage.curfew(&make, false).contains("add --force"));
    storage.curfew(&[&make[..], &["--force"]].concat(), true);
    let root = ApiClient::root(&node);
    let [kept, ended] = ["ada", "bob"].map(|user| root.start(user));
    let mut later = make;
    later[2] = "s3://backups/daily/later.backup";
    storage.curfew(&later, true);
    assert_eq!(
        root.post("/v1/sessions/revoke", &json!({"user_id": "bob"}))
            .status,
        200
    );
    wait_until("the bucket has the logout", || {
        let said = storage.curfew(
            &[
                "backup",
                "check",
                "s3://backups/daily/",
                "--data-dir",
                text(&old),
                "--json",
            ],
            true,
        );
        said.contains("\"sessions_that_stay\":1")
    });
    assert!(node.terminate().success());
    let (with_sessions, secret) = (home.path("with-sessions"), old.join("cluster.secret"));
    let restore = [
        "restore",
        "s3://backups/daily",
        "--yes",
        "--data-dir",
        text(&with_sessions),
        "--secret-file",
        text(&secret),
    ];
    storage.curfew(&restore, true);
    let node = serve(&with_sessions);
    let root = ApiClient::root(&node);
    assert_eq!(
        [root.accepts(&kept[0]), root.accepts(&ended[0])],
        [[true; 3], [false; 3]]
    );
    assert!(
        storage
            .curfew(&["backup", "check", backup, "--data-dir", text(&old)], true)
            .contains("intact and fully readable")
    );
    let missing = storage.curfew(
        &[
            "backup",
            "check",
            "s3://backups/missing",
            "--data-dir",
            text(&old),
        ],
        false,
    );
    assert!(missing.contains("does not exist"), "{missing}");
    let new = home.with_secret(
        new.file_name()
            .and_then(|name| name.to_str())
            .expect("a name"),
        &old.join("cluster.secret"),
    );
    storage.curfew(&["restore", backup, "--data-dir", text(&new)], true);
    serve(&new);
    let settings = S3Settings {
        endpoint: Some(storage.endpoint()),
        allow_http: true,
        credentials_file: Some(storage.credentials.clone()),
        ..S3Settings::default()
    };
    let daily: S3Address = "s3://backups/daily".parse().expect("an address");
    let listed = Bucket::open(&daily, &settings)
        .and_then(|bucket| bucket.list(&daily))
        .expect("a list");
    assert!(
        matches!(&listed[..], [own, _] if own.name.starts_with("curfew-1-") && own.written > 0),
        "{listed:?}"
    );
}

/// Forwards requests to `target`. When `stall_put` is set, the next PUT gets no response.
fn unreliable_proxy(target: SocketAddr, swallow: Arc<AtomicBool>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address");
    let forward = move |mut client: TcpStream, swallow: Arc<AtomicBool>| -> std::io::Result<u64> {
        // The server closes the connection after each response.
        let mut method = [0; 3];
        client.read_exact(&mut method)?;
        if &method == b"PUT" && swallow.swap(false, Ordering::SeqCst) {
            return std::io::copy(&mut client, &mut std::io::sink());
        }
        let server = TcpStream::connect(target)?;
        std::thread::scope(|scope| {
            scope.spawn(|| std::io::copy(&mut method.chain(&client), &mut &server));
            let copied = std::io::copy(&mut &server, &mut &client);
            client.shutdown(Shutdown::Both).and(copied)
        })
    };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let swallow = swallow.clone();
            std::thread::spawn(move || forward(client, swallow));
        }
    });
    address
}

/// The retry must not depend on the five-minute idle timeout, which exceeds the test's deadline.
#[test]
fn unanswered_put_is_retried() {
    let home = TestFolders::new();
    let Some(storage) = Storage::start(&home) else {
        return;
    };
    let (swallow, data_dir) = (Arc::new(AtomicBool::new(false)), home.path("node"));
    let proxy = unreliable_proxy(storage.address, swallow.clone());
    let node = storage.start_node(&format!("http://{proxy}"), &data_dir);
    swallow.store(true, Ordering::SeqCst);
    wait_until("a PUT hangs", || !swallow.load(Ordering::SeqCst));
    ApiClient::root(&node).start("ada");
    wait_until("the login is archived", || {
        let check = [
            "backup",
            "check",
            "s3://backups/daily",
            "--json",
            "--data-dir",
            text(&data_dir),
        ];
        storage
            .curfew(&check, true)
            .contains("\"sessions_that_stay\":1")
    });
}

#[test]
fn object_appears_only_when_it_is_whole() {
    let home = TestFolders::new();
    let Some(storage) = Storage::start(&home) else {
        return;
    };
    let settings = S3Settings {
        endpoint: Some(storage.endpoint()),
        allow_http: true,
        credentials_file: Some(storage.credentials.clone()),
        ..S3Settings::default()
    };
    let address = S3Address::of_object(Path::new("s3://backups/large")).expect("an address");
    let bucket = Bucket::open(&address, &settings).expect("the settings are complete");
    let content: Vec<u8> = (0..LARGE_BYTES)
        .map(|at| (at % 251).to_le_bytes()[0])
        .collect();
    let mut broken = bucket.write(&address).expect("an upload");
    broken.write_all(&content).expect("sent");
    drop(broken);
    assert_eq!(bucket.size(&address), Ok(None));
    let mut whole = bucket.write(&address).expect("an upload");
    whole.write_all(&content).expect("sent");
    assert_eq!(bucket.size(&address), Ok(None));
    whole.finish().expect("finished");
    assert_eq!(bucket.size(&address), Ok(Some(LARGE_BYTES as u64)));
    let mut read = Vec::new();
    bucket
        .read(&address)
        .expect("the object")
        .read_to_end(&mut read)
        .expect("all of it");
    assert!(read == content, "the object has another content");
    bucket.delete(&address).expect("deleted");
    assert_eq!(bucket.size(&address), Ok(None));
}

/// No server is needed, because the command must fail before sending a request.
#[test]
fn missing_credentials_are_named() {
    let home = TestFolders::new();
    let mut command = curfew();
    command.env("AWS_ENDPOINT_URL", format!("https://{}", free_address()));
    command.args([
        "backup",
        "check",
        "s3://backups/x",
        "--data-dir",
        text(&home.path("data")),
    ]);
    let refusal = command.printed(false);
    assert!(
        refusal.contains("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
        "{refusal}"
    );
}
