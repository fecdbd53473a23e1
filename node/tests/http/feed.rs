//! Listing, streaming, and acknowledging revocations over HTTP.

use crate::node::{HttpNode, KEY, node};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use test_support::http::{HttpResponse, read_head};

pub(crate) struct Events {
    lines: BufReader<TcpStream>,
    pub(crate) head: HttpResponse,
}

#[derive(Debug)]
pub(crate) struct FeedEvent {
    id: Option<String>,
    pub(crate) name: String,
    pub(crate) data: Value,
}

impl Events {
    pub(crate) fn open(node: HttpNode, query: &str, header: &str) -> Self {
        Self::open_as(KEY, node, query, header)
    }

    pub(crate) fn open_as(key: &str, node: HttpNode, query: &str, header: &str) -> Self {
        let mut socket = test_support::connect(node.api).expect("the node listens");
        let request = format!(
            "GET /v1/revocations/stream{query} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {key}\r\n{header}\r\n"
        );
        socket.write_all(request.as_bytes()).expect("the request");
        let mut lines = BufReader::new(socket);
        let head = read_head(&mut lines).expect("a response head");
        Self { lines, head }
    }

    /// Reads to the end of the stream and asserts that it was not truncated.
    pub(crate) fn end(mut self) {
        let mut rest = String::new();
        self.lines
            .read_to_string(&mut rest)
            .expect("the stream ends");
        assert!(
            rest.ends_with("0\r\n\r\n"),
            "the body was broken off: {rest:?}"
        );
    }

    /// Reads the next event, skipping other lines such as chunk sizes.
    fn next(&mut self) -> FeedEvent {
        let mut event = FeedEvent {
            id: None,
            name: String::new(),
            data: Value::Null,
        };
        loop {
            let mut line = String::new();
            assert!(
                self.lines.read_line(&mut line).expect("a line") > 0,
                "the stream ended"
            );
            match line.trim_end().split_once(": ") {
                Some(("id", id)) => event.id = Some(id.to_owned()),
                Some(("event", name)) => name.clone_into(&mut event.name),
                Some(("data", data)) => {
                    event.data = serde_json::from_str(data).expect("JSON");
                    return event;
                }
                _ => {}
            }
        }
    }

    pub(crate) fn next_named(&mut self, name: &str) -> FeedEvent {
        self.next_of(&[name])
    }

    /// Skips events until one matches any of `names`.
    pub(crate) fn next_of(&mut self, names: &[&str]) -> FeedEvent {
        loop {
            let event = self.next();
            if names.contains(&event.name.as_str()) {
                return event;
            }
        }
    }
}

#[test]
fn stream_sends_hello_heartbeats_and_revocations() {
    let node = node();
    let mut events = Events::open(node, "?ack=1&stale=fail_closed&nonce=n-1", "");
    assert_eq!(events.head.status, 200);
    for (name, value) in [
        ("content-type", "text/event-stream"),
        ("cache-control", "no-store"),
        ("x-accel-buffering", "no"),
    ] {
        assert_eq!(events.head.header(name), Some(value), "{name}");
    }
    let hello = events.next();
    assert_eq!(
        (hello.name.as_str(), &hello.data["nonce"]),
        ("hello", &json!("n-1"))
    );
    assert!(events.next_named("heartbeat").data["fresh"].is_boolean());
    let session = node.start("feed-1");
    let ended = node
        .post(
            "/v1/sessions/revoke",
            &json!({"session_id": session.id, "reason": "logout"}),
        )
        .expect(200, "");
    let reported = loop {
        let event = events.next_named("revocation");
        if event.data["index"] == ended.body["index"] {
            break event;
        }
    };
    assert_eq!(reported.id, Some(ended.text_of("/position")));
    let revocation = &reported.data["revocations"][0];
    assert_eq!(
        (
            &revocation["scope"],
            &revocation["session_id"],
            &revocation["reason"]
        ),
        (&json!("session"), &json!(session.id), &json!("logout"))
    );

    let subscriber = hello.data["subscriber"].as_str().expect("a subscriber");
    let ack = json!({"subscriber": subscriber, "index": ended.body["index"], "nonce": "n-2"});
    let reply = node.post("/v1/revocations/ack", &ack).expect(200, "");
    assert_eq!(
        (&reply.body["nonce"], &reply.body["boot"]),
        (&json!("n-2"), &hello.data["boot"])
    );
    assert!(
        [
            "index",
            "fresh",
            "staleness_ms",
            "max_staleness_ms",
            "t_ms",
            "now"
        ]
        .iter()
        .all(|member| !reply.body[member].is_null()),
        "{reply:?}"
    );
    node.post(
        "/v1/revocations/ack",
        &json!({"subscriber": "another", "index": 1}),
    )
    .expect(404, "subscriber_not_found");
    node.post(
        "/v1/revocations/ack",
        &json!({"subscriber": subscriber, "index": 1_u64 << 52}),
    )
    .expect(400, "invalid_field");
}

#[test]
fn stream_resumes_after_the_given_position() {
    let node = node();
    let (first, second) = (node.start("feed-2"), node.start("feed-2"));
    let one = node
        .post("/v1/sessions/revoke", &json!({"session_id": first.id}))
        .expect(200, "");
    let two = node
        .post("/v1/sessions/revoke", &json!({"session_id": second.id}))
        .expect(200, "");
    let after = one.text_of("/position");
    let is_second = |mut events: Events| {
        loop {
            let event = events.next_named("revocation");
            assert_ne!(
                event.data["index"], one.body["index"],
                "what was seen came again"
            );
            if event.data["index"] == two.body["index"] {
                return;
            }
        }
    };
    is_second(Events::open(node, &format!("?after={after}"), ""));
    is_second(Events::open(
        node,
        "",
        &format!("Last-Event-ID: {after}\r\n"),
    ));
    // Browsers reconnect with the original URL, so the header takes precedence over the parameter.
    is_second(Events::open(
        node,
        &format!("?after={}", first.position),
        &format!("Last-Event-ID: {after}\r\n"),
    ));
    assert_eq!(
        Events::open(node, "?after=00000001.1", "")
            .next_named("resync")
            .name,
        "resync"
    );
}

#[test]
fn stream_with_invalid_parameters_is_refused() {
    let node = node();
    for query in [
        "after=x",
        "after=7f3ac210.01",
        "ack=yes",
        "stale=ask",
        "ack=1&stale=open",
        "ack=1&stale=accept",
        "nonce=a%0Ab",
    ] {
        node.get(&format!("/v1/revocations/stream?{query}"))
            .expect(400, "invalid_field");
    }
    node.ask_with(
        "GET",
        "/v1/revocations/stream",
        &[("Last-Event-ID", "x")],
        None,
    )
    .expect(400, "invalid_field");
    assert_eq!(
        node.ask("HEAD", "/v1/revocations/stream", None)
            .header("content-type"),
        Some("text/event-stream"),
        "a head, and no stream behind it"
    );
}

#[test]
fn revocation_list_has_what_a_verifier_needs() {
    let node = node();
    let session = node.start("feed-3");
    let ended = node
        .post(
            "/v1/sessions/revoke",
            &json!({"session_id": session.id, "reason": "stolen"}),
        )
        .expect(200, "");
    let mut cursor = None::<String>;
    let found = loop {
        let page = cursor
            .as_ref()
            .map(|cursor| format!("&cursor={cursor}"))
            .unwrap_or_default();
        let reply = node
            .get(&format!("/v1/revocations?limit=2&nonce=n{page}"))
            .expect(200, "");
        assert_eq!(reply.body["nonce"], "n");
        assert!(
            [
                "position",
                "boot",
                "t_ms",
                "now",
                "fresh",
                "staleness_ms",
                "max_staleness_ms"
            ]
            .iter()
            .all(|member| !reply.body[member].is_null())
        );
        let listed = reply.body["revocations"]
            .as_array()
            .expect("revocations")
            .clone();
        if let Some(found) = listed
            .into_iter()
            .find(|one| one["session_id"] == *session.id)
        {
            break found;
        }
        cursor = Some(reply.text_of("/next_cursor"));
    };
    assert_eq!(
        (&found["index"], &found["reason"], &found["user_id"]),
        (&ended.body["index"], &json!("stolen"), &json!("feed-3"))
    );
    let later = node
        .get(&format!(
            "/v1/revocations?after={}",
            ended.text_of("/position")
        ))
        .expect(200, "");
    assert!(later.body["revocations"].as_array().is_some_and(|all| {
        all.iter()
            .all(|one| one["index"].as_u64() > ended.body["index"].as_u64())
    }));
}
