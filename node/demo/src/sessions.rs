//! The HTTP client that the shop uses to create, renew, and revoke sessions.

use bytes::Bytes;
use curfew_platform::random;
use reqwest::Client;
use reqwest::header::CONTENT_TYPE;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// The timeout for each node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct DemoClient {
    client: Client,
    nodes: Vec<String>,
    api_key: String,
}

pub(super) struct DemoResponse {
    pub(super) status: u16,
    body: Bytes,
}

impl DemoResponse {
    pub(super) fn parse<T: DeserializeOwned>(&self) -> Option<T> {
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
    pub(super) async fn post(
        &self,
        preferred: Option<&str>,
        path: &'static str,
        body: &impl Serialize,
    ) -> Option<DemoResponse> {
        let key = random::nonce();
        let body = serde_json::to_string(body).ok()?;
        let start = self
            .nodes
            .iter()
            .position(|node| Some(node.as_str()) == preferred);
        let (before, after) = self.nodes.split_at(start.unwrap_or_default());
        for node in after.iter().chain(before) {
            let request = self
                .client
                .post(format!("{node}{path}"))
                .bearer_auth(&self.api_key)
                .header("Idempotency-Key", &key)
                .header(CONTENT_TYPE, "application/json")
                .timeout(REQUEST_TIMEOUT);
            let Ok(response) = request.body(body.clone()).send().await else {
                continue;
            };
            let status = response.status().as_u16();
            if status < 500 {
                let body = response.bytes().await.unwrap_or_default();
                return Some(DemoResponse { status, body });
            }
        }
        None
    }
}
