//! Each rule must reject a history that violates it and accept the closest history that does not.

use crate::history::Verdict::{Active, Expired, Invalid, KeyWithdrawn, NotFound, Revoked};
use crate::history::{
    FeedEvent, History, JwtFacts, NewSession, Place, Reach, Request, Response, SeenSession,
    ShownDigest, StoredKey, Verdict,
};
use crate::probes::{DiskChange, KeyRead, TtlRead, TtlWrite};
use crate::{check, rules};

type Step = (u64, Request, Response);

const SEEN: SeenSession = SeenSession {
    rev: 10,
    started_at: 0,
    version: 1,
    change: None,
};
const KEY: StoredKey = StoredKey {
    number: 0,
    user: 1,
    session: None,
};
const OTHER_KEY: StoredKey = StoredKey { number: 1, ..KEY };
const REVOKE: Request = Request::Revoke(Reach::User(1, None));
const VERIFY: Request = Request::Verify(JwtFacts {
    session: 0,
    version: 1,
    key: 0,
    is_young: true,
});

/// Builds a history of sequential calls, each to a different node.
fn history(steps: &[Step]) -> History {
    let mut history = History::default();
    history.max_staleness_us = 2_000_000;
    for (node, (ms, request, response)) in (0..).zip(steps) {
        let call = history.begin(*ms, Place::Node(node), *request);
        history.end(*ms, call, *response);
    }
    history
}

/// Returns the first guarantee that the history violates, or an empty string.
fn broken(history: &History) -> &'static str {
    let first = check(history).into_iter().next();
    first.map_or("", |violation| violation.rule.split(':').next().unwrap())
}

fn after_a_start(steps: &[Step]) -> &'static str {
    let start = (0, start(NewSession::default()), done(10));
    broken(&history(&[&[start], steps].concat()))
}

fn start(new: NewSession) -> Request {
    let user = new.user.or(Some(1));
    Request::Start(NewSession { user, ..new })
}

fn done(index: u64) -> Response {
    Response::Done {
        index,
        count: 1,
        session: Some(SeenSession { rev: index, ..SEEN }),
    }
}

fn read(ms: u64, session: usize, is_strict: bool, verdict: Verdict) -> Step {
    let response = Response::Verdict(verdict, (verdict != NotFound).then_some(SEEN));
    (ms, Request::Read { session, is_strict }, response)
}

fn event(index: u64, is_revocation: bool) -> FeedEvent {
    FeedEvent {
        position: Some(index),
        revocation: is_revocation.then(String::new),
        origin: String::new(),
    }
}

fn broken_rules(history: &History) -> Vec<&'static str> {
    check(history)
        .iter()
        .map(|violation| violation.rule)
        .collect()
}

#[test]
fn revocation_must_show_in_time() {
    let revoke = (5, REVOKE, done(11));
    let confirm = (6, Request::Confirm(1), Response::Confirmed);
    assert_eq!(after_a_start(&[revoke, read(5, 0, true, Active)]), "G2");
    assert_eq!(after_a_start(&[revoke, read(2_005, 0, false, Active)]), "");
    assert_eq!(
        after_a_start(&[revoke, read(2_006, 0, false, Active)]),
        "G3"
    );
    let accept = read(7, 0, false, Active);
    assert_eq!(after_a_start(&[revoke, confirm, accept]), "G4");
}

#[test]
fn unknown_revocation_counts_once_it_shows() {
    let (revoke, accept) = ((5, REVOKE, Response::Unknown), read(9, 0, true, Active));
    assert_eq!(after_a_start(&[revoke, accept]), "");
    let refusal = read(8, 0, false, Revoked);
    assert_eq!(after_a_start(&[revoke, refusal, accept]), "G2");
}

#[test]
fn acting_session_ends_with_its_actor() {
    let acting = start(NewSession {
        user: Some(2),
        actor: Some(0),
        ..NewSession::default()
    });
    let steps = [(1, acting, done(11)), (2, REVOKE, done(12))];
    let then = |verdict| after_a_start(&[&steps[..], &[read(3, 1, true, verdict)]].concat());
    assert_eq!((then(Revoked), then(Active)), ("", "G2"));
}

#[test]
fn refused_write_must_never_show() {
    let login = start(NewSession::default());
    for (response, expected) in [(Response::Unknown, ""), (Response::Refused, "G7")] {
        let (revoked, loaded) = (read(9, 0, true, Revoked), Response::Value(Some(1)));
        for steps in [
            [(5, login, response), read(9, 1, true, Active)],
            [(5, REVOKE, response), revoked],
            [
                (5, Request::Save(KEY), response),
                (9, Request::Load(KEY), loaded),
            ],
        ] {
            assert_eq!(after_a_start(&steps), expected, "{steps:?}");
        }
    }
}

#[test]
fn retry_starts_no_second_session() {
    let keyed = start(NewSession {
        retries: Some(1),
        ..NewSession::default()
    });
    let retried = |response| after_a_start(&[(1, keyed, done(11)), (2, keyed, response)]);
    assert_eq!(
        (retried(Response::Replayed(1)), retried(done(12))),
        ("", "G7")
    );
}

#[test]
fn acknowledged_write_must_stay() {
    assert_eq!(after_a_start(&[read(5, 0, false, NotFound)]), "G1, G10");
    assert_eq!(after_a_start(&[read(5, 0, false, Expired)]), "G5");
    assert_eq!(after_a_start(&[(5, REVOKE, done(10))]), "G1");
    assert_eq!(after_a_start(&[(5, REVOKE, done(9))]), "G1");
    let save = |index| (index, Request::Save(KEY), done(index));
    let load = |value| (20, Request::Load(KEY), Response::Value(value));
    let then = |value| after_a_start(&[save(11), save(12), load(value)]);
    assert_eq!([then(Some(2)), then(Some(1)), then(None)], ["", "G2", "G1"]);
}

#[test]
fn only_a_withdrawal_ends_a_key() {
    let withdraw = (5, Request::Revoke(Reach::SigningKey(0)), done(11));
    let verify = |verdict| (3_000, VERIFY, Response::Verdict(verdict, None));
    assert_eq!(after_a_start(&[verify(Invalid)]), "G6");
    assert_eq!(after_a_start(&[verify(KeyWithdrawn)]), "G6");
    assert_eq!(after_a_start(&[withdraw, verify(KeyWithdrawn)]), "");
    assert_eq!(after_a_start(&[withdraw, verify(Active)]), "G3");
}

#[test]
fn stream_must_have_each_revocation_once() {
    let with = |revocations: &[u64]| {
        let mut history = history(&[(1, REVOKE, done(11)), (2, REVOKE, done(12))]);
        let events = revocations.iter().map(|index| event(*index, true));
        let stream = [event(10, false)].into_iter().chain(events);
        history
            .streams
            .push(stream.chain([event(12, false)]).collect());
        broken(&history)
    };
    assert_eq!(with(&[11, 12]), "");
    assert_eq!(
        [with(&[12]), with(&[12, 11]), with(&[11, 11, 12])],
        ["G8"; 3]
    );
}

#[test]
fn digests_of_one_entry_must_agree() {
    let mut history = History::default();
    for (node, index, byte, expected) in [(1, 7, 0, ""), (2, 8, 1, ""), (3, 7, 1, "G9")] {
        let digest = [byte; 32];
        history.digests.push(ShownDigest {
            node,
            index,
            digest,
        });
        assert_eq!(broken(&history), expected);
    }
}

#[test]
fn counter_counts_each_call_once() {
    let count = |index, count| {
        let session = None;
        (
            index,
            Request::Count,
            Response::Done {
                index,
                count,
                session,
            },
        )
    };
    let unknown = (2, Request::Count, Response::Unknown);
    assert_eq!(broken(&history(&[count(1, 1), unknown, count(3, 3)])), "");
    assert_eq!(broken(&history(&[count(1, 1), count(3, 3)])), "G7");
    assert_eq!(broken(&history(&[count(1, 1), count(3, 1)])), "G1");
}

#[test]
fn lock_has_one_holder() {
    let (first, second) = ((1, Request::Lock, done(1)), (3, Request::Lock, done(3)));
    let unlock = |response| (2, Request::Unlock, response);
    assert_eq!(broken(&history(&[first, unlock(done(2)), second])), "");
    assert_eq!(
        broken(&history(&[first, unlock(Response::Unknown), second])),
        ""
    );
    assert_eq!(
        broken(&history(&[first, unlock(Response::Refused), second])),
        "G1"
    );
}

#[test]
fn only_a_signer_just_published_may_be_unknown() {
    let withdraw = |ms, key| (ms, Request::Revoke(Reach::SigningKey(key)), done(11 + ms));
    let refusal = |ms| (ms, VERIFY, Response::Verdict(Invalid, None));
    let (first, second) = (withdraw(5, 1), withdraw(9, 2));
    assert_eq!(after_a_start(&[second, refusal(10)]), "G6");
    assert_eq!(after_a_start(&[first, second, refusal(2_005)]), "");
    assert_eq!(after_a_start(&[first, second, refusal(2_006)]), "G6");
}

#[test]
fn change_needs_a_cause_and_must_show() {
    let login = (0, start(NewSession::default()), done(10));
    let then =
        |response, step| broken_rules(&history(&[login, (5, Request::Change(0), response), step]));
    let seen = Some(SeenSession {
        version: 2,
        change: Some(1),
        ..SEEN
    });
    let old = read(9, 0, true, Active);
    let new = (9, old.1, Response::Verdict(Active, seen));
    let outdated = (9, VERIFY, Response::Verdict(Verdict::Changed, None));
    for (step, rule) in [
        (new, rules::CLAIMS_WITHOUT_CHANGE),
        (outdated, rules::CHANGED_WITHOUT_CAUSE),
    ] {
        assert_eq!(then(Response::Refused, step), [rule]);
        assert!(then(Response::Unknown, step).is_empty());
    }
    let changed = Response::Done {
        index: 11,
        count: 0,
        session: seen,
    };
    assert_eq!(then(changed, old), [rules::STRICT_READ_STALE]);
}

#[test]
fn expiry_is_final_after_the_clock_error() {
    let login = start(NewSession {
        ttl_ms: Some(5),
        ..NewSession::default()
    });
    let accept_at = |ms| {
        broken_rules(&history(&[
            (0, login, done(10)),
            read(5, 0, true, Expired),
            read(ms, 0, true, Active),
        ]))
    };
    assert!(accept_at(11_005).is_empty());
    assert_eq!(accept_at(11_006), [rules::EXPIRY_UNDONE]);
}

#[test]
fn overlapping_reads_are_ordered_unless_responses_are_delayed() {
    let login = (0, start(NewSession::default()), done(10));
    let mut history = history(&[login, (1, REVOKE, done(11))]);
    let (accept, reject) = (read(0, 0, false, Active), read(0, 0, false, Revoked));
    let calls = [accept.1, reject.1].map(|read| history.begin(2, Place::Node(1), read));
    history.end(3, calls[1], reject.2);
    history.end(4, calls[0], accept.2);
    assert_eq!(broken_rules(&history), [rules::ACCEPTED_AFTER_REJECTION]);
    history.delays_responses = true;
    assert!(broken_rules(&history).is_empty());
}

#[test]
fn stream_must_have_what_another_stream_received() {
    let streams = [
        vec![event(11, true)],
        vec![event(10, false), event(12, false)],
    ];
    assert_eq!(crate::check_feed(&streams, [])[0].rule, rules::FEED_GAP);
}

/// Builds an acknowledged write. `index` is both its log index and its time in milliseconds.
fn write(index: u64, request: Request, count: u64) -> Step {
    let session = None;
    (
        index,
        request,
        Response::Done {
            index,
            count,
            session,
        },
    )
}

/// Returns the rules violated if the last write is based on a read at index 10.
fn after_a_read(was_present: bool, steps: &[Step]) -> Vec<&'static str> {
    let mut history = history(steps);
    assert!(check(&history).is_empty(), "the rule must need probes");
    let last = steps.iter().rposition(|step| step.1.is_write()).unwrap();
    let reads = match steps[last].1 {
        Request::Save(KEY) | Request::Move(_, KEY) => &mut history.probes.save_reads,
        _ => &mut history.probes.watches,
    };
    reads.insert(
        last,
        KeyRead {
            index: 10,
            was_present,
        },
    );
    broken_rules(&history)
}

#[test]
fn late_save_must_be_dropped() {
    let late = [rules::LATE_SAVE_APPLIED];
    let save = |version| write(13, Request::Save(KEY), version);
    for end in [REVOKE, Request::Remove(KEY), Request::Move(KEY, OTHER_KEY)] {
        assert_eq!(after_a_read(true, &[write(11, end, 1), save(2)]), late);
        assert!(after_a_read(true, &[write(11, end, 1), save(0)]).is_empty());
        assert!(after_a_read(false, &[write(11, end, 1), save(1)]).is_empty());
        assert!(after_a_read(true, &[write(10, end, 1), save(2)]).is_empty());
    }
    let cutoff = write(11, Request::Revoke(Reach::Before(0)), 1);
    for possible_end in [(11, REVOKE, Response::Unknown), cutoff] {
        assert!(after_a_read(true, &[possible_end, save(2)]).is_empty());
        assert_eq!(after_a_read(true, &[possible_end, save(1)]), late);
    }
}

#[test]
fn late_save_in_a_transaction_must_not_become_visible() {
    let (end, save) = (
        write(11, REVOKE, 1),
        write(12, Request::Move(OTHER_KEY, KEY), 2),
    );
    let load = |value| (13, Request::Load(KEY), Response::Value(value));
    assert!(after_a_read(true, &[end, save, load(None)]).is_empty());
    assert_eq!(
        after_a_read(true, &[end, save, load(Some(1))]),
        [rules::LATE_SAVE_APPLIED]
    );
}

#[test]
fn dropped_save_needs_a_cause() {
    let dropped = write(12, Request::Save(KEY), 0);
    let after = |response| after_a_read(true, &[(11, REVOKE, response), dropped]);
    assert!(after(Response::Unknown).is_empty());
    assert_eq!(
        after(Response::Refused),
        [rules::SAVE_DROPPED_WITHOUT_CAUSE]
    );
}

#[test]
fn transaction_must_fail_if_its_key_has_changed() {
    let conflict = [rules::CONFLICT_IGNORED];
    for (set, clear, transaction) in [
        (Request::Save(KEY), REVOKE, Request::Move(KEY, OTHER_KEY)),
        (Request::Lock, Request::Unlock, Request::Unlock),
    ] {
        let (applied, rejected) = (
            write(13, transaction, 1),
            (13, transaction, Response::Refused),
        );
        let changed = write(11, set, 1);
        for was_present in [false, true] {
            assert_eq!(after_a_read(was_present, &[changed, applied]), conflict);
            assert!(after_a_read(was_present, &[changed, rejected]).is_empty());
            for harmless in [
                write(10, set, 1),
                write(11, set, 0),
                (11, set, Response::Unknown),
            ] {
                assert!(after_a_read(was_present, &[harmless, applied]).is_empty());
            }
        }
        assert_eq!(
            after_a_read(true, &[write(12, clear, 1), applied]),
            conflict
        );
        for cleared in [write(12, clear, 1), (12, clear, Response::Unknown)] {
            assert!(after_a_read(false, &[changed, cleared, applied]).is_empty());
        }
    }
}

#[test]
fn session_expires_exactly_in_cluster_time() {
    let login = start(NewSession {
        ttl_ms: Some(500),
        ..NewSession::default()
    });
    let read_at = |cluster_ms, verdict| {
        let mut history = history(&[(0, login, done(10)), read(1, 0, true, verdict)]);
        history.probes.verdict_times_ms.insert(1, cluster_ms);
        broken_rules(&history)
    };
    assert!(read_at(499, Active).is_empty() && read_at(500, Expired).is_empty());
    assert_eq!(read_at(500, Active), [rules::EXPIRED_LATE]);
    assert_eq!(read_at(499, Expired), [rules::EXPIRED_EARLY]);
}

#[test]
fn default_lifetimes_determine_the_deadline() {
    let login = start(NewSession {
        ttl_ms: Some(500),
        ..NewSession::default()
    });
    let read_at = |cluster_ms, verdict| {
        let mut history = history(&[(0, login, done(10)), read(1, 0, true, verdict)]);
        history.probes.verdict_times_ms.insert(1, cluster_ms);
        history.probes.default_deadlines_ms.insert(1, Some(900));
        broken_rules(&history)
    };
    assert!(read_at(899, Active).is_empty() && read_at(900, Expired).is_empty());
    assert_eq!(read_at(900, Active), [rules::EXPIRED_LATE]);
    assert_eq!(read_at(899, Expired), [rules::EXPIRED_EARLY]);
}

#[test]
fn value_expires_within_the_bounds_of_its_stamp() {
    let (set, convert) = (Request::Other("WritePlain"), Request::Other("MoveKeys"));
    let read_at = |cluster_ms, value, second: Step| {
        let mut history = history(&[write(10, set, 1), second]);
        let (probes, key) = (&mut history.probes, 0);
        probes.stamps_ms.extend([(9, 100), (11, 110)]);
        probes.ttl_writes.insert(0, TtlWrite { key, ttl_ms: 500 });
        if second.1 == set {
            probes.ttl_writes.insert(1, TtlWrite { key, ttl_ms: 1 });
        }
        probes.ttl_reads.push(TtlRead {
            node: 1,
            key,
            index: 11,
            cluster_ms,
            value,
        });
        broken_rules(&history)
    };
    for unrelated in [write(12, set, 1), (11, set, Response::Refused)] {
        assert!(read_at(609, Some(0), unrelated).is_empty());
        assert_eq!(
            read_at(610, Some(0), unrelated),
            [rules::VALUE_EXPIRED_LATE]
        );
        assert!(read_at(600, None, unrelated).is_empty());
        assert_eq!(read_at(599, None, unrelated), [rules::VALUE_EXPIRED_EARLY]);
    }
    for cause in [
        write(11, set, 1),
        (11, set, Response::Unknown),
        write(11, convert, 1),
    ] {
        assert!(read_at(599, None, cause).is_empty());
    }
}

#[test]
fn leader_with_a_full_disk_must_reject_growth() {
    let with_full_disk = |request, node, from_ms, until_ms| {
        let mut history = history(&[write(10, request, 1)]);
        history.probes.terms.insert(10, 7);
        history.probes.leaders.insert(7, 1);
        for (at_ms, is_full) in [(from_ms, true), (until_ms, false)] {
            history.probes.disk_changes.push(DiskChange {
                node,
                at_ms,
                is_full,
            });
        }
        broken_rules(&history)
    };
    for growth in [
        start(NewSession::default()),
        Request::Save(KEY),
        Request::Count,
    ] {
        assert_eq!(with_full_disk(growth, 1, 9, 11), [rules::FULL_DISK_GREW]);
        assert!(with_full_disk(growth, 2, 9, 11).is_empty());
        assert!(with_full_disk(growth, 1, 10, 11).is_empty());
        assert!(with_full_disk(growth, 1, 9, 10).is_empty());
    }
    assert!(with_full_disk(REVOKE, 1, 9, 11).is_empty());
}

#[test]
fn full_disk_must_not_block_a_revocation() {
    let rejected = |request| {
        let mut history = history(&[(1, request, Response::Unavailable)]);
        history.probes.disk_rejections.insert(0);
        broken_rules(&history)
    };
    assert!(rejected(Request::Save(KEY)).is_empty());
    assert_eq!(rejected(REVOKE), [rules::FULL_DISK_BLOCKED_REMOVAL]);
}
