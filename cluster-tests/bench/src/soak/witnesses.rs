//! Canary sessions that outlive the run, half of which are revoked. At the end, each node must
//! reject the revoked sessions and accept the rest.

use super::journal::{Journal, retry};
use super::{NODES, SoakOptions, expect_status};
use crate::requests::{AUTHENTICATE, Credentials, REVOKE, START, credentials};
use cluster_tests::client::RecordingClient;
use cluster_tests::clock::park;
use cluster_tests::cluster::TestCluster;
use curfew_verifier::{Fact, Refused, Verifier};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const PAIRS_MAX: u64 = 1_000;
/// Applies to each request, including retries, and to waiting for fresh verifiers.
const DONE_WITHIN: Duration = Duration::from_secs(30);

/// A session whose start was acknowledged.
#[derive(Debug)]
pub(super) struct Witness {
    credentials: Credentials,
    /// Whether its revocation was acknowledged.
    is_revoked: bool,
}

/// Starts verifiers that record disconnections and staleness.
pub(super) fn start_verifiers(
    cluster: &TestCluster,
    journal: &Arc<Journal>,
    count: u64,
    policy: &Value,
) -> Vec<Verifier> {
    let start = |_| {
        let (journal, is_connected) = (journal.clone(), AtomicBool::new(false));
        let observer = move |fact: &Fact| match fact {
            Fact::Connected { .. } => is_connected.store(true, Ordering::Relaxed),
            Fact::Lost { why, .. } if is_connected.swap(false, Ordering::Relaxed) => {
                journal.count_failure(format!("stream lost: {why}"));
            }
            Fact::Stale => journal.count_failure("verifier became stale".to_owned()),
            _ => {}
        };
        Verifier::builder()
            .nodes((1..=NODES).map(|node| format!("http://{}", cluster.api(node))))
            .api_key(cluster.root_key())
            .issuer(policy["issuer"].as_str().unwrap_or_default())
            .observer(observer)
            .start()
            .expect("the settings of the verifier are valid")
    };
    (0..count).map(start).collect()
}

/// Periodically starts two sessions and revokes one. After `max_staleness`, no verifier may accept
/// the revoked session (G3) or reject the active one (G6).
pub(super) fn collect(
    cluster: &TestCluster,
    journal: &Journal,
    options: &SoakOptions,
    verifiers: &[Verifier],
    max_staleness: Duration,
) -> Vec<Witness> {
    let client = cluster.client("witnesses");
    let ttl_seconds = options.bound().as_secs();
    let mut witnesses = Vec::new();
    let period = options
        .seconds()
        .div_ceil(PAIRS_MAX)
        .max(max_staleness.as_secs() + 1);
    for second in options.every(period) {
        journal.wait_until(second);
        // Skip overdue rounds so that a slow cluster doesn't prolong the run.
        if journal.second() > second + period && !witnesses.is_empty() {
            continue;
        }
        match start_pair(&client, journal, second, ttl_seconds) {
            Ok(pair) => {
                park(max_staleness);
                pair.iter()
                    .for_each(|witness| ask_verifiers(journal, verifiers, witness));
                witnesses.extend(pair);
            }
            Err(why) => journal.fail(format!(
                "no write was done for {} s: {why}",
                DONE_WITHIN.as_secs()
            )),
        }
    }
    witnesses
}

fn start_pair(
    client: &RecordingClient,
    journal: &Journal,
    second: u64,
    ttl_seconds: u64,
) -> Result<[Witness; 2], String> {
    let write = |path, status, body: Value, headers: &[(&str, &str)]| {
        retry(DONE_WITHIN, |attempt| {
            let node = journal
                .ready_node(second + attempt)
                .ok_or("no node is ready")?;
            expect_status(
                status,
                client.ask_with(node, "POST", path, Some(&body), headers),
            )
        })
    };
    let start = |is_revoked| {
        let body = json!({"user_id": format!("witness-{second}"), "ttl_seconds": ttl_seconds});
        write(START, 201, body, &[]).map(|answer| Witness {
            credentials: credentials(&answer.text),
            is_revoked,
        })
    };
    let (kept, revoked) = (start(false)?, start(true)?);
    let key = format!("soak-revocation-at-{second}");
    let body = json!({"session_id": revoked.credentials.session_id});
    write(REVOKE, 200, body, &[("Idempotency-Key", &key)])?;
    Ok([kept, revoked])
}

fn ask_verifiers(journal: &Journal, verifiers: &[Verifier], witness: &Witness) {
    for verifier in verifiers {
        match (
            verifier.verify(&witness.credentials.jwt),
            witness.is_revoked,
        ) {
            (Ok(_), false) | (Err(Refused::Revoked), true) => {}
            (Ok(_), true) => {
                journal.fail("a verifier accepted a revoked session after max_staleness".to_owned())
            }
            (Err(refused @ (Refused::Stale { .. } | Refused::Expired)), _) => {
                journal.count_failure(format!("verify: {}", refused.code()))
            }
            (Err(refused), _) => {
                journal.fail(format!("a verifier refused a JWT wrongly: {refused}"))
            }
        }
    }
}

/// Checks that each node accepts the active canaries (G1) and rejects the revoked ones (G5).
pub(super) fn check_on_nodes(cluster: &TestCluster, journal: &Journal, witnesses: &[Witness]) {
    let client = cluster.client("witnesses");
    for node in 1..=NODES {
        let mut wrong = BTreeMap::<_, u64>::new();
        for witness in witnesses {
            let body = json!({"session_token": witness.credentials.token, "consistency": "strict"});
            let accepts = retry(DONE_WITHIN, |_| {
                match client.ask(node, "POST", AUTHENTICATE, Some(&body)) {
                    Ok(answer) if answer.status == 401 => Ok(false),
                    other => expect_status(200, other).map(|_| true),
                }
            });
            match accepts {
                Ok(true) if witness.is_revoked => *wrong.entry("accepts revoked").or_default() += 1,
                Ok(false) if !witness.is_revoked => {
                    *wrong.entry("refuses acknowledged").or_default() += 1
                }
                Ok(_) => {}
                Err(why) => {
                    journal.fail(format!("node {node} does not authenticate: {why}"));
                    break;
                }
            }
        }
        for (what, count) in wrong {
            journal.fail(format!("node {node} {what} sessions: {count}"));
        }
    }
}

/// Checks that every verifier eventually becomes fresh.
pub(super) fn check_fresh(journal: &Journal, verifiers: &[Verifier]) {
    let all_fresh = retry(DONE_WITHIN, |_| {
        match verifiers.iter().filter(|it| !it.status().fresh).count() {
            0 => Ok(()),
            stale => Err(format!("{stale} verifiers stay stale")),
        }
    });
    all_fresh.unwrap_or_else(|why| journal.fail(why));
}
