//! Starts sessions over the public HTTP API, to revoke them.

use crate::cli::error::CliError;
use crate::cli::http::NodeClient;
use crate::cli::target::ListenerUrl;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_base::dice;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// The route that starts a session.
pub(super) const START: &str = "/v1/sessions";
/// Number of parallel requests while a batch is started.
const STARTERS: usize = 8;
/// Lifetime of a session, seconds. Every policy allows this minimum, so an interrupted run leaves
/// nothing behind for long.
const TTL_SECONDS: u64 = 60;

/// A session that will be revoked.
#[derive(Clone, Debug)]
pub(super) struct BenchSession {
    pub(super) id: String,
    pub(super) jwt: String,
}

/// The issuer and audience of the JWTs; a verifier needs them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct JwtTerms {
    pub(super) issuer: String,
    pub(super) audience: String,
}

impl BenchSession {
    /// Reads the issuer and audience from the JWT.
    ///
    /// # Errors
    /// The JWT has no issuer or no audience.
    pub(super) fn terms(&self) -> Result<JwtTerms, CliError> {
        let claims = self
            .jwt
            .split('.')
            .nth(1)
            .and_then(|part| URL_SAFE_NO_PAD.decode(part).ok());
        let claims: Value = claims
            .and_then(|bytes| serde_json::from_slice(&bytes).ok())
            .unwrap_or_default();
        let audience = claims["aud"].as_str().or_else(|| claims["aud"][0].as_str());
        match (claims["iss"].as_str(), audience) {
            (Some(issuer), Some(audience)) => Ok(JwtTerms {
                issuer: issuer.to_owned(),
                audience: audience.to_owned(),
            }),
            _ => Err(CliError::Failed(
                "the JWT of a new session has no issuer or no audience".to_owned(),
            )),
        }
    }
}

/// Starts sessions in batches, each for another user.
pub(super) struct Supply {
    nodes: Vec<ListenerUrl>,
    api_key: String,
    user_prefix: String,
    started: AtomicU64,
}

impl Supply {
    pub(super) fn new(nodes: &[ListenerUrl], api_key: &str) -> Self {
        let user_prefix = format!("curfew-bench-{}", dice::nonce());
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

    /// One client for each node.
    pub(super) fn clients(&self) -> Vec<NodeClient> {
        (0..self.nodes.len()).map(|nth| self.client(nth)).collect()
    }

    /// The body of the next request to start a session.
    pub(super) fn next_start(&self) -> Value {
        let nth = self.started.fetch_add(1, Ordering::Relaxed);
        json!({"user_id": format!("{}-{nth}", self.user_prefix), "ttl_seconds": TTL_SECONDS})
    }

    fn start(&self, client: &NodeClient) -> Result<BenchSession, CliError> {
        let answer = client.post(START, &self.next_start())?;
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let session =
            text(&answer.json["session"]["session_id"]).zip(text(&answer.json["session_jwt"]));
        session
            .map(|(id, jwt)| BenchSession { id, jwt })
            .ok_or_else(|| {
                CliError::Failed(
                    "the response to the start of a session has no session_id or no session_jwt"
                        .to_owned(),
                )
            })
    }

    /// Starts `count` sessions.
    ///
    /// # Errors
    /// The first start that failed.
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
