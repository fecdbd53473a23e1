//! A service that uses an ordinary JWT library. It checks the signature against the published keys
//! and checks the expiration time, but it never learns about revocations.

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use parking_lot::Mutex;
use reqwest::Client;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const JWKS_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct PlainJwtService {
    client: Client,
    nodes: Vec<String>,
    validation: Validation,
    keys: Mutex<JwkSet>,
}

#[derive(Serialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub(super) enum PlainJwtVerdict {
    Accepted { seconds_left: u64 },
    Expired,
    Invalid,
}

#[derive(Deserialize)]
struct Claims {
    exp: u64,
}

impl PlainJwtService {
    pub(super) fn new(client: Client, nodes: Vec<String>, issuer: &str) -> Self {
        let mut validation = Validation::new(Algorithm::ES256);
        validation.set_issuer(&[issuer]);
        validation.set_audience(&["curfew"]);
        // By default, the library accepts a JWT for another minute after its expiry.
        validation.leeway = 0;
        let keys = Mutex::new(JwkSet { keys: Vec::new() });
        Self {
            client,
            nodes,
            validation,
            keys,
        }
    }

    pub(super) async fn verify(&self, jwt: &str) -> PlainJwtVerdict {
        let Some(key) = self.find_key(jwt).await else {
            return PlainJwtVerdict::Invalid;
        };
        match jsonwebtoken::decode::<Claims>(jwt, &key, &self.validation) {
            Ok(token) => PlainJwtVerdict::Accepted {
                seconds_left: token
                    .claims
                    .exp
                    .saturating_sub(jsonwebtoken::get_current_timestamp()),
            },
            Err(error) if matches!(error.kind(), ErrorKind::ExpiredSignature) => {
                PlainJwtVerdict::Expired
            }
            Err(_) => PlainJwtVerdict::Invalid,
        }
    }

    /// Finds the JWT's verification key, refetching the key set if the key ID is unknown.
    async fn find_key(&self, jwt: &str) -> Option<DecodingKey> {
        let kid = jsonwebtoken::decode_header(jwt).ok()?.kid?;
        for node in &self.nodes {
            if self.keys.lock().find(&kid).is_some() {
                break;
            }
            if let Some(keys) = self.fetch_keys(node).await {
                *self.keys.lock() = keys;
            }
        }
        DecodingKey::from_jwk(self.keys.lock().find(&kid)?).ok()
    }

    async fn fetch_keys(&self, node: &str) -> Option<JwkSet> {
        let request = self.client.get(format!("{node}/.well-known/jwks.json"));
        let response = request.timeout(JWKS_TIMEOUT).send().await.ok()?;
        serde_json::from_slice(&response.bytes().await.ok()?).ok()
    }
}
