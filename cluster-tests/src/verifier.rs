//! A minimal offline verifier that checks JWT signatures against a JWKS.

use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;
use std::collections::BTreeMap;

/// The ES256 keys of one JWKS.
#[derive(Debug, Clone, Default)]
pub struct JwksVerifier {
    /// The uncompressed public keys, by `kid`.
    keys: BTreeMap<String, Vec<u8>>,
}

impl JwksVerifier {
    /// Parses a JWKS, which must contain only ES256 keys.
    pub fn from_jwks(jwks: &Value) -> Self {
        let coordinate = |key: &Value, name: &str| {
            URL_SAFE_NO_PAD
                .decode(key[name].as_str().unwrap_or_default())
                .expect("a coordinate is base64url")
        };
        let keys = jwks["keys"]
            .as_array()
            .unwrap_or_else(|| panic!("invalid JWKS: {jwks}"))
            .iter();
        let keys = keys.map(|key| {
            assert_eq!(key["alg"], "ES256", "{key}");
            (
                key["kid"].as_str().expect("a key has a kid").to_owned(),
                [vec![4], coordinate(key, "x"), coordinate(key, "y")].concat(),
            )
        });
        Self {
            keys: keys.collect(),
        }
    }

    pub fn key_ids(&self) -> Vec<&str> {
        self.keys.keys().map(String::as_str).collect()
    }

    /// Verifies a JWT's signature without validating its claims.
    pub fn verify_signature(&self, jwt: &str) -> Result<(), String> {
        let kid = jwt_key_id(jwt);
        let key = self
            .keys
            .get(&kid)
            .ok_or_else(|| format!("the kid {kid} is not among {:?}", self.key_ids()))?;
        let (message, signature) = jwt.rsplit_once('.').ok_or("no signature")?;
        let signature = URL_SAFE_NO_PAD
            .decode(signature)
            .map_err(|error| error.to_string())?;
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, key)
            .verify(message.as_bytes(), &signature)
            .map_err(|_| "invalid signature".to_owned())
    }
}

/// Returns the `kid` from a JWT's header.
pub fn jwt_key_id(jwt: &str) -> String {
    let header = jwt
        .split('.')
        .next()
        .and_then(|header| URL_SAFE_NO_PAD.decode(header).ok())
        .unwrap_or_default();
    let header: Value = serde_json::from_slice(&header)
        .unwrap_or_else(|error| panic!("{jwt} is not a JWT: {error}"));
    header["kid"]
        .as_str()
        .expect("the header has a kid")
        .to_owned()
}
