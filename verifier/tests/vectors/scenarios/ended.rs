//! Revocation scopes and retention.

use super::Tell;
use crate::forge::{Jwt, Key, session_id};
use crate::node::{A, KEEP_MS, revocation};
use crate::scenario::Verdict::{Accepted, SessionRevoked, TokenExpired, TokenInvalid};
use crate::scenario::{Act, Teller};
use serde_json::{Value, json};

pub(crate) const STORIES: &[(&str, &str, Tell)] = &[
    (
        "ended-session",
        "One session; the other of the same user goes on.",
        session,
    ),
    (
        "ended-user",
        "A user's sessions that were started by an entry below an index, not the one at it.",
        user,
    ),
    (
        "ended-user-except",
        "All sessions of a user but one.",
        except,
    ),
    (
        "ended-all",
        "Everything that was started below an index.",
        all,
    ),
    (
        "ended-key",
        "Every JWT that a withdrawn key has signed is invalid; its sessions are not revoked.",
        key,
    ),
    (
        "ended-key-expired",
        "A JWT of a withdrawn key is invalid, not expired, whether or not it was seen before.",
        key_expired,
    ),
    (
        "ended-key-published",
        "A withdrawn key is remembered for as long as the JWKS has it: whoever stole it signs with any exp.",
        key_published,
    ),
    (
        "ended-counted",
        "A session, a user, a key, or all: each is remembered once, however often it was told.",
        counted,
    ),
    (
        "ended-several",
        "All revocations of one entry come in one event.",
        several,
    ),
    (
        "ended-expired-first",
        "An expired JWT of an ended session is expired: its times are checked before what has ended.",
        expired,
    ),
    (
        "ended-kept",
        "A revocation is kept from its receipt for until - at, the leeway and max_staleness, and forgotten soon after.",
        kept,
    ),
];

fn received(t: &mut Teller, index: u64, scopes: &[Value]) {
    let revocations: Vec<String> = scopes
        .iter()
        .map(|scope| revocation(index, t.ms(), KEEP_MS, scope))
        .collect();
    t.stream(&A.to(index).revoked(&revocations))
        .step(Act::Position(format!("7f3ac210.{index}")));
}

fn session(t: &mut Teller) {
    t.begun(&A).verify("bob", Accepted);
    t.at(200);
    received(
        t,
        101,
        &[json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"})],
    );
    t.verify("bob", SessionRevoked)
        .verify("bob2", Accepted)
        .verify("ada", Accepted);
}

fn user(t: &mut Teller) {
    t.begun(&A).at(200);
    received(
        t,
        101,
        &[json!({"scope": "user", "user_id": "bob", "rev_below": 30})],
    );
    t.verify("bob", SessionRevoked)
        .verify("bob2", Accepted)
        .verify("ada", Accepted);
    t.at(300);
    received(
        t,
        102,
        &[json!({"scope": "user", "user_id": "bob", "rev_below": 31})],
    );
    // A later, lower cutoff has no effect.
    t.at(400);
    received(
        t,
        103,
        &[json!({"scope": "user", "user_id": "bob", "rev_below": 5})],
    );
    t.verify("bob", SessionRevoked)
        .verify("bob2", SessionRevoked)
        .verify("ada", Accepted);
}

fn except(t: &mut Teller) {
    t.begun(&A).at(200);
    received(
        t,
        101,
        &[
            json!({"scope": "user", "user_id": "bob", "rev_below": 101, "except_session_id": session_id(3)}),
        ],
    );
    t.verify("bob", SessionRevoked).verify("bob2", Accepted);
    // A cutoff without the exemption revokes that session, even though it is lower.
    t.at(300);
    received(
        t,
        102,
        &[json!({"scope": "user", "user_id": "bob", "rev_below": 31})],
    );
    t.verify("bob", SessionRevoked)
        .verify("bob2", SessionRevoked);
    t.at(400);
    received(
        t,
        103,
        &[
            json!({"scope": "user", "user_id": "ada", "rev_below": 103, "except_session_id": session_id(9)}),
        ],
    );
    t.verify("ada", SessionRevoked).verify("cyd", Accepted);
}

fn all(t: &mut Teller) {
    t.begun(&A).at(200);
    received(t, 101, &[json!({"scope": "all", "rev_below": 30})]);
    t.verify("ada", SessionRevoked)
        .verify("bob", SessionRevoked)
        .verify("bob2", Accepted)
        .verify("cyd", Accepted);
    t.at(300);
    received(t, 102, &[json!({"scope": "all", "rev_below": 3})]);
    t.verify("ada", SessionRevoked).verify("cyd", Accepted);
}

fn key(t: &mut Teller) {
    t.jwts(&[("by-second", Jwt::by(Key::Second, "ada", 1, 10))]);
    let keys = t.forge.jwks_of(&[Key::First, Key::Second]);
    t.jwks("both", keys).listed(&A, &[]).follow(&A);
    t.verify("ada", Accepted)
        .verify("by-second", Accepted)
        .at(200);
    received(t, 101, &[json!({"scope": "key", "kid": "k1"})]);
    t.verify("ada", TokenInvalid)
        .verify("bob", TokenInvalid)
        .verify("by-second", Accepted);
}

fn key_expired(t: &mut Teller) {
    t.jwts(&[
        ("seen", Jwt::valid("ada", 1, 10).lives(-10, 5)),
        ("unseen", Jwt::valid("ada", 1, 10).lives(-10, 6)),
    ]);
    t.begun(&A).verify("seen", Accepted).at(200);
    received(t, 101, &[json!({"scope": "key", "kid": "k1"})]);
    t.at(20_000)
        .stream(&A.to(101).beat(20_000))
        .verify("seen", TokenInvalid)
        .verify("unseen", TokenInvalid);
}

fn key_published(t: &mut Teller) {
    t.jwts(&[("long", Jwt::valid("ada", 1, 10).lives(-10, 3_000))]);
    t.begun(&A).verify("long", Accepted).at(200);
    let key = revocation(101, 200, 20_000, &json!({"scope": "key", "kid": "k1"}));
    t.stream(&A.to(101).revoked(&[key]))
        .verify("long", TokenInvalid);
    for ms in [40_000, 80_000, 119_000] {
        t.at(ms)
            .stream(&A.to(101).beat(ms))
            .verify("long", TokenInvalid);
    }
}

fn counted(t: &mut Teller) {
    t.begun(&A).at(200);
    let session = json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"});
    let user = |rev_below: u64| json!({"scope": "user", "user_id": "bob", "rev_below": rev_below});
    received(t, 101, &[session.clone(), user(25)]);
    t.step(Act::Remembered(2)).at(300);
    received(
        t,
        102,
        &[
            session,
            user(35),
            json!({"scope": "all", "rev_below": 5}),
            json!({"scope": "key", "kid": "k9"}),
        ],
    );
    t.step(Act::Remembered(4)).at(400);
    received(
        t,
        103,
        &[
            user(15),
            json!({"scope": "all", "rev_below": 15}),
            json!({"scope": "key", "kid": "k9"}),
        ],
    );
    t.step(Act::Remembered(4))
        .verify("bob", SessionRevoked)
        .verify("bob2", SessionRevoked)
        .verify("ada", SessionRevoked)
        .verify("cyd", Accepted);
}

fn several(t: &mut Teller) {
    t.begun(&A).at(200);
    let ada = json!({"scope": "session", "session_id": session_id(1), "user_id": "ada", "a_new_member": [1]});
    received(
        t,
        101,
        &[
            ada,
            json!({"scope": "user", "user_id": "bob", "rev_below": 25, "except_session_id": null}),
        ],
    );
    t.verify("ada", SessionRevoked)
        .verify("bob", SessionRevoked)
        .verify("bob2", Accepted)
        .verify("cyd", Accepted);
}

fn expired(t: &mut Teller) {
    t.jwts(&[("old", Jwt::valid("bob", 2, 20).lives(-310, -10))]);
    t.begun(&A).at(200);
    received(
        t,
        101,
        &[json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"})],
    );
    t.verify("old", TokenExpired).verify("bob", SessionRevoked);
}

fn kept(t: &mut Teller) {
    t.begun(&A);
    // Created at 0 s and received at 5 s, then retained for 20 s + 5 s + 2 s.
    let bob = revocation(
        101,
        0,
        20_000,
        &json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"}),
    );
    t.at(5_000)
        .stream(&A.to(101).revoked(&[bob]))
        .step(Act::Remembered(1));
    let cyd = revocation(
        102,
        9_000,
        KEEP_MS,
        &json!({"scope": "session", "session_id": session_id(4), "user_id": "cyd"}),
    );
    t.at(9_000)
        .stream(&A.to(102).revoked(&[cyd]))
        .step(Act::Remembered(2));
    t.at(31_900)
        .stream(&A.to(102).beat(31_900))
        .step(Act::Remembered(2))
        .verify("bob", SessionRevoked);
    t.at(40_000)
        .stream(&A.to(102).beat(40_000))
        .step(Act::Remembered(1))
        .verify("cyd", SessionRevoked);
}
