//! Refresh token scenarios that depend on cluster time or on the order of log entries.

use crate::tests::*;
use crate::{DiskUse, SessionRestoreMode};
use curfew_model::command::Refresh;
use curfew_model::domain::{Fingerprint, HashedRefreshToken, ROTATION_AGE_MIN_MS};

impl TestEnv {
    /// Starts a session with refresh token rotation, whose oldest valid token has nonce 0.
    fn with_rotation() -> Self {
        let mut env = Self::at_newest_level();
        env.run(Command::Start(Start {
            rotation: true,
            ttl_ms: Some(DAY),
            ..start("ann", 1)
        }));
        let first = env.issue_token(0, 0);
        env.advance(ROTATION_AGE_MIN_MS);
        assert_eq!(env.anchor_after_refresh(first), Some(0));
        env
    }

    fn issue_token(&self, parent: u8, nonce: u8) -> HashedRefreshToken {
        HashedRefreshToken {
            secret: token(1),
            parent: token(parent),
            nonce: token(nonce),
            issued_at: self.now,
        }
    }

    fn refresh(&mut self, token: HashedRefreshToken) -> Outcome {
        self.run(Command::Refresh(Refresh {
            token,
            caller: "shop".to_owned(),
        }))
    }

    #[track_caller]
    fn anchor_after_refresh(&mut self, token: HashedRefreshToken) -> Option<u8> {
        match self.refresh(token) {
            Outcome::Session(session) => session.rotation.unwrap().anchor.map(|hash| hash.0[0]),
            other => panic!("the refresh returned {other:?}"),
        }
    }
}

#[test]
fn refresh_can_be_retried_hours_after_a_lost_response() {
    let mut env = TestEnv::with_rotation();
    let client_token = env.issue_token(0, 10);
    for _ in 0..3 {
        env.advance(5 * HOUR);
        assert_eq!(env.anchor_after_refresh(client_token), Some(10));
    }
}

#[test]
fn sibling_tokens_are_valid_until_one_rotates() {
    let mut env = TestEnv::with_rotation();
    let first = env.issue_token(0, 10);
    let second = env.issue_token(0, 11);
    env.advance(ROTATION_AGE_MIN_MS - 1);
    assert_eq!(
        [first, second].map(|token| env.anchor_after_refresh(token)),
        [Some(0); 2]
    );
    env.advance(1);
    assert_eq!(env.anchor_after_refresh(first), Some(10));
    env.reload();
    assert_eq!(env.refresh(second), Outcome::Count(1));
    assert!(matches!(
        expect_rejection(env.refresh(first)),
        Rejection::SessionEnded(_)
    ));
}

#[test]
fn rotation_changes_only_the_anchor() {
    let mut env = TestEnv::with_rotation();
    let before = env.session(1);
    let child = env.issue_token(0, 10);
    env.advance(HOUR);
    assert_eq!(env.anchor_after_refresh(child), Some(10));
    let after = Session::clone(&env.session(1));
    assert_eq!(
        Fingerprint::from_session(&after),
        Fingerprint::from_session(&before)
    );
    assert_eq!(
        Session {
            rotation: before.rotation,
            ..after
        },
        *before
    );
    env.now = before.expires_at;
    assert!(matches!(
        expect_rejection(env.refresh(child)),
        Rejection::SessionEnded(_)
    ));
}

#[test]
fn restored_cluster_accepts_tokens_rotated_after_backup() {
    let mut env = TestEnv::with_rotation();
    let tokens = [env.issue_token(20, 30), env.issue_token(20, 31)];
    env.restore(SessionRestoreMode::Resurrect);
    assert_eq!(
        tokens.map(|token| env.anchor_after_refresh(token)),
        [None; 2]
    );
    env.advance(ROTATION_AGE_MIN_MS);
    assert_eq!(env.anchor_after_refresh(tokens[1]), Some(31));
}

#[test]
fn rotation_committed_after_step_up_is_rejected() {
    let mut env = TestEnv::with_rotation();
    let delayed = env.issue_token(0, 10);
    env.advance(ROTATION_AGE_MIN_MS);
    env.run(Command::Patch(Patch {
        token: Some(token(2)),
        ..patch(&env.session(1))
    }));
    assert_eq!(
        expect_rejection(env.refresh(delayed)),
        Rejection::SessionNotFound
    );
    assert_eq!(env.session(1).rotation.unwrap().anchor, None);
    assert!(env.is_active(1));
}

#[test]
fn rotation_cannot_escape_a_user_revocation() {
    for rotates_first in [true, false] {
        let mut env = TestEnv::with_rotation();
        let child = env.issue_token(0, 10);
        env.advance(ROTATION_AGE_MIN_MS);
        if rotates_first {
            assert_eq!(env.anchor_after_refresh(child), Some(10));
        }
        env.revoke_user("ann", None);
        assert!(matches!(
            expect_rejection(env.refresh(child)),
            Rejection::SessionEnded(_)
        ));
        assert_eq!(env.state.count_active_at(env.now), 0);
    }
}

#[test]
fn only_a_reused_token_may_use_the_disk_reserve() {
    let env = TestEnv::with_rotation();
    for (parent, expected) in [(0, DiskUse::Rewrite), (5, DiskUse::Minimal)] {
        let refresh = Command::Refresh(Refresh {
            token: env.issue_token(parent, 10),
            caller: "shop".to_owned(),
        });
        let now = env.now.plus_ms(ROTATION_AGE_MIN_MS);
        assert_eq!(env.state.disk_use(&refresh, now), expected);
    }
}
