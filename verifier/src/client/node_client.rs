//! Single requests to a node's HTTP API. The caller implements failover and retries.

use super::http::{Connector, HttpClient, HttpResponse};
use super::url::build_url;
use crate::Loss;
use std::sync::Arc;
use std::time::Duration;

const RESPONSE_MAX_BYTES: usize = 64 * 1024 * 1024;

/// An HTTP client for a cluster's nodes.
pub struct NodeClient {
    pub(crate) http: HttpClient,
}

/// A request to the HTTP API.
#[derive(Default)]
pub struct NodeRequest<'a> {
    /// The HTTP method.
    pub method: &'a str,
    /// The path, which must begin with a slash.
    pub path: &'a str,
    /// The query parameters, not yet encoded.
    pub query: &'a [(&'a str, &'a str)],
    /// The credential to send instead of the API key.
    pub bearer: Option<&'a str>,
    /// An additional header.
    pub header: Option<(&'static str, String)>,
    /// The headers that identify the request on whose behalf this one is sent.
    pub trace_headers: &'a [(&'static str, String)],
    /// The version that the session must have, for a conditional write.
    pub if_match: Option<u64>,
    /// The JSON body, or `Null` for none.
    pub body: serde_json::Value,
}

impl NodeClient {
    /// Returns the addresses of the nodes. There is at least one.
    pub fn nodes(&self) -> &[Arc<str>] {
        &self.http.nodes
    }

    /// Sends a request, and returns the response regardless of its status.
    pub async fn send(
        &self,
        node: &str,
        request: &NodeRequest<'_>,
        timeout: Duration,
    ) -> Result<HttpResponse, Loss> {
        let url = build_url(node, request.path, request.query)?;
        let method: reqwest::Method = request.method.parse().map_err(|_| Loss::Unreachable)?;
        let build = |http: &Connector| {
            let builder = http.client.request(method.clone(), url.clone());
            let mut builder = match request.bearer {
                Some(token) => builder.bearer_auth(token),
                None => http.with_api_key(builder),
            };
            for (name, value) in request.header.iter().chain(request.trace_headers) {
                builder = builder.header(*name, value);
            }
            if let Some(version) = request.if_match {
                builder = builder.header("if-match", format!("\"{version}\""));
            }
            if !request.body.is_null() {
                builder = builder
                    .header("content-type", "application/json")
                    .body(request.body.to_string());
            }
            builder
        };
        self.http
            .fetch(build, RESPONSE_MAX_BYTES, timeout, timeout)
            .await
    }
}
