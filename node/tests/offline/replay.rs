//! Property tests for the state machine. Replaying a log always produces the same state, regardless
//! of restarts, snapshots, and clock skew, and an ended session never becomes active again.

mod api_keys;
mod commands;
mod invitations;
mod keys;
pub(crate) mod log;
mod model;

use curfew_model::command::{Command, Event, Selector, UserSelector};
use curfew_model::digest::Digest;
use curfew_model::domain::{
    Cause, LogIndex, RevocationEntry, SecretHash, Session, SessionStatus, Timestamp,
};
use curfew_state::{Loader, State};
use log::{ReplayEntry, SCOPES, apply, logs, modeled_logs, name, replay, user_id};
use model::Model;
use proptest::prelude::*;
use proptest::sample::Index;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const LOG_MAX: usize = 120;

/// Runs 64 cases per property unless `PROPTEST_CASES` is set.
pub(crate) fn some_cases() -> ProptestConfig {
    let asked = std::env::var_os("PROPTEST_CASES").is_some();
    let default = ProptestConfig::default();
    ProptestConfig {
        cases: if asked { default.cases } else { 64 },
        ..default
    }
}

/// The modeled logs have fewer kinds of commands, so their commands interact more often.
fn mixed_logs() -> impl Strategy<Value = Vec<ReplayEntry>> {
    prop_oneof![modeled_logs(LOG_MAX), logs(LOG_MAX)]
}

fn rows(state: &State) -> BTreeMap<Vec<u8>, Vec<u8>> {
    state.rows().collect()
}

/// Rebuilds the state from its rows, as a restart or snapshot installation does.
fn reloaded(state: &State) -> State {
    let mut loader = Loader::new();
    for (key, value) in state.rows() {
        loader
            .row(&key, &value)
            .expect("a row that was given is taken");
    }
    loader
        .finish(state.last_applied())
        .expect("rows that were given are a state")
}

fn assert_same(one: &State, other: &State) {
    assert_eq!(one.digest(), other.digest());
    assert_eq!(rows(one), rows(other));
    assert_eq!(
        (one.last_applied(), one.last_at()),
        (other.last_applied(), other.last_at())
    );
    let counts = |it: &State| {
        (
            it.active_sessions(),
            it.tombstones(),
            it.endings_to_finalize(),
            it.revocations_floor(),
            it.keyed_writes(),
        )
    };
    assert_eq!(counts(one), counts(other));
    assert_eq!(
        one.api_keys_after(None, usize::MAX),
        other.api_keys_after(None, usize::MAX)
    );
    assert!(one.accepting().eq(other.accepting()));
    for (hash, later_ms) in
        (0..9).flat_map(|hash| [0, 1_000, 30_000].map(|ms| (SecretHash([hash; 32]), ms)))
    {
        let now = one.last_at().plus_ms(later_ms);
        assert_eq!(one.still_opens(&hash, now), other.still_opens(&hash, now));
    }
    assert_eq!(
        one.due(Timestamp(u64::MAX), usize::MAX),
        other.due(Timestamp(u64::MAX), usize::MAX)
    );
}

proptest! {
    #![proptest_config(some_cases())]

    #[test]
    fn same_log_gives_the_same_state(log in mixed_logs()) {
        assert_same(&replay(&log), &replay(&log));
    }

    #[test]
    fn restarts_and_snapshots_anywhere_change_nothing(log in mixed_logs(), cuts in prop::collection::vec(any::<Index>(), 1..6)) {
        let cuts: BTreeSet<usize> = cuts.iter().map(|cut| cut.index(log.len())).collect();
        let (mut steady, mut restarted) = (State::default(), State::default());
        for (at, entry) in log.iter().enumerate() {
            prop_assert_eq!(apply(&mut steady, entry), apply(&mut restarted, entry), "entry {} came to something else", at);
            if cuts.contains(&at) {
                restarted = reloaded(&restarted);
            }
            prop_assert_eq!(steady.digest(), restarted.digest());
        }
        assert_same(&steady, &restarted);
        steady.assert_consistent();
    }

    #[test]
    fn changed_rows_add_up_to_the_state(log in mixed_logs()) {
        let mut state = State::default();
        let mut stored = BTreeMap::new();
        for entry in &log {
            for row in apply(&mut state, entry).map(|it| it.rows).unwrap_or_default() {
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
        let mut graveyard = Graveyard::default();
        for entry in &log {
            let before = (state.recoveries(), state.last_at());
            apply(&mut state, entry);
            prop_assert!((state.recoveries(), state.last_at()) >= before, "cluster time went back");
            graveyard.visit(&state);
        }
    }

    #[test]
    fn feed_retains_every_revocation_until_it_expires(log in mixed_logs()) {
        let mut state = State::default();
        let mut reported: Vec<Arc<RevocationEntry>> = Vec::new();
        for entry in &log {
            let (floor, recoveries) = (state.revocations_floor(), state.recoveries());
            for event in apply(&mut state, entry).map(|it| it.events).unwrap_or_default() {
                if let Event::Revoked(revoked) = event {
                    prop_assert_eq!((revoked.index, revoked.at), (entry.index, state.last_at()));
                    prop_assert!(!revoked.revocations.is_empty());
                    reported.push(revoked);
                }
            }
            prop_assert!(state.revocations_floor() >= floor);
            for gone in reported.extract_if(.., |it| it.index <= state.revocations_floor()) {
                // A clock recovery withdraws every signing key and restarts the feed.
                prop_assert!(gone.until < state.last_at() || state.recoveries() > recoveries, "a revocation was forgotten early");
            }
            let after = if state.recoveries() > 0 { state.revocations_floor() } else { 0 };
            prop_assert_eq!(&state.revocations_after(after, LogIndex::MAX, usize::MAX), &reported);
        }
    }

    #[test]
    fn state_agrees_with_the_simple_model(log in modeled_logs(LOG_MAX)) {
        let (mut state, mut model) = (State::default(), Model::default());
        for entry in &log {
            let outcome = apply(&mut state, entry).map(|it| it.outcome);
            let expected = entry.request.as_ref().and_then(|request| model.apply(entry.index, entry.at, request));
            if expected.is_some() {
                prop_assert_eq!(&outcome, &expected, "entry {:?}", entry);
            }
            compare(&state, &model);
        }
        state.assert_consistent();
    }
}

/// Asserts that every query returns the same result from the state and the model.
fn compare(state: &State, model: &Model) {
    let now = model.now;
    assert_eq!(state.last_at(), now);
    let api_keys: Vec<_> = state
        .api_keys_after(None, usize::MAX)
        .iter()
        .map(|it| (**it).clone())
        .collect();
    assert_eq!(api_keys, model.api_keys.keys);
    assert!(state.invitations().map(|it| &**it).eq(&model.invitations.0));
    model.keys.compare(state.keyring());
    let accepting: BTreeMap<String, u64> = state
        .accepting()
        .map(|it| (it.key_name.clone(), it.accept_seconds))
        .collect();
    assert_eq!(accepting, model.accepting);
    assert!(accepting.iter().all(|(name, seconds)| {
        state
            .accepting_of(name)
            .is_some_and(|it| it.accept_seconds == *seconds)
    }));
    assert_eq!(
        state.active_sessions() + state.tombstones() + state.endings_to_finalize(),
        model.sessions.len() as u64
    );
    assert_eq!(state.endings_to_finalize(), model.waiting() as u64);
    for name in (0..SCOPES)
        .map(|scope| name(scope, 0, 0))
        .filter(|_| state.cluster().is_some())
    {
        assert_eq!(
            state.done_before(&name, now).is_some(),
            model.first_of(&name).is_some()
        );
    }
    for (rev, known) in &model.sessions {
        let session = state.session_by_rev(*rev).expect("the model knows it");
        assert_eq!(*session, known.record);
        assert_eq!(state.session(&session.id).as_ref(), Some(&session));
        assert_eq!(
            state.session_by_token(&session.token).as_ref(),
            Some(&session)
        );
        for later_ms in [0, 1_000, 100_000, 10_000_000] {
            assert_eq!(
                state.session_status(&session, now.plus_ms(later_ms)),
                known.status(now.plus_ms(later_ms))
            );
        }
        let selector = Selector::SessionId(session.id);
        assert_eq!(
            state.count_revocable(&selector, now),
            model.revocable(&selector).len() as u64
        );
        let selector = Selector::User(UserSelector {
            user_id: user_id(0),
            except_session_id: Some(session.id),
        });
        assert_eq!(
            state.count_revocable(&selector, now),
            model.revocable(&selector).len() as u64
        );
    }
    for ago_ms in [0, 1_000, 20_000] {
        let selector = Selector::IssuedBefore(Timestamp(now.0.saturating_sub(ago_ms)));
        assert_eq!(
            state.count_revocable(&selector, now),
            model.revocable(&selector).len() as u64
        );
    }
    let revs = |sessions: Vec<Arc<Session>>| sessions.iter().map(|it| it.rev).collect::<Vec<_>>();
    for user in (0..3).map(user_id) {
        let all: Vec<_> = model
            .sessions
            .values()
            .filter(|it| it.record.user_id.as_ref() == Some(&user))
            .map(|it| it.record.rev)
            .collect();
        let active = model.active_of(&user);
        assert_eq!(
            revs(state.sessions_of_user(&user, false, now, None, 1_000)),
            all
        );
        assert_eq!(
            revs(state.sessions_of_user(&user, true, now, None, 1_000)),
            active
        );
        let mut newest = revs(state.newest_sessions_of_user(&user, now, 2));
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
                revs(state.sessions_of_user(&user, true, now, Some(*after), 2)),
                rest
            );
        }
        if let Some(first) = all.first() {
            assert_eq!(
                revs(state.sessions_of_user(&user, false, now, Some(*first), 2)),
                all[1..all.len().min(3)]
            );
        }
    }
}

/// Checks that an ended session stays ended, with the same time and cause.
#[derive(Default)]
struct Graveyard {
    alive: BTreeSet<LogIndex>,
    dead: BTreeMap<LogIndex, SessionStatus>,
    /// The number of clock recoveries, and the index of the last compromise recovery.
    recoveries: (u16, Option<LogIndex>),
}

impl Graveyard {
    fn visit(&mut self, state: &State) {
        let now = state.last_at();
        let recoveries = (
            state.recoveries(),
            state.stolen_ended().map(|ended| ended.index),
        );
        let is_recovery = std::mem::replace(&mut self.recoveries, recoveries) != recoveries;
        for rev in 1..=state.last_applied() {
            let session = state.session_by_rev(rev);
            // An anonymous session may be evicted, and reindexing can make a session anonymous.
            if session
                .as_ref()
                .is_some_and(|session| session.user_id.is_none())
            {
                self.alive.remove(&rev);
            }
            let session = session.filter(|session| session.user_id.is_some());
            let status = session.map(|session| state.session_status(&session, now));
            match (status, self.dead.get(&rev)) {
                (Some(SessionStatus::Active), Some(end)) => {
                    panic!("session {rev} is active after {end:?}")
                }
                (Some(SessionStatus::Active), None) => {
                    self.alive.insert(rev);
                }
                // A recovery can override a revocation that has not been finalized yet.
                (Some(ended), Some(_)) if is_recovery => {
                    self.dead.insert(rev, ended);
                }
                (Some(ended), Some(before)) => assert_eq!(
                    moment_and_kind(&ended),
                    moment_and_kind(before),
                    "session {rev} has another end"
                ),
                (Some(ended), None) => {
                    self.alive.remove(&rev);
                    self.dead.insert(rev, ended);
                }
                (None, _) => assert!(
                    !self.alive.contains(&rev),
                    "active session {rev} was forgotten"
                ),
            }
        }
    }
}

/// Formats when and why a session ended. An expiry formats the same before and after it is written
/// to the record.
fn moment_and_kind(status: &SessionStatus) -> String {
    match status {
        SessionStatus::Expired(it) => format!("expired {:?} idle {}", it.at, it.idle),
        SessionStatus::Ended(it) => match &it.cause {
            Cause::Expired(expired) => format!("expired {:?} idle {}", it.at, expired.idle),
            cause => format!("{cause:?} {:?} {}", it.at, it.index),
        },
        SessionStatus::Active => "active".to_owned(),
    }
}

/// The properties above prove little if the generator misses some kinds of rows or commands.
#[test]
fn modeled_logs_reach_the_expected_rows_and_commands() {
    use proptest::strategy::ValueTree;
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let (mut tags, mut commands) = (BTreeSet::new(), BTreeSet::new());
    let mut ended_with_actor = BTreeSet::new();
    for nth in 0..1_000 {
        // Impersonation is rare, because in most logs time jumps past the impersonator's expiry.
        if nth >= 40 && ended_with_actor.len() >= 5 {
            break;
        }
        let log: Vec<ReplayEntry> = modeled_logs(LOG_MAX)
            .new_tree(&mut runner)
            .expect("a log can be made")
            .current();
        commands.extend(
            log.iter()
                .filter_map(|entry| entry.request.as_ref())
                .map(|it| Command::tag(&it.command)),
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
            let ended = sessions.filter(|it| has_ended_with_actor(it));
            ended_with_actor.extend(ended.map(|it| (nth, it.rev)));
        }
    }
    assert!(
        ended_with_actor.len() >= 5,
        "only {} sessions have ended with that of the actor",
        ended_with_actor.len()
    );
    assert_eq!(
        commands.into_iter().collect::<Vec<_>>(),
        (1..=20).chain(23..=26).chain([35]).collect::<Vec<_>>()
    );
    assert_eq!(
        tags.into_iter().collect::<Vec<_>>(),
        (1..=15).collect::<Vec<_>>()
    );
}

#[test]
fn every_command_is_generated_and_takes_effect() {
    use proptest::strategy::ValueTree;
    /// Rows that any entry can change: outcomes, cluster time, the revocation floor, idempotency
    /// keys, and write sequence IDs.
    const BOOKKEEPING_TAGS: [u8; 5] = [8, 10, 11, IDEMPOTENCY_TAG, 35];
    const IDEMPOTENCY_TAG: u8 = 13;
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let mut counts: BTreeMap<_, _> = commands::NAMES.iter().map(|name| (*name, (0, 0))).collect();
    let mut unwritten_tags: BTreeSet<u8> = (1..=37).collect();
    let logs = logs(LOG_MAX);
    let is_rare = |(generated, effective): (u32, u32)| effective < 3 || effective * 10 < generated;
    for _ in 0..500 {
        if unwritten_tags.is_empty() && !counts.values().copied().any(is_rare) {
            break;
        }
        let (mut state, mut stored) = (State::default(), BTreeMap::new());
        for entry in logs.new_tree(&mut runner).expect("a log").current() {
            let (Some(applied), Some(request)) = (apply(&mut state, &entry), &entry.request) else {
                continue;
            };
            let mut has_effect = false;
            for row in applied.rows {
                let (tag, value) = (row.key[0], row.value.map(|value| value.to_vec()));
                let is_effect = match request.command {
                    Command::Note(_) => tag == IDEMPOTENCY_TAG && value.is_some(),
                    _ => !BOOKKEEPING_TAGS.contains(&tag),
                };
                let old = stored.insert(row.key, value.clone()).flatten();
                has_effect |= is_effect && old != value;
                unwritten_tags.remove(&tag);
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
    assert!(unwritten_tags.is_empty(), "no rows: {unwritten_tags:?}");
}

/// Returns whether the session was revoked because its impersonator's session ended.
fn has_ended_with_actor(session: &Session) -> bool {
    let (Some(actor), Some(ending)) = (&session.actor, &session.ended) else {
        return false;
    };
    matches!(&ending.cause, Cause::Revoked(it) if it.by == actor.session_id.to_string())
}
