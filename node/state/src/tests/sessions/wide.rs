//! Revoking all sessions that started before a given time.

use crate::COUNTED_EXACTLY_MAX;
use crate::tests::*;
use curfew_model::domain::{AllScope, Cause, RevocationScope};

fn issued_before(moment: Timestamp) -> Command {
    revoke(Selector::IssuedBefore(moment))
}

impl World {
    /// Starts one session for each of `n` users, all in the same millisecond.
    fn crowd(&mut self, prefix: &str, n: u32) {
        for i in 0..n {
            // Scramble the ID, because the indexes use its first bytes as a hash.
            let number = u128::from(self.index)
                .wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
                .to_be_bytes();
            let session = Start {
                session_id: SessionId(number),
                token: TokenHash([number, number].concat().try_into().expect("32 bytes")),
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
fn only_sessions_before_the_moment_end() {
    let mut world = World::new();
    world.start("ann", 1);
    world.wait(1);
    let moment = world.now;
    let second = world.start("bob", 2);
    let dry = world
        .state
        .count_revocable(&Selector::IssuedBefore(moment), world.now);
    let applied = world.apply(issued_before(moment));
    assert_eq!((dry, applied.outcome.clone()), (1, Outcome::Count(1)));
    let scope = reported(&applied).remove(0).scope;
    let RevocationScope::All(AllScope { rev_below }) = scope else {
        panic!("the feed was told {scope:?}")
    };
    assert!(
        world.session(1).rev < rev_below && rev_below <= second.rev,
        "verifiers compare rev with {rev_below}"
    );
    assert!(!world.is_active(1) && world.is_active(2));
    assert_eq!(
        world.apply(issued_before(moment)).outcome,
        Outcome::Count(0),
        "a second time there is nothing to end"
    );
}

#[test]
fn dry_run_includes_the_latest_start() {
    let mut world = World::new();
    world.start("ann", 1);
    world.start("bob", 2);
    world.wait(1);
    let dry = world
        .state
        .count_revocable(&Selector::IssuedBefore(world.now), world.now);
    assert_eq!(
        (dry, world.run(issued_before(world.now))),
        (2, Outcome::Count(2))
    );
}

#[test]
fn moment_in_the_future_is_refused() {
    let mut world = World::new();
    world.start("ann", 1);
    world.wait(1);
    assert_eq!(
        refused(world.run(issued_before(world.now.plus_ms(1)))),
        Refusal::InFuture(world.now)
    );
    assert!(world.is_active(1));
    assert_eq!(world.run(issued_before(world.now)), Outcome::Count(1));
}

#[test]
fn endings_are_written_in_chunks() {
    let mut world = World::new();
    let crowd = u32::try_from(COUNTED_EXACTLY_MAX).expect("small") * 3;
    world.crowd("before", crowd);
    world.wait(1);
    let applied = world.apply(issued_before(world.now));
    assert_eq!(applied.outcome, Outcome::Count(u64::from(crowd)));
    assert!(
        applied.rows.len() <= 4,
        "the entry wrote {} rows",
        applied.rows.len()
    );
    assert_eq!(
        (
            world.state.active_sessions(),
            world.state.endings_to_finalize()
        ),
        (0, u64::from(crowd))
    );
    world.crowd("after", 5);
    for left in [2 * crowd / 3, crowd / 3, 0] {
        assert_eq!(world.reap(SWEEP_ENTRY_MAX), Outcome::Count(SWEEP_ENTRY_MAX));
        assert_eq!(
            (
                world.state.endings_to_finalize(),
                world.state.active_sessions()
            ),
            (u64::from(left), 5)
        );
    }
    assert_eq!(world.reap(SWEEP_ENTRY_MAX), Outcome::Count(0));
    assert!(
        !world.state.rows().any(|(key, _)| key[0] == 7),
        "the cut-off has done its work and is gone"
    );
}

#[test]
fn earliest_revocation_is_the_recorded_cause() {
    let mut world = World::new();
    world.start("ann", 1);
    world.start("ann", 2);
    world.start("bob", 3);
    world.wait(1);
    let of_user = world.revoke_user("ann", Some(2));
    let of_all = world.apply(issued_before(world.now));
    assert_eq!(
        (of_user.outcome, of_all.outcome),
        (Outcome::Count(1), Outcome::Count(2))
    );
    let by = |world: &World, n| match world.status(n) {
        SessionStatus::Ended(Ending {
            index,
            cause: Cause::Revoked(_),
            ..
        }) => index,
        other => panic!("{n}: {other:?}"),
    };
    let written = |world: &World| [1, 2, 3].map(|n| by(world, n));
    let expected = [of_user.index, of_all.index, of_all.index];
    assert_eq!(written(&world), expected);
    // A later revocation of the user finds only ended sessions and changes nothing.
    assert_eq!(world.revoke_user("ann", None).outcome, Outcome::Count(0));
    world.reap(SWEEP_ENTRY_MAX);
    assert_eq!(written(&world), expected);
    assert_eq!([1, 2, 3].map(|n| world.ending(n).index), expected);
}

#[test]
fn revoked_sessions_do_not_count_towards_the_limit() {
    let mut world = World::with(|policy| {
        policy.sessions_per_user = Some(curfew_model::domain::SessionLimit {
            max: 2,
            mode: curfew_model::domain::LimitMode::Refuse(()),
        })
    });
    world.start("ann", 1);
    world.start("ann", 2);
    world.wait(1);
    world.apply(issued_before(world.now));
    world.start("ann", 3);
    world.start("ann", 4);
    assert!(matches!(
        refused(world.run(Command::Start(start("ann", 5)))),
        Refusal::SessionLimit(2)
    ));
    assert!(world.is_active(3) && world.is_active(4));
}

#[test]
fn wide_revocation_survives_a_reload() {
    let mut world = World::new();
    world.start("ann", 1);
    world.wait(1);
    world.apply(issued_before(world.now));
    world.start("ann", 2);
    let mut loader = crate::Loader::new();
    world
        .state
        .rows()
        .try_for_each(|(key, value)| loader.row(&key, &value))
        .expect("sound rows");
    let loaded = loader.finish(world.index).expect("a state");
    assert_eq!(loaded.digest(), world.state.digest());
    assert_eq!(
        (loaded.active_sessions(), loaded.endings_to_finalize()),
        (1, 1)
    );
    let session = loaded.session(&id(1)).expect("known");
    assert_eq!(loaded.session_status(&session, world.now), world.status(1));
}
