//! Generates the new key for a keyring change. `apply` determines the effect of the change.

use super::proposer::Proposer;
use curfew_consensus::propose::NotApplied;
use curfew_crypto::secret::SecretRing;
use curfew_crypto::tokens::generate_signing_key;
use curfew_model::domain::{Alg, Keyring, SigningKeyRecord, SigningKeyState, Timestamp};
use curfew_platform::random;
use std::sync::Arc;

/// A newly generated signing key and the keyring it is intended for.
#[derive(Clone, Debug)]
pub struct NextSigningKey {
    /// The keyring as this node saw it. The command that adds the key must specify this keyring's
    /// generation.
    pub keyring: Arc<Keyring>,
    pub key: SigningKeyRecord,
}

/// Generates the next signing key for the current keyring and policy.
pub(super) async fn generate_next_key(
    proposer: &dyn Proposer,
    ring: Arc<SecretRing>,
) -> Result<NextSigningKey, NotApplied> {
    let now = proposer.now();
    let (keyring, alg) = {
        let state = proposer.view().read();
        (state.keyring().clone(), state.policy().jwt_alg)
    };
    generate_next_key_with_alg(now, keyring, alg, ring).await
}

/// Generates the next signing key on a blocking thread, because RSA key generation is slow.
pub(super) async fn generate_next_key_with_alg(
    now: Timestamp,
    keyring: Arc<Keyring>,
    alg: Alg,
    ring: Arc<SecretRing>,
) -> Result<NextSigningKey, NotApplied> {
    let task_keyring = keyring.clone();
    let result =
        tokio::task::spawn_blocking(move || generate_wrapped_key(&ring, &task_keyring, alg, now))
            .await;
    result
        .map(|key| NextSigningKey { keyring, key })
        .map_err(|_| NotApplied::Draining)
}

/// Generates a key and encrypts it with the same cluster secret as the current signing key, if
/// available. Other nodes must be able to decrypt it, and they may not have this node's first
/// secret yet.
fn generate_wrapped_key(
    ring: &SecretRing,
    keyring: &Keyring,
    alg: Alg,
    now: Timestamp,
) -> SigningKeyRecord {
    let key = generate_signing_key(ring, now, SigningKeyState::Next, random::bytes(), alg);
    let rewrapped = keyring
        .signing()
        .filter(|signer| signer.wrapped.secret_id != key.wrapped.secret_id)
        .and_then(|signer| {
            let private_key = ring.unwrap(&key.kid, &key.wrapped).ok()?;
            ring.wrap_with_secret(
                &signer.wrapped.secret_id,
                &key.kid,
                &private_key,
                random::bytes(),
            )
        });
    match rewrapped {
        Some(wrapped) => SigningKeyRecord { wrapped, ..key },
        None => key,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_crypto::secret::ClusterSecret;
    use curfew_crypto::tokens::initial_keyring;
    use curfew_model::domain::Policy;

    fn ring(bytes: &[u8]) -> SecretRing {
        SecretRing::new(
            bytes
                .iter()
                .map(|byte| ClusterSecret::from_bytes(&[*byte; 32]).expect("long enough"))
                .collect(),
        )
        .expect("valid secrets")
    }

    #[test]
    fn next_key_is_wrapped_with_same_secret_as_current_key() {
        let keyring = initial_keyring(
            &ring(&[7]),
            Timestamp(0),
            &Policy::default(),
            [[1; 12], [2; 12]],
        );
        let signer_secret_id = keyring.signing().expect("a signer").wrapped.secret_id;
        let wrapping_secret_id = |secrets: &[u8]| {
            generate_wrapped_key(&ring(secrets), &keyring, Alg::Es256, Timestamp(1))
                .wrapped
                .secret_id
        };
        assert_eq!(wrapping_secret_id(&[7]), signer_secret_id);
        assert_eq!(
            wrapping_secret_id(&[8, 7]),
            signer_secret_id,
            "other nodes may not have the first secret yet"
        );
        assert_ne!(
            wrapping_secret_id(&[8]),
            signer_secret_id,
            "falls back to an available secret"
        );
        let next = generate_wrapped_key(&ring(&[8, 7]), &keyring, Alg::Es256, Timestamp(1));
        assert!(ring(&[7]).unwrap(&next.kid, &next.wrapped).is_ok());
    }
}
