//! Runs recorded histories through the conversion and the checker: for each rule, a minimal history
//! that breaks it and a similar one that is allowed.

use super::*;
use crate::history::Operation::{self, Read, RevokeSession, RevokeUser, Start};
use crate::history::OperationOutcome::{
    self as Outcome, Accepted, Acknowledged, Done, Everywhere, Refused, Unknown,
};
use crate::rng::Rng;
use history_checker::rules::*;

const STALENESS_MS: u64 = 2_000;
const STALENESS_US: u64 = STALENESS_MS * 1_000;

fn line(node: u64, operation: Operation, t0: u64, t1: u64, ending: Outcome) -> HistoryLine {
    HistoryLine {
        client: "c".to_owned(),
        node,
        operation,
        t0,
        t1,
        ending,
    }
}

fn started(index: u64, t0: u64, t1: u64) -> HistoryLine {
    let (user, session) = ("u".to_owned(), Some("s".to_owned()));
    line(1, Start { user, session }, t0, t1, Done { index })
}

fn revocation(t0: u64, t1: u64, ending: Outcome) -> HistoryLine {
    let session = "s".to_owned();
    line(1, RevokeSession { session }, t0, t1, ending)
}

fn revoked(index: u64, t0: u64, t1: u64) -> HistoryLine {
    revocation(t0, t1, Done { index })
}

fn all_revoked(except: Option<&str>) -> HistoryLine {
    let (user, except) = ("u".to_owned(), except.map(str::to_owned));
    line(1, RevokeUser { user, except }, 20, 30, Done { index: 2 })
}

fn read(node: u64, strict: bool, t0: u64, t1: u64, ending: Outcome) -> HistoryLine {
    let session = "s".to_owned();
    line(node, Read { session, strict }, t0, t1, ending)
}

fn yes(node: u64, strict: bool, t0: u64, t1: u64) -> HistoryLine {
    read(node, strict, t0, t1, Accepted)
}

fn no(node: u64, strict: bool, code: &str, t0: u64, t1: u64) -> HistoryLine {
    let code = code.to_owned();
    read(node, strict, t0, t1, Refused { code })
}

fn broken_rules(lines: &[HistoryLine]) -> Vec<&'static str> {
    let violations = history(lines, STALENESS_MS);
    violations.iter().map(|violation| violation.rule).collect()
}

#[track_caller]
fn breaks(rules: &[&str], lines: &[HistoryLine]) {
    assert_eq!(broken_rules(lines), rules, "{lines:#?}");
}

/// Like `assert_violations`, but prepends an entry that starts the session.
#[track_caller]
fn then_breaks(rules: &[&str], lines: &[&HistoryLine]) {
    let start = started(1, 0, 10);
    let lines = [&start].into_iter().chain(lines.iter().copied());
    breaks(rules, &lines.cloned().collect::<Vec<_>>());
}

#[test]
fn rule_2_indexes_follow_real_time() {
    breaks(&[INDEX_ORDER], &[started(5, 0, 10), revoked(4, 20, 30)]);
    breaks(&[INDEX_REUSED], &[started(5, 0, 10), revoked(5, 5, 30)]);
    breaks(&[], &[started(5, 0, 10), revoked(4, 10, 30)]);
    breaks(&[], &[started(5, 0, 10), revoked(6, 20, 30)]);
}

#[test]
fn rule_3_no_strict_accept_after_the_acknowledgement() {
    let accept = yes(2, true, 31, 40);
    then_breaks(&[STRICT_READ_STALE], &[&revoked(2, 20, 30), &accept]);
    then_breaks(&[], &[&revoked(2, 20, 30), &yes(2, true, 30, 40)]);
    then_breaks(&[], &[&revocation(20, 30, Unknown), &accept]);
    then_breaks(&[STRICT_READ_STALE], &[&all_revoked(None), &accept]);
    then_breaks(&[], &[&all_revoked(Some("s")), &accept]);
    // The session starts after the revocation in log order, so it stays active.
    let lines = [started(3, 0, 40), all_revoked(None), yes(2, true, 41, 50)];
    breaks(&[], &lines);
}

#[test]
fn rule_11_nobody_accepts_what_was_ended_everywhere() {
    let rule = ACCEPTED_AFTER_CONFIRMATION;
    let confirmed = revocation(20, 30, Everywhere { index: 2 });
    let by_verifier = yes(crate::load::tries::NOT_A_NODE + 1, false, 31, 40);
    then_breaks(&[rule], &[&confirmed, &yes(2, false, 31, 40)]);
    then_breaks(&[rule], &[&confirmed, &by_verifier]);
    let (first, second) = (yes(3, false, 31, 40), yes(2, false, 900, 990));
    then_breaks(&[rule, rule], &[&confirmed, &first, &second]);
    then_breaks(&[], &[&confirmed, &yes(2, false, 30, 40)]);
    then_breaks(&[], &[&revoked(2, 20, 30), &by_verifier]);
    let strict = yes(2, true, 31, 40);
    then_breaks(&[STRICT_READ_STALE, rule], &[&confirmed, &strict]);
}

#[test]
fn rule_4_one_instant_of_ending_fits_all() {
    let (unknown, accept) = (revocation(20, 30, Unknown), yes(2, true, 41, 50));
    let reject = |node, t0, t1| no(node, true, "session_revoked", t0, t1);
    let rules = [STRICT_READ_STALE, ACCEPTED_AFTER_REJECTION];
    then_breaks(&rules, &[&unknown, &reject(2, 31, 40), &accept]);
    then_breaks(&rules[..1], &[&unknown, &reject(3, 31, 40), &accept]);
    then_breaks(&[], &[&unknown, &reject(2, 31, 60), &accept]);
    // The only revocation finished before the successful read began.
    let (revoke, accept) = (revoked(2, 20, 30), yes(2, true, 35, 60));
    let rules = [STRICT_READ_STALE, NO_REVOCATION_POINT];
    then_breaks(&rules, &[&revoke, &accept, &reject(3, 40, 65)]);
}

#[test]
fn rule_5_a_refusal_has_its_cause() {
    let reject = no(2, false, "session_revoked", 20, 30);
    then_breaks(&[REVOKED_WITHOUT_CAUSE], &[&reject]);
    then_breaks(&[REVOKED_WITHOUT_CAUSE], &[&reject, &revoked(2, 31, 40)]);
    then_breaks(&[], &[&reject, &revoked(2, 29, 40)]);
    then_breaks(&[], &[&no(2, false, "node_stale", 20, 30)]);
}

#[test]
fn rule_6_local_reads_keep_the_bound() {
    let accept = |t0| yes(2, false, t0 + STALENESS_US, 40 + STALENESS_US);
    then_breaks(&[STALENESS_EXCEEDED], &[&revoked(2, 20, 30), &accept(30)]);
    then_breaks(&[], &[&revoked(2, 20, 30), &accept(29)]);
}

#[test]
fn rules_7_and_12_what_ended_stays_ended() {
    let (revoke, reject) = (revoked(2, 20, 90), no(2, false, "session_revoked", 31, 40));
    let accept = yes(2, false, 41, 50);
    then_breaks(&[ACCEPTED_AFTER_REJECTION], &[&revoke, &reject, &accept]);
    // Another node may lag behind, but not longer than max_staleness.
    then_breaks(&[], &[&revoke, &reject, &yes(3, false, 41, 50)]);
    let unknown = revocation(20, 90, Unknown);
    let late = yes(3, false, 41 + STALENESS_US, 50 + STALENESS_US);
    then_breaks(&[STALENESS_EXCEEDED], &[&unknown, &reject, &late]);
}

#[test]
fn rule_10_an_acknowledged_session_is_found() {
    let not_found = |t0| no(3, false, "session_not_found", t0, 30);
    then_breaks(&[SESSION_LOST], &[&not_found(10)]);
    then_breaks(&[], &[&not_found(9)]);
}

/// Generates a linearizable history of one session, in which each operation takes effect atomically
/// between its start and end.
fn good_history(rng: &mut Rng) -> Vec<HistoryLine> {
    let (mut at, mut index, mut lines) = (0, 0, vec![]);
    let (mut active, mut told_by) = (false, [false; 4]);
    for step in 0..40 {
        let (t0, effect) = (at, at + 1 + rng.below(5));
        let t1 = effect + rng.below(5);
        at = t1 + 1 + rng.below(3);
        let (node, strict) = (1 + rng.below(3), rng.percent(33));
        if step == 0 {
            index += 1;
            active = true;
            lines.push(started(index, t0, t1));
        } else if rng.percent(6) {
            index += 1;
            active = false;
            lines.push(revoked(index, t0, t1));
        } else if active {
            lines.push(yes(node, strict, t0, t1));
        } else {
            told_by[usize::try_from(node).expect("a small number")] = true;
            lines.push(no(node, strict, "session_revoked", t0, t1));
        }
    }
    lines
}

#[test]
fn valid_histories_pass_and_changed_ones_fail() {
    let mut rng = Rng::of_this_run("checker");
    let (mut planted, mut caught) = (0, 0);
    for _ in 0..1_000 {
        let good = good_history(&mut rng);
        let received = history(&good, STALENESS_MS);
        assert!(
            received.is_empty(),
            "a good history is called bad: {received:#?}"
        );
        for bad in lies(&good) {
            planted += 1;
            caught += usize::from(!history(&bad, STALENESS_MS).is_empty());
        }
    }
    assert!(planted > 500, "only {planted} lies were planted");
    assert_eq!(caught, planted, "a lie went unnoticed");
}

/// Returns copies of a valid history, each with one change that makes it invalid.
fn lies(good: &[HistoryLine]) -> Vec<Vec<HistoryLine>> {
    let mut bad = Vec::new();
    let done: Vec<usize> = (0..good.len())
        .filter(|at| good[*at].is_acknowledged())
        .collect();
    if let [.., before, last] = done[..] {
        // Swap the indexes of two writes that did not overlap.
        let mut lines = good.to_vec();
        let moved = lines[before].ending.clone();
        lines[before].ending = std::mem::replace(&mut lines[last].ending, moved);
        bad.push(lines);
    }
    if let Some(at) = good
        .iter()
        .position(|line| matches!(line.ending, Refused { .. }))
    {
        // Move a rejected read before the first revocation, or turn it into a successful strict
        // read.
        let mut lines = good.to_vec();
        lines[at].t0 = good[0].t1 + 1;
        lines[at].t1 = good[0].t1 + 1;
        if good
            .iter()
            .find(|it| matches!(it.operation, RevokeSession { .. }))
            .is_some_and(|it| it.t0 > lines[at].t1)
        {
            bad.push(lines);
        }
        let mut lines = good.to_vec();
        let Read { strict, .. } = &mut lines[at].operation else {
            unreachable!("only reads are refused")
        };
        *strict = true;
        lines[at].ending = Accepted;
        bad.push(lines);
    }
    bad
}

#[test]
fn session_of_a_refused_start_is_found() {
    let rules = |ending: Outcome, sessions: &[&str]| {
        let (user, session) = ("u".to_owned(), None);
        let start = Start { user, session };
        let list = Operation::List {
            user: "u".to_owned(),
            sessions: sessions.iter().map(ToString::to_string).collect(),
        };
        let lines = [
            started(1, 0, 10),
            line(1, start, 20, 30, ending),
            line(2, list, 40, 50, Accepted),
        ];
        broken_rules(&lines)
    };
    let code = "no_leader".to_owned();
    let refused = Refused { code };
    assert!(rules(refused.clone(), &["s"]).is_empty());
    assert_eq!(rules(refused, &["s", "late"]), [SESSION_WITHOUT_START]);
    assert!(rules(Unknown, &["s", "late"]).is_empty());
    assert_eq!(rules(Unknown, &["s", "a", "b"]), [SESSION_WITHOUT_START]);
}

/// Returns the rules that `steps` violate. A step with an outcome is a save; a step without one is
/// a load.
fn value_rules(steps: &[(u64, Option<Outcome>)]) -> Vec<&'static str> {
    let lines = steps.iter().zip(0..).map(|((save, ending), at)| {
        let (session, save) = ("s".to_owned(), *save);
        let operation = match ending {
            Some(_) => Operation::Save { session, save },
            None => Operation::Load { session, save },
        };
        let ending = ending.clone().unwrap_or(Accepted);
        line(1, operation, 10 * at, 10 * at + 5, ending)
    });
    broken_rules(&lines.collect::<Vec<_>>())
}

#[test]
fn refused_or_unsent_value_breaks_rule_13() {
    let code = "LOADING".to_owned();
    assert_eq!(
        value_rules(&[(1, Some(Refused { code })), (1, None)]),
        [VALUE_WITHOUT_SAVE]
    );
    assert_eq!(
        value_rules(&[(1, None), (1, Some(Acknowledged))]),
        [VALUE_WITHOUT_SAVE]
    );
}

#[test]
fn replaced_value_breaks_rule_14() {
    let done = |save| (save, Some(Acknowledged));
    assert_eq!(value_rules(&[done(1), done(2), (1, None)]), [VALUE_STALE]);
    let seen = [done(1), (2, Some(Unknown)), (2, None), (1, None)];
    assert_eq!(value_rules(&seen), [VALUE_STALE]);
}

#[test]
fn unknown_save_may_come_late_or_never() {
    let (unknown, done) = ((1, Some(Unknown)), (2, Some(Acknowledged)));
    assert!(value_rules(&[done.clone(), unknown.clone(), (2, None)]).is_empty());
    assert!(value_rules(&[unknown, done, (2, None), (1, None)]).is_empty());
}

fn event(connection: u64, event: &str, index: u64) -> ReceivedEvent {
    ReceivedEvent {
        connection,
        node: 1,
        at: 0,
        id: Some(format!("7f3ac210.{index}")),
        event: event.to_owned(),
        data: format!("{{\"index\":{index}}}"),
    }
}

fn feed_rules(subscribers: &[Vec<ReceivedEvent>], acknowledged: &[u64]) -> Vec<&'static str> {
    let violations = feeds(subscribers, &acknowledged.iter().copied().collect());
    violations.iter().map(|violation| violation.rule).collect()
}

#[test]
fn complete_events_in_order_pass() {
    let good = vec![
        event(1, "hello", 3),
        event(1, "revocation", 4),
        event(1, "heartbeat", 6),
        event(2, "hello", 6),
        event(2, "revocation", 7),
        event(2, "heartbeat", 7),
    ];
    assert!(feed_rules(&[good], &[2, 4, 7]).is_empty());
    let resynced = vec![
        event(1, "revocation", 4),
        event(2, "hello", 9),
        event(2, "resync", 9),
        event(2, "revocation", 4),
        event(2, "revocation", 10),
    ];
    assert!(feed_rules(&[resynced], &[4, 10]).is_empty());
}

#[test]
fn gaps_repetitions_and_reversals_are_caught() {
    let (hello, heartbeat) = (
        |connection, index| event(connection, "hello", index),
        || event(1, "heartbeat", 6),
    );
    let revoked = |connection, index| event(connection, "revocation", index);
    for (events, acknowledged, rule) in [
        ([hello(1, 3), heartbeat()], Some(4), FEED_GAP),
        ([revoked(1, 4), revoked(2, 4)], Some(4), FEED_ORDER),
        ([revoked(1, 5), revoked(1, 4)], None, FEED_ORDER),
        ([heartbeat(), revoked(1, 5)], None, FEED_ORDER),
        ([hello(1, 6), revoked(1, 5)], None, FEED_ORDER),
        ([heartbeat(), hello(2, 5)], None, FEED_ORDER),
    ] {
        let broken = feed_rules(&[events.to_vec()], acknowledged.as_slice());
        assert_eq!(broken, [rule], "{events:?}");
    }
    let mut other = revoked(1, 4);
    other.data.push(' ');
    let subscribers = [vec![revoked(1, 4)], vec![other]];
    assert_eq!(feed_rules(&subscribers, &[]), [FEED_DATA_DIFFERS]);
}

#[test]
fn revocation_event_needs_a_position() {
    let mut event = event(1, "revocation", 4);
    event.id = None;
    assert_eq!(feed_rules(&[vec![event]], &[]), [FEED_POSITION_MISSING]);
}

#[test]
fn observed_expiry_is_final() {
    let expiry = no(2, false, "session_expired", 20, 30);
    let accept = |node, strict| yes(node, strict, 31, 40);
    then_breaks(&[], &[&expiry, &yes(2, true, 25, 40), &accept(3, false)]);
    then_breaks(&[STRICT_READ_STALE], &[&expiry, &accept(3, true)]);
    then_breaks(&[ACCEPTED_AFTER_REJECTION], &[&expiry, &accept(2, false)]);
}

#[test]
fn cutoff_revokes_only_earlier_sessions() {
    let cutoff = |below| line(1, Operation::RevokeBefore { below }, 20, 30, Acknowledged);
    then_breaks(&[], &[&cutoff(1), &yes(2, true, 31, 40)]);
    then_breaks(&[STRICT_READ_STALE], &[&cutoff(2), &yes(2, true, 31, 40)]);
}

#[test]
fn violation_lists_the_related_operations_in_time_order() {
    let session = "unrelated".to_owned();
    let lines = [
        yes(2, true, 31, 40),
        line(1, RevokeSession { session }, 5, 6, Unknown),
        all_revoked(None),
        no(3, false, "node_stale", 12, 15),
        started(1, 0, 10),
    ];
    let [accept, _, revoke, stale, start] = &lines;
    let expected = format!(
        "{STRICT_READ_STALE}\n  {revoke}\n  {accept}\n  all related operations, by start time:\n    \
         {start}\n    {stale}\n  > {revoke}\n  > {accept}"
    );
    assert_eq!(history(&lines, STALENESS_MS)[0].to_string(), expected);
    assert_eq!(
        accept.to_string(),
        r#"31 to 40 us, client "c", node 2: Read { session: "s", strict: true } -> Accepted"#
    );
}
