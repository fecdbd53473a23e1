//! Loading a state from its rows, and rejecting invalid rows.

use super::*;
use crate::{LoadError, Loader};
use curfew_model::codec;
use curfew_model::digest::{Digest, DigestAlgorithm};

const FAST_DIGEST_LEVEL: u32 = 23;

fn populated_cluster() -> TestEnv {
    let mut env = TestEnv::new();
    for n in 1..=6 {
        env.start(if n % 2 == 0 { "ann" } else { "bob" }, n);
    }
    env.run(revoke(Selector::SessionId(id(1))));
    env.revoke_user("ann", Some(2));
    env
}

fn load(
    rows: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
    last_applied: LogIndex,
) -> Result<State, LoadError> {
    let mut loader = Loader::parallel(curfew_platform::threads::join);
    for (key, value) in rows {
        loader.add_row(&key, &value)?;
    }
    loader.finish(last_applied)
}

#[test]
fn state_loads_from_rows_in_any_order() {
    let env = populated_cluster();
    let mut rows: Vec<_> = env.state.rows().collect();
    assert!(rows.is_sorted(), "rows come in key order");
    rows.reverse();
    let loaded = load(rows, env.index).expect("state should load");
    assert_eq!(loaded.digest(), env.state.digest());
    assert_eq!(loaded.last_applied(), env.index);
    assert_eq!(loaded.last_applied_at(), env.state.last_applied_at());
    assert_eq!(
        (
            loaded.active_session_count(),
            loaded.unfinalized_session_count()
        ),
        (
            env.state.active_session_count(),
            env.state.unfinalized_session_count()
        )
    );
    for n in 1..=6 {
        assert_eq!(
            loaded.session_status(&env.session(n), env.now),
            env.status(n)
        );
    }
}

#[test]
fn digest_algorithm_switches_when_format_level_is_raised() {
    let mut env = populated_cluster();
    env.run(Command::RaiseLevel(FAST_DIGEST_LEVEL - 1));
    let legacy_digest = Digest::default().with_rows(env.state.rows());
    assert_eq!(env.state.digest_algorithm(), DigestAlgorithm::Sha256);
    assert_eq!(env.state.digest(), legacy_digest.to_bytes());

    // One node restarts just before the digest algorithm changes, and another just after.
    let mut before = load(env.state.rows(), env.index).expect("a valid state");
    let raise = env.request(Command::RaiseLevel(FAST_DIGEST_LEVEL));
    env.apply_request(raise.clone());
    before.apply(env.index, env.now, raise);
    let rows: Vec<_> = env.state.rows().collect();
    let after = load(rows.into_iter().rev(), env.index).expect("a valid state");
    for state in [&before, &after] {
        assert_eq!(state.digest_algorithm(), DigestAlgorithm::Xxh3);
        assert_eq!(state.digest(), env.state.digest());
    }
}

#[test]
fn parallel_load_builds_the_same_state_and_checks_every_row() {
    let mut env = TestEnv::at_newest_level();
    let sessions = crate::parallel::ROWS_MIN as u64;
    for i in 0..sessions {
        let mut start = start(&format!("user-{}", i % 1_500), 0);
        start.session_id.0[..8].copy_from_slice(&i.to_be_bytes());
        start.token.0[..8].copy_from_slice(&i.to_be_bytes());
        env.run(Command::Start(start));
    }
    assert_eq!(env.state.active_session_count(), sessions);
    env.revoke_user("user-7", None);
    let loaded = load(env.state.rows(), env.index).expect("a valid state");
    assert_eq!(loaded.digest(), env.state.digest());
    assert!(loaded.indexes == env.state.indexes);

    let rows: Vec<_> = env.state.rows().collect();
    let positions = (0..rows.len()).filter(|i| rows[*i].0[0] == 5);
    for i in positions.step_by(399) {
        let mut rows = rows.clone();
        let mut session: Session = codec::decode(&rows[i].1).expect("a session");
        session.expires_at.0 ^= 1;
        rows[i].1 = codec::encode(&session);
        let corrupted = load(rows.clone(), env.index).expect("the row is still a session");
        assert_ne!(corrupted.digest(), env.state.digest());

        rows[i].1.pop();
        let truncated = load(rows, env.index);
        assert!(matches!(truncated, Err(LoadError::Decode { tag: 5, .. })));
    }
}

#[test]
fn loaded_state_shares_unchanged_rows_with_previous_state() {
    let env = populated_cluster();
    let mut loader = Loader::new().with_previous(env.state.freeze());
    for (key, value) in env.state.rows() {
        loader.add_row(&key, &value).expect("a valid row");
    }
    let loaded = loader.finish(env.index).expect("state should load");
    let row = env.state.tables.sessions.row(env.session(3).rev);
    assert!(
        loaded
            .tables
            .sessions
            .is_current(&row.expect("row should exist"))
    );
}

#[test]
fn frozen_state_is_unaffected_by_later_writes() {
    let mut env = populated_cluster();
    let frozen = env.state.freeze();
    let before = env.state.digest();
    env.start("ann", 9);
    assert_eq!(frozen.tables.compute_digest().to_bytes(), before);
    assert_ne!(before, env.state.digest());
}

#[test]
fn invalid_rows_are_rejected_with_specific_errors() {
    let env = populated_cluster();
    let rows: Vec<_> = env.state.rows().collect();
    let load_with_row =
        |row: (Vec<u8>, Vec<u8>)| load(rows.iter().cloned().chain([row]), env.index).map(|_| ());
    let session = rows
        .iter()
        .find(|(key, _)| key[0] == 5)
        .expect("there are sessions")
        .clone();

    assert!(matches!(
        load_with_row((vec![], vec![])),
        Err(LoadError::EmptyKey)
    ));
    assert!(matches!(
        load_with_row((vec![200], vec![1])),
        Err(LoadError::UnknownTag(200))
    ));
    assert!(matches!(
        load_with_row((vec![5, 0, 0, 0, 0, 0, 0, 0, 1], vec![1, 2])),
        Err(LoadError::Decode { tag: 5, .. })
    ));
    for key in [vec![5, 0], vec![5, 0, 0, 0, 0, 0, 0, 0, 1]] {
        assert!(matches!(
            load_with_row((key, session.1.clone())),
            Err(LoadError::WrongKey(5))
        ));
    }
    assert!(matches!(
        load_with_row(session),
        Err(LoadError::DuplicateKey(5))
    ));
    assert!(matches!(
        load(rows.iter().cloned(), 2).map(|_| ()),
        Err(LoadError::Inconsistent(_))
    ));
    let without_sessions = rows.iter().filter(|(key, _)| key[0] != 5).cloned();
    assert!(matches!(
        load(without_sessions, env.index).map(|_| ()),
        Err(LoadError::Inconsistent("a cutoff covers no session"))
    ));
}

#[test]
#[should_panic(expected = "comes after entry")]
fn entry_cannot_be_applied_twice() {
    let mut env = TestEnv::new();
    env.index -= 1;
    env.start("ann", 1);
}

#[test]
fn entries_without_command_only_advance_index() {
    let mut state = State::default();
    state.skip(0);
    state.skip(1);
    assert_eq!((state.last_applied(), state.rows().count()), (1, 0));
}
