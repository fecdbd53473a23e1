//! Sequence IDs ensure that all attempts of a write have a single outcome.

use super::stored::transactions::end;
use super::*;
use crate::proposers::{GAPS_MAX, PROPOSERS_MAX};
use curfew_model::command::{RenewStoredSession, WriteSequenceId};
use curfew_model::domain::{LimitMode, SessionLimit};
use proptest::prelude::*;
use std::collections::BTreeSet;

const CLOSED: Outcome = Outcome::Refused(Refusal::SequenceIdClosed(()));

impl World {
    /// Applies one attempt of a write while all earlier writes are still pending.
    fn attempt(&mut self, number: u64, command: Command) -> Applied {
        self.attempt_with(
            WriteSequenceId {
                proposer: 7,
                number,
                oldest_open: 0,
            },
            command,
        )
    }

    fn attempt_with(&mut self, sequence_id: WriteSequenceId, command: Command) -> Applied {
        self.apply_request(Request {
            sequence_id: Some(sequence_id),
            ..self.request(command)
        })
    }

    fn is_decided(&mut self, proposer: u64, number: u64, oldest_open: u64) -> bool {
        self.attempt_with(
            WriteSequenceId {
                proposer,
                number,
                oldest_open,
            },
            Command::Note(1),
        )
        .outcome
            != CLOSED
    }

    fn assert_late_attempt_does_nothing(&mut self, number: u64, command: Command) {
        self.reload();
        let late = self.attempt(number, command.clone());
        assert_eq!(
            (late.outcome, late.rows, late.events),
            (CLOSED, vec![], vec![])
        );
        assert!(
            !self.apply(command).rows.is_empty(),
            "without a ticket, it changes the state"
        );
    }
}

#[test]
fn g7_refused_start_never_happens() {
    let mut world = World::with(|policy| {
        policy.sessions_per_user = Some(SessionLimit {
            max: 1,
            mode: LimitMode::Refuse(()),
        });
    });
    world.run(Command::RaiseLevel(curfew_model::codec::NEWEST_LEVEL));
    world.run(world.write_of(1, "ada").into());
    let refused = Command::Start(start("ada", 2));
    assert!(matches!(
        world.attempt(0, refused.clone()).outcome,
        Outcome::Refused(_)
    ));
    world.run(end(1).into());
    world.assert_late_attempt_does_nothing(0, refused);
}

#[test]
fn g7_ending_of_nothing_ends_nothing_later() {
    let revoke = Revoke {
        selector: Selector::Token(token(1)),
        reason: None,
        by: "shop".to_owned(),
    };
    for ending in [end(1).into(), Command::Revoke(revoke)] {
        let mut world = World::newest();
        assert_eq!(world.attempt(0, ending.clone()).outcome, Outcome::Count(0));
        world.run(world.write_of(1, "ada").into());
        world.assert_late_attempt_does_nothing(0, ending);
    }
}

#[test]
fn g7_late_renewal_undoes_no_newer_one() {
    let mut world = World::newest();
    world.run(world.write_of(1, "ada").into());
    let rev = world.index;
    let renew = |ms| {
        Command::RenewStoredSession(RenewStoredSession {
            rev,
            ttl_ms: Some(ms),
        })
    };
    world.attempt(0, renew(DAY));
    world.attempt(1, renew(MINUTE));
    world.assert_late_attempt_does_nothing(0, renew(DAY));
}

#[test]
fn saves_add_no_rows() {
    let mut world = World::newest();
    let mut save = |number| {
        let saved = world.attempt(number, world.write_of(1, "ada").into());
        assert_eq!(saved.outcome, Outcome::Count(number + 1));
        world.state.rows().count()
    };
    let rows = save(0);
    assert!((1..100).all(|number| save(number) == rows));
}

#[test]
fn g7_later_write_closes_an_abandoned_one() {
    let mut world = World::newest();
    assert!(world.is_decided(7, 2, 1));
    assert!(!world.is_decided(7, 0, 0) && world.is_decided(7, 1, 0) && world.is_decided(8, 0, 0));
}

#[test]
fn too_many_gaps_close_the_oldest() {
    let mut world = World::newest();
    assert!((0..=GAPS_MAX as u64).all(|gap| world.is_decided(7, 2 * gap + 1, 0)));
    assert!(!world.is_decided(7, 0, 0) && world.is_decided(7, 2, 0));
}

#[test]
fn longest_silent_proposer_is_forgotten() {
    let (mut world, max) = (World::newest(), PROPOSERS_MAX as u64);
    assert!((0..max).all(|proposer| world.is_decided(proposer, 0, 0)));
    assert!(world.is_decided(0, 1, 0) && world.is_decided(max, 0, 0));
    let proposers = &world.state.tables.proposers;
    assert!(proposers.len() == PROPOSERS_MAX && proposers.get(1).is_none());
}

proptest! {
    #[test]
    fn g7_each_open_ticket_is_decided_once(attempts in prop::collection::vec((0..60_u64, 0..90_u64), 0..100)) {
        let (mut world, mut closed) = (World::newest(), BTreeSet::new());
        for (number, waiting) in attempts {
            let (oldest_open, is_open) = (number.saturating_sub(waiting), closed.insert(number));
            prop_assert_eq!(world.is_decided(7, number, oldest_open), is_open);
            closed.extend((0..oldest_open).filter(|_| is_open));
        }
    }
}
