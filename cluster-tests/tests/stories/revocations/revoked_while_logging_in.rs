//! G2, G3: a user is revoked while sessions of this user are being started. On every node, the
//! sessions that started before are revoked and those that started after are active.
//!
//! 1. Ten clients start sessions of one user on all nodes, one after the other.
//! 2. Meanwhile the user is revoked three times, each time through another node. The log indexes in
//!    the acknowledgements give the order.
//! 3. If a session's index is below that of the last revocation, every node refuses it, by token
//!    and by JWT, and so does a verifier. If it is above, all of them accept it. They also accept
//!    the session of another user.
//! 4. The recorded history is checked. The indexes agree with real time, so "before" and "after"
//!    are what the clients saw.

use crate::service::ProxiedVerifier;
use cluster_tests::client::{ReadLevel, ReadOutcome, StartedSession};
use cluster_tests::cluster::{PATIENCE, TestCluster};
use cluster_tests::facts::{self, wait_until};
use curfew_verifier::Refused;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

const STARTERS: u64 = 10;
const ROUNDS: u64 = 3;
/// How many more sessions are started between two revocations. At each revocation some starts are
/// acknowledged and others under way.
const STARTS_A_ROUND: usize = 20;

#[test]
fn user_revocation_spares_only_later_sessions() {
    let cluster = TestCluster::formed("revoked_while_logging_in", 3);
    let client = cluster.client("story");
    let verifier = ProxiedVerifier::ready(&cluster, 1);
    let bystander = client.start_surely(1, "bob");
    let started: Mutex<Vec<StartedSession>> = Mutex::default();
    let over = AtomicBool::new(false);
    let revoked = std::thread::scope(|scope| {
        for number in 0..STARTERS {
            let (cluster, started, over) = (&cluster, &started, &over);
            scope.spawn(move || {
                let client = cluster.client(&format!("starter-{number}"));
                for turn in 0.. {
                    if over.load(Ordering::SeqCst) {
                        return;
                    }
                    if let Some(session) = client.start(1 + (number + turn) % 3, "ada").ok() {
                        started.lock().expect("nobody fails with it").push(session);
                    }
                }
            });
        }
        let count = || started.lock().expect("nobody fails with it").len();
        let mut revoked = Vec::new();
        // Stop the clients even when a revocation fails.
        let all = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            for round in 1..=ROUNDS {
                let wanted = count() + STARTS_A_ROUND;
                wait_until("more starts", PATIENCE, || {
                    if count() >= wanted {
                        Ok(())
                    } else {
                        Err(format!("{} of {wanted}", count()))
                    }
                });
                revoked.push(
                    client
                        .revoke_user(round, "ada", None)
                        .done("a revocation of the user"),
                );
            }
            let wanted = count() + STARTS_A_ROUND;
            wait_until("starts after the last", PATIENCE, || {
                if count() >= wanted {
                    Ok(())
                } else {
                    Err(format!("{} of {wanted}", count()))
                }
            });
        }));
        over.store(true, Ordering::SeqCst);
        all.unwrap_or_else(|why| std::panic::resume_unwind(why));
        revoked
    });
    let started = started.into_inner().expect("nobody failed with it");
    let last = revoked.last().expect("there were some");
    let (dead, alive): (Vec<_>, Vec<_>) = started.iter().partition(|it| it.index < last.index);
    // If a session was revoked before the response to its start was made, the response has no JWT.
    assert!(alive.iter().all(|it| !it.jwt.is_empty()));
    let (dead, stillborn): (Vec<_>, Vec<_>) = dead.into_iter().partition(|it| !it.jwt.is_empty());
    println!(
        "{} dead, {} before they were told, {} alive; {} ended",
        dead.len(),
        stillborn.len(),
        alive.len(),
        revoked.iter().map(|it| it.count).sum::<u64>()
    );
    assert!(dead.len() >= STARTS_A_ROUND && alive.len() >= STARTS_A_ROUND / 2);
    assert!(revoked.iter().all(|it| it.count > 0));

    (1..=3).for_each(|node| cluster.applied(node, last.index));
    heard(&verifier, &dead);
    for session in &dead {
        refused_everywhere(&cluster, &verifier, session);
    }
    for (session, node) in stillborn.iter().zip([1, 2, 3].into_iter().cycle()) {
        let seen = client.authenticate(node, session, ReadLevel::Strict);
        assert!(
            seen.is_no("session_revoked"),
            "{} of index {} at node {node}: {seen:?}",
            session.session,
            session.index
        );
    }
    for session in alive.iter().copied().chain([&bystander]) {
        accepted_everywhere(&cluster, &verifier, session);
    }
    facts::happy_end(&cluster);
}

/// Waits until the verifier has received the last revocation. From then on it must refuse all
/// revoked sessions.
#[track_caller]
fn heard(verifier: &ProxiedVerifier<'_>, dead: &[&StartedSession]) {
    let newest = dead
        .iter()
        .max_by_key(|it| it.index)
        .expect("some are dead");
    wait_until(
        "the verifier refuses the newest of the dead",
        PATIENCE,
        || match verifier.try_it(newest) {
            Err(Refused::Revoked) => Ok(()),
            other => Err(format!("{other:?}")),
        },
    );
}

#[track_caller]
fn refused_everywhere(
    cluster: &TestCluster,
    verifier: &ProxiedVerifier<'_>,
    session: &StartedSession,
) {
    let client = cluster.client("dead");
    for node in 1..=3 {
        for seen in [
            client.authenticate(node, session, ReadLevel::Strict),
            client.authenticate_jwt(node, session, ReadLevel::Strict),
        ] {
            assert!(
                seen.is_no("session_revoked"),
                "{} of index {} at node {node}: {seen:?}",
                session.session,
                session.index
            );
        }
    }
    let verdict = verdict(verifier, session);
    assert_eq!(
        verdict,
        Err(Refused::Revoked),
        "{} of index {} at the verifier",
        session.session,
        session.index
    );
}

#[track_caller]
fn accepted_everywhere(
    cluster: &TestCluster,
    verifier: &ProxiedVerifier<'_>,
    session: &StartedSession,
) {
    let client = cluster.client("alive");
    for node in 1..=3 {
        for seen in [
            client.authenticate(node, session, ReadLevel::Strict),
            client.authenticate_jwt(node, session, ReadLevel::Strict),
        ] {
            let ReadOutcome::Active(body) = seen else {
                panic!(
                    "{} of index {} at node {node}: {seen:?}",
                    session.session, session.index
                )
            };
            assert_eq!(body["session"]["session_id"], session.session);
        }
    }
    assert_eq!(
        verdict(verifier, session),
        Ok(()),
        "{} of index {} at the verifier",
        session.session,
        session.index
    );
}

/// Returns the verifier's verdict as soon as it is fresh. On a busy machine it may be stale for a
/// moment.
#[track_caller]
fn verdict(verifier: &ProxiedVerifier<'_>, session: &StartedSession) -> Result<(), Refused> {
    wait_until("a verdict", PATIENCE, || match verifier.try_it(session) {
        Err(stale @ Refused::Stale { .. }) => Err(format!("{stale:?}")),
        verdict => Ok(verdict),
    })
}
