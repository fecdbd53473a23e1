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

/// A simulated node. Its boot clock began long before ours.
struct FeedServer {
    cluster: &'static str,
    boot: &'static str,
    ahead_ms: u64,
    clock: Arc<SetClock>,
}

struct FeedStory {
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
    fn pulse(&self, index: u64) -> Value {
        json!({"index": index, "fresh": true, "staleness_ms": 10, "max_staleness_ms": 2_000, "boot": self.boot, "t_ms": self.t_ms(), "now": self.now()})
    }

    fn with(&self, index: u64, more: &Value) -> Value {
        let mut pulse = self.pulse(index);
        pulse
            .as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        pulse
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
        self.event(Some(index), "heartbeat", &self.pulse(index))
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

impl FeedStory {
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
        let mut story = Self {
            clock,
            core,
            signer,
            tracker,
            node,
            news,
            asked: 0,
        };
        story
            .tracker
            .jwks(crate::fixtures::jwks(&[&story.signer]).as_bytes())
            .unwrap();
        story
    }

    /// A scenario in which the list reached log index 10 and the stream has sent `hello`.
    fn live() -> Self {
        let mut story = Self::new();
        story.list(10, &[]).unwrap();
        story.connect(10);
        story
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
    let mut story = FeedStory::new();
    assert!(story.tracker.owes_list() && story.position().is_none());
    story.list(10, &[ended(1)]).unwrap();
    assert!(!story.is_fresh(), "the list alone renews nothing");
    assert_eq!(story.position().as_deref(), Some("7f3ac210.10"));
    story.connect(10);
    assert_eq!(
        (story.verdict(1, 5), story.verdict(2, 5)),
        (Err(Refused::Revoked), Ok(()))
    );
    let text = story.node.revocation(12, &[ended(2)]);
    let due = story.tell(&text);
    assert_eq!(
        (due.ack, story.verdict(2, 5)),
        (AckDue::Lazily, Err(Refused::Revoked))
    );
    assert_eq!(story.position().as_deref(), Some("7f3ac210.12"));
}

#[test]
fn only_heartbeats_show_a_useful_node() {
    let mut story = FeedStory::new();
    story.list(10, &[]).unwrap();
    let hello = story.connect(10);
    assert!(story.is_fresh() && !hello.beat && !hello.renewed);
    let beat = story.beat(10);
    assert!(beat.beat && beat.renewed);
    story.node.boot = "boot-2";
    let strange = story.beat(10);
    assert!(strange.beat && !strange.renewed, "nothing ties it to us");
}

#[test]
fn revocations_of_every_scope_are_understood() {
    let mut story = FeedStory::live();
    let except = json!({"scope": "user", "user_id": "ada", "rev_below": 8, "except_session_id": session(3).to_string()});
    let text = story.node.revocation(11, &[revoked(except)]);
    story.tell(&text);
    assert_eq!(
        (
            story.verdict(1, 7),
            story.verdict(3, 7),
            story.verdict(1, 8)
        ),
        (Err(Refused::Revoked), Ok(()), Ok(()))
    );
    let text = story
        .node
        .revocation(12, &[revoked(json!({"scope": "all", "rev_below": 9}))]);
    story.tell(&text);
    assert_eq!(
        (story.verdict(3, 8), story.verdict(3, 9)),
        (Err(Refused::Revoked), Ok(()))
    );
    let text = story
        .node
        .revocation(13, &[revoked(json!({"scope": "key", "kid": "k1"}))]);
    story.tell(&text);
    assert_eq!(story.verdict(3, 9), Err(Refused::KeyWithdrawn));
}

#[test]
fn only_responses_with_an_open_nonce_are_anchors() {
    let mut story = FeedStory::new();
    let body = story.node.list(10, "somebody", &[], None);
    assert_eq!(story.tracker.list(&body), Err(FeedError::NotAsked));
    let nonce = story.asks();
    let body = story.node.list(10, &nonce, &[], None);
    story.tracker.list(&body).unwrap();
    assert_eq!(
        story.tracker.list(&body),
        Err(FeedError::NotAsked),
        "a cache says it again"
    );
    // The stream and the list come from different processes, and no pending nonce is echoed.
    story.node.boot = "boot-2";
    story.tracker.opened();
    for nonce in [Some("somebody"), Some(nonce.as_str()), None] {
        story.tracker.opened();
        let hello = story.node.hello(10, nonce);
        story.tell(&hello);
        story.beat(10);
        assert!(!story.is_fresh());
    }
    assert_eq!(story.tracker.anchor_age_us(), None);
    let ack = story.tracker.acknowledge().unwrap();
    assert_eq!((&*ack.subscriber, ack.index), ("1-abc", 10));
    let nonce = story.asks();
    let answer = story.node.with(10, &json!({"nonce": nonce})).to_string();
    assert_eq!(story.tracker.acknowledged(answer.as_bytes()), Ok(10));
    assert!(!story.is_fresh(), "an acknowledgement renews nothing");
    story.beat(10);
    assert!(story.is_fresh() && story.tracker.anchor_age_us() == Some(0));
}

#[test]
fn oldest_of_many_open_nonces_is_dropped() {
    let mut story = FeedStory::new();
    let nonce = story.asks();
    (0..8).for_each(|_| drop(story.asks()));
    let body = story.node.list(10, &nonce, &[], None);
    assert_eq!(story.tracker.list(&body), Err(FeedError::NotAsked));
}

#[test]
fn stale_node_renews_nothing() {
    let mut story = FeedStory::live();
    story.clock.pass_ms(1_980);
    assert!(story.is_fresh());
    let stale = story.node.event(
        Some(10),
        "heartbeat",
        &story.node.with(10, &json!({"fresh": false})),
    );
    story.tell(&stale);
    story.clock.pass_ms(20);
    assert!(!story.is_fresh());
    story.beat(10);
    assert!(story.is_fresh());
}

#[test]
fn old_heartbeats_renew_nothing_after_a_pause() {
    let mut story = FeedStory::live();
    let renewed = story.tracker.renewed();
    assert!(renewed.is_some());
    let waiting: String = (0..31)
        .map(|_| {
            story.clock.pass_ms(250);
            story.node.heartbeat(10)
        })
        .collect();
    // The node is cut off after the last heartbeat. The receiver continues 3 s later.
    story.clock.pass_ms(3_000);
    let due = story.tell(&waiting);
    assert_eq!((due.events, due.beat), (31, true));
    assert!(!story.is_fresh());
    assert_eq!(story.tracker.renewed(), renewed);
    story.beat(10);
    assert!(story.is_fresh());
}

#[test]
fn bound_holds_behind_a_buffering_proxy() {
    let mut story = FeedStory::live();
    let (mut buffer, mut was_fresh, mut was_stale) = (String::new(), false, false);
    for step in 1..=400u64 {
        story.clock.pass_ms(100);
        let made = step == 150;
        if made {
            buffer += &story.node.revocation(11, &[ended(1)]);
        }
        buffer += &story.node.heartbeat(if step < 150 { 10 } else { 11 });
        if step % 100 == 0 {
            let text = std::mem::take(&mut buffer);
            story.tell(&text);
        }
        match story.verdict(1, 5) {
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
    let mut story = FeedStory::live();
    story.beat(14);
    story.tracker.closed();
    assert_eq!(story.position().as_deref(), Some("7f3ac210.14"));
    story.clock.pass_ms(1_980);
    assert!(story.is_fresh());
    story.clock.pass_ms(20);
    assert!(!story.is_fresh());
    story.node = FeedServer {
        boot: "boot-2",
        ahead_ms: 77,
        clock: story.clock.clone(),
        ..story.node
    };
    let nonce = story.asks();
    story.tracker.opened();
    // The node has a backlog for us. So its `hello` is not fresh, and has our own position.
    let more = json!({"subscriber": "2-x", "cluster": CLUSTER, "nonce": nonce, "heartbeat_ms": 250, "fresh": false});
    let hello = story
        .node
        .event(Some(14), "hello", &story.node.with(14, &more));
    story.tell(&hello);
    assert!(!story.is_fresh());
    let text = story.node.revocation(15, &[ended(1)]) + &story.node.heartbeat(16);
    story.tell(&text);
    assert_eq!(
        (story.verdict(1, 5), story.verdict(2, 5)),
        (Err(Refused::Revoked), Ok(()))
    );
    assert_eq!(story.position().as_deref(), Some("7f3ac210.16"));
}

#[test]
fn heartbeat_without_id_keeps_the_position() {
    let mut story = FeedStory::live();
    story.clock.pass_ms(3_000);
    let behind = story.node.event(None, "heartbeat", &story.node.pulse(7));
    story.tell(&behind);
    assert!(story.is_fresh());
    assert_eq!(story.position().as_deref(), Some("7f3ac210.10"));
    assert_eq!(
        story.tracker.acknowledge().unwrap().index,
        10,
        "what it has told, never what it has not"
    );
}

#[test]
fn hello_without_id_is_not_acknowledged() {
    let mut story = FeedStory::live();
    let nonce = story.asks();
    story.tracker.opened();
    let more =
        json!({"subscriber": "1-abd", "cluster": CLUSTER, "nonce": nonce, "heartbeat_ms": 250});
    let hello = story.node.event(None, "hello", &story.node.with(90, &more));
    assert_eq!(
        story.tell(&hello).ack,
        AckDue::No,
        "its `resync` may come later"
    );
    let resync = story.node.event(
        None,
        "resync",
        &json!({"position": story.node.position(90)}),
    );
    story.tell(&resync);
    story.list(90, &[ended(1)]).unwrap();
    assert_eq!(
        (story.tracker.ack_due(), story.verdict(1, 5).is_ok()),
        (AckDue::No, false)
    );
}

#[test]
fn nothing_counts_after_an_unreadable_event() {
    let mut story = FeedStory::live();
    let text = story
        .node
        .event(Some(11), "revocation", &json!({"index": 11}))
        + &story.node.heartbeat(11);
    assert!(story.tracker.stream(text.as_bytes()).is_err());
    story.clock.pass_ms(1_995);
    let beat = story.node.heartbeat(12);
    assert_eq!(
        story.tracker.stream(beat.as_bytes()),
        Err(FeedError::NoHello)
    );
    story.clock.pass_ms(10);
    assert!(!story.is_fresh(), "and nothing was renewed by it");
    assert_eq!(story.position().as_deref(), Some("7f3ac210.10"));
}

#[test]
fn request_before_a_jump_gives_no_anchor() {
    let mut story = FeedStory::live();
    let early = story.asks();
    story.clock.set_wall_ms(NOW_SECONDS * 1000 + 60_000);
    assert!(!story.is_fresh());
    story.connect(10);
    assert!(story.is_fresh());
    let body = story.node.list(10, &early, &[], None);
    assert_eq!(story.tracker.list(&body), Err(FeedError::NotAsked));
    story.clock.pass_ms(500);
    story.beat(10);
    story.clock.pass_ms(1_900);
    assert!(story.is_fresh(), "the anchor of after the jump is there");
}

#[test]
fn nothing_renews_between_resync_and_complete_list() {
    let mut story = FeedStory::live();
    let late = story.asks();
    let text = story.node.event(
        None,
        "resync",
        &json!({"position": story.node.position(30)}),
    ) + &story.node.event(None, "keys", &json!({}));
    let due = story.tell(&text);
    assert!(due.list && due.keys && due.ack == AckDue::No && story.heard("Resync"));
    assert_eq!(story.position(), None);
    let text = story.node.revocation(31, &[ended(3)])
        + &story.node.event(None, "confirm", &json!({"index": 31}));
    assert_eq!(story.tell(&text).ack, AckDue::No);
    assert_eq!(story.tracker.acknowledge(), None);
    story.clock.pass_ms(3_000);
    story.beat(32);
    assert!(!story.is_fresh());

    let body = story.node.list(40, &late, &[], None);
    assert_eq!(
        story.tracker.list(&body),
        Err(FeedError::NotAsked),
        "what was asked for before the gap"
    );
    assert_eq!(
        story.list(29, &[ended(1)]),
        Err(FeedError::Behind {
            listed: 29,
            needed: 30
        })
    );
    let nonce = story.asks();
    let body = story.node.list(33, &nonce, &[ended(1)], Some("next"));
    assert_eq!(
        story.tracker.list(&body).unwrap().next_cursor.as_deref(),
        Some("next")
    );
    story.beat(34);
    assert!(
        !story.is_fresh() && story.tracker.owes_list(),
        "half of it is not enough"
    );
    story.list(33, &[ended(2)]).unwrap();
    assert_eq!(
        story.position().as_deref(),
        Some("7f3ac210.34"),
        "the stream was further"
    );
    assert_eq!(
        story.tracker.ack_due(),
        AckDue::Now,
        "somebody waits since before"
    );
    story.clock.pass_ms(40);
    story.beat(34);
    assert_eq!(
        [1, 2, 3, 4].map(|byte| story.verdict(byte, 5).is_ok()),
        [false, false, false, true]
    );
    let ack = story.tracker.acknowledge().unwrap();
    assert_eq!(
        (ack.index, ack.held_ms),
        (31, 40),
        "in force only since the list was whole"
    );
}

#[test]
fn stream_lost_after_a_gap_needs_the_list() {
    let mut story = FeedStory::live();
    let text = story.node.event(
        None,
        "resync",
        &json!({"position": story.node.position(30)}),
    ) + &story.node.heartbeat(31);
    story.tell(&text);
    story.tracker.closed();
    assert!(story.tracker.owes_list() && story.position().is_none());
    story.list(30, &[]).unwrap();
    assert_eq!(story.position().as_deref(), Some("7f3ac210.30"));
}

#[test]
fn another_cluster_starts_from_nothing() {
    let mut story = FeedStory::live();
    let text = story.node.revocation(11, &[ended(1)]);
    story.tell(&text);
    story.node = FeedServer {
        cluster: "0badcafe",
        boot: "boot-9",
        ahead_ms: 1,
        clock: story.clock.clone(),
    };
    story.tracker.closed();
    let nonce = story.asks();
    story.tracker.opened();
    let more = json!({"subscriber": "1-z", "cluster": "0badcafe", "nonce": nonce, "heartbeat_ms": 250, "fresh": false});
    let text = story.node.event(None, "hello", &story.node.with(3, &more))
        + &story
            .node
            .event(None, "resync", &json!({"position": "0badcafe.3"}));
    assert!(story.tell(&text).list && story.heard("AnotherCluster"));
    assert!(
        !story.is_fresh() && story.core.memory().is_empty() && story.core.keys().is_empty(),
        "at once, whatever was held"
    );
    story
        .tracker
        .jwks(crate::fixtures::jwks(&[&story.signer]).as_bytes())
        .unwrap();
    story.list(4, &[]).unwrap();
    story.beat(4);
    assert_eq!(
        (story.verdict(1, 5), story.position().as_deref()),
        (Ok(()), Some("0badcafe.4"))
    );

    // The list may be the first message from another cluster.
    story.node.cluster = CLUSTER;
    story.tracker.closed();
    story.tracker.forget_position();
    story.list(50, &[]).unwrap();
    assert!(!story.is_fresh());
    // All events of a stream must come from one cluster.
    story.connect(50);
    let text = "id: 0badcafe.51\nevent: keys\ndata: {}\n\n";
    assert_eq!(
        story.tracker.stream(text.as_bytes()),
        Err(FeedError::TwoClusters)
    );
}

#[test]
fn expiry_follows_cluster_time_set_back() {
    let mut story = FeedStory::live();
    story.clock.pass_ms(280_000);
    story.connect(10);
    // The wrong time is so little ahead that the core alone would take the right time for a late
    // message.
    let wrong = moment(NOW_SECONDS * 1000 + 330_000);
    let text = story.node.event(
        Some(11),
        "heartbeat",
        &story.node.with(11, &json!({"now": wrong})),
    );
    story.tell(&text);
    assert_eq!(story.verdict(1, 5), Err(Refused::Expired));
    let text = story.node.event(
        None,
        "resync",
        &json!({"position": story.node.position(12)}),
    );
    story.tell(&text);
    story.list(12, &[]).unwrap();
    story.beat(12);
    assert_eq!(story.verdict(1, 5), Ok(()));
}

#[test]
fn full_memory_needs_the_list_again() {
    let mut story = FeedStory::with(Memory::new(2));
    story.list(10, &[]).unwrap();
    story.connect(10);
    let text = story.node.revocation(11, &[ended(1)])
        + &story.node.revocation(12, &[ended(2)])
        + &story.node.revocation(13, &[ended(3)]);
    let due = story.tell(&text);
    assert!(due.list && due.ack == AckDue::No && story.tracker.is_full() && story.heard("Full"));
    assert!(matches!(
        story.list(13, &[ended(1), ended(2), ended(3)]),
        Err(FeedError::Full(_))
    ));
    story.clock.pass_ms(2_000);
    story.beat(13);
    assert!(!story.is_fresh());
    // The revocations that filled the memory have ended, and the node lists only newer ones.
    story.clock.pass_ms(400_000);
    story.list(14, &[ended(4)]).unwrap();
    story.connect(14);
    assert!(!story.tracker.is_full());
    assert_eq!(story.core.memory().len(), 1);
}

#[test]
fn one_acknowledgement_is_in_progress_at_a_time() {
    let mut story = FeedStory::live();
    assert_eq!(
        story.tracker.ack_due(),
        AckDue::Lazily,
        "a new stream says how far it is"
    );
    let acknowledge = |story: &mut FeedStory| {
        let ack = story.tracker.acknowledge().unwrap();
        let nonce = story.asks();
        let answer = story
            .node
            .with(ack.index, &json!({"nonce": nonce}))
            .to_string();
        story.tracker.acknowledged(answer.as_bytes()).unwrap();
        ack
    };
    acknowledge(&mut story);
    assert_eq!(
        story.beat(11).ack,
        AckDue::No,
        "a heartbeat is nothing to acknowledge"
    );
    let text = story.node.revocation(12, &[ended(1)]);
    assert_eq!(story.tell(&text).ack, AckDue::Lazily);
    story.clock.pass_ms(30);
    let under_way = story.tracker.acknowledge().unwrap();
    assert_eq!((under_way.index, under_way.held_ms), (12, 30));
    let text = story.node.revocation(13, &[ended(2)])
        + &story.node.event(None, "confirm", &json!({"index": 13}));
    assert_eq!(
        (story.tell(&text).ack, story.tracker.acknowledge()),
        (AckDue::No, None),
        "it joins those that wait"
    );
    story.tracker.not_acknowledged();
    assert_eq!(story.tracker.ack_due(), AckDue::Now);
    assert_eq!(acknowledge(&mut story).index, 13);
    assert_eq!(story.tracker.ack_due(), AckDue::No);
    // A confirmation may wait for a log entry that is not a revocation.
    let text = story.node.event(None, "confirm", &json!({"index": 14}));
    assert_eq!(story.tell(&text).ack, AckDue::Now);
    assert_eq!(acknowledge(&mut story).index, 14);
    assert_eq!(
        story.position().as_deref(),
        Some("7f3ac210.13"),
        "confirm has no id"
    );
}

#[test]
fn additions_of_later_releases_are_ignored() {
    let mut story = FeedStory::live();
    let text = story.node.event(Some(11), "weather", &json!("fine"))
        + ": a comment\n\nevent: keys\nid: 7f3ac210.12\ndata: {\"new\": 1}\n\n";
    let due = story.tell(&text);
    assert_eq!(
        (due.events, due.keys, story.position().as_deref()),
        (2, true, Some("7f3ac210.12"))
    );
    let mut known = ended(1);
    known["colour"] = json!("blue");
    let text = story.node.revocation(13, &[known]);
    story.tell(&text);
    assert_eq!(story.verdict(1, 5), Err(Refused::Revoked));
}

#[test]
fn malformed_event_ends_the_stream() {
    let node = FeedStory::new().node;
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
        let mut story = FeedStory::live();
        assert!(story.tracker.stream(text.as_bytes()).is_err(), "{text}");
        assert_eq!(story.position().as_deref(), Some("7f3ac210.10"), "{text}");
    }
    let mut story = FeedStory::new();
    story.tracker.opened();
    let beat = story.node.heartbeat(1);
    assert_eq!(
        story.tracker.stream(beat.as_bytes()),
        Err(FeedError::NoHello)
    );
}

/// What a node may send.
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
        let node = FeedStory::new().node;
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

        let (mut whole, mut cut) = (FeedStory::live(), FeedStory::live());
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
        let mut story = FeedStory::live();
        for chunk in chunks {
            let _ = story.tracker.stream(chunk.as_bytes());
        }
        let _ = (story.tracker.stream(&body), story.tracker.list(&body), story.tracker.acknowledged(&body), story.tracker.jwks(&body));
    }
}
