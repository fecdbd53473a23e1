//! The HTTP requests that the benchmark sends to a node.

use super::{BenchError, parallel};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cluster_tests::clock::now_us;
use cluster_tests::conditions::wait_for;
use cluster_tests::load::raw_http::{RawConnection, RawResponse, encode_post};
use serde_json::{Value, json};
use std::net::SocketAddr;

pub(crate) const START: &str = "/v1/sessions";
pub(crate) const AUTHENTICATE: &str = "/v1/sessions/authenticate";
pub(crate) const REFRESH: &str = "/v1/sessions/refresh";
pub(crate) const REVOKE: &str = "/v1/sessions/revoke";

#[derive(Debug, Clone, Default)]
pub(crate) struct Credentials {
    pub(crate) session_id: String,
    pub(crate) token: String,
    pub(crate) jwt: String,
}

/// Missing fields default to empty strings.
pub(crate) fn parse_credentials(body: &str) -> Credentials {
    let body: Value = serde_json::from_str(body).unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    Credentials {
        session_id: text(&body["session"]["session_id"]),
        token: text(&body["session_token"]),
        jwt: text(&body["session_jwt"]),
    }
}

/// Zeroes a refresh token's timestamp, which is its last 8 bytes, so that it is old enough to rotate.
///
/// # Panics
/// If `token` is not a refresh token.
pub fn backdate_token(token: &str) -> String {
    let encoded = token.strip_prefix("cft_").expect("a token has a prefix");
    let mut bytes = URL_SAFE_NO_PAD
        .decode(encoded)
        .expect("a token is base64url");
    *bytes.last_chunk_mut().expect("a token has a timestamp") = [0_u8; 8];
    format!("cft_{}", URL_SAFE_NO_PAD.encode(bytes))
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeApi<'a> {
    pub(crate) address: SocketAddr,
    pub(crate) key: &'a str,
}

impl NodeApi<'_> {
    pub(crate) fn build_request(self, route: &str, body: &Value) -> Vec<u8> {
        encode_post(self.address, route, Some(self.key), &body.to_string())
    }

    pub(crate) fn build_idempotent_request(self, route: &str, body: &Value, key: &str) -> Vec<u8> {
        String::from_utf8_lossy(&self.build_request(route, body))
            .replacen("\r\n", &format!("\r\nIdempotency-Key: {key}\r\n"), 1)
            .into_bytes()
    }

    /// Logs each of `count` users in with an idempotency key, as the SDKs do, and returns an evenly spaced sample.
    pub(crate) fn start_sessions(
        self,
        user_prefix: &str,
        count: u64,
        sample_size: u64,
    ) -> Result<Vec<Credentials>, BenchError> {
        let start = |connection: &mut RawConnection, index: u64| {
            let user_id = format!("{user_prefix}-{index:09}");
            let idempotency_key = format!("{}-{user_id}", now_us());
            let request = self.build_idempotent_request(
                START,
                &json!({"user_id": user_id}),
                &idempotency_key,
            );
            let response = send_with_retry(connection, &request)?;
            let is_sampled = index.is_multiple_of(count.div_ceil(sample_size));
            Ok(is_sampled.then(|| parse_credentials(&response.body)))
        };
        parallel::send(count, || RawConnection::open(self.address), start)
    }

    /// Returns a JWT for each session, with more than half of its lifetime remaining.
    pub(crate) fn fetch_jwts(self, sessions: &[Credentials]) -> Result<Vec<String>, BenchError> {
        let authenticate = |connection: &mut RawConnection, index: u64| {
            let body = json!({"session_token": sessions[index as usize].token});
            let response = send_checked(connection, &self.build_request(AUTHENTICATE, &body))?;
            Ok(Some(parse_credentials(&response.body).jwt))
        };
        parallel::send(
            sessions.len() as u64,
            || RawConnection::open(self.address),
            authenticate,
        )
    }
}

/// Sends a request, and treats any unsuccessful response as an error.
pub(crate) fn send_checked(
    connection: &mut RawConnection,
    request: &[u8],
) -> Result<RawResponse, BenchError> {
    require_success(connection.request(request)?)
}

/// Retries while the node is overloaded. Don't use this for timed requests.
pub(crate) fn send_with_retry(
    connection: &mut RawConnection,
    request: &[u8],
) -> Result<RawResponse, BenchError> {
    let response = wait_for("a status other than 503", || {
        match connection.request(request) {
            Ok(response) if response.status == 503 => None,
            other => Some(other),
        }
    });
    require_success(response?)
}

fn require_success(response: RawResponse) -> Result<RawResponse, BenchError> {
    if (200..300).contains(&response.status) {
        return Ok(response);
    }
    Err(BenchError::failed(format!(
        "a response has the status {}: {}",
        response.status, response.body
    )))
}
