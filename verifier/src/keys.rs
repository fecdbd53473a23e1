//! Parses and stores the cluster's public keys (JWKS).

use crate::jwt::{self, Header, JsonError, JwkError, Jws, VerifyingKey};
use jsonwebtoken::jwk::Jwk;
use serde_json::Value;
use std::fmt;
use std::sync::OnceLock;

/// The maximum number of keys in a set. A cluster normally has only a few.
pub const KEYS_MAX: usize = 64;
/// The maximum size of a JWKS.
pub const JWKS_MAX_BYTES: usize = 256 * 1024;
const JWKS_DEPTH_MAX: usize = 6;
/// The algorithms that Curfew signs with. Keys of other algorithms are skipped, so that a later
/// release can add some.
const ALGORITHMS: &[&str] = &["ES256", "RS256", "EdDSA"];
const KEY_TYPES: &[&str] = &["EC", "RSA", "OKP"];
/// The fields that describe a key. All of them are strings.
const PARAMETERS: &[&str] = &["kty", "alg", "crv", "x", "y", "n", "e"];
/// The fields that restrict how a key is used.
const USAGE_FIELDS: [&str; 2] = ["use", "key_ops"];

/// Why a JWKS was rejected. An ambiguous set is rejected entirely, never used in part.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KeysError {
    /// Longer than [`JWKS_MAX_BYTES`].
    #[error("the key set is longer than {JWKS_MAX_BYTES} bytes")]
    TooLong,
    /// Not a JSON object, or an ambiguous one.
    #[error("the key set cannot be read: {0}")]
    Json(JsonError),
    /// The `keys` array is missing.
    #[error("the key set has no array \"keys\"")]
    NoKeys,
    /// There are more than [`KEYS_MAX`] keys.
    #[error("the key set has more than {KEYS_MAX} keys")]
    TooMany,
    /// The set contains a secret key.
    #[error("the key set contains a secret key")]
    Shared,
    /// A key has no `kid`, or one that is not 1 to 64 characters of base64url.
    #[error("a key of the key set has no valid kid")]
    Kid,
    /// Two keys have the same `kid`.
    #[error("two keys of the key set have the kid {0}")]
    Twice(String),
    /// A key cannot be used.
    #[error("the key {kid} of the key set cannot be used: {source}")]
    Key {
        /// The `kid` of the key.
        kid: String,
        /// The reason.
        source: JwkError,
    },
}

/// The public keys of a cluster, by `kid`.
#[derive(Default)]
pub struct Keys(Vec<KeyEntry>);

struct KeyEntry {
    kid: String,
    jwk: Jwk,
    verifying_key: VerifyingKey,
    /// The header of the first JWT verified with this key. All JWTs signed by a key have the same
    /// header, so it is parsed only once.
    header: OnceLock<Header>,
}

impl Keys {
    /// Reads a JWK Set (RFC 7517 section 5).
    pub fn from_jwks(bytes: &[u8]) -> Result<Self, KeysError> {
        if bytes.len() > JWKS_MAX_BYTES {
            return Err(KeysError::TooLong);
        }
        let mut set = jwt::object(bytes, JWKS_DEPTH_MAX).map_err(KeysError::Json)?;
        let Some(Value::Array(jwks)) = set.remove("keys") else {
            return Err(KeysError::NoKeys);
        };
        if jwks.len() > KEYS_MAX {
            return Err(KeysError::TooMany);
        }
        // Check the `kid` of skipped keys too.
        let kids = jwks.iter().map(parse_kid).collect::<Result<Vec<_>, _>>()?;
        if let Some(duplicate) = kids
            .iter()
            .enumerate()
            .find_map(|(index, kid)| kids[..index].contains(kid).then_some(kid))
        {
            return Err(KeysError::Twice(duplicate.clone()));
        }
        let keys: Vec<Option<KeyEntry>> = kids
            .into_iter()
            .zip(jwks)
            .map(|(kid, jwk)| KeyEntry::parse(kid, jwk))
            .collect::<Result<_, _>>()?;
        Ok(Self(keys.into_iter().flatten().collect()))
    }

    /// Returns the key with this `kid`.
    pub fn get(&self, kid: &str) -> Option<&VerifyingKey> {
        self.0
            .iter()
            .find(|key| key.kid == kid)
            .map(|key| &key.verifying_key)
    }

    /// Returns the cached header whose encoded form is `text`.
    pub(crate) fn cached_header(&self, text: &str) -> Option<&Header> {
        self.0
            .iter()
            .filter_map(|key| key.header.get())
            .find(|header| header.text() == text)
    }

    /// Caches the header of a JWT whose signature has been verified.
    pub(crate) fn cache_header(&self, jws: &Jws<'_>) {
        if let Some(key) = self.0.iter().find(|key| *jws.kid() == key.kid) {
            key.header.get_or_init(|| jws.header().clone());
        }
    }

    /// Returns the key IDs in JWKS order.
    pub fn kids(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|key| key.kid.as_str())
    }

    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl KeyEntry {
    /// Parses a key. Returns `None` if its type or algorithm is unsupported.
    fn parse(kid: String, mut jwk: Value) -> Result<Option<Self>, KeysError> {
        let kty = jwk["kty"].as_str();
        let alg = jwk["alg"].as_str();
        if kty == Some("oct") {
            return Err(KeysError::Shared);
        }
        if kty.is_some_and(|kty| !KEY_TYPES.contains(&kty))
            || alg.is_some_and(|alg| !ALGORITHMS.contains(&alg))
        {
            return Ok(None);
        }
        let key_error = |source| KeysError::Key {
            kid: kid.clone(),
            source,
        };
        // `jsonwebtoken` treats null as a missing field, which would allow any use.
        if USAGE_FIELDS
            .iter()
            .any(|name| jwk.get(name) == Some(&Value::Null))
        {
            return Err(key_error(JwkError::Use));
        }
        // Filter the fields, because `jsonwebtoken` validates some that we ignore and parses
        // `{"EC":null}` as `"EC"`.
        if let Some(fields) = jwk.as_object_mut() {
            fields.retain(|name, value| {
                let name = name.as_str();
                USAGE_FIELDS.contains(&name) || (PARAMETERS.contains(&name) && value.is_string())
            });
        }
        let jwk: Jwk = serde_json::from_value(jwk).map_err(|_| key_error(JwkError::Parameters))?;
        let verifying_key = VerifyingKey::from_jwk(&jwk).map_err(key_error)?;
        Ok(Some(Self {
            kid,
            jwk,
            verifying_key,
            header: OnceLock::new(),
        }))
    }
}

fn parse_kid(jwk: &Value) -> Result<String, KeysError> {
    jwk["kid"]
        .as_str()
        .filter(|kid| jwt::is_valid_kid(kid))
        .map(ToOwned::to_owned)
        .ok_or(KeysError::Kid)
}

impl PartialEq for Keys {
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len()
            && self
                .0
                .iter()
                .zip(&other.0)
                .all(|(a, b)| a.kid == b.kid && a.jwk == b.jwk)
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.kids()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{Signer, jwks};
    use serde_json::json;

    fn jwk_with_field(signer: &Signer, name: &str, value: Value) -> Value {
        let mut jwk = signer.jwk.clone();
        jwk[name] = value;
        jwk
    }

    fn parse_kids(keys: &[Value]) -> Result<Vec<String>, KeysError> {
        let set = json!({ "keys": keys }).to_string();
        Keys::from_jwks(set.as_bytes()).map(|keys| keys.kids().map(ToOwned::to_owned).collect())
    }

    #[test]
    fn key_of_each_algorithm_is_found_by_kid() {
        let signers =
            ["ES256", "EdDSA", "RS256"].map(|alg| Signer::new(alg, &format!("kid-{alg}")));
        let keys = Keys::from_jwks(jwks(&signers.each_ref()).as_bytes()).unwrap();
        assert_eq!(
            keys.kids().collect::<Vec<_>>(),
            ["kid-ES256", "kid-EdDSA", "kid-RS256"]
        );
        assert!(
            keys.get("kid-RS256").is_some()
                && keys.get("kid-rs256").is_none()
                && keys.get("").is_none()
        );
        assert!(Keys::from_jwks(br#"{"keys":[]}"#).unwrap().is_empty());
        assert_eq!(
            Keys::from_jwks(jwks(&signers.each_ref()).as_bytes()).unwrap(),
            keys
        );
        assert_ne!(
            Keys::from_jwks(jwks(&[&signers[0]]).as_bytes()).unwrap(),
            keys
        );
    }

    #[test]
    fn ambiguous_key_set_is_rejected() {
        let first = Signer::new("ES256", "k1");
        let second = Signer::new("ES256", "k2");
        let unsupported_key =
            |kid: &str| json!({"kty": "AKP", "kid": kid, "alg": "ML-DSA-44", "pub": "AAAA"});
        let key_error = |source| {
            Err(KeysError::Key {
                kid: "k1".to_owned(),
                source,
            })
        };
        let cases = [
            (
                vec![
                    first.jwk.clone(),
                    jwk_with_field(&second, "kid", json!("k1")),
                ],
                Err(KeysError::Twice("k1".to_owned())),
            ),
            (
                vec![unsupported_key("k1"), first.jwk.clone()],
                Err(KeysError::Twice("k1".to_owned())),
            ),
            (
                vec![first.jwk.clone(), unsupported_key("k1")],
                Err(KeysError::Twice("k1".to_owned())),
            ),
            (
                vec![first.jwk.clone(), unsupported_key("k 2")],
                Err(KeysError::Kid),
            ),
            (
                vec![jwk_with_field(&first, "kid", Value::Null)],
                Err(KeysError::Kid),
            ),
            (
                vec![jwk_with_field(&first, "kid", json!("../k"))],
                Err(KeysError::Kid),
            ),
            (
                vec![jwk_with_field(&first, "kid", json!("k".repeat(65)))],
                Err(KeysError::Kid),
            ),
            (
                vec![json!({"kty": "oct", "kid": "k1", "alg": "HS256", "k": "AAAA"})],
                Err(KeysError::Shared),
            ),
            (
                vec![jwk_with_field(&first, "use", json!("enc"))],
                key_error(JwkError::Use),
            ),
            (
                vec![jwk_with_field(&first, "key_ops", json!(["sign"]))],
                key_error(JwkError::Use),
            ),
            (
                vec![jwk_with_field(&first, "alg", Value::Null)],
                key_error(JwkError::Alg),
            ),
            (
                vec![jwk_with_field(&first, "alg", json!("RS256"))],
                key_error(JwkError::Alg),
            ),
            (
                vec![jwk_with_field(&first, "crv", json!("P-384"))],
                key_error(JwkError::Alg),
            ),
            (
                vec![jwk_with_field(&first, "x", json!("AA"))],
                key_error(JwkError::Parameters),
            ),
            (
                vec![jwk_with_field(&first, "x", json!(7))],
                key_error(JwkError::Alg),
            ),
            (vec![json!([])], Err(KeysError::Kid)),
            (
                (0..65)
                    .map(|n| jwk_with_field(&first, "kid", json!(format!("k{n}"))))
                    .collect(),
                Err(KeysError::TooMany),
            ),
        ];
        for (keys, expected) in cases {
            assert_eq!(parse_kids(&keys), expected.map(|()| Vec::new()), "{keys:?}");
        }
        let parse_error = |bytes: &[u8]| Keys::from_jwks(bytes).unwrap_err();
        assert_eq!(parse_error(b"{}"), KeysError::NoKeys);
        assert_eq!(parse_error(br#"{"keys":{}}"#), KeysError::NoKeys);
        assert_eq!(
            parse_error(br#"{"keys":[],"keys":[]}"#),
            KeysError::Json(JsonError::Duplicate)
        );
        assert_eq!(parse_error(b"[]"), KeysError::Json(JsonError::NotAnObject));
        assert_eq!(parse_error(&[b' '; JWKS_MAX_BYTES + 1]), KeysError::TooLong);
    }

    #[test]
    fn unsupported_keys_are_skipped() {
        let signer = Signer::new("ES256", "k1");
        let unsupported = [
            json!({"kty": "AKP", "kid": "k2", "alg": "ML-DSA-44", "pub": "AAAA"}),
            json!({"kty": "OKP", "crv": "Ed25519", "kid": "k3", "alg": "Ed25519", "x": "AAAA"}),
            json!({"kty": "EC", "crv": "P-521", "kid": "k4", "alg": "ES512", "x": "AAAA", "y": "AAAA"}),
        ];
        assert_eq!(
            parse_kids(&[&unsupported[..], &[signer.jwk]].concat()),
            Ok(vec!["k1".to_owned()])
        );
    }
}
