//! Tests that idle, slow, and blocked clients cannot exhaust a node's resources.

mod memory_budget;

use crate::node::{ApiClient, TestDir, curfew, curfew_with_shell_setup, serve};
use curfew_consensus::raft::CONFIRMS_MAX;
use serde_json::json;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use test_support::http::{HttpConnection, encode, send_raw};
use test_support::{ServeProcess, connect, wait_until};

const OPEN_FILES_MAX: usize = 256;

#[test]
fn idle_connections_do_not_starve_active_clients() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = ServeProcess::start(
        &mut curfew_with_shell_setup(&format!("ulimit -n {OPEN_FILES_MAX}")),
        &dir.path().join("data"),
    );
    let mut active = HttpConnection::open(node.api);
    active.get("/livez");
    // Excess connections queue in the kernel's backlog, so `connect` does not block.
    let idle: Vec<TcpStream> = [node.api, node.admin, node.peer]
        .into_iter()
        .flat_map(|address| {
            (0..OPEN_FILES_MAX / 2).map_while(move |_| TcpStream::connect(address).ok())
        })
        .collect();
    assert!(idle.len() > OPEN_FILES_MAX);
    for address in [node.api, node.admin] {
        assert!(HttpConnection::open(address).get("/readyz").status == 200);
    }
    assert!(
        active.get("/readyz").status == 200,
        "a client that sends requests was closed"
    );
    assert!(node.exit_status().is_none() && node.terminate().success());
}

/// A slow request is disconnected and does not block other clients.
#[test]
fn unfinished_request_times_out() {
    let dir = TestDir::new();
    let node = serve(&dir.path("data"));
    let head = format!(
        "POST /v1/sessions HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {}\r\nContent-Type: application/json\r\n",
        node.root_key()
    );
    let partial = format!("{head}Content-Length: 100\r\n\r\n{{\"user_id\":");
    // The partial request arrives while the node is still handling the previous one.
    let pipelined = format!("{head}Content-Length: 17\r\n\r\n{{\"user_id\":\"a-b\"}}{partial}");
    let sockets = ["GET /livez HTTP/1.1\r\nHost: x\r\n", &partial, &pipelined]
        .map(|request| send_and_keep_open(node.api, request.as_bytes()));
    HttpConnection::open(node.api).get("/livez").expect(200, "");
    let [head, body, second] = sockets.map(|mut socket| {
        let mut text = String::new();
        let _ = socket.read_to_string(&mut text);
        text
    });
    assert!(head.starts_with("HTTP/1.1 408"), "{head:?}");
    assert!(
        body.starts_with("HTTP/1.1 408") && body.contains("request_timeout"),
        "{body:?}"
    );
    assert!(
        second.starts_with("HTTP/1.1 201")
            && second.contains("HTTP/1.1 408")
            && second.contains("request_timeout"),
        "{second:?}"
    );
}

#[test]
fn excess_confirmed_revocations_are_rejected_before_writing() {
    let dir = TestDir::new();
    // A node confirms nothing until it has been up for `max_staleness_ms`, so these requests all
    // block.
    let node = ServeProcess::start(
        curfew().env("CURFEW__POLICY__MAX_STALENESS_MS", "30000"),
        &dir.path("data"),
    );
    let root = ApiClient::root(&node);
    let admin = ApiClient::admin(&node);
    let [token, _] = root.create_session("ada");
    let revocation = |user: &str| {
        let headers = [
            ("Host", "x"),
            ("Connection", "close"),
            ("Authorization", &format!("Bearer {}", root.key)),
            ("Content-Type", "application/json"),
        ];
        let body = json!({"user_id": user, "confirm": "everywhere"}).to_string();
        encode("POST", "/v1/sessions/revoke", &headers, body.as_bytes())
    };
    let in_flight = || admin.metric("curfew_revocation_confirms_under_way");
    let waiting: Vec<_> = (0..CONFIRMS_MAX)
        .map(|_| send_and_keep_open(node.api, &revocation("nobody")))
        .collect();
    wait_until("all slots are taken", || {
        in_flight() == Some(CONFIRMS_MAX as f64)
    });
    let response = send_raw(node.api, &revocation("ada")).expect(504, "outcome_unknown");
    assert!(response.text.contains("the revocation was applied"));
    assert_eq!(root.accepts(&token), [false; 3]);
    drop(waiting);
    // The server notices a closed connection only when it sends the response.
    wait_until("all slots are free", || in_flight() == Some(0.0));
}

fn send_and_keep_open(address: SocketAddr, bytes: &[u8]) -> TcpStream {
    let mut socket = connect(address).expect("the node listens");
    socket.write_all(bytes).expect("sent");
    socket
}
