//! Work in progress stays within the node's memory budget, and never keeps a logout out.

use crate::node::{ApiClient, LocalNode, TestDir};
use serde_json::json;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use test_support::redis::{RedisClient, encode};
use test_support::{connect, free_address, http, wait_until};

const OK: &str = "+OK\r\n";

/// A node with a budget of 2 to 32 MiB, depending on how much the process uses.
struct SmallNode {
    local: LocalNode,
    redis: SocketAddr,
    _dir: TestDir,
}

impl SmallNode {
    fn start() -> Self {
        let (dir, redis) = (TestDir::new(), free_address());
        let settings = [
            ("CURFEW__NODE__MEMORY_BYTES", &*(128 << 20).to_string()),
            ("CURFEW__REDIS__LISTEN", &redis.to_string()),
        ];
        Self {
            local: LocalNode::start(&dir, "data", &settings),
            redis,
            _dir: dir,
        }
    }

    fn client(&self) -> RedisClient {
        RedisClient::log_in(self.redis, &self.local.node.root_key())
    }

    fn metric(&self, name: &str) -> f64 {
        ApiClient::admin(&self.local.node).metric(name).expect(name)
    }

    fn wait_until_nothing_is_held(&self) {
        wait_until("the budget is free", || {
            self.metric("curfew_work_memory_bytes") == 0.0
        });
    }
}

fn login(bytes: usize) -> String {
    json!({"cookie": {}, "passport": {"user": "ada"}, "cart": "x".repeat(bytes)}).to_string()
}

fn assert_closed(mut socket: TcpStream) {
    let result = socket.read_to_end(&mut Vec::new());
    assert!(
        result.is_ok() || result.is_err_and(|error| error.kind() == ErrorKind::ConnectionReset)
    );
}

#[test]
fn reply_beyond_the_budget_is_refused_and_its_memory_is_returned() {
    let node = SmallNode::start();
    let mut client = node.client();
    assert_eq!(client.call(&["SET", "sess:1", &login(60_000)]), OK);

    let command = [&["MGET"][..], &["sess:1"; 500]].concat();
    client.send_raw(&encode(&command));
    let reply = client.read_raw();
    assert!(reply.starts_with("-LOADING this node is low on memory"));
    assert!(client.call(&command[..4]).starts_with("*3\r\n$60"));
    node.wait_until_nothing_is_held();
}

#[test]
fn pipeline_of_reads_may_exceed_the_budget() {
    let node = SmallNode::start();
    let mut client = node.client();
    assert_eq!(client.call(&["SET", "sess:1", &login(60_000)]), OK);

    client.send_raw(&encode(&["GET", "sess:1"]).repeat(800));
    for _ in 0..800 {
        assert!(client.read_raw().starts_with("$60"));
    }
    node.wait_until_nothing_is_held();
}

#[test]
fn unfinished_values_give_way_to_logouts_and_saves() {
    let node = SmallNode::start();
    assert_eq!(node.client().call(&["SET", "sess:1", &login(10)]), OK);

    // Together, these announce ten times the largest budget.
    let save = encode(&["SET", "sess:2", &login(150_000)]);
    let mut stalled: Vec<_> = (0..400).map(|_| node.client()).collect();
    for client in &mut stalled {
        client.send_raw(&save[..100]);
    }
    assert!(node.metric("curfew_work_memory_bytes") <= f64::from(32 << 20));
    assert_eq!(node.client().call(&["DEL", "sess:1"]), ":1\r\n");

    wait_until("a save succeeds", || {
        node.client().call(&["SET", "sess:3", &login(20_000)]) == OK
    });
    let closed = r#"curfew_connections_closed_total{listener="redis",reason="memory"}"#;
    wait_until("stalled connections are closed", || {
        node.metric(closed) > 0.0
    });
}

#[test]
fn long_headers_and_long_pipelines_are_closed_when_memory_is_low() {
    let node = SmallNode::start();
    let api = node.local.node.api;
    let [token, _] = node.local.root().create_session("ada");

    let headers = format!("GET /livez HTTP/1.1\r\nCookie: {}", "a".repeat(100_000));
    let pipeline = "GET /livez HTTP/1.1\r\n\r\n".repeat(5_000);
    let sockets: Vec<_> = (std::iter::repeat_n(&headers, 200).chain([&pipeline]))
        .map(|request| {
            let mut socket = connect(api).expect("a connection");
            // The node may close the connection before it has read everything.
            let _ = socket.write_all(request.as_bytes());
            socket
        })
        .collect();
    let body = json!({"session_token": token});
    let logout = node.local.root().post("/v1/sessions/revoke", &body);
    assert_eq!(logout.status, 200);

    sockets.into_iter().for_each(assert_closed);
    let closed = r#"curfew_connections_closed_total{listener="api",reason="memory"}"#;
    assert!(node.metric(closed) > 0.0);
    node.wait_until_nothing_is_held();
}

#[test]
fn json_that_would_outgrow_the_budget_is_refused_before_it_is_parsed() {
    let node = SmallNode::start();
    let (api, admin) = (node.local.node.api, node.local.node.admin);
    // Parsed, these 240 KB need 28 MB, and then as much again for the request.
    let nested = (0..25).fold(json!(0), |inner, _| json!({"": inner}));
    let values = vec![nested; 1_900];
    let call = json!({"path": "/v1/sessions/data", "body": {"set": values}});
    let authorization = format!("Bearer {}", node.local.node.root_key());
    let headers = [
        ("Authorization", &*authorization),
        ("Content-Type", "application/json"),
    ];
    for (address, path, body) in [
        (api, "/v1/batch", json!({"request": values})),
        (api, "/v1/batch", json!({"requests": [call]})),
        (
            admin,
            "/admin/v1/sessions/import",
            json!({"sessions": values}),
        ),
    ] {
        let body = body.to_string();
        http::send_once(address, "POST", path, &headers, body.as_bytes()).expect(503, "overloaded");
    }
    node.wait_until_nothing_is_held();
}

#[test]
fn request_lines_in_a_body_are_not_charged_as_requests() {
    let node = SmallNode::start();
    let api = node.local.root();
    let session = api.post("/v1/sessions", &json!({"user_id": "ada"}));
    let id = session.json_string("/session/session_id");
    let data = json!(" HTTP/1.".repeat(7_000));
    let response = api.send("PUT", &format!("/v1/sessions/{id}/data"), &[], &data);
    response.expect(204, "");
}

#[test]
fn budget_recovers_when_memory_is_freed_between_live_values() {
    let node = SmallNode::start();
    let api = node.local.root();
    let budget = || node.metric("curfew_work_memory_max_bytes");
    let before = budget();
    let paths: Vec<_> = (0..220)
        .map(|user| api.post("/v1/sessions", &json!({"user_id": user.to_string()})))
        .map(|session| session.json_string("/session/session_id"))
        .map(|id| format!("/v1/sessions/{id}/data"))
        .collect();
    let large = json!("x".repeat(60_000));
    for path in &paths {
        api.send("PUT", path, &[], &large).expect(204, "");
    }
    for path in paths.chunks(16).flat_map(|group| &group[1..]) {
        api.send("PUT", path, &[], &json!("x")).expect(204, "");
    }
    wait_until("the budget recovers", || budget() >= 0.9 * before);
}
