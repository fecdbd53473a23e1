//! Each rule must reject a history that violates it and accept the closest history that does not.

use crate::history::Verdict::{Active, Expired, Invalid, KeyWithdrawn, NotFound, Revoked};
use crate::history::{
    Endpoint, FeedEvent, History, JwtInfo, NewSession, NodeDigest, ObservedSession, Request,
    Response, RevokeScope, StoredKey, Verdict,
};
use crate::probes::{DiskChange, KeyRead, TtlRead, TtlWrite};
use crate::{check, rules};

type Step = (u64, Request, Response);

const RECORD: ObservedSession = ObservedSession {
    rev: 10,
    started_at: 0,
    version: 1,
    change: None,
    ended_by: None,
};
const KEY: StoredKey = StoredKey {
    number: 0,
    user: 1,
    session: None,
};
const OTHER_KEY: StoredKey = StoredKey { number: 1, ..KEY };
const REVOKE: Request = Request::Revoke(RevokeScope::User(1, None));
const VERIFY: Request = Request::Verify(JwtInfo {
    session: 0,
    version: 1,
    key: 0,
    is_unexpired: true,
});

/// Builds a history of sequential calls, each to a different node.
fn build_history(steps: &[Step]) -> History {
    let mut history = History::default();
    history.max_staleness_us = 2_000_000;
    for (node, (ms, request, response)) in (0..).zip(steps) {
        let call = history.begin(*ms, Endpoint::Node(node), *request);
        history.end(*ms, call, *response);
    }
    history
}

/// Returns the first guarantee that the history violates, or an empty string.
fn first_violation(history: &History) -> &'static str {
    let first = check(history).into_iter().next();
    first.map_or("", |violation| violation.rule.split(':').next().unwrap())
}

fn check_after_start(steps: &[Step]) -> &'static str {
    let start = (0, start(NewSession::default()), applied_at(10));
    first_violation(&build_history(&[&[start], steps].concat()))
}

fn start(params: NewSession) -> Request {
    let user = params.user.or(Some(1));
    Request::Start(NewSession { user, ..params })
}

fn applied_at(index: u64) -> Response {
    Response::Applied {
        index,
        count: 1,
        session: Some(ObservedSession {
            rev: index,
            ..RECORD
        }),
    }
}

fn read(ms: u64, session: usize, is_strict: bool, verdict: Verdict) -> Step {
    let response = Response::Verdict(verdict, (verdict != NotFound).then_some(RECORD));
    (ms, Request::Read { session, is_strict }, response)
}

fn event(index: u64, is_revocation: bool) -> FeedEvent {
    FeedEvent {
        position: Some(index),
        revocation: is_revocation.then(String::new),
        origin: String::new(),
    }
}

fn violated_rules(history: &History) -> Vec<&'static str> {
    check(history)
        .iter()
        .map(|violation| violation.rule)
        .collect()
}

#[test]
fn revocation_must_be_visible_within_staleness_bound() {
    let revoke = (5, REVOKE, applied_at(11));
    let confirm = (6, Request::Confirm(1), Response::Confirmed);
    assert_eq!(check_after_start(&[revoke, read(5, 0, true, Active)]), "G2");
    assert_eq!(
        check_after_start(&[revoke, read(2_005, 0, false, Active)]),
        ""
    );
    assert_eq!(
        check_after_start(&[revoke, read(2_006, 0, false, Active)]),
        "G3"
    );
    let accept = read(7, 0, false, Active);
    assert_eq!(check_after_start(&[revoke, confirm, accept]), "G4");
}

#[test]
fn unacknowledged_revocation_is_final_once_observed() {
    let revoke = (5, REVOKE, Response::Unknown);
    let accept = read(9, 0, true, Active);
    assert_eq!(check_after_start(&[revoke, accept]), "");
    let rejection = read(8, 0, false, Revoked);
    assert_eq!(check_after_start(&[revoke, rejection, accept]), "G2");
}

#[test]
fn revoking_actor_revokes_impersonation_session() {
    let impersonation = start(NewSession {
        user: Some(2),
        actor: Some(0),
        ..NewSession::default()
    });
    let steps = [
        (1, impersonation, applied_at(11)),
        (2, REVOKE, applied_at(12)),
    ];
    let check_with =
        |verdict| check_after_start(&[&steps[..], &[read(3, 1, true, verdict)]].concat());
    assert_eq!((check_with(Revoked), check_with(Active)), ("", "G2"));
}

#[test]
fn tag_revocation_covers_earlier_sessions_with_that_tag() {
    let login = start(NewSession {
        tag: Some(7),
        ..NewSession::default()
    });
    let check_with = |tag, verdict| {
        let revocation = (2, Request::Revoke(RevokeScope::Tag(tag)), applied_at(12));
        check_after_start(&[
            (1, login, applied_at(11)),
            revocation,
            read(3, 1, true, verdict),
        ])
    };
    assert_eq!((check_with(7, Revoked), check_with(7, Active)), ("", "G2"));
    assert_eq!((check_with(8, Revoked), check_with(8, Active)), ("G7", ""));
}

#[test]
fn login_must_not_overtake_an_operation() {
    let check_with = |follows| {
        let login = start(NewSession {
            tag: Some(7),
            follows,
            ..NewSession::default()
        });
        let revocation = (1, Request::Revoke(RevokeScope::Tag(7)), applied_at(11));
        check_after_start(&[revocation, (2, login, applied_at(12))])
    };
    let violations = [None, Some(10), Some(11)].map(check_with);
    assert_eq!(violations, ["", "Operations", ""]);
}

#[test]
fn rejected_write_must_not_be_visible() {
    let login = start(NewSession::default());
    for (response, expected) in [(Response::Unknown, ""), (Response::Rejected, "G7")] {
        let revoked = read(9, 0, true, Revoked);
        let loaded = Response::Value(Some(1));
        for steps in [
            [(5, login, response), read(9, 1, true, Active)],
            [(5, REVOKE, response), revoked],
            [
                (5, Request::Save(KEY), response),
                (9, Request::Load(KEY), loaded),
            ],
        ] {
            assert_eq!(check_after_start(&steps), expected, "{steps:?}");
        }
    }
}

#[test]
fn retry_must_not_start_a_second_session() {
    let idempotent_start = start(NewSession {
        first_attempt: Some(1),
        ..NewSession::default()
    });
    let check_retry = |response| {
        check_after_start(&[
            (1, idempotent_start, applied_at(11)),
            (2, idempotent_start, response),
        ])
    };
    assert_eq!(
        (
            check_retry(Response::Replayed(1)),
            check_retry(applied_at(12))
        ),
        ("", "G7")
    );
}

#[test]
fn acknowledged_write_must_not_be_lost() {
    assert_eq!(check_after_start(&[read(5, 0, false, NotFound)]), "G1, G10");
    assert_eq!(check_after_start(&[read(5, 0, false, Expired)]), "G5");
    assert_eq!(check_after_start(&[(5, REVOKE, applied_at(10))]), "G1");
    assert_eq!(check_after_start(&[(5, REVOKE, applied_at(9))]), "G1");
    let save = |index| (index, Request::Save(KEY), applied_at(index));
    let load = |value| (20, Request::Load(KEY), Response::Value(value));
    let check_with = |value| check_after_start(&[save(11), save(12), load(value)]);
    assert_eq!(
        [check_with(Some(2)), check_with(Some(1)), check_with(None)],
        ["", "G2", "G1"]
    );
}

#[test]
fn signing_key_is_valid_until_withdrawn() {
    let withdraw = (
        5,
        Request::Revoke(RevokeScope::SigningKey(0)),
        applied_at(11),
    );
    let verify = |verdict| (3_000, VERIFY, Response::Verdict(verdict, None));
    assert_eq!(check_after_start(&[verify(Invalid)]), "G6");
    assert_eq!(check_after_start(&[verify(KeyWithdrawn)]), "G6");
    assert_eq!(check_after_start(&[withdraw, verify(KeyWithdrawn)]), "");
    assert_eq!(check_after_start(&[withdraw, verify(Active)]), "G3");
}

#[test]
fn stream_must_deliver_each_revocation_exactly_once() {
    let check_stream = |revocations: &[u64]| {
        let mut history =
            build_history(&[(1, REVOKE, applied_at(11)), (2, REVOKE, applied_at(12))]);
        let events = revocations.iter().map(|index| event(*index, true));
        let stream = [event(10, false)].into_iter().chain(events);
        history
            .streams
            .push(stream.chain([event(12, false)]).collect());
        first_violation(&history)
    };
    assert_eq!(check_stream(&[11, 12]), "");
    assert_eq!(
        [
            check_stream(&[12]),
            check_stream(&[12, 11]),
            check_stream(&[11, 11, 12])
        ],
        ["G8"; 3]
    );
}

#[test]
fn digests_at_same_index_must_match() {
    let mut history = History::default();
    for (node, index, byte, expected) in [(1, 7, 0, ""), (2, 8, 1, ""), (3, 7, 1, "G9")] {
        let digest = [byte; 32];
        history.digests.push(NodeDigest {
            node,
            index,
            digest,
        });
        assert_eq!(first_violation(&history), expected);
    }
}

#[test]
fn detects_lost_and_duplicate_increments() {
    let count = |index, count| {
        let session = None;
        (
            index,
            Request::Increment,
            Response::Applied {
                index,
                count,
                session,
            },
        )
    };
    let unknown = (2, Request::Increment, Response::Unknown);
    assert_eq!(
        first_violation(&build_history(&[count(1, 1), unknown, count(3, 3)])),
        ""
    );
    assert_eq!(
        first_violation(&build_history(&[count(1, 1), count(3, 3)])),
        "G7"
    );
    assert_eq!(
        first_violation(&build_history(&[count(1, 1), count(3, 1)])),
        "G1"
    );
}

#[test]
fn lock_has_one_holder() {
    let first = (1, Request::Lock, applied_at(1));
    let second = (3, Request::Lock, applied_at(3));
    let unlock = |response| (2, Request::Unlock, response);
    assert_eq!(
        first_violation(&build_history(&[first, unlock(applied_at(2)), second])),
        ""
    );
    assert_eq!(
        first_violation(&build_history(&[first, unlock(Response::Unknown), second])),
        ""
    );
    assert_eq!(
        first_violation(&build_history(&[first, unlock(Response::Rejected), second])),
        "G1"
    );
}

#[test]
fn only_newly_published_signing_key_may_be_unknown() {
    let withdraw = |ms, key| {
        (
            ms,
            Request::Revoke(RevokeScope::SigningKey(key)),
            applied_at(11 + ms),
        )
    };
    let rejection = |ms| (ms, VERIFY, Response::Verdict(Invalid, None));
    let first = withdraw(5, 1);
    let second = withdraw(9, 2);
    assert_eq!(check_after_start(&[second, rejection(10)]), "G6");
    assert_eq!(check_after_start(&[first, second, rejection(2_005)]), "");
    assert_eq!(check_after_start(&[first, second, rejection(2_006)]), "G6");
}

#[test]
fn claims_change_is_visible_if_and_only_if_applied() {
    let login = (0, start(NewSession::default()), applied_at(10));
    let check_with = |response, step| {
        violated_rules(&build_history(&[
            login,
            (5, Request::Change(0), response),
            step,
        ]))
    };
    let record = Some(ObservedSession {
        version: 2,
        change: Some(1),
        ..RECORD
    });
    let stale_read = read(9, 0, true, Active);
    let current_read = (9, stale_read.1, Response::Verdict(Active, record));
    let outdated = (9, VERIFY, Response::Verdict(Verdict::Changed, None));
    for (step, rule) in [
        (current_read, rules::CLAIMS_WITHOUT_CHANGE),
        (outdated, rules::CHANGED_WITHOUT_CAUSE),
    ] {
        assert_eq!(check_with(Response::Rejected, step), [rule]);
        assert!(check_with(Response::Unknown, step).is_empty());
    }
    let changed = Response::Applied {
        index: 11,
        count: 0,
        session: record,
    };
    assert_eq!(check_with(changed, stale_read), [rules::STRICT_READ_STALE]);
}

#[test]
fn expiry_is_final_beyond_max_clock_skew() {
    let login = start(NewSession {
        ttl_ms: Some(5),
        ..NewSession::default()
    });
    let accept_at = |ms| {
        violated_rules(&build_history(&[
            (0, login, applied_at(10)),
            read(5, 0, true, Expired),
            read(ms, 0, true, Active),
        ]))
    };
    assert!(accept_at(11_005).is_empty());
    assert_eq!(accept_at(11_006), [rules::EXPIRY_UNDONE]);
}

#[test]
fn overlapping_reads_are_ordered_unless_responses_are_delayed() {
    let login = (0, start(NewSession::default()), applied_at(10));
    let mut history = build_history(&[login, (1, REVOKE, applied_at(11))]);
    let accept = read(0, 0, false, Active);
    let reject = read(0, 0, false, Revoked);
    let calls = [accept.1, reject.1].map(|read| history.begin(2, Endpoint::Node(1), read));
    history.end(3, calls[1], reject.2);
    history.end(4, calls[0], accept.2);
    assert_eq!(violated_rules(&history), [rules::ACCEPTED_AFTER_REJECTION]);
    history.has_response_delay = true;
    assert!(violated_rules(&history).is_empty());
}

#[test]
fn detects_feed_gap_by_comparing_streams() {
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
        Response::Applied {
            index,
            count,
            session,
        },
    )
}

/// Returns the rules violated if the last write is based on a read at index 10.
fn check_after_read(was_present: bool, steps: &[Step]) -> Vec<&'static str> {
    let mut history = build_history(steps);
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
    violated_rules(&history)
}

#[test]
fn late_save_must_be_dropped() {
    let expected = [rules::LATE_SAVE_APPLIED];
    let save = |version| write(13, Request::Save(KEY), version);
    for removal in [REVOKE, Request::Remove(KEY)] {
        assert_eq!(
            check_after_read(true, &[write(11, removal, 1), save(2)]),
            expected
        );
        assert!(check_after_read(true, &[write(11, removal, 1), save(0)]).is_empty());
        assert!(check_after_read(false, &[write(11, removal, 1), save(1)]).is_empty());
        assert!(check_after_read(true, &[write(10, removal, 1), save(2)]).is_empty());
    }
    let cutoff = write(11, Request::Revoke(RevokeScope::Before(0)), 1);
    for possible_removal in [(11, REVOKE, Response::Unknown), cutoff] {
        assert!(check_after_read(true, &[possible_removal, save(2)]).is_empty());
        assert_eq!(
            check_after_read(true, &[possible_removal, save(1)]),
            expected
        );
    }
}

#[test]
fn late_save_may_be_stored_after_a_change_of_keys() {
    let save = write(13, Request::Save(KEY), 1);
    let login = write(12, Request::Save(OTHER_KEY), 1);
    let renamed = write(11, Request::Move(KEY, OTHER_KEY), 2);
    assert!(check_after_read(true, &[renamed, save]).is_empty());
    assert!(check_after_read(true, &[write(11, Request::Remove(KEY), 1), login, save]).is_empty());
    assert_eq!(
        check_after_read(true, &[write(11, REVOKE, 1), login, save]),
        [rules::LATE_SAVE_APPLIED]
    );
}

#[test]
fn late_save_in_a_transaction_must_not_become_visible() {
    let removal = write(11, REVOKE, 1);
    let save = write(12, Request::Move(OTHER_KEY, KEY), 2);
    let load = |value| (13, Request::Load(KEY), Response::Value(value));
    assert!(check_after_read(true, &[removal, save, load(None)]).is_empty());
    assert_eq!(
        check_after_read(true, &[removal, save, load(Some(1))]),
        [rules::LATE_SAVE_APPLIED]
    );
}

#[test]
fn save_may_be_dropped_only_after_a_revocation() {
    let dropped = write(12, Request::Save(KEY), 0);
    let check_with = |response| check_after_read(true, &[(11, REVOKE, response), dropped]);
    assert!(check_with(Response::Unknown).is_empty());
    assert_eq!(
        check_with(Response::Rejected),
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
        let applied = write(13, transaction, 1);
        let rejected = (13, transaction, Response::Rejected);
        let changed = write(11, set, 1);
        for was_present in [false, true] {
            assert_eq!(check_after_read(was_present, &[changed, applied]), conflict);
            assert!(check_after_read(was_present, &[changed, rejected]).is_empty());
            for harmless_write in [
                write(10, set, 1),
                write(11, set, 0),
                (11, set, Response::Unknown),
            ] {
                assert!(check_after_read(was_present, &[harmless_write, applied]).is_empty());
            }
        }
        assert_eq!(
            check_after_read(true, &[write(12, clear, 1), applied]),
            conflict
        );
        for cleared in [write(12, clear, 1), (12, clear, Response::Unknown)] {
            assert!(check_after_read(false, &[changed, cleared, applied]).is_empty());
        }
    }
}

#[test]
fn session_must_expire_exactly_at_its_deadline() {
    let login = start(NewSession {
        ttl_ms: Some(500),
        ..NewSession::default()
    });
    let read_at = |cluster_ms, verdict| {
        let mut history = build_history(&[(0, login, applied_at(10)), read(1, 0, true, verdict)]);
        history.probes.verdict_times_ms.insert(1, cluster_ms);
        violated_rules(&history)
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
        let mut history = build_history(&[(0, login, applied_at(10)), read(1, 0, true, verdict)]);
        history.probes.verdict_times_ms.insert(1, cluster_ms);
        history.probes.default_deadlines_ms.insert(1, Some(900));
        violated_rules(&history)
    };
    assert!(read_at(899, Active).is_empty() && read_at(900, Expired).is_empty());
    assert_eq!(read_at(900, Active), [rules::EXPIRED_LATE]);
    assert_eq!(read_at(899, Expired), [rules::EXPIRED_EARLY]);
}

#[test]
fn value_must_expire_at_write_time_plus_ttl() {
    let set = Request::Other("WritePlain");
    let convert = Request::Other("MoveKeys");
    let read_at = |cluster_ms, value, second: Step| {
        let mut history = build_history(&[write(10, set, 1), second]);
        let probes = &mut history.probes;
        let key = 0;
        probes.timestamps_ms.extend([(9, 100), (11, 110)]);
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
        violated_rules(&history)
    };
    for unrelated in [write(12, set, 1), (11, set, Response::Rejected)] {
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
fn full_disk_must_reject_writes_that_add_data() {
    let with_full_disk = |request, node, from_ms, until_ms| {
        let mut history = build_history(&[write(10, request, 1)]);
        history.probes.terms.insert(10, 7);
        history.probes.leaders.insert(7, 1);
        for (at_ms, is_full) in [(from_ms, true), (until_ms, false)] {
            history.probes.disk_changes.push(DiskChange {
                node,
                at_ms,
                is_full,
            });
        }
        violated_rules(&history)
    };
    for request in [
        start(NewSession::default()),
        Request::Save(KEY),
        Request::Increment,
    ] {
        assert_eq!(
            with_full_disk(request, 1, 9, 11),
            [rules::FULL_DISK_ACCEPTED_WRITE]
        );
        assert!(with_full_disk(request, 2, 9, 11).is_empty());
        assert!(with_full_disk(request, 1, 10, 11).is_empty());
        assert!(with_full_disk(request, 1, 9, 10).is_empty());
    }
    assert!(with_full_disk(REVOKE, 1, 9, 11).is_empty());
}

#[test]
fn full_disk_must_not_block_a_revocation() {
    let check_rejected = |request| {
        let mut history = build_history(&[(1, request, Response::Unavailable)]);
        history.probes.disk_rejections.insert(0);
        violated_rules(&history)
    };
    assert!(check_rejected(Request::Save(KEY)).is_empty());
    assert_eq!(check_rejected(REVOKE), [rules::FULL_DISK_BLOCKED_REMOVAL]);
}

#[test]
fn operation_must_select_the_sessions_that_it_ends_or_changes() {
    let ended = ObservedSession {
        ended_by: Some(1),
        ..RECORD
    };
    let changed = ObservedSession {
        change: Some(1),
        ..RECORD
    };
    let revoke: fn(u64) -> Request = |tag| Request::Revoke(RevokeScope::Tag(tag));
    for (operation, response) in [
        (revoke, Response::Verdict(Revoked, Some(ended))),
        (Request::ChangeTag, Response::Verdict(Active, Some(changed))),
    ] {
        for (tag, index, is_selected) in [(7, 11, true), (8, 11, false), (7, 9, false)] {
            let login = start(NewSession {
                tag: Some(7),
                ..NewSession::default()
            });
            let history = build_history(&[
                (0, login, applied_at(10)),
                (
                    1,
                    operation(tag),
                    Response::Applied {
                        index,
                        count: 1,
                        session: None,
                    },
                ),
                (
                    2,
                    Request::Read {
                        session: 0,
                        is_strict: true,
                    },
                    response,
                ),
            ]);
            let is_reported = violated_rules(&history).contains(&rules::OPERATION_TOO_WIDE);
            assert_eq!(is_reported, !is_selected, "{:?} at {index}", operation(tag));
        }
    }
}
