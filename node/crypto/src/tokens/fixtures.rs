//! Test fixtures for this module: a cluster's keys, a session, and functions that sign any string
//! with the signing key.

use super::{Expect, MintParams, SigningKeys, initial_keyring};
use crate::secret::{ClusterSecret, SecretRing};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_model::domain::{
    Alg, Factor, Keyring, Policy, Session, SessionId, Timestamp, TokenHash,
};
use curfew_platform::random;
use std::sync::OnceLock;

pub(super) const ISSUER: &str = "https://sessions.example.com";
pub(super) const AUDIENCE: &str = "billing";
/// 2026-01-01T10:00:00.500Z. The half second makes rounding visible.
pub(super) const NOW: Timestamp = Timestamp(1_767_261_600_500);
pub(super) const NOW_SECONDS: u64 = 1_767_261_600;

pub(super) fn secret_ring() -> SecretRing {
    SecretRing::new(vec![ClusterSecret::from_bytes(&[7; 32]).unwrap()]).unwrap()
}

pub(super) fn keyring() -> Keyring {
    initial_keyring(
        &secret_ring(),
        NOW,
        &Policy::default(),
        [random::bytes(), random::bytes()],
    )
}

pub(super) fn keys() -> SigningKeys {
    SigningKeys::load(&keyring(), &secret_ring()).unwrap()
}

/// Returns a keyring for `alg`. It is cached because RSA key generation is slow.
pub(super) fn cached_keyring(alg: Alg) -> &'static Keyring {
    static KEYRINGS: [OnceLock<Keyring>; 3] = [const { OnceLock::new() }; 3];
    let index = Alg::ALL
        .iter()
        .position(|candidate| *candidate == alg)
        .unwrap();
    let policy = Policy {
        jwt_alg: alg,
        ..Policy::default()
    };
    KEYRINGS[index].get_or_init(|| {
        initial_keyring(
            &secret_ring(),
            NOW,
            &policy,
            [random::bytes(), random::bytes()],
        )
    })
}

pub(super) fn keys_for_alg(alg: Alg) -> SigningKeys {
    SigningKeys::load(cached_keyring(alg), &secret_ring()).unwrap()
}

pub(super) fn session() -> Session {
    Session {
        id: SessionId([1; 16]),
        rev: 4711,
        user_id: Some("user-123".to_owned()),
        token: TokenHash([2; 32]),
        client_id: "web".to_owned(),
        started_at: NOW,
        last_seen_at: NOW,
        expires_at: NOW.plus_ms(86_400_000),
        idle_timeout_ms: None,
        attributes: "{}".to_owned(),
        claims: "{}".to_owned(),
        factors: Vec::new(),
        audience: vec![AUDIENCE.to_owned()],
        version: 1,
        ended: None,
        stored_key: None,
        changed_at: 0,
        actor: None,
        rotation: None,
        replaced_tokens: Vec::new(),
        max_age_at: None,
        browser: None,
        is_provisional: false,
        tags: Vec::new(),
        limits: Default::default(),
        token_replaced_at: 0,
    }
}

pub(super) fn factor(method: &str, at: Timestamp) -> Factor {
    Factor {
        method: method.to_owned(),
        at,
    }
}

pub(super) fn mint_params<'a>(session: &'a Session, policy: &'a Policy) -> MintParams<'a> {
    MintParams {
        issuer: ISSUER,
        session,
        policy,
        now: NOW,
        jti: [3; 16],
    }
}

pub(super) fn expectations() -> Expect<'static> {
    Expect {
        issuer: ISSUER,
        audience: Some(AUDIENCE),
        leeway_seconds: 5,
        now_ms: NOW.0,
        max_ttl_seconds: 300,
        allow_expired: false,
    }
}

/// The names and JSON values of an object's fields, in order.
pub(super) type JsonFields = Vec<(&'static str, String)>;

pub(super) fn header(kid: &str) -> JsonFields {
    header_for_alg(Alg::Es256, kid)
}

pub(super) fn header_for_alg(alg: Alg, kid: &str) -> JsonFields {
    vec![
        ("alg", format!("\"{}\"", alg.name())),
        ("typ", r#""at+jwt""#.to_owned()),
        ("kid", format!("\"{kid}\"")),
    ]
}

pub(super) fn claims() -> JsonFields {
    vec![
        ("iss", format!("\"{ISSUER}\"")),
        ("sub", r#""user-123""#.to_owned()),
        ("aud", format!("\"{AUDIENCE}\"")),
        ("client_id", r#""web""#.to_owned()),
        ("exp", (NOW_SECONDS + 300).to_string()),
        ("iat", NOW_SECONDS.to_string()),
        ("jti", r#""AAAA""#.to_owned()),
        ("sid", format!("\"{}\"", SessionId([1; 16]))),
        ("rev", "4711".to_owned()),
    ]
}

/// Replaces the field `name`, or appends it if it is missing.
pub(super) fn with_field(mut fields: JsonFields, name: &'static str, json: &str) -> JsonFields {
    match fields
        .iter_mut()
        .find(|(field_name, _)| *field_name == name)
    {
        Some((_, value)) => json.clone_into(value),
        None => fields.push((name, json.to_owned())),
    }
    fields
}

pub(super) fn without_field(mut fields: JsonFields, name: &str) -> JsonFields {
    fields.retain(|(field_name, _)| *field_name != name);
    fields
}

pub(super) fn to_json(fields: &JsonFields) -> String {
    let fields: Vec<String> = fields
        .iter()
        .map(|(name, json)| format!("\"{name}\":{json}"))
        .collect();
    format!("{{{}}}", fields.join(","))
}

/// Signs an arbitrary header and payload. The signature is valid, so only the validation rules can
/// reject the token.
pub(super) fn sign(keys: &SigningKeys, header: &[u8], payload: &[u8]) -> String {
    sign_text(keys, &format!("{}.{}", encode(header), encode(payload)))
}

/// Signs a string verbatim.
pub(super) fn sign_text(keys: &SigningKeys, message: &str) -> String {
    format!(
        "{message}.{}",
        keys.signer().unwrap().sign(message).unwrap()
    )
}

pub(super) fn encode(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}
