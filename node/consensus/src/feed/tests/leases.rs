//! Tests [`Leases`], both directly and against a simple model that never evicts entries.

use crate::feed::leases::{ACCEPTING_MAX, ROWS_MAX};
use crate::feed::{
    AckStatus, GONE_MAX, LeaseCountUnknown, Leases, Report, StaleMode, WaitingVerifiers, Why,
    lease_ms,
};
use curfew_model::domain::LogIndex;
use curfew_platform::clock::BootTime;
use proptest::prelude::*;

const S_MS: u64 = 2_000;

fn at(ms: u64) -> BootTime {
    BootTime(ms * 1000)
}

/// Creates a table for a process that started at time zero.
fn old() -> Leases {
    Leases::new(at(0), GONE_MAX)
}

fn rows(report: &Report) -> Vec<(&str, Why, Option<u64>, u64)> {
    report
        .rows
        .iter()
        .map(
            |WaitingVerifiers {
                 key_name,
                 why,
                 accept_seconds,
                 verifiers,
             }| (key_name.as_str(), *why, *accept_seconds, *verifiers),
        )
        .collect()
}

#[test]
fn open_stream_counts_until_it_acknowledges() {
    let mut leases = old();
    leases.open("1-a", "app", StaleMode::FailClosed, 7, at(0));
    leases.open("1-b", "app", StaleMode::Ask, 9, at(0));
    assert_eq!(
        leases.ack_status(7, at(10_000), S_MS),
        AckStatus::Complete,
        "nothing was told after what they have"
    );
    assert_eq!(
        (leases.lowest(), leases.ack_status(8, at(10_000), S_MS)),
        (7, AckStatus::Acks)
    );
    let report = leases.report(8, at(10_000), at(10_000), S_MS);
    assert_eq!(
        (report.complete, report.acked, report.waiting, rows(&report)),
        (false, 1, 1, vec![("app", Why::Silent, None, 1)])
    );
    assert_eq!(
        (
            leases.ack("1-a", 12),
            leases.ack("1-a", 3),
            leases.ack("nobody", 3)
        ),
        (Some(7), Some(12), None)
    );
    assert_eq!(
        (leases.lowest(), leases.ack_status(9, at(10_000), S_MS)),
        (9, AckStatus::Complete)
    );
}

#[test]
fn closed_stream_counts_until_its_lease_ends() {
    let mut leases = old();
    leases.open("1-a", "app", StaleMode::FailClosed, 7, at(0));
    leases.close("1-a", at(10_000), S_MS);
    let ends = at(10_000 + lease_ms(S_MS));
    assert_eq!((leases.lowest(), lease_ms(S_MS)), (LogIndex::MAX, 2_002));
    assert_eq!(
        leases.ack_status(8, at(10_001), S_MS),
        AckStatus::Until(ends),
        "the drift of the clocks is counted"
    );
    assert_eq!(
        leases.ack_status(7, at(10_001), S_MS),
        AckStatus::Complete,
        "it has applied what it said"
    );
    let waiting = leases.report(8, at(10_001), at(10_001), S_MS);
    assert_eq!(
        (waiting.waiting, waiting.expired, rows(&waiting)),
        (1, 0, vec![("app", Why::Gone, None, 1)])
    );
    let over = leases.report(8, at(10_001), ends, S_MS);
    assert_eq!(
        (over.complete, over.waiting, over.expired, rows(&over)),
        (true, 0, 1, vec![("app", Why::Expired, None, 1)])
    );
    let nobody = Report {
        complete: true,
        accepting_known_ms: 12_002,
        ..Report::default()
    };
    assert_eq!(
        leases.report(8, ends, ends, S_MS),
        nobody,
        "who asks later did not wait for it"
    );
}

#[test]
fn late_verifier_counts_at_its_earlier_stream() {
    let mut leases = old();
    leases.open("1-a", "app", StaleMode::FailClosed, 7, at(10_000));
    leases.open("1-b", "app", StaleMode::FailClosed, 8, at(10_001));
    leases.open("1-c", "app", StaleMode::FailClosed, 7, at(10_001));
    leases.ack("1-a", 8);
    let report = leases.report(8, at(10_000), at(10_002), S_MS);
    assert_eq!(
        (report.acked, report.waiting),
        (1, 1),
        "unless it lacks what was asked for"
    );
    assert_eq!(leases.report(8, at(10_001), at(10_002), S_MS).acked, 2);
    leases.open(
        "1-d",
        "edge",
        StaleMode::Accept { seconds: 60 },
        7,
        at(10_001),
    );
    assert_eq!(leases.followers(), (3, 1));
}

#[test]
fn unbounded_verifiers_are_always_listed() {
    let mut leases = old();
    for n in 0..ROWS_MAX + 4 {
        leases.open(
            &format!("1-{n}"),
            &format!("app-{n:02}"),
            StaleMode::FailClosed,
            7,
            at(0),
        );
    }
    leases.open(
        "1-edge",
        "zeta",
        StaleMode::Accept { seconds: 60 },
        7,
        at(0),
    );
    let report = leases.report(8, at(10_000), at(10_000), S_MS);
    assert_eq!(
        (report.waiting, report.unbounded, report.rows.len()),
        (ROWS_MAX as u64 + 4, 1, ROWS_MAX + 1)
    );
    assert_eq!(rows(&report)[0], ("zeta", Why::Silent, Some(60), 1));
}

#[test]
fn accepting_verifier_is_listed_after_its_stream_closes() {
    let mut leases = old();
    leases.open("1-a", "edge", StaleMode::Accept { seconds: 60 }, 7, at(0));
    assert_eq!(leases.ack_status(8, at(10_000), S_MS), AckStatus::Acks);
    leases.close("1-a", at(10_000), S_MS);
    for ms in [10_000, 72_061] {
        let report = leases.report(8, at(ms), at(ms), S_MS);
        assert_eq!(
            (report.complete, report.waiting, report.unbounded),
            (true, 0, 1),
            "at {ms}: no wait is long enough"
        );
        assert_eq!(rows(&report), [("edge", Why::Gone, Some(60), 1)]);
    }
    assert_eq!(
        leases.report(8, at(72_062), at(72_062), S_MS).unbounded,
        0,
        "what it said is over"
    );
    leases.open("1-b", "edge", StaleMode::Accept { seconds: 60 }, 8, at(0));
    assert_eq!(
        leases.report(8, at(72_062), at(72_062), S_MS).acked,
        1,
        "who has it refuses it, stale or not"
    );
}

#[test]
fn forgotten_accepting_verifiers_reset_the_known_time() {
    let mut leases = Leases::new(at(10_000), GONE_MAX);
    let known_ms = |leases: &Leases, ms| leases.report(8, at(ms), at(ms), S_MS).accepting_known_ms;
    assert_eq!(
        (known_ms(&leases, 10_000), known_ms(&leases, 12_345)),
        (0, 2_345)
    );
    let close = |leases: &mut Leases, n: usize, seconds| {
        leases.open(
            &format!("1-{n}"),
            "edge",
            StaleMode::Accept { seconds },
            7,
            at(0),
        );
        leases.close(&format!("1-{n}"), at(20_000), S_MS);
    };
    close(&mut leases, 0, 30);
    (1..ACCEPTING_MAX).for_each(|n| close(&mut leases, n, 60));
    assert_eq!(
        known_ms(&leases, 20_000),
        10_000,
        "as many as there is room for"
    );
    close(&mut leases, ACCEPTING_MAX, 60);
    let ends_ms = 20_000 + 2_002 + 30_030;
    assert_eq!(
        (known_ms(&leases, ends_ms - 1), known_ms(&leases, ends_ms)),
        (0, ends_ms - 10_000),
        "one is forgotten until it can accept no more"
    );
    assert_eq!(
        leases.report(8, at(ends_ms), at(ends_ms), S_MS).unbounded,
        ACCEPTING_MAX as u64
    );
}

#[test]
fn young_process_and_full_table_are_in_doubt() {
    let mut leases = Leases::new(at(10_000), 1);
    let known_from = at(12_002);
    assert_eq!(
        leases.ack_status(8, at(10_000), S_MS),
        AckStatus::Until(known_from)
    );
    assert_eq!(
        leases.report(8, at(10_000), at(12_001), S_MS).doubt,
        Some(LeaseCountUnknown::Young)
    );
    assert_eq!(leases.ack_status(8, known_from, S_MS), AckStatus::Complete);
    assert_eq!(
        leases.ack_status(8, known_from, 10_000),
        AckStatus::Until(at(20_010)),
        "the process before it was bound by more"
    );
    for (n, closed_ms) in [("1-a", 30_000), ("1-b", 30_500)] {
        leases.open(n, "app", StaleMode::FailClosed, 9, at(0));
        leases.close(n, at(closed_ms), S_MS);
    }
    // The first stream was dropped from the table, so it is unknown whether its verifier had
    // applied the entry.
    assert_eq!(
        leases.ack_status(8, at(30_600), S_MS),
        AckStatus::Until(at(32_002))
    );
    assert_eq!(
        leases.report(8, at(30_600), at(30_600), S_MS).doubt,
        Some(LeaseCountUnknown::Forgotten)
    );
    assert_eq!(leases.ack_status(8, at(32_002), S_MS), AckStatus::Complete);
}

#[derive(Clone, Debug)]
enum LeaseStep {
    Open {
        who: usize,
        mode: StaleMode,
        has: LogIndex,
    },
    Ack {
        who: usize,
        index: LogIndex,
    },
    Close {
        who: usize,
        max_staleness_ms: u64,
    },
    Pass {
        ms: u64,
    },
    Ask {
        needed: LogIndex,
        waited_ms: u64,
    },
}

fn steps() -> impl Strategy<Value = Vec<LeaseStep>> {
    let mode = prop_oneof![
        Just(StaleMode::FailClosed),
        Just(StaleMode::Ask),
        (1u64..30).prop_map(|seconds| StaleMode::Accept { seconds })
    ];
    let step = prop_oneof![
        2 => (0usize..6, mode, 0u64..20).prop_map(|(who, mode, has)| LeaseStep::Open { who, mode, has }),
        2 => (0usize..6, 0u64..20).prop_map(|(who, index)| LeaseStep::Ack { who, index }),
        2 => (0usize..6, 500u64..5_000).prop_map(|(who, max_staleness_ms)| LeaseStep::Close { who, max_staleness_ms }),
        3 => (0u64..3_000).prop_map(|ms| LeaseStep::Pass { ms }),
        3 => (0u64..20, 0u64..2_000).prop_map(|(needed, waited_ms)| LeaseStep::Ask { needed, waited_ms }),
    ];
    prop::collection::vec(step, 1..80)
}

/// A verifier's stream in the model.
#[derive(Clone, Debug)]
struct ModelStream {
    who: usize,
    accept_seconds: Option<u64>,
    acked: LogIndex,
    /// Set when the stream closes: the lease's expiry, and the time at which the verifier stops
    /// accepting JWTs while stale.
    closed: Option<(BootTime, BootTime)>,
}

impl ModelStream {
    fn is_open(&self, who: usize) -> bool {
        self.who == who && self.closed.is_none()
    }

    /// Returns whether a confirmation must wait for this verifier at `now`.
    fn may_accept_at(&self, needed: LogIndex, now: BootTime) -> bool {
        self.acked < needed
            && self
                .closed
                .is_none_or(|(lease_ends, _)| self.accept_seconds.is_none() && lease_ends > now)
    }

    fn counts(&self, asked: BootTime, now: BootTime) -> bool {
        let Some((lease_ends, accepts_until)) = self.closed else {
            return true;
        };
        if self.accept_seconds.is_some() {
            accepts_until > now
        } else {
            lease_ends > asked
        }
    }
}

fn write_down(
    all: &mut Vec<ModelStream>,
    leases: &mut Leases,
    step: &LeaseStep,
    now: &mut BootTime,
) {
    match step {
        LeaseStep::Open { who, mode, has } if !all.iter().any(|it| it.is_open(*who)) => {
            let accept_seconds = if let StaleMode::Accept { seconds } = mode {
                Some(*seconds)
            } else {
                None
            };
            all.push(ModelStream {
                who: *who,
                accept_seconds,
                acked: *has,
                closed: None,
            });
            leases.open(
                &who.to_string(),
                &format!("key-{}", who % 2),
                *mode,
                *has,
                *now,
            );
        }
        LeaseStep::Ack { who, index } => {
            let known = all.iter_mut().find(|it| it.is_open(*who));
            assert_eq!(
                leases.ack(&who.to_string(), *index),
                known.as_ref().map(|it| it.acked)
            );
            if let Some(it) = known {
                it.acked = it.acked.max(*index);
            }
        }
        LeaseStep::Close {
            who,
            max_staleness_ms,
        } => {
            leases.close(&who.to_string(), *now, *max_staleness_ms);
            if let Some(it) = all.iter_mut().find(|it| it.is_open(*who)) {
                let lease_ends = now.plus_ms(lease_ms(*max_staleness_ms));
                it.closed = Some((
                    lease_ends,
                    lease_ends.plus_ms(lease_ms(it.accept_seconds.unwrap_or(0) * 1000)),
                ));
            }
        }
        LeaseStep::Pass { ms } => *now = now.plus_ms(*ms),
        LeaseStep::Open { .. } | LeaseStep::Ask { .. } => {}
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    /// Without evictions, a confirmation waits for exactly the verifiers that may accept the
    /// session, and counts each one once.
    #[test]
    fn leases_match_the_model(steps in steps()) {
        let (mut leases, mut all, mut now) = (old(), Vec::new(), at(60_000));
        for step in &steps {
            write_down(&mut all, &mut leases, step, &mut now);
            let LeaseStep::Ask { needed, waited_ms } = step else { continue };
            let asked = now;
            // An expired lease is kept as long as a confirmation may wait for it.
            now = now.plus_ms(*waited_ms);
            let status = leases.ack_status(*needed, now, 5_000);
            prop_assert_eq!(status == AckStatus::Complete, !all.iter().any(|it| it.may_accept_at(*needed, now)));
            if let AckStatus::Until(until) = status {
                prop_assert!(all.iter().all(|it| !it.may_accept_at(*needed, until)) && until > now);
            }
            let report = leases.report(*needed, asked, now, 5_000);
            let of = |which: &dyn Fn(&ModelStream) -> bool| all.iter().filter(|it| it.counts(asked, now) && which(it)).count() as u64;
            prop_assert_eq!(report.acked, of(&|it| it.acked >= *needed));
            prop_assert_eq!(report.unbounded, of(&|it| it.acked < *needed && it.accept_seconds.is_some()));
            prop_assert_eq!(report.waiting, of(&|it| it.accept_seconds.is_none() && it.may_accept_at(*needed, now)));
            prop_assert_eq!(report.expired, of(&|it| it.acked < *needed && it.accept_seconds.is_none() && !it.may_accept_at(*needed, now)));
            prop_assert_eq!(report.rows.iter().map(|row| row.verifiers).sum::<u64>(), report.waiting + report.expired + report.unbounded);
        }
    }

    /// Evictions must never cause `Complete` to be reported too early.
    #[test]
    fn forgotten_leases_do_not_count_as_expired(steps in steps(), gone_max in 0usize..3) {
        let (mut leases, mut all, mut now) = (Leases::new(at(0), gone_max), Vec::new(), at(60_000));
        for step in &steps {
            write_down(&mut all, &mut leases, step, &mut now);
            if let LeaseStep::Ask { needed, .. } = step
                && leases.ack_status(*needed, now, 5_000) == AckStatus::Complete
            {
                prop_assert!(!all.iter().any(|it| it.may_accept_at(*needed, now)));
            }
        }
    }
}
