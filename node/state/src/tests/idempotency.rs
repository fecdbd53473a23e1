//! Retried writes with the same `Idempotency-Key`.

use super::*;
use crate::limits::IDEMPOTENT_WRITES_MAX;
use crate::{IDEMPOTENCY_RETENTION_MIN_MS, IdempotencyMatch, Loader};
use curfew_model::command::{COMMAND_ID_TTL_MS, Extend, ReplayedWrite};
use curfew_model::domain::{Idempotency, SealedSecret};

fn sealed_secret(n: u8) -> SealedSecret {
    SealedSecret {
        secret_id: [1; 8],
        nonce: [n; 12],
        ciphertext: vec![n; 48],
    }
}

/// Builds an idempotency key for a write that returns secret `n`.
fn key_with_secret(scope: u8, body: u8, n: u8) -> Idempotency {
    Idempotency {
        application: String::new(),
        scope: [scope; 32],
        body: [body; 32],
        sealed: Some(sealed_secret(n)),
    }
}

fn idempotency_key(n: u64) -> Idempotency {
    let mut scope = [9; 32];
    scope[..8].copy_from_slice(&n.to_be_bytes());
    Idempotency {
        application: String::new(),
        scope,
        body: [0; 32],
        sealed: None,
    }
}

impl TestEnv {
    fn apply_idempotent(&mut self, key: Idempotency, command: Command) -> ApplyResult {
        let request = Request {
            idempotency: Some(key),
            ..self.request(command)
        };
        self.apply_request(request)
    }

    fn write_note(&mut self, n: u64) -> Outcome {
        self.apply_idempotent(idempotency_key(n), Command::Note(n))
            .outcome
    }
}

fn expect_replay(outcome: Outcome) -> ReplayedWrite {
    match outcome {
        Outcome::Replayed(replayed) => replayed,
        other => panic!("expected a replay, got {other:?}"),
    }
}

#[test]
fn retried_start_does_not_revive_revoked_session() {
    let mut env = TestEnv::new();
    let first = env.apply_idempotent(key_with_secret(1, 1, 1), Command::Start(start("ann", 1)));
    assert_eq!(first.outcome, Outcome::Session(env.session(1)));
    env.run(revoke(Selector::SessionId(id(1))));
    // The retry reaches another node, which generates a different ID and token.
    let retry = env.apply_idempotent(key_with_secret(1, 1, 2), Command::Start(start("ann", 2)));
    assert_eq!((retry.index, retry.events.len()), (first.index, 0));
    let replay = expect_replay(retry.outcome);
    assert_eq!(
        (replay.index, replay.session, replay.sealed),
        (first.index, Some(env.session(1)), Some(sealed_secret(1))),
        "the first secret, not the second"
    );
    assert!(!env.is_active(1) && env.state.session(&id(2)).is_none());
}

#[test]
fn same_key_with_different_body_is_rejected() {
    let mut env = TestEnv::new();
    env.apply_idempotent(key_with_secret(1, 1, 1), Command::Start(start("ann", 1)));
    let conflict = env.apply_idempotent(key_with_secret(1, 2, 2), Command::Start(start("bob", 2)));
    assert_eq!(
        (expect_rejection(conflict.outcome), conflict.index),
        (Rejection::BodyMismatch, env.index)
    );
    assert!(env.state.session(&id(2)).is_none());
    assert!(
        matches!(
            env.apply_idempotent(key_with_secret(2, 2, 2), Command::Start(start("bob", 2)))
                .outcome,
            Outcome::Session(_)
        ),
        "a different key is a separate write"
    );
}

#[test]
fn retried_proposal_returns_original_outcome() {
    let mut env = TestEnv::new();
    env.start("ann", 9);
    for command in [
        Command::Start(start("ann", 1)),
        revoke_user("ann", None),
        revoke(Selector::SessionId(id(7))),
        Command::Note(7),
    ] {
        let request = Request {
            idempotency: Some(idempotency_key(env.index)),
            ..env.request(command)
        };
        let first = env.apply_request(request.clone());
        env.advance(COMMAND_ID_TTL_MS);
        let retry = env.apply_request(request);
        assert_eq!((retry.index, retry.outcome), (first.index, first.outcome));
        assert_eq!(retry.events, Vec::new());
    }
}

#[test]
fn retried_request_returns_original_count() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    let first = env.apply_idempotent(idempotency_key(1), revoke_user("ann", None));
    assert_eq!(first.outcome, Outcome::Count(1));
    env.start("ann", 2);
    let retry = env.apply_idempotent(idempotency_key(1), revoke_user("ann", None));
    assert_eq!(retry.index, first.index);
    assert_eq!(
        expect_replay(retry.outcome),
        ReplayedWrite {
            index: first.index,
            session: None,
            count: Some(1),
            sealed: None
        }
    );
    assert!(env.is_active(2), "the newer session stays active");
}

#[test]
fn rejection_is_not_stored() {
    let mut env = TestEnv::new();
    let extend = || {
        Command::Extend(Extend {
            session_id: id(1),
            ttl_ms: HOUR,
        })
    };
    assert_eq!(
        expect_rejection(env.apply_idempotent(idempotency_key(1), extend()).outcome),
        Rejection::SessionNotFound
    );
    env.start("ann", 1);
    let first = env.apply_idempotent(idempotency_key(1), extend());
    assert!(matches!(first.outcome, Outcome::Session(_)));
    env.advance(MINUTE);
    let expires_at = env.session(1).expires_at;
    let retry = expect_replay(env.apply_idempotent(idempotency_key(1), extend()).outcome);
    assert_eq!(
        (retry.index, retry.session.map(|session| session.expires_at)),
        (first.index, Some(expires_at)),
        "the session must be extended only once"
    );
}

#[test]
fn write_is_reapplied_after_retention_period() {
    let mut env = TestEnv::new();
    assert_eq!(env.write_note(1), Outcome::Count(1));
    let first = env.index;
    env.advance(HOUR);
    assert_eq!(
        expect_replay(env.write_note(1)).index,
        first,
        "the retention deadline is inclusive"
    );
    assert_eq!(
        env.state
            .check_idempotency(&idempotency_key(1), env.now.plus_ms(1)),
        None
    );
    env.advance(1);
    assert_eq!(env.write_note(1), Outcome::Count(1));
    assert_eq!(expect_replay(env.write_note(1)).index, first + 2);
    assert_eq!(
        (
            env.state.idempotent_write_count(),
            env.state.indexes.by_scope.len()
        ),
        (1, 1)
    );
}

#[test]
fn writes_are_retained_for_at_least_ten_minutes() {
    let mut env = TestEnv::with_policy(|policy| policy.idempotency_retention_ms = 1);
    env.write_note(1);
    env.advance(IDEMPOTENCY_RETENTION_MIN_MS);
    expect_replay(env.write_note(1));
    env.advance(1);
    assert_eq!(env.write_note(1), Outcome::Count(1));
}

#[test]
fn expired_writes_are_pruned_incrementally() {
    let mut env = TestEnv::new();
    (0..10).for_each(|n| drop(env.write_note(n)));
    assert!(!env.state.has_expired_records(env.now.plus_ms(HOUR)));
    env.advance(HOUR + 1);
    assert!(env.state.has_expired_records(env.now));
    env.start("ann", 1);
    assert_eq!(env.state.idempotent_write_count(), 6);
    assert_eq!(
        env.delete_expired(),
        Outcome::Count(2),
        "incremental pruning removed the other four"
    );
    assert_eq!(
        (
            env.state.idempotent_write_count(),
            env.state.indexes.by_scope.len()
        ),
        (0, 0)
    );
}

#[test]
fn full_table_evicts_oldest_writes_early() {
    let mut env = TestEnv::new();
    let max = IDEMPOTENT_WRITES_MAX as u64;
    (0..max).for_each(|n| drop(env.write_note(n)));
    assert_eq!(
        expect_rejection(env.write_note(max)),
        Rejection::TooManyIdempotentWrites
    );
    env.start("ann", 1);
    assert_eq!(
        expect_replay(env.write_note(0)).count,
        Some(0),
        "stored writes are still replayed"
    );
    env.advance(IDEMPOTENCY_RETENTION_MIN_MS);
    assert_eq!(
        expect_rejection(env.write_note(max)),
        Rejection::TooManyIdempotentWrites,
        "the minimum retention has not yet elapsed"
    );
    env.advance(1);
    assert_eq!(env.write_note(max), Outcome::Count(max));
    assert_eq!(env.state.idempotent_write_count(), max);
    expect_replay(env.write_note(1));
    assert_eq!(
        env.write_note(0),
        Outcome::Count(0),
        "the oldest write was evicted early, so it is applied again"
    );
}

#[test]
fn future_dated_write_is_treated_as_expired() {
    let mut env = TestEnv::new();
    env.write_note(1);
    let written_at = env.now;
    assert!(matches!(
        env.state.check_idempotency(&idempotency_key(1), written_at),
        Some(IdempotencyMatch::Replay(_))
    ));
    assert_eq!(
        env.state
            .check_idempotency(&idempotency_key(1), Timestamp(written_at.0 - 1)),
        None,
        "cluster time was set back"
    );
}

#[test]
fn retried_start_does_not_recreate_deleted_session() {
    let mut env = TestEnv::with_policy(|policy| policy.tombstone_retention_ms = 0);
    let first = env.apply_idempotent(key_with_secret(1, 1, 1), Command::Start(start("ann", 1)));
    env.run(revoke(Selector::SessionId(id(1))));
    env.advance(MINUTE + 1);
    env.delete_expired();
    let retry = expect_replay(
        env.apply_idempotent(key_with_secret(1, 1, 2), Command::Start(start("ann", 2)))
            .outcome,
    );
    assert_eq!((retry.index, retry.session), (first.index, None));
    assert!(env.state.session(&id(2)).is_none());
}

#[test]
fn load_restores_writes_and_rejects_duplicates() {
    let mut env = TestEnv::new();
    env.write_note(1);
    let load = |rows: Vec<(Vec<u8>, Vec<u8>)>, last_applied| {
        let mut loader = Loader::new();
        rows.iter()
            .for_each(|(key, value)| loader.add_row(key, value).expect("a row"));
        loader.finish(last_applied)
    };
    let loaded = load(env.state.rows().collect(), env.index).expect("a state");
    assert_eq!(
        loaded.check_idempotency(&idempotency_key(1), env.now),
        env.state.check_idempotency(&idempotency_key(1), env.now)
    );
    assert!(
        load(env.state.rows().collect(), env.index - 1).is_err(),
        "the row is newer than the state"
    );

    let row = env
        .state
        .tables
        .idempotent_writes
        .range(..)
        .next()
        .expect("row should exist");
    let duplicate = crate::rows::IdempotentWrite { index: 1, ..row };
    env.state
        .tables
        .idempotent_writes
        .put(&duplicate, &mut env.state.ledger);
    assert!(load(env.state.rows().collect(), env.index).is_err());
}
