//! Tests a node's behavior during startup and shutdown.

mod data_dir_owner;
mod session_locks;

use crate::node::{CommandExt as _, curfew, exit_reason, serve};
use rustix::process::Signal;
use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;
use test_support::http::HttpConnection;
use test_support::{ServeProcess, free_address, wait_until};

/// A store whose header is a named pipe, so startup blocks until the test writes the header.
struct BlockingStore {
    dir: TempDir,
    header: Vec<u8>,
}

impl BlockingStore {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let node = serve(&dir.path().join("data"));
        assert!(node.terminate().success());
        let path = dir.path().join("data/FORMAT");
        let header = fs::read(&path).expect("the store has a header");
        fs::remove_file(&path).expect("removed");
        Command::new("mkfifo").arg(&path).run_checked(true);
        Self { dir, header }
    }

    fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// Waits until a node opens the header.
    fn wait_for_reader(&self) -> File {
        OpenOptions::new()
            .write(true)
            .open(self.data_dir().join("FORMAT"))
            .expect("pipe exists")
    }
}

#[test]
fn signal_during_startup_stops_node() {
    let store = BlockingStore::new();
    let node = ServeProcess::spawn(&mut curfew(), &store.data_dir());
    let pipe = store.wait_for_reader();
    assert_eq!(node.terminate().code(), Some(0));
    drop(pipe);
}

#[test]
fn connections_opened_during_startup_are_served_and_stay_open() {
    let store = BlockingStore::new();
    let node = ServeProcess::spawn(&mut curfew(), &store.data_dir());
    let mut header = store.wait_for_reader();
    let mut api = HttpConnection::open(node.api);
    let mut admin = HttpConnection::open(node.admin);
    for connection in [&mut api, &mut admin] {
        assert!(connection.get("/livez").status == 200);
        let ready = connection.get("/readyz?verbose");
        assert!(
            ready.status == 503 && ready.text.contains("this node is starting: opening"),
            "{ready:?}"
        );
    }
    let stale = api.get("/v1/revocations").expect(503, "node_stale");
    assert!(stale.header("retry-after").is_some(), "{stale:?}");
    assert!(api.get("/nowhere").status == 404);
    // The node reads the header again once it runs, so replace the pipe with a regular file.
    let path = store.data_dir().join("FORMAT");
    std::fs::remove_file(&path).expect("the pipe exists");
    std::fs::write(&path, &store.header).expect("a writable directory");
    header.write_all(&store.header).expect("the node reads it");
    drop(header);
    for connection in [&mut api, &mut admin] {
        wait_until("the node has started", || {
            connection.get("/readyz").status != 503
        });
        assert_eq!(connection.get("/readyz").status, 200);
    }
    assert!(api.get("/v1/revocations").status == 401);
}

#[test]
fn startup_failure_exits_with_error_message() {
    let store = BlockingStore::new();
    let node = ServeProcess::spawn(&mut curfew(), &store.data_dir());
    store
        .wait_for_reader()
        .write_all(b"another file\n")
        .expect("the node reads it");
    let (code, message) = exit_reason(&node);
    assert!(
        code == Some(2) && message.starts_with("curfew: ") && message.contains("data"),
        "{code:?} {message}"
    );
}

/// systemd restarts a node after exit code 1, but not after 2.
#[test]
fn port_conflict_and_invalid_config_have_different_exit_codes() {
    let dir = tempfile::tempdir().expect("a directory");
    let listener = TcpListener::bind(free_address()).expect("a free port");
    let serve = |listen: &str| {
        let mut command = curfew();
        command
            .args(["serve", "--data-dir"])
            .arg(dir.path().join("data"))
            .env("CURFEW__API__LISTEN", listen)
            .env("CURFEW__ADMIN__LISTEN", free_address().to_string())
            .env("CURFEW__PEER__LISTEN", free_address().to_string());
        command.run().status.code()
    };
    assert_eq!(
        serve(&listener.local_addr().expect("bound").to_string()),
        Some(1)
    );
    assert_eq!(serve("nowhere"), Some(2));
}

#[test]
fn member_without_its_data_does_not_start() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(
        dir.path().join("data.member"),
        "this machine runs node 3 of cluster 7f3ac210\n",
    )
    .expect("write file");
    let (code, message) = exit_reason(&ServeProcess::spawn(
        &mut curfew(),
        &dir.path().join("data"),
    ));
    assert!(
        code == Some(2)
            && message.contains("has no data, but this machine runs node 3 of cluster 7f3ac210"),
        "{code:?} {message}"
    );
    assert!(
        !dir.path().join("data").exists(),
        "a volume may still be mounted there"
    );
}

/// The first signal starts the shutdown delay, and the second cuts it short.
#[test]
fn node_serves_requests_during_shutdown_delay() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = curfew();
    command.env("CURFEW__NODE__SHUTDOWN_DELAY_SECONDS", "300");
    let node = ServeProcess::start(&mut command, &dir.path().join("data"));
    node.signal(Signal::TERM);
    let get = |path| HttpConnection::open(node.api).get(path);
    wait_until("the node is no longer ready", || {
        get("/readyz").status != 200
    });
    assert_eq!(
        get("/v1/revocations").status,
        401,
        "a new connection is served"
    );
    assert!(node.terminate().success());
}

/// Simulates a previous run having recorded that its data diverged from the cluster.
#[test]
fn diverged_node_stays_unready_after_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    let node = serve(&data_dir);
    assert!(node.terminate().success());
    let path = data_dir.join("history");
    let mut history: serde_json::Value =
        serde_json::from_slice(&fs::read(&path).expect("the node has a history")).expect("JSON");
    history["history"]["contradiction"] = "replace this node".into();
    fs::write(&path, history.to_string()).expect("write file");

    let node = ServeProcess::spawn(&mut curfew(), &data_dir);
    node.wait_for_stderr("replace this node");
    let mut admin = HttpConnection::open(node.admin);
    let ready = wait_until("the node has started", || {
        Some(admin.get("/readyz?verbose").text).filter(|body| !body.contains("is starting"))
    });
    assert!(
        ready.contains("\"not_ready\"") && ready.contains("replace this node"),
        "{ready}"
    );
    assert!(node.terminate().success());
}
