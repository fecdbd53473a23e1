//! Runs recorded histories through the conversion and the checker: for each rule, a minimal history
//! that breaks it and a similar one that is allowed.

use super::*;
use crate::chance::Chance;
use crate::history::{Operation, OperationOutcome};
use OperationOutcome::{Accepted, Acknowledged, Refused, Unknown};
use history_checker::rules::*;

const STALENESS_MS: u64 = 2_000;

fn line(
    node: u64,
    operation: Operation,
    t0: u64,
    t1: u64,
    ending: OperationOutcome,
) -> HistoryLine {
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
    line(
        1,
        Operation::Start {
            user: "u".to_owned(),
            session: Some("s".to_owned()),
        },
        t0,
        t1,
        OperationOutcome::Done { index },
    )
}

fn revoked(index: u64, t0: u64, t1: u64) -> HistoryLine {
    line(
        1,
        Operation::RevokeSession {
            session: "s".to_owned(),
        },
        t0,
        t1,
        OperationOutcome::Done { index },
    )
}

fn confirmed(t0: u64, t1: u64) -> HistoryLine {
    line(
        1,
        Operation::RevokeSession {
            session: "s".to_owned(),
        },
        t0,
        t1,
        OperationOutcome::Everywhere { index: 2 },
    )
}

fn perhaps_revoked(t0: u64, t1: u64) -> HistoryLine {
    line(
        1,
        Operation::RevokeSession {
            session: "s".to_owned(),
        },
        t0,
        t1,
        OperationOutcome::Unknown,
    )
}

fn all_revoked(index: u64, except: Option<&str>, t0: u64, t1: u64) -> HistoryLine {
    line(
        1,
        Operation::RevokeUser {
            user: "u".to_owned(),
            except: except.map(str::to_owned),
        },
        t0,
        t1,
        OperationOutcome::Done { index },
    )
}

fn read(node: u64, strict: bool, t0: u64, t1: u64, ending: OperationOutcome) -> HistoryLine {
    line(
        node,
        Operation::Read {
            session: "s".to_owned(),
            strict,
        },
        t0,
        t1,
        ending,
    )
}

fn yes(node: u64, strict: bool, t0: u64, t1: u64) -> HistoryLine {
    read(node, strict, t0, t1, OperationOutcome::Accepted)
}

fn no(node: u64, strict: bool, code: &str, t0: u64, t1: u64) -> HistoryLine {
    read(
        node,
        strict,
        t0,
        t1,
        OperationOutcome::Refused {
            code: code.to_owned(),
        },
    )
}

#[track_caller]
fn breaks(rules: &[&str], lines: &[HistoryLine]) {
    let told = history(lines, STALENESS_MS);
    assert_eq!(
        told.iter().map(|it| it.rule).collect::<Vec<_>>(),
        rules,
        "{told:#?}"
    );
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
    breaks(
        &[STRICT_READ_STALE],
        &[started(1, 0, 10), revoked(2, 20, 30), yes(2, true, 31, 40)],
    );
    breaks(
        &[],
        &[started(1, 0, 10), revoked(2, 20, 30), yes(2, true, 30, 40)],
    );
    breaks(
        &[],
        &[
            started(1, 0, 10),
            perhaps_revoked(20, 30),
            yes(2, true, 31, 40),
        ],
    );
    breaks(
        &[STRICT_READ_STALE],
        &[
            started(1, 0, 10),
            all_revoked(2, None, 20, 30),
            yes(2, true, 31, 40),
        ],
    );
    breaks(
        &[],
        &[
            started(1, 0, 10),
            all_revoked(2, Some("s"), 20, 30),
            yes(2, true, 31, 40),
        ],
    );
    // In the log, the start is after the revocation of all sessions.
    breaks(
        &[],
        &[
            started(3, 0, 40),
            all_revoked(2, None, 20, 30),
            yes(2, true, 41, 50),
        ],
    );
}

#[test]
fn rule_11_nobody_accepts_what_was_ended_everywhere() {
    let verifier = crate::load::tries::NOT_A_NODE + 1;
    breaks(
        &[ACCEPTED_AFTER_CONFIRMATION],
        &[started(1, 0, 10), confirmed(20, 30), yes(2, false, 31, 40)],
    );
    breaks(
        &[ACCEPTED_AFTER_CONFIRMATION],
        &[
            started(1, 0, 10),
            confirmed(20, 30),
            yes(verifier, false, 31, 40),
        ],
    );
    breaks(
        &[ACCEPTED_AFTER_CONFIRMATION, ACCEPTED_AFTER_CONFIRMATION],
        &[
            started(1, 0, 10),
            confirmed(20, 30),
            yes(3, false, 31, 40),
            yes(2, false, 900, 990),
        ],
    );
    breaks(
        &[],
        &[started(1, 0, 10), confirmed(20, 30), yes(2, false, 30, 40)],
    );
    breaks(
        &[],
        &[
            started(1, 0, 10),
            revoked(2, 20, 30),
            yes(verifier, false, 31, 40),
        ],
    );
    breaks(
        &[STRICT_READ_STALE, ACCEPTED_AFTER_CONFIRMATION],
        &[started(1, 0, 10), confirmed(20, 30), yes(2, true, 31, 40)],
    );
}

#[test]
fn rule_4_one_instant_of_ending_fits_all() {
    breaks(
        &[STRICT_READ_STALE, ACCEPTED_AFTER_REJECTION],
        &[
            started(1, 0, 10),
            perhaps_revoked(20, 30),
            no(2, true, "session_revoked", 31, 40),
            yes(2, true, 41, 50),
        ],
    );
    breaks(
        &[STRICT_READ_STALE],
        &[
            started(1, 0, 10),
            perhaps_revoked(20, 30),
            no(3, true, "session_revoked", 31, 40),
            yes(2, true, 41, 50),
        ],
    );
    breaks(
        &[],
        &[
            started(1, 0, 10),
            perhaps_revoked(20, 30),
            no(2, true, "session_revoked", 31, 60),
            yes(2, true, 41, 50),
        ],
    );
    // The only possible revocation was over before the accept began.
    breaks(
        &[STRICT_READ_STALE, NO_REVOCATION_POINT],
        &[
            started(1, 0, 10),
            revoked(2, 20, 30),
            yes(2, true, 35, 60),
            no(3, true, "session_revoked", 40, 65),
        ],
    );
}

#[test]
fn rule_5_a_refusal_has_its_cause() {
    breaks(
        &[REVOKED_WITHOUT_CAUSE],
        &[started(1, 0, 10), no(2, false, "session_revoked", 20, 30)],
    );
    breaks(
        &[REVOKED_WITHOUT_CAUSE],
        &[
            started(1, 0, 10),
            no(2, false, "session_revoked", 20, 30),
            revoked(2, 31, 40),
        ],
    );
    breaks(
        &[],
        &[
            started(1, 0, 10),
            no(2, false, "session_revoked", 20, 30),
            revoked(2, 29, 40),
        ],
    );
    breaks(
        &[],
        &[started(1, 0, 10), no(2, false, "node_stale", 20, 30)],
    );
}

#[test]
fn rule_6_local_reads_keep_the_bound() {
    let s = STALENESS_MS * 1_000;
    breaks(
        &[STALENESS_EXCEEDED],
        &[
            started(1, 0, 10),
            revoked(2, 20, 30),
            yes(2, false, 30 + s, 40 + s),
        ],
    );
    breaks(
        &[],
        &[
            started(1, 0, 10),
            revoked(2, 20, 30),
            yes(2, false, 29 + s, 40 + s),
        ],
    );
}

#[test]
fn rules_7_and_12_what_ended_stays_ended() {
    let s = STALENESS_MS * 1_000;
    breaks(
        &[ACCEPTED_AFTER_REJECTION],
        &[
            started(1, 0, 10),
            revoked(2, 20, 90),
            no(2, false, "session_revoked", 31, 40),
            yes(2, false, 41, 50),
        ],
    );
    // Another node may lag behind, but not longer than max_staleness.
    breaks(
        &[],
        &[
            started(1, 0, 10),
            revoked(2, 20, 90),
            no(2, false, "session_revoked", 31, 40),
            yes(3, false, 41, 50),
        ],
    );
    breaks(
        &[STALENESS_EXCEEDED],
        &[
            started(1, 0, 10),
            perhaps_revoked(20, 90),
            no(2, false, "session_revoked", 31, 40),
            yes(3, false, 41 + s, 50 + s),
        ],
    );
}

#[test]
fn rule_10_an_acknowledged_session_is_found() {
    breaks(
        &[SESSION_LOST],
        &[started(1, 0, 10), no(3, false, "session_not_found", 10, 30)],
    );
    breaks(
        &[],
        &[started(1, 0, 10), no(3, false, "session_not_found", 9, 30)],
    );
}

/// Simulates a cluster with one variable. Each operation takes effect at one moment between its
/// beginning and its end, so the history is valid.
fn good_history(chance: &mut Chance) -> Vec<HistoryLine> {
    let (mut at, mut index, mut lines) = (0, 0, vec![]);
    let (mut active, mut told_by) = (false, [false; 4]);
    for step in 0..40 {
        let (t0, effect) = (at, at + 1 + chance.below(5));
        let t1 = effect + chance.below(5);
        at = t1 + 1 + chance.below(3);
        let (node, strict) = (1 + chance.below(3), chance.percent(33));
        if step == 0 {
            index += 1;
            active = true;
            lines.push(started(index, t0, t1));
        } else if chance.percent(6) {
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
    let mut chance = Chance::of_this_run("checker");
    let (mut planted, mut caught) = (0, 0);
    for _ in 0..1_000 {
        let good = good_history(&mut chance);
        let told = history(&good, STALENESS_MS);
        assert!(told.is_empty(), "a good history is called bad: {told:#?}");
        for bad in lies(&good) {
            planted += 1;
            caught += usize::from(!history(&bad, STALENESS_MS).is_empty());
        }
    }
    assert!(planted > 500, "only {planted} lies were planted");
    assert_eq!(caught, planted, "a lie went unnoticed");
}

/// Copies of a valid history, each with one change that makes it impossible.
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
        .position(|line| matches!(line.ending, OperationOutcome::Refused { .. }))
    {
        // Move a refusal to a time before the first revocation, or turn it into a strict accept.
        let mut lines = good.to_vec();
        lines[at].t0 = good[0].t1 + 1;
        lines[at].t1 = good[0].t1 + 1;
        if good
            .iter()
            .find(|it| matches!(it.operation, Operation::RevokeSession { .. }))
            .is_some_and(|it| it.t0 > lines[at].t1)
        {
            bad.push(lines);
        }
        let mut lines = good.to_vec();
        let Operation::Read { strict, .. } = &mut lines[at].operation else {
            unreachable!("only reads are refused")
        };
        *strict = true;
        lines[at].ending = OperationOutcome::Accepted;
        bad.push(lines);
    }
    bad
}

#[test]
fn session_of_a_refused_start_is_found() {
    let rules = |ending: OperationOutcome, sessions: &[&str]| {
        let (user, session) = ("u".to_owned(), None);
        let start = Operation::Start { user, session };
        let list = Operation::List {
            user: "u".to_owned(),
            sessions: sessions.iter().map(ToString::to_string).collect(),
        };
        let lines = [
            started(1, 0, 10),
            line(1, start, 20, 30, ending),
            line(2, list, 40, 50, OperationOutcome::Accepted),
        ];
        let violations = history(&lines, STALENESS_MS);
        violations.iter().map(|it| it.rule).collect::<Vec<_>>()
    };
    let code = "no_leader".to_owned();
    let refused = OperationOutcome::Refused { code };
    assert!(rules(refused.clone(), &["s"]).is_empty());
    assert_eq!(rules(refused, &["s", "late"]), [SESSION_WITHOUT_START]);
    assert!(rules(OperationOutcome::Unknown, &["s", "late"]).is_empty());
    assert_eq!(
        rules(OperationOutcome::Unknown, &["s", "a", "b"]),
        [SESSION_WITHOUT_START]
    );
}

/// The rules that a sequence of operations breaks. A step with an outcome is a save, and others are loads.
fn value_rules(steps: &[(u64, Option<OperationOutcome>)]) -> Vec<&'static str> {
    let lines = steps.iter().zip(0..).map(|((save, ending), at)| {
        let (session, save) = ("s".to_owned(), *save);
        HistoryLine {
            client: "c".to_owned(),
            node: 1,
            operation: match ending {
                Some(_) => Operation::Save { session, save },
                None => Operation::Load { session, save },
            },
            t0: 10 * at,
            t1: 10 * at + 5,
            ending: ending.clone().unwrap_or(Accepted),
        }
    });
    let broken = history(&lines.collect::<Vec<_>>(), 2_000);
    broken.iter().map(|it| it.rule).collect()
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

#[track_caller]
fn feed_violations(events: Vec<ReceivedEvent>, acknowledged: &[u64]) -> usize {
    feeds(&[events], &acknowledged.iter().copied().collect()).len()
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
    assert_eq!(feed_violations(good, &[2, 4, 7]), 0);
    let resynced = vec![
        event(1, "revocation", 4),
        event(2, "hello", 9),
        event(2, "resync", 9),
        event(2, "revocation", 4),
        event(2, "revocation", 10),
    ];
    assert_eq!(feed_violations(resynced, &[4, 10]), 0);
}

#[test]
fn gaps_repetitions_and_reversals_are_caught() {
    assert_eq!(
        feed_violations(vec![event(1, "hello", 3), event(1, "heartbeat", 6)], &[4]),
        1,
        "skipped in silence"
    );
    assert_eq!(
        feed_violations(
            vec![event(1, "revocation", 4), event(2, "revocation", 4)],
            &[4]
        ),
        1,
        "told twice across a resume"
    );
    assert_eq!(
        feed_violations(
            vec![event(1, "revocation", 5), event(1, "revocation", 4)],
            &[]
        ),
        1,
        "out of order"
    );
    assert_eq!(
        feed_violations(
            vec![event(1, "heartbeat", 6), event(1, "revocation", 5)],
            &[]
        ),
        1,
        "a heartbeat ran ahead"
    );
    assert_eq!(
        feed_violations(vec![event(1, "hello", 6), event(1, "revocation", 5)], &[]),
        1,
        "the hello ran ahead"
    );
    assert_eq!(
        feed_violations(vec![event(1, "heartbeat", 6), event(2, "hello", 5)], &[]),
        1,
        "the hello fell back"
    );
    let mut other = event(1, "revocation", 4);
    other.data.push(' ');
    assert_eq!(
        feeds(
            &[vec![event(1, "revocation", 4)], vec![other]],
            &BTreeSet::new()
        )
        .len(),
        1,
        "bytes differ"
    );
}

#[test]
fn revocation_event_needs_a_position() {
    let event = ReceivedEvent {
        id: None,
        ..event(1, "revocation", 4)
    };
    assert_eq!(
        feeds(&[vec![event]], &BTreeSet::new())[0].rule,
        FEED_POSITION_MISSING
    );
}

#[test]
fn observed_expiry_is_final() {
    let expired = || no(2, false, "session_expired", 20, 30);
    breaks(
        &[],
        &[expired(), yes(2, true, 25, 40), yes(3, false, 31, 40)],
    );
    breaks(&[STRICT_READ_STALE], &[expired(), yes(3, true, 31, 40)]);
    breaks(
        &[ACCEPTED_AFTER_REJECTION],
        &[expired(), yes(2, false, 31, 40)],
    );
}

#[test]
fn cutoff_revokes_only_earlier_sessions() {
    let cutoff = |below| line(1, Operation::RevokeBefore { below }, 20, 30, Acknowledged);
    breaks(&[], &[started(5, 0, 10), cutoff(5), yes(2, true, 31, 40)]);
    breaks(
        &[STRICT_READ_STALE],
        &[started(5, 0, 10), cutoff(6), yes(2, true, 31, 40)],
    );
}

#[test]
fn violation_lists_the_related_operations_in_time_order() {
    let session = "unrelated".to_owned();
    let lines = [
        yes(2, true, 31, 40),
        line(1, Operation::RevokeSession { session }, 5, 6, Unknown),
        all_revoked(2, None, 20, 30),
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
