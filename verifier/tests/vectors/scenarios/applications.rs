//! Revocations of an entire application.

use super::BuildFn;
use crate::node::{A, RETENTION_MS, revocation};
use crate::scenario::Verdict::{Accepted, SessionRevoked};
use crate::scenario::{Action, ScenarioBuilder};
use crate::signer::session_id;
use serde_json::json;

pub(crate) const SCENARIOS: &[(&str, &str, BuildFn)] = &[
    (
        "application-cutoff",
        "An application's highest cutoff applies to JWTs with its client_id, until the latest deadline.",
        cutoffs_are_merged,
    ),
    (
        "application-malformed",
        "An application revocation needs a string application and an integer rev_below.",
        malformed_cutoffs,
    ),
    (
        "application-split",
        "One log entry can span several pages or events, some of which are empty.",
        split_entry,
    ),
];

fn cutoffs_are_merged(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A).verify("bob", Accepted);
    // The JWT has the audience "billing", the user "bob", the client_id "web", and rev 20.
    for (index, name, rev_below, retention_ms, verdict) in [
        (101, "billing", 99, 20_000, Accepted),
        (102, "bob", 99, 20_000, Accepted),
        (103, "web", 20, 20_000, Accepted),
        (104, "web", 21, 20_000, SessionRevoked),
        (105, "web", 5, 60_000, SessionRevoked),
        (106, "web", 5, 20_000, SessionRevoked),
    ] {
        let scope = json!({"scope": "application", "application": name, "rev_below": rev_below});
        let cutoff = revocation(index, 0, retention_ms, &scope);
        builder
            .stream(&A.at_index(index).revocation_event(&[cutoff]))
            .verify("bob", verdict);
    }
    builder
        .step(Action::Remembered(3))
        .at(50_000)
        .stream(&A.at_index(106).heartbeat(50_000))
        .step(Action::Remembered(1))
        .verify("ada", SessionRevoked)
        .verify("bob", SessionRevoked)
        .verify("bob2", Accepted);
}

fn malformed_cutoffs(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    for scope in [
        json!({"scope": "application", "rev_below": 99}),
        json!({"scope": "application", "application": "web"}),
        json!({"scope": "application", "application": 1, "rev_below": 99}),
        json!({"scope": "all", "application": 1, "rev_below": 99}),
    ] {
        let cutoff = revocation(101, 0, RETENTION_MS, &scope);
        builder
            .stream_expecting(&A.at_index(101).revocation_event(&[cutoff]), &["reconnect"])
            .step(Action::Position(A.position()))
            .subscribe(&A);
    }
    builder.verify("ada", Accepted);
}

fn split_entry(builder: &mut ScenarioBuilder) {
    let session = |index: u64, number: u8| {
        let scope = json!({"scope": "session", "session_id": session_id(number), "user_id": "bob"});
        revocation(index, 0, RETENTION_MS, &scope)
    };
    let keys = builder.signer.jwks();
    let nonce = builder.deliver_jwks("all", keys).send_request();
    let part = format!(
        "event: revocation\ndata: {{\"index\":100,\"revocations\":[{}]}}\n\n:\n\n",
        session(101, 3)
    );
    builder
        .step(Action::List(A.list(0, Some(&nonce), &[], Some("more"))))
        .fetch_list(&A, &[session(100, 2)])
        .subscribe(&A)
        .verify("bob", SessionRevoked)
        .stream(&part)
        .verify("bob2", SessionRevoked)
        .step(Action::Position(A.position()))
        .stream(&A.at_index(101).revocation_event(&[]))
        .step(Action::Position(A.at_index(101).position()))
        .verify("ada", Accepted);
}
