//! How a verifier starts, resumes on another node, and resyncs.

use super::BuildFn;
use crate::node::{A, B, RETENTION_MS, ScriptedNode, event_without_id, resync, revocation};
use crate::scenario::Verdict::{Accepted, SessionRevoked, VerifierStale};
use crate::scenario::{Action, ScenarioBuilder};
use crate::signer::{Jwt, Key, session_id};
use serde_json::json;

pub(crate) const SCENARIOS: &[(&str, &str, BuildFn)] = &[
    (
        "start",
        "Keys, list, stream: stale until the first hello, then fresh to the microsecond.",
        stale_until_first_hello,
    ),
    (
        "start-in-pages",
        "The position of the last page counts; what each page says is remembered.",
        paginated_list,
    ),
    (
        "resume-elsewhere",
        "Another node, another clock: the lease holds on to its end, the new clock needs an anchor of its own.",
        resume_on_different_node,
    ),
    (
        "resume-ahead",
        "A stream that is ahead of its node: heartbeats without an id renew, and do not move the position back.",
        resume_on_lagging_node,
    ),
    (
        "another-cluster",
        "The cluster was restored under another id: what was known is of no use, and nothing is accepted until all is known anew.",
        new_cluster_id_resets_state,
    ),
    (
        "another-cluster-list",
        "A list of another cluster: refused beside a stream, and the news of a restored cluster where there is none; a hello can belie it.",
        list_from_different_cluster,
    ),
    (
        "start-two-clusters",
        "A page of another cluster than the one before it ends the list, which is begun again.",
        cluster_change_restarts_pagination,
    ),
    (
        "resync-confirm",
        "After resync nothing is acknowledged until the list was read, whoever waits for it.",
        resync_defers_acks,
    ),
    (
        "resync-under-way",
        "A list that was asked for before the resync is of before it, and is not taken.",
        resync_discards_in_flight_list,
    ),
    (
        "resync",
        "After resync nothing renews until the whole list was read and the stream was opened again.",
        resync_requires_new_list,
    ),
];

fn stale_until_first_hello(builder: &mut ScenarioBuilder) {
    builder.add_token("garbage", "garbage".to_owned());
    builder
        .verify("ada", VerifierStale)
        .verify("garbage", VerifierStale);
    let keys = builder.signer.jwks();
    builder.at(50).deliver_jwks("all", keys);
    let bob = revocation(
        60,
        0,
        RETENTION_MS,
        &json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"}),
    );
    builder.at(100).fetch_list(&A, &[bob]);
    builder.step(Action::Position("7f3ac210.100".to_owned()));
    let nonce = builder.at(110).send_request();
    let hello = A.hello(112, Some(&nonce));
    builder
        .step(Action::Opened(true))
        .at(120)
        .stream(&hello)
        .verify("ada", Accepted)
        .verify("bob", SessionRevoked)
        .verify("bob2", Accepted);
    // The list response had no delay, so it is the better anchor: 100 + 12 - 0.012.
    builder
        .at_micros(2_109_987)
        .verify("ada", Accepted)
        .verify("bob", SessionRevoked);
    builder
        .at_micros(2_109_988)
        .verify("ada", VerifierStale)
        .verify("bob", VerifierStale);
}

fn paginated_list(builder: &mut ScenarioBuilder) {
    let keys = builder.signer.jwks();
    builder.deliver_jwks("all", keys);
    let session = |index, number| {
        revocation(
            index,
            0,
            RETENTION_MS,
            &json!({"scope": "session", "session_id": session_id(number), "user_id": "x"}),
        )
    };
    for (ms, node, number, next) in [
        (10, A, 2, Some("cursor-1")),
        (20, A.at_index(101), 3, Some("cursor-2")),
        (30, A.at_index(102), 4, None),
    ] {
        let nonce = builder.at(ms).send_request();
        let page = node.list(
            ms,
            Some(&nonce),
            &[session(60 + u64::from(number), number)],
            next,
        );
        builder.step(Action::List(page));
        if next.is_some() {
            // The verifier stays stale until the list is complete.
            builder.subscribe(&node).verify("ada", VerifierStale);
        }
    }
    builder
        .step(Action::Position("7f3ac210.102".to_owned()))
        .step(Action::Remembered(3));
    builder
        .at(40)
        .subscribe(&A.at_index(102))
        .verify("ada", Accepted);
    for revoked in ["bob", "bob2", "cyd"] {
        builder.verify(revoked, SessionRevoked);
    }
}

fn resume_on_different_node(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    builder.at(1_000).stream(&A.heartbeat(1_000));
    let nonce = builder.at(1_100).send_request();
    // This `hello` echoes a different nonce from ours, so it is not an anchor.
    builder
        .step(Action::Opened(true))
        .at(1_150)
        .stream(&B.hello(1_150, Some("of-somebody-else")));
    builder
        .at(2_000)
        .stream(&B.heartbeat(2_000))
        .verify("ada", Accepted);
    builder.at_micros(2_996_999).verify("ada", Accepted);
    builder.at_micros(2_997_000).verify("ada", VerifierStale);
    let body = B.ack_response(1_120, Some(&nonce));
    builder
        .step(Action::Ack(body))
        .stream(&B.at_index(101).heartbeat(2_990))
        .verify("ada", Accepted);
    builder.step(Action::Position("7f3ac210.101".to_owned()));
    let bob = revocation(
        102,
        3_000,
        RETENTION_MS,
        &json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"}),
    );
    builder
        .at(3_100)
        .stream(&B.at_index(102).revocation_event(&[bob]))
        .verify("bob", SessionRevoked)
        .verify("ada", Accepted);
    builder.step(Action::Position("7f3ac210.102".to_owned()));
}

fn resume_on_lagging_node(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    let behind = B.at_index(90);
    let nonce = builder.at(1_000).send_request();
    let hello = ScriptedNode { index: 90, ..B }.hello_without_id(1_001, Some(&nonce));
    builder.step(Action::Opened(true)).stream(&hello);
    builder
        .at(1_900)
        .stream(&behind.heartbeat_without_id(1_900))
        .verify("ada", Accepted)
        .step(Action::Position("7f3ac210.100".to_owned()));
    builder.at(3_000).verify("ada", Accepted);
    builder
        .at(3_100)
        .stream(&B.at_index(101).heartbeat(3_100))
        .step(Action::Position("7f3ac210.101".to_owned()));
}

fn resync_requires_new_list(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    builder
        .at(500)
        .stream(&A.heartbeat(500))
        .verify("bob", Accepted);
    let later = A.at_index(300);
    let nonce = builder.at(600).send_request();
    let hello = ScriptedNode { fresh: false, ..A }.hello_without_id(601, Some(&nonce));
    builder
        .step(Action::Opened(true))
        .stream(&hello)
        .stream_expecting(&resync(&later), &["resync"]);
    builder
        .at(2_000)
        .stream(&later.heartbeat(2_000))
        .verify("bob", Accepted);
    builder.at_micros(2_497_500).verify("bob", VerifierStale);
    let bob = revocation(
        200,
        300,
        RETENTION_MS,
        &json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"}),
    );
    builder
        .at(2_600)
        .fetch_list(&later, std::slice::from_ref(&bob))
        .step(Action::Position("7f3ac210.300".to_owned()));
    builder
        .at(2_700)
        .subscribe(&later)
        .verify("ada", Accepted)
        .verify("bob", SessionRevoked)
        .step(Action::Remembered(1));
    // After a resync the same revocation may arrive twice. It is stored once.
    builder
        .at(2_800)
        .stream(&later.at_index(301).revocation_event(&[bob]))
        .step(Action::Remembered(1))
        .verify("bob", SessionRevoked);
}

fn new_cluster_id_resets_state(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    let bob = revocation(
        101,
        0,
        RETENTION_MS,
        &json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"}),
    );
    builder
        .at(200)
        .stream(&A.at_index(101).revocation_event(&[bob]))
        .verify("bob", SessionRevoked)
        .verify("ada", Accepted);
    let restored = ScriptedNode {
        cluster: "0badcafe",
        index: 7,
        ..B
    };
    let nonce = builder.at(500).send_request();
    let hello = ScriptedNode {
        fresh: false,
        ..restored.clone()
    }
    .hello_without_id(500, Some(&nonce));
    builder
        .step(Action::Opened(true))
        .stream(&hello)
        .verify("ada", VerifierStale);
    builder
        .stream_expecting(&resync(&restored), &["resync"])
        .at(750)
        .stream(&restored.heartbeat(750))
        .verify("ada", VerifierStale);
    let keys = builder.signer.jwks_with_keys(&[Key::Second]);
    builder
        .at(800)
        .fetch_list(&restored, &[])
        .at(810)
        .deliver_jwks("new", keys)
        .step(Action::Position("0badcafe.7".to_owned()))
        .step(Action::Remembered(0));
    builder.add_jwts(&[("new", Jwt::with_key(Key::Second, "bob", 2, 3))]);
    builder
        .at(900)
        .subscribe(&restored)
        .verify("new", Accepted)
        .verify("ada", VerifierStale);
}

fn resync_discards_in_flight_list(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    let nonce = builder.at(200).send_request();
    let list = A.list(210, Some(&nonce), &[], None);
    builder
        .at(220)
        .stream_expecting(&resync(&A), &["resync"])
        .step(Action::List(list));
    builder
        .at(230)
        .subscribe(&A)
        .at(1_000)
        .stream(&A.heartbeat(1_000))
        .at(2_000)
        .verify("ada", VerifierStale);
    builder
        .at(2_010)
        .fetch_list(&A, &[])
        .at(2_020)
        .subscribe(&A)
        .verify("ada", Accepted);
}

fn list_from_different_cluster(builder: &mut ScenarioBuilder) {
    builder.add_jwts(&[("new", Jwt::with_key(Key::Second, "bob", 2, 3))]);
    let keys = builder.signer.jwks_with_keys(&[Key::Second]);
    builder.bootstrap(&A);
    let bob = revocation(
        101,
        100,
        RETENTION_MS,
        &json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"}),
    );
    builder
        .at(200)
        .stream(&A.at_index(101).revocation_event(std::slice::from_ref(&bob)));
    let restored = ScriptedNode {
        cluster: "0badcafe",
        index: 7,
        ..B
    };
    builder
        .at(300)
        .fetch_list(&restored, &[])
        .verify("ada", Accepted)
        .verify("bob", SessionRevoked);
    builder
        .step(Action::Position("7f3ac210.101".to_owned()))
        .step(Action::Remembered(1));
    // The stream is lost, and the new one hasn't sent `hello` yet.
    builder
        .at(400)
        .step(Action::Opened(true))
        .fetch_list(&restored, &[])
        .verify("ada", VerifierStale);
    builder
        .step(Action::Position("0badcafe.7".to_owned()))
        .step(Action::Remembered(0))
        .deliver_jwks("new", keys.clone());
    builder.at(500).subscribe(&restored).verify("new", Accepted);
    // A leftover node sends the old cluster's list, and then the new cluster sends `hello`.
    builder
        .at(600)
        .step(Action::Opened(true))
        .fetch_list(&A.at_index(101), &[bob])
        .step(Action::Remembered(1));
    builder
        .at(700)
        .subscribe(&restored)
        .step(Action::Remembered(0))
        .verify("new", VerifierStale);
    builder
        .at(800)
        .fetch_list(&restored, &[])
        .deliver_jwks("newer", keys)
        .at(900)
        .subscribe(&restored)
        .verify("new", Accepted);
}

fn cluster_change_restarts_pagination(builder: &mut ScenarioBuilder) {
    let keys = builder.signer.jwks();
    builder.deliver_jwks("all", keys);
    let restored = ScriptedNode {
        cluster: "0badcafe",
        index: 7,
        ..B
    };
    for (ms, node, next) in [(10, &restored, Some("cursor-1")), (20, &A, None)] {
        let nonce = builder.at(ms).send_request();
        let page = node.list(ms, Some(&nonce), &[], next);
        builder.step(Action::List(page));
    }
    let keys = builder.signer.jwks();
    builder
        .at(30)
        .subscribe(&A)
        .deliver_jwks("again", keys)
        .verify("ada", VerifierStale);
    builder
        .at(40)
        .fetch_list(&A, &[])
        .at(50)
        .subscribe(&A)
        .verify("ada", Accepted);
}

fn resync_defers_acks(builder: &mut ScenarioBuilder) {
    let confirm_event = |index: u64| event_without_id("confirm", &json!({"index": index}));
    builder
        .bootstrap(&A)
        .at(200)
        .stream_expecting(&resync(&A.at_index(101)), &["resync"])
        .stream_expecting(&confirm_event(101), &[]);
    let bob = revocation(
        102,
        200,
        RETENTION_MS,
        &json!({"scope": "session", "session_id": session_id(2), "user_id": "bob"}),
    );
    builder
        .stream_expecting(
            &A.at_index(102).revocation_event(std::slice::from_ref(&bob)),
            &[],
        )
        .verify("bob", SessionRevoked)
        .stream_expecting(&confirm_event(102), &[]);
    builder
        .at(300)
        .fetch_list(&A.at_index(102), &[bob])
        .at(400)
        .subscribe(&A.at_index(102))
        .stream_expecting(&confirm_event(102), &["confirm 102"]);
}
