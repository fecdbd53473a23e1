//! Tests for waiting on verifier acknowledgments.

use super::*;
use curfew_platform::clock::{BootTime, wait};
use std::time::Duration;

const S_MS: u64 = 2_000;

impl FeedNode {
    /// Creates a node that has run long enough for any leases from before a restart to expire.
    fn settled() -> Self {
        let node = Self::formed();
        node.hands.advance_ms(10_000);
        node.beat();
        node
    }

    fn verify(&self, after: Option<LogIndex>, mode: StaleMode) -> FrameReader {
        let after = after.map(|index| Position {
            cluster: CLUSTER,
            index,
        });
        FrameReader::new(
            self.hub
                .subscribe(Subscription {
                    verifier: Some(mode),
                    ..asked(after)
                })
                .unwrap(),
        )
    }

    fn in_ms(&self, ms: u64) -> BootTime {
        self.clock.boot().plus_ms(ms)
    }

    fn ack(&self, reader: &FrameReader, index: LogIndex) {
        self.hub
            .ack(reader.stream.subscriber(), "app", index, 0)
            .unwrap();
    }
}

#[tokio::test]
async fn wait_ends_with_the_last_acknowledgement() {
    let mut node = FeedNode::settled();
    let mut readers: Vec<FrameReader> = (0..3)
        .map(|_| node.verify(None, StaleMode::FailClosed))
        .collect();
    let revoked = node.revoked();
    let confirm = node
        .hub
        .confirm(revoked, node.clock.boot(), node.in_ms(S_MS));
    let mut confirm = std::pin::pin!(confirm);
    assert!(confirm.as_mut().now_or_never().is_none());
    for reader in &mut readers {
        let heard = reader.now();
        assert_eq!(
            (events(&heard), heard[2].id),
            (vec!["hello", "revocation", "confirm"], None)
        );
        assert_eq!(heard[2].data["index"], revoked);
    }
    node.ack(&readers[0], revoked);
    node.ack(&readers[1], revoked);
    assert!(confirm.as_mut().now_or_never().is_none());
    node.ack(&readers[2], revoked);
    let report = confirm.await;
    assert_eq!(
        (report.complete, report.acked, report.waiting),
        (true, 3, 0)
    );
    // A second call returns immediately without requesting acknowledgments.
    assert!(
        node.hub
            .confirm(revoked, node.clock.boot(), node.in_ms(S_MS))
            .now_or_never()
            .is_some_and(|report| report.complete)
    );
    assert!(readers[0].now().is_empty());
}

#[tokio::test]
async fn only_verifiers_without_the_entry_are_awaited() {
    let mut node = FeedNode::settled();
    let revoked = node.revoked();
    // An entry without revocations.
    let entry = node.reported(start(session_of(77)));
    let (_plain, _resumed) = (
        node.follow(Some(0)),
        node.verify(Some(revoked), StaleMode::FailClosed),
    );
    let report = node
        .hub
        .confirm(entry, node.clock.boot(), node.in_ms(S_MS))
        .now_or_never()
        .expect("nothing was told since");
    assert_eq!((report.complete, report.acked), (true, 1));
}

#[tokio::test]
async fn verifier_that_joins_late_is_asked_too() {
    let mut node = FeedNode::settled();
    let before = node.hub.reported();
    let revoked = node.revoked();
    let mut first = node.verify(Some(before), StaleMode::FailClosed);
    let confirm = node
        .hub
        .confirm(revoked, node.clock.boot(), node.in_ms(S_MS));
    let mut confirm = std::pin::pin!(confirm);
    assert!(confirm.as_mut().now_or_never().is_none());
    assert_eq!(events(&first.now()), ["hello", "revocation", "confirm"]);
    let mut second = node.verify(Some(before), StaleMode::FailClosed);
    assert!(confirm.as_mut().now_or_never().is_none());
    node.ack(&first, revoked);
    assert!(confirm.as_mut().now_or_never().is_none());
    assert_eq!(events(&second.now()), ["hello", "revocation", "confirm"]);
    node.ack(&second, revoked);
    assert_eq!(confirm.await.acked, 2);
}

#[tokio::test]
async fn expired_wait_still_requests_acknowledgements() {
    let mut node = FeedNode::settled();
    let mut reader = node.verify(None, StaleMode::FailClosed);
    let revoked = node.revoked();
    let report = node
        .hub
        .confirm(revoked, node.clock.boot(), node.clock.boot())
        .now_or_never()
        .expect("it does not wait");
    assert!(!report.complete);
    assert_eq!(events(&reader.now()), ["hello", "revocation", "confirm"]);
}

#[tokio::test]
async fn resynced_stream_gets_the_confirm_frame() {
    let mut node = FeedNode::settled();
    let mut reader = node.verify(None, StaleMode::FailClosed);
    assert_eq!(events(&reader.now()), ["hello"]);
    let revoked = node.revoked();
    let hub = node.hub.clone();
    let confirm = hub.confirm(revoked, node.clock.boot(), node.in_ms(S_MS));
    let mut confirm = std::pin::pin!(confirm);
    assert!(confirm.as_mut().now_or_never().is_none());
    // Fill the ring and delete the revocations in the state, so that the reader misses its next
    // frames and the `confirm` frame.
    for _ in 0..SETTINGS.subscriber_queue_max + 1 {
        node.revoked();
    }
    node.trimmed();
    let heard = reader.now();
    assert_eq!(events(&heard), ["keys", "resync", "keys", "confirm"]);
    assert!(heard.last().unwrap().data["index"].as_u64().unwrap() >= revoked);
    node.ack(&reader, node.hub.reported());
    assert!(confirm.await.complete);
}

#[tokio::test]
async fn closed_stream_counts_until_its_lease_ends() {
    let mut node = FeedNode::settled();
    let reader = node.verify(None, StaleMode::FailClosed);
    let revoked = node.revoked();
    drop(reader);
    let confirm = node
        .hub
        .confirm(revoked, node.clock.boot(), node.in_ms(S_MS + 2));
    let mut confirm = std::pin::pin!(confirm);
    assert!(confirm.as_mut().now_or_never().is_none());
    node.hands.advance_ms(S_MS + 1);
    // A spurious wakeup must not complete the confirmation.
    let other = node.verify(None, StaleMode::FailClosed);
    assert!(confirm.as_mut().now_or_never().is_none());
    node.hands.advance_ms(1);
    drop(other);
    let report = confirm
        .as_mut()
        .now_or_never()
        .expect("its last lease is over");
    assert_eq!(
        (report.complete, report.acked, report.expired),
        (true, 0, 1),
        "the other came later"
    );
    // A verifier that never acknowledges.
    let _silent = node.verify(Some(0), StaleMode::Accept { seconds: 60 });
    let report = node
        .hub
        .confirm(revoked, node.clock.boot(), node.clock.boot())
        .now_or_never()
        .expect("the deadline has come");
    assert_eq!(
        (report.complete, report.unbounded, report.waiting),
        (false, 1, 0)
    );
}

#[test]
fn first_bound_counts_after_it_is_lowered() {
    let wide = Policy {
        max_staleness_ms: 10_000,
        ..Policy::default()
    };
    let mut node = FeedNode::with_policy(SETTINGS, wide);
    node.reported(Command::SetPolicy(curfew_model::command::SetPolicy {
        expected_version: 1,
        policy: Policy::default(),
        next: None,
    }));
    assert_eq!(node.view.read().policy().max_staleness_ms, S_MS);
    assert_eq!(node.hub.lease_bound_ms(node.clock.boot()), 10_000);
}

#[test]
fn first_leases_are_within_the_first_bound() {
    let mut node = FeedNode::unformed(SETTINGS);
    node.beat();
    node.form(Policy {
        max_staleness_ms: 1_000,
        ..Policy::default()
    });
    let mut reader = node.follow(None);
    // This heartbeat also carries the default bound, as if sampled before the cluster formed.
    node.beat();
    let frames = reader.now();
    let bounds: Vec<_> = frames
        .iter()
        .filter_map(|it| it.data["max_staleness_ms"].as_u64())
        .collect();
    assert_eq!(bounds, [1_000, 1_000]);
}

#[tokio::test]
async fn earlier_larger_bound_still_counts() {
    let mut node = FeedNode::settled();
    let wide = Policy {
        max_staleness_ms: 10_000,
        ..Policy::default()
    };
    let set = |policy: Policy, version| {
        Command::SetPolicy(curfew_model::command::SetPolicy {
            expected_version: version,
            policy,
            next: None,
        })
    };
    node.reported(set(wide, 1));
    node.reported(set(Policy::default(), 2));
    assert_eq!(node.hub.lease_bound_ms(node.clock.boot()), 10_000);
    // Leases use the boot clock, so a jump in cluster time has no effect.
    node.at = node.at.plus_ms(3_600_000);
    node.hands.advance_ms(10_009);
    node.beat();
    assert_eq!(node.hub.lease_bound_ms(node.clock.boot()), 10_000);
    node.hands.advance_ms(1);
    assert_eq!(node.hub.lease_bound_ms(node.clock.boot()), 2_000);
}

#[test]
fn bound_from_before_restart_ends_by_cluster_time() {
    let mut node = FeedNode::settled();
    let set = |policy: Policy, version| {
        Command::SetPolicy(curfew_model::command::SetPolicy {
            expected_version: version,
            policy,
            next: None,
        })
    };
    node.reported(set(
        Policy {
            max_staleness_ms: 10_000,
            ..Policy::default()
        },
        1,
    ));
    node.reported(set(Policy::default(), 2));
    let restarted = Hub::new(node.view.clone(), node.clock.clone(), SETTINGS);
    node.hands.advance_ms(10_010);
    let bound_ms = |hub: &Hub| hub.lease_bound_ms(node.clock.boot());
    assert_eq!((bound_ms(&node.hub), bound_ms(&restarted)), (2_000, 10_000));
    node.hands.advance_ms(10_000);
    assert_eq!(bound_ms(&restarted), 2_000);
}

#[tokio::test]
async fn thousand_calls_can_wait_at_once() {
    let mut node = FeedNode::settled();
    let reader = node.verify(None, StaleMode::FailClosed);
    let revoked = node.revoked();
    let waits = futures::future::join_all((0..1_000).map(|_| {
        node.hub
            .confirm(revoked, node.clock.boot(), node.in_ms(60_000))
    }));
    let acknowledge = async {
        tokio::task::yield_now().await;
        node.ack(&reader, revoked);
    };
    let (reports, ()) = wait::timeout(Duration::from_secs(120), async {
        tokio::join!(waits, acknowledge)
    })
    .await
    .expect("all are woken");
    assert!(reports.iter().all(|report| report.complete));
}
