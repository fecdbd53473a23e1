//! Mints JWTs. A JWT is a signed statement that a session was active when the JWT was issued. The
//! format is RFC 9068, plus the `sid` and `rev` claims.

use super::signing_keys::encoded_signature_len;
use super::{SigningKeys, VerifiedJwt};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_model::domain::{Acr, Alg, Factor, LogIndex, Policy, Session, SessionId, Timestamp};
use curfew_verifier::jwt::{self, CLAIMS_DEPTH_MAX, JsonError};
use serde::Serialize;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The maximum length of a minted JWT, in bytes. This leaves room for a session's largest allowed
/// claims, and still fits in one header line of common proxies (8 KiB in nginx and Apache).
pub const MINTED_JWT_MAX_BYTES: usize = 8_000;

/// Claims that a session's custom claims must not override, sorted by name. These are the
/// registered claims of RFC 7519 section 4.1, the claims that Curfew sets, and claims that would
/// change the JWT's meaning: key binding, delegation, security events, and status lists.
pub const RESERVED_CLAIMS: &[&str] = &[
    "acr",
    "act",
    "amr",
    "aud",
    "auth_time",
    "azp",
    "client_id",
    "cnf",
    "curfew_acr_times",
    "curfew_change",
    "curfew_tags",
    "events",
    "exp",
    "iat",
    "iss",
    "jti",
    "may_act",
    "nbf",
    "rev",
    "sid",
    "status",
    "sub",
    "sub_id",
];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MintError {
    #[error("there is no signing key")]
    NoSigningKey,
    /// The session's absolute expiration time has passed.
    #[error("the session has expired")]
    Expired,
    /// The JWT would be too long. Contains its length in bytes.
    #[error("the JWT would be {0} bytes long; at most {MINTED_JWT_MAX_BYTES} are allowed")]
    TooLarge(usize),
    /// The session's custom claims are not a valid and unambiguous JSON object.
    #[error("the claims of the session cannot be read: {0}")]
    Claims(JsonError),
    /// The session is anonymous or provisional, so it has no JWT.
    #[error("the session has no user")]
    NoUser,
    #[error("the session has no audience")]
    NoAudience,
    #[error("the signing key failed to sign the JWT")]
    Signing,
}

#[derive(Clone, Copy, Debug)]
pub struct MintParams<'a> {
    /// The `iss` claim.
    pub issuer: &'a str,
    /// The session that the JWT represents. The caller must ensure that it is active.
    pub session: &'a Session,
    /// Determines the JWT's TTL and the factors required for each assurance level.
    pub policy: &'a Policy,
    /// The current cluster time.
    pub now: Timestamp,
    /// Random bytes for the `jti` claim, unique to each JWT.
    pub jti: [u8; 16],
}

/// The fields of a session that appear in its JWTs. The session does not have to exist yet.
#[derive(Clone, Copy, Debug)]
pub struct JwtContent<'a> {
    pub session_id: SessionId,
    pub rev: LogIndex,
    pub changed_at: LogIndex,
    pub user_id: Option<&'a str>,
    /// The user ID of the staff member who is impersonating the user.
    pub actor_id: Option<&'a str>,
    pub client_id: &'a str,
    pub audience: &'a [String],
    pub started_at: Timestamp,
    pub factors: &'a [Factor],
    /// The custom claims, as a JSON object.
    pub claims: &'a str,
    pub tags: &'a [String],
}

impl<'a> From<&'a Session> for JwtContent<'a> {
    fn from(session: &'a Session) -> Self {
        Self {
            session_id: session.id,
            rev: session.rev,
            changed_at: session.changed_at,
            user_id: session.authenticated_user(),
            actor_id: session.actor.as_ref().map(|actor| actor.user_id.as_str()),
            client_id: &session.client_id,
            audience: &session.audience,
            started_at: session.logged_in_at(),
            factors: &session.factors,
            claims: &session.claims,
            tags: &session.tags,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct PresentedJwt<'a> {
    /// The encoded JWT.
    pub jwt: &'a str,
    pub claims: &'a VerifiedJwt,
}

/// A minted JWT and the metadata needed to decide whether it can be reused.
#[derive(Clone)]
pub struct MintedJwt {
    /// The encoded JWT.
    pub jwt: Arc<str>,
    /// The `iat` claim.
    pub issued_at: Timestamp,
    /// The `exp` claim.
    pub expires_at: Timestamp,
    /// The ID of the signing key.
    pub kid: Arc<str>,
    /// The version of the session record that the JWT was minted from.
    pub version: u64,
}

impl MintedJwt {
    /// Returns true if this JWT can be reused instead of minting a new one. More than half of its
    /// lifetime must remain, and it must have been signed by the current signing key.
    ///
    /// It must also have been minted from exactly this version of the session record. A JWT from an
    /// earlier version lacks the latest changes, and one from a later version exposes changes that
    /// the caller has not seen.
    pub fn is_reusable(&self, session: &Session, signing_kid: &str, now: Timestamp) -> bool {
        now < self.reusable_until() && &*self.kid == signing_kid && self.version == session.version
    }

    /// Returns the midpoint of the JWT's lifetime.
    pub fn reusable_until(&self) -> Timestamp {
        self.issued_at
            .plus_ms(self.expires_at.ms_since(self.issued_at) / 2)
    }
}

impl fmt::Debug for MintedJwt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            jwt: _,
            issued_at,
            expires_at,
            kid,
            version,
        } = self;
        write!(
            f,
            "MintedJwt {{ jwt: .., issued_at: {issued_at}, expires_at: {expires_at}, kid: {kid}, version: {version} }}"
        )
    }
}

impl SigningKeys {
    /// Mints a JWT. The policy determines its TTL, but it expires no later than the second in which
    /// the session expires.
    pub fn mint(&self, params: MintParams<'_>) -> Result<MintedJwt, MintError> {
        let signer = self.signer().ok_or(MintError::NoSigningKey)?;
        let (iat, exp) = iat_and_exp(&params)?;
        let payload = build_payload(&params, iat, exp)?;
        let overhead = signer.header.len() + 1 + signer.encoded_signature_len();
        let mut jwt = String::with_capacity(overhead + base64_len(payload.len()));
        jwt.push_str(&signer.header);
        URL_SAFE_NO_PAD.encode_string(payload, &mut jwt);
        check_length(jwt.len(), signer.encoded_signature_len())?;
        let signature = signer.sign(&jwt).ok_or(MintError::Signing)?;
        jwt.push('.');
        jwt.push_str(&signature);
        let kid = signer.kid.clone();
        let version = params.session.version;
        Ok(MintedJwt {
            jwt: jwt.into(),
            issued_at: timestamp_from_seconds(iat),
            expires_at: timestamp_from_seconds(exp),
            kid,
            version,
        })
    }

    /// Converts a verified JWT into a [`MintedJwt`], as if this node had minted it. Returns `None`
    /// unless its payload is byte-for-byte what `mint` would have produced at that time.
    pub fn reconstruct_minted(
        &self,
        presented: PresentedJwt<'_>,
        params: MintParams<'_>,
    ) -> Option<MintedJwt> {
        let PresentedJwt { jwt, claims } = presented;
        let jti = URL_SAFE_NO_PAD
            .decode(&*claims.jwt_id)
            .ok()?
            .try_into()
            .ok()?;
        let minted_at = claims.issued_at.saturating_add(backdate_seconds(&params));
        let params = MintParams {
            now: timestamp_from_seconds(minted_at),
            jti,
            ..params
        };
        let (iat, exp) = iat_and_exp(&params).ok()?;
        let actual_payload = URL_SAFE_NO_PAD.decode(jwt.split('.').nth(1)?).ok()?;
        let is_identical = actual_payload == build_payload(&params, iat, exp).ok()?;
        is_identical.then(|| MintedJwt {
            jwt: jwt.into(),
            issued_at: timestamp_from_seconds(iat),
            expires_at: timestamp_from_seconds(exp),
            kid: claims.kid.as_str().into(),
            version: params.session.version,
        })
    }

    /// Checks, without signing, that the JWT would be within the size limit. Call this before
    /// creating or changing a session, with a `rev` at least as large as the one that the session
    /// will get. The check assumes the longest signature, so that switching algorithms cannot leave
    /// a session without a JWT.
    pub fn check_jwt_size(
        &self,
        content: JwtContent<'_>,
        issuer: &str,
        policy: &Policy,
        now: Timestamp,
    ) -> Result<(), MintError> {
        let signer = self.signer().ok_or(MintError::NoSigningKey)?;
        let check = |payload_bytes| {
            let message_bytes = signer
                .header
                .len()
                .saturating_add(base64_len(payload_bytes));
            check_length(message_bytes, SIGNATURE_MAX_CHARS)
        };
        if payload_bytes_max(content, issuer).map(check) == Some(Ok(())) {
            return Ok(());
        }
        let iat = now.unix_seconds();
        let exp = iat.saturating_add(policy.jwt_ttl_seconds);
        check(encode_payload(content, issuer, policy, [0; 16], iat, exp)?.len())
    }
}

fn base64_len(bytes: usize) -> usize {
    base64::encoded_len(bytes, false).unwrap_or(usize::MAX)
}

/// An upper bound on the fixed part of a payload: claim names, numbers, and IDs.
const PAYLOAD_OVERHEAD_BYTES: usize = 512;
/// The maximum size of one byte after JSON escaping, as in `\u0000`.
const ESCAPED_BYTES_MAX: usize = 6;

/// Returns an upper bound on the payload's length without serializing it, or `None` if
/// serialization might fail.
fn payload_bytes_max(content: JwtContent<'_>, issuer: &str) -> Option<usize> {
    if content.claims != "{}" || content.audience.is_empty() {
        return None;
    }
    let strings = [issuer, content.user_id?, content.client_id]
        .into_iter()
        .chain(content.audience.iter().map(String::as_str))
        .chain(content.factors.iter().map(|factor| factor.method.as_str()))
        .chain(content.actor_id);
    // Add one byte per string. Multiplied by `ESCAPED_BYTES_MAX`, it covers the quotes and the
    // comma.
    let bytes: usize = strings.map(|text| text.len() + 1).sum();
    Some(PAYLOAD_OVERHEAD_BYTES + ESCAPED_BYTES_MAX * bytes)
}

/// Returns the claims that the session's JWT would contain, except `jti`, for a caller that holds
/// the session token. `exp` is the time at which the session expires if it is not used again.
pub fn introspection_claims(params: &MintParams<'_>) -> Result<Map<String, Value>, MintError> {
    let iat = params.session.started_at.unix_seconds();
    let exp = params.session.deadline().at.unix_seconds();
    let mut claims: Map<String, Value> = serde_json::from_slice(&build_payload(params, iat, exp)?)
        .expect("the payload is a JSON object");
    claims.remove("jti");
    Ok(claims)
}

/// The length of the longest signature. The header has the same length for every algorithm.
const SIGNATURE_MAX_CHARS: usize = encoded_signature_len(Alg::Rs256);

fn check_length(message_bytes: usize, signature_chars: usize) -> Result<(), MintError> {
    let jwt_bytes = message_bytes
        .saturating_add(1)
        .saturating_add(signature_chars);
    if jwt_bytes > MINTED_JWT_MAX_BYTES {
        Err(MintError::TooLarge(jwt_bytes))
    } else {
        Ok(())
    }
}

/// Returns `iat` and `exp` in whole seconds. The lifetime is measured from the backdated `iat`,
/// because nodes and verifiers reject a JWT whose lifetime exceeds the policy's limit.
fn iat_and_exp(params: &MintParams<'_>) -> Result<(u64, u64), MintError> {
    if params.session.expires_at <= params.now {
        return Err(MintError::Expired);
    }
    let now = params.now.unix_seconds();
    let iat = now.saturating_sub(backdate_seconds(params));
    // `exp` never exceeds the session's absolute expiration, except during the session's final
    // second, when it is rounded up so that the JWT is still usable.
    let exp_max = params
        .session
        .expires_at
        .unix_seconds()
        .max(now.saturating_add(1));
    Ok((iat, iat.saturating_add(ttl_seconds(params)).min(exp_max)))
}

/// Returns the JWT's TTL, capped at half of the idle timeout. An idle session expires without a
/// revocation, so its JWT must not remain valid much longer. The policy's own idle timeout is at
/// least twice the JWT TTL.
fn ttl_seconds(params: &MintParams<'_>) -> u64 {
    let idle_cap = params
        .session
        .idle_timeout_ms
        .map_or(u64::MAX, |ms| (ms / 2_000).max(1));
    params.policy.jwt_ttl_seconds.min(idle_cap)
}

/// Returns how far to backdate `iat`: the policy's leeway, capped at a quarter of the JWT's
/// lifetime. Most JWT libraries reject an `iat` in the future, so a service with a slow clock would
/// otherwise reject a new JWT.
fn backdate_seconds(params: &MintParams<'_>) -> u64 {
    params.policy.leeway_seconds.min(ttl_seconds(params) / 4)
}

fn timestamp_from_seconds(seconds: u64) -> Timestamp {
    Timestamp(0).plus_ms(seconds.saturating_mul(1000))
}

/// The claims, in serialization order.
#[derive(Serialize)]
struct MintedClaims<'a> {
    iss: &'a str,
    sub: &'a str,
    aud: AudienceClaim<'a>,
    client_id: &'a str,
    exp: u64,
    iat: u64,
    jti: String,
    sid: String,
    rev: u64,
    auth_time: u64,
    acr: Acr,
    amr: Vec<&'a str>,
    /// The lower levels that were reached after `auth_time`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    curfew_acr_times: BTreeMap<Acr, u64>,
    /// The log index of the session's last change that had to take effect immediately. Verifiers
    /// reject JWTs minted before that change.
    #[serde(skip_serializing_if = "Option::is_none")]
    curfew_change: Option<u64>,
    /// Shows a browser that the session has switched to other tags.
    #[serde(skip_serializing_if = "Option::is_none")]
    curfew_tags: Option<String>,
    /// The staff member who is impersonating the user (RFC 8693, section 4.1).
    #[serde(skip_serializing_if = "Option::is_none")]
    act: Option<ActClaim<'a>>,
    #[serde(flatten)]
    custom: Map<String, Value>,
}

#[derive(Serialize)]
struct ActClaim<'a> {
    sub: &'a str,
}

/// The `aud` claim: a string for one audience, or an array for several (RFC 7519 section 4.1.3).
#[derive(Serialize)]
#[serde(untagged)]
enum AudienceClaim<'a> {
    Single(&'a str),
    Multiple(&'a [String]),
}

fn build_payload(params: &MintParams<'_>, iat: u64, exp: u64) -> Result<Vec<u8>, MintError> {
    let content = params.session.into();
    encode_payload(content, params.issuer, params.policy, params.jti, iat, exp)
}

fn encode_payload(
    content: JwtContent<'_>,
    issuer: &str,
    policy: &Policy,
    jti: [u8; 16],
    iat: u64,
    exp: u64,
) -> Result<Vec<u8>, MintError> {
    let reached_at = |level| policy.acr.reached_at(level, content.factors);
    let acr = policy.acr.level(content.factors);
    let auth_time = reached_at(acr).unwrap_or(content.started_at).unix_seconds();
    let lower_levels = [Acr::Aal1, Acr::Aal2]
        .into_iter()
        .filter(|level| *level < acr);
    let claims = MintedClaims {
        iss: issuer,
        sub: content.user_id.ok_or(MintError::NoUser)?,
        aud: audience(content.audience)?,
        client_id: content.client_id,
        exp,
        iat,
        jti: URL_SAFE_NO_PAD.encode(jti),
        sid: content.session_id.to_string(),
        rev: content.rev,
        auth_time,
        acr,
        curfew_acr_times: lower_levels
            .filter_map(|level| Some((level, reached_at(level)?.unix_seconds())))
            .filter(|(_, at)| *at > auth_time)
            .collect(),
        amr: auth_methods(content.factors),
        curfew_change: (content.changed_at > 0).then_some(content.changed_at),
        curfew_tags: digest_tags(content),
        act: content.actor_id.map(|sub| ActClaim { sub }),
        custom: custom_claims(content.claims)?,
    };
    let mut payload = Vec::with_capacity(PAYLOAD_OVERHEAD_BYTES + content.claims.len());
    serde_json::to_writer(&mut payload, &claims).expect("claims always serialize to JSON");
    Ok(payload)
}

/// The session ID keeps the digests of different sessions from showing that they share their tags.
fn digest_tags(content: JwtContent<'_>) -> Option<String> {
    (!content.tags.is_empty()).then(|| {
        // Tags are sorted, and contain no control characters.
        let text = format!("{}\n{}", content.session_id, content.tags.join("\n"));
        URL_SAFE_NO_PAD.encode(&super::session_token::sha256(text.as_bytes())[..9])
    })
}

fn audience(audiences: &[String]) -> Result<AudienceClaim<'_>, MintError> {
    match audiences {
        [] => Err(MintError::NoAudience),
        [audience] => Ok(AudienceClaim::Single(audience)),
        audiences => Ok(AudienceClaim::Multiple(audiences)),
    }
}

/// Returns the distinct authentication methods, in order of first appearance.
fn auth_methods(factors: &[Factor]) -> Vec<&str> {
    let mut methods = Vec::new();
    for factor in factors {
        if !methods.contains(&factor.method.as_str()) {
            methods.push(factor.method.as_str());
        }
    }
    methods
}

/// Returns the session's custom claims without any reserved ones. Callers reject reserved claims
/// earlier, but the safety of a signed JWT must not depend on that.
fn custom_claims(json: &str) -> Result<Map<String, Value>, MintError> {
    if json == "{}" {
        return Ok(Map::new());
    }
    let mut claims = jwt::object(json.as_bytes(), CLAIMS_DEPTH_MAX).map_err(MintError::Claims)?;
    claims.retain(|name, _| !RESERVED_CLAIMS.contains(&name.as_str()));
    Ok(claims)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tokens::Expect;
    use crate::tokens::fixtures::{
        ISSUER, NOW, NOW_SECONDS, expectations, factor, keys, keys_for_alg, mint_params,
        secret_ring, session,
    };
    use curfew_model::domain::Keyring;
    use serde_json::json;

    fn decode_part(jwt: &str, index: usize) -> Value {
        serde_json::from_slice(
            &URL_SAFE_NO_PAD
                .decode(jwt.split('.').nth(index).unwrap())
                .unwrap(),
        )
        .unwrap()
    }

    fn check_size(keys: &SigningKeys, session: &Session) -> Result<(), MintError> {
        keys.check_jwt_size(session.into(), ISSUER, &Policy::default(), NOW)
    }

    fn minted_claims(session: &Session) -> Value {
        decode_part(
            &keys()
                .mint(mint_params(session, &Policy::default()))
                .unwrap()
                .jwt,
            1,
        )
    }

    #[test]
    fn presented_jwt_is_reused_only_if_claims_match() {
        let keys = keys();
        let policy = Policy::default();
        let session = session();
        let minted = keys.mint(mint_params(&session, &policy)).unwrap();
        let verified = keys.verify(&minted.jwt, expectations()).unwrap();
        let later = NOW.plus_ms(100_000);
        let reconstruct = |session: &Session, policy: &Policy| {
            let params = MintParams {
                now: later,
                jti: [9; 16],
                ..mint_params(session, policy)
            };
            keys.reconstruct_minted(
                PresentedJwt {
                    jwt: &minted.jwt,
                    claims: &verified,
                },
                params,
            )
        };
        let reconstructed = reconstruct(&session, &policy).unwrap();
        assert_eq!(
            (
                &reconstructed.jwt,
                reconstructed.issued_at,
                reconstructed.expires_at,
                &reconstructed.kid
            ),
            (
                &minted.jwt,
                minted.issued_at,
                minted.expires_at,
                &minted.kid
            )
        );
        let kid = keys.signing_kid().unwrap();
        assert!(
            reconstructed.is_reusable(&session, kid, later)
                && !reconstructed.is_reusable(&session, kid, NOW.plus_ms(150_000))
                && !reconstructed.is_reusable(&session, "x", later)
        );
        let changed = Session {
            claims: r#"{"role":"admin"}"#.to_owned(),
            version: 2,
            ..session.clone()
        };
        assert!(
            reconstruct(&changed, &policy).is_none(),
            "the JWT lacks the session's new claims"
        );
        assert!(
            reconstruct(
                &session,
                &Policy {
                    jwt_ttl_seconds: 60,
                    ..policy.clone()
                }
            )
            .is_none(),
            "the JWT's TTL exceeds the policy's"
        );
    }

    #[test]
    fn jwt_has_the_documented_header_and_claims() {
        let keys = keys();
        let session = Session {
            factors: vec![
                factor("pwd", Timestamp(NOW.0 - 7_500)),
                factor("otp", Timestamp(NOW.0 - 9_000)),
                factor("pwd", Timestamp(NOW.0 - 60_000)),
            ],
            claims: r#"{"role":"admin","teams":["a","b"]}"#.to_owned(),
            version: 3,
            ..session()
        };
        let minted = keys
            .mint(mint_params(&session, &Policy::default()))
            .unwrap();
        assert_eq!(
            decode_part(&minted.jwt, 0),
            json!({"alg": "ES256", "typ": "at+jwt", "kid": keys.signing_kid()})
        );
        let expected = json!({
            "iss": ISSUER, "sub": "user-123", "aud": "billing", "client_id": "web", "exp": NOW_SECONDS + 295, "iat": NOW_SECONDS - 5,
            "jti": "AwMDAwMDAwMDAwMDAwMDAw", "sid": SessionId([1; 16]).to_string(), "rev": 4711, "auth_time": NOW_SECONDS - 9,
            "curfew_acr_times": {"aal1": NOW_SECONDS - 7}, "acr": "aal2", "amr": ["pwd", "otp"], "role": "admin", "teams": ["a", "b"],
        });
        assert_eq!(decode_part(&minted.jwt, 1), expected);
        assert_eq!(
            (minted.issued_at, minted.expires_at),
            (
                Timestamp((NOW_SECONDS - 5) * 1000),
                Timestamp((NOW_SECONDS + 295) * 1000)
            )
        );
        assert_eq!(
            (Some(&*minted.kid), minted.version),
            (keys.signing_kid(), 3)
        );
    }

    #[test]
    fn auth_time_defaults_to_session_start() {
        let claims = minted_claims(&session());
        assert_eq!(
            (&claims["auth_time"], &claims["acr"], claims.get("amr")),
            (&json!(NOW_SECONDS), &json!("aal1"), Some(&json!([])))
        );
        assert_eq!(
            claims.get("nbf"),
            None,
            "nbf is omitted because it would only cause clock skew failures"
        );
    }

    #[test]
    fn multiple_audiences_serialize_as_array() {
        let session = Session {
            audience: vec!["a".to_owned(), "b".to_owned()],
            ..session()
        };
        assert_eq!(minted_claims(&session)["aud"], json!(["a", "b"]));
        let without_audience = Session {
            audience: Vec::new(),
            ..session
        };
        assert_eq!(
            keys()
                .mint(mint_params(&without_audience, &Policy::default()))
                .unwrap_err(),
            MintError::NoAudience
        );
    }

    #[test]
    fn jwt_ttl_is_capped_at_half_the_idle_timeout() {
        let keys = keys();
        let policy = Policy::default();
        for (idle_ms, lifetime_seconds) in [
            (1_000, 1),
            (3_000, 1),
            (30_000, 15),
            (599_000, 299),
            (600_000, 300),
            (3_600_000, 300),
        ] {
            let session = Session {
                idle_timeout_ms: Some(idle_ms),
                ..session()
            };
            let minted = keys.mint(mint_params(&session, &policy)).unwrap();
            assert_eq!(
                minted.expires_at,
                minted.issued_at.plus_ms(lifetime_seconds * 1000),
                "{idle_ms}"
            );
        }
    }

    /// A verifier without leeway rejects an `iat` in its future, and its clock may be slow by up to
    /// the policy's leeway.
    #[test]
    fn verifier_with_slow_clock_accepts_new_jwt() {
        let keys = keys();
        for (leeway_seconds, jwt_ttl_seconds, backdate) in [
            (5, 300, 5),
            (0, 300, 0),
            (30, 3_600, 30),
            (30, 40, 10),
            (30, 10, 2),
        ] {
            let policy = Policy {
                leeway_seconds,
                jwt_ttl_seconds,
                ..Policy::default()
            };
            let minted = keys.mint(mint_params(&session(), &policy)).unwrap();
            assert_eq!(
                minted.issued_at,
                Timestamp((NOW_SECONDS - backdate) * 1000),
                "{leeway_seconds} {jwt_ttl_seconds}"
            );
            assert_eq!(
                minted.expires_at,
                minted.issued_at.plus_ms(jwt_ttl_seconds * 1000)
            );
            let slow_clock = Expect {
                leeway_seconds: 0,
                now_ms: NOW.0 - backdate * 1000,
                max_ttl_seconds: jwt_ttl_seconds,
                ..expectations()
            };
            assert!(
                keys.verify(&minted.jwt, slow_clock).is_ok(),
                "{leeway_seconds} {jwt_ttl_seconds}"
            );
        }
    }

    #[test]
    fn jwt_expiry_is_capped_at_session_expiry() {
        let keys = keys();
        let policy = Policy::default();
        let session_with_ttl = |ms: u64| Session {
            expires_at: NOW.plus_ms(ms),
            ..session()
        };
        // `NOW` falls on a half second, so an expiry 1,499 ms later rounds down to
        // `NOW_SECONDS + 1`.
        for (remaining_ms, lifetime_seconds) in [
            (86_400_000, 295),
            (295_000, 295),
            (294_499, 294),
            (1_499, 1),
            (500, 1),
        ] {
            let session = session_with_ttl(remaining_ms);
            let minted = keys.mint(mint_params(&session, &policy)).unwrap();
            assert_eq!(
                minted.expires_at,
                Timestamp((NOW_SECONDS + lifetime_seconds) * 1000),
                "{remaining_ms}"
            );
            assert!(minted.expires_at <= session.expires_at);
        }
        for remaining_ms in [499, 1] {
            let minted = keys
                .mint(mint_params(&session_with_ttl(remaining_ms), &policy))
                .unwrap();
            assert_eq!(
                minted.expires_at,
                Timestamp((NOW_SECONDS + 1) * 1000),
                "{remaining_ms}: exp is rounded up in the session's final second"
            );
        }
        assert_eq!(
            keys.mint(mint_params(&session_with_ttl(0), &policy))
                .unwrap_err(),
            MintError::Expired
        );
        let expired = Session {
            expires_at: Timestamp(0),
            ..session()
        };
        assert_eq!(
            keys.mint(mint_params(&expired, &policy)).unwrap_err(),
            MintError::Expired
        );
    }

    #[test]
    fn custom_claims_cannot_override_reserved_claims() {
        assert!(RESERVED_CLAIMS.is_sorted());
        let shadowed: Map<String, Value> = RESERVED_CLAIMS
            .iter()
            .map(|name| ((*name).to_owned(), json!("shadow")))
            .collect();
        let session = Session {
            claims: serde_json::to_string(&shadowed).unwrap(),
            ..session()
        };
        let text = minted_claims(&session).to_string();
        assert!(!text.contains("shadow"), "{text}");
    }

    #[test]
    fn ambiguous_claims_are_not_signed() {
        let nested_json =
            |levels: usize| format!("{{\"a\":{}1{}}}", "[".repeat(levels), "]".repeat(levels));
        for (claims, error) in [
            (r#"{"a":1,"a":2}"#.to_owned(), JsonError::Duplicate),
            ("[]".to_owned(), JsonError::NotAnObject),
            (String::new(), JsonError::Malformed),
            (nested_json(CLAIMS_DEPTH_MAX), JsonError::TooDeep),
        ] {
            let session = Session {
                claims,
                ..session()
            };
            assert_eq!(
                keys()
                    .mint(mint_params(&session, &Policy::default()))
                    .unwrap_err(),
                MintError::Claims(error)
            );
        }
        assert!(
            keys()
                .mint(mint_params(
                    &Session {
                        claims: nested_json(CLAIMS_DEPTH_MAX - 1),
                        ..session()
                    },
                    &Policy::default()
                ))
                .is_ok()
        );
    }

    #[test]
    fn mint_fails_without_signing_key() {
        let keys = SigningKeys::load(&Keyring::default(), &secret_ring()).unwrap();
        assert_eq!(
            keys.mint(mint_params(&session(), &Policy::default()))
                .unwrap_err(),
            MintError::NoSigningKey
        );
        assert_eq!(
            check_size(&keys, &session()).unwrap_err(),
            MintError::NoSigningKey
        );
    }

    #[test]
    fn debug_output_omits_jwt() {
        let minted = keys()
            .mint(mint_params(&session(), &Policy::default()))
            .unwrap();
        let output = format!("{minted:?}");
        assert!(
            minted.jwt.split('.').all(|part| !output.contains(part)),
            "{output}"
        );
        assert!(output.contains(&*minted.kid));
    }

    fn session_with_claim_len(length: usize) -> Session {
        Session {
            claims: format!("{{\"a\":\"{}\"}}", "x".repeat(length)),
            ..session()
        }
    }

    /// A session within the size limit can still get a JWT after any change of algorithm.
    #[test]
    fn size_check_is_valid_for_every_algorithm() {
        let policy = Policy::default();
        let keys = Alg::ALL.map(keys_for_alg);
        for length in (5_000..5_700).step_by(50).chain(5_395..5_420) {
            let session = session_with_claim_len(length);
            let results = keys.each_ref().map(|keys| check_size(keys, &session));
            assert!(
                results.iter().all(|result| *result == results[0]),
                "{length}: {results:?}"
            );
            for keys in &keys {
                match (keys.mint(mint_params(&session, &policy)), &results[0]) {
                    (Ok(minted), _) => assert!(minted.jwt.len() <= MINTED_JWT_MAX_BYTES),
                    (Err(error), Ok(())) => panic!("{length}: {error}"),
                    (Err(error), Err(_)) => {
                        assert!(matches!(error, MintError::TooLarge(_)), "{error}")
                    }
                }
            }
        }
    }

    #[test]
    fn payload_never_exceeds_estimated_size() {
        for len in [0, 1, 200] {
            let text = "\0".repeat(len);
            let session = Session {
                user_id: Some(text.clone()),
                client_id: text.clone(),
                audience: vec![text.clone(); 16],
                factors: (1..=16)
                    .map(|extra| factor(&"\0".repeat(len + extra), Timestamp(u64::MAX)))
                    .collect(),
                rev: u64::MAX,
                changed_at: u64::MAX,
                claims: "{}".to_owned(),
                actor: Some(curfew_model::domain::Actor {
                    rev: 1,
                    session_id: SessionId([1; 16]),
                    user_id: text.clone(),
                    reason: String::new(),
                }),
                ..session()
            };
            let policy = Policy::default();
            let params = MintParams {
                issuer: &text,
                ..mint_params(&session, &policy)
            };
            let bytes = build_payload(&params, u64::MAX, u64::MAX).unwrap().len();
            let bytes_max = payload_bytes_max((&session).into(), &text);
            assert!(Some(bytes) <= bytes_max, "{len}: {bytes}");
        }
    }

    /// The limit is exact: one more byte of claims is rejected.
    #[test]
    fn longest_jwt_reaches_the_size_limit() {
        let keys = keys_for_alg(Alg::Rs256);
        let policy = Policy::default();
        let longest = (5_000..8_000)
            .take_while(|length| check_size(&keys, &session_with_claim_len(*length)).is_ok())
            .last()
            .unwrap();
        let bytes = keys
            .mint(mint_params(&session_with_claim_len(longest), &policy))
            .unwrap()
            .jwt
            .len();
        assert!(
            (MINTED_JWT_MAX_BYTES - 1..=MINTED_JWT_MAX_BYTES).contains(&bytes),
            "{bytes}"
        );
        let error = keys
            .mint(mint_params(&session_with_claim_len(longest + 1), &policy))
            .unwrap_err();
        assert_eq!(
            Err(error),
            check_size(&keys, &session_with_claim_len(longest + 1))
        );
    }

    #[test]
    fn header_alg_matches_signing_key() {
        for alg in Alg::ALL {
            let keys = keys_for_alg(alg);
            let minted = keys
                .mint(mint_params(&session(), &Policy::default()))
                .unwrap();
            assert_eq!(
                decode_part(&minted.jwt, 0),
                json!({"alg": alg.name(), "typ": "at+jwt", "kid": keys.signing_kid()})
            );
            assert!(keys.verify(&minted.jwt, expectations()).is_ok());
            let signature = minted.jwt.rsplit('.').next().unwrap();
            assert_eq!(signature.len(), encoded_signature_len(alg));
        }
    }
}
