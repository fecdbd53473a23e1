//! Generates the new key for a keyring change. `apply` determines the effect of the change.

use super::proposer::Proposer;
use curfew_consensus::propose::NotDone;
use curfew_crypto::secret::SecretRing;
use curfew_crypto::tokens::make_key;
use curfew_model::domain::{Alg, Keyring, SigningKeyRecord, SigningKeyState, Timestamp};
use curfew_platform::random;
use std::sync::Arc;

/// A newly generated signing key and the keyring it is intended for.
#[derive(Clone, Debug)]
pub struct Successor {
    /// The keyring as this node saw it. The command that adds the key must specify this keyring's
    /// generation.
    pub keyring: Arc<Keyring>,
    pub next: SigningKeyRecord,
}

/// Generates the next signing key for the current keyring and policy.
pub(super) async fn successor(
    proposer: &dyn Proposer,
    ring: Arc<SecretRing>,
) -> Result<Successor, NotDone> {
    let now = proposer.now();
    let (keyring, alg) = {
        let state = proposer.view().read();
        (state.keyring().clone(), state.policy().jwt_alg)
    };
    successor_for(now, keyring, alg, ring).await
}

/// Generates the next signing key on a blocking thread, because RSA key generation is slow.
pub(super) async fn successor_for(
    now: Timestamp,
    keyring: Arc<Keyring>,
    alg: Alg,
    ring: Arc<SecretRing>,
) -> Result<Successor, NotDone> {
    let theirs = keyring.clone();
    let made = tokio::task::spawn_blocking(move || make(&ring, &theirs, alg, now)).await;
    made.map(|next| Successor { keyring, next })
        .map_err(|_| NotDone::Draining)
}

/// Generates a key and encrypts it with the same cluster secret as the current signing key, if
/// available. Other nodes must be able to decrypt it, and they may not have this node's first
/// secret yet.
fn make(ring: &SecretRing, keyring: &Keyring, alg: Alg, now: Timestamp) -> SigningKeyRecord {
    let made = make_key(ring, now, SigningKeyState::Next(()), random::bytes(), alg);
    let rewrapped = keyring
        .signing()
        .filter(|signer| signer.wrapped.secret_id != made.wrapped.secret_id)
        .and_then(|signer| {
            let private = ring.unwrap(&made.kid, &made.wrapped).ok()?;
            ring.wrap_under(
                &signer.wrapped.secret_id,
                &made.kid,
                &private,
                random::bytes(),
            )
        });
    match rewrapped {
        Some(wrapped) => SigningKeyRecord { wrapped, ..made },
        None => made,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_crypto::secret::ClusterSecret;
    use curfew_crypto::tokens::first_keyring;
    use curfew_model::domain::Policy;

    fn ring(bytes: &[u8]) -> SecretRing {
        SecretRing::new(
            bytes
                .iter()
                .map(|byte| ClusterSecret::from_bytes(&[*byte; 32]).expect("long enough"))
                .collect(),
        )
        .expect("a ring")
    }

    #[test]
    fn a_next_key_opens_wherever_the_signer_does() {
        let keyring = first_keyring(
            &ring(&[7]),
            Timestamp(0),
            &Policy::default(),
            [[1; 12], [2; 12]],
        );
        let signer = keyring.signing().expect("a signer").wrapped.secret_id;
        let wrapped_by = |secrets: &[u8]| {
            make(&ring(secrets), &keyring, Alg::Es256(()), Timestamp(1))
                .wrapped
                .secret_id
        };
        assert_eq!(wrapped_by(&[7]), signer);
        assert_eq!(
            wrapped_by(&[8, 7]),
            signer,
            "the first secret may not be everywhere yet"
        );
        assert_ne!(
            wrapped_by(&[8]),
            signer,
            "a secret that is not here cannot wrap"
        );
        let next = make(&ring(&[8, 7]), &keyring, Alg::Es256(()), Timestamp(1));
        assert!(ring(&[7]).unwrap(&next.kid, &next.wrapped).is_ok());
    }
}
