//! Session changes that apply immediately: older JWTs are rejected, but the session stays active.

use super::Tell;
use crate::forge::{Jwt, session_id};
use crate::node::{A, KEEP_MS, revocation};
use crate::scenario::Verdict::{Accepted, SessionChanged, SessionRevoked, TokenExpired};
use crate::scenario::{Act, Teller};
use serde_json::json;

pub(crate) const STORIES: &[(&str, &str, Tell)] = &[
    (
        "changed-session",
        "A change ends the JWTs of one session that do not name it or a later change.",
        session,
    ),
    (
        "changed-claim",
        "curfew_change counts as 0 unless it is an integer up to 2^53 without sign, fraction and exponent.",
        claim,
    ),
    (
        "changed-before-the-start",
        "A change in the list counts like one from the stream.",
        listed,
    ),
    (
        "changed-and-ended",
        "A JWT is expired before it is revoked, and revoked before it is changed.",
        ended,
    ),
    (
        "changed-kept",
        "A change is remembered beside a revocation of the same session, and for as long.",
        kept,
    ),
];

fn change(t: &Teller, index: u64, session: u8) -> String {
    let scope = json!({"scope": "change", "session_id": session_id(session), "user_id": "bob"});
    revocation(index, t.ms(), KEEP_MS, &scope)
}

fn changed(t: &mut Teller, index: u64, session: u8) {
    let change = change(t, index, session);
    t.stream(&A.to(index).revoked(&[change]))
        .step(Act::Position(format!("7f3ac210.{index}")));
}

/// Returns a JWT for bob's first session with `curfew_change` set to `index`.
fn newer(index: &str) -> Jwt {
    Jwt::valid("bob", 2, 20).claim("curfew_change", Some(index))
}

fn session(t: &mut Teller) {
    t.jwts(&[
        ("after 101", newer("101")),
        ("after 103", newer("103")),
        ("with a text", newer("\"103\"")),
    ]);
    t.begun(&A).verify("bob", Accepted);
    t.at(200);
    changed(t, 101, 2);
    t.verify("bob", SessionChanged)
        .verify("after 101", Accepted)
        .verify("after 103", Accepted)
        .verify("with a text", SessionChanged)
        .verify("bob2", Accepted)
        .verify("ada", Accepted);
    t.at(300);
    changed(t, 103, 2);
    t.verify("bob", SessionChanged)
        .verify("after 101", SessionChanged)
        .verify("after 103", Accepted);
}

fn claim(t: &mut Teller) {
    t.begun(&A).at(200);
    changed(t, 110, 2);
    let odd = [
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
    for json in odd {
        let unchanged = format!("{json} without a change");
        let ada = Jwt::valid("ada", 1, 10).claim("curfew_change", Some(json));
        t.jwts(&[(json, newer(json)), (&unchanged, ada)])
            .verify(json, SessionChanged)
            .verify(&unchanged, Accepted);
    }
    for json in ["110", "9007199254740992"] {
        t.jwts(&[(json, newer(json))]).verify(json, Accepted);
    }
}

fn listed(t: &mut Teller) {
    t.jwts(&[("after 90", newer("90")), ("after 95", newer("95"))]);
    let keys = t.forge.jwks();
    // The highest index wins, even if the list is out of order.
    let changes = [change(t, 95, 2), change(t, 90, 2)];
    t.jwks("all", keys).listed(&A, &changes).follow(&A);
    t.verify("bob", SessionChanged)
        .verify("after 90", SessionChanged)
        .verify("after 95", Accepted)
        .verify("bob2", Accepted);
}

fn ended(t: &mut Teller) {
    t.jwts(&[
        ("old", Jwt::valid("bob", 2, 20).lives(-100, -10)),
        ("after 101", newer("101")),
    ]);
    t.begun(&A).at(200);
    changed(t, 101, 2);
    t.verify("old", TokenExpired).verify("bob", SessionChanged);
    t.at(300);
    let scope = json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"});
    let revocation = revocation(102, t.ms(), KEEP_MS, &scope);
    t.stream(&A.to(102).revoked(&[revocation]))
        .verify("old", TokenExpired)
        .verify("bob", SessionRevoked)
        .verify("after 101", SessionRevoked);
}

fn kept(t: &mut Teller) {
    t.begun(&A).at(200);
    changed(t, 101, 2);
    changed(t, 102, 2);
    t.step(Act::Remembered(1));
    let scope = json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"});
    let revocation = revocation(103, t.ms(), KEEP_MS, &scope);
    t.stream(&A.to(103).revoked(&[revocation]))
        .step(Act::Remembered(2));
}
