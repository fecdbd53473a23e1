//! Revocation scopes and retention.

use super::BuildFn;
use crate::node::{A, RETENTION_MS, revocation};
use crate::scenario::Verdict::{Accepted, SessionRevoked, TokenExpired, TokenInvalid};
use crate::scenario::{Action, ScenarioBuilder};
use crate::signer::{Jwt, Key, session_id};
use serde_json::{Value, json};

pub(crate) const SCENARIOS: &[(&str, &str, BuildFn)] = &[
    (
        "ended-session",
        "One session; the other of the same user goes on.",
        revoke_session,
    ),
    (
        "ended-user",
        "A user's sessions that were started by an entry below an index, not the one at it.",
        revoke_user,
    ),
    (
        "ended-user-except",
        "All sessions of a user but one.",
        revoke_user_except_one_session,
    ),
    (
        "ended-all",
        "Everything that was started below an index.",
        revoke_all,
    ),
    (
        "ended-key",
        "Every JWT that a withdrawn key has signed is invalid; its sessions are not revoked.",
        withdraw_key,
    ),
    (
        "ended-key-expired",
        "A JWT of a withdrawn key is invalid, not expired, whether or not it was seen before.",
        withdrawal_takes_precedence_over_expiry,
    ),
    (
        "ended-key-published",
        "A withdrawn key is remembered for as long as the JWKS has it: whoever stole it signs with any exp.",
        withdrawal_is_retained_while_key_is_published,
    ),
    (
        "ended-counted",
        "A session, a user, a key, or all: each is remembered once, however often it was told.",
        duplicates_are_stored_once,
    ),
    (
        "ended-several",
        "All revocations of one entry come in one event.",
        multiple_revocations_in_one_event,
    ),
    (
        "ended-expired-first",
        "An expired JWT of an ended session is expired: its times are checked before what has ended.",
        expiry_takes_precedence_over_revocation,
    ),
    (
        "ended-kept",
        "A revocation is kept from its receipt for until - at, the leeway and max_staleness, and forgotten soon after.",
        retention_starts_at_receipt,
    ),
];

fn send_revocations(builder: &mut ScenarioBuilder, index: u64, scopes: &[Value]) {
    let revocations: Vec<String> = scopes
        .iter()
        .map(|scope| revocation(index, builder.now_ms(), RETENTION_MS, scope))
        .collect();
    builder
        .stream(&A.at_index(index).revocation_event(&revocations))
        .step(Action::Position(format!("7f3ac210.{index}")));
}

fn revoke_session(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A).verify("bob", Accepted);
    builder.at(200);
    send_revocations(
        builder,
        101,
        &[json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"})],
    );
    builder
        .verify("bob", SessionRevoked)
        .verify("bob2", Accepted)
        .verify("ada", Accepted);
}

fn revoke_user(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A).at(200);
    send_revocations(
        builder,
        101,
        &[json!({"scope": "user", "user_id": "bob", "rev_below": 30})],
    );
    builder
        .verify("bob", SessionRevoked)
        .verify("bob2", Accepted)
        .verify("ada", Accepted);
    builder.at(300);
    send_revocations(
        builder,
        102,
        &[json!({"scope": "user", "user_id": "bob", "rev_below": 31})],
    );
    // A later, lower cutoff has no effect.
    builder.at(400);
    send_revocations(
        builder,
        103,
        &[json!({"scope": "user", "user_id": "bob", "rev_below": 5})],
    );
    builder
        .verify("bob", SessionRevoked)
        .verify("bob2", SessionRevoked)
        .verify("ada", Accepted);
}

fn revoke_user_except_one_session(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A).at(200);
    send_revocations(
        builder,
        101,
        &[
            json!({"scope": "user", "user_id": "bob", "rev_below": 101, "except_session_id": session_id(3)}),
        ],
    );
    builder
        .verify("bob", SessionRevoked)
        .verify("bob2", Accepted);
    // A cutoff without the exemption revokes that session, even though it is lower.
    builder.at(300);
    send_revocations(
        builder,
        102,
        &[json!({"scope": "user", "user_id": "bob", "rev_below": 31})],
    );
    builder
        .verify("bob", SessionRevoked)
        .verify("bob2", SessionRevoked);
    builder.at(400);
    send_revocations(
        builder,
        103,
        &[
            json!({"scope": "user", "user_id": "ada", "rev_below": 103, "except_session_id": session_id(9)}),
        ],
    );
    builder
        .verify("ada", SessionRevoked)
        .verify("cyd", Accepted);
}

fn revoke_all(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A).at(200);
    send_revocations(builder, 101, &[json!({"scope": "all", "rev_below": 30})]);
    builder
        .verify("ada", SessionRevoked)
        .verify("bob", SessionRevoked)
        .verify("bob2", Accepted)
        .verify("cyd", Accepted);
    builder.at(300);
    send_revocations(builder, 102, &[json!({"scope": "all", "rev_below": 3})]);
    builder
        .verify("ada", SessionRevoked)
        .verify("cyd", Accepted);
}

fn withdraw_key(builder: &mut ScenarioBuilder) {
    builder.add_jwts(&[("by-second", Jwt::with_key(Key::Second, "ada", 1, 10))]);
    let keys = builder.signer.jwks_with_keys(&[Key::First, Key::Second]);
    builder
        .deliver_jwks("both", keys)
        .fetch_list(&A, &[])
        .subscribe(&A);
    builder
        .verify("ada", Accepted)
        .verify("by-second", Accepted)
        .at(200);
    send_revocations(builder, 101, &[json!({"scope": "key", "kid": "k1"})]);
    builder
        .verify("ada", TokenInvalid)
        .verify("bob", TokenInvalid)
        .verify("by-second", Accepted);
}

fn withdrawal_takes_precedence_over_expiry(builder: &mut ScenarioBuilder) {
    builder.add_jwts(&[
        ("seen", Jwt::valid("ada", 1, 10).valid_between(-10, 5)),
        ("unseen", Jwt::valid("ada", 1, 10).valid_between(-10, 6)),
    ]);
    builder.bootstrap(&A).verify("seen", Accepted).at(200);
    send_revocations(builder, 101, &[json!({"scope": "key", "kid": "k1"})]);
    builder
        .at(20_000)
        .stream(&A.at_index(101).heartbeat(20_000))
        .verify("seen", TokenInvalid)
        .verify("unseen", TokenInvalid);
}

fn withdrawal_is_retained_while_key_is_published(builder: &mut ScenarioBuilder) {
    builder.add_jwts(&[("long", Jwt::valid("ada", 1, 10).valid_between(-10, 3_000))]);
    builder.bootstrap(&A).verify("long", Accepted).at(200);
    let key = revocation(101, 200, 20_000, &json!({"scope": "key", "kid": "k1"}));
    builder
        .stream(&A.at_index(101).revocation_event(&[key]))
        .verify("long", TokenInvalid);
    for ms in [40_000, 80_000, 119_000] {
        builder
            .at(ms)
            .stream(&A.at_index(101).heartbeat(ms))
            .verify("long", TokenInvalid);
    }
}

fn duplicates_are_stored_once(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A).at(200);
    let session = json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"});
    let user = |rev_below: u64| json!({"scope": "user", "user_id": "bob", "rev_below": rev_below});
    send_revocations(builder, 101, &[session.clone(), user(25)]);
    builder.step(Action::Remembered(2)).at(300);
    send_revocations(
        builder,
        102,
        &[
            session,
            user(35),
            json!({"scope": "all", "rev_below": 5}),
            json!({"scope": "key", "kid": "k9"}),
        ],
    );
    builder.step(Action::Remembered(4)).at(400);
    send_revocations(
        builder,
        103,
        &[
            user(15),
            json!({"scope": "all", "rev_below": 15}),
            json!({"scope": "key", "kid": "k9"}),
        ],
    );
    builder
        .step(Action::Remembered(4))
        .verify("bob", SessionRevoked)
        .verify("bob2", SessionRevoked)
        .verify("ada", SessionRevoked)
        .verify("cyd", Accepted);
}

fn multiple_revocations_in_one_event(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A).at(200);
    let ada = json!({"scope": "session", "session_id": session_id(1), "user_id": "ada", "a_new_member": [1]});
    send_revocations(
        builder,
        101,
        &[
            ada,
            json!({"scope": "user", "user_id": "bob", "rev_below": 25, "except_session_id": null}),
        ],
    );
    builder
        .verify("ada", SessionRevoked)
        .verify("bob", SessionRevoked)
        .verify("bob2", Accepted)
        .verify("cyd", Accepted);
}

fn expiry_takes_precedence_over_revocation(builder: &mut ScenarioBuilder) {
    builder.add_jwts(&[("old", Jwt::valid("bob", 2, 20).valid_between(-310, -10))]);
    builder.bootstrap(&A).at(200);
    send_revocations(
        builder,
        101,
        &[json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"})],
    );
    builder
        .verify("old", TokenExpired)
        .verify("bob", SessionRevoked);
}

fn retention_starts_at_receipt(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    // Created at 0 s and received at 5 s, then retained for 20 s + 5 s + 2 s.
    let bob = revocation(
        101,
        0,
        20_000,
        &json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"}),
    );
    builder
        .at(5_000)
        .stream(&A.at_index(101).revocation_event(&[bob]))
        .step(Action::Remembered(1));
    let cyd = revocation(
        102,
        9_000,
        RETENTION_MS,
        &json!({"scope": "session", "session_id": session_id(4), "user_id": "cyd"}),
    );
    builder
        .at(9_000)
        .stream(&A.at_index(102).revocation_event(&[cyd]))
        .step(Action::Remembered(2));
    builder
        .at(31_900)
        .stream(&A.at_index(102).heartbeat(31_900))
        .step(Action::Remembered(2))
        .verify("bob", SessionRevoked);
    builder
        .at(40_000)
        .stream(&A.at_index(102).heartbeat(40_000))
        .step(Action::Remembered(1))
        .verify("cyd", SessionRevoked);
}
