//! Tests the feed against a real state: no revocation is missed, repeated, or sent too early.

mod applications;
mod confirm;
mod keys;
mod leases;

use super::*;
use curfew_model::command::{
    Command, CreateApiKey, DeleteExpired, Event, Init, Outcome, Request, Revoke, RevokeApiKey,
    RotateApiKey, Selector, Start,
};
use curfew_model::domain::{
    ApiKeyId, ClusterId, CommandId, Keyring, LogIndex, Policy, Position, SecretHash, SessionId,
    Timestamp, TokenHash,
};
use curfew_platform::clock::{Clock, ManualClock};
use curfew_state::{State, StateWriter, View};
use futures::FutureExt as _;
use proptest::prelude::*;

const CLUSTER: ClusterId = ClusterId(0x7f3a_c210);
const START_TIME: Timestamp = Timestamp(1_767_261_600_000);
const ROOT_KEY_HASH: SecretHash = SecretHash([0; 32]);
const SETTINGS: FeedSettings = FeedSettings {
    node_id: 1,
    heartbeat_ms: 250,
    subscriber_queue_max: 64,
    subscribers_max: 100,
    streams_per_key_max: 50,
};

/// A state and its hub, without Raft. Tests apply log entries directly.
struct FeedNode {
    state: StateWriter,
    view: View,
    hub: Hub,
    clock: Clock,
    manual_clock: ManualClock,
    now: Timestamp,
}

impl FeedNode {
    fn new() -> Self {
        Self::with_settings(SETTINGS)
    }

    fn with_settings(settings: FeedSettings) -> Self {
        Self::with_policy(settings, Policy::default())
    }

    fn with_policy(settings: FeedSettings, policy: Policy) -> Self {
        let mut node = Self::uninitialized(settings);
        node.init_cluster(policy);
        node
    }

    fn uninitialized(settings: FeedSettings) -> Self {
        let state = StateWriter::new(State::default());
        let view = state.view().clone();
        let (clock, manual_clock) = Clock::manual();
        let hub = Hub::new(view.clone(), clock.clone(), settings);
        Self {
            state,
            view,
            hub,
            clock,
            manual_clock,
            now: START_TIME,
        }
    }

    fn init_cluster(&mut self, policy: Policy) {
        let init = Init {
            cluster_id: CLUSTER,
            issuer: "i".into(),
            default_audience: "a".into(),
            format_level: 1,
            policy,
            keyring: Keyring::default(),
            root_key: ROOT_KEY_HASH,
        };
        self.apply_and_publish(Command::Init(init));
    }

    /// Applies a command without publishing its events.
    fn apply(&mut self, command: Command) -> (LogIndex, Outcome, Vec<Event>) {
        let mut state = self.state.write();
        let index = state.last_applied() + 1;
        let request = Request {
            id: CommandId(u128::from(index).to_be_bytes()),
            created_at: self.now,
            command,
            idempotency: None,
            sequence_id: None,
        };
        let applied = state.apply(index, self.now, request);
        (index, applied.outcome, applied.events)
    }

    fn apply_and_publish(&mut self, command: Command) -> LogIndex {
        let (index, _, events) = self.apply(command);
        self.hub.publish(index, &events);
        index
    }

    fn start_session(&mut self) -> SessionId {
        let session_id = test_session_id(self.view.read().last_applied() + 1);
        self.apply_and_publish(start_command(session_id));
        session_id
    }

    /// Starts and revokes a session, and returns the revocation's index.
    fn revoke_new_session(&mut self) -> LogIndex {
        let session = self.start_session();
        self.apply_and_publish(revoke_command(session))
    }

    fn send_heartbeat(&self) {
        let reading = self.clock.read();
        self.hub.publish_heartbeat(FreshnessSample {
            reading,
            fresh: true,
            staleness_ms: 3,
            max_staleness_ms: 2_000,
            now: self.now,
        });
    }

    /// Advances time and deletes all existing revocations from the state.
    fn prune_revocations(&mut self) {
        self.now = self.now.plus_ms(3_600_000);
        self.manual_clock.advance_ms(3_600_000);
        self.apply_and_publish(Command::DeleteExpired(DeleteExpired { max: 1_000 }));
        assert!(
            self.view.read().revocations_floor() > 0,
            "nothing was pruned"
        );
    }

    fn subscribe(&self, after: Option<LogIndex>) -> FrameReader {
        self.subscribe_at(after.map(|index| Position {
            cluster: CLUSTER,
            index,
        }))
    }

    fn subscribe_at(&self, after: Option<Position>) -> FrameReader {
        FrameReader::new(self.hub.subscribe(new_subscription(after)).unwrap())
    }
}

fn new_subscription(after: Option<Position>) -> Subscription {
    Subscription {
        after,
        key_name: "app".into(),
        key: ROOT_KEY_HASH,
        verifier: None,
        users: None,
        nonce: None,
    }
}

fn test_session_id(index: LogIndex) -> SessionId {
    // The state uses the first bytes of an ID as a hash. Equal prefixes would make lookups linear.
    let prefix = index.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    SessionId(((u128::from(prefix) << 64) | u128::from(index)).to_be_bytes())
}

fn start_command(session_id: SessionId) -> Command {
    let mut token = [0; 32];
    token[..16].copy_from_slice(&session_id.0);
    Command::Start(Start {
        session_id,
        token: TokenHash(token),
        user_id: Some(format!("user-{}", session_id.0[15] % 8)),
        client_id: "c".into(),
        ttl_ms: Some(86_400_000),
        idle_timeout_ms: None,
        attributes: "{}".into(),
        claims: "{}".into(),
        factors: vec![],
        audience: vec!["a".into()],
        has_custom_token: false,
        anonymous_token: None,
        previous_login: None,
        link: None,
        data: None,
        actor: None,
        rotation: false,
        sessions_per_user_max: None,
        restrictions: Default::default(),
        browser: None,
        is_provisional: false,
        tags: Vec::new(),
        max_age_ms: None,
        request: None,
        sessions_per_user_tag: None,
        data_changes: None,
    })
}

fn revoke_command(session: SessionId) -> Command {
    Command::Revoke(Revoke {
        selector: Selector::SessionId(session),
        reason: Some("logout".into()),
        revoked_by: "app".into(),
        request_id: None,
    })
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct ParsedFrame {
    event: String,
    id: Option<LogIndex>,
    data: serde_json::Value,
}

/// A client that reads frames and asserts that their IDs never decrease.
struct FrameReader {
    stream: Stream,
    last_id: LogIndex,
}

impl FrameReader {
    fn new(stream: Stream) -> Self {
        Self { stream, last_id: 0 }
    }

    fn parse_frame(&mut self, frame: &[u8]) -> ParsedFrame {
        let text = std::str::from_utf8(frame).unwrap();
        assert!(
            text.ends_with("\n\n") && !text.trim_end().contains("\n\n"),
            "expected exactly one event: {text:?}"
        );
        let field = |name: &str| {
            text.lines()
                .find_map(|line| line.strip_prefix(&format!("{name}: ")))
        };
        let id = field("id").map(|id| id.parse::<Position>().unwrap().index);
        if field("event") == Some("resync") {
            self.last_id = 0;
        }
        if let Some(id) = id {
            assert!(
                id >= self.last_id,
                "the ID decreased from {} to {id}",
                self.last_id
            );
            self.last_id = id;
        }
        ParsedFrame {
            event: field("event").unwrap().to_owned(),
            id,
            data: serde_json::from_str(field("data").unwrap()).unwrap(),
        }
    }

    /// Reads every frame that is available without waiting.
    fn drain(&mut self) -> Vec<ParsedFrame> {
        let mut frames = Vec::new();
        while let Some(Some(frame)) = self.stream.next().now_or_never() {
            frames.push(self.parse_frame(&frame));
        }
        frames
    }

    /// Discards the available frames and returns whether the stream has closed.
    fn is_closed(&mut self) -> bool {
        loop {
            match self.stream.next().now_or_never() {
                Some(Some(_)) => {}
                result => return result.is_some(),
            }
        }
    }

    async fn next(&mut self) -> Option<ParsedFrame> {
        let frame = self.stream.next().await?;
        Some(self.parse_frame(&frame))
    }
}

fn event_names(frames: &[ParsedFrame]) -> Vec<&str> {
    frames.iter().map(|frame| frame.event.as_str()).collect()
}

fn revocation_indexes(frames: &[ParsedFrame]) -> Vec<LogIndex> {
    frames
        .iter()
        .filter(|frame| frame.event == "revocation")
        .map(|frame| frame.data["index"].as_u64().unwrap())
        .collect()
}

#[test]
fn stream_starts_with_hello_then_new_revocations() {
    let mut node = FeedNode::new();
    node.revoke_new_session();
    let last_published = node.hub.last_published();
    node.send_heartbeat();
    let subscription = Subscription {
        nonce: Some("n".into()),
        ..new_subscription(None)
    };
    let mut reader = FrameReader::new(node.hub.subscribe(subscription).unwrap());
    let hello = reader.drain();
    assert_eq!(event_names(&hello), ["hello"]);
    assert_eq!(hello[0].id, Some(last_published));
    let data = &hello[0].data;
    assert_eq!(
        (
            data["nonce"].as_str(),
            data["cluster"].as_str(),
            data["heartbeat_ms"].as_u64()
        ),
        (Some("n"), Some("7f3ac210"), Some(250))
    );
    assert_eq!(
        (data["index"].as_u64(), data["fresh"].as_bool()),
        (Some(last_published), Some(true))
    );
    let index = node.revoke_new_session();
    node.send_heartbeat();
    let frames = reader.drain();
    assert_eq!(event_names(&frames), ["revocation", "heartbeat"]);
    assert_eq!((frames[0].id, frames[1].id), (Some(index), Some(index)));
    assert_eq!(frames[0].data["revocations"][0]["reason"], "logout");
}

#[test]
fn resumed_stream_receives_all_later_revocations() {
    let mut node = FeedNode::new();
    let indexes: Vec<LogIndex> = (0..20).map(|_| node.revoke_new_session()).collect();
    for after in 0..=node.hub.last_published() {
        let expected: Vec<LogIndex> = indexes
            .iter()
            .copied()
            .filter(|index| *index > after)
            .collect();
        let mut reader = node.subscribe(Some(after));
        let frames = reader.drain();
        assert_eq!(revocation_indexes(&frames), expected, "after {after}");
        assert_eq!(frames[0].id, Some(after));
        assert_eq!(
            frames[0].data["fresh"].as_bool(),
            Some(false),
            "no heartbeat has been published yet"
        );
    }
}

#[test]
fn hello_is_not_fresh_while_backlog_is_pending() {
    let mut node = FeedNode::new();
    let first = node.revoke_new_session();
    node.revoke_new_session();
    node.send_heartbeat();
    let hello = node.subscribe(Some(first)).drain().remove(0);
    assert_eq!(
        (hello.data["fresh"].as_bool(), hello.data["index"].as_u64()),
        (Some(false), Some(first))
    );
    let hello = node
        .subscribe(Some(node.hub.last_published()))
        .drain()
        .remove(0);
    assert_eq!(hello.data["fresh"].as_bool(), Some(true));
}

#[test]
fn unbounded_verifier_gets_no_lease_until_its_mode_is_recorded() {
    let mut node = FeedNode::new();
    node.send_heartbeat();
    let subscribe = |node: &FeedNode, seconds| {
        let verifier = Some(StaleMode::Accept { seconds });
        FrameReader::new(
            node.hub
                .subscribe(Subscription {
                    verifier,
                    ..new_subscription(None)
                })
                .unwrap(),
        )
    };
    let fresh_flags = |reader: &mut FrameReader| {
        reader
            .drain()
            .iter()
            .map(|frame| frame.data["fresh"].as_bool())
            .collect::<Vec<_>>()
    };
    let record_mode = |accept_seconds| {
        Command::NoteAccepting(curfew_model::command::NoteAccepting {
            key_name: "app".into(),
            accept_seconds,
        })
    };
    let mut reader = subscribe(&node, 60);
    node.send_heartbeat();
    assert_eq!(fresh_flags(&mut reader), [Some(false), Some(false)]);
    node.apply_and_publish(record_mode(30));
    node.send_heartbeat();
    assert_eq!(
        fresh_flags(&mut reader),
        [Some(false)],
        "the recorded duration is shorter than the declared one"
    );
    let (index, _, events) = node.apply(record_mode(60));
    node.send_heartbeat();
    assert_eq!(
        (
            fresh_flags(&mut reader),
            fresh_flags(&mut subscribe(&node, 60))
        ),
        (vec![Some(false)], vec![Some(false)]),
        "the entry is not published yet"
    );
    node.hub.publish(index, &events);
    node.send_heartbeat();
    assert_eq!(
        (
            fresh_flags(&mut reader),
            fresh_flags(&mut subscribe(&node, 60))
        ),
        (vec![Some(true)], vec![Some(true)])
    );
}

#[test]
fn applied_entry_is_sent_once_after_publication() {
    let mut node = FeedNode::new();
    let session = node.start_session();
    let (index, _, events) = node.apply(revoke_command(session));
    let mut reader = node.subscribe(Some(1));
    node.send_heartbeat();
    assert_eq!(event_names(&reader.drain()), ["hello", "heartbeat"]);
    assert!(
        reader.last_id < index,
        "a heartbeat covered an unpublished entry"
    );
    node.hub.publish(index, &events);
    node.send_heartbeat();
    let frames = reader.drain();
    assert_eq!(revocation_indexes(&frames), [index]);
    assert_eq!(frames[1].id, Some(index));
}

#[test]
fn long_backlog_is_sent_before_next_heartbeat() {
    let mut node = FeedNode::new();
    let indexes: Vec<LogIndex> = (0..stream::PAGE_ENTRIES * 2 + 3)
        .map(|_| node.revoke_new_session())
        .collect();
    let mut reader = node.subscribe(Some(1));
    node.send_heartbeat();
    let frames = reader.drain();
    assert_eq!(revocation_indexes(&frames), indexes);
    assert_eq!(
        frames.last().map(|last| (last.event.as_str(), last.id)),
        Some(("heartbeat", indexes.last().copied()))
    );
}

#[test]
fn pruned_or_foreign_position_triggers_resync() {
    let mut node = FeedNode::new();
    let old = node.revoke_new_session();
    node.prune_revocations();
    let foreign = Position {
        cluster: ClusterId(9),
        index: node.hub.last_published(),
    };
    for after in [
        Position {
            cluster: CLUSTER,
            index: old - 1,
        },
        foreign,
    ] {
        let last_published = node.hub.last_published();
        let mut reader = node.subscribe_at(Some(after));
        let frames = reader.drain();
        assert_eq!(event_names(&frames), ["hello", "resync", "keys"]);
        assert_eq!(
            frames[0].id, None,
            "a client that disconnects now must resume from its old position"
        );
        assert_eq!(
            frames[1].data["position"],
            format!("7f3ac210.{last_published}")
        );
        let index = node.revoke_new_session();
        assert_eq!(revocation_indexes(&reader.drain()), [index]);
    }
    assert_eq!(node.hub.stats().resyncs_total, 2);
}

#[test]
fn pruning_during_backlog_read_triggers_resync() {
    let mut node = FeedNode::new();
    for _ in 0..stream::PAGE_ENTRIES + 1 {
        node.revoke_new_session();
    }
    let mut reader = node.subscribe(Some(1));
    for _ in 0..10 {
        reader.stream.next().now_or_never().unwrap().unwrap();
    }
    node.now = node.now.plus_ms(3_600_000);
    while node.view.read().has_expired_records(node.now) {
        node.apply_and_publish(Command::DeleteExpired(DeleteExpired { max: 1_000 }));
    }
    assert!(event_names(&reader.drain()).contains(&"resync"));
}

#[test]
fn client_ahead_of_the_node_keeps_its_position() {
    let mut node = FeedNode::new();
    let ahead = node.hub.last_published() + 2;
    let mut reader = node.subscribe(Some(ahead));
    node.send_heartbeat();
    let frames = reader.drain();
    assert_eq!(event_names(&frames), ["hello", "heartbeat"]);
    assert_eq!((frames[0].id, frames[1].id), (Some(ahead), None));
    assert!(
        frames.iter().all(|frame| frame.data["fresh"] == false),
        "a node that is behind the client must not report itself as fresh"
    );
    assert_eq!(
        node.revoke_new_session(),
        ahead,
        "this revocation must be at the client's position"
    );
    let next = node.revoke_new_session();
    node.send_heartbeat();
    let frames = reader.drain();
    assert_eq!(revocation_indexes(&frames), [next]);
    assert_eq!(
        frames
            .last()
            .map(|last| (last.id, last.data["fresh"].as_bool())),
        Some((Some(next), Some(true)))
    );
}

#[test]
fn forced_resync_resets_client_position() {
    let mut node = FeedNode::new();
    let mut reader = node.subscribe(Some(node.hub.last_published() + 10));
    assert_eq!(event_names(&reader.drain()), ["hello"]);
    reader.stream.force_resync();
    assert_eq!(event_names(&reader.drain()), ["resync", "keys"]);
    let revoked = node.revoke_new_session();
    node.send_heartbeat();
    let frames = reader.drain();
    assert_eq!(
        (
            revocation_indexes(&frames),
            frames[1].data["fresh"].as_bool()
        ),
        (vec![revoked], Some(true))
    );
}

#[test]
fn client_that_stays_ahead_gets_a_resync() {
    let node = FeedNode::new();
    let mut reader = node.subscribe(Some(1_000));
    for _ in 0..19 {
        node.send_heartbeat();
    }
    assert!(!event_names(&reader.drain()).contains(&"resync"));
    node.send_heartbeat();
    let frames = reader.drain();
    assert_eq!(event_names(&frames), ["heartbeat", "resync", "keys"]);
    assert_eq!(
        frames[1].data["position"],
        format!("7f3ac210.{}", node.hub.last_published())
    );
}

#[test]
fn slow_reader_catches_up_without_blocking_others() {
    let mut node = FeedNode::new();
    let mut slow = node.subscribe(Some(node.hub.last_published()));
    let mut fast = node.subscribe(Some(node.hub.last_published()));
    let indexes: Vec<LogIndex> = (0..3 * SETTINGS.subscriber_queue_max)
        .map(|_| {
            let index = node.revoke_new_session();
            assert_eq!(revocation_indexes(&fast.drain()), [index]);
            index
        })
        .collect();
    node.send_heartbeat();
    let frames = slow.drain();
    assert_eq!(revocation_indexes(&frames), indexes);
    assert!(
        event_names(&frames).contains(&"keys"),
        "a lagging reader may have missed a keys event"
    );
    assert_eq!(node.hub.stats().dropped_total, 1);
    let next = node.revoke_new_session();
    assert_eq!(
        (
            revocation_indexes(&slow.drain()),
            revocation_indexes(&fast.drain())
        ),
        (vec![next], vec![next])
    );
}

#[test]
fn slow_reader_resyncs_if_missed_revocations_were_pruned() {
    let mut node = FeedNode::new();
    let mut reader = node.subscribe(Some(node.hub.last_published()));
    for _ in 0..SETTINGS.subscriber_queue_max + 1 {
        node.revoke_new_session();
    }
    node.prune_revocations();
    assert!(event_names(&reader.drain()).contains(&"resync"));
}

/// Runs `make_changes` on one node and installs its snapshot on a second node that missed the
/// changes. Returns the second node and a reader that subscribed to it beforehand.
fn catch_up_via_snapshot(make_changes: impl FnOnce(&mut FeedNode)) -> (FeedNode, FrameReader) {
    let mut ahead = FeedNode::new();
    ahead.revoke_new_session();
    let behind = FeedNode::new();
    *behind.state.write() = ahead.view.read().clone();
    behind.hub.publish_snapshot(ahead.hub.last_published());
    let mut reader = behind.subscribe(Some(behind.hub.last_published()));
    reader.drain();
    make_changes(&mut ahead);
    *behind.state.write() = ahead.view.read().clone();
    behind.send_heartbeat();
    let frames = reader.drain();
    assert_eq!(
        event_names(&frames),
        ["heartbeat"],
        "the snapshot is not published yet"
    );
    behind.hub.publish_snapshot(ahead.hub.last_published());
    behind.send_heartbeat();
    (behind, reader)
}

#[test]
fn snapshot_revocations_are_sent_before_next_heartbeat() {
    let mut missed = Vec::new();
    let (node, mut reader) = catch_up_via_snapshot(|ahead| {
        missed = (0..700).map(|_| ahead.revoke_new_session()).collect()
    });
    let frames = reader.drain();
    assert_eq!(revocation_indexes(&frames), missed);
    assert_eq!(event_names(&frames)[missed.len()..], ["keys", "heartbeat"]);
    assert_eq!(
        frames.last().and_then(|last| last.id),
        Some(node.hub.last_published())
    );
}

#[test]
fn snapshot_triggers_resync_if_missed_revocations_were_pruned() {
    let (node, mut reader) = catch_up_via_snapshot(|ahead| {
        ahead.revoke_new_session();
        ahead.prune_revocations();
    });
    let frames = reader.drain();
    assert_eq!(event_names(&frames)[0], "resync");
    assert_eq!(
        frames[0].data["position"],
        format!("7f3ac210.{}", node.hub.last_published())
    );
}

#[test]
fn clock_rollback_triggers_resync() {
    let mut node = FeedNode::new();
    node.send_heartbeat();
    let mut live = node.subscribe(None);
    node.revoke_new_session();
    live.drain();
    let position = live.last_id;
    let correct_time = Timestamp(START_TIME.0 - 86_400_000);
    let recovered =
        node.apply_and_publish(Command::RecoverClock(curfew_model::command::RecoverClock {
            to: correct_time,
            keyring: Keyring::default(),
        }));
    assert_eq!(
        event_names(&live.drain()),
        ["revocation", "keys", "resync", "keys"]
    );
    // This heartbeat still contains the wrong, later time.
    node.send_heartbeat();
    let list = node.hub.list(None, 10, None).unwrap();
    assert!(
        list.freshness_fields.now.0 < START_TIME,
        "{:?}",
        list.freshness_fields
    );
    assert!(
        list.revocations().count() > 1,
        "unexpired revocations must still be listed"
    );
    assert_eq!(
        event_names(&node.subscribe(Some(position)).drain()),
        ["hello", "resync", "keys"],
        "a reconnecting client must also resync"
    );
    assert_eq!(
        event_names(&node.subscribe(Some(recovered)).drain()),
        ["hello"]
    );
}

#[test]
fn replayed_log_publishes_only_new_entries() {
    let mut node = FeedNode::new();
    let session = node.start_session();
    let (index, _, events) = node.apply(revoke_command(session));
    let restarted = Hub::new(node.view.clone(), node.clock.clone(), SETTINGS);
    let mut reader = FrameReader::new(restarted.subscribe(new_subscription(None)).unwrap());
    restarted.publish(index, &events);
    assert_eq!(event_names(&reader.drain()), ["hello"]);
    assert_eq!(restarted.last_published(), index);
}

#[test]
fn stream_limits_count_only_open_streams() {
    let settings = FeedSettings {
        subscribers_max: 3,
        streams_per_key_max: 2,
        ..SETTINGS
    };
    let node = FeedNode::with_settings(settings);
    let subscribe = |key: &str| {
        node.hub.subscribe(Subscription {
            key_name: key.into(),
            ..new_subscription(None)
        })
    };
    let first = subscribe("a").unwrap();
    let _second = subscribe("a").unwrap();
    assert_eq!(
        subscribe("a").err(),
        Some(SubscribeError::ApiKeyLimitReached(2))
    );
    let _third = subscribe("b").unwrap();
    assert_eq!(
        subscribe("b").err(),
        Some(SubscribeError::NodeLimitReached(3))
    );
    drop(first);
    assert!(subscribe("a").is_ok());
}

#[test]
fn ack_requires_matching_api_key_and_published_index() {
    let mut node = FeedNode::new();
    node.revoke_new_session();
    let verifier = Some(StaleMode::Accept { seconds: 60 });
    let stream = node
        .hub
        .subscribe(Subscription {
            verifier,
            ..new_subscription(None)
        })
        .unwrap();
    let id = stream.subscriber_id().to_owned();
    let last_published = node.hub.last_published();
    let before = node.hub.stats();
    assert_eq!(
        (before.verifiers, before.unbounded, before.ack_lag_max),
        (1, 1, 0)
    );
    assert_eq!(
        node.hub.ack(&id, "other", 1, 0),
        Err(AckError::UnknownSubscriber)
    );
    assert_eq!(
        node.hub.ack("nobody", "app", 1, 0),
        Err(AckError::UnknownSubscriber)
    );
    assert_eq!(
        node.hub.ack(&id, "app", last_published + 1, 0),
        Err(AckError::UnpublishedIndex {
            acked: last_published + 1,
            last_published
        })
    );
    assert_eq!(node.hub.ack(&id, "app", last_published, 0), Ok(()));
    assert_eq!(node.hub.stats().ack_lag_max, 0);
    drop(stream);
    assert_eq!(
        node.hub.ack(&id, "app", last_published, 0),
        Err(AckError::UnknownSubscriber)
    );
}

/// Creates an API key that expires in an hour and opens a stream with it.
fn subscribe_with_new_key(node: &mut FeedNode) -> FrameReader {
    let create = CreateApiKey {
        id: ApiKeyId([1; 12]),
        name: "app".into(),
        application: "app".into(),
        scopes: 8,
        hash: SecretHash([1; 32]),
        expires_at: Some(node.now.plus_ms(3_600_000)),
        created_by: "root".into(),
    };
    node.apply_and_publish(Command::CreateApiKey(create));
    let mut reader = FrameReader::new(
        node.hub
            .subscribe(Subscription {
                key: SecretHash([1; 32]),
                ..new_subscription(None)
            })
            .unwrap(),
    );
    assert_eq!(event_names(&reader.drain()), ["hello"]);
    reader
}

#[test]
fn revoking_or_rotating_api_key_closes_its_streams() {
    let revoke = Command::RevokeApiKey(RevokeApiKey {
        id: ApiKeyId([1; 12]),
    });
    let rotate = |overlap_ms| {
        Command::RotateApiKey(RotateApiKey {
            id: ApiKeyId([1; 12]),
            hash: SecretHash([2; 32]),
            overlap_ms,
        })
    };
    for command in [revoke, rotate(0)] {
        let mut node = FeedNode::new();
        let mut root_reader = node.subscribe(None);
        let mut reader = subscribe_with_new_key(&mut node);
        node.apply_and_publish(command);
        assert!(reader.is_closed(), "must close before the next heartbeat");
        assert!(
            !root_reader.is_closed(),
            "the root key's stream must stay open"
        );
        drop(reader);
        assert_eq!(node.hub.stats().subscribers, 1);
    }
}

#[test]
fn stream_closes_when_api_key_or_rotation_overlap_expires() {
    let mut node = FeedNode::new();
    let mut reader = subscribe_with_new_key(&mut node);
    node.apply_and_publish(Command::RotateApiKey(RotateApiKey {
        id: ApiKeyId([1; 12]),
        hash: SecretHash([2; 32]),
        overlap_ms: 60_000,
    }));
    let mut new_key_reader = FrameReader::new(
        node.hub
            .subscribe(Subscription {
                key: SecretHash([2; 32]),
                ..new_subscription(None)
            })
            .unwrap(),
    );
    for (advance_ms, expected) in [
        (59_999, [false, false]),
        (1, [true, false]),
        (3_539_999, [true, false]),
        (1, [true, true]),
    ] {
        node.now = node.now.plus_ms(advance_ms);
        node.send_heartbeat();
        assert_eq!(
            [reader.is_closed(), new_key_reader.is_closed()],
            expected,
            "{}",
            node.now
        );
    }
}

#[test]
fn stream_closes_if_snapshot_revokes_its_api_key() {
    let mut node = FeedNode::new();
    let mut reader = subscribe_with_new_key(&mut node);
    let (index, _, _) = node.apply(Command::RevokeApiKey(RevokeApiKey {
        id: ApiKeyId([1; 12]),
    }));
    node.hub.publish_snapshot(index);
    node.send_heartbeat();
    assert!(reader.is_closed());
}

#[test]
fn shutdown_closes_all_streams() {
    let node = FeedNode::new();
    let mut reader = node.subscribe(None);
    reader.drain();
    node.hub.close_all();
    assert_eq!(reader.stream.next().now_or_never(), Some(None));
    assert_eq!(
        node.hub.subscribe(new_subscription(None)).err(),
        Some(SubscribeError::Draining)
    );
}

#[test]
fn feed_is_unavailable_until_cluster_forms() {
    let (clock, _) = Clock::manual();
    let hub = Hub::new(
        StateWriter::new(State::default()).view().clone(),
        clock,
        SETTINGS,
    );
    assert_eq!(
        hub.subscribe(new_subscription(None)).err(),
        Some(SubscribeError::NotFormed)
    );
    assert!(hub.list(None, 10, None).is_none());
}

#[test]
fn list_paginates_unexpired_revocations() {
    let mut node = FeedNode::new();
    node.revoke_new_session();
    node.now = node.now.plus_ms(3_600_000);
    node.manual_clock.advance_ms(3_600_000);
    let indexes: Vec<LogIndex> = (0..7).map(|_| node.revoke_new_session()).collect();
    node.send_heartbeat();
    let mut listed = Vec::new();
    let mut after = None;
    let mut pages = 0;
    loop {
        let page = node.hub.list(after, 3, None).unwrap();
        assert_eq!(
            page.position,
            Position {
                cluster: CLUSTER,
                index: node.hub.last_published()
            }
        );
        assert!(page.freshness_fields.fresh);
        let revocations = to_values(&page);
        listed.extend(
            revocations
                .iter()
                .map(|revocation| revocation["index"].as_u64().unwrap()),
        );
        pages += 1;
        let Some(next) = page.next_cursor else { break };
        after = Some(next);
    }
    assert_eq!(
        (listed, pages),
        (indexes, 3),
        "expected log order, without the expired revocation"
    );
    assert_eq!(
        node.hub.list(None, 0, None).unwrap().revocations().count(),
        1,
        "every page must make progress"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_streams_receive_each_revocation_once_in_order() {
    const REVOCATIONS: usize = 400;
    let mut node = FeedNode::new();
    let hub = node.hub.clone();
    let writer = tokio::task::spawn_blocking(move || {
        let indexes: Vec<LogIndex> = (0..REVOCATIONS)
            .map(|_| {
                let index = node.revoke_new_session();
                node.send_heartbeat();
                index
            })
            .collect();
        (node, indexes)
    });
    let read_all = |hub: Hub| async move {
        let after = Some(Position {
            cluster: CLUSTER,
            index: 1,
        });
        let mut reader = FrameReader::new(hub.subscribe(new_subscription(after)).unwrap());
        let mut received = Vec::new();
        // The log contains `Init`, followed by two entries per revocation.
        while reader.last_id < 1 + 2 * REVOCATIONS as u64 {
            let frame = reader.next().await.unwrap();
            if frame.event == "heartbeat" {
                assert!(
                    received
                        .last()
                        .is_none_or(|last| *last <= frame.data["index"].as_u64().unwrap())
                );
            }
            received.extend(revocation_indexes(&[frame]));
        }
        received
    };
    let readers: Vec<_> = (0..32)
        .map(|_| {
            let hub = hub.clone();
            tokio::spawn(async move {
                tokio::task::yield_now().await;
                read_all(hub).await
            })
        })
        .collect();
    let (_node, indexes) = writer.await.unwrap();
    for reader in readers {
        assert_eq!(reader.await.unwrap(), indexes);
    }
}

#[derive(Clone, Copy, Debug)]
enum FeedAction {
    Revoke,
    StartSession,
    Heartbeat,
    /// Installs a snapshot with this many new revocations.
    InstallSnapshot(u8),
    Prune,
    /// Subscribes this many entries behind the last published index.
    Subscribe(u8),
    /// Reads from a stream. The fields are the reader's index and the frame count.
    Read(u8, u8),
}

fn arb_action() -> impl Strategy<Value = FeedAction> {
    prop_oneof![
        6 => Just(FeedAction::Revoke),
        2 => Just(FeedAction::StartSession),
        3 => Just(FeedAction::Heartbeat),
        1 => (1u8..9).prop_map(FeedAction::InstallSnapshot),
        1 => Just(FeedAction::Prune),
        3 => any::<u8>().prop_map(FeedAction::Subscribe),
        6 => (any::<u8>(), 0u8..6).prop_map(|(reader_index, frames)| FeedAction::Read(reader_index, frames)),
    ]
}

/// A reader that records the revocations received since it subscribed or last resynced.
struct RecordingReader {
    reader: FrameReader,
    since: LogIndex,
    received: Vec<LogIndex>,
}

impl RecordingReader {
    /// Reads a frame if one is available. Asserts that heartbeats follow all revocations that they
    /// cover.
    fn read(&mut self, indexes: &[LogIndex]) -> bool {
        let Some(Some(frame)) = self.reader.stream.next().now_or_never() else {
            return false;
        };
        let parsed = self.reader.parse_frame(&frame);
        match parsed.event.as_str() {
            "revocation" => self.received.push(parsed.data["index"].as_u64().unwrap()),
            "resync" => {
                self.since = parsed.data["position"]
                    .as_str()
                    .unwrap()
                    .parse::<Position>()
                    .unwrap()
                    .index;
                self.received.clear();
            }
            "heartbeat" => assert_eq!(
                self.received,
                expected_indexes(indexes, self.since, parsed.data["index"].as_u64().unwrap())
            ),
            _ => {}
        }
        true
    }
}

fn expected_indexes(indexes: &[LogIndex], since: LogIndex, end: LogIndex) -> Vec<LogIndex> {
    indexes
        .iter()
        .copied()
        .filter(|index| *index > since && *index <= end)
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn no_revocation_is_missed_repeated_or_reordered(scenario in prop::collection::vec(arb_action(), 1..80)) {
        let mut node = FeedNode::with_settings(FeedSettings { subscriber_queue_max: 4, ..SETTINGS });
        let mut indexes = Vec::new();
        let mut recorders = Vec::<RecordingReader>::new();
        for action in scenario {
            match action {
                FeedAction::Revoke => indexes.push(node.revoke_new_session()),
                FeedAction::StartSession => _ = node.start_session(),
                FeedAction::Heartbeat => node.send_heartbeat(),
                FeedAction::InstallSnapshot(revocations) => {
                    for _ in 0..revocations {
                        let session_id = test_session_id(node.view.read().last_applied() + 1);
                        node.apply(start_command(session_id));
                        indexes.push(node.apply(revoke_command(session_id)).0);
                    }
                    node.hub.publish_snapshot(node.view.read().last_applied());
                }
                FeedAction::Prune => {
                    node.now = node.now.plus_ms(3_600_000);
                    node.apply_and_publish(Command::DeleteExpired(DeleteExpired { max: 1_000 }));
                }
                FeedAction::Subscribe(lag) => {
                    let since = node.hub.last_published().saturating_sub(u64::from(lag));
                    recorders.push(RecordingReader { reader: node.subscribe(Some(since)), since, received: Vec::new() });
                }
                FeedAction::Read(reader_index, frames) => {
                    let reader_count = recorders.len().max(1);
                    if let Some(recorder) = recorders.get_mut(usize::from(reader_index) % reader_count) {
                        let _ = (0..frames).take_while(|_| recorder.read(&indexes)).count();
                    }
                }
            }
        }
        for recorder in &mut recorders {
            while recorder.read(&indexes) {}
        }
        node.send_heartbeat();
        for recorder in &mut recorders {
            while recorder.read(&indexes) {}
            prop_assert_eq!(&recorder.received, &expected_indexes(&indexes, recorder.since, LogIndex::MAX));
            prop_assert_eq!(recorder.reader.last_id, node.hub.last_published(), "missing the last heartbeat");
        }
    }
}

fn to_values(page: &RevocationPage) -> Vec<serde_json::Value> {
    page.revocations()
        .map(|view| serde_json::json!(view))
        .collect()
}
