//! Tests how the content and timing of a stream affect verification results.

use super::*;
use crate::Refused;
use crate::core::Core;
use crate::fixtures::{ManualClock, NOW_SECONDS, Signer, claims, session, settings};
use crate::memory::Memory;
use parking_lot::Mutex;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::sync::Arc;

const CLUSTER: &str = "7f3ac210";

/// A simulated node whose boot clock is ahead of the verifier's.
struct FeedServer {
    cluster: &'static str,
    boot: &'static str,
    boot_offset_ms: u64,
    clock: Arc<ManualClock>,
}

struct FeedScenario {
    clock: Arc<ManualClock>,
    core: Arc<Core>,
    signer: Signer,
    tracker: Tracker,
    node: FeedServer,
    updates: Arc<Mutex<Vec<String>>>,
    nonce_count: u32,
}

impl FeedServer {
    fn t_ms(&self) -> u64 {
        crate::clock::Clock::boot_us(&*self.clock) / 1000 + self.boot_offset_ms
    }

    fn now(&self) -> String {
        format_timestamp(crate::clock::Clock::wall_ms(&*self.clock))
    }

    /// Returns the heartbeat fields for the current time.
    fn freshness_fields(&self, index: u64) -> Value {
        json!({"index": index, "fresh": true, "staleness_ms": 10, "max_staleness_ms": 2_000, "boot": self.boot, "t_ms": self.t_ms(), "now": self.now()})
    }

    fn message(&self, index: u64, extra_fields: &Value) -> Value {
        let mut freshness_fields = self.freshness_fields(index);
        freshness_fields
            .as_object_mut()
            .unwrap()
            .extend(extra_fields.as_object().unwrap().clone());
        freshness_fields
    }

    fn position(&self, index: u64) -> String {
        format!("{}.{index}", self.cluster)
    }

    fn event(&self, id: Option<u64>, name: &str, data: &Value) -> String {
        let id = id.map_or_else(String::new, |id| format!("id: {}\n", self.position(id)));
        format!("{id}event: {name}\ndata: {data}\n\n")
    }

    fn hello(&self, index: u64, nonce: Option<&str>) -> String {
        let extra_fields = json!({"subscriber": "1-abc", "cluster": self.cluster, "nonce": nonce, "heartbeat_ms": 250});
        format!(
            "retry: 1000\n{}",
            self.event(Some(index), "hello", &self.message(index, &extra_fields))
        )
    }

    fn heartbeat(&self, index: u64) -> String {
        self.event(Some(index), "heartbeat", &self.freshness_fields(index))
    }

    fn revocation(&self, index: u64, revocations: &[Value]) -> String {
        self.event(
            Some(index),
            "revocation",
            &json!({"index": index, "revocations": revocations}),
        )
    }

    fn list(
        &self,
        index: u64,
        nonce: &str,
        revocations: &[Value],
        next_cursor: Option<&str>,
    ) -> Vec<u8> {
        let extra_fields = json!({"revocations": revocations, "position": self.position(index), "nonce": nonce, "next_cursor": next_cursor});
        self.message(index, &extra_fields).to_string().into_bytes()
    }
}

fn format_timestamp(ms: u64) -> String {
    jiff::Timestamp::from_millisecond(i64::try_from(ms).unwrap())
        .unwrap()
        .to_string()
}

fn session_revocation(byte: u8) -> Value {
    revocation_json(
        json!({"scope": "session", "session_id": session(byte).to_string(), "user_id": "ada"}),
    )
}

fn revocation_json(mut fields: Value) -> Value {
    let extra_fields = json!({"index": 1, "at": format_timestamp(NOW_SECONDS * 1000), "until": format_timestamp(NOW_SECONDS * 1000 + 320_000), "reason": "story"});
    fields
        .as_object_mut()
        .unwrap()
        .extend(extra_fields.as_object().unwrap().clone());
    fields
}

impl FeedScenario {
    fn new() -> Self {
        Self::with_memory(Memory::default())
    }

    fn with_memory(memory: Memory) -> Self {
        let clock = ManualClock::new();
        let signer = Signer::new("ES256", "k1");
        let core = Arc::new(Core::with_memory(settings(), clock.clone(), memory));
        let updates: Arc<Mutex<Vec<String>>> = Arc::default();
        let sink = updates.clone();
        let tracker = Tracker::with_callback(core.clone(), move |update| {
            sink.lock().push(format!("{update:?}"))
        });
        let node = FeedServer {
            cluster: CLUSTER,
            boot: "boot-1",
            boot_offset_ms: 5_000_000,
            clock: clock.clone(),
        };
        let mut scenario = Self {
            clock,
            core,
            signer,
            tracker,
            node,
            updates,
            nonce_count: 0,
        };
        scenario
            .tracker
            .jwks(crate::fixtures::jwks(&[&scenario.signer]).as_bytes())
            .unwrap();
        scenario
    }

    /// Creates a scenario that has fetched the list up to index 10 and received `hello`.
    fn connected() -> Self {
        let mut scenario = Self::new();
        scenario.receive_list(10, &[]).unwrap();
        scenario.connect(10);
        scenario
    }

    fn new_nonce(&mut self) -> String {
        self.nonce_count += 1;
        let nonce = format!("n{}", self.nonce_count);
        self.tracker.asked(&nonce);
        nonce
    }

    fn receive_list(&mut self, index: u64, revocations: &[Value]) -> Result<ListPage, FeedError> {
        let nonce = self.new_nonce();
        self.tracker
            .list(&self.node.list(index, &nonce, revocations, None))
    }

    fn connect(&mut self, index: u64) -> Due {
        let nonce = self.new_nonce();
        self.tracker.opened();
        let hello = self.node.hello(index, Some(&nonce));
        self.receive(&hello)
    }

    fn receive(&mut self, text: &str) -> Due {
        self.tracker.stream(text.as_bytes()).unwrap()
    }

    fn receive_heartbeat(&mut self, index: u64) -> Due {
        let heartbeat = self.node.heartbeat(index);
        self.receive(&heartbeat)
    }

    fn verify(&self, byte: u8, rev: u64) -> Result<(), Refused> {
        self.core
            .verify(&self.signer.jwt(&claims(session(byte), "ada", rev)))
            .map(drop)
    }

    fn is_fresh(&self) -> bool {
        !matches!(self.verify(200, 5), Err(Refused::Stale { .. }))
    }

    fn position(&self) -> Option<String> {
        self.tracker.position().map(ToString::to_string)
    }

    fn has_update(&self, prefix: &str) -> bool {
        self.updates
            .lock()
            .iter()
            .any(|update| update.starts_with(prefix))
    }
}

#[test]
fn list_and_stream_make_the_verifier_fresh() {
    let mut scenario = FeedScenario::new();
    assert!(scenario.tracker.owes_list() && scenario.position().is_none());
    scenario.receive_list(10, &[session_revocation(1)]).unwrap();
    assert!(!scenario.is_fresh(), "the list does not renew the lease");
    assert_eq!(scenario.position().as_deref(), Some("7f3ac210.10"));
    scenario.connect(10);
    assert_eq!(
        (scenario.verify(1, 5), scenario.verify(2, 5)),
        (Err(Refused::Revoked), Ok(()))
    );
    let text = scenario.node.revocation(12, &[session_revocation(2)]);
    let due = scenario.receive(&text);
    assert_eq!(
        (due.ack, scenario.verify(2, 5)),
        (AckDue::Lazily, Err(Refused::Revoked))
    );
    assert_eq!(scenario.position().as_deref(), Some("7f3ac210.12"));
}

#[test]
fn only_heartbeats_mark_a_node_as_healthy() {
    let mut scenario = FeedScenario::new();
    scenario.receive_list(10, &[]).unwrap();
    let hello = scenario.connect(10);
    assert!(scenario.is_fresh() && !hello.beat && !hello.renewed);
    let heartbeat = scenario.receive_heartbeat(10);
    assert!(heartbeat.beat && heartbeat.renewed);
    scenario.node.boot = "boot-2";
    let unanchored = scenario.receive_heartbeat(10);
    assert!(
        unanchored.beat && !unanchored.renewed,
        "the new process has no anchor"
    );
}

#[test]
fn revocations_of_every_scope_are_applied() {
    let mut scenario = FeedScenario::connected();
    let user_cutoff = json!({"scope": "user", "user_id": "ada", "rev_below": 8, "except_session_id": session(3).to_string()});
    let text = scenario
        .node
        .revocation(11, &[revocation_json(user_cutoff)]);
    scenario.receive(&text);
    assert_eq!(
        (
            scenario.verify(1, 7),
            scenario.verify(3, 7),
            scenario.verify(1, 8)
        ),
        (Err(Refused::Revoked), Ok(()), Ok(()))
    );
    let text = scenario.node.revocation(
        12,
        &[revocation_json(json!({"scope": "all", "rev_below": 9}))],
    );
    scenario.receive(&text);
    assert_eq!(
        (scenario.verify(3, 8), scenario.verify(3, 9)),
        (Err(Refused::Revoked), Ok(()))
    );
    let text = scenario
        .node
        .revocation(13, &[revocation_json(json!({"scope": "key", "kid": "k1"}))]);
    scenario.receive(&text);
    assert_eq!(scenario.verify(3, 9), Err(Refused::KeyWithdrawn));
}

#[test]
fn only_responses_with_a_pending_nonce_become_anchors() {
    let mut scenario = FeedScenario::new();
    let body = scenario.node.list(10, "somebody", &[], None);
    assert_eq!(scenario.tracker.list(&body), Err(FeedError::NotAsked));
    let nonce = scenario.new_nonce();
    let body = scenario.node.list(10, &nonce, &[], None);
    scenario.tracker.list(&body).unwrap();
    assert_eq!(
        scenario.tracker.list(&body),
        Err(FeedError::NotAsked),
        "a replayed response is rejected"
    );
    // The stream and the list come from different processes, and no pending nonce is echoed.
    scenario.node.boot = "boot-2";
    scenario.tracker.opened();
    for nonce in [Some("somebody"), Some(nonce.as_str()), None] {
        scenario.tracker.opened();
        let hello = scenario.node.hello(10, nonce);
        scenario.receive(&hello);
        scenario.receive_heartbeat(10);
        assert!(!scenario.is_fresh());
    }
    assert_eq!(scenario.tracker.anchor_age_us(), None);
    let ack = scenario.tracker.acknowledge().unwrap();
    assert_eq!((&*ack.subscriber, ack.index), ("1-abc", 10));
    let nonce = scenario.new_nonce();
    let response = scenario
        .node
        .message(10, &json!({"nonce": nonce}))
        .to_string();
    assert_eq!(scenario.tracker.acknowledged(response.as_bytes()), Ok(10));
    assert!(
        !scenario.is_fresh(),
        "an acknowledgement does not renew the lease"
    );
    scenario.receive_heartbeat(10);
    assert!(scenario.is_fresh() && scenario.tracker.anchor_age_us() == Some(0));
}

#[test]
fn oldest_pending_nonce_is_evicted() {
    let mut scenario = FeedScenario::new();
    let nonce = scenario.new_nonce();
    (0..8).for_each(|_| drop(scenario.new_nonce()));
    let body = scenario.node.list(10, &nonce, &[], None);
    assert_eq!(scenario.tracker.list(&body), Err(FeedError::NotAsked));
}

#[test]
fn stale_node_does_not_renew_lease() {
    let mut scenario = FeedScenario::connected();
    scenario.clock.advance_ms(1_980);
    assert!(scenario.is_fresh());
    let stale = scenario.node.event(
        Some(10),
        "heartbeat",
        &scenario.node.message(10, &json!({"fresh": false})),
    );
    scenario.receive(&stale);
    scenario.clock.advance_ms(20);
    assert!(!scenario.is_fresh());
    scenario.receive_heartbeat(10);
    assert!(scenario.is_fresh());
}

#[test]
fn buffered_heartbeats_do_not_renew_lease_after_a_pause() {
    let mut scenario = FeedScenario::connected();
    let renewed_at = scenario.tracker.renewed();
    assert!(renewed_at.is_some());
    let buffered: String = (0..31)
        .map(|_| {
            scenario.clock.advance_ms(250);
            scenario.node.heartbeat(10)
        })
        .collect();
    // The node is partitioned after the last heartbeat, and the verifier resumes 3 s later.
    scenario.clock.advance_ms(3_000);
    let due = scenario.receive(&buffered);
    assert_eq!((due.events, due.beat), (31, true));
    assert!(!scenario.is_fresh());
    assert_eq!(scenario.tracker.renewed(), renewed_at);
    scenario.receive_heartbeat(10);
    assert!(scenario.is_fresh());
}

#[test]
fn staleness_bound_holds_behind_a_buffering_proxy() {
    let mut scenario = FeedScenario::connected();
    let mut buffer = String::new();
    let mut was_fresh = false;
    let mut was_stale = false;
    for step in 1..=400u64 {
        scenario.clock.advance_ms(100);
        let should_revoke = step == 150;
        if should_revoke {
            buffer += &scenario.node.revocation(11, &[session_revocation(1)]);
        }
        buffer += &scenario.node.heartbeat(if step < 150 { 10 } else { 11 });
        if step % 100 == 0 {
            let text = std::mem::take(&mut buffer);
            scenario.receive(&text);
        }
        match scenario.verify(1, 5) {
            Ok(()) => {
                was_fresh = true;
                assert!(
                    step < 150 + 20,
                    "accepted {} ms after the revocation",
                    (step - 150) * 100
                );
            }
            Err(Refused::Stale { .. }) => was_stale = true,
            Err(rejection) => assert_eq!((rejection, step >= 200), (Refused::Revoked, true)),
        }
    }
    assert!(was_fresh && was_stale);
}

#[test]
fn closed_stream_resumes_on_another_node() {
    let mut scenario = FeedScenario::connected();
    scenario.receive_heartbeat(14);
    scenario.tracker.closed();
    assert_eq!(scenario.position().as_deref(), Some("7f3ac210.14"));
    scenario.clock.advance_ms(1_980);
    assert!(scenario.is_fresh());
    scenario.clock.advance_ms(20);
    assert!(!scenario.is_fresh());
    scenario.node = FeedServer {
        boot: "boot-2",
        boot_offset_ms: 77,
        clock: scenario.clock.clone(),
        ..scenario.node
    };
    let nonce = scenario.new_nonce();
    scenario.tracker.opened();
    // The node has a backlog to send, so its `hello` is not fresh and echoes the verifier's
    // position.
    let extra_fields = json!({"subscriber": "2-x", "cluster": CLUSTER, "nonce": nonce, "heartbeat_ms": 250, "fresh": false});
    let hello = scenario
        .node
        .event(Some(14), "hello", &scenario.node.message(14, &extra_fields));
    scenario.receive(&hello);
    assert!(!scenario.is_fresh());
    let text =
        scenario.node.revocation(15, &[session_revocation(1)]) + &scenario.node.heartbeat(16);
    scenario.receive(&text);
    assert_eq!(
        (scenario.verify(1, 5), scenario.verify(2, 5)),
        (Err(Refused::Revoked), Ok(()))
    );
    assert_eq!(scenario.position().as_deref(), Some("7f3ac210.16"));
}

#[test]
fn heartbeat_without_id_keeps_the_position() {
    let mut scenario = FeedScenario::connected();
    scenario.clock.advance_ms(3_000);
    let lagging_heartbeat =
        scenario
            .node
            .event(None, "heartbeat", &scenario.node.freshness_fields(7));
    scenario.receive(&lagging_heartbeat);
    assert!(scenario.is_fresh());
    assert_eq!(scenario.position().as_deref(), Some("7f3ac210.10"));
    assert_eq!(
        scenario.tracker.acknowledge().unwrap().index,
        10,
        "the highest received index is acknowledged"
    );
}

#[test]
fn hello_without_id_is_not_acknowledged() {
    let mut scenario = FeedScenario::connected();
    let nonce = scenario.new_nonce();
    scenario.tracker.opened();
    let extra_fields =
        json!({"subscriber": "1-abd", "cluster": CLUSTER, "nonce": nonce, "heartbeat_ms": 250});
    let hello = scenario
        .node
        .event(None, "hello", &scenario.node.message(90, &extra_fields));
    assert_eq!(
        scenario.receive(&hello).ack,
        AckDue::No,
        "a `resync` may still follow"
    );
    let resync = scenario.node.event(
        None,
        "resync",
        &json!({"position": scenario.node.position(90)}),
    );
    scenario.receive(&resync);
    scenario.receive_list(90, &[session_revocation(1)]).unwrap();
    assert_eq!(
        (scenario.tracker.ack_due(), scenario.verify(1, 5).is_ok()),
        (AckDue::No, false)
    );
}

#[test]
fn events_after_a_malformed_event_are_rejected() {
    let mut scenario = FeedScenario::connected();
    let text = scenario
        .node
        .event(Some(11), "revocation", &json!({"index": 11}))
        + &scenario.node.heartbeat(11);
    assert!(scenario.tracker.stream(text.as_bytes()).is_err());
    scenario.clock.advance_ms(1_995);
    let heartbeat = scenario.node.heartbeat(12);
    assert_eq!(
        scenario.tracker.stream(heartbeat.as_bytes()),
        Err(FeedError::NoHello)
    );
    scenario.clock.advance_ms(10);
    assert!(!scenario.is_fresh(), "the lease must not be renewed");
    assert_eq!(scenario.position().as_deref(), Some("7f3ac210.10"));
}

#[test]
fn clock_jump_invalidates_pending_nonces() {
    let mut scenario = FeedScenario::connected();
    let old_nonce = scenario.new_nonce();
    scenario.clock.set_wall_ms(NOW_SECONDS * 1000 + 60_000);
    assert!(!scenario.is_fresh());
    scenario.connect(10);
    assert!(scenario.is_fresh());
    let body = scenario.node.list(10, &old_nonce, &[], None);
    assert_eq!(scenario.tracker.list(&body), Err(FeedError::NotAsked));
    scenario.clock.advance_ms(500);
    scenario.receive_heartbeat(10);
    scenario.clock.advance_ms(1_900);
    assert!(scenario.is_fresh(), "the new anchor is retained");
}

#[test]
fn resync_blocks_renewal_until_list_is_complete() {
    let mut scenario = FeedScenario::connected();
    let old_nonce = scenario.new_nonce();
    let text = scenario.node.event(
        None,
        "resync",
        &json!({"position": scenario.node.position(30)}),
    ) + &scenario.node.event(None, "keys", &json!({}));
    let due = scenario.receive(&text);
    assert!(due.list && due.keys && due.ack == AckDue::No && scenario.has_update("Resync"));
    assert_eq!(scenario.position(), None);
    let text = scenario.node.revocation(31, &[session_revocation(3)])
        + &scenario.node.event(None, "confirm", &json!({"index": 31}));
    assert_eq!(scenario.receive(&text).ack, AckDue::No);
    assert_eq!(scenario.tracker.acknowledge(), None);
    scenario.clock.advance_ms(3_000);
    scenario.receive_heartbeat(32);
    assert!(!scenario.is_fresh());

    let body = scenario.node.list(40, &old_nonce, &[], None);
    assert_eq!(
        scenario.tracker.list(&body),
        Err(FeedError::NotAsked),
        "the request predates the gap"
    );
    assert_eq!(
        scenario.receive_list(29, &[session_revocation(1)]),
        Err(FeedError::Behind {
            listed: 29,
            needed: 30
        })
    );
    let nonce = scenario.new_nonce();
    let body = scenario
        .node
        .list(33, &nonce, &[session_revocation(1)], Some("next"));
    assert_eq!(
        scenario.tracker.list(&body).unwrap().next_cursor.as_deref(),
        Some("next")
    );
    scenario.receive_heartbeat(34);
    assert!(
        !scenario.is_fresh() && scenario.tracker.owes_list(),
        "a partial list is not enough"
    );
    scenario.receive_list(33, &[session_revocation(2)]).unwrap();
    assert_eq!(
        scenario.position().as_deref(),
        Some("7f3ac210.34"),
        "the stream is ahead of the list"
    );
    assert_eq!(
        scenario.tracker.ack_due(),
        AckDue::Now,
        "a confirmation is still pending"
    );
    scenario.clock.advance_ms(40);
    scenario.receive_heartbeat(34);
    assert_eq!(
        [1, 2, 3, 4].map(|byte| scenario.verify(byte, 5).is_ok()),
        [false, false, false, true]
    );
    let ack = scenario.tracker.acknowledge().unwrap();
    assert_eq!(
        (ack.index, ack.held_ms),
        (31, 40),
        "held_ms starts when the list is complete"
    );
}

#[test]
fn list_is_still_required_after_disconnect_during_resync() {
    let mut scenario = FeedScenario::connected();
    let text = scenario.node.event(
        None,
        "resync",
        &json!({"position": scenario.node.position(30)}),
    ) + &scenario.node.heartbeat(31);
    scenario.receive(&text);
    scenario.tracker.closed();
    assert!(scenario.tracker.owes_list() && scenario.position().is_none());
    scenario.receive_list(30, &[]).unwrap();
    assert_eq!(scenario.position().as_deref(), Some("7f3ac210.30"));
}

#[test]
fn cluster_change_discards_all_state() {
    let mut scenario = FeedScenario::connected();
    let text = scenario.node.revocation(11, &[session_revocation(1)]);
    scenario.receive(&text);
    scenario.node = FeedServer {
        cluster: "0badcafe",
        boot: "boot-9",
        boot_offset_ms: 1,
        clock: scenario.clock.clone(),
    };
    scenario.tracker.closed();
    let nonce = scenario.new_nonce();
    scenario.tracker.opened();
    let extra_fields = json!({"subscriber": "1-z", "cluster": "0badcafe", "nonce": nonce, "heartbeat_ms": 250, "fresh": false});
    let text = scenario
        .node
        .event(None, "hello", &scenario.node.message(3, &extra_fields))
        + &scenario
            .node
            .event(None, "resync", &json!({"position": "0badcafe.3"}));
    assert!(scenario.receive(&text).list && scenario.has_update("AnotherCluster"));
    assert!(
        !scenario.is_fresh()
            && scenario.core.memory().is_empty()
            && scenario.core.keys().is_empty(),
        "state is discarded immediately"
    );
    scenario
        .tracker
        .jwks(crate::fixtures::jwks(&[&scenario.signer]).as_bytes())
        .unwrap();
    scenario.receive_list(4, &[]).unwrap();
    scenario.receive_heartbeat(4);
    assert_eq!(
        (scenario.verify(1, 5), scenario.position().as_deref()),
        (Ok(()), Some("0badcafe.4"))
    );

    // The list may be the first message from another cluster.
    scenario.node.cluster = CLUSTER;
    scenario.tracker.closed();
    scenario.tracker.forget_position();
    scenario.receive_list(50, &[]).unwrap();
    assert!(!scenario.is_fresh());
    // All events of a stream must come from one cluster.
    scenario.connect(50);
    let text = "id: 0badcafe.51\nevent: keys\ndata: {}\n\n";
    assert_eq!(
        scenario.tracker.stream(text.as_bytes()),
        Err(FeedError::TwoClusters)
    );
}

#[test]
fn resync_allows_cluster_time_to_move_backward() {
    let mut scenario = FeedScenario::connected();
    scenario.clock.advance_ms(280_000);
    scenario.connect(10);
    // The clock error is small enough that, without `resync`, the core would mistake the correction
    // for a delayed message.
    let wrong_time = format_timestamp(NOW_SECONDS * 1000 + 330_000);
    let text = scenario.node.event(
        Some(11),
        "heartbeat",
        &scenario.node.message(11, &json!({"now": wrong_time})),
    );
    scenario.receive(&text);
    assert_eq!(scenario.verify(1, 5), Err(Refused::Expired));
    let text = scenario.node.event(
        None,
        "resync",
        &json!({"position": scenario.node.position(12)}),
    );
    scenario.receive(&text);
    scenario.receive_list(12, &[]).unwrap();
    scenario.receive_heartbeat(12);
    assert_eq!(scenario.verify(1, 5), Ok(()));
}

#[test]
fn full_memory_requires_refetching_the_list() {
    let mut scenario = FeedScenario::with_memory(Memory::new(2));
    scenario.receive_list(10, &[]).unwrap();
    scenario.connect(10);
    let text = scenario.node.revocation(11, &[session_revocation(1)])
        + &scenario.node.revocation(12, &[session_revocation(2)])
        + &scenario.node.revocation(13, &[session_revocation(3)]);
    let due = scenario.receive(&text);
    assert!(
        due.list
            && due.ack == AckDue::No
            && scenario.tracker.is_full()
            && scenario.has_update("Full")
    );
    assert!(matches!(
        scenario.receive_list(
            13,
            &[
                session_revocation(1),
                session_revocation(2),
                session_revocation(3)
            ]
        ),
        Err(FeedError::Full(_))
    ));
    scenario.clock.advance_ms(2_000);
    scenario.receive_heartbeat(13);
    assert!(!scenario.is_fresh());
    // The revocations that filled the memory expire, and the node lists only newer ones.
    scenario.clock.advance_ms(400_000);
    scenario.receive_list(14, &[session_revocation(4)]).unwrap();
    scenario.connect(14);
    assert!(!scenario.tracker.is_full());
    assert_eq!(scenario.core.memory().len(), 1);
}

#[test]
fn one_acknowledgement_is_in_progress_at_a_time() {
    let mut scenario = FeedScenario::connected();
    assert_eq!(
        scenario.tracker.ack_due(),
        AckDue::Lazily,
        "a new stream acknowledges its position"
    );
    let acknowledge = |scenario: &mut FeedScenario| {
        let ack = scenario.tracker.acknowledge().unwrap();
        let nonce = scenario.new_nonce();
        let response = scenario
            .node
            .message(ack.index, &json!({"nonce": nonce}))
            .to_string();
        scenario.tracker.acknowledged(response.as_bytes()).unwrap();
        ack
    };
    acknowledge(&mut scenario);
    assert_eq!(
        scenario.receive_heartbeat(11).ack,
        AckDue::No,
        "heartbeats are not acknowledged"
    );
    let text = scenario.node.revocation(12, &[session_revocation(1)]);
    assert_eq!(scenario.receive(&text).ack, AckDue::Lazily);
    scenario.clock.advance_ms(30);
    let in_flight = scenario.tracker.acknowledge().unwrap();
    assert_eq!((in_flight.index, in_flight.held_ms), (12, 30));
    let text = scenario.node.revocation(13, &[session_revocation(2)])
        + &scenario.node.event(None, "confirm", &json!({"index": 13}));
    assert_eq!(
        (scenario.receive(&text).ack, scenario.tracker.acknowledge()),
        (AckDue::No, None),
        "an acknowledgement is already in flight"
    );
    scenario.tracker.not_acknowledged();
    assert_eq!(scenario.tracker.ack_due(), AckDue::Now);
    assert_eq!(acknowledge(&mut scenario).index, 13);
    assert_eq!(scenario.tracker.ack_due(), AckDue::No);
    // A confirmation may wait for a log entry that is not a revocation.
    let text = scenario.node.event(None, "confirm", &json!({"index": 14}));
    assert_eq!(scenario.receive(&text).ack, AckDue::Now);
    assert_eq!(acknowledge(&mut scenario).index, 14);
    assert_eq!(
        scenario.position().as_deref(),
        Some("7f3ac210.13"),
        "confirm has no id"
    );
}

#[test]
fn unknown_events_and_fields_are_ignored() {
    let mut scenario = FeedScenario::connected();
    let text = scenario.node.event(Some(11), "weather", &json!("fine"))
        + ": a comment\n\nevent: keys\nid: 7f3ac210.12\ndata: {\"new\": 1}\n\n";
    let due = scenario.receive(&text);
    assert_eq!(
        (due.events, due.keys, scenario.position().as_deref()),
        (2, true, Some("7f3ac210.12"))
    );
    let mut revocation = session_revocation(1);
    revocation["colour"] = json!("blue");
    let text = scenario.node.revocation(13, &[revocation]);
    scenario.receive(&text);
    assert_eq!(scenario.verify(1, 5), Err(Refused::Revoked));
}

#[test]
fn malformed_event_ends_the_stream() {
    let node = FeedScenario::new().node;
    let mut unknown_scope = session_revocation(1);
    unknown_scope["scope"] = json!("planet");
    let without_field = |field: &str| {
        let mut revocation = session_revocation(1);
        revocation.as_object_mut().unwrap().remove(field);
        node.revocation(11, &[revocation])
    };
    let with_field = |field: &str, value: Value| {
        let mut revocation = session_revocation(1);
        revocation[field] = value;
        node.revocation(11, &[revocation])
    };
    let cases = [
        node.revocation(11, &[unknown_scope]),
        without_field("session_id"),
        without_field("until"),
        with_field("session_id", json!("ses_short")),
        with_field("until", json!(format_timestamp(1))),
        with_field("at", json!("yesterday")),
        node.revocation(11, &[revocation_json(json!({"scope": "user", "user_id": "ada"}))]),
        node.revocation(11, &[revocation_json(json!({"scope": "user", "user_id": "ada", "rev_below": 1, "except_session_id": "x"}))]),
        node.revocation(11, &[revocation_json(json!({"scope": "all"}))]),
        node.revocation(11, &[revocation_json(json!({"scope": "key"}))]),
        node.hello(11, None),
        "event: heartbeat\ndata: {}\n\n".to_owned(),
        "event: heartbeat\ndata: [\n\n".to_owned(),
        "event: resync\ndata: {\"position\":\"12\"}\n\n".to_owned(),
        "id: 12\nevent: keys\ndata: {}\n\n".to_owned(),
        format!("data: {}", "x".repeat(EVENT_MAX_BYTES)),
    ];
    for text in cases {
        let mut scenario = FeedScenario::connected();
        assert!(scenario.tracker.stream(text.as_bytes()).is_err(), "{text}");
        assert_eq!(
            scenario.position().as_deref(),
            Some("7f3ac210.10"),
            "{text}"
        );
    }
    let mut scenario = FeedScenario::new();
    scenario.tracker.opened();
    let heartbeat = scenario.node.heartbeat(1);
    assert_eq!(
        scenario.tracker.stream(heartbeat.as_bytes()),
        Err(FeedError::NoHello)
    );
}

#[derive(Clone, Copy, Debug)]
enum EventKind {
    Revocation(u8),
    Heartbeat,
    Keys,
    Confirm,
    Unknown,
    Comment,
}

fn any_event_kind() -> impl Strategy<Value = EventKind> {
    prop_oneof![
        (1u8..8).prop_map(EventKind::Revocation),
        Just(EventKind::Heartbeat),
        Just(EventKind::Keys),
        Just(EventKind::Confirm),
        Just(EventKind::Unknown),
        Just(EventKind::Comment),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn chunk_boundaries_do_not_affect_the_result(kinds in prop::collection::vec(any_event_kind(), 1..30), splits in prop::collection::vec(any::<prop::sample::Index>(), 0..12)) {
        let node = FeedScenario::new().node;
        let text: String = kinds.iter().zip(11..).map(|(kind, index)| match kind {
            EventKind::Revocation(byte) => node.revocation(index, &[session_revocation(*byte)]),
            EventKind::Heartbeat => node.heartbeat(index),
            EventKind::Keys => node.event(None, "keys", &json!({})),
            EventKind::Confirm => node.event(None, "confirm", &json!({"index": index})),
            EventKind::Unknown => node.event(Some(index), "weather", &json!("fine")),
            EventKind::Comment => ": nothing\r\n".to_owned(),
        }).collect();
        let bytes = text.as_bytes();
        let mut offsets: Vec<usize> = splits.iter().map(|split| split.index(bytes.len() + 1)).chain([0, bytes.len()]).collect();
        offsets.sort_unstable();

        let mut unsplit = FeedScenario::connected();
        let mut chunked = FeedScenario::connected();
        let mut due = chunked.tracker.stream(b"").unwrap();
        for pair in offsets.windows(2) {
            let next = chunked.tracker.stream(&bytes[pair[0]..pair[1]]).unwrap();
            due = Due { events: due.events + next.events, beat: due.beat || next.beat, renewed: due.renewed || next.renewed, keys: due.keys || next.keys, ..next };
        }
        prop_assert_eq!(unsplit.receive(&text), due);
        prop_assert_eq!(unsplit.position(), chunked.position());
        prop_assert_eq!(unsplit.tracker.acknowledge(), chunked.tracker.acknowledge());
        for byte in 1..8 {
            prop_assert_eq!(unsplit.verify(byte, 5), chunked.verify(byte, 5));
        }
    }

    #[test]
    fn arbitrary_input_does_not_panic(chunks in prop::collection::vec("(id|event|data): ?[a-z0-9.{}\":]{0,12}\n{1,2}", 0..30), body in prop::collection::vec(any::<u8>(), 0..60)) {
        let mut scenario = FeedScenario::connected();
        for chunk in chunks {
            let _ = scenario.tracker.stream(chunk.as_bytes());
        }
        let _ = (scenario.tracker.stream(&body), scenario.tracker.list(&body), scenario.tracker.acknowledged(&body), scenario.tracker.jwks(&body));
    }
}
