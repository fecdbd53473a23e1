//! Generates signing keys.

use super::public;
use crate::secret::SecretRing;
use aws_lc_rs::encoding::{AsDer as _, Pkcs8V1Der};
use aws_lc_rs::rsa::{self, KeySize};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _,
};
use curfew_model::domain::{Alg, Keyring, Policy, SigningKeyRecord, SigningKeyState, Timestamp};

/// Makes a key pair. Its kid is the RFC 7638 thumbprint of the public key. The private key is
/// encrypted under the first cluster secret. `nonce` must be new random bytes for each key.
///
/// If `state` is `Signing`, the key signs from `now`. The caller must set `max_jwt_ttl_seconds`,
/// which is 0 here.
///
/// An RSA key takes tenths of a second, sometimes more. Never make one on a thread that answers
/// requests.
///
/// # Panics
/// When the operating system gives no random bytes.
#[must_use]
pub fn make_key(
    ring: &SecretRing,
    now: Timestamp,
    state: SigningKeyState,
    nonce: [u8; 12],
    alg: Alg,
) -> SigningKeyRecord {
    let (kid, private, public) = loop {
        let (private, public) = match alg {
            Alg::Es256(()) => es256(),
            Alg::Rs256(()) => rs256(),
            Alg::EdDsa(()) => ed25519(),
        };
        let kid = public::thumbprint(alg, &public)
            .expect("the public part of a key that was just made has its form");
        // One kid in 64 would start with a dash. Every command line would take it for an option,
        // also in an emergency.
        if !kid.starts_with('-') {
            break (kid, private, public);
        }
    };
    let wrapped = ring.wrap(&kid, &private, nonce);
    let signs_from = matches!(state, SigningKeyState::Signing(())).then_some(now);
    SigningKeyRecord {
        kid,
        alg,
        state,
        created_at: now,
        signs_from,
        signed_until: None,
        unpublished_at: None,
        retires_at: None,
        max_jwt_ttl_seconds: 0,
        public,
        wrapped,
    }
}

/// The keyring of a new cluster: a signing key and the next key, for the algorithm of the policy.
/// Both nonces must be new random bytes. Takes twice as long as [`make_key`].
#[must_use]
pub fn first_keyring(
    ring: &SecretRing,
    now: Timestamp,
    policy: &Policy,
    nonces: [[u8; 12]; 2],
) -> Keyring {
    let [one, two] = nonces;
    let signing = make_key(ring, now, SigningKeyState::Signing(()), one, policy.jwt_alg);
    let signing = SigningKeyRecord {
        max_jwt_ttl_seconds: policy.jwt_ttl_seconds,
        ..signing
    };
    Keyring {
        generation: 1,
        keys: vec![
            signing,
            make_key(ring, now, SigningKeyState::Next(()), two, policy.jwt_alg),
        ],
    }
}

/// The PKCS#8 document and the public key of a new key pair.
type Made = (Vec<u8>, Vec<u8>);

fn es256() -> Made {
    let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING)
        .expect("the operating system gives random bytes");
    let private = pair
        .to_pkcs8v1()
        .expect("a key that was just made can be written");
    (
        private.as_ref().to_vec(),
        pair.public_key().as_ref().to_vec(),
    )
}

fn rs256() -> Made {
    let pair =
        rsa::KeyPair::generate(KeySize::Rsa2048).expect("the operating system gives random bytes");
    let private: Pkcs8V1Der<'_> = pair
        .as_der()
        .expect("a key that was just made can be written");
    (
        private.as_ref().to_vec(),
        pair.public_key().as_ref().to_vec(),
    )
}

fn ed25519() -> Made {
    let pair = Ed25519KeyPair::generate().expect("the operating system gives random bytes");
    let private = pair
        .to_pkcs8()
        .expect("a key that was just made can be written");
    (
        private.as_ref().to_vec(),
        pair.public_key().as_ref().to_vec(),
    )
}
