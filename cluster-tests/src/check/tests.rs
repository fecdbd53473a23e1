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

fn entry(node: u64, operation: Operation, t0: u64, t1: u64, outcome: Outcome) -> HistoryEntry {
    HistoryEntry {
        client: "c".to_owned(),
        node,
        operation,
        t0,
        t1,
        ending: outcome,
    }
}

fn acked_start(index: u64, t0: u64, t1: u64) -> HistoryEntry {
    let user = "u".to_owned();
    let session = Some("s".to_owned());
    entry(1, Start { user, session }, t0, t1, Done { index })
}

fn revocation(t0: u64, t1: u64, outcome: Outcome) -> HistoryEntry {
    let session = "s".to_owned();
    entry(1, RevokeSession { session }, t0, t1, outcome)
}

fn acked_revocation(index: u64, t0: u64, t1: u64) -> HistoryEntry {
    revocation(t0, t1, Done { index })
}

fn user_revocation(except: Option<&str>) -> HistoryEntry {
    let user = "u".to_owned();
    let except = except.map(str::to_owned);
    entry(1, RevokeUser { user, except }, 20, 30, Done { index: 2 })
}

fn read(node: u64, strict: bool, t0: u64, t1: u64, outcome: Outcome) -> HistoryEntry {
    let session = "s".to_owned();
    entry(node, Read { session, strict }, t0, t1, outcome)
}

fn accepted_read(node: u64, strict: bool, t0: u64, t1: u64) -> HistoryEntry {
    read(node, strict, t0, t1, Accepted)
}

fn rejected_read(node: u64, strict: bool, code: &str, t0: u64, t1: u64) -> HistoryEntry {
    let code = code.to_owned();
    read(node, strict, t0, t1, Refused { code })
}

fn violated_rules(entries: &[HistoryEntry]) -> Vec<&'static str> {
    let violations = history_violations(entries, STALENESS_MS);
    violations.iter().map(|violation| violation.rule).collect()
}

#[track_caller]
fn assert_violations(rules: &[&str], entries: &[HistoryEntry]) {
    assert_eq!(violated_rules(entries), rules, "{entries:#?}");
}

/// Like `assert_violations`, but prepends an entry that starts the session.
#[track_caller]
fn assert_after_start(rules: &[&str], entries: &[&HistoryEntry]) {
    let start = acked_start(1, 0, 10);
    let entries = [&start].into_iter().chain(entries.iter().copied());
    assert_violations(rules, &entries.cloned().collect::<Vec<_>>());
}

#[test]
fn log_indexes_must_follow_real_time_order() {
    assert_violations(
        &[INDEX_ORDER],
        &[acked_start(5, 0, 10), acked_revocation(4, 20, 30)],
    );
    assert_violations(
        &[INDEX_REUSED],
        &[acked_start(5, 0, 10), acked_revocation(5, 5, 30)],
    );
    assert_violations(&[], &[acked_start(5, 0, 10), acked_revocation(4, 10, 30)]);
    assert_violations(&[], &[acked_start(5, 0, 10), acked_revocation(6, 20, 30)]);
}

#[test]
fn strict_read_must_see_acknowledged_revocation() {
    let accept = accepted_read(2, true, 31, 40);
    assert_after_start(
        &[STRICT_READ_STALE],
        &[&acked_revocation(2, 20, 30), &accept],
    );
    assert_after_start(
        &[],
        &[
            &acked_revocation(2, 20, 30),
            &accepted_read(2, true, 30, 40),
        ],
    );
    assert_after_start(&[], &[&revocation(20, 30, Unknown), &accept]);
    assert_after_start(&[STRICT_READ_STALE], &[&user_revocation(None), &accept]);
    assert_after_start(&[], &[&user_revocation(Some("s")), &accept]);
    // The session starts after the revocation in log order, so it stays active.
    let entries = [
        acked_start(3, 0, 40),
        user_revocation(None),
        accepted_read(2, true, 41, 50),
    ];
    assert_violations(&[], &entries);
}

#[test]
fn all_reads_must_see_confirmed_revocation() {
    let rule = ACCEPTED_AFTER_CONFIRMATION;
    let confirmed = revocation(20, 30, Everywhere { index: 2 });
    let verifier_accept = accepted_read(crate::load::readers::VERIFIER_ID_BASE + 1, false, 31, 40);
    assert_after_start(&[rule], &[&confirmed, &accepted_read(2, false, 31, 40)]);
    assert_after_start(&[rule], &[&confirmed, &verifier_accept]);
    let first = accepted_read(3, false, 31, 40);
    let second = accepted_read(2, false, 900, 990);
    assert_after_start(&[rule, rule], &[&confirmed, &first, &second]);
    assert_after_start(&[], &[&confirmed, &accepted_read(2, false, 30, 40)]);
    assert_after_start(&[], &[&acked_revocation(2, 20, 30), &verifier_accept]);
    let strict = accepted_read(2, true, 31, 40);
    assert_after_start(&[STRICT_READ_STALE, rule], &[&confirmed, &strict]);
}

#[test]
fn strict_reads_must_be_linearizable() {
    let unknown = revocation(20, 30, Unknown);
    let accept = accepted_read(2, true, 41, 50);
    let reject = |node, t0, t1| rejected_read(node, true, "session_revoked", t0, t1);
    let rules = [STRICT_READ_STALE, ACCEPTED_AFTER_REJECTION];
    assert_after_start(&rules, &[&unknown, &reject(2, 31, 40), &accept]);
    assert_after_start(&rules[..1], &[&unknown, &reject(3, 31, 40), &accept]);
    assert_after_start(&[], &[&unknown, &reject(2, 31, 60), &accept]);
    // The only revocation finished before the successful read began.
    let revoke = acked_revocation(2, 20, 30);
    let accept = accepted_read(2, true, 35, 60);
    let rules = [STRICT_READ_STALE, NO_LINEARIZATION_POINT];
    assert_after_start(&rules, &[&revoke, &accept, &reject(3, 40, 65)]);
}

#[test]
fn rejection_requires_a_prior_revocation() {
    let reject = rejected_read(2, false, "session_revoked", 20, 30);
    assert_after_start(&[REVOKED_WITHOUT_CAUSE], &[&reject]);
    assert_after_start(
        &[REVOKED_WITHOUT_CAUSE],
        &[&reject, &acked_revocation(2, 31, 40)],
    );
    assert_after_start(&[], &[&reject, &acked_revocation(2, 29, 40)]);
    assert_after_start(&[], &[&rejected_read(2, false, "node_stale", 20, 30)]);
}

#[test]
fn local_reads_must_respect_max_staleness() {
    let accept = |t0| accepted_read(2, false, t0 + STALENESS_US, 40 + STALENESS_US);
    assert_after_start(
        &[STALENESS_EXCEEDED],
        &[&acked_revocation(2, 20, 30), &accept(30)],
    );
    assert_after_start(&[], &[&acked_revocation(2, 20, 30), &accept(29)]);
}

#[test]
fn revoked_session_must_stay_revoked() {
    let revoke = acked_revocation(2, 20, 90);
    let reject = rejected_read(2, false, "session_revoked", 31, 40);
    let accept = accepted_read(2, false, 41, 50);
    assert_after_start(&[ACCEPTED_AFTER_REJECTION], &[&revoke, &reject, &accept]);
    // Another node may lag behind, but not longer than max_staleness.
    assert_after_start(&[], &[&revoke, &reject, &accepted_read(3, false, 41, 50)]);
    let unknown = revocation(20, 90, Unknown);
    let late = accepted_read(3, false, 41 + STALENESS_US, 50 + STALENESS_US);
    assert_after_start(&[STALENESS_EXCEEDED], &[&unknown, &reject, &late]);
}

#[test]
fn acknowledged_session_must_not_be_lost() {
    let not_found = |t0| rejected_read(3, false, "session_not_found", t0, 30);
    assert_after_start(&[SESSION_LOST], &[&not_found(10)]);
    assert_after_start(&[], &[&not_found(9)]);
}

/// Generates a linearizable history of one session, in which each operation takes effect atomically
/// between its start and end.
fn generate_valid_history(rng: &mut Rng) -> Vec<HistoryEntry> {
    let mut now = 0;
    let mut index = 0;
    let mut entries = vec![];
    let mut is_active = false;
    for step in 0..40 {
        let t0 = now;
        let effective_at = now + 1 + rng.below(5);
        let t1 = effective_at + rng.below(5);
        now = t1 + 1 + rng.below(3);
        let node = 1 + rng.below(3);
        let strict = rng.percent(33);
        if step == 0 {
            index += 1;
            is_active = true;
            entries.push(acked_start(index, t0, t1));
        } else if rng.percent(6) {
            index += 1;
            is_active = false;
            entries.push(acked_revocation(index, t0, t1));
        } else if is_active {
            entries.push(accepted_read(node, strict, t0, t1));
        } else {
            entries.push(rejected_read(node, strict, "session_revoked", t0, t1));
        }
    }
    entries
}

#[test]
fn valid_histories_pass_and_mutated_ones_fail() {
    let mut rng = Rng::from_env("checker");
    let mut injected = 0;
    let mut detected = 0;
    for _ in 0..1_000 {
        let valid = generate_valid_history(&mut rng);
        let violations = history_violations(&valid, STALENESS_MS);
        assert!(
            violations.is_empty(),
            "a valid history was rejected: {violations:#?}"
        );
        for mutation in mutate_history(&valid) {
            injected += 1;
            detected += usize::from(!history_violations(&mutation, STALENESS_MS).is_empty());
        }
    }
    assert!(injected > 500, "only {injected} mutations were injected");
    assert_eq!(detected, injected, "a mutation was not detected");
}

/// Returns copies of a valid history, each with one change that makes it invalid.
fn mutate_history(valid: &[HistoryEntry]) -> Vec<Vec<HistoryEntry>> {
    let mut mutations = Vec::new();
    let writes: Vec<usize> = (0..valid.len())
        .filter(|index| valid[*index].is_acknowledged())
        .collect();
    if let [.., previous, last] = writes[..] {
        // Swap the indexes of two writes that did not overlap.
        let mut entries = valid.to_vec();
        let outcome = entries[previous].ending.clone();
        entries[previous].ending = std::mem::replace(&mut entries[last].ending, outcome);
        mutations.push(entries);
    }
    if let Some(index) = valid
        .iter()
        .position(|entry| matches!(entry.ending, Refused { .. }))
    {
        // Move a rejected read before the first revocation, or turn it into a successful strict
        // read.
        let mut entries = valid.to_vec();
        entries[index].t0 = valid[0].t1 + 1;
        entries[index].t1 = valid[0].t1 + 1;
        if valid
            .iter()
            .find(|entry| matches!(entry.operation, RevokeSession { .. }))
            .is_some_and(|entry| entry.t0 > entries[index].t1)
        {
            mutations.push(entries);
        }
        let mut entries = valid.to_vec();
        let Read { strict, .. } = &mut entries[index].operation else {
            unreachable!("only reads are rejected")
        };
        *strict = true;
        entries[index].ending = Accepted;
        mutations.push(entries);
    }
    mutations
}

#[test]
fn detects_session_created_by_rejected_start() {
    let rules = |outcome: Outcome, sessions: &[&str]| {
        let user = "u".to_owned();
        let session = None;
        let start = Start { user, session };
        let list = Operation::List {
            user: "u".to_owned(),
            sessions: sessions.iter().map(ToString::to_string).collect(),
        };
        let entries = [
            acked_start(1, 0, 10),
            entry(1, start, 20, 30, outcome),
            entry(2, list, 40, 50, Accepted),
        ];
        violated_rules(&entries)
    };
    let code = "no_leader".to_owned();
    let rejection = Refused { code };
    assert!(rules(rejection.clone(), &["s"]).is_empty());
    assert_eq!(rules(rejection, &["s", "late"]), [SESSION_WITHOUT_START]);
    assert!(rules(Unknown, &["s", "late"]).is_empty());
    assert_eq!(rules(Unknown, &["s", "a", "b"]), [SESSION_WITHOUT_START]);
}

/// Returns the rules that `steps` violate. A step with an outcome is a save; a step without one is
/// a load.
fn violated_value_rules(steps: &[(u64, Option<Outcome>)]) -> Vec<&'static str> {
    let entries = steps.iter().zip(0..).map(|((save, outcome), step)| {
        let session = "s".to_owned();
        let save = *save;
        let operation = match outcome {
            Some(_) => Operation::Save { session, save },
            None => Operation::Load { session, save },
        };
        let outcome = outcome.clone().unwrap_or(Accepted);
        entry(1, operation, 10 * step, 10 * step + 5, outcome)
    });
    violated_rules(&entries.collect::<Vec<_>>())
}

#[test]
fn detects_read_of_rejected_or_unsent_value() {
    let code = "LOADING".to_owned();
    assert_eq!(
        violated_value_rules(&[(1, Some(Refused { code })), (1, None)]),
        [VALUE_WITHOUT_SAVE]
    );
    assert_eq!(
        violated_value_rules(&[(1, None), (1, Some(Acknowledged))]),
        [VALUE_WITHOUT_SAVE]
    );
}

#[test]
fn detects_read_of_overwritten_value() {
    let acked = |save| (save, Some(Acknowledged));
    assert_eq!(
        violated_value_rules(&[acked(1), acked(2), (1, None)]),
        [VALUE_STALE]
    );
    let steps = [acked(1), (2, Some(Unknown)), (2, None), (1, None)];
    assert_eq!(violated_value_rules(&steps), [VALUE_STALE]);
}

#[test]
fn unacknowledged_save_may_apply_late_or_never() {
    let unknown = (1, Some(Unknown));
    let acked = (2, Some(Acknowledged));
    assert!(violated_value_rules(&[acked.clone(), unknown.clone(), (2, None)]).is_empty());
    assert!(violated_value_rules(&[unknown, acked, (2, None), (1, None)]).is_empty());
}

fn event(connection: u64, event: &str, index: u64) -> ReceivedEvent {
    ReceivedEvent {
        connection,
        node: 1,
        received_us: 0,
        id: Some(format!("7f3ac210.{index}")),
        event: event.to_owned(),
        data: format!("{{\"index\":{index}}}"),
    }
}

fn violated_feed_rules(
    subscribers: &[Vec<ReceivedEvent>],
    acknowledged: &[u64],
) -> Vec<&'static str> {
    let violations = feed_violations(subscribers, &acknowledged.iter().copied().collect());
    violations.iter().map(|violation| violation.rule).collect()
}

#[test]
fn complete_ordered_feed_is_valid() {
    let valid = vec![
        event(1, "hello", 3),
        event(1, "revocation", 4),
        event(1, "heartbeat", 6),
        event(2, "hello", 6),
        event(2, "revocation", 7),
        event(2, "heartbeat", 7),
    ];
    assert!(violated_feed_rules(&[valid], &[2, 4, 7]).is_empty());
    let resynced = vec![
        event(1, "revocation", 4),
        event(2, "hello", 9),
        event(2, "resync", 9),
        event(2, "revocation", 4),
        event(2, "revocation", 10),
    ];
    assert!(violated_feed_rules(&[resynced], &[4, 10]).is_empty());
}

#[test]
fn detects_missing_duplicate_and_reordered_events() {
    let hello = |connection, index| event(connection, "hello", index);
    let heartbeat = || event(1, "heartbeat", 6);
    let revoked = |connection, index| event(connection, "revocation", index);
    for (events, acknowledged, rule) in [
        ([hello(1, 3), heartbeat()], Some(4), FEED_GAP),
        ([revoked(1, 4), revoked(2, 4)], Some(4), FEED_ORDER),
        ([revoked(1, 5), revoked(1, 4)], None, FEED_ORDER),
        ([heartbeat(), revoked(1, 5)], None, FEED_ORDER),
        ([hello(1, 6), revoked(1, 5)], None, FEED_ORDER),
        ([heartbeat(), hello(2, 5)], None, FEED_ORDER),
    ] {
        let violations = violated_feed_rules(&[events.to_vec()], acknowledged.as_slice());
        assert_eq!(violations, [rule], "{events:?}");
    }
    let mut modified = revoked(1, 4);
    modified.data.push(' ');
    let subscribers = [vec![revoked(1, 4)], vec![modified]];
    assert_eq!(violated_feed_rules(&subscribers, &[]), [FEED_DATA_DIFFERS]);
}

#[test]
fn revocation_event_needs_a_position() {
    let mut event = event(1, "revocation", 4);
    event.id = None;
    assert_eq!(
        violated_feed_rules(&[vec![event]], &[]),
        [FEED_POSITION_MISSING]
    );
}

#[test]
fn observed_expiry_is_final() {
    let expiry = rejected_read(2, false, "session_expired", 20, 30);
    let accept = |node, strict| accepted_read(node, strict, 31, 40);
    assert_after_start(
        &[],
        &[&expiry, &accepted_read(2, true, 25, 40), &accept(3, false)],
    );
    assert_after_start(&[STRICT_READ_STALE], &[&expiry, &accept(3, true)]);
    assert_after_start(&[ACCEPTED_AFTER_REJECTION], &[&expiry, &accept(2, false)]);
}

#[test]
fn cutoff_revokes_only_earlier_sessions() {
    let cutoff = |below| entry(1, Operation::RevokeBefore { below }, 20, 30, Acknowledged);
    assert_after_start(&[], &[&cutoff(1), &accepted_read(2, true, 31, 40)]);
    assert_after_start(
        &[STRICT_READ_STALE],
        &[&cutoff(2), &accepted_read(2, true, 31, 40)],
    );
}

#[test]
fn violation_lists_the_related_operations_in_time_order() {
    let session = "unrelated".to_owned();
    let entries = [
        accepted_read(2, true, 31, 40),
        entry(1, RevokeSession { session }, 5, 6, Unknown),
        user_revocation(None),
        rejected_read(3, false, "node_stale", 12, 15),
        acked_start(1, 0, 10),
    ];
    let [accept, _, revoke, stale, start] = &entries;
    let expected = format!(
        "{STRICT_READ_STALE}\n  {revoke}\n  {accept}\n  all related operations, by start time:\n    \
         {start}\n    {stale}\n  > {revoke}\n  > {accept}"
    );
    assert_eq!(
        history_violations(&entries, STALENESS_MS)[0].to_string(),
        expected
    );
    assert_eq!(
        accept.to_string(),
        r#"31 to 40 us, client "c", node 2: Read { session: "s", strict: true } -> Accepted"#
    );
}
