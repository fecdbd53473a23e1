//! Tests of the client against fake nodes, over real sockets but in virtual time.
//!
//! The follower runs on the test's thread, and only while the test waits for something. Time stands
//! still while a request is in flight, so the speed of the machine does not affect the results.

mod node;
pub(super) mod virtual_time;

use crate::clock::Clock;
use crate::fixtures::{ISSUER, SetClock, Signer, claims, session};
use crate::{Builder, Fact, Loss, Refused, StaleMode, Verified, Verifier};
use node::{MockHealth, MockNode};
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
struct Service {
    verifier: Verifier,
    facts: Receiver<Fact>,
    nodes: Vec<MockNode>,
    signer: Arc<Signer>,
    clock: Arc<SetClock>,
    runtime: Runtime,
    loopback: Loopback,
}

impl Service {
    fn with_nodes(count: usize, prepare: impl Fn(&MockNode)) -> Self {
        Self::with(count, StaleMode::FailClosed, prepare)
    }

    fn with(count: usize, stale: StaleMode, prepare: impl Fn(&MockNode)) -> Self {
        let (signer, clock) = (Arc::new(Signer::new("ES256", "k1")), SetClock::new());
        let nodes: Vec<MockNode> = (0..count)
            .map(|_| MockNode::new(&signer, clock.clone()))
            .collect();
        nodes.iter().for_each(prepare);
        let (builder, facts) = observed_builder(&nodes, clock.clone());
        let (verifier, follower) = builder.stale(stale).build().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.spawn(follower.run());
        Self {
            verifier,
            facts,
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
        let bounded = async { tokio::time::timeout(HANG_TIMEOUT, work).await };
        self.runtime.block_on(bounded).expect("the follower hangs")
    }

    /// Advances virtual time by one step and runs the follower.
    fn step(&self) {
        self.clock.pass_ms(STEP_MS);
        virtual_time::advance(Duration::from_millis(STEP_MS));
        self.nodes.iter().for_each(MockNode::send_due_heartbeat);
        self.loopback.wait_for_delivery();
        self.run(virtual_time::settle());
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
    fn facts_after_ms(&self, ms: u64) -> Vec<Fact> {
        (0..ms / STEP_MS).for_each(|_| self.step());
        self.facts.try_iter().collect()
    }

    /// Waits for an event for which `matcher` returns a value.
    #[track_caller]
    fn wait<T>(&self, what: &str, wanted: impl Fn(&Fact) -> Option<T>) -> T {
        let mut seen = Vec::new();
        let found = self.step_until(|| {
            self.facts.try_iter().find_map(|fact| {
                seen.push(fact.clone());
                wanted(&fact)
            })
        });
        found.unwrap_or_else(|| panic!("no {what} in {seen:?}; {:?}", self.verifier.status()))
    }

    /// Waits for the next connection and returns the node's index.
    #[track_caller]
    fn connected(&self) -> usize {
        let address = self.wait("connection", |fact| {
            if let Fact::Connected { node } = fact {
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
    fn fresh(&self) {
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

    fn verdict(&self, jwt: &str) -> Result<Verified, Refused> {
        self.run(self.verifier.verify_async(jwt))
    }

    /// Makes a blocking call on another thread, and runs the follower meanwhile.
    fn call_blocking<T: Send + 'static>(
        &self,
        call: impl FnOnce(Verifier) -> T + Send + 'static,
    ) -> T {
        let (verifier, (sender, result)) = (self.verifier.clone(), tokio::sync::oneshot::channel());
        std::thread::spawn(move || sender.send(call(verifier)));
        self.run(result).expect("the call does not panic")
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
fn observed_builder(nodes: &[MockNode], clock: Arc<dyn Clock>) -> (Builder, Receiver<Fact>) {
    let (sender, facts) = channel();
    let builder = Verifier::builder()
        .nodes(nodes.iter().map(MockNode::url))
        .api_key("cfk_test")
        .issuer(ISSUER)
        .clock(clock)
        .observer(move |fact| drop(sender.send(fact.clone())));
    (builder, facts)
}

fn jwt(signer: &Signer, byte: u8) -> String {
    signer.jwt(&claims(session(byte), "ada", 5))
}

/// Counts the requests for `path` across all nodes.
fn asked(nodes: &[MockNode], path: &str) -> usize {
    nodes.iter().map(|node| node.asked(path).len()).sum()
}

#[test]
fn verifier_starts_and_stays_with_one_node() {
    let service = Service::with_nodes(3, |_| {});
    let node = service.connected();
    service.fresh();
    assert!(service.verifier.verify(&service.jwt(1)).is_ok());
    service.nodes[node].revoke(11, &[1]);
    service.wait("revocation", |fact| {
        matches!(
            fact,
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
    service.wait("acknowledgement", |fact| {
        matches!(fact, Fact::Acknowledged { index: 11 }).then_some(())
    });
    let stream = service.nodes[node]
        .asked("/v1/revocations/stream")
        .remove(0);
    for part in ["ack=1", "stale=fail_closed", "after=7f3ac210.10", "nonce="] {
        assert!(stream.line.contains(part), "{}", stream.line);
    }
    assert!(stream.head.contains("authorization: Bearer cfk_test"));
    assert!(
        asked(&service.nodes, "/.well-known/jwks.json") > 0
            && service.nodes.iter().all(|node| !node.leaks_key())
    );
    assert_eq!(
        asked(&service.nodes, "/v1/revocations/stream"),
        1,
        "one node, one stream"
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
    let service = Service::with_nodes(1, |_| {});
    service.fresh();
    let (stranger, next) = (Signer::new("ES256", "k9"), Signer::new("ES256", "k2"));
    assert_eq!(
        service.verdict(&jwt(&stranger, 1)),
        Err(Refused::UnknownKey)
    );
    service.nodes[0].publishes(&[&service.signer, &next]);
    service.nodes[0].write("event: keys\ndata: {}\n\n");
    service.wait("keys", |fact| {
        matches!(fact, Fact::KeysFetched { keys: 2 }).then_some(())
    });
    assert!(service.verdict(&jwt(&next, 1)).is_ok());
}

#[test]
fn next_node_resumes_from_the_old_position() {
    let service = Service::with_nodes(3, |_| {});
    let node = service.connected();
    service.fresh();
    service.nodes[node].revoke(11, &[1]);
    service.wait("revocation", |fact| {
        matches!(fact, Fact::Revoked { .. }).then_some(())
    });
    service.nodes[node].close();
    service.wait("loss", |fact| {
        matches!(
            fact,
            Fact::Lost {
                why: Loss::Ended,
                ..
            }
        )
        .then_some(())
    });
    let next = service.connected();
    assert_ne!(next, node);
    assert!(
        service.nodes[next].asked("/v1/revocations/stream")[0]
            .line
            .contains("after=7f3ac210.11")
    );
    assert_eq!(
        asked(&service.nodes, "/v1/revocations?"),
        1,
        "the list is told once"
    );
    assert!(service.verifier.status().fresh, "all the while");
}

#[test]
fn silent_stream_is_given_up() {
    let service = Service::with_nodes(2, |_| {});
    let node = service.connected();
    service.nodes[node].is(MockHealth::Silent);
    service.wait("silence", |fact| {
        matches!(
            fact,
            Fact::Lost {
                why: Loss::Silent,
                ..
            }
        )
        .then_some(())
    });
    assert_eq!(service.connected(), 1 - node);
}

#[test]
fn stream_is_kept_while_no_node_is_better() {
    for health in [MockHealth::Silent, MockHealth::Stale] {
        let service = Service::with_nodes(2, |_| {});
        let node = service.connected();
        service.fresh();
        let comes_to = |wanted: Fact| {
            service.wait("change of freshness", |fact| {
                assert!(!matches!(fact, Fact::Lost { .. }), "{fact:?}");
                (*fact == wanted).then_some(())
            });
        };
        service.nodes.iter().for_each(|node| node.is(health));
        comes_to(Fact::Stale);
        service.nodes[node].is(MockHealth::Well);
        comes_to(Fact::Fresh);
        assert_eq!(asked(&service.nodes, "/v1/revocations/stream"), 1);
    }
}

#[test]
fn silent_stream_is_left_for_the_fresh_node() {
    let service = Service::with_nodes(4, |_| {});
    let fresh = (service.connected() + 1) % 4;
    for node in (0..4).filter(|node| *node != fresh) {
        service.nodes[node].is(MockHealth::Silent);
    }
    assert_eq!(service.connected(), fresh);
    assert_eq!(asked(&service.nodes, "/v1/revocations/stream"), 2);
}

#[test]
fn broken_connection_to_the_only_node_is_replaced() {
    let service = Service::with_nodes(1, |_| {});
    service.connected();
    service.nodes[0].is(MockHealth::SilentStreams);
    service.connected();
}

/// An unnecessary failover would make confirmed revocations wait for the verifier's lease to
/// expire.
#[test]
fn node_with_rare_heartbeats_is_kept() {
    let service = Service::with_nodes(2, |node| node.beats_every(Duration::from_millis(1_200)));
    service.fresh();
    let received = service.facts_after_ms(5_000);
    assert!(
        !received
            .iter()
            .any(|fact| matches!(fact, Fact::Lost { .. } | Fact::Stale)),
        "{received:?}"
    );
    assert!(service.verifier.status().fresh);
}

#[test]
fn stale_node_is_left_for_another() {
    let service = Service::with_nodes(2, |_| {});
    let node = service.connected();
    service.fresh();
    service.nodes[node].is(MockHealth::Stale);
    service.wait("loss", |fact| {
        matches!(
            fact,
            Fact::Lost {
                why: Loss::NotFresh,
                ..
            }
        )
        .then_some(())
    });
    assert_eq!(service.connected(), 1 - node);
    assert!(service.verifier.status().fresh, "in time");
}

#[test]
fn isolated_node_is_left_before_freshness_ends() {
    let service = Service::with_nodes(2, |_| {});
    let node = service.connected();
    service.fresh();
    service.nodes[node].is(MockHealth::CutOff);
    let in_time = service.wait("loss", |fact| match fact {
        Fact::Lost {
            why: Loss::NotFresh,
            ..
        } => Some(true),
        Fact::Stale => Some(false),
        _ => None,
    });
    assert!(in_time && service.connected() == 1 - node);
}

#[test]
fn malformed_node_is_left_for_another() {
    let service = Service::with_nodes(2, |_| {});
    let node = service.connected();
    service.nodes[node].write(
        "event: revocation\ndata: {\"index\":12,\"revocations\":[{\"scope\":\"planet\"}]}\n\n",
    );
    let why = service.wait("loss", |fact| {
        if let Fact::Lost { why, .. } = fact {
            Some(why.clone())
        } else {
            None
        }
    });
    assert!(matches!(why, Loss::Malformed(_)), "{why:?}");
    assert_eq!(service.connected(), 1 - node);
}

#[test]
fn refused_api_key_is_reported_and_retried_slowly() {
    let service = Service::with_nodes(2, |node| node.is(MockHealth::Status(401)));
    for _ in 0..2 {
        service.wait("refusal", |fact| {
            matches!(fact, Fact::KeyRefused { status: 401, .. }).then_some(())
        });
    }
    let again = service.facts_after_ms(4_000);
    assert!(
        !again
            .into_iter()
            .any(|fact| matches!(fact, Fact::KeyRefused { .. }))
    );
    assert!(matches!(
        service.verifier.verify(&service.jwt(1)),
        Err(Refused::Stale { .. })
    ));
}

#[test]
fn first_node_that_recovers_is_followed() {
    let service = Service::with_nodes(2, |node| node.is(MockHealth::Status(503)));
    for _ in 0..5 {
        service.wait("loss", |fact| {
            matches!(
                fact,
                Fact::Lost {
                    why: Loss::Status(503),
                    ..
                }
            )
            .then_some(())
        });
    }
    service.nodes[1].is(MockHealth::Well);
    assert_eq!(service.connected(), 1);
    service.fresh();
}

#[test]
fn many_unknown_keys_cause_one_fetch() {
    let service = Service::with_nodes(1, |_| {});
    service.fresh();
    let node = &service.nodes[0];
    let next = Signer::new("ES256", "k2");
    node.publishes(&[&service.signer, &next]);
    node.write("event: keys\ndata: {}\n\n");
    service.wait("keys", |fact| {
        matches!(fact, Fact::KeysFetched { keys: 2 }).then_some(())
    });
    assert!(service.verifier.verify(&jwt(&next, 1)).is_ok());

    let before = asked(&service.nodes, "/.well-known/jwks.json");
    let unknown = Signer::new("ES256", "k3");
    let verdicts: Vec<_> = (0..50)
        .map(|byte| service.verifier.verify(&jwt(&unknown, byte)))
        .collect();
    assert!(
        matches!(verdicts[0], Err(Refused::Stale { .. })),
        "they may come"
    );
    // The keys may have arrived before the last JWT is verified.
    assert!(
        verdicts
            .iter()
            .all(|verdict| matches!(verdict, Err(Refused::Stale { .. } | Refused::UnknownKey))),
        "{verdicts:?}"
    );
    service.wait("keys", |fact| {
        matches!(fact, Fact::KeysFetched { keys: 2 }).then_some(())
    });
    (0..50).for_each(|byte| {
        assert_eq!(
            service.verifier.verify(&jwt(&unknown, byte)),
            Err(Refused::UnknownKey)
        )
    });
    service.nodes[0].revoke(12, &[9]);
    service.wait("revocation", |fact| {
        matches!(fact, Fact::Revoked { .. }).then_some(())
    });
    assert_eq!(asked(&service.nodes, "/.well-known/jwks.json"), before + 1);
}

#[test]
fn acknowledgements_are_combined_unless_urgent() {
    let service = Service::with_nodes(1, |_| {});
    service.fresh();
    service.wait("acknowledgement", |fact| {
        matches!(fact, Fact::Acknowledged { index: 10 }).then_some(())
    });
    let node = &service.nodes[0];
    let many: String = (11..=60)
        .map(|index| node.revocation(index, &[1]))
        .collect();
    node.write(&many);
    service.wait("acknowledgement", |fact| {
        matches!(fact, Fact::Acknowledged { index: 60 }).then_some(())
    });
    let acks = node.asked("/v1/revocations/ack").len();
    assert!(acks <= 1 + 3, "{acks} acknowledgements of 50 revocations");
    node.write("event: confirm\ndata: {\"index\":61}\n\n");
    service.wait("acknowledgement", |fact| {
        matches!(fact, Fact::Acknowledged { index: 61 }).then_some(())
    });
    let last = node.asked("/v1/revocations/ack").pop().unwrap();
    let body: serde_json::Value = serde_json::from_str(&last.body).unwrap();
    assert_eq!(
        (&body["subscriber"], &body["index"]),
        (&json!("1-abc"), &json!(61))
    );
    assert!(body["held_ms"].is_u64() && body["nonce"].as_str().unwrap().len() == 22);
}

#[test]
fn refused_acknowledgement_does_not_drop_the_node() {
    let service = Service::with_nodes(1, |node| node.acks_with(404));
    service.fresh();
    service.nodes[0].revoke(11, &[1]);
    service.wait("revocation", |fact| {
        matches!(fact, Fact::Revoked { .. }).then_some(())
    });
    let lost = service.facts_after_ms(3_000);
    assert!(
        !lost
            .into_iter()
            .any(|fact| matches!(fact, Fact::Lost { .. }))
    );
    assert!(service.verifier.status().fresh);
}

#[test]
fn gap_is_filled_while_the_stream_continues() {
    let service = Service::with_nodes(1, |_| {});
    service.fresh();
    let node = &service.nodes[0];
    node.lists(20, &[1]);
    node.write("event: resync\ndata: {\"position\":\"7f3ac210.20\"}\n\n");
    service.wait("resync", |fact| (*fact == Fact::Resync).then_some(()));
    service.wait("list", |fact| {
        matches!(fact, Fact::Listed { count: 1 }).then_some(())
    });
    assert_eq!(
        service.verifier.verify(&service.jwt(1)),
        Err(Refused::Revoked)
    );
    assert_eq!(asked(&service.nodes, "/v1/revocations/stream"), 1);
    assert_eq!(service.verifier.status().resyncs_total, 1);
}

#[test]
fn dropping_the_last_clone_stops_the_follower() {
    // This follower runs on its own thread, where no virtual time passes.
    let (signer, clock) = (Signer::new("ES256", "k1"), SetClock::new());
    let nodes = [MockNode::new(&signer, clock.clone())];
    let (builder, facts) = observed_builder(&nodes, clock);
    let verifier = builder.start().unwrap();
    let next_fact = || super::wait::receive(&facts, HANG_TIMEOUT);
    while !matches!(next_fact().expect("it connects"), Fact::Connected { .. }) {}
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    assert!(runtime.unwrap().block_on(verifier.ready()));
    let clone = verifier.clone();
    let mut watch = clone.watch(&clone.verify(&jwt(&signer, 1)).unwrap());
    drop(verifier);
    assert!(clone.status().fresh);
    drop(clone);
    while next_fact().expect("it stops") != Fact::Stopped {}
    assert!(
        next_fact().is_none(),
        "the observer is dropped with the thread"
    );
    assert_eq!(
        watch.has_ended().map(|ended| ended.reason),
        Some(crate::Reason::Stopped)
    );
    nodes[0].wait_left();
}

#[test]
fn node_is_asked_only_about_genuine_jwts() {
    let service = Service::with(2, StaleMode::AskANode, |node| node.is(MockHealth::Stale));
    service.wait("keys", |fact| {
        matches!(fact, Fact::KeysFetched { .. }).then_some(())
    });
    let (one, other) = (&service.nodes[0], &service.nodes[1]);
    let says = |status: u16, body: &serde_json::Value| {
        [one, other]
            .iter()
            .for_each(|node| node.authenticates(status, body))
    };
    let active = |byte: u8| json!({"session": {"session_id": session(byte).to_string(), "user_id": "ada", "status": "active"}, "session_jwt": "x"});
    let verify = |jwt: String| service.call_blocking(move |verifier| verifier.verify(&jwt));

    says(200, &active(1));
    assert_eq!(
        verify(service.jwt(1)).unwrap().claims().session_id,
        session(1)
    );
    assert!(
        matches!(verify(service.jwt(2)), Err(Refused::Stale { .. })),
        "it speaks of another session"
    );
    says(401, &json!({"code": "session_revoked"}));
    assert_eq!(verify(service.jwt(1)), Err(Refused::Revoked));
    says(401, &json!({"code": "session_expired"}));
    assert_eq!(
        verify(service.jwt(1)),
        Err(Refused::ByNode("session_expired".to_owned()))
    );
    says(401, &json!({"code": "api_key_invalid"}));
    assert!(matches!(verify(service.jwt(1)), Err(Refused::Stale { .. })));
    says(503, &json!({"code": "node_stale"}));
    other.authenticates(200, &active(1));
    assert!(verify(service.jwt(1)).is_ok(), "one of them knows");
    let genuine = service.jwt(1);
    let verdict = service.call_blocking(move |verifier| {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        runtime.unwrap().block_on(verifier.verify_async(&genuine))
    });
    assert!(verdict.is_ok(), "whatever the runtime of the caller has");

    let before = asked(&service.nodes, "/v1/sessions/authenticate");
    let forged = Signer::new("ES256", "k1");
    assert!(matches!(verify(jwt(&forged, 1)), Err(Refused::Invalid(_))));
    assert_eq!(
        asked(&service.nodes, "/v1/sessions/authenticate"),
        before,
        "nobody is asked about a forgery"
    );
}
