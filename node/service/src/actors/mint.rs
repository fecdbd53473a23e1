//! Issues a session's JWTs, with or without an actor.

use super::context::ActorContext;
use super::error::ActorError;
use super::slots::JwtSlot;
use super::stats::increment;
use curfew_crypto::tokens::{MintParams, MintedJwt, PresentedJwt, SigningKeys};
use curfew_model::domain::{Policy, Session, SigningKeyRecord, Timestamp};
use curfew_platform::random;
use curfew_telemetry::names;
use metrics::counter;
use std::sync::Arc;

/// Signs a new JWT. The state lock is not held while signing.
pub(super) fn mint(
    shared: &ActorContext,
    session: &Session,
    now: Timestamp,
) -> Result<MintedJwt, ActorError> {
    let keys = shared.keys.load_full().ok_or(ActorError::NoSigningKeys)?;
    let (issuer, policy) = issuer_and_policy(shared, &keys).ok_or(ActorError::NoSigningKeys)?;
    let minted = keys.mint(MintParams {
        issuer: &issuer,
        session,
        policy: &policy,
        now,
        jti: random::public_id(),
    })?;
    increment(&shared.counters.minted);
    shared.signed_jwts.increment(now);
    if let Some(alg) = keys.signing_alg() {
        counter!(names::JWT_ISSUED_TOTAL, "alg" => alg.name()).increment(1);
    }
    Ok(minted)
}

/// Returns the caller's JWT if it is still reusable, regardless of which node issued it.
pub(super) fn reuse_presented_jwt(
    shared: &ActorContext,
    session: &Session,
    presented: PresentedJwt<'_>,
    now: Timestamp,
) -> Option<MintedJwt> {
    let keys = shared.keys.load_full()?;
    let (issuer, policy) = issuer_and_policy(shared, &keys)?;
    let minted = keys.reconstruct_minted(
        presented,
        MintParams {
            issuer: &issuer,
            session,
            policy: &policy,
            now,
            jti: [0; 16],
        },
    )?;
    minted
        .is_reusable(session, keys.signing_kid()?, now)
        .then_some(minted)
}

/// Returns the issuer and policy, or `None` before the cluster has formed.
fn issuer_and_policy(shared: &ActorContext, keys: &SigningKeys) -> Option<(String, Arc<Policy>)> {
    let state = shared.proposer.view().read();
    let signer = keys.signing_kid().and_then(|kid| state.keyring().get(kid));
    Some((
        state.issuer()?.to_owned(),
        cap_jwt_ttl(state.policy(), signer),
    ))
}

/// Returns the policy with its JWT TTL capped at the signing key's maximum. The loaded keys may be
/// slightly stale, so after a rotation and a TTL increase, an uncapped JWT could remain valid after
/// its key is unpublished.
fn cap_jwt_ttl(policy: &Arc<Policy>, signer: Option<&SigningKeyRecord>) -> Arc<Policy> {
    match signer.map(|signer| signer.max_jwt_ttl_seconds) {
        Some(max) if max < policy.jwt_ttl_seconds => Arc::new(Policy {
            jwt_ttl_seconds: max,
            ..Policy::clone(policy)
        }),
        _ => policy.clone(),
    }
}

/// Returns the slot's JWT if it is reusable, or signs and caches a new one.
pub(super) fn get_or_mint(
    slot: &JwtSlot,
    shared: &ActorContext,
    session: &Session,
    now: Timestamp,
) -> Result<MintedJwt, ActorError> {
    if let Some(minted) = reusable_jwt(slot, shared, session, now) {
        increment(&shared.counters.jwts_shared);
        return Ok(minted);
    }
    let minted = mint(shared, session, now)?;
    slot.store(minted.clone());
    Ok(minted)
}

pub(super) fn reusable_jwt(
    slot: &JwtSlot,
    shared: &ActorContext,
    session: &Session,
    now: Timestamp,
) -> Option<MintedJwt> {
    let keys = shared.keys.load();
    slot.reusable_jwt(session, keys.as_ref()?.signing_kid()?, now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_model::domain::{SigningKeyState, WrappedSigningKey};

    #[test]
    fn jwt_ttl_is_capped_at_signing_key_maximum() {
        let key = |max_jwt_ttl_seconds| SigningKeyRecord {
            kid: "a".to_owned(),
            alg: curfew_model::domain::Alg::Es256,
            state: SigningKeyState::Verifying,
            created_at: Timestamp(0),
            signs_from: None,
            signed_until: None,
            unpublished_at: None,
            retires_at: None,
            max_jwt_ttl_seconds,
            public: Vec::new(),
            wrapped: WrappedSigningKey {
                secret_id: [0; 8],
                nonce: [0; 12],
                ciphertext: Vec::new(),
            },
        };
        let policy = Arc::new(Policy {
            jwt_ttl_seconds: 600,
            ..Policy::default()
        });
        let ttl = |signer: Option<&SigningKeyRecord>| cap_jwt_ttl(&policy, signer).jwt_ttl_seconds;
        assert_eq!(
            (ttl(Some(&key(300))), ttl(Some(&key(900))), ttl(None)),
            (300, 600, 600)
        );
    }
}
