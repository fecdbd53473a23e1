//! Stream framing: standard Server-Sent Events and malformed messages.

use super::Tell;
use crate::forge::session_id;
use crate::node::{A, KEEP_MS, moment, other, resync, revocation};
use crate::scenario::Verdict::{Accepted, SessionRevoked, VerifierStale};
use crate::scenario::{Act, Teller};
use serde_json::json;

pub(crate) const STORIES: &[(&str, &str, Tell)] = &[
    (
        "text-line-ends",
        "CRLF, CR and LF end lines alike, and a byte order mark begins the stream.",
        line_ends,
    ),
    (
        "text-fields",
        "Comments, unknown fields, no space after the colon, data in several lines, names that are not ASCII.",
        fields,
    ),
    (
        "text-cut",
        "An event that was cut off by the end of the stream is none, and its id does not count.",
        cut,
    ),
    (
        "text-unknown",
        "Unknown events and members are ignored.",
        unknown,
    ),
    (
        "text-nul",
        "An id with a NUL is none; the event is one.",
        nul,
    ),
    (
        "text-unreadable",
        "What cannot be read ends the stream: its id does not count, nothing after it is heard, and what was missed comes on the next one.",
        unreadable,
    ),
    (
        "text-no-hello",
        "A stream that does not begin with a hello that can be read is none.",
        no_hello,
    ),
    (
        "text-due",
        "confirm is to be acknowledged at once, keys to be fetched at once.",
        due,
    ),
];

fn bob(t: &Teller, user: &str) -> String {
    revocation(
        101,
        t.ms(),
        KEEP_MS,
        &json!({"scope": "session", "session_id": session_id(2), "user_id": user}),
    )
}

fn line_ends(t: &mut Teller) {
    let keys = t.forge.jwks();
    t.jwks("all", keys).listed(&A, &[]);
    let nonce = t.ask();
    let hello = A.hello_without_id(0, Some(&nonce)).replace('\n', "\r\n");
    t.step(Act::Opened(true))
        .stream(&format!("\u{feff}{hello}"))
        .verify("ada", Accepted);
    let bob = bob(t, "bob");
    t.at(200)
        .stream(&A.to(101).revoked(&[bob]).replace('\n', "\r"))
        .stream(&A.to(101).beat(200))
        .verify("bob", SessionRevoked);
    t.step(Act::Position("7f3ac210.101".to_owned()));
    t.at(300)
        .stream(&A.to(102).beat(300).replace('\n', "\r\n"))
        .step(Act::Position("7f3ac210.102".to_owned()));
    t.at_exactly(2_297_699).verify("ada", Accepted);
    t.at_exactly(2_297_700).verify("ada", VerifierStale);
}

fn fields(t: &mut Teller) {
    t.begun(&A).at(200);
    let revocation = bob(t, "bo\u{448}ka \u{1f511}").replace("\\ud83d\\udd11", "\u{1f511}");
    let (head, tail) = revocation.split_at(revocation.find(',').expect("several members") + 1);
    let data = format!(
        "data:{{\"index\":101,\ndata\ndata: \"revocations\":[\n: a comment\n:\ndata:  {head}\ndata: {tail}]}}"
    );
    t.stream(&format!(
        ": comment\n\n:\nunknown: x\nid:7f3ac210.101\nretry: soon\nevent:revocation\n{data}\n\n"
    ));
    t.verify("bob", SessionRevoked)
        .step(Act::Position("7f3ac210.101".to_owned()));
    // An event without data is dropped, and an event without a name is not a heartbeat.
    t.at(300)
        .stream("event: revocation\n\nevent\ndata: {\"index\":1}\n\ndata: x\n\n");
    let beat = A.to(101).beat(300);
    let nameless = beat.replace("event: heartbeat\n", "");
    t.stream(&nameless)
        .at(1_999)
        .verify("ada", VerifierStale)
        .stream(&beat)
        .verify("ada", Accepted);
}

fn cut(t: &mut Teller) {
    t.begun(&A).at(200);
    let bob = bob(t, "bob");
    let whole = A.to(101).revoked(&[bob]);
    t.stream(&whole[..whole.len() - 1])
        .verify("bob", Accepted)
        .step(Act::Position("7f3ac210.100".to_owned()));
    t.at(300)
        .follow(&A)
        .verify("bob", Accepted)
        .step(Act::Position("7f3ac210.100".to_owned()));
    t.at(400)
        .stream(&whole)
        .verify("bob", SessionRevoked)
        .step(Act::Position("7f3ac210.101".to_owned()));
}

fn unknown(t: &mut Teller) {
    t.begun(&A).at(200);
    t.stream(&other("weather", &json!({"sun": true})))
        .stream("event: news\ndata: not even JSON\n\n")
        .verify("ada", Accepted);
    t.stream(
        &A.beat(200)
            .replace("\"index\"", "\"a_new_member\":{\"fresh\":false},\"index\""),
    );
    t.at_exactly(2_197_799).verify("ada", Accepted);
    t.at_exactly(2_197_800).verify("ada", VerifierStale);
}

fn due(t: &mut Teller) {
    t.begun(&A).at(200);
    let bob = bob(t, "bob");
    t.stream(&A.to(101).revoked(&[bob]))
        .verify("bob", SessionRevoked);
    t.stream_due(&other("confirm", &json!({"index": 101})), &["confirm 101"])
        .step(Act::Position("7f3ac210.101".to_owned()));
    t.stream_due(&other("keys", &json!({})), &["keys"]);
    t.stream_due(
        &format!(
            "{}{}",
            other("keys", &json!({})),
            other("confirm", &json!({"index": 99}))
        ),
        &["keys", "confirm 99"],
    );
}

fn nul(t: &mut Teller) {
    t.begun(&A).at(200);
    t.stream(&A.to(101).beat(200).replace(".101\n", ".101\0\n"))
        .step(Act::Position("7f3ac210.100".to_owned()));
    t.at_exactly(2_197_799).verify("ada", Accepted);
    t.at_exactly(2_197_800).verify("ada", VerifierStale);
}

/// Sends `text` followed by valid heartbeats, which the verifier must ignore until it goes stale.
fn heard_no_more(t: &mut Teller, said: &str) {
    let from = t.ms();
    let beats = A.to(102).beat(from + 200);
    t.at(from + 200)
        .stream_due(&format!("{said}{beats}"), &["reconnect"]);
    t.at(from + 500).stream(&A.to(103).beat(from + 500));
    t.at(from + 2_000).verify("ada", VerifierStale);
}

fn unreadable(t: &mut Teller) {
    t.begun(&A);
    let revocations =
        |scope: &serde_json::Value| A.to(101).revoked(&[revocation(101, 0, KEEP_MS, scope)]);
    let bob = json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"});
    let (whole, beat) = (revocations(&bob), A.to(101).beat(100));
    let said = [
        revocations(&json!({"scope": "planet", "user_id": "bob"})),
        revocations(&json!({"scope": "session", "session_id": "ses_2", "user_id": "bob"})),
        revocations(&json!({"scope": "session", "user_id": "bob"})),
        revocations(&json!({"scope": "user", "user_id": "bob"})),
        revocations(&json!({"scope": "all", "rev_below": -1})),
        revocations(&json!({"scope": "all", "rev_below": "30"})),
        revocations(&json!({"scope": "key"})),
        whole.replace("revocations", "revoked"),
        whole.replace(&moment(0), "noon"),
        whole.replace("]}\n", "]\n"),
        beat.replace("\"fresh\"", "\"well\""),
        beat.replace("\"index\":101,", ""),
        beat.replace("\"staleness_ms\":0", "\"staleness_ms\":-1"),
        beat.replace("\"t_ms\":5000100", "\"t_ms\":\"5000100\""),
        beat.replace("\"boot\":\"boot-a\"", "\"boot\":7"),
        beat.replace(&moment(100), "noon"),
        beat.replace("7f3ac210.101", "101"),
        beat.replace("7f3ac210.101", "0badcafe.101"),
        other("confirm", &json!({})),
        other("resync", &json!({"position": "101"})),
        resync(&crate::node::ScriptedNode {
            cluster: "0badcafe",
            ..A
        }),
        A.hello_without_id(100, None),
    ];
    for text in said {
        heard_no_more(t, &text);
        t.step(Act::Position("7f3ac210.100".to_owned()));
        t.at(t.ms() + 100).follow(&A).verify("ada", Accepted);
    }
    t.stream(&whole)
        .verify("bob", SessionRevoked)
        .step(Act::Position("7f3ac210.101".to_owned()));
}

fn no_hello(t: &mut Teller) {
    t.begun(&A);
    for nth in 0..4 {
        t.at(t.ms() + 1_000);
        let (nonce, ms) = (t.ask(), t.ms());
        let hello = A.hello(ms, Some(&nonce));
        let said = match nth {
            0 => A.beat(ms) + &hello,
            1 => other("keys", &json!({})) + &hello,
            2 => hello.replace("\"cluster\"", "\"klaster\"") + &hello,
            _ => hello.replace("\"heartbeat_ms\":250", "\"heartbeat_ms\":\"soon\"") + &hello,
        };
        t.step(Act::Opened(true));
        if nth == 0 {
            t.verify("ada", Accepted);
        }
        t.stream_due(&said, &["reconnect"])
            .at(ms + 1_000)
            .verify("ada", VerifierStale);
    }
    t.at(t.ms() + 1_000).follow(&A).verify("ada", Accepted);
}
