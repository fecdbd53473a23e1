//! Signing with decrypted private keys.
//!
//! `jsonwebtoken` signs ES256 and EdDSA. Its signer holds the parsed key but is not `Send`, so each
//! thread creates its own. Its RSA signer parses the key for every signature, so RS256 calls aws-lc
//! directly. See docs/contribute/decisions.md for measurements.

use super::public_key;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_model::domain::Alg;
use jsonwebtoken::EncodingKey;
use jsonwebtoken::crypto::JwtSigner;
use jsonwebtoken::crypto::aws_lc::DEFAULT_PROVIDER;
use std::cell::Cell;
use std::sync::{Arc, Weak};

pub(super) enum PrivateKey {
    EllipticCurve(Alg, Arc<EncodingKey>),
    Rs256(RsaKeyPair),
}

/// A thread-local signer and the key that it was created from.
struct ThreadSigner {
    /// The weak reference prevents another key from being allocated at the same address.
    key: Weak<EncodingKey>,
    signer: Box<dyn JwtSigner>,
}

thread_local! {
    /// This thread's most recently used signer. One entry is enough, because a cluster has only one
    /// active signing key.
    static SIGNER: Cell<Option<ThreadSigner>> = const { Cell::new(None) };
}

impl PrivateKey {
    /// Loads a PKCS#8 key without checking it against its public key. If the key is invalid for
    /// `alg`, either this function or [`Self::sign`] returns `None`.
    pub(super) fn from_pkcs8(alg: Alg, pkcs8: &[u8]) -> Option<Self> {
        let key = match alg {
            Alg::Es256 => EncodingKey::from_ec_der(pkcs8),
            Alg::EdDsa => EncodingKey::from_ed_der(pkcs8),
            Alg::Rs256 => return RsaKeyPair::from_pkcs8(pkcs8).ok().map(Self::Rs256),
        };
        Some(Self::EllipticCurve(alg, Arc::new(key)))
    }

    /// Returns the base64url-encoded signature of `message` (RFC 7518 sections 3.3 and 3.4, RFC
    /// 8037 section 3.1). ECDSA nonces come from aws-lc's RNG, which each process seeds from the
    /// operating system, so nodes never share a nonce (RFC 8725 section 3.2).
    pub(super) fn sign(&self, message: &str) -> Option<String> {
        let signature = match self {
            Self::EllipticCurve(alg, key) => {
                sign_with_cached_signer(*alg, key, message.as_bytes())?
            }
            Self::Rs256(key) => {
                let mut signature = vec![0; key.public_modulus_len()];
                key.sign(
                    &RSA_PKCS1_SHA256,
                    &SystemRandom::new(),
                    message.as_bytes(),
                    &mut signature,
                )
                .ok()?;
                signature
            }
        };
        Some(URL_SAFE_NO_PAD.encode(signature))
    }
}

fn sign_with_cached_signer(alg: Alg, key: &Arc<EncodingKey>, message: &[u8]) -> Option<Vec<u8>> {
    let cached = match SIGNER.take() {
        Some(cached) if cached.key.as_ptr() == Arc::as_ptr(key) => cached,
        _ => ThreadSigner {
            key: Arc::downgrade(key),
            signer: (DEFAULT_PROVIDER.signer_factory)(&public_key::algorithm(alg), key).ok()?,
        },
    };
    let signature = cached.signer.try_sign(message).ok();
    SIGNER.set(Some(cached));
    signature
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tokens::fixtures::{cached_keyring, secret_ring};
    use curfew_verifier::jwt::VerifyingKey;

    #[test]
    fn each_thread_signs_with_the_right_key() {
        let records = Alg::ALL
            .into_iter()
            .flat_map(|alg| &cached_keyring(alg).keys);
        let pairs: Vec<_> = records
            .map(|record| {
                let pkcs8 = secret_ring().unwrap(&record.kid, &record.wrapped).unwrap();
                let verifying_key =
                    VerifyingKey::from_jwk(&public_key::jwk(record).unwrap()).unwrap();
                (
                    PrivateKey::from_pkcs8(record.alg, &pkcs8).unwrap(),
                    verifying_key,
                )
            })
            .collect();
        let sign_with_each_key = || {
            for (private_key, verifying_key) in pairs.iter().chain(&pairs) {
                for message in ["with a new signer", "with the kept signer"] {
                    let signature = private_key.sign(message).unwrap();
                    assert_eq!(
                        verifying_key.check_signature(message.as_bytes(), &signature),
                        Ok(())
                    );
                }
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(sign_with_each_key);
            sign_with_each_key();
        });
    }

    #[test]
    fn invalid_key_fails_to_sign() {
        for alg in Alg::ALL {
            let signature = PrivateKey::from_pkcs8(alg, b"no key").and_then(|key| key.sign("text"));
            assert_eq!(signature, None, "{alg:?}");
        }
    }
}
