//! HTTP requests to nodes, examples and browsers, and their responses.

use serde_json::Value;
use std::time::Duration;
use ureq::http::Response;
use ureq::{Agent, Body, Error};

/// A response.
#[derive(Debug, Clone)]
pub struct HttpAnswer {
    /// The HTTP status.
    pub status: u16,
    /// The body as text.
    pub text: String,
    /// The body as JSON; null if it is not JSON.
    pub body: Value,
    /// The header `Curfew-Position`.
    pub position: Option<String>,
    /// All headers, with names in lower case.
    pub headers: Vec<(String, String)>,
}

impl HttpAnswer {
    /// The value of a header. The name must be in lower case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|it| it.0 == name)
            .map(|it| it.1.as_str())
    }

    /// The code of the problem document, or `status_<status>` without one.
    #[must_use]
    pub fn code(&self) -> String {
        self.body["code"]
            .as_str()
            .map_or_else(|| format!("status_{}", self.status), str::to_owned)
    }

    /// Status and code, for example `401 session_revoked`. Only the status if the body is not a
    /// problem document.
    #[must_use]
    pub fn verdict(&self) -> String {
        self.body["code"].as_str().map_or_else(
            || self.status.to_string(),
            |code| format!("{} {code}", self.status),
        )
    }

    /// The log index of the response's position, which is in the header `Curfew-Position` or in the
    /// body.
    #[must_use]
    pub fn index(&self) -> Option<u64> {
        self.position
            .as_deref()
            .or_else(|| self.body["position"].as_str())
            .and_then(crate::client::index_of)
    }
}

/// A client that returns every status as a response, and gives up after this time.
pub fn http_client(give_up: Duration) -> Agent {
    // Use a new connection for each request. On a kept connection to a killed node, a certain
    // refusal would look like an unknown outcome.
    Agent::config_builder()
        .timeout_global(Some(give_up))
        .http_status_as_error(false)
        .max_idle_connections(0)
        .max_redirects(0)
        .proxy(None)
        .allow_non_standard_methods(true)
        .build()
        .new_agent()
}

/// Reads a whole response.
pub fn answer_of(sent: Result<Response<Body>, Error>) -> Result<HttpAnswer, Error> {
    let mut response = sent?;
    let text = response.body_mut().read_to_string()?;
    let headers = response.headers().iter().map(|(name, value)| {
        let value = String::from_utf8_lossy(value.as_bytes());
        (name.to_string(), value.into_owned())
    });
    let headers: Vec<_> = headers.collect();
    Ok(HttpAnswer {
        status: response.status().as_u16(),
        body: serde_json::from_str(&text).unwrap_or(Value::Null),
        text,
        position: headers
            .iter()
            .find(|it| it.0 == "curfew-position")
            .map(|it| it.1.clone()),
        headers,
    })
}
