//! Message contents that every verifier must accept or must reject.

use super::Tell;
use crate::forge::{Jwt, session_id};
use crate::node::{A, CLUSTER, KEEP_MS, ScriptedNode, moment};
use crate::scenario::Verdict::{Accepted, SessionRevoked, VerifierStale};
use crate::scenario::{Act, Teller};

pub(crate) const STORIES: &[(&str, &str, Tell)] = &[
    (
        "message-json",
        "A message is as strict as the payload of a JWT, also in members that are not known.",
        json,
    ),
    (
        "message-integers",
        "An integer goes up to 2^53 and has no sign, fraction or exponent, also in a position.",
        integers,
    ),
    (
        "message-times",
        "A time is in UTC, and is one that the calendar and the clock have.",
        times,
    ),
    (
        "message-types",
        "A known member has its type even where it is not needed, and null counts as missing.",
        types,
    ),
    (
        "message-texts",
        "Texts are compared after their escapes are decoded, and without any other change.",
        texts,
    ),
    (
        "message-order",
        "What came before an unreadable event counts, and no part of that event does.",
        order,
    ),
    (
        "message-responses",
        "The list and the response to an acknowledgement are as strict as an event.",
        responses,
    ),
];

const LARGEST: &str = "9007199254740992";
const ABOVE_LARGEST: &str = "9007199254740993";

/// A session revocation. The given fields, as raw JSON, replace the default ones or are appended.
fn revocation(session: u8, members: &[(&str, &str)]) -> String {
    let quoted = |text: String| format!("\"{text}\"");
    let (id, at, until) = (
        quoted(session_id(session)),
        quoted(moment(0)),
        quoted(moment(KEEP_MS)),
    );
    let mut all = vec![
        ("index", "101"),
        ("scope", "\"session\""),
        ("session_id", id.as_str()),
        ("user_id", "\"bob\""),
        ("at", at.as_str()),
        ("until", until.as_str()),
    ];
    all.retain(|(usual, _)| members.iter().all(|(name, _)| name != usual));
    let all: Vec<String> = all
        .iter()
        .chain(members)
        .map(|(name, json)| format!("\"{name}\":{json}"))
        .collect();
    format!("{{{}}}", all.join(","))
}

/// The event that revokes bob's first session.
fn event(members: &[(&str, &str)]) -> String {
    A.to(101).revoked(&[revocation(2, members)])
}

fn position(index: impl std::fmt::Display) -> Act {
    Act::Position(format!("{CLUSTER}.{index}"))
}

/// Expects `text` to make the verifier reconnect without advancing its position.
fn left(t: &mut Teller, text: &str) {
    t.stream_due(text, &["reconnect"])
        .step(position(100))
        .follow(&A);
}

/// Like [`expect_reconnect`], and also checks that bob's session was not revoked.
fn unreadable(t: &mut Teller, text: &str) {
    left(t, text);
    t.verify("bob", Accepted);
}

/// Expects a revocation with these fields to take effect on a new session.
fn readable(t: &mut Teller, members: &[(&str, &str)]) {
    let session = u8::try_from(t.scenario.jwts.len() + 1).expect("few sessions");
    let name = format!("session-{session}");
    t.jwts(&[(&name, Jwt::valid("bob", session, 20))])
        .verify(&name, Accepted)
        .stream(&A.to(101).revoked(&[revocation(session, members)]))
        .verify(&name, SessionRevoked);
}

fn nested(depth: usize) -> String {
    "[".repeat(depth) + &"]".repeat(depth)
}

fn json(t: &mut Teller) {
    t.begun(&A);
    // The event, its array, and the revocation already use three nesting levels.
    let (deepest, too_deep, very_deep) = (nested(13), nested(14), nested(2_000));
    for member in [
        ("scope", r#""later","scope":"session""#),
        ("sc\\u006fpe", r#""session""#),
        ("later", r#"1,"later":1"#),
        ("later", r#"[{"a":1,"a":1}]"#),
        ("reason", r#""\ud800""#),
        ("later", r#""\udc00""#),
        ("\\ud800", "1"),
        ("later", "1e999"),
        ("later", "NaN"),
        ("later", "01"),
        ("later", "\"\t\""),
        ("later", too_deep.as_str()),
        ("later", very_deep.as_str()),
    ] {
        unreadable(t, &event(&[member]));
    }
    let (bob, whole) = (revocation(2, &[]), event(&[]));
    let values = format!(
        r#"[101,"session","{}",null,null,null,null,null,"{}","{}"]"#,
        session_id(2),
        moment(0),
        moment(KEEP_MS)
    );
    for text in [
        whole.replace("]}\n", "],\"revocations\":[]}\n"),
        whole.replace("]}\n", "]}{}\n"),
        whole.replace("data: ", "data: \u{feff}"),
        format!("event: revocation\ndata: [101,[{bob}]]\n\n"),
        A.to(101).revoked(&[values]),
        "event: confirm\ndata: [100]\n\n".to_owned(),
        "event: revocation\ndata\n\n".to_owned(),
    ] {
        unreadable(t, &text);
    }
    t.stream_due("event: keys\ndata: not JSON\n\n", &["keys"]);
    for member in [
        ("later", deepest.as_str()),
        ("later", "[-0,-7,1.5,1e308,1e-400,99999999999999999999999]"),
        ("later", r#"{"scope":"all","index":1.0}"#),
        ("__proto__", r#"{"kid":5}"#),
        ("reason", r#""\\ud800 \ud83d\udd11 \" 1.0 \\""#),
    ] {
        readable(t, &[member]);
    }
}

fn integers(t: &mut Teller) {
    t.begun(&A);
    let (whole, beat) = (event(&[]), A.to(101).beat(0));
    let huge = "18446744073709551616";
    for odd in ["101.0", "101e0", "-0", "-101", "true", ABOVE_LARGEST, huge] {
        for text in [
            whole.replacen("\"index\":101", &format!("\"index\":{odd}"), 1),
            event(&[("scope", "\"change\""), ("index", odd)]),
            event(&[("scope", "\"all\""), ("rev_below", odd)]),
            beat.replace(":2000,", &format!(":{odd},")),
        ] {
            unreadable(t, &text);
        }
    }
    for odd in [
        "",
        "+101",
        "0101",
        "101.0",
        "101 ",
        "\u{661}",
        ABOVE_LARGEST,
        huge,
    ] {
        left(t, &format!("id: {CLUSTER}.{odd}\nevent: later\ndata:\n\n"));
    }
    left(t, "id:\nevent: later\ndata:\n\n");
    let largest = event(&[("scope", "\"all\""), ("rev_below", LARGEST)]);
    t.stream(&largest.replace("101", LARGEST))
        .step(position(LARGEST))
        .verify("ada", SessionRevoked);
}

fn times(t: &mut Teller) {
    t.begun(&A);
    for odd in [
        "2099-02-29T00:00:00.000Z",
        "2100-02-29T00:00:00.000Z",
        "2099-04-31T00:00:00.000Z",
        "2099-13-01T00:00:00.000Z",
        "2099-01-00T00:00:00.000Z",
        "2099-01-01T24:00:00.000Z",
        "2099-01-01T00:60:00.000Z",
        "2098-12-31T23:59:60.000Z",
        "2099-01-01 00:00:00.000Z",
        "2099-01-01t00:00:00.000Z",
        "2099-01-01T00:00:00.000z",
        "2099-01-01T00:00:00.000",
        "2099-01-01T00:00:00.000+00:00",
        "2099-01-01T00:00:00.000Z[UTC]",
        "2099-01-01T00:00:00.000Z\\n",
        "2099-01-01T00:00:00,000Z",
        "2099-01-01T00:00:00.Z",
        "2099-01-01T00:00:00.0000000000Z",
        "2099-01-01T00:00Z",
        "20990101T000000Z",
        "+002099-01-01T00:00:00.000Z",
        "2099-01-01T00:00:0\u{661}Z",
    ] {
        unreadable(t, &event(&[("until", &format!("\"{odd}\""))]));
    }
    for early in ["\"1969-12-31T23:59:59.9999Z\"", "\"0070-01-01T00:00:00Z\""] {
        unreadable(t, &event(&[("at", early)]));
    }
    for member in [
        ("at", "\"1970-01-01T00:00:00.000Z\""),
        ("until", "\"2096-02-29T23:59:59Z\""),
        ("until", "\"2099-01-01T00:00:00.5Z\""),
        ("until", "\"9999-12-31T23:59:59.999999999Z\""),
        // Sub-millisecond digits are truncated, so this is not after `until`.
        ("at", "\"2026-01-01T10:05:17.000999Z\""),
    ] {
        readable(t, &[member]);
    }
}

fn types(t: &mut Teller) {
    t.begun(&A);
    for member in [
        ("reason", "5"),
        ("user_id", "5"),
        ("kid", "[]"),
        ("except_session_id", "false"),
        ("rev_below", "\"5\""),
        ("index", "1.5"),
        ("scope", "[\"session\"]"),
        ("scope", "\"Session\""),
        ("session_id", "null"),
    ] {
        unreadable(t, &event(&[member]));
    }
    let all = [
        ("scope", "\"all\""),
        ("rev_below", "30"),
        ("session_id", "5"),
    ];
    unreadable(t, &event(&all));
    unreadable(t, &event(&[("scope", "\"change\""), ("index", "null")]));
    // An invalid `hello` must not clear the memory, even if it has a different cluster ID.
    let elsewhere = ScriptedNode {
        cluster: "0badcafe",
        ..A
    };
    let hello = elsewhere.hello(0, Some("odd")).replace("\"odd\"", "5");
    t.step(Act::Opened(true));
    unreadable(t, &hello);
    let optional = [
        "index",
        "reason",
        "user_id",
        "kid",
        "except_session_id",
        "rev_below",
    ];
    readable(t, &optional.map(|name| (name, "null")));
}

fn texts(t: &mut Teller) {
    t.begun(&A);
    for (user, written, other) in [
        ("\u{e9}", "\\u00e9", "e\u{301}"),
        ("\u{1f511}", "\\uD83D\\udd11", "\u{1f512}"),
        ("a\0b", "a\\u0000b", "a"),
        ("x\u{2028}\u{85}y", "x\u{2028}\u{85}y", "x y"),
        ("\u{feff}z ", "\u{feff}z ", "z"),
        ("__proto__", "__proto__", "constructor"),
    ] {
        let written = format!("\"{written}\"");
        let members = [
            ("scope", "\"user\""),
            ("user_id", written.as_str()),
            ("rev_below", "99"),
        ];
        t.jwts(&[
            (user, Jwt::valid(user, 5, 50)),
            (other, Jwt::valid(other, 6, 60)),
        ])
        .stream(&event(&members))
        .verify(user, SessionRevoked)
        .verify(other, Accepted);
    }
}

fn order(t: &mut Teller) {
    t.begun(&A);
    let half = [revocation(3, &[]), revocation(4, &[("reason", "5")])];
    let text = event(&[]) + &A.to(102).revoked(&half);
    t.stream_due(&text, &["reconnect"])
        .step(position(101))
        .verify("bob", SessionRevoked)
        .verify("bob2", Accepted);
    // An event is complete at its final CR. A following LF belongs to the same line ending.
    let text = A.to(102).revoked(&[revocation(3, &[])]);
    t.follow(&A.to(101))
        .stream(&text.replace('\n', "\r"))
        .verify("bob2", SessionRevoked);
    let text = A.to(103).revoked(&[revocation(4, &[])]);
    t.stream(&format!("\n{}", text.trim_end()))
        .stream("\r")
        .stream("\n")
        .verify("cyd", Accepted)
        .stream("\n")
        .verify("cyd", SessionRevoked);
}

fn responses(t: &mut Teller) {
    let faults: [fn(String) -> String; 5] = [
        |body| format!("\u{feff}{body}"),
        |body| body.replacen('{', "{\"fresh\":true,", 1),
        |body| body.replacen('{', "{\"later\":1e999,", 1),
        |body| body.replace("\"index\":100", "\"index\":100.0"),
        |body| body.replace("Z\"", "+00:00\""),
    ];
    let keys = t.forge.jwks();
    t.jwks("all", keys);
    for fault in faults {
        let nonce = t.ask();
        t.step(Act::List(fault(A.list(0, Some(&nonce), &[], None))))
            .follow(&A)
            .verify("ada", VerifierStale);
    }
    // Only acknowledgments can anchor this stream.
    let node = ScriptedNode {
        boot: "boot-c",
        ..A
    };
    t.listed(&A, &[])
        .step(Act::Opened(true))
        .stream(&node.hello(0, None));
    for fault in faults {
        let nonce = t.ask();
        t.step(Act::Ack(fault(node.ack(0, Some(&nonce)))))
            .stream(&node.beat(0))
            .verify("ada", VerifierStale);
    }
    let nonce = t.ask();
    t.step(Act::Ack(node.ack(0, Some(&nonce))))
        .stream(&node.beat(0))
        .verify("ada", Accepted);
}
