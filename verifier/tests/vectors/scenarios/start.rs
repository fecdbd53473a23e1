//! How a verifier starts, resumes on another node, and resyncs.

use super::Tell;
use crate::forge::{Jwt, Key, session_id};
use crate::node::{A, B, KEEP_MS, ScriptedNode, other, resync, revocation};
use crate::scenario::Verdict::{Accepted, SessionRevoked, VerifierStale};
use crate::scenario::{Act, Teller};
use serde_json::json;

pub(crate) const STORIES: &[(&str, &str, Tell)] = &[
    (
        "start",
        "Keys, list, stream: stale until the first hello, then fresh to the microsecond.",
        start,
    ),
    (
        "start-in-pages",
        "The position of the last page counts; what each page says is remembered.",
        pages,
    ),
    (
        "resume-elsewhere",
        "Another node, another clock: the lease holds on to its end, the new clock needs an anchor of its own.",
        elsewhere,
    ),
    (
        "resume-ahead",
        "A stream that is ahead of its node: heartbeats without an id renew, and do not move the position back.",
        ahead,
    ),
    (
        "another-cluster",
        "The cluster was restored under another id: what was known is of no use, and nothing is accepted until all is known anew.",
        another,
    ),
    (
        "another-cluster-list",
        "A list of another cluster: refused beside a stream, and the news of a restored cluster where there is none; a hello can belie it.",
        another_list,
    ),
    (
        "start-two-clusters",
        "A page of another cluster than the one before it ends the list, which is begun again.",
        two_clusters,
    ),
    (
        "resync-confirm",
        "After resync nothing is acknowledged until the list was read, whoever waits for it.",
        confirm_late,
    ),
    (
        "resync-under-way",
        "A list that was asked for before the resync is of before it, and is not taken.",
        under_way,
    ),
    (
        "resync",
        "After resync nothing renews until the whole list was read and the stream was opened again.",
        resynced,
    ),
];

fn start(t: &mut Teller) {
    t.token("garbage", "garbage".to_owned());
    t.verify("ada", VerifierStale)
        .verify("garbage", VerifierStale);
    let keys = t.forge.jwks();
    t.at(50).jwks("all", keys);
    let bob = revocation(
        60,
        0,
        KEEP_MS,
        &json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"}),
    );
    t.at(100).listed(&A, &[bob]);
    t.step(Act::Position("7f3ac210.100".to_owned()));
    let nonce = t.at(110).ask();
    let hello = A.hello(112, Some(&nonce));
    t.step(Act::Opened(true))
        .at(120)
        .stream(&hello)
        .verify("ada", Accepted)
        .verify("bob", SessionRevoked)
        .verify("bob2", Accepted);
    // The list response had no delay, so it is the better anchor: 100 + 12 - 0.012.
    t.at_exactly(2_109_987)
        .verify("ada", Accepted)
        .verify("bob", SessionRevoked);
    t.at_exactly(2_109_988)
        .verify("ada", VerifierStale)
        .verify("bob", VerifierStale);
}

fn pages(t: &mut Teller) {
    let keys = t.forge.jwks();
    t.jwks("all", keys);
    let session = |index, number| {
        revocation(
            index,
            0,
            KEEP_MS,
            &json!({"scope": "session", "session_id": session_id(number), "user_id": "x"}),
        )
    };
    for (ms, node, number, next) in [
        (10, A, 2, Some("cursor-1")),
        (20, A.to(101), 3, Some("cursor-2")),
        (30, A.to(102), 4, None),
    ] {
        let nonce = t.at(ms).ask();
        let page = node.list(
            ms,
            Some(&nonce),
            &[session(60 + u64::from(number), number)],
            next,
        );
        t.step(Act::List(page));
        if next.is_some() {
            // The verifier stays stale until the list is complete.
            t.follow(&node).verify("ada", VerifierStale);
        }
    }
    t.step(Act::Position("7f3ac210.102".to_owned()))
        .step(Act::Remembered(3));
    t.at(40).follow(&A.to(102)).verify("ada", Accepted);
    for revoked in ["bob", "bob2", "cyd"] {
        t.verify(revoked, SessionRevoked);
    }
}

fn elsewhere(t: &mut Teller) {
    t.begun(&A);
    t.at(1_000).stream(&A.beat(1_000));
    let nonce = t.at(1_100).ask();
    // This `hello` echoes a different nonce from ours, so it is not an anchor.
    t.step(Act::Opened(true))
        .at(1_150)
        .stream(&B.hello(1_150, Some("of-somebody-else")));
    t.at(2_000).stream(&B.beat(2_000)).verify("ada", Accepted);
    t.at_exactly(2_996_999).verify("ada", Accepted);
    t.at_exactly(2_997_000).verify("ada", VerifierStale);
    let body = B.ack(1_120, Some(&nonce));
    t.step(Act::Ack(body))
        .stream(&B.to(101).beat(2_990))
        .verify("ada", Accepted);
    t.step(Act::Position("7f3ac210.101".to_owned()));
    let bob = revocation(
        102,
        3_000,
        KEEP_MS,
        &json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"}),
    );
    t.at(3_100)
        .stream(&B.to(102).revoked(&[bob]))
        .verify("bob", SessionRevoked)
        .verify("ada", Accepted);
    t.step(Act::Position("7f3ac210.102".to_owned()));
}

fn ahead(t: &mut Teller) {
    t.begun(&A);
    let behind = B.to(90);
    let nonce = t.at(1_000).ask();
    let hello = ScriptedNode { index: 90, ..B }.hello_without_id(1_001, Some(&nonce));
    t.step(Act::Opened(true)).stream(&hello);
    t.at(1_900)
        .stream(&behind.beat_without_id(1_900))
        .verify("ada", Accepted)
        .step(Act::Position("7f3ac210.100".to_owned()));
    t.at(3_000).verify("ada", Accepted);
    t.at(3_100)
        .stream(&B.to(101).beat(3_100))
        .step(Act::Position("7f3ac210.101".to_owned()));
}

fn resynced(t: &mut Teller) {
    t.begun(&A);
    t.at(500).stream(&A.beat(500)).verify("bob", Accepted);
    let later = A.to(300);
    let nonce = t.at(600).ask();
    let hello = ScriptedNode { fresh: false, ..A }.hello_without_id(601, Some(&nonce));
    t.step(Act::Opened(true))
        .stream(&hello)
        .stream_due(&resync(&later), &["resync"]);
    t.at(2_000)
        .stream(&later.beat(2_000))
        .verify("bob", Accepted);
    t.at_exactly(2_497_500).verify("bob", VerifierStale);
    let bob = revocation(
        200,
        300,
        KEEP_MS,
        &json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"}),
    );
    t.at(2_600)
        .listed(&later, std::slice::from_ref(&bob))
        .step(Act::Position("7f3ac210.300".to_owned()));
    t.at(2_700)
        .follow(&later)
        .verify("ada", Accepted)
        .verify("bob", SessionRevoked)
        .step(Act::Remembered(1));
    // After a resync the same revocation may arrive twice. It is stored once.
    t.at(2_800)
        .stream(&later.to(301).revoked(&[bob]))
        .step(Act::Remembered(1))
        .verify("bob", SessionRevoked);
}

fn another(t: &mut Teller) {
    t.begun(&A);
    let bob = revocation(
        101,
        0,
        KEEP_MS,
        &json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"}),
    );
    t.at(200)
        .stream(&A.to(101).revoked(&[bob]))
        .verify("bob", SessionRevoked)
        .verify("ada", Accepted);
    let restored = ScriptedNode {
        cluster: "0badcafe",
        index: 7,
        ..B
    };
    let nonce = t.at(500).ask();
    let hello = ScriptedNode {
        fresh: false,
        ..restored.clone()
    }
    .hello_without_id(500, Some(&nonce));
    t.step(Act::Opened(true))
        .stream(&hello)
        .verify("ada", VerifierStale);
    t.stream_due(&resync(&restored), &["resync"])
        .at(750)
        .stream(&restored.beat(750))
        .verify("ada", VerifierStale);
    let keys = t.forge.jwks_of(&[Key::Second]);
    t.at(800)
        .listed(&restored, &[])
        .at(810)
        .jwks("new", keys)
        .step(Act::Position("0badcafe.7".to_owned()))
        .step(Act::Remembered(0));
    t.jwts(&[("new", Jwt::by(Key::Second, "bob", 2, 3))]);
    t.at(900)
        .follow(&restored)
        .verify("new", Accepted)
        .verify("ada", VerifierStale);
}

fn under_way(t: &mut Teller) {
    t.begun(&A);
    let nonce = t.at(200).ask();
    let list = A.list(210, Some(&nonce), &[], None);
    t.at(220)
        .stream_due(&resync(&A), &["resync"])
        .step(Act::List(list));
    t.at(230)
        .follow(&A)
        .at(1_000)
        .stream(&A.beat(1_000))
        .at(2_000)
        .verify("ada", VerifierStale);
    t.at(2_010)
        .listed(&A, &[])
        .at(2_020)
        .follow(&A)
        .verify("ada", Accepted);
}

fn another_list(t: &mut Teller) {
    t.jwts(&[("new", Jwt::by(Key::Second, "bob", 2, 3))]);
    let keys = t.forge.jwks_of(&[Key::Second]);
    t.begun(&A);
    let bob = revocation(
        101,
        100,
        KEEP_MS,
        &json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"}),
    );
    t.at(200)
        .stream(&A.to(101).revoked(std::slice::from_ref(&bob)));
    let restored = ScriptedNode {
        cluster: "0badcafe",
        index: 7,
        ..B
    };
    t.at(300)
        .listed(&restored, &[])
        .verify("ada", Accepted)
        .verify("bob", SessionRevoked);
    t.step(Act::Position("7f3ac210.101".to_owned()))
        .step(Act::Remembered(1));
    // The stream is lost, and the new one hasn't sent `hello` yet.
    t.at(400)
        .step(Act::Opened(true))
        .listed(&restored, &[])
        .verify("ada", VerifierStale);
    t.step(Act::Position("0badcafe.7".to_owned()))
        .step(Act::Remembered(0))
        .jwks("new", keys.clone());
    t.at(500).follow(&restored).verify("new", Accepted);
    // A leftover node sends the old cluster's list, and then the new cluster sends `hello`.
    t.at(600)
        .step(Act::Opened(true))
        .listed(&A.to(101), &[bob])
        .step(Act::Remembered(1));
    t.at(700)
        .follow(&restored)
        .step(Act::Remembered(0))
        .verify("new", VerifierStale);
    t.at(800)
        .listed(&restored, &[])
        .jwks("newer", keys)
        .at(900)
        .follow(&restored)
        .verify("new", Accepted);
}

fn two_clusters(t: &mut Teller) {
    let keys = t.forge.jwks();
    t.jwks("all", keys);
    let restored = ScriptedNode {
        cluster: "0badcafe",
        index: 7,
        ..B
    };
    for (ms, node, next) in [(10, &restored, Some("cursor-1")), (20, &A, None)] {
        let nonce = t.at(ms).ask();
        let page = node.list(ms, Some(&nonce), &[], next);
        t.step(Act::List(page));
    }
    let keys = t.forge.jwks();
    t.at(30)
        .follow(&A)
        .jwks("again", keys)
        .verify("ada", VerifierStale);
    t.at(40)
        .listed(&A, &[])
        .at(50)
        .follow(&A)
        .verify("ada", Accepted);
}

fn confirm_late(t: &mut Teller) {
    let waiting = |index: u64| other("confirm", &json!({"index": index}));
    t.begun(&A)
        .at(200)
        .stream_due(&resync(&A.to(101)), &["resync"])
        .stream_due(&waiting(101), &[]);
    let bob = revocation(
        102,
        200,
        KEEP_MS,
        &json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"}),
    );
    t.stream_due(&A.to(102).revoked(std::slice::from_ref(&bob)), &[])
        .verify("bob", SessionRevoked)
        .stream_due(&waiting(102), &[]);
    t.at(300)
        .listed(&A.to(102), &[bob])
        .at(400)
        .follow(&A.to(102))
        .stream_due(&waiting(102), &["confirm 102"]);
}
