//! A feed subscriber that sends acknowledgments, so confirmed revocations wait for it.

use crate::cluster::TestCluster;
use crate::feed::FeedSubscriber;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// A subscriber that acknowledges every revocation immediately.
pub struct AckingSubscriber(pub Arc<FeedSubscriber>);

impl AckingSubscriber {
    pub fn subscribe(cluster: &TestCluster, node: u64) -> Self {
        let feed = Arc::new(cluster.subscribe(node, None, "ack=1&stale=fail_closed"));
        let weak_feed = Arc::downgrade(&feed);
        let client = cluster.client("verifier").without_retries();
        std::thread::spawn(move || {
            let mut processed = 0;
            while let Some(feed) = weak_feed.upgrade() {
                let received = feed.received();
                let mut subscriber = Value::Null;
                for (index, event) in received.iter().enumerate() {
                    match event.event.as_str() {
                        "hello" => subscriber = event.json()["subscriber"].clone(),
                        "revocation" | "confirm" if index >= processed => {
                            let body =
                                json!({"subscriber": subscriber, "index": event.json()["index"]});
                            // The stream may have ended already.
                            let _ = client.request(
                                event.node,
                                "POST",
                                "/v1/revocations/ack",
                                Some(&body),
                            );
                        }
                        _ => {}
                    }
                }
                processed = received.len();
                drop(feed);
                crate::clock::sleep(Duration::from_millis(2));
            }
        });
        Self(feed)
    }

    /// Waits until the node has renewed its lease since the stream opened, which implies that the
    /// leader knows about this subscriber.
    pub fn wait_registered(&self) {
        self.0.wait("a renewed lease", |received| {
            let mut heartbeats = received
                .iter()
                .filter(|event| event.event == "heartbeat")
                .map(|event| event.json());
            let timestamp = |heartbeat: &Value| heartbeat["t_ms"].as_u64();
            let started_ms = timestamp(&heartbeats.next()?)?;
            heartbeats
                .find(|heartbeat| {
                    heartbeat["fresh"] == true
                        && timestamp(heartbeat)
                            > heartbeat["staleness_ms"]
                                .as_u64()
                                .map(|staleness_ms| started_ms + staleness_ms)
                })
                .map(|_| ())
        });
    }

    /// Waits for a `hello` event on the given connection or a later one.
    pub fn wait_hello(&self, connection: u64) {
        self.0.wait("a hello", |received| {
            received
                .iter()
                .any(|event| event.event == "hello" && event.connection >= connection)
                .then_some(())
        });
    }
}
