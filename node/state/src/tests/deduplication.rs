//! Deduplication of retried commands.

use super::*;
use curfew_model::command::{COMMAND_ID_TTL_MS, Extend, ResetRoot, RetireNode};
use curfew_model::domain::StoreUuid;

#[test]
fn retried_revocation_returns_original_count() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    let request = env.request(revoke_user("ann", None));
    let first = env.apply_request(request.clone());
    assert_eq!((first.index, first.outcome), (env.index, Outcome::Count(1)));
    env.start("ann", 2);
    env.advance(COMMAND_ID_TTL_MS);
    let retry = env.apply_request(request);
    assert_eq!(
        (retry.index, retry.outcome, retry.events),
        (first.index, Outcome::Count(1), Vec::new()),
        "a retry returns the index that was published to the feed"
    );
    assert!(env.is_active(2));
}

#[test]
fn retried_no_op_revocation_does_not_revoke_new_session() {
    let mut env = TestEnv::new();
    let request = env.request(revoke_user("ann", None));
    assert_eq!(
        env.apply_request(request.clone()).outcome,
        Outcome::Count(0)
    );
    env.start("ann", 1);
    assert_eq!(env.apply_request(request).outcome, Outcome::Count(0));
    assert!(env.is_active(1));
}

#[test]
fn retried_start_returns_original_index_and_session() {
    let mut env = TestEnv::new();
    let request = env.request(Command::Start(start("ann", 1)));
    let first = env.apply_request(request.clone());
    env.start("ann", 2);
    let retry = env.apply_request(request);
    assert_eq!((retry.index, retry.outcome), (first.index, first.outcome));
}

#[test]
fn retried_patch_returns_current_record() {
    let mut env = TestEnv::new();
    let old = env.start("ann", 1);
    let request = env.request(Command::Patch(Patch {
        claims: Some("{\"a\":1}".to_owned()),
        ..patch(&old)
    }));
    env.apply_request(request.clone());
    env.run(Command::Extend(Extend {
        session_id: id(1),
        ttl_ms: DAY,
    }));
    let current = env.session(1);
    assert_eq!(
        env.apply_request(request).outcome,
        Outcome::Session(current.clone())
    );
    assert_eq!(env.session(1), current);
}

#[test]
fn command_with_expired_id_is_rejected() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    let request = env.request(revoke_user("ann", None));
    env.advance(COMMAND_ID_TTL_MS + 1);
    let result = env.apply_request(request);
    assert_eq!(expect_rejection(result.outcome), Rejection::CommandTooOld);
    assert!(env.is_active(1));
}

#[test]
fn outcomes_are_deleted_when_they_expire() {
    let mut env = TestEnv::new();
    for n in 0..10 {
        env.run(Command::RetireNode(RetireNode {
            node_id: n,
            store_uuid: StoreUuid([1; 16]),
        }));
    }
    let first = env
        .state
        .tables
        .outcomes
        .first()
        .cloned()
        .expect("outcomes should be stored");
    env.advance(COMMAND_ID_TTL_MS);
    env.delete_expired();
    assert_eq!(
        env.state.tables.outcomes.len(),
        10,
        "the retry deadline is inclusive"
    );
    env.advance(1);
    env.start("ann", 1);
    assert_eq!(
        env.state.tables.outcomes.len(),
        6,
        "every entry prunes a few outcomes"
    );
    assert!(!env.state.indexes.by_command.contains_key(&first.id));
    assert_eq!(
        env.delete_expired(),
        Outcome::Count(2),
        "incremental pruning removed the other four"
    );
    assert_eq!(env.state.tables.outcomes.len(), 0);
}

#[test]
fn future_dated_command_id_is_retained_longer() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    let request = Request {
        created_at: env.now.plus_ms(MINUTE),
        ..env.request(revoke_user("ann", None))
    };
    assert_eq!(
        env.apply_request(request.clone()).outcome,
        Outcome::Count(1)
    );
    env.start("ann", 2);
    env.advance(MINUTE + COMMAND_ID_TTL_MS);
    env.delete_expired();
    assert_eq!(env.apply_request(request).outcome, Outcome::Count(1));
    assert!(env.is_active(2));
}

#[test]
fn retiring_node_twice_keeps_original_store_uuid() {
    let mut env = TestEnv::new();
    let retire = |byte| {
        Command::RetireNode(RetireNode {
            node_id: 2,
            store_uuid: StoreUuid([byte; 16]),
        })
    };
    assert_eq!(env.run(retire(1)), Outcome::Done);
    assert_eq!(env.run(retire(2)), Outcome::Done);
    assert_eq!(env.state.retired_store_uuid(2), Some(StoreUuid([1; 16])));
    assert_eq!(env.state.retired_store_uuid(3), None);
}

#[test]
fn retried_root_key_reset_does_not_undo_later_reset() {
    let mut env = TestEnv::new();
    let first = env.request(Command::ResetRoot(ResetRoot {
        root_key: SecretHash([1; 32]),
    }));
    env.apply_request(first.clone());
    env.run(Command::ResetRoot(ResetRoot {
        root_key: SecretHash([2; 32]),
    }));
    assert_eq!(env.apply_request(first).outcome, Outcome::Done);
    assert_eq!(env.state.root_key(), Some(&SecretHash([2; 32])));
}
