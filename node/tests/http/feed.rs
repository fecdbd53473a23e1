//! Listing, streaming, and acknowledging revocations over HTTP.

use crate::node::{HttpNode, ROOT_KEY, node};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use test_support::http::{HttpResponse, read_head};

pub(crate) const SCOPES: &str = "session, user, all, key, change, application";

pub(crate) struct EventStream {
    reader: BufReader<TcpStream>,
    pub(crate) head: HttpResponse,
}

#[derive(Debug)]
pub(crate) struct FeedEvent {
    id: Option<String>,
    pub(crate) name: String,
    pub(crate) data: Value,
}

impl EventStream {
    pub(crate) fn open(node: HttpNode, query: &str, header: &str) -> Self {
        Self::open_as(ROOT_KEY, node, query, header)
    }

    pub(crate) fn open_as(key: &str, node: HttpNode, query: &str, header: &str) -> Self {
        let mut socket = test_support::connect(node.api).expect("the node listens");
        let request = format!(
            "GET /v1/revocations/stream{query} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {key}\r\nCurfew-Scopes: {SCOPES}\r\n{header}\r\n"
        );
        socket.write_all(request.as_bytes()).expect("the request");
        let mut reader = BufReader::new(socket);
        let head = read_head(&mut reader).expect("a response head");
        Self { reader, head }
    }

    /// Reads to the end of the stream and asserts that it was not truncated.
    pub(crate) fn assert_clean_end(mut self) {
        let mut rest = String::new();
        self.reader
            .read_to_string(&mut rest)
            .expect("the stream ends");
        assert!(
            rest.ends_with("0\r\n\r\n"),
            "the body was truncated: {rest:?}"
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
                self.reader.read_line(&mut line).expect("a line") > 0,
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
        self.next_matching(&[name])
    }

    /// Skips events until one matches any of `names`.
    pub(crate) fn next_matching(&mut self, names: &[&str]) -> FeedEvent {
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
    let mut events = EventStream::open(node, "?ack=1&stale=fail_closed&nonce=n-1", "");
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
    let session = node.create_session("feed-1");
    let revoke_response = node
        .post(
            "/v1/sessions/revoke",
            &json!({"session_id": session.id, "reason": "logout"}),
        )
        .expect(200, "");
    let event = loop {
        let event = events.next_named("revocation");
        if event.data["index"] == revoke_response.body["index"] {
            break event;
        }
    };
    assert_eq!(event.id, Some(revoke_response.json_string("/position")));
    let revocation = &event.data["revocations"][0];
    assert_eq!(
        (
            &revocation["scope"],
            &revocation["session_id"],
            &revocation["reason"]
        ),
        (&json!("session"), &json!(session.id), &json!("logout"))
    );

    let subscriber = hello.data["subscriber"].as_str().expect("a subscriber");
    let ack =
        json!({"subscriber": subscriber, "index": revoke_response.body["index"], "nonce": "n-2"});
    let response = node.post("/v1/revocations/ack", &ack).expect(200, "");
    assert_eq!(
        (&response.body["nonce"], &response.body["boot"]),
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
        .all(|field| !response.body[field].is_null()),
        "{response:?}"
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
    let first = node.create_session("feed-2");
    let second = node.create_session("feed-2");
    let first_revocation = node
        .post("/v1/sessions/revoke", &json!({"session_id": first.id}))
        .expect(200, "");
    let second_revocation = node
        .post("/v1/sessions/revoke", &json!({"session_id": second.id}))
        .expect(200, "");
    let after = first_revocation.json_string("/position");
    let assert_resumes = |mut events: EventStream| {
        loop {
            let event = events.next_named("revocation");
            assert_ne!(
                event.data["index"], first_revocation.body["index"],
                "an earlier event was redelivered"
            );
            if event.data["index"] == second_revocation.body["index"] {
                return;
            }
        }
    };
    assert_resumes(EventStream::open(node, &format!("?after={after}"), ""));
    assert_resumes(EventStream::open(
        node,
        "",
        &format!("Last-Event-ID: {after}\r\n"),
    ));
    // Browsers reconnect with the original URL, so the header takes precedence over the parameter.
    assert_resumes(EventStream::open(
        node,
        &format!("?after={}", first.position),
        &format!("Last-Event-ID: {after}\r\n"),
    ));
    assert_eq!(
        EventStream::open(node, "?after=00000001.1", "")
            .next_named("resync")
            .name,
        "resync"
    );
}

#[test]
fn stream_with_invalid_parameters_is_rejected() {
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
    node.request_with_headers(
        "GET",
        "/v1/revocations/stream",
        &[("Last-Event-ID", "x")],
        None,
    )
    .expect(400, "invalid_field");
    assert_eq!(
        node.request("HEAD", "/v1/revocations/stream", None)
            .header("content-type"),
        Some("text/event-stream"),
        "HEAD returns only the stream's headers"
    );
}

#[test]
fn revocation_list_includes_entries_and_freshness() {
    let node = node();
    let session = node.create_session("feed-3");
    let revoke_response = node
        .post(
            "/v1/sessions/revoke",
            &json!({"session_id": session.id, "reason": "stolen"}),
        )
        .expect(200, "");
    let mut cursor = None::<String>;
    let revocation = loop {
        let cursor_param = cursor
            .as_ref()
            .map(|cursor| format!("&cursor={cursor}"))
            .unwrap_or_default();
        let response = node
            .request_with_headers(
                "GET",
                &format!("/v1/revocations?limit=2&nonce=n{cursor_param}"),
                &[("Curfew-Scopes", SCOPES)],
                None,
            )
            .expect(200, "");
        assert_eq!(response.body["nonce"], "n");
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
            .all(|field| !response.body[field].is_null())
        );
        let revocations = response.body["revocations"]
            .as_array()
            .expect("revocations")
            .clone();
        if let Some(revocation) = revocations
            .into_iter()
            .find(|entry| entry["session_id"] == *session.id)
        {
            break revocation;
        }
        cursor = Some(response.json_string("/next_cursor"));
    };
    assert_eq!(
        (
            &revocation["index"],
            &revocation["reason"],
            &revocation["user_id"]
        ),
        (
            &revoke_response.body["index"],
            &json!("stolen"),
            &json!("feed-3")
        )
    );
    let next_page = node
        .get(&format!(
            "/v1/revocations?after={}",
            revoke_response.json_string("/position")
        ))
        .expect(200, "");
    assert!(
        next_page.body["revocations"]
            .as_array()
            .is_some_and(|entries| {
                entries
                    .iter()
                    .all(|entry| entry["index"].as_u64() > revoke_response.body["index"].as_u64())
            })
    );
}

#[test]
fn subscriber_that_would_miss_revocations_is_refused() {
    let node = node();
    let partial = [("Curfew-Scopes", "session, user, all, key, change")];
    for (path, headers) in [
        ("/v1/revocations?nonce=n", &[][..]),
        ("/v1/revocations/stream?nonce=n", &[]),
        ("/v1/revocations/stream?ack=1", &[]),
        ("/v1/revocations", &partial),
        ("/v1/revocations/stream", &partial),
    ] {
        let response = node.request_with_headers("GET", path, headers, None);
        assert!(
            response
                .expect(400, "invalid_request")
                .text
                .contains(SCOPES),
            "{path}"
        );
    }
}
