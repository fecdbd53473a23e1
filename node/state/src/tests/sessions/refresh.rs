//! Refresh token scenarios that depend on cluster time or on the order of log entries.

use crate::tests::*;
use crate::{DiskUse, OldSessions};
use curfew_model::command::Refresh;
use curfew_model::domain::{Fingerprint, HashedRefreshToken, ROTATION_AGE_MIN_MS};

impl World {
    /// Starts a rotating session, and rotates it so that nonce 0 is the anchor.
    fn with_rotation() -> Self {
        let mut world = Self::newest();
        world.run(Command::Start(Start {
            rotation: true,
            ttl_ms: Some(DAY),
            ..start("ann", 1)
        }));
        let first = world.issue(0, 0);
        world.wait(ROTATION_AGE_MIN_MS);
        assert_eq!(world.anchor_after(first), Some(0));
        world
    }

    fn issue(&self, parent: u8, nonce: u8) -> HashedRefreshToken {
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
            by: "shop".to_owned(),
        }))
    }

    #[track_caller]
    fn anchor_after(&mut self, token: HashedRefreshToken) -> Option<u8> {
        match self.refresh(token) {
            Outcome::Session(session) => session.rotation.unwrap().anchor.map(|hash| hash.0[0]),
            other => panic!("the refresh returned {other:?}"),
        }
    }
}

#[test]
fn refresh_can_be_retried_hours_after_a_lost_response() {
    let mut world = World::with_rotation();
    let held = world.issue(0, 10);
    for _ in 0..3 {
        world.wait(5 * HOUR);
        assert_eq!(world.anchor_after(held), Some(10));
    }
}

#[test]
fn siblings_are_valid_until_one_is_old_enough_to_rotate() {
    let mut world = World::with_rotation();
    let (one, other) = (world.issue(0, 10), world.issue(0, 11));
    world.wait(ROTATION_AGE_MIN_MS - 1);
    assert_eq!(
        [one, other].map(|token| world.anchor_after(token)),
        [Some(0); 2]
    );
    world.wait(1);
    assert_eq!(world.anchor_after(one), Some(10));
    world.reload();
    assert_eq!(world.refresh(other), Outcome::Count(1));
    assert!(matches!(
        refused(world.refresh(one)),
        Refusal::SessionEnded(_)
    ));
}

#[test]
fn rotation_changes_only_the_anchor() {
    let mut world = World::with_rotation();
    let (before, child) = (world.session(1), world.issue(0, 10));
    world.wait(HOUR);
    assert_eq!(world.anchor_after(child), Some(10));
    let after = Session::clone(&world.session(1));
    assert_eq!(
        Fingerprint::of_session(&after),
        Fingerprint::of_session(&before)
    );
    assert_eq!(
        Session {
            rotation: before.rotation,
            ..after
        },
        *before
    );
    world.now = before.expires_at;
    assert!(matches!(
        refused(world.refresh(child)),
        Refusal::SessionEnded(_)
    ));
}

#[test]
fn restore_accepts_tokens_from_rotations_that_it_lost() {
    let mut world = World::with_rotation();
    let tabs = [world.issue(20, 30), world.issue(20, 31)];
    world.restore(OldSessions::Resurrect);
    assert_eq!(tabs.map(|token| world.anchor_after(token)), [None; 2]);
    world.wait(ROTATION_AGE_MIN_MS);
    assert_eq!(world.anchor_after(tabs[1]), Some(31));
}

#[test]
fn rotation_that_commits_after_a_step_up_finds_no_session() {
    let mut world = World::with_rotation();
    let delayed = world.issue(0, 10);
    world.wait(ROTATION_AGE_MIN_MS);
    world.run(Command::Patch(Patch {
        token: Some(token(2)),
        ..patch(&world.session(1))
    }));
    assert_eq!(
        refused(world.refresh(delayed)),
        Refusal::SessionNotFound(())
    );
    assert_eq!(world.session(1).rotation.unwrap().anchor, None);
    assert!(world.is_active(1));
}

#[test]
fn rotation_cannot_escape_a_user_revocation() {
    for rotates_first in [true, false] {
        let mut world = World::with_rotation();
        let child = world.issue(0, 10);
        world.wait(ROTATION_AGE_MIN_MS);
        if rotates_first {
            assert_eq!(world.anchor_after(child), Some(10));
        }
        world.revoke_user("ann", None);
        assert!(matches!(
            refused(world.refresh(child)),
            Refusal::SessionEnded(_)
        ));
        assert_eq!(world.state.count_active_at(world.now), 0);
    }
}

#[test]
fn only_a_reused_token_may_use_the_disk_reserve() {
    let world = World::with_rotation();
    for (parent, expected) in [(0, DiskUse::Rewrite), (5, DiskUse::Minimal)] {
        let refresh = Command::Refresh(Refresh {
            token: world.issue(parent, 10),
            by: "shop".to_owned(),
        });
        let now = world.now.plus_ms(ROTATION_AGE_MIN_MS);
        assert_eq!(world.state.disk_use(&refresh, now), expected);
    }
}
