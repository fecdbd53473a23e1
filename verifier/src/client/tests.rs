//! Tests of the client against fake nodes, over real sockets but in virtual time.
//!
//! The follower runs on the test's thread, and only while the test waits for something. Time stands
//! still while a request is in flight, so the speed of the machine does not affect the results.

mod mock_node;
pub(super) mod virtual_time;

use crate::clock::Clock;
use crate::fixtures::{ISSUER, ManualClock, Signer, claims, session};
use crate::{Builder, Fact, Loss, Refused, StaleMode, Verified, Verifier};
use mock_node::{MockHealth, MockNode};
use serde_json::json;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::runtime::Runtime;

/// The real time after which a wait counts as hung.
const HANG_TIMEOUT: Duration = Duration::from_secs(120);
/// The virtual time within which an expected event must happen.
const EVENT_TIMEOUT_MS: u64 = 20_000;
/// The virtual time that passes in one step.
const STEP_MS: u64 = 5;

/// A verifier connected to a cluster of mock nodes.
struct TestService {
    verifier: Verifier,
    events: Receiver<Fact>,
    nodes: Vec<MockNode>,
    signer: Arc<Signer>,
    clock: Arc<ManualClock>,
    runtime: Runtime,
    loopback: Loopback,
}

impl TestService {
    fn with_nodes(count: usize, prepare: impl Fn(&MockNode)) -> Self {
        Self::with_stale_mode(count, StaleMode::FailClosed, prepare)
    }

    fn with_stale_mode(count: usize, stale: StaleMode, prepare: impl Fn(&MockNode)) -> Self {
        let signer = Arc::new(Signer::new("ES256", "k1"));
        let clock = ManualClock::new();
        let nodes: Vec<MockNode> = (0..count)
            .map(|_| MockNode::new(&signer, clock.clone()))
            .collect();
        nodes.iter().for_each(prepare);
        let (builder, events) = builder_with_observer(&nodes, clock.clone());
        let (verifier, follower) = builder.stale(stale).build().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.spawn(follower.run());
        Self {
            verifier,
            events,
            nodes,
            signer,
            clock,
            runtime,
            loopback: Loopback::new(),
        }
    }

    /// Runs the follower until `work` is done. No virtual time passes.
    #[expect(clippy::disallowed_methods, reason = "a hang is measured in real time")]
    fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let with_timeout = async { tokio::time::timeout(HANG_TIMEOUT, work).await };
        self.runtime
            .block_on(with_timeout)
            .expect("follower timed out")
    }

    /// Advances virtual time by one step and runs the follower.
    fn step(&self) {
        self.clock.advance_ms(STEP_MS);
        virtual_time::advance(Duration::from_millis(STEP_MS));
        self.nodes.iter().for_each(MockNode::send_due_heartbeat);
        self.loopback.wait_for_delivery();
        self.run(virtual_time::run_until_idle());
    }

    /// Advances virtual time until `check` returns a value. Returns `None` on timeout.
    fn step_until<T>(&self, mut check: impl FnMut() -> Option<T>) -> Option<T> {
        (0..EVENT_TIMEOUT_MS / STEP_MS).find_map(|_| {
            check().or_else(|| {
                self.step();
                check()
            })
        })
    }

    /// Advances virtual time and returns all unread events.
    fn events_after_ms(&self, ms: u64) -> Vec<Fact> {
        (0..ms / STEP_MS).for_each(|_| self.step());
        self.events.try_iter().collect()
    }

    /// Waits for an event for which `matcher` returns a value.
    #[track_caller]
    fn wait_for_event<T>(&self, description: &str, matcher: impl Fn(&Fact) -> Option<T>) -> T {
        let mut seen = Vec::new();
        let found = self.step_until(|| {
            self.events.try_iter().find_map(|event| {
                seen.push(event.clone());
                matcher(&event)
            })
        });
        found
            .unwrap_or_else(|| panic!("no {description} in {seen:?}; {:?}", self.verifier.status()))
    }

    /// Waits for the next connection and returns the node's index.
    #[track_caller]
    fn wait_for_connection(&self) -> usize {
        let address = self.wait_for_event("connection", |event| {
            if let Fact::Connected { node } = event {
                Some(node.clone())
            } else {
                None
            }
        });
        self.nodes
            .iter()
            .position(|node| node.url() == *address)
            .unwrap()
    }

    #[track_caller]
    fn wait_until_ready(&self) {
        let mut ready = pin!(self.verifier.ready());
        let mut context = Context::from_waker(Waker::noop());
        let ready = self.step_until(|| match ready.as_mut().poll(&mut context) {
            Poll::Ready(ready) => Some(ready),
            Poll::Pending => None,
        });
        assert_eq!(ready, Some(true), "{:?}", self.verifier.status());
    }

    /// Returns a JWT issued at the start of the test.
    fn jwt(&self, byte: u8) -> String {
        jwt(&self.signer, byte)
    }

    fn verify_async(&self, jwt: &str) -> Result<Verified, Refused> {
        self.run(self.verifier.verify_async(jwt))
    }

    /// Makes a blocking call on another thread, and runs the follower meanwhile.
    fn call_blocking<T: Send + 'static>(
        &self,
        call: impl FnOnce(Verifier) -> T + Send + 'static,
    ) -> T {
        let verifier = self.verifier.clone();
        let (sender, result) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || sender.send(call(verifier)));
        self.run(result).expect("blocking call panicked")
    }
}

/// A connection that reveals when the kernel has delivered earlier writes to loopback sockets. It
/// keeps virtual time from running ahead of the heartbeats.
struct Loopback(TcpStream, TcpStream);

impl Loopback {
    fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        sender.set_nodelay(true).unwrap();
        Self(sender, listener.accept().unwrap().0)
    }

    fn wait_for_delivery(&self) {
        (&self.0).write_all(&[0]).unwrap();
        (&self.1).read_exact(&mut [0]).unwrap();
    }
}

/// Returns a builder for `nodes` and a receiver for the verifier's events.
fn builder_with_observer(nodes: &[MockNode], clock: Arc<dyn Clock>) -> (Builder, Receiver<Fact>) {
    let (sender, events) = channel();
    let builder = Verifier::builder()
        .nodes(nodes.iter().map(MockNode::url))
        .api_key("cfk_test")
        .issuer(ISSUER)
        .clock(clock)
        .observer(move |event| drop(sender.send(event.clone())));
    (builder, events)
}

fn jwt(signer: &Signer, byte: u8) -> String {
    signer.jwt(&claims(session(byte), "ada", 5))
}

/// Counts the requests for `path` across all nodes.
fn request_count(nodes: &[MockNode], path: &str) -> usize {
    nodes.iter().map(|node| node.requests(path).len()).sum()
}

#[test]
fn verifier_follows_a_single_node() {
    let service = TestService::with_nodes(3, |_| {});
    let node = service.wait_for_connection();
    service.wait_until_ready();
    assert!(service.verifier.verify(&service.jwt(1)).is_ok());
    service.nodes[node].revoke(11, &[1]);
    service.wait_for_event("revocation", |event| {
        matches!(
            event,
            Fact::Revoked {
                count: 1,
                index: 11,
                ..
            }
        )
        .then_some(())
    });
    assert_eq!(
        service.verifier.verify(&service.jwt(1)),
        Err(Refused::Revoked)
    );
    service.wait_for_event("acknowledgement", |event| {
        matches!(event, Fact::Acknowledged { index: 11 }).then_some(())
    });
    let stream = service.nodes[node]
        .requests("/v1/revocations/stream")
        .remove(0);
    for param in ["ack=1", "stale=fail_closed", "after=7f3ac210.10", "nonce="] {
        assert!(stream.line.contains(param), "{}", stream.line);
    }
    assert!(stream.headers.contains("authorization: Bearer cfk_test"));
    assert!(
        request_count(&service.nodes, "/.well-known/jwks.json") > 0
            && service.nodes.iter().all(|node| !node.saw_leaked_api_key())
    );
    assert_eq!(
        request_count(&service.nodes, "/v1/revocations/stream"),
        1,
        "only one stream should be opened"
    );
    let status = service.verifier.status();
    assert_eq!(
        (status.node.as_deref(), status.position.as_deref()),
        (Some(&*service.nodes[node].url()), Some("7f3ac210.11"))
    );
    assert_eq!(
        (
            status.verdicts.accepted,
            status.verdicts.refused,
            status.revocations,
            status.keys
        ),
        (1, 1, 1, 1)
    );
}

#[test]
fn verify_async_waits_for_an_unknown_key() {
    let service = TestService::with_nodes(1, |_| {});
    service.wait_until_ready();
    let unknown_signer = Signer::new("ES256", "k9");
    let new_signer = Signer::new("ES256", "k2");
    assert_eq!(
        service.verify_async(&jwt(&unknown_signer, 1)),
        Err(Refused::UnknownKey)
    );
    service.nodes[0].set_keys(&[&service.signer, &new_signer]);
    service.nodes[0].write("event: keys\ndata: {}\n\n");
    service.wait_for_event("keys", |event| {
        matches!(event, Fact::KeysFetched { keys: 2 }).then_some(())
    });
    assert!(service.verify_async(&jwt(&new_signer, 1)).is_ok());
}

#[test]
fn failover_resumes_from_the_last_position() {
    let service = TestService::with_nodes(3, |_| {});
    let node = service.wait_for_connection();
    service.wait_until_ready();
    service.nodes[node].revoke(11, &[1]);
    service.wait_for_event("revocation", |event| {
        matches!(event, Fact::Revoked { .. }).then_some(())
    });
    service.nodes[node].close();
    service.wait_for_event("disconnect", |event| {
        matches!(
            event,
            Fact::Lost {
                why: Loss::Ended,
                ..
            }
        )
        .then_some(())
    });
    let next = service.wait_for_connection();
    assert_ne!(next, node);
    assert!(
        service.nodes[next].requests("/v1/revocations/stream")[0]
            .line
            .contains("after=7f3ac210.11")
    );
    assert_eq!(
        request_count(&service.nodes, "/v1/revocations?"),
        1,
        "the list should be fetched only once"
    );
    assert!(service.verifier.status().fresh, "should stay fresh");
}

#[test]
fn silent_stream_triggers_failover() {
    let service = TestService::with_nodes(2, |_| {});
    let node = service.wait_for_connection();
    service.nodes[node].set_health(MockHealth::Silent);
    service.wait_for_event("silence", |event| {
        matches!(
            event,
            Fact::Lost {
                why: Loss::Silent,
                ..
            }
        )
        .then_some(())
    });
    assert_eq!(service.wait_for_connection(), 1 - node);
}

#[test]
fn stream_stays_open_if_no_node_is_fresher() {
    for health in [MockHealth::Silent, MockHealth::Stale] {
        let service = TestService::with_nodes(2, |_| {});
        let node = service.wait_for_connection();
        service.wait_until_ready();
        let expect_event = |expected: Fact| {
            service.wait_for_event("change of freshness", |event| {
                assert!(!matches!(event, Fact::Lost { .. }), "{event:?}");
                (*event == expected).then_some(())
            });
        };
        service
            .nodes
            .iter()
            .for_each(|node| node.set_health(health));
        expect_event(Fact::Stale);
        service.nodes[node].set_health(MockHealth::Healthy);
        expect_event(Fact::Fresh);
        assert_eq!(request_count(&service.nodes, "/v1/revocations/stream"), 1);
    }
}

#[test]
fn failover_selects_the_fresh_node() {
    let service = TestService::with_nodes(4, |_| {});
    let fresh_node = (service.wait_for_connection() + 1) % 4;
    for node in (0..4).filter(|node| *node != fresh_node) {
        service.nodes[node].set_health(MockHealth::Silent);
    }
    assert_eq!(service.wait_for_connection(), fresh_node);
    assert_eq!(request_count(&service.nodes, "/v1/revocations/stream"), 2);
}

#[test]
fn reconnects_to_only_node_when_stream_goes_silent() {
    let service = TestService::with_nodes(1, |_| {});
    service.wait_for_connection();
    service.nodes[0].set_health(MockHealth::SilentStreams);
    service.wait_for_connection();
}

/// An unnecessary failover would make confirmed revocations wait for the verifier's lease to
/// expire.
#[test]
fn long_heartbeat_interval_does_not_trigger_failover() {
    let service = TestService::with_nodes(2, |node| {
        node.set_heartbeat_interval(Duration::from_millis(1_200))
    });
    service.wait_until_ready();
    let events = service.events_after_ms(5_000);
    assert!(
        !events
            .iter()
            .any(|event| matches!(event, Fact::Lost { .. } | Fact::Stale)),
        "{events:?}"
    );
    assert!(service.verifier.status().fresh);
}

#[test]
fn stale_node_triggers_failover() {
    let service = TestService::with_nodes(2, |_| {});
    let node = service.wait_for_connection();
    service.wait_until_ready();
    service.nodes[node].set_health(MockHealth::Stale);
    service.wait_for_event("disconnect", |event| {
        matches!(
            event,
            Fact::Lost {
                why: Loss::NotFresh,
                ..
            }
        )
        .then_some(())
    });
    assert_eq!(service.wait_for_connection(), 1 - node);
    assert!(service.verifier.status().fresh, "should stay fresh");
}

#[test]
fn fails_over_from_partitioned_node_before_lease_expires() {
    let service = TestService::with_nodes(2, |_| {});
    let node = service.wait_for_connection();
    service.wait_until_ready();
    service.nodes[node].set_health(MockHealth::Partitioned);
    let stayed_fresh = service.wait_for_event("disconnect", |event| match event {
        Fact::Lost {
            why: Loss::NotFresh,
            ..
        } => Some(true),
        Fact::Stale => Some(false),
        _ => None,
    });
    assert!(stayed_fresh && service.wait_for_connection() == 1 - node);
}

#[test]
fn malformed_event_triggers_failover() {
    let service = TestService::with_nodes(2, |_| {});
    let node = service.wait_for_connection();
    service.nodes[node].write(
        "event: revocation\ndata: {\"index\":12,\"revocations\":[{\"scope\":\"planet\"}]}\n\n",
    );
    let reason = service.wait_for_event("disconnect", |event| {
        if let Fact::Lost { why, .. } = event {
            Some(why.clone())
        } else {
            None
        }
    });
    assert!(matches!(reason, Loss::Malformed(_)), "{reason:?}");
    assert_eq!(service.wait_for_connection(), 1 - node);
}

#[test]
fn rejected_api_key_is_reported_and_retried_with_backoff() {
    let service = TestService::with_nodes(2, |node| node.set_health(MockHealth::Status(401)));
    for _ in 0..2 {
        service.wait_for_event("rejection", |event| {
            matches!(event, Fact::KeyRefused { status: 401, .. }).then_some(())
        });
    }
    let events = service.events_after_ms(4_000);
    assert!(
        !events
            .into_iter()
            .any(|event| matches!(event, Fact::KeyRefused { .. }))
    );
    assert!(matches!(
        service.verifier.verify(&service.jwt(1)),
        Err(Refused::Stale { .. })
    ));
}

#[test]
fn connects_to_first_node_that_recovers() {
    let service = TestService::with_nodes(2, |node| node.set_health(MockHealth::Status(503)));
    for _ in 0..5 {
        service.wait_for_event("disconnect", |event| {
            matches!(
                event,
                Fact::Lost {
                    why: Loss::Status(503),
                    ..
                }
            )
            .then_some(())
        });
    }
    service.nodes[1].set_health(MockHealth::Healthy);
    assert_eq!(service.wait_for_connection(), 1);
    service.wait_until_ready();
}

#[test]
fn many_unknown_keys_cause_one_fetch() {
    let service = TestService::with_nodes(1, |_| {});
    service.wait_until_ready();
    let node = &service.nodes[0];
    let new_signer = Signer::new("ES256", "k2");
    node.set_keys(&[&service.signer, &new_signer]);
    node.write("event: keys\ndata: {}\n\n");
    service.wait_for_event("keys", |event| {
        matches!(event, Fact::KeysFetched { keys: 2 }).then_some(())
    });
    assert!(service.verifier.verify(&jwt(&new_signer, 1)).is_ok());

    let requests_before = request_count(&service.nodes, "/.well-known/jwks.json");
    let unknown_signer = Signer::new("ES256", "k3");
    let verdicts: Vec<_> = (0..50)
        .map(|byte| service.verifier.verify(&jwt(&unknown_signer, byte)))
        .collect();
    assert!(
        matches!(verdicts[0], Err(Refused::Stale { .. })),
        "the key may still be fetched"
    );
    // The keys may have arrived before the last JWT is verified.
    assert!(
        verdicts
            .iter()
            .all(|verdict| matches!(verdict, Err(Refused::Stale { .. } | Refused::UnknownKey))),
        "{verdicts:?}"
    );
    service.wait_for_event("keys", |event| {
        matches!(event, Fact::KeysFetched { keys: 2 }).then_some(())
    });
    (0..50).for_each(|byte| {
        assert_eq!(
            service.verifier.verify(&jwt(&unknown_signer, byte)),
            Err(Refused::UnknownKey)
        )
    });
    service.nodes[0].revoke(12, &[9]);
    service.wait_for_event("revocation", |event| {
        matches!(event, Fact::Revoked { .. }).then_some(())
    });
    assert_eq!(
        request_count(&service.nodes, "/.well-known/jwks.json"),
        requests_before + 1
    );
}

#[test]
fn acknowledgements_are_batched_unless_urgent() {
    let service = TestService::with_nodes(1, |_| {});
    service.wait_until_ready();
    service.wait_for_event("acknowledgement", |event| {
        matches!(event, Fact::Acknowledged { index: 10 }).then_some(())
    });
    let node = &service.nodes[0];
    let revocations: String = (11..=60)
        .map(|index| node.revocation_event(index, &[1]))
        .collect();
    node.write(&revocations);
    service.wait_for_event("acknowledgement", |event| {
        matches!(event, Fact::Acknowledged { index: 60 }).then_some(())
    });
    let acks = node.requests("/v1/revocations/ack").len();
    assert!(acks <= 1 + 3, "{acks} acknowledgements of 50 revocations");
    node.write("event: confirm\ndata: {\"index\":61}\n\n");
    service.wait_for_event("acknowledgement", |event| {
        matches!(event, Fact::Acknowledged { index: 61 }).then_some(())
    });
    let last = node.requests("/v1/revocations/ack").pop().unwrap();
    let body: serde_json::Value = serde_json::from_str(&last.body).unwrap();
    assert_eq!(
        (&body["subscriber"], &body["index"]),
        (&json!("1-abc"), &json!(61))
    );
    assert!(body["held_ms"].is_u64() && body["nonce"].as_str().unwrap().len() == 22);
}

#[test]
fn rejected_acknowledgement_does_not_close_the_stream() {
    let service = TestService::with_nodes(1, |node| node.set_ack_status(404));
    service.wait_until_ready();
    service.nodes[0].revoke(11, &[1]);
    service.wait_for_event("revocation", |event| {
        matches!(event, Fact::Revoked { .. }).then_some(())
    });
    let events = service.events_after_ms(3_000);
    assert!(
        !events
            .into_iter()
            .any(|event| matches!(event, Fact::Lost { .. }))
    );
    assert!(service.verifier.status().fresh);
}

#[test]
fn resync_fetches_list_without_reopening_the_stream() {
    let service = TestService::with_nodes(1, |_| {});
    service.wait_until_ready();
    let node = &service.nodes[0];
    node.set_revocation_list(20, &[1]);
    node.write("event: resync\ndata: {\"position\":\"7f3ac210.20\"}\n\n");
    service.wait_for_event("resync", |event| (*event == Fact::Resync).then_some(()));
    service.wait_for_event("list", |event| {
        matches!(event, Fact::Listed { count: 1 }).then_some(())
    });
    assert_eq!(
        service.verifier.verify(&service.jwt(1)),
        Err(Refused::Revoked)
    );
    assert_eq!(request_count(&service.nodes, "/v1/revocations/stream"), 1);
    assert_eq!(service.verifier.status().resyncs_total, 1);
}

#[test]
fn dropping_the_last_clone_stops_the_follower() {
    // This follower runs on its own thread, where no virtual time passes.
    let signer = Signer::new("ES256", "k1");
    let clock = ManualClock::new();
    let nodes = [MockNode::new(&signer, clock.clone())];
    let (builder, events) = builder_with_observer(&nodes, clock);
    let verifier = builder.start().unwrap();
    let next_event = || super::timers::recv_timeout(&events, HANG_TIMEOUT);
    while !matches!(
        next_event().expect("should connect"),
        Fact::Connected { .. }
    ) {}
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    assert!(runtime.unwrap().block_on(verifier.ready()));
    let clone = verifier.clone();
    let mut watch = clone.watch(&clone.verify(&jwt(&signer, 1)).unwrap());
    drop(verifier);
    assert!(clone.status().fresh);
    drop(clone);
    while next_event().expect("should stop") != Fact::Stopped {}
    assert!(
        next_event().is_none(),
        "the observer is dropped with the thread"
    );
    assert_eq!(
        watch.has_ended().map(|ended| ended.reason),
        Some(crate::Reason::Stopped)
    );
    nodes[0].wait_for_disconnect();
}

#[test]
fn watch_ends_when_the_verifier_stops_accepting_jwts() {
    let allowance = StaleMode::AcceptUntil(Duration::from_secs(5));
    for (mode, open_ms) in [
        (StaleMode::FailClosed, 1_800),
        (StaleMode::AskANode, 1_800),
        (allowance, 6_800),
    ] {
        let service = TestService::with_stale_mode(2, mode, |_| {});
        service.wait_until_ready();
        let verifier = &service.verifier;
        let mut watch = verifier.watch(&verifier.verify(&service.jwt(1)).unwrap());
        service.nodes.iter().for_each(MockNode::close);
        service.events_after_ms(open_ms);
        assert_eq!(watch.has_ended(), None, "{mode:?}");
        service.events_after_ms(250);
        let reason = watch.has_ended().map(|ended| ended.reason);
        assert_eq!(reason, Some(crate::Reason::Stale), "{mode:?}");
    }
}

#[test]
fn watch_survives_the_loss_of_its_node() {
    let service = TestService::with_nodes(2, |_| {});
    let followed = service.wait_for_connection();
    service.wait_until_ready();
    let verifier = &service.verifier;
    let mut watch = verifier.watch(&verifier.verify(&service.jwt(1)).unwrap());
    service.nodes[followed].set_health(MockHealth::Silent);
    service.events_after_ms(5_000);
    assert_eq!(watch.has_ended(), None);
}

#[test]
fn stale_verifier_keeps_only_the_watches_that_a_node_confirms() {
    let service = TestService::with_stale_mode(1, StaleMode::AskANode, |_| {});
    service.wait_until_ready();
    let (verifier, node) = (&service.verifier, &service.nodes[0]);
    let mut other = verifier.watch(&verifier.verify(&service.jwt(2)).unwrap());
    let active =
        json!({"session_id": session(1).to_string(), "user_id": "ada", "status": "active"});
    node.set_authenticate_response(200, &json!({"session": active}));
    node.close();
    service.step_until(|| other.has_ended()).unwrap();
    let mut confirmed = verifier.watch(&service.verify_async(&service.jwt(1)).unwrap());
    service.events_after_ms(2_000);
    assert_eq!(confirmed.has_ended(), None);
    let check = node.requests("/v1/sessions/authenticate").pop().unwrap();
    assert!(check.body.contains(r#""touch":false"#) && check.body.contains(&service.jwt(1)[..80]));
    node.set_authenticate_response(401, &json!({"code": "session_revoked"}));
    service.events_after_ms(300);
    assert!(confirmed.has_ended().is_some());
}

#[test]
fn only_validly_signed_jwts_are_checked_with_a_node() {
    let service = TestService::with_stale_mode(2, StaleMode::AskANode, |node| {
        node.set_health(MockHealth::Stale)
    });
    service.wait_for_event("keys", |event| {
        matches!(event, Fact::KeysFetched { .. }).then_some(())
    });
    let first = &service.nodes[0];
    let second = &service.nodes[1];
    let set_response = |status: u16, body: &serde_json::Value| {
        [first, second]
            .iter()
            .for_each(|node| node.set_authenticate_response(status, body))
    };
    let active_session = |byte: u8| json!({"session": {"session_id": session(byte).to_string(), "user_id": "ada", "status": "active"}, "session_jwt": "x"});
    let verify = |jwt: String| service.call_blocking(move |verifier| verifier.verify(&jwt));

    set_response(200, &active_session(1));
    assert_eq!(
        verify(service.jwt(1)).unwrap().claims().session_id,
        session(1)
    );
    assert!(
        matches!(verify(service.jwt(2)), Err(Refused::Stale { .. })),
        "the response is for a different session"
    );
    set_response(401, &json!({"code": "session_revoked"}));
    assert_eq!(verify(service.jwt(1)), Err(Refused::Revoked));
    set_response(401, &json!({"code": "session_expired"}));
    assert_eq!(
        verify(service.jwt(1)),
        Err(Refused::ByNode("session_expired".to_owned()))
    );
    set_response(401, &json!({"code": "api_key_invalid"}));
    assert!(matches!(verify(service.jwt(1)), Err(Refused::Stale { .. })));
    set_response(503, &json!({"code": "node_stale"}));
    second.set_authenticate_response(200, &active_session(1));
    assert!(verify(service.jwt(1)).is_ok(), "one healthy node is enough");
    let valid_jwt = service.jwt(1);
    let verdict = service.call_blocking(move |verifier| {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        runtime.unwrap().block_on(verifier.verify_async(&valid_jwt))
    });
    assert!(
        verdict.is_ok(),
        "the caller's runtime needs no timers or I/O"
    );

    let requests_before = request_count(&service.nodes, "/v1/sessions/authenticate");
    let forger = Signer::new("ES256", "k1");
    assert!(matches!(verify(jwt(&forger, 1)), Err(Refused::Invalid(_))));
    assert_eq!(
        request_count(&service.nodes, "/v1/sessions/authenticate"),
        requests_before,
        "a forged JWT must not reach a node"
    );
}
