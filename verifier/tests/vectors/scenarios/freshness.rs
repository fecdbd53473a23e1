//! Freshness calculation: anchors, delays, and rounding.

use super::BuildFn;
use crate::node::{A, B, RETENTION_MS, ScriptedNode, revocation};
use crate::scenario::Verdict::{Accepted, SessionRevoked, VerifierStale};
use crate::scenario::{Action, BOOT_US, ScenarioBuilder};
use crate::signer::session_id;
use serde_json::json;

pub(crate) const SCENARIOS: &[(&str, &str, BuildFn)] = &[
    (
        "fresh-example",
        "The worked example of the page.",
        documented_example,
    ),
    (
        "fresh-drift",
        "A hundred seconds after the anchor a thousandth of them is taken off.",
        drift_shortens_lease,
    ),
    (
        "fresh-clamped",
        "A node whose clock runs ahead makes nothing fresh as of later than now.",
        future_heartbeat_is_clamped,
    ),
    (
        "fresh-negative",
        "Knowledge from before the anchor counts back, less the drift; a heartbeat from before it is not tied by it at all.",
        heartbeat_before_anchor_is_ignored,
    ),
    (
        "fresh-best-anchor",
        "Of several anchors the best counts, whether it is the first or the last.",
        best_anchor_is_used,
    ),
    (
        "fresh-late-heartbeats",
        "A receiver that was paused reads 31 old heartbeats: none makes it fresh.",
        delayed_heartbeats_do_not_renew,
    ),
    (
        "fresh-buffering-proxy",
        "A proxy that buffers for ten seconds: stale in time, and no verdict on what it has kept back.",
        buffering_proxy_causes_staleness,
    ),
    (
        "fresh-old-anchor",
        "An anchor of two minutes is good, one microsecond later it is not.",
        anchor_expires_after_two_minutes,
    ),
    (
        "fresh-many-anchors",
        "However many acknowledgements were answered, a stream that is held back for a minute finds an anchor of before.",
        old_anchors_survive_many_acks,
    ),
    (
        "fresh-wrong-nonce",
        "An answer without the nonce of an open request is no anchor.",
        wrong_nonce_creates_no_anchor,
    ),
    (
        "fresh-cached-answer",
        "A cached answer brings an old clock and an old nonce: it anchors nothing anew.",
        cached_response_creates_no_anchor,
    ),
    (
        "fresh-not",
        "A node that is not fresh renews nothing, nor does the answer to an acknowledgement.",
        stale_node_does_not_renew,
    ),
    (
        "fresh-lowered",
        "max_staleness lowered: what was earned under the old value holds to its end.",
        lowered_bound_keeps_existing_lease,
    ),
    (
        "fresh-raised",
        "max_staleness raised: what was earned under the old value does not grow.",
        raised_bound_does_not_extend_lease,
    ),
    (
        "fresh-older-after-newer",
        "An old heartbeat after a newer one shortens nothing.",
        old_heartbeat_does_not_shorten_lease,
    ),
];

fn documented_example(builder: &mut ScenarioBuilder) {
    let node = ScriptedNode {
        boot: "b",
        t0_ms: 91_000,
        staleness_ms: 40,
        ..A
    };
    builder.boot_offset_us = 5_000_000 - i64::try_from(BOOT_US).expect("it fits");
    builder.bootstrap(&node);
    builder.at_micros(1_957_959).verify("ada", Accepted);
    builder.at_micros(1_957_960).verify("ada", VerifierStale);
    builder.at_micros(2_217_778).stream(
        &ScriptedNode {
            staleness_ms: 30,
            ..node
        }
        .heartbeat(250),
    );
    builder.at_micros(2_217_779).verify("ada", Accepted);
    builder.at_micros(2_217_780).verify("ada", VerifierStale);
}

fn drift_shortens_lease(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    builder
        .at(100_000)
        .stream(&A.heartbeat(100_000))
        .verify("ada", Accepted);
    builder.at_micros(101_897_999).verify("ada", Accepted);
    builder.at_micros(101_898_000).verify("ada", VerifierStale);
}

fn future_heartbeat_is_clamped(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    let ahead = ScriptedNode {
        t0_ms: A.t0_ms + 10_000,
        ..A
    };
    builder.at(1_000).stream(&ahead.heartbeat(1_000));
    builder.at_micros(2_997_999).verify("ada", Accepted);
    builder.at_micros(2_998_000).verify("ada", VerifierStale);
}

/// Fetches the list from `B` and subscribes to `A` without a nonce, leaving `A`'s clock unanchored.
fn bootstrap_without_anchor(builder: &mut ScenarioBuilder) -> String {
    let keys = builder.signer.jwks();
    builder.deliver_jwks("all", keys).fetch_list(&B, &[]);
    let nonce = builder.send_request();
    let hello = A.hello(builder.now_ms(), None);
    builder.step(Action::Opened(true)).stream(&hello);
    nonce
}

fn heartbeat_before_anchor_is_ignored(builder: &mut ScenarioBuilder) {
    bootstrap_without_anchor(builder);
    let nonce = builder.at(1_000).send_request();
    builder
        .at(1_012)
        .step(Action::Ack(A.ack_response(1_010, Some(&nonce))));
    // This heartbeat predates the anchor. If the node's machine was paused in between, the
    // heartbeat would look newer than it is.
    builder
        .at(1_020)
        .stream(
            &ScriptedNode {
                staleness_ms: 20,
                ..A
            }
            .heartbeat(1_009),
        )
        .verify("ada", VerifierStale);
    builder
        .at(1_040)
        .stream(
            &ScriptedNode {
                staleness_ms: 600,
                ..A
            }
            .heartbeat(1_020),
        )
        .verify("ada", Accepted);
    builder.at_micros(2_407_409).verify("ada", Accepted);
    builder.at_micros(2_407_410).verify("ada", VerifierStale);
}

fn best_anchor_is_used(builder: &mut ScenarioBuilder) {
    let keys = builder.signer.jwks();
    builder.deliver_jwks("all", keys).fetch_list(&B, &[]);
    let nonce = builder.send_request();
    builder
        .step(Action::Opened(true))
        .at(410)
        .stream(&A.hello(400, Some(&nonce)));
    let nonce = builder.at(1_000).send_request();
    builder
        .step(Action::Ack(A.ack_response(1_001, Some(&nonce))))
        .at(1_300)
        .stream(&A.heartbeat(1_250));
    let nonce = builder.at(1_400).send_request();
    builder
        .at(1_800)
        .step(Action::Ack(A.ack_response(1_800, Some(&nonce))))
        .at(1_900)
        .stream(&A.heartbeat(1_850));
    // Using the second anchor: 1,000 + 849 - 0.849.
    builder.at_micros(3_846_150).verify("ada", Accepted);
    builder.at_micros(3_846_151).verify("ada", VerifierStale);
}

fn delayed_heartbeats_do_not_renew(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    let heartbeats: String = (1..=31).map(|nth| A.heartbeat(nth * 250)).collect();
    builder
        .at(12_000)
        .stream(&heartbeats)
        .verify("ada", VerifierStale);
    builder
        .at(12_001)
        .stream(&A.heartbeat(12_000))
        .verify("ada", Accepted);
}

fn buffering_proxy_causes_staleness(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    builder.at(1_900).verify("ada", Accepted);
    builder.at(2_000).verify("ada", VerifierStale);
    let ada = revocation(
        101,
        3_000,
        RETENTION_MS,
        &json!({"scope": "session", "session_id": session_id(1), "user_id": "ada"}),
    );
    for nth in 1..=20 {
        let sent_ms = nth * 250;
        builder.at(sent_ms + 10_000);
        if sent_ms == 3_000 {
            builder.stream(&A.at_index(101).revocation_event(std::slice::from_ref(&ada)));
        }
        let node = if sent_ms < 3_000 { A } else { A.at_index(101) };
        builder
            .stream(&node.heartbeat(sent_ms))
            .verify("ada", VerifierStale)
            .verify("bob", VerifierStale);
    }
    builder
        .at(15_100)
        .stream(&A.at_index(101).heartbeat(15_050))
        .verify("ada", SessionRevoked)
        .verify("bob", Accepted);
}

fn anchor_expires_after_two_minutes(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    builder
        .at(120_000)
        .stream(&A.heartbeat(119_990))
        .verify("ada", Accepted);
    builder.at_micros(120_000_001).stream(&A.heartbeat(120_000));
    builder.at_micros(121_868_009).verify("ada", Accepted);
    builder.at_micros(121_868_010).verify("ada", VerifierStale);
    let nonce = builder.at(122_000).send_request();
    builder
        .step(Action::Ack(A.ack_response(122_000, Some(&nonce))))
        .verify("ada", VerifierStale);
    builder
        .at(122_250)
        .stream(&A.heartbeat(122_250))
        .verify("ada", Accepted);
}

fn old_anchors_survive_many_acks(builder: &mut ScenarioBuilder) {
    let node = ScriptedNode {
        max_staleness_ms: 70_000,
        ..A
    };
    builder.bootstrap(&node);
    for second in 1..=140 {
        let nonce = builder.at(second * 1_000).send_request();
        builder.step(Action::Ack(
            node.ack_response(builder.now_ms(), Some(&nonce)),
        ));
    }
    builder
        .verify("ada", VerifierStale)
        .stream(&node.heartbeat(80_000))
        .verify("ada", Accepted);
    // The newest anchor is also retained, so no drift applies to this heartbeat.
    builder.stream(
        &ScriptedNode {
            max_staleness_ms: 25_000,
            ..node
        }
        .heartbeat(140_000),
    );
    builder.at_micros(164_974_999).verify("ada", Accepted);
    builder.at_micros(164_975_000).verify("ada", VerifierStale);
}

fn wrong_nonce_creates_no_anchor(builder: &mut ScenarioBuilder) {
    bootstrap_without_anchor(builder);
    builder
        .at(250)
        .stream(&A.heartbeat(250))
        .verify("ada", VerifierStale);
    builder.at(300).send_request();
    for nonce in [
        None,
        Some(""),
        Some("nonce-9"),
        Some("nonce-"),
        Some("NONCE-3"),
    ] {
        builder.step(Action::Ack(A.ack_response(300, nonce)));
    }
    builder
        .at(500)
        .stream(&A.heartbeat(500))
        .verify("ada", VerifierStale);
    builder
        .step(Action::Ack(A.ack_response(302, Some("nonce-3"))))
        .at(750)
        .stream(&A.heartbeat(750))
        .verify("ada", Accepted);
    // Nonces are single-use. Otherwise, this response would pair an earlier node time with the
    // request at 300.
    builder
        .at(800)
        .step(Action::Ack(A.ack_response(0, Some("nonce-3"))));
    builder
        .at(900)
        .stream(&A.heartbeat(800))
        .at_micros(2_795_501)
        .verify("ada", Accepted);
    builder.at_micros(2_795_502).verify("ada", VerifierStale);
}

fn cached_response_creates_no_anchor(builder: &mut ScenarioBuilder) {
    let keys = builder.signer.jwks();
    builder.deliver_jwks("all", keys);
    let nonce = builder.send_request();
    let list = A.list(0, Some(&nonce), &[], None);
    builder.step(Action::List(list.clone()));
    let nonce = builder.at(10).send_request();
    let hello = A.hello(10, Some(&nonce));
    builder
        .step(Action::Opened(true))
        .stream(&hello)
        .verify("ada", Accepted);
    builder.at(5_000).verify("ada", VerifierStale);
    builder.send_request();
    builder
        .step(Action::List(list))
        .verify("ada", VerifierStale);
    builder.send_request();
    builder
        .at(5_010)
        .step(Action::Opened(true))
        .stream(&hello)
        .verify("ada", VerifierStale);
    builder
        .at(5_020)
        .stream(&A.heartbeat(300))
        .verify("ada", VerifierStale);
    builder
        .at(5_100)
        .stream(&A.heartbeat(5_100))
        .verify("ada", Accepted);
}

fn stale_node_does_not_renew(builder: &mut ScenarioBuilder) {
    let stale_node = ScriptedNode { fresh: false, ..A };
    let keys = builder.signer.jwks();
    builder
        .deliver_jwks("all", keys)
        .fetch_list(&stale_node, &[])
        .subscribe(&stale_node)
        .verify("ada", VerifierStale);
    builder
        .at(250)
        .stream(&stale_node.heartbeat(250))
        .verify("ada", VerifierStale);
    builder
        .at(500)
        .stream(&A.heartbeat(500))
        .verify("ada", Accepted);
    builder.at(2_000).stream(&stale_node.heartbeat(2_000));
    let nonce = builder.at(2_100).send_request();
    builder.step(Action::Ack(A.ack_response(2_100, Some(&nonce))));
    builder.at_micros(2_497_499).verify("ada", Accepted);
    builder.at_micros(2_497_500).verify("ada", VerifierStale);
    // A staleness greater than the node's boot clock means that it was never fresh.
    builder
        .stream(
            &ScriptedNode {
                staleness_ms: 9_000_000,
                ..A
            }
            .heartbeat(2_490),
        )
        .verify("ada", VerifierStale);
}

fn lowered_bound_keeps_existing_lease(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    builder.at(250).stream(
        &ScriptedNode {
            max_staleness_ms: 10_000,
            ..A
        }
        .heartbeat(250),
    );
    builder.at(500).stream(&A.heartbeat(500));
    builder.at_micros(10_239_749).verify("ada", Accepted);
    builder.at_micros(10_239_750).verify("ada", VerifierStale);
    builder.at(10_250).stream(&A.heartbeat(10_250));
    builder.at_micros(12_237_749).verify("ada", Accepted);
    builder.at_micros(12_237_750).verify("ada", VerifierStale);
}

fn raised_bound_does_not_extend_lease(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    builder.at(250).stream(&A.heartbeat(250));
    let raised = ScriptedNode {
        max_staleness_ms: 10_000,
        ..A
    };
    builder.at(500).stream(
        &ScriptedNode {
            fresh: false,
            ..raised.clone()
        }
        .heartbeat(500),
    );
    let nonce = builder.at(600).send_request();
    builder.step(Action::Ack(raised.ack_response(600, Some(&nonce))));
    builder.at_micros(2_247_749).verify("ada", Accepted);
    builder.at_micros(2_247_750).verify("ada", VerifierStale);
    // Using the acknowledgment's anchor: 600 + 1,650 - 1.65.
    builder.at(2_260).stream(&raised.heartbeat(2_250));
    builder.at_micros(12_238_349).verify("ada", Accepted);
    builder.at_micros(12_238_350).verify("ada", VerifierStale);
}

fn old_heartbeat_does_not_shorten_lease(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    builder
        .at(1_000)
        .stream(&A.heartbeat(1_000))
        .stream(&A.heartbeat(500))
        .stream(
            &ScriptedNode {
                max_staleness_ms: 1_000,
                ..A
            }
            .heartbeat(1_000),
        );
    builder.at_micros(2_996_999).verify("ada", Accepted);
    builder.at_micros(2_997_000).verify("ada", VerifierStale);
}
