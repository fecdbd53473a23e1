//! Tests `curfew demo`: logging out across two devices, and cleaning up on exit.

use crate::node::BINARY;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::io::{BufReader, Read as _, Write as _};
use std::net::SocketAddr;
use test_support::http::{self, HttpResponse};
use test_support::{Process, clean_command, wait_until};

/// A browser window, with its own cookies.
struct BrowserWindow {
    address: SocketAddr,
    /// The demo serves each device under its own host name.
    host: String,
    cookies: String,
}

impl BrowserWindow {
    fn new(url: &str) -> Self {
        let host = url.trim_start_matches("http://").trim_end_matches('/');
        let port = host
            .split_once(':')
            .and_then(|(_, port)| port.parse().ok())
            .expect("a port");
        Self {
            address: SocketAddr::from(([127, 0, 0, 1], port)),
            host: host.to_owned(),
            cookies: String::new(),
        }
    }

    /// Retries on 503, which the demo returns during leader election.
    fn send(&self, method: &str, path: &str, body: &str) -> HttpResponse {
        let headers = [
            ("Host", self.host.as_str()),
            ("Cookie", &self.cookies),
            ("Content-Type", "application/json"),
        ];
        wait_until("the demo is available", || {
            let response = http::send_once(self.address, method, path, &headers, body.as_bytes());
            (response.status != 503).then_some(response)
        })
    }

    fn post(&mut self, path: &str, body: &Value) -> HttpResponse {
        let response = self.send("POST", path, &body.to_string());
        let cookie_headers = response
            .headers
            .iter()
            .filter(|(name, _)| name == "set-cookie");
        let cookies: Vec<_> = cookie_headers
            .filter_map(|(_, cookie)| cookie.split(';').next())
            .collect();
        if !cookies.is_empty() {
            self.cookies = cookies.join("; ");
        }
        response
    }

    fn get(&self, path: &str) -> HttpResponse {
        self.send("GET", path, "")
    }

    fn user(&self) -> Value {
        let mut response = self.get("/who");
        match response.status {
            200 => response.body["user"].take(),
            status => status.into(),
        }
    }
}

fn assert_rejects_cross_site_and_invalid_requests(window: &mut BrowserWindow) {
    for path in [
        "/console-key",
        "/devices/laptop/logout",
        "/nodes/1/unplug",
        "/nodes/1/kill",
    ] {
        for (name, value) in [("Sec-Fetch-Site", "same-site"), ("Host", "shop.example")] {
            let response = http::send_once(window.address, "POST", path, &[(name, value)], b"");
            assert_eq!(response.status, 404, "{path} with {name}: {value}");
        }
    }
    assert_eq!(window.get("/console-key").status, 404);
    for path in [
        "/nodes/0/kill",
        "/nodes/4/unplug",
        "/nodes/1/burn",
        "/devices/watch/login",
    ] {
        assert_eq!(window.post(path, &json!({})).status, 404, "{path}");
    }
    let page = window.get("/");
    assert_eq!(
        page.header("content-security-policy"),
        Some("default-src 'self'; frame-ancestors 'none'")
    );
    let ready: Vec<bool> = serde_json::from_value(window.get("/nodes").body).expect("JSON");
    assert_eq!(ready.len(), 3);
}

#[test]
fn global_logout_signs_out_other_device() {
    let dir = tempfile::tempdir().expect("create temp directory");
    let port = test_support::free_ports(2);
    let demo = Process::spawn(
        clean_command(BINARY)
            .args(["demo", "--port", &port.to_string()])
            .env("TMPDIR", dir.path()),
    );
    let banner = demo.wait_for_stderr("Ctrl-C");
    let first_words = banner
        .lines()
        .filter_map(|line| Some(line.trim().split_once(' ')?.0));
    let urls: Vec<_> = first_words
        .filter(|word| word.starts_with("http://"))
        .collect();
    let [mut laptop, mut phone] = [BrowserWindow::new(urls[0]), BrowserWindow::new(urls[1])];

    assert_eq!(laptop.user(), Value::Null);
    assert_rejects_cross_site_and_invalid_requests(&mut laptop);
    for window in [&mut laptop, &mut phone] {
        assert_eq!(
            window
                .post("/session/start", &json!({"user": "<img onerror=x>"}))
                .status,
            204
        );
        assert_eq!(window.user(), "<img onerror=x>");
    }
    assert_eq!(laptop.post("/nodes/2/kill", &json!({})).status, 204);
    let mut socket = test_support::connect(phone.address).expect("the demo listens");
    let headers = [
        ("Host", phone.host.as_str()),
        ("Connection", "close"),
        ("Cookie", &phone.cookies),
    ];
    socket
        .write_all(&http::encode("GET", "/watch", &headers, b""))
        .expect("sent");
    let mut events = BufReader::new(socket);
    http::read_head(&mut events)
        .expect("a response head")
        .expect(200, "");
    events
        .read_exact(&mut [0; 12])
        .expect("the stream has begun");
    let response = laptop.post("/end-everywhere", &json!({})).expect(200, "");
    assert!(response.body["ms"].is_number(), "{response:?}");
    let mut event = String::new();
    events.read_to_string(&mut event).expect("the stream ends");
    assert!(event.contains("event: ended\ndata: "), "{event}");
    assert_eq!(
        (laptop.user(), phone.user()),
        (Value::Null, Value::from(401)),
        "the phone still sends its JWT"
    );
    assert_eq!(phone.post("/session/renew", &json!({})).status, 204);
    assert_eq!(phone.user(), Value::Null);
    assert_eq!(laptop.post("/nodes/2/start", &json!({})).status, 204);

    demo.signal(Signal::INT);
    assert!(demo.wait().success());
    assert_eq!(
        std::fs::read_dir(dir.path())
            .expect("directory exists")
            .count(),
        0,
        "the demo leaves nothing behind"
    );
}
