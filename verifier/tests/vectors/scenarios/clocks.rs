//! Clock jumps, suspension, and skew.

use super::BuildFn;
use crate::node::{A, B, ScriptedNode};
use crate::scenario::Verdict::{Accepted, TokenExpired, TokenInvalid, VerifierStale};
use crate::scenario::{Action, ScenarioBuilder};
use crate::signer::Jwt;

pub(crate) const SCENARIOS: &[(&str, &str, BuildFn)] = &[
    (
        "clock-jump",
        "The wall advances 101 ms more than the boot clock: lease and anchors are void until there are new ones.",
        forward_jump_invalidates_lease,
    ),
    (
        "clock-no-jump",
        "80 ms more are no jump, nor is a step back of ten minutes.",
        harmless_clock_steps_keep_lease,
    ),
    (
        "clock-jump-back",
        "A wall clock that was a minute ahead of cluster time steps back. That is a jump: it may hide a pause.",
        backward_jump_of_fast_clock_invalidates_lease,
    ),
    (
        "clock-jump-under-way",
        "A request that was under way when the wall jumped anchors nothing.",
        jump_invalidates_in_flight_request,
    ),
    (
        "clock-suspended",
        "The machine slept for an hour, and both clocks counted it.",
        suspend_expires_lease,
    ),
    (
        "clock-wall-slow",
        "A wall ten minutes slow accepts nothing for longer and refuses nothing as of the future: told time counts.",
        slow_wall_clock_defers_to_cluster_time,
    ),
    (
        "clock-wall-fast",
        "A wall ten minutes fast refuses early, and accepts what it must.",
        fast_wall_clock_expires_jwts_early,
    ),
    (
        "clock-told-time",
        "Told time goes on with the boot clock, and no older message sets it back.",
        cluster_time_is_monotonic,
    ),
    (
        "clock-told-drift",
        "A thousandth of what the boot clock has advanced is taken off told time, rounded down to the millisecond.",
        cluster_time_allows_for_drift,
    ),
    (
        "clock-told-by-whom",
        "A list that answers no request of ours tells no time.",
        unsolicited_list_does_not_set_time,
    ),
    (
        "clock-set-back",
        "Cluster time was set back: resync forgets the told time.",
        resync_resets_cluster_time,
    ),
    (
        "clock-set-back-far",
        "Cluster time that is an hour behind what was told was set back, whether or not a resync was heard.",
        large_time_rollback_is_detected_without_resync,
    ),
    (
        "clock-edges",
        "exp, iat and nbf to the millisecond.",
        time_claim_boundaries,
    ),
];

fn forward_jump_invalidates_lease(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    builder
        .at(1_000)
        .stream(&A.heartbeat(1_000))
        .verify("ada", Accepted);
    builder.wall_offset_ms = 101;
    builder.at(1_100).verify("ada", VerifierStale);
    builder
        .at(1_250)
        .stream(&A.heartbeat(1_250))
        .verify("ada", VerifierStale);
    let nonce = builder.at(1_300).send_request();
    builder
        .step(Action::Ack(A.ack_response(1_301, Some(&nonce))))
        .verify("ada", VerifierStale);
    builder
        .at(1_500)
        .stream(&A.heartbeat(1_500))
        .verify("ada", Accepted);
    builder.at_micros(3_496_800).verify("ada", Accepted);
    builder.at_micros(3_496_801).verify("ada", VerifierStale);
}

fn harmless_clock_steps_keep_lease(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    builder.at(1_000).stream(&A.heartbeat(1_000));
    builder.wall_offset_ms = 80;
    builder.at(1_100).verify("ada", Accepted);
    builder.wall_offset_ms = -600_000;
    builder.at(1_200).verify("ada", Accepted);
    builder.at(1_250).stream(&A.heartbeat(1_250));
    builder.at_micros(3_246_749).verify("ada", Accepted);
    builder.at_micros(3_246_750).verify("ada", VerifierStale);
}

fn backward_jump_of_fast_clock_invalidates_lease(builder: &mut ScenarioBuilder) {
    builder.wall_offset_ms = 60_000;
    builder.bootstrap(&A);
    builder
        .at(1_000)
        .stream(&A.heartbeat(1_000))
        .verify("ada", Accepted);
    builder.wall_offset_ms = 59_920;
    builder.at(1_050).verify("ada", Accepted);
    builder.wall_offset_ms = 3_000;
    builder.at(1_100).verify("ada", VerifierStale);
    builder
        .at(1_250)
        .stream(&A.heartbeat(1_250))
        .verify("ada", VerifierStale);
    let nonce = builder.at(1_300).send_request();
    builder.step(Action::Ack(A.ack_response(1_301, Some(&nonce))));
    builder
        .at(1_500)
        .stream(&A.heartbeat(1_500))
        .verify("ada", Accepted);
}

fn jump_invalidates_in_flight_request(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    let nonce = builder.at(1_000).send_request();
    builder.wall_offset_ms = 5_000;
    builder
        .at(1_010)
        .step(Action::Ack(A.ack_response(1_005, Some(&nonce))));
    builder
        .at(1_250)
        .stream(&A.heartbeat(1_250))
        .verify("ada", VerifierStale);
    let nonce = builder.at(1_300).send_request();
    builder
        .at(1_310)
        .step(Action::Ack(A.ack_response(1_305, Some(&nonce))));
    builder
        .at(1_500)
        .stream(&A.heartbeat(1_500))
        .verify("ada", Accepted);
}

fn suspend_expires_lease(builder: &mut ScenarioBuilder) {
    builder.add_jwts(&[("late", Jwt::valid("ada", 1, 10).valid_between(3_590, 3_890))]);
    builder.bootstrap(&A);
    let buffered: String = (1..=8).map(|nth| A.heartbeat(nth * 250)).collect();
    builder
        .at(3_600_000)
        .verify("ada", VerifierStale)
        .stream(&buffered)
        .verify("ada", VerifierStale);
    builder
        .at(3_600_100)
        .stream(&A.heartbeat(3_600_100))
        .verify("late", VerifierStale);
    let nonce = builder.at(3_600_200).send_request();
    builder
        .step(Action::Opened(true))
        .at(3_600_210)
        .stream(&A.hello(3_600_205, Some(&nonce)));
    builder.verify("late", Accepted).verify("ada", TokenExpired);
}

fn slow_wall_clock_defers_to_cluster_time(builder: &mut ScenarioBuilder) {
    builder.wall_offset_ms = -600_000;
    builder.add_jwts(&[
        ("old", Jwt::valid("ada", 1, 10).valid_between(-400, -100)),
        ("future", Jwt::valid("ada", 1, 10).valid_between(30, 330)),
    ]);
    builder
        .bootstrap(&A)
        .verify("ada", Accepted)
        .verify("old", TokenExpired)
        .verify("future", TokenInvalid);
    for minute in 1..=4 {
        let nonce = builder.at(minute * 60_000).send_request();
        builder.step(Action::Ack(A.ack_response(builder.now_ms(), Some(&nonce))));
    }
    builder
        .at(294_999)
        .stream(&A.heartbeat(294_999))
        .verify("ada", Accepted);
    builder
        .at(295_000)
        .stream(&A.heartbeat(295_000))
        .verify("ada", TokenExpired)
        .verify("future", Accepted);
}

fn fast_wall_clock_expires_jwts_early(builder: &mut ScenarioBuilder) {
    builder.wall_offset_ms = 600_000;
    builder.add_jwts(&[("long", Jwt::valid("ada", 1, 10).valid_between(-10, 3_590))]);
    builder
        .bootstrap(&A)
        .verify("ada", TokenExpired)
        .verify("long", Accepted);
    builder
        .at(1_000)
        .stream(&A.heartbeat(1_000))
        .verify("ada", TokenExpired)
        .verify("long", Accepted);
    builder.at(2_998).verify("long", VerifierStale);
}

fn cluster_time_is_monotonic(builder: &mut ScenarioBuilder) {
    builder.wall_offset_ms = -600_000;
    builder.add_jwts(&[("short", Jwt::valid("ada", 1, 10).valid_between(-10, 20))]);
    builder.bootstrap(&A);
    builder
        .at(24_900)
        .stream(&A.heartbeat(24_900))
        .verify("short", Accepted);
    builder
        .at(25_400)
        .verify("short", TokenExpired)
        .verify("ada", Accepted);
    builder
        .at(25_450)
        .stream(&A.heartbeat(10_000))
        .verify("short", TokenExpired);
    // This node's time is a second behind, so the verifier keeps the later time.
    let nonce = builder.at(25_500).send_request();
    builder
        .step(Action::Opened(true))
        .stream(&B.hello(25_500, Some(&nonce)));
    let behind = ScriptedNode {
        t0_ms: B.t0_ms + 1_000,
        ..B
    };
    builder
        .at(25_600)
        .stream(&behind.heartbeat(24_600))
        .verify("short", TokenExpired)
        .verify("ada", Accepted);
}

fn cluster_time_allows_for_drift(builder: &mut ScenarioBuilder) {
    builder.wall_offset_ms = -600_000;
    builder.add_jwts(&[("short", Jwt::valid("ada", 1, 10).valid_between(-10, 20))]);
    builder.bootstrap(&ScriptedNode {
        max_staleness_ms: 60_000,
        ..A
    });
    builder.at_micros(25_025_025).verify("short", Accepted);
    builder
        .at_micros(25_025_026)
        .verify("short", TokenExpired)
        .verify("ada", Accepted);
}

fn unsolicited_list_does_not_set_time(builder: &mut ScenarioBuilder) {
    const HOUR_MS: u64 = 3_600_000;
    builder.bootstrap(&A);
    let ahead = ScriptedNode {
        t0_ms: A.t0_ms - HOUR_MS,
        ..A
    };
    builder.at(100).send_request();
    for nonce in [None, Some("of-somebody-else"), Some("nonce-1")] {
        builder
            .step(Action::List(ahead.list(HOUR_MS + 100, nonce, &[], None)))
            .verify("ada", Accepted);
    }
}

fn resync_resets_cluster_time(builder: &mut ScenarioBuilder) {
    // Cluster time starts only slightly ahead, so the correction looks like a delayed message.
    const AHEAD_MS: u64 = 30_000;
    let ahead = ScriptedNode {
        t0_ms: A.t0_ms - AHEAD_MS,
        ..A
    };
    builder.add_jwts(&[("short", Jwt::valid("ada", 1, 10).valid_between(-10, 20))]);
    let keys = builder.signer.jwks();
    builder.deliver_jwks("all", keys);
    let nonce = builder.send_request();
    let list = ahead.list(AHEAD_MS, Some(&nonce), &[], None);
    builder.step(Action::List(list));
    let nonce = builder.at(10).send_request();
    builder
        .step(Action::Opened(true))
        .stream(&ahead.hello(AHEAD_MS + 10, Some(&nonce)))
        .verify("short", TokenExpired);
    builder
        .at(250)
        .stream(&A.heartbeat(250))
        .verify("short", TokenExpired)
        .verify("ada", Accepted);
    // The old time applies until a new one arrives, because revocations may have been swept based
    // on it.
    builder
        .at(500)
        .stream_expecting(&crate::node::resync(&A.at_index(101)), &["resync"])
        .verify("short", TokenExpired)
        .verify("ada", Accepted);
    // The corrected time may revive expired JWTs, so the verifier is stale until it refetches the
    // list.
    builder
        .at(550)
        .stream(&A.at_index(101).heartbeat(550))
        .verify("short", VerifierStale)
        .verify("ada", VerifierStale);
    builder
        .at(600)
        .fetch_list(&A.at_index(101), &[])
        .at(700)
        .subscribe(&A.at_index(101))
        .verify("short", Accepted);
}

fn large_time_rollback_is_detected_without_resync(builder: &mut ScenarioBuilder) {
    const HOUR_MS: u64 = 3_600_000;
    let ahead = ScriptedNode {
        t0_ms: A.t0_ms - HOUR_MS,
        ..A
    };
    let keys = builder.signer.jwks();
    builder.deliver_jwks("all", keys).fetch_list(&A, &[]);
    let nonce = builder.at(10).send_request();
    builder
        .step(Action::Opened(true))
        .stream(&ahead.hello(HOUR_MS + 10, Some(&nonce)))
        .verify("ada", TokenExpired);
    // The verifier has missed the `resync`.
    builder
        .at(250)
        .stream(&A.heartbeat(250))
        .verify("ada", Accepted);
}

fn time_claim_boundaries(builder: &mut ScenarioBuilder) {
    let nbf = |seconds: i64| {
        (super::super::signer::NOW.checked_add_signed(seconds))
            .expect("after the epoch")
            .to_string()
    };
    builder.add_jwts(&[
        ("ends", Jwt::valid("ada", 1, 10).valid_between(-10, 10)),
        ("begins", Jwt::valid("ada", 1, 10).valid_between(10, 310)),
        (
            "not-before",
            Jwt::valid("ada", 1, 10).claim("nbf", Some(&nbf(10))),
        ),
        (
            "an-hour",
            Jwt::valid("ada", 1, 10).valid_between(-10, 3_590),
        ),
        (
            "over-an-hour",
            Jwt::valid("ada", 1, 10).valid_between(-10, 3_591),
        ),
        ("no-life", Jwt::valid("ada", 1, 10).valid_between(0, 0)),
        ("backwards", Jwt::valid("ada", 1, 10).valid_between(1, 0)),
        (
            "long-gone",
            Jwt::valid("ada", 1, 10).valid_between(-1_000, -700),
        ),
    ]);
    builder.bootstrap(&A);
    builder
        .verify("an-hour", Accepted)
        .verify("over-an-hour", TokenInvalid)
        .verify("no-life", TokenInvalid)
        .verify("backwards", TokenInvalid);
    builder.verify("long-gone", TokenExpired);
    builder
        .at(4_999)
        .stream(&A.heartbeat(4_999))
        .verify("begins", TokenInvalid)
        .verify("not-before", TokenInvalid);
    builder
        .at(5_000)
        .verify("begins", Accepted)
        .verify("not-before", Accepted);
    builder
        .at(14_999)
        .stream(&A.heartbeat(14_999))
        .verify("ends", Accepted);
    builder
        .at(15_000)
        .verify("ends", TokenExpired)
        .verify("ada", Accepted);
}
