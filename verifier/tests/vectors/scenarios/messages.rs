//! Message contents that every verifier must accept or must reject.

use super::BuildFn;
use crate::node::{A, CLUSTER, RETENTION_MS, ScriptedNode, format_timestamp};
use crate::scenario::Verdict::{Accepted, SessionRevoked, VerifierStale};
use crate::scenario::{Action, ScenarioBuilder};
use crate::signer::{Jwt, session_id};

pub(crate) const SCENARIOS: &[(&str, &str, BuildFn)] = &[
    (
        "message-json",
        "A message is as strict as the payload of a JWT, also in members that are not known.",
        json_is_parsed_strictly,
    ),
    (
        "message-integers",
        "An integer goes up to 2^53 and has no sign, fraction or exponent, also in a position.",
        integers_must_be_canonical,
    ),
    (
        "message-times",
        "A time is in UTC, and is one that the calendar and the clock have.",
        timestamps_must_be_valid_utc,
    ),
    (
        "message-types",
        "A known member has its type even where it is not needed, and null counts as missing.",
        known_fields_are_type_checked,
    ),
    (
        "message-texts",
        "Texts are compared after their escapes are decoded, and without any other change.",
        strings_are_unescaped_but_not_normalized,
    ),
    (
        "message-order",
        "What came before an unreadable event counts, and no part of that event does.",
        invalid_event_is_discarded_atomically,
    ),
    (
        "message-responses",
        "The list and the response to an acknowledgement are as strict as an event.",
        responses_are_parsed_strictly,
    ),
];

const INTEGER_MAX: &str = "9007199254740992";
const INTEGER_MAX_PLUS_ONE: &str = "9007199254740993";

/// A session revocation. The given fields, as raw JSON, replace the default ones or are appended.
fn revocation(session: u8, fields: &[(&str, &str)]) -> String {
    let quoted = |text: String| format!("\"{text}\"");
    let id = quoted(session_id(session));
    let at = quoted(format_timestamp(0));
    let until = quoted(format_timestamp(RETENTION_MS));
    let mut defaults = vec![
        ("index", "101"),
        ("scope", "\"session\""),
        ("session_id", id.as_str()),
        ("user_id", "\"bob\""),
        ("at", at.as_str()),
        ("until", until.as_str()),
    ];
    defaults.retain(|(default_name, _)| fields.iter().all(|(name, _)| name != default_name));
    let pairs: Vec<String> = defaults
        .iter()
        .chain(fields)
        .map(|(name, json)| format!("\"{name}\":{json}"))
        .collect();
    format!("{{{}}}", pairs.join(","))
}

/// The event that revokes bob's first session.
fn event(fields: &[(&str, &str)]) -> String {
    A.at_index(101).revocation_event(&[revocation(2, fields)])
}

fn position(index: impl std::fmt::Display) -> Action {
    Action::Position(format!("{CLUSTER}.{index}"))
}

/// Expects `text` to make the verifier reconnect without advancing its position.
fn expect_reconnect(builder: &mut ScenarioBuilder, text: &str) {
    builder
        .stream_expecting(text, &["reconnect"])
        .step(position(100))
        .subscribe(&A);
}

/// Like [`expect_reconnect`], and also checks that bob's session was not revoked.
fn expect_rejected(builder: &mut ScenarioBuilder, text: &str) {
    expect_reconnect(builder, text);
    builder.verify("bob", Accepted);
}

/// Expects a revocation with these fields to take effect on a new session.
fn expect_applied(builder: &mut ScenarioBuilder, fields: &[(&str, &str)]) {
    let session = u8::try_from(builder.scenario.jwts.len() + 1).expect("few sessions");
    let name = format!("session-{session}");
    builder
        .add_jwts(&[(&name, Jwt::valid("bob", session, 20))])
        .verify(&name, Accepted)
        .stream(
            &A.at_index(101)
                .revocation_event(&[revocation(session, fields)]),
        )
        .verify(&name, SessionRevoked);
}

fn nested_arrays(depth: usize) -> String {
    "[".repeat(depth) + &"]".repeat(depth)
}

fn json_is_parsed_strictly(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    // The event, its array, and the revocation already use three nesting levels.
    let deepest = nested_arrays(13);
    let too_deep = nested_arrays(14);
    let very_deep = nested_arrays(2_000);
    for field in [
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
        expect_rejected(builder, &event(&[field]));
    }
    let bob = revocation(2, &[]);
    let valid_event = event(&[]);
    let values = format!(
        r#"[101,"session","{}",null,null,null,null,null,"{}","{}"]"#,
        session_id(2),
        format_timestamp(0),
        format_timestamp(RETENTION_MS)
    );
    for text in [
        valid_event.replace("]}\n", "],\"revocations\":[]}\n"),
        valid_event.replace("]}\n", "]}{}\n"),
        valid_event.replace("data: ", "data: \u{feff}"),
        format!("event: revocation\ndata: [101,[{bob}]]\n\n"),
        A.at_index(101).revocation_event(&[values]),
        "event: confirm\ndata: [100]\n\n".to_owned(),
        "event: revocation\ndata\n\n".to_owned(),
    ] {
        expect_rejected(builder, &text);
    }
    builder.stream_expecting("event: keys\ndata: not JSON\n\n", &["keys"]);
    for field in [
        ("later", deepest.as_str()),
        ("later", "[-0,-7,1.5,1e308,1e-400,99999999999999999999999]"),
        ("later", r#"{"scope":"all","index":1.0}"#),
        ("__proto__", r#"{"kid":5}"#),
        ("reason", r#""\\ud800 \ud83d\udd11 \" 1.0 \\""#),
    ] {
        expect_applied(builder, &[field]);
    }
}

fn integers_must_be_canonical(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    let valid_event = event(&[]);
    let heartbeat = A.at_index(101).heartbeat(0);
    let huge = "18446744073709551616";
    for invalid in [
        "101.0",
        "101e0",
        "-0",
        "-101",
        "true",
        INTEGER_MAX_PLUS_ONE,
        huge,
    ] {
        for text in [
            valid_event.replacen("\"index\":101", &format!("\"index\":{invalid}"), 1),
            event(&[("scope", "\"change\""), ("index", invalid)]),
            event(&[("scope", "\"all\""), ("rev_below", invalid)]),
            heartbeat.replace(":2000,", &format!(":{invalid},")),
        ] {
            expect_rejected(builder, &text);
        }
    }
    for invalid in [
        "",
        "+101",
        "0101",
        "101.0",
        "101 ",
        "\u{661}",
        INTEGER_MAX_PLUS_ONE,
        huge,
    ] {
        expect_reconnect(
            builder,
            &format!("id: {CLUSTER}.{invalid}\nevent: later\ndata:\n\n"),
        );
    }
    expect_reconnect(builder, "id:\nevent: later\ndata:\n\n");
    let largest = event(&[("scope", "\"all\""), ("rev_below", INTEGER_MAX)]);
    builder
        .stream(&largest.replace("101", INTEGER_MAX))
        .step(position(INTEGER_MAX))
        .verify("ada", SessionRevoked);
}

fn timestamps_must_be_valid_utc(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    for invalid in [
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
        expect_rejected(builder, &event(&[("until", &format!("\"{invalid}\""))]));
    }
    for before_epoch in ["\"1969-12-31T23:59:59.9999Z\"", "\"0070-01-01T00:00:00Z\""] {
        expect_rejected(builder, &event(&[("at", before_epoch)]));
    }
    for field in [
        ("at", "\"1970-01-01T00:00:00.000Z\""),
        ("until", "\"2096-02-29T23:59:59Z\""),
        ("until", "\"2099-01-01T00:00:00.5Z\""),
        ("until", "\"9999-12-31T23:59:59.999999999Z\""),
        // Sub-millisecond digits are truncated, so this is not after `until`.
        ("at", "\"2026-01-01T10:05:17.000999Z\""),
    ] {
        expect_applied(builder, &[field]);
    }
}

fn known_fields_are_type_checked(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    for field in [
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
        expect_rejected(builder, &event(&[field]));
    }
    let revoke_all_fields = [
        ("scope", "\"all\""),
        ("rev_below", "30"),
        ("session_id", "5"),
    ];
    expect_rejected(builder, &event(&revoke_all_fields));
    expect_rejected(
        builder,
        &event(&[("scope", "\"change\""), ("index", "null")]),
    );
    // An invalid `hello` must not clear the memory, even if it has a different cluster ID.
    let foreign_node = ScriptedNode {
        cluster: "0badcafe",
        ..A
    };
    let hello = foreign_node.hello(0, Some("odd")).replace("\"odd\"", "5");
    builder.step(Action::Opened(true));
    expect_rejected(builder, &hello);
    let optional = [
        "index",
        "reason",
        "user_id",
        "kid",
        "except_session_id",
        "rev_below",
    ];
    expect_applied(builder, &optional.map(|name| (name, "null")));
}

fn strings_are_unescaped_but_not_normalized(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    for (user, escaped, similar_user) in [
        ("\u{e9}", "\\u00e9", "e\u{301}"),
        ("\u{1f511}", "\\uD83D\\udd11", "\u{1f512}"),
        ("a\0b", "a\\u0000b", "a"),
        ("x\u{2028}\u{85}y", "x\u{2028}\u{85}y", "x y"),
        ("\u{feff}z ", "\u{feff}z ", "z"),
        ("__proto__", "__proto__", "constructor"),
    ] {
        let escaped = format!("\"{escaped}\"");
        let fields = [
            ("scope", "\"user\""),
            ("user_id", escaped.as_str()),
            ("rev_below", "99"),
        ];
        builder
            .add_jwts(&[
                (user, Jwt::valid(user, 5, 50)),
                (similar_user, Jwt::valid(similar_user, 6, 60)),
            ])
            .stream(&event(&fields))
            .verify(user, SessionRevoked)
            .verify(similar_user, Accepted);
    }
}

fn invalid_event_is_discarded_atomically(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    let partly_invalid = [revocation(3, &[]), revocation(4, &[("reason", "5")])];
    let text = event(&[]) + &A.at_index(102).revocation_event(&partly_invalid);
    builder
        .stream_expecting(&text, &["reconnect"])
        .step(position(101))
        .verify("bob", SessionRevoked)
        .verify("bob2", Accepted);
    // An event is complete at its final CR. A following LF belongs to the same line ending.
    let text = A.at_index(102).revocation_event(&[revocation(3, &[])]);
    builder
        .subscribe(&A.at_index(101))
        .stream(&text.replace('\n', "\r"))
        .verify("bob2", SessionRevoked);
    let text = A.at_index(103).revocation_event(&[revocation(4, &[])]);
    builder
        .stream(&format!("\n{}", text.trim_end()))
        .stream("\r")
        .stream("\n")
        .verify("cyd", Accepted)
        .stream("\n")
        .verify("cyd", SessionRevoked);
}

fn responses_are_parsed_strictly(builder: &mut ScenarioBuilder) {
    let faults: [fn(String) -> String; 5] = [
        |body| format!("\u{feff}{body}"),
        |body| body.replacen('{', "{\"fresh\":true,", 1),
        |body| body.replacen('{', "{\"later\":1e999,", 1),
        |body| body.replace("\"index\":100", "\"index\":100.0"),
        |body| body.replace("Z\"", "+00:00\""),
    ];
    let keys = builder.signer.jwks();
    builder.deliver_jwks("all", keys);
    for fault in faults {
        let nonce = builder.send_request();
        builder
            .step(Action::List(fault(A.list(0, Some(&nonce), &[], None))))
            .subscribe(&A)
            .verify("ada", VerifierStale);
    }
    // Only acknowledgments can anchor this stream.
    let node = ScriptedNode {
        boot: "boot-c",
        ..A
    };
    builder
        .fetch_list(&A, &[])
        .step(Action::Opened(true))
        .stream(&node.hello(0, None));
    for fault in faults {
        let nonce = builder.send_request();
        builder
            .step(Action::Ack(fault(node.ack_response(0, Some(&nonce)))))
            .stream(&node.heartbeat(0))
            .verify("ada", VerifierStale);
    }
    let nonce = builder.send_request();
    builder
        .step(Action::Ack(node.ack_response(0, Some(&nonce))))
        .stream(&node.heartbeat(0))
        .verify("ada", Accepted);
}
