//! A node answers, and can be stopped, while it is still reading its store.
//!
//! The header of the store is a named pipe here. So a start lasts until the test writes the header
//! into it.

use crate::node::{KeptConnection, ServeProcess};
use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;
use test_support::free_address;

/// A store that a node can read only when the test has written its header.
struct SlowStore {
    dir: TempDir,
    header: Vec<u8>,
}

impl SlowStore {
    fn make() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let mut node = ServeProcess::start(&dir.path().join("data"));
        node.wait_for("is ready");
        assert!(node.terminate().success());
        let path = dir.path().join("data/FORMAT");
        let header = fs::read(&path).expect("the store has a header");
        fs::remove_file(&path).expect("removed");
        assert!(
            Command::new("mkfifo")
                .arg(&path)
                .status()
                .expect("mkfifo runs")
                .success()
        );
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
    let node = ServeProcess::start(&store.data_dir());
    let unwritten = store.wait_for_reader();
    assert_eq!(node.terminate().code(), Some(0));
    drop(unwritten);
}

#[test]
fn starting_node_answers_on_connections_that_it_keeps() {
    let store = SlowStore::make();
    let node = ServeProcess::start(&store.data_dir());
    let mut header = store.wait_for_reader();
    let (mut api, mut admin) = (
        KeptConnection::open(node.api),
        KeptConnection::open(node.admin),
    );
    for connection in [&mut api, &mut admin] {
        assert!(
            connection
                .ask("GET", "/livez")
                .0
                .starts_with("HTTP/1.1 200")
        );
        let (head, body) = connection.ask("GET", "/readyz?verbose");
        assert!(
            head.starts_with("HTTP/1.1 503") && body.contains("this node is starting: opening"),
            "{body}"
        );
    }
    let (head, body) = api.ask("GET", "/v1/revocations");
    assert!(
        head.starts_with("HTTP/1.1 503")
            && head.contains("retry-after")
            && body.contains("\"node_stale\""),
        "{head}{body}"
    );
    assert!(api.ask("GET", "/nowhere").0.starts_with("HTTP/1.1 404"));
    header.write_all(&store.header).expect("the node reads it");
    drop(header);
    for connection in [&mut api, &mut admin] {
        while connection
            .ask("GET", "/readyz")
            .0
            .starts_with("HTTP/1.1 503")
        {
            std::thread::yield_now();
        }
        assert!(
            connection
                .ask("GET", "/readyz")
                .0
                .starts_with("HTTP/1.1 200")
        );
    }
    assert!(
        api.ask("GET", "/v1/revocations")
            .0
            .starts_with("HTTP/1.1 401")
    );
}

#[test]
fn failed_start_exits_with_its_reason() {
    let store = SlowStore::make();
    let node = ServeProcess::start(&store.data_dir());
    store
        .wait_for_reader()
        .write_all(b"another file\n")
        .expect("the node reads it");
    let (code, said) = node.end();
    assert!(
        code == Some(2) && said.starts_with("curfew: ") && said.contains("data"),
        "{code:?} {said}"
    );
}

/// systemd starts a node again after exit code 1, but not after 2.
#[test]
fn port_in_use_and_wrong_settings_exit_differently() {
    let dir = tempfile::tempdir().expect("a directory");
    let taken = TcpListener::bind(free_address()).expect("a free port");
    let serve = |listen: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_curfew"));
        command
            .args(["serve", "--data-dir"])
            .arg(dir.path().join("data"))
            .env("CURFEW__API__LISTEN", listen);
        command.output().expect("the program runs").status.code()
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
    let (code, said) = ServeProcess::start(&dir.path().join("data")).end();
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

/// The first signal begins the delay, and the second one ends it.
#[test]
fn stopping_node_still_answers_during_its_delay() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(env!("CARGO_BIN_EXE_curfew"));
    command.env("CURFEW__NODE__SHUTDOWN_DELAY_SECONDS", "300");
    let mut node = ServeProcess::start_by(command, &dir.path().join("data"));
    node.wait_for("is ready");
    node.signal();
    while KeptConnection::open(node.api)
        .ask("GET", "/readyz")
        .0
        .starts_with("HTTP/1.1 200")
    {
        std::thread::yield_now();
    }
    let (head, _) = KeptConnection::open(node.api).ask("GET", "/v1/revocations");
    assert!(
        head.starts_with("HTTP/1.1 401"),
        "a new connection is served: {head}"
    );
    assert!(node.terminate().success());
}

/// An earlier process has found that the data contradicts the cluster, and recorded that.
#[test]
fn g5_contradicting_data_is_never_served_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    let mut node = ServeProcess::start(&data_dir);
    node.wait_for("is ready");
    assert!(node.terminate().success());
    let path = data_dir.join("history");
    let mut history: serde_json::Value =
        serde_json::from_slice(&fs::read(&path).expect("the node has a history")).expect("JSON");
    history["history"]["contradiction"] = "replace this node".into();
    fs::write(&path, history.to_string()).expect("written");

    let mut node = ServeProcess::start(&data_dir);
    node.logged("replace this node");
    let mut admin = KeptConnection::open(node.admin);
    let ready = std::iter::repeat_with(|| admin.ask("GET", "/readyz?verbose").1)
        .find(|body| !body.contains("is starting"))
        .expect("an answer");
    assert!(
        ready.contains("\"not_ready\"") && ready.contains("replace this node"),
        "{ready}"
    );
    assert!(node.terminate().success());
}
