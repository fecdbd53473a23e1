//! Checks that the JWTs that Curfew issues or accepts decode to the same claims with
//! `jsonwebtoken::decode`. `PROPTEST_RNG_SEED` determines the claims and the mutations.
//!
//! The comparison is one-way, because Curfew rejects many JWTs that `jsonwebtoken` accepts.

use super::fixtures::{
    self, AUDIENCE, ISSUER, JsonFields, NOW, NOW_SECONDS, encode, expectations, sign, with_field,
};
use super::{ProviderJwt, ProviderKeySet, SigningKeys};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{self, EcdsaKeyPair, KeyPair as _, RsaKeyPair};
use curfew_model::domain::{Actor, Alg, Policy, Session, SessionId};
use curfew_verifier::clock::Clock;
use curfew_verifier::core::Core;
use curfew_verifier::freshness::{Anchors, Beat};
use curfew_verifier::jwt::Claims;
use curfew_verifier::{Keys, Settings};
use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{DecodingKey, Validation};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use serde_json::{Value, json};
use std::cell::Cell;
use std::sync::Arc;

const TEXT_PATTERN: &str = r#"[a-z"\\/\x00\n\x7fé\u{2028}\u{ffff}😀]{1,8}"#;

#[test]
fn issued_jwts_decode_to_the_same_claims() {
    for decoders in Alg::ALL.map(Decoders::new) {
        proptest!(|(session in sessions())| {
            let minted = decoders.node.mint(fixtures::mint_params(&session, &Policy::default())).unwrap();
            let claims = decoders.compare(&minted.jwt).expect("an issued JWT is accepted");
            assert_eq!(claims["sub"], session.user());
            assert_eq!(claims["sid"], session.id.to_string());
            assert_eq!(claims["rev"], session.rev);
            assert_eq!(claims["exp"], minted.expires_at.unix_seconds());
            assert_eq!(json!({"custom": claims["custom"]}).to_string(), session.claims);
        });
    }
}

#[test]
fn unusual_jwts_decode_to_the_same_claims() {
    for decoders in Alg::ALL.map(Decoders::new) {
        proptest!(|(header in decoders.headers(), payload in payloads())| {
            let jwt = sign(&decoders.node, header.as_bytes(), payload.as_bytes());
            prop_assert!(decoders.compare(&jwt).is_some());
        });
    }
}

#[test]
fn mutated_jwts_are_rejected_or_decode_to_the_same_claims() {
    for decoders in Alg::ALL.map(Decoders::new) {
        let accepted = Cell::new(0);
        proptest!(|(header in decoders.headers(), payload in payloads(), edit in edits())| {
            let keys = &decoders.node;
            let original = sign(keys, header.as_bytes(), payload.as_bytes());
            for jwt in [
                sign(keys, &edit.apply(&header), payload.as_bytes()),
                sign(keys, header.as_bytes(), &edit.apply(&payload)),
                String::from_utf8_lossy(&edit.apply(&original)).into_owned(),
            ] {
                accepted.set(accepted.get() + u32::from(decoders.compare(&jwt).is_some()));
            }
        });
        assert!(accepted.get() > 0, "no mutated JWT was compared");
    }
}

/// This is a known difference: `jsonwebtoken` checks the type of header fields that Curfew ignores.
/// Curfew never issues such a header, and the signature covers it.
#[test]
fn only_jsonwebtoken_checks_the_type_of_unused_header_fields() {
    let decoders = Decoders::new(Alg::Es256);
    let payload = fixtures::to_json(&fixtures::claims());
    for name in ["x5t", "x5t#S256", "url", "nonce"] {
        let header = fixtures::to_json(&with_field(decoders.header.clone(), name, "1"));
        let jwt = sign(&decoders.node, header.as_bytes(), payload.as_bytes());
        assert!(decoders.node.verify(&jwt, expectations()).is_ok(), "{name}");
        assert!(jsonwebtoken::decode_header(&jwt).is_err(), "{name}");
    }
}

#[test]
fn provider_jwts_decode_to_the_same_claims() {
    let rng = SystemRandom::new();
    let rsa = RsaKeyPair::generate(KeySize::Rsa2048).unwrap();
    // In the DER encoding of a 2048-bit key, the modulus starts at offset 9.
    let modulus = encode(&rsa.public_key().as_ref()[9..265]);
    for (alg, padding) in [
        ("RS256", &signature::RSA_PKCS1_SHA256),
        ("RS384", &signature::RSA_PKCS1_SHA384),
        ("RS512", &signature::RSA_PKCS1_SHA512),
        ("PS256", &signature::RSA_PSS_SHA256),
        ("PS384", &signature::RSA_PSS_SHA384),
        ("PS512", &signature::RSA_PSS_SHA512),
    ] {
        let jwk = json!({"kty": "RSA", "n": modulus, "e": "AQAB"});
        compare_provider_jwts(alg, jwk, |message| {
            let mut signature = [0; 256];
            rsa.sign(padding, &rng, message, &mut signature).unwrap();
            encode(&signature)
        });
    }
    for (alg, curve, scheme) in [
        (
            "ES256",
            "P-256",
            &signature::ECDSA_P256_SHA256_FIXED_SIGNING,
        ),
        (
            "ES384",
            "P-384",
            &signature::ECDSA_P384_SHA384_FIXED_SIGNING,
        ),
    ] {
        let key = EcdsaKeyPair::generate(scheme).unwrap();
        let point = &key.public_key().as_ref()[1..];
        let (x, y) = point.split_at(point.len() / 2);
        let jwk = json!({"kty": "EC", "crv": curve, "x": encode(x), "y": encode(y)});
        compare_provider_jwts(alg, jwk, |message| {
            encode(key.sign(&rng, message).unwrap().as_ref())
        });
    }
    let key = signature::Ed25519KeyPair::generate().unwrap();
    let jwk = json!({"kty": "OKP", "crv": "Ed25519", "x": encode(key.public_key().as_ref())});
    compare_provider_jwts("EdDSA", jwk, |message| encode(key.sign(message).as_ref()));
}

fn compare_provider_jwts(alg: &str, jwk: Value, sign: impl Fn(&[u8]) -> String) {
    let keys = ProviderKeySet::from_jwks(&json!({"keys": [jwk]})).unwrap();
    let key = DecodingKey::from_jwk(&serde_json::from_value(jwk).unwrap()).unwrap();
    let header = encode(json!({"alg": alg}).to_string().as_bytes());
    proptest!(ProptestConfig::with_cases(32), |(payload in payloads())| {
        let message = format!("{header}.{}", encode(payload.as_bytes()));
        let jwt = format!("{message}.{}", sign(message.as_bytes()));
        let parsed = ProviderJwt::decode(&jwt).unwrap();
        assert!(keys.verify_signature(&parsed), "{alg}");
        assert_eq!(json!(parsed.claims()), reference_claims(&jwt, &key, alg));
    });
}

/// A node, a verifier, and `jsonwebtoken`, which all trust the same key.
struct Decoders {
    alg: Alg,
    header: JsonFields,
    node: SigningKeys,
    verifier: Core,
    reference_key: DecodingKey,
}

impl Decoders {
    fn new(alg: Alg) -> Self {
        let node = fixtures::keys_for_alg(alg);
        let settings = Settings {
            issuer: Some(ISSUER.to_owned()),
            audience: Some(AUDIENCE.to_owned()),
            jwt_life_max: std::time::Duration::from_secs(expectations().max_ttl_seconds),
            ..Settings::default()
        };
        let verifier = Core::new(settings, Arc::new(FixedClock));
        verifier.set_keys(Keys::from_jwks(node.jwks().as_bytes()).unwrap());
        let heartbeat = Beat {
            boot: "boot".to_owned(),
            t_ms: 1_000,
            staleness_ms: 0,
            max_staleness_ms: 2_000,
            fresh: true,
        };
        let mut anchors = Anchors::default();
        anchors.note(verifier.reading(), &heartbeat.boot, heartbeat.t_ms);
        verifier.renew(anchors.gain(&heartbeat, verifier.reading()).unwrap());

        let jwks: JwkSet = serde_json::from_str(node.jwks()).unwrap();
        let kid = node.signing_kid().unwrap();
        Self {
            alg,
            header: fixtures::header_for_alg(alg, kid),
            reference_key: DecodingKey::from_jwk(jwks.find(kid).unwrap()).unwrap(),
            node,
            verifier,
        }
    }

    /// Asserts that all decoders agree, and returns the claims unless Curfew rejects the JWT.
    fn compare(&self, jwt: &str) -> Option<Value> {
        let Ok(verified) = self.node.verify(jwt, expectations()) else {
            assert!(self.verifier.verify(jwt).is_err(), "{jwt}");
            return None;
        };
        let expected = reference_claims(jwt, &self.reference_key, self.alg.name());
        assert_same_claims(&verified, &expected);
        let inspected = self.node.inspect(jwt, expectations()).unwrap();
        assert_same_claims(&inspected.verify_signature(None).unwrap(), &expected);
        // The second call can use the verifier's cache.
        for _ in 0..2 {
            assert_same_claims(self.verifier.verify(jwt).unwrap().claims(), &expected);
        }
        Some(expected)
    }

    fn headers(&self) -> impl Strategy<Value = String> + use<> {
        let header = self.header.clone();
        let types = select(&["at+jwt", "application/at+jwt", "JWT"][..]);
        (types, TEXT_PATTERN).prop_flat_map(move |(typ, extra)| {
            let header = with_field(header.clone(), "typ", &json!(typ).to_string());
            serializations(with_field(header, "extra", &json!(extra).to_string()))
        })
    }
}

struct FixedClock;

impl Clock for FixedClock {
    fn boot_us(&self) -> u64 {
        1_000_000_000
    }

    fn wall_ms(&self) -> u64 {
        NOW.0
    }
}

fn reference_claims(jwt: &str, key: &DecodingKey, alg: &str) -> Value {
    let mut validation = Validation::new(alg.parse().unwrap());
    validation.set_issuer(&[ISSUER]);
    validation.set_audience(&[AUDIENCE]);
    validation.set_required_spec_claims(&["iss", "sub", "aud", "exp"]);
    // `jsonwebtoken` would compare `exp` with the system clock.
    validation.validate_exp = false;
    jsonwebtoken::decode(jwt, key, &validation)
        .expect(jwt)
        .claims
}

/// Checks both the typed fields and the map, because separate parsers produce them.
fn assert_same_claims(claims: &Claims, expected: &Value) {
    assert_eq!(json!(claims.all), *expected);
    assert_eq!(expected["sid"], claims.session_id.to_string());
    assert_eq!(expected["sub"], claims.user_id.as_str());
    assert_eq!(expected["jti"], claims.jwt_id.as_str());
    assert_eq!(expected["rev"], claims.rev);
    assert_eq!(expected["iat"], claims.issued_at);
    assert_eq!(expected["exp"], claims.expires_at);
    assert_eq!(expected["nbf"], json!(claims.not_before));
    let audience: Vec<_> = claims
        .audience
        .iter()
        .map(|name| json!(name.as_str()))
        .collect();
    match &expected["aud"] {
        Value::Array(names) => assert_eq!(audience, *names),
        name => assert_eq!(audience, std::slice::from_ref(name)),
    }
}

fn values() -> impl Strategy<Value = Value> {
    let scalar = prop_oneof![
        any::<Option<bool>>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<u64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        TEXT_PATTERN.prop_map(Value::from),
    ];
    scalar.prop_recursive(3, 12, 3, |inner| {
        let names = prop_oneof![TEXT_PATTERN, "sub|aud|exp"];
        prop_oneof![
            vec(inner.clone(), 0..3).prop_map(Value::from),
            btree_map(names, inner, 0..3).prop_map(Value::from_iter),
        ]
    })
}

prop_compose! {
    fn sessions()(
        id in any::<[u8; 16]>(),
        rev in 1..1_u64 << 53,
        user in TEXT_PATTERN,
        audience in vec(TEXT_PATTERN, 0..3),
        methods in vec(TEXT_PATTERN, 0..3),
        actor in prop::option::of(TEXT_PATTERN),
        changed_at in 0..3_u64,
        ttl_ms in 1..600_000_u64,
        custom in values(),
    ) -> Session {
        Session {
            id: SessionId(id),
            rev,
            user_id: Some(user),
            audience: audience.into_iter().chain([AUDIENCE.to_owned()]).collect(),
            factors: methods.iter().map(|method| fixtures::factor(method, NOW)).collect(),
            actor: actor.map(|user_id| {
                Actor { rev, session_id: SessionId(id), user_id, reason: String::new() }
            }),
            changed_at,
            expires_at: NOW.plus_ms(ttl_ms),
            claims: json!({"custom": custom}).to_string(),
            ..fixtures::session()
        }
    }
}

/// Generates valid payloads in forms that Curfew does not issue.
fn payloads() -> impl Strategy<Value = String> {
    let number = r"-?(0|[1-9][0-9]{0,22})(\.[0-9]{1,20})?([eE][+-]?[0-9]{1,2})?";
    (TEXT_PATTERN, values(), number, 0..=NOW_SECONDS, 0..3_usize).prop_flat_map(
        |(text, custom, number, not_before, form)| {
            let audiences = [json!(AUDIENCE), json!([AUDIENCE]), json!([text, AUDIENCE])];
            let mut fields = with_field(fixtures::claims(), "number", &number);
            for (name, value) in [
                ("sub", &json!(text)),
                ("aud", &audiences[form]),
                ("nbf", &json!(not_before)),
                ("custom", &custom),
            ] {
                fields = with_field(fields, name, &value.to_string());
            }
            serializations(fields)
        },
    )
}

/// Serializes an object with a random field order, white space, and escapes.
fn serializations(fields: JsonFields) -> impl Strategy<Value = String> {
    let styles = vec(any::<[bool; 2]>(), fields.len());
    (Just(fields).prop_shuffle(), styles, "[ \t\r\n]{0,2}").prop_map(|(fields, styles, space)| {
        let mut parts = Vec::new();
        for ((name, value), [escape_name, escape_value]) in fields.into_iter().zip(styles) {
            let name = escape_string_if(escape_name, json!(name).to_string());
            let value = escape_string_if(escape_value, value);
            parts.push(["", &name, ":", &value, ""].join(&space));
        }
        format!("{space}{{{}}}{space}", parts.join(","))
    })
}

fn escape_string_if(should_escape: bool, json: String) -> String {
    match serde_json::from_str::<String>(&json) {
        Ok(text) if should_escape => {
            let units = text.encode_utf16().map(|unit| format!("\\u{unit:04x}"));
            format!("\"{}\"", units.collect::<Vec<_>>().concat())
        }
        _ => json,
    }
}

/// A mutation that replaces a few bytes of the input.
#[derive(Debug)]
struct Edit {
    position: Index,
    removed_len: usize,
    inserted: Vec<u8>,
}

impl Edit {
    fn apply(&self, text: &str) -> Vec<u8> {
        let (before, rest) = text
            .as_bytes()
            .split_at(self.position.index(text.len() + 1));
        let after = rest.get(self.removed_len..).unwrap_or_default();
        [before, &self.inserted, after].concat()
    }
}

fn edits() -> impl Strategy<Value = Edit> {
    let syntax = r#"[0-9a-f"\\{}\[\],:.=+ -]|\\ud800|\\u0000|e999|"sub":"x",|,"rev":1"#;
    let inserted = prop_oneof![3 => syntax.prop_map(String::into_bytes), 1 => vec(any::<u8>(), 1)];
    (any::<Index>(), 0..3_usize, inserted).prop_map(|(position, removed_len, inserted)| Edit {
        position,
        removed_len,
        inserted,
    })
}
