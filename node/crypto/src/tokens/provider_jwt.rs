//! Parses JWTs from identity providers and verifies them against the provider's public keys. The
//! caller validates the claims.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, crypto};
use serde::Deserialize;
use serde_json::{Map, Value};

/// Maximum number of usable keys in a set. A token without a `kid` is checked against all of them.
const KEYS_MAX: usize = 100;

/// An error in a provider's token or key set. Messages never include any part of the token.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProviderJwtError {
    /// The token does not have three parts, or its header or payload is not a JSON object.
    #[error("is not a JWT")]
    Malformed,
    /// The token is a JWE.
    #[error("is encrypted; disable token encryption at the identity provider")]
    Encrypted,
    /// The token is unsigned, or uses a symmetric or unimplemented algorithm.
    #[error(
        "must be signed with RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 or EdDSA; choose such a key at the identity provider"
    )]
    UnsupportedAlgorithm,
    #[error("has the crit header, which Curfew does not support")]
    CriticalHeader,
    #[error("is not a JSON Web Key Set")]
    InvalidKeySet,
    /// The set contains no usable signing keys, or too many.
    #[error(
        "must contain 1 to {KEYS_MAX} public signing keys: RSA with 2048 bits or more, P-256, P-384 or Ed25519"
    )]
    KeyCount,
}

/// An identity provider's JWT whose signature has not been verified yet.
pub struct ProviderJwt {
    header: ProviderJwtHeader,
    claims: Map<String, Value>,
    signing_input: String,
    signature: String,
}

#[derive(Deserialize)]
struct ProviderJwtHeader {
    alg: String,
    kid: Option<String>,
    typ: Option<String>,
    crit: Option<Value>,
}

impl ProviderJwt {
    /// Decodes a token, ignoring surrounding whitespace and a leading byte order mark.
    pub fn decode(text: &str) -> Result<Self, ProviderJwtError> {
        let text = text.trim_start_matches('\u{feff}').trim();
        let parts: Vec<&str> = text.splitn(6, '.').collect();
        let parse = |header, claims, signature: &str| {
            Some(Self {
                header: serde_json::from_slice(&decode_base64url(header)?).ok()?,
                claims: serde_json::from_slice(&decode_base64url(claims)?).ok()?,
                signing_input: format!("{header}.{claims}"),
                signature: signature.trim_end_matches('=').to_owned(),
            })
        };
        match *parts {
            [header, claims, signature] => {
                parse(header, claims, signature).ok_or(ProviderJwtError::Malformed)
            }
            [_, _, _, _, _] => Err(ProviderJwtError::Encrypted),
            _ => Err(ProviderJwtError::Malformed),
        }
    }

    pub fn claims(&self) -> &Map<String, Value> {
        &self.claims
    }

    /// Drops the parsed claims, which can be far larger than their encoded form and are not needed
    /// to verify the signature.
    pub fn without_claims(self) -> Self {
        let claims = Map::new();
        Self { claims, ..self }
    }

    /// Returns the `typ` header in lowercase, without the `application/` prefix.
    pub fn typ(&self) -> Option<String> {
        let typ = self.header.typ.as_ref()?.to_ascii_lowercase();
        Some(typ.trim_start_matches("application/").to_owned())
    }

    /// Checks that the token can be verified with a public key.
    pub fn ensure_verifiable(&self) -> Result<(), ProviderJwtError> {
        if self.header.crit.is_some() {
            return Err(ProviderJwtError::CriticalHeader);
        }
        self.algorithm()
            .map(drop)
            .ok_or(ProviderJwtError::UnsupportedAlgorithm)
    }

    fn algorithm(&self) -> Option<(Algorithm, KeyType)> {
        Some(match self.header.alg.as_str() {
            "RS256" => (Algorithm::RS256, KeyType::Rsa),
            "RS384" => (Algorithm::RS384, KeyType::Rsa),
            "RS512" => (Algorithm::RS512, KeyType::Rsa),
            "PS256" => (Algorithm::PS256, KeyType::Rsa),
            "PS384" => (Algorithm::PS384, KeyType::Rsa),
            "PS512" => (Algorithm::PS512, KeyType::Rsa),
            "ES256" => (Algorithm::ES256, KeyType::P256),
            "ES384" => (Algorithm::ES384, KeyType::P384),
            "EdDSA" | "Ed25519" => (Algorithm::EdDSA, KeyType::Ed25519),
            _ => return None,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyType {
    Rsa,
    P256,
    P384,
    Ed25519,
}

pub struct ProviderKeySet(Vec<(Option<String>, KeyType, DecodingKey)>);

impl ProviderKeySet {
    /// Parses a JWK Set, skipping encryption keys and unknown key types.
    pub fn from_jwks(jwks: &Value) -> Result<Self, ProviderJwtError> {
        let keys = jwks["keys"]
            .as_array()
            .ok_or(ProviderJwtError::InvalidKeySet)?;
        let signing_keys = keys
            .iter()
            .filter(|jwk| jwk["use"].as_str().is_none_or(|key_use| key_use == "sig"));
        let usable = signing_keys.filter_map(|jwk| {
            let (key_type, key) = parse_public_key(jwk)?;
            Some((jwk["kid"].as_str().map(str::to_owned), key_type, key))
        });
        let usable: Vec<_> = usable.collect();
        match usable.len() {
            1..=KEYS_MAX => Ok(Self(usable)),
            _ => Err(ProviderJwtError::KeyCount),
        }
    }

    /// Returns true if the token was signed by one of these keys.
    pub fn verify_signature(&self, jwt: &ProviderJwt) -> bool {
        let Some((algorithm, required_type)) = jwt.algorithm() else {
            return false;
        };
        self.0.iter().any(|(kid, key_type, key)| {
            let kid_matches = kid.is_none() || jwt.header.kid.is_none() || *kid == jwt.header.kid;
            kid_matches
                && *key_type == required_type
                && crypto::verify(&jwt.signature, jwt.signing_input.as_bytes(), key, algorithm)
                    .unwrap_or(false)
        })
    }
}

fn parse_public_key(jwk: &Value) -> Option<(KeyType, DecodingKey)> {
    // Strip leading zeros, because some libraries include them and others don't.
    let number = |name: &str| {
        let bytes = decode_base64url(jwk[name].as_str()?)?;
        Some(
            bytes
                .into_iter()
                .skip_while(|byte| *byte == 0)
                .collect::<Vec<_>>(),
        )
    };
    let point = |length: usize| {
        let mut point = vec![4];
        for coordinate in [number("x")?, number("y")?] {
            point.resize(point.len() + length.checked_sub(coordinate.len())?, 0);
            point.extend(coordinate);
        }
        Some(DecodingKey::from_ec_der(&point))
    };
    Some(match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
        ("RSA", _) if number("n")?.len() >= 2048 / 8 => (
            KeyType::Rsa,
            DecodingKey::from_rsa_raw_components(&number("n")?, &number("e")?),
        ),
        ("EC", Some("P-256")) => (KeyType::P256, point(32)?),
        ("EC", Some("P-384")) => (KeyType::P384, point(48)?),
        ("OKP", Some("Ed25519")) => (
            KeyType::Ed25519,
            DecodingKey::from_ed_der(&decode_base64url(jwk["x"].as_str()?)?),
        ),
        _ => return None,
    })
}

fn decode_base64url(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}
