//! Tests of the client against simulated nodes.

mod node;

use crate::clock::{Clock, SystemClock};
use crate::fixtures::{ISSUER, Signer, claims, session};
use crate::{Fact, Loss, Refused, StaleMode, Verified, Verifier};
use node::{MockHealth, MockNode};
use serde_json::json;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

/// How long a test waits for what must happen.
const PATIENCE: Duration = Duration::from_secs(20);

/// A service with a verifier, and the nodes of its cluster.
struct Service {
    verifier: Verifier,
    facts: Receiver<Fact>,
    nodes: Vec<MockNode>,
    signer: Arc<Signer>,
}

impl Service {
    fn with_nodes(count: usize, prepare: impl Fn(&MockNode)) -> Self {
        Self::with(count, StaleMode::FailClosed, prepare)
    }

    fn with(count: usize, stale: StaleMode, prepare: impl Fn(&MockNode)) -> Self {
        let signer = Arc::new(Signer::new("ES256", "k1"));
        let nodes: Vec<MockNode> = (0..count).map(|_| MockNode::new(&signer)).collect();
        nodes.iter().for_each(prepare);
        let (tell, facts) = channel();
        let builder = Verifier::builder()
            .nodes(nodes.iter().map(MockNode::url))
            .api_key("cfk_test")
            .issuer(ISSUER)
            .stale(stale);
        let verifier = builder
            .observer(move |fact| drop(tell.send(fact.clone())))
            .start()
            .unwrap();
        Self {
            verifier,
            facts,
            nodes,
            signer,
        }
    }

    /// Waits for a fact that `wanted` takes.
    #[track_caller]
    fn wait<T>(&self, what: &str, wanted: impl Fn(&Fact) -> Option<T>) -> T {
        let mut told = Vec::new();
        loop {
            let fact = super::wait::receive(&self.facts, PATIENCE).unwrap_or_else(|| {
                panic!("no {what}; told was {told:?}; {:?}", self.verifier.status())
            });
            if let Some(found) = wanted(&fact) {
                return found;
            }
            told.push(fact);
        }
    }

    /// Waits for the next connection, and returns the number of its node.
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
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        assert!(runtime.block_on(self.verifier.ready()));
    }

    /// A JWT that was issued now.
    fn jwt(&self, byte: u8) -> String {
        jwt(&self.signer, byte)
    }

    /// The verdict of `verify_async`. On a busy machine a fetch of the keys can outlast the wait of
    /// that method. Then the answer is `Stale`, and this function asks again. A `Stale` that comes
    /// sooner is an error, unless the verifier may have become stale meanwhile.
    #[track_caller]
    fn verdict(&self, jwt: &str) -> Result<Verified, Refused> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let begun = SystemClock.boot_us();
        while SystemClock.boot_us() - begun < PATIENCE.as_micros() as u64 {
            let (asked, before) = (SystemClock.boot_us(), self.verifier.status());
            let verdict = runtime.block_on(self.verifier.verify_async(jwt));
            if !matches!(verdict, Err(Refused::Stale { .. })) {
                return verdict;
            }
            let took_ms = (SystemClock.boot_us() - asked).div_ceil(1000);
            let stays_fresh = before
                .staleness_ms
                .zip(before.max_staleness_ms)
                .is_some_and(|(age, bound)| age + took_ms < bound);
            assert!(
                took_ms >= 300 || !stays_fresh,
                "called stale after {took_ms} ms; before: {before:?}"
            );
        }
        panic!("stale for {PATIENCE:?}; {:?}", self.verifier.status());
    }
}

fn jwt(signer: &Signer, byte: u8) -> String {
    let now = SystemClock.wall_ms() / 1000;
    let mut claims = claims(session(byte), "ada", 5);
    (claims["iat"], claims["exp"], claims["auth_time"]) =
        (json!(now), json!(now + 300), json!(now));
    signer.jwt(&claims)
}

/// How many requests all nodes together got for a path.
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

/// If a verifier leaves a healthy node, each confirmed revocation must wait until the verifier's
/// lease has ended.
#[test]
fn node_with_rare_heartbeats_is_kept() {
    let service = Service::with_nodes(2, |node| node.beats_every(Duration::from_millis(1_200)));
    service.fresh();
    let told: Vec<Fact> =
        std::iter::from_fn(|| super::wait::receive(&service.facts, Duration::from_millis(1_800)))
            .collect();
    assert!(
        !told
            .iter()
            .any(|fact| matches!(fact, Fact::Lost { .. } | Fact::Stale)),
        "{told:?}"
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
    let again =
        std::iter::from_fn(|| super::wait::receive(&service.facts, Duration::from_millis(1_500)));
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
    let lost =
        std::iter::from_fn(|| super::wait::receive(&service.facts, Duration::from_millis(500)))
            .take(5);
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
    let service = Service::with_nodes(1, |_| {});
    service.fresh();
    let clone = service.verifier.clone();
    let mut watch = clone.watch(&clone.verify(&service.jwt(1)).unwrap());
    let Service {
        verifier,
        facts,
        nodes,
        ..
    } = service;
    drop(verifier);
    assert!(clone.status().fresh);
    drop(clone);
    while super::wait::receive(&facts, PATIENCE).expect("it stops") != Fact::Stopped {}
    assert!(
        super::wait::receive(&facts, PATIENCE).is_none(),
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

    says(200, &active(1));
    assert_eq!(
        service
            .verifier
            .verify(&service.jwt(1))
            .unwrap()
            .claims()
            .session_id,
        session(1)
    );
    assert!(
        matches!(
            service.verifier.verify(&service.jwt(2)),
            Err(Refused::Stale { .. })
        ),
        "it speaks of another session"
    );
    says(401, &json!({"code": "session_revoked"}));
    assert_eq!(
        service.verifier.verify(&service.jwt(1)),
        Err(Refused::Revoked)
    );
    says(401, &json!({"code": "session_expired"}));
    assert_eq!(
        service.verifier.verify(&service.jwt(1)),
        Err(Refused::ByNode("session_expired".to_owned()))
    );
    says(401, &json!({"code": "api_key_invalid"}));
    assert!(matches!(
        service.verifier.verify(&service.jwt(1)),
        Err(Refused::Stale { .. })
    ));
    says(503, &json!({"code": "node_stale"}));
    other.authenticates(200, &active(1));
    assert!(
        service.verifier.verify(&service.jwt(1)).is_ok(),
        "one of them knows"
    );
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    assert!(
        runtime
            .block_on(service.verifier.verify_async(&service.jwt(1)))
            .is_ok(),
        "whatever the runtime of the caller has"
    );

    let before = asked(&service.nodes, "/v1/sessions/authenticate");
    let forged = Signer::new("ES256", "k1");
    assert!(matches!(
        service.verifier.verify(&jwt(&forged, 1)),
        Err(Refused::Invalid(_))
    ));
    assert_eq!(
        asked(&service.nodes, "/v1/sessions/authenticate"),
        before,
        "nobody is asked about a forgery"
    );
}
