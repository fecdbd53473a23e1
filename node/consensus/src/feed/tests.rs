//! Tests the feed against a real state: no revocation is missed, repeated, or sent too early.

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
const BEGINNING: Timestamp = Timestamp(1_767_261_600_000);
const ROOT_KEY: SecretHash = SecretHash([0; 32]);
const SETTINGS: FeedLimits = FeedLimits {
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
    hands: ManualClock,
    at: Timestamp,
}

impl FeedNode {
    fn formed() -> Self {
        Self::with(SETTINGS)
    }

    fn with(settings: FeedLimits) -> Self {
        Self::with_policy(settings, Policy::default())
    }

    fn with_policy(settings: FeedLimits, policy: Policy) -> Self {
        let mut node = Self::unformed(settings);
        node.form(policy);
        node
    }

    fn unformed(settings: FeedLimits) -> Self {
        let state = StateWriter::new(State::default());
        let view = state.view().clone();
        let (clock, hands) = Clock::manual();
        let hub = Hub::new(view.clone(), clock.clone(), settings);
        Self {
            state,
            view,
            hub,
            clock,
            hands,
            at: BEGINNING,
        }
    }

    fn form(&mut self, policy: Policy) {
        let init = Init {
            cluster_id: CLUSTER,
            issuer: "i".into(),
            default_audience: "a".into(),
            format_level: 1,
            policy,
            keyring: Keyring::default(),
            root_key: ROOT_KEY,
        };
        self.reported(Command::Init(init));
    }

    /// Applies a command without publishing its events.
    fn applied(&mut self, command: Command) -> (LogIndex, Outcome, Vec<Event>) {
        let mut state = self.state.write();
        let index = state.last_applied() + 1;
        let request = Request {
            id: CommandId(u128::from(index).to_be_bytes()),
            drawn_at: self.at,
            command,
            idempotency: None,
            sequence_id: None,
        };
        let applied = state.apply(index, self.at, request);
        (index, applied.outcome, applied.events)
    }

    fn reported(&mut self, command: Command) -> LogIndex {
        let (index, _, events) = self.applied(command);
        self.hub.publish(index, &events);
        index
    }

    fn started(&mut self) -> SessionId {
        let session_id = session_of(self.view.read().last_applied() + 1);
        self.reported(start(session_id));
        session_id
    }

    /// Starts and revokes a session, and returns the revocation's index.
    fn revoked(&mut self) -> LogIndex {
        let session = self.started();
        self.reported(revoke(session))
    }

    fn beat(&self) {
        let reading = self.clock.reading();
        self.hub.beat(HeartbeatFacts {
            reading,
            fresh: true,
            staleness_ms: 3,
            max_staleness_ms: 2_000,
            now: self.at,
        });
    }

    /// Advances time and deletes all existing revocations from the state.
    fn trimmed(&mut self) {
        self.at = self.at.plus_ms(3_600_000);
        self.hands.advance_ms(3_600_000);
        self.reported(Command::DeleteExpired(DeleteExpired { max: 1_000 }));
        assert!(
            self.view.read().revocations_floor() > 0,
            "nothing was trimmed"
        );
    }

    fn follow(&self, after: Option<LogIndex>) -> FrameReader {
        self.follow_at(after.map(|index| Position {
            cluster: CLUSTER,
            index,
        }))
    }

    fn follow_at(&self, after: Option<Position>) -> FrameReader {
        FrameReader::new(self.hub.subscribe(asked(after)).unwrap())
    }
}

fn asked(after: Option<Position>) -> Subscription {
    Subscription {
        after,
        key_name: "app".into(),
        key: ROOT_KEY,
        verifier: None,
        knows_changes: true,
        users: None,
        nonce: None,
    }
}

fn session_of(index: LogIndex) -> SessionId {
    // The state uses the first bytes of an ID as a hash. Equal prefixes would make lookups linear.
    let prefix = index.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    SessionId(((u128::from(prefix) << 64) | u128::from(index)).to_be_bytes())
}

fn start(session_id: SessionId) -> Command {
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
        own_token: false,
        visitor: None,
        earlier: None,
        link: None,
        data: None,
        actor: None,
        rotation: false,
    })
}

fn revoke(session: SessionId) -> Command {
    Command::Revoke(Revoke {
        selector: Selector::SessionId(session),
        reason: Some("logout".into()),
        by: "app".into(),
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

    fn heard(&mut self, frame: &[u8]) -> ParsedFrame {
        let text = std::str::from_utf8(frame).unwrap();
        assert!(
            text.ends_with("\n\n") && !text.trim_end().contains("\n\n"),
            "not one event: {text:?}"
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
                "the id went back from {} to {id}",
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
    fn now(&mut self) -> Vec<ParsedFrame> {
        let mut all = Vec::new();
        while let Some(Some(frame)) = self.stream.next().now_or_never() {
            all.push(self.heard(&frame));
        }
        all
    }

    /// Discards the available frames and returns whether the stream has closed.
    fn is_over(&mut self) -> bool {
        loop {
            match self.stream.next().now_or_never() {
                Some(Some(_)) => {}
                ending => return ending.is_some(),
            }
        }
    }

    async fn next(&mut self) -> Option<ParsedFrame> {
        let frame = self.stream.next().await?;
        Some(self.heard(&frame))
    }
}

fn events(heard: &[ParsedFrame]) -> Vec<&str> {
    heard.iter().map(|heard| heard.event.as_str()).collect()
}

fn revocations(heard: &[ParsedFrame]) -> Vec<LogIndex> {
    heard
        .iter()
        .filter(|heard| heard.event == "revocation")
        .map(|heard| heard.data["index"].as_u64().unwrap())
        .collect()
}

#[test]
fn stream_starts_with_hello_then_new_revocations() {
    let mut node = FeedNode::formed();
    node.revoked();
    let reported = node.hub.reported();
    node.beat();
    let subscription = Subscription {
        nonce: Some("n".into()),
        ..asked(None)
    };
    let mut reader = FrameReader::new(node.hub.subscribe(subscription).unwrap());
    let hello = reader.now();
    assert_eq!(events(&hello), ["hello"]);
    assert_eq!(hello[0].id, Some(reported));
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
        (Some(reported), Some(true))
    );
    let index = node.revoked();
    node.beat();
    let heard = reader.now();
    assert_eq!(events(&heard), ["revocation", "heartbeat"]);
    assert_eq!((heard[0].id, heard[1].id), (Some(index), Some(index)));
    assert_eq!(heard[0].data["revocations"][0]["reason"], "logout");
}

#[test]
fn resuming_at_any_index_gives_exactly_the_rest() {
    let mut node = FeedNode::formed();
    let all: Vec<LogIndex> = (0..20).map(|_| node.revoked()).collect();
    for after in 0..=node.hub.reported() {
        let rest: Vec<LogIndex> = all.iter().copied().filter(|index| *index > after).collect();
        let mut reader = node.follow(Some(after));
        let heard = reader.now();
        assert_eq!(revocations(&heard), rest, "after {after}");
        assert_eq!(heard[0].id, Some(after));
        assert_eq!(
            heard[0].data["fresh"].as_bool(),
            Some(false),
            "no heartbeat has come yet"
        );
    }
}

#[test]
fn hello_is_not_fresh_before_a_backlog() {
    let mut node = FeedNode::formed();
    let first = node.revoked();
    node.revoked();
    node.beat();
    let hello = node.follow(Some(first)).now().remove(0);
    assert_eq!(
        (hello.data["fresh"].as_bool(), hello.data["index"].as_u64()),
        (Some(false), Some(first))
    );
    let hello = node.follow(Some(node.hub.reported())).now().remove(0);
    assert_eq!(hello.data["fresh"].as_bool(), Some(true));
}

#[test]
fn accepting_verifier_needs_its_note_before_fresh() {
    let mut node = FeedNode::formed();
    node.beat();
    let follow = |node: &FeedNode, seconds| {
        let verifier = Some(StaleMode::Accept { seconds });
        FrameReader::new(
            node.hub
                .subscribe(Subscription {
                    verifier,
                    ..asked(None)
                })
                .unwrap(),
        )
    };
    let fresh = |reader: &mut FrameReader| {
        reader
            .now()
            .iter()
            .map(|heard| heard.data["fresh"].as_bool())
            .collect::<Vec<_>>()
    };
    let note = |accept_seconds| {
        Command::NoteAccepting(curfew_model::command::NoteAccepting {
            key_name: "app".into(),
            accept_seconds,
        })
    };
    let mut reader = follow(&node, 60);
    node.beat();
    assert_eq!(fresh(&mut reader), [Some(false), Some(false)]);
    node.reported(note(30));
    node.beat();
    assert_eq!(
        fresh(&mut reader),
        [Some(false)],
        "for less than it declares"
    );
    let (index, _, said) = node.applied(note(60));
    node.beat();
    assert_eq!(
        (fresh(&mut reader), fresh(&mut follow(&node, 60))),
        (vec![Some(false)], vec![Some(false)]),
        "it is not told yet"
    );
    node.hub.publish(index, &said);
    node.beat();
    assert_eq!(
        (fresh(&mut reader), fresh(&mut follow(&node, 60))),
        (vec![Some(true)], vec![Some(true)])
    );
}

#[test]
fn applied_entry_is_sent_once_after_publication() {
    let mut node = FeedNode::formed();
    let session = node.started();
    let (index, _, said) = node.applied(revoke(session));
    let mut reader = node.follow(Some(1));
    node.beat();
    assert_eq!(events(&reader.now()), ["hello", "heartbeat"]);
    assert!(
        reader.last_id < index,
        "a heartbeat came before what it covers"
    );
    node.hub.publish(index, &said);
    node.beat();
    let heard = reader.now();
    assert_eq!(revocations(&heard), [index]);
    assert_eq!(heard[1].id, Some(index));
}

#[test]
fn long_backlog_comes_before_the_next_heartbeat() {
    let mut node = FeedNode::formed();
    let all: Vec<LogIndex> = (0..stream::PAGE_ENTRIES * 2 + 3)
        .map(|_| node.revoked())
        .collect();
    let mut reader = node.follow(Some(1));
    node.beat();
    let heard = reader.now();
    assert_eq!(revocations(&heard), all);
    assert_eq!(
        heard.last().map(|last| (last.event.as_str(), last.id)),
        Some(("heartbeat", all.last().copied()))
    );
}

#[test]
fn old_or_foreign_position_gets_a_resync() {
    let mut node = FeedNode::formed();
    let old = node.revoked();
    node.trimmed();
    let foreign = Position {
        cluster: ClusterId(9),
        index: node.hub.reported(),
    };
    for after in [
        Position {
            cluster: CLUSTER,
            index: old - 1,
        },
        foreign,
    ] {
        let reported = node.hub.reported();
        let mut reader = node.follow_at(Some(after));
        let heard = reader.now();
        assert_eq!(events(&heard), ["hello", "resync", "keys"]);
        assert_eq!(
            heard[0].id, None,
            "a client cut off now must come back from where it was"
        );
        assert_eq!(heard[1].data["position"], format!("7f3ac210.{reported}"));
        let index = node.revoked();
        assert_eq!(revocations(&reader.now()), [index]);
    }
    assert_eq!(node.hub.stats().resyncs_total, 2);
}

#[test]
fn backlog_trimmed_while_reading_gets_a_resync() {
    let mut node = FeedNode::formed();
    for _ in 0..stream::PAGE_ENTRIES + 1 {
        node.revoked();
    }
    let mut reader = node.follow(Some(1));
    for _ in 0..10 {
        reader.stream.next().now_or_never().unwrap().unwrap();
    }
    node.at = node.at.plus_ms(3_600_000);
    while node.view.read().has_expired_records(node.at) {
        node.reported(Command::DeleteExpired(DeleteExpired { max: 1_000 }));
    }
    assert!(events(&reader.now()).contains(&"resync"));
}

#[test]
fn client_ahead_of_the_node_keeps_its_position() {
    let mut node = FeedNode::formed();
    let ahead = node.hub.reported() + 2;
    let mut reader = node.follow(Some(ahead));
    node.beat();
    let heard = reader.now();
    assert_eq!(events(&heard), ["hello", "heartbeat"]);
    assert_eq!((heard[0].id, heard[1].id), (Some(ahead), None));
    assert!(
        heard.iter().all(|heard| heard.data["fresh"] == false),
        "it cannot say so of what it has not"
    );
    assert_eq!(
        node.revoked(),
        ahead,
        "the test needs the client to know this one"
    );
    let next = node.revoked();
    node.beat();
    let heard = reader.now();
    assert_eq!(revocations(&heard), [next]);
    assert_eq!(
        heard
            .last()
            .map(|last| (last.id, last.data["fresh"].as_bool())),
        Some((Some(next), Some(true)))
    );
}

#[test]
fn client_at_an_impossible_position_gets_a_resync() {
    let mut node = FeedNode::formed();
    let mut reader = node.follow(Some(node.hub.reported() + 10));
    assert_eq!(events(&reader.now()), ["hello"]);
    reader.stream.lead_back();
    assert_eq!(events(&reader.now()), ["resync", "keys"]);
    let revoked = node.revoked();
    node.beat();
    let heard = reader.now();
    assert_eq!(
        (revocations(&heard), heard[1].data["fresh"].as_bool()),
        (vec![revoked], Some(true))
    );
}

#[test]
fn client_that_stays_ahead_gets_a_resync() {
    let node = FeedNode::formed();
    let mut reader = node.follow(Some(1_000));
    for _ in 0..19 {
        node.beat();
    }
    assert!(!events(&reader.now()).contains(&"resync"));
    node.beat();
    let heard = reader.now();
    assert_eq!(events(&heard), ["heartbeat", "resync", "keys"]);
    assert_eq!(
        heard[1].data["position"],
        format!("7f3ac210.{}", node.hub.reported())
    );
}

#[test]
fn slow_reader_misses_nothing_and_delays_no_other() {
    let mut node = FeedNode::formed();
    let mut slow = node.follow(Some(node.hub.reported()));
    let mut quick = node.follow(Some(node.hub.reported()));
    let all: Vec<LogIndex> = (0..3 * SETTINGS.subscriber_queue_max)
        .map(|_| {
            let index = node.revoked();
            assert_eq!(revocations(&quick.now()), [index]);
            index
        })
        .collect();
    node.beat();
    let heard = slow.now();
    assert_eq!(revocations(&heard), all);
    assert!(
        events(&heard).contains(&"keys"),
        "what has no place in the backlog may have been passed over"
    );
    assert_eq!(node.hub.stats().dropped_total, 1);
    let next = node.revoked();
    assert_eq!(
        (revocations(&slow.now()), revocations(&quick.now())),
        (vec![next], vec![next])
    );
}

#[test]
fn slow_reader_after_a_trim_gets_a_resync() {
    let mut node = FeedNode::formed();
    let mut reader = node.follow(Some(node.hub.reported()));
    for _ in 0..SETTINGS.subscriber_queue_max + 1 {
        node.revoked();
    }
    node.trimmed();
    assert!(events(&reader.now()).contains(&"resync"));
}

/// Runs `make_changes` on one node and installs its snapshot on a second node that missed the
/// changes. Returns the second node and a reader that subscribed to it beforehand.
fn cut_off(others: impl FnOnce(&mut FeedNode)) -> (FeedNode, FrameReader) {
    let mut ahead = FeedNode::formed();
    ahead.revoked();
    let behind = FeedNode::formed();
    *behind.state.write() = ahead.view.read().clone();
    behind.hub.installed(ahead.hub.reported());
    let mut reader = behind.follow(Some(behind.hub.reported()));
    reader.now();
    others(&mut ahead);
    *behind.state.write() = ahead.view.read().clone();
    behind.beat();
    let heard = reader.now();
    assert_eq!(
        events(&heard),
        ["heartbeat"],
        "nothing is installed yet as far as the hub knows"
    );
    behind.hub.installed(ahead.hub.reported());
    behind.beat();
    (behind, reader)
}

#[test]
fn streams_catch_up_after_a_snapshot_before_heartbeats() {
    let mut missed = Vec::new();
    let (node, mut reader) = cut_off(|ahead| missed = (0..700).map(|_| ahead.revoked()).collect());
    let heard = reader.now();
    assert_eq!(revocations(&heard), missed);
    assert_eq!(events(&heard)[missed.len()..], ["keys", "heartbeat"]);
    assert_eq!(
        heard.last().and_then(|last| last.id),
        Some(node.hub.reported())
    );
}

#[test]
fn snapshot_without_missed_revocations_causes_a_resync() {
    let (node, mut reader) = cut_off(|ahead| {
        ahead.revoked();
        ahead.trimmed();
    });
    let heard = reader.now();
    assert_eq!(events(&heard)[0], "resync");
    assert_eq!(
        heard[0].data["position"],
        format!("7f3ac210.{}", node.hub.reported())
    );
}

#[test]
fn clock_set_back_causes_a_resync() {
    let mut node = FeedNode::formed();
    node.beat();
    let mut live = node.follow(None);
    node.revoked();
    live.now();
    let position = live.last_id;
    let right = Timestamp(BEGINNING.0 - 86_400_000);
    let recovered = node.reported(Command::RecoverClock(curfew_model::command::RecoverClock {
        to: right,
        keyring: Keyring::default(),
    }));
    assert_eq!(
        events(&live.now()),
        ["revocation", "keys", "resync", "keys"]
    );
    // This heartbeat still contains the wrong, later time.
    node.beat();
    let list = node.hub.list(None, 10, true, None).unwrap();
    assert!(
        list.freshness_fields.now.0 < BEGINNING,
        "{:?}",
        list.freshness_fields
    );
    assert!(
        list.revocations.len() > 1,
        "what must be known is not left out"
    );
    assert_eq!(
        events(&node.follow(Some(position)).now()),
        ["hello", "resync", "keys"],
        "who comes back hears it too"
    );
    assert_eq!(events(&node.follow(Some(recovered)).now()), ["hello"]);
}

#[test]
fn replayed_log_publishes_only_new_entries() {
    let mut node = FeedNode::formed();
    let session = node.started();
    let (index, _, said) = node.applied(revoke(session));
    let restarted = Hub::new(node.view.clone(), node.clock.clone(), SETTINGS);
    let mut reader = FrameReader::new(restarted.subscribe(asked(None)).unwrap());
    restarted.publish(index, &said);
    assert_eq!(events(&reader.now()), ["hello"]);
    assert_eq!(restarted.reported(), index);
}

#[test]
fn stream_limits_hold_and_closing_makes_room() {
    let settings = FeedLimits {
        subscribers_max: 3,
        streams_per_key_max: 2,
        ..SETTINGS
    };
    let node = FeedNode::with(settings);
    let of = |key: &str| {
        node.hub.subscribe(Subscription {
            key_name: key.into(),
            ..asked(None)
        })
    };
    let first = of("a").unwrap();
    let _second = of("a").unwrap();
    assert_eq!(of("a").err(), Some(SubscribeError::TooManyOfApiKey(2)));
    let _third = of("b").unwrap();
    assert_eq!(of("b").err(), Some(SubscribeError::TooMany(3)));
    drop(first);
    assert!(of("a").is_ok());
}

#[test]
fn acknowledgement_needs_the_key_of_the_stream() {
    let mut node = FeedNode::formed();
    node.revoked();
    let verifier = Some(StaleMode::Accept { seconds: 60 });
    let stream = node
        .hub
        .subscribe(Subscription {
            verifier,
            ..asked(None)
        })
        .unwrap();
    let (id, reported) = (stream.subscriber().to_owned(), node.hub.reported());
    let before = node.hub.stats();
    assert_eq!(
        (before.verifiers, before.unbounded, before.ack_lag_max),
        (1, 1, 0)
    );
    assert_eq!(node.hub.ack(&id, "other", 1, 0), Err(AckError::NotHere));
    assert_eq!(node.hub.ack("nobody", "app", 1, 0), Err(AckError::NotHere));
    assert_eq!(
        node.hub.ack(&id, "app", reported + 1, 0),
        Err(AckError::Ahead {
            acked: reported + 1,
            reported
        })
    );
    assert_eq!(node.hub.ack(&id, "app", reported, 0), Ok(()));
    assert_eq!(node.hub.stats().ack_lag_max, 0);
    drop(stream);
    assert_eq!(
        node.hub.ack(&id, "app", reported, 0),
        Err(AckError::NotHere)
    );
}

/// Creates an API key that expires in an hour and opens a stream with it.
fn with_api_key(node: &mut FeedNode) -> FrameReader {
    let create = CreateApiKey {
        id: ApiKeyId([1; 12]),
        name: "app".into(),
        application: "app".into(),
        scopes: 8,
        hash: SecretHash([1; 32]),
        expires_at: Some(node.at.plus_ms(3_600_000)),
        by: "root".into(),
    };
    node.reported(Command::CreateApiKey(create));
    let mut reader = FrameReader::new(
        node.hub
            .subscribe(Subscription {
                key: SecretHash([1; 32]),
                ..asked(None)
            })
            .unwrap(),
    );
    assert_eq!(events(&reader.now()), ["hello"]);
    reader
}

#[test]
fn revoked_or_rotated_key_ends_its_streams() {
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
    for ending in [revoke, rotate(0)] {
        let mut node = FeedNode::formed();
        let (mut other, mut reader) = (node.follow(None), with_api_key(&mut node));
        node.reported(ending);
        assert!(reader.is_over(), "at once, without waiting for a heartbeat");
        assert!(!other.is_over(), "the root key goes on");
        drop(reader);
        assert_eq!(node.hub.stats().subscribers, 1);
    }
}

#[test]
fn expired_key_and_overlap_end_their_streams() {
    let mut node = FeedNode::formed();
    let mut reader = with_api_key(&mut node);
    node.reported(Command::RotateApiKey(RotateApiKey {
        id: ApiKeyId([1; 12]),
        hash: SecretHash([2; 32]),
        overlap_ms: 60_000,
    }));
    let mut newer = FrameReader::new(
        node.hub
            .subscribe(Subscription {
                key: SecretHash([2; 32]),
                ..asked(None)
            })
            .unwrap(),
    );
    for (later_ms, ended) in [
        (59_999, [false, false]),
        (1, [true, false]),
        (3_539_999, [true, false]),
        (1, [true, true]),
    ] {
        node.at = node.at.plus_ms(later_ms);
        node.beat();
        assert_eq!([reader.is_over(), newer.is_over()], ended, "{}", node.at);
    }
}

#[test]
fn heartbeat_ends_streams_of_keys_missing_after_snapshot() {
    let mut node = FeedNode::formed();
    let mut reader = with_api_key(&mut node);
    let (index, _, _) = node.applied(Command::RevokeApiKey(RevokeApiKey {
        id: ApiKeyId([1; 12]),
    }));
    node.hub.installed(index);
    node.beat();
    assert!(reader.is_over());
}

#[test]
fn stopping_node_ends_its_streams() {
    let node = FeedNode::formed();
    let mut reader = node.follow(None);
    reader.now();
    node.hub.close_all();
    assert_eq!(reader.stream.next().now_or_never(), Some(None));
    assert_eq!(
        node.hub.subscribe(asked(None)).err(),
        Some(SubscribeError::Draining)
    );
}

#[test]
fn unformed_cluster_has_no_feed() {
    let (clock, _) = Clock::manual();
    let hub = Hub::new(
        StateWriter::new(State::default()).view().clone(),
        clock,
        SETTINGS,
    );
    assert_eq!(
        hub.subscribe(asked(None)).err(),
        Some(SubscribeError::NotFormed)
    );
    assert_eq!(hub.list(None, 10, true, None), None);
}

#[test]
fn list_pages_contain_all_needed_revocations() {
    let mut node = FeedNode::formed();
    node.revoked();
    node.at = node.at.plus_ms(3_600_000);
    node.hands.advance_ms(3_600_000);
    let all: Vec<LogIndex> = (0..7).map(|_| node.revoked()).collect();
    node.beat();
    let (mut listed, mut after, mut pages) = (Vec::new(), None, 0);
    loop {
        let page = node.hub.list(after, 3, true, None).unwrap();
        assert_eq!(
            page.position,
            Position {
                cluster: CLUSTER,
                index: node.hub.reported()
            }
        );
        assert!(page.freshness_fields.fresh);
        listed.extend(page.revocations.iter().map(ListedRevocation::index));
        pages += 1;
        let Some(next) = page.next_after else { break };
        after = Some(next);
    }
    assert_eq!(
        (listed, pages),
        (all, 3),
        "in order, without the one that is past its until"
    );
    assert_eq!(
        node.hub
            .list(None, 0, true, None)
            .unwrap()
            .revocations
            .len(),
        1,
        "every page brings the reader on"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_streams_get_everything_once_in_order() {
    const REVOCATIONS: usize = 400;
    let mut node = FeedNode::formed();
    let hub = node.hub.clone();
    let writer = tokio::task::spawn_blocking(move || {
        let all: Vec<LogIndex> = (0..REVOCATIONS)
            .map(|_| {
                let index = node.revoked();
                node.beat();
                index
            })
            .collect();
        (node, all)
    });
    let read_all = |hub: Hub| async move {
        let after = Some(Position {
            cluster: CLUSTER,
            index: 1,
        });
        let mut reader = FrameReader::new(hub.subscribe(asked(after)).unwrap());
        let mut heard = Vec::new();
        // The log contains `Init`, followed by two entries per revocation.
        while reader.last_id < 1 + 2 * REVOCATIONS as u64 {
            let one = reader.next().await.unwrap();
            if one.event == "heartbeat" {
                assert!(
                    heard
                        .last()
                        .is_none_or(|last| *last <= one.data["index"].as_u64().unwrap())
                );
            }
            heard.extend(revocations(&[one]));
        }
        heard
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
    let (_node, all) = writer.await.unwrap();
    for reader in readers {
        assert_eq!(reader.await.unwrap(), all);
    }
}

#[derive(Clone, Copy, Debug)]
enum Happens {
    Revoked,
    Started,
    Beat,
    /// Installs a snapshot with this many new revocations.
    Installed(u8),
    Trimmed,
    /// Subscribes this many entries behind the last published index.
    Follows(u8),
    /// Reads from a stream. The fields are the reader's index and the frame count.
    Reads(u8, u8),
}

fn happens() -> impl Strategy<Value = Happens> {
    prop_oneof![
        6 => Just(Happens::Revoked),
        2 => Just(Happens::Started),
        3 => Just(Happens::Beat),
        1 => (1u8..9).prop_map(Happens::Installed),
        1 => Just(Happens::Trimmed),
        3 => any::<u8>().prop_map(Happens::Follows),
        6 => (any::<u8>(), 0u8..6).prop_map(|(who, frames)| Happens::Reads(who, frames)),
    ]
}

/// A reader that records the revocations received since it subscribed or last resynced.
struct Witness {
    reader: FrameReader,
    since: LogIndex,
    heard: Vec<LogIndex>,
}

impl Witness {
    /// Reads a frame if one is available. Asserts that heartbeats follow all revocations that they
    /// cover.
    fn read(&mut self, all: &[LogIndex]) -> bool {
        let Some(Some(frame)) = self.reader.stream.next().now_or_never() else {
            return false;
        };
        let heard = self.reader.heard(&frame);
        match heard.event.as_str() {
            "revocation" => self.heard.push(heard.data["index"].as_u64().unwrap()),
            "resync" => {
                self.since = heard.data["position"]
                    .as_str()
                    .unwrap()
                    .parse::<Position>()
                    .unwrap()
                    .index;
                self.heard.clear();
            }
            "heartbeat" => assert_eq!(
                self.heard,
                due(all, self.since, heard.data["index"].as_u64().unwrap())
            ),
            _ => {}
        }
        true
    }
}

fn due(all: &[LogIndex], since: LogIndex, upto: LogIndex) -> Vec<LogIndex> {
    all.iter()
        .copied()
        .filter(|index| *index > since && *index <= upto)
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn no_revocation_is_missed_repeated_or_reordered(scenario in prop::collection::vec(happens(), 1..80)) {
        let mut node = FeedNode::with(FeedLimits { subscriber_queue_max: 4, ..SETTINGS });
        let (mut all, mut witnesses) = (Vec::new(), Vec::<Witness>::new());
        for event in scenario {
            match event {
                Happens::Revoked => all.push(node.revoked()),
                Happens::Started => _ = node.started(),
                Happens::Beat => node.beat(),
                Happens::Installed(revocations) => {
                    for _ in 0..revocations {
                        let session_id = session_of(node.view.read().last_applied() + 1);
                        node.applied(start(session_id));
                        all.push(node.applied(revoke(session_id)).0);
                    }
                    node.hub.installed(node.view.read().last_applied());
                }
                Happens::Trimmed => {
                    node.at = node.at.plus_ms(3_600_000);
                    node.reported(Command::DeleteExpired(DeleteExpired { max: 1_000 }));
                }
                Happens::Follows(back) => {
                    let since = node.hub.reported().saturating_sub(u64::from(back));
                    witnesses.push(Witness { reader: node.follow(Some(since)), since, heard: Vec::new() });
                }
                Happens::Reads(who, frames) => {
                    let readers = witnesses.len().max(1);
                    if let Some(witness) = witnesses.get_mut(usize::from(who) % readers) {
                        let _ = (0..frames).take_while(|_| witness.read(&all)).count();
                    }
                }
            }
        }
        for witness in &mut witnesses {
            while witness.read(&all) {}
        }
        node.beat();
        for witness in &mut witnesses {
            while witness.read(&all) {}
            prop_assert_eq!(&witness.heard, &due(&all, witness.since, LogIndex::MAX));
            prop_assert_eq!(witness.reader.last_id, node.hub.reported(), "the last heartbeat has come");
        }
    }
}
