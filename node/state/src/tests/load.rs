//! Loading a state from its rows, and rejecting invalid rows.

use super::*;
use crate::{LoadError, Loader};
use curfew_model::codec::{self, FAST_DIGEST_LEVEL};
use curfew_model::digest::{Digest, DigestAlgorithm};

fn eventful() -> World {
    let mut world = World::new();
    for n in 1..=6 {
        world.start(if n % 2 == 0 { "ann" } else { "bob" }, n);
    }
    world.run(revoke(Selector::SessionId(id(1))));
    world.revoke_user("ann", Some(2));
    world
}

fn load(
    rows: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
    last_applied: LogIndex,
) -> Result<State, LoadError> {
    let mut loader = Loader::parallel(curfew_platform::threads::join);
    for (key, value) in rows {
        loader.row(&key, &value)?;
    }
    loader.finish(last_applied)
}

#[test]
fn state_loads_from_rows_in_any_order() {
    let world = eventful();
    let mut rows: Vec<_> = world.state.rows().collect();
    assert!(rows.is_sorted(), "rows come in key order");
    rows.reverse();
    let back = load(rows, world.index).expect("the rows are a state");
    assert_eq!(back.digest(), world.state.digest());
    assert_eq!(back.last_applied(), world.index);
    assert_eq!(back.last_at(), world.state.last_at());
    assert_eq!(
        (back.active_sessions(), back.endings_to_finalize()),
        (
            world.state.active_sessions(),
            world.state.endings_to_finalize()
        )
    );
    for n in 1..=6 {
        assert_eq!(
            back.session_status(&world.session(n), world.now),
            world.status(n)
        );
    }
}

#[test]
fn digest_algorithm_switches_at_the_entry_that_raises_the_level() {
    let mut world = eventful();
    world.run(Command::RaiseLevel(FAST_DIGEST_LEVEL - 1));
    let released = Digest::default().with_rows(world.state.rows());
    assert_eq!(world.state.digest_algorithm(), DigestAlgorithm::Sha256);
    assert_eq!(world.state.digest(), released.to_bytes());

    // One node restarts just before the switch, and another just after it.
    let mut before = load(world.state.rows(), world.index).expect("a valid state");
    let raise = world.request(Command::RaiseLevel(FAST_DIGEST_LEVEL));
    world.apply_request(raise.clone());
    before.apply(world.index, world.now, raise);
    let rows: Vec<_> = world.state.rows().collect();
    let after = load(rows.into_iter().rev(), world.index).expect("a valid state");
    for state in [&before, &after] {
        assert_eq!(state.digest_algorithm(), DigestAlgorithm::Xxh3);
        assert_eq!(state.digest(), world.state.digest());
    }
}

#[test]
fn parallel_load_builds_the_same_state_and_checks_every_row() {
    let mut world = World::newest();
    let sessions = crate::parallel::ROWS_MIN as u64;
    for nth in 0..sessions {
        let mut start = start(&format!("user-{}", nth % 1_500), 0);
        start.session_id.0[..8].copy_from_slice(&nth.to_be_bytes());
        start.token.0[..8].copy_from_slice(&nth.to_be_bytes());
        world.run(Command::Start(start));
    }
    assert_eq!(world.state.active_sessions(), sessions);
    world.revoke_user("user-7", None);
    let loaded = load(world.state.rows(), world.index).expect("a valid state");
    assert_eq!(loaded.digest(), world.state.digest());
    assert!(loaded.indexes == world.state.indexes);

    let rows: Vec<_> = world.state.rows().collect();
    let positions = (0..rows.len()).filter(|at| rows[*at].0[0] == 5);
    for at in positions.step_by(399) {
        let mut rows = rows.clone();
        let mut session: Session = codec::decode(&rows[at].1).expect("a session");
        session.expires_at.0 ^= 1;
        rows[at].1 = codec::encode(&session);
        let corrupted = load(rows.clone(), world.index).expect("the row is still a session");
        assert_ne!(corrupted.digest(), world.state.digest());

        rows[at].1.pop();
        let truncated = load(rows, world.index);
        assert!(matches!(
            truncated,
            Err(LoadError::Unreadable { tag: 5, .. })
        ));
    }
}

#[test]
fn loaded_state_shares_equal_rows() {
    let world = eventful();
    let mut loader = Loader::sharing(world.state.frozen());
    for (key, value) in world.state.rows() {
        loader.row(&key, &value).expect("a sound row");
    }
    let back = loader.finish(world.index).expect("the rows are a state");
    let row = world.state.tables.sessions.row(world.session(3).rev);
    assert!(back.tables.sessions.has(&row.expect("it exists")));
}

#[test]
fn a_frozen_copy_stays_as_it_was() {
    let mut world = eventful();
    let (frozen, before) = (world.state.frozen(), world.state.digest());
    world.start("ann", 9);
    assert_eq!(frozen.tables.compute_digest().to_bytes(), before);
    assert_ne!(before, world.state.digest());
}

#[test]
fn invalid_rows_are_refused_with_a_reason() {
    let world = eventful();
    let rows: Vec<_> = world.state.rows().collect();
    let with =
        |row: (Vec<u8>, Vec<u8>)| load(rows.iter().cloned().chain([row]), world.index).map(|_| ());
    let session = rows
        .iter()
        .find(|(key, _)| key[0] == 5)
        .expect("there are sessions")
        .clone();

    assert!(matches!(with((vec![], vec![])), Err(LoadError::EmptyKey)));
    assert!(matches!(
        with((vec![200], vec![1])),
        Err(LoadError::UnknownTag(200))
    ));
    assert!(matches!(
        with((vec![5, 0, 0, 0, 0, 0, 0, 0, 1], vec![1, 2])),
        Err(LoadError::Unreadable { tag: 5, .. })
    ));
    for key in [vec![5, 0], vec![5, 0, 0, 0, 0, 0, 0, 0, 1]] {
        assert!(matches!(
            with((key, session.1.clone())),
            Err(LoadError::WrongKey(5))
        ));
    }
    assert!(matches!(with(session), Err(LoadError::Twice(5))));
    assert!(matches!(
        load(rows.iter().cloned(), 2).map(|_| ()),
        Err(LoadError::Contradiction(_))
    ));
    let without_sessions = rows.iter().filter(|(key, _)| key[0] != 5).cloned();
    assert!(matches!(
        load(without_sessions, world.index).map(|_| ()),
        Err(LoadError::Contradiction("a cutoff covers no session"))
    ));
}

#[test]
#[should_panic(expected = "comes after entry")]
fn entry_cannot_be_applied_twice() {
    let mut world = World::new();
    world.index -= 1;
    world.start("ann", 1);
}

#[test]
fn entries_without_a_command_move_only_the_index() {
    let mut state = State::default();
    state.skip(0);
    state.skip(1);
    assert_eq!((state.last_applied(), state.rows().count()), (1, 0));
}
