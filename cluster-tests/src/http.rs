//! HTTP helpers built on `ureq`, which can time out a request to a paused node and reports whether
//! a failed request was sent.

use std::time::Duration;
use ureq::http::Response;
use ureq::{Agent, Body, Error};

pub use test_support::http::HttpResponse;

/// Builds a client that does not treat 4xx and 5xx responses as errors.
pub fn http_client(timeout: Duration) -> Agent {
    // Disable connection reuse. A request to a killed node then fails with "connection refused"
    // instead of having an unknown outcome.
    Agent::config_builder()
        .timeout_global(Some(timeout))
        .http_status_as_error(false)
        .max_idle_connections(0)
        .max_redirects(0)
        .proxy(None)
        .allow_non_standard_methods(true)
        .build()
        .new_agent()
}

pub fn read_response(result: Result<Response<Body>, Error>) -> Result<HttpResponse, Error> {
    let mut response = result?;
    let body = response.body_mut().read_to_vec()?;
    let headers = response.headers().iter().map(|(name, value)| {
        let value = String::from_utf8_lossy(value.as_bytes());
        (name.to_string(), value.into_owned())
    });
    let status = response.status().as_u16();
    Ok(HttpResponse::new(status, headers.collect(), &body))
}
