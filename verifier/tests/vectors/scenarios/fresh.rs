//! Freshness calculation: anchors, delays, and rounding.

use super::Tell;
use crate::forge::session_id;
use crate::node::{A, B, KEEP_MS, ScriptedNode, revocation};
use crate::scenario::Verdict::{Accepted, SessionRevoked, VerifierStale};
use crate::scenario::{Act, BOOT_US, Teller};
use serde_json::json;

pub(crate) const STORIES: &[(&str, &str, Tell)] = &[
    ("fresh-example", "The worked example of the page.", example),
    (
        "fresh-drift",
        "A hundred seconds after the anchor a thousandth of them is taken off.",
        drift,
    ),
    (
        "fresh-clamped",
        "A node whose clock runs ahead makes nothing fresh as of later than now.",
        clamped,
    ),
    (
        "fresh-negative",
        "Knowledge from before the anchor counts back, less the drift; a heartbeat from before it is not tied by it at all.",
        negative,
    ),
    (
        "fresh-best-anchor",
        "Of several anchors the best counts, whether it is the first or the last.",
        best,
    ),
    (
        "fresh-late-heartbeats",
        "A receiver that was paused reads 31 old heartbeats: none makes it fresh.",
        late,
    ),
    (
        "fresh-buffering-proxy",
        "A proxy that buffers for ten seconds: stale in time, and no verdict on what it has kept back.",
        buffered,
    ),
    (
        "fresh-old-anchor",
        "An anchor of two minutes is good, one microsecond later it is not.",
        old_anchor,
    ),
    (
        "fresh-many-anchors",
        "However many acknowledgements were answered, a stream that is held back for a minute finds an anchor of before.",
        many_anchors,
    ),
    (
        "fresh-wrong-nonce",
        "An answer without the nonce of an open request is no anchor.",
        wrong_nonce,
    ),
    (
        "fresh-cached-answer",
        "A cached answer brings an old clock and an old nonce: it anchors nothing anew.",
        cached,
    ),
    (
        "fresh-not",
        "A node that is not fresh renews nothing, nor does the answer to an acknowledgement.",
        not_fresh,
    ),
    (
        "fresh-lowered",
        "max_staleness lowered: what was earned under the old value holds to its end.",
        lowered,
    ),
    (
        "fresh-raised",
        "max_staleness raised: what was earned under the old value does not grow.",
        raised,
    ),
    (
        "fresh-older-after-newer",
        "An old heartbeat after a newer one shortens nothing.",
        older_after_newer,
    ),
];

fn example(t: &mut Teller) {
    let node = ScriptedNode {
        boot: "b",
        t0_ms: 91_000,
        staleness_ms: 40,
        ..A
    };
    t.boot_off_us = 5_000_000 - i64::try_from(BOOT_US).expect("it fits");
    t.begun(&node);
    t.at_exactly(1_957_959).verify("ada", Accepted);
    t.at_exactly(1_957_960).verify("ada", VerifierStale);
    t.at_exactly(2_217_778).stream(
        &ScriptedNode {
            staleness_ms: 30,
            ..node
        }
        .beat(250),
    );
    t.at_exactly(2_217_779).verify("ada", Accepted);
    t.at_exactly(2_217_780).verify("ada", VerifierStale);
}

fn drift(t: &mut Teller) {
    t.begun(&A);
    t.at(100_000)
        .stream(&A.beat(100_000))
        .verify("ada", Accepted);
    t.at_exactly(101_897_999).verify("ada", Accepted);
    t.at_exactly(101_898_000).verify("ada", VerifierStale);
}

fn clamped(t: &mut Teller) {
    t.begun(&A);
    let ahead = ScriptedNode {
        t0_ms: A.t0_ms + 10_000,
        ..A
    };
    t.at(1_000).stream(&ahead.beat(1_000));
    t.at_exactly(2_997_999).verify("ada", Accepted);
    t.at_exactly(2_998_000).verify("ada", VerifierStale);
}

/// Fetches the list from `B` and subscribes to `A` without a nonce, leaving `A`'s clock unanchored.
fn begun_without_anchor(t: &mut Teller) -> String {
    let keys = t.forge.jwks();
    t.jwks("all", keys).listed(&B, &[]);
    let nonce = t.ask();
    let hello = A.hello(t.ms(), None);
    t.step(Act::Opened(true)).stream(&hello);
    nonce
}

fn negative(t: &mut Teller) {
    begun_without_anchor(t);
    let nonce = t.at(1_000).ask();
    t.at(1_012).step(Act::Ack(A.ack(1_010, Some(&nonce))));
    // This heartbeat predates the anchor. If the node's machine was paused in between, the
    // heartbeat would look newer than it is.
    t.at(1_020)
        .stream(
            &ScriptedNode {
                staleness_ms: 20,
                ..A
            }
            .beat(1_009),
        )
        .verify("ada", VerifierStale);
    t.at(1_040)
        .stream(
            &ScriptedNode {
                staleness_ms: 600,
                ..A
            }
            .beat(1_020),
        )
        .verify("ada", Accepted);
    t.at_exactly(2_407_409).verify("ada", Accepted);
    t.at_exactly(2_407_410).verify("ada", VerifierStale);
}

fn best(t: &mut Teller) {
    let keys = t.forge.jwks();
    t.jwks("all", keys).listed(&B, &[]);
    let nonce = t.ask();
    t.step(Act::Opened(true))
        .at(410)
        .stream(&A.hello(400, Some(&nonce)));
    let nonce = t.at(1_000).ask();
    t.step(Act::Ack(A.ack(1_001, Some(&nonce))))
        .at(1_300)
        .stream(&A.beat(1_250));
    let nonce = t.at(1_400).ask();
    t.at(1_800)
        .step(Act::Ack(A.ack(1_800, Some(&nonce))))
        .at(1_900)
        .stream(&A.beat(1_850));
    // Using the second anchor: 1,000 + 849 - 0.849.
    t.at_exactly(3_846_150).verify("ada", Accepted);
    t.at_exactly(3_846_151).verify("ada", VerifierStale);
}

fn late(t: &mut Teller) {
    t.begun(&A);
    let beats: String = (1..=31).map(|nth| A.beat(nth * 250)).collect();
    t.at(12_000).stream(&beats).verify("ada", VerifierStale);
    t.at(12_001).stream(&A.beat(12_000)).verify("ada", Accepted);
}

fn buffered(t: &mut Teller) {
    t.begun(&A);
    t.at(1_900).verify("ada", Accepted);
    t.at(2_000).verify("ada", VerifierStale);
    let ada = revocation(
        101,
        3_000,
        KEEP_MS,
        &json!({"scope": "session", "session_id": session_id(1), "user_id": "ada"}),
    );
    for nth in 1..=20 {
        let said = nth * 250;
        t.at(said + 10_000);
        if said == 3_000 {
            t.stream(&A.to(101).revoked(std::slice::from_ref(&ada)));
        }
        let node = if said < 3_000 { A } else { A.to(101) };
        t.stream(&node.beat(said))
            .verify("ada", VerifierStale)
            .verify("bob", VerifierStale);
    }
    t.at(15_100)
        .stream(&A.to(101).beat(15_050))
        .verify("ada", SessionRevoked)
        .verify("bob", Accepted);
}

fn old_anchor(t: &mut Teller) {
    t.begun(&A);
    t.at(120_000)
        .stream(&A.beat(119_990))
        .verify("ada", Accepted);
    t.at_exactly(120_000_001).stream(&A.beat(120_000));
    t.at_exactly(121_868_009).verify("ada", Accepted);
    t.at_exactly(121_868_010).verify("ada", VerifierStale);
    let nonce = t.at(122_000).ask();
    t.step(Act::Ack(A.ack(122_000, Some(&nonce))))
        .verify("ada", VerifierStale);
    t.at(122_250)
        .stream(&A.beat(122_250))
        .verify("ada", Accepted);
}

fn many_anchors(t: &mut Teller) {
    let node = ScriptedNode {
        max_staleness_ms: 70_000,
        ..A
    };
    t.begun(&node);
    for second in 1..=140 {
        let nonce = t.at(second * 1_000).ask();
        t.step(Act::Ack(node.ack(t.ms(), Some(&nonce))));
    }
    t.verify("ada", VerifierStale)
        .stream(&node.beat(80_000))
        .verify("ada", Accepted);
    // The newest anchor is also retained, so no drift applies to this heartbeat.
    t.stream(
        &ScriptedNode {
            max_staleness_ms: 25_000,
            ..node
        }
        .beat(140_000),
    );
    t.at_exactly(164_974_999).verify("ada", Accepted);
    t.at_exactly(164_975_000).verify("ada", VerifierStale);
}

fn wrong_nonce(t: &mut Teller) {
    begun_without_anchor(t);
    t.at(250).stream(&A.beat(250)).verify("ada", VerifierStale);
    t.at(300).ask();
    for nonce in [
        None,
        Some(""),
        Some("nonce-9"),
        Some("nonce-"),
        Some("NONCE-3"),
    ] {
        t.step(Act::Ack(A.ack(300, nonce)));
    }
    t.at(500).stream(&A.beat(500)).verify("ada", VerifierStale);
    t.step(Act::Ack(A.ack(302, Some("nonce-3"))))
        .at(750)
        .stream(&A.beat(750))
        .verify("ada", Accepted);
    // Nonces are single-use. Otherwise, this response would pair an earlier node time with the
    // request at 300.
    t.at(800).step(Act::Ack(A.ack(0, Some("nonce-3"))));
    t.at(900)
        .stream(&A.beat(800))
        .at_exactly(2_795_501)
        .verify("ada", Accepted);
    t.at_exactly(2_795_502).verify("ada", VerifierStale);
}

fn cached(t: &mut Teller) {
    let keys = t.forge.jwks();
    t.jwks("all", keys);
    let nonce = t.ask();
    let list = A.list(0, Some(&nonce), &[], None);
    t.step(Act::List(list.clone()));
    let nonce = t.at(10).ask();
    let hello = A.hello(10, Some(&nonce));
    t.step(Act::Opened(true))
        .stream(&hello)
        .verify("ada", Accepted);
    t.at(5_000).verify("ada", VerifierStale);
    t.ask();
    t.step(Act::List(list)).verify("ada", VerifierStale);
    t.ask();
    t.at(5_010)
        .step(Act::Opened(true))
        .stream(&hello)
        .verify("ada", VerifierStale);
    t.at(5_020)
        .stream(&A.beat(300))
        .verify("ada", VerifierStale);
    t.at(5_100).stream(&A.beat(5_100)).verify("ada", Accepted);
}

fn not_fresh(t: &mut Teller) {
    let not = ScriptedNode { fresh: false, ..A };
    let keys = t.forge.jwks();
    t.jwks("all", keys)
        .listed(&not, &[])
        .follow(&not)
        .verify("ada", VerifierStale);
    t.at(250)
        .stream(&not.beat(250))
        .verify("ada", VerifierStale);
    t.at(500).stream(&A.beat(500)).verify("ada", Accepted);
    t.at(2_000).stream(&not.beat(2_000));
    let nonce = t.at(2_100).ask();
    t.step(Act::Ack(A.ack(2_100, Some(&nonce))));
    t.at_exactly(2_497_499).verify("ada", Accepted);
    t.at_exactly(2_497_500).verify("ada", VerifierStale);
    // A staleness greater than the node's boot clock means that it was never fresh.
    t.stream(
        &ScriptedNode {
            staleness_ms: 9_000_000,
            ..A
        }
        .beat(2_490),
    )
    .verify("ada", VerifierStale);
}

fn lowered(t: &mut Teller) {
    t.begun(&A);
    t.at(250).stream(
        &ScriptedNode {
            max_staleness_ms: 10_000,
            ..A
        }
        .beat(250),
    );
    t.at(500).stream(&A.beat(500));
    t.at_exactly(10_239_749).verify("ada", Accepted);
    t.at_exactly(10_239_750).verify("ada", VerifierStale);
    t.at(10_250).stream(&A.beat(10_250));
    t.at_exactly(12_237_749).verify("ada", Accepted);
    t.at_exactly(12_237_750).verify("ada", VerifierStale);
}

fn raised(t: &mut Teller) {
    t.begun(&A);
    t.at(250).stream(&A.beat(250));
    let raised = ScriptedNode {
        max_staleness_ms: 10_000,
        ..A
    };
    t.at(500).stream(
        &ScriptedNode {
            fresh: false,
            ..raised.clone()
        }
        .beat(500),
    );
    let nonce = t.at(600).ask();
    t.step(Act::Ack(raised.ack(600, Some(&nonce))));
    t.at_exactly(2_247_749).verify("ada", Accepted);
    t.at_exactly(2_247_750).verify("ada", VerifierStale);
    // Using the acknowledgment's anchor: 600 + 1,650 - 1.65.
    t.at(2_260).stream(&raised.beat(2_250));
    t.at_exactly(12_238_349).verify("ada", Accepted);
    t.at_exactly(12_238_350).verify("ada", VerifierStale);
}

fn older_after_newer(t: &mut Teller) {
    t.begun(&A);
    t.at(1_000)
        .stream(&A.beat(1_000))
        .stream(&A.beat(500))
        .stream(
            &ScriptedNode {
                max_staleness_ms: 1_000,
                ..A
            }
            .beat(1_000),
        );
    t.at_exactly(2_996_999).verify("ada", Accepted);
    t.at_exactly(2_997_000).verify("ada", VerifierStale);
}
