//! Tests a node's behavior during startup and shutdown.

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
struct SlowStore {
    dir: TempDir,
    header: Vec<u8>,
}

impl SlowStore {
    fn make() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let node = serve(&dir.path().join("data"));
        assert!(node.terminate().success());
        let path = dir.path().join("data/FORMAT");
        let header = fs::read(&path).expect("the store has a header");
        fs::remove_file(&path).expect("removed");
        Command::new("mkfifo").arg(&path).printed(true);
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
            .expect("the pipe is there")
    }
}

#[test]
fn signal_during_the_start_stops_the_node() {
    let store = SlowStore::make();
    let node = ServeProcess::spawn(&mut curfew(), &store.data_dir());
    let unwritten = store.wait_for_reader();
    assert_eq!(node.terminate().code(), Some(0));
    drop(unwritten);
}

#[test]
fn starting_node_answers_on_connections_that_it_keeps() {
    let store = SlowStore::make();
    let node = ServeProcess::spawn(&mut curfew(), &store.data_dir());
    let mut header = store.wait_for_reader();
    let (mut api, mut admin) = (
        HttpConnection::open(node.api),
        HttpConnection::open(node.admin),
    );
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
fn failed_start_exits_with_its_reason() {
    let store = SlowStore::make();
    let node = ServeProcess::spawn(&mut curfew(), &store.data_dir());
    store
        .wait_for_reader()
        .write_all(b"another file\n")
        .expect("the node reads it");
    let (code, said) = exit_reason(&node);
    assert!(
        code == Some(2) && said.starts_with("curfew: ") && said.contains("data"),
        "{code:?} {said}"
    );
}

/// systemd restarts a node after exit code 1, but not after 2.
#[test]
fn port_in_use_and_wrong_settings_exit_differently() {
    let dir = tempfile::tempdir().expect("a directory");
    let taken = TcpListener::bind(free_address()).expect("a free port");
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
        serve(&taken.local_addr().expect("bound").to_string()),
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
    .expect("written");
    let (code, said) = exit_reason(&ServeProcess::spawn(
        &mut curfew(),
        &dir.path().join("data"),
    ));
    assert!(
        code == Some(2)
            && said.contains("has no data, but this machine runs node 3 of cluster 7f3ac210"),
        "{code:?} {said}"
    );
    assert!(
        !dir.path().join("data").exists(),
        "a volume may still be mounted there"
    );
}

/// The first signal starts the shutdown delay, and the second cuts it short.
#[test]
fn stopping_node_still_answers_during_its_delay() {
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
fn g5_contradicting_data_is_never_served_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    let node = serve(&data_dir);
    assert!(node.terminate().success());
    let path = data_dir.join("history");
    let mut history: serde_json::Value =
        serde_json::from_slice(&fs::read(&path).expect("the node has a history")).expect("JSON");
    history["history"]["contradiction"] = "replace this node".into();
    fs::write(&path, history.to_string()).expect("written");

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
