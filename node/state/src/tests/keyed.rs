//! Retried writes with the same `Idempotency-Key`.

use super::*;
use crate::bounds::KEYED_MAX;
use crate::{IdempotentEnding, KEYED_LIFE_MIN_MS, Loader};
use curfew_model::command::{COMMAND_ID_LIFE_MS, Extend, Replayed};
use curfew_model::domain::{Idempotency, SealedSecret};

fn sealed(n: u8) -> SealedSecret {
    SealedSecret {
        secret_id: [1; 8],
        nonce: [n; 12],
        ciphertext: vec![n; 48],
    }
}

/// Builds an idempotency key for a write that returns secret `n`.
fn name(scope: u8, body: u8, n: u8) -> Idempotency {
    Idempotency {
        scope: [scope; 32],
        body: [body; 32],
        sealed: Some(sealed(n)),
    }
}

fn named(n: u64) -> Idempotency {
    let mut scope = [9; 32];
    scope[..8].copy_from_slice(&n.to_be_bytes());
    Idempotency {
        scope,
        body: [0; 32],
        sealed: None,
    }
}

impl World {
    fn apply_keyed(&mut self, name: Idempotency, command: Command) -> Applied {
        let request = Request {
            idempotency: Some(name),
            ..self.request(command)
        };
        self.apply_request(request)
    }

    fn note(&mut self, n: u64) -> Outcome {
        self.apply_keyed(named(n), Command::Note(n)).outcome
    }
}

fn replayed(outcome: Outcome) -> Replayed {
    match outcome {
        Outcome::Replayed(replayed) => replayed,
        other => panic!("was not a repetition, but came to {other:?}"),
    }
}

#[test]
fn g5_repeated_start_revives_nothing() {
    let mut world = World::new();
    let first = world.apply_keyed(name(1, 1, 1), Command::Start(start("ann", 1)));
    assert_eq!(first.outcome, Outcome::Session(world.session(1)));
    world.run(revoke(Selector::SessionId(id(1))));
    // The retry reaches another node, which generates a different ID and token.
    let again = world.apply_keyed(name(1, 1, 2), Command::Start(start("ann", 2)));
    assert_eq!((again.index, again.events.len()), (first.index, 0));
    let reported = replayed(again.outcome);
    assert_eq!(
        (reported.index, reported.session, reported.sealed),
        (first.index, Some(world.session(1)), Some(sealed(1))),
        "the first secret, not the second"
    );
    assert!(!world.is_active(1) && world.state.session(&id(2)).is_none());
}

#[test]
fn another_body_under_the_same_key_is_refused() {
    let mut world = World::new();
    world.apply_keyed(name(1, 1, 1), Command::Start(start("ann", 1)));
    let other = world.apply_keyed(name(1, 2, 2), Command::Start(start("bob", 2)));
    assert_eq!(
        (refused(other.outcome), other.index),
        (Refusal::OtherBody(()), world.index)
    );
    assert!(world.state.session(&id(2)).is_none());
    assert!(
        matches!(
            world
                .apply_keyed(name(2, 2, 2), Command::Start(start("bob", 2)))
                .outcome,
            Outcome::Session(_)
        ),
        "another name is another write"
    );
}

#[test]
fn repeated_proposal_gets_the_first_outcome() {
    let mut world = World::new();
    world.start("ann", 9);
    for command in [
        Command::Start(start("ann", 1)),
        revoke_user("ann", None),
        revoke(Selector::SessionId(id(7))),
        Command::Note(7),
    ] {
        let request = Request {
            idempotency: Some(named(world.index)),
            ..world.request(command)
        };
        let first = world.apply_request(request.clone());
        world.wait(COMMAND_ID_LIFE_MS);
        let again = world.apply_request(request);
        assert_eq!((again.index, again.outcome), (first.index, first.outcome));
        assert_eq!(again.events, Vec::new());
    }
}

#[test]
fn repeated_request_gets_the_first_count() {
    let mut world = World::new();
    world.start("ann", 1);
    let first = world.apply_keyed(named(1), revoke_user("ann", None));
    assert_eq!(first.outcome, Outcome::Count(1));
    world.start("ann", 2);
    let again = world.apply_keyed(named(1), revoke_user("ann", None));
    assert_eq!(again.index, first.index);
    assert_eq!(
        replayed(again.outcome),
        Replayed {
            index: first.index,
            session: None,
            count: Some(1),
            sealed: None
        }
    );
    assert!(world.is_active(2), "what started in between goes on");
}

#[test]
fn a_refusal_is_not_remembered() {
    let mut world = World::new();
    let extend = || {
        Command::Extend(Extend {
            session_id: id(1),
            ttl_ms: HOUR,
        })
    };
    assert_eq!(
        refused(world.apply_keyed(named(1), extend()).outcome),
        Refusal::SessionNotFound(())
    );
    world.start("ann", 1);
    let first = world.apply_keyed(named(1), extend());
    assert!(matches!(first.outcome, Outcome::Session(_)));
    world.wait(MINUTE);
    let expires_at = world.session(1).expires_at;
    let again = replayed(world.apply_keyed(named(1), extend()).outcome);
    assert_eq!(
        (again.index, again.session.map(|it| it.expires_at)),
        (first.index, Some(expires_at)),
        "it was not extended twice"
    );
}

#[test]
fn write_is_done_again_after_its_retention() {
    let mut world = World::new();
    assert_eq!(world.note(1), Outcome::Count(1));
    let first = world.index;
    world.wait(HOUR);
    assert_eq!(
        replayed(world.note(1)).index,
        first,
        "the last moment is within it"
    );
    assert_eq!(
        world.state.done_before(&named(1), world.now.plus_ms(1)),
        None
    );
    world.wait(1);
    assert_eq!(world.note(1), Outcome::Count(1));
    assert_eq!(replayed(world.note(1)).index, first + 2);
    assert_eq!(
        (
            world.state.keyed_writes(),
            world.state.indexes.by_scope.len()
        ),
        (1, 1)
    );
}

#[test]
fn writes_are_remembered_for_at_least_ten_minutes() {
    let mut world = World::with(|policy| policy.idempotency_retention_ms = 1);
    world.note(1);
    world.wait(KEYED_LIFE_MIN_MS);
    replayed(world.note(1));
    world.wait(1);
    assert_eq!(world.note(1), Outcome::Count(1));
}

#[test]
fn each_entry_deletes_a_few_old_writes() {
    let mut world = World::new();
    (0..10).for_each(|n| drop(world.note(n)));
    assert!(!world.state.has_expired_records(world.now.plus_ms(HOUR)));
    world.wait(HOUR + 1);
    assert!(world.state.has_expired_records(world.now));
    world.start("ann", 1);
    assert_eq!(world.state.keyed_writes(), 6);
    assert_eq!(
        world.trim(),
        Outcome::Count(2),
        "the entry itself has forgotten four"
    );
    assert_eq!(
        (
            world.state.keyed_writes(),
            world.state.indexes.by_scope.len()
        ),
        (0, 0)
    );
}

#[test]
fn full_table_drops_the_oldest_writes_early() {
    let mut world = World::new();
    let max = KEYED_MAX as u64;
    (0..max).for_each(|n| drop(world.note(n)));
    assert_eq!(
        refused(world.note(max)),
        Refusal::TooManyIdempotentWrites(())
    );
    world.start("ann", 1);
    assert_eq!(
        replayed(world.note(0)).count,
        Some(0),
        "what is remembered is told"
    );
    world.wait(KEYED_LIFE_MIN_MS);
    assert_eq!(
        refused(world.note(max)),
        Refusal::TooManyIdempotentWrites(()),
        "the last of the ten minutes"
    );
    world.wait(1);
    assert_eq!(world.note(max), Outcome::Count(max));
    assert_eq!(world.state.keyed_writes(), max);
    replayed(world.note(1));
    assert_eq!(
        world.note(0),
        Outcome::Count(0),
        "the oldest had to go before its hour was over, and is done anew"
    );
}

#[test]
fn write_from_the_future_counts_as_old() {
    let mut world = World::new();
    world.note(1);
    let before = world.now;
    assert!(matches!(
        world.state.done_before(&named(1), before),
        Some(IdempotentEnding::Same(_))
    ));
    assert_eq!(
        world.state.done_before(&named(1), Timestamp(before.0 - 1)),
        None,
        "cluster time was set back"
    );
}

#[test]
fn repeated_start_of_a_deleted_session_starts_nothing() {
    let mut world = World::with(|policy| policy.tombstone_retention_ms = 0);
    let first = world.apply_keyed(name(1, 1, 1), Command::Start(start("ann", 1)));
    world.run(revoke(Selector::SessionId(id(1))));
    world.wait(MINUTE + 1);
    world.trim();
    let again = replayed(
        world
            .apply_keyed(name(1, 1, 2), Command::Start(start("ann", 2)))
            .outcome,
    );
    assert_eq!((again.index, again.session), (first.index, None));
    assert!(world.state.session(&id(2)).is_none());
}

#[test]
fn writes_are_reloaded_and_duplicates_refused() {
    let mut world = World::new();
    world.note(1);
    let load = |rows: Vec<(Vec<u8>, Vec<u8>)>, last| {
        let mut loader = Loader::new();
        rows.iter()
            .for_each(|(key, value)| loader.row(key, value).expect("a row"));
        loader.finish(last)
    };
    let loaded = load(world.state.rows().collect(), world.index).expect("a state");
    assert_eq!(
        loaded.done_before(&named(1), world.now),
        world.state.done_before(&named(1), world.now)
    );
    assert!(
        load(world.state.rows().collect(), world.index - 1).is_err(),
        "it is newer than the state"
    );

    let row = world.state.tables.keyed.first().expect("one").clone();
    let twin = crate::rows::IdempotentWrite {
        index: 1,
        ..(*row).clone()
    };
    world.state.tables.keyed.put(twin, &mut world.state.ledger);
    assert!(load(world.state.rows().collect(), world.index).is_err());
}
