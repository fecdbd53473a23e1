//! Tests for waiting on verifier acknowledgments.

use super::*;
use curfew_platform::clock::{BootTime, wait};
use std::time::Duration;

const MAX_STALENESS_MS: u64 = 2_000;

impl FeedNode {
    /// Creates a node that has run long enough for any leases from before a restart to expire.
    fn after_warmup() -> Self {
        let node = Self::new();
        node.manual_clock.advance_ms(10_000);
        node.send_heartbeat();
        node
    }

    fn subscribe_verifier(&self, after: Option<LogIndex>, mode: StaleMode) -> FrameReader {
        let after = after.map(|index| Position {
            cluster: CLUSTER,
            index,
        });
        FrameReader::new(
            self.hub
                .subscribe(Subscription {
                    verifier: Some(mode),
                    ..new_subscription(after)
                })
                .unwrap(),
        )
    }

    fn deadline_after_ms(&self, ms: u64) -> BootTime {
        self.clock.boot().plus_ms(ms)
    }

    fn ack(&self, reader: &FrameReader, index: LogIndex) {
        self.hub
            .ack(reader.stream.subscriber_id(), "app", index, 0)
            .unwrap();
    }
}

#[tokio::test]
async fn confirm_completes_on_last_ack() {
    let mut node = FeedNode::after_warmup();
    let mut readers: Vec<FrameReader> = (0..3)
        .map(|_| node.subscribe_verifier(None, StaleMode::FailClosed))
        .collect();
    let revoked = node.revoke_new_session();
    let confirm = node.hub.confirm(
        revoked,
        node.clock.boot(),
        node.deadline_after_ms(MAX_STALENESS_MS),
    );
    let mut confirm = std::pin::pin!(confirm);
    assert!(confirm.as_mut().now_or_never().is_none());
    for reader in &mut readers {
        let frames = reader.drain();
        assert_eq!(
            (event_names(&frames), frames[2].id),
            (vec!["hello", "revocation", "confirm"], None)
        );
        assert_eq!(frames[2].data["index"], revoked);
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
            .confirm(
                revoked,
                node.clock.boot(),
                node.deadline_after_ms(MAX_STALENESS_MS)
            )
            .now_or_never()
            .is_some_and(|report| report.complete)
    );
    assert!(readers[0].drain().is_empty());
}

#[tokio::test]
async fn confirm_waits_only_for_lagging_verifiers() {
    let mut node = FeedNode::after_warmup();
    let revoked = node.revoke_new_session();
    // An entry without revocations.
    let entry = node.apply_and_publish(start_command(test_session_id(77)));
    let _non_verifier = node.subscribe(Some(0));
    let _resumed = node.subscribe_verifier(Some(revoked), StaleMode::FailClosed);
    let report = node
        .hub
        .confirm(
            entry,
            node.clock.boot(),
            node.deadline_after_ms(MAX_STALENESS_MS),
        )
        .now_or_never()
        .expect("the verifier already has the last revocation");
    assert_eq!((report.complete, report.acked), (true, 1));
}

#[tokio::test]
async fn verifier_joining_during_confirm_receives_ack_request() {
    let mut node = FeedNode::after_warmup();
    let before = node.hub.last_published();
    let revoked = node.revoke_new_session();
    let mut first = node.subscribe_verifier(Some(before), StaleMode::FailClosed);
    let confirm = node.hub.confirm(
        revoked,
        node.clock.boot(),
        node.deadline_after_ms(MAX_STALENESS_MS),
    );
    let mut confirm = std::pin::pin!(confirm);
    assert!(confirm.as_mut().now_or_never().is_none());
    assert_eq!(
        event_names(&first.drain()),
        ["hello", "revocation", "confirm"]
    );
    let mut second = node.subscribe_verifier(Some(before), StaleMode::FailClosed);
    assert!(confirm.as_mut().now_or_never().is_none());
    node.ack(&first, revoked);
    assert!(confirm.as_mut().now_or_never().is_none());
    assert_eq!(
        event_names(&second.drain()),
        ["hello", "revocation", "confirm"]
    );
    node.ack(&second, revoked);
    assert_eq!(confirm.await.acked, 2);
}

#[tokio::test]
async fn confirm_requests_acks_even_after_deadline() {
    let mut node = FeedNode::after_warmup();
    let mut reader = node.subscribe_verifier(None, StaleMode::FailClosed);
    let revoked = node.revoke_new_session();
    let report = node
        .hub
        .confirm(revoked, node.clock.boot(), node.clock.boot())
        .now_or_never()
        .expect("confirm should return immediately");
    assert!(!report.complete);
    assert_eq!(
        event_names(&reader.drain()),
        ["hello", "revocation", "confirm"]
    );
}

#[tokio::test]
async fn resynced_stream_gets_the_confirm_frame() {
    let mut node = FeedNode::after_warmup();
    let mut reader = node.subscribe_verifier(None, StaleMode::FailClosed);
    assert_eq!(event_names(&reader.drain()), ["hello"]);
    let revoked = node.revoke_new_session();
    let hub = node.hub.clone();
    let confirm = hub.confirm(
        revoked,
        node.clock.boot(),
        node.deadline_after_ms(MAX_STALENESS_MS),
    );
    let mut confirm = std::pin::pin!(confirm);
    assert!(confirm.as_mut().now_or_never().is_none());
    // Fill the ring and delete the revocations in the state, so that the reader misses its next
    // frames and the `confirm` frame.
    for _ in 0..SETTINGS.subscriber_queue_max + 1 {
        node.revoke_new_session();
    }
    node.prune_revocations();
    let frames = reader.drain();
    assert_eq!(event_names(&frames), ["keys", "resync", "keys", "confirm"]);
    assert!(frames.last().unwrap().data["index"].as_u64().unwrap() >= revoked);
    node.ack(&reader, node.hub.last_published());
    assert!(confirm.await.complete);
}

#[tokio::test]
async fn confirm_waits_for_lease_expiry_after_disconnect() {
    let mut node = FeedNode::after_warmup();
    let reader = node.subscribe_verifier(None, StaleMode::FailClosed);
    let revoked = node.revoke_new_session();
    drop(reader);
    let confirm = node.hub.confirm(
        revoked,
        node.clock.boot(),
        node.deadline_after_ms(MAX_STALENESS_MS + 2),
    );
    let mut confirm = std::pin::pin!(confirm);
    assert!(confirm.as_mut().now_or_never().is_none());
    node.manual_clock.advance_ms(MAX_STALENESS_MS + 1);
    // A spurious wakeup must not complete the confirmation.
    let late_reader = node.subscribe_verifier(None, StaleMode::FailClosed);
    assert!(confirm.as_mut().now_or_never().is_none());
    node.manual_clock.advance_ms(1);
    drop(late_reader);
    let report = confirm
        .as_mut()
        .now_or_never()
        .expect("the lease has expired");
    assert_eq!(
        (report.complete, report.acked, report.expired),
        (true, 0, 1),
        "a verifier that connected later is not counted"
    );
    // A verifier that never acknowledges.
    let _unresponsive = node.subscribe_verifier(Some(0), StaleMode::Accept { seconds: 60 });
    let report = node
        .hub
        .confirm(revoked, node.clock.boot(), node.clock.boot())
        .now_or_never()
        .expect("the deadline has passed");
    assert_eq!(
        (report.complete, report.unbounded, report.waiting),
        (false, 1, 0)
    );
}

#[test]
fn initial_max_staleness_still_applies_after_being_lowered() {
    let lenient_policy = Policy {
        max_staleness_ms: 10_000,
        ..Policy::default()
    };
    let mut node = FeedNode::with_policy(SETTINGS, lenient_policy);
    node.apply_and_publish(Command::SetPolicy(curfew_model::command::SetPolicy {
        expected_version: 1,
        policy: Policy::default(),
        next: None,
    }));
    assert_eq!(node.view.read().policy().max_staleness_ms, MAX_STALENESS_MS);
    assert_eq!(node.hub.lease_bound_ms(node.clock.boot()), 10_000);
}

#[test]
fn heartbeats_use_max_staleness_of_initial_policy() {
    let mut node = FeedNode::uninitialized(SETTINGS);
    node.send_heartbeat();
    node.init_cluster(Policy {
        max_staleness_ms: 1_000,
        ..Policy::default()
    });
    let mut reader = node.subscribe(None);
    // `send_heartbeat` passes the default `max_staleness_ms`, which the hub must lower to 1,000.
    node.send_heartbeat();
    let frames = reader.drain();
    let bounds: Vec<_> = frames
        .iter()
        .filter_map(|frame| frame.data["max_staleness_ms"].as_u64())
        .collect();
    assert_eq!(bounds, [1_000, 1_000]);
}

#[tokio::test]
async fn previous_max_staleness_applies_until_leases_expire() {
    let mut node = FeedNode::after_warmup();
    let lenient_policy = Policy {
        max_staleness_ms: 10_000,
        ..Policy::default()
    };
    let set_policy = |policy: Policy, version| {
        Command::SetPolicy(curfew_model::command::SetPolicy {
            expected_version: version,
            policy,
            next: None,
        })
    };
    node.apply_and_publish(set_policy(lenient_policy, 1));
    node.apply_and_publish(set_policy(Policy::default(), 2));
    assert_eq!(node.hub.lease_bound_ms(node.clock.boot()), 10_000);
    // Leases use the boot clock, so a jump in cluster time has no effect.
    node.now = node.now.plus_ms(3_600_000);
    node.manual_clock.advance_ms(10_009);
    node.send_heartbeat();
    assert_eq!(node.hub.lease_bound_ms(node.clock.boot()), 10_000);
    node.manual_clock.advance_ms(1);
    assert_eq!(node.hub.lease_bound_ms(node.clock.boot()), 2_000);
}

#[test]
fn previous_max_staleness_expires_in_cluster_time_after_restart() {
    let mut node = FeedNode::after_warmup();
    let set_policy = |policy: Policy, version| {
        Command::SetPolicy(curfew_model::command::SetPolicy {
            expected_version: version,
            policy,
            next: None,
        })
    };
    node.apply_and_publish(set_policy(
        Policy {
            max_staleness_ms: 10_000,
            ..Policy::default()
        },
        1,
    ));
    node.apply_and_publish(set_policy(Policy::default(), 2));
    let restarted = Hub::new(node.view.clone(), node.clock.clone(), SETTINGS);
    node.manual_clock.advance_ms(10_010);
    let bound_ms = |hub: &Hub| hub.lease_bound_ms(node.clock.boot());
    assert_eq!((bound_ms(&node.hub), bound_ms(&restarted)), (2_000, 10_000));
    node.manual_clock.advance_ms(10_000);
    assert_eq!(bound_ms(&restarted), 2_000);
}

#[tokio::test]
async fn single_ack_wakes_all_concurrent_confirms() {
    let mut node = FeedNode::after_warmup();
    let reader = node.subscribe_verifier(None, StaleMode::FailClosed);
    let revoked = node.revoke_new_session();
    let confirms = futures::future::join_all((0..1_000).map(|_| {
        node.hub
            .confirm(revoked, node.clock.boot(), node.deadline_after_ms(60_000))
    }));
    let acknowledge = async {
        tokio::task::yield_now().await;
        node.ack(&reader, revoked);
    };
    let (reports, ()) = wait::timeout(Duration::from_secs(120), async {
        tokio::join!(confirms, acknowledge)
    })
    .await
    .expect("every waiter should wake");
    assert!(reports.iter().all(|report| report.complete));
}
