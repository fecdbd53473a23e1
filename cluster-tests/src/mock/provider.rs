//! An OpenID provider that publishes its metadata and its key, and signs tokens.

use super::server::Server;
use super::unix_seconds;
use crate::http::{HttpResponse, http_client, read_response};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use test_support::DEADLINE;

const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";
const ACCOUNT_DISABLED: &str =
    "https://schemas.openid.net/secevent/risc/event-type/account-disabled";
const STREAM_UPDATED: &str = "https://schemas.openid.net/secevent/ssf/event-type/stream-updated";
const TOKEN_TTL_SECONDS: i64 = 600;

#[derive(Debug)]
pub struct ProviderKey {
    kid: String,
    pair: Ed25519KeyPair,
}

impl ProviderKey {
    /// Generates a key without publishing it.
    pub fn generate(kid: &str) -> Self {
        Self {
            kid: kid.to_owned(),
            pair: Ed25519KeyPair::generate().expect("a key"),
        }
    }

    /// Signs a JWT with the given `typ` header.
    pub fn sign(&self, typ: &str, claims: &Value) -> String {
        let header = json!({"alg": "EdDSA", "kid": self.kid, "typ": typ});
        let signing_input = [&header, claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let signature = URL_SAFE_NO_PAD.encode(self.pair.sign(signing_input.as_bytes()));
        format!("{signing_input}.{signature}")
    }

    fn key_set(&self) -> Value {
        let x = URL_SAFE_NO_PAD.encode(self.pair.public_key());
        json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": self.kid, "x": x}]})
    }
}

#[derive(Debug)]
pub struct MockProvider {
    server: Server,
    key: ProviderKey,
    jwks: Arc<Mutex<Option<Value>>>,
    key_fetches: Arc<AtomicU64>,
}

impl MockProvider {
    /// The ID of the initial signing key.
    pub const KID: &str = "first";

    /// Starts a provider on a free port.
    pub fn start() -> Self {
        let key = ProviderKey::generate(Self::KID);
        let jwks = Arc::new(Mutex::new(Some(key.key_set())));
        let key_fetches = Arc::<AtomicU64>::default();
        let counter = key_fetches.clone();
        let keys = jwks.clone();
        let server = Server::start(move |issuer, request| {
            let Some(keys) = keys.lock().clone() else {
                return Some((503, String::new()));
            };
            let body = match request.path.as_str() {
                "/.well-known/openid-configuration" => json!({
                    "issuer": issuer,
                    "jwks_uri": format!("{issuer}/keys"),
                    "backchannel_logout_supported": true,
                }),
                "/.well-known/ssf-configuration" => {
                    json!({"issuer": issuer, "jwks_uri": format!("{issuer}/signal-keys")})
                }
                "/keys" => {
                    counter.fetch_add(1, Ordering::SeqCst);
                    keys
                }
                "/signal-keys" => keys,
                _ => return Some((404, String::new())),
            };
            Some((200, body.to_string()))
        });
        Self {
            server,
            key,
            jwks,
            key_fetches,
        }
    }

    /// Replaces the published key. `None` makes the provider respond with 503.
    pub fn publish(&self, key: Option<&ProviderKey>) {
        *self.jwks.lock() = key.map(ProviderKey::key_set);
    }

    /// Returns the provider's `iss` claim.
    pub fn issuer(&self) -> String {
        self.server.url()
    }

    /// Returns the initial key, which signs all tokens that this provider issues.
    pub fn key(&self) -> &ProviderKey {
        &self.key
    }

    /// Returns how many times nodes have fetched the JWKS for logout tokens.
    pub fn key_fetches(&self) -> u64 {
        self.key_fetches.load(Ordering::SeqCst)
    }

    /// Issues an ID token for a login at the current time.
    pub fn id_token(&self, client: &str, sub: &str, sid: &str) -> String {
        let claims = self.with_standard_claims(client, json!({"sub": sub, "sid": sid}));
        self.key.sign("JWT", &claims)
    }

    /// Builds the claims of a logout token. Without `sid`, the logout applies to all sessions of
    /// `sub`.
    pub fn logout_claims(&self, client: &str, sub: &str, sid: Option<&str>) -> Value {
        let mut claims =
            self.with_standard_claims(client, json!({"sub": sub, "events": {LOGOUT_EVENT: {}}}));
        if let Some(sid) = sid {
            claims["sid"] = json!(sid);
        }
        claims
    }

    pub fn logout_token(&self, client: &str, sub: &str, sid: Option<&str>) -> String {
        let claims = self.logout_claims(client, sub, sid);
        self.key.sign("logout+jwt", &claims)
    }

    /// Issues an `account-disabled` security event token for `sub`.
    pub fn account_disabled_token(&self, audience: &str, sub: &str) -> String {
        let subject = json!({"format": "iss_sub", "iss": self.issuer(), "sub": sub});
        let claims = json!({"sub_id": subject, "events": {ACCOUNT_DISABLED: {}}});
        self.key
            .sign("secevent+jwt", &self.with_standard_claims(audience, claims))
    }

    /// Issues a `stream-updated` security event token with the given status.
    pub fn stream_updated_token(&self, audience: &str, status: &Value) -> String {
        let claims = json!({"events": {STREAM_UPDATED: {"status": status}}});
        self.key
            .sign("secevent+jwt", &self.with_standard_claims(audience, claims))
    }

    /// Posts a logout token from provider `name` to a node's `api` listener.
    pub fn push_logout(api: &str, name: &str, token: &str) -> Result<HttpResponse, String> {
        post(
            &format!("http://{api}/v1/providers/{name}/logout"),
            "application/x-www-form-urlencoded",
            &format!("logout_token={token}"),
        )
    }

    /// Posts a security event token from provider `name` to a node's `api` listener.
    pub fn push_signal(api: &str, name: &str, token: &str) -> Result<HttpResponse, String> {
        let url = format!("http://{api}/v1/providers/{name}/events");
        post(&url, "application/secevent+jwt", token)
    }

    fn with_standard_claims(&self, audience: &str, mut claims: Value) -> Value {
        static LAST_ID: AtomicU64 = AtomicU64::new(0);
        let now = unix_seconds();
        claims["iss"] = json!(self.issuer());
        claims["aud"] = json!(audience);
        claims["iat"] = json!(now);
        claims["exp"] = json!(now + TOKEN_TTL_SECONDS);
        claims["jti"] = json!(LAST_ID.fetch_add(1, Ordering::Relaxed).to_string());
        claims
    }
}

fn post(url: &str, content_type: &str, body: &str) -> Result<HttpResponse, String> {
    let request = http_client(DEADLINE).post(url).content_type(content_type);
    read_response(request.send(body)).map_err(|error| error.to_string())
}
