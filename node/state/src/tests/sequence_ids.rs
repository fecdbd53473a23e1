//! Sequence IDs ensure that all attempts of a write have a single outcome.

use super::stored::transactions::end_session;
use super::*;
use crate::proposers::{GAPS_MAX, PROPOSERS_MAX, ProposerWindow};
use crate::table::Record as _;
use curfew_model::command::{RenewStoredSession, WriteSequenceId};
use curfew_model::domain::{LimitMode, SessionLimit};
use proptest::prelude::*;
use std::collections::BTreeSet;

const CLOSED: Outcome = Outcome::Rejected(Rejection::SequenceIdClosed);

impl TestEnv {
    /// Applies one attempt of a write while all earlier writes are still pending.
    fn attempt(&mut self, number: u64, command: Command) -> ApplyResult {
        self.attempt_with_id(
            WriteSequenceId {
                proposer: 7,
                number,
                oldest_pending: 0,
            },
            command,
        )
    }

    fn attempt_with_id(&mut self, sequence_id: WriteSequenceId, command: Command) -> ApplyResult {
        self.apply_request(Request {
            sequence_id: Some(sequence_id),
            ..self.request(command)
        })
    }

    fn try_write(&mut self, proposer: u64, number: u64, oldest_pending: u64) -> bool {
        self.attempt_with_id(
            WriteSequenceId {
                proposer,
                number,
                oldest_pending,
            },
            Command::Note(1),
        )
        .outcome
            != CLOSED
    }

    fn assert_late_attempt_is_ignored(&mut self, number: u64, command: Command) {
        self.reload();
        let result = self.attempt(number, command.clone());
        assert_eq!(
            (result.outcome, result.rows, result.events),
            (CLOSED, vec![], vec![])
        );
        assert!(
            !self.apply(command).rows.is_empty(),
            "without a sequence ID, the command changes the state"
        );
    }
}

#[test]
fn batch_keeps_the_last_change_to_each_proposer_row() {
    let mut env = TestEnv::new();
    assert!(env.try_write(1, 0, 0));
    let mut rows = Vec::new();
    // Skipped numbers change the length of the row.
    for (proposer, number) in [(1, 2), (2, 0), (1, 4), (2, 3), (1, 1)] {
        let sequence_id = WriteSequenceId {
            proposer,
            number,
            oldest_pending: 0,
        };
        rows.extend(env.attempt_with_id(sequence_id, Command::Note(number)).rows);
    }
    let is_proposer_row = |row: &crate::Row| row.key[0] == ProposerWindow::TAG;
    let (changes, mut expected): (Vec<_>, Vec<_>) = rows.iter().cloned().partition(is_proposer_row);
    assert_eq!(changes.len(), 5);
    expected.extend([(0, 4), (1, 3)].map(|(first, last)| crate::Row {
        value: changes[last].value.clone(),
        ..changes[first].clone()
    }));
    crate::coalesce_proposer_rows(&mut rows);
    assert_eq!(rows, expected);
}

#[test]
fn rejected_start_is_not_applied_by_late_attempt() {
    let mut env = TestEnv::with_policy(|policy| {
        policy.sessions_per_user = Some(SessionLimit {
            max: 1,
            mode: LimitMode::Reject,
        });
    });
    env.run(Command::RaiseLevel(curfew_model::codec::NEWEST_LEVEL));
    env.run(env.build_write(1, "ada").into());
    let command = Command::Start(start("ada", 2));
    assert!(matches!(
        env.attempt(0, command.clone()).outcome,
        Outcome::Rejected(_)
    ));
    env.run(end_session(1).into());
    env.assert_late_attempt_is_ignored(0, command);
}

#[test]
fn late_attempt_of_no_op_revocation_does_not_revoke_new_session() {
    let revoke = Revoke {
        selector: Selector::Token(token(1)),
        reason: None,
        revoked_by: "shop".to_owned(),
        request_id: None,
    };
    for command in [end_session(1).into(), Command::Revoke(revoke)] {
        let mut env = TestEnv::at_newest_level();
        assert_eq!(env.attempt(0, command.clone()).outcome, Outcome::Count(0));
        env.run(env.build_write(1, "ada").into());
        env.assert_late_attempt_is_ignored(0, command);
    }
}

#[test]
fn late_renewal_does_not_override_newer_renewal() {
    let mut env = TestEnv::at_newest_level();
    env.run(env.build_write(1, "ada").into());
    let rev = env.index;
    let renew = |ms| {
        Command::RenewStoredSession(RenewStoredSession {
            rev,
            ttl_ms: Some(ms),
        })
    };
    env.attempt(0, renew(DAY));
    env.attempt(1, renew(MINUTE));
    env.assert_late_attempt_is_ignored(0, renew(DAY));
}

#[test]
fn repeated_saves_do_not_increase_row_count() {
    let mut env = TestEnv::at_newest_level();
    let mut save = |number| {
        let result = env.attempt(number, env.build_write(1, "ada").into());
        assert_eq!(result.outcome, Outcome::Count(number + 1));
        env.state.rows().count()
    };
    let rows = save(0);
    assert!((1..100).all(|number| save(number) == rows));
}

#[test]
fn later_write_closes_abandoned_sequence_id() {
    let mut env = TestEnv::at_newest_level();
    assert!(env.try_write(7, 2, 1));
    assert!(!env.try_write(7, 0, 0) && env.try_write(7, 1, 0) && env.try_write(8, 0, 0));
}

#[test]
fn oldest_gap_is_closed_when_limit_is_exceeded() {
    let mut env = TestEnv::at_newest_level();
    assert!((0..=GAPS_MAX as u64).all(|gap| env.try_write(7, 2 * gap + 1, 0)));
    assert!(!env.try_write(7, 0, 0) && env.try_write(7, 2, 0));
}

#[test]
fn least_recently_active_proposer_is_evicted() {
    let mut env = TestEnv::at_newest_level();
    let max = PROPOSERS_MAX as u64;
    assert!((0..max).all(|proposer| env.try_write(proposer, 0, 0)));
    assert!(env.try_write(0, 1, 0) && env.try_write(max, 0, 0));
    let proposers = &env.state.tables.proposers;
    assert!(proposers.len() == PROPOSERS_MAX && proposers.get(1).is_none());
}

proptest! {
    #[test]
    fn each_open_sequence_id_is_accepted_once(attempts in prop::collection::vec((0..60_u64, 0..90_u64), 0..100)) {
        let mut env = TestEnv::at_newest_level();
        let mut closed = BTreeSet::new();
        for (number, pending_count) in attempts {
            let oldest_pending = number.saturating_sub(pending_count);
            let is_open = closed.insert(number);
            prop_assert_eq!(env.try_write(7, number, oldest_pending), is_open);
            closed.extend((0..oldest_pending).filter(|_| is_open));
        }
    }
}
