//! G1, G2, G7: a leader dies among revocations, and every response stays true.
//!
//! 1. Three times, sessions are started, and clients at all three nodes revoke each of them once.
//! 2. When some revocations are acknowledged, the leader is killed.
//! 3. If a revocation was acknowledged, every node refuses the session. If it was refused, the
//!    session is active. If its outcome is unknown, all nodes agree.
//! 4. The killed node restarts, and agrees with the others.

use cluster_tests::client::{ReadLevel, StartedSession, WriteOutcome};
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::{self, wait_for};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const SESSIONS: u64 = 36;
const BEFORE_THE_KILL: usize = 6;

#[test]
fn leader_killed_mid_revocation_loses_nothing_acknowledged() {
    let cluster = TestCluster::formed("leader_killed_mid_revocation", 3);
    for round in 0..3 {
        let client = cluster.client("story");
        let sessions: Vec<StartedSession> = (0..SESSIONS)
            .map(|at| client.start_surely(1 + at % 3, &format!("user-{round}")))
            .collect();
        let leader = cluster.wait_leader();
        let endings = revoke_all_and_kill(&cluster, &sessions, leader);

        let survivors: Vec<u64> = (1..=3).filter(|it| *it != leader).collect();
        cluster.fresh(&survivors);
        agree(&cluster, &survivors, &sessions, &endings);
        cluster.start(leader);
        cluster.all_fresh();
        agree(&cluster, &[leader], &sessions, &endings);
    }
    facts::happy_end(&cluster);
}

/// Revokes each session once, and kills the leader when some revocations are acknowledged. Returns
/// the outcome for each session.
fn revoke_all_and_kill(
    cluster: &TestCluster,
    sessions: &[StartedSession],
    leader: u64,
) -> Vec<WriteOutcome<()>> {
    let acknowledged = AtomicUsize::new(0);
    let endings: Vec<Mutex<Option<WriteOutcome<()>>>> =
        sessions.iter().map(|_| Mutex::new(None)).collect();
    std::thread::scope(|scope| {
        for node in 1..=3 {
            let (acknowledged, endings) = (&acknowledged, &endings);
            let client = cluster.client(&format!("revoker-{node}"));
            scope.spawn(move || {
                for (session, ending) in sessions
                    .iter()
                    .zip(endings)
                    .skip(usize::try_from(node - 1).expect("small"))
                    .step_by(3)
                {
                    let write = match client.revoke(node, session) {
                        WriteOutcome::Done(_) => WriteOutcome::Done(()),
                        WriteOutcome::Refused(code) => WriteOutcome::Refused(code),
                        WriteOutcome::Unknown(why) => WriteOutcome::Unknown(why),
                    };
                    if matches!(write, WriteOutcome::Done(())) {
                        acknowledged.fetch_add(1, Ordering::SeqCst);
                    }
                    *ending.lock().expect("nobody fails with this lock") = Some(write);
                }
            });
        }
        wait_for(
            "some acknowledged revocations",
            Duration::from_secs(20),
            || (acknowledged.load(Ordering::SeqCst) >= BEFORE_THE_KILL).then_some(()),
        );
        cluster.kill(leader);
    });
    endings
        .into_iter()
        .map(|it| {
            it.into_inner()
                .expect("nobody failed")
                .expect("every session was revoked once")
        })
        .collect()
}

#[track_caller]
fn agree(
    cluster: &TestCluster,
    nodes: &[u64],
    sessions: &[StartedSession],
    endings: &[WriteOutcome<()>],
) {
    let client = cluster.client("after");
    for (session, ending) in sessions.iter().zip(endings) {
        let seen: Vec<_> = nodes
            .iter()
            .map(|node| client.authenticate(*node, session, ReadLevel::Strict))
            .collect();
        let (active, revoked) = (
            seen.iter()
                .all(cluster_tests::client::ReadOutcome::is_active),
            seen.iter().all(|it| it.is_no("session_revoked")),
        );
        match ending {
            WriteOutcome::Done(()) => assert!(revoked, "acknowledged, but {seen:?}"),
            WriteOutcome::Refused(code) => assert!(active, "refused with {code}, but {seen:?}"),
            WriteOutcome::Unknown(why) => assert!(
                active || revoked,
                "unknown ({why}), and the nodes differ: {seen:?}"
            ),
        }
    }
}
