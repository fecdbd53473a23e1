//! Tests [`Leases`], both directly and against a simple model that never evicts entries.

use crate::leases::{CLOSED_UNBOUNDED_MAX, ROWS_MAX};
use crate::{
    AckReport, AckStatus, CLOSED_STREAMS_MAX, IncompleteReason, Leases, StaleMode, UnackedReason,
    UnackedVerifiers, lease_ms,
};
use curfew_model::domain::LogIndex;
use curfew_platform::clock::BootTime;
use proptest::prelude::*;

const MAX_STALENESS_MS: u64 = 2_000;

fn at(ms: u64) -> BootTime {
    BootTime(ms * 1000)
}

/// Creates a table for a process that started at time zero.
fn new_leases() -> Leases {
    Leases::new(at(0), CLOSED_STREAMS_MAX)
}

fn rows(report: &AckReport) -> Vec<(&str, UnackedReason, Option<u64>, u64)> {
    report
        .rows
        .iter()
        .map(
            |UnackedVerifiers {
                 key_name,
                 reason,
                 accept_seconds,
                 verifiers,
             }| (key_name.as_str(), *reason, *accept_seconds, *verifiers),
        )
        .collect()
}

#[test]
fn open_stream_blocks_confirmation_until_ack() {
    let mut leases = new_leases();
    leases.open("1-a", "app", StaleMode::FailClosed, 7, at(0));
    leases.open("1-b", "app", StaleMode::Ask, 9, at(0));
    assert_eq!(
        leases.ack_status(7, at(10_000), MAX_STALENESS_MS),
        AckStatus::Complete,
        "both verifiers already have this index"
    );
    assert_eq!(
        (
            leases.min_acked(),
            leases.ack_status(8, at(10_000), MAX_STALENESS_MS)
        ),
        (7, AckStatus::AwaitingAcks)
    );
    let report = leases.report(8, at(10_000), at(10_000), MAX_STALENESS_MS);
    assert_eq!(
        (report.complete, report.acked, report.waiting, rows(&report)),
        (
            false,
            1,
            1,
            vec![("app", UnackedReason::Unresponsive, None, 1)]
        )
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
        (
            leases.min_acked(),
            leases.ack_status(9, at(10_000), MAX_STALENESS_MS)
        ),
        (9, AckStatus::Complete)
    );
}

#[test]
fn closed_stream_blocks_confirmation_until_lease_expires() {
    let mut leases = new_leases();
    leases.open("1-a", "app", StaleMode::FailClosed, 7, at(0));
    leases.close("1-a", at(10_000), MAX_STALENESS_MS);
    let expires_at = at(10_000 + lease_ms(MAX_STALENESS_MS));
    assert_eq!(
        (leases.min_acked(), lease_ms(MAX_STALENESS_MS)),
        (LogIndex::MAX, 2_002)
    );
    assert_eq!(
        leases.ack_status(8, at(10_001), MAX_STALENESS_MS),
        AckStatus::WaitUntil(expires_at),
        "the lease includes clock drift"
    );
    assert_eq!(
        leases.ack_status(7, at(10_001), MAX_STALENESS_MS),
        AckStatus::Complete,
        "the start index counts as acknowledged"
    );
    let before_expiry = leases.report(8, at(10_001), at(10_001), MAX_STALENESS_MS);
    assert_eq!(
        (
            before_expiry.waiting,
            before_expiry.expired,
            rows(&before_expiry)
        ),
        (1, 0, vec![("app", UnackedReason::Disconnected, None, 1)])
    );
    let after_expiry = leases.report(8, at(10_001), expires_at, MAX_STALENESS_MS);
    assert_eq!(
        (
            after_expiry.complete,
            after_expiry.waiting,
            after_expiry.expired,
            rows(&after_expiry)
        ),
        (true, 0, 1, vec![("app", UnackedReason::Expired, None, 1)])
    );
    let empty_report = AckReport {
        complete: true,
        unbounded_tracked_ms: 12_002,
        ..AckReport::default()
    };
    assert_eq!(
        leases.report(8, expires_at, expires_at, MAX_STALENESS_MS),
        empty_report,
        "a later confirmation ignores the expired lease"
    );
}

#[test]
fn stream_opened_after_request_is_not_counted_as_acked() {
    let mut leases = new_leases();
    leases.open("1-a", "app", StaleMode::FailClosed, 7, at(10_000));
    leases.open("1-b", "app", StaleMode::FailClosed, 8, at(10_001));
    leases.open("1-c", "app", StaleMode::FailClosed, 7, at(10_001));
    leases.ack("1-a", 8);
    let report = leases.report(8, at(10_000), at(10_002), MAX_STALENESS_MS);
    assert_eq!(
        (report.acked, report.waiting),
        (1, 1),
        "a later stream is counted only if it lacks the entry"
    );
    assert_eq!(
        leases
            .report(8, at(10_001), at(10_002), MAX_STALENESS_MS)
            .acked,
        2
    );
    leases.open(
        "1-d",
        "edge",
        StaleMode::Accept { seconds: 60 },
        7,
        at(10_001),
    );
    assert_eq!(leases.verifier_counts(), (3, 1));
}

#[test]
fn unbounded_verifiers_are_always_listed() {
    let mut leases = new_leases();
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
    let report = leases.report(8, at(10_000), at(10_000), MAX_STALENESS_MS);
    assert_eq!(
        (report.waiting, report.unbounded, report.rows.len()),
        (ROWS_MAX as u64 + 4, 1, ROWS_MAX + 1)
    );
    assert_eq!(
        rows(&report)[0],
        ("zeta", UnackedReason::Unresponsive, Some(60), 1)
    );
}

#[test]
fn unbounded_verifier_is_listed_after_its_stream_closes() {
    let mut leases = new_leases();
    leases.open("1-a", "edge", StaleMode::Accept { seconds: 60 }, 7, at(0));
    assert_eq!(
        leases.ack_status(8, at(10_000), MAX_STALENESS_MS),
        AckStatus::AwaitingAcks
    );
    leases.close("1-a", at(10_000), MAX_STALENESS_MS);
    for ms in [10_000, 72_061] {
        let report = leases.report(8, at(ms), at(ms), MAX_STALENESS_MS);
        assert_eq!(
            (report.complete, report.waiting, report.unbounded),
            (true, 0, 1),
            "at {ms}: the verifier is reported but not awaited"
        );
        assert_eq!(
            rows(&report),
            [("edge", UnackedReason::Disconnected, Some(60), 1)]
        );
    }
    assert_eq!(
        leases
            .report(8, at(72_062), at(72_062), MAX_STALENESS_MS)
            .unbounded,
        0,
        "the declared acceptance period has passed"
    );
    leases.open("1-b", "edge", StaleMode::Accept { seconds: 60 }, 8, at(0));
    assert_eq!(
        leases
            .report(8, at(72_062), at(72_062), MAX_STALENESS_MS)
            .acked,
        1,
        "a verifier enforces a known revocation even while stale"
    );
}

#[test]
fn evicting_unbounded_verifier_marks_tracking_incomplete() {
    let mut leases = Leases::new(at(10_000), CLOSED_STREAMS_MAX);
    let tracked_ms = |leases: &Leases, ms| {
        leases
            .report(8, at(ms), at(ms), MAX_STALENESS_MS)
            .unbounded_tracked_ms
    };
    assert_eq!(
        (tracked_ms(&leases, 10_000), tracked_ms(&leases, 12_345)),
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
        leases.close(&format!("1-{n}"), at(20_000), MAX_STALENESS_MS);
    };
    close(&mut leases, 0, 30);
    (1..CLOSED_UNBOUNDED_MAX).for_each(|n| close(&mut leases, n, 60));
    assert_eq!(
        tracked_ms(&leases, 20_000),
        10_000,
        "the table is full, but nothing has been evicted"
    );
    close(&mut leases, CLOSED_UNBOUNDED_MAX, 60);
    let expiry_ms = 20_000 + 2_002 + 30_030;
    assert_eq!(
        (
            tracked_ms(&leases, expiry_ms - 1),
            tracked_ms(&leases, expiry_ms)
        ),
        (0, expiry_ms - 10_000),
        "tracking is incomplete until the evicted entry expires"
    );
    assert_eq!(
        leases
            .report(8, at(expiry_ms), at(expiry_ms), MAX_STALENESS_MS)
            .unbounded,
        CLOSED_UNBOUNDED_MAX as u64
    );
}

#[test]
fn report_is_incomplete_after_restart_or_eviction() {
    let mut leases = Leases::new(at(10_000), 1);
    let complete_at = at(12_002);
    assert_eq!(
        leases.ack_status(8, at(10_000), MAX_STALENESS_MS),
        AckStatus::WaitUntil(complete_at)
    );
    assert_eq!(
        leases
            .report(8, at(10_000), at(12_001), MAX_STALENESS_MS)
            .incomplete_reason,
        Some(IncompleteReason::RecentlyStarted)
    );
    assert_eq!(
        leases.ack_status(8, complete_at, MAX_STALENESS_MS),
        AckStatus::Complete
    );
    assert_eq!(
        leases.ack_status(8, complete_at, 10_000),
        AckStatus::WaitUntil(at(20_010)),
        "the previous process may have granted longer leases"
    );
    for (subscriber, closed_ms) in [("1-a", 30_000), ("1-b", 30_500)] {
        leases.open(subscriber, "app", StaleMode::FailClosed, 9, at(0));
        leases.close(subscriber, at(closed_ms), MAX_STALENESS_MS);
    }
    // The first stream was dropped from the table, so it is unknown whether its verifier had
    // applied the entry.
    assert_eq!(
        leases.ack_status(8, at(30_600), MAX_STALENESS_MS),
        AckStatus::WaitUntil(at(32_002))
    );
    assert_eq!(
        leases
            .report(8, at(30_600), at(30_600), MAX_STALENESS_MS)
            .incomplete_reason,
        Some(IncompleteReason::Evicted)
    );
    assert_eq!(
        leases.ack_status(8, at(32_002), MAX_STALENESS_MS),
        AckStatus::Complete
    );
}

#[derive(Clone, Debug)]
enum LeaseStep {
    Open {
        subscriber: usize,
        mode: StaleMode,
        start_index: LogIndex,
    },
    Ack {
        subscriber: usize,
        index: LogIndex,
    },
    Close {
        subscriber: usize,
        max_staleness_ms: u64,
    },
    AdvanceTime {
        ms: u64,
    },
    Confirm {
        required_index: LogIndex,
        waited_ms: u64,
    },
}

fn arb_steps() -> impl Strategy<Value = Vec<LeaseStep>> {
    let mode = prop_oneof![
        Just(StaleMode::FailClosed),
        Just(StaleMode::Ask),
        (1u64..30).prop_map(|seconds| StaleMode::Accept { seconds })
    ];
    let step = prop_oneof![
        2 => (0usize..6, mode, 0u64..20).prop_map(|(subscriber, mode, start_index)| LeaseStep::Open { subscriber, mode, start_index }),
        2 => (0usize..6, 0u64..20).prop_map(|(subscriber, index)| LeaseStep::Ack { subscriber, index }),
        2 => (0usize..6, 500u64..5_000).prop_map(|(subscriber, max_staleness_ms)| LeaseStep::Close { subscriber, max_staleness_ms }),
        3 => (0u64..3_000).prop_map(|ms| LeaseStep::AdvanceTime { ms }),
        3 => (0u64..20, 0u64..2_000).prop_map(|(required_index, waited_ms)| LeaseStep::Confirm { required_index, waited_ms }),
    ];
    prop::collection::vec(step, 1..80)
}

/// A verifier's stream in the model.
#[derive(Clone, Debug)]
struct ModelStream {
    subscriber: usize,
    accept_seconds: Option<u64>,
    acked: LogIndex,
    /// Set when the stream closes: the lease's expiry, and the time at which the verifier stops
    /// accepting JWTs while stale.
    closed: Option<(BootTime, BootTime)>,
}

impl ModelStream {
    fn is_open(&self, subscriber: usize) -> bool {
        self.subscriber == subscriber && self.closed.is_none()
    }

    /// Returns whether a confirmation must wait for this verifier at `now`.
    fn blocks_confirmation(&self, required_index: LogIndex, now: BootTime) -> bool {
        self.acked < required_index
            && self
                .closed
                .is_none_or(|(lease_expiry, _)| self.accept_seconds.is_none() && lease_expiry > now)
    }

    fn is_reported(&self, requested_at: BootTime, now: BootTime) -> bool {
        let Some((lease_expiry, accepts_until)) = self.closed else {
            return true;
        };
        if self.accept_seconds.is_some() {
            accepts_until > now
        } else {
            lease_expiry > requested_at
        }
    }
}

fn apply_step(
    model: &mut Vec<ModelStream>,
    leases: &mut Leases,
    step: &LeaseStep,
    now: &mut BootTime,
) {
    match step {
        LeaseStep::Open {
            subscriber,
            mode,
            start_index,
        } if !model.iter().any(|stream| stream.is_open(*subscriber)) => {
            let accept_seconds = if let StaleMode::Accept { seconds } = mode {
                Some(*seconds)
            } else {
                None
            };
            model.push(ModelStream {
                subscriber: *subscriber,
                accept_seconds,
                acked: *start_index,
                closed: None,
            });
            leases.open(
                &subscriber.to_string(),
                &format!("key-{}", subscriber % 2),
                *mode,
                *start_index,
                *now,
            );
        }
        LeaseStep::Ack { subscriber, index } => {
            let open_stream = model.iter_mut().find(|stream| stream.is_open(*subscriber));
            assert_eq!(
                leases.ack(&subscriber.to_string(), *index),
                open_stream.as_ref().map(|stream| stream.acked)
            );
            if let Some(stream) = open_stream {
                stream.acked = stream.acked.max(*index);
            }
        }
        LeaseStep::Close {
            subscriber,
            max_staleness_ms,
        } => {
            leases.close(&subscriber.to_string(), *now, *max_staleness_ms);
            if let Some(stream) = model.iter_mut().find(|stream| stream.is_open(*subscriber)) {
                let lease_expiry = now.plus_ms(lease_ms(*max_staleness_ms));
                stream.closed = Some((
                    lease_expiry,
                    lease_expiry.plus_ms(lease_ms(stream.accept_seconds.unwrap_or(0) * 1000)),
                ));
            }
        }
        LeaseStep::AdvanceTime { ms } => *now = now.plus_ms(*ms),
        LeaseStep::Open { .. } | LeaseStep::Confirm { .. } => {}
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    /// Without evictions, a confirmation waits for exactly the verifiers that may accept the
    /// session, and counts each one once.
    #[test]
    fn leases_match_the_model(steps in arb_steps()) {
        let mut leases = new_leases();
        let mut model = Vec::new();
        let mut now = at(60_000);
        for step in &steps {
            apply_step(&mut model, &mut leases, step, &mut now);
            let LeaseStep::Confirm { required_index, waited_ms } = step else { continue };
            let requested_at = now;
            // An expired lease is kept as long as a confirmation may wait for it.
            now = now.plus_ms(*waited_ms);
            let status = leases.ack_status(*required_index, now, 5_000);
            prop_assert_eq!(status == AckStatus::Complete, !model.iter().any(|stream| stream.blocks_confirmation(*required_index, now)));
            if let AckStatus::WaitUntil(until) = status {
                prop_assert!(model.iter().all(|stream| !stream.blocks_confirmation(*required_index, until)) && until > now);
            }
            let report = leases.report(*required_index, requested_at, now, 5_000);
            let count = |predicate: &dyn Fn(&ModelStream) -> bool| model.iter().filter(|stream| stream.is_reported(requested_at, now) && predicate(stream)).count() as u64;
            prop_assert_eq!(report.acked, count(&|stream| stream.acked >= *required_index));
            prop_assert_eq!(report.unbounded, count(&|stream| stream.acked < *required_index && stream.accept_seconds.is_some()));
            prop_assert_eq!(report.waiting, count(&|stream| stream.accept_seconds.is_none() && stream.blocks_confirmation(*required_index, now)));
            prop_assert_eq!(report.expired, count(&|stream| stream.acked < *required_index && stream.accept_seconds.is_none() && !stream.blocks_confirmation(*required_index, now)));
            prop_assert_eq!(report.rows.iter().map(|row| row.verifiers).sum::<u64>(), report.waiting + report.expired + report.unbounded);
        }
    }

    /// Evictions must never cause `Complete` to be reported too early.
    #[test]
    fn evicted_leases_are_not_treated_as_expired(steps in arb_steps(), closed_max in 0usize..3) {
        let mut leases = Leases::new(at(0), closed_max);
        let mut model = Vec::new();
        let mut now = at(60_000);
        for step in &steps {
            apply_step(&mut model, &mut leases, step, &mut now);
            if let LeaseStep::Confirm { required_index, .. } = step
                && leases.ack_status(*required_index, now, 5_000) == AckStatus::Complete
            {
                prop_assert!(!model.iter().any(|stream| stream.blocks_confirmation(*required_index, now)));
            }
        }
    }
}
