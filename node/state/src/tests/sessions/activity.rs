//! The logins and logouts of the last hour.

use crate::LogoutScope;
use crate::tests::*;
use curfew_model::domain::CONSOLE_CLIENT_ID;

impl World {
    /// Returns `(active sessions, logins, logouts)` for each interval.
    fn points(&self) -> Vec<(u64, u64, u64)> {
        let points = self.state.activity(self.now).into_iter();
        points
            .map(|it| (it.active.sessions, it.logins, it.logouts))
            .collect()
    }

    fn sign_in(&mut self, n: u8) {
        let client_id = CONSOLE_CLIENT_ID.to_owned();
        self.run(Command::Start(Start {
            client_id,
            ..start("console:root", n)
        }));
    }

    fn logouts(&self) -> Vec<(LogoutScope, u64)> {
        self.state
            .newest_logouts()
            .map(|it| (it.scope, it.sessions))
            .collect()
    }
}

#[test]
fn each_step_has_its_own_figures() {
    let mut world = World::new();
    let first = world.start("ann", 1);
    world.start("ann", 2);
    world.start("ann", 3);
    world.wait(20 * SECOND);
    world.run(revoke(Selector::SessionId(id(1))));
    world.run(revoke(Selector::SessionId(id(1))));
    world.wait(10 * SECOND);
    world.revoke_user("ann", None);
    world.start("bob", 4);
    assert_eq!(world.reap(10), Outcome::Count(2));
    world.wait(10 * SECOND);
    assert_eq!(
        world.points(),
        [(3, 3, 0), (3, 0, 0), (2, 0, 1), (1, 1, 2), (1, 0, 0)]
    );
    assert_eq!(
        world.logouts(),
        [(LogoutScope::User, 2), (LogoutScope::Session(first.rev), 1)]
    );
}

#[test]
fn consoles_visitors_and_expiry_do_not_count() {
    let mut world = World::new();
    (1..=4).for_each(|n| world.sign_in(n));
    world.run(Command::Start(Start {
        user_id: None,
        ..start("", 5)
    }));
    world.run(Command::Start(Start {
        ttl_ms: Some(SECOND),
        ..start("bob", 6)
    }));
    world.start("ann", 7);
    world.run(revoke(Selector::SessionId(id(1))));
    world.revoke_user("console:root", Some(2));
    world.wait(2 * SECOND);
    assert_eq!(world.expire_due(), Outcome::Count(1));
    assert_eq!((world.points(), world.logouts()), (vec![(2, 2, 0)], vec![]));
    assert_eq!(
        world.run(revoke(Selector::IssuedBefore(world.now))),
        Outcome::Count(3)
    );
    assert_eq!(
        (world.points(), world.logouts()),
        (vec![(0, 2, 2)], vec![(LogoutScope::All, 2)])
    );
}

#[test]
fn visitors_are_counted_apart() {
    let mut world = World::new();
    let visit = |world: &mut World, n| {
        world.run(Command::Start(Start {
            user_id: None,
            ..start("", n)
        }))
    };
    visit(&mut world, 1);
    visit(&mut world, 2);
    world.start("ann", 3);
    let active = world.state.active_census().to_string();
    assert_eq!(active, "3 (1 with a user, 2 anonymous)");
    world.wait(10 * SECOND);
    // The totals must reflect a bulk revocation before it is finalized.
    world.run(revoke(Selector::IssuedBefore(world.now)));
    assert_eq!(world.state.active_census().to_string(), "0");
    visit(&mut world, 4);
    let points = world.state.activity(world.now).into_iter();
    let points = points.map(|it| (it.active.with_user(), it.active.visitors));
    assert_eq!(points.collect::<Vec<_>>(), [(1, 2), (0, 1)]);

    world.reap(10);
    world.state.assert_consistent();
    let records = ["shop", "forum"].map(|it| world.state.records_of_application(it).to_string());
    assert_eq!(records, ["4 (1 with a user, 3 anonymous)", "0"]);
}

#[test]
fn only_an_hour_and_eight_logins_stay() {
    let mut world = World::new();
    for n in 0..=255 {
        world.start("ann", n);
        world.wait(10 * SECOND);
        world.trim();
        world.wait(10 * SECOND);
    }
    let points = world.points();
    assert_eq!(
        (points.len(), points.iter().map(|it| it.1).sum()),
        (360, 179_u64)
    );
    let newest: Vec<_> = (248..=255).rev().map(|n| world.session(n).rev).collect();
    assert_eq!(world.state.newest_logins().collect::<Vec<_>>(), newest);
}

#[test]
fn loaded_sessions_are_no_logins() {
    let mut world = World::new();
    world.start("ann", 1);
    world.wait(MINUTE);
    world.sign_in(2);
    let loaded_at = world.now;
    world.reload();
    world.wait(10 * SECOND);
    world.start("bob", 3);
    world.wait(10 * SECOND);
    assert_eq!(world.state.activity_since(), Some(loaded_at));
    assert_eq!(world.points(), [(1, 0, 0), (2, 1, 0), (2, 0, 0)]);
}
