//! The HTTP requests that the benchmark sends to a node.

use super::{NoFigure, crowd};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cluster_tests::facts::wait_for;
use cluster_tests::load::wire::{Wire, WireReply, post};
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
pub(crate) fn credentials(body: &str) -> Credentials {
    let body: Value = serde_json::from_str(body).unwrap_or_default();
    let text = |it: &Value| it.as_str().unwrap_or_default().to_owned();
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
#[must_use]
pub fn backdated(token: &str) -> String {
    let encoded = token.strip_prefix("cft_").expect("a token has a prefix");
    let mut bytes = URL_SAFE_NO_PAD
        .decode(encoded)
        .expect("a token is base64url");
    *bytes.last_chunk_mut().expect("a token has a timestamp") = [0_u8; 8];
    format!("cft_{}", URL_SAFE_NO_PAD.encode(bytes))
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeApi<'a> {
    pub(crate) at: SocketAddr,
    pub(crate) key: &'a str,
}

impl NodeApi<'_> {
    pub(crate) fn request(self, route: &str, body: &Value) -> Vec<u8> {
        post(self.at, route, Some(self.key), &body.to_string())
    }

    /// Starts one session for each of `count` users, and returns an evenly spaced sample.
    pub(crate) fn start_sessions(
        self,
        users: &str,
        count: u64,
        keep: u64,
    ) -> Result<Vec<Credentials>, NoFigure> {
        let start = |wire: &mut Wire, nth: u64| {
            let request = self.request(START, &json!({"user_id": format!("{users}-{nth:09}")}));
            let reply = succeed_with_retries(wire, &request)?;
            let is_kept = nth.is_multiple_of(count.div_ceil(keep));
            Ok(is_kept.then(|| credentials(&reply.body)))
        };
        crowd::send(count, || Wire::open(self.at), start)
    }

    /// Returns a JWT for each session, with more than half of its lifetime remaining.
    pub(crate) fn current_jwts(self, sessions: &[Credentials]) -> Result<Vec<String>, NoFigure> {
        let authenticate = |wire: &mut Wire, nth: u64| {
            let body = json!({"session_token": sessions[nth as usize].token});
            let reply = succeed(wire, &self.request(AUTHENTICATE, &body))?;
            Ok(Some(credentials(&reply.body).jwt))
        };
        crowd::send(sessions.len() as u64, || Wire::open(self.at), authenticate)
    }
}

/// Sends a request, and treats any unsuccessful response as an error.
pub(crate) fn succeed(wire: &mut Wire, request: &[u8]) -> Result<WireReply, NoFigure> {
    require_success(wire.ask(request)?)
}

/// Retries while the node is overloaded. Don't use this for timed requests.
pub(crate) fn succeed_with_retries(wire: &mut Wire, request: &[u8]) -> Result<WireReply, NoFigure> {
    let reply = wait_for("a status other than 503", || match wire.ask(request) {
        Ok(reply) if reply.status == 503 => None,
        other => Some(other),
    });
    require_success(reply?)
}

fn require_success(reply: WireReply) -> Result<WireReply, NoFigure> {
    if (200..300).contains(&reply.status) {
        return Ok(reply);
    }
    Err(NoFigure::because(format!(
        "a response has the status {}: {}",
        reply.status, reply.body
    )))
}
