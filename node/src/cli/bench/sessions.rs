//! Creates the sessions that the benchmark revokes, using the public HTTP API.

use crate::cli::client::http::NodeClient;
use crate::cli::client::target::ListenerUrl;
use crate::cli::error::CliError;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_http::types::{RevokeRequest, SessionAnswer, StartRequest};
use curfew_platform::random;
use serde::Deserialize;
use serde_json::Value;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

pub(super) const START: &str = "/v1/sessions";
const STARTERS: usize = 8;
/// The minimum TTL, which every policy allows. Sessions left by an interrupted run expire quickly.
const TTL_SECONDS: u64 = 60;

/// A session that will be revoked.
#[derive(Clone, Debug)]
pub(super) struct BenchSession {
    pub(super) id: String,
    pub(super) jwt: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct JwtTerms {
    pub(super) issuer: String,
    pub(super) audience: String,
}

impl BenchSession {
    pub(super) fn revocation(&self) -> RevokeRequest {
        RevokeRequest {
            session_id: Some(self.id.clone()),
            reason: Some("curfew bench".to_owned()),
            ..RevokeRequest::default()
        }
    }

    /// Reads the issuer and audience from the JWT.
    ///
    /// # Errors
    /// If either claim is missing.
    pub(super) fn terms(&self) -> Result<JwtTerms, CliError> {
        #[derive(Deserialize)]
        struct BenchClaims {
            iss: String,
            aud: Value,
        }
        let read = || {
            let payload = URL_SAFE_NO_PAD.decode(self.jwt.split('.').nth(1)?).ok()?;
            let BenchClaims { iss: issuer, aud } = serde_json::from_slice(&payload).ok()?;
            let audience = aud.as_str().or(aud[0].as_str())?.to_owned();
            Some(JwtTerms { issuer, audience })
        };
        read().ok_or_else(|| {
            CliError::Failed("the JWT of a new session has no issuer or no audience".to_owned())
        })
    }
}

/// Starts sessions, each for a different user.
pub(super) struct Supply {
    nodes: Vec<ListenerUrl>,
    api_key: String,
    user_prefix: String,
    started: AtomicU64,
}

impl Supply {
    pub(super) fn new(nodes: &[ListenerUrl], api_key: &str) -> Self {
        let user_prefix = format!("curfew-bench-{}", random::nonce());
        Self {
            nodes: nodes.to_vec(),
            api_key: api_key.to_owned(),
            user_prefix,
            started: AtomicU64::new(0),
        }
    }

    fn client(&self, nth: usize) -> NodeClient {
        NodeClient::new(
            self.nodes[nth % self.nodes.len()].clone(),
            self.api_key.clone(),
        )
    }

    /// Creates one client per node.
    pub(super) fn clients(&self) -> Vec<NodeClient> {
        (0..self.nodes.len()).map(|nth| self.client(nth)).collect()
    }

    pub(super) fn next_start(&self) -> StartRequest {
        let nth = self.started.fetch_add(1, Ordering::Relaxed);
        StartRequest {
            user_id: Some(format!("{}-{nth}", self.user_prefix)),
            ttl_seconds: Some(TTL_SECONDS),
            ..StartRequest::default()
        }
    }

    fn start(&self, client: &NodeClient) -> Result<BenchSession, CliError> {
        let answer: SessionAnswer<'_> = client.post(START, &self.next_start())?.read()?;
        let no_jwt = || CliError::Failed("a new session has no JWT".to_owned());
        Ok(BenchSession {
            id: answer.session.session_id.0.to_string(),
            jwt: answer.session_jwt.ok_or_else(no_jwt)?.into_owned(),
        })
    }

    /// Starts `count` sessions.
    ///
    /// # Errors
    /// If any session fails to start.
    pub(super) fn batch(&self, count: usize) -> Result<Vec<BenchSession>, CliError> {
        let sessions = Mutex::new(Vec::with_capacity(count));
        let left = AtomicU64::new(count as u64);
        let starter = |nth: usize| -> Result<(), CliError> {
            let client = self.client(nth);
            while left
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| {
                    left.checked_sub(1)
                })
                .is_ok()
            {
                let session = self.start(&client)?;
                sessions
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .push(session);
            }
            Ok(())
        };
        let done: Result<(), CliError> = std::thread::scope(|scope| {
            let starters: Vec<_> = (0..STARTERS.min(count))
                .map(|nth| scope.spawn(move || starter(nth)))
                .collect();
            starters
                .into_iter()
                .try_for_each(|starter| starter.join().expect("starting a session does not panic"))
        });
        done.map(|()| {
            sessions
                .into_inner()
                .unwrap_or_else(PoisonError::into_inner)
        })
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
    fn the_terms_are_those_of_the_jwt() {
        let terms = JwtTerms {
            issuer: "http://i".to_owned(),
            audience: "curfew".to_owned(),
        };
        assert_eq!(
            session(r#"{"iss":"http://i","aud":"curfew"}"#)
                .terms()
                .unwrap(),
            terms
        );
        assert_eq!(
            session(r#"{"iss":"http://i","aud":["curfew","b"]}"#)
                .terms()
                .unwrap(),
            terms
        );
        for wrong in [r#"{"aud":"curfew"}"#, r#"{"iss":"http://i"}"#, "nothing"] {
            assert!(session(wrong).terms().is_err(), "{wrong}");
        }
        assert!(
            BenchSession {
                id: String::new(),
                jwt: "no jwt".to_owned()
            }
            .terms()
            .is_err()
        );
    }
}
