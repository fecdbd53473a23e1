//! Stream framing: standard Server-Sent Events and malformed messages.

use super::BuildFn;
use crate::node::{A, RETENTION_MS, event_without_id, format_timestamp, resync, revocation};
use crate::scenario::Verdict::{Accepted, SessionRevoked, VerifierStale};
use crate::scenario::{Action, ScenarioBuilder};
use crate::signer::session_id;
use serde_json::json;

pub(crate) const SCENARIOS: &[(&str, &str, BuildFn)] = &[
    (
        "text-line-ends",
        "CRLF, CR and LF end lines alike, and a byte order mark begins the stream.",
        all_line_endings_are_accepted,
    ),
    (
        "text-fields",
        "Comments, unknown fields, no space after the colon, data in several lines, names that are not ASCII.",
        sse_field_syntax,
    ),
    (
        "text-cut",
        "An event that was cut off by the end of the stream is none, and its id does not count.",
        truncated_event_is_ignored,
    ),
    (
        "text-unknown",
        "Unknown events and members are ignored.",
        unknown_events_and_fields_are_ignored,
    ),
    (
        "text-nul",
        "An id with a NUL is none; the event is one.",
        id_with_nul_is_ignored,
    ),
    (
        "text-unreadable",
        "What cannot be read ends the stream: its id does not count, nothing after it is heard, and what was missed comes on the next one.",
        malformed_event_closes_stream,
    ),
    (
        "text-no-hello",
        "A stream that does not begin with a hello that can be read is none.",
        stream_must_start_with_hello,
    ),
    (
        "text-due",
        "confirm is to be acknowledged at once, keys to be fetched at once.",
        confirm_and_keys_events_trigger_requests,
    ),
];

fn bob_revocation(builder: &ScenarioBuilder, user: &str) -> String {
    revocation(
        101,
        builder.now_ms(),
        RETENTION_MS,
        &json!({"scope": "session", "session_id": session_id(2), "user_id": user}),
    )
}

fn all_line_endings_are_accepted(builder: &mut ScenarioBuilder) {
    let keys = builder.signer.jwks();
    builder.deliver_jwks("all", keys).fetch_list(&A, &[]);
    let nonce = builder.send_request();
    let hello = A.hello_without_id(0, Some(&nonce)).replace('\n', "\r\n");
    builder
        .step(Action::Opened(true))
        .stream(&format!("\u{feff}{hello}"))
        .verify("ada", Accepted);
    let bob = bob_revocation(builder, "bob");
    builder
        .at(200)
        .stream(&A.at_index(101).revocation_event(&[bob]).replace('\n', "\r"))
        .stream(&A.at_index(101).heartbeat(200))
        .verify("bob", SessionRevoked);
    builder.step(Action::Position("7f3ac210.101".to_owned()));
    builder
        .at(300)
        .stream(&A.at_index(102).heartbeat(300).replace('\n', "\r\n"))
        .step(Action::Position("7f3ac210.102".to_owned()));
    builder.at_micros(2_297_699).verify("ada", Accepted);
    builder.at_micros(2_297_700).verify("ada", VerifierStale);
}

fn sse_field_syntax(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A).at(200);
    let revocation =
        bob_revocation(builder, "bo\u{448}ka \u{1f511}").replace("\\ud83d\\udd11", "\u{1f511}");
    let (head, tail) = revocation.split_at(revocation.find(',').expect("several fields") + 1);
    let data = format!(
        "data:{{\"index\":101,\ndata\ndata: \"revocations\":[\n: a comment\n:\ndata:  {head}\ndata: {tail}]}}"
    );
    builder.stream(&format!(
        ": comment\n\n:\nunknown: x\nid:7f3ac210.101\nretry: soon\nevent:revocation\n{data}\n\n"
    ));
    builder
        .verify("bob", SessionRevoked)
        .step(Action::Position("7f3ac210.101".to_owned()));
    // An event without data is dropped, and an event without a name is not a heartbeat.
    builder
        .at(300)
        .stream("event: revocation\n\nevent\ndata: {\"index\":1}\n\ndata: x\n\n");
    let heartbeat = A.at_index(101).heartbeat(300);
    let nameless = heartbeat.replace("event: heartbeat\n", "");
    builder
        .stream(&nameless)
        .at(1_999)
        .verify("ada", VerifierStale)
        .stream(&heartbeat)
        .verify("ada", Accepted);
}

fn truncated_event_is_ignored(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A).at(200);
    let bob = bob_revocation(builder, "bob");
    let valid_event = A.at_index(101).revocation_event(&[bob]);
    builder
        .stream(&valid_event[..valid_event.len() - 1])
        .verify("bob", Accepted)
        .step(Action::Position("7f3ac210.100".to_owned()));
    builder
        .at(300)
        .subscribe(&A)
        .verify("bob", Accepted)
        .step(Action::Position("7f3ac210.100".to_owned()));
    builder
        .at(400)
        .stream(&valid_event)
        .verify("bob", SessionRevoked)
        .step(Action::Position("7f3ac210.101".to_owned()));
}

fn unknown_events_and_fields_are_ignored(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A).at(200);
    builder
        .stream(&event_without_id("weather", &json!({"sun": true})))
        .stream("event: news\ndata: not even JSON\n\n")
        .verify("ada", Accepted);
    builder.stream(
        &A.heartbeat(200)
            .replace("\"index\"", "\"a_new_member\":{\"fresh\":false},\"index\""),
    );
    builder.at_micros(2_197_799).verify("ada", Accepted);
    builder.at_micros(2_197_800).verify("ada", VerifierStale);
}

fn confirm_and_keys_events_trigger_requests(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A).at(200);
    let bob = bob_revocation(builder, "bob");
    builder
        .stream(&A.at_index(101).revocation_event(&[bob]))
        .verify("bob", SessionRevoked);
    builder
        .stream_expecting(
            &event_without_id("confirm", &json!({"index": 101})),
            &["confirm 101"],
        )
        .step(Action::Position("7f3ac210.101".to_owned()));
    builder.stream_expecting(&event_without_id("keys", &json!({})), &["keys"]);
    builder.stream_expecting(
        &format!(
            "{}{}",
            event_without_id("keys", &json!({})),
            event_without_id("confirm", &json!({"index": 99}))
        ),
        &["keys", "confirm 99"],
    );
}

fn id_with_nul_is_ignored(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A).at(200);
    builder
        .stream(&A.at_index(101).heartbeat(200).replace(".101\n", ".101\0\n"))
        .step(Action::Position("7f3ac210.100".to_owned()));
    builder.at_micros(2_197_799).verify("ada", Accepted);
    builder.at_micros(2_197_800).verify("ada", VerifierStale);
}

/// Sends `text` followed by valid heartbeats, which the verifier must ignore until it goes stale.
fn expect_stream_abandoned(builder: &mut ScenarioBuilder, text: &str) {
    let start_ms = builder.now_ms();
    let heartbeats = A.at_index(102).heartbeat(start_ms + 200);
    builder
        .at(start_ms + 200)
        .stream_expecting(&format!("{text}{heartbeats}"), &["reconnect"]);
    builder
        .at(start_ms + 500)
        .stream(&A.at_index(103).heartbeat(start_ms + 500));
    builder.at(start_ms + 2_000).verify("ada", VerifierStale);
}

fn malformed_event_closes_stream(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    let revocations = |scope: &serde_json::Value| {
        A.at_index(101)
            .revocation_event(&[revocation(101, 0, RETENTION_MS, scope)])
    };
    let bob = json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"});
    let valid_event = revocations(&bob);
    let heartbeat = A.at_index(101).heartbeat(100);
    let malformed_events = [
        revocations(&json!({"scope": "planet", "user_id": "bob"})),
        revocations(&json!({"scope": "session", "session_id": "ses_2", "user_id": "bob"})),
        revocations(&json!({"scope": "session", "user_id": "bob"})),
        revocations(&json!({"scope": "user", "user_id": "bob"})),
        revocations(&json!({"scope": "all", "rev_below": -1})),
        revocations(&json!({"scope": "all", "rev_below": "30"})),
        revocations(&json!({"scope": "key"})),
        valid_event.replace("revocations", "revoked"),
        valid_event.replace(&format_timestamp(0), "noon"),
        valid_event.replace("]}\n", "]\n"),
        heartbeat.replace("\"fresh\"", "\"well\""),
        heartbeat.replace("\"index\":101,", ""),
        heartbeat.replace("\"staleness_ms\":0", "\"staleness_ms\":-1"),
        heartbeat.replace("\"t_ms\":5000100", "\"t_ms\":\"5000100\""),
        heartbeat.replace("\"boot\":\"boot-a\"", "\"boot\":7"),
        heartbeat.replace(&format_timestamp(100), "noon"),
        heartbeat.replace("7f3ac210.101", "101"),
        heartbeat.replace("7f3ac210.101", "0badcafe.101"),
        event_without_id("confirm", &json!({})),
        event_without_id("resync", &json!({"position": "101"})),
        resync(&crate::node::ScriptedNode {
            cluster: "0badcafe",
            ..A
        }),
        A.hello_without_id(100, None),
    ];
    for text in malformed_events {
        expect_stream_abandoned(builder, &text);
        builder.step(Action::Position("7f3ac210.100".to_owned()));
        builder
            .at(builder.now_ms() + 100)
            .subscribe(&A)
            .verify("ada", Accepted);
    }
    builder
        .stream(&valid_event)
        .verify("bob", SessionRevoked)
        .step(Action::Position("7f3ac210.101".to_owned()));
}

fn stream_must_start_with_hello(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    for nth in 0..4 {
        builder.at(builder.now_ms() + 1_000);
        let nonce = builder.send_request();
        let ms = builder.now_ms();
        let hello = A.hello(ms, Some(&nonce));
        let text = match nth {
            0 => A.heartbeat(ms) + &hello,
            1 => event_without_id("keys", &json!({})) + &hello,
            2 => hello.replace("\"cluster\"", "\"klaster\"") + &hello,
            _ => hello.replace("\"heartbeat_ms\":250", "\"heartbeat_ms\":\"soon\"") + &hello,
        };
        builder.step(Action::Opened(true));
        if nth == 0 {
            builder.verify("ada", Accepted);
        }
        builder
            .stream_expecting(&text, &["reconnect"])
            .at(ms + 1_000)
            .verify("ada", VerifierStale);
    }
    builder
        .at(builder.now_ms() + 1_000)
        .subscribe(&A)
        .verify("ada", Accepted);
}
