//! Creates the sessions that the benchmark revokes, using the public HTTP API.

use crate::cli::client::http::NodeClient;
use crate::cli::client::target::ListenerUrl;
use crate::cli::error::CliError;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_http::types::{RevokeRequest, SessionResponse, StartRequest};
use curfew_platform::random;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use std::sync::atomic::{AtomicU64, Ordering};

pub(super) const SESSIONS_PATH: &str = "/v1/sessions";
const WORKER_THREADS: usize = 8;
/// The minimum TTL, which every policy allows. Sessions left by an interrupted run expire quickly.
const TTL_SECONDS: u64 = 60;

/// A session that will be revoked.
#[derive(Clone, Debug)]
pub(super) struct BenchSession {
    pub(super) id: String,
    pub(super) jwt: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ExpectedClaims {
    pub(super) issuer: String,
    pub(super) audience: String,
}

impl BenchSession {
    pub(super) fn revoke_request(&self) -> RevokeRequest {
        RevokeRequest {
            session_id: Some(self.id.clone()),
            reason: Some("curfew bench".to_owned()),
            ..RevokeRequest::default()
        }
    }

    /// Reads the issuer and audience from the JWT.
    pub(super) fn expected_claims(&self) -> Result<ExpectedClaims, CliError> {
        #[derive(Deserialize)]
        struct BenchClaims {
            iss: String,
            aud: Value,
        }
        let parse = || {
            let payload = URL_SAFE_NO_PAD.decode(self.jwt.split('.').nth(1)?).ok()?;
            let BenchClaims { iss: issuer, aud } = serde_json::from_slice(&payload).ok()?;
            let audience = aud.as_str().or(aud[0].as_str())?.to_owned();
            Some(ExpectedClaims { issuer, audience })
        };
        parse().ok_or_else(|| {
            CliError::Failed("the JWT of a new session has no issuer or no audience".to_owned())
        })
    }
}

/// Starts sessions, each for a different user.
pub(super) struct SessionFactory {
    nodes: Vec<ListenerUrl>,
    api_key: String,
    user_prefix: String,
    next_user: AtomicU64,
}

impl SessionFactory {
    pub(super) fn new(nodes: &[ListenerUrl], api_key: &str) -> Self {
        let user_prefix = format!("curfew-bench-{}", random::nonce());
        Self {
            nodes: nodes.to_vec(),
            api_key: api_key.to_owned(),
            user_prefix,
            next_user: AtomicU64::new(0),
        }
    }

    fn client(&self, index: usize) -> NodeClient {
        NodeClient::new(
            self.nodes[index % self.nodes.len()].clone(),
            self.api_key.clone(),
        )
    }

    /// Creates one client per node.
    pub(super) fn clients(&self) -> Vec<NodeClient> {
        (0..self.nodes.len())
            .map(|index| self.client(index))
            .collect()
    }

    pub(super) fn next_request(&self) -> StartRequest {
        let index = self.next_user.fetch_add(1, Ordering::Relaxed);
        StartRequest {
            user_id: Some(format!("{}-{index}", self.user_prefix)),
            ttl_seconds: Some(TTL_SECONDS),
            ..StartRequest::default()
        }
    }

    fn start(&self, client: &NodeClient) -> Result<BenchSession, CliError> {
        let response: SessionResponse<'_> =
            client.post(SESSIONS_PATH, &self.next_request())?.parse()?;
        let no_jwt = || CliError::Failed("a new session has no JWT".to_owned());
        Ok(BenchSession {
            id: response.session.session_id.0.to_string(),
            jwt: response.session_jwt.ok_or_else(no_jwt)?.into_owned(),
        })
    }

    /// Starts `count` sessions.
    pub(super) fn start_batch(&self, count: usize) -> Result<Vec<BenchSession>, CliError> {
        let sessions = Mutex::new(Vec::with_capacity(count));
        let remaining = AtomicU64::new(count as u64);
        let worker = |index: usize| -> Result<(), CliError> {
            let client = self.client(index);
            while remaining
                .try_update(Ordering::Relaxed, Ordering::Relaxed, |remaining| {
                    remaining.checked_sub(1)
                })
                .is_ok()
            {
                let session = self.start(&client)?;
                sessions.lock().push(session);
            }
            Ok(())
        };
        let result: Result<(), CliError> = std::thread::scope(|scope| {
            let workers: Vec<_> = (0..WORKER_THREADS.min(count))
                .map(|index| scope.spawn(move || worker(index)))
                .collect();
            workers
                .into_iter()
                .try_for_each(|worker| worker.join().expect("starting a session does not panic"))
        });
        result.map(|()| sessions.into_inner())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(claims: &str) -> BenchSession {
        BenchSession {
            id: "ses_x".to_owned(),
            jwt: format!("e30.{}.x", URL_SAFE_NO_PAD.encode(claims)),
        }
    }

    #[test]
    fn reads_issuer_and_audience_from_jwt() {
        let expected = ExpectedClaims {
            issuer: "http://i".to_owned(),
            audience: "curfew".to_owned(),
        };
        assert_eq!(
            session(r#"{"iss":"http://i","aud":"curfew"}"#)
                .expected_claims()
                .unwrap(),
            expected
        );
        assert_eq!(
            session(r#"{"iss":"http://i","aud":["curfew","b"]}"#)
                .expected_claims()
                .unwrap(),
            expected
        );
        for invalid in [r#"{"aud":"curfew"}"#, r#"{"iss":"http://i"}"#, "nothing"] {
            assert!(session(invalid).expected_claims().is_err(), "{invalid}");
        }
        assert!(
            BenchSession {
                id: String::new(),
                jwt: "no jwt".to_owned()
            }
            .expected_claims()
            .is_err()
        );
    }
}
