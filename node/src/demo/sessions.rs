//! The HTTP client that the shop uses to create, renew, and revoke sessions.

use bytes::Bytes;
use curfew_platform::random;
use reqwest::Client;
use reqwest::header::CONTENT_TYPE;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// The timeout for each node.
const ANSWER_MAX: Duration = Duration::from_secs(5);

pub(super) struct DemoClient {
    client: Client,
    nodes: Vec<String>,
    api_key: String,
}

pub(super) struct DemoAnswer {
    pub(super) status: u16,
    body: Bytes,
}

impl DemoAnswer {
    pub(super) fn read<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_slice(&self.body).ok()
    }
}

impl DemoClient {
    pub(super) fn new(client: Client, nodes: Vec<String>, api_key: String) -> Self {
        Self {
            client,
            nodes,
            api_key,
        }
    }

    /// Tries each node in turn, starting with `preferred`, and returns `None` if all fail. Every
    /// attempt uses the same `Idempotency-Key`, so the request is applied at most once.
    pub(super) async fn ask(
        &self,
        first: Option<&str>,
        path: &'static str,
        body: &impl Serialize,
    ) -> Option<DemoAnswer> {
        let (key, body) = (random::nonce(), serde_json::to_string(body).ok()?);
        let first = self
            .nodes
            .iter()
            .position(|node| Some(node.as_str()) == first);
        let (before, after) = self.nodes.split_at(first.unwrap_or_default());
        for node in after.iter().chain(before) {
            let request = self
                .client
                .post(format!("{node}{path}"))
                .bearer_auth(&self.api_key)
                .header("Idempotency-Key", &key)
                .header(CONTENT_TYPE, "application/json")
                .timeout(ANSWER_MAX);
            let Ok(answer) = request.body(body.clone()).send().await else {
                continue;
            };
            let status = answer.status().as_u16();
            if status < 500 {
                let body = answer.bytes().await.unwrap_or_default();
                return Some(DemoAnswer { status, body });
            }
        }
        None
    }
}
