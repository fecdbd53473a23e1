//! Issues a session's JWTs, with or without an actor.

use super::error::ActError;
use super::seen::count;
use super::shared::ActorContext;
use super::slots::JwtSlot;
use curfew_crypto::tokens::{HeldJwt, Mint, Minted, SigningKeys};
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
) -> Result<Minted, ActError> {
    let keys = shared.keys.load_full().ok_or(ActError::NoSigningKeys)?;
    let (issuer, policy) = issuer_and_policy(shared, &keys).ok_or(ActError::NoSigningKeys)?;
    let minted = keys.mint(Mint {
        issuer: &issuer,
        session,
        policy: &policy,
        now,
        jti: random::public_id(),
    })?;
    count(&shared.counters.minted);
    shared.signed.add(now);
    if let Some(alg) = keys.signing_alg() {
        counter!(names::JWT_ISSUED_TOTAL, "alg" => alg.name()).increment(1);
    }
    Ok(minted)
}

/// Returns the caller's JWT if it is still reusable, regardless of which node issued it.
pub(super) fn kept(
    shared: &ActorContext,
    session: &Session,
    held: HeldJwt<'_>,
    now: Timestamp,
) -> Option<Minted> {
    let keys = shared.keys.load_full()?;
    let (issuer, policy) = issuer_and_policy(shared, &keys)?;
    let minted = keys.recognise(
        held,
        Mint {
            issuer: &issuer,
            session,
            policy: &policy,
            now,
            jti: [0; 16],
        },
    )?;
    minted
        .serves(session, keys.signing_kid()?, now)
        .then_some(minted)
}

/// Returns the issuer and policy, or `None` before the cluster has formed.
fn issuer_and_policy(shared: &ActorContext, keys: &SigningKeys) -> Option<(String, Arc<Policy>)> {
    let state = shared.proposer.view().read();
    let signer = keys.signing_kid().and_then(|kid| state.keyring().get(kid));
    Some((
        state.issuer()?.to_owned(),
        within_record(state.policy(), signer),
    ))
}

/// Returns the policy with its JWT TTL capped at the signing key's maximum. The loaded keys may be
/// slightly stale, so after a rotation and a TTL increase, an uncapped JWT could remain valid after
/// its key is unpublished.
fn within_record(policy: &Arc<Policy>, signer: Option<&SigningKeyRecord>) -> Arc<Policy> {
    match signer.map(|signer| signer.max_jwt_ttl_seconds) {
        Some(max) if max < policy.jwt_ttl_seconds => Arc::new(Policy {
            jwt_ttl_seconds: max,
            ..Policy::clone(policy)
        }),
        _ => policy.clone(),
    }
}

/// Returns the slot's JWT if it is reusable, or signs and caches a new one.
pub(super) fn mint_into(
    slot: &JwtSlot,
    shared: &ActorContext,
    session: &Session,
    now: Timestamp,
) -> Result<Minted, ActError> {
    if let Some(minted) = serving(slot, shared, session, now) {
        count(&shared.counters.shared);
        return Ok(minted);
    }
    let minted = mint(shared, session, now)?;
    slot.fill(minted.clone());
    Ok(minted)
}

pub(super) fn serving(
    slot: &JwtSlot,
    shared: &ActorContext,
    session: &Session,
    now: Timestamp,
) -> Option<Minted> {
    let keys = shared.keys.load();
    slot.serving(session, keys.as_ref()?.signing_kid()?, now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_model::domain::{SigningKeyState, WrappedSigningKey};

    #[test]
    fn jwt_lifetime_respects_the_signing_keys_record() {
        let key = |max_jwt_ttl_seconds| SigningKeyRecord {
            kid: "a".to_owned(),
            alg: curfew_model::domain::Alg::Es256(()),
            state: SigningKeyState::Verifying(()),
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
        let life =
            |signer: Option<&SigningKeyRecord>| within_record(&policy, signer).jwt_ttl_seconds;
        assert_eq!(
            (life(Some(&key(300))), life(Some(&key(900))), life(None)),
            (300, 600, 600)
        );
    }
}
