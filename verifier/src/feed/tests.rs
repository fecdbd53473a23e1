//! Tests how the content and timing of a stream affect verification results.

use super::*;
use crate::Refused;
use crate::core::Core;
use crate::fixtures::{NOW_SECONDS, SetClock, Signer, claims, session, settings};
use crate::memory::Memory;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

const CLUSTER: &str = "7f3ac210";

/// A simulated node whose boot clock is ahead of the verifier's.
struct FeedServer {
    cluster: &'static str,
    boot: &'static str,
    ahead_ms: u64,
    clock: Arc<SetClock>,
}

struct FeedScenario {
    clock: Arc<SetClock>,
    core: Arc<Core>,
    signer: Signer,
    tracker: Tracker,
    node: FeedServer,
    news: Arc<Mutex<Vec<String>>>,
    asked: u32,
}

impl FeedServer {
    fn t_ms(&self) -> u64 {
        crate::clock::Clock::boot_us(&*self.clock) / 1000 + self.ahead_ms
    }

    fn now(&self) -> String {
        moment(crate::clock::Clock::wall_ms(&*self.clock))
    }

    /// Returns the heartbeat fields for the current time.
    fn freshness_fields(&self, index: u64) -> Value {
        json!({"index": index, "fresh": true, "staleness_ms": 10, "max_staleness_ms": 2_000, "boot": self.boot, "t_ms": self.t_ms(), "now": self.now()})
    }

    fn with(&self, index: u64, more: &Value) -> Value {
        let mut freshness_fields = self.freshness_fields(index);
        freshness_fields
            .as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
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
        let more = json!({"subscriber": "1-abc", "cluster": self.cluster, "nonce": nonce, "heartbeat_ms": 250});
        format!(
            "retry: 1000\n{}",
            self.event(Some(index), "hello", &self.with(index, &more))
        )
    }

    fn heartbeat(&self, index: u64) -> String {
        self.event(Some(index), "heartbeat", &self.freshness_fields(index))
    }

    fn revocation(&self, index: u64, what: &[Value]) -> String {
        self.event(
            Some(index),
            "revocation",
            &json!({"index": index, "revocations": what}),
        )
    }

    fn list(&self, index: u64, nonce: &str, what: &[Value], next_cursor: Option<&str>) -> Vec<u8> {
        let more = json!({"revocations": what, "position": self.position(index), "nonce": nonce, "next_cursor": next_cursor});
        self.with(index, &more).to_string().into_bytes()
    }
}

fn moment(ms: u64) -> String {
    jiff::Timestamp::from_millisecond(i64::try_from(ms).unwrap())
        .unwrap()
        .to_string()
}

fn ended(byte: u8) -> Value {
    revoked(json!({"scope": "session", "session_id": session(byte).to_string(), "user_id": "ada"}))
}

fn revoked(mut what: Value) -> Value {
    let more = json!({"index": 1, "at": moment(NOW_SECONDS * 1000), "until": moment(NOW_SECONDS * 1000 + 320_000), "reason": "story"});
    what.as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    what
}

impl FeedScenario {
    fn new() -> Self {
        Self::with(Memory::default())
    }

    fn with(memory: Memory) -> Self {
        let (clock, signer) = (SetClock::new(), Signer::new("ES256", "k1"));
        let core = Arc::new(Core::with_memory(settings(), clock.clone(), memory));
        let news: Arc<Mutex<Vec<String>>> = Arc::default();
        let heard = news.clone();
        let tracker = Tracker::telling(core.clone(), move |it| {
            heard.lock().unwrap().push(format!("{it:?}"))
        });
        let node = FeedServer {
            cluster: CLUSTER,
            boot: "boot-1",
            ahead_ms: 5_000_000,
            clock: clock.clone(),
        };
        let mut scenario = Self {
            clock,
            core,
            signer,
            tracker,
            node,
            news,
            asked: 0,
        };
        scenario
            .tracker
            .jwks(crate::fixtures::jwks(&[&scenario.signer]).as_bytes())
            .unwrap();
        scenario
    }

    /// Creates a scenario that has fetched the list up to index 10 and received `hello`.
    fn live() -> Self {
        let mut scenario = Self::new();
        scenario.list(10, &[]).unwrap();
        scenario.connect(10);
        scenario
    }

    fn asks(&mut self) -> String {
        self.asked += 1;
        let nonce = format!("n{}", self.asked);
        self.tracker.asked(&nonce);
        nonce
    }

    fn list(&mut self, index: u64, what: &[Value]) -> Result<ListPage, FeedError> {
        let nonce = self.asks();
        self.tracker
            .list(&self.node.list(index, &nonce, what, None))
    }

    fn connect(&mut self, index: u64) -> Due {
        let nonce = self.asks();
        self.tracker.opened();
        let hello = self.node.hello(index, Some(&nonce));
        self.tell(&hello)
    }

    fn tell(&mut self, text: &str) -> Due {
        self.tracker.stream(text.as_bytes()).unwrap()
    }

    fn beat(&mut self, index: u64) -> Due {
        let beat = self.node.heartbeat(index);
        self.tell(&beat)
    }

    fn verdict(&self, byte: u8, rev: u64) -> Result<(), Refused> {
        self.core
            .verify(&self.signer.jwt(&claims(session(byte), "ada", rev)))
            .map(drop)
    }

    fn is_fresh(&self) -> bool {
        !matches!(self.verdict(200, 5), Err(Refused::Stale { .. }))
    }

    fn position(&self) -> Option<String> {
        self.tracker.position().map(ToString::to_string)
    }

    fn heard(&self, what: &str) -> bool {
        self.news
            .lock()
            .unwrap()
            .iter()
            .any(|it| it.starts_with(what))
    }
}

#[test]
fn list_and_stream_make_the_verifier_fresh() {
    let mut scenario = FeedScenario::new();
    assert!(scenario.tracker.owes_list() && scenario.position().is_none());
    scenario.list(10, &[ended(1)]).unwrap();
    assert!(!scenario.is_fresh(), "the list alone renews nothing");
    assert_eq!(scenario.position().as_deref(), Some("7f3ac210.10"));
    scenario.connect(10);
    assert_eq!(
        (scenario.verdict(1, 5), scenario.verdict(2, 5)),
        (Err(Refused::Revoked), Ok(()))
    );
    let text = scenario.node.revocation(12, &[ended(2)]);
    let due = scenario.tell(&text);
    assert_eq!(
        (due.ack, scenario.verdict(2, 5)),
        (AckDue::Lazily, Err(Refused::Revoked))
    );
    assert_eq!(scenario.position().as_deref(), Some("7f3ac210.12"));
}

#[test]
fn only_heartbeats_show_a_useful_node() {
    let mut scenario = FeedScenario::new();
    scenario.list(10, &[]).unwrap();
    let hello = scenario.connect(10);
    assert!(scenario.is_fresh() && !hello.beat && !hello.renewed);
    let beat = scenario.beat(10);
    assert!(beat.beat && beat.renewed);
    scenario.node.boot = "boot-2";
    let strange = scenario.beat(10);
    assert!(strange.beat && !strange.renewed, "nothing ties it to us");
}

#[test]
fn revocations_of_every_scope_are_understood() {
    let mut scenario = FeedScenario::live();
    let except = json!({"scope": "user", "user_id": "ada", "rev_below": 8, "except_session_id": session(3).to_string()});
    let text = scenario.node.revocation(11, &[revoked(except)]);
    scenario.tell(&text);
    assert_eq!(
        (
            scenario.verdict(1, 7),
            scenario.verdict(3, 7),
            scenario.verdict(1, 8)
        ),
        (Err(Refused::Revoked), Ok(()), Ok(()))
    );
    let text = scenario
        .node
        .revocation(12, &[revoked(json!({"scope": "all", "rev_below": 9}))]);
    scenario.tell(&text);
    assert_eq!(
        (scenario.verdict(3, 8), scenario.verdict(3, 9)),
        (Err(Refused::Revoked), Ok(()))
    );
    let text = scenario
        .node
        .revocation(13, &[revoked(json!({"scope": "key", "kid": "k1"}))]);
    scenario.tell(&text);
    assert_eq!(scenario.verdict(3, 9), Err(Refused::KeyWithdrawn));
}

#[test]
fn only_responses_with_an_open_nonce_are_anchors() {
    let mut scenario = FeedScenario::new();
    let body = scenario.node.list(10, "somebody", &[], None);
    assert_eq!(scenario.tracker.list(&body), Err(FeedError::NotAsked));
    let nonce = scenario.asks();
    let body = scenario.node.list(10, &nonce, &[], None);
    scenario.tracker.list(&body).unwrap();
    assert_eq!(
        scenario.tracker.list(&body),
        Err(FeedError::NotAsked),
        "a cache says it again"
    );
    // The stream and the list come from different processes, and no pending nonce is echoed.
    scenario.node.boot = "boot-2";
    scenario.tracker.opened();
    for nonce in [Some("somebody"), Some(nonce.as_str()), None] {
        scenario.tracker.opened();
        let hello = scenario.node.hello(10, nonce);
        scenario.tell(&hello);
        scenario.beat(10);
        assert!(!scenario.is_fresh());
    }
    assert_eq!(scenario.tracker.anchor_age_us(), None);
    let ack = scenario.tracker.acknowledge().unwrap();
    assert_eq!((&*ack.subscriber, ack.index), ("1-abc", 10));
    let nonce = scenario.asks();
    let answer = scenario.node.with(10, &json!({"nonce": nonce})).to_string();
    assert_eq!(scenario.tracker.acknowledged(answer.as_bytes()), Ok(10));
    assert!(!scenario.is_fresh(), "an acknowledgement renews nothing");
    scenario.beat(10);
    assert!(scenario.is_fresh() && scenario.tracker.anchor_age_us() == Some(0));
}

#[test]
fn oldest_of_many_open_nonces_is_dropped() {
    let mut scenario = FeedScenario::new();
    let nonce = scenario.asks();
    (0..8).for_each(|_| drop(scenario.asks()));
    let body = scenario.node.list(10, &nonce, &[], None);
    assert_eq!(scenario.tracker.list(&body), Err(FeedError::NotAsked));
}

#[test]
fn stale_node_renews_nothing() {
    let mut scenario = FeedScenario::live();
    scenario.clock.pass_ms(1_980);
    assert!(scenario.is_fresh());
    let stale = scenario.node.event(
        Some(10),
        "heartbeat",
        &scenario.node.with(10, &json!({"fresh": false})),
    );
    scenario.tell(&stale);
    scenario.clock.pass_ms(20);
    assert!(!scenario.is_fresh());
    scenario.beat(10);
    assert!(scenario.is_fresh());
}

#[test]
fn old_heartbeats_renew_nothing_after_a_pause() {
    let mut scenario = FeedScenario::live();
    let renewed = scenario.tracker.renewed();
    assert!(renewed.is_some());
    let waiting: String = (0..31)
        .map(|_| {
            scenario.clock.pass_ms(250);
            scenario.node.heartbeat(10)
        })
        .collect();
    // The node is partitioned after the last heartbeat, and the verifier resumes 3 s later.
    scenario.clock.pass_ms(3_000);
    let due = scenario.tell(&waiting);
    assert_eq!((due.events, due.beat), (31, true));
    assert!(!scenario.is_fresh());
    assert_eq!(scenario.tracker.renewed(), renewed);
    scenario.beat(10);
    assert!(scenario.is_fresh());
}

#[test]
fn bound_holds_behind_a_buffering_proxy() {
    let mut scenario = FeedScenario::live();
    let (mut buffer, mut was_fresh, mut was_stale) = (String::new(), false, false);
    for step in 1..=400u64 {
        scenario.clock.pass_ms(100);
        let made = step == 150;
        if made {
            buffer += &scenario.node.revocation(11, &[ended(1)]);
        }
        buffer += &scenario.node.heartbeat(if step < 150 { 10 } else { 11 });
        if step % 100 == 0 {
            let text = std::mem::take(&mut buffer);
            scenario.tell(&text);
        }
        match scenario.verdict(1, 5) {
            Ok(()) => {
                was_fresh = true;
                assert!(
                    step < 150 + 20,
                    "accepted {} ms after the revocation",
                    (step - 150) * 100
                );
            }
            Err(Refused::Stale { .. }) => was_stale = true,
            Err(refused) => assert_eq!((refused, step >= 200), (Refused::Revoked, true)),
        }
    }
    assert!(was_fresh && was_stale);
}

#[test]
fn lost_stream_resumes_at_another_node() {
    let mut scenario = FeedScenario::live();
    scenario.beat(14);
    scenario.tracker.closed();
    assert_eq!(scenario.position().as_deref(), Some("7f3ac210.14"));
    scenario.clock.pass_ms(1_980);
    assert!(scenario.is_fresh());
    scenario.clock.pass_ms(20);
    assert!(!scenario.is_fresh());
    scenario.node = FeedServer {
        boot: "boot-2",
        ahead_ms: 77,
        clock: scenario.clock.clone(),
        ..scenario.node
    };
    let nonce = scenario.asks();
    scenario.tracker.opened();
    // The node has a backlog to send, so its `hello` is not fresh and echoes the verifier's
    // position.
    let more = json!({"subscriber": "2-x", "cluster": CLUSTER, "nonce": nonce, "heartbeat_ms": 250, "fresh": false});
    let hello = scenario
        .node
        .event(Some(14), "hello", &scenario.node.with(14, &more));
    scenario.tell(&hello);
    assert!(!scenario.is_fresh());
    let text = scenario.node.revocation(15, &[ended(1)]) + &scenario.node.heartbeat(16);
    scenario.tell(&text);
    assert_eq!(
        (scenario.verdict(1, 5), scenario.verdict(2, 5)),
        (Err(Refused::Revoked), Ok(()))
    );
    assert_eq!(scenario.position().as_deref(), Some("7f3ac210.16"));
}

#[test]
fn heartbeat_without_id_keeps_the_position() {
    let mut scenario = FeedScenario::live();
    scenario.clock.pass_ms(3_000);
    let behind = scenario
        .node
        .event(None, "heartbeat", &scenario.node.freshness_fields(7));
    scenario.tell(&behind);
    assert!(scenario.is_fresh());
    assert_eq!(scenario.position().as_deref(), Some("7f3ac210.10"));
    assert_eq!(
        scenario.tracker.acknowledge().unwrap().index,
        10,
        "what it has told, never what it has not"
    );
}

#[test]
fn hello_without_id_is_not_acknowledged() {
    let mut scenario = FeedScenario::live();
    let nonce = scenario.asks();
    scenario.tracker.opened();
    let more =
        json!({"subscriber": "1-abd", "cluster": CLUSTER, "nonce": nonce, "heartbeat_ms": 250});
    let hello = scenario
        .node
        .event(None, "hello", &scenario.node.with(90, &more));
    assert_eq!(
        scenario.tell(&hello).ack,
        AckDue::No,
        "its `resync` may come later"
    );
    let resync = scenario.node.event(
        None,
        "resync",
        &json!({"position": scenario.node.position(90)}),
    );
    scenario.tell(&resync);
    scenario.list(90, &[ended(1)]).unwrap();
    assert_eq!(
        (scenario.tracker.ack_due(), scenario.verdict(1, 5).is_ok()),
        (AckDue::No, false)
    );
}

#[test]
fn nothing_counts_after_an_unreadable_event() {
    let mut scenario = FeedScenario::live();
    let text = scenario
        .node
        .event(Some(11), "revocation", &json!({"index": 11}))
        + &scenario.node.heartbeat(11);
    assert!(scenario.tracker.stream(text.as_bytes()).is_err());
    scenario.clock.pass_ms(1_995);
    let beat = scenario.node.heartbeat(12);
    assert_eq!(
        scenario.tracker.stream(beat.as_bytes()),
        Err(FeedError::NoHello)
    );
    scenario.clock.pass_ms(10);
    assert!(!scenario.is_fresh(), "and nothing was renewed by it");
    assert_eq!(scenario.position().as_deref(), Some("7f3ac210.10"));
}

#[test]
fn request_before_a_jump_gives_no_anchor() {
    let mut scenario = FeedScenario::live();
    let early = scenario.asks();
    scenario.clock.set_wall_ms(NOW_SECONDS * 1000 + 60_000);
    assert!(!scenario.is_fresh());
    scenario.connect(10);
    assert!(scenario.is_fresh());
    let body = scenario.node.list(10, &early, &[], None);
    assert_eq!(scenario.tracker.list(&body), Err(FeedError::NotAsked));
    scenario.clock.pass_ms(500);
    scenario.beat(10);
    scenario.clock.pass_ms(1_900);
    assert!(scenario.is_fresh(), "the anchor of after the jump is there");
}

#[test]
fn nothing_renews_between_resync_and_complete_list() {
    let mut scenario = FeedScenario::live();
    let late = scenario.asks();
    let text = scenario.node.event(
        None,
        "resync",
        &json!({"position": scenario.node.position(30)}),
    ) + &scenario.node.event(None, "keys", &json!({}));
    let due = scenario.tell(&text);
    assert!(due.list && due.keys && due.ack == AckDue::No && scenario.heard("Resync"));
    assert_eq!(scenario.position(), None);
    let text = scenario.node.revocation(31, &[ended(3)])
        + &scenario.node.event(None, "confirm", &json!({"index": 31}));
    assert_eq!(scenario.tell(&text).ack, AckDue::No);
    assert_eq!(scenario.tracker.acknowledge(), None);
    scenario.clock.pass_ms(3_000);
    scenario.beat(32);
    assert!(!scenario.is_fresh());

    let body = scenario.node.list(40, &late, &[], None);
    assert_eq!(
        scenario.tracker.list(&body),
        Err(FeedError::NotAsked),
        "what was asked for before the gap"
    );
    assert_eq!(
        scenario.list(29, &[ended(1)]),
        Err(FeedError::Behind {
            listed: 29,
            needed: 30
        })
    );
    let nonce = scenario.asks();
    let body = scenario.node.list(33, &nonce, &[ended(1)], Some("next"));
    assert_eq!(
        scenario.tracker.list(&body).unwrap().next_cursor.as_deref(),
        Some("next")
    );
    scenario.beat(34);
    assert!(
        !scenario.is_fresh() && scenario.tracker.owes_list(),
        "half of it is not enough"
    );
    scenario.list(33, &[ended(2)]).unwrap();
    assert_eq!(
        scenario.position().as_deref(),
        Some("7f3ac210.34"),
        "the stream was further"
    );
    assert_eq!(
        scenario.tracker.ack_due(),
        AckDue::Now,
        "somebody waits since before"
    );
    scenario.clock.pass_ms(40);
    scenario.beat(34);
    assert_eq!(
        [1, 2, 3, 4].map(|byte| scenario.verdict(byte, 5).is_ok()),
        [false, false, false, true]
    );
    let ack = scenario.tracker.acknowledge().unwrap();
    assert_eq!(
        (ack.index, ack.held_ms),
        (31, 40),
        "in force only since the list was whole"
    );
}

#[test]
fn stream_lost_after_a_gap_needs_the_list() {
    let mut scenario = FeedScenario::live();
    let text = scenario.node.event(
        None,
        "resync",
        &json!({"position": scenario.node.position(30)}),
    ) + &scenario.node.heartbeat(31);
    scenario.tell(&text);
    scenario.tracker.closed();
    assert!(scenario.tracker.owes_list() && scenario.position().is_none());
    scenario.list(30, &[]).unwrap();
    assert_eq!(scenario.position().as_deref(), Some("7f3ac210.30"));
}

#[test]
fn another_cluster_starts_from_nothing() {
    let mut scenario = FeedScenario::live();
    let text = scenario.node.revocation(11, &[ended(1)]);
    scenario.tell(&text);
    scenario.node = FeedServer {
        cluster: "0badcafe",
        boot: "boot-9",
        ahead_ms: 1,
        clock: scenario.clock.clone(),
    };
    scenario.tracker.closed();
    let nonce = scenario.asks();
    scenario.tracker.opened();
    let more = json!({"subscriber": "1-z", "cluster": "0badcafe", "nonce": nonce, "heartbeat_ms": 250, "fresh": false});
    let text = scenario
        .node
        .event(None, "hello", &scenario.node.with(3, &more))
        + &scenario
            .node
            .event(None, "resync", &json!({"position": "0badcafe.3"}));
    assert!(scenario.tell(&text).list && scenario.heard("AnotherCluster"));
    assert!(
        !scenario.is_fresh()
            && scenario.core.memory().is_empty()
            && scenario.core.keys().is_empty(),
        "at once, whatever was held"
    );
    scenario
        .tracker
        .jwks(crate::fixtures::jwks(&[&scenario.signer]).as_bytes())
        .unwrap();
    scenario.list(4, &[]).unwrap();
    scenario.beat(4);
    assert_eq!(
        (scenario.verdict(1, 5), scenario.position().as_deref()),
        (Ok(()), Some("0badcafe.4"))
    );

    // The list may be the first message from another cluster.
    scenario.node.cluster = CLUSTER;
    scenario.tracker.closed();
    scenario.tracker.forget_position();
    scenario.list(50, &[]).unwrap();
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
fn expiry_follows_cluster_time_set_back() {
    let mut scenario = FeedScenario::live();
    scenario.clock.pass_ms(280_000);
    scenario.connect(10);
    // The clock error is small enough that, without `resync`, the core would mistake the correction
    // for a delayed message.
    let wrong = moment(NOW_SECONDS * 1000 + 330_000);
    let text = scenario.node.event(
        Some(11),
        "heartbeat",
        &scenario.node.with(11, &json!({"now": wrong})),
    );
    scenario.tell(&text);
    assert_eq!(scenario.verdict(1, 5), Err(Refused::Expired));
    let text = scenario.node.event(
        None,
        "resync",
        &json!({"position": scenario.node.position(12)}),
    );
    scenario.tell(&text);
    scenario.list(12, &[]).unwrap();
    scenario.beat(12);
    assert_eq!(scenario.verdict(1, 5), Ok(()));
}

#[test]
fn full_memory_needs_the_list_again() {
    let mut scenario = FeedScenario::with(Memory::new(2));
    scenario.list(10, &[]).unwrap();
    scenario.connect(10);
    let text = scenario.node.revocation(11, &[ended(1)])
        + &scenario.node.revocation(12, &[ended(2)])
        + &scenario.node.revocation(13, &[ended(3)]);
    let due = scenario.tell(&text);
    assert!(
        due.list && due.ack == AckDue::No && scenario.tracker.is_full() && scenario.heard("Full")
    );
    assert!(matches!(
        scenario.list(13, &[ended(1), ended(2), ended(3)]),
        Err(FeedError::Full(_))
    ));
    scenario.clock.pass_ms(2_000);
    scenario.beat(13);
    assert!(!scenario.is_fresh());
    // The revocations that filled the memory expire, and the node lists only newer ones.
    scenario.clock.pass_ms(400_000);
    scenario.list(14, &[ended(4)]).unwrap();
    scenario.connect(14);
    assert!(!scenario.tracker.is_full());
    assert_eq!(scenario.core.memory().len(), 1);
}

#[test]
fn one_acknowledgement_is_in_progress_at_a_time() {
    let mut scenario = FeedScenario::live();
    assert_eq!(
        scenario.tracker.ack_due(),
        AckDue::Lazily,
        "a new stream says how far it is"
    );
    let acknowledge = |scenario: &mut FeedScenario| {
        let ack = scenario.tracker.acknowledge().unwrap();
        let nonce = scenario.asks();
        let answer = scenario
            .node
            .with(ack.index, &json!({"nonce": nonce}))
            .to_string();
        scenario.tracker.acknowledged(answer.as_bytes()).unwrap();
        ack
    };
    acknowledge(&mut scenario);
    assert_eq!(
        scenario.beat(11).ack,
        AckDue::No,
        "a heartbeat is nothing to acknowledge"
    );
    let text = scenario.node.revocation(12, &[ended(1)]);
    assert_eq!(scenario.tell(&text).ack, AckDue::Lazily);
    scenario.clock.pass_ms(30);
    let under_way = scenario.tracker.acknowledge().unwrap();
    assert_eq!((under_way.index, under_way.held_ms), (12, 30));
    let text = scenario.node.revocation(13, &[ended(2)])
        + &scenario.node.event(None, "confirm", &json!({"index": 13}));
    assert_eq!(
        (scenario.tell(&text).ack, scenario.tracker.acknowledge()),
        (AckDue::No, None),
        "it joins those that wait"
    );
    scenario.tracker.not_acknowledged();
    assert_eq!(scenario.tracker.ack_due(), AckDue::Now);
    assert_eq!(acknowledge(&mut scenario).index, 13);
    assert_eq!(scenario.tracker.ack_due(), AckDue::No);
    // A confirmation may wait for a log entry that is not a revocation.
    let text = scenario.node.event(None, "confirm", &json!({"index": 14}));
    assert_eq!(scenario.tell(&text).ack, AckDue::Now);
    assert_eq!(acknowledge(&mut scenario).index, 14);
    assert_eq!(
        scenario.position().as_deref(),
        Some("7f3ac210.13"),
        "confirm has no id"
    );
}

#[test]
fn additions_of_later_releases_are_ignored() {
    let mut scenario = FeedScenario::live();
    let text = scenario.node.event(Some(11), "weather", &json!("fine"))
        + ": a comment\n\nevent: keys\nid: 7f3ac210.12\ndata: {\"new\": 1}\n\n";
    let due = scenario.tell(&text);
    assert_eq!(
        (due.events, due.keys, scenario.position().as_deref()),
        (2, true, Some("7f3ac210.12"))
    );
    let mut known = ended(1);
    known["colour"] = json!("blue");
    let text = scenario.node.revocation(13, &[known]);
    scenario.tell(&text);
    assert_eq!(scenario.verdict(1, 5), Err(Refused::Revoked));
}

#[test]
fn malformed_event_ends_the_stream() {
    let node = FeedScenario::new().node;
    let mut unknown = ended(1);
    unknown["scope"] = json!("planet");
    let without = |member: &str| {
        let mut revocation = ended(1);
        revocation.as_object_mut().unwrap().remove(member);
        node.revocation(11, &[revocation])
    };
    let with = |member: &str, value: Value| {
        let mut revocation = ended(1);
        revocation[member] = value;
        node.revocation(11, &[revocation])
    };
    let texts = [
        node.revocation(11, &[unknown]),
        without("session_id"),
        without("until"),
        with("session_id", json!("ses_short")),
        with("until", json!(moment(1))),
        with("at", json!("yesterday")),
        node.revocation(11, &[revoked(json!({"scope": "user", "user_id": "ada"}))]),
        node.revocation(11, &[revoked(json!({"scope": "user", "user_id": "ada", "rev_below": 1, "except_session_id": "x"}))]),
        node.revocation(11, &[revoked(json!({"scope": "all"}))]),
        node.revocation(11, &[revoked(json!({"scope": "key"}))]),
        node.hello(11, None),
        "event: heartbeat\ndata: {}\n\n".to_owned(),
        "event: heartbeat\ndata: [\n\n".to_owned(),
        "event: resync\ndata: {\"position\":\"12\"}\n\n".to_owned(),
        "id: 12\nevent: keys\ndata: {}\n\n".to_owned(),
        format!("data: {}", "x".repeat(EVENT_MAX_BYTES)),
    ];
    for text in texts {
        let mut scenario = FeedScenario::live();
        assert!(scenario.tracker.stream(text.as_bytes()).is_err(), "{text}");
        assert_eq!(
            scenario.position().as_deref(),
            Some("7f3ac210.10"),
            "{text}"
        );
    }
    let mut scenario = FeedScenario::new();
    scenario.tracker.opened();
    let beat = scenario.node.heartbeat(1);
    assert_eq!(
        scenario.tracker.stream(beat.as_bytes()),
        Err(FeedError::NoHello)
    );
}

#[derive(Clone, Copy, Debug)]
enum SendMode {
    Revocation(u8),
    Heartbeat,
    Keys,
    Confirm,
    Unknown,
    Comment,
}

fn writes() -> impl Strategy<Value = SendMode> {
    prop_oneof![
        (1u8..8).prop_map(SendMode::Revocation),
        Just(SendMode::Heartbeat),
        Just(SendMode::Keys),
        Just(SendMode::Confirm),
        Just(SendMode::Unknown),
        Just(SendMode::Comment),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn cuts_do_not_change_the_result(all in prop::collection::vec(writes(), 1..30), cuts in prop::collection::vec(any::<prop::sample::Index>(), 0..12)) {
        let node = FeedScenario::new().node;
        let text: String = all.iter().zip(11..).map(|(what, index)| match what {
            SendMode::Revocation(byte) => node.revocation(index, &[ended(*byte)]),
            SendMode::Heartbeat => node.heartbeat(index),
            SendMode::Keys => node.event(None, "keys", &json!({})),
            SendMode::Confirm => node.event(None, "confirm", &json!({"index": index})),
            SendMode::Unknown => node.event(Some(index), "weather", &json!("fine")),
            SendMode::Comment => ": nothing\r\n".to_owned(),
        }).collect();
        let bytes = text.as_bytes();
        let mut at: Vec<usize> = cuts.iter().map(|cut| cut.index(bytes.len() + 1)).chain([0, bytes.len()]).collect();
        at.sort_unstable();

        let (mut whole, mut cut) = (FeedScenario::live(), FeedScenario::live());
        let mut due = cut.tracker.stream(b"").unwrap();
        for pair in at.windows(2) {
            let more = cut.tracker.stream(&bytes[pair[0]..pair[1]]).unwrap();
            due = Due { events: due.events + more.events, beat: due.beat || more.beat, renewed: due.renewed || more.renewed, keys: due.keys || more.keys, ..more };
        }
        prop_assert_eq!(whole.tell(&text), due);
        prop_assert_eq!(whole.position(), cut.position());
        prop_assert_eq!(whole.tracker.acknowledge(), cut.tracker.acknowledge());
        for byte in 1..8 {
            prop_assert_eq!(whole.verdict(byte, 5), cut.verdict(byte, 5));
        }
    }

    #[test]
    fn no_bytes_make_it_panic(chunks in prop::collection::vec("(id|event|data): ?[a-z0-9.{}\":]{0,12}\n{1,2}", 0..30), body in prop::collection::vec(any::<u8>(), 0..60)) {
        let mut scenario = FeedScenario::live();
        for chunk in chunks {
            let _ = scenario.tracker.stream(chunk.as_bytes());
        }
        let _ = (scenario.tracker.stream(&body), scenario.tracker.list(&body), scenario.tracker.acknowledged(&body), scenario.tracker.jwks(&body));
    }
}
