//! A feed subscriber that sends acknowledgments, so confirmed revocations wait for it.

use crate::cluster::TestCluster;
use crate::feed::FeedSubscriber;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// A subscriber that acknowledges every revocation immediately.
pub struct AckingSubscriber(pub Arc<FeedSubscriber>);

impl AckingSubscriber {
    pub fn on(cluster: &TestCluster, node: u64) -> Self {
        let follower = Arc::new(cluster.follow(node, None, "ack=1&stale=fail_closed"));
        let (theirs, client) = (
            Arc::downgrade(&follower),
            cluster.client("verifier").without_retries(),
        );
        std::thread::spawn(move || {
            let mut done = 0;
            while let Some(follower) = theirs.upgrade() {
                let received = follower.received();
                let mut subscriber = Value::Null;
                for (at, one) in received.iter().enumerate() {
                    match one.event.as_str() {
                        "hello" => subscriber = one.json()["subscriber"].clone(),
                        "revocation" | "confirm" if at >= done => {
                            let body =
                                json!({"subscriber": subscriber, "index": one.json()["index"]});
                            // The stream may have ended already.
                            let _ =
                                client.ask(one.node, "POST", "/v1/revocations/ack", Some(&body));
                        }
                        _ => {}
                    }
                }
                done = received.len();
                drop(follower);
                crate::clock::park(Duration::from_millis(2));
            }
        });
        Self(follower)
    }

    /// Waits until the node has renewed its lease since the stream opened, which implies that the
    /// leader knows about this subscriber.
    pub fn wait_counted(&self) {
        self.0.wait("a lease of after it began", |received| {
            let mut beats = received
                .iter()
                .filter(|it| it.event == "heartbeat")
                .map(|it| it.json());
            let at = |beat: &Value| beat["t_ms"].as_u64();
            let began = at(&beats.next()?)?;
            beats
                .find(|beat| {
                    beat["fresh"] == true
                        && at(beat) > beat["staleness_ms"].as_u64().map(|stale| began + stale)
                })
                .map(|_| ())
        });
    }

    /// Waits for a `hello` event on the given connection or a later one.
    pub fn wait_hello(&self, connection: u64) {
        self.0.wait("a hello", |received| {
            received
                .iter()
                .any(|it| it.event == "hello" && it.connection >= connection)
                .then_some(())
        });
    }
}
