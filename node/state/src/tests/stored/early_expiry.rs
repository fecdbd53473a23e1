//! Stored sessions that end early without a revocation.

use super::sessions::{EXPRESS, GORILLA, LastRead};
use crate::early_expiry::EARLY_EXPIRIES_MAX;
use crate::tests::*;
use curfew_model::command::{
    EndStoredSession, RemoveCondition, RenewStoredSession, RequestedLifetime,
};

const APPLICATIONS_LEVEL: u32 = 21;

impl TestEnv {
    fn save_with_ttl(&mut self, key: u8, user: &str, lifetime: RequestedLifetime) -> Arc<Session> {
        let mut put = self.build_put(GORILLA, LastRead::default(), key, user, "value");
        put.lifetime = lifetime;
        self.apply_put(put);
        self.state.session_by_token(&token(key)).unwrap()
    }

    fn expire_in(&mut self, session: &Session, ms: u64) {
        self.run(Command::RenewStoredSession(RenewStoredSession {
            rev: session.rev,
            ttl_ms: Some(ms),
        }));
    }

    fn early_expiries(&self) -> Vec<(SessionId, Timestamp)> {
        let expiries = self.state.early_expiries_after(0);
        expiries.unwrap().into_iter().collect()
    }
}

const ONE_DAY: RequestedLifetime = RequestedLifetime::Ms(DAY);

#[test]
fn shortened_ttl_is_replayed_onto_backup() {
    let mut env = TestEnv::at_newest_level();
    let [ada, bob, cai] =
        [(1, "ada"), (2, "bob"), (3, "")].map(|(key, user)| env.save_with_ttl(key, user, ONE_DAY));
    let mut backup = env.state.clone();
    let start = env.now;
    env.expire_in(&ada, 30 * SECOND);
    env.expire_in(&ada, SECOND);
    env.expire_in(&bob, 2 * DAY);
    env.save_with_ttl(3, "", RequestedLifetime::Ms(20 * SECOND));
    env.reload();
    let after = |seconds| start.plus_ms(seconds * SECOND);
    assert_eq!(
        env.early_expiries(),
        [(ada.id, after(1)), (cai.id, after(20))]
    );
    assert!(
        env.state
            .early_expiries_after(env.index)
            .unwrap()
            .is_empty()
    );

    for (id, expires_at) in env.early_expiries() {
        backup.replay_early_expiry(&id, expires_at, after(5));
    }
    // An expired session stays expired even if the restored cluster's clock is behind.
    let active = [0, 19, 21].map(|seconds| backup.count_active_at(after(seconds)));
    assert_eq!(active, [2, 2, 1]);
    let anonymous = [19, 21].map(|seconds| backup.count_anonymous_at(after(seconds)));
    assert_eq!(anonymous, [1, 0]);
}

#[test]
fn ordinary_saves_do_not_record_early_expiry() {
    let mut env = TestEnv::at_newest_level();
    // The client repeats a fixed deadline, rounding the TTL up to whole seconds.
    let fixed_deadline = env.save_with_ttl(1, "ada", ONE_DAY);
    for (elapsed_ms, remaining_ms) in [(HOUR + 1, 23 * HOUR), (HOUR - 1, 22 * HOUR)] {
        env.advance(elapsed_ms);
        env.expire_in(&fixed_deadline, remaining_ms);
    }
    let set_then_expire = env.save_with_ttl(2, "bob", RequestedLifetime::Unspecified);
    env.advance(5);
    env.expire_in(&set_then_expire, HOUR);
    assert_eq!(env.early_expiries(), []);

    for (pause_ms, ttl_ms, count) in [(5, SECOND, 1), (MINUTE, HOUR, 2)] {
        let session = env.save_with_ttl(2 + count, "cai", RequestedLifetime::Unspecified);
        env.advance(pause_ms);
        env.expire_in(&session, ttl_ms);
        assert_eq!(env.early_expiries().len(), usize::from(count));
    }
}

#[test]
fn unrecorded_ttl_reduction_is_recorded_on_expiry() {
    let mut env = TestEnv::at_newest_level();
    let [shortened, unchanged] =
        [1, 2].map(|key| env.save_with_ttl(key, "", RequestedLifetime::Ms(9 * SECOND)));
    (1..9)
        .rev()
        .for_each(|seconds| env.expire_in(&shortened, seconds * SECOND));
    let set_then_expire = env.save_with_ttl(3, "ada", RequestedLifetime::Unspecified);
    env.expire_in(&set_then_expire, MINUTE);
    assert_eq!(env.early_expiries(), []);

    env.advance(HOUR);
    let due = [&shortened, &unchanged, &set_then_expire].map(|original| {
        let session = env.state.session_by_rev(original.rev).unwrap();
        (original.rev, session.expires_at)
    });
    let outcome = env.run(Command::Expire(Expire { due: due.into() }));
    assert_eq!(outcome, Outcome::Count(3));
    let expected = [shortened.id, set_then_expire.id].map(|id| (id, env.now));
    assert_eq!(env.early_expiries(), expected);
}

#[test]
fn deleting_anonymous_session_always_records_early_expiry() {
    let mut env = TestEnv::at_newest_level();
    env.put(EXPRESS, LastRead::default(), 4, "", "value");
    let sessions = [1, 2, 3, 5].map(|key| env.save_with_ttl(key, "", ONE_DAY));
    env.run(Command::Revoke(Revoke {
        selector: Selector::SessionId(sessions[3].id),
        reason: None,
        revoked_by: "shop".to_owned(),
        request_id: None,
    }));
    env.run(Command::DropVisitors(vec![sessions[0].rev]));
    env.save_with_ttl(2, "ada", ONE_DAY);
    for key in [3, 4] {
        env.run(Command::EndStoredSession(EndStoredSession {
            token: token(key),
            client_id: "shop".to_owned(),
            condition: RemoveCondition::Always,
            revoked_by: "shop".to_owned(),
        }));
    }
    let expiries = env.early_expiries();
    assert_eq!(expiries.len(), 5);
    assert!(
        sessions
            .iter()
            .all(|session| expiries.contains(&(session.id, env.now)))
    );
}

#[test]
fn unreadable_login_records_early_expiry_once() {
    let mut env = TestEnv::at_newest_level();
    let [ada, _anonymous] =
        [(1, "ada"), (2, "")].map(|(key, user)| env.save_with_ttl(key, user, ONE_DAY));
    for key in [1, 1, 2] {
        env.put_unreadable(key);
    }
    assert_eq!(env.early_expiries(), [(ada.id, env.now)]);
    assert_eq!(env.state.tables.early_expiries.len(), 1);
}

#[test]
fn detects_evicted_early_expiry_records() {
    let mut env = TestEnv::at_newest_level();
    let session = env.save_with_ttl(1, "ada", ONE_DAY);
    let before = env.index;
    for i in 0..=EARLY_EXPIRIES_MAX as u64 {
        assert!(env.state.early_expiries_after(before).is_some());
        env.expire_in(&session, (20 - i) * HOUR);
    }
    assert_eq!(env.state.tables.early_expiries.len(), EARLY_EXPIRIES_MAX);
    assert_eq!(env.state.early_expiries_after(before), None);
    assert!(env.state.early_expiries_after(before + 2).is_some());
}

#[test]
fn early_expiry_is_not_recorded_at_older_format_level() {
    let mut env = TestEnv::new();
    env.run(Command::RaiseLevel(APPLICATIONS_LEVEL));
    let session = env.save_with_ttl(1, "ada", ONE_DAY);
    env.expire_in(&session, SECOND);
    assert_eq!(env.early_expiries(), []);
}

#[test]
fn restore_revokes_stored_sessions_if_expiry_history_is_incomplete() {
    let mut env = TestEnv::at_newest_level();
    let session = env.save_with_ttl(1, "ada", ONE_DAY);
    env.save_with_ttl(2, "bob", ONE_DAY);
    let backup = env.state.clone();
    let count_after_restore = |env: &TestEnv| {
        let mut restored = backup.clone();
        restored.retain_still_valid(&env.state);
        restored.count_active_at(env.now)
    };
    env.put_unreadable(2);
    assert_eq!(count_after_restore(&env), 1);
    for i in 0..EARLY_EXPIRIES_MAX as u64 {
        env.expire_in(&session, (20 - i) * HOUR);
    }
    assert_eq!(count_after_restore(&env), 0);
}
