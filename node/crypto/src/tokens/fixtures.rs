//! Test fixtures for this module: a cluster's keys, a session, and functions that sign any string
//! with the signing key.

use super::{Expect, Mint, SigningKeys, first_keyring};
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

pub(super) fn ring() -> SecretRing {
    SecretRing::new(vec![ClusterSecret::from_bytes(&[7; 32]).unwrap()]).unwrap()
}

pub(super) fn keyring() -> Keyring {
    first_keyring(
        &ring(),
        NOW,
        &Policy::default(),
        [random::bytes(), random::bytes()],
    )
}

pub(super) fn keys() -> SigningKeys {
    SigningKeys::open(&keyring(), &ring()).unwrap()
}

/// Returns a keyring for `alg`. It is cached because RSA key generation is slow.
pub(super) fn keyring_of(alg: Alg) -> &'static Keyring {
    static MADE: [OnceLock<Keyring>; 3] = [const { OnceLock::new() }; 3];
    let at = Alg::ALL.iter().position(|other| *other == alg).unwrap();
    let policy = Policy {
        jwt_alg: alg,
        ..Policy::default()
    };
    MADE[at]
        .get_or_init(|| first_keyring(&ring(), NOW, &policy, [random::bytes(), random::bytes()]))
}

pub(super) fn keys_of(alg: Alg) -> SigningKeys {
    SigningKeys::open(keyring_of(alg), &ring()).unwrap()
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
        own_key: None,
        changed_at: 0,
        actor: None,
        rotation: None,
    }
}

pub(super) fn factor(method: &str, at: Timestamp) -> Factor {
    Factor {
        method: method.to_owned(),
        at,
    }
}

pub(super) fn mint<'a>(session: &'a Session, policy: &'a Policy) -> Mint<'a> {
    Mint {
        issuer: ISSUER,
        session,
        policy,
        now: NOW,
        jti: [3; 16],
    }
}

pub(super) fn expect() -> Expect<'static> {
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
pub(super) type Members = Vec<(&'static str, String)>;

pub(super) fn header(kid: &str) -> Members {
    header_of(Alg::Es256(()), kid)
}

pub(super) fn header_of(alg: Alg, kid: &str) -> Members {
    vec![
        ("alg", format!("\"{}\"", alg.name())),
        ("typ", r#""at+jwt""#.to_owned()),
        ("kid", format!("\"{kid}\"")),
    ]
}

pub(super) fn claims() -> Members {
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
pub(super) fn with(mut members: Members, name: &'static str, json: &str) -> Members {
    match members.iter_mut().find(|(present, _)| *present == name) {
        Some((_, present)) => json.clone_into(present),
        None => members.push((name, json.to_owned())),
    }
    members
}

pub(super) fn without(mut members: Members, name: &str) -> Members {
    members.retain(|(present, _)| *present != name);
    members
}

pub(super) fn object(members: &Members) -> String {
    let members: Vec<String> = members
        .iter()
        .map(|(name, json)| format!("\"{name}\":{json}"))
        .collect();
    format!("{{{}}}", members.join(","))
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
