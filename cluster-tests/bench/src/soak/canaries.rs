//! Canary sessions that outlive the run, half of which are revoked. At the end, each node must
//! reject the revoked sessions and accept the rest.

use super::state::{SoakState, retry};
use super::{NODES, SoakOptions, expect_status};
use crate::requests::{AUTHENTICATE, Credentials, REVOKE, START, parse_credentials};
use cluster_tests::client::RecordingClient;
use cluster_tests::clock::sleep;
use cluster_tests::cluster::TestCluster;
use curfew_verifier::{Fact, Refused, Verifier};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const PAIRS_MAX: u64 = 1_000;
/// Applies to each request, including retries, and to waiting for fresh verifiers.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(30);

/// A session whose start was acknowledged.
#[derive(Debug)]
pub(super) struct Canary {
    credentials: Credentials,
    /// Whether its revocation was acknowledged.
    is_revoked: bool,
}

/// Starts verifiers that record disconnections and staleness.
pub(super) fn start_verifiers(
    cluster: &TestCluster,
    state: &Arc<SoakState>,
    count: u64,
    policy: &Value,
) -> Vec<Verifier> {
    let start = |_| {
        let state = state.clone();
        let is_connected = AtomicBool::new(false);
        let observer = move |event: &Fact| match event {
            Fact::Connected { .. } => is_connected.store(true, Ordering::Relaxed),
            Fact::Lost { why, .. } if is_connected.swap(false, Ordering::Relaxed) => {
                state.count_failure(format!("stream lost: {why}"));
            }
            Fact::Stale => state.count_failure("verifier became stale".to_owned()),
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
pub(super) fn run(
    cluster: &TestCluster,
    state: &SoakState,
    options: &SoakOptions,
    verifiers: &[Verifier],
    max_staleness: Duration,
) -> Vec<Canary> {
    let client = cluster.client("witnesses");
    let ttl_seconds = options.timeout().as_secs();
    let mut canaries = Vec::new();
    let period = options
        .duration_seconds()
        .div_ceil(PAIRS_MAX)
        .max(max_staleness.as_secs() + 1);
    for second in options.schedule(period) {
        state.wait_until(second);
        // Skip overdue rounds so that a slow cluster doesn't prolong the run.
        if state.elapsed_seconds() > second + period && !canaries.is_empty() {
            continue;
        }
        match start_pair(&client, state, second, ttl_seconds) {
            Ok(pair) => {
                sleep(max_staleness);
                pair.iter()
                    .for_each(|canary| check_on_verifiers(state, verifiers, canary));
                canaries.extend(pair);
            }
            Err(error) => state.fail(format!(
                "no write was done for {} s: {error}",
                OPERATION_TIMEOUT.as_secs()
            )),
        }
    }
    canaries
}

fn start_pair(
    client: &RecordingClient,
    state: &SoakState,
    second: u64,
    ttl_seconds: u64,
) -> Result<[Canary; 2], String> {
    let write = |path, status, body: Value, headers: &[(&str, &str)]| {
        retry(OPERATION_TIMEOUT, |attempt| {
            let node = state
                .ready_node(second + attempt)
                .ok_or("no node is ready")?;
            expect_status(
                status,
                client.request_with(node, "POST", path, Some(&body), headers),
            )
        })
    };
    let start = |is_revoked| {
        let body = json!({"user_id": format!("witness-{second}"), "ttl_seconds": ttl_seconds});
        write(START, 201, body, &[]).map(|response| Canary {
            credentials: parse_credentials(&response.text),
            is_revoked,
        })
    };
    let active = start(false)?;
    let revoked = start(true)?;
    let key = format!("soak-revocation-at-{second}");
    let body = json!({"session_id": revoked.credentials.session_id});
    write(REVOKE, 200, body, &[("Idempotency-Key", &key)])?;
    Ok([active, revoked])
}

fn check_on_verifiers(state: &SoakState, verifiers: &[Verifier], canary: &Canary) {
    for verifier in verifiers {
        match (verifier.verify(&canary.credentials.jwt), canary.is_revoked) {
            (Ok(_), false) | (Err(Refused::Revoked), true) => {}
            (Ok(_), true) => {
                state.fail("a verifier accepted a revoked session after max_staleness".to_owned())
            }
            (Err(rejection @ (Refused::Stale { .. } | Refused::Expired)), _) => {
                state.count_failure(format!("verify: {}", rejection.code()))
            }
            (Err(rejection), _) => {
                state.fail(format!("a verifier refused a JWT wrongly: {rejection}"))
            }
        }
    }
}

/// Checks that each node accepts the active canaries (G1) and rejects the revoked ones (G5).
pub(super) fn check_on_nodes(cluster: &TestCluster, state: &SoakState, canaries: &[Canary]) {
    let client = cluster.client("witnesses");
    for node in 1..=NODES {
        let mut violations = BTreeMap::<_, u64>::new();
        for canary in canaries {
            let body = json!({"session_token": canary.credentials.token, "consistency": "strict"});
            let accepts = retry(OPERATION_TIMEOUT, |_| {
                match client.request(node, "POST", AUTHENTICATE, Some(&body)) {
                    Ok(response) if response.status == 401 => Ok(false),
                    other => expect_status(200, other).map(|_| true),
                }
            });
            match accepts {
                Ok(true) if canary.is_revoked => {
                    *violations.entry("accepts revoked").or_default() += 1
                }
                Ok(false) if !canary.is_revoked => {
                    *violations.entry("refuses acknowledged").or_default() += 1
                }
                Ok(_) => {}
                Err(error) => {
                    state.fail(format!("node {node} does not authenticate: {error}"));
                    break;
                }
            }
        }
        for (violation, count) in violations {
            state.fail(format!("node {node} {violation} sessions: {count}"));
        }
    }
}

/// Checks that every verifier eventually becomes fresh.
pub(super) fn check_verifiers_become_fresh(state: &SoakState, verifiers: &[Verifier]) {
    let all_fresh = retry(OPERATION_TIMEOUT, |_| {
        match verifiers
            .iter()
            .filter(|verifier| !verifier.status().fresh)
            .count()
        {
            0 => Ok(()),
            stale => Err(format!("{stale} verifiers stay stale")),
        }
    });
    all_fresh.unwrap_or_else(|error| state.fail(error));
}
