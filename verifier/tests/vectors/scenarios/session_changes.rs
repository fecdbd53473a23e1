//! Session changes that apply immediately: older JWTs are rejected, but the session stays active.

use super::BuildFn;
use crate::node::{A, RETENTION_MS, revocation};
use crate::scenario::Verdict::{Accepted, SessionChanged, SessionRevoked, TokenExpired};
use crate::scenario::{Action, ScenarioBuilder};
use crate::signer::{Jwt, session_id};
use serde_json::json;

pub(crate) const SCENARIOS: &[(&str, &str, BuildFn)] = &[
    (
        "changed-session",
        "A change ends the JWTs of one session that do not name it or a later change.",
        change_rejects_older_jwts,
    ),
    (
        "changed-claim",
        "curfew_change counts as 0 unless it is an integer up to 2^53 without sign, fraction and exponent.",
        invalid_change_claim_defaults_to_zero,
    ),
    (
        "changed-before-the-start",
        "A change in the list counts like one from the stream.",
        change_in_initial_list_applies,
    ),
    (
        "changed-and-ended",
        "A JWT is expired before it is revoked, and revoked before it is changed.",
        expiry_and_revocation_take_precedence,
    ),
    (
        "changed-kept",
        "A change is remembered beside a revocation of the same session, and for as long.",
        change_and_revocation_are_stored_separately,
    ),
];

fn change_json(builder: &ScenarioBuilder, index: u64, session: u8) -> String {
    let scope = json!({"scope": "change", "session_id": session_id(session), "user_id": "bob"});
    revocation(index, builder.now_ms(), RETENTION_MS, &scope)
}

fn send_change(builder: &mut ScenarioBuilder, index: u64, session: u8) {
    let change = change_json(builder, index, session);
    builder
        .stream(&A.at_index(index).revocation_event(&[change]))
        .step(Action::Position(format!("7f3ac210.{index}")));
}

/// Returns a JWT for bob's first session with `curfew_change` set to `index`.
fn jwt_after_change(index: &str) -> Jwt {
    Jwt::valid("bob", 2, 20).claim("curfew_change", Some(index))
}

fn change_rejects_older_jwts(builder: &mut ScenarioBuilder) {
    builder.add_jwts(&[
        ("after 101", jwt_after_change("101")),
        ("after 103", jwt_after_change("103")),
        ("with a text", jwt_after_change("\"103\"")),
    ]);
    builder.bootstrap(&A).verify("bob", Accepted);
    builder.at(200);
    send_change(builder, 101, 2);
    builder
        .verify("bob", SessionChanged)
        .verify("after 101", Accepted)
        .verify("after 103", Accepted)
        .verify("with a text", SessionChanged)
        .verify("bob2", Accepted)
        .verify("ada", Accepted);
    builder.at(300);
    send_change(builder, 103, 2);
    builder
        .verify("bob", SessionChanged)
        .verify("after 101", SessionChanged)
        .verify("after 103", Accepted);
}

fn invalid_change_claim_defaults_to_zero(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A).at(200);
    send_change(builder, 110, 2);
    let invalid_values = [
        "110.0",
        "11e1",
        "110.5",
        "-110",
        "9007199254740993",
        "18446744073709551616",
        "1e30",
        "true",
        "null",
        "[110]",
    ];
    for json in invalid_values {
        let unchanged = format!("{json} without a change");
        let ada = Jwt::valid("ada", 1, 10).claim("curfew_change", Some(json));
        builder
            .add_jwts(&[(json, jwt_after_change(json)), (&unchanged, ada)])
            .verify(json, SessionChanged)
            .verify(&unchanged, Accepted);
    }
    for json in ["110", "9007199254740992"] {
        builder
            .add_jwts(&[(json, jwt_after_change(json))])
            .verify(json, Accepted);
    }
}

fn change_in_initial_list_applies(builder: &mut ScenarioBuilder) {
    builder.add_jwts(&[
        ("after 90", jwt_after_change("90")),
        ("after 95", jwt_after_change("95")),
    ]);
    let keys = builder.signer.jwks();
    // The highest index wins, even if the list is out of order.
    let changes = [change_json(builder, 95, 2), change_json(builder, 90, 2)];
    builder
        .deliver_jwks("all", keys)
        .fetch_list(&A, &changes)
        .subscribe(&A);
    builder
        .verify("bob", SessionChanged)
        .verify("after 90", SessionChanged)
        .verify("after 95", Accepted)
        .verify("bob2", Accepted);
}

fn expiry_and_revocation_take_precedence(builder: &mut ScenarioBuilder) {
    builder.add_jwts(&[
        ("old", Jwt::valid("bob", 2, 20).valid_between(-100, -10)),
        ("after 101", jwt_after_change("101")),
    ]);
    builder.bootstrap(&A).at(200);
    send_change(builder, 101, 2);
    builder
        .verify("old", TokenExpired)
        .verify("bob", SessionChanged);
    builder.at(300);
    let scope = json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"});
    let revocation = revocation(102, builder.now_ms(), RETENTION_MS, &scope);
    builder
        .stream(&A.at_index(102).revocation_event(&[revocation]))
        .verify("old", TokenExpired)
        .verify("bob", SessionRevoked)
        .verify("after 101", SessionRevoked);
}

fn change_and_revocation_are_stored_separately(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A).at(200);
    send_change(builder, 101, 2);
    send_change(builder, 102, 2);
    builder.step(Action::Remembered(1));
    let scope = json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"});
    let revocation = revocation(103, builder.now_ms(), RETENTION_MS, &scope);
    builder
        .stream(&A.at_index(103).revocation_event(&[revocation]))
        .step(Action::Remembered(2));
}
