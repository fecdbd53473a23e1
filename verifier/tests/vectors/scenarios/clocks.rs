//! Clock jumps, suspension, and skew.

use super::Tell;
use crate::forge::Jwt;
use crate::node::{A, B, ScriptedNode};
use crate::scenario::Verdict::{Accepted, TokenExpired, TokenInvalid, VerifierStale};
use crate::scenario::{Act, Teller};

pub(crate) const STORIES: &[(&str, &str, Tell)] = &[
    (
        "clock-jump",
        "The wall advances 101 ms more than the boot clock: lease and anchors are void until there are new ones.",
        jump,
    ),
    (
        "clock-no-jump",
        "80 ms more are no jump, nor is a step back of ten minutes.",
        no_jump,
    ),
    (
        "clock-jump-back",
        "A wall clock that was a minute ahead of cluster time steps back. That is a jump: it may hide a pause.",
        jump_back,
    ),
    (
        "clock-jump-under-way",
        "A request that was under way when the wall jumped anchors nothing.",
        under_way,
    ),
    (
        "clock-suspended",
        "The machine slept for an hour, and both clocks counted it.",
        suspended,
    ),
    (
        "clock-wall-slow",
        "A wall ten minutes slow accepts nothing for longer and refuses nothing as of the future: told time counts.",
        slow,
    ),
    (
        "clock-wall-fast",
        "A wall ten minutes fast refuses early, and accepts what it must.",
        fast,
    ),
    (
        "clock-told-time",
        "Told time goes on with the boot clock, and no older message sets it back.",
        received,
    ),
    (
        "clock-told-drift",
        "A thousandth of what the boot clock has advanced is taken off told time, rounded down to the millisecond.",
        told_drift,
    ),
    (
        "clock-told-by-whom",
        "A list that answers no request of ours tells no time.",
        told_by_whom,
    ),
    (
        "clock-set-back",
        "Cluster time was set back: resync forgets the told time.",
        set_back,
    ),
    (
        "clock-set-back-far",
        "Cluster time that is an hour behind what was told was set back, whether or not a resync was heard.",
        set_back_far,
    ),
    ("clock-edges", "exp, iat and nbf to the millisecond.", edges),
];

fn jump(t: &mut Teller) {
    t.begun(&A);
    t.at(1_000).stream(&A.beat(1_000)).verify("ada", Accepted);
    t.wall_off_ms = 101;
    t.at(1_100).verify("ada", VerifierStale);
    t.at(1_250)
        .stream(&A.beat(1_250))
        .verify("ada", VerifierStale);
    let nonce = t.at(1_300).ask();
    t.step(Act::Ack(A.ack(1_301, Some(&nonce))))
        .verify("ada", VerifierStale);
    t.at(1_500).stream(&A.beat(1_500)).verify("ada", Accepted);
    t.at_exactly(3_496_800).verify("ada", Accepted);
    t.at_exactly(3_496_801).verify("ada", VerifierStale);
}

fn no_jump(t: &mut Teller) {
    t.begun(&A);
    t.at(1_000).stream(&A.beat(1_000));
    t.wall_off_ms = 80;
    t.at(1_100).verify("ada", Accepted);
    t.wall_off_ms = -600_000;
    t.at(1_200).verify("ada", Accepted);
    t.at(1_250).stream(&A.beat(1_250));
    t.at_exactly(3_246_749).verify("ada", Accepted);
    t.at_exactly(3_246_750).verify("ada", VerifierStale);
}

fn jump_back(t: &mut Teller) {
    t.wall_off_ms = 60_000;
    t.begun(&A);
    t.at(1_000).stream(&A.beat(1_000)).verify("ada", Accepted);
    t.wall_off_ms = 59_920;
    t.at(1_050).verify("ada", Accepted);
    t.wall_off_ms = 3_000;
    t.at(1_100).verify("ada", VerifierStale);
    t.at(1_250)
        .stream(&A.beat(1_250))
        .verify("ada", VerifierStale);
    let nonce = t.at(1_300).ask();
    t.step(Act::Ack(A.ack(1_301, Some(&nonce))));
    t.at(1_500).stream(&A.beat(1_500)).verify("ada", Accepted);
}

fn under_way(t: &mut Teller) {
    t.begun(&A);
    let nonce = t.at(1_000).ask();
    t.wall_off_ms = 5_000;
    t.at(1_010).step(Act::Ack(A.ack(1_005, Some(&nonce))));
    t.at(1_250)
        .stream(&A.beat(1_250))
        .verify("ada", VerifierStale);
    let nonce = t.at(1_300).ask();
    t.at(1_310).step(Act::Ack(A.ack(1_305, Some(&nonce))));
    t.at(1_500).stream(&A.beat(1_500)).verify("ada", Accepted);
}

fn suspended(t: &mut Teller) {
    t.jwts(&[("late", Jwt::valid("ada", 1, 10).lives(3_590, 3_890))]);
    t.begun(&A);
    let waiting: String = (1..=8).map(|nth| A.beat(nth * 250)).collect();
    t.at(3_600_000)
        .verify("ada", VerifierStale)
        .stream(&waiting)
        .verify("ada", VerifierStale);
    t.at(3_600_100)
        .stream(&A.beat(3_600_100))
        .verify("late", VerifierStale);
    let nonce = t.at(3_600_200).ask();
    t.step(Act::Opened(true))
        .at(3_600_210)
        .stream(&A.hello(3_600_205, Some(&nonce)));
    t.verify("late", Accepted).verify("ada", TokenExpired);
}

fn slow(t: &mut Teller) {
    t.wall_off_ms = -600_000;
    t.jwts(&[
        ("old", Jwt::valid("ada", 1, 10).lives(-400, -100)),
        ("future", Jwt::valid("ada", 1, 10).lives(30, 330)),
    ]);
    t.begun(&A)
        .verify("ada", Accepted)
        .verify("old", TokenExpired)
        .verify("future", TokenInvalid);
    for minute in 1..=4 {
        let nonce = t.at(minute * 60_000).ask();
        t.step(Act::Ack(A.ack(t.ms(), Some(&nonce))));
    }
    t.at(294_999)
        .stream(&A.beat(294_999))
        .verify("ada", Accepted);
    t.at(295_000)
        .stream(&A.beat(295_000))
        .verify("ada", TokenExpired)
        .verify("future", Accepted);
}

fn fast(t: &mut Teller) {
    t.wall_off_ms = 600_000;
    t.jwts(&[("long", Jwt::valid("ada", 1, 10).lives(-10, 3_590))]);
    t.begun(&A)
        .verify("ada", TokenExpired)
        .verify("long", Accepted);
    t.at(1_000)
        .stream(&A.beat(1_000))
        .verify("ada", TokenExpired)
        .verify("long", Accepted);
    t.at(2_998).verify("long", VerifierStale);
}

fn received(t: &mut Teller) {
    t.wall_off_ms = -600_000;
    t.jwts(&[("short", Jwt::valid("ada", 1, 10).lives(-10, 20))]);
    t.begun(&A);
    t.at(24_900)
        .stream(&A.beat(24_900))
        .verify("short", Accepted);
    t.at(25_400)
        .verify("short", TokenExpired)
        .verify("ada", Accepted);
    t.at(25_450)
        .stream(&A.beat(10_000))
        .verify("short", TokenExpired);
    // This node's time is a second behind, so the verifier keeps the later time.
    let nonce = t.at(25_500).ask();
    t.step(Act::Opened(true))
        .stream(&B.hello(25_500, Some(&nonce)));
    let behind = ScriptedNode {
        t0_ms: B.t0_ms + 1_000,
        ..B
    };
    t.at(25_600)
        .stream(&behind.beat(24_600))
        .verify("short", TokenExpired)
        .verify("ada", Accepted);
}

fn told_drift(t: &mut Teller) {
    t.wall_off_ms = -600_000;
    t.jwts(&[("short", Jwt::valid("ada", 1, 10).lives(-10, 20))]);
    t.begun(&ScriptedNode {
        max_staleness_ms: 60_000,
        ..A
    });
    t.at_exactly(25_025_025).verify("short", Accepted);
    t.at_exactly(25_025_026)
        .verify("short", TokenExpired)
        .verify("ada", Accepted);
}

fn told_by_whom(t: &mut Teller) {
    const HOUR_MS: u64 = 3_600_000;
    t.begun(&A);
    let ahead = ScriptedNode {
        t0_ms: A.t0_ms - HOUR_MS,
        ..A
    };
    t.at(100).ask();
    for nonce in [None, Some("of-somebody-else"), Some("nonce-1")] {
        t.step(Act::List(ahead.list(HOUR_MS + 100, nonce, &[], None)))
            .verify("ada", Accepted);
    }
}

fn set_back(t: &mut Teller) {
    // Cluster time starts only slightly ahead, so the correction looks like a delayed message.
    const AHEAD_MS: u64 = 30_000;
    let ahead = ScriptedNode {
        t0_ms: A.t0_ms - AHEAD_MS,
        ..A
    };
    t.jwts(&[("short", Jwt::valid("ada", 1, 10).lives(-10, 20))]);
    let keys = t.forge.jwks();
    t.jwks("all", keys);
    let nonce = t.ask();
    let list = ahead.list(AHEAD_MS, Some(&nonce), &[], None);
    t.step(Act::List(list));
    let nonce = t.at(10).ask();
    t.step(Act::Opened(true))
        .stream(&ahead.hello(AHEAD_MS + 10, Some(&nonce)))
        .verify("short", TokenExpired);
    t.at(250)
        .stream(&A.beat(250))
        .verify("short", TokenExpired)
        .verify("ada", Accepted);
    // The old time applies until a new one arrives, because revocations may have been swept based
    // on it.
    t.at(500)
        .stream_due(&crate::node::resync(&A.to(101)), &["resync"])
        .verify("short", TokenExpired)
        .verify("ada", Accepted);
    // The corrected time may revive expired JWTs, so the verifier is stale until it refetches the
    // list.
    t.at(550)
        .stream(&A.to(101).beat(550))
        .verify("short", VerifierStale)
        .verify("ada", VerifierStale);
    t.at(600)
        .listed(&A.to(101), &[])
        .at(700)
        .follow(&A.to(101))
        .verify("short", Accepted);
}

fn set_back_far(t: &mut Teller) {
    const HOUR_MS: u64 = 3_600_000;
    let ahead = ScriptedNode {
        t0_ms: A.t0_ms - HOUR_MS,
        ..A
    };
    let keys = t.forge.jwks();
    t.jwks("all", keys).listed(&A, &[]);
    let nonce = t.at(10).ask();
    t.step(Act::Opened(true))
        .stream(&ahead.hello(HOUR_MS + 10, Some(&nonce)))
        .verify("ada", TokenExpired);
    // The verifier has missed the `resync`.
    t.at(250).stream(&A.beat(250)).verify("ada", Accepted);
}

fn edges(t: &mut Teller) {
    let nbf = |seconds: i64| {
        (super::super::forge::NOW.checked_add_signed(seconds))
            .expect("after the epoch")
            .to_string()
    };
    t.jwts(&[
        ("ends", Jwt::valid("ada", 1, 10).lives(-10, 10)),
        ("begins", Jwt::valid("ada", 1, 10).lives(10, 310)),
        (
            "not-before",
            Jwt::valid("ada", 1, 10).claim("nbf", Some(&nbf(10))),
        ),
        ("an-hour", Jwt::valid("ada", 1, 10).lives(-10, 3_590)),
        ("over-an-hour", Jwt::valid("ada", 1, 10).lives(-10, 3_591)),
        ("no-life", Jwt::valid("ada", 1, 10).lives(0, 0)),
        ("backwards", Jwt::valid("ada", 1, 10).lives(1, 0)),
        ("long-gone", Jwt::valid("ada", 1, 10).lives(-1_000, -700)),
    ]);
    t.begun(&A);
    t.verify("an-hour", Accepted)
        .verify("over-an-hour", TokenInvalid)
        .verify("no-life", TokenInvalid)
        .verify("backwards", TokenInvalid);
    t.verify("long-gone", TokenExpired);
    t.at(4_999)
        .stream(&A.beat(4_999))
        .verify("begins", TokenInvalid)
        .verify("not-before", TokenInvalid);
    t.at(5_000)
        .verify("begins", Accepted)
        .verify("not-before", Accepted);
    t.at(14_999)
        .stream(&A.beat(14_999))
        .verify("ends", Accepted);
    t.at(15_000)
        .verify("ends", TokenExpired)
        .verify("ada", Accepted);
}
