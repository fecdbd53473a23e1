//! Stored sessions that end early without a revocation.

use super::own_keys::{EXPRESS, GORILLA, Read};
use crate::early_ends::EARLY_ENDS_MAX;
use crate::tests::*;
use curfew_model::command::{AskedLifetime, EndStoredSession, RemoveCondition, RenewStoredSession};

impl World {
    fn save_for(&mut self, key: u8, user: &str, lifetime: AskedLifetime) -> Arc<Session> {
        let mut put = self.put_of(GORILLA, Read::default(), key, user, "value");
        put.lifetime = lifetime;
        self.stored(put);
        self.state.session_by_token(&token(key)).unwrap()
    }

    fn expire_in(&mut self, session: &Session, ms: u64) {
        self.run(Command::RenewStoredSession(RenewStoredSession {
            rev: session.rev,
            ttl_ms: Some(ms),
        }));
    }

    fn early_ends(&self) -> Vec<(SessionId, Timestamp)> {
        let ends = self.state.early_ends_after(0);
        ends.unwrap().into_iter().collect()
    }
}

const ONE_DAY: AskedLifetime = AskedLifetime::Ms(DAY);

#[test]
fn shortened_lifetime_holds_in_an_earlier_state() {
    let mut world = World::newest();
    let [ada, bob, cai] =
        [(1, "ada"), (2, "bob"), (3, "")].map(|(key, user)| world.save_for(key, user, ONE_DAY));
    let (mut backup, start) = (world.state.clone(), world.now);
    world.expire_in(&ada, 30 * SECOND);
    world.expire_in(&ada, SECOND);
    world.expire_in(&bob, 2 * DAY);
    world.save_for(3, "", AskedLifetime::Ms(20 * SECOND));
    world.reload();
    let after = |seconds| start.plus_ms(seconds * SECOND);
    assert_eq!(
        world.early_ends(),
        [(ada.id, after(1)), (cai.id, after(20))]
    );
    assert!(
        world
            .state
            .early_ends_after(world.index)
            .unwrap()
            .is_empty()
    );

    for (id, expires_at) in world.early_ends() {
        backup.end_early(&id, expires_at, after(5));
    }
    // An expired session stays expired even if the restored cluster's clock is behind.
    let active = [0, 19, 21].map(|seconds| backup.count_active_at(after(seconds)));
    assert_eq!(active, [2, 2, 1]);
    let visitors = [19, 21].map(|seconds| backup.count_visitors_at(after(seconds)));
    assert_eq!(visitors, [1, 0]);
}

#[test]
fn ordinary_saves_are_no_early_ends() {
    let mut world = World::newest();
    // The client repeats a fixed deadline, rounding the TTL up to whole seconds.
    let fixed = world.save_for(1, "ada", ONE_DAY);
    for (passed_ms, left_ms) in [(HOUR + 1, 23 * HOUR), (HOUR - 1, 22 * HOUR)] {
        world.wait(passed_ms);
        world.expire_in(&fixed, left_ms);
    }
    let in_two_steps = world.save_for(2, "bob", AskedLifetime::Any(()));
    world.wait(5);
    world.expire_in(&in_two_steps, HOUR);
    assert_eq!(world.early_ends(), []);

    for (pause_ms, ttl_ms, count) in [(5, SECOND, 1), (MINUTE, HOUR, 2)] {
        let session = world.save_for(2 + count, "cai", AskedLifetime::Any(()));
        world.wait(pause_ms);
        world.expire_in(&session, ttl_ms);
        assert_eq!(world.early_ends().len(), usize::from(count));
    }
}

#[test]
fn quietly_shortened_session_is_an_early_end_when_it_expires() {
    let mut world = World::newest();
    let [stepped, usual] = [1, 2].map(|key| world.save_for(key, "", AskedLifetime::Ms(9 * SECOND)));
    (1..9)
        .rev()
        .for_each(|seconds| world.expire_in(&stepped, seconds * SECOND));
    let in_two_steps = world.save_for(3, "ada", AskedLifetime::Any(()));
    world.expire_in(&in_two_steps, MINUTE);
    assert_eq!(world.early_ends(), []);

    world.wait(HOUR);
    let due = [&stepped, &usual, &in_two_steps].map(|it| {
        let session = world.state.session_by_rev(it.rev).unwrap();
        (it.rev, session.expires_at)
    });
    let expired = world.run(Command::Expire(Expire { due: due.into() }));
    assert_eq!(expired, Outcome::Count(3));
    let ends = [stepped.id, in_two_steps.id].map(|id| (id, world.now));
    assert_eq!(world.early_ends(), ends);
}

#[test]
fn every_deletion_of_a_session_without_a_user_is_an_early_end() {
    let mut world = World::newest();
    world.put(EXPRESS, Read::default(), 4, "", "value");
    let sessions = [1, 2, 3, 5].map(|key| world.save_for(key, "", ONE_DAY));
    world.run(Command::Revoke(Revoke {
        selector: Selector::SessionId(sessions[3].id),
        reason: None,
        by: "shop".to_owned(),
    }));
    world.run(Command::DropVisitors(vec![sessions[0].rev]));
    world.save_for(2, "ada", ONE_DAY);
    for key in [3, 4] {
        world.run(Command::EndStoredSession(EndStoredSession {
            token: token(key),
            client_id: "shop".to_owned(),
            condition: RemoveCondition::Always(()),
            by: "shop".to_owned(),
        }));
    }
    let ends = world.early_ends();
    assert_eq!(ends.len(), 5);
    assert!(sessions.iter().all(|it| ends.contains(&(it.id, world.now))));
}

#[test]
fn login_that_becomes_unreadable_is_one_early_end() {
    let mut world = World::newest();
    let [ada, _visitor] = [(1, "ada"), (2, "")].map(|(key, it)| world.save_for(key, it, ONE_DAY));
    for key in [1, 1, 2] {
        world.put_unreadable(key);
    }
    assert_eq!(world.early_ends(), [(ada.id, world.now)]);
    assert_eq!(world.state.tables.early_ends.len(), 1);
}

#[test]
fn replaced_early_ends_are_noticed() {
    let mut world = World::newest();
    let session = world.save_for(1, "ada", ONE_DAY);
    let before = world.index;
    for nth in 0..=EARLY_ENDS_MAX as u64 {
        assert!(world.state.early_ends_after(before).is_some());
        world.expire_in(&session, (20 - nth) * HOUR);
    }
    assert_eq!(world.state.tables.early_ends.len(), EARLY_ENDS_MAX);
    assert_eq!(world.state.early_ends_after(before), None);
    assert!(world.state.early_ends_after(before + 2).is_some());
}

#[test]
fn earlier_level_has_no_row_for_an_early_end() {
    let mut world = World::new();
    world.run(Command::RaiseLevel(curfew_model::codec::APPLICATIONS_LEVEL));
    let session = world.save_for(1, "ada", ONE_DAY);
    world.expire_in(&session, SECOND);
    assert_eq!(world.early_ends(), []);
}

#[test]
fn older_state_loses_its_stored_sessions_if_early_ends_were_dropped() {
    let mut world = World::newest();
    let session = world.save_for(1, "ada", ONE_DAY);
    world.save_for(2, "bob", ONE_DAY);
    let older = world.state.clone();
    let kept = |world: &World| {
        let mut restored = older.clone();
        restored.retain_valid_in(&world.state);
        restored.count_active_at(world.now)
    };
    world.put_unreadable(2);
    assert_eq!(kept(&world), 1);
    for nth in 0..EARLY_ENDS_MAX as u64 {
        world.expire_in(&session, (20 - nth) * HOUR);
    }
    assert_eq!(kept(&world), 0);
}
