//! Checks `Jws::parse` and `VerifyingKey::check` against the public Wycheproof vectors for JWS and
//! JWK. The vectors are not in the repository, so these tests belong to no tier and require
//! `CURFEW_VECTORS`.

use aws_lc_rs::hmac;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine as _, alphabet};
use curfew_verifier::Keys;
use curfew_verifier::jwt::{Jws, JwsError, VerifyingKey};
use jsonwebtoken::jwk::Jwk;
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::Path;

/// Vectors whose expected result is wrong.
const JWS_EXCEPTIONS: &[(u64, &str)] = &[
    (346, "the key says PS256, the token PS384"),
    (347, "the key says ES521, which is no algorithm"),
    (350, "the key says PS256, the token PS384"),
    (351, "the key says ES521, which is no algorithm"),
    (367, "marked invalid, but well-formed and correctly signed"),
    (370, "marked invalid, but well-formed and correctly signed"),
    (372, "marked valid, but has a question mark in its header"),
    (373, "marked valid, but has a question mark in its payload"),
];

/// Vectors that don't apply to this layer. `Keys::from_jwks` checks key sets, and a cluster never
/// generates ROCA or HMAC keys.
const KEY_EXCEPTIONS: &[(u64, &str)] = &[
    (1, "a set with shared secrets and public keys"),
    (4, "a set with one kid twice"),
    (7, "an RSA key of the ROCA generator"),
    (10, "a short HMAC key"),
    (11, "a short HMAC key"),
    (12, "a short HMAC key"),
    (16, "an empty HMAC key"),
    (17, "an empty HMAC key"),
    (18, "an empty HMAC key"),
];

#[derive(Deserialize)]
struct Vectors {
    #[serde(rename = "numberOfTests")]
    number_of_tests: usize,
    #[serde(rename = "testGroups")]
    groups: Vec<Group>,
}

#[derive(Deserialize)]
struct Group {
    /// The only field set for symmetric keys.
    private: Option<Value>,
    public: Option<Value>,
    tests: Vec<Test>,
}

#[derive(Deserialize)]
struct Test {
    #[serde(rename = "tcId")]
    id: u64,
    comment: String,
    result: String,
    jws: Value,
}

fn load_vectors(file: &str) -> Vectors {
    let dir = std::env::var_os("CURFEW_VECTORS")
        .expect("CURFEW_VECTORS must be set to a directory that contains wycheproof/");
    let path = Path::new(&dir).join("wycheproof").join(file);
    let bytes = std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let vectors: Vectors = serde_json::from_slice(&bytes).expect("valid test vector JSON");
    let count: usize = vectors.groups.iter().map(|group| group.tests.len()).sum();
    assert_eq!(count, vectors.number_of_tests, "vectors are missing");
    vectors
}

/// The verifier doesn't support HMAC, but most malformed-token vectors use it. The test therefore
/// checks the HMAC itself and leaves all encoding checks to the verifier.
enum Key {
    Public(Box<VerifyingKey>),
    Hmac { alg: String, key: Box<hmac::Key> },
}

const LENIENT_BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::URL_SAFE,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

impl Key {
    fn from_jwk(jwk: Value) -> Option<Self> {
        if jwk["kty"] != "oct" {
            return public_key(jwk).map(|key| Self::Public(key.into()));
        }
        let alg = jwk["alg"].as_str()?.to_owned();
        let algorithm = match alg.as_str() {
            "HS256" => hmac::HMAC_SHA256,
            "HS384" => hmac::HMAC_SHA384,
            "HS512" => hmac::HMAC_SHA512,
            _ => return None,
        };
        let secret = LENIENT_BASE64.decode(jwk["k"].as_str()?).ok()?;
        let key = hmac::Key::new(algorithm, &secret).into();
        assert!(
            public_key(jwk).is_none(),
            "the verifier accepts an HMAC key"
        );
        Some(Self::Hmac { alg, key })
    }

    fn accepts(&self, text: &str) -> bool {
        let Ok(jws) = Jws::parse(text) else {
            return false;
        };
        match self {
            Self::Public(key) => key.check(&jws).is_ok(),
            Self::Hmac { alg, key } => {
                let (message, signature) = text.rsplit_once('.').expect("a JWS has three parts");
                let is_authentic =
                    |tag: Vec<u8>| hmac::verify(key, message.as_bytes(), &tag).is_ok();
                jws.alg() == alg
                    && has_valid_encoding(signature)
                    && LENIENT_BASE64.decode(signature).is_ok_and(is_authentic)
            }
        }
    }
}

fn public_key(jwk: Value) -> Option<VerifyingKey> {
    VerifyingKey::from_jwk(&serde_json::from_value::<Jwk>(jwk).ok()?).ok()
}

/// Whether the verifier can decode a signature. The result is the same for every key.
fn has_valid_encoding(signature: &str) -> bool {
    let x = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
    let key = public_key(json!({"kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "x": x}));
    let key = key.expect("the key from RFC 8037 is valid");
    key.check_signature(b"", signature) != Err(JwsError::Encoding)
}

#[test]
fn jws_vectors_match_with_known_exceptions() {
    let vectors = load_vectors("json_web_signature_test.json");
    assert_vectors_pass_except(vectors, JWS_EXCEPTIONS);
}

#[test]
fn key_vectors_match_with_known_exceptions() {
    let vectors = load_vectors("json_web_key_test.json");
    assert_vectors_pass_except(vectors, KEY_EXCEPTIONS);
}

#[test]
fn invalid_key_sets_are_rejected() {
    let vectors = load_vectors("json_web_key_test.json");
    let set_count = vectors
        .groups
        .iter()
        .flat_map(|group| &group.tests)
        .filter(|test| test.id == 1 || test.id == 4)
        .count();
    assert_eq!(set_count, 2);
    for group in vectors
        .groups
        .iter()
        .filter(|group| group.tests.iter().any(|test| [1, 4].contains(&test.id)))
    {
        let set = group
            .public
            .as_ref()
            .or(group.private.as_ref())
            .expect("each group has a key");
        assert!(
            Keys::from_jwks(set.to_string().as_bytes()).is_err(),
            "{set}"
        );
    }
}

fn assert_vectors_pass_except(vectors: Vectors, exceptions: &[(u64, &str)]) {
    let mut disagreements = Vec::new();
    for group in vectors.groups {
        let keys = parse_keys(
            group
                .public
                .or(group.private)
                .expect("each group has a key"),
        );
        for test in group.tests {
            let jws = test.jws;
            // The JWS JSON serialization is unsupported and must be rejected.
            let text = jws
                .as_str()
                .map_or_else(|| jws.to_string(), ToOwned::to_owned);
            if keys.iter().any(|key| key.accepts(&text)) != (test.result == "valid") {
                disagreements.push((test.id, test.comment));
            }
        }
    }
    let expected: Vec<u64> = exceptions.iter().map(|(id, _)| *id).collect();
    let actual: Vec<u64> = disagreements.iter().map(|(id, _)| *id).collect();
    assert_eq!(actual, expected, "disagreements: {disagreements:?}");
}

/// Returns the usable keys in a JWK or JWK Set.
fn parse_keys(mut jwk: Value) -> Vec<Key> {
    let jwks = jwk
        .get_mut("keys")
        .map(Value::take)
        .and_then(|keys| keys.as_array().cloned())
        .unwrap_or_else(|| vec![jwk]);
    jwks.into_iter().filter_map(Key::from_jwk).collect()
}
