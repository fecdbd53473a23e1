//! Property tests for the state machine. Replaying a log always produces the same state, regardless
//! of restarts, snapshots, and clock skew, and an ended session never becomes active again.

mod api_keys;
mod commands;
mod invitations;
mod keyring;
pub(crate) mod log;
mod model;

use curfew_model::command::{Command, Event, Outcome, Selector, UserSelector};
use curfew_model::digest::Digest;
use curfew_model::domain::{
    EndCause, LogIndex, RevocationEntry, SecretHash, Session, SessionStatus, Timestamp,
};
use curfew_state::{Loader, State};
use log::{
    IDEMPOTENCY_KEY_COUNT, ReplayEntry, apply, idempotency_key, logs, modeled_logs, replay, user_id,
};
use model::Model;
use proptest::prelude::*;
use proptest::sample::Index;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const LOG_STEPS_MAX: usize = 120;

/// Runs 64 cases per property unless `PROPTEST_CASES` is set.
pub(crate) fn default_proptest_config() -> ProptestConfig {
    let is_overridden = std::env::var_os("PROPTEST_CASES").is_some();
    let default = ProptestConfig::default();
    ProptestConfig {
        cases: if is_overridden { default.cases } else { 64 },
        ..default
    }
}

/// The modeled logs have fewer kinds of commands, so their commands interact more often.
fn mixed_logs() -> impl Strategy<Value = Vec<ReplayEntry>> {
    prop_oneof![modeled_logs(LOG_STEPS_MAX), logs(LOG_STEPS_MAX)]
}

fn rows(state: &State) -> BTreeMap<Vec<u8>, Vec<u8>> {
    state.rows().collect()
}

/// Rebuilds the state from its rows, as a restart or snapshot installation does.
fn reload(state: &State) -> State {
    let mut loader = Loader::new();
    for (key, value) in state.rows() {
        loader.add_row(&key, &value).expect("exported row loads");
    }
    loader
        .finish(state.last_applied())
        .expect("exported rows form a valid state")
}

fn assert_states_equal(left: &State, right: &State) {
    assert_eq!(left.digest(), right.digest());
    assert_eq!(rows(left), rows(right));
    assert_eq!(
        (left.last_applied(), left.last_applied_at()),
        (right.last_applied(), right.last_applied_at())
    );
    let counts = |state: &State| {
        (
            state.active_session_count(),
            state.tombstone_count(),
            state.unfinalized_session_count(),
            state.revocations_floor(),
            state.idempotent_write_count(),
        )
    };
    assert_eq!(counts(left), counts(right));
    assert_eq!(
        left.api_keys_after(None, usize::MAX),
        right.api_keys_after(None, usize::MAX)
    );
    assert!(left.stale_acceptances().eq(right.stale_acceptances()));
    for (hash, later_ms) in
        (0..9).flat_map(|hash| [0, 1_000, 30_000].map(|ms| (SecretHash([hash; 32]), ms)))
    {
        let now = left.last_applied_at().plus_ms(later_ms);
        assert_eq!(
            left.is_api_key_valid(&hash, now),
            right.is_api_key_valid(&hash, now)
        );
    }
    assert_eq!(
        left.overdue_sessions(Timestamp(u64::MAX), usize::MAX),
        right.overdue_sessions(Timestamp(u64::MAX), usize::MAX)
    );
}

proptest! {
    #![proptest_config(default_proptest_config())]

    #[test]
    fn replay_is_deterministic(log in mixed_logs()) {
        assert_states_equal(&replay(&log), &replay(&log));
    }

    #[test]
    fn restarts_and_snapshots_do_not_affect_state(log in mixed_logs(), restart_points in prop::collection::vec(any::<Index>(), 1..6)) {
        let restart_points: BTreeSet<usize> = restart_points.iter().map(|point| point.index(log.len())).collect();
        let mut uninterrupted = State::default();
        let mut restarted = State::default();
        for (i, entry) in log.iter().enumerate() {
            prop_assert_eq!(apply(&mut uninterrupted, entry), apply(&mut restarted, entry), "entry {} had a different result", i);
            if restart_points.contains(&i) {
                restarted = reload(&restarted);
            }
            prop_assert_eq!(uninterrupted.digest(), restarted.digest());
        }
        assert_states_equal(&uninterrupted, &restarted);
        uninterrupted.assert_consistent();
    }

    #[test]
    fn row_changes_reproduce_the_state(log in mixed_logs()) {
        let mut state = State::default();
        let mut stored = BTreeMap::new();
        for entry in &log {
            for row in apply(&mut state, entry).map(|applied| applied.rows).unwrap_or_default() {
                let old = match row.value {
                    Some(value) => stored.insert(row.key, value.to_vec()),
                    None => stored.remove(&row.key),
                };
                prop_assert_eq!(row.old_len, old.map(|old| old.len()));
            }
            prop_assert_eq!(&stored, &rows(&state));
            let empty = state.cluster().map(|facts| Digest::new(facts.cluster_id, facts.format_level));
            prop_assert_eq!(state.digest(), empty.unwrap_or_default().with_rows(&stored).to_bytes());
        }
    }

    #[test]
    fn ended_session_never_becomes_active_again(log in mixed_logs()) {
        let mut state = State::default();
        let mut checker = SessionEndChecker::default();
        for entry in &log {
            let before = (state.clock_recoveries(), state.last_applied_at());
            apply(&mut state, entry);
            prop_assert!((state.clock_recoveries(), state.last_applied_at()) >= before, "cluster time went back");
            checker.check(&state);
        }
    }

    #[test]
    fn feed_retains_every_revocation_until_it_expires(log in mixed_logs()) {
        let mut state = State::default();
        let mut reported: Vec<Arc<RevocationEntry>> = Vec::new();
        for entry in &log {
            let floor = state.revocations_floor();
            let recoveries = state.clock_recoveries();
            for event in apply(&mut state, entry).map(|applied| applied.events).unwrap_or_default() {
                if let Event::Revoked(revoked) = event {
                    prop_assert_eq!((revoked.index, revoked.at), (entry.index, state.last_applied_at()));
                    prop_assert!(!revoked.revocations.is_empty());
                    reported.push(revoked);
                }
            }
            prop_assert!(state.revocations_floor() >= floor);
            for pruned in reported.extract_if(.., |revocation| revocation.index <= state.revocations_floor()) {
                // A clock recovery withdraws every signing key and restarts the feed.
                prop_assert!(pruned.until < state.last_applied_at() || state.clock_recoveries() > recoveries, "a revocation was pruned early");
            }
            let after = if state.clock_recoveries() > 0 { state.revocations_floor() } else { 0 };
            prop_assert_eq!(&state.revocations_after(after, LogIndex::MAX, usize::MAX), &reported);
        }
    }

    #[test]
    fn state_matches_reference_model(log in modeled_logs(LOG_STEPS_MAX)) {
        let mut state = State::default();
        let mut model = Model::default();
        for entry in &log {
            let outcome = apply(&mut state, entry).map(|applied| applied.outcome);
            let expected = entry.request.as_ref().and_then(|request| model.apply(entry.index, entry.at, request));
            if expected.is_some() {
                prop_assert_eq!(&outcome, &expected, "entry {:?}", entry);
            }
            assert_matches_model(&state, &model);
        }
        state.assert_consistent();
    }
}

/// Asserts that every query returns the same result from the state and the model.
fn assert_matches_model(state: &State, model: &Model) {
    let now = model.now;
    assert_eq!(state.last_applied_at(), now);
    let api_keys: Vec<_> = state
        .api_keys_after(None, usize::MAX)
        .iter()
        .map(|key| (**key).clone())
        .collect();
    assert_eq!(api_keys, model.api_keys.keys);
    assert!(
        state
            .invitations()
            .map(|invitation| &**invitation)
            .eq(&model.invitations.0)
    );
    model.keys.assert_matches(state.keyring());
    let stale_acceptances: BTreeMap<String, u64> = state
        .stale_acceptances()
        .map(|acceptance| (acceptance.key_name.clone(), acceptance.accept_seconds))
        .collect();
    assert_eq!(stale_acceptances, model.stale_acceptances);
    assert!(stale_acceptances.iter().all(|(name, seconds)| {
        state
            .stale_acceptance(name)
            .is_some_and(|acceptance| acceptance.accept_seconds == *seconds)
    }));
    assert_eq!(
        state.active_session_count() + state.tombstone_count() + state.unfinalized_session_count(),
        model.sessions.len() as u64
    );
    assert_eq!(
        state.unfinalized_session_count(),
        model.unfinalized_count() as u64
    );
    for key in (0..IDEMPOTENCY_KEY_COUNT)
        .map(|scope| idempotency_key(scope, 0, 0))
        .filter(|_| state.cluster().is_some())
    {
        assert_eq!(
            state.check_idempotency(&key, now).is_some(),
            model.original_write_index(&key).is_some()
        );
    }
    for (rev, expected) in &model.sessions {
        let session = state.session_by_rev(*rev).expect("modeled session exists");
        assert_eq!(*session, expected.record);
        assert_eq!(state.session(&session.id).as_ref(), Some(&session));
        assert_eq!(
            state.session_by_token(&session.token).as_ref(),
            Some(&session)
        );
        for later_ms in [0, 1_000, 100_000, 10_000_000] {
            assert_eq!(
                state.session_status(&session, now.plus_ms(later_ms)),
                expected.status(now.plus_ms(later_ms))
            );
        }
        let selector = Selector::SessionId(session.id);
        assert_eq!(
            state.count_revocable(&selector, now),
            model.revocable_sessions(&selector).len() as u64
        );
        let selector = Selector::User(UserSelector {
            user_id: user_id(0),
            except_session_id: Some(session.id),
        });
        assert_eq!(
            state.count_revocable(&selector, now),
            model.revocable_sessions(&selector).len() as u64
        );
    }
    for ago_ms in [0, 1_000, 20_000] {
        let selector = Selector::IssuedBefore(Timestamp(now.0.saturating_sub(ago_ms)));
        assert_eq!(
            state.count_revocable(&selector, now),
            model.revocable_sessions(&selector).len() as u64
        );
    }
    let revs = |sessions: Vec<Arc<Session>>| {
        sessions
            .iter()
            .map(|session| session.rev)
            .collect::<Vec<_>>()
    };
    for user in (0..3).map(user_id) {
        let all: Vec<_> = model
            .sessions
            .values()
            .filter(|session| session.record.user_id.as_ref() == Some(&user))
            .map(|session| session.record.rev)
            .collect();
        let active = model.active_user_sessions(&user);
        assert_eq!(
            revs(state.list_user_sessions(&user, false, now, None, 1_000)),
            all
        );
        assert_eq!(
            revs(state.list_user_sessions(&user, true, now, None, 1_000)),
            active
        );
        let mut newest = revs(state.newest_user_sessions(&user, now, 2));
        newest.reverse();
        assert_eq!(newest, active[active.len().saturating_sub(2)..]);
        for after in &all {
            let rest: Vec<_> = active
                .iter()
                .copied()
                .filter(|rev| rev > after)
                .take(2)
                .collect();
            assert_eq!(
                revs(state.list_user_sessions(&user, true, now, Some(*after), 2)),
                rest
            );
        }
        if let Some(first) = all.first() {
            assert_eq!(
                revs(state.list_user_sessions(&user, false, now, Some(*first), 2)),
                all[1..all.len().min(3)]
            );
        }
    }
}

/// Checks that an ended session stays ended, with the same time and cause.
#[derive(Default)]
struct SessionEndChecker {
    active: BTreeSet<LogIndex>,
    ended: BTreeMap<LogIndex, SessionStatus>,
    /// The number of clock recoveries, and the index of the last compromise recovery.
    recoveries: (u16, Option<LogIndex>),
}

impl SessionEndChecker {
    fn check(&mut self, state: &State) {
        let now = state.last_applied_at();
        let recoveries = (
            state.clock_recoveries(),
            state
                .last_compromise_recovery()
                .map(|recovery| recovery.index),
        );
        let is_recovery = std::mem::replace(&mut self.recoveries, recoveries) != recoveries;
        for rev in 1..=state.last_applied() {
            let session = state.session_by_rev(rev);
            // An anonymous session may be evicted, and reindexing can make a session anonymous.
            if session
                .as_ref()
                .is_some_and(|session| session.user_id.is_none())
            {
                self.active.remove(&rev);
            }
            let session = session.filter(|session| session.user_id.is_some());
            let status = session.map(|session| state.session_status(&session, now));
            match (status, self.ended.get(&rev)) {
                (Some(SessionStatus::Active), Some(end)) => {
                    panic!("session {rev} is active after {end:?}")
                }
                (Some(SessionStatus::Active), None) => {
                    self.active.insert(rev);
                }
                // A recovery can override a revocation that has not been finalized yet.
                (Some(ended), Some(_)) if is_recovery => {
                    self.ended.insert(rev, ended);
                }
                (Some(ended), Some(before)) => assert_eq!(
                    describe_end(&ended),
                    describe_end(before),
                    "session {rev} changed its end time or cause"
                ),
                (Some(ended), None) => {
                    self.active.remove(&rev);
                    self.ended.insert(rev, ended);
                }
                (None, _) => assert!(
                    !self.active.contains(&rev),
                    "active session {rev} was deleted"
                ),
            }
        }
    }
}

/// Formats when and why a session ended. An expiry formats the same before and after it is written
/// to the record.
fn describe_end(status: &SessionStatus) -> String {
    match status {
        SessionStatus::Expired(deadline) => {
            format!("expired {:?} idle {}", deadline.at, deadline.idle)
        }
        SessionStatus::Ended(end) => match &end.cause {
            EndCause::Expired(expired) => format!("expired {:?} idle {}", end.at, expired.idle),
            cause => format!("{cause:?} {:?} {}", end.at, end.index),
        },
        SessionStatus::Active => "active".to_owned(),
    }
}

/// The properties above prove little if the generator misses some kinds of rows or commands.
#[test]
fn modeled_logs_cover_expected_rows_and_commands() {
    use proptest::strategy::ValueTree;
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let mut tags = BTreeSet::new();
    let mut commands = BTreeSet::new();
    let mut ended_impersonations = BTreeSet::new();
    for iteration in 0..1_000 {
        // Impersonation is rare, because in most logs time jumps past the impersonator's expiry.
        if iteration >= 40 && ended_impersonations.len() >= 5 {
            break;
        }
        let log: Vec<ReplayEntry> = modeled_logs(LOG_STEPS_MAX)
            .new_tree(&mut runner)
            .expect("log generation succeeds")
            .current();
        commands.extend(
            log.iter()
                .filter_map(|entry| entry.request.as_ref())
                .map(|request| Command::tag(&request.command)),
        );
        let mut state = State::default();
        for entry in &log {
            // `row_changes_reproduce_the_state` verifies that every row appears among these
            // changes.
            let changed = apply(&mut state, entry)
                .into_iter()
                .flat_map(|applied| applied.rows);
            tags.extend(
                changed
                    .filter(|row| row.value.is_some())
                    .map(|row| row.key[0]),
            );
            // The record may be deleted before the log ends.
            let sessions = (1..=state.last_applied()).filter_map(|rev| state.session_by_rev(rev));
            let ended = sessions.filter(|session| ended_with_impersonator(session));
            ended_impersonations.extend(ended.map(|session| (iteration, session.rev)));
        }
    }
    assert!(
        ended_impersonations.len() >= 5,
        "only {} sessions ended with the impersonator's session",
        ended_impersonations.len()
    );
    assert_eq!(
        commands.into_iter().collect::<Vec<_>>(),
        (1..=20).chain(23..=26).chain([35]).collect::<Vec<_>>()
    );
    assert_eq!(
        tags.into_iter().collect::<Vec<_>>(),
        (1..=15).chain([38, 42, 44]).collect::<Vec<_>>()
    );
}

#[test]
fn every_command_is_generated_and_takes_effect() {
    use proptest::strategy::ValueTree;
    /// Rows that any entry can change: outcomes, cluster time, the revocation floor, idempotency
    /// keys, and write sequence IDs.
    const BOOKKEEPING_TAGS: [u8; 6] = [8, TIME_TAG, 11, IDEMPOTENCY_TAG, 35, 42];
    const TIME_TAG: u8 = 10;
    const IDEMPOTENCY_TAG: u8 = 13;
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let mut counts: BTreeMap<_, _> = commands::NAMES.iter().map(|name| (*name, (0, 0))).collect();
    let mut missing_tags: BTreeSet<u8> = (1..=39).collect();
    let logs = logs(LOG_STEPS_MAX);
    let is_rare = |(generated, effective): (u32, u32)| effective < 3 || effective * 10 < generated;
    for _ in 0..500 {
        if missing_tags.is_empty() && !counts.values().copied().any(is_rare) {
            break;
        }
        let mut state = State::default();
        let mut stored = BTreeMap::new();
        for entry in logs.new_tree(&mut runner).expect("a log").current() {
            let (Some(applied), Some(request)) = (apply(&mut state, &entry), &entry.request) else {
                continue;
            };
            let mut has_effect = match request.command {
                // This command changes no rows. It only tells each node about a key.
                Command::NoteClosedKey(_) => !applied.events.is_empty(),
                // Only a restore suspends a key, and a log contains none.
                Command::ResumeApiKey(_) => applied.outcome == Outcome::Done,
                _ => false,
            };
            for row in applied.rows {
                let tag = row.key[0];
                let value = row.value.map(|value| value.to_vec());
                let is_effect = match request.command {
                    Command::Note(_) => tag == IDEMPOTENCY_TAG && value.is_some(),
                    Command::ConfirmArchive => tag == TIME_TAG,
                    _ => !BOOKKEEPING_TAGS.contains(&tag),
                };
                let old = stored.insert(row.key, value.clone()).flatten();
                has_effect |= is_effect && old != value;
                missing_tags.remove(&tag);
            }
            let (generated, effective) =
                counts.entry(commands::name(&request.command)).or_default();
            *generated += 1;
            *effective += u32::from(has_effect);
        }
    }
    counts.retain(|_, count| is_rare(*count));
    assert!(
        counts.is_empty(),
        "rarely effective (generated, effective): {counts:?}"
    );
    assert!(missing_tags.is_empty(), "no rows: {missing_tags:?}");
}

/// Returns whether the session was revoked because its impersonator's session ended.
fn ended_with_impersonator(session: &Session) -> bool {
    let (Some(actor), Some(end)) = (&session.actor, &session.ended) else {
        return false;
    };
    matches!(&end.cause, EndCause::Revoked(revocation) if revocation.by == actor.session_id.to_string())
}
