//! Revoking all sessions that started before a given time.

use crate::EXACT_COUNT_MAX;
use crate::tests::*;
use curfew_model::domain::{AllScope, EndCause, RevocationScope};

fn revoke_issued_before(cutoff_time: Timestamp) -> Command {
    revoke(Selector::IssuedBefore(cutoff_time))
}

impl TestEnv {
    /// Starts one session for each of `n` users, all in the same millisecond.
    fn start_many(&mut self, prefix: &str, n: u32) {
        for i in 0..n {
            // Scramble the ID, because the indexes use its first bytes as a hash.
            let id_bytes = u128::from(self.index)
                .wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
                .to_be_bytes();
            let session = Start {
                session_id: SessionId(id_bytes),
                token: TokenHash([id_bytes, id_bytes].concat().try_into().expect("32 bytes")),
                ..start("", 0)
            };
            self.run(Command::Start(Start {
                user_id: Some(format!("{prefix}-{i}")),
                ..session
            }));
        }
    }
}

#[test]
fn revokes_only_sessions_started_before_cutoff() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    env.advance(1);
    let cutoff_time = env.now;
    let second = env.start("bob", 2);
    let dry_run_count = env
        .state
        .count_revocable(&Selector::IssuedBefore(cutoff_time), env.now);
    let result = env.apply(revoke_issued_before(cutoff_time));
    assert_eq!(
        (dry_run_count, result.outcome.clone()),
        (1, Outcome::Count(1))
    );
    let scope = published_revocations(&result).remove(0).scope;
    let RevocationScope::All(AllScope { rev_below }) = scope else {
        panic!("unexpected scope: {scope:?}")
    };
    assert!(
        env.session(1).rev < rev_below && rev_below <= second.rev,
        "verifiers compare rev with {rev_below}"
    );
    assert!(!env.is_active(1) && env.is_active(2));
    assert_eq!(
        env.apply(revoke_issued_before(cutoff_time)).outcome,
        Outcome::Count(0),
        "nothing is left to revoke"
    );
}

#[test]
fn dry_run_includes_newest_session() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    env.start("bob", 2);
    env.advance(1);
    let dry_run_count = env
        .state
        .count_revocable(&Selector::IssuedBefore(env.now), env.now);
    assert_eq!(
        (dry_run_count, env.run(revoke_issued_before(env.now))),
        (2, Outcome::Count(2))
    );
}

#[test]
fn future_cutoff_time_is_rejected() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    env.advance(1);
    assert_eq!(
        expect_rejection(env.run(revoke_issued_before(env.now.plus_ms(1)))),
        Rejection::InFuture(env.now)
    );
    assert!(env.is_active(1));
    assert_eq!(env.run(revoke_issued_before(env.now)), Outcome::Count(1));
}

#[test]
fn revoked_sessions_are_finalized_in_batches() {
    let mut env = TestEnv::new();
    let count = u32::try_from(EXACT_COUNT_MAX).expect("fits in u32") * 3;
    env.start_many("before", count);
    env.advance(1);
    let result = env.apply(revoke_issued_before(env.now));
    assert_eq!(result.outcome, Outcome::Count(u64::from(count)));
    assert!(
        result.rows.len() <= 4,
        "the entry wrote {} rows",
        result.rows.len()
    );
    assert_eq!(
        (
            env.state.active_session_count(),
            env.state.unfinalized_session_count()
        ),
        (0, u64::from(count))
    );
    env.start_many("after", 5);
    for remaining in [2 * count / 3, count / 3, 0] {
        assert_eq!(
            env.finalize_revocations(SWEEP_ENTRY_MAX),
            Outcome::Count(SWEEP_ENTRY_MAX)
        );
        assert_eq!(
            (
                env.state.unfinalized_session_count(),
                env.state.active_session_count()
            ),
            (u64::from(remaining), 5)
        );
    }
    assert_eq!(env.finalize_revocations(SWEEP_ENTRY_MAX), Outcome::Count(0));
    assert!(
        !env.state.rows().any(|(key, _)| key[0] == 7),
        "the cutoff is removed once finalized"
    );
}

#[test]
fn earliest_revocation_is_the_recorded_cause() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    env.start("ann", 2);
    env.start("bob", 3);
    env.advance(1);
    let user_result = env.revoke_user("ann", Some(2));
    let global_result = env.apply(revoke_issued_before(env.now));
    assert_eq!(
        (user_result.outcome, global_result.outcome),
        (Outcome::Count(1), Outcome::Count(2))
    );
    let revocation_index = |env: &TestEnv, n| match env.status(n) {
        SessionStatus::Ended(SessionEnd {
            index,
            cause: EndCause::Revoked(_),
            ..
        }) => index,
        other => panic!("{n}: {other:?}"),
    };
    let indexes = |env: &TestEnv| [1, 2, 3].map(|n| revocation_index(env, n));
    let expected = [user_result.index, global_result.index, global_result.index];
    assert_eq!(indexes(&env), expected);
    // A later revocation of the user finds only ended sessions and changes nothing.
    assert_eq!(env.revoke_user("ann", None).outcome, Outcome::Count(0));
    env.finalize_revocations(SWEEP_ENTRY_MAX);
    assert_eq!(indexes(&env), expected);
    assert_eq!([1, 2, 3].map(|n| env.session_end(n).index), expected);
}

#[test]
fn revoked_sessions_do_not_count_toward_limit() {
    let mut env = TestEnv::with_policy(|policy| {
        policy.sessions_per_user = Some(curfew_model::domain::SessionLimit {
            max: 2,
            mode: curfew_model::domain::LimitMode::Reject,
        })
    });
    env.start("ann", 1);
    env.start("ann", 2);
    env.advance(1);
    env.apply(revoke_issued_before(env.now));
    env.start("ann", 3);
    env.start("ann", 4);
    assert!(matches!(
        expect_rejection(env.run(Command::Start(start("ann", 5)))),
        Rejection::SessionLimit(2)
    ));
    assert!(env.is_active(3) && env.is_active(4));
}

#[test]
fn global_revocation_survives_reload() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    env.advance(1);
    env.apply(revoke_issued_before(env.now));
    env.start("ann", 2);
    let mut loader = crate::Loader::new();
    env.state
        .rows()
        .try_for_each(|(key, value)| loader.add_row(&key, &value))
        .expect("valid rows");
    let loaded = loader.finish(env.index).expect("a state");
    assert_eq!(loaded.digest(), env.state.digest());
    assert_eq!(
        (
            loaded.active_session_count(),
            loaded.unfinalized_session_count()
        ),
        (1, 1)
    );
    let session = loaded.session(&id(1)).expect("session should exist");
    assert_eq!(loaded.session_status(&session, env.now), env.status(1));
}
