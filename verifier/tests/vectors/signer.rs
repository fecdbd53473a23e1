//! Generates temporary random keys for each run, and signs valid and invalid JWTs with them.

use super::node::WALL_MS;
use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RSA_PKCS1_SHA256,
    RsaKeyPair,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use std::rc::Rc;

pub(crate) const ISSUER: &str = "https://sessions.example.com";
pub(crate) const AUDIENCE: &str = "billing";
/// The start time of a scenario, in seconds since the epoch.
pub(crate) const NOW: u64 = WALL_MS / 1000;

/// The available signing keys.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Key {
    /// ES256, kid `k1`.
    First,
    /// ES256, kid `k2`.
    Second,
    /// EdDSA, kid `ed`.
    Ed,
    /// RS256, kid `rsa`.
    Rsa,
}

impl Key {
    pub(crate) const ALL: [Self; 4] = [Self::First, Self::Second, Self::Ed, Self::Rsa];

    pub(crate) fn kid(self) -> &'static str {
        match self {
            Self::First => "k1",
            Self::Second => "k2",
            Self::Ed => "ed",
            Self::Rsa => "rsa",
        }
    }

    pub(crate) fn alg(self) -> &'static str {
        match self {
            Self::First | Self::Second => "ES256",
            Self::Ed => "EdDSA",
            Self::Rsa => "RS256",
        }
    }
}

/// The cluster's private keys in the scenarios. Clones share them.
#[derive(Clone)]
pub(crate) struct Signer(Rc<KeyPairs>);

struct KeyPairs {
    ec: [EcdsaKeyPair; 2],
    ed: Ed25519KeyPair,
    rsa: RsaKeyPair,
    rng: SystemRandom,
}

/// A JWT to be signed. Its header fields and claims are ordered pairs of a name and raw JSON.
#[derive(Clone)]
pub(crate) struct Jwt {
    pub(crate) key: Key,
    pub(crate) header: Vec<(String, String)>,
    pub(crate) claims: Vec<(String, String)>,
}

impl Jwt {
    /// A valid JWT as a node would issue it, 10 s before the scenario starts, with a lifetime of
    /// 300 s.
    pub(crate) fn valid(user: &str, session: u8, rev: u64) -> Self {
        Self::with_key(Key::First, user, session, rev)
    }

    /// Like [`Self::valid`], but signed with `key`.
    pub(crate) fn with_key(key: Key, user: &str, session: u8, rev: u64) -> Self {
        let header = [
            ("alg", json!(key.alg())),
            ("typ", json!("at+jwt")),
            ("kid", json!(key.kid())),
        ];
        let claims = [
            ("iss", json!(ISSUER)),
            ("sub", json!(user)),
            ("aud", json!(AUDIENCE)),
            ("client_id", json!("web")),
            ("exp", json!(NOW + 290)),
            ("iat", json!(NOW - 10)),
            ("jti", json!("AAAA")),
            ("sid", json!(session_id(session))),
            ("rev", json!(rev)),
        ];
        let to_raw_json = |fields: &[(&str, Value)]| {
            fields
                .iter()
                .map(|(name, json)| ((*name).to_owned(), json.to_string()))
                .collect()
        };
        Self {
            key,
            header: to_raw_json(&header),
            claims: to_raw_json(&claims),
        }
    }

    /// Sets a header field. `None` removes it.
    pub(crate) fn header(mut self, name: &str, json: Option<&str>) -> Self {
        set_field(&mut self.header, name, json);
        self
    }

    /// Sets a claim. `None` removes it.
    pub(crate) fn claim(mut self, name: &str, json: Option<&str>) -> Self {
        set_field(&mut self.claims, name, json);
        self
    }

    /// Sets `iat` and `exp`, in seconds relative to the start of the scenario.
    pub(crate) fn valid_between(self, iat: i64, exp: i64) -> Self {
        let timestamp = |seconds: i64| {
            NOW.checked_add_signed(seconds)
                .expect("after the epoch")
                .to_string()
        };
        self.claim("iat", Some(&timestamp(iat)))
            .claim("exp", Some(&timestamp(exp)))
    }

    fn signing_input(&self) -> String {
        signing_input(&to_json_object(&self.header), &to_json_object(&self.claims))
    }
}

fn set_field(fields: &mut Vec<(String, String)>, name: &str, json: Option<&str>) {
    match (fields.iter_mut().find(|field| field.0 == name), json) {
        (Some(field), Some(json)) => json.clone_into(&mut field.1),
        (None, Some(json)) => fields.push((name.to_owned(), json.to_owned())),
        (_, None) => fields.retain(|field| field.0 != name),
    }
}

fn to_json_object(fields: &[(String, String)]) -> String {
    let fields: Vec<String> = fields
        .iter()
        .map(|(name, json)| format!("\"{name}\":{json}"))
        .collect();
    format!("{{{}}}", fields.join(","))
}

pub(crate) fn signing_input(header: &str, claims: &str) -> String {
    format!(
        "{}.{}",
        encode(header.as_bytes()),
        encode(claims.as_bytes())
    )
}

pub(crate) fn encode(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

pub(crate) fn session_id(number: u8) -> String {
    format!("ses_{}", encode(&[number; 16]))
}

impl Signer {
    pub(crate) fn generate() -> Self {
        let ec = || EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("a key pair");
        let ed = Ed25519KeyPair::generate().expect("a key pair");
        let rsa = RsaKeyPair::generate(KeySize::Rsa2048).expect("a key pair");
        Self(Rc::new(KeyPairs {
            ec: [ec(), ec()],
            ed,
            rsa,
            rng: SystemRandom::new(),
        }))
    }

    pub(crate) fn sign(&self, jwt: &Jwt) -> String {
        self.sign_text(jwt.key, &jwt.signing_input())
    }

    /// Appends a signature to an arbitrary message.
    pub(crate) fn sign_text(&self, key: Key, message: &str) -> String {
        let bytes = message.as_bytes();
        let ec = |pair: &EcdsaKeyPair| {
            pair.sign(&self.0.rng, bytes)
                .expect("a signature")
                .as_ref()
                .to_vec()
        };
        let signature = match key {
            Key::First => ec(&self.0.ec[0]),
            Key::Second => ec(&self.0.ec[1]),
            Key::Ed => self.0.ed.sign(bytes).as_ref().to_vec(),
            Key::Rsa => {
                let mut signature = vec![0; self.0.rsa.public_modulus_len()];
                self.0
                    .rsa
                    .sign(&RSA_PKCS1_SHA256, &self.0.rng, bytes, &mut signature)
                    .expect("a signature");
                signature
            }
        };
        format!("{message}.{}", encode(&signature))
    }

    /// Forges an HMAC with the public key as the secret (an algorithm confusion attack).
    pub(crate) fn sign_with_public_key(&self, jwt: &Jwt) -> String {
        let message = jwt.signing_input();
        let secret = hmac::Key::new(hmac::HMAC_SHA256, self.0.ec[0].public_key().as_ref());
        let tag = hmac::sign(&secret, message.as_bytes());
        format!("{message}.{}", encode(tag.as_ref()))
    }

    pub(crate) fn jwk(&self, key: Key) -> Value {
        let point = |pair: &EcdsaKeyPair| {
            let point = pair.public_key().as_ref().to_vec();
            json!({"kty": "EC", "crv": "P-256", "x": encode(&point[1..33]), "y": encode(&point[33..])})
        };
        let mut jwk = match key {
            Key::First => point(&self.0.ec[0]),
            Key::Second => point(&self.0.ec[1]),
            Key::Ed => {
                json!({"kty": "OKP", "crv": "Ed25519", "x": encode(self.0.ed.public_key().as_ref())})
            }
            Key::Rsa => {
                let public = self.0.rsa.public_key();
                let n = public.modulus();
                let e = public.exponent();
                json!({"kty": "RSA", "n": encode(n.big_endian_without_leading_zero()), "e": encode(e.big_endian_without_leading_zero())})
            }
        };
        jwk["alg"] = json!(key.alg());
        jwk["use"] = json!("sig");
        jwk["kid"] = json!(key.kid());
        jwk
    }

    /// The default JWKS for scenarios, which contains only the first key.
    pub(crate) fn jwks(&self) -> String {
        self.jwks_with_keys(&[Key::First])
    }

    pub(crate) fn jwks_with_keys(&self, keys: &[Key]) -> String {
        json!({"keys": keys.iter().map(|key| self.jwk(*key)).collect::<Vec<_>>()}).to_string()
    }
}
