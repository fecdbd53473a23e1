//! The logins and logouts of the last hour.

use crate::LogoutScope;
use crate::tests::*;
use curfew_model::domain::CONSOLE_CLIENT_ID;

impl TestEnv {
    /// Returns `(active sessions, logins, logouts)` for each interval.
    fn activity_points(&self) -> Vec<(u64, u64, u64)> {
        let points = self.state.activity(self.now).into_iter();
        points
            .map(|point| (point.active.sessions, point.logins, point.logouts))
            .collect()
    }

    fn start_console_session(&mut self, n: u8) {
        let client_id = CONSOLE_CLIENT_ID.to_owned();
        self.run(Command::Start(Start {
            client_id,
            ..start("console:root", n)
        }));
    }

    fn logouts(&self) -> Vec<(LogoutScope, u64)> {
        self.state
            .recent_logouts()
            .map(|logout| (logout.scope, logout.sessions))
            .collect()
    }
}

#[test]
fn activity_is_counted_per_interval() {
    let mut env = TestEnv::new();
    let first = env.start("ann", 1);
    env.start("ann", 2);
    env.start("ann", 3);
    env.advance(20 * SECOND);
    env.run(revoke(Selector::SessionId(id(1))));
    env.run(revoke(Selector::SessionId(id(1))));
    env.advance(10 * SECOND);
    env.revoke_user("ann", None);
    env.start("bob", 4);
    assert_eq!(env.finalize_revocations(10), Outcome::Count(2));
    env.advance(10 * SECOND);
    assert_eq!(
        env.activity_points(),
        [(3, 3, 0), (3, 0, 0), (2, 0, 1), (1, 1, 2), (1, 0, 0)]
    );
    assert_eq!(
        env.logouts(),
        [(LogoutScope::User, 2), (LogoutScope::Session(first.rev), 1)]
    );
}

#[test]
fn login_and_logout_counts_ignore_console_anonymous_and_expiry() {
    let mut env = TestEnv::new();
    (1..=4).for_each(|n| env.start_console_session(n));
    env.run(Command::Start(Start {
        user_id: None,
        ..start("", 5)
    }));
    env.run(Command::Start(Start {
        ttl_ms: Some(SECOND),
        ..start("bob", 6)
    }));
    env.start("ann", 7);
    env.run(revoke(Selector::SessionId(id(1))));
    env.revoke_user("console:root", Some(2));
    env.advance(2 * SECOND);
    assert_eq!(env.expire_overdue(), Outcome::Count(1));
    assert_eq!(
        (env.activity_points(), env.logouts()),
        (vec![(2, 2, 0)], vec![])
    );
    assert_eq!(
        env.run(revoke(Selector::IssuedBefore(env.now))),
        Outcome::Count(3)
    );
    assert_eq!(
        (env.activity_points(), env.logouts()),
        (vec![(0, 2, 2)], vec![(LogoutScope::All, 2)])
    );
}

#[test]
fn anonymous_sessions_are_counted_separately() {
    let mut env = TestEnv::new();
    let start_anonymous = |env: &mut TestEnv, n| {
        env.run(Command::Start(Start {
            user_id: None,
            ..start("", n)
        }))
    };
    start_anonymous(&mut env, 1);
    start_anonymous(&mut env, 2);
    env.start("ann", 3);
    let active = env.state.active_session_totals().to_string();
    assert_eq!(active, "3 (1 with a user, 2 anonymous)");
    env.advance(10 * SECOND);
    // The totals must reflect a bulk revocation before its sessions are marked as ended.
    env.run(revoke(Selector::IssuedBefore(env.now)));
    assert_eq!(env.state.active_session_totals().to_string(), "0");
    start_anonymous(&mut env, 4);
    let points = env.state.activity(env.now).into_iter();
    let points = points.map(|point| (point.active.user_sessions(), point.active.anonymous));
    assert_eq!(points.collect::<Vec<_>>(), [(1, 2), (0, 1)]);

    env.finalize_revocations(10);
    env.state.assert_consistent();
    let totals =
        ["shop", "forum"].map(|name| env.state.application_session_totals(name).to_string());
    assert_eq!(totals, ["4 (1 with a user, 3 anonymous)", "0"]);
}

#[test]
fn history_is_limited_to_one_hour_and_eight_logins() {
    let mut env = TestEnv::new();
    for n in 0..=255 {
        env.start("ann", n);
        env.advance(10 * SECOND);
        env.delete_expired();
        env.advance(10 * SECOND);
    }
    let points = env.activity_points();
    assert_eq!(
        (points.len(), points.iter().map(|point| point.1).sum()),
        (360, 179_u64)
    );
    let newest: Vec<_> = (248..=255).rev().map(|n| env.session(n).rev).collect();
    assert_eq!(env.state.recent_logins().collect::<Vec<_>>(), newest);
}

#[test]
fn loaded_sessions_are_not_counted_as_logins() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    env.advance(MINUTE);
    env.start_console_session(2);
    let loaded_at = env.now;
    env.reload();
    env.advance(10 * SECOND);
    env.start("bob", 3);
    env.advance(10 * SECOND);
    assert_eq!(env.state.activity_since(), Some(loaded_at));
    assert_eq!(env.activity_points(), [(1, 0, 0), (2, 1, 0), (2, 0, 0)]);
}
