//! An OpenID provider that publishes its metadata and its key, and signs tokens.

use super::server::Server;
use super::unix_seconds;
use crate::http::{HttpAnswer, answer_of, http_client};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use test_support::DEADLINE;

const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";
const ACCOUNT_DISABLED: &str =
    "https://schemas.openid.net/secevent/risc/event-type/account-disabled";
const STREAM_UPDATED: &str = "https://schemas.openid.net/secevent/ssf/event-type/stream-updated";
const TOKEN_LIFE_SECONDS: i64 = 600;

/// A key that signs tokens.
#[derive(Debug)]
pub struct ProviderKey {
    kid: String,
    pair: Ed25519KeyPair,
}

impl ProviderKey {
    /// A new key that no provider publishes.
    #[must_use]
    pub fn generate(kid: &str) -> Self {
        Self {
            kid: kid.to_owned(),
            pair: Ed25519KeyPair::generate().expect("a key"),
        }
    }

    /// A JWT with this `typ` in its header.
    #[must_use]
    pub fn sign(&self, typ: &str, claims: &Value) -> String {
        let header = json!({"alg": "EdDSA", "kid": self.kid, "typ": typ});
        let signed = [&header, claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let signature = URL_SAFE_NO_PAD.encode(self.pair.sign(signed.as_bytes()));
        format!("{signed}.{signature}")
    }

    fn key_set(&self) -> Value {
        let x = URL_SAFE_NO_PAD.encode(self.pair.public_key());
        json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": self.kid, "x": x}]})
    }
}

/// A provider with any number of clients.
#[derive(Debug)]
pub struct MockProvider {
    server: Server,
    key: ProviderKey,
    published: Arc<Mutex<Option<Value>>>,
    key_fetches: Arc<AtomicU64>,
}

impl MockProvider {
    /// The id of the first key.
    pub const KID: &str = "first";

    /// Starts a provider on a free port.
    #[must_use]
    pub fn start() -> Self {
        let key = ProviderKey::generate(Self::KID);
        let published = Arc::new(Mutex::new(Some(key.key_set())));
        let key_fetches = Arc::<AtomicU64>::default();
        let (counter, keys) = (key_fetches.clone(), published.clone());
        let server = Server::start(move |issuer, request| {
            let Some(keys) = keys.lock().expect("no test panics with it").clone() else {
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
            published,
            key_fetches,
        }
    }

    /// Publishes another key in place of the first. With `None`, the provider responds with 503.
    pub fn publish(&self, key: Option<&ProviderKey>) {
        *self.published.lock().expect("no test panics with it") = key.map(ProviderKey::key_set);
    }

    /// The claim `iss` of its tokens.
    #[must_use]
    pub fn issuer(&self) -> String {
        self.server.url()
    }

    /// The first key, which signs the tokens that the methods below make.
    #[must_use]
    pub fn key(&self) -> &ProviderKey {
        &self.key
    }

    /// How often nodes have fetched the keys for logout tokens.
    #[must_use]
    pub fn key_fetches(&self) -> u64 {
        self.key_fetches.load(Ordering::SeqCst)
    }

    /// The ID token of a login that happens now.
    #[must_use]
    pub fn id_token(&self, client: &str, sub: &str, sid: &str) -> String {
        let claims = self.claims(client, json!({"sub": sub, "sid": sid}));
        self.key.sign("JWT", &claims)
    }

    /// The claims of a logout that happens now. Without `sid`, it is that of all logins of `sub`.
    #[must_use]
    pub fn logout_claims(&self, client: &str, sub: &str, sid: Option<&str>) -> Value {
        let mut claims = self.claims(client, json!({"sub": sub, "events": {LOGOUT_EVENT: {}}}));
        if let Some(sid) = sid {
            claims["sid"] = json!(sid);
        }
        claims
    }

    /// The signed [`Self::logout_claims`].
    #[must_use]
    pub fn logout_token(&self, client: &str, sub: &str, sid: Option<&str>) -> String {
        let claims = self.logout_claims(client, sub, sid);
        self.key.sign("logout+jwt", &claims)
    }

    /// The signal that the account of `sub` is disabled now.
    #[must_use]
    pub fn account_disabled(&self, audience: &str, sub: &str) -> String {
        let subject = json!({"format": "iss_sub", "iss": self.issuer(), "sub": sub});
        let claims = json!({"sub_id": subject, "events": {ACCOUNT_DISABLED: {}}});
        self.key
            .sign("secevent+jwt", &self.claims(audience, claims))
    }

    /// The signal that the stream has this status now.
    #[must_use]
    pub fn stream_updated(&self, audience: &str, status: &Value) -> String {
        let claims = json!({"events": {STREAM_UPDATED: {"status": status}}});
        self.key
            .sign("secevent+jwt", &self.claims(audience, claims))
    }

    /// Posts a logout token to the `api` listener of a node, for the provider `name`.
    ///
    /// # Errors
    /// When the node does not respond.
    pub fn push_logout(api: &str, name: &str, token: &str) -> Result<HttpAnswer, String> {
        post(
            &format!("http://{api}/v1/providers/{name}/logout"),
            "application/x-www-form-urlencoded",
            &format!("logout_token={token}"),
        )
    }

    /// Posts a signal in the same way.
    ///
    /// # Errors
    /// When the node does not respond.
    pub fn push_signal(api: &str, name: &str, token: &str) -> Result<HttpAnswer, String> {
        let url = format!("http://{api}/v1/providers/{name}/events");
        post(&url, "application/secevent+jwt", token)
    }

    /// Adds the claims that all tokens have.
    fn claims(&self, audience: &str, mut claims: Value) -> Value {
        static LAST_ID: AtomicU64 = AtomicU64::new(0);
        let now = unix_seconds();
        claims["iss"] = json!(self.issuer());
        claims["aud"] = json!(audience);
        claims["iat"] = json!(now);
        claims["exp"] = json!(now + TOKEN_LIFE_SECONDS);
        claims["jti"] = json!(LAST_ID.fetch_add(1, Ordering::Relaxed).to_string());
        claims
    }
}

fn post(url: &str, content_type: &str, body: &str) -> Result<HttpAnswer, String> {
    let request = http_client(DEADLINE).post(url).content_type(content_type);
    answer_of(request.send(body)).map_err(|error| error.to_string())
}
