//! Parses JWTs from identity providers and verifies them against the provider's public keys. The
//! caller validates the claims.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, crypto};
use serde::Deserialize;
use serde_json::{Map, Value};

/// The most usable keys in a set. A token without `kid` is tried with each of them.
const KEYS_MAX: usize = 100;

/// Why a token or a key set cannot be used. No text has a part of the token.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ForeignError {
    /// Not three parts, or no JSON objects in them.
    #[error("is not a JWT")]
    Malformed,
    /// A JWE.
    #[error("is encrypted; disable token encryption at the identity provider")]
    Encrypted,
    /// No signature, a shared secret, or an algorithm that is not implemented.
    #[error(
        "must be signed with RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 or EdDSA; choose such a key at the identity provider"
    )]
    Algorithm,
    /// The header names extensions that a reader must understand.
    #[error("has the crit header, which Curfew does not support")]
    Critical,
    /// The document is not a JSON Web Key Set.
    #[error("is not a JSON Web Key Set")]
    NoKeySet,
    /// No key of the set can check a signature, or too many can.
    #[error(
        "must contain 1 to {KEYS_MAX} public signing keys: RSA with 2048 bits or more, P-256, P-384 or Ed25519"
    )]
    KeyCount,
}

/// A JWT whose signature nobody has checked yet.
pub struct ForeignJwt {
    header: ForeignHeader,
    claims: Map<String, Value>,
    signed: String,
    signature: String,
}

#[derive(Deserialize)]
struct ForeignHeader {
    alg: String,
    kid: Option<String>,
    typ: Option<String>,
    crit: Option<Value>,
}

impl ForeignJwt {
    /// Decodes a token. White space and a byte-order mark around it do not count.
    ///
    /// # Errors
    /// [`ForeignError::Malformed`] or [`ForeignError::Encrypted`].
    pub fn decode(text: &str) -> Result<Self, ForeignError> {
        let text = text.trim_start_matches('\u{feff}').trim();
        let parts: Vec<&str> = text.splitn(6, '.').collect();
        let read = |header, claims, signature: &str| {
            Some(Self {
                header: serde_json::from_slice(&bytes(header)?).ok()?,
                claims: serde_json::from_slice(&bytes(claims)?).ok()?,
                signed: format!("{header}.{claims}"),
                signature: signature.trim_end_matches('=').to_owned(),
            })
        };
        match *parts {
            [header, claims, signature] => {
                read(header, claims, signature).ok_or(ForeignError::Malformed)
            }
            [_, _, _, _, _] => Err(ForeignError::Encrypted),
            _ => Err(ForeignError::Malformed),
        }
    }

    /// Its claims.
    #[must_use]
    pub fn claims(&self) -> &Map<String, Value> {
        &self.claims
    }

    /// Keeps only what the check of the signature needs. Parsed claims can be far larger than their text.
    #[must_use]
    pub fn without_claims(self) -> Self {
        let claims = Map::new();
        Self { claims, ..self }
    }

    /// `typ` in lower case, without `application/`.
    #[must_use]
    pub fn typ(&self) -> Option<String> {
        let typ = self.header.typ.as_ref()?.to_ascii_lowercase();
        Some(typ.trim_start_matches("application/").to_owned())
    }

    /// Checks that a public key can prove where the token comes from.
    ///
    /// # Errors
    /// [`ForeignError::Algorithm`] or [`ForeignError::Critical`].
    pub fn must_be_verifiable(&self) -> Result<(), ForeignError> {
        if self.header.crit.is_some() {
            return Err(ForeignError::Critical);
        }
        self.algorithm().map(drop).ok_or(ForeignError::Algorithm)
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

/// The public keys of a provider.
pub struct ForeignKeys(Vec<(Option<String>, KeyType, DecodingKey)>);

impl ForeignKeys {
    /// Reads a key set. Keys for encryption and of unknown types are left out.
    ///
    /// # Errors
    /// [`ForeignError::NoKeySet`] or [`ForeignError::KeyCount`].
    pub fn read(set: &Value) -> Result<Self, ForeignError> {
        let keys = set["keys"].as_array().ok_or(ForeignError::NoKeySet)?;
        let for_signatures = keys
            .iter()
            .filter(|it| it["use"].as_str().is_none_or(|it| it == "sig"));
        let usable = for_signatures.filter_map(|jwk| {
            let (key_type, key) = public_key(jwk)?;
            Some((jwk["kid"].as_str().map(str::to_owned), key_type, key))
        });
        let usable: Vec<_> = usable.collect();
        match usable.len() {
            1..=KEYS_MAX => Ok(Self(usable)),
            _ => Err(ForeignError::KeyCount),
        }
    }

    /// Whether one of the keys has signed the token.
    #[must_use]
    pub fn have_signed(&self, jwt: &ForeignJwt) -> bool {
        let Some((algorithm, wanted)) = jwt.algorithm() else {
            return false;
        };
        self.0.iter().any(|(kid, key_type, key)| {
            let is_named = kid.is_none() || jwt.header.kid.is_none() || *kid == jwt.header.kid;
            is_named
                && *key_type == wanted
                && crypto::verify(&jwt.signature, jwt.signed.as_bytes(), key, algorithm)
                    .unwrap_or(false)
        })
    }
}

fn public_key(jwk: &Value) -> Option<(KeyType, DecodingKey)> {
    // Libraries differ in whether they write the leading zeros of a number.
    let number = |name: &str| {
        let bytes = bytes(jwk[name].as_str()?)?;
        Some(
            bytes
                .into_iter()
                .skip_while(|it| *it == 0)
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
            DecodingKey::from_ed_der(&bytes(jwk["x"].as_str()?)?),
        ),
        _ => return None,
    })
}

fn bytes(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}
