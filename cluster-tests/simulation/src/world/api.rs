//! A minimal replacement for the HTTP API that verifiers use. Each connection carries one request,
//! and response bodies match the real routes.

use bytes::Bytes;
use curfew_consensus::feed::{Hub, StaleMode, Subscription};
use curfew_consensus::raft::Cluster;
use curfew_crypto::tokens::{SigningKeys, hash_api_key};
use curfew_model::domain::ROOT_KEY_NAME;
use futures::{SinkExt as _, StreamExt as _};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use simulated_machine::network::{self, Host};
use simulated_machine::process::{TcpListener, TcpStream, page_size};
use std::sync::Arc;
use std::task::Poll;
use tokio_util::codec::{Framed, LengthDelimitedCodec};

pub(super) const PORT: u16 = 7400;
pub(super) const ROOT_KEY: &str = "the-root-key-of-all-simulations";
/// Maximum number of revocations per page.
const PAGE_LIMIT: usize = 200;

pub(super) type Connection = Framed<TcpStream, LengthDelimitedCodec>;
/// A node's decrypted signing keys, or `None` until they are loaded.
pub(super) type SharedSigningKeys = Arc<Mutex<Option<Arc<SigningKeys>>>>;

#[derive(Serialize, Deserialize)]
pub(super) enum ApiRequest {
    Keys,
    List {
        nonce: String,
        after: Option<u64>,
    },
    Stream {
        nonce: String,
        after: Option<String>,
    },
    Ack {
        nonce: String,
        subscriber: String,
        index: u64,
    },
}

/// Sends a request. The node signals a rejection by closing the connection.
pub(super) async fn send(node: Host, request: &ApiRequest) -> Option<Connection> {
    let stream = TcpStream::connect(network::address(node, PORT)).await;
    let mut connection = Framed::new(stream.ok()?, LengthDelimitedCodec::new());
    let request = serde_json::to_vec(request).expect("the request is serializable");
    connection.send(Bytes::from(request)).await.ok()?;
    Some(connection)
}

pub(super) async fn serve(cluster: Cluster, hub: Hub, keys: SharedSigningKeys) {
    let listener = TcpListener::bind(PORT);
    while let Ok((stream, _)) = listener.accept().await {
        let connection = Framed::new(stream, LengthDelimitedCodec::new());
        tokio::spawn(respond(
            cluster.clone(),
            hub.clone(),
            keys.clone(),
            connection,
        ));
    }
}

async fn respond(
    cluster: Cluster,
    hub: Hub,
    keys: SharedSigningKeys,
    mut connection: Connection,
) -> Option<()> {
    let request = serde_json::from_slice(&connection.next().await?.ok()?);
    let body = match request.expect("a well-formed request") {
        ApiRequest::Keys if !cluster.freshness().fresh => return None,
        ApiRequest::Keys => keys.lock().as_ref()?.combined_jwks().to_owned(),
        ApiRequest::List { nonce, after } => {
            let page = hub.list(after, page_size(PAGE_LIMIT), None)?;
            let count_after =
                |after| Some(hub.list(after, usize::MAX, None)?.revocations().count());
            if page.next_cursor.is_some() {
                assert_eq!(
                    page.revocations().count() + count_after(page.next_cursor)?,
                    count_after(after)?,
                    "the list skips or repeats revocations between two pages (G3)"
                );
            }
            let fields = json!({
                "nonce": nonce,
                "revocations": Vec::from_iter(page.revocations()),
                "position": page.position.to_string(),
                "next_cursor": page.next_cursor.map(|cursor| cursor.to_string()),
            });
            merge_json(fields, json!(page.freshness_fields))
        }
        ApiRequest::Ack {
            nonce,
            subscriber,
            index,
        } => {
            let freshness_fields = cluster.ack(subscriber, ROOT_KEY_NAME.to_owned(), index, 0);
            merge_json(json!({"nonce": nonce}), json!(freshness_fields.await.ok()?))
        }
        ApiRequest::Stream { nonce, after } => {
            return stream_feed(&hub, nonce, after, connection).await;
        }
    };
    connection.send(Bytes::from(body)).await.ok()
}

async fn stream_feed(
    hub: &Hub,
    nonce: String,
    after: Option<String>,
    mut connection: Connection,
) -> Option<()> {
    let mut signals = hub.signals();
    let subscription = Subscription {
        after: after.map(|after| after.parse().expect("a valid position")),
        key_name: ROOT_KEY_NAME.to_owned(),
        key: hash_api_key(ROOT_KEY),
        verifier: Some(StaleMode::FailClosed),
        users: None,
        nonce: Some(nonce),
    };
    let mut events = hub.subscribe(subscription).ok()?;
    loop {
        match events.try_next() {
            Poll::Ready(event) => connection.send(event?).await.ok()?,
            Poll::Pending => tokio::select! {
                signal = signals.next() => drop(signal?),
                _ = connection.next() => return None,
            },
        }
    }
}

fn merge_json(mut fields: Value, freshness_fields: Value) -> String {
    for (name, value) in freshness_fields.as_object().into_iter().flatten() {
        fields[name] = value.clone();
    }
    fields.to_string()
}
