//! Values encrypted with the cluster secret: how they are found and replaced, and which sessions
//! they expose.

use super::stolen::{end_stolen, showing};
use crate::Encrypted;
use crate::tests::sessions::acting::acting;
use crate::tests::stored::own_keys::Read;
use crate::tests::*;
use curfew_model::codec::APPLICATIONS_LEVEL;
use curfew_model::command::{
    GivenAway, GivenAwayCounts, Reseal, Resealed, RevokeExposed, StoreSession,
};
use curfew_model::domain::{Cause, EncryptedKind, RevocationScope, SealedSecret, SessionWriter};

const SESSION_KEY: EncryptedKind = EncryptedKind::SessionKey(());
const SHOWN_SECRET: EncryptedKind = EncryptedKind::ShownSecret(());

fn sealed(secret: u8, nonce: u8) -> SealedSecret {
    SealedSecret {
        secret_id: [secret; 8],
        nonce: [nonce; 12],
        ciphertext: vec![nonce; 40],
    }
}

fn upgraded() -> World {
    let mut world = World::new();
    world.run(Command::RaiseLevel(APPLICATIONS_LEVEL));
    world
}

impl World {
    /// Stores a session under key `n`. Like a real node, this sends the key only on the first
    /// write.
    fn store(&mut self, n: u8, user: &str) -> Arc<Session> {
        let is_new = self.state.active_by_token(&token(n), self.now).is_none();
        let put = StoreSession {
            name: is_new.then(|| sealed(1, n)),
            ..self.put_of(SessionWriter::Unknown(()), Read::default(), n, user, "data")
        };
        self.run(Command::StoreSession(put));
        self.state.session_by_token(&token(n)).expect("a session")
    }

    fn is_stored(&self, n: u8) -> bool {
        self.state.active_by_token(&token(n), self.now).is_some()
    }

    /// Returns all values starting at slot `from`, and the slot to resume from.
    fn values(&self, kind: EncryptedKind, mut from: u64) -> (Vec<Encrypted>, u64) {
        let mut values = Vec::new();
        loop {
            let slice = self.state.encrypted(kind, from, self.now);
            values.extend(slice.values);
            from = slice.next;
            if slice.is_last {
                return (values, from);
            }
        }
    }

    fn keep_sessions(&mut self, secret: u8, given_away: Option<GivenAway>) -> Applied {
        let kids = [format!("a{secret}"), format!("b{secret}")];
        self.apply(Command::RevokeExposed(RevokeExposed {
            keep_sessions: true,
            given_away,
            ..end_stolen([&kids[0], &kids[1]], [secret; 8])
        }))
    }
}

/// Re-encrypts the values with secret 2.
fn reseal(kind: EncryptedKind, values: &[Encrypted]) -> Command {
    let values = values.iter().map(|value| Resealed {
        place: value.place,
        old_nonce: value.sealed.nonce,
        sealed: sealed(2, value.sealed.nonce[0] + 100),
    });
    let values = values.collect();
    Command::Reseal(Reseal { kind, values })
}

fn given_away(rev_below: LogIndex, listed: &[LogIndex]) -> GivenAway {
    GivenAway {
        rev_below,
        listed: listed.to_vec(),
        counts: GivenAwayCounts::default(),
    }
}

#[test]
fn value_is_replaced_once_and_alone() {
    let mut world = upgraded();
    for n in 1..=7 {
        world.store(n, "ann");
        world.apply_request(showing(&world, Command::Start(start("bob", 10 + n)), n));
    }
    let before = world
        .state
        .data(world.state.session_by_token(&token(1)).expect("stored").rev);
    for kind in [SESSION_KEY, SHOWN_SECRET] {
        assert!(!world.state.encrypted(kind, 0, world.now).is_last);
        let (old, _) = world.values(kind, 0);
        assert_eq!(world.run(reseal(kind, &old)), Outcome::Count(7));
        assert_eq!(world.run(reseal(kind, &old)), Outcome::Count(0));
        let (new, _) = world.values(kind, 0);
        assert!(new.iter().all(|it| it.sealed.secret_id == [2; 8]));
        assert!(
            new.iter()
                .map(|it| &it.owner)
                .eq(old.iter().map(|it| &it.owner))
        );
    }
    let mut expected = before.expect("data");
    expected.name = Some(sealed(2, 101));
    assert_eq!(world.state.data(expected.rev), Some(expected));
}

#[test]
fn racing_writes_lose_neither_data_nor_key() {
    let mut world = upgraded();
    let changed = world.store(1, "ann");
    world.store(2, "");
    let ended = world.store(3, "eve");
    let (read, next) = world.values(SESSION_KEY, 0);
    world.store(1, "ann");
    let logged_in = world.store(2, "bob");
    world.run(revoke(Selector::SessionId(ended.id)));
    assert_eq!(world.run(reseal(SESSION_KEY, &read)), Outcome::Count(1));
    assert_eq!(world.state.data(changed.rev).map(|it| it.version), Some(2));
    assert_eq!(world.state.data(ended.rev), None);
    let (moved, _) = world.values(SESSION_KEY, next);
    let moved: Vec<_> = moved.into_iter().map(|it| (it.place, it.sealed)).collect();
    assert_eq!(moved, [(logged_in.rev, sealed(1, 2))]);
}

#[test]
fn theft_ends_stored_sessions_in_its_entry() {
    let mut world = upgraded();
    world.start("ann", 1);
    let stored = world.store(2, "ann");
    world.store(3, "");
    let row = world.state.row_of(&stored).expect("its row");
    let Command::Start(mut acts) = acting(4, 0) else {
        unreachable!()
    };
    acts.actor.as_mut().expect("an actor").session_id = stored.id;
    world.run(Command::Start(acts));
    assert!(world.is_active(4));
    let theft = world.keep_sessions(2, Some(given_away(0, &[]))).index;
    world.store(5, "eve");
    assert!(!world.state.is_unchanged(&row));
    while world.state.has_expired_records(world.now) {
        assert!(world.is_active(1) && !world.is_active(4));
        assert!(!world.is_stored(2) && !world.is_stored(3) && world.is_stored(5));
        let listed = world
            .state
            .sessions_of_user("ann", true, world.now, None, 9);
        assert_eq!(listed, [world.session(1)]);
        world.run(Command::DeleteExpired(DeleteExpired { max: 1 }));
        world.reload();
    }
    let ending = world
        .state
        .session(&stored.id)
        .and_then(|it| it.ended.clone());
    assert!(
        matches!(&ending, Some(Ending { index, cause: Cause::Revoked(_), .. }) if *index == theft),
        "{ending:?}"
    );
    assert_eq!(world.state.data(stored.rev), None);
    assert!(!world.is_stored(3) && world.is_stored(5));
    assert_eq!(world.state.active_sessions(), 2);
}

#[test]
fn second_theft_revives_no_stored_session() {
    let mut world = upgraded();
    world.store(1, "ann");
    world.keep_sessions(2, Some(given_away(0, &[])));
    world.keep_sessions(3, None);
    assert!(!world.is_stored(1));
}

#[test]
fn theft_ends_sessions_with_shown_tokens() {
    let mut world = upgraded();
    let revs = [1, 2, 3, 4].map(|n| world.start("ann", n).rev);
    let applied = world.keep_sessions(2, Some(given_away(revs[1], &[revs[2]])));
    world.reload();
    assert_eq!(
        [1, 2, 3, 4].map(|n| world.is_active(n)),
        [false, true, false, true]
    );
    let scopes: Vec<_> = reported(&applied).into_iter().map(|it| it.scope).collect();
    assert!(
        matches!(&scopes[..], [RevocationScope::All(all), RevocationScope::Session(one)]
            if all.rev_below == revs[1] && one.session_id == id(3)),
        "{scopes:?}"
    );
}

#[test]
fn forgotten_response_leaves_a_trace() {
    for (mut world, is_recorded) in [(upgraded(), true), (World::new(), false)] {
        world.apply_request(showing(&world, Command::Start(start("ann", 1)), 1));
        let rev = world.session(1).rev;
        world.start("bob", 2);
        world.run(revoke(Selector::SessionId(id(2))));
        assert_eq!(world.values(SHOWN_SECRET, 0).0[0].session, Some(rev));
        assert_eq!(world.state.shown_tokens_below(), 0);
        world.wait(DAY);
        world.trim();
        world.reload();
        assert!(world.state.keyed_writes() == 0 && world.state.revocations_floor() > 0);
        let expected = if is_recorded { rev + 1 } else { 0 };
        assert_eq!(world.state.shown_tokens_below(), expected);
    }
}

#[test]
fn save_during_a_theft_ends_no_kept_session() {
    let mut world = upgraded();
    world.store(2, "bob");
    world.start("ann", 1);
    world.keep_sessions(2, Some(given_away(0, &[])));
    let save = |world: &mut World| {
        let put = world.put_of(SessionWriter::Unknown(()), Read::default(), 1, "ann", "x");
        world.run(Command::StoreSession(put))
    };
    let refusal = refused(save(&mut world));
    assert_eq!(refusal, Refusal::Overloaded(StateLimit::PendingTheft));
    while world.state.has_expired_records(world.now) {
        world.trim();
    }
    assert_eq!(save(&mut world), Outcome::Count(1));
    assert!(world.is_active(1) && !world.is_stored(2));
}

#[test]
fn theft_ends_a_login_under_a_visitors_key() {
    let mut world = upgraded();
    world.store(1, "");
    let own_token = true;
    world.run(Command::Start(Start {
        own_token,
        ..start("ann", 1)
    }));
    assert!(world.is_active(1));
    world.keep_sessions(2, Some(given_away(0, &[])));
    assert!(!world.is_active(1));
}
